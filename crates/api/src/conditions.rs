//! Refuses a condition in the body of a call that would ignore it. Other unknown fields pass.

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
use super::request::any_body;

/// In a body, these may as well describe the value.
const DESCRIPTIONS: [&str; 5] = ["revision", "rev", "index", "version", "etag"];

/// The length of the shortest condition, with its comma.
pub(super) const BYTES_MIN: usize = r#","if":1"#.len();

/// Checks the fields of `body`, if that is a JSON object.
pub(super) fn refuse_in(body: &[u8]) -> Result<(), Problem> {
    refuse(body, FirstCondition { except: &DESCRIPTIONS })
}

fn refuse(body: &[u8], wanted: FirstCondition) -> Result<(), Problem> {
    let found = serde_json::Deserializer::from_slice(body).deserialize_map(wanted);
    let Ok(Some(name)) = found else { return Ok(()) };
    Err(Problem::bad_request("Unsupported option")
        .detail(format!("this call has no field `{name}`, and would not obey it"))
        .member("option", name)
        .outcome(Outcome::NotApplied)
        .hint("only POST /txn has conditions in its body; one key takes the header If-Match"))
}

/// The same for a call that needs no body.
pub(super) async fn refuse_in_unused(
    config: &Config,
    request: &mut Request<Incoming>,
) -> Result<(), Problem> {
    if request.body().is_end_stream() {
        return Ok(());
    }
    // A deletion has no value that a revision could describe.
    let except = if request.method() == Method::DELETE { &[][..] } else { &DESCRIPTIONS };
    refuse(&Box::pin(any_body(config, request)).await?, FirstCondition { except })
}

fn is_condition(name: &str, except: &[&str]) -> bool {
    // The response repeats the name.
    if name.len() > 64 {
        return false;
    }
    let folded = name.to_ascii_lowercase().replace(['_', '-'], "");
    let mut names = CONDITION.split(' ').chain(["condition", "conditions"]);
    names.any(|it| it == folded) && !except.contains(&&*folded)
}

/// Keeps only one name, however many fields there are.
struct FirstCondition {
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
