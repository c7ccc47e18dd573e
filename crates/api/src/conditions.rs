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

use super::options::CONDITION_OPTIONS;
use super::request::read_raw_body;

/// Field names that count as write conditions in a query, but are allowed in a request body. In a
/// body, they may simply be metadata of the value.
const FIELDS_ALLOWED_AS_METADATA: [&str; 5] = ["revision", "rev", "index", "version", "etag"];

/// The length of the shortest possible condition in a JSON object, including its comma.
pub(super) const CONDITION_FIELD_BYTES_MIN: usize = r#","if":1"#.len();

/// Rejects `body` if it is a JSON object with a field that looks like a condition.
pub(super) fn reject_conditions_in_body(body: &[u8]) -> Result<(), Problem> {
    reject_condition(body, ConditionFieldFinder { allowed_fields: &FIELDS_ALLOWED_AS_METADATA })
}

/// Rejects `body` if `visitor` finds a condition in it. A body that is no JSON object passes.
fn reject_condition(body: &[u8], visitor: ConditionFieldFinder) -> Result<(), Problem> {
    let found = serde_json::Deserializer::from_slice(body).deserialize_map(visitor);
    let Ok(Some(name)) = found else { return Ok(()) };
    Err(Problem::bad_request("Unsupported option")
        .detail(format!("this call has no field `{name}`, and would not obey it"))
        .member("option", name)
        .outcome(Outcome::NotApplied)
        .hint("only POST /txn has conditions in its body; one key takes the header If-Match"))
}

/// Reads the body of a call that normally has none, and rejects it if it contains a condition.
pub(super) async fn reject_conditions_in_optional_body(
    config: &Config,
    request: &mut Request<Incoming>,
) -> Result<(), Problem> {
    if request.body().is_end_stream() {
        return Ok(());
    }
    // In the body of a write, a field such as `revision` may be metadata of the value. A deletion
    // has no value, so there such a field counts as a condition.
    let allowed_fields =
        if request.method() == Method::DELETE { &[][..] } else { &FIELDS_ALLOWED_AS_METADATA };
    reject_condition(
        &Box::pin(read_raw_body(config, request)).await?,
        ConditionFieldFinder { allowed_fields },
    )
}

fn is_condition_field(name: &str, allowed_fields: &[&str]) -> bool {
    // The error response repeats the name, so its length must be limited.
    if name.len() > 64 {
        return false;
    }
    let folded = name.to_ascii_lowercase().replace(['_', '-'], "");
    let mut names = CONDITION_OPTIONS.split(' ').chain(["condition", "conditions"]);
    names.any(|condition| condition == folded) && !allowed_fields.contains(&&*folded)
}

/// Finds the first field of a JSON object that looks like a condition. It stores only that name,
/// however many fields the object has.
struct ConditionFieldFinder {
    /// Names that are not treated as conditions.
    allowed_fields: &'static [&'static str],
}

impl<'de> Visitor<'de> for ConditionFieldFinder {
    type Value = Option<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut fields: M) -> Result<Self::Value, M::Error> {
        let mut first = None;
        while let Some((name, value)) = fields.next_entry::<String, &RawValue>()? {
            if !matches!(value.get(), "null" | "[]")
                && is_condition_field(&name, self.allowed_fields)
            {
                first.get_or_insert(name);
            }
        }
        Ok(first)
    }
}
