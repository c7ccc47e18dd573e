//! Detects cross-site requests: those that a page of another website makes its visitor's browser
//! send.

use hyper::header::{CONTENT_TYPE, HOST, ORIGIN};
use hyper::{Method, Request};

/// The content types that a browser posts to another origin without a CORS preflight request. A
/// body without a type needs no preflight either.
const CONTENT_TYPES_WITHOUT_PREFLIGHT: [&str; 3] =
    ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data"];

/// A request extension that marks a request whose origin is listed in `api.cors_origins`.
#[derive(Debug, Clone, Copy)]
pub struct ListedWebsite;

/// Returns whether a web page from another origin than this node has sent `request`, with a method
/// that may change something.
pub(super) fn is_cross_site_write<B>(request: &Request<B>) -> bool {
    let Some(origin) = header_text(request, ORIGIN.as_str()) else { return false };
    // A proxy may rewrite `Host`. In that case only the browser's `Sec-Fetch-Site` shows that the
    // page is our own.
    let is_own = origin.split_once("://").map(|(_, host)| host)
        == header_text(request, HOST.as_str())
        || header_text(request, "sec-fetch-site") == Some("same-origin");
    !is_own && !matches!(*request.method(), Method::GET | Method::HEAD)
}

/// Returns whether `request` is a POST that browsers send without a CORS preflight, from an origin
/// that is not listed in `api.cors_origins`.
pub(super) fn is_unlisted_without_preflight<B>(request: &Request<B>) -> bool {
    let needs_no_preflight = |content_type: &str| {
        let content_type = content_type.to_ascii_lowercase();
        CONTENT_TYPES_WITHOUT_PREFLIGHT
            .iter()
            .any(|simple_type| content_type.starts_with(simple_type))
    };
    request.method() == Method::POST
        && request.extensions().get::<ListedWebsite>().is_none()
        && header_text(request, CONTENT_TYPE.as_str()).is_none_or(needs_no_preflight)
}

fn header_text<'a, B>(request: &'a Request<B>, header: &str) -> Option<&'a str> {
    request.headers().get(header)?.to_str().ok()
}
