//! Tracks which slots the learners can supply to each other.
//!
//! An acceptor with an old copy of its directory may lack the vote for a chosen value, so the
//! promises do not prove what such a slot holds. The leader leaves the slot to a learner that has
//! it. Only if all those learners have fallen silent does it rely on the votes.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::{Instant, LearnerId, Slot};

/// A learner counts as silent after this long without a report. By default, an idle learner
/// repeats its report every second.
const SILENT_AFTER: Duration = Duration::from_secs(3);

/// The last report of each learner.
#[derive(Debug, Default)]
pub(crate) struct LearnerReports {
    /// When the proposer first knew an epoch. It drops the reports that arrive before that.
    listening_since: Option<Instant>,
    /// The last slot that each learner has reported as delivered, and when.
    delivered: BTreeMap<LearnerId, (Slot, Instant)>,
}

impl LearnerReports {
    /// Records that the proposer knows an epoch.
    pub(super) fn on_epoch(&mut self, now: Instant) {
        self.listening_since.get_or_insert(now);
    }

    /// Records that `learner` has delivered every slot through `slot`.
    pub(crate) fn on_delivered(&mut self, now: Instant, learner: LearnerId, slot: Slot) {
        self.delivered.insert(learner, (slot, now));
    }

    /// Returns the last slot, up to `learned`, that is held by a learner which is not known to be
    /// silent.
    pub(crate) fn available_through(&self, now: Instant, learned: Slot) -> Slot {
        let is_recent = |at: Instant| now.since(at) < SILENT_AFTER;
        if self.listening_since.is_none_or(is_recent) {
            return learned;
        }
        let recent = self.delivered.values().filter(|&&(_, at)| is_recent(at));
        recent.map(|&(slot, _)| slot).max().unwrap_or(Slot::ZERO).min(learned)
    }
}
