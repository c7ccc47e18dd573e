//! Parses the JSON body of a caller's request, and refuses what the call would drop.
//!
//! Serde reads `null` like an absent field. A script sends `null` when it has failed to look up a
//! revision or a lease, and its write would then run without that condition or lease. So no field
//! may be `null`. Unknown fields are refused by the type, with `deny_unknown_fields`.

use std::fmt;

use paxosd_core::paxos::state_machine::Outcome;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer as _};
use serde_json::value::RawValue;

use super::parse_json;
use crate::problem::Problem;

/// The top-level fields that this module does not check for `null`. Each call has its own error for
/// a missing `value`. The original system's programs send a `client_id` of `null`, and the command
/// line of 0.5.0 ends a token rotation with a `sha256` of `null`.
const NULLABLE_FIELDS: [&str; 3] = ["value", "client_id", "sha256"];

/// The fields that hold the caller's own data, which may contain `null`.
const DATA_FIELDS: [&str; 2] = ["value", "values"];

/// How deep the objects and arrays of a request are nested at most, as in `then[0].put`.
const REQUEST_DEPTH_MAX: usize = 4;

/// An error repeats at most this many bytes of a field's name.
const NAME_BYTES_MAX: usize = 200;

/// Parses the body of a caller's request. `T` must deny unknown fields.
///
/// # Errors
/// 400 if the body is not an object of the form `T`, or a field is `null`. The member `field` names
/// an unknown or null field.
pub fn parse_request<'de, T: Deserialize<'de>>(body: &'de [u8]) -> Result<T, Problem> {
    let body = body.trim_prefix("\u{feff}".as_bytes());
    refuse_null_fields(body)
        .and_then(|()| parse_object(body))
        .map_err(|problem| problem.outcome(Outcome::NotApplied))
}

/// Parses a body that must be an object. Without this check, serde would also accept an array and
/// read it field by field.
///
/// # Errors
/// 400 if the body is not an object of the form `T`.
pub fn parse_object<'de, T: Deserialize<'de>>(body: &'de [u8]) -> Result<T, Problem> {
    if body.trim_ascii_start().first().is_none_or(|&byte| byte == b'{') {
        return parse_json(body);
    }
    // Malformed JSON gets a syntax error, and not the error that the body is not an object.
    let _any: &RawValue = parse_json(body)?;
    Err(Problem::bad_request("Unexpected JSON").detail("the body must be a JSON object"))
}

/// Returns the error for a body that serde has refused.
pub(super) fn parse_error(error: &serde_json::Error) -> Problem {
    let title = if error.is_data() { "Unexpected JSON" } else { "Malformed JSON" };
    let problem =
        Problem::bad_request(title).member("line", error.line()).member("column", error.column());
    let message = error.to_string();
    let unknown = message.strip_prefix("unknown field `").and_then(|rest| rest.split_once("`, "));
    match unknown {
        Some((name, _)) => {
            let short = shortened(name);
            problem.detail(message.replacen(name, short, 1)).member("field", short)
        }
        None => problem.detail(message),
    }
}

fn shortened(name: &str) -> &str {
    name.split_at(name.floor_char_boundary(NAME_BYTES_MAX)).0
}

fn refuse_null_fields(body: &[u8]) -> Result<(), Problem> {
    // Most bodies need no second parse.
    if memchr::memmem::find(body, b"null").is_none() {
        return Ok(());
    }
    let Some(path) = NullFinder { depth: 0 }.find_in(body) else { return Ok(()) };
    let field = path.trim_prefix('.');
    Err(Problem::bad_request("Missing required information")
        .detail(format!("`{field}` is null"))
        .member("field", field)
        .hint("give it a value, or leave it out"))
}

/// Finds the first `null` in an object or an array, and returns its path, such as `.if[0].value`.
#[derive(Clone, Copy)]
struct NullFinder {
    /// How many objects and arrays enclose this one.
    depth: usize,
}

impl NullFinder {
    /// Returns `None` also for a scalar, and for malformed JSON, which the main parse reports.
    fn find_in(self, json: &[u8]) -> Option<String> {
        let is_nested = matches!(json.trim_ascii_start().first(), Some(b'{' | b'['));
        if !is_nested || self.depth == REQUEST_DEPTH_MAX {
            return None;
        }
        serde_json::Deserializer::from_slice(json).deserialize_any(self).ok()?
    }

    fn find_in_child(self, child: &RawValue) -> Option<String> {
        match child.get() {
            "null" => Some(String::new()),
            json => Self { depth: self.depth + 1 }.find_in(json.as_bytes()),
        }
    }
}

impl<'de> Visitor<'de> for NullFinder {
    type Value = Option<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut fields: M) -> Result<Self::Value, M::Error> {
        let mut first = None;
        while let Some((name, value)) = fields.next_entry::<String, &RawValue>()? {
            let is_exempt = if value.get() == "null" {
                self.depth == 0 && NULLABLE_FIELDS.contains(&&*name)
            } else {
                DATA_FIELDS.contains(&&*name)
            };
            if first.is_none() && !is_exempt {
                first =
                    self.find_in_child(value).map(|rest| format!(".{}{rest}", shortened(&name)));
            }
        }
        Ok(first)
    }

    fn visit_seq<S: SeqAccess<'de>>(self, mut items: S) -> Result<Self::Value, S::Error> {
        let mut first = None;
        let mut position = 0_usize;
        while let Some(item) = items.next_element::<&RawValue>()? {
            first = first.or_else(|| Some(format!("[{position}]{}", self.find_in_child(item)?)));
            position += 1;
        }
        Ok(first)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    #[expect(dead_code, reason = "only the errors matter")]
    struct ThreeFields {
        a: Option<u64>,
        b: Option<u64>,
        c: Option<u64>,
    }

    #[derive(Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    struct NoFields {}

    fn refused_field<'de, T: Deserialize<'de>>(body: &'de str) -> Option<String> {
        parse_request::<T>(body.as_bytes()).err().map(|it| it.field().unwrap().to_owned())
    }

    #[test]
    fn a_null_is_refused_with_its_path() {
        for (body, path) in [
            (r#"{"if": null}"#, "if"),
            (r#" {"if": [{}, null]}"#, "if[1]"),
            (r#"{"if": [{"key": "a", "value": null}]}"#, "if[0].value"),
            (r#"{"then": [{"put": {"key": "null", "lease" : null}}]}"#, "then[0].put.lease"),
            (r#"{"value": 1, "values": null}"#, "values"),
            ("\u{feff}{\"limit\": null}", "limit"),
        ] {
            assert_eq!(refused_field::<Value>(body).as_deref(), Some(path), "{body}");
        }
    }

    #[test]
    fn the_data_of_a_caller_may_contain_null() {
        for body in [
            r#"{"value": {"a": null}, "client_id": null}"#,
            r#"{"values": [[null]]}"#,
            r#"{"then": [{"append": {"key": "null", "value": [null]}}]}"#,
        ] {
            assert_eq!(refused_field::<Value>(body), None, "{body}");
        }
    }

    #[test]
    fn an_unknown_field_is_named() {
        assert_eq!(refused_field::<ThreeFields>(r#"{"a": 1, "tll": 2}"#).unwrap(), "tll");
        assert_eq!(refused_field::<NoFields>(r#"{"ttl": 2}"#).unwrap(), "ttl");
        let long = format!(r#"{{"{}": 1}}"#, "é".repeat(10_000));
        let problem = parse_request::<ThreeFields>(long.as_bytes()).unwrap_err();
        assert!(problem.to_json().len() < 4 * NAME_BYTES_MAX, "{problem}");
    }
}
