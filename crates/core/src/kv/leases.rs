//! Leases, which make keys expire unless they are renewed, and the agreed time by which they end.
//! No learner reads a clock while it applies a command: time passes with ticks, which learners
//! propose.

use std::ops::Bound;
use std::time::Duration;

use imbl::{OrdMap, OrdSet};

use super::{Key, KeyRange, LeaseId};
use crate::types::{Bug, planted};

/// The most that one tick lets the time pass, in microseconds. So an outage does not end every
/// lease at once.
const TICK_US_MAX: u64 = 1_000_000;

/// How much longer a lease lasts than its holder may believe, in microseconds. Some clients notice
/// its end a second late.
const GRACE_US: u64 = 1_300_000;

/// Clocks run apart by less than one part in this many. A lease lasts so much longer.
const DRIFT: u64 = 1_000;

/// How long an answer may take before its holder is told a shorter time.
const ANSWER_DELAY: Duration = Duration::from_millis(300);

/// A learner proposes that time has passed. It counts only if no other tick came before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tick {
    /// The number of the last tick that its proposer has applied.
    pub after: u64,
    /// The clock that was read: a random number from the start of the process.
    pub clock: u64,
    /// What it showed when the tick was proposed, in microseconds. It must run at a steady rate.
    pub reading_us: u64,
}

/// When a lease ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Due {
    /// Its time begins with this tick.
    Tick(u64),
    /// It ends at this time.
    Time(u64),
}

/// A lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Lease {
    /// How long it lasts, in seconds.
    pub(super) ttl: u64,
    pub(super) due: Due,
}

/// The leases that exist, and the time of the log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Leases {
    /// The time of the log, in microseconds.
    pub(super) time_us: u64,
    /// The last tick that counted. Its number is in `ticks`.
    pub(super) last: Option<Tick>,
    /// How many ticks have counted.
    pub(super) ticks: u64,
    granted: OrdMap<LeaseId, Lease>,
    /// In the order in which something happens to them.
    due: OrdSet<(Due, LeaseId)>,
    /// The keys of each lease.
    attached: OrdSet<(LeaseId, Key)>,
}

impl Leases {
    /// No leases, at this time of the log.
    pub(super) fn at(time_us: u64, ticks: u64, last: Option<Tick>) -> Self {
        Self { time_us, last, ticks, ..Self::default() }
    }

    /// How many leases there are.
    pub(super) fn len(&self) -> usize {
        self.granted.len()
    }

    pub(super) fn get(&self, lease: LeaseId) -> Option<&Lease> {
        self.granted.get(&lease)
    }

    /// The leases after `last`, or all, in the order of their ids.
    pub(super) fn after(&self, last: Option<LeaseId>) -> impl Iterator<Item = (LeaseId, &Lease)> {
        let first = last.map_or(Bound::Unbounded, Bound::Excluded);
        self.granted.range((first, Bound::Unbounded)).map(|(id, lease)| (*id, lease))
    }

    /// All leases, in the order of their ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = (LeaseId, &Lease)> {
        self.granted.iter().map(|(id, lease)| (*id, lease))
    }

    /// Creates a lease, or lets it begin again.
    ///
    /// Its time begins with the *second* tick after this one. The next one may have been proposed
    /// long ago. But the one after that was proposed by a learner that had applied it, so its
    /// reading is later than this.
    pub(super) fn begin(&mut self, id: LeaseId, ttl: u64) {
        let due = if planted(Bug::LeaseFromGrant) {
            self.end_of(ttl)
        } else if planted(Bug::LeaseFromNextTick) {
            Due::Tick(self.ticks + 1)
        } else {
            Due::Tick(self.ticks + 2)
        };
        let lease = Lease { ttl, due };
        // All renewals between two ticks have the same effect.
        if self.granted.get(&id) != Some(&lease) {
            self.set(id, lease);
        }
    }

    /// When a lease of `ttl` seconds ends whose time begins now.
    fn end_of(&self, ttl: u64) -> Due {
        Due::Time(self.time_us + lasts_us(ttl))
    }

    pub(super) fn set(&mut self, id: LeaseId, lease: Lease) {
        if let Some(before) = self.granted.insert(id, lease) {
            self.due.remove(&(before.due, id));
        }
        self.due.insert((lease.due, id));
    }

    /// Ends a lease, but leaves its keys attached. The caller deletes them.
    pub(super) fn forget(&mut self, id: LeaseId) {
        if let Some(lease) = self.granted.remove(&id) {
            self.due.remove(&(lease.due, id));
        }
    }

    /// The keys of a lease, in order.
    pub(super) fn keys(&self, id: LeaseId) -> impl Iterator<Item = &Key> {
        let all = self.attached.range((id, Key::new(&[]))..);
        all.take_while(move |(lease, _)| *lease == id).map(|(_, key)| key)
    }

    /// The keys of a lease that begin with `prefix`, in order.
    pub(super) fn keys_with(&self, id: LeaseId, prefix: &[u8]) -> impl Iterator<Item = &Key> {
        let all = self.attached.range((id, Key::new(prefix))..);
        all.take_while(move |(lease, key)| *lease == id && key.as_bytes().starts_with(prefix))
            .map(|(_, key)| key)
    }

    /// All keys that have a lease, each with its lease.
    pub(super) fn attached(&self) -> impl Iterator<Item = (LeaseId, &Key)> {
        self.attached.iter().map(|(lease, key)| (*lease, key))
    }

    /// Whether a lease has a key that none of `ranges` contains. It skips to the end of each
    /// range, because a lease may have thousands of keys.
    pub(super) fn has_keys_outside(&self, id: LeaseId, ranges: &[KeyRange]) -> bool {
        let mut from = Bound::Included((id, Key::new(&[])));
        loop {
            let next = self.attached.range((from, Bound::Unbounded)).next();
            let Some((_, key)) = next.filter(|(lease, _)| *lease == id) else { return false };
            from = match ranges.iter().find(|range| range.contains(key.as_bytes())) {
                None => return true,
                Some(KeyRange::From(_)) => return false,
                Some(KeyRange::One(_)) => Bound::Excluded((id, key.clone())),
                Some(KeyRange::Between(_, end)) => Bound::Included((id, Key::new(end))),
            };
        }
    }

    /// A key belongs to the lease `to` now, and no longer to `from`.
    pub(super) fn attach(&mut self, key: &Key, from: Option<LeaseId>, to: Option<LeaseId>) {
        if from == to {
            return;
        }
        if let Some(from) = from {
            self.attached.remove(&(from, key.clone()));
        }
        if let Some(to) = to {
            self.attached.insert((to, key.clone()));
        }
    }

    /// Lets time pass, and returns the leases that end.
    pub(super) fn tick(&mut self, tick: Tick) -> Vec<LeaseId> {
        if tick.after != self.ticks {
            return Vec::new();
        }
        // What two clocks show cannot be compared.
        if let Some(last) = self.last.filter(|last| last.clock == tick.clock) {
            let most = if planted(Bug::JumpOverOutage) { u64::MAX } else { TICK_US_MAX };
            self.time_us += tick.reading_us.saturating_sub(last.reading_us).min(most);
        }
        self.last = Some(tick);
        self.ticks += 1;
        while let Some(&(Due::Tick(number), id)) = self.due.get_min()
            && number <= self.ticks
            && let Some(&Lease { ttl, .. }) = self.granted.get(&id)
        {
            self.set(id, Lease { ttl, due: self.end_of(ttl) });
        }
        self.ending_by(self.time_us).collect()
    }

    /// The leases that the next tick can end.
    pub(super) fn ending_soon(&self) -> impl Iterator<Item = LeaseId> {
        self.ending_by(self.time_us + TICK_US_MAX)
    }

    /// Whether no lease waits for its time to begin, and none ends within the next tick.
    pub(super) fn are_quiet(&self) -> bool {
        self.due.get_min().is_none_or(|(due, _)| *due > Due::Time(self.time_us + TICK_US_MAX))
    }

    fn ending_by(&self, time_us: u64) -> impl Iterator<Item = LeaseId> {
        let first = (Due::Time(0), LeaseId::LEAST);
        self.due.range(first..).map_while(move |&(due, id)| match due {
            Due::Time(at) if at <= time_us => Some(id),
            Due::Time(_) | Due::Tick(_) => None,
        })
    }

    /// How long nobody has renewed a lease, in seconds, rounded down.
    pub(super) fn idle(&self, lease: &Lease) -> u64 {
        let Due::Time(at) = lease.due else { return 0 };
        lasts_us(lease.ttl).saturating_sub(at.saturating_sub(self.time_us)) / 1_000_000
    }

    /// How much is left of a lease, in seconds, rounded down.
    pub(super) fn left(&self, lease: &Lease) -> u64 {
        match lease.due {
            Due::Tick(_) => lease.ttl,
            Due::Time(at) => (at.saturating_sub(self.time_us) / 1_000_000).min(lease.ttl),
        }
    }
}

fn lasts_us(ttl: u64) -> u64 {
    (ttl * 1_000_000).saturating_add(ttl * 1_000_000 / DRIFT) + GRACE_US
}

/// What a gateway may tell the holder of a lease `elapsed` after it received the request. It
/// measures through all retries, with a clock that also runs while the machine sleeps.
///
/// Returns `None` if nothing is left. Then the gateway must not say that the lease was granted or
/// renewed, and not that it has ended.
#[must_use]
pub fn told_ttl(ttl: u64, elapsed: Duration) -> Option<u64> {
    if planted(Bug::TellFullTime) {
        return Some(ttl);
    }
    let late = elapsed.saturating_sub(ANSWER_DELAY);
    let seconds = late.as_secs() + u64::from(late.subsec_nanos() > 0);
    ttl.checked_sub(seconds).filter(|left| *left > 0)
}
