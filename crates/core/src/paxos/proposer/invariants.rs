//! What holds in a proposer after each round of inputs, whatever other nodes have sent.

use super::{Phase, Proposer};

impl Proposer {
    /// The simulator calls this after [`Proposer::flush`].
    ///
    /// # Panics
    /// If an invariant does not hold.
    #[doc(hidden)]
    pub fn check_invariants(&self) {
        self.queue.check_invariants();
        self.early.check_invariants();
        let Some(membership) = &self.membership else {
            let waits = matches!(self.phase, Phase::Forming(_) | Phase::Left);
            return assert!(waits, "a proposer without an epoch takes no part in elections");
        };
        let quorum = membership.quorum();
        let intersect = quorum.phase1() + quorum.phase2() > quorum.acceptors().len();
        assert!(intersect, "the quorums of both phases intersect");
        assert!(self.chosen_through >= membership.epoch().seal(), "the last seal is chosen");
        if let Phase::Preparing(preparing) = &self.phase {
            preparing.check_invariants(membership.epoch().seal());
        }
        if let Phase::Leading(leading) = &self.phase {
            assert!(leading.ballot.proposer == self.config.me, "a leader has a ballot of its own");
            assert!(leading.ballot.round <= self.highest_round, "its next ballot is higher");
            leading.check_invariants(quorum);
        }
    }
}
