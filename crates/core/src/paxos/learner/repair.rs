//! The learner's part in repairing a damaged log (ADR 0049).
//!
//! Damage to a file leaves *holes*: ranges of indices whose values this learner has lost. Its state
//! machine is unaffected, so it keeps delivering slots while it requests the lost values from the
//! other learners, one hole and one learner at a time. The learner does not touch files itself. It
//! queues repair actions, which the host carries out.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::Effect;
use super::context::Context;
use crate::paxos::log_file::{Condition, StoredEntry, Supply};
use crate::paxos::message::{Outbound, Repair, ToLearner};
use crate::paxos::scrub::FileId;
use crate::paxos::standby::Rereads;
use crate::types::planted::{Bug, planted};
use crate::types::{Index, Instant, LearnerId};

/// The learner buffers fetched values until they reach this many bytes. It then passes them to the
/// log, which writes them as one file.
const FETCHED_VALUES_BUFFER_BYTES: usize = 16 << 20;

/// The learner waits at most this many resend intervals for values, or for the log to store them.
const TIMEOUT_RESEND_INTERVALS_MAX: u32 = 8;

/// The maximum number of queued repair actions. It bounds their memory if they are never taken.
const QUEUED_ACTIONS_MAX: usize = 256;

/// An action that the task which runs the learner must carry out, so that damage gets repaired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairAction {
    /// Read the values from the first index through the second, and send them in a
    /// [`Repair::Values`] to the learner with this id.
    SendValues(LearnerId, Index, Index),
    /// Pass these recovered values, or this notification, to the writer of the log files.
    Supply(Supply),
    /// Check the memory and all files for damage now. Another learner has received damaged bytes
    /// from this one, or has a different state.
    Scrub,
    /// A majority of the learners has a different state, or a snapshot contradicts the delivered
    /// slots. Keep the files for the operator, and start again with an empty directory.
    BeginAgain,
}

/// Fetches the values that this learner has lost, and queues the repair actions that have not been
/// carried out yet.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    /// The queued actions, which the task that runs the learner takes and carries out.
    actions: Vec<RepairAction>,
    /// Whether [`Supply::CaughtUp`] has been queued.
    has_reported_caught_up: bool,
    /// When to read the damaged files in quarantine again. `None` unless there are such files, and
    /// the log is missing something that they might contain.
    quarantine_rereads: Option<Rereads>,
    /// The last request for values. Cleared when its reply arrives with values.
    pending_request: Option<ValuesRequest>,
    /// The earliest time for the next request.
    next_request_at: Instant,
    /// The end of the wait for the last request. A message that begins to arrive by this time may
    /// be the reply, so the request is not repeated while it arrives.
    reply_expected_until: Instant,
    /// The timeout for a reply, in resend intervals. Each request raises it, and each timely reply
    /// lowers it.
    timeout_resend_intervals: u32,
    /// Selects which learner to ask next for which range of lost values. It counts through all such
    /// pairs in a round-robin.
    round_robin_position: usize,
    /// Fetched values that were not passed to the log yet.
    fetched_values: Vec<StoredEntry>,
    /// The index through which each other learner has deleted its values.
    deleted_index_by_learner: BTreeMap<LearnerId, Index>,
    /// The learners that cannot supply a range of lost values, according to their replies. Each is
    /// paired with the first index of that range.
    learners_lacking_hole: BTreeSet<(LearnerId, Index)>,
}

/// A request to `learner` for the values from `first` through `last`.
#[derive(Debug, Clone, Copy)]
struct ValuesRequest {
    learner: LearnerId,
    /// The list index of the first requested value.
    first: Index,
    /// The list index of the last requested value.
    last: Index,
}

impl Repairs {
    /// Queues a repair action for `Learner::take_duties`.
    pub(super) fn queue_action(&mut self, action: RepairAction) {
        self.actions.push(action);
    }

    pub(super) fn take_actions(&mut self) -> Vec<RepairAction> {
        std::mem::take(&mut self.actions)
    }

    /// Drops the repair actions beyond [`QUEUED_ACTIONS_MAX`]. Call this before handling a peer's
    /// message.
    pub(super) fn drop_excess_actions(&mut self) {
        self.actions.truncate(QUEUED_ACTIONS_MAX);
    }

    /// Tells the writer of the log files that the learner has caught up: the log has every write
    /// that was confirmed before this start. Only the first call has an effect.
    pub(super) fn on_caught_up(&mut self) {
        if !std::mem::replace(&mut self.has_reported_caught_up, true) {
            self.actions.push(RepairAction::Supply(Supply::CaughtUp));
        }
    }

    /// Whether `learner` may have values that this learner has lost.
    pub(super) fn may_need_values_from(&self, condition: &Condition, learner: LearnerId) -> bool {
        // Which values a damaged file has lost is known only after that file is repaired. Until
        // then, assume that it has lost some.
        let has_damaged_log = condition.damaged.iter().any(|file| matches!(file, FileId::Log(_)));
        let may_fill = |hole: &RangeInclusive<Index>| {
            !self.learners_lacking_hole.contains(&(learner, *hole.start()))
        };
        (has_damaged_log || condition.holes.iter().any(may_fill)) && !planted(Bug::StoredWithHoles)
    }

    /// Handles a new report of the log's `holes`, which are the index ranges of lost values.
    /// `before` holds the holes of the previous report.
    pub(super) fn on_lost_ranges_reported(
        &mut self,
        before: &[RangeInclusive<Index>],
        holes: &[RangeInclusive<Index>],
    ) {
        self.learners_lacking_hole
            .retain(|(_, first)| holes.iter().any(|hole| hole.start() == first));
        if self.pending_request.is_none() && before != holes {
            // The ranges of lost values have changed: the log has stored the fetched values, or
            // found new damage. So the next request need not wait.
            self.next_request_at = Instant::default();
        }
    }

    /// Handles a large message that began to arrive at `began_at`, and is only partly received. If
    /// it may be the awaited reply, the next request is postponed to `until`.
    pub(super) fn on_long_message_arriving(&mut self, began_at: Instant, until: Instant) {
        if self.pending_request.is_some()
            && began_at <= self.reply_expected_until
            && !planted(Bug::AskValuesWhileArriving)
        {
            self.next_request_at = self.next_request_at.max(until);
        }
    }

    /// Asks the next learner for the next range of lost values, unless a reply may still arrive.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        context: &Context,
        has_no_source_for_slots: bool,
        out: &mut Vec<Effect>,
    ) {
        let condition = &context.disk.condition;
        self.reread_quarantined_files_if_due(now, condition, has_no_source_for_slots);
        if now < self.next_request_at {
            return;
        }
        // The learner that was asked last may have stopped replying halfway. Keep the values that
        // it has sent so far.
        self.pass_fetched_values_to_log();
        let holes = &condition.holes;
        let learners = &context.peers.learners;
        // Ask other learners only if `needs_others` is set. Until then, the log may still recover
        // the lost values from its own files.
        if holes.is_empty() || learners.is_empty() || !condition.needs_others {
            return;
        }
        self.round_robin_position = self.round_robin_position.wrapping_add(1);
        let learner = learners.iter().nth(self.round_robin_position % learners.len());
        let hole = holes.get(self.round_robin_position / learners.len() % holes.len());
        if let (Some(&learner), Some(hole)) = (learner, hole) {
            let request = ValuesRequest { learner, first: *hole.start(), last: *hole.end() };
            self.send_request(now, context.settings().resend, request, out);
        }
    }

    /// Handles the reply of `learner` to a request for the values from the index `first` on.
    pub(super) fn on_values(
        &mut self,
        now: Instant,
        context: &Context,
        learner: LearnerId,
        first: Index,
        entries: Vec<StoredEntry>,
        out: &mut Vec<Effect>,
    ) {
        let Some((_, reached)) = entries.last().and_then(StoredEntry::list_only) else {
            // An empty reply means that `learner` does not have the lost values. Remember that, so
            // that this learner does not delay the removal of `learner` from the cluster in the
            // hope of getting them.
            self.learners_lacking_hole.insert((learner, first));
            self.timeout_resend_intervals = 0;
            return;
        };
        self.learners_lacking_hole.remove(&(learner, first));
        let matches =
            |request: &mut ValuesRequest| request.learner == learner && request.first == first;
        let Some(request) = self.pending_request.take_if(matches) else {
            // The reply is to an earlier request, but its values are just as good.
            self.actions.push(RepairAction::Supply(Supply::Values(entries)));
            return;
        };
        self.timeout_resend_intervals = self.timeout_resend_intervals.saturating_sub(1);
        self.fetched_values.extend(entries);
        let bytes: usize = self.fetched_values.iter().map(|entry| entry.batch.len()).sum();
        let resend = context.settings().resend;
        if reached < request.last && bytes < FETCHED_VALUES_BUFFER_BYTES {
            self.send_request(now, resend, ValuesRequest { first: reached.next(), ..request }, out);
        } else {
            self.pass_fetched_values_to_log();
            // The log reports these values as lost until it has stored them. Wait for that, so that
            // they are not fetched again.
            self.next_request_at = now + resend * TIMEOUT_RESEND_INTERVALS_MAX;
        }
    }

    /// Records that `learner` has deleted its values through `index`. Once all other learners have
    /// deleted a value, the log is told so, because no learner can supply that value any more.
    pub(super) fn on_values_deleted_by(
        &mut self,
        context: &Context,
        learner: LearnerId,
        index: Index,
    ) {
        self.deleted_index_by_learner.insert(learner, index);
        // `None` is the minimum, so a learner that has not replied yet prevents any conclusion.
        let deleted_by = |learner| self.deleted_index_by_learner.get(learner).copied();
        let deleted_by_all = context.peers.learners.iter().map(deleted_by).min().flatten();
        if let Some(index) = deleted_by_all.filter(|index| *index > Index::ZERO) {
            self.actions.push(RepairAction::Supply(Supply::Forgotten(index)));
        }
    }

    /// Lets the log read its quarantined files again from time to time, while values or slots are
    /// missing. The damage may have been a temporary read error.
    fn reread_quarantined_files_if_due(
        &mut self,
        now: Instant,
        condition: &Condition,
        has_no_source_for_slots: bool,
    ) {
        if !condition.has_aside || condition.holes.is_empty() && !has_no_source_for_slots {
            self.quarantine_rereads = None;
        } else if self.quarantine_rereads.get_or_insert_with(|| Rereads::after(now)).begins(now) {
            self.actions.push(RepairAction::Supply(Supply::Stuck));
        }
    }

    /// Asks another learner for a range of lost values, and starts the timeout for its reply.
    fn send_request(
        &mut self,
        now: Instant,
        resend: Duration,
        request: ValuesRequest,
        out: &mut Vec<Effect>,
    ) {
        self.timeout_resend_intervals =
            (self.timeout_resend_intervals + 1).min(TIMEOUT_RESEND_INTERVALS_MAX);
        let timeout_at = now + resend * self.timeout_resend_intervals;
        self.pending_request = Some(request);
        self.next_request_at = timeout_at;
        self.reply_expected_until = timeout_at;
        out.push(
            Repair::FetchValues(request.first, request.last).into_send_effect(request.learner),
        );
    }

    /// Queues an action that hands the buffered values to the writer of the log files.
    fn pass_fetched_values_to_log(&mut self) {
        if !self.fetched_values.is_empty() {
            self.actions.push(RepairAction::Supply(Supply::Values(std::mem::take(
                &mut self.fetched_values,
            ))));
        }
    }
}

impl Repair {
    /// Returns the effect that sends this message to `learner`.
    pub(super) const fn into_send_effect(self, learner: LearnerId) -> Effect {
        Effect::Send(Outbound::Learner(learner, ToLearner::Repair(self)))
    }
}
