//! Keeps a snapshot and the slots after it from being deleted while other learners fetch them.
//!
//! Without such a *hold*, a busy learner could delete the start of its log again and again before a
//! transfer ends, and the receiver would never finish. Only progress renews a hold, so a receiver
//! that keeps failing cannot fill the sender's disk.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::paxos::message::SnapshotPart;
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, LearnerId, Slot};

/// The log is kept for a downloading learner until it has made no progress for this many resend
/// intervals.
const HOLD_EXPIRY_RESEND_INTERVALS: u32 = 60;

/// The assumed speed at which a receiver installs a snapshot. It sends no requests while it
/// installs, so the log is kept for that much longer.
const INSTALL_BYTES_PER_SECOND: u64 = 16 << 20;

/// The most time that is allowed for installing a snapshot, whatever offset the receiver claims to
/// have reached.
const INSTALL_SECONDS_MAX: u64 = 6 * 3600;

/// For each learner that has requested a snapshot, a *hold* that keeps the log from being deleted.
/// Expired holds stay in the map, so that only further progress renews them.
#[derive(Debug, Default)]
pub(super) struct LogHolds(BTreeMap<LearnerId, LogHold>);

#[derive(Debug)]
struct LogHold {
    /// The furthest point that the learner has requested.
    furthest_progress: TransferProgress,
    expires_at: Instant,
}

/// How far a learner has come in a transfer. A greater value is further.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TransferProgress {
    /// The learner needs the log after this slot.
    slot: Slot,
    requested: RequestedData,
}

/// What a learner has requested. The variants are in the order of a transfer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RequestedData {
    /// The learner has requested the part of the snapshot that begins at this byte offset.
    Part(u64),
    /// The learner has requested the slots after the snapshot.
    Slots,
}

impl LogHolds {
    /// Extends the hold of `learner`, unless it has expired.
    pub(super) fn extend_hold(&mut self, now: Instant, learner: LearnerId, by: Duration) {
        if let Some(hold) = self.0.get_mut(&learner).filter(|hold| now < hold.expires_at) {
            hold.expires_at = hold.expires_at + by;
        }
    }

    /// Returns a slot such that the log after it must not be deleted, or `None` if no hold is
    /// active.
    pub(super) fn held_slot(&self, now: Instant) -> Option<Slot> {
        let active = self.0.values().filter(|hold| now < hold.expires_at);
        active
            .map(|hold| hold.furthest_progress.slot)
            .min()
            .filter(|_| !planted(Bug::DeleteFetched))
    }

    /// Creates or renews a hold, because `part` of a snapshot is being sent to `learner`.
    pub(super) fn hold_log_for_part(
        &mut self,
        now: Instant,
        resend: Duration,
        learner: LearnerId,
        part: SnapshotPart,
    ) {
        let progress =
            TransferProgress { slot: part.slot, requested: RequestedData::Part(part.offset) };
        self.renew_on_progress(now, resend, learner, progress);
    }

    /// Moves the hold of `learner` forward, because it requests the slots from `from_slot` on. A
    /// learner that has not just fetched a snapshot gets no hold.
    pub(super) fn hold_log_for_slots(
        &mut self,
        now: Instant,
        resend: Duration,
        learner: LearnerId,
        from_slot: Slot,
    ) {
        if self.0.get(&learner).is_some_and(|hold| now < hold.expires_at) {
            let progress =
                TransferProgress { slot: from_slot.previous(), requested: RequestedData::Slots };
            self.renew_on_progress(now, resend, learner, progress);
        }
    }

    /// Replaces the hold of `learner`, if it has none or has made progress.
    fn renew_on_progress(
        &mut self,
        now: Instant,
        resend: Duration,
        learner: LearnerId,
        progress: TransferProgress,
    ) {
        // A learner that was fetching slots and needs a snapshot again has lost its directory. That
        // is a new transfer, which gets a new hold.
        let is_further = |LogHold { furthest_progress, .. }: &LogHold| {
            progress > *furthest_progress
                || progress.requested != RequestedData::Slots
                    && furthest_progress.requested == RequestedData::Slots
        };
        if self.0.get(&learner).is_none_or(is_further) {
            let received =
                if let RequestedData::Part(offset) = progress.requested { offset } else { 0 };
            let install =
                Duration::from_secs((received / INSTALL_BYTES_PER_SECOND).min(INSTALL_SECONDS_MAX));
            let expires_at = now + resend * HOLD_EXPIRY_RESEND_INTERVALS + install;
            self.0.insert(learner, LogHold { furthest_progress: progress, expires_at });
        }
    }
}
