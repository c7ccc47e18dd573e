//! Tracks which nodes are short of disk space, so that the leader can refuse commands in time.
//!
//! The leader first refuses only commands that add data. Deletions, lease renewals and the like
//! continue until the reserves are used up too. Ticks, which advance the time of the leases, stop
//! together with renewals, so no lease expires for lack of space.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::Cluster;
use crate::kv::Request;
use crate::paxos::message::Space;
use crate::types::{Command, Instant, NodeId, Operation, Tally};

/// How long a report of a shortage is valid. It must expire, because the report that the shortage
/// is over may be lost.
const SHORTAGE_REPORT_LIFETIME: Duration = Duration::from_secs(3);

/// The nodes that are short of space, each with the level and the time of its last report.
#[derive(Debug, Default)]
pub(crate) struct DiskSpace(BTreeMap<NodeId, (Space, Instant)>);

impl DiskSpace {
    pub(crate) fn on_report(&mut self, now: Instant, node: NodeId, space: Space) {
        self.0.insert(node, (space, now));
        self.0.retain(|_, (space, at)| {
            *space > Space::Enough && now.since(*at) < SHORTAGE_REPORT_LIFETIME
        });
    }

    /// Returns whether any node has reported a shortage on its disk, as opposed to a full journal.
    pub(crate) fn has_disk_shortage(&self) -> bool {
        self.0.values().any(|(space, _)| *space != Space::JournalFull)
    }

    /// Returns whether, without the members whose shortage has reached `level`, too few acceptors
    /// or too few learners are left for a majority. Disconnected members do not count towards that
    /// majority.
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
            Request::decode(request).ok().is_none_or(|request| request.adds_data())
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
