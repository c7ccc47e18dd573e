//! Replaces the gateway's session, when the learners have evicted it or it could not be opened.

use super::{
    CommandPurpose, Effect, Event, Gateway, OPEN_SESSION_SEQUENCE, Outcome, SessionState,
    WriteResult,
};
use crate::types::planted::{Bug, planted};
use crate::types::{Backoff, Instant, Operation, Sequence, SessionId};

impl Gateway {
    /// Handles a command that was refused because the learners have forgotten its session.
    ///
    /// If the refused attempt was the only one, the command is sent again in a new session.
    /// Otherwise an earlier attempt may have been applied before the eviction, and its outcome is
    /// lost.
    pub(super) fn on_session_evicted(
        &mut self,
        now: Instant,
        sequence: Sequence,
        out: &mut Vec<Effect>,
    ) {
        let Some(request) = self.open_commands.get(&sequence) else { return };
        // Several commands can report the same eviction. Only the first one opens a new session.
        if request.session == self.session {
            out.push(Effect::Event(Event::SessionEvicted));
            self.open_session(now, self.session.successor());
        }
        let session = self.session;
        let Some(request) = self.open_commands.get_mut(&sequence) else { return };
        let is_idempotent = matches!(request.operation, Operation::Cancel { .. });
        let was_only_attempt =
            request.outstanding_attempts.len() <= 1 || planted(Bug::RenameInDoubt);
        if !was_only_attempt && !is_idempotent {
            self.finish_with_result(now, sequence, WriteResult::of(Outcome::Forgotten), out);
            return;
        }
        if request.purpose == CommandPurpose::Unknown {
            // The only attempt was refused, and the gateway no longer sends the command. So it was
            // certainly not applied.
            self.finish_with_result(now, sequence, WriteResult::of(Outcome::NotApplied), out);
            return;
        }
        request.session = session;
        request.outstanding_attempts.clear();
        self.unsent_commands.insert(sequence);
    }

    /// Replaces the current session by `session`, and begins to open that.
    pub(super) fn open_session(&mut self, now: Instant, session: SessionId) {
        self.session = session;
        self.session_state = SessionState::Opening;
        self.session_open_backoff = Backoff::default();
        self.add_command_with_sequence(
            now,
            OPEN_SESSION_SEQUENCE,
            Operation::Open,
            CommandPurpose::OpenSession,
        );
    }

    /// Switches to a new session id, if an attempt to open the current one may still be chosen.
    ///
    /// The command that opens a session must not be sent twice. A late copy could be chosen after
    /// the session was evicted. It would reopen the session without its outcomes, so late copies of
    /// its commands could be applied a second time. The switch is safe, because no other command
    /// has been sent in the replaced session yet.
    pub(super) fn renew_session(&mut self) {
        let Some(opening) = self.open_commands.get_mut(&OPEN_SESSION_SEQUENCE) else { return };
        // All attempts so far were refused, so the same id can be used again.
        if opening.outstanding_attempts.is_empty() || planted(Bug::ReopenSession) {
            return;
        }
        opening.outstanding_attempts.clear();
        self.session_open_backoff.grow();
        let former = self.session;
        self.session = former.successor();
        for request in self.open_commands.values_mut().filter(|request| request.session == former) {
            request.session = self.session;
        }
    }
}
