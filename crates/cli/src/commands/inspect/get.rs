//! `paxosd get`: sends an HTTP GET to one node, and prints the response or a part of it. A stream
//! of events is printed as it arrives.

use std::collections::BTreeMap;
use std::time::Duration;

use hyper::http::uri::PathAndQuery;
use paxosd_client::internal::{Call, RawResponse};
use paxosd_config::Env;
use paxosd_core::types::Role;
use paxosd_http::sse;
use serde_json::value::RawValue;

use crate::args::GetArgs;
use crate::connect::client::{EVENT_STREAM_IDLE_TIMEOUT, client_for_endpoints};
use crate::connect::nodes::Nodes;
use crate::output;
use crate::output::exit::{Exit, Failure};

/// Sends the request and prints the response.
pub(crate) async fn get(args: GetArgs, env: &Env) -> Result<(), Failure> {
    if !args.path.starts_with('/') || args.path.parse::<PathAndQuery>().is_err() {
        return Err(Failure::new(Exit::Usage, format!("`{}` is not a path", args.path))
            .hint("a path begins with a slash, such as /health or /view-logs?limit=5"));
    }
    let nodes = Nodes::find(&args.at.urls, args.config.as_deref(), env).await?;
    let endpoint = &nodes.by_name_or_machine_role(&args.name, Role::Client)?.api;
    let timeout = Duration::from_millis(args.timeout_ms);
    let client = client_for_endpoints(&nodes.client, [endpoint], timeout)?;
    match (client.ask(&Call::get(&args.path).untimed()).await, &args.pick) {
        (Ok(stream), _) if stream.is_stream() => print_event_stream(stream, &args).await,
        (Ok(response), None) => output::print_response_body(Ok(&response.body)),
        (Err(error), None) => output::print_response_body(Err(error.into())),
        (response, Some(pointer)) => output::print_bytes(
            format_json_at_pointer(&response?.body, pointer, &args.fields)?.as_bytes(),
        ),
    }
}

/// Prints the data of `stream`, or the selected part of each event, until the node closes the
/// stream or standard output is closed.
async fn print_event_stream(mut stream: RawResponse, args: &GetArgs) -> Result<(), Failure> {
    let broken = |why| {
        Failure::new(Exit::Unavailable, format!("the stream from {} broke off: {why}", args.name))
    };
    let mut reader = sse::Reader::default();
    loop {
        let Some(mut bytes) = stream.chunk(EVENT_STREAM_IDLE_TIMEOUT).await.map_err(broken)? else {
            return Ok(());
        };
        if let Some(pointer) = &args.pick {
            let events = reader.read_unlimited(&bytes);
            let parts: Result<String, Failure> = events
                .iter()
                .map(|event| format_json_at_pointer(event.as_bytes(), pointer, &args.fields))
                .collect();
            bytes = parts?.into();
        }
        if !output::print_untrusted_unless_pipe_closed(&bytes)? {
            return Ok(());
        }
    }
}

/// Formats the part of `body` at the JSON `pointer` as lines. With `fields`, each object is one
/// line.
fn format_json_at_pointer(
    body: &[u8],
    pointer: &str,
    fields: &[String],
) -> Result<String, Failure> {
    let document: &RawValue = serde_json::from_slice(body)
        .map_err(|error| Failure::new(Exit::Error, format!("the answer is not JSON: {error}")))?;
    let part = resolve_pointer(document, pointer).ok_or_else(|| {
        Failure::new(Exit::Error, format!("the answer has nothing at `{pointer}`"))
    })?;
    let text = part.get();
    let elements = serde_json::from_str::<Vec<&RawValue>>(text);
    let mut lines: Vec<String> = if !fields.is_empty() {
        let objects = elements.unwrap_or_else(|_| vec![part]);
        objects
            .iter()
            .map(|object| format_fields_as_line(object, fields))
            .collect::<Result<_, _>>()?
    } else if let Ok(elements) = elements {
        elements.iter().map(|element| output::json_line(element.get())).collect()
    } else if let Ok(members) = serde_json::from_str::<BTreeMap<String, &RawValue>>(text) {
        let line = |(name, value): (&String, &&RawValue)| {
            format!("{}\t{}", output::printable(name), output::json_line(value.get()))
        };
        members.iter().map(line).collect()
    } else {
        vec![output::json_line(text)]
    };
    if !lines.is_empty() {
        // The last line ends with a newline too.
        lines.push(String::new());
    }
    Ok(lines.join("\n"))
}

/// Returns the members `fields` of `object`, separated by tabs. A missing member is `null`.
fn format_fields_as_line(object: &RawValue, fields: &[String]) -> Result<String, Failure> {
    let members: BTreeMap<String, &RawValue> = serde_json::from_str(object.get())
        .map_err(|_| Failure::new(Exit::Error, "--fields needs an object, or an array of them"))?;
    let member = |name| output::json_line(members.get(name).map_or("null", |value| value.get()));
    Ok(fields.iter().map(member).collect::<Vec<_>>().join("\t"))
}

/// Returns the value at a JSON pointer (RFC 6901). The value stays raw text, so that numbers keep
/// all their digits.
fn resolve_pointer<'b>(document: &'b RawValue, pointer: &str) -> Option<&'b RawValue> {
    let mut steps = pointer.split('/');
    if !steps.next()?.is_empty() {
        return None;
    }
    steps.try_fold(document, |value, step| {
        if let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(value.get()) {
            return elements.get(step.parse::<usize>().ok()?).copied();
        }
        let name = step.replace("~1", "/").replace("~0", "~");
        let members: BTreeMap<String, &RawValue> = serde_json::from_str(value.get()).ok()?;
        members.get(&name).copied()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const BODY: &[u8] =
        b"{\"n\":1.10,\"list\":[{\"a\": 1},\n\"x\\ny\"],\"\":{\"a/b\":null,\"c~\":\"\xc2\x9b\"}}";

    #[test]
    fn a_part_is_printed_as_lines() {
        for (pointer, lines) in [
            ("/n", "1.10\n"),
            ("/list", "{\"a\": 1}\n\"x\\ny\"\n"),
            ("/list/1", "\"x\\ny\"\n"),
            ("/list/0/a", "1\n"),
            ("/", "a/b\tnull\nc~\t\"\\u009b\"\n"),
            ("//a~1b", "null\n"),
            ("//c~0", "\"\\u009b\"\n"),
        ] {
            assert_eq!(format_json_at_pointer(BODY, pointer, &[]).unwrap(), lines, "{pointer}");
        }
        assert_eq!(format_json_at_pointer(BODY, "", &[]).unwrap().lines().count(), 3);
        assert_eq!(format_json_at_pointer(b"{\"empty\":[]}", "/empty", &[]).unwrap(), "");
    }

    #[test]
    fn the_fields_of_each_object_are_printed_in_the_order_asked_for() {
        let body = b"{\"all\":[{\"a\":1.10,\"b\":[\"x\\ty\",\t2],\"c\":3},{\"b\":\"\"}]}";
        let fields = ["b", "a"].map(str::to_owned);
        assert_eq!(
            format_json_at_pointer(body, "/all", &fields).unwrap(),
            "[\"x\\ty\", 2]\t1.10\n\"\"\tnull\n"
        );
        assert_eq!(format_json_at_pointer(body, "/all/1", &fields).unwrap(), "\"\"\tnull\n");
        assert_eq!(
            format_json_at_pointer(body, "/all/0/a", &fields).unwrap_err().exit,
            Exit::Error
        );
    }

    #[test]
    fn a_part_that_is_not_there_is_an_error() {
        for pointer in ["n", "/m", "/list/2", "/list/x", "/n/a"] {
            let failure = format_json_at_pointer(BODY, pointer, &[]).unwrap_err();
            assert_eq!(failure.exit, Exit::Error);
            assert!(failure.message.contains(&format!("`{pointer}`")), "{failure}");
        }
        assert_eq!(format_json_at_pointer(b"# HELP", "", &[]).unwrap_err().exit, Exit::Error);
    }
}
