//! Changes the members when an edit of `nodes:` adds or removes acceptors or learners.
//!
//! [`Edits`] decides. This task passes on the reports of the proposers, and tells people what the
//! edit waits for.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::info;

use super::ProposerHandle;
use crate::config::Config;
use crate::node::gossip::{Call, GossipHandle};
use crate::node::{Roles, Shared};
pub use crate::paxos::edits::Edits;
use crate::paxos::edits::{Edit, OtherNodes, REPORT_KEY};
use crate::paxos::proposer::Members;
use crate::types::{Epoch, LearnerId, NodeId, Role};

/// How often a proposer compares its file with those of the others.
const LOOK: Duration = Duration::from_secs(1);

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
pub(crate) async fn pending_edit(
    edits: &Edits,
    shared: &Shared,
    gossip: &GossipHandle,
    epoch: &Epoch,
) -> Option<Edit> {
    let view = gossip.ask(Call::View).await?;
    let config = shared.config();
    let proposers = config.with_role(Role::Proposer).map(|node| node.id);
    let leader = shared.leader().map(|ballot| ballot.proposer.node());
    let others = OtherNodes {
        proposers: proposers.filter(|node| *node != shared.me.id).collect(),
        reports: view.published(REPORT_KEY),
        up: view.alive(),
        unlisted_leader: leader.filter(|it| config.node(*it).is_none()),
    };
    edits.pending(epoch, &others)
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
        sleep(LOOK).await;
        let Some((epoch, status)) = proposer.members().await else { return };
        let (Some(epoch), Some(edits)) = (epoch, proposer.edits().await) else { continue };
        let report = edits.report(&epoch);
        if gossip.0.send(Call::Publish(vec![(REPORT_KEY, report)])).await.is_err() {
            return;
        }
        let edit = pending_edit(&edits, shared, gossip, &epoch).await;
        let (added, removed) = edit.as_ref().map(|edit| edit.against(&epoch)).unwrap_or_default();
        shared.metrics.members_pending(added.len() + removed.len());
        let Some(edit) = edit.filter(|_| status.is_leader) else {
            told = None;
            continue;
        };
        let change = described(shared, &added, &removed);
        let text = if let Some(request) = edit.change(&epoch) {
            match proposer.change(request).await {
                Some(Ok(())) => format!("the members change, because the file {change}"),
                Some(Err(refusal)) => format!("the file {change}, but {refusal}"),
                None => return,
            }
        } else {
            format!("the file {change}; this waits for {}", names(shared, &edit.waits_for))
        };
        if told.as_ref() != Some(&text) {
            info!(kind = FOLLOWS, "{text}");
            shared.ring.note(FOLLOWS, None, text.clone());
            told = Some(text);
        }
    }
}

/// For example `adds acceptor4 and removes acceptor1`.
fn described(shared: &Shared, added: &[NodeId], removed: &[NodeId]) -> String {
    let part = |verb: &str, nodes: &[NodeId]| {
        (!nodes.is_empty()).then(|| format!("{verb} {}", names(shared, nodes)))
    };
    let parts = [part("adds", added), part("removes", removed)];
    parts.into_iter().flatten().collect::<Vec<_>>().join(" and ")
}

fn names<'n>(shared: &Shared, nodes: impl IntoIterator<Item = &'n NodeId>) -> String {
    let names: Vec<String> = nodes.into_iter().map(|node| shared.name_of(*node)).collect();
    names.join(", ")
}
