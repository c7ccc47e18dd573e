//! A learner's check that its log continues a chain, before it sends an increment.
//!
//! Equal slot numbers prove nothing. If all machines are rolled back to snapshots of their disks,
//! they are still the same cluster, but choose other commands for the same slots. So the learner
//! compares the chain's *anchor*, which is its last slot with commands, and its state hash.

use std::io;
use std::ops::RangeInclusive;

use super::head::{Anchor, Head, Tip};
use crate::paxos::log_file::StoredEntry;
use crate::paxos::state_machine::Term;
use crate::types::Slot;
use crate::types::planted::{Bug, planted};

/// Read access to a learner's log on disk.
#[expect(clippy::missing_errors_doc, reason = "files can be damaged, or deleted meanwhile")]
pub trait StoredLog {
    /// Returns the last deleted slot.
    fn deleted(&self) -> Slot;
    /// Returns the state hash after the last deleted slot. This may take a long time.
    fn hash_at_cut(&self) -> io::Result<u128>;
    /// Passes the entries of these slots to `visit`, in order. The slots must not be deleted.
    fn scan(&self, slots: RangeInclusive<Slot>, visit: impl FnMut(&StoredEntry)) -> io::Result<()>;
}

impl Head {
    /// Adds the anchor to the head: the last slot with commands, by which any learner can recognise
    /// this history.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn anchored(mut self, log: &impl StoredLog) -> io::Result<Self> {
        self.tip.anchor = find_last_slot_with_commands(log, self.tip.slot)?;
        Ok(self)
    }

    /// Returns whether `log` continues the chain that ends at `tip`: it had the state of `tip`, and
    /// still has all slots from there to this head. This head must be [anchored](Self::anchored).
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn follows(&self, tip: Tip, log: &impl StoredLog) -> io::Result<bool> {
        let own = self.tip;
        if own.cluster != tip.cluster || !(log.deleted()..=own.slot).contains(&tip.slot) {
            return Ok(false);
        }
        // If no slot after the tip has commands, the learner's current hash is also its hash at the
        // tip.
        let is_idle = own.anchor.is_none_or(|(slot, _)| slot <= tip.slot);
        let anchor =
            if is_idle { own.anchor } else { find_last_slot_with_commands(log, tip.slot)? };
        Ok(match (anchor, tip.anchor) {
            _ if planted(Bug::JoinOtherHistory) => true,
            // Two histories can end in the same command of a leader, such as a new format version.
            // So compare the hashes too, where possible.
            (Some(anchor), Some(theirs)) => anchor == theirs && (!is_idle || own.hash == tip.hash),
            // The chain has commands in a slot in which this log has none.
            (None, Some((slot, _))) if slot > log.deleted() => false,
            _ if is_idle => own.hash == tip.hash,
            // No slot between the last deleted slot and the tip has commands, so the hash at the
            // tip equals the hash after the last deleted slot.
            (None, _) => log.hash_at_cut()? == tip.hash,
            // The chain has no anchor to compare with ours, because the learner that served it had
            // deleted its last slot with commands. Only a learner that has deleted that slot too
            // can verify the tip.
            (Some(_), None) => false,
        })
    }
}

/// Returns the last slot with commands up to and including `last`. `None` if the log has no such
/// slot. Scans backwards, in ranges of growing length.
fn find_last_slot_with_commands(
    log: &impl StoredLog,
    mut last: Slot,
) -> io::Result<Option<Anchor>> {
    let mut found = None;
    let mut count = 1_u64;
    while found.is_none() && last > log.deleted() {
        let before = Slot::new(last.get().saturating_sub(count)).max(log.deleted());
        log.scan(before.next()..=last, |entry| {
            // Ignore the command that begins a leader's term. Like a no-op, it can be identical in
            // two histories.
            if entry
                .batch
                .commands()
                .any(|decoded| !decoded.is_ok_and(|command| Term::is_begun_by(&command)))
            {
                found = Some((entry.slot, entry.batch.digest()));
            }
        })?;
        last = before;
        count = count.saturating_mul(16);
    }
    Ok(found)
}
