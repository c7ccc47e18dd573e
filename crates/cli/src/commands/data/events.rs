//! `paxosd events`: prints the events in the list of values, selected by their name, or appends
//! one.

use std::ffi::OsStr;
use std::time::{Duration, SystemTime};

use paxosd_client::{Client, Error, ErrorKind, Event, Events};
use paxosd_config::Env;

use crate::args::{EventsArgs, Format};
use crate::connect::client::hints::{read_failure, write_failure};
use crate::connect::connect;
use crate::input::{as_json, read_stdin_text};
use crate::output::exit::{Exit, Failure};
use crate::output::pages::{json_on_one_line, report_connection_change};
use crate::output::{self, escape_for_display};

/// Prints the selected events, or appends an event.
pub(crate) async fn events(args: EventsArgs, env: &Env) -> Result<(), Failure> {
    if let Some((name, value)) = args.append.name.as_ref().zip(args.append.value.as_ref()) {
        return append_event(&args, name, value, env).await;
    }
    let client = connect(&args.gateways, env).await?;
    print_events(&client.with_stale_reads(args.stale).on_notice(report_connection_change), &args)
        .await
}

async fn append_event(
    args: &EventsArgs,
    name: &OsStr,
    value: &str,
    env: &Env,
) -> Result<(), Failure> {
    if args.prefix.as_deref() != Some(OsStr::new("append")) {
        return Err(Failure::new(Exit::Usage, "`paxosd events` takes one prefix")
            .hint("to append an event, write `paxosd events append NAME VALUE`"));
    }
    let text = if value == "-" { read_stdin_text()? } else { value.to_owned() };
    let value = as_json(text, args.append.json)?;
    let client = connect(&args.gateways, env).await?;
    let name = name.as_encoded_bytes();
    let appended = match &args.append.key {
        Some(key) => client.append_event_once(key, name, &value).await,
        None => client.append_event(name, &value).await,
    };
    let index = appended
        .map_err(|error| write_failure(error, "it is not known whether the event was appended"))?;
    let line = match args.gateways.output {
        Format::Text => format!("ok: index {index}\n"),
        Format::Json => format!("{{\"ok\":true,\"index\":{index}}}\n"),
    };
    output::print_bytes(line.as_bytes())
}

/// Prints the events page by page.
async fn print_events(client: &Client, args: &EventsArgs) -> Result<(), Failure> {
    let is_on_terminal = output::terminal_width().is_some();
    // Ask for a complete read in any case, to learn whether a warning is due.
    let mut events = reader(client, args).complete();
    let mut may_go_on = !args.complete && (args.from.is_none() || args.reverse);
    let mut has_any = false;
    let mut was_caught_up = false;
    loop {
        let page = match events.next_page().await {
            Ok(Some(page)) => page,
            Ok(None) => break,
            Err(error)
                if may_go_on && error.kind() == ErrorKind::Gone && error.skipped().is_none() =>
            {
                output::print_to_stderr(
                    "the oldest values of the list are deleted, so events may be missing",
                );
                if args.reverse {
                    break;
                }
                events = reader(client, args);
                may_go_on = false;
                continue;
            }
            Err(error) if args.reverse => return Err(read_failure(error)),
            Err(error) => return Err(events_failure(error)),
        };
        may_go_on &= args.reverse;
        has_any |= !page.events.is_empty();
        let has_reader = match args.gateways.output {
            Format::Text => output::print_bytes_unless_pipe_closed(
                page.events.iter().map(format_event_line).collect::<String>().as_bytes(),
            )?,
            Format::Json => {
                output::print_untrusted_unless_pipe_closed(&json_on_one_line(page.json()))?
            }
        };
        if !has_reader {
            break;
        }
        if args.follow && is_on_terminal && events.is_caught_up() && !was_caught_up {
            output::print_to_stderr("caught up; waiting for new events");
        }
        was_caught_up = events.is_caught_up();
    }
    if !has_any && is_on_terminal {
        output::print_to_stderr(
            "there is no such event; `paxosd events append NAME VALUE` appends one",
        );
    }
    Ok(())
}

/// Returns a reader of the events that `args` select.
fn reader(client: &Client, args: &EventsArgs) -> Events {
    let name = args.prefix.as_deref().unwrap_or_default().as_encoded_bytes();
    let mut events = if args.exact { client.events_of(name) } else { client.events(name) };
    if let Some(index) = args.from {
        events = events.from(index);
    }
    if let Some(since_ms) = args.since {
        events = events.since(SystemTime::UNIX_EPOCH + Duration::from_millis(since_ms));
    }
    if let Some(count) = args.last {
        events = events.last(count.try_into().unwrap_or(usize::MAX));
    }
    if args.reverse {
        events = events.reverse();
    }
    if args.follow { events.follow() } else { events }
}

/// Converts the error of a read into a failure, which says how to go on after a loss.
fn events_failure(error: Error) -> Failure {
    let Some(index) = error.resume_index() else { return read_failure(error) };
    read_failure(error).append_hint(&format!("to do that, add --from {index}"))
}

fn format_event_line(Event { index, key, time, value, .. }: &Event) -> String {
    format!("{index}\t{time}\t{}\t{}\n", escape_for_display(key), output::json_line(value.get()))
}
