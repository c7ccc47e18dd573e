//! What a proposer says about itself: on status pages, and to a gateway that it refuses.

use std::collections::BTreeSet;

use super::{ChangeStatus, Leading, Phase, Proposer};
use crate::paxos::message::RejectReason;
use crate::types::{AcceptorId, Ballot, EpochId, FormatVersion, Instant, Slot};

/// The state of a proposer, for status pages and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProposerStatus {
    /// Whether this proposer is the leader.
    pub is_leader: bool,
    /// Whether this leader has a slot of its own chosen. Then no change of the members that an
    /// earlier leader began can take effect any more.
    pub is_settled: bool,
    /// Whether it is trying to become the leader.
    pub in_election: bool,
    /// The ballot of the current leader, if known. This may be the proposer itself.
    pub leader: Option<Ballot>,
    /// The epoch, if known.
    pub epoch: Option<EpochId>,
    /// The change of the members that is under way, or that was given up last.
    pub change: Option<ChangeStatus>,
    /// The highest round seen in any ballot.
    pub highest_round: u64,
    /// The lowest slot that is not known to be chosen.
    pub first_unchosen: Slot,
    /// Number of slots in flight.
    pub in_flight: usize,
    /// Number of commands in the queue.
    pub queued: usize,
    /// The newest slot in flight.
    pub current: Option<Current>,
    /// The format version in force, as far as learners have said.
    pub format: FormatVersion,
    /// Number of voting acceptors.
    pub acceptors: usize,
    /// The voting acceptors that cannot be reached or do not vote.
    pub missing: BTreeSet<AcceptorId>,
}

/// The newest proposal in flight.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Current {
    /// Its slot.
    pub slot: Slot,
    /// Its ballot.
    pub ballot: Ballot,
    /// The proposed batch.
    pub batch: crate::types::Batch,
    /// Number of acceptors that have voted for it.
    pub votes: usize,
}

impl Proposer {
    /// The current state, for status pages and metrics.
    #[must_use]
    pub fn status(&self, now: Instant) -> ProposerStatus {
        let leading = match &self.phase {
            Phase::Leading(leading) => Some(leading),
            Phase::Forming(_)
            | Phase::Following { .. }
            | Phase::Asking { .. }
            | Phase::Preparing(_)
            | Phase::Left => None,
        };
        ProposerStatus {
            is_leader: leading.is_some(),
            is_settled: leading.is_some_and(Leading::is_settled),
            in_election: matches!(self.phase, Phase::Asking { .. } | Phase::Preparing(_)),
            leader: leading.map(|leading| leading.ballot).or_else(|| self.leader(now)),
            epoch: self.epoch(),
            change: self.change_status(),
            highest_round: self.highest_round,
            first_unchosen: leading.map_or(self.chosen_through.next(), Leading::first_unchosen),
            in_flight: leading.map_or(0, Leading::in_flight),
            queued: self.queue.len() + self.early.len(),
            current: leading.and_then(Leading::current),
            format: self.formats.in_force().unwrap_or_default(),
            acceptors: self
                .membership
                .as_ref()
                .map_or(self.config.acceptors.len(), |m| m.epoch().acceptors.len()),
            missing: self.missing(now),
        }
    }

    /// The acceptors that have not answered for a while, or do not vote.
    pub(super) fn missing(&self, now: Instant) -> BTreeSet<AcceptorId> {
        let timeout = self.config.settings.timeout * 3;
        self.candidates()
            .into_iter()
            .filter(|acceptor| {
                !self.up.contains(&acceptor.node()) || !self.voters.answers(now, *acceptor, timeout)
            })
            .collect()
    }

    /// The reason why this proposer cannot propose commands now.
    pub(super) fn reject_reason(&self, now: Instant) -> RejectReason {
        if let Some(leader) = self.leader(now) {
            return RejectReason::NotLeader { leader: Some(leader.proposer) };
        }
        let acceptors = self.candidates().len();
        let need = self.membership.as_ref().map_or(acceptors, |m| m.quorum().phase1());
        let missing = self.missing(now);
        let have = acceptors - missing.len();
        if have < need {
            return RejectReason::NoQuorum { need, have, missing };
        }
        RejectReason::NotLeader { leader: None }
    }
}
