//! Limits how fast a learner fetches from another one, so that writes stay fast.

use std::time::Duration;

use crate::paxos::learner::LearnerSettings;
use crate::types::Instant;

/// After each page of a long lag, the learner pauses for this many times as long as the page took.
/// So both learners have most of their time for new writes.
const PAUSE_FACTOR: u32 = 15;

/// Maximum total length of all pauses while catching up.
const PAUSED_MAX: Duration = Duration::from_secs(60);

/// The bytes and times since the learner fell behind.
#[derive(Debug)]
pub(super) struct Pace {
    /// Bytes fetched from other learners.
    fetched_bytes: usize,
    /// When the last page was requested.
    asked_at: Instant,
    /// When the page before it arrived.
    page_at: Instant,
    /// Bytes of new values from the leader since then.
    live_bytes: usize,
    /// Number and size of all new values from the leader.
    kept_slots: u64,
    kept_bytes: usize,
    /// Total length of all pauses so far.
    paused: Duration,
}

impl Pace {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            fetched_bytes: 0,
            asked_at: now,
            page_at: now,
            live_bytes: 0,
            kept_slots: 0,
            kept_bytes: 0,
            paused: Duration::ZERO,
        }
    }

    pub(super) const fn asked_at(&self) -> Instant {
        self.asked_at
    }

    pub(super) const fn on_request(&mut self, now: Instant) {
        self.asked_at = now;
    }

    pub(super) const fn on_live(&mut self, bytes: usize) {
        self.live_bytes = self.live_bytes.saturating_add(bytes);
        self.kept_bytes = self.kept_bytes.saturating_add(bytes);
        self.kept_slots += 1;
    }

    /// How long to wait before the next page.
    ///
    /// There is no pause if little is missing, if nobody writes, or if the pauses together have
    /// reached [`PAUSED_MAX`]. In a pause, clients may write at most half as much as this page
    /// contained, so the learner gets closer with each page. It must also catch up before the
    /// acceptors' journals are full.
    pub(super) fn pause_after(
        &mut self,
        page: EntriesPage,
        now: Instant,
        settings: &LearnerSettings,
    ) -> Duration {
        let EntriesPage { bytes, part, left, held_slots } = page;
        let live_bytes = std::mem::take(&mut self.live_bytes);
        let live_for = now.since(std::mem::replace(&mut self.page_at, now));
        self.fetched_bytes = self.fetched_bytes.saturating_add(bytes);
        if self.fetched_bytes <= settings.prompt_bytes || live_bytes == 0 {
            return Duration::ZERO;
        }
        let took = now.since(self.asked_at);
        let until_half = scaled(live_for, bytes, live_bytes.saturating_mul(2));
        // The slots that the acceptors already kept when the lag began need room too.
        let held_bytes = u64::try_from(self.kept_bytes)
            .unwrap_or(u64::MAX)
            .saturating_mul(held_slots.max(self.kept_slots))
            / self.kept_slots.max(1);
        let held_bytes = usize::try_from(held_bytes).unwrap_or(usize::MAX);
        let free_bytes = settings.kept_bytes_max.saturating_sub(held_bytes);
        let until_full = scaled(scaled(live_for, free_bytes, live_bytes), part, left.max(1));
        let pause = (took * PAUSE_FACTOR)
            .min(settings.resend)
            .min(until_half.min(until_full).saturating_sub(took))
            .min(PAUSED_MAX.saturating_sub(self.paused));
        self.paused += pause;
        pause
    }
}

/// A page of entries from another learner.
#[derive(Debug, Clone, Copy)]
pub(super) struct EntriesPage {
    pub(super) bytes: usize,
    /// How much of the missing part this page contained, and how much is left. Both count values if
    /// known, otherwise slots.
    pub(super) part: u64,
    pub(super) left: u64,
    /// How many slots the acceptors keep for this learner, as far as it knows.
    pub(super) held_slots: u64,
}

/// `span * by / of`. `of` must not be zero.
fn scaled<N: TryInto<u128>>(span: Duration, by: N, of: N) -> Duration {
    let wide = |number: N| number.try_into().unwrap_or(u128::MAX);
    let nanos = span.as_nanos().saturating_mul(wide(by)) / wide(of);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}
