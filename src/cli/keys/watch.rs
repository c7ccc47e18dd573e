//! `paxosd keys watch`: prints changes of keys as they happen. If a node goes away, hangs or is
//! cut off, the next one continues, and no change is missing.

use std::time::Duration;

use percent_encoding::utf8_percent_encode;
use serde::Deserialize;
use tokio::time::sleep;

use super::{KeyFields, Listing, SPECIAL, nodes, read, shown};
use crate::cli::args::{Format, GatewayArgs};
use crate::cli::ask::Events;
use crate::cli::exit::{Exit, Failure};
use crate::cli::output;
use crate::config::Env;

/// How long to wait before the next node is asked.
const PAUSE: Duration = Duration::from_millis(200);

/// All changes of one revision. There are none if the event only says how far the watch is.
#[derive(Deserialize)]
struct Changes {
    revision: u64,
    #[serde(default)]
    changes: Vec<Change>,
}

/// What an event has done to its first key. `None` if it contains no change.
pub(in crate::cli) fn first_change(event: &str) -> Option<ChangeKind> {
    let change = serde_json::from_str::<Changes>(event).ok()?.changes.into_iter().next()?;
    Some(if change.r#type == "delete" { ChangeKind::Deleted } else { ChangeKind::Written })
}

/// What happened to a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::cli) enum ChangeKind {
    Written,
    Deleted,
}

#[derive(Deserialize)]
struct Change {
    r#type: String,
    #[serde(flatten)]
    found: KeyFields,
}

#[derive(Deserialize)]
struct Now {
    revision: u64,
}

/// Prints changes of the keys that begin with `prefix`, until nobody reads them any more.
pub(super) async fn watch(
    prefix: &str,
    from: Option<u64>,
    args: &GatewayArgs,
    env: &Env,
) -> Result<(), Failure> {
    let mut nodes = nodes(args, env).await?;
    // Also with `from`, so that a cluster that does not run is an error.
    let listing =
        Listing { prefix: prefix.to_owned(), with_values: false, revision: None, is_stale: false };
    let now: Now = read(&nodes.get(&listing.path(b"", 1)).await?)?;
    let mut next = from.unwrap_or(now.revision + 1);
    let prefix = utf8_percent_encode(prefix, SPECIAL);
    let mut is_away = false;
    loop {
        match nodes.watch(&format!("prefix={prefix}&from={next}")).await {
            Ok(stream) => {
                if std::mem::take(&mut is_away) {
                    output::complain("a node answers again");
                }
                if !print(stream, &mut next, args.output).await? {
                    return Ok(());
                }
                nodes.skip_first();
            }
            Err(failure) if failure.status() == Some(410) => {
                return Err(failure.hint("changes are missing; read the keys, and watch again"));
            }
            Err(failure) if failure.exit != Exit::Unavailable => return Err(failure),
            Err(failure) => {
                if !std::mem::replace(&mut is_away, true) {
                    output::complain(&failure.message);
                }
            }
        }
        sleep(PAUSE).await;
    }
}

/// Prints the events of `stream` until it ends. Returns whether somebody still reads them.
async fn print(mut stream: Events, next: &mut u64, format: Format) -> Result<bool, Failure> {
    while let Some(events) = stream.next().await {
        for event in events {
            let changes: Changes = serde_json::from_str(&event).map_err(|error| {
                Failure::new(Exit::Error, format!("the event is not understood: {error}"))
            })?;
            let text = match format {
                Format::Json if changes.changes.is_empty() => String::new(),
                Format::Json => format!("{event}\n"),
                Format::Text => lines(&changes.changes)?,
            };
            if !output::data_if_read(text.as_bytes())? {
                return Ok(false);
            }
            *next = changes.revision + 1;
        }
    }
    Ok(true)
}

/// One line for each change: what happened, the key and the value, with tabs between them.
fn lines(changes: &[Change]) -> Result<String, Failure> {
    let mut lines = String::new();
    for Change { r#type, found } in changes {
        lines.push_str(r#type);
        lines.push('\t');
        lines.push_str(&shown(&found.bytes_of_key()?));
        if r#type == "put" {
            lines.push('\t');
            lines.push_str(&shown(&found.bytes_of_value()?));
        }
        lines.push('\n');
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_has_a_line() {
        let event = r#"{"revision":7,"changes":[
            {"type":"put","key":"a","value":"two\nlines","revision":7,"created_revision":3},
            {"type":"delete","key":"b","revision":7}]}"#;
        let changes: Changes = serde_json::from_str(event).unwrap();
        assert_eq!(lines(&changes.changes).unwrap(), "put\ta\ttwo\\u000alines\ndelete\tb\n");
    }
}
