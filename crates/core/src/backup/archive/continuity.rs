//! Checks that a learner's log continues the archived slots, before the learner sends the archiver
//! further slots.
//!
//! Equal slot numbers prove nothing. If all machines are rolled back to snapshots of their disks,
//! they are still the same cluster, but choose other commands for the same slots. So the learner
//! compares two things with the archive: the *anchor*, which is the last slot with commands and its
//! digest, and the state hash.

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
    /// Returns the last slot that was deleted from the start of the log.
    fn deleted(&self) -> Slot;
    /// Returns the state hash after the last deleted slot. This may take a long time.
    fn hash_at_cut(&self) -> io::Result<u128>;
    /// Passes the entries of these slots to `visit`, in order. The slots must not be deleted.
    fn scan(&self, slots: RangeInclusive<Slot>, visit: impl FnMut(&StoredEntry)) -> io::Result<()>;
}

impl Head {
    /// Sets `tip.anchor` to the last slot in `log` that has commands, and its digest. Any learner
    /// can compare these with its own log, to check that it has the same history.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn anchored(mut self, log: &impl StoredLog) -> io::Result<Self> {
        self.tip.anchor = find_last_slot_with_commands(log, self.tip.slot)?;
        Ok(self)
    }

    /// Returns whether the learner's `log` continues the archived slots, which end at `tip`. That
    /// requires that the log once had the state of `tip`, and still has all later slots up to
    /// `self`. Call [`anchored`](Self::anchored) on `self` first.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn follows(&self, tip: Tip, log: &impl StoredLog) -> io::Result<bool> {
        let own = self.tip;
        if own.cluster != tip.cluster || !(log.deleted()..=own.slot).contains(&tip.slot) {
            return Ok(false);
        }
        // If this log has no commands after the archived position `tip`, its hash has not changed
        // since that position.
        let is_idle = own.anchor.is_none_or(|(slot, _)| slot <= tip.slot);
        let anchor =
            if is_idle { own.anchor } else { find_last_slot_with_commands(log, tip.slot)? };
        Ok(match (anchor, tip.anchor) {
            _ if planted(Bug::JoinOtherHistory) => true,
            // Compare the last slots with commands. Two diverged logs can still end in the same
            // command if the leader generated it, such as a raise of the format version. So compare
            // the state hashes too, where possible.
            (Some(anchor), Some(theirs)) => anchor == theirs && (!is_idle || own.hash == tip.hash),
            // The archive has commands in a slot in which this log has none, so the two have
            // diverged.
            (None, Some((slot, _))) if slot > log.deleted() => false,
            _ if is_idle => own.hash == tip.hash,
            // This log has no commands between its last deleted slot and `tip`. So its hash at
            // `tip` equals the hash after the last deleted slot.
            (None, _) => log.hash_at_cut()? == tip.hash,
            // This log has a slot with commands, but the archive has none to compare it with: the
            // learner that supplied the archive had already deleted that slot. So report a
            // mismatch. A learner that has deleted the slot too can verify `tip` by its hash.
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
