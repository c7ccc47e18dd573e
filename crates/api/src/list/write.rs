//! Parses a write to the list from a request: its values, its idempotency key and its options.

use std::borrow::Cow;

use bytes::Bytes;
use hyper::header::{HeaderMap, HeaderName};
use paxosd_config::Limits;
use paxosd_core::types::{Batch, IdempotencyKey, Operation};
use paxosd_http::body::parse_request;
use paxosd_http::{Problem, Query};
use paxosd_node::client::problem::too_large;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::{RawValue, to_raw_value};

use super::readable::check_readable;
use crate::request::millis_option;

/// The header with the idempotency key.
pub(crate) const IDEMPOTENCY_KEY_HEADER: HeaderName = HeaderName::from_static("idempotency-key");

/// The longest `Idempotency-Key`, in bytes.
const IDEMPOTENCY_KEY_BYTES_MAX: usize = 255;

/// A parsed request to append to the list of values.
#[derive(Debug, Clone)]
pub struct Write {
    /// The values, each exactly as the caller wrote it.
    pub values: Vec<Bytes>,
    /// The idempotency key: writes with the same key happen once.
    pub key: Option<IdempotencyKey>,
    /// Whether the caller waits for the outcome.
    pub wait: bool,
    /// The caller's `?timeout_ms=`.
    pub(crate) timeout_ms: Option<u64>,
    /// Whether the caller sent an array in `values`. The response then has a first and a last
    /// index.
    pub(crate) has_values_array: bool,
}

/// The JSON body of `POST /send`: either one `value`, or an array of `values`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct SendBody<'a> {
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    values: Option<Vec<&'a RawValue>>,
}

/// The JSON body of `POST /propose`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ProposeBody<'a> {
    #[serde(borrow)]
    value: Option<&'a RawValue>,
    values: Option<Vec<&'a RawValue>>,
    /// The idempotency key, in place of the header.
    request_id: Option<String>,
    /// Whether the caller waits for the outcome, in place of the query option.
    wait: Option<bool>,
    /// The original system sends this field. It has no effect.
    #[serde(rename = "client_id")]
    _client_id: Option<IgnoredAny>,
    /// The original system sends this field. It has no effect.
    #[serde(rename = "is_leader_election")]
    _is_leader_election: Option<IgnoredAny>,
}

impl Write {
    /// Reads the write of a call of `/send`, and checks it against `limits`.
    ///
    /// # Errors
    /// 400 if the body, a header or an option is invalid, 413 over a limit.
    pub fn parse(
        limits: &Limits,
        body: &Bytes,
        headers: &HeaderMap,
        query: Query<'_>,
    ) -> Result<Self, Problem> {
        let body = parse_request(body).map_err(with_field_hint)?;
        Self::of(limits, body, headers, query)
    }

    /// Reads the write of a call of `/propose`, and checks it against `limits`.
    pub(super) fn parse_proposal(
        limits: &Limits,
        body: &Bytes,
        headers: &HeaderMap,
        query: Query<'_>,
    ) -> Result<Self, Problem> {
        let ProposeBody { value, values, request_id, wait, .. } =
            parse_request(body).map_err(with_field_hint)?;
        let mut write = Self::of(limits, SendBody { value, values }, headers, query)?;
        let contradicts = |field: &str, other: &str| {
            Problem::bad_request("Unexpected JSON")
                .detail(format!("`{field}` contradicts {other}"))
                .member("field", field)
        };
        if let Some(id) = request_id {
            if id.is_empty() {
                return Err(Problem::bad_request("Bad Idempotency-Key")
                    .detail("`request_id` is empty")
                    .member("field", "request_id"));
            }
            if idempotency_key_text(headers)?.is_some_and(|key| *key != *id.as_bytes()) {
                return Err(contradicts("request_id", "the header Idempotency-Key"));
            }
            write.key = Some(IdempotencyKey::of(id.as_bytes()));
        }
        if let Some(wait) = wait {
            if query.flag("wait", wait)? != wait {
                return Err(contradicts("wait", "the query"));
            }
            write.wait = wait;
        }
        Ok(write)
    }

    fn of(
        limits: &Limits,
        fields: SendBody<'_>,
        headers: &HeaderMap,
        query: Query<'_>,
    ) -> Result<Self, Problem> {
        let (given, has_values_array) = match (fields.value, fields.values) {
            (Some(_), Some(_)) => {
                return Err(Problem::bad_request("Both value and values")
                    .hint("send either `value` or `values`, not both"));
            }
            (Some(value), None) => (vec![value], false),
            (None, Some(values)) => (values, true),
            (None, None) => (Vec::new(), false),
        };
        if given.is_empty() {
            return Err(value_required());
        }
        check_values(limits, &given)?;
        let key = idempotency_key_text(headers)?.map(|key| IdempotencyKey::of(&key));
        let values = given.iter().map(|value| Bytes::copy_from_slice(value.get().as_bytes()));
        Ok(Self {
            values: values.collect(),
            key,
            wait: query.flag("wait", true)?,
            timeout_ms: millis_option(query, "timeout_ms")?,
            has_values_array,
        })
    }
}

/// Adds the way to do what a refused field of the body asks for.
fn with_field_hint(problem: Problem) -> Problem {
    let hint = match problem.field() {
        Some("key" | "key_base64" | "name") => "POST /events appends a value with a name",
        Some("request_id" | "idempotency_key") => "send the header Idempotency-Key",
        Some("if" | "last_index") => "POST /txn appends on a condition",
        Some("values" | "wait") | None => return problem,
        Some(_) => "put all your data inside `value`",
    };
    problem.hint(hint)
}

/// Returns the text of the caller's `Idempotency-Key`, if it has sent one. The header may be a
/// quoted string as in RFC 8941: `"order-1"` is the same key as `order-1`.
pub(crate) fn idempotency_key_text(headers: &HeaderMap) -> Result<Option<Cow<'_, [u8]>>, Problem> {
    let Some(header) = headers.get(IDEMPOTENCY_KEY_HEADER) else { return Ok(None) };
    let wrong = |why: String| Problem::bad_request("Bad Idempotency-Key").detail(why);
    let key = match header.as_bytes() {
        [b'"', quoted @ ..] => Cow::Owned(unquoted(quoted).ok_or_else(|| {
            wrong("the key begins with a quote but is not a valid quoted string".to_owned())
                .hint("write \"order-1\" or order-1; in quotes, put \\ before each \" and \\")
        })?),
        plain => Cow::Borrowed(plain),
    };
    if (1..=IDEMPOTENCY_KEY_BYTES_MAX).contains(&key.len()) {
        return Ok(Some(key));
    }
    Err(wrong(format!("a key has 1 to {IDEMPOTENCY_KEY_BYTES_MAX} bytes")))
}

/// Unescapes a quoted string, or returns `None` if it is malformed. `quoted` is everything after
/// the opening quote.
fn unquoted(quoted: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = quoted.strip_suffix(b"\"")?.iter();
    let mut text = Vec::with_capacity(quoted.len());
    while let Some(&byte) = bytes.next() {
        text.push(match byte {
            b'"' => return None,
            b'\\' => *bytes.next().filter(|byte| matches!(byte, b'"' | b'\\'))?,
            plain => plain,
        });
    }
    Some(text)
}

/// Checks the number and the sizes of values that are appended together, and rejects `null`.
pub(crate) fn check_values(limits: &Limits, values: &[&RawValue]) -> Result<(), Problem> {
    if values.iter().any(|value| value.get() == "null") {
        return Err(value_required());
    }
    if values.len() > limits.request_values {
        return Err(too_many_values(limits, values.len()));
    }
    values.iter().try_for_each(|value| check_value(limits, value))
}

fn value_required() -> Problem {
    Problem::bad_request("Value required").hint("send {\"value\": …} with any JSON value but null")
}

/// Checks the length of one value, and that readers can parse it.
pub(crate) fn check_value(limits: &Limits, value: &RawValue) -> Result<(), Problem> {
    let bytes = value.get().len();
    if bytes > limits.value_bytes {
        return Err(value_too_large(limits, bytes));
    }
    check_readable(value)
}

/// Returns the values of a batch as JSON: a single value as it is, several values as an array, and
/// `None` if the batch has no values.
pub(crate) fn render_values(batch: &Batch) -> Option<Box<RawValue>> {
    let mut values: Vec<Box<RawValue>> = Vec::new();
    for command in batch.commands() {
        let Ok(command) = command else { break };
        if let (_, Operation::Write { values: written, .. }) = command.operation.split() {
            values.extend(written.iter().filter_map(|value| serde_json::from_slice(value).ok()));
        }
    }
    if values.len() > 1 { to_raw_value(&values).ok() } else { values.pop() }
}

/// Returns the error for a write with `count` values, which is more than `limits` allow.
fn too_many_values(limits: &Limits, count: usize) -> Problem {
    let limit = limits.request_values;
    // `too_large` reports the limit and the count as `limit_bytes` and `size_bytes`, although they
    // are not bytes. Older clients read those fields, so they stay.
    too_large("limits.request_values", limit, Some(count))
        .detail(format!("the request has {count} values; limits.request_values allows {limit}"))
        .member("limit_values", limit)
        .member("size_values", count)
        .hint("send the values in several requests, or as a stream of lines")
}

/// Returns the error for a value of `bytes` bytes, which is more than `limits` allow.
fn value_too_large(limits: &Limits, bytes: usize) -> Problem {
    let limit = limits.value_bytes;
    too_large("limits.value_bytes", limit, Some(bytes))
        .detail(format!("a value has {bytes} bytes; limits.value_bytes allows {limit}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_the_same_with_quotes_and_without() {
        let read = |key: &str| {
            let mut headers = HeaderMap::new();
            headers.insert("idempotency-key", key.as_bytes().try_into().unwrap());
            let key = idempotency_key_text(&headers)
                .map(|key| String::from_utf8(key.unwrap().into()).unwrap());
            key.map_err(|problem| problem.status().as_u16())
        };
        for (written, key) in [
            ("order-1", "order-1"),
            (r#""order-1""#, "order-1"),
            (r#""a \"b\" \\ c""#, r#"a "b" \ c"#),
            (r#"a "b" \ c"#, r#"a "b" \ c"#),
            ("\"größer\"", "größer"),
        ] {
            assert_eq!(read(written).unwrap(), key, "{written}");
        }
        for written in [r#"""#, r#""a"#, r#""a"b""#, r#""a\""#, r#""a\b""#, r#""a";b"#, r#""""#] {
            assert_eq!(read(written), Err(400), "{written}");
        }
        let longest = "x".repeat(IDEMPOTENCY_KEY_BYTES_MAX);
        assert_eq!(read(&format!("\"{longest}\"")).unwrap(), longest);
        assert_eq!(read(&format!("{longest}x")), Err(400));
    }
}
