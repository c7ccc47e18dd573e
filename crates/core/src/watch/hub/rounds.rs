//! The quorum rounds with which a hub confirms that its learner is up to date, one at a time.

/// The number of a round. The first round has number 1, so the default, 0, counts as completed from
/// the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Round(u64);

impl Round {
    pub(super) const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// The last round that was requested, the last that has begun, and the last that has completed.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    wanted: Round,
    begun: Round,
    ended: Round,
}

impl Rounds {
    /// Requests a round that begins after this call, and returns its number. The round in progress
    /// does not qualify, because it may have missed a write.
    pub(super) const fn request(&mut self) -> Round {
        self.wanted = self.begun.next();
        self.wanted
    }

    /// Begins a round if one is requested and none is in progress. Returns whether a round began.
    pub(super) fn begin(&mut self) -> bool {
        let begins = self.wanted > self.begun && self.begun == self.ended;
        if begins {
            self.begun = self.wanted;
        }
        begins
    }

    /// Records that the round in progress has completed.
    pub(super) const fn end(&mut self) {
        self.ended = self.begun;
    }

    /// The last round that has completed.
    pub(super) const fn ended(&self) -> Round {
        self.ended
    }
}
