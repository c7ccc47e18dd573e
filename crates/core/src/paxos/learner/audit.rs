//! Detects a learner whose state differs from the others, even while nothing is written.
//!
//! All learners apply the same slots, so their states can differ only through a bug or through
//! damage that no checksum has caught. In each round of the audit, a learner asks the learners of
//! its epoch for their hashes after its own newest slot. Each learner judges only itself:
//!
//! - If a majority has its hash, the learner is healthy.
//! - If a majority has another hash, the learner is *outvoted*, and starts again with no data.
//! - If some hashes differ and none has a majority, its state is *disputed*. The learner stops
//!   serving until a majority exists.

use std::collections::BTreeMap;

use super::context::Context;
use super::repair::Repairs;
use super::replica::{Replica, audit_hash_of};
use super::{Effect, RepairAction};
use crate::paxos::event::Event;
use crate::paxos::message::Repair;
use crate::paxos::state_machine::StateMachine;
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, Index, Instant, LearnerId, Slot};

/// Learners compare their state hashes once in this many report intervals.
const REPORT_INTERVALS_PER_AUDIT_ROUND: u32 = 10;

/// Periodically compares this learner's state hash with those of the other learners, and serves
/// their requests for its hash.
#[derive(Debug, Default)]
pub(super) struct StateAudit {
    /// For each other learner, the slot after which it wants this learner's state hash. A request
    /// waits here until that slot is delivered.
    hash_requests: BTreeMap<LearnerId, Slot>,
    /// The current comparison of state hashes, until its result is known.
    round: Option<AuditRound>,
    /// When to begin the next comparison of state hashes.
    next_round_at: Instant,
    /// A learner whose state differs from this learner's, while no majority agrees with this
    /// learner. `None` unless the state is disputed.
    disagreeing_learner: Option<LearnerId>,
}

/// One comparison of the learners' hashes after `slot`.
#[derive(Debug)]
struct AuditRound {
    slot: Slot,
    /// The highest index in the list of values at `slot`, for reporting a mismatch.
    index: Index,
    /// This learner's state hash after `slot`.
    own_hash: u128,
    /// The hashes that have arrived, including this learner's own if the epoch lists it.
    hashes: BTreeMap<LearnerId, u128>,
}

/// The result of a comparison of state hashes in which another learner had a different state, and
/// no majority agreed with this learner.
#[derive(Debug, Clone, Copy)]
struct Dispute {
    /// A learner whose hash differs.
    learner: LearnerId,
    /// The highest index in the list of values when the states were compared.
    index: Index,
    /// Whether the dispute has only begun with this comparison of the hashes.
    is_new: bool,
    /// Whether a majority agrees on another hash.
    is_outvoted: bool,
}

impl StateAudit {
    /// Queues another learner's request for this learner's state hash after `slot`. This replaces
    /// any earlier request from the same learner.
    pub(super) fn on_hash_request(&mut self, from: LearnerId, slot: Slot) {
        self.hash_requests.insert(from, slot);
    }

    /// Whether another learner's state differs, and no majority agrees with this learner.
    pub(super) const fn is_disputed(&self) -> bool {
        self.disagreeing_learner.is_some()
    }

    /// Whether `learner` may get a copy of this learner's state. While the learners' state hashes
    /// disagree and none has a majority, this state may be wrong. Copying it could create a
    /// majority for the wrong state. So only the disagreeing learner may get a copy: if it asks for
    /// one, it has lost its own state anyway.
    pub(super) fn may_send_state_to(&self, learner: LearnerId) -> bool {
        self.disagreeing_learner.is_none_or(|disagreeing_learner| disagreeing_learner == learner)
    }

    /// Replies to the requests for slots that are delivered by now. A request for a slot whose hash
    /// is no longer remembered is dropped. Its sender asks about a newer slot once it has one.
    pub(super) fn send_requested_hashes(&mut self, replica: &Replica, out: &mut Vec<Effect>) {
        self.hash_requests.retain(|&learner, &mut slot| {
            out.extend(
                replica
                    .hash_after(slot)
                    .map(|hash| Repair::Hash(slot, hash).into_send_effect(learner)),
            );
            slot > replica.state_machine().slot()
        });
    }

    /// Whether it is time for [`StateAudit::start_next_round`].
    pub(super) fn is_due(&self, now: Instant) -> bool {
        now >= self.next_round_at
    }

    /// Ends the current comparison of state hashes with the replies that have arrived, and begins
    /// the next one.
    pub(super) fn start_next_round(
        &mut self,
        now: Instant,
        context: &Context,
        epoch: &Epoch,
        state_machine: &StateMachine,
        repair: &mut Repairs,
        out: &mut Vec<Effect>,
    ) {
        if let Some(dispute) = self.conclude_round(epoch, true) {
            dispute.report(repair, out);
        }
        let me = context.me();
        let others = epoch.learners.iter().filter(|learner| **learner != me);
        out.extend(
            others.map(|learner| Repair::AskHash(state_machine.slot()).into_send_effect(*learner)),
        );
        let own_hash = audit_hash_of(state_machine);
        // This learner's own hash counts only if the epoch lists this learner.
        let hashes = epoch.learners.contains(&me).then_some((me, own_hash)).into_iter().collect();
        self.round = Some(AuditRound {
            slot: state_machine.slot(),
            index: state_machine.index(),
            own_hash,
            hashes,
        });
        self.next_round_at = now + context.settings().report * REPORT_INTERVALS_PER_AUDIT_ROUND;
    }

    /// Handles the `hash` that the learner `from` has after `slot`.
    pub(super) fn on_hash(
        &mut self,
        epoch: &Epoch,
        from: LearnerId,
        slot: Slot,
        hash: u128,
        repair: &mut Repairs,
        out: &mut Vec<Effect>,
    ) {
        // A hash for any other slot is a late reply, and cannot be compared with this round's.
        let Some(round) = self.round.as_mut().filter(|round| round.slot == slot) else { return };
        round.hashes.insert(from, hash);
        if let Some(dispute) = self.conclude_round(epoch, false) {
            dispute.report(repair, out);
        }
    }

    /// Ends the current comparison of state hashes, if the replies allow a verdict. With
    /// `is_timed_out`, no more replies are awaited. Returns `None` if the learner is healthy, or if
    /// nothing can be concluded yet.
    fn conclude_round(&mut self, epoch: &Epoch, is_timed_out: bool) -> Option<Dispute> {
        let AuditRound { index, own_hash, hashes, .. } = self.round.as_ref()?;
        // A learner that the epoch does not list may compare its own hash with the others. But its
        // hash is not counted towards a majority.
        let counted = || hashes.iter().filter(|(learner, _)| epoch.learners.contains(learner));
        let has_majority = |hash| {
            counted().filter(|(_, other)| *other == hash).count() >= epoch.learner_majority()
        };
        let is_outvoted = counted().any(|(_, hash)| {
            hash != own_hash && (has_majority(hash) || planted(Bug::MinorityWins))
        });
        if has_majority(own_hash) && !is_outvoted {
            self.disagreeing_learner = None;
            self.round = None;
            return None;
        }
        // Wait for the missing replies, because they may still give this learner's hash a majority.
        // Waiting is pointless only if another hash has a majority already.
        let is_complete = is_timed_out || counted().count() == epoch.learners.len();
        let differing = counted().find(|(_, hash)| *hash != own_hash);
        let (&learner, _) = differing.filter(|_| is_outvoted || is_complete)?;
        let is_new = self.disagreeing_learner.replace(learner).is_none();
        let dispute = Dispute { learner, index: *index, is_new, is_outvoted };
        self.round = None;
        Some(dispute)
    }
}

impl Dispute {
    /// Reports the dispute, and queues the repair actions that it calls for.
    fn report(self, repair: &mut Repairs, out: &mut Vec<Effect>) {
        let Self { learner, index, is_new, is_outvoted } = self;
        if is_new {
            repair.queue_action(RepairAction::Scrub);
            out.push(Effect::Event(Event::Diverged { learner, index }));
            out.push(Effect::Diverged { learner, index });
        }
        if is_outvoted {
            repair.queue_action(RepairAction::BeginAgain);
        }
    }
}
