//! `paxosd scrub`: lets one node after another check its files, and waits for their repair.

use std::time::Duration;

use hyper::Method;
use paxosd_client::ErrorKind;
use paxosd_client::internal::{Call, Effect};
use paxosd_config::Env;
use paxosd_core::types::Role;
use paxosd_survey::files::{FileReport, ScrubReport};
use tokio::time::{Instant, sleep};

use crate::args::ScrubArgs;
use crate::connect::client::client_of;
use crate::connect::nodes::{Node, Nodes};
use crate::output::exit::{Exit, Failure};
use crate::output::{self, counted, printable};

/// How long a node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(3);

/// How often to ask for the progress, and how often to print it.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const PRINT_INTERVAL: Duration = Duration::from_secs(2);

/// How long to wait for a repair that makes no progress.
const REPAIR_TIMEOUT: Duration = Duration::from_secs(10);

/// Prints one line for each node. One node reads at a time, so a majority stays fast.
pub(crate) async fn scrub(args: ScrubArgs, env: &Env) -> Result<(), Failure> {
    let nodes = Nodes::find(&args.at.urls, args.config.as_deref(), env).await?;
    let (mut damaged, mut unchecked) = (Vec::new(), Vec::new());
    for node in chosen(&nodes, &args.names)? {
        let text = match check(&nodes, node).await {
            Ok((first, files)) => {
                damaged.extend((!files.is_sound()).then_some(&*node.name));
                unchecked.extend(files.scrub.error.is_some().then_some(&*node.name));
                outcome(&first, &files)
            }
            Err(failure) if failure.is(ErrorKind::Denied) => return Err(failure),
            Err(failure) => {
                unchecked.push(&node.name);
                let is_old = failure.is(ErrorKind::NotFound);
                format!(
                    "not checked: {}",
                    if is_old { "it runs an older version" } else { &failure.message }
                )
            }
        };
        output::line(&output::wrapped(
            &printable(&format!("{}: {text}", node.name)),
            output::width(),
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

/// The nodes with files that `names` mean.
fn chosen<'n>(nodes: &'n Nodes, names: &[String]) -> Result<Vec<&'n Node>, Failure> {
    let has_files = |node: &&Node| matches!(node.role, Role::Acceptor | Role::Learner);
    let (machines, mut meant) = (nodes.machines(), Vec::new());
    for name in names {
        if let Some(machine) = machines.iter().find(|machine| machine.name == *name) {
            meant.extend(&machine.nodes);
            continue;
        }
        let node = Some(nodes.named(name)?).filter(has_files).ok_or_else(|| {
            Failure::new(Exit::Usage, format!("{name} has no files"))
                .hint("name an acceptor or a learner")
        })?;
        meant.push(&node.name);
    }
    Ok(nodes
        .all
        .iter()
        .filter(has_files)
        .filter(|it| names.is_empty() || meant.contains(&&it.name))
        .collect())
}

/// Waits for a pass of `node`, and then for its repairs. Returns its first and its last report.
async fn check(nodes: &Nodes, node: &Node) -> Result<(FileReport, FileReport), Failure> {
    let first = call(nodes, node, Method::POST).await?;
    let mut files = first.clone();
    let (wanted, mut printed, mut changed) = (files.scrub.wanted, Instant::now(), Instant::now());
    while files.scrub.ended < wanted || !files.is_sound() && changed.elapsed() < REPAIR_TIMEOUT {
        sleep(POLL_INTERVAL).await;
        let before = std::mem::replace(&mut files, call(nodes, node, Method::GET).await?);
        if files.scrub.wanted < wanted {
            return Err(Failure::new(Exit::Unavailable, "it has restarted meanwhile"));
        }
        if files != before {
            changed = Instant::now();
            if printed.elapsed() >= PRINT_INTERVAL {
                let ScrubReport { checked, files, .. } = files.scrub;
                output::complain(&format!("{}: {checked} of {files} files checked", node.name));
                printed = changed;
            }
        }
    }
    Ok((first, files))
}

async fn call(nodes: &Nodes, node: &Node, method: Method) -> Result<FileReport, Failure> {
    let call = Call::new(Effect::None, method, "/scrub").untimed();
    Ok(client_of(&nodes.client, [&node.api], TIMEOUT)?.call::<FileReport>(call).await?.into_inner())
}

/// What to say about a node that reported `first` before its pass, and `files` at the end.
fn outcome(first: &FileReport, files: &FileReport) -> String {
    let ScrubReport { files: count, found, error, .. } = &files.scrub;
    let count = counted(u64::try_from(*count).unwrap_or(u64::MAX), "file");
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
        let sound = FileReport::default();
        let damaged = FileReport { has_aside: true, ..FileReport::default() };
        assert!(outcome(&sound, &sound).ends_with("no damage"));
        assert!(outcome(&damaged, &sound).ends_with("earlier damage is repaired"));
        assert!(outcome(&damaged, &damaged).ends_with("earlier damage is not repaired yet"));
    }
}
