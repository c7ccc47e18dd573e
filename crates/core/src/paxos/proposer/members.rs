//! The types with which a host requests a change of the voting members, and follows its progress.

use std::collections::BTreeSet;

use crate::types::machines::Table;
use crate::types::{AcceptorId, Epoch, FormatVersion, LearnerId};

/// Who votes, and whose copies count.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Members {
    /// The acceptors.
    pub acceptors: BTreeSet<AcceptorId>,
    /// The learners that count for trimming.
    pub learners: BTreeSet<LearnerId>,
}

impl Members {
    /// The members of `epoch`.
    #[must_use]
    pub fn of(epoch: &Epoch) -> Self {
        Self {
            acceptors: epoch.acceptors.keys().copied().collect(),
            learners: epoch.learners.clone(),
        }
    }

    /// Whether each of them runs on a machine of `table` that has joined.
    pub(crate) fn are_in(&self, table: &Table) -> bool {
        let acceptors = self.acceptors.iter().map(|it| it.node());
        let mut nodes = acceptors.chain(self.learners.iter().map(|it| it.node()));
        nodes.all(|node| table.of_node(node).is_some_and(|it| it.has_started))
    }
}

/// A request to change the members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeMembers {
    /// The number of the epoch that it changes. If another one has begun, the request is refused,
    /// because its sender does not know the present members.
    pub epoch: u64,
    /// The members of the next epoch.
    pub members: Members,
    /// The acceptors among them that vote now, but have a new directory. They must answer, as new
    /// acceptors must. The directories of the others can stay as they are.
    pub renewed: BTreeSet<AcceptorId>,
}

/// The reason why a proposer does not begin a change.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ChangeRefusal {
    /// Another proposer leads, or nobody.
    #[error("this proposer is not the leader")]
    NotLeader,
    /// The request is for another epoch.
    #[error("the members have changed meanwhile: the epoch is {0}")]
    OtherEpoch(u64),
    /// Another change is under way.
    #[error("another change of the members is under way")]
    Busy,
    /// Some nodes run a program that does not know such changes.
    #[error(
        "format version {0} is in force, but {needed} is needed",
        needed = FormatVersion::MEMBERS
    )]
    Format(FormatVersion),
    /// There would be no acceptor or no learner.
    #[error("at least one acceptor and one learner must remain")]
    Nobody,
}

/// How far a change is.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeStatus {
    /// The members of the next epoch.
    pub members: Members,
    /// The acceptors that have not answered yet.
    pub silent: BTreeSet<AcceptorId>,
    /// The learners that do not have everything on disk yet.
    pub behind: BTreeSet<LearnerId>,
    /// Whether the leader has given it up. No other change can be under way then.
    pub is_over: bool,
}

/// What a proposer remembers of earlier changes.
#[derive(Debug, Default)]
pub(crate) struct ChangeHistory {
    /// The last one that it gave up.
    given_up: Option<ChangeStatus>,
    /// How many automatic promotions it has tried.
    promotions: usize,
}

impl ChangeHistory {
    pub(crate) const fn given_up(&self) -> Option<&ChangeStatus> {
        self.given_up.as_ref()
    }

    /// Remembers how far a change had come when the leader gave it up.
    pub(crate) fn on_given_up(&mut self, status: ChangeStatus) {
        self.given_up = Some(ChangeStatus { is_over: true, ..status });
    }

    pub(crate) fn forget_given_up(&mut self) {
        self.given_up = None;
    }

    /// The machines that are `due` take turns, because one may never catch up.
    pub(crate) fn next_to_promote<'d, T>(&mut self, due: &'d [T]) -> Option<&'d T> {
        let next = due.get(self.promotions.checked_rem(due.len())?);
        self.promotions += 1;
        next
    }
}
