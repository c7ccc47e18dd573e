//! Recognises the requests that a page of another website makes its visitor's browser send.

use hyper::header::{CONTENT_TYPE, HOST, ORIGIN};
use hyper::{Method, Request};

/// A browser posts a body of these types, or of no type, without a preflight request.
const UNASKED_TYPES: [&str; 3] =
    ["text/plain", "application/x-www-form-urlencoded", "multipart/form-data"];

/// Marks a request from a website in `api.cors_origins`.
#[derive(Debug, Clone, Copy)]
pub struct ListedWebsite;

/// Whether `request` changes something, and comes from a page that this node has not served.
pub(super) fn writes_from_elsewhere<B>(request: &Request<B>) -> bool {
    let Some(origin) = text(request, ORIGIN.as_str()) else { return false };
    // A proxy may change the host. Then only the browser knows that the page is our own.
    let is_own = origin.split_once("://").map(|(_, host)| host) == text(request, HOST.as_str())
        || text(request, "sec-fetch-site") == Some("same-origin");
    !is_own && !matches!(*request.method(), Method::GET | Method::HEAD)
}

/// Whether a browser sends `request` although this node has not allowed its website to.
pub(super) fn needs_no_consent<B>(request: &Request<B>) -> bool {
    let is_unasked = |kind: &str| {
        let kind = kind.to_ascii_lowercase();
        UNASKED_TYPES.iter().any(|it| kind.starts_with(it))
    };
    request.method() == Method::POST
        && request.extensions().get::<ListedWebsite>().is_none()
        && text(request, CONTENT_TYPE.as_str()).is_none_or(is_unasked)
}

fn text<'a, B>(request: &'a Request<B>, header: &str) -> Option<&'a str> {
    request.headers().get(header)?.to_str().ok()
}
