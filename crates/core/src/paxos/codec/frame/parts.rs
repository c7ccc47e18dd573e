//! Frames whose payload stays in its original buffer, so that a large batch is not copied for each
//! receiver.

use bytes::Bytes;

use super::writer::Writer;
use super::{HEADER_BYTES, LATER_EPOCH_BYTES, LATER_EPOCH_FLAG, WireError, decode_parts};
use crate::paxos::message::{Envelope, Message, ToAcceptor, ToLearner, ToProposer};

/// A payload below this size is cheaper to copy than to share.
const SHARED_PAYLOAD_BYTES_MIN: usize = 1 << 10;

/// An encoded frame in two buffers, which are sent one after the other.
#[derive(Debug, Clone, Default)]
pub struct Parts {
    /// The header and the body of the frame. The payload is here too, unless it is in `shared`.
    pub head: Bytes,
    /// The payload, if it stays in its original buffer to avoid a copy. Otherwise empty.
    pub shared: Bytes,
}

impl Parts {
    /// Encodes a message like [`encode`](super::encode), but shares a large batch or command
    /// instead of copying it.
    #[must_use]
    pub fn of(envelope: &Envelope) -> Self {
        let shared = shareable_value(&envelope.message)
            .filter(|value| value.len() >= SHARED_PAYLOAD_BYTES_MIN);
        let head = Writer { envelope, writes_payload: shared.is_none() }.write();
        Self { head, shared: shared.cloned().unwrap_or_default() }
    }

    /// Returns the length of the frame, in bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.head.len() + self.shared.len()
    }

    /// Returns the bytes before the payload, and the payload. If `head` is not a valid frame,
    /// returns the two buffers as they are.
    #[must_use]
    pub fn split(&self) -> (&[u8], &[u8]) {
        let within = payload_offset(&self.head).filter(|_| self.shared.is_empty());
        within.and_then(|at| self.head.split_at_checked(at)).unwrap_or((&self.head, &self.shared))
    }

    /// Returns the payload, without copying it.
    #[must_use]
    pub fn payload(&self) -> Bytes {
        if self.shared.is_empty() {
            self.head.slice_ref(self.split().1)
        } else {
            self.shared.clone()
        }
    }

    /// Copies the frame into a new buffer.
    #[must_use]
    pub fn copied(&self) -> Bytes {
        [&self.head[..], &self.shared].concat().into()
    }

    /// Returns the frame in one buffer. This copies the frame only if its payload is in a separate
    /// buffer.
    #[must_use]
    pub fn joined(self) -> Bytes {
        if self.shared.is_empty() { self.head } else { self.copied() }
    }

    /// Decodes the frame.
    ///
    /// # Errors
    /// When the bytes are not exactly one message, as for [`decode`](super::decode).
    pub fn decode(self) -> Result<Envelope, WireError> {
        decode_parts(self.head, self.shared)
    }
}

impl From<Bytes> for Parts {
    fn from(head: Bytes) -> Self {
        Self { head, shared: Bytes::new() }
    }
}

/// Returns the batch or command in `message` if its buffer can be sent as the payload, without a
/// copy. That is the case if the message proposes or announces one batch, or submits exactly one
/// command.
///
/// Other payloads are always copied, because their buffers may count against a memory budget. A
/// connection keeps its recently sent payloads alive, and so would tie up that budget.
fn shareable_value(message: &Message) -> Option<&Bytes> {
    if let Message::Acceptor(ToAcceptor::Accept { batch, .. }) = message {
        Some(batch.bytes())
    } else if let Message::Learner(ToLearner::Proposed(proposal) | ToLearner::Chosen(proposal)) =
        message
    {
        Some(proposal.batch.bytes())
    } else if let Message::Proposer(ToProposer::Submit { commands, .. }) = message
        && let [only] = commands.as_slice()
    {
        Some(&only.command)
    } else {
        None
    }
}

/// Returns the offset of the payload according to the header of `frame`. `None` if the header is
/// incomplete.
fn payload_offset(frame: &[u8]) -> Option<usize> {
    let [_, _, _, flags, _, _, _, _, _, _, _, _, length @ ..] =
        *frame.first_chunk::<HEADER_BYTES>()?;
    let epoch = if flags & LATER_EPOCH_FLAG == 0 { 0 } else { LATER_EPOCH_BYTES };
    usize::try_from(u32::from_le_bytes(length)).ok()?.checked_add(HEADER_BYTES + epoch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::codec::frame::encode;
    use crate::paxos::fixture::{epoch, node, successor};
    use crate::paxos::message::{Accepted, Submission};
    use crate::types::{Ballot, Batch, SessionId, Slot};

    #[test]
    fn the_parts_are_the_same_frame_and_share_a_long_value() {
        let epochs = [None, Some(epoch().id()), Some(successor(&epoch(), &[4, 5, 6], 9).id())];
        for length in [1, SHARED_PAYLOAD_BYTES_MIN - 1, SHARED_PAYLOAD_BYTES_MIN, 100_000] {
            let value = Bytes::from(vec![7; length]);
            for (message, epoch) in messages(&value).into_iter().zip(epochs) {
                let envelope = Envelope::new(node(1), epoch, message);
                let (parts, whole) = (Parts::of(&envelope), encode(&envelope));
                assert_eq!(parts.copied(), whole);
                assert_eq!(parts.split(), Parts::from(whole).split());
                assert_eq!(parts.payload(), value);
                let decoded = parts.decode().unwrap();
                let is_shared =
                    shareable_value(&decoded.message).unwrap().as_ptr() == value.as_ptr();
                assert_eq!((decoded, is_shared), (envelope, length >= SHARED_PAYLOAD_BYTES_MIN));
            }
        }
    }

    #[test]
    fn a_payload_in_both_parts_is_refused() {
        let [message, ..] = messages(&"two".into());
        let head = encode(&Envelope::new(node(1), None, message));
        assert_eq!(Parts { head, shared: "more".into() }.decode(), Err(WireError::Trailing(3)));
    }

    fn messages(value: &Bytes) -> [Message; 3] {
        let (ballot, slot) = (Ballot::from_proposal_number(101).unwrap(), Slot::FIRST);
        let (batch, session) = (Batch::from_bytes(value.clone()), SessionId::by_hand(1));
        let commands = vec![Submission { id: session.probe(), command: value.clone() }];
        let (first_unchosen, learner) = (slot, None);
        [
            Message::Learner(ToLearner::Chosen(Accepted { slot, ballot, batch: batch.clone() })),
            Message::Proposer(ToProposer::Submit { session, number: 1, commands }),
            Message::Acceptor(ToAcceptor::Accept { ballot, slot, first_unchosen, learner, batch }),
        ]
    }
}
