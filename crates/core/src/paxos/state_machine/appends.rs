//! Decides whether the values of a write are appended to the list.
//!
//! A write is not appended if its caller has used its idempotency key before, if its file is
//! already past its lines, or if it has overtaken the previous line of its stream (ADR 0081).

use bytes::Bytes;

use super::{FileId, FileProgress, IdempotencyKeyUse, Outcome, StateMachine};
use crate::types::planted::{Bug, planted};
use crate::types::{Command, CommandId, IdempotencyKey, Operation, WriteGuards};

impl StateMachine {
    /// Returns whether `command` is a line of a stream whose previous line is not known to have had
    /// its turn. The gateway then sends the command again.
    ///
    /// The session may have dropped the outcome of the previous line because the gateway has it.
    /// That outcome may have been a failure, so it does not count. The gateway's next attempt no
    /// longer names that line.
    pub(super) fn is_out_of_order(&self, command: &Command) -> bool {
        let Operation::Write { guards: Some(guards), .. } = &command.operation else {
            return false;
        };
        let Some(sequence) = guards.after else { return false };
        let previous = self.sessions.outcome_of(CommandId { sequence, ..command.id });
        !previous.is_some_and(Outcome::continues_stream) && !planted(Bug::IgnorePreviousLine)
    }

    /// Appends `values` to the list, unless the idempotency `key` or the `guards` show that they
    /// were sent before.
    pub(super) fn append_unless_repeated(
        &mut self,
        command: CommandId,
        key: Option<IdempotencyKey>,
        guards: Option<&WriteGuards>,
        values: &[Bytes],
    ) -> Outcome {
        let Some(key) = key else {
            let (first, last) = self.list.append(command, values);
            return Outcome::Applied { first, last };
        };
        let guards = guards.copied().unwrap_or_default();
        let outcome = self.append_once(command, key, guards, values);
        // A repeated line counts too, because its first attempt may have had no guards.
        if let Some(lines) = guards.lines
            && outcome.indices().is_some()
        {
            let file = FileId { key: lines.file, owner: guards.owner };
            let progress = FileProgress { last_line: lines.last, advanced_at: self.index() };
            self.files.advance(file, progress);
        }
        outcome
    }

    fn append_once(
        &mut self,
        command: CommandId,
        key: IdempotencyKey,
        guards: WriteGuards,
        values: &[Bytes],
    ) -> Outcome {
        let digest = Operation::value_digest(values);
        let known = self.idempotency.known_outcome(key, guards.owner, digest);
        if let Some(lines) = guards.lines
            && let Some(last_line) = self.files.last_line_if_passed(guards.owner, lines)
            && !planted(Bug::AppendFileAgain)
            // The last part of a file that has grown has its former key, but further lines. Its
            // sender needs to know where the file continues.
            && known.is_none_or(|known| known == Outcome::KeyReused && lines.last > last_line)
        {
            return Outcome::AlreadySent { last_line };
        }
        if let Some(outcome) = known {
            return outcome;
        }
        let (first, last) = self.list.append(command, values);
        let used = IdempotencyKeyUse { digest, first, last };
        self.idempotency.insert(key, guards.owner, used, self.non_txn_value_count());
        Outcome::Applied { first, last }
    }
}
