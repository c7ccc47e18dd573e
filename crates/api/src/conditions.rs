//! Rejects a request body that contains a condition, such as `if` or `cas`, which the call would
//! ignore. The caller would otherwise take an unconditional write for a conditional one. Other
//! unknown fields are allowed.

use std::fmt;

use hyper::body::{Body as _, Incoming};
use hyper::{Method, Request};
use paxosd_config::Config;
use paxosd_core::paxos::state_machine::Outcome;
use paxosd_http::Problem;
use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

use super::options::CONDITION;
use super::request::raw_body;

/// Names that count as conditions in a query, but are allowed as fields of a body, where they may
/// simply be metadata of the value.
const DESCRIPTIVE_FIELDS: [&str; 5] = ["revision", "rev", "index", "version", "etag"];

/// The length of the shortest possible condition in a JSON object, including its comma.
pub(super) const CONDITION_BYTES_MIN: usize = r#","if":1"#.len();

/// Rejects `body` if it is a JSON object with a field that looks like a condition.
pub(super) fn reject_in_body(body: &[u8]) -> Result<(), Problem> {
    reject_condition(body, FirstCondition { except: &DESCRIPTIVE_FIELDS })
}

/// Rejects `body` if `visitor` finds a condition in it. A body that is no JSON object passes.
fn reject_condition(body: &[u8], visitor: FirstCondition) -> Result<(), Problem> {
    let found = serde_json::Deserializer::from_slice(body).deserialize_map(visitor);
    let Ok(Some(name)) = found else { return Ok(()) };
    Err(Problem::bad_request("Unsupported option")
        .detail(format!("this call has no field `{name}`, and would not obey it"))
        .member("option", name)
        .outcome(Outcome::NotApplied)
        .hint("only POST /txn has conditions in its body; one key takes the header If-Match"))
}

/// Reads the body of a call that normally has none, and rejects it if it contains a condition.
pub(super) async fn reject_in_optional_body(
    config: &Config,
    request: &mut Request<Incoming>,
) -> Result<(), Problem> {
    if request.body().is_end_stream() {
        return Ok(());
    }
    // A deletion has no value that a field such as `revision` could describe.
    let except = if request.method() == Method::DELETE { &[][..] } else { &DESCRIPTIVE_FIELDS };
    reject_condition(&Box::pin(raw_body(config, request)).await?, FirstCondition { except })
}

fn is_condition(name: &str, except: &[&str]) -> bool {
    // The error response repeats the name, so its length must be limited.
    if name.len() > 64 {
        return false;
    }
    let folded = name.to_ascii_lowercase().replace(['_', '-'], "");
    let mut names = CONDITION.split(' ').chain(["condition", "conditions"]);
    names.any(|condition| condition == folded) && !except.contains(&&*folded)
}

/// Finds the first field of a JSON object that looks like a condition. It stores only that name,
/// however many fields the object has.
struct FirstCondition {
    /// Names that are not treated as conditions.
    except: &'static [&'static str],
}

impl<'de> Visitor<'de> for FirstCondition {
    type Value = Option<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut fields: M) -> Result<Self::Value, M::Error> {
        let mut first = None;
        while let Some((name, value)) = fields.next_entry::<String, &RawValue>()? {
            if !matches!(value.get(), "null" | "[]") && is_condition(&name, self.except) {
                first.get_or_insert(name);
            }
        }
        Ok(first)
    }
}
