//! Passes the time while the planner waits, and gives up with advice if that takes too long.

use std::collections::{BTreeMap, BTreeSet};

use paxosd_core::rollout::{CONFIRMATION_INTERVAL, Names, Observed, PodState, Wait};
use paxosd_core::types::Instant;
use tokio::time::sleep;

use super::change::Change;
use super::rollout::POLL_INTERVAL;
use super::shell::{Abort, FAILED, Shell};
use crate::{Clock, join};

/// What the script has waited for since its last step.
#[derive(Debug)]
pub(super) struct Waiting {
    clock: Clock,
    /// When each kind of wait first occurred. Each kind gets the whole timeout once, so a cluster
    /// that alternates between two kinds does not keep the script waiting for ever.
    began: BTreeMap<WaitKind, Instant>,
    /// The node that has restarted last, unless other nodes were started or stopped since.
    restarted: Option<String>,
    /// The last leader that was seen.
    leader: Option<String>,
    /// The keys of the headings that have been printed.
    headings: BTreeSet<&'static str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum WaitKind {
    Pods,
    Links,
    Leader,
    File,
    Members,
    Confirmation,
}

impl Waiting {
    pub(super) const fn new(clock: Clock) -> Self {
        Self {
            clock,
            began: BTreeMap::new(),
            restarted: None,
            leader: None,
            headings: BTreeSet::new(),
        }
    }

    pub(super) fn observe(&mut self, observed: &Observed) {
        if let Some(leader) = &observed.leader {
            self.leader = Some(leader.name.clone());
        }
    }

    /// Records that a step was performed, which has `restarted` this node.
    pub(super) fn on_step(&mut self, restarted: Option<&str>) {
        self.began.clear();
        self.restarted = restarted.map(str::to_owned);
    }

    /// Records that the file was written. The node that has restarted last may still be away.
    pub(super) fn on_file_written(&mut self) {
        self.began.clear();
    }

    /// Prints the heading `key`, unless it has been printed before.
    pub(super) fn announce(
        &mut self,
        shell: &mut Shell<'_>,
        key: &'static str,
        arguments: &[&str],
    ) -> Result<(), Abort> {
        if self.headings.insert(key) {
            shell.run(&[&["heading", key], arguments].concat())?;
        }
        Ok(())
    }

    /// Waits a while for `wait` to end. Aborts if it has lasted for the whole timeout.
    pub(super) async fn wait(
        &mut self,
        shell: &mut Shell<'_>,
        change: &Change<'_>,
        wait: &Wait,
        observed: &Observed,
    ) -> Result<(), Abort> {
        let kind = kind_of(wait);
        let now = self.clock.now();
        let waited = now.since(*self.began.entry(kind).or_insert(now));
        let mut timeout = change.options.timeout;
        let timeout_s = timeout.as_secs().to_string();
        match kind {
            WaitKind::File | WaitKind::Members if self.restarted.is_none() => {
                self.announce(shell, "step_members", &[&timeout_s])?;
            }
            WaitKind::Confirmation => timeout += CONFIRMATION_INTERVAL,
            WaitKind::Pods
            | WaitKind::Links
            | WaitKind::Leader
            | WaitKind::File
            | WaitKind::Members => {}
        }
        let is_outdated =
            |name: &String| observed.deployments.get(name).is_some_and(|it| it.is_outdated);
        let mut has_time = waited < timeout;
        // The planner may still restart an outdated node, so do not block on such a node.
        if let Wait::NotReady(names) = wait
            && has_time
            && !names.iter().any(is_outdated)
        {
            has_time = self.watch_pods(shell, change, names)?;
        } else if has_time {
            sleep(POLL_INTERVAL).await;
        }
        if has_time { Ok(()) } else { Err(self.give_up(shell, change, wait, observed)?) }
    }

    /// Shows the state of the pods `names` until they are ready. Returns `false` after the timeout.
    fn watch_pods(
        &mut self,
        shell: &mut Shell<'_>,
        change: &Change<'_>,
        names: &Names,
    ) -> Result<bool, Abort> {
        let timeout_s = change.options.timeout.as_secs().to_string();
        if self.restarted.is_none() {
            self.announce(shell, "step_wait", &[&timeout_s])?;
        }
        let names = names.iter().map(String::as_str);
        shell.attempt(&["wait_for_pods", &timeout_s].into_iter().chain(names).collect::<Vec<_>>())
    }

    /// Prints why the run cannot go on, and returns how it ends.
    fn give_up(
        &self,
        shell: &mut Shell<'_>,
        change: &Change<'_>,
        wait: &Wait,
        observed: &Observed,
    ) -> Result<Abort, Abort> {
        if let Wait::NotReady(names) = wait {
            shell.run(&["look_at_pods"])?;
            shell.run_with("pods_trouble", names)?;
        } else {
            let nodes = self.leader.iter().chain(change.nodes());
            shell.run_with("show_why", nodes.filter(|name| observed.is_running(name)))?;
        }
        match (wait, &self.leader) {
            (Wait::NotReady(names), _) if self.restarted.is_some() => {
                stop_restarts(shell, change, "not_back", names)
            }
            (Wait::NotReady(_), _) => {
                let is_ready = |name: &&String| observed.pod(name) == Some(PodState::Ready);
                if !change.options.is_at_once && change.existing_nodes().iter().any(is_ready) {
                    shell.warn("others_left", &[])?;
                }
                Ok(Abort::Exit(FAILED))
            }
            (Wait::Unreached(names), _) => stop_restarts(shell, change, "not_reached", names),
            (Wait::NoLeader, Some(leader)) => {
                stop_restarts(shell, change, "leader_lost", &[leader.clone()].into())
            }
            (Wait::NoFile(names), _) => {
                Ok(Abort::message(FAILED, "file_not_taken", &[&join(names, " ")]))
            }
            _ => Ok(Abort::message(FAILED, "members_wait", &[])),
        }
    }
}

/// Says what is wrong with the nodes `names`, and how to go back or to go on.
fn stop_restarts(
    shell: &mut Shell<'_>,
    change: &Change<'_>,
    key: &str,
    names: &Names,
) -> Result<Abort, Abort> {
    shell.warn(key, &[&join(names, " ")])?;
    shell.run(&["advise_going_back", &without_options(&change.options.lost)])?;
    // The earlier pod needs its image and its file.
    if let Some(name) = names.first().filter(|_| names.len() == 1 && !change.changes_settings())
        && change.changed_fields(name).iter().any(|field| field == "image")
    {
        shell.run(&["advise", "go_back_quickly", shell.namespace, name])?;
    }
    shell.run(&["advise", "go_on"])?;
    if key != "leader_lost" {
        shell.run(&["advise", "go_on_without", &without_options(names)])?;
    }
    Ok(Abort::Exit(FAILED))
}

fn without_options<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    join(names.into_iter().map(|name| format!("--without {name}")), " ")
}

const fn kind_of(wait: &Wait) -> WaitKind {
    match wait {
        Wait::NotReady(_) => WaitKind::Pods,
        Wait::Unreached(_) => WaitKind::Links,
        Wait::NoLeader => WaitKind::Leader,
        Wait::NoFile(_) => WaitKind::File,
        Wait::Confirmation => WaitKind::Confirmation,
        // The script never waits for any of these but the first.
        Wait::Members
        | Wait::NoSpareVote(_)
        | Wait::RestartByHand(_)
        | Wait::StopByHand(_)
        | Wait::ClaimDeleted(_) => WaitKind::Members,
    }
}
