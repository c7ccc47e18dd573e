//! The message with which a leader appoints its successor.
//!
//! A leader that an operator has chosen must not hand over by itself, so the successor needs to
//! know who chose it. `Resign` has no field for that, and released proposers must understand the
//! message too. So the ballot tells: it is normally the resigning leader's own ballot, and the next
//! round with the successor's id if an operator has chosen the successor. To a released proposer,
//! both ballots mean that the current leader has resigned.

use crate::paxos::message::{Outbound, ToProposer};
use crate::types::{Ballot, ProposerId};

/// The proposer to which a leader hands over.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Successor {
    pub(crate) proposer: ProposerId,
    /// Whether an operator has asked for this leader, with `members lead` or etcd's `MoveLeader`.
    pub(crate) is_operators_choice: bool,
}

impl Successor {
    /// Returns the message that asks the successor to take over from the leader with `ballot`.
    pub(super) const fn appointment(self, ballot: Ballot) -> Outbound {
        let ballot = if self.is_operators_choice {
            Ballot { round: ballot.round + 1, proposer: self.proposer, ..ballot }
        } else {
            ballot
        };
        Outbound::Proposer(self.proposer, ToProposer::Resign { ballot })
    }

    /// Returns whether a `Resign` with `ballot` says that an operator has chosen its receiver,
    /// `me`.
    pub(crate) fn is_chosen_by_operator(me: ProposerId, ballot: Ballot) -> bool {
        ballot.proposer == me
    }
}
