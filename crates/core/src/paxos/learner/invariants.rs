//! What holds in a learner after each round of inputs, whatever other nodes have sent.

use super::Learner;

impl Learner {
    /// Checks what is too expensive for each [`Learner::flush`]. The simulator calls this after it.
    ///
    /// # Panics
    /// If an invariant does not hold.
    #[doc(hidden)]
    pub fn check_invariants(&self) {
        let delivered = self.delivered_slot();
        self.votes.check_invariants(delivered);
        self.reads.check_invariants(delivered);
        let arriving = self.arriving.as_ref();
        assert!(
            arriving.is_none_or(|it| it.is_after(delivered)),
            "a learner takes no old snapshot"
        );
    }

    pub(super) fn assert_invariants(&self) {
        let (delivered, restored) = (self.delivered_slot(), self.joining.restored());
        assert!(self.membership.is_none() || self.log.is_some(), "a learner in an epoch has a log");
        assert!(self.membership.is_none() || restored.is_none(), "an epoch ends a restore");
        assert!(self.durable <= delivered, "only delivered slots are on disk");
        assert!(self.reports.slot() <= self.durable, "only durable slots are reported");
        assert!(self.deleted.0 <= delivered, "only delivered slots are deleted");
    }
}
