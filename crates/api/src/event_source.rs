//! Keeps a browser's watch alive through an outage. `EventSource` gives up for good after any
//! status but 200, but reconnects when a stream ends. So temporary errors become empty streams, and
//! each resumed stream repeats the reader's position.

use bytes::Bytes;
use hyper::header::{CACHE_CONTROL, HeaderValue};
use hyper::{Request, Response, StatusCode};
use paxosd_http::{Body, Query, sse};

use crate::request::last_event_id;

/// Returns whether `request` is an `EventSource` watch that names a position to resume from. A
/// watch without a position must get the real error. Otherwise it would consider itself open, and
/// miss the events until it reconnects.
pub(super) fn is_resumed_watch<B>(request: &Request<B>) -> bool {
    let query = Query::of(request.uri());
    let has_position = || {
        last_event_id(request).is_some()
            || ["from", "cursor", "since"].into_iter().any(|name| query.get(name).is_some())
    };
    let forbids_cache = |header: &HeaderValue| {
        let mut directives = header.to_str().unwrap_or_default().split(',');
        directives.any(|directive| directive.trim().eq_ignore_ascii_case("no-cache"))
    };
    matches!(request.uri().path(), "/watch" | "/watch/keys" | "/events")
        && request.method().is_safe()
        && sse::is_preferred(request.headers())
        && request.headers().get_all(CACHE_CONTROL).iter().any(forbids_cache)
        && has_position()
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

/// If `response` is a stream, lets it begin with the `id` after which its reader has resumed.
///
/// By the HTML standard, each connection begins with an empty id, and each empty line makes that id
/// the reader's position. So without this, a heartbeat would clear the position.
pub(super) fn repeat_position(id: &HeaderValue, response: Response<Body>) -> Response<Body> {
    if !sse::is_stream(response.headers()) {
        return response;
    }
    let first = [b": resumed\nid: ", id.as_bytes(), b"\n\n"].concat();
    response.map(|body| body.preceded_by(first.into()))
}
