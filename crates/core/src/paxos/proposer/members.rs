//! The types for requesting a change of the voting members, and for following its progress.

use std::collections::BTreeSet;

use crate::types::machines::Table;
use crate::types::{AcceptorId, Epoch, FormatVersion, LearnerId};

/// The members of an epoch: the acceptors that vote, and the learners whose disks decide when the
/// acceptors may trim a slot.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Members {
    /// The acceptors that vote.
    pub acceptors: BTreeSet<AcceptorId>,
    /// The member learners. The acceptors may trim a slot once a majority of them has it on disk.
    pub learners: BTreeSet<LearnerId>,
}

impl Members {
    /// Returns the members of `epoch`.
    #[must_use]
    pub fn of(epoch: &Epoch) -> Self {
        Self {
            acceptors: epoch.acceptors.keys().copied().collect(),
            learners: epoch.learners.clone(),
        }
    }

    /// Returns whether every member runs on a machine that is listed in `table` and has joined.
    pub(in crate::paxos) fn are_on_joined_machines(&self, table: &Table) -> bool {
        let acceptors = self.acceptors.iter().map(|it| it.node());
        let mut nodes = acceptors.chain(self.learners.iter().map(|it| it.node()));
        nodes.all(|node| table.of_node(node).is_some_and(|it| it.has_started))
    }
}

/// A request to change the members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeMembers {
    /// The number of the epoch that the request changes. If another epoch has begun, the request is
    /// refused, because its sender does not know the current members.
    pub epoch: u64,
    /// The members of the next epoch.
    pub members: Members,
    /// The acceptors in `members` that are already members, but have a new data directory. Like new
    /// acceptors, they must reply before the change proceeds. The other acceptors need not reply,
    /// and are assumed to keep their directories.
    pub renewed: BTreeSet<AcceptorId>,
}

/// The reason why a proposer does not begin a change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeRefusal {
    /// This proposer is not the leader.
    #[error("this proposer is not the leader")]
    NotLeader,
    /// The request is not for the current epoch, which has this number.
    #[error("the members have changed meanwhile: the epoch is {0}")]
    OtherEpoch(u64),
    /// Another change is under way, or the leader cannot begin a change at the moment.
    #[error("another change of the members is under way")]
    Busy,
    /// The cluster uses this format version, which is too old for changes of the members.
    #[error(
        "format version {0} is in force, but {needed} is needed",
        needed = FormatVersion::MEMBERS
    )]
    Format(FormatVersion),
    /// There would be no acceptor or no learner.
    #[error("at least one acceptor and one learner must remain")]
    Nobody,
}

/// The progress of a change of the members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeStatus {
    /// The members of the next epoch.
    pub members: Members,
    /// The acceptors of the next epoch that have not replied in the current round of requests.
    pub silent: BTreeSet<AcceptorId>,
    /// The learners of the next epoch that do not have all slots on disk yet.
    pub behind: BTreeSet<LearnerId>,
    /// Whether the leader has abandoned this change. If so, no other change is under way.
    pub is_over: bool,
}

/// What a proposer remembers of earlier changes of the members, even after it has stopped leading.
#[derive(Debug, Default)]
pub(crate) struct ChangeHistory {
    /// The last change that this proposer gave up, until another change or epoch begins.
    abandoned_change: Option<ChangeStatus>,
    /// How many automatic promotions this proposer has attempted.
    promotion_attempts: usize,
}

impl ChangeHistory {
    pub(crate) const fn abandoned_change(&self) -> Option<&ChangeStatus> {
        self.abandoned_change.as_ref()
    }

    /// Remembers how far a change had come when the leader gave it up.
    pub(crate) fn on_change_abandoned(&mut self, status: ChangeStatus) {
        self.abandoned_change = Some(ChangeStatus { is_over: true, ..status });
    }

    pub(crate) fn forget_abandoned_change(&mut self) {
        self.abandoned_change = None;
    }

    /// Picks the next machine to make a voting member, from the candidates in `due`. Successive
    /// calls rotate through the candidates, so that a machine that never catches up does not block
    /// the others.
    pub(crate) fn next_to_promote<'d, T>(&mut self, due: &'d [T]) -> Option<&'d T> {
        let next = due.get(self.promotion_attempts.checked_rem(due.len())?);
        self.promotion_attempts += 1;
        next
    }
}
