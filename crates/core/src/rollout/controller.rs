//! The decisions of the controller, which follows edits of the `ConfigMap` without a person.
//!
//! The planner decides when a node may restart or stop. This module decides what the controller
//! wants: it accepts a file, creates each new node once, and otherwise leaves the objects of people
//! and of other tools alone. Whenever it does not act, it has an [`Outcome`] to report.

use super::ledger::{Ledger, Listing, Reuse, Stage};
use super::planner::{Confirmed, Planner, SETTLE_TIME};
use super::state::{Desired, DesiredNode, FileChange, Names, Observed, Operator, PodState};
use super::step::{Step, Wait};
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, Role};

/// What the controller knows besides the state of the nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Situation {
    /// Whether another operator holds the Lease.
    pub is_paused: bool,
    /// Whether a proposer runs another image than the controller. The two programs might then
    /// disagree on what the file means.
    pub has_other_image: bool,
    /// The nodes of the file in the `ConfigMap`, or `None` if that file has a mistake.
    pub listing: Option<Listing>,
    /// The stored ledger, if there is one.
    pub ledger: Option<Ledger>,
    /// Whether a copy of some accepted file is stored. The script may store a ledger without one.
    pub has_copy: bool,
    /// Whether the stored copy is the file in the `ConfigMap`.
    pub is_accepted: bool,
    /// Whether the file differs from the stored copy in more than which nodes it lists.
    pub changes_settings: bool,
    /// Whether the stored report says that a file with this text has been applied.
    pub was_applied: bool,
    /// The nodes that have a volume claim.
    pub claimed: Names,
}

/// What the controller does next.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// Store the file as the accepted copy, together with this ledger.
    Accept(Ledger),
    /// Create the missing objects of these nodes, and then mark each node as created.
    Create(Names),
    /// Replace the pod of this node.
    Restart(String),
    /// Delete the Deployment and the Service of this node, and then mark the node as removed.
    Stop(String),
    /// Change nothing, and report this.
    Report(Outcome),
}

/// The state of the edit while the controller does not act.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The cluster runs with the file.
    Applied,
    /// The planner waits for the cluster.
    Waiting(Wait),
    /// The controller does not go on until somebody else has acted.
    Blocked(Obstacle),
    /// The file has a mistake.
    Invalid,
    /// A new line of the file cannot become a node.
    Reused(Reuse),
}

/// Something that only a person or the script can change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Obstacle {
    /// The script holds the Lease.
    Paused,
    /// A proposer runs another image than the controller.
    OtherImage,
    /// No node should run, for example during a restore.
    AllScaledDown,
    /// Somebody has deleted these Deployments, although the file lists their nodes.
    Deleted(Names),
    /// These generated Deployments exist, although the file does not list their nodes. The
    /// controller has either stopped them before or never known them.
    Unlisted(Names),
}

/// Decides what the controller does. A new value may replace it at any time.
#[derive(Debug)]
pub struct Controller {
    planner: Planner,
}

impl Default for Controller {
    fn default() -> Self {
        Self { planner: Planner::new(SETTLE_TIME) }
    }
}

impl Controller {
    /// Continues after a restart, with the first confirmation that the previous process has stored.
    /// Otherwise a controller that never runs for a few seconds could never stop a node.
    #[must_use]
    pub fn resume(confirmed: Option<Confirmed>) -> Self {
        let mut controller = Self::default();
        controller.planner.confirmed = confirmed;
        controller
    }

    /// Returns the first confirmation of the members, which should be stored for [`Self::resume`].
    #[must_use]
    pub const fn confirmed(&self) -> Option<&Confirmed> {
        self.planner.confirmed.as_ref()
    }

    /// Returns the next action. `observed` must hold only the Deployments of nodes.
    pub fn decide(&mut self, now: Instant, situation: &Situation, observed: &Observed) -> Action {
        let blocked = |obstacle| Action::Report(Outcome::Blocked(obstacle));
        if situation.is_paused {
            return blocked(Obstacle::Paused);
        }
        if situation.has_other_image && !planted(Bug::ActWithOtherImage) {
            return blocked(Obstacle::OtherImage);
        }
        let Some(listing) = &situation.listing else { return Action::Report(Outcome::Invalid) };
        let is_scaled_down = |name: &String| observed.pod(name) == Some(PodState::ScaledDown);
        if observed.deployments.keys().all(is_scaled_down) && !planted(Bug::ActWhileScaledDown) {
            return blocked(Obstacle::AllScaledDown);
        }
        let ledger = match admit(situation, listing, observed) {
            Ok(ledger) => ledger,
            Err(reuse) => return Action::Report(Outcome::Reused(reuse)),
        };
        if !situation.is_accepted || situation.ledger.as_ref() != Some(&ledger) {
            return match wait_for_witness(situation, listing, observed) {
                Some(wait) => Action::Report(Outcome::Waiting(wait)),
                None => Action::Accept(ledger),
            };
        }
        let mut new = ledger.at_stage(Stage::Planned);
        if planted(Bug::RecreateDeletedNode) {
            new.extend(without_deployment(listing, observed));
        }
        new.retain(|name| listing.contains_key(name));
        if !new.is_empty() {
            return Action::Create(new);
        }
        let desired = desired_state(listing, &ledger);
        match self.planner.plan(now, &desired, observed) {
            Step::Restart(name) => Action::Restart(name),
            Step::Stop(name) => Action::Stop(name),
            Step::Wait(wait) => Action::Report(outcome(situation, listing, observed, Some(wait))),
            Step::Done => Action::Report(outcome(situation, listing, observed, None)),
            step @ (Step::WriteFile | Step::Start(_)) => {
                unreachable!("only the script is told to {step:?}")
            }
        }
    }
}

/// Returns the ledger with the nodes of `listing`.
fn admit(situation: &Situation, listing: &Listing, observed: &Observed) -> Result<Ledger, Reuse> {
    let mut deployed: Names = observed.deployments.keys().cloned().collect();
    if situation.ledger.is_none() {
        // Before the first ledger, a claim is the only sign that a node was once created.
        deployed.extend(situation.claimed.iter().cloned());
    }
    let ledger = situation.ledger.clone().unwrap_or_default();
    ledger.admit(listing, &deployed, &situation.claimed, situation.changes_settings)
}

/// Waits until a node has accepted the file. Nodes fall back on the accepted copy, so it must not
/// be replaced by a file that they cannot use, such as one that names a missing certificate. A
/// file that replaces all nodes has no witness, so that change takes two edits, or the script.
///
/// The first file cannot be compared with a copy. So it needs the leader as its witness, which
/// shows that the cluster works with that file.
fn wait_for_witness(situation: &Situation, listing: &Listing, observed: &Observed) -> Option<Wait> {
    let witnesses: Names = match (situation.has_copy, &observed.leader) {
        (false, None) => return Some(Wait::NoLeader),
        (false, Some(leader)) => [leader.name.clone()].into(),
        (true, _) => listing.keys().filter(|name| observed.is_running(name)).cloned().collect(),
    };
    let is_witnessed =
        witnesses.iter().any(|name| observed.has_file(name)) || planted(Bug::AcceptUnusableFile);
    if is_witnessed {
        None
    } else if witnesses.is_empty() {
        Some(Wait::NotReady(listing.keys().cloned().collect()))
    } else {
        Some(Wait::NoFile(witnesses))
    }
}

fn desired_state(listing: &Listing, ledger: &Ledger) -> Desired {
    let nodes = listing.iter().map(|(name, identity)| {
        let must_be_member = matches!(identity.role, Role::Acceptor | Role::Learner);
        (name.clone(), DesiredNode { roles: [identity.role].into(), must_be_member })
    });
    Desired {
        operator: Operator::Controller,
        file_change: FileChange::Topology,
        nodes: nodes.collect(),
        leaving: ledger.leaving(listing),
    }
}

/// Returns what to report while the planner has no step. `wait` is `None` if the planner is done.
fn outcome(
    situation: &Situation,
    listing: &Listing,
    observed: &Observed,
    wait: Option<Wait>,
) -> Outcome {
    let deleted = without_deployment(listing, observed);
    if !deleted.is_empty() && matches!(wait, Some(Wait::NotReady(_))) {
        return Outcome::Blocked(Obstacle::Deleted(deleted));
    }
    // A person may run a node that the file does not list, with a Deployment of their own.
    let managed = observed.deployments.iter().filter(|(_, deployment)| deployment.is_managed);
    let unlisted: Names = managed
        .map(|(name, _)| name)
        .filter(|name| !listing.contains_key(*name))
        .cloned()
        .collect();
    let has_other_members = wait == Some(Wait::Members)
        && observed.leader.as_ref().is_some_and(|leader| leader.members.is_some());
    let needs_stop = matches!(wait, Some(Wait::StopByHand(_)));
    // A node that fails later does not undo the edit. `paxosd why` reports that failure.
    let is_applied =
        situation.was_applied && unlisted.is_empty() && !has_other_members && !needs_stop;
    match wait {
        Some(wait) if !is_applied => Outcome::Waiting(wait),
        None if !unlisted.is_empty() => Outcome::Blocked(Obstacle::Unlisted(unlisted)),
        Some(_) | None => Outcome::Applied,
    }
}

fn without_deployment(listing: &Listing, observed: &Observed) -> Names {
    listing.keys().filter(|name| observed.pod(name).is_none()).cloned().collect()
}
