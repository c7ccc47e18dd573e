//! `paxosd events`: prints the events in the list of values, selected by their key.

use paxosd_client::{ErrorKind, Event};
use paxosd_config::Env;

use crate::args::{EventsArgs, Format};
use crate::connect::client::hints::read_failure;
use crate::connect::connect;
use crate::output::exit::Failure;
use crate::output::pages::{json_on_one_line, report_connection_change};
use crate::output::{self, escape_for_display};

/// Prints the events page by page. Without `--from`, begins at the oldest value that still exists.
pub(crate) async fn events(args: EventsArgs, env: &Env) -> Result<(), Failure> {
    let client = connect(&args.gateways, env)
        .await?
        .with_stale_reads(args.stale)
        .on_notice(report_connection_change);
    let name = args.prefix.unwrap_or_default().into_encoded_bytes();
    let from_oldest = || {
        let events = if args.exact { client.events_of(&name) } else { client.events(&name) };
        if args.follow { events.follow() } else { events }
    };
    let mut events = from_oldest().from(args.from.unwrap_or(1));
    let mut next = events.next_page().await;
    if args.from.is_none() && next.as_ref().is_err_and(|error| error.kind() == ErrorKind::Gone) {
        output::print_to_stderr(
            "the oldest values of the list are deleted, so events may be missing",
        );
        events = from_oldest();
        next = events.next_page().await;
    }
    let mut has_any = false;
    while let Some(page) = next.map_err(read_failure)? {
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
        next = events.next_page().await;
    }
    if !has_any && output::terminal_width().is_some() {
        output::print_to_stderr(
            "there is no such event; `paxosd help events` shows how to append one",
        );
    }
    Ok(())
}

fn format_event_line(Event { index, key, time, value, .. }: &Event) -> String {
    format!("{index}\t{time}\t{}\t{}\n", escape_for_display(key), output::json_line(value.get()))
}
