//! Changes the members when an edit of `nodes:` adds or removes acceptors or learners.
//!
//! [`Edits`] and [`FilePlan`] decide. This task passes on the reports of the proposers, and
//! tells people what the edit waits for.

use std::sync::Arc;

use paxosd_config::Config;
pub use paxosd_core::paxos::edits::Edits;
use paxosd_core::paxos::edits::{FilePlan, OtherNodes, RECORD_KEY, REPORT_KEY};
use paxosd_core::paxos::proposer::{ChangeRefusal, Members};
use paxosd_core::types::{Ballot, Epoch, LearnerId, NodeId, ProposerId, Role};
use paxosd_survey::PendingEdit;
use tracing::info;

use super::ProposerHandle;
use crate::clock::next_second;
use crate::gossip::{Call, GossipHandle};
use crate::{Roles, Shared};

/// The key under which a proposer publishes the ballot of a leader that its file removes.
const REMOVED_LEADER_KEY: &str = "file_removes";

/// The kind of its events.
const FOLLOWS: &str = "file-members";

/// The members that the file lists.
pub(super) fn listed(config: &Config) -> Members {
    Members {
        acceptors: config.acceptors(),
        learners: config.with_role(Role::Learner).map(|node| LearnerId(node.id)).collect(),
    }
}

/// What the file asks for and the cluster does not have, by what this node knows now.
#[doc(hidden)]
pub async fn plan(
    shared: &Shared,
    proposer: &ProposerHandle,
    gossip: &GossipHandle,
    epoch: &Epoch,
) -> Option<FilePlan> {
    let view = gossip.ask(Call::View).await?;
    let (edits, file) = (proposer.edits().await?, proposer.file().await?);
    let leader = shared.leader().map(|ballot| ballot.proposer.node());
    let mut proposers = file.listed().with_role(Role::Proposer);
    let unlisted_leader = leader.filter(|it| !proposers.contains(it));
    proposers.remove(&shared.me.id);
    let (reports, up) = (view.published(REPORT_KEY), view.alive());
    let others = OtherNodes { proposers, reports, up, unlisted_leader };
    file.plan(epoch, edits.pending(epoch, &others), &others, &view.published(RECORD_KEY))
}

/// The `plan` as people and programs get it. `None` if it changes no member, and needs no person.
#[doc(hidden)]
pub fn shown(shared: &Shared, plan: &FilePlan, epoch: &Epoch) -> Option<PendingEdit> {
    let (added, removed) = plan.edit.against(epoch);
    let is_shown = !added.is_empty() || !removed.is_empty() || !plan.unconfirmed_by.is_empty();
    is_shown.then(|| PendingEdit {
        adds: names(shared, &added),
        removes: names(shared, &removed),
        moves: Vec::new(),
        waits_for: names(shared, &plan.edit.waits_for),
        unconfirmed_by: names(shared, &plan.unconfirmed_by),
    })
}

/// The edit that the file of this node has and the members lack, if it is a proposer.
#[doc(hidden)]
pub async fn pending(shared: &Shared, roles: &Roles, gossip: &GossipHandle) -> Option<PendingEdit> {
    let proposer = roles.proposer.as_ref()?;
    let epoch = proposer.members().await?.0?;
    shown(shared, &plan(shared, proposer, gossip, &epoch).await?, &epoch)
}

/// Starts the task of a proposer that reports the members of the file and, on the leader, follows
/// an edit.
pub fn start(shared: &Arc<Shared>, roles: &Roles, gossip: &GossipHandle) {
    let Some(proposer) = roles.proposer.clone() else { return };
    let (shared, stop, gossip) = (shared.clone(), shared.stop.clone(), gossip.clone());
    shared.clone().tracker.spawn(async move {
        stop.run_until_cancelled(follow(&shared, &proposer, &gossip)).await;
    });
}

async fn follow(shared: &Shared, proposer: &ProposerHandle, gossip: &GossipHandle) {
    let mut told = None;
    loop {
        next_second().await;
        let Some((epoch, status)) = proposer.members().await else { return };
        let known = (epoch, proposer.edits().await, proposer.file().await);
        let (Some(epoch), Some(edits), Some(file)) = known else { continue };
        let plan = plan(shared, proposer, gossip, &epoch).await;
        let is_removed = |leader: &Ballot| {
            plan.as_ref().is_some_and(|plan| plan.needs_successor_of(leader.proposer.node()))
        };
        let removed = status.leader.filter(is_removed).map_or(0, Ballot::proposal_number);
        let file = shared.removing_file.borrow().map_or(file, |it| file.with_listing(it));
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
            .members_pending(edit.as_ref().map_or(0, |it| it.adds.len() + it.removes.len()));
        let begun = match plan.filter(|plan| status.is_leader && plan.is_ready()) {
            Some(plan) => proposer.follow_file(plan).await,
            None => None,
        };
        let text = edit.filter(|_| status.is_leader).map(|edit| progress(&edit, begun));
        if let Some(text) = text.as_ref().filter(|_| text != told) {
            info!(kind = FOLLOWS, "{text}");
            shared.ring.note(FOLLOWS, None, text.clone());
        }
        told = text;
    }
}

/// A leader cannot run with the file that removes it. So it gives way to a proposer that does.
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
            info!(kind = FOLLOWS, "{text}");
            shared.ring.note(FOLLOWS, None, text);
            return;
        }
    }
}

/// How far `edit` is. `begun` is the proposer's answer, if the edit waits for nobody.
fn progress(edit: &PendingEdit, begun: Option<Result<(), ChangeRefusal>>) -> String {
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

fn names<'n>(shared: &Shared, nodes: impl IntoIterator<Item = &'n NodeId>) -> Vec<String> {
    nodes.into_iter().map(|node| shared.name_of(*node)).collect()
}
