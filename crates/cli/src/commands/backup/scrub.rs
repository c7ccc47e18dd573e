//! `paxosd scrub`: lets one node after another check its files, and waits for their repair.

use std::time::Duration;

use hyper::Method;
use paxosd_client::ErrorKind;
use paxosd_client::internal::{Call, Effect};
use paxosd_config::Env;
use paxosd_core::types::Role;
use paxosd_survey::cluster::Machine;
use paxosd_survey::files::{FileReport, ScrubReport};
use tokio::time::{Instant, sleep};

use crate::args::ScrubArgs;
use crate::connect::client::client_for_endpoints;
use crate::connect::nodes::{Node, Nodes};
use crate::output::exit::{Exit, Failure};
use crate::output::{self, count_with_noun, printable};

/// How long a node may take to respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

/// How often the progress is polled, and how often it is printed.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PROGRESS_PRINT_INTERVAL: Duration = Duration::from_secs(2);

/// How long to wait for a repair that makes no progress.
const REPAIR_STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Makes each node check its files for damage, and prints one line for each. Only one node reads
/// its files at a time, so a majority stays fast.
pub(crate) async fn scrub(args: ScrubArgs, env: &Env) -> Result<(), Failure> {
    let nodes = Nodes::find(&args.at.urls, args.config.as_deref(), env).await?;
    let mut damaged = Vec::new();
    let mut unchecked = Vec::new();
    for node in selected_nodes(&nodes, &args.names)? {
        let text = match scrub_node(&nodes, node).await {
            Ok((first, files)) => {
                damaged.extend((!files.is_sound()).then_some(&*node.name));
                unchecked.extend(files.scrub.error.is_some().then_some(&*node.name));
                describe_result(&first, &files)
            }
            Err(failure) if failure.has_error_kind(ErrorKind::Denied) => return Err(failure),
            Err(failure) => {
                unchecked.push(&node.name);
                let is_old = failure.has_error_kind(ErrorKind::NotFound);
                format!(
                    "not checked: {}",
                    if is_old { "it runs an older version" } else { &failure.message }
                )
            }
        };
        output::print_line(&output::wrapped(
            &printable(&format!("{}: {text}", node.name)),
            output::terminal_width(),
        ))?;
    }
    let (exit, what, names) = match (&damaged[..], &unchecked[..]) {
        ([], []) => return Ok(()),
        ([], names) => (Exit::Unavailable, "not checked", names),
        (names, _) => (Exit::Error, "not repaired yet", names),
    };
    Err(Failure::new(exit, format!("{what}: {}", names.join(", ")))
        .hint("`paxosd why` says what to do"))
}

/// Returns the acceptors and learners that `names` select, by node or by machine. Empty `names`
/// select all of them. The other roles have no files.
fn selected_nodes<'n>(nodes: &'n Nodes, names: &[String]) -> Result<Vec<&'n Node>, Failure> {
    let has_files = |node: &&Node| matches!(node.role, Role::Acceptor | Role::Learner);
    let machines = nodes.machines();
    let mut selected = Vec::new();
    for name in names {
        if let Some(machine) = Machine::find(&machines, name) {
            selected.extend(&machine.nodes);
            continue;
        }
        let node = Some(nodes.by_name_or_id(name)?).filter(has_files).ok_or_else(|| {
            Failure::new(Exit::Usage, format!("{name} has no files"))
                .hint("name an acceptor or a learner")
        })?;
        selected.push(&node.name);
    }
    Ok(nodes
        .all
        .iter()
        .filter(has_files)
        .filter(|node| names.is_empty() || selected.contains(&&node.name))
        .collect())
}

/// Makes `node` check its files for damage, and waits for that check and then for the repairs.
/// Returns the node's reports from the start and from the end.
async fn scrub_node(nodes: &Nodes, node: &Node) -> Result<(FileReport, FileReport), Failure> {
    let first = call_scrub_route(nodes, node, Method::POST).await?;
    let mut files = first.clone();
    let wanted = files.scrub.wanted;
    let mut printed_at = Instant::now();
    let mut changed_at = Instant::now();
    while files.scrub.ended < wanted
        || !files.is_sound() && changed_at.elapsed() < REPAIR_STALL_TIMEOUT
    {
        sleep(POLL_INTERVAL).await;
        let before =
            std::mem::replace(&mut files, call_scrub_route(nodes, node, Method::GET).await?);
        if files.scrub.wanted < wanted {
            return Err(Failure::new(Exit::Unavailable, "it has restarted meanwhile"));
        }
        if files != before {
            changed_at = Instant::now();
            if printed_at.elapsed() >= PROGRESS_PRINT_INTERVAL {
                let ScrubReport { checked, files, .. } = files.scrub;
                output::print_to_stderr(&format!(
                    "{}: {checked} of {files} files checked",
                    node.name
                ));
                printed_at = changed_at;
            }
        }
    }
    Ok((first, files))
}

/// Calls `/scrub` on `node`. `POST` requests a check of all its files, and `GET` only reads the
/// progress.
async fn call_scrub_route(
    nodes: &Nodes,
    node: &Node,
    method: Method,
) -> Result<FileReport, Failure> {
    let call = Call::new(Effect::None, method, "/scrub").untimed();
    Ok(client_for_endpoints(&nodes.client, [&node.api], RESPONSE_TIMEOUT)?
        .call::<FileReport>(call)
        .await?
        .into_inner())
}

/// Describes the result of checking one node's files. `first` is the node's report from before the
/// check, and `files` its report at the end.
fn describe_result(first: &FileReport, files: &FileReport) -> String {
    let ScrubReport { files: count, found, error, .. } = &files.scrub;
    let count = count_with_noun(u64::try_from(*count).unwrap_or(u64::MAX), "file");
    let repair = if files.is_sound() { "repaired" } else { "not repaired yet" };
    match (error, &found[..]) {
        (Some(error), _) => format!("not checked: {error}"),
        (None, []) if first.is_sound() && files.is_sound() => format!("{count} checked, no damage"),
        (None, []) => format!("{count} checked; earlier damage is {repair}"),
        (None, found) => format!("{count} checked; damage in {}; {repair}", found.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repair_that_ends_during_the_command_is_reported() {
        let intact = FileReport::default();
        let damaged = FileReport { has_aside: true, ..FileReport::default() };
        assert!(describe_result(&intact, &intact).ends_with("no damage"));
        assert!(describe_result(&damaged, &intact).ends_with("earlier damage is repaired"));
        assert!(
            describe_result(&damaged, &damaged).ends_with("earlier damage is not repaired yet")
        );
    }
}
