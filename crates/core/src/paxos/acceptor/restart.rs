//! What an acceptor asks the learners after a restart, because its directory may be an old copy.
//!
//! An old copy lacks votes, and nothing on it says so. If the acceptor reported that it has no vote
//! in a chosen slot, a new leader could put another value there, and a read could miss the slot.
//! The learners know better: each reports its last stored slot as soon as it reaches the acceptor.
//! The highest of these first reports is the *learned slot*. Every slot through it is chosen, and
//! the acceptor may have forgotten its vote there.
//!
//! So a restarted acceptor takes no part in elections and reads until all learners of its epoch
//! have reported, and then names the learned slot in its replies. It waits only for a bounded time,
//! because a learner may be dead. See ADR 0083.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, Instant, LearnerId, Slot};

/// How long a restarted acceptor waits for the reports of the learners. By default, an idle learner
/// repeats its report every second, so the first one may be lost.
pub const LEARNER_WAIT_MAX: Duration = Duration::from_secs(2);

/// What an acceptor has heard from the learners since it has started.
#[derive(Debug, Clone)]
pub(super) struct Restart {
    wait: Wait,
    /// The first slot that each learner has reported as stored. It is zero while the learner has
    /// reported none. Later reports are left out, because their slots were chosen with the votes
    /// of the running acceptor.
    first_reports: BTreeMap<LearnerId, Slot>,
    /// The last ballot that the acceptor has promised since it has started.
    promised: Option<Ballot>,
}

/// How far the wait for the learners has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    /// The acceptor waits, and the time limit has not begun to run.
    Untimed,
    /// The acceptor waits until this time at the latest.
    Until(Instant),
    /// The acceptor no longer waits.
    Over,
}

impl Restart {
    /// Creates the state of an acceptor that has just opened its journal. Unless it
    /// `has_promised`, it does not wait: the learners of a new cluster have nothing to report.
    pub(super) fn new(has_promised: bool) -> Self {
        let waits = has_promised && !planted(Bug::PromiseBeforeLearners);
        let wait = if waits { Wait::Untimed } else { Wait::Over };
        Self { wait, first_reports: BTreeMap::new(), promised: None }
    }

    /// Returns whether the acceptor still waits for the reports of the learners.
    pub(super) fn is_waiting(&self) -> bool {
        self.wait != Wait::Over
    }

    /// Returns the slot through which the acceptor may have forgotten votes for chosen values.
    pub(super) fn learned_slot(&self) -> Slot {
        self.first_reports.values().copied().max().unwrap_or(Slot::ZERO)
    }

    /// Returns whether the leader with `ballot` may be unaware that `slot` is chosen. It can have
    /// been replaced by a leader whose ballot the acceptor has forgotten. A leader that has got
    /// its promise since the restart has been told the learned slot.
    pub(super) fn may_be_unaware(&self, ballot: Ballot, slot: Slot) -> bool {
        self.promised != Some(ballot)
            && slot <= self.learned_slot()
            && !planted(Bug::VoteInLearnedSlot)
    }

    /// Records that the acceptor has promised `ballot`.
    pub(super) const fn on_promise(&mut self, ballot: Ballot) {
        self.promised = Some(ballot);
    }

    /// Records that `learner` has stored every slot through `slot`. The wait ends once all of the
    /// epoch's `learners` have reported.
    pub(super) fn on_report(
        &mut self,
        learner: LearnerId,
        slot: Slot,
        learners: &BTreeSet<LearnerId>,
    ) {
        let first = self.first_reports.entry(learner).or_insert(slot);
        if *first == Slot::ZERO {
            *first = slot;
        }
        if self.is_waiting()
            && self.silent_learners(learners).is_empty()
            && !planted(Bug::WaitAfterAllReports)
        {
            self.wait = Wait::Over;
        }
    }

    /// Starts the time limit of the wait, or ends the wait if that limit has passed. In the second
    /// case, returns those of the epoch's `learners` that have not reported.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        learners: &BTreeSet<LearnerId>,
    ) -> BTreeSet<LearnerId> {
        match self.wait {
            Wait::Untimed => self.wait = Wait::Until(now + LEARNER_WAIT_MAX),
            Wait::Until(end) if now >= end && !planted(Bug::AwaitDeadLearner) => {
                self.wait = Wait::Over;
                return self.silent_learners(learners);
            }
            Wait::Until(_) | Wait::Over => {}
        }
        BTreeSet::new()
    }

    fn silent_learners(&self, learners: &BTreeSet<LearnerId>) -> BTreeSet<LearnerId> {
        let is_silent = |learner: &LearnerId| !self.first_reports.contains_key(learner);
        learners.iter().copied().filter(is_silent).collect()
    }
}
