//! Keeps a browser's watch alive through an outage. `EventSource` gives up for good after any
//! status but 200, but reconnects when a stream ends. So temporary errors become empty streams.

use bytes::Bytes;
use hyper::header::{ACCEPT, CACHE_CONTROL};
use hyper::{Request, Response, StatusCode};
use paxosd_http::{Body, Query, sse};

use super::request::first_event_id;

/// Returns whether `request` is an `EventSource` watch that names a position to resume from. A
/// watch without a position must get the real error. Otherwise it would consider itself open, and
/// miss the events until it reconnects.
pub(super) fn is_resumed_watch<B>(request: &Request<B>) -> bool {
    let has = |name, value| request.headers().get(name).is_some_and(|actual| actual == value);
    let has_cursor = || Query::of(request.uri()).get("cursor").is_some();
    matches!(request.uri().path(), "/watch" | "/watch/keys" | "/events")
        && has(ACCEPT, "text/event-stream")
        && has(CACHE_CONTROL, "no-cache")
        && (matches!(first_event_id(request), Ok(Some(_))) || has_cursor())
}

/// Replaces a temporary error (5xx or 429) with a stream that ends at once, and tells the browser
/// to retry in a second. Returns any other response unchanged.
pub(super) fn temporary_error_to_retry_stream(response: Response<Body>) -> Response<Body> {
    let status = response.status();
    if !status.is_server_error() && status != StatusCode::TOO_MANY_REQUESTS {
        return response;
    }
    sse::stream(Body::full(Bytes::from(format!(": {status}\nretry: 1000\n\n"))))
}
