//! Compares the state of a learner with those of the learners that count, also while nobody writes.
//!
//! Each learner judges only itself. In a round, it asks others for their hashes after its newest
//! slot. If a majority has its hash, all is well. If a majority has another one, it is *outvoted*,
//! and begins again. If some differ and there is no majority, it stops serving until there is one.

use std::collections::{BTreeMap, VecDeque};

use super::{Duty, Effect, Event, Learner, StateMachine};
use crate::paxos::message::Repair;
use crate::types::{Bug, Epoch, FormatVersion, Index, Instant, LearnerId, Slot, planted};

/// For how many slots a learner remembers its hash.
const HASHES_KEPT: usize = 4096;

/// A round lasts for so many reports.
const REPORTS_A_ROUND: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct Audit {
    /// The hashes after the newest slots, in ascending order.
    hashes: VecDeque<(Slot, u128)>,
    /// The questions of other learners about slots that are not delivered yet.
    questions: BTreeMap<LearnerId, Slot>,
    round: Option<Round>,
    next_round_at: Instant,
    /// A learner with another state, while no majority has this one.
    opponent: Option<LearnerId>,
}

#[derive(Debug)]
struct Round {
    slot: Slot,
    index: Index,
    own: u128,
    answers: BTreeMap<LearnerId, u128>,
}

/// A round has found another state than this learner's, and no majority for this one.
#[derive(Debug, Clone, Copy)]
struct Dispute {
    learner: LearnerId,
    index: Index,
    is_new: bool,
    is_outvoted: bool,
}

impl Audit {
    /// Remembers the hash of `log`, which has reached a later slot.
    pub(super) fn note(&mut self, log: &StateMachine) {
        if self.hashes.len() == HASHES_KEPT {
            self.hashes.pop_front();
        }
        self.hashes.push_back((log.slot(), hash_of(log)));
    }

    pub(super) fn on_question(&mut self, from: LearnerId, slot: Slot) {
        self.questions.insert(from, slot);
    }

    pub(super) const fn is_disputed(&self) -> bool {
        self.opponent.is_some()
    }

    /// Whether `learner` may get a copy of the state. A copy would decide a dispute, so only the
    /// opponent may, whose own state is gone then.
    pub(super) fn may_copy_to(&self, learner: LearnerId) -> bool {
        self.opponent.is_none_or(|opponent| opponent == learner)
    }

    /// Answers the questions about slots that `log` has reached by now.
    pub(super) fn answer(&mut self, log: &StateMachine, out: &mut Vec<Effect>) {
        let Self { hashes, questions, .. } = self;
        questions.retain(|learner, slot| {
            let earlier = hashes.binary_search_by_key(slot, |(its, _)| *its).ok();
            let earlier = earlier.and_then(|at| hashes.get(at)).map(|(_, hash)| *hash);
            let hash = earlier.or_else(|| (*slot == log.slot()).then(|| hash_of(log)));
            out.extend(hash.map(|hash| Repair::Hash(*slot, hash).to(*learner)));
            *slot > log.slot()
        });
    }

    fn is_due(&self, now: Instant) -> bool {
        now >= self.next_round_at
    }

    /// `counted` is this learner, if it counts.
    fn begin_round(&mut self, log: &StateMachine, counted: Option<LearnerId>, next_at: Instant) {
        let own = hash_of(log);
        let answers = counted.map(|me| (me, own)).into_iter().collect();
        self.round = Some(Round { slot: log.slot(), index: log.index(), own, answers });
        self.next_round_at = next_at;
    }

    /// Returns whether the answer belongs to the round.
    fn on_answer(&mut self, from: LearnerId, slot: Slot, hash: u128) -> bool {
        let Some(round) = self.round.as_mut().filter(|it| it.slot == slot) else { return false };
        round.answers.insert(from, hash);
        true
    }

    /// Ends the round if its answers allow that, or if its time `is_over`.
    fn judge(&mut self, epoch: &Epoch, is_over: bool) -> Option<Dispute> {
        let Round { index, own, answers, .. } = self.round.as_ref()?;
        let counted = || answers.iter().filter(|(learner, _)| epoch.learners.contains(learner));
        let has_majority =
            |hash| counted().filter(|(_, its)| *its == hash).count() >= epoch.learner_majority();
        let is_outvoted = counted()
            .any(|(_, hash)| hash != own && (has_majority(hash) || planted(Bug::MinorityWins)));
        if has_majority(own) && !is_outvoted {
            (self.opponent, self.round) = (None, None);
            return None;
        }
        let is_complete = is_over || counted().count() == epoch.learners.len();
        let differing = counted().find(|(_, hash)| *hash != own);
        let (&learner, _) = differing.filter(|_| is_outvoted || is_complete)?;
        let is_new = self.opponent.replace(learner).is_none();
        let dispute = Dispute { learner, index: *index, is_new, is_outvoted };
        self.round = None;
        Some(dispute)
    }
}

impl Learner {
    /// Whether the state may be wrong.
    pub(super) const fn is_faulty(&self) -> bool {
        self.diverged || self.audit.is_disputed()
    }

    /// Whether all learners know these rounds.
    pub(super) fn audits(&self) -> bool {
        self.format() >= FormatVersion::REPAIRS
    }

    /// Ends a round, and begins the next one, if that is due.
    pub(super) fn tick_audit(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if !self.audit.is_due(now) || !self.audits() {
            return;
        }
        self.judge(true, out);
        let (Some(log), Some(membership)) = (&self.log, &self.membership) else { return };
        let (me, learners) = (self.config.me, &membership.epoch().learners);
        let others = learners.iter().filter(|learner| **learner != me);
        out.extend(others.map(|learner| Repair::AskHash(log.slot()).to(*learner)));
        let next_at = now + self.config.settings.report * REPORTS_A_ROUND;
        self.audit.begin_round(log, learners.get(&me).copied(), next_at);
        // The repeated reports then leave in the same write as these questions.
        self.reports.repeat_next();
    }

    pub(super) fn on_hash(
        &mut self,
        from: LearnerId,
        slot: Slot,
        hash: u128,
        out: &mut Vec<Effect>,
    ) {
        if self.audit.on_answer(from, slot, hash) {
            self.judge(false, out);
        }
    }

    fn judge(&mut self, is_over: bool, out: &mut Vec<Effect>) {
        let Some(membership) = &self.membership else { return };
        let Some(dispute) = self.audit.judge(membership.epoch(), is_over) else { return };
        let Dispute { learner, index, is_new, is_outvoted } = dispute;
        if is_new {
            self.repairs.ask_host(Duty::Scrub);
            out.push(Effect::Event(Event::Diverged { learner, index }));
            out.push(Effect::Diverged { learner, index });
        }
        if is_outvoted {
            self.repairs.ask_host(Duty::BeginAgain);
        }
    }
}

/// The chained hashes cover what was written. The sum covers what a store has loaded.
fn hash_of(log: &StateMachine) -> u128 {
    log.hash() ^ u128::from(log.store().sum())
}
