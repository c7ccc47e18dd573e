//! Flow control: holds new writes back while too many bytes are in flight (the *window* is full).
//!
//! This keeps the backlog on a slow link short. Lease renewals and cancellations overtake the held
//! writes. A held write was never sent, so it can still fail with a certain "not applied".

use std::time::Duration;

use super::{CommandPurpose, Effect, Gateway, Outcome, RejectReason, SessionState, WriteResult};
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, Sequence};

/// The gateway counts as overloaded once the writes in flight take this long. With such a backlog,
/// callers with the default timeout begin to fail.
const OVERLOAD_BACKLOG_TIME_MIN: Duration = Duration::from_secs(2);

/// The gateway reports an overload for this long after a write has failed while flow control held
/// it back.
const OVERLOAD_REPORT_TIME: Duration = Duration::from_secs(10);

impl Gateway {
    /// If the gateway is overloaded, returns a lower bound for how long the writes in flight take.
    /// It is overloaded if flow control holds writes back behind a long backlog, or if such a write
    /// has failed recently.
    #[must_use]
    pub fn backlog(&self, now: Instant) -> Option<Duration> {
        let present = self.held_writes.first().map(|_| self.backlog_time(now));
        let recent = self.last_overload.filter(|(at, _)| now.since(*at) < OVERLOAD_REPORT_TIME);
        present.filter(|time| *time >= OVERLOAD_BACKLOG_TIME_MIN).or(recent.map(|(_, time)| time))
    }

    /// Records an overload if the write `sequence` is about to fail while flow control still holds
    /// it back. Failed writes leave the queue, so the length of the queue alone would hide the
    /// overload.
    pub(super) fn record_overload_if_held(&mut self, now: Instant, sequence: Sequence) {
        if self.held_writes.contains(&sequence) && !self.is_cut_off() {
            self.last_overload = Some((now, self.backlog_time(now)));
        }
    }

    /// Estimates how long the writes in flight take: as measured, or as long as they have already
    /// gone without a reply.
    fn backlog_time(&self, now: Instant) -> Duration {
        self.window.estimated_transfer_time(0).max(self.window.time_without_reply(now))
    }

    /// Returns whether it is too late to send a command for the first time. Its outcome would
    /// hardly arrive before `deadline`. As long as the command is unsent, the gateway can report
    /// "not applied" instead of "unknown".
    pub(super) fn is_too_late_for_first_attempt(&self, now: Instant, deadline: Instant) -> bool {
        deadline.since(now) < self.config.settings.retry / 4
    }

    /// Returns the oldest write that flow control holds back, if it can be sent now.
    ///
    /// Held writes that could not finish before their deadline fail here. Otherwise an overloaded
    /// link would carry only writes whose callers time out.
    pub(super) fn next_sendable_held_write(
        &mut self,
        now: Instant,
        out: &mut Vec<Effect>,
    ) -> Option<Sequence> {
        loop {
            let &first =
                self.held_writes.first().filter(|_| self.session_state == SessionState::Open)?;
            let request = self
                .open_commands
                .get(&first)
                .filter(|request| self.window.has_capacity_for(request.payload_bytes))?;
            let CommandPurpose::Caller { deadline } = request.purpose else { return Some(first) };
            let needed = self.window.estimated_transfer_time(request.payload_bytes) * 3 / 2;
            if !self.is_too_late_for_first_attempt(now + needed, deadline)
                || planted(Bug::SendTooLate)
            {
                return Some(first);
            }
            assert!(
                request.outstanding_attempts.is_empty(),
                "a write that is held back was never sent"
            );
            self.record_overload_if_held(now, first);
            let reason = Some(RejectReason::Busy);
            self.finish_with_result(
                now,
                first,
                WriteResult { reason, ..WriteResult::of(Outcome::NotApplied) },
                out,
            );
        }
    }

    /// Returns whether flow control lets the command be sent now. At the first attempt, this
    /// reserves the command's bytes in the flow-control window, or holds the command back if they
    /// do not fit. Held writes are admitted in the order of their arrival.
    pub(super) fn reserve_window_or_hold(&mut self, now: Instant, sequence: Sequence) -> bool {
        let Some(request) = self.open_commands.get_mut(&sequence) else { return false };
        // A retry has already reserved its bytes in the flow-control window, and a command without
        // payload needs none.
        if request.payload_bytes > 0 && request.window_share.is_none() {
            let is_next = self.held_writes.first().is_none_or(|&first| sequence <= first);
            if !is_next || !self.window.has_capacity_for(request.payload_bytes) {
                self.held_writes.insert(sequence);
                return false;
            }
            self.held_writes.remove(&sequence);
            request.window_share = Some(self.window.add_write(now, request.payload_bytes));
        }
        request.may_be_in_transit_until = now + self.window.reply_timeout();
        true
    }
}
