//! `paxosd events`: prints the events in the list of values, selected by their name, or appends
//! one.

use std::ffi::OsStr;
use std::time::{Duration, SystemTime};

use paxosd_client::{Client, Error, ErrorKind, Event, Events};
use paxosd_config::Env;

use crate::args::{EventsArgs, EventsStart, Format};
use crate::connect::client::hints::{read_failure, write_failure};
use crate::connect::connect;
use crate::input::{as_json, read_stdin_text};
use crate::output::exit::{Exit, Failure};
use crate::output::pages::{json_on_one_line, report_connection_change};
use crate::output::{self, escape_for_display};

/// Words that a user probably means as a subcommand, and not as a prefix.
const SUBCOMMAND_WORDS: [&str; 16] = [
    "list", "ls", "get", "read", "show", "cat", "watch", "follow", "tail", "help", "append", "add",
    "put", "send", "export", "delete",
];

/// Prints the selected events, or appends an event.
pub(crate) async fn events(args: EventsArgs, env: &Env) -> Result<(), Failure> {
    if let Some((name, value)) = args.append.name.as_ref().zip(args.append.value.as_ref()) {
        return append_event(&args, name, value, env).await;
    }
    check_selection(&args)?;
    let client = connect(&args.gateways, env).await?;
    print_events(&client.with_stale_reads(args.stale).on_notice(report_connection_change), &args)
        .await
}

/// Refuses options that would select other events than the user has in mind.
fn check_selection(args: &EventsArgs) -> Result<(), Failure> {
    let word = args.prefix.as_deref().and_then(OsStr::to_str).filter(|_| !args.exact);
    if let Some(word) = word.filter(|word| SUBCOMMAND_WORDS.contains(word)) {
        return Err(Failure::new(Exit::Usage, format!("`{word}` is not taken as a prefix")).hint(
            format!(
                "`paxosd events [PREFIX]` prints events, and `paxosd events append NAME VALUE` \
                 appends one; for the names that begin with `{word}`, write --prefix {word}"
            ),
        ));
    }
    if args.reverse && args.from == Some(EventsStart::Oldest) {
        let why = "--reverse ends at the oldest event, so it cannot begin there";
        return Err(Failure::new(Exit::Usage, why).hint("leave out --from"));
    }
    Ok(())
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
    let mut events = reader(client, args);
    let mut has_begun = false;
    let mut has_any = false;
    let mut was_caught_up = false;
    loop {
        let page = match events.next_page().await {
            Ok(Some(page)) => page,
            Ok(None) => break,
            Err(error) => return Err(events_failure(error, args, has_begun)),
        };
        has_begun = true;
        if page.reached_cut && args.from != Some(EventsStart::Oldest) {
            output::print_to_stderr("retention has deleted older values, so events may be missing");
        }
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
    let prefix = args.prefix.as_deref().or(args.prefix_option.as_deref());
    let name = prefix.unwrap_or_default().as_encoded_bytes();
    let mut events = if args.exact { client.events_of(name) } else { client.events(name) };
    match args.from {
        Some(EventsStart::Index(index)) => events = events.from(index),
        Some(EventsStart::Oldest) => events = events.start_at_oldest(),
        None => {}
    }
    if args.complete {
        events = events.complete();
    }
    let time_of = |unix_ms| SystemTime::UNIX_EPOCH + Duration::from_millis(unix_ms);
    if let Some(since_ms) = args.since {
        events = events.since(time_of(since_ms));
    }
    if let Some(until_ms) = args.until {
        events = events.until(time_of(until_ms));
    }
    if let Some(count) = args.limit {
        events = events.limit(count.try_into().unwrap_or(usize::MAX));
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
fn events_failure(error: Error, args: &EventsArgs, has_begun: bool) -> Failure {
    let is_cut = error.kind() == ErrorKind::Gone && error.skipped().is_none();
    if is_cut && args.complete && (args.reverse || args.last.is_some() && !has_begun) {
        return read_failure(error).hint("leave out --complete to print the events that are left");
    }
    if is_cut && args.from.is_none() && !args.reverse && !has_begun {
        let hint =
            "write --from oldest to print the events that are left, or --last N for the newest";
        return read_failure(error).hint(hint);
    }
    let Some(index) = error.resume_index().filter(|_| !args.reverse) else {
        return read_failure(error);
    };
    read_failure(error).append_hint(&format!("to do that, add --from {index}"))
}

fn format_event_line(Event { index, key, time, value, .. }: &Event) -> String {
    format!("{index}\t{time}\t{}\t{}\n", escape_for_display(key), output::json_line(value.get()))
}
