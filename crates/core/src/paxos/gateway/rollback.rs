//! Keeps a gateway correct when its virtual machine is reverted to a snapshot that includes memory.
//!
//! A plain counter would then give a new command the id of a command from after the snapshot, and
//! the caller would get that command's outcome. So a sequence number is a *tag*: the clock's
//! nanoseconds at the command's arrival. The clock may show any time. It only serves as a source of
//! randomness that no snapshot contains.

use twox_hash::XxHash3_128;

use super::{CommandPurpose, Effect, Event, Gateway, Outcome, WriteResult};
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, Sequence, SessionId};

impl Gateway {
    /// Makes the gateway take its sequence numbers from the clock, instead of counting 1, 2, 3, …
    #[must_use]
    pub fn with_tags(self) -> Self {
        Self { takes_sequences_from_clock: !planted(Bug::CountWithoutTags), ..self }
    }

    /// Allocates the sequence number for a command that arrives `now`. The numbers always increase,
    /// even if the clock does not.
    pub(super) fn allocate_sequence(&mut self, now: Instant) -> Sequence {
        let tag = Sequence(if self.takes_sequences_from_clock { now.as_nanos() } else { 0 });
        let sequence = self.next_sequence.max(tag);
        self.next_sequence = Sequence(sequence.0 + 1);
        sequence
    }

    /// Handles a proposer's report that it has dropped a message as outdated, because it has
    /// already seen the message `number`. If this gateway has not sent that number yet, its virtual
    /// machine must have been reverted to a snapshot.
    pub(super) fn on_message_dropped_as_outdated(
        &mut self,
        now: Instant,
        number: u64,
        out: &mut Vec<Effect>,
    ) {
        if number >= self.next_message_number && !planted(Bug::StayMuteAfterRollback) {
            self.recover_from_vm_rollback(now, out);
        }
    }

    /// Recovers after the gateway's virtual machine was reverted to a snapshot. The gateway notices
    /// this when other nodes know of messages that it does not remember sending. Any open command
    /// may have been applied before the revert, so none is sent again. The gateway continues with
    /// new session ids, as after a restart.
    pub(super) fn recover_from_vm_rollback(&mut self, now: Instant, out: &mut Vec<Effect>) {
        while let Some((&sequence, request)) = self.open_commands.first_key_value() {
            match request.purpose {
                CommandPurpose::Caller { .. } | CommandPurpose::Unknown => {
                    self.finish_with_result(
                        now,
                        sequence,
                        WriteResult::of(Outcome::Forgotten),
                        out,
                    );
                }
                CommandPurpose::OpenSession | CommandPurpose::Resolve { .. } => {
                    drop(self.remove_command(sequence));
                }
            }
        }
        // Mix the clock into the new session id. The revert of the virtual machine has also reset
        // any random generator, which would repeat an old id.
        let run_id = XxHash3_128::oneshot_with_seed(now.as_nanos(), self.session.0.as_bytes());
        self.open_session(now, SessionId::first_of(run_id.to_le_bytes()));
        out.push(Effect::Event(Event::SessionEvicted));
    }
}
