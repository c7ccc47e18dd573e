//! The rules for a learner that has a restored backup, but not yet the epoch that began with it.

use super::Learner;
use crate::types::{Bug, Epoch, planted};

impl Learner {
    /// Whether this learner must not pass on its restored backup yet. With a copy, the others could
    /// change the members. After a crash, it could not tell that their cluster began with it.
    pub(super) fn withholds_backup(&self) -> bool {
        self.mending.condition.awaits_epoch && !planted(Bug::ShareBackupEarly)
    }

    /// Whether the cluster of the epoch `found` may have begun with something else.
    ///
    /// Only the first epoch names its backup. A learner that has lost its segments to damage is
    /// back at the checkpoint of its restore, and may have the only copy. So it joins a later
    /// epoch, and the comparison of the hashes decides.
    pub(super) fn is_restored_unlike(&self, found: &Epoch) -> bool {
        let Some(restored) = &self.restored else { return false };
        if found.number() > 1 && !self.has_caught_up() && !planted(Bug::DisownRestored) {
            return found.limits != restored.limits || found.seal() <= restored.seal();
        }
        *restored != found.without_members()
    }
}
