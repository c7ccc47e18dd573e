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

/// While another learner downloads a snapshot, the log after it is kept (a hold). The hold expires
/// after this many resend intervals without progress.
const HOLD_EXPIRY_RESEND_INTERVALS: u32 = 60;

/// The assumed speed at which a receiver installs a snapshot. It sends no requests while it
/// installs, so the log is kept for that much longer.
const INSTALL_BYTES_PER_SECOND: u64 = 16 << 20;

/// The longest time for which the log is kept while a receiver installs a snapshot, in seconds. The
/// cap applies whatever offset the receiver claims to have reached.
const INSTALL_SECONDS_MAX: u64 = 6 * 3600;

/// For each learner that has requested a snapshot, a *hold* that keeps the log from being deleted.
/// Expired holds stay in the map, so that only further progress renews them.
#[derive(Debug, Default)]
pub(super) struct LogHolds(BTreeMap<LearnerId, LogHold>);

/// Keeps the log from being deleted while one other learner downloads it.
#[derive(Debug)]
struct LogHold {
    /// The furthest point that the learner has requested.
    furthest_progress: TransferProgress,
    /// When the log may be deleted again, unless the download makes progress before then.
    expires_at: Instant,
}

/// How far another learner has come in downloading a snapshot and the slots after it. Later
/// progress compares as greater.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TransferProgress {
    /// The learner needs the log after this slot.
    slot: Slot,
    /// What the learner has requested: a part of the snapshot, or the slots after it.
    requested: RequestedData,
}

/// What a downloading learner has requested. The variants are ordered as in a download: first the
/// parts of the snapshot, then the slots after it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum RequestedData {
    /// The learner has requested the part of the snapshot that begins at this byte offset.
    Part(u64),
    /// The learner has requested the slots after the snapshot.
    Slots,
}

impl LogHolds {
    /// Keeps the log for `learner` longer, by the duration `by`. Does nothing if its hold has
    /// already expired.
    pub(super) fn extend_hold(&mut self, now: Instant, learner: LearnerId, by: Duration) {
        if let Some(hold) = self.0.get_mut(&learner).filter(|hold| now < hold.expires_at) {
            hold.expires_at = hold.expires_at + by;
        }
    }

    /// Returns the slot after which the log must not be deleted, because other learners are
    /// downloading it. Returns `None` if no download is active.
    pub(super) fn held_slot(&self, now: Instant) -> Option<Slot> {
        let active = self.0.values().filter(|hold| now < hold.expires_at);
        active
            .map(|hold| hold.furthest_progress.slot)
            .min()
            .filter(|_| !planted(Bug::DeleteFetched))
    }

    /// Keeps the log after the snapshot from being deleted, because `part` of that snapshot is
    /// being sent to `learner`.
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

    /// Keeps the slots from `from_slot` on for `learner`, which is requesting them, and releases
    /// the earlier ones. This applies only to a learner that has just downloaded a snapshot.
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

    /// Creates the hold that keeps the log for `learner`. An existing hold is renewed only if
    /// `progress` is further than before.
    fn renew_on_progress(
        &mut self,
        now: Instant,
        resend: Duration,
        learner: LearnerId,
        progress: TransferProgress,
    ) {
        // Decide whether the request is progress, which keeps the log from deletion for longer. If
        // a learner was already fetching slots and now needs a snapshot again, it has lost its
        // directory. That is a new transfer, and counts as progress too.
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
