//! Holds the lines of streams until the gateway can accept them.
//!
//! A single write that finds the gateway full is refused. A line waits instead, because a long
//! stream should be slowed down and not rejected in parts. It must wait here, behind the earlier
//! lines of its stream, so that no later line overtakes it. The HTTP layer limits how many lines
//! wait.

use std::collections::{BTreeMap, VecDeque};

use paxosd_core::paxos::gateway::StreamId;
use paxosd_core::types::Instant;

use super::{Append, Task, TooManyInFlight, WriteReplySender, memory_bytes_of};

/// The streams that have waiting lines.
#[derive(Debug, Default)]
pub(super) struct WaitingStreams(BTreeMap<StreamId, WaitingLines>);

/// The waiting lines of one stream.
#[derive(Debug)]
struct WaitingLines {
    lines: VecDeque<Line>,
    /// Since when the first line has been the first. The time behind other lines does not count
    /// towards a line's timeout.
    first_since: Instant,
    /// Whether no further line follows.
    is_ended: bool,
}

#[derive(Debug)]
struct Line {
    append: Append,
    reply: WriteReplySender,
}

impl Task {
    /// Passes the next line of `stream` to the gateway, or lets it wait.
    pub(super) fn on_line(
        &mut self,
        now: Instant,
        stream: StreamId,
        append: Append,
        reply: WriteReplySender,
    ) {
        let line = Line { append, reply };
        if let Some(waiting) = self.waiting_streams.0.get_mut(&stream) {
            waiting.lines.push_back(line);
        } else if self.must_wait(stream, &line) {
            let waiting = WaitingLines { lines: [line].into(), first_since: now, is_ended: false };
            self.waiting_streams.0.insert(stream, waiting);
        } else {
            self.submit_line(now, stream, line);
        }
    }

    /// Handles that no further line of `stream` follows.
    pub(super) fn on_stream_end(&mut self, stream: StreamId) {
        match self.waiting_streams.0.get_mut(&stream) {
            Some(waiting) => waiting.is_ended = true,
            None => self.gateway.end_stream(stream),
        }
    }

    /// Fails the waiting lines of `stream`, and ends it.
    pub(super) fn on_stream_abort(&mut self, stream: StreamId) {
        let waiting = self.waiting_streams.0.remove(&stream);
        for line in waiting.into_iter().flat_map(|waiting| waiting.lines) {
            crate::send_reply(line.reply, Err(TooManyInFlight::Waited));
        }
        self.gateway.end_stream(stream);
    }

    /// Passes as many waiting lines to the gateway as it accepts. The streams take turns, beginning
    /// with the one that has waited longest.
    ///
    /// This needs no timer: a line waits only while other commands are open, and their timers wake
    /// the task.
    pub(super) fn submit_waiting_lines(&mut self, now: Instant) {
        if self.waiting_streams.0.is_empty() {
            return;
        }
        let mut turns: Vec<_> = std::mem::take(&mut self.waiting_streams.0).into_iter().collect();
        turns.sort_by_key(|(_, waiting)| waiting.first_since);
        let mut turns = VecDeque::from(turns);
        while let Some((stream, mut waiting)) = turns.pop_front() {
            let Some(line) = waiting.lines.pop_front() else {
                if waiting.is_ended {
                    self.gateway.end_stream(stream);
                }
                continue;
            };
            if line.reply.is_closed() {
                // The caller has disconnected.
                self.gateway.fail_stream(stream);
            } else if !self.must_wait(stream, &line) {
                self.submit_line(now, stream, line);
            } else if now.since(waiting.first_since) >= line.append.timeout {
                self.gateway.fail_stream(stream);
                crate::send_reply(line.reply, Err(TooManyInFlight::Waited));
            } else {
                waiting.lines.push_front(line);
                self.waiting_streams.0.insert(stream, waiting);
                continue;
            }
            waiting.first_since = now;
            turns.push_back((stream, waiting));
        }
    }

    fn must_wait(&self, stream: StreamId, line: &Line) -> bool {
        let lacks_memory = self.lacks_memory_for(memory_bytes_of(&line.append.values));
        self.gateway.must_line_wait(stream) || lacks_memory && !self.gateway.refuses_line(stream)
    }

    fn submit_line(&mut self, now: Instant, stream: StreamId, Line { append, reply }: Line) {
        let is_refused = self.gateway.refuses_line(stream);
        let deadline = now + append.timeout;
        let out = &mut self.pending_effects;
        let id = self.gateway.accept_line(now, stream, append.to_operation(), deadline, out);
        self.open_append(now, id, append, is_refused, reply);
    }
}
