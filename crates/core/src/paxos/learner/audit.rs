//! Compares the state of a learner with those of the learners that count, also while nobody writes.
//!
//! Each learner judges only itself. In a round, it asks others for their hashes after its newest
//! slot. If a majority has its hash, all is well. If a majority has another one, it is *outvoted*,
//! and begins again. If some differ and there is no majority, it stops serving until there is one.

use std::collections::BTreeMap;

use super::context::Context;
use super::repair::RepairState;
use super::replica::{Replica, hash_of};
use super::{Duty, Effect};
use crate::paxos::event::Event;
use crate::paxos::message::Repair;
use crate::paxos::state_machine::StateMachine;
use crate::types::{Bug, Epoch, Index, Instant, LearnerId, Slot, planted};

/// A round lasts for so many reports.
const REPORTS_A_ROUND: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct Audit {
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

    /// Replies to the requests for slots that are delivered by now. A request for a slot whose hash
    /// is no longer remembered is dropped. Its sender asks about a newer slot once it has one.
    pub(super) fn answer(&mut self, replica: &Replica, out: &mut Vec<Effect>) {
        self.questions.retain(|&learner, &mut slot| {
            out.extend(replica.hash_after(slot).map(|hash| Repair::Hash(slot, hash).to(learner)));
            slot > replica.log().slot()
        });
    }

    /// Whether it is time for [`Audit::next_round`].
    pub(super) fn is_due(&self, now: Instant) -> bool {
        now >= self.next_round_at
    }

    /// Judges the current round by the replies that have arrived, and begins the next round.
    pub(super) fn next_round(
        &mut self,
        now: Instant,
        context: &Context,
        epoch: &Epoch,
        log: &StateMachine,
        repair: &mut RepairState,
        out: &mut Vec<Effect>,
    ) {
        if let Some(dispute) = self.judge(epoch, true) {
            dispute.report(repair, out);
        }
        let me = context.me();
        let others = epoch.learners.iter().filter(|learner| **learner != me);
        out.extend(others.map(|learner| Repair::AskHash(log.slot()).to(*learner)));
        let own = hash_of(log);
        // This learner's own hash counts only if the epoch lists this learner.
        let answers = epoch.learners.contains(&me).then_some((me, own)).into_iter().collect();
        self.round = Some(Round { slot: log.slot(), index: log.index(), own, answers });
        self.next_round_at = now + context.settings().report * REPORTS_A_ROUND;
    }

    /// Handles the `hash` that the learner `from` has after `slot`.
    pub(super) fn on_hash(
        &mut self,
        epoch: &Epoch,
        from: LearnerId,
        slot: Slot,
        hash: u128,
        repair: &mut RepairState,
        out: &mut Vec<Effect>,
    ) {
        // A hash for any other slot is a late reply, and cannot be compared with this round's.
        let Some(round) = self.round.as_mut().filter(|round| round.slot == slot) else { return };
        round.answers.insert(from, hash);
        if let Some(dispute) = self.judge(epoch, false) {
            dispute.report(repair, out);
        }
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

impl Dispute {
    /// Tells the host what to do about the dispute.
    fn report(self, repair: &mut RepairState, out: &mut Vec<Effect>) {
        let Self { learner, index, is_new, is_outvoted } = self;
        if is_new {
            repair.ask_host(Duty::Scrub);
            out.push(Effect::Event(Event::Diverged { learner, index }));
            out.push(Effect::Diverged { learner, index });
        }
        if is_outvoted {
            repair.ask_host(Duty::BeginAgain);
        }
    }
}
