//! Keeps a gateway right when its virtual machine returns to a snapshot with its memory.
//!
//! A counter would then give a new command the id of one from the lost time, and its caller would
//! get the old outcome. So a command's number is a *tag*: the nanoseconds at its arrival.
//! The clock may show any time. It only serves as a source of chance that no snapshot contains.

use twox_hash::XxHash3_128;

use super::{Effect, Event, Gateway, OPENING, Outcome, Purpose, Session, WriteResult};
use crate::types::{Backoff, Bug, Instant, Operation, Sequence, SessionId, planted};

impl Gateway {
    /// The same gateway with tags as sequence numbers, in place of 1, 2, 3, …
    #[doc(hidden)]
    #[must_use]
    pub fn with_tags(self) -> Self {
        Self { has_tags: !planted(Bug::CountWithoutTags), ..self }
    }

    /// The number of a command that arrives `now`.
    pub(super) fn take_sequence(&mut self, now: Instant) -> Sequence {
        let tag = Sequence(if self.has_tags { now.as_nanos() } else { 0 });
        let sequence = self.next_sequence.max(tag);
        self.next_sequence = Sequence(sequence.0 + 1);
        sequence
    }

    /// A proposer has dropped a message, because it has taken the one with this `number` before.
    pub(super) fn on_newest_message(&mut self, now: Instant, number: u64, out: &mut Vec<Effect>) {
        if number >= self.next_message && !planted(Bug::StayMuteAfterRollback) {
            self.on_rollback(now, out);
        }
    }

    /// The cluster remembers more of this gateway than it does itself. Any open command may have
    /// been applied in the lost time, so none is sent again. The gateway goes on as after a start.
    pub(super) fn on_rollback(&mut self, now: Instant, out: &mut Vec<Effect>) {
        while let Some((&sequence, request)) = self.open.first_key_value() {
            match request.purpose {
                Purpose::Caller { .. } | Purpose::Unknown => {
                    self.finish(sequence, WriteResult::of(Outcome::Forgotten), out);
                }
                Purpose::Session | Purpose::Resolve { .. } => drop(self.close(sequence)),
            }
        }
        let life = XxHash3_128::oneshot_with_seed(now.as_nanos(), self.session.0.as_bytes());
        self.session = SessionId::first_of(life.to_le_bytes());
        (self.state, self.renewals) = (Session::Opening, Backoff::default());
        self.insert(now, OPENING, Operation::Open, Purpose::Session);
        out.push(Effect::Event(Event::SessionEvicted));
    }
}
