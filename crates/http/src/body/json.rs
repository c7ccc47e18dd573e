//! JSON in bodies: writes responses, and checks and parses requests.

use bytes::{Bytes, BytesMut};
use hyper::header::{CONTENT_TYPE, HeaderMap, HeaderValue};
use hyper::{Response, StatusCode};
use serde::{Deserialize, Serialize};

use super::{Body, take_whole};
use crate::pretty::indented;
use crate::problem::{PROBLEM_JSON, Problem};

/// The media type of an answer.
pub const JSON: HeaderValue = HeaderValue::from_static("application/json");

/// The media type of JSON values, one on each line.
pub const NDJSON: HeaderValue = HeaderValue::from_static("application/x-ndjson");

/// Most answers are shorter, so their buffer need not grow.
const USUAL_ANSWER_BYTES: usize = 256;

/// An answer with `value` as JSON. An object begins with the field `ok`: whether the call
/// succeeded.
///
/// # Panics
/// As [`with_ok`].
#[must_use]
pub fn json(status: StatusCode, value: &impl Serialize) -> Response<Body> {
    let mut text = with_ok(status.is_success(), value);
    text.push(b'\n');
    json_bytes(status, Bytes::from(text))
}

/// `value` as JSON text. An object gets the field `ok` first, unless it already begins with one.
///
/// # Panics
/// When `value` has no JSON form, such as a map with keys that are not strings. That is a bug.
#[must_use]
pub fn with_ok(ok: bool, value: &impl Serialize) -> Vec<u8> {
    let begin: &[u8] = if ok { br#"{"ok":true"# } else { br#"{"ok":false"# };
    let mut text = Vec::with_capacity(USUAL_ANSWER_BYTES);
    text.extend_from_slice(begin);
    serde_json::to_writer(&mut text, value).expect("answers are plain structures");
    let (_, own) = text.split_at_mut(begin.len());
    match own {
        [b'{', b'}'] => {
            text.truncate(begin.len());
            text.push(b'}');
        }
        [brace @ b'{', rest @ ..] if !rest.starts_with(br#""ok":"#) => *brace = b',',
        _ => drop(text.drain(..begin.len())),
    }
    text
}

/// An answer with JSON text. It ends with a newline, so that a shell's prompt starts on its own
/// line.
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

/// Puts each field of a complete JSON answer on its own line. Streams stay as they are.
#[must_use]
pub fn pretty(mut response: Response<Body>) -> Response<Body> {
    let is_json = response
        .headers()
        .get(CONTENT_TYPE)
        .is_some_and(|it| [JSON.as_bytes(), PROBLEM_JSON.as_bytes()].contains(&it.as_bytes()));
    if is_json && let Some(text) = take_whole(response.body_mut()) {
        *response.body_mut() = Body::full(Bytes::from([&indented(&text)[..], b"\n"].concat()));
    }
    response
}

/// Parses JSON. An empty body counts as `{}`, so that the endpoint can say which field is missing.
/// `T` may borrow, as `&RawValue` does.
///
/// # Errors
/// 400 with line and column.
pub fn parse_json<'de, T: Deserialize<'de>>(bytes: &'de [u8]) -> Result<T, Problem> {
    let bytes = if bytes.is_empty() { b"{}" } else { bytes };
    serde_json::from_slice(bytes).map_err(|error| {
        let what = if error.is_data() { "Unexpected JSON" } else { "Malformed JSON" };
        Problem::bad_request(what)
            .detail(error.to_string())
            .member("line", error.line())
            .member("column", error.column())
    })
}

/// Checks that the headers allow a JSON body: they declare JSON, or nothing.
///
/// # Errors
/// 415, with a hint for curl, which declares every body as a form.
pub fn check_json(headers: &HeaderMap) -> Result<(), Problem> {
    let Some(value) = headers.get(CONTENT_TYPE).filter(|value| **value != JSON) else {
        return Ok(());
    };
    let essence = essence(value);
    let is_json = essence == "application/json"
        || (essence.starts_with("application/") && essence.ends_with("+json"));
    if is_json {
        return Ok(());
    }
    Err(Problem::unsupported_media_type(&String::from_utf8_lossy(value.as_bytes())))
}

/// Whether the body is declared as JSON values, one on each line.
#[must_use]
pub fn is_ndjson(headers: &HeaderMap) -> bool {
    headers
        .get(CONTENT_TYPE)
        .is_some_and(|value| *value != JSON && essence(value).as_bytes() == NDJSON.as_bytes())
}

/// A media type without its parameters.
fn essence(value: &HeaderValue) -> String {
    let text = String::from_utf8_lossy(value.as_bytes());
    text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase()
}
