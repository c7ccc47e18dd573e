//! Parses the parts of a request that all services share: bodies, query options and ids.

use std::time::Duration;

use bytes::Bytes;
use hyper::Request;
use hyper::body::Incoming;
use hyper::header::{CONTENT_ENCODING, HeaderMap, HeaderValue};
use paxosd_config::{Config, Unit};
use paxosd_core::kv::KeyRange;
use paxosd_core::types::{CommandId, ParseCommandIdError};
use paxosd_http::body::{read, read_json};
use paxosd_http::{BodyLimit, Problem, Query, sse};
use paxosd_node::client::node_call_bytes_max;

/// How long a body may take to arrive.
const BODY_READ_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest timeout that a caller can request. A longer one is probably in the wrong unit.
const REQUESTED_TIMEOUT_MS_MAX: u64 = 3_600_000;

/// The lowest and highest value of `?progress_ms=`, the minimum time between two progress events.
const PROGRESS_INTERVAL_MS_RANGE: (u64, u64) = (250, 15_000);

/// Reads the body of a request that must be declared as JSON, up to `limits.request_bytes`.
pub(super) async fn read_json_body(
    config: &Config,
    request: &mut Request<Incoming>,
) -> Result<Bytes, Problem> {
    check_content_encoding(request.headers())?;
    read_json(request, &body_limit(config)).await
}

/// Reads the body of a request with any content type, up to `limits.request_bytes`.
pub(super) async fn read_raw_body(
    config: &Config,
    request: &mut Request<Incoming>,
) -> Result<Bytes, Problem> {
    check_content_encoding(request.headers())?;
    read(request, &body_limit(config)).await
}

/// Reads the body of a call from another node, which may be larger than a caller's.
pub(super) async fn read_node_call_body(
    config: &Config,
    request: &mut Request<Incoming>,
) -> Result<Bytes, Problem> {
    check_content_encoding(request.headers())?;
    let limit = BodyLimit {
        name: "limits.frame_bytes_max",
        bytes_max: node_call_bytes_max(config),
        read_timeout: BODY_READ_TIMEOUT,
    };
    read(request, &limit).await
}

const fn body_limit(config: &Config) -> BodyLimit {
    BodyLimit {
        name: "limits.request_bytes",
        bytes_max: config.limits.request_bytes,
        read_timeout: BODY_READ_TIMEOUT,
    }
}

/// Refuses a compressed body. It would otherwise look like malformed JSON.
pub(super) fn check_content_encoding(headers: &HeaderMap) -> Result<(), Problem> {
    for coding in headers.get_all(CONTENT_ENCODING) {
        let text = String::from_utf8_lossy(coding.as_bytes());
        if text.split(',').any(|name| !name.trim().eq_ignore_ascii_case("identity")) {
            return Err(Problem::unsupported_coding(&text));
        }
    }
    Ok(())
}

/// Parses a request id from a URL into the id of its command. A malformed id gives 404.
pub(super) fn parse_request_id(id: &str) -> Result<CommandId, Problem> {
    let name: CommandId = id.parse().map_err(|error: ParseCommandIdError| {
        Problem::not_found(&format!("request {id}")).detail(error.to_string())
    })?;
    Ok(name.request_id())
}

/// Returns the error for a request without a required field. Older callers compare the `error`
/// text, so it must not change.
pub(super) fn missing_field_error(what: &str) -> Problem {
    Problem::bad_request("Missing required information").detail(format!("`{what}` is missing"))
}

/// Returns whether a read must see every write that was confirmed before it. This is the default,
/// and `?consistency=stale` turns it off.
///
/// # Errors
/// 400 for an unknown consistency.
pub(super) fn is_linearizable(query: Query<'_>) -> Result<bool, Problem> {
    match query.get("consistency") {
        None | Some("linearizable") => Ok(true),
        Some("stale") => Ok(false),
        Some(other) => Err(Problem::bad_request("Bad query")
            .detail(format!("consistency={other}"))
            .hint("write linearizable or stale")),
    }
}

/// Parses the query option `name` as milliseconds. The value may also have a unit, as in `2s`.
pub(super) fn millis_option(query: Query<'_>, name: &str) -> Result<Option<u64>, Problem> {
    let Some(text) = query.bytes(name) else { return Ok(None) };
    let unit = Unit::Milliseconds;
    unit.read(&String::from_utf8_lossy(&text)).map(Some).map_err(|why| {
        Problem::bad_request("Bad query")
            .detail(format!("{name}={}: {why}", query.get(name).unwrap_or_default()))
            .hint(format!("write milliseconds, or {}", unit.example()))
    })
}

/// Parses `?progress_ms=`, the time after which a quiet stream reports its position.
pub(super) fn progress_ms(query: Query<'_>) -> Result<Option<u64>, Problem> {
    let (lowest, highest) = PROGRESS_INTERVAL_MS_RANGE;
    Ok(millis_option(query, "progress_ms")?.map(|ms| ms.clamp(lowest, highest)))
}

/// Returns the keys that `?key=` or `?prefix=` selects, or all keys if the query has neither.
pub(super) fn key_or_prefix(query: Query<'_>) -> Result<KeyRange, Problem> {
    match (query.bytes("key"), query.bytes("prefix")) {
        (Some(key), None) if !key.is_empty() => Ok(KeyRange::One(key)),
        (None, prefix) => Ok(KeyRange::prefix(prefix.unwrap_or_default())),
        (Some(_), _) => Err(Problem::bad_request("Bad query")
            .detail("`key` is empty, or is combined with `prefix`")
            .hint("write key=KEY or prefix=TEXT, or neither to watch all keys")),
    }
}

/// Returns the id of the first event that a stream must send: the id after `Last-Event-ID`, or else
/// `?from=`. Returns `None` if the request has neither.
///
/// # Errors
/// 400 if the id is not a number. Starting somewhere else would skip events.
pub(super) fn first_event_id<B>(request: &Request<B>) -> Result<Option<u64>, Problem> {
    let from = Query::of(request.uri()).parse("from")?;
    Ok(id_after_last_event(request)?.or(from))
}

/// Returns the id after `Last-Event-ID`, or `None` if the request does not have that header.
///
/// # Errors
/// 400 if the id is not a number.
pub(super) fn id_after_last_event<B>(request: &Request<B>) -> Result<Option<u64>, Problem> {
    if last_event_id(request).is_none() {
        return Ok(None);
    }
    let last = sse::last_event_id(request.headers()).ok_or_else(|| {
        Problem::bad_request("Bad Last-Event-ID").hint("send the id of the last event, unchanged")
    })?;
    Ok(Some(last.saturating_add(1)))
}

/// Returns the id after which `request` resumes a stream. An empty id counts as none.
pub(super) fn last_event_id<B>(request: &Request<B>) -> Option<&HeaderValue> {
    request.headers().get("last-event-id").filter(|id| !id.is_empty())
}

/// Returns the request's timeout: `?timeout_ms=`, or else the setting `client.timeout_ms`.
pub(super) fn timeout_of(config: &Config, query: Query<'_>) -> Result<Duration, Problem> {
    Ok(timeout_or_default(millis_option(query, "timeout_ms")?, config.client.timeout_ms))
}

/// Returns the requested timeout or the default, limited to between 1 ms and
/// [`REQUESTED_TIMEOUT_MS_MAX`].
pub(super) fn timeout_or_default(requested_ms: Option<u64>, default_ms: u64) -> Duration {
    Duration::from_millis(requested_ms.unwrap_or(default_ms).clamp(1, REQUESTED_TIMEOUT_MS_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_body_without_a_coding_is_read() {
        let refused = |coding: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(CONTENT_ENCODING, coding.parse().unwrap());
            check_content_encoding(&headers).err().map(|problem| problem.status().as_u16())
        };
        assert!(check_content_encoding(&HeaderMap::new()).is_ok());
        assert_eq!((refused("identity"), refused("Identity")), (None, None));
        assert_eq!((refused("gzip"), refused("identity, br")), (Some(415), Some(415)));
    }
}
