//! Ballots: numbers that rank the attempts to lead, so that acceptors can refuse older ones. They
//! are totally ordered, and no ballot is used twice.

use std::fmt;

use super::planted::{Bug, planted};
use super::{NodeId, ProposerId};

/// A random number that a proposer draws at each start. Proposers store nothing on disk, so this
/// number is what keeps a restarted proposer from using an old ballot again. No node draws 0: it
/// marks a ballot that a person wrote by hand over HTTP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Incarnation(pub u64);

/// The number of a proposal (Paxos Made Simple §2.2: "different proposals have different numbers").
///
/// Ballots are compared field by field, in the order of the fields. People see a ballot as
/// `round * 100 + proposer`. The HTTP API calls this number `proposal_number`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ballot {
    /// The most significant part of the ballot. It is at least the proposer's wall-clock time in
    /// milliseconds, and only increases.
    pub round: u64,
    /// The proposer that uses this ballot. Two proposers never share one.
    pub proposer: ProposerId,
    /// Distinguishes the runs of one proposer, so that a restarted proposer never reuses a ballot
    /// from before the restart.
    pub incarnation: Incarnation,
}

/// A `proposal_number` whose last two digits are not a node id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the last two digits of proposal number {0} must be a proposer id from 01 to 99")]
pub struct ParseBallotError(pub u64);

impl Ballot {
    /// The highest round whose `proposal_number` still fits in 64 bits.
    pub const ROUND_MAX: u64 = u64::MAX / 100 - 1;

    /// The number shown to people: `round * 100 + proposer`.
    #[must_use]
    pub fn proposal_number(self) -> u64 {
        self.round.saturating_mul(100).saturating_add(u64::from(self.proposer.node().get()))
    }

    /// The ballot for a `proposal_number` that a person typed. Its incarnation is 0, which no node
    /// uses.
    ///
    /// # Errors
    /// If the last two digits are 00.
    pub fn from_proposal_number(number: u64) -> Result<Self, ParseBallotError> {
        let proposer = NodeId::new(number % 100).map_err(|_| ParseBallotError(number))?;
        Ok(Self {
            round: number / 100,
            proposer: ProposerId(proposer),
            incarnation: Incarnation(0),
        })
    }

    /// Whether a person wrote this ballot by hand.
    #[must_use]
    pub const fn is_manual(self) -> bool {
        self.incarnation.0 == 0
    }

    /// Orders the votes of one slot for the value rule (PMS §2.2, P2c): the vote with the greatest
    /// precedence names the only value that may have been chosen.
    ///
    /// A person may ignore that rule, and an acceptor that has missed a chosen value cannot notice
    /// it. So every leader's ballot takes precedence over every manual ballot.
    pub(crate) fn precedence(self) -> impl Ord {
        (!self.is_manual() || planted(Bug::ManualOutranksLeader), self)
    }
}

impl fmt::Display for Ballot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.proposal_number().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ballot(round: u64, proposer: u64, incarnation: u64) -> Ballot {
        Ballot {
            round,
            proposer: ProposerId(NodeId::new(proposer).unwrap()),
            incarnation: Incarnation(incarnation),
        }
    }

    #[test]
    fn ballots_are_ordered_by_round_then_proposer_then_incarnation() {
        assert!(ballot(2, 1, 0) > ballot(1, 99, 9));
        assert!(ballot(2, 2, 0) > ballot(2, 1, 9));
        assert!(ballot(2, 2, 2) > ballot(2, 2, 1));
    }

    #[test]
    fn a_proposal_number_is_the_round_and_the_proposer() {
        assert_eq!(ballot(17, 3, 5).proposal_number(), 1703);
        assert_eq!(Ballot::from_proposal_number(1703), Ok(ballot(17, 3, 0)));
        assert_eq!(Ballot::from_proposal_number(1700), Err(ParseBallotError(1700)));
    }
}
