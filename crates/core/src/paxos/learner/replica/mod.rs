//! A learner's copy of the replicated state, with the records that must follow each change to it.
//!
//! Several components need to know something about past slots: the comparisons with other learners
//! need hashes, and uploads need to know how much was written to the keys. The state machine is
//! private to [`Replica`], so no slot can be applied without updating these records.

mod checkpoints;
mod hashes;
mod key_writes;

use bytes::Bytes;

use self::checkpoints::Checkpoints;
use self::hashes::RecentHashes;
pub(super) use self::hashes::audit_hash_of;
use self::key_writes::KeyWriteSizes;
use super::Effect;
use super::context::Context;
use super::notices::Notices;
use super::reports::ReportTimer;
use super::tally::Chosen;
use crate::kv::Store;
use crate::paxos::event::Event;
use crate::paxos::message::Notice;
use crate::paxos::state_machine::{Delivered, StateMachine};
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, FormatVersion, Index, Instant, LearnerId, Slot};

/// The state machine of a learner, and what the learner remembers of the slots applied to it.
#[derive(Debug)]
pub(super) struct Replica {
    /// The state machine: the result of applying the log through the last delivered slot.
    state_machine: StateMachine,
    /// The state hash after each recent slot, which other learners request for comparison.
    recent_hashes: RecentHashes,
    /// The state hashes that learners compare before format version 8.
    checkpoints: Checkpoints,
    /// Estimates the size of the slots with key-value requests.
    key_writes: KeyWriteSizes,
    /// Whether the state cannot be trusted: its hash differed from another learner's, so that
    /// either may be wrong, or a snapshot contradicts it, or it was restored from a backup that the
    /// cluster did not begin with. This lasts until the learner restarts, unlike a mismatch that
    /// `StateAudit` finds.
    has_diverged: bool,
}

/// The result of [`Replica::apply`].
#[derive(Debug)]
#[must_use]
pub(super) enum Applied {
    /// The slot was applied, and the effect that stores it was emitted.
    Done,
    /// The slot was applied. It ends the current epoch, and begins `epoch`. The caller must handle
    /// the epoch, and then pass `delivered` to [`emit_delivered`].
    Seal { epoch: Box<Epoch>, delivered: Delivered },
    /// The slot needs a newer binary. The replica is unusable, and an effect that stops the process
    /// was emitted.
    Unreadable,
}

impl Replica {
    pub(super) fn new(state_machine: StateMachine) -> Self {
        Self {
            recent_hashes: RecentHashes::default(),
            checkpoints: Checkpoints::default(),
            key_writes: KeyWriteSizes::new(&state_machine),
            has_diverged: false,
            state_machine,
        }
    }

    /// Returns the state machine, which has applied the log through the last delivered slot.
    #[inline]
    pub(super) const fn state_machine(&self) -> &StateMachine {
        &self.state_machine
    }

    /// Returns the estimate of how many bytes of delivered slots contain key-value requests.
    pub(super) const fn key_writes(&self) -> &KeyWriteSizes {
        &self.key_writes
    }

    /// Returns whether the state machine has diverged from another learner's, or comes from a
    /// backup that the cluster did not begin with.
    #[inline]
    pub(super) const fn has_diverged(&self) -> bool {
        self.has_diverged
    }

    /// Whether the cluster's format version supports audits, in which learners request each other's
    /// state hashes. Audits replace the older comparison in `checkpoints`.
    pub(super) fn format_has_audits(&self) -> bool {
        self.state_machine.format() >= FormatVersion::REPAIRS
    }

    /// Whether an entry for `slot` can be applied now, without repeating a slot or leaving a gap.
    pub(super) fn is_next_slot(&self, slot: Slot) -> bool {
        slot == self.state_machine.slot().next() || planted(Bug::TakeAnyEntry)
    }

    /// Returns the state hash after `slot`, for comparison with another learner. Returns `None` if
    /// the slot is too old or not delivered yet.
    pub(super) fn hash_after(&self, slot: Slot) -> Option<u128> {
        let current =
            || (slot == self.state_machine.slot()).then(|| audit_hash_of(&self.state_machine));
        self.recent_hashes.get(slot).or_else(current)
    }

    /// Applies `chosen` as the next slot, adds the outcomes of its commands to `notices`, and emits
    /// the effect that stores the slot. A slot that ends the epoch is returned to the caller
    /// instead.
    pub(super) fn apply(
        &mut self,
        now: Instant,
        context: &Context,
        Chosen { ballot, batch }: Chosen,
        report_timer: &mut ReportTimer,
        notices: &mut Notices,
        out: &mut Vec<Effect>,
    ) -> Applied {
        let state_machine = &mut self.state_machine;
        let slot = state_machine.slot().next();
        let position_before = state_machine.position();
        let format_before = state_machine.format();
        out.push(Effect::Event(Event::Learned { ballot, slot }));
        let mut delivered = match state_machine.deliver(slot, ballot, batch) {
            Ok(delivered) => delivered,
            Err(error) => {
                out.push(Effect::Unreadable(error));
                return Applied::Unreadable;
            }
        };
        assert!(state_machine.position() >= position_before, "the position of the log only rises");
        assert!(state_machine.format() >= format_before, "the format version only rises");
        if state_machine.format() > format_before {
            // Report the new format version at once. The leader may be holding back requests until
            // a learner has reported it.
            report_timer.make_due_by(now);
        }
        self.checkpoints.take_if_due(
            context.settings().checkpoint_indices,
            position_before,
            state_machine,
        );
        self.recent_hashes.record_hash(state_machine);
        self.key_writes.record_slot(&delivered);
        for delivery in &mut delivered.deliveries {
            // Leave a large result out of the notice to the gateway, because every learner would
            // send a copy of it. The gateway fetches such a result from one learner instead.
            let result = delivery.answer.take().and_then(|result| {
                if result.is_large() { result.shortened() } else { Some(*result) }
            });
            let keys = result.map_or_else(Bytes::new, |result| result.to_bytes());
            let notice = Notice { id: delivery.id, outcome: delivery.outcome, slot, ballot, keys };
            notices.push(delivery.origin, notice, delivered.format);
        }
        if let Some(epoch) = delivered.begins.take() {
            return Applied::Seal { epoch, delivered };
        }
        emit_delivered(delivered, out);
        Applied::Done
    }

    /// Frees some of the memory that compacted revisions of the keys still occupy. `steps` limits
    /// the work. The visible state does not change.
    pub(super) fn free_compacted_history(&mut self, steps: u64) {
        self.state_machine.free(steps);
    }

    /// Takes the key-value store out of the state machine. The replica is unusable until
    /// [`Replica::replace_state_machine`].
    pub(super) fn take_store(&mut self) -> Store {
        self.key_writes.forget_last_request();
        self.state_machine.take_store()
    }

    /// Replaces this learner's state machine with `state_machine`, which was loaded
    /// from another learner's snapshot. Also updates the state hashes that are kept for comparisons
    /// with other learners.
    pub(super) fn replace_state_machine(&mut self, state_machine: StateMachine) {
        self.recent_hashes.record_hash(&state_machine);
        self.checkpoints.forget_own_hashes();
        self.state_machine = state_machine;
    }

    /// Marks the state as wrong. Returns `true` the first time, so that it is reported only once.
    pub(super) const fn mark_diverged(&mut self) -> bool {
        !std::mem::replace(&mut self.has_diverged, true)
    }

    /// Compares state hashes (checkpoints) with the other learners. First checks the hashes that
    /// arrived before this learner had reached their positions. Then sends this learner's newest
    /// hash to the others. Call this after slots were applied.
    pub(super) fn compare_and_send_checkpoints(
        &mut self,
        context: &Context,
        out: &mut Vec<Effect>,
    ) {
        for (position, (learner, hash)) in self.checkpoints.take_hashes_kept_for_later() {
            self.on_checkpoint(learner, position, hash, out);
        }
        self.checkpoints.send_newest(context, out);
    }

    /// Compares another learner's `hash` at a `position` of the log with this learner's own.
    pub(super) fn on_checkpoint(
        &mut self,
        learner: LearnerId,
        position: Index,
        hash: u128,
        out: &mut Vec<Effect>,
    ) {
        if position > self.state_machine.position() {
            self.checkpoints.keep_hash_for_later(learner, position, hash);
        } else if let Some(index) = self.checkpoints.find_mismatch(position, hash)
            && !self.format_has_audits()
            && self.mark_diverged()
        {
            out.push(Effect::Event(Event::Diverged { learner, index }));
            out.push(Effect::Diverged { learner, index });
        }
    }
}

/// Emits the effects for an applied slot: an event that reports it, and the request to store it.
#[inline]
pub(super) fn emit_delivered(delivered: Delivered, out: &mut Vec<Effect>) {
    let Delivered { slot, ballot, last_index, .. } = delivered;
    out.push(Effect::Event(Event::Delivered { slot, ballot, index: last_index }));
    out.push(Effect::Deliver(delivered));
}
