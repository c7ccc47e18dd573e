//! `paxosd send`: writes one value, or each line of a file, exactly once.

mod lines;

use paxosd_client::{Appended, Error, ErrorKind};
use paxosd_config::Env;
use paxosd_core::types::Role;
use uuid::Uuid;

use crate::args::SendArgs;
use crate::connect::client::hints;
use crate::connect::find_gateways;
use crate::input::{as_json, read_stdin_text};
use crate::output;
use crate::output::exit::{Exit, Failure};

/// Writes the value, or each line of a file, and prints its index.
pub(crate) async fn send(args: SendArgs, env: &Env) -> Result<(), Failure> {
    let nodes = find_gateways(&args.gateways, &[Role::Client, Role::Proposer], env).await?;
    let client = nodes.client(&args.gateways, env)?;
    let key = args.key.unwrap_or_else(|| Uuid::new_v4().to_string());
    let output = args.gateways.output;
    if args.lines {
        let batches = lines::open_batch_reader(&args.value, args.json, args.from_line)?;
        return lines::send_lines(&client, &key, batches, output).await;
    }
    let text = if args.value == "-" { read_stdin_text()? } else { args.value };
    let value = as_json(text, args.json)?;
    let reply = client.append_once(&key, &value).await.map_err(to_failure);
    let reply = reply.map_err(|failure| {
        let is_in_doubt = may_have_been_written(failure.exit);
        let failure = failure.with_headline(&describe_outcome(is_in_doubt, "the value was"));
        if !is_in_doubt {
            return failure;
        }
        let hint =
            format!("send it again with --key {key}\n    With this key it is written only once.");
        failure.prepend_hint(hint)
    });
    output::print_response(output, reply, success_message)
}

/// Converts `error` into a failure, with hints about the options of `send`.
fn to_failure(error: Error) -> Failure {
    if error.kind() == ErrorKind::InvalidInput {
        return Failure::new(Exit::Usage, format!("--key {error}"))
            .hint("use letters, digits and dashes");
    }
    Failure::from(error).with_option_hints(&[hints::KEY_OPTION, hints::TIMEOUT_OPTION])
}

/// Whether the value may have been written although the command failed.
fn may_have_been_written(exit: Exit) -> bool {
    match exit {
        // A redirect by a proxy results in `Exit::Error`, and says nothing about whether the value
        // was written.
        Exit::Unknown | Exit::Error => true,
        Exit::Done | Exit::Usage | Exit::Unavailable | Exit::Refused | Exit::Command(_) => false,
    }
}

/// Describes the outcome of a failed write. `what` is the subject and verb, such as "the value
/// was".
fn describe_outcome(is_in_doubt: bool, what: &str) -> String {
    if is_in_doubt {
        format!("it is not known whether {what} written")
    } else {
        format!("{what} not written")
    }
}

fn success_message(sent: Appended) -> String {
    let slot = sent.slot.map_or_default(|slot| format!(", slot {slot}"));
    let request = sent.request_id.map_or_default(|id| format!(", request {id}"));
    format!("ok: index {}{slot}{request}", sent.index)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_quoted_and_json_is_unchanged() {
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
    fn a_confirmation_shows_the_fields_of_the_response() {
        let body =
            br#"{"status":"value sent","proposer_id":1,"request_id":"7-3","slot":12,"index":17}"#;
        assert_eq!(
            success_message(serde_json::from_slice(body).unwrap()),
            "ok: index 17, slot 12, request 7-3"
        );
        assert_eq!(success_message(serde_json::from_str(r#"{"index":2}"#).unwrap()), "ok: index 2");
    }
}
