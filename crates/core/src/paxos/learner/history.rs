//! Proposes to compact old history of the keys, and frees its memory in the background.
//!
//! Each learner measures the age of revisions with its own clock, since it has delivered them. So
//! after a restart they seem newer than they are, and are kept longer. Only the command counts.

use std::collections::VecDeque;
use std::time::Duration;

use crate::kv::{Request, Store};
use crate::types::{Bug, Instant, ProposerId, Revision, planted};

use super::Effect;
use super::context::Context;
use super::replica::Replica;
use super::ticks::Ticks;

/// The age of revisions is known to one of so many parts of the time for which they are kept.
const MARKS: u32 = 64;

/// The time between two compactions by the number of revisions.
const COUNT_PAUSE: Duration = Duration::from_secs(10);

/// How many steps of freeing the learner does at once. They take a few milliseconds at most.
const FREE_STEPS: u64 = 2_048;

/// How long it then serves callers before the next ones.
const FREE_PAUSE: Duration = Duration::from_millis(4);

/// The age of the revisions, and when to work on the history next.
#[derive(Debug, Default)]
pub(super) struct History {
    /// The newest revision at some moments, oldest first.
    marks: VecDeque<(Instant, Revision)>,
    /// When the learner may propose again.
    propose_at: Instant,
    /// When to free memory next. Absent while there is nothing to free.
    free_at: Option<Instant>,
    /// How many revisions are kept, unless it is 0, and when to count them next.
    revisions_max: u64,
    count_at: Instant,
}

impl History {
    pub(super) const fn set_revisions_max(&mut self, revisions: u64) {
        self.revisions_max = revisions;
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.free_at
    }

    /// Looks at the keys after something was delivered or freed.
    pub(super) fn follow(&mut self, now: Instant, keys: &Store) {
        self.free_at = keys.has_unfreed().then(|| self.free_at.unwrap_or(now + FREE_PAUSE));
    }

    /// Records the age of the newest revision, and proposes to `leader` that expired history be
    /// compacted. Call this once per report interval.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        context: &Context,
        keys: &Store,
        leader: Option<ProposerId>,
        ticks: &mut Ticks,
        out: &mut Vec<Effect>,
    ) {
        // This comes first, because revisions also age while there is no leader.
        let Some(expired) = self.expired(now, keys) else { return };
        let Some(leader) = leader else { return };
        if now < self.propose_at {
            // The previous proposal may still be in flight.
            return;
        }
        self.propose_at = now + context.settings().fill_after;
        self.count_at = now + COUNT_PAUSE;
        out.push(Effect::Send(ticks.submit(context.me(), leader, &Request::Expire(expired))));
    }

    /// Frees some of the memory of compacted history, if that is due.
    pub(super) fn free_if_due(&mut self, now: Instant, replica: &mut Replica) {
        if self.free_at.take_if(|at| *at <= now).is_some() {
            replica.free(FREE_STEPS);
        }
    }

    /// The revision before which the history is old, if compacting it would drop anything.
    fn expired(&mut self, now: Instant, keys: &Store) -> Option<Revision> {
        let kept = Duration::from_millis(keys.quota()?.history_ms);
        let is_due =
            |&(at, last): &(Instant, _)| last < keys.revision() && now.since(at) >= kept / MARKS;
        if self.marks.back().is_none_or(is_due) {
            self.marks.push_back((now, keys.revision()));
        }
        let is_old = |(at, _): &(Instant, _)| now.since(*at) >= kept || planted(Bug::ExpireEarly);
        while self.marks.get(1).is_some_and(is_old) {
            self.marks.pop_front();
        }
        let by_age = self.marks.front().filter(|mark| is_old(mark)).map(|(_, old)| *old);
        let counts = self.revisions_max > 0 && now >= self.count_at;
        let by_count = keys.revision().get().checked_sub(self.revisions_max).filter(|_| counts);
        let old =
            by_age.max(by_count.filter(|_| !planted(Bug::KeepAllRevisions)).map(Revision::new))?;
        (old > keys.compacted() && keys.reserved_from() > keys.compacted()).then_some(old)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{Op, Put, Quota, Txn};
    use crate::paxos::fixture::at;

    #[test]
    fn history_expires_when_it_is_old_and_beyond_the_reserve() {
        let (mut keys, mut history) = (Store::default(), History::default());
        keys.begin_quota();
        let to = Quota { max_bytes: 80_000, history_ms: 10_000 };
        keys.apply(&Request::Resize { from: Quota::NEW, to }).unwrap();
        // Two writes a second, for 30 s. Each adds 1,000 bytes to the history.
        let write = Request::Txn(Txn::of(vec![Op::Put(Put::new("k", vec![0; 743]))]));
        let mut kept = Vec::new();
        for second in 0..60 {
            if second < 30 {
                keys.apply(&write).unwrap();
                keys.apply(&write).unwrap();
            }
            if let Some(old) = history.expired(at(second * 1_000), &keys) {
                keys.apply(&Request::Expire(old)).unwrap();
            }
            kept.push(keys.revision().beyond(keys.compacted()));
        }
        assert_eq!((kept[9], kept[10], kept[29], kept[30]), (21, 20, 20, 18));
        assert_eq!((kept[59], keys.history_bytes()), (9, 9_128));
        assert_eq!(history.expired(at(99_000), &keys), None, "the reserve stays");
        assert_eq!(history.marks.len(), 1);
    }
}
