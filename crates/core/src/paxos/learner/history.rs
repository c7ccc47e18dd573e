//! Proposes to compact the old history of the keys, and frees its memory in small steps.
//!
//! The state machine must not read a clock, so it cannot tell how old a revision is. Instead, each
//! learner measures the age with its own clock, from the moment when it delivered the revision, and
//! proposes an `Expire` command. Only that command changes the state, so all learners compact at
//! the same slot. After a restart, revisions seem newer than they are, and are kept longer.

use std::collections::VecDeque;
use std::time::Duration;

use crate::kv::{Request, Store};
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, ProposerId, Revision};

use super::Effect;
use super::context::Context;
use super::replica::Replica;
use super::ticks::LeaseTicks;

/// The newest revision is sampled at most this many times within the retention time. This sets the
/// precision with which the age of a revision is known.
const SAMPLES_PER_RETENTION_TIME: u32 = 64;

/// The minimum time between two compactions that are triggered because the history has more than
/// `revisions_max` revisions.
const REVISION_COUNT_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The memory of compacted history is freed in batches of this many steps. A step takes about as
/// long as one lookup, so a batch takes a few milliseconds at most.
const MEMORY_FREEING_STEPS_PER_BATCH: u64 = 2_048;

/// The pause between two batches of freeing the memory of compacted history. The learner serves
/// callers during the pause.
const PAUSE_BETWEEN_FREEING_BATCHES: Duration = Duration::from_millis(4);

/// Tracks the age of the key-value store's revisions. Decides when to propose a compaction, and
/// when to free the memory of compacted history.
#[derive(Debug, Default)]
pub(super) struct HistoryCompactor {
    /// Samples of the newest revision, each with the time at which it was taken. Oldest first.
    revision_samples: VecDeque<(Instant, Revision)>,
    /// The earliest time at which to propose the next compaction.
    next_compaction_proposal_at: Instant,
    /// When to free memory next. `None` while there is nothing to free.
    free_memory_at: Option<Instant>,
    /// How many revisions to keep at most. 0 means no limit.
    revisions_max: u64,
    /// The earliest time at which `revisions_max` is checked again.
    revision_count_check_at: Instant,
}

impl HistoryCompactor {
    pub(super) const fn set_revisions_max(&mut self, revisions: u64) {
        self.revisions_max = revisions;
    }

    /// Returns when to free more memory of compacted history. `None` if there is nothing to free.
    #[inline]
    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.free_memory_at
    }

    /// Schedules the freeing of memory if `keys` has compacted history. Call this after each change
    /// to the keys.
    pub(super) fn on_keys_changed(&mut self, now: Instant, keys: &Store) {
        self.free_memory_at = keys
            .has_unfreed()
            .then(|| self.free_memory_at.unwrap_or(now + PAUSE_BETWEEN_FREEING_BATCHES));
    }

    /// Records the age of the newest revision, and proposes to `leader` that expired history be
    /// compacted. Call this once per report interval.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        context: &Context,
        keys: &Store,
        leader: Option<ProposerId>,
        ticks: &mut LeaseTicks,
        out: &mut Vec<Effect>,
    ) {
        // Sample the revision before checking for a leader, because revisions also age while there
        // is none.
        let Some(expired) = self.sample_and_find_expired_revision(now, keys) else { return };
        let Some(leader) = leader else { return };
        if now < self.next_compaction_proposal_at {
            // The previous proposal may still be in flight.
            return;
        }
        self.next_compaction_proposal_at = now + context.settings().fill_after;
        self.revision_count_check_at = now + REVISION_COUNT_CHECK_INTERVAL;
        out.push(Effect::Send(ticks.next_submit_message(
            context.me(),
            leader,
            &Request::Expire(expired),
        )));
    }

    /// Frees some of the memory of compacted history, if that is due.
    pub(super) fn free_memory_if_due(&mut self, now: Instant, replica: &mut Replica) {
        if self.free_memory_at.take_if(|at| *at <= now).is_some() {
            replica.free_compacted_history(MEMORY_FREEING_STEPS_PER_BATCH);
        }
    }

    /// Samples the newest revision if that is due. Returns the revision before which the history
    /// has expired, by age or by count, or `None` if compacting would drop nothing.
    fn sample_and_find_expired_revision(&mut self, now: Instant, keys: &Store) -> Option<Revision> {
        let retention = Duration::from_millis(keys.quota()?.history_ms);
        let needs_new_sample = |&(at, last): &(Instant, _)| {
            last < keys.revision() && now.since(at) >= retention / SAMPLES_PER_RETENTION_TIME
        };
        if self.revision_samples.back().is_none_or(needs_new_sample) {
            self.revision_samples.push_back((now, keys.revision()));
        }
        let is_old =
            |(at, _): &(Instant, _)| now.since(*at) >= retention || planted(Bug::ExpireEarly);
        while self.revision_samples.get(1).is_some_and(is_old) {
            self.revision_samples.pop_front();
        }
        let by_age = self.revision_samples.front().filter(|mark| is_old(mark)).map(|(_, old)| *old);
        let is_count_due = self.revisions_max > 0 && now >= self.revision_count_check_at;
        let by_count =
            keys.revision().get().checked_sub(self.revisions_max).filter(|_| is_count_due);
        let old =
            by_age.max(by_count.filter(|_| !planted(Bug::KeepAllRevisions)).map(Revision::new))?;
        // Propose only if something would be dropped. The store always keeps some of its newest
        // history, however old that is.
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
        let mut keys = Store::default();
        let mut history = HistoryCompactor::default();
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
            if let Some(old) = history.sample_and_find_expired_revision(at(second * 1_000), &keys) {
                keys.apply(&Request::Expire(old)).unwrap();
            }
            kept.push(keys.revision().beyond(keys.compacted()));
        }
        assert_eq!((kept[9], kept[10], kept[29], kept[30]), (21, 20, 20, 18));
        assert_eq!((kept[59], keys.history_bytes()), (9, 9_128));
        assert_eq!(
            history.sample_and_find_expired_revision(at(99_000), &keys),
            None,
            "the reserve stays"
        );
        assert_eq!(history.revision_samples.len(), 1);
    }
}
