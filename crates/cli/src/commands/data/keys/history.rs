//! `paxosd keys history`: prints the earlier versions of one key.

use std::io::{self, IsTerminal as _};

use paxosd_client::{Cause, Change, ChangeKind, Entry, ErrorKind};
use paxosd_config::Env;

use crate::args::{Format, HistoryArgs};
use crate::connect::client::hints::read_failure;
use crate::connect::connect;
use crate::output::exit::{Exit, Failure};
use crate::output::listing::{Page, print_listing};
use crate::output::{self, escape_for_display};

/// Stands for a time or a caller that the cluster has not recorded, or does not show to this user.
const UNKNOWN: &str = "(unknown)";

/// Prints the versions of the key, newest first, up to `--limit`.
pub(super) async fn history(args: &HistoryArgs, env: &Env) -> Result<(), Failure> {
    let client = connect(&args.gateways, env).await?.with_stale_reads(args.stale);
    // Scripts split the lines into three fields, so the additional ones must be requested.
    let is_long = args.long || io::stdout().is_terminal();
    let format = args.gateways.output;
    let mut remaining = args.limit.unwrap_or(u64::MAX);
    // The oldest version that has been printed.
    let mut oldest: Option<Entry> = None;
    let mut is_at_end = false;
    let next_page = async || {
        if is_at_end || remaining == 0 {
            return Ok(None);
        }
        let before = oldest.as_ref().map(|entry| entry.revision).or(args.before);
        let page = client.history(&args.key, before, remaining).await;
        let page = page.map_err(read_failure).map_err(with_upgrade_hint)?;
        let count = page.versions.len().try_into().unwrap_or(u64::MAX);
        remaining = remaining.saturating_sub(count);
        is_at_end = !page.has_more || count == 0;
        if let Some(version) = page.versions.last() {
            oldest = Some(version.entry.clone());
        }
        let lines = page.versions.iter().map(|version| format_version_line(version, is_long));
        let content = match format {
            Format::Json => page.json().to_vec(),
            Format::Text => lines.collect::<String>().into_bytes(),
        };
        Ok(Some(Page { content, has_more: page.has_more }))
    };
    let has_more = print_listing(format, "versions", next_page).await?;
    if format == Format::Json {
        return Ok(());
    }
    let Some(Entry { revision, version, .. }) = oldest else {
        let older = older_word_if_paging(args.before);
        let why = format!("the history has no {older}version of this key");
        return Err(Failure::new(Exit::Refused, why));
    };
    if has_more {
        output::print_to_stderr(&format!("there are more; continue with --before {revision}"));
    } else if is_at_end && version > 1 {
        output::print_to_stderr("older versions are compacted");
    }
    Ok(())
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
