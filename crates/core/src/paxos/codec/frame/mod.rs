//! The wire format of messages between nodes. Each message is one *frame* on a link.
//!
//! A frame is a header, a body and a payload. Numbers in the header are little-endian.
//!
//! | bytes | content |
//! |---|---|
//! | 0 | the version of the frame format, [`FORMAT_VERSION`] |
//! | 1 | the kind: one number for each message; its upper four bits name the receiver's role |
//! | 2 | the id of the sending node |
//! | 3 | flags: bit 0 says that there is an epoch, bit 1 that it is not the first; others are 0 |
//! | 4 to 11 | the digest of the first epoch, or 0 |
//! | 12 to 15 | the length of the body |
//! | 16 to 31 | only with bit 1: the number and the digest of the epoch |
//! | next | the body: all fields except values, encoded with Protocol Buffers |
//! | rest | the payload: the raw values, one after the other, to the end of the frame |
//!
//! A node skips fields of the body that it does not know, so fields can be added without a new
//! format.
//!
//! Values, such as batches and commands, are kept out of the body. So they are copied once when a
//! frame is encoded, and never when it is decoded: decoded values share the memory of their frame.
//! If a message has one value, that value is the whole payload. If it has a list of values, the
//! body gives the length of each.

mod body;
mod kind;
mod old_users;
mod parts;
mod reader;
mod repair;
mod writer;

use bytes::{Buf, Bytes, TryGetError};

use crate::paxos::message::{Envelope, Message};
use crate::types::{EpochDigest, EpochId, NodeIdError};

use self::body::node;
pub use self::parts::Parts;
use self::reader::Reader;
use self::writer::Writer;

/// The version of the frame format that this node writes, and the only one that it reads. This is
/// not the cluster's format version.
pub const FORMAT_VERSION: u8 = 1;

/// The size of the fixed header of a frame.
const HEADER_BYTES: usize = 16;

/// The flag of a frame that contains an epoch.
const EPOCH_PRESENT_FLAG: u8 = 1;

/// The flag of a frame whose epoch is not the cluster's first epoch.
const LATER_EPOCH_FLAG: u8 = 2;

/// The size of the number and digest that follow the fixed header if [`LATER_EPOCH_FLAG`] is set.
const LATER_EPOCH_BYTES: usize = 16;

/// Why bytes are not a valid message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WireError {
    /// The frame is in a format that this node does not read.
    #[error("the frame has format {0}, not {FORMAT_VERSION}")]
    Version(u8),
    /// The frame has a kind of message that this version does not know.
    #[error("unknown kind of message {0:#04x}")]
    Kind(u8),
    /// The frame has unknown or inconsistent flags.
    #[error("unknown flags {0:#010b}")]
    Flags(u8),
    /// The frame ends too early.
    #[error("the frame ends {0} bytes early")]
    Truncated(usize),
    /// Bytes follow the end of the message.
    #[error("{0} bytes follow the end of the message")]
    Trailing(usize),
    /// The sender, or a node in the message, has an id that cannot exist.
    #[error(transparent)]
    Node(#[from] NodeIdError),
    /// A required field is missing.
    #[error("the field `{0}` is missing")]
    Missing(&'static str),
    /// A number is too large for this machine.
    #[error("the number {0} is too large")]
    Number(u64),
    /// The body is not valid Protocol Buffers.
    #[error("the body of a message of kind {kind:#04x} is malformed: {error}")]
    Body {
        /// The kind of the message.
        kind: u8,
        /// The error from decoding the body.
        error: prost::DecodeError,
    },
}

impl From<TryGetError> for WireError {
    fn from(error: TryGetError) -> Self {
        Self::Truncated(error.requested.saturating_sub(error.available))
    }
}

/// Encodes a message as a frame. The frame is allocated once, at its exact size, and each value is
/// copied into it once.
///
/// # Panics
/// When a value or the body reaches 4 GiB, which the limits in the configuration prevent.
#[must_use]
pub fn encode(envelope: &Envelope) -> Bytes {
    Writer { envelope, writes_payload: true }.write()
}

/// Decodes a frame. Its values share the frame's memory, and keep all of it allocated.
///
/// # Errors
/// When the frame is not exactly one message of this format. The content of values is not checked.
pub fn decode(frame: Bytes) -> Result<Envelope, WireError> {
    decode_parts(frame, Bytes::new())
}

/// Decodes a frame whose payload may be in a separate buffer. If `shared` is not empty, it is the
/// payload, and `frame` must end after its body.
fn decode_parts(mut frame: Bytes, shared: Bytes) -> Result<Envelope, WireError> {
    let version = frame.try_get_u8()?;
    if version != FORMAT_VERSION {
        return Err(WireError::Version(version));
    }
    let kind = frame.try_get_u8()?;
    let from = node(u32::from(frame.try_get_u8()?))?;
    let flags = frame.try_get_u8()?;
    if flags & !(EPOCH_PRESENT_FLAG | LATER_EPOCH_FLAG) != 0 || flags == LATER_EPOCH_FLAG {
        return Err(WireError::Flags(flags));
    }
    let founded = EpochDigest(frame.try_get_u64_le()?);
    let body_length = frame.try_get_u32_le()?;
    let epoch = if flags & LATER_EPOCH_FLAG != 0 {
        let number = frame.try_get_u64_le()?;
        if number < 2 {
            return Err(WireError::Flags(flags));
        }
        Some(EpochId { founded, number, digest: EpochDigest(frame.try_get_u64_le()?) })
    } else {
        (flags & EPOCH_PRESENT_FLAG != 0).then_some(EpochId::first(founded))
    };
    let body = take(&mut frame, body_length)?;
    let payload = match (frame.len(), shared.len()) {
        (_, 0) => frame,
        (0, _) => shared,
        (rest, _) => return Err(WireError::Trailing(rest)),
    };
    let mut reader = Reader { kind, body, payload };
    let message = match kind & kind::RECEIVER_ROLE_MASK {
        kind::ACCEPTOR => Message::Acceptor(reader.decode_for_acceptor()?),
        kind::PRE_VOTE => Message::Witness(reader.decode_for_pre_vote_responder()?),
        kind::PROPOSER => Message::Proposer(reader.decode_for_proposer()?),
        kind::LEARNER => Message::Learner(reader.decode_for_learner()?),
        kind::GATEWAY => Message::Gateway(reader.decode_for_gateway()?),
        kind::RELAY => Message::Relay(reader.decode_for_relay()?),
        _ => return Err(WireError::Kind(kind)),
    };
    match reader.payload.len() {
        0 => Ok(Envelope { from, epoch, message }),
        rest => Err(WireError::Trailing(rest)),
    }
}

/// Returns whether an encoded frame is a heartbeat that may overtake other queued frames. The
/// leader's heartbeat to a learner is excluded: if it arrived early, the learner would fetch slots
/// that are already on their way.
#[must_use]
pub fn is_heartbeat(frame: &[u8]) -> bool {
    use kind::{HEARTBEAT_ACK, LEADING, PRE_VOTE_HEARTBEAT, PROPOSER_HEARTBEAT};
    matches!(frame, [_, PRE_VOTE_HEARTBEAT | HEARTBEAT_ACK | PROPOSER_HEARTBEAT | LEADING, ..])
}

/// Splits off the next `count` bytes, or fails if there are fewer.
fn take(bytes: &mut Bytes, count: u32) -> Result<Bytes, WireError> {
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    match count.checked_sub(bytes.len()) {
        None | Some(0) => Ok(bytes.split_to(count)),
        Some(missing) => Err(WireError::Truncated(missing)),
    }
}

#[cfg(test)]
mod tests;
