//! A learner's check that its log continues a chain.
//!
//! The number of a slot proves nothing. If all machines return to snapshots of their disks, they
//! stay the same cluster, and choose other commands for the same slots.

use std::io;
use std::ops::RangeInclusive;

use super::head::{Anchor, Head, Tip};
use crate::paxos::log_file::StoredEntry;
use crate::paxos::state_machine::Term;
use crate::types::{Bug, Slot, planted};

/// A learner's log on disk.
#[expect(clippy::missing_errors_doc, reason = "files can be damaged, or deleted meanwhile")]
pub trait StoredLog {
    /// The last slot that is deleted.
    fn deleted(&self) -> Slot;
    /// The state hash after that slot. This may take long.
    fn hash_at_cut(&self) -> io::Result<u128>;
    /// Visits these slots in order. None of them is deleted.
    fn scan(&self, slots: RangeInclusive<Slot>, visit: impl FnMut(&StoredEntry)) -> io::Result<()>;
}

impl Head {
    /// Adds the last slot with commands, by which any learner recognises this history.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn anchored(mut self, log: &impl StoredLog) -> io::Result<Self> {
        self.tip.anchor = anchor(log, self.tip.slot)?;
        Ok(self)
    }

    /// Whether `log` has the slots from `tip` to this anchored head, and had the state of `tip`.
    ///
    /// # Errors
    /// When the log cannot be read.
    pub fn follows(&self, tip: Tip, log: &impl StoredLog) -> io::Result<bool> {
        let own = self.tip;
        if own.cluster != tip.cluster || !(log.deleted()..=own.slot).contains(&tip.slot) {
            return Ok(false);
        }
        // Slots without commands leave the hash as it is.
        let is_idle = own.anchor.is_none_or(|(slot, _)| slot <= tip.slot);
        let anchor = if is_idle { own.anchor } else { anchor(log, tip.slot)? };
        Ok(match (anchor, tip.anchor) {
            _ if planted(Bug::JoinOtherHistory) => true,
            // Two histories can end in the same command of a leader, such as a new format.
            (Some(anchor), Some(theirs)) => anchor == theirs && (!is_idle || own.hash == tip.hash),
            (None, Some((slot, _))) if slot > log.deleted() => false,
            _ if is_idle => own.hash == tip.hash,
            (None, _) => log.hash_at_cut()? == tip.hash,
            // Only a learner that has deleted as much can tell.
            (Some(_), None) => false,
        })
    }
}

/// The last slot with commands through `last`, unless it is deleted.
fn anchor(log: &impl StoredLog, mut last: Slot) -> io::Result<Option<Anchor>> {
    let (mut found, mut count) = (None, 1_u64);
    while found.is_none() && last > log.deleted() {
        let before = Slot::new(last.get().saturating_sub(count)).max(log.deleted());
        log.scan(before.next()..=last, |entry| {
            // Like a no-op, the start of a term can be the same in two histories.
            if entry.batch.commands().any(|it| !it.is_ok_and(|it| Term::is_begun_by(&it))) {
                found = Some((entry.slot, entry.batch.digest()));
            }
        })?;
        (last, count) = (before, count.saturating_mul(16));
    }
    Ok(found)
}
