//! Quorums that always intersect, and tallies of the votes for them.

use std::collections::BTreeSet;

use super::planted::{Bug, planted};
use super::{AcceptorId, Ballot};

/// The acceptors, and how many of them must reply in each phase. A `Quorum` can only be created if
/// every phase-1 quorum and every phase-2 quorum have a member in common (Flexible Paxos §3, which
/// Paxos Made Simple §2.2 P2c needs).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quorum {
    acceptors: BTreeSet<AcceptorId>,
    /// The number of replies needed in phase 1.
    phase1_size: usize,
    /// The number of votes needed in phase 2.
    phase2_size: usize,
}

/// The quorum sizes are not safe, or no set of replies can reach them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum QuorumError {
    /// There are no acceptors.
    #[error("a quorum needs at least one acceptor")]
    NoAcceptors,
    /// A size is 0 or larger than the number of acceptors.
    #[error("quorum sizes {phase1} and {phase2} are impossible with {acceptors} acceptors")]
    Impossible {
        /// Replies needed in phase 1.
        phase1: usize,
        /// Replies needed in phase 2.
        phase2: usize,
        /// Number of acceptors.
        acceptors: usize,
    },
    /// A phase-1 quorum and a phase-2 quorum might have no member in common.
    #[error("quorums of {phase1} and {phase2} among {acceptors} acceptors might not intersect")]
    Disjoint {
        /// Replies needed in phase 1.
        phase1: usize,
        /// Replies needed in phase 2.
        phase2: usize,
        /// Number of acceptors.
        acceptors: usize,
    },
}

impl Quorum {
    /// Quorums of `phase1` promises and `phase2` votes among `acceptors`.
    ///
    /// # Errors
    /// If two such quorums might not intersect, or if a size is impossible.
    pub fn new(
        acceptors: BTreeSet<AcceptorId>,
        phase1: usize,
        phase2: usize,
    ) -> Result<Self, QuorumError> {
        let count = acceptors.len();
        if count == 0 {
            return Err(QuorumError::NoAcceptors);
        }
        if !(1..=count).contains(&phase1) || !(1..=count).contains(&phase2) {
            return Err(QuorumError::Impossible { phase1, phase2, acceptors: count });
        }
        if phase1 + phase2 <= count {
            return Err(QuorumError::Disjoint { phase1, phase2, acceptors: count });
        }
        Ok(Self { acceptors, phase1_size: phase1, phase2_size: phase2 })
    }

    /// Simple majorities for both phases.
    ///
    /// # Errors
    /// If `acceptors` is empty.
    pub fn majority(acceptors: BTreeSet<AcceptorId>) -> Result<Self, QuorumError> {
        let majority = acceptors.len() / 2 + 1;
        if planted(Bug::HalfIsQuorum) {
            let half = acceptors.len().div_ceil(2);
            return Ok(Self { acceptors, phase1_size: half, phase2_size: half });
        }
        Self::new(acceptors, majority, majority)
    }

    /// The acceptors whose replies count towards a quorum.
    #[must_use]
    pub fn acceptors(&self) -> &BTreeSet<AcceptorId> {
        &self.acceptors
    }

    /// Replies needed for phase 1, and for a linearizable read.
    #[must_use]
    pub fn phase1(&self) -> usize {
        self.phase1_size
    }

    /// Votes needed to choose a value.
    #[must_use]
    pub fn phase2(&self) -> usize {
        self.phase2_size
    }

    /// Whether `tally` has enough replies for phase 1.
    #[must_use]
    pub fn is_phase1(&self, tally: &Tally) -> bool {
        tally.count_members_of(self) >= self.phase1_size
    }

    /// Whether `tally` has enough votes for phase 2.
    #[must_use]
    pub fn is_phase2(&self, tally: &Tally) -> bool {
        tally.count_members_of(self) >= self.phase2_size
    }

    /// Whether the votes in `tally`, all for one value at `ballot`, prove that the value is chosen.
    ///
    /// A manual ballot needs all acceptors. Any other acceptor may hold a leader's vote for the
    /// slot, and the next leader would prefer that vote.
    pub(crate) fn is_chosen(&self, ballot: Ballot, tally: Tally) -> bool {
        if ballot.is_manual() && !planted(Bug::ManualMajorityChooses) {
            return tally.count_members_of(self) == self.acceptors.len();
        }
        self.is_phase2(&tally)
    }
}

/// The set of acceptors that have replied, with one bit for each node id, so a repeated reply
/// counts once. Acceptors outside the [`Quorum`] can be added, but never count towards it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Tally(u128);

impl Tally {
    /// Adds `acceptor`. Returns whether this was its first reply.
    pub fn insert(&mut self, acceptor: AcceptorId) -> bool {
        let bit = 1_u128 << acceptor.node().get();
        let is_first = self.0 & bit == 0;
        self.0 |= bit;
        if !is_first && planted(Bug::CountTwice) {
            self.0 |= bit << 1;
        }
        is_first
    }

    /// Whether `acceptor` has replied.
    #[must_use]
    pub fn contains(self, acceptor: AcceptorId) -> bool {
        self.0 & (1_u128 << acceptor.node().get()) != 0
    }

    /// Returns how many acceptors have replied, including acceptors outside the quorum.
    pub(crate) fn answers(self) -> usize {
        self.0.count_ones().try_into().unwrap_or(usize::MAX)
    }

    /// Returns how many of the acceptors of `quorum` have replied.
    fn count_members_of(self, quorum: &Quorum) -> usize {
        quorum.acceptors.iter().filter(|&&acceptor| self.contains(acceptor)).count()
    }
}

impl FromIterator<AcceptorId> for Tally {
    fn from_iter<I: IntoIterator<Item = AcceptorId>>(acceptors: I) -> Self {
        let mut tally = Self::default();
        for acceptor in acceptors {
            tally.insert(acceptor);
        }
        tally
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::NodeId;

    fn acceptor(id: u64) -> AcceptorId {
        AcceptorId(NodeId::new(id).unwrap())
    }

    fn acceptors(count: u64) -> BTreeSet<AcceptorId> {
        (1..=count).map(acceptor).collect()
    }

    #[test]
    fn quorums_that_might_not_intersect_are_refused() {
        assert_eq!(
            Quorum::new(acceptors(4), 2, 2),
            Err(QuorumError::Disjoint { phase1: 2, phase2: 2, acceptors: 4 })
        );
        assert!(Quorum::new(acceptors(4), 3, 2).is_ok());
        assert_eq!(Quorum::majority(BTreeSet::new()), Err(QuorumError::NoAcceptors));
    }

    #[test]
    fn a_vote_counts_once_and_only_from_a_member() {
        let quorum = Quorum::majority(acceptors(3)).unwrap();
        let mut tally = Tally::default();
        assert!(tally.insert(acceptor(1)));
        assert!(!tally.insert(acceptor(1)));
        tally.insert(acceptor(99));
        assert!(!quorum.is_phase2(&tally));
        tally.insert(acceptor(3));
        assert!(quorum.is_phase2(&tally));
    }
}
