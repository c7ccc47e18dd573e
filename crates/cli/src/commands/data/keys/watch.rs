//! `paxosd keys watch`: prints changes of keys as they happen. If a node crashes, hangs or is
//! partitioned, the watch continues on the next node without missing a change.

use paxosd_client::{Change, ChangeKind, ErrorKind, Notice};
use paxosd_config::Env;

use crate::args::{Format, GatewayArgs};
use crate::connect::connect;
use crate::output::exit::Failure;
use crate::output::{self, escape_for_display};

/// Prints changes of the keys that begin with `prefix`, until standard output is closed.
pub(super) async fn watch(
    prefix: &str,
    from: Option<u64>,
    args: &GatewayArgs,
    env: &Env,
) -> Result<(), Failure> {
    let client = connect(args, env).await?.on_notice(|notice| {
        if let Notice::Disconnected(error) = notice {
            output::print_to_stderr(&error.to_string());
        } else {
            output::print_to_stderr("a node answers again");
        }
    });
    // Request the revision even if `from` is given. The watch would retry forever, but a cluster
    // that is down at the start must be an error.
    let current = client.revision(prefix.as_bytes()).await?;
    let mut watch = client.watch_from(prefix, from.unwrap_or(current + 1));
    loop {
        let event = match watch.next().await.map_err(Failure::from) {
            Err(failure) if failure.has_error_kind(ErrorKind::Gone) => {
                return Err(failure.hint("changes are missing; read the keys, and watch again"));
            }
            event => event?,
        };
        let text = match args.output {
            Format::Json => [event.json(), b"\n"].concat(),
            Format::Text => format_change_lines(&event.changes).into_bytes(),
        };
        if !output::print_untrusted_unless_pipe_closed(&text)? {
            return Ok(());
        }
    }
}

/// One line for each change: what happened, the key and the value, with tabs between them.
fn format_change_lines(changes: &[Change]) -> String {
    let line = |Change { kind, entry, .. }: &Change| {
        if *kind == ChangeKind::Put {
            format!(
                "put\t{}\t{}\n",
                escape_for_display(&entry.key),
                escape_for_display(&entry.value)
            )
        } else {
            format!("delete\t{}\n", escape_for_display(&entry.key))
        }
    };
    changes.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_has_a_line() {
        let event = r#"{"revision":7,"changes":[
            {"type":"put","key":"a","value":"two\nlines","revision":7,"created_revision":3},
            {"type":"delete","key":"b","revision":7}]}"#;
        let changes: paxosd_client::Changes = serde_json::from_str(event).unwrap();
        assert_eq!(format_change_lines(&changes.changes), "put\ta\ttwo\\u000alines\ndelete\tb\n");
    }
}
