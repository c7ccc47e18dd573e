//! JSON in bodies: writes responses, and checks and parses requests.

use bytes::{Bytes, BytesMut};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::{Response, StatusCode};
use serde::{Deserialize, Serialize};

use super::strict::parse_error;
use super::{Body, take_complete_bytes};
use crate::pretty::indented;
use crate::problem::{PROBLEM_JSON, Problem};

/// The media type of a JSON response.
pub const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The media type of JSON values, one on each line.
pub const NDJSON: HeaderValue = HeaderValue::from_static("application/x-ndjson");

/// The initial capacity of a response buffer. Most responses are shorter, so the buffer rarely
/// grows.
const INITIAL_RESPONSE_BUFFER_BYTES: usize = 256;

/// Returns a response with `value` as JSON. An object gets the leading field `ok`, which says
/// whether `status` is a success.
///
/// # Panics
/// As [`with_ok`].
#[must_use]
pub fn json(status: StatusCode, value: &impl Serialize) -> Response<Body> {
    let mut text = with_ok(status.is_success(), value);
    text.push(b'\n');
    json_bytes(status, Bytes::from(text))
}

/// Serializes `value` as JSON. An object gets the field `ok` first, unless it already begins with
/// that field.
///
/// # Panics
/// When `value` has no JSON form, such as a map with keys that are not strings. That is a bug.
#[must_use]
pub fn with_ok(ok: bool, value: &impl Serialize) -> Vec<u8> {
    let prefix: &[u8] = if ok { br#"{"ok":true"# } else { br#"{"ok":false"# };
    let mut text = Vec::with_capacity(INITIAL_RESPONSE_BUFFER_BYTES);
    text.extend_from_slice(prefix);
    serde_json::to_writer(&mut text, value).expect("answers are plain structures");
    // The buffer now holds the `ok` prefix followed by the serialized value. Merge the two in
    // place, or remove the prefix if the value needs none.
    let (_, serialized) = text.split_at_mut(prefix.len());
    match serialized {
        [b'{', b'}'] => {
            text.truncate(prefix.len());
            text.push(b'}');
        }
        [brace @ b'{', rest @ ..] if !rest.starts_with(br#""ok":"#) => *brace = b',',
        _ => drop(text.drain(..prefix.len())),
    }
    text
}

/// Returns a response with the JSON text `bytes`. A trailing newline is added, so that a shell's
/// prompt starts on its own line.
#[must_use]
pub fn json_bytes(status: StatusCode, mut bytes: Bytes) -> Response<Body> {
    if !bytes.ends_with(b"\n") {
        let mut line = BytesMut::from(bytes);
        line.extend_from_slice(b"\n");
        bytes = line.freeze();
    }
    let mut response = Response::new(Body::full(bytes));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, JSON);
    response
}

/// Pretty-prints a complete JSON response, with each field on its own line. Other responses,
/// including streams, are left unchanged.
#[must_use]
pub fn pretty(mut response: Response<Body>) -> Response<Body> {
    let is_json = response.headers().get(CONTENT_TYPE).is_some_and(|media_type| {
        [JSON.as_bytes(), PROBLEM_JSON.as_bytes()].contains(&media_type.as_bytes())
    });
    if is_json && let Some(text) = take_complete_bytes(response.body_mut()) {
        *response.body_mut() = Body::full(Bytes::from([&indented(&text)[..], b"\n"].concat()));
    }
    response
}

/// Parses a JSON request body. An empty body is treated as `{}`, so that the endpoint can report
/// which field is missing. `T` may borrow from `bytes`, as `&RawValue` does.
///
/// # Errors
/// 400 with line and column.
pub fn parse_json<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Problem> {
    let bytes = if bytes.is_empty() { b"{}" } else { bytes };
    serde_json::from_slice(bytes).map_err(|error| parse_error(&error))
}

/// Checks that the `Content-Type` is JSON or absent.
///
/// # Errors
/// 415, with a hint for curl, which declares every body as a form.
pub fn check_json(headers: &HeaderMap) -> Result<(), Problem> {
    let Some(value) = headers.get(CONTENT_TYPE).filter(|value| **value != JSON) else {
        return Ok(());
    };
    let essence = media_type_without_parameters(value);
    let is_json = essence == "application/json"
        || (essence.starts_with("application/") && essence.ends_with("+json"));
    if is_json {
        return Ok(());
    }
    Err(Problem::unsupported_media_type(&String::from_utf8_lossy(value.as_bytes())))
}

/// Returns whether the `Content-Type` is newline-delimited JSON.
#[must_use]
pub fn is_ndjson(headers: &HeaderMap) -> bool {
    headers.get(CONTENT_TYPE).is_some_and(|value| {
        *value != JSON && media_type_without_parameters(value).as_bytes() == NDJSON.as_bytes()
    })
}

/// Returns a media type in lower case and without its parameters.
fn media_type_without_parameters(value: &HeaderValue) -> String {
    let text = String::from_utf8_lossy(value.as_bytes());
    text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}
