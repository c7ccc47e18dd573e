//! Changes the members when an edit of `nodes:` in the configuration file adds or removes acceptors
//! or learners.
//!
//! [`Edits`] and [`FilePlan`] make the decisions. This task gossips each proposer's view of the
//! file, and logs what an edit is waiting for.

use std::sync::Arc;

use paxosd_config::Config;
pub use paxosd_core::paxos::edits::Edits;
use paxosd_core::paxos::edits::{FilePlan, OtherNodes, RECORD_KEY, REPORT_KEY};
use paxosd_core::paxos::proposer::{ChangeRefusal, Members};
use paxosd_core::types::{Ballot, Epoch, LearnerId, NodeId, ProposerId, Role};
use paxosd_survey::PendingEdit;
use tracing::info;

use super::ProposerHandle;
use crate::clock::sleep_until_next_second;
use crate::gossip::{Call, GossipHandle};
use crate::{Roles, Shared};

/// A gossip key. A proposer sets it to the leader's ballot to announce that its own configuration
/// file no longer lists that leader.
const REMOVED_LEADER_KEY: &str = "file_removes";

/// The event kind for log entries about a member change that the configuration file requests.
const EVENT_KIND: &str = "file-members";

/// Returns the acceptors and learners that the configuration file lists.
pub(super) fn listed_members(config: &Config) -> Members {
    Members {
        acceptors: config.acceptors(),
        learners: config.with_role(Role::Learner).map(|node| LearnerId(node.id)).collect(),
    }
}

/// Plans the member changes that the configuration file requests and the cluster has not applied
/// yet, based on what this node currently knows.
#[doc(hidden)]
pub async fn plan(
    shared: &Shared,
    proposer: &ProposerHandle,
    gossip: &GossipHandle,
    epoch: &Epoch,
) -> Option<FilePlan> {
    let view = gossip.ask(Call::View).await?;
    let edits = proposer.edits().await?;
    let file = proposer.known_config_file().await?;
    let leader = shared.leader().map(|ballot| ballot.proposer.node());
    let mut proposers = file.listed().with_role(Role::Proposer);
    let unlisted_leader = leader.filter(|node| !proposers.contains(node));
    proposers.remove(&shared.me.id);
    let reports = view.published(REPORT_KEY);
    let up = view.alive();
    let others = OtherNodes { proposers, reports, up, unlisted_leader };
    file.plan(epoch, edits.pending(epoch, &others), &others, &view.published(RECORD_KEY))
}

/// Describes the member change in `plan` for operators. Returns `None` if there is nothing to show:
/// no member is added or removed, and no confirmation from another proposer is outstanding.
#[doc(hidden)]
pub fn shown(shared: &Shared, plan: &FilePlan, epoch: &Epoch) -> Option<PendingEdit> {
    let (added, removed) = plan.edit.against(epoch);
    let is_shown = !added.is_empty() || !removed.is_empty() || !plan.unconfirmed_by.is_empty();
    is_shown.then(|| PendingEdit {
        adds: node_names(shared, &added),
        removes: node_names(shared, &removed),
        moves: Vec::new(),
        waits_for: node_names(shared, &plan.edit.waits_for),
        unconfirmed_by: node_names(shared, &plan.unconfirmed_by),
    })
}

/// Returns the member change that this node's configuration file requests, and that the cluster has
/// not applied yet. Returns `None` unless this node is a proposer.
#[doc(hidden)]
pub async fn pending(shared: &Shared, roles: &Roles, gossip: &GossipHandle) -> Option<PendingEdit> {
    let proposer = roles.proposer.as_ref()?;
    let epoch = proposer.members().await?.0?;
    shown(shared, &plan(shared, proposer, gossip, &epoch).await?, &epoch)
}

/// Starts the task of a proposer that gossips which members its configuration file lists. On the
/// leader, the task also applies changes of that list to the cluster.
pub fn start(shared: &Arc<Shared>, roles: &Roles, gossip: &GossipHandle) {
    let Some(proposer) = roles.proposer.clone() else { return };
    let stop = shared.stop.clone();
    let shared = shared.clone();
    let gossip = gossip.clone();
    shared.clone().tracker.spawn(async move {
        stop.run_until_cancelled(watch_edits(&shared, &proposer, &gossip)).await;
    });
}

/// Once a second, gossips which members the configuration file lists. On the leader, also applies
/// changes of that list, and logs their progress.
async fn watch_edits(shared: &Shared, proposer: &ProposerHandle, gossip: &GossipHandle) {
    let mut last_logged = None;
    loop {
        sleep_until_next_second().await;
        let Some((epoch, status)) = proposer.members().await else { return };
        let known = (epoch, proposer.edits().await, proposer.known_config_file().await);
        let (Some(epoch), Some(edits), Some(file)) = known else { continue };
        let plan = plan(shared, proposer, gossip, &epoch).await;
        let is_removed = |leader: &Ballot| {
            plan.as_ref().is_some_and(|plan| plan.needs_successor_of(leader.proposer.node()))
        };
        let removed = status.leader.filter(is_removed).map_or(0, Ballot::proposal_number);
        let file = shared
            .rejected_listing_without_me
            .borrow()
            .map_or(file, |listing| file.with_listing(listing));
        let reports = vec![
            (REPORT_KEY, edits.report(&epoch)),
            (RECORD_KEY, file.report()),
            (REMOVED_LEADER_KEY, removed.to_string()),
        ];
        if gossip.0.send(Call::Publish(reports)).await.is_err() {
            return;
        }
        if let Some(ballot) = status.leader.filter(|_| status.is_leader) {
            hand_over_if_removed(shared, proposer, gossip, ballot).await;
        }
        let edit = plan.as_ref().and_then(|plan| shown(shared, plan, &epoch));
        shared
            .metrics
            .members_pending(edit.as_ref().map_or(0, |edit| edit.adds.len() + edit.removes.len()));
        let begun = match plan.filter(|plan| status.is_leader && plan.is_ready()) {
            Some(plan) => proposer.follow_file(plan).await,
            None => None,
        };
        let text = edit.filter(|_| status.is_leader).map(|edit| describe_progress(&edit, begun));
        if let Some(text) = text.as_ref().filter(|_| text != last_logged) {
            info!(kind = EVENT_KIND, "{text}");
            shared.ring.note(EVENT_KIND, None, text.clone());
        }
        last_logged = text;
    }
}

/// Hands over leadership if another proposer's configuration file no longer lists this leader. A
/// leader cannot apply its own removal, so that proposer takes over and applies it.
async fn hand_over_if_removed(
    shared: &Shared,
    proposer: &ProposerHandle,
    gossip: &GossipHandle,
    ballot: Ballot,
) {
    let Some(view) = gossip.ask(Call::View).await else { return };
    let mine = ballot.proposal_number().to_string();
    for (node, removed) in view.published(REMOVED_LEADER_KEY) {
        if removed == mine && proposer.hand_over(ProposerId(node)).await == Some(Ok(())) {
            let text = format!("the file of {} removes this leader", shared.name_of(node));
            info!(kind = EVENT_KIND, "{text}");
            shared.ring.note(EVENT_KIND, None, text);
            return;
        }
    }
}

/// Describes the progress of `edit`. `begun` is the result of starting the change, or `None` if the
/// edit is still waiting for other nodes.
fn describe_progress(edit: &PendingEdit, begun: Option<Result<(), ChangeRefusal>>) -> String {
    let change = edit.described();
    match begun {
        Some(Ok(())) => format!("the members change, because the file {change}"),
        Some(Err(refusal)) => format!("the file {change}, but {refusal}"),
        None if edit.waits_for.is_empty() => format!(
            "the file {change}; this waits for {}, or for `paxosd members apply`",
            edit.unconfirmed_by.join(", ")
        ),
        None => format!("the file {change}; this waits for {}", edit.waits_for.join(", ")),
    }
}

fn node_names<'n>(shared: &Shared, nodes: impl IntoIterator<Item = &'n NodeId>) -> Vec<String> {
    nodes.into_iter().map(|node| shared.name_of(*node)).collect()
}
