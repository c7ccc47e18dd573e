//! Lets the pages of the websites in `api.cors_origins` call this node from a browser.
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

const METHODS: HeaderValue = HeaderValue::from_static("GET, HEAD, POST, PUT, DELETE");

/// The headers of a response that a page needs, beside those that it can always read.
const EXPOSED: HeaderValue =
    HeaderValue::from_static("ETag, Retry-After, Paxos-Served-By, Paxos-Progress-Ms");

/// How long a browser may remember the answer to a preflight request, in seconds.
const MAX_AGE_S: u32 = 600;

/// The listed website from whose page a request comes.
pub(super) struct ListedOrigin(HeaderValue);

impl ListedOrigin {
    /// `None` unless `origins` lists this value of the header `Origin`.
    pub(super) fn of(origin: &HeaderValue, origins: &[String]) -> Option<Self> {
        let is_it = |listed: &String| origin.as_bytes().eq_ignore_ascii_case(listed.as_bytes());
        origins.iter().any(is_it).then(|| Self(origin.clone()))
    }

    /// The answer, if the browser only asks whether it may send a request. It shows no token then.
    pub(super) fn preflight<B>(&self, request: &Request<B>) -> Option<Response<Body>> {
        let asked = request.headers();
        if request.method() != Method::OPTIONS || !asked.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
        {
            return None;
        }
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::NO_CONTENT;
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, METHODS);
        headers.insert(ACCESS_CONTROL_MAX_AGE, MAX_AGE_S.into());
        for names in asked.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
            headers.append(ACCESS_CONTROL_ALLOW_HEADERS, names.clone());
        }
        self.allow(headers);
        Some(response)
    }

    /// Lets the page read a response with these `headers`.
    pub(super) fn allow(&self, headers: &mut HeaderMap) {
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, self.0.clone());
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, EXPOSED);
        headers.append(VARY, ORIGIN.into());
    }
}
