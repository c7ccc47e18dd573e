//! Tracks which nodes are short of disk space, so that the leader can refuse commands in time.
//!
//! The leader first refuses only commands that add data. Deletions, lease renewals and the like
//! continue until the disk space that is reserved for them is used up too. The lease clock stops
//! together with renewals, so no lease expires for lack of space.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::Cluster;
use crate::kv::Request;
use crate::paxos::message::Space;
use crate::types::{Command, Instant, NodeId, Operation, Tally};

/// How long a node's report that it is short of disk space stays valid. Reports must expire,
/// because the message that the shortage is over may be lost.
const SHORTAGE_REPORT_LIFETIME: Duration = Duration::from_secs(3);

/// The nodes that are short of disk space, each with the severity and the time of its last report.
#[derive(Debug, Default)]
pub(crate) struct DiskSpace(BTreeMap<NodeId, (Space, Instant)>);

impl DiskSpace {
    /// Records a node's report of how much disk space it has left.
    pub(crate) fn on_report(&mut self, now: Instant, node: NodeId, space: Space) {
        self.0.insert(node, (space, now));
        self.0.retain(|_, (space, at)| {
            *space > Space::Enough && now.since(*at) < SHORTAGE_REPORT_LIFETIME
        });
    }

    /// Returns whether any node has reported that its disk is short of space. A report that only
    /// the node's journal is full does not count.
    pub(crate) fn has_disk_shortage(&self) -> bool {
        self.0.values().any(|(space, _)| *space != Space::JournalFull)
    }

    /// Returns whether a lack of disk space leaves no majority of the acceptors, or of the
    /// learners, that can store commands. A member cannot store them if its shortage has reached
    /// `level`, or if it is disconnected.
    pub(crate) fn does_shortage_block_majority(
        &self,
        now: Instant,
        level: Space,
        cluster: &Cluster,
    ) -> bool {
        if self.0.is_empty() {
            return false;
        }
        let epoch = cluster.epoch();
        let is_full = |node| self.has_shortage_of_level(now, node, level);
        let can_store = |node| !is_full(node) && cluster.is_connected(node);
        let acceptors: Tally =
            epoch.acceptors.keys().copied().filter(|id| can_store(id.node())).collect();
        let learners = epoch.learners.iter().filter(|id| can_store(id.node())).count();
        let lacks_acceptors = epoch.acceptors.keys().any(|id| is_full(id.node()))
            && !cluster.quorum().is_phase2(&acceptors);
        lacks_acceptors
            || epoch.learners.iter().any(|id| is_full(id.node()))
                && learners < epoch.learner_majority()
    }

    /// Returns whether `node` has recently reported a shortage of disk space at least as severe as
    /// `level`.
    fn has_shortage_of_level(&self, now: Instant, node: NodeId, level: Space) -> bool {
        let report = self.0.get(&node);
        report
            .is_some_and(|(space, at)| *space >= level && now.since(*at) < SHORTAGE_REPORT_LIFETIME)
    }
}

/// Returns whether an encoded command can add values, keys or leases. A command that cannot be
/// decoded is assumed to add data.
pub(super) fn adds_data(command: &Bytes) -> bool {
    match Command::decode(command.clone()).map(|command| command.operation.split().1) {
        Ok(Operation::Write { .. } | Operation::WithPass { .. }) | Err(_) => true,
        Ok(Operation::Keys { request }) => {
            Request::decode_signed(request).ok().is_none_or(|(request, _)| request.adds_data())
        }
        Ok(
            Operation::Open
            | Operation::Cancel { .. }
            | Operation::RaiseFormat { .. }
            | Operation::Seal { .. }
            | Operation::RecordFile { .. }
            | Operation::Skip { .. },
        ) => false,
    }
}
