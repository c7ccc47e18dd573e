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

/// Fetched values are passed to the log, which writes them as one value file, once they have
/// reached this many bytes.
const GATHERED_BYTES_MAX: usize = 16 << 20;

/// The learner waits at most this many resend intervals for values, or for the log to store them.
const WAIT_FACTOR_MAX: u32 = 8;

/// The maximum number of queued repair actions. It bounds their memory if they are never taken.
const ACTIONS_MAX: usize = 256;

/// An action that the task which runs the learner must carry out, so that damage gets repaired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RepairAction {
    /// Read the values from the first index through the second, and send them to this learner in a
    /// [`Repair::Values`].
    SendValues(LearnerId, Index, Index),
    /// Pass these recovered values, or this notification, to the writer of the log files.
    Supply(Supply),
    /// Check the memory and all files now, because another learner has received damaged bytes from
    /// this one, or has a different state.
    Scrub,
    /// A majority of the learners has a different state. Keep the files for the operator, and start
    /// again with an empty directory.
    BeginAgain,
}

/// Fetches the values that this learner has lost, and queues the repair actions that have not been
/// carried out yet.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    actions: Vec<RepairAction>,
    /// Whether [`Supply::CaughtUp`] has been queued.
    has_reported_caught_up: bool,
    /// When to read the quarantined files again. `None` unless there are such files, and the log is
    /// missing something that they might contain.
    rereads: Option<Rereads>,
    /// The last request for values. Cleared when its reply arrives with values.
    request: Option<ValuesRequest>,
    /// The earliest time for the next request.
    next_request_at: Instant,
    /// A message that begins to arrive by this time may be the reply to the last request.
    reply_expected_until: Instant,
    /// The timeout for a reply, in resend intervals. Each request raises it, and each timely reply
    /// lowers it.
    wait_factor: u32,
    /// The position in the round-robin over all pairs of a learner and a range of lost values.
    turn: usize,
    /// Fetched values that were not passed to the log yet.
    gathered: Vec<StoredEntry>,
    /// The index through which each other learner has deleted its values.
    deleted_elsewhere: BTreeMap<LearnerId, Index>,
    /// Each learner that has replied that it does not have a range of lost values, with the first
    /// index of that range.
    empty_replies: BTreeSet<(LearnerId, Index)>,
}

/// A request to `learner` for the values from `first` through `last`.
#[derive(Debug, Clone, Copy)]
struct ValuesRequest {
    learner: LearnerId,
    first: Index,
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

    /// Drops the repair actions beyond [`ACTIONS_MAX`]. Call this before handling a peer's message.
    pub(super) fn limit_actions(&mut self) {
        self.actions.truncate(ACTIONS_MAX);
    }

    /// Notifies the log's writer that the log now has every write that was confirmed before the log
    /// was opened. Only the first call has an effect.
    pub(super) fn on_caught_up(&mut self) {
        if !std::mem::replace(&mut self.has_reported_caught_up, true) {
            self.actions.push(RepairAction::Supply(Supply::CaughtUp));
        }
    }

    /// Whether `learner` may have values that this learner has lost.
    pub(super) fn needs(&self, condition: &Condition, learner: LearnerId) -> bool {
        // The values in a damaged log file are listed as lost only once the file is repaired, so
        // assume already that some are.
        let has_damaged_log = condition.damaged.iter().any(|file| matches!(file, FileId::Log(_)));
        let may_fill =
            |hole: &RangeInclusive<Index>| !self.empty_replies.contains(&(learner, *hole.start()));
        (has_damaged_log || condition.holes.iter().any(may_fill)) && !planted(Bug::StoredWithHoles)
    }

    /// Handles a new report of the log's `holes`, which are the index ranges of lost values.
    /// `before` holds the holes of the previous report.
    pub(super) fn on_holes(
        &mut self,
        before: &[RangeInclusive<Index>],
        holes: &[RangeInclusive<Index>],
    ) {
        self.empty_replies.retain(|(_, first)| holes.iter().any(|hole| hole.start() == first));
        if self.request.is_none() && before != holes {
            // The log has stored the last values, or found new damage. There is no need to wait.
            self.next_request_at = Instant::default();
        }
    }

    /// Handles a long message that began to arrive at `began_at`, and is still incomplete. If it
    /// may be the awaited reply, the next request is postponed to `until`.
    pub(super) fn on_arriving(&mut self, began_at: Instant, until: Instant) {
        if self.request.is_some()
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
        is_stranded: bool,
        out: &mut Vec<Effect>,
    ) {
        let condition = &context.disk.condition;
        self.tick_rereads(now, condition, is_stranded);
        if now < self.next_request_at {
            return;
        }
        // If the last learner stopped replying in the middle of a hole, keep what it has sent.
        self.pass_gathered_to_log();
        let holes = &condition.holes;
        let learners = &context.peers.learners;
        // Without `needs_others`, the log may still fill its holes from its own files.
        if holes.is_empty() || learners.is_empty() || !condition.needs_others {
            return;
        }
        self.turn = self.turn.wrapping_add(1);
        let learner = learners.iter().nth(self.turn % learners.len());
        let hole = holes.get(self.turn / learners.len() % holes.len());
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
            // That learner does not have the values, so its removal from the cluster need not wait
            // for them.
            self.empty_replies.insert((learner, first));
            self.wait_factor = 0;
            return;
        };
        self.empty_replies.remove(&(learner, first));
        let matches =
            |request: &mut ValuesRequest| request.learner == learner && request.first == first;
        let Some(request) = self.request.take_if(matches) else {
            // The reply is to an earlier request, but its values are just as good.
            self.actions.push(RepairAction::Supply(Supply::Values(entries)));
            return;
        };
        self.wait_factor = self.wait_factor.saturating_sub(1);
        self.gathered.extend(entries);
        let bytes: usize = self.gathered.iter().map(|entry| entry.batch.len()).sum();
        let resend = context.settings().resend;
        if reached < request.last && bytes < GATHERED_BYTES_MAX {
            self.send_request(now, resend, ValuesRequest { first: reached.next(), ..request }, out);
        } else {
            self.pass_gathered_to_log();
            // The hole remains until the log has stored the values. Do not fetch them again.
            self.next_request_at = now + resend * WAIT_FACTOR_MAX;
        }
    }

    /// Records that `learner` has deleted its values through `index`. Once all other learners have
    /// deleted a value, the log is told so, because no learner can supply that value any more.
    pub(super) fn on_deleted_elsewhere(
        &mut self,
        context: &Context,
        learner: LearnerId,
        index: Index,
    ) {
        self.deleted_elsewhere.insert(learner, index);
        // `None` is the minimum, so a learner that has not replied yet prevents any conclusion.
        let deleted_by = |learner| self.deleted_elsewhere.get(learner).copied();
        let deleted_by_all = context.peers.learners.iter().map(deleted_by).min().flatten();
        if let Some(index) = deleted_by_all.filter(|index| *index > Index::ZERO) {
            self.actions.push(RepairAction::Supply(Supply::Forgotten(index)));
        }
    }

    /// Lets the log read its quarantined files again from time to time, while values or slots are
    /// missing. The damage may have been a temporary read error.
    fn tick_rereads(&mut self, now: Instant, condition: &Condition, is_stranded: bool) {
        if !condition.has_aside || condition.holes.is_empty() && !is_stranded {
            self.rereads = None;
        } else if self.rereads.get_or_insert_with(|| Rereads::after(now)).begins(now) {
            self.actions.push(RepairAction::Supply(Supply::Stuck));
        }
    }

    fn send_request(
        &mut self,
        now: Instant,
        resend: Duration,
        request: ValuesRequest,
        out: &mut Vec<Effect>,
    ) {
        self.wait_factor = (self.wait_factor + 1).min(WAIT_FACTOR_MAX);
        let timeout_at = now + resend * self.wait_factor;
        self.request = Some(request);
        self.next_request_at = timeout_at;
        self.reply_expected_until = timeout_at;
        out.push(Repair::FetchValues(request.first, request.last).to(request.learner));
    }

    fn pass_gathered_to_log(&mut self) {
        if !self.gathered.is_empty() {
            self.actions
                .push(RepairAction::Supply(Supply::Values(std::mem::take(&mut self.gathered))));
        }
    }
}

impl Repair {
    /// Returns the effect that sends this message to `learner`.
    pub(super) const fn to(self, learner: LearnerId) -> Effect {
        Effect::Send(Outbound::Learner(learner, ToLearner::Repair(self)))
    }
}
