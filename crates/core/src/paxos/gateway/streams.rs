//! Keeps the lines of a stream in order, although each line is a command of its own (ADR 0081).
//!
//! Commands can overtake each other: an attempt is lost or refused, or a new leader recovers only
//! some slots of the old one. So each attempt of a line names the previous line that is still open,
//! and learners apply it only after that line. Before format version 12 they cannot check this, and
//! a stream has only one open line.
//!
//! A line that was out of order is sent again together with all open lines before it, and the
//! stream takes no new line until these are applied. Lines that were each retried on their own
//! would keep overtaking each other.
//!
//! When a line fails, all later lines fail too. The list therefore gets the lines of a stream in
//! their order and without a gap.

use std::collections::BTreeSet;

use super::{CommandPurpose, Effect, Gateway, Outcome, WriteResult};
use crate::types::planted::{Bug, planted};
use crate::types::{CommandId, FormatVersion, Instant, Operation, Sequence};

/// Identifies a stream of lines at its gateway. The I/O layer chooses the numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub u64);

/// The state of one stream.
#[derive(Debug, Clone, Default)]
pub(super) struct Stream {
    /// The lines whose callers wait for an outcome.
    open: BTreeSet<Sequence>,
    /// The last line that a learner has reported as out of order.
    last_out_of_order: Sequence,
    /// Whether a line has failed.
    has_failed: bool,
    /// Whether no further line follows. The stream is then dropped with its last open line.
    is_ended: bool,
}

impl Stream {
    /// Returns the open lines up to the last one that was out of order.
    fn lines_to_reorder(&self) -> impl Iterator<Item = Sequence> {
        self.open.range(..=self.last_out_of_order).copied()
    }
}

impl Gateway {
    /// Returns whether the next line of `stream` must wait before [`Gateway::accept_line`].
    #[must_use]
    pub fn must_line_wait(&self, stream: StreamId) -> bool {
        if self.refuses_line(stream) {
            return false;
        }
        let is_full = self.open_commands.len() >= self.config.settings.in_flight_max;
        let Some(stream) = self.streams.get(&stream).filter(|it| !it.open.is_empty()) else {
            return is_full;
        };
        let is_reordering = stream.lines_to_reorder().next().is_some();
        is_full || is_reordering || !self.may_pipeline_lines() || self.is_cut_off()
    }

    /// Returns whether the next line of `stream` would fail at once, because an earlier line has
    /// failed or because no leader is reachable.
    #[must_use]
    pub fn refuses_line(&self, stream: StreamId) -> bool {
        let stream = self.streams.get(&stream);
        stream.is_some_and(|it| it.has_failed)
            || self.refuses_writes() && stream.is_none_or(|it| it.open.is_empty())
    }

    /// Accepts `write` as the next line of `stream`, from a caller that waits until `deadline`.
    /// Returns the id under which [`Effect::Done`] reports the result.
    ///
    /// # Panics
    /// If [`Gateway::must_line_wait`] is true.
    pub fn accept_line(
        &mut self,
        now: Instant,
        stream: StreamId,
        write: Operation,
        deadline: Instant,
        out: &mut Vec<Effect>,
    ) -> CommandId {
        assert!(!self.must_line_wait(stream), "a line is accepted only when it need not wait");
        if self.streams.get(&stream).is_some_and(|it| it.has_failed) {
            let sequence = self.allocate_sequence(now);
            let id = CommandId { session: self.session, sequence }.request_id();
            out.push(Effect::Done { id, answer: WriteResult::of(Outcome::OutOfOrder) });
            return id;
        }
        if self.refuses_writes() {
            self.fail_stream(stream);
            return self.refuse_write_unsent(now);
        }
        let id = self.add_command(now, write, CommandPurpose::Caller { deadline });
        self.open_commands.entry(id.sequence).and_modify(|line| line.stream = Some(stream));
        self.streams.entry(stream).or_default().open.insert(id.sequence);
        id
    }

    /// Makes all further lines of `stream` fail. Call this when a line fails before it is accepted.
    pub fn fail_stream(&mut self, stream: StreamId) {
        self.streams.entry(stream).or_default().has_failed = !planted(Bug::ContinueFailedStream);
    }

    /// Frees the state of `stream` once its open lines have their outcomes. No line may follow.
    pub fn end_stream(&mut self, stream: StreamId) {
        self.streams.entry(stream).or_default().is_ended = true;
        self.drop_stream_if_done(stream);
    }

    /// Returns the operation for the next attempt of a command, with the guards that the learners
    /// can check. Returns `None` for a line that must wait for earlier lines.
    pub(super) fn operation_to_send(&self, sequence: Sequence) -> Option<Operation> {
        let command = self.open_commands.get(&sequence)?;
        let stream = command.stream.and_then(|stream| self.streams.get(&stream));
        let after = stream.and_then(|stream| stream.open.range(..sequence).next_back().copied());
        // Several lines are open without guards only after a switch to a cluster with an older
        // format version.
        if after.is_some() && !self.may_pipeline_lines() {
            return None;
        }
        let mut operation = command.operation.clone();
        if let Some(guards) = operation.guards_mut() {
            if self.format < FormatVersion::GUARDS && !planted(Bug::GuardsBeforeFormat) {
                *guards = None;
            } else if stream.is_some() {
                // The first line gets guards too, so that it travels in the same message as the
                // lines after it.
                guards.get_or_insert_default().after = after;
            }
        }
        Some(operation)
    }

    /// Handles a learner's report that an attempt of a line came before the previous line.
    pub(super) fn on_out_of_order(&mut self, now: Instant, sequence: Sequence) {
        let Some(line) = self.open_commands.get_mut(&sequence) else { return };
        let Some(stream) = line.stream.and_then(|id| self.streams.get_mut(&id)) else { return };
        stream.last_out_of_order = stream.last_out_of_order.max(sequence);
        line.may_be_in_transit_until = now;
        // The leader ignores a further copy until a learner has told it that the slot is delivered.
        self.schedule_retry_at(sequence, now + self.config.settings.retry);
    }

    /// Queues a command for the next flush. If it is among lines that were out of order, queues all
    /// of them.
    pub(super) fn queue_retry(&mut self, sequence: Sequence) {
        let stream = self.open_commands.get(&sequence).and_then(|command| command.stream);
        if self.unsent_commands.insert(sequence)
            && let Some(stream) = stream.and_then(|id| self.streams.get(&id))
            && sequence <= stream.last_out_of_order
        {
            self.unsent_commands.extend(stream.lines_to_reorder());
        }
    }

    /// Handles that the line `sequence` of the stream `id` has got its first result, `outcome`.
    pub(super) fn on_line_done(
        &mut self,
        now: Instant,
        id: StreamId,
        sequence: Sequence,
        outcome: Outcome,
        out: &mut Vec<Effect>,
    ) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.open.remove(&sequence);
        if !outcome.continues_stream() && !planted(Bug::ContinueFailedStream) {
            stream.has_failed = true;
            for later in stream.open.split_off(&sequence) {
                self.fail_later_line(now, later, outcome, out);
            }
        }
        self.drop_stream_if_done(id);
    }

    /// Fails a line because an earlier line of its stream has failed with `earlier`.
    fn fail_later_line(
        &mut self,
        now: Instant,
        sequence: Sequence,
        earlier: Outcome,
        out: &mut Vec<Effect>,
    ) {
        let Some(line) = self.open_commands.get_mut(&sequence) else { return };
        line.stream = None;
        // Every attempt of this line depends on the earlier line. So it can be applied only if the
        // earlier line is.
        let is_earlier_in_doubt = matches!(earlier, Outcome::Unknown | Outcome::Forgotten);
        if is_earlier_in_doubt && !line.outstanding_attempts.is_empty() {
            self.give_up(now, sequence, out);
        } else {
            self.finish_with_result(now, sequence, WriteResult::of(Outcome::OutOfOrder), out);
        }
    }

    fn drop_stream_if_done(&mut self, id: StreamId) {
        if self.streams.get(&id).is_some_and(|stream| stream.is_ended && stream.open.is_empty()) {
            self.streams.remove(&id);
        }
    }

    /// Returns whether a stream may have several open lines, because learners check their order.
    fn may_pipeline_lines(&self) -> bool {
        self.format >= FormatVersion::GUARDS || planted(Bug::PipelineLinesBeforeFormat)
    }
}
