//! Tells whether the next slot is still on its way to the learner, or is lost.
//!
//! No fixed wait can tell these cases apart, because a value may need a millisecond or several
//! seconds to cross a link. The leader's heartbeats can. The leader sends each value to each
//! learner no later than when the slot is chosen, and its heartbeats to a learner queue behind
//! those values. So nothing is lost until a heartbeat says that the slot is chosen, or the leader
//! falls silent.

use std::time::Duration;

use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, Instant, Slot};

/// A value of at least this size is worth waiting for. Fetching a smaller one costs little, and can
/// spare a read the wait for a slow leader.
const LARGE_VALUE_BYTES_MIN: usize = 1 << 10;

/// The leader counts as silent after at least this many resend intervals without a message, which
/// is one election timeout.
const SILENCE_RESEND_INTERVALS_MIN: u32 = 2;

/// A value holds up the heartbeats while it crosses the link, so the leader may be silent for this
/// long for each byte of a value. That allows for a link of 250 kbit/s.
const SILENCE_PER_BYTE: Duration = Duration::from_micros(32);

/// The size of the values extends the leader's silence to at most this. A value that takes longer
/// is sent in pieces, whose arrival shows that the link works.
const SILENCE_FOR_VALUE_MAX: Duration = Duration::from_secs(2);

/// Each value lowers the remembered size of the recent values by this fraction. So a few small
/// values between large ones do not make the learner expect small ones.
const RECENT_VALUE_DECAY_DIVISOR: usize = 8;

/// What the learner has last received from the leader.
#[derive(Debug, Default)]
pub(super) struct InTransit {
    /// The ballot and the first unchosen slot in the leader's last heartbeat.
    last_heartbeat: Option<(Ballot, Slot)>,
    /// When a heartbeat, a value or a part of a long message last arrived.
    heard_at: Instant,
    /// The size of the largest recent value. It stands in for the unknown size of the next value.
    recent_value_bytes: usize,
}

/// What the learner knows about the next slot to deliver.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NextSlot {
    pub(crate) slot: Slot,
    /// The highest ballot that the learner has seen.
    pub(crate) leader_ballot: Option<Ballot>,
    /// Whether the value or a vote has arrived for the slot at `leader_ballot`.
    pub(crate) is_proposed: bool,
    /// How long the last quorum round of a read took. A slot that only this round has revealed may
    /// need as long again until the leader has counted its votes and sent it.
    pub(crate) last_round_time: Duration,
}

impl InTransit {
    /// Records a heartbeat of the current leader. Returns whether it is the first to say that
    /// `next_slot` is chosen.
    pub(super) fn on_heartbeat(
        &mut self,
        now: Instant,
        ballot: Ballot,
        first_unchosen: Slot,
        next_slot: Slot,
    ) -> bool {
        self.heard_at = now;
        let before = self.last_heartbeat.replace((ballot, first_unchosen));
        next_slot < first_unchosen
            && before.is_some_and(|(earlier, unchosen)| earlier == ballot && unchosen <= next_slot)
    }

    /// Records that the leader has sent a value of this many `bytes`.
    pub(super) fn on_value(&mut self, now: Instant, bytes: usize) {
        let decay = self.recent_value_bytes / RECENT_VALUE_DECAY_DIVISOR;
        self.recent_value_bytes = bytes.max(self.recent_value_bytes - decay);
        self.heard_at = now;
    }

    /// Records that a long message has been arriving since `began_at`. If the leader was not silent
    /// at that time, the message may be a value that holds up the heartbeats.
    pub(super) fn on_long_message_arriving(
        &mut self,
        now: Instant,
        began_at: Instant,
        resend: Duration,
    ) {
        if !self.is_leader_silent(began_at, resend) {
            self.recent_value_bytes = self.recent_value_bytes.max(LARGE_VALUE_BYTES_MIN);
            self.heard_at = now;
        }
    }

    /// Returns whether the learner should wait for the `next` slot instead of fetching it.
    /// `overdue_for` is the time since the slot could first have been fetched.
    pub(super) fn is_expected(
        &self,
        now: Instant,
        next: NextSlot,
        overdue_for: Duration,
        resend: Duration,
    ) -> bool {
        let Some((ballot, first_unchosen)) = self.last_heartbeat else { return false };
        let is_worth_waiting = next.is_proposed
            || self.recent_value_bytes >= LARGE_VALUE_BYTES_MIN
            || overdue_for < next.last_round_time;
        is_worth_waiting
            && next.leader_ballot == Some(ballot)
            && (first_unchosen <= next.slot || planted(Bug::AwaitLostValue))
            && !self.is_leader_silent(now, resend)
            && !planted(Bug::FetchOwnValue)
    }

    fn is_leader_silent(&self, at: Instant, resend: Duration) -> bool {
        let bytes = u32::try_from(self.recent_value_bytes).unwrap_or(u32::MAX);
        let for_value = SILENCE_PER_BYTE.saturating_mul(bytes).min(SILENCE_FOR_VALUE_MAX);
        let silence_max = for_value.max(resend * SILENCE_RESEND_INTERVALS_MIN);
        at.since(self.heard_at) >= silence_max
    }
}
