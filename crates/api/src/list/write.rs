//! Parses a write to the list from a request: its values, its idempotency key and its options.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use hyper::header::{HeaderMap, HeaderName};
use paxosd_config::Limits;
use paxosd_core::types::{Batch, IdempotencyKey, Operation};
use paxosd_http::{Problem, Query};
use paxosd_node::client::problem::too_large;
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};

use crate::conditions;
use crate::request::{millis_option, parse_object};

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
    /// Whether the body has a name for the value, which this kind of write ignores.
    pub(crate) has_ignored_name: bool,
}

/// The JSON body of an append to the list of values: either one `value`, or an array of `values`.
#[derive(Deserialize)]
struct WriteBody<'a> {
    #[serde(borrow, default)]
    value: Option<&'a RawValue>,
    #[serde(borrow, default)]
    values: Option<Vec<&'a RawValue>>,
}

impl Write {
    /// Reads a write from a request and checks it against `limits`.
    ///
    /// # Errors
    /// 400 if the body, a header or an option is invalid, 413 over a limit.
    pub fn parse(
        limits: &Limits,
        body: &Bytes,
        headers: &HeaderMap,
        query: Query<'_>,
    ) -> Result<Self, Problem> {
        let fields: WriteBody<'_> = parse_object(body)?;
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
        // Conditions such as an `if` field must be rejected, but finding them takes a second parse.
        // Skip that parse if the values and their JSON punctuation leave no room in the body for
        // such a field.
        let punctuation_bytes =
            if has_values_array { r#"{"values":[}"# } else { r#"{"value":"# }.len();
        let explained_bytes =
            punctuation_bytes + given.iter().map(|value| value.get().len() + 1).sum::<usize>();
        let may_have_more_fields =
            body.len() >= explained_bytes + conditions::CONDITION_FIELD_BYTES_MIN;
        if may_have_more_fields {
            conditions::reject_conditions_in_body(body)?;
        }
        let key = idempotency_key_text(headers)?.map(|key| IdempotencyKey::of(&key));
        let values = given.iter().map(|value| Bytes::copy_from_slice(value.get().as_bytes()));
        Ok(Self {
            values: values.collect(),
            key,
            wait: query.flag("wait", true)?,
            timeout_ms: millis_option(query, "timeout_ms")?,
            has_values_array,
            has_ignored_name: may_have_more_fields && has_name_field(body),
        })
    }
}

/// Returns whether the JSON object `body` has a field with which an event is given its name.
fn has_name_field(body: &[u8]) -> bool {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(body).unwrap_or_default();
    fields.contains_key("key") || fields.contains_key("key_base64")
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

/// Checks the length of one value.
pub(crate) fn check_value(limits: &Limits, value: &RawValue) -> Result<(), Problem> {
    let bytes = value.get().len();
    if bytes <= limits.value_bytes {
        return Ok(());
    }
    Err(value_too_large(limits, bytes))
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
