//! Decides which commands the leader refuses because disks or journals are full.
//!
//! It first refuses those that add data. Deletions, renewals and the like go on until the reserves
//! are used up too. Ticks stop together with renewals, so no lease expires for lack of space.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;

use super::{Phase, Proposer};
use crate::kv::Request;
use crate::paxos::message::{RejectReason, Space};
use crate::types::{Command, FormatVersion, Instant, NodeId, Operation, Tally};

/// How long a report counts. The report that ends it may be lost.
const REPORT_LIFETIME: Duration = Duration::from_secs(3);

/// The nodes that are short of space, and when they have said so.
#[derive(Debug, Default)]
pub(super) struct Spaces(BTreeMap<NodeId, (Space, Instant)>);

impl Spaces {
    pub(super) fn on_report(&mut self, now: Instant, node: NodeId, space: Space) {
        self.0.insert(node, (space, now));
        self.0.retain(|_, (space, at)| *space > Space::Enough && now.since(*at) < REPORT_LIFETIME);
    }

    fn has_reached(&self, now: Instant, node: NodeId, level: Space) -> bool {
        self.0.get(&node).is_some_and(|(its, at)| *its >= level && now.since(*at) < REPORT_LIFETIME)
    }
}

impl Proposer {
    /// The reason to refuse commands, if too many members have reached `level`.
    pub(super) fn lacks_space(&self, now: Instant, level: Space) -> Option<RejectReason> {
        let (Phase::Leading(leading), Some(membership)) = (&self.phase, &self.membership) else {
            return None;
        };
        let lagging = leading.full_because_of(membership.quorum());
        let journals = lagging.map(|lagging| RejectReason::JournalFull { lagging });
        if self.are_disks_at(now, level) {
            let is_disk = self.spaces.0.values().any(|(space, _)| *space != Space::JournalFull);
            let journals = journals.unwrap_or(RejectReason::JournalFull { lagging: [].into() });
            return Some(if is_disk { RejectReason::NoSpace } else { journals });
        }
        // Older acceptors do not say when a full journal can take nothing more.
        let has_overflow = self.formats.in_force() >= Some(FormatVersion::REPAIRS);
        journals.filter(|_| level == Space::Short || !has_overflow)
    }

    /// Whether disks at `level` leave too few acceptors or learners. A member that is down does not
    /// make up for a full one.
    fn are_disks_at(&self, now: Instant, level: Space) -> bool {
        let Some(membership) = self.membership.as_ref().filter(|_| !self.spaces.0.is_empty())
        else {
            return false;
        };
        let epoch = membership.epoch();
        let is_full = |node| self.spaces.has_reached(now, node, level);
        let is_open = |node| !is_full(node) && self.up.contains(&node);
        let acceptors: Tally =
            epoch.acceptors.keys().copied().filter(|it| is_open(it.node())).collect();
        let learners = epoch.learners.iter().filter(|it| is_open(it.node())).count();
        epoch.acceptors.keys().any(|it| is_full(it.node()))
            && !membership.quorum().is_phase2(&acceptors)
            || epoch.learners.iter().any(|it| is_full(it.node()))
                && learners < epoch.learner_majority()
    }
}

/// Whether an encoded command can add values, keys or leases.
pub(super) fn adds_data(command: &Bytes) -> bool {
    match Command::decode(command.clone()).map(|command| command.operation.split().1) {
        Ok(Operation::Write { .. } | Operation::WithPass { .. }) | Err(_) => true,
        Ok(Operation::Keys { request }) => {
            Request::decode(request).ok().is_none_or(|it| it.adds_data())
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
