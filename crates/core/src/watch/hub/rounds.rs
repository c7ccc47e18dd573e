//! The quorum rounds with which a hub confirms that its learner is up to date, one at a time.

/// The number of a round. The first one has number 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct Round(u64);

impl Round {
    pub(super) const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

/// How far the rounds are.
#[derive(Debug, Default)]
pub(super) struct Rounds {
    wanted: Round,
    begun: Round,
    ended: Round,
}

impl Rounds {
    /// Asks for a round that begins after this moment. The one under way may have missed a write.
    pub(super) const fn request(&mut self) -> Round {
        self.wanted = self.begun.next();
        self.wanted
    }

    /// Begins a round if one is wanted and none is under way. Returns whether it did.
    pub(super) fn begin(&mut self) -> bool {
        let begins = self.wanted > self.begun && self.begun == self.ended;
        if begins {
            self.begun = self.wanted;
        }
        begins
    }

    /// The round under way has ended.
    pub(super) const fn end(&mut self) {
        self.ended = self.begun;
    }

    /// The last round that has ended.
    pub(super) const fn ended(&self) -> Round {
        self.ended
    }
}
