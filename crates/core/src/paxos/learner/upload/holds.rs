//! Keeps a snapshot and the slots after it for the learners that are taking them.
//!
//! Under load, the log could otherwise get a later start each time before a transfer ends. Only
//! progress renews a hold, so a learner that fails again and again cannot fill the disk.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::paxos::message::SnapshotPart;
use crate::types::{Bug, Instant, LearnerId, Slot, planted};

/// A hold lasts for so many times the wait before a question is repeated.
const RESENDS: u32 = 60;

/// It also lasts while the other learner installs what it has got, if it manages so many bytes
/// in a second. It asks for nothing meanwhile.
const INSTALL_BYTES_PER_SECOND: u64 = 16 << 20;

/// The most time for that, whatever offset a learner names.
const INSTALL_SECONDS_MAX: u64 = 6 * 3600;

/// For each learner that has taken a snapshot: the furthest place that it has asked for, and when
/// the hold expires.
#[derive(Debug, Default)]
pub(super) struct Holds(BTreeMap<LearnerId, (Place, Instant)>);

/// The slot after which a learner needs the log, and what it asks for.
type Place = (Slot, Asked);

/// In the order of progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Asked {
    /// The snapshot at that slot, from this offset on.
    Part(u64),
    Slots,
}

impl Holds {
    /// Lets the hold of `learner` last longer, unless it has expired.
    pub(super) fn prolong(&mut self, now: Instant, learner: LearnerId, by: Duration) {
        if let Some((_, until)) = self.0.get_mut(&learner).filter(|(_, until)| now < *until) {
            *until = *until + by;
        }
    }

    /// The slot after which the host must keep the log for other learners, if they need any.
    pub(super) fn held_slot(&self, now: Instant) -> Option<Slot> {
        let holds = self.0.values().filter(|(_, until)| now < *until);
        holds.map(|((slot, _), _)| *slot).min().filter(|_| !planted(Bug::DeleteFetched))
    }

    /// A part of a snapshot is sent to `learner`.
    pub(super) fn hold_part(
        &mut self,
        now: Instant,
        resend: Duration,
        learner: LearnerId,
        part: SnapshotPart,
    ) {
        self.renew(now, resend, learner, (part.slot, Asked::Part(part.offset)));
    }

    /// `learner` asks for the slots from `from_slot` on, which are not deleted.
    pub(super) fn hold_slots(
        &mut self,
        now: Instant,
        resend: Duration,
        learner: LearnerId,
        from_slot: Slot,
    ) {
        if self.0.get(&learner).is_some_and(|(_, until)| now < *until) {
            self.renew(now, resend, learner, (from_slot.previous(), Asked::Slots));
        }
    }

    fn renew(&mut self, now: Instant, resend: Duration, learner: LearnerId, place: Place) {
        // A learner that needs a snapshot again has lost its directory.
        let is_progress = |(reached, _): &(Place, _)| {
            place > *reached || place.1 != Asked::Slots && reached.1 == Asked::Slots
        };
        if self.0.get(&learner).is_none_or(is_progress) {
            let received = if let Asked::Part(offset) = place.1 { offset } else { 0 };
            let install =
                Duration::from_secs((received / INSTALL_BYTES_PER_SECOND).min(INSTALL_SECONDS_MAX));
            let until = now + resend * RESENDS + install;
            self.0.insert(learner, (place, until));
        }
    }
}
