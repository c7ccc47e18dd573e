//! `paxosd keys history`: prints the earlier versions of one key.

use std::io::{self, IsTerminal as _};

use paxosd_client::{Cause, Change, ChangeKind, Entry, ErrorKind};
use paxosd_config::Env;

use crate::args::{Format, HistoryArgs};
use crate::connect::client::hints::read_failure;
use crate::connect::connect;
use crate::output::exit::{Exit, Failure};
use crate::output::{self, escape_for_display};

/// Stands for a time or a caller that the cluster has not recorded, or does not show to this user.
const UNKNOWN: &str = "(unknown)";

/// Prints the versions of the key, newest first, up to `--limit`.
pub(super) async fn history(args: &HistoryArgs, env: &Env) -> Result<(), Failure> {
    let client = connect(&args.gateways, env).await?.with_stale_reads(args.stale);
    // Scripts split the lines into three fields, so the additional ones must be requested.
    let is_long = args.long || io::stdout().is_terminal();
    let mut before = args.before;
    let mut remaining = args.limit;
    loop {
        let page = client
            .history(&args.key, before, remaining)
            .await
            .map_err(read_failure)
            .map_err(with_upgrade_hint);
        if args.gateways.output == Format::Json {
            return output::print_json_response(page);
        }
        let page = page?.into_inner();
        let lines = page.versions.iter().map(|version| format_version_line(version, is_long));
        output::print_bytes(lines.collect::<String>().as_bytes())?;
        let Some(oldest) = page.versions.last() else {
            let why =
                format!("the history has no {}version of this key", older_word_if_paging(before));
            return Err(Failure::new(Exit::Refused, why));
        };
        let revision = oldest.entry.revision;
        remaining = remaining.saturating_sub(page.versions.len().try_into().unwrap_or(u64::MAX));
        if !page.has_more {
            if oldest.entry.version > 1 {
                output::print_to_stderr("older versions are compacted");
            }
            return Ok(());
        }
        if remaining == 0 {
            output::print_to_stderr(&format!("there are more; continue with --before {revision}"));
            return Ok(());
        }
        before = Some(revision);
    }
}

/// Returns the word "older " for a message if the user asked only for versions `before` a revision,
/// and otherwise an empty string.
const fn older_word_if_paging(before: Option<u64>) -> &'static str {
    if before.is_some() { "older " } else { "" }
}

fn format_version_line(Change { kind, entry, .. }: &Change, is_long: bool) -> String {
    let author = if is_long { format_time_and_caller(entry) } else { String::new() };
    if *kind == ChangeKind::Put {
        format!("{}\t{author}put\t{}\n", entry.revision, escape_for_display(&entry.value))
    } else {
        format!("{}\t{author}delete\n", entry.revision)
    }
}

/// Returns the two fields, each followed by a tab.
fn format_time_and_caller(entry: &Entry) -> String {
    let time = entry.time.as_deref().unwrap_or(UNKNOWN);
    let caller = match (&entry.caller, entry.cause) {
        (Some(caller), _) => caller,
        (None, Some(Cause::LeaseExpiry)) => "(lease expired)",
        (None, Some(Cause::Import)) => "(imported)",
        (None, _) => UNKNOWN,
    };
    format!("{}\t{}\t", escape_for_display(time.as_bytes()), escape_for_display(caller.as_bytes()))
}

/// Adds an upgrade hint to a 404. Only an older node, which does not have the route, responds with
/// 404.
fn with_upgrade_hint(failure: Failure) -> Failure {
    if !failure.has_error_kind(ErrorKind::NotFound) {
        return failure;
    }
    failure
        .with_headline("this cluster cannot list the versions of a key")
        .hint("upgrade all nodes; `paxosd keys get KEY --revision 7` reads one version")
}
