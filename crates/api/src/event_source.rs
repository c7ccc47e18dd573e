//! Keeps a browser's watch alive through an outage. `EventSource` gives up after any status but
//! 200, and connects again when a stream ends.

use bytes::Bytes;
use hyper::header::{ACCEPT, CACHE_CONTROL};
use hyper::{Request, Response, StatusCode};
use paxosd_http::{Body, Query, sse};

use super::request::first_event;

/// Whether `request` is a watch of an `EventSource` that has a position. One without must get its
/// error, or it would take itself for open, and miss events.
pub(super) fn resumes<B>(request: &Request<B>) -> bool {
    let has = |name, value| request.headers().get(name).is_some_and(|it| it == value);
    let has_cursor = || Query::of(request.uri()).get("cursor").is_some();
    matches!(request.uri().path(), "/watch" | "/watch/keys" | "/events")
        && has(ACCEPT, "text/event-stream")
        && has(CACHE_CONTROL, "no-cache")
        && (matches!(first_event(request), Ok(Some(_))) || has_cursor())
}

/// Replaces an error that may pass with a stream that ends at once.
pub(super) fn retrying(response: Response<Body>) -> Response<Body> {
    let status = response.status();
    if !status.is_server_error() && status != StatusCode::TOO_MANY_REQUESTS {
        return response;
    }
    sse::stream(Body::full(Bytes::from(format!(": {status}\nretry: 1000\n\n"))))
}
