//! Reports a learner's progress to the acceptors and proposers.
//!
//! Acceptors may trim a slot from their journals only when a majority of the learners has it on
//! disk, so they need each learner's *durable* slot. Proposers keep no state machine, so they learn
//! the format version, the quota and the applied configuration file from the report of the
//! *delivered* slot. Before a leader changes the members, it also asks to be notified as soon as a
//! particular slot is durable.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Effect;
use super::context::Context;
use super::repair::Repairs;
use crate::paxos::message::{Outbound, ToAcceptor, ToProposer};
use crate::paxos::state_machine::StateMachine;
use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, Epoch, Instant, LearnerId, ProposerId, Slot};

/// Without progress, the reports are repeated after this many report intervals.
const REPORT_INTERVALS_PER_REPEAT: u32 = 10;

/// The timer for the progress reports to acceptors and proposers. The learner's other periodic work
/// runs on the same timer.
#[derive(Debug)]
pub(super) struct ReportTimer {
    due_at: Instant,
}

impl ReportTimer {
    /// Returns a timer that is due at once.
    pub(super) const fn new(now: Instant) -> Self {
        Self { due_at: now }
    }

    /// Returns when the next periodic report is due.
    #[inline]
    pub(super) const fn deadline(&self) -> Instant {
        self.due_at
    }

    /// Returns whether the timer is due. If so, restarts it for `period`.
    pub(super) fn restart_if_due(&mut self, now: Instant, period: Duration) -> bool {
        let is_due = now >= self.due_at;
        if is_due {
            self.due_at = now + period;
        }
        is_due
    }

    /// Makes the timer due no later than `at`.
    pub(super) fn make_due_by(&mut self, at: Instant) {
        self.due_at = self.due_at.min(at);
    }
}

/// The progress that a learner has last reported, and the replies that it still owes to leaders.
#[derive(Debug)]
pub(super) struct Reports {
    /// The number of report intervals until the reports are repeated even without progress.
    intervals_until_repeat: u32,
    /// The slot in the last report to the acceptors.
    last_reported_durable: Slot,
    /// The delivered slot that was last reported to the proposers, and the leader's ballot at that
    /// time. `None` if some proposer may not have received a report yet.
    last_reported_delivered: Option<(Slot, Option<Ballot>)>,
    /// The newest `AwaitStored` request of each proposer that has no reply yet.
    awaited_slots: BTreeMap<ProposerId, AwaitedSlot>,
}

/// A leader's request to be notified when `slot` is durable.
#[derive(Debug)]
struct AwaitedSlot {
    /// Identifies the leader's request. The reply repeats this number.
    nonce: u64,
    slot: Slot,
    /// The learners that the leader is about to remove.
    leaving_learners: BTreeSet<LearnerId>,
}

impl Reports {
    pub(super) const fn new() -> Self {
        Self {
            intervals_until_repeat: REPORT_INTERVALS_PER_REPEAT,
            last_reported_durable: Slot::ZERO,
            last_reported_delivered: None,
            awaited_slots: BTreeMap::new(),
        }
    }

    /// Returns the slot that was last reported as durable.
    pub(super) const fn last_reported_durable(&self) -> Slot {
        self.last_reported_durable
    }

    /// Makes the next [`Reports::send`] report even without progress.
    pub(super) const fn force_next_report(&mut self) {
        self.intervals_until_repeat = 1;
    }

    /// Schedules a report to the proposers, because the changed peers may include a new proposer.
    pub(super) const fn on_peers(&mut self) {
        self.last_reported_delivered = None;
    }

    /// Forgets the reports and requests of the previous epoch, which do not count in a new one.
    pub(super) fn on_epoch(&mut self) {
        self.awaited_slots.clear();
        self.last_reported_durable = Slot::ZERO;
        self.last_reported_delivered = None;
    }

    /// Reports `safe_slot` as durable to the acceptors, and the delivered slot to the proposers. A
    /// report is sent only if it has changed, or if its periodic repeat is due. Call this once per
    /// report interval.
    pub(super) fn send(
        &mut self,
        context: &Context,
        epoch: &Epoch,
        state_machine: &StateMachine,
        safe_slot: Slot,
        leader: Option<Ballot>,
        out: &mut Vec<Effect>,
    ) {
        // Repeat the report now and then, even without progress. An acceptor whose journal has
        // grown may then be able to trim it.
        self.intervals_until_repeat = self.intervals_until_repeat.saturating_sub(1);
        let is_due = safe_slot != self.last_reported_durable || self.intervals_until_repeat == 0;
        if is_due {
            self.last_reported_durable = safe_slot;
            self.intervals_until_repeat = REPORT_INTERVALS_PER_REPEAT;
            for &acceptor in epoch.acceptors.keys() {
                let report = durable_report(context, state_machine, safe_slot);
                out.push(Effect::Send(Outbound::Acceptor(acceptor, report)));
            }
        }
        let delivered = (state_machine.slot(), leader);
        let has_news = self.last_reported_delivered.replace(delivered) != Some(delivered);
        if has_news || is_due {
            for &proposer in &context.peers.proposers {
                out.push(Effect::Send(Outbound::Proposer(
                    proposer,
                    delivered_report(context, state_machine),
                )));
            }
        }
    }

    /// Records that `leader` is waiting for `slot` to become durable, before it removes the
    /// `leaving_learners`. This replaces any earlier request of that leader.
    pub(super) fn on_await_stored(
        &mut self,
        leader: ProposerId,
        nonce: u64,
        slot: Slot,
        leaving_learners: BTreeSet<LearnerId>,
    ) {
        self.awaited_slots.insert(leader, AwaitedSlot { nonce, slot, leaving_learners });
    }

    /// Replies to each leader that waits for a slot to become durable, if that slot is at most
    /// `safe_slot`. The leader may remove learners after the reply. So the reply is delayed while
    /// this learner may need one of those learners to recover lost values.
    pub(super) fn send_stored_replies(
        &mut self,
        context: &Context,
        safe_slot: Slot,
        repair: &Repairs,
        out: &mut Vec<Effect>,
    ) {
        self.awaited_slots.retain(|&proposer, AwaitedSlot { nonce, slot, leaving_learners }| {
            let is_needed = |learner: &LearnerId| {
                repair.may_need_values_from(&context.disk.condition, *learner)
            };
            let is_stored = *slot <= safe_slot && !leaving_learners.iter().any(is_needed);
            if is_stored {
                let stored = ToProposer::Stored { learner: context.me(), nonce: *nonce };
                out.push(Effect::Send(Outbound::Proposer(proposer, stored)));
            }
            !is_stored
        });
    }
}

/// Returns the report that tells an acceptor that the slots through `safe_slot` are durable.
pub(super) fn durable_report(
    context: &Context,
    state_machine: &StateMachine,
    safe_slot: Slot,
) -> ToAcceptor {
    ToAcceptor::Durable {
        learner: context.me(),
        storage: context.config.storage,
        slot: if planted(Bug::ReportUndurable) { state_machine.slot() } else { safe_slot },
        format: state_machine.format(),
    }
}

/// Returns the report that tells a proposer how far `state_machine` has advanced.
pub(super) fn delivered_report(context: &Context, state_machine: &StateMachine) -> ToProposer {
    ToProposer::Delivered {
        learner: context.me(),
        slot: state_machine.slot(),
        format: Some(state_machine.format()),
        quota: state_machine.store().quota(),
        file: state_machine.file(),
    }
}
