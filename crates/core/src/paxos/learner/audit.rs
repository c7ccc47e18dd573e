//! Compares the state of a learner with those of the learners that count, also while nobody writes.
//!
//! Each learner judges only itself. In a round, it asks others for their hashes after its newest
//! slot. If a majority has its hash, all is well. If a majority has another one, it is *outvoted*,
//! and begins again. If some differ and there is no majority, it stops serving until there is one.

use std::collections::{BTreeMap, VecDeque};

use super::{Duty, Effect, Event, Learner, NodeId, Notice, StateMachine, tell};
use crate::paxos::message::Repair;
use crate::types::{Bug, FormatVersion, Index, Instant, LearnerId, Slot, planted};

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
}

impl Learner {
    /// Whether the state may be wrong.
    pub(super) const fn is_faulty(&self) -> bool {
        self.diverged || self.audit.is_disputed()
    }

    /// Tells the gateways their outcomes, unless these come from a state that may be wrong.
    pub(super) fn confirm(&self, notices: BTreeMap<NodeId, Vec<Notice>>, out: &mut Vec<Effect>) {
        if !self.is_faulty() || planted(Bug::ConfirmInDispute) {
            tell(self.config.me, notices, out);
        }
    }

    /// Whether all learners know these rounds.
    pub(super) fn audits(&self) -> bool {
        self.format() >= FormatVersion::REPAIRS
    }

    /// Ends a round, and begins the next one, if that is due.
    pub(super) fn tick_audit(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if now < self.audit.next_round_at || !self.audits() {
            return;
        }
        self.judge(true, out);
        let (Some(log), Some(epoch)) = (&self.log, self.formed()) else { return };
        let (me, slot, own) = (self.config.me, log.slot(), hash_of(log));
        let others = epoch.learners.iter().filter(|learner| **learner != me);
        out.extend(others.map(|learner| Repair::AskHash(slot).to(*learner)));
        let answers = epoch.learners.contains(&me).then_some((me, own)).into_iter().collect();
        self.audit.round = Some(Round { slot, index: log.index(), own, answers });
        self.audit.next_round_at = now + self.config.settings.report * REPORTS_A_ROUND;
        // The repeated reports then leave in the same write as these questions.
        self.reports.repeat_next();
    }

    /// Answers the questions about slots that are delivered by now.
    pub(super) fn answer_audits(&mut self, out: &mut Vec<Effect>) {
        let (Some(log), Audit { hashes, questions, .. }) = (&self.log, &mut self.audit) else {
            return;
        };
        questions.retain(|learner, slot| {
            let earlier = hashes.binary_search_by_key(slot, |(its, _)| *its).ok();
            let earlier = earlier.and_then(|at| hashes.get(at)).map(|(_, hash)| *hash);
            let hash = earlier.or_else(|| (*slot == log.slot()).then(|| hash_of(log)));
            out.extend(hash.map(|hash| Repair::Hash(*slot, hash).to(*learner)));
            *slot > log.slot()
        });
    }

    pub(super) fn on_hash(
        &mut self,
        from: LearnerId,
        slot: Slot,
        hash: u128,
        out: &mut Vec<Effect>,
    ) {
        if let Some(round) = self.audit.round.as_mut().filter(|round| round.slot == slot) {
            round.answers.insert(from, hash);
            self.judge(false, out);
        }
    }

    /// Ends the round if its answers allow that, or if its time `is_over`.
    fn judge(&mut self, is_over: bool, out: &mut Vec<Effect>) {
        let (Some(Round { index, own, answers, .. }), Some(epoch)) =
            (&self.audit.round, self.formed())
        else {
            return;
        };
        let counted = || answers.iter().filter(|(learner, _)| epoch.learners.contains(learner));
        let has_majority =
            |hash| counted().filter(|(_, its)| *its == hash).count() >= epoch.learner_majority();
        let differing = counted().find(|(_, hash)| *hash != own).map(|(learner, _)| *learner);
        let is_outvoted = counted()
            .any(|(_, hash)| hash != own && (has_majority(hash) || planted(Bug::MinorityWins)));
        let is_complete = is_over || counted().count() == epoch.learners.len();
        let index = *index;
        match differing {
            _ if has_majority(own) && !is_outvoted => self.audit.opponent = None,
            Some(learner) if is_outvoted || is_complete => {
                if self.audit.opponent.replace(learner).is_none() {
                    self.mending.duties.push(Duty::Scrub);
                    out.push(Effect::Event(Event::Diverged { learner, index }));
                    out.push(Effect::Diverged { learner, index });
                }
                self.mending.duties.extend(is_outvoted.then_some(Duty::BeginAgain));
            }
            Some(_) | None => return,
        }
        self.audit.round = None;
    }
}

/// The chained hashes cover what was written. The sum covers what a store has loaded.
fn hash_of(log: &StateMachine) -> u128 {
    log.hash() ^ u128::from(log.store().sum())
}
