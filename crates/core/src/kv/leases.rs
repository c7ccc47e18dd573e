//! Leases, which delete their keys unless they are renewed, and the agreed time by which they
//! expire.
//!
//! All learners must expire a lease at the same point of the log, so no learner reads a clock while
//! it applies a command. Instead, learners propose *ticks* that contain a reading of their clock.
//! The *log time* advances by the difference between two consecutive readings of the same clock.
//!
//! A lease must never expire earlier than its holder believes, or two holders could own one lock.
//! So every rule here errs towards a later expiry, and [`told_ttl`] errs towards telling the holder
//! a shorter time.

use std::ops::Bound;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};

use super::{Key, KeyRange, LeaseId};
use crate::types::planted::{Bug, planted};

/// The most that one tick advances the replicated lease clock, in microseconds. The cap keeps an
/// outage of the cluster from expiring every lease at once.
const TICK_ADVANCE_US_MAX: u64 = 1_000_000;

/// How much longer a lease lasts than the TTL that its holder was told, in microseconds. The margin
/// exists because some clients notice the expiry a second late.
const EXTRA_LEASE_LIFETIME_US: u64 = 1_300_000;

/// The rates of two clocks are assumed to differ by less than one part in this many. Each lease is
/// extended by that fraction.
const CLOCK_DRIFT_DIVISOR: u64 = 1_000;

/// A grant or renewal may take this long without affecting the TTL that is reported to the lease's
/// holder. After a longer delay, a shorter TTL is reported.
const RESPONSE_DELAY_ALLOWANCE: Duration = Duration::from_millis(300);

/// A learner's proposal to advance the replicated clock by which leases expire. Of all ticks with
/// the same `after`, only the first in the log is accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tick {
    /// The number of the last tick that the proposing learner had applied.
    pub after: u64,
    /// Identifies the clock that was read: a random number that the process draws at its start.
    pub clock: u64,
    /// The clock's reading when the tick was proposed, in microseconds. The clock must run at a
    /// steady rate.
    pub reading_us: u64,
}

/// The state of the countdown to a lease's expiry. Every `StartsAtTick` sorts before every
/// `EndsAtUs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Countdown {
    /// The lease's countdown has not started yet. It starts when the lease clock makes the tick
    /// with this number.
    StartsAtTick(u64),
    /// The lease expires at this time of the replicated lease clock, in microseconds.
    EndsAtUs(u64),
}

/// A lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lease {
    /// The time to live, in seconds.
    pub(super) ttl: u64,
    /// When the countdown to the lease's expiry starts or, once it has started, when it ends.
    pub(super) countdown: Countdown,
}

/// All leases with their keys, and the replicated clock by which they expire. Only *ticks*, which
/// learners propose through the log, advance that clock.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Leases {
    /// The current time of the replicated lease clock (the *log time*), in microseconds.
    pub(super) time_us: u64,
    /// The last tick of the lease clock that was accepted. Its number is `ticks`.
    pub(super) last_tick: Option<Tick>,
    /// How many ticks of the lease clock have been accepted.
    pub(super) ticks: u64,
    by_id: OrdMap<LeaseId, Lease>,
    /// The leases of `by_id` in the order in which they are due: first those that wait for their
    /// countdown to start, then the others by their expiry.
    by_countdown: OrdSet<(Countdown, LeaseId)>,
    /// The keys of each lease.
    attached_keys: OrdSet<(LeaseId, Key)>,
}

impl Leases {
    /// Returns an empty set of leases, with the lease clock in the given state.
    pub(super) fn with_time(time_us: u64, ticks: u64, last_tick: Option<Tick>) -> Self {
        Self { time_us, last_tick, ticks, ..Self::default() }
    }

    /// How many leases there are.
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn get(&self, lease: LeaseId) -> Option<&Lease> {
        self.by_id.get(&lease)
    }

    /// The leases after `last`, or all, in the order of their ids.
    pub(super) fn leases_after(
        &self,
        last: Option<LeaseId>,
    ) -> impl Iterator<Item = (LeaseId, &Lease)> {
        let first = last.map_or(Bound::Unbounded, Bound::Excluded);
        self.by_id.range((first, Bound::Unbounded)).map(|(id, lease)| (*id, lease))
    }

    /// All leases, in the order of their ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = (LeaseId, &Lease)> {
        self.by_id.iter().map(|(id, lease)| (*id, lease))
    }

    /// Creates a lease, or restarts its countdown.
    ///
    /// The countdown starts at the *second* tick of the lease clock from now. The next tick may
    /// have been proposed long ago, so its clock reading may be older than this request. But a
    /// learner proposes the second tick only after it has applied the first, and with it this
    /// request. So the reading of the second tick is later than the request.
    pub(super) fn start_or_renew(&mut self, id: LeaseId, ttl: u64) {
        let countdown = if planted(Bug::LeaseFromGrant) {
            self.expiry_from_now(ttl)
        } else if planted(Bug::LeaseFromNextTick) {
            Countdown::StartsAtTick(self.ticks + 1)
        } else {
            Countdown::StartsAtTick(self.ticks + 2)
        };
        let lease = Lease { ttl, countdown };
        // All renewals between two ticks of the lease clock give the same countdown, so only the
        // first one needs to be stored.
        if self.by_id.get(&id) != Some(&lease) {
            self.insert_or_replace(id, lease);
        }
    }

    /// Starts the countdown of the lease `id` now, with `remaining_s` seconds if its time to live
    /// is longer.
    pub(super) fn shorten(&mut self, id: LeaseId, remaining_s: u64) {
        if let Some(&Lease { ttl, .. }) = self.get(id).filter(|lease| remaining_s < lease.ttl) {
            self.insert_or_replace(id, Lease { ttl, countdown: self.expiry_from_now(remaining_s) });
        }
    }

    /// Returns the expiry of a lease of `ttl` seconds whose countdown starts now.
    fn expiry_from_now(&self, ttl: u64) -> Countdown {
        Countdown::EndsAtUs(self.time_us + lifetime_us(ttl))
    }

    /// Inserts or replaces a lease, and keeps the `by_countdown` index in step.
    pub(super) fn insert_or_replace(&mut self, id: LeaseId, lease: Lease) {
        if let Some(before) = self.by_id.insert(id, lease) {
            self.by_countdown.remove(&(before.countdown, id));
        }
        self.by_countdown.insert((lease.countdown, id));
    }

    /// Removes a lease, but leaves its keys attached. The caller deletes the keys.
    pub(super) fn remove(&mut self, id: LeaseId) {
        if let Some(lease) = self.by_id.remove(&id) {
            self.by_countdown.remove(&(lease.countdown, id));
        }
    }

    /// The keys of a lease, in order.
    pub(super) fn keys(&self, id: LeaseId) -> impl Iterator<Item = &Key> {
        let all = self.attached_keys.range((id, Key::new(&[]))..);
        all.take_while(move |(lease, _)| *lease == id).map(|(_, key)| key)
    }

    /// The keys of a lease that begin with `prefix`, in order.
    pub(super) fn keys_with_prefix(
        &self,
        id: LeaseId,
        prefix: &[u8],
    ) -> impl Iterator<Item = &Key> {
        let all = self.attached_keys.range((id, Key::new(prefix))..);
        all.take_while(move |(lease, key)| *lease == id && key.as_bytes().starts_with(prefix))
            .map(|(_, key)| key)
    }

    /// All keys that have a lease, each with its lease.
    pub(super) fn attached_keys(&self) -> impl Iterator<Item = (LeaseId, &Key)> {
        self.attached_keys.iter().map(|(lease, key)| (*lease, key))
    }

    /// Whether the lease has a key outside all of `ranges`. After a key inside a range, the search
    /// skips to the end of that range, because a lease may have thousands of keys.
    pub(super) fn has_keys_outside(&self, id: LeaseId, ranges: &[KeyRange]) -> bool {
        let mut from = Bound::Included((id, Key::new(&[])));
        loop {
            let next = self.attached_keys.range((from, Bound::Unbounded)).next();
            let Some((_, key)) = next.filter(|(lease, _)| *lease == id) else { return false };
            from = match ranges.iter().find(|range| range.contains(key.as_bytes())) {
                None => return true,
                Some(KeyRange::From(_)) => return false,
                Some(KeyRange::One(_)) => Bound::Excluded((id, key.clone())),
                Some(KeyRange::Between(_, end)) => Bound::Included((id, Key::new(end))),
            };
        }
    }

    /// Moves `key` from the lease `from` to the lease `to`. `None` stands for no lease.
    pub(super) fn reassign_key(&mut self, key: &Key, from: Option<LeaseId>, to: Option<LeaseId>) {
        if from == to {
            return;
        }
        if let Some(from) = from {
            self.attached_keys.remove(&(from, key.clone()));
        }
        if let Some(to) = to {
            self.attached_keys.insert((to, key.clone()));
        }
    }

    /// Advances the replicated lease clock by `tick`, and returns the leases that have expired. The
    /// caller removes them.
    pub(super) fn tick(&mut self, tick: Tick) -> Vec<LeaseId> {
        if tick.after != self.ticks {
            // Ignore this tick: another tick of the lease clock was applied since it was proposed.
            // Its clock reading may be older than renewals that were applied in the meantime.
            return Vec::new();
        }
        // Readings of different clocks cannot be compared, so no time passes when the clock
        // changes.
        if let Some(last) = self.last_tick.filter(|last| last.clock == tick.clock) {
            let step_max_us =
                if planted(Bug::JumpOverOutage) { u64::MAX } else { TICK_ADVANCE_US_MAX };
            self.time_us += tick.reading_us.saturating_sub(last.reading_us).min(step_max_us);
        }
        self.last_tick = Some(tick);
        self.ticks += 1;
        // Start the countdown of the leases that have waited for this tick.
        while let Some(&(Countdown::StartsAtTick(number), id)) = self.by_countdown.get_min()
            && number <= self.ticks
            && let Some(&Lease { ttl, .. }) = self.by_id.get(&id)
        {
            self.insert_or_replace(id, Lease { ttl, countdown: self.expiry_from_now(ttl) });
        }
        self.expiring_by(self.time_us).collect()
    }

    /// Returns the leases that the next tick of the lease clock could expire.
    pub(super) fn expiring_by_next_tick(&self) -> impl Iterator<Item = LeaseId> {
        self.expiring_by(self.time_us + TICK_ADVANCE_US_MAX)
    }

    /// Whether no lease waits for its countdown to start, and none can expire at the next tick of
    /// the lease clock.
    pub(super) fn has_no_imminent_start_or_expiry(&self) -> bool {
        self.by_countdown.get_min().is_none_or(|(countdown, _)| {
            *countdown > Countdown::EndsAtUs(self.time_us + TICK_ADVANCE_US_MAX)
        })
    }

    /// Returns the leases that expire at or before `time_us` on the lease clock.
    fn expiring_by(&self, time_us: u64) -> impl Iterator<Item = LeaseId> {
        let first = (Countdown::EndsAtUs(0), LeaseId::MIN);
        self.by_countdown.range(first..).map_while(move |&(countdown, id)| match countdown {
            Countdown::EndsAtUs(expiry_us) if expiry_us <= time_us => Some(id),
            Countdown::EndsAtUs(_) | Countdown::StartsAtTick(_) => None,
        })
    }

    /// Returns how far the lease clock has advanced since the lease's countdown last started, in
    /// seconds, rounded down.
    pub(super) fn idle_seconds(&self, lease: &Lease) -> u64 {
        let Countdown::EndsAtUs(expiry_us) = lease.countdown else { return 0 };
        lifetime_us(lease.ttl).saturating_sub(expiry_us.saturating_sub(self.time_us)) / 1_000_000
    }

    /// Returns the remaining time to live of a lease, in seconds, rounded down. The safety margins
    /// are not reported: the result is at most the granted time.
    pub(super) fn remaining_seconds(&self, lease: &Lease) -> u64 {
        match lease.countdown {
            Countdown::StartsAtTick(_) => lease.ttl,
            Countdown::EndsAtUs(expiry_us) => {
                (expiry_us.saturating_sub(self.time_us) / 1_000_000).min(lease.ttl)
            }
        }
    }
}

/// Returns how long a lease of `ttl` seconds really lasts, with the margins for clock drift and
/// slow clients, in microseconds.
fn lifetime_us(ttl: u64) -> u64 {
    (ttl * 1_000_000).saturating_add(ttl * 1_000_000 / CLOCK_DRIFT_DIVISOR)
        + EXTRA_LEASE_LIFETIME_US
}

/// Returns the time to live, in seconds, that a gateway may report to the holder of a lease of
/// `ttl` seconds. `elapsed` is the time since the gateway received the request. It must include all
/// retries, and come from a clock that also runs while the machine is suspended.
///
/// Returns `None` if no time is left. The gateway must then report neither that the lease was
/// granted or renewed, nor that it has expired.
#[must_use]
pub fn told_ttl(ttl: u64, elapsed: Duration) -> Option<u64> {
    if planted(Bug::TellFullTime) {
        return Some(ttl);
    }
    let excess = elapsed.saturating_sub(RESPONSE_DELAY_ALLOWANCE);
    let excess_seconds = excess.as_secs() + u64::from(excess.subsec_nanos() > 0);
    ttl.checked_sub(excess_seconds).filter(|left| *left > 0)
}
