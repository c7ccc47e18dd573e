//! Limits how fast a learner fetches from another learner (ADR 0018).
//!
//! Both learners may share CPUs and disks with nodes that callers are waiting for, so catching up
//! at full speed would cost the callers much of their throughput. But the acceptors must keep all
//! new writes until the learner has caught up, so it cannot be arbitrarily slow either.

use std::time::Duration;

use crate::paxos::learner::LearnerSettings;
use crate::types::Instant;

/// A learner that is far behind pauses after each page of slots that it fetches from another
/// learner. The pause is up to this many times as long as the fetch took, which leaves both
/// learners most of their time for new writes.
const PAUSE_PER_PAGE_TIME_FACTOR: u32 = 15;

/// Maximum total length of all pauses while catching up.
const TOTAL_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Decides how long a lagging learner pauses between the pages of slots that it fetches. For that,
/// it measures the fetched pages and the concurrent writes since the learner fell behind.
#[derive(Debug)]
pub(super) struct FetchThrottle {
    /// Bytes fetched from other learners.
    fetched_bytes: usize,
    /// When the last page of slots was requested.
    page_requested_at: Instant,
    /// When the previous page of slots arrived.
    previous_page_at: Instant,
    /// Bytes of new values from the leader since `previous_page_at`.
    recent_write_bytes: usize,
    /// The number of new values from the leader since the learner fell behind. The acceptors keep
    /// them until it has caught up.
    new_value_count_during_lag: u64,
    /// The total size of the values counted in `new_value_count_during_lag`.
    new_bytes_during_lag: usize,
    /// Total length of all pauses so far.
    total_pause_time: Duration,
}

impl FetchThrottle {
    pub(super) const fn new(now: Instant) -> Self {
        Self {
            fetched_bytes: 0,
            page_requested_at: now,
            previous_page_at: now,
            recent_write_bytes: 0,
            new_value_count_during_lag: 0,
            new_bytes_during_lag: 0,
            total_pause_time: Duration::ZERO,
        }
    }

    pub(super) const fn page_requested_at(&self) -> Instant {
        self.page_requested_at
    }

    /// Records that a page of missing slots is requested `now`.
    pub(super) const fn on_request(&mut self, now: Instant) {
        self.page_requested_at = now;
    }

    /// Records that the leader has sent a new value of this many `bytes`.
    pub(super) const fn on_new_value(&mut self, bytes: usize) {
        self.recent_write_bytes = self.recent_write_bytes.saturating_add(bytes);
        self.new_bytes_during_lag = self.new_bytes_during_lag.saturating_add(bytes);
        self.new_value_count_during_lag += 1;
    }

    /// Returns how long to wait after `page` before requesting the next one.
    ///
    /// There is no pause if little was missing, if no client is writing, or if the pauses add up to
    /// [`TOTAL_PAUSE_MAX`]. During a page and its pause, clients may write at most half as much as
    /// the page contained, so the learner gets closer with each page. The learner must also catch
    /// up before the acceptors' journals are full.
    pub(super) fn pause_after(
        &mut self,
        page: PageMeasurement,
        now: Instant,
        settings: &LearnerSettings,
    ) -> Duration {
        let PageMeasurement { bytes, lag_covered, lag_remaining, slots_held_by_acceptors } = page;
        let recent_write_bytes = std::mem::take(&mut self.recent_write_bytes);
        let recent_span = now.since(std::mem::replace(&mut self.previous_page_at, now));
        self.fetched_bytes = self.fetched_bytes.saturating_add(bytes);
        if self.fetched_bytes <= settings.prompt_bytes || recent_write_bytes == 0 {
            return Duration::ZERO;
        }
        let took = now.since(self.page_requested_at);
        // The time in which clients, at their current rate, write half the size of this page.
        let until_half = scaled(recent_span, bytes, recent_write_bytes.saturating_mul(2));
        // The slots that the acceptors already held when the lag began take space too. Assume that
        // they have the same average size as the new ones.
        let held_bytes = u64::try_from(self.new_bytes_during_lag)
            .unwrap_or(u64::MAX)
            .saturating_mul(slots_held_by_acceptors.max(self.new_value_count_during_lag))
            / self.new_value_count_during_lag.max(1);
        let held_bytes = usize::try_from(held_bytes).unwrap_or(usize::MAX);
        let free_bytes = settings.kept_bytes_max.saturating_sub(held_bytes);
        // Estimate when new writes will have filled the acceptors' journals. The learner must catch
        // up before then. So a page that covers a tenth of the remaining lag, for example, may take
        // a tenth of that time.
        let until_full = scaled(
            scaled(recent_span, free_bytes, recent_write_bytes),
            lag_covered,
            lag_remaining.max(1),
        );
        let pause = (took * PAUSE_PER_PAGE_TIME_FACTOR)
            .min(settings.resend)
            .min(until_half.min(until_full).saturating_sub(took))
            .min(TOTAL_PAUSE_MAX.saturating_sub(self.total_pause_time));
        self.total_pause_time += pause;
        pause
    }
}

/// The measurements of a page of entries from another learner.
#[derive(Debug, Clone, Copy)]
pub(super) struct PageMeasurement {
    /// The size of the page, in bytes.
    pub(super) bytes: usize,
    /// How far this page has advanced the lagging learner. The unit is values of the replicated
    /// list if their number is known, and otherwise slots.
    pub(super) lag_covered: u64,
    /// How much of the lag remains, in the same unit as `lag_covered`.
    pub(super) lag_remaining: u64,
    /// How many slots the acceptors are known to hold in their journals. They cannot trim these
    /// slots until this learner has caught up.
    pub(super) slots_held_by_acceptors: u64,
}

/// Returns `span * numerator / denominator`, saturating. `denominator` must not be zero.
fn scaled<N: TryInto<u128>>(span: Duration, numerator: N, denominator: N) -> Duration {
    let widen = |number: N| number.try_into().unwrap_or(u128::MAX);
    let nanos = span.as_nanos().saturating_mul(widen(numerator)) / widen(denominator);
    Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
}
