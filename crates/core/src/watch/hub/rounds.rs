//! Numbers the *quorum rounds*: the linearizable reads that confirm that a learner is up to date,
//! so that it can serve watches. Only one runs at a time.

/// The number of a linearizable read that confirms that the learner is up to date. The first has
/// number 1, so the default, 0, counts as completed from the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct QuorumRound(u64);

impl QuorumRound {
    pub(super) const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// Tracks the numbered linearizable reads (rounds) that confirm that the learner is up to date.
#[derive(Debug, Default)]
pub(super) struct QuorumRounds {
    /// The highest read number that has been requested.
    highest_requested: QuorumRound,
    /// The number of the read that began last. It is still running if it is above `last_completed`.
    last_begun: QuorumRound,
    /// The number of the read that completed last.
    last_completed: QuorumRound,
}

impl QuorumRounds {
    /// Requests a linearizable read that begins after this call, and returns its number. The read
    /// in progress does not qualify, because it may have missed a write.
    pub(super) const fn request_new_round(&mut self) -> QuorumRound {
        self.highest_requested = self.last_begun.next();
        self.highest_requested
    }

    /// Begins the next linearizable read, if one is requested and none is in progress. Returns
    /// whether one began.
    pub(super) fn begin_if_requested(&mut self) -> bool {
        let begins =
            self.highest_requested > self.last_begun && self.last_begun == self.last_completed;
        if begins {
            self.last_begun = self.highest_requested;
        }
        begins
    }

    /// Records that the linearizable read in progress has completed.
    pub(super) const fn complete_running_round(&mut self) {
        self.last_completed = self.last_begun;
    }

    /// The number of the last linearizable read that has completed.
    pub(super) const fn last_completed(&self) -> QuorumRound {
        self.last_completed
    }
}
