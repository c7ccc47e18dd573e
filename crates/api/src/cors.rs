//! Implements CORS: lets pages of the websites in `api.cors_origins` call this node from a browser.
//!
//! Such a page must send its token itself. No response allows credentials, so the password or the
//! certificate that a browser remembers gives the page nothing.

use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, HeaderMap, HeaderValue, ORIGIN, VARY,
};
use hyper::{Method, Request, Response, StatusCode};
use paxosd_http::Body;

const ALLOWED_METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD, POST, PUT, DELETE");

/// The response headers that a page may read, in addition to those that CORS always allows.
const EXPOSED_HEADERS: HeaderValue = HeaderValue::from_static(
    "ETag, Retry-After, Paxos-Served-By, Paxos-Progress-Ms, Paxos-History, Paxos-Oldest-Index",
);

/// How long a browser may cache the response to a preflight request, in seconds.
const PREFLIGHT_MAX_AGE_S: u32 = 600;

/// The `Origin` header of a request from a website that `api.cors_origins` lists.
pub(super) struct ListedOrigin(HeaderValue);

impl ListedOrigin {
    /// Returns `None` unless `origins` lists `origin`, the value of the `Origin` header.
    pub(super) fn of(origin: &HeaderValue, origins: &[String]) -> Option<Self> {
        let is_match = |listed: &String| origin.as_bytes().eq_ignore_ascii_case(listed.as_bytes());
        origins.iter().any(is_match).then(|| Self(origin.clone()))
    }

    /// Returns the response if `request` is a preflight request. A browser sends no token with a
    /// preflight request, so this must run before authorization.
    pub(super) fn preflight_response<B>(&self, request: &Request<B>) -> Option<Response<Body>> {
        let request_headers = request.headers();
        if request.method() != Method::OPTIONS
            || !request_headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
        {
            return None;
        }
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NO_CONTENT;
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, ALLOWED_METHODS);
        headers.insert(ACCESS_CONTROL_MAX_AGE, PREFLIGHT_MAX_AGE_S.into());
        for names in request_headers.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
            headers.append(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
        self.add_cors_headers(headers);
        Some(response)
    }

    /// Adds the response headers that allow the page to read the response.
    pub(super) fn add_cors_headers(&self, headers: &mut HeaderMap) {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, self.0.clone());
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED_HEADERS);
        headers.append(VARY, ORIGIN.into());
    }
}
