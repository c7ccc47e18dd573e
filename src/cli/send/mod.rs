//! `paxosd send`: writes one value, or each line of a file, exactly once.

mod lines;

use std::io::{self, Read};

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::{Method, Request};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use uuid::Uuid;

use super::args::{Format, SendArgs};
use super::ask::{Effect, Failover, hints};
use super::endpoint::Call;
use super::exit::{Exit, Failure};
use super::input::{INPUT_BYTES_MAX, as_text};
use super::output;
use crate::config::Env;
use crate::http::Reply;
use crate::http::body::JSON;
use crate::types::Role;

pub(super) const IDEMPOTENCY_KEY: HeaderName = HeaderName::from_static("idempotency-key");

/// The roles that take values, and their paths.
const CALLS: [Call; 2] = [(Role::Client, "/send"), (Role::Proposer, "/propose")];

/// The body of a request.
#[derive(Serialize)]
struct Command<'v> {
    value: &'v RawValue,
}

/// The fields of an answer that are shown.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Sent {
    index: Option<u64>,
    slot: Option<u64>,
    request_id: Option<String>,
}

/// Where to send values, and under which key.
struct Sender {
    nodes: Failover,
    path: &'static str,
    key: String,
}

impl Sender {
    /// Sends `body`, which is written once under `key`.
    async fn post(&mut self, body: &impl Serialize, key: &str) -> Result<Reply, Failure> {
        let body = serde_json::to_vec(body).map(Bytes::from).map_err(|error| {
            Failure::new(Exit::Error, format!("cannot encode the request: {error}"))
        })?;
        let header = HeaderValue::try_from(key).map_err(|_| {
            Failure::new(Exit::Usage, format!("--key {key:?} has characters that are not allowed"))
                .hint("use letters, digits and dashes")
        })?;
        let mut request = Request::new(Full::new(body));
        *request.method_mut() = Method::POST;
        request.headers_mut().insert(CONTENT_TYPE, JSON);
        request.headers_mut().insert(IDEMPOTENCY_KEY, header);
        let reply = self.nodes.send(Effect::Idempotent, self.path, &request).await;
        reply.map_err(|failure| failure.offering(&[hints::KEY, hints::TIMEOUT]))
    }
}

/// Writes the value, or each line of a file, and prints its index.
pub(super) async fn send(args: SendArgs, env: &Env) -> Result<(), Failure> {
    let (nodes, path) = Failover::named(&args.gateways, &CALLS, env).await?;
    let key = args.key.unwrap_or_else(|| Uuid::new_v4().to_string());
    let mut sender = Sender { nodes, path, key: key.clone() };
    let output = args.gateways.output;
    if args.lines {
        let batches = lines::open(&args.value, args.json, args.from_line)?;
        return lines::send_lines(&mut sender, batches, output).await;
    }
    let text = if args.value == "-" { standard_input()? } else { args.value };
    let value = as_json(text, args.json)?;
    let reply = sender.post(&Command { value: &value }, &key).await;
    let reply = reply.map_err(|failure| {
        let is_in_doubt = is_in_doubt(failure.exit);
        let failure = failure.about(&fate(is_in_doubt, "the value was"));
        if !is_in_doubt {
            return failure;
        }
        let hint = format!(
            "send it again with --key {}\n    With this key it is written only once.",
            sender.key
        );
        failure.first_hint(hint)
    });
    match output {
        Format::Json => output::raw(reply),
        Format::Text => output::line(&confirmation(&reply?.body)),
    }
}

/// Whether the value may have been written although the command failed.
fn is_in_doubt(exit: Exit) -> bool {
    match exit {
        // A redirection by a proxy ends so, and says nothing about the value.
        Exit::Unknown | Exit::Error => true,
        Exit::Done | Exit::Usage | Exit::Unavailable | Exit::Refused | Exit::Command(_) => false,
    }
}

/// What is known about a write that failed; `what` is, for example, "the value was".
fn fate(is_in_doubt: bool, what: &str) -> String {
    if is_in_doubt {
        format!("it is not known whether {what} written")
    } else {
        format!("{what} not written")
    }
}

fn confirmation(body: &[u8]) -> String {
    let sent: Sent = serde_json::from_slice(body).unwrap_or_default();
    let facts = [
        sent.index.map(|index| format!("index {index}")),
        sent.slot.map(|slot| format!("slot {slot}")),
        sent.request_id.map(|id| format!("request {id}")),
    ];
    let facts: Vec<String> = facts.into_iter().flatten().collect();
    if facts.is_empty() { "ok".to_owned() } else { format!("ok: {}", facts.join(", ")) }
}

/// `text` as JSON: itself, or a string that contains it.
fn as_json(text: String, is_json: bool) -> Result<Box<RawValue>, Failure> {
    if is_json {
        return RawValue::from_string(text).map_err(|error| {
            Failure::new(Exit::Usage, format!("the value is not JSON: {error}"))
                .hint("leave out --json to write it as a string")
        });
    }
    serde_json::value::to_raw_value(&text)
        .map_err(|error| Failure::new(Exit::Error, format!("cannot encode the value: {error}")))
}

fn standard_input() -> Result<String, Failure> {
    let mut bytes = Vec::new();
    io::stdin()
        .lock()
        .take(INPUT_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|error| Failure::io("read standard input", &error))?;
    as_text("standard input", bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_quoted_whole_and_json_is_left_as_it_is() {
        for (text, is_json, json) in [
            ("it's \"so\" \\ big", false, r#""it's \"so\" \\ big""#),
            ("größer ✓\n", false, "\"größer ✓\\n\""),
            ("", false, "\"\""),
            ("7", false, "\"7\""),
            ("1.10", true, "1.10"),
            ("{\"a\": [1, 2]}", true, "{\"a\": [1, 2]}"),
        ] {
            assert_eq!(as_json(text.to_owned(), is_json).unwrap().get(), json);
        }
        let failure = as_json("{\"a\":".to_owned(), true).unwrap_err();
        assert_eq!(failure.exit, Exit::Usage);
        assert!(failure.message.contains("line 1 column 5"), "{failure}");
    }

    #[test]
    fn a_confirmation_says_what_the_answer_says() {
        let body =
            br#"{"status":"value sent","proposer_id":1,"request_id":"7-3","slot":12,"index":17}"#;
        assert_eq!(confirmation(body), "ok: index 17, slot 12, request 7-3");
        assert_eq!(confirmation(b"{}"), "ok");
    }
}
