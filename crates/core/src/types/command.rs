//! Commands, which are the operations that the log orders, and the batches that hold them.
//!
//! Messages can be lost, so a gateway may send a command several times. Each command has an id that
//! is the same in every retry, by which learners recognise a repetition and apply the command only
//! once.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;

use bytes::Bytes;
use uuid::Uuid;

use super::xxh3::{Hash128, xxh3_64, xxh3_128};
use super::{Epoch, FileRecord, FormatVersion, Index, NodeId, WriteGuards};

/// The id of the session in which a client node's gateway submits commands. Learners remember
/// sessions to apply each command only once.
///
/// A gateway draws the first 96 bits at its start. The last 32 bits count the sessions that it has
/// replaced since then.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SessionId(pub Uuid);

impl Ord for SessionId {
    /// Orders ids by their bytes. Comparing the bytes as one number is faster than the derived
    /// order.
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.as_u128().cmp(&other.0.as_u128())
    }
}

impl PartialOrd for SessionId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// A mask for the low bits of a session id, which count the sessions that the gateway has opened
/// since it started.
const SESSION_COUNTER_MASK: u128 = 0xffff_ffff;

impl SessionId {
    /// The first session of a gateway that has just started, made of the random `bytes`.
    #[must_use]
    pub fn first_of(bytes: [u8; 16]) -> Self {
        Self(uuid::Builder::from_random_bytes(bytes).into_uuid()).life()
    }

    /// Returns a session that no gateway owns. Such sessions mark the internal commands of leaders
    /// and learners, and the values that a person proposes by hand through `POST /accept`.
    /// Different digests give different sessions.
    #[must_use]
    pub fn by_hand(digest: u128) -> Self {
        Self(uuid::Builder::from_custom_bytes(digest.to_be_bytes()).into_uuid()).life()
    }

    /// Whether no gateway owns this session. It then marks an internal command, or a value proposed
    /// by hand.
    #[must_use]
    pub fn is_by_hand(self) -> bool {
        self.0.get_version() == Some(uuid::Version::Custom)
    }

    /// Returns the first session of the same run of the gateway, by clearing the session counter.
    /// Callers always see that first session in request ids, even after the gateway has replaced
    /// it.
    #[must_use]
    pub fn life(self) -> Self {
        Self(Uuid::from_u128(self.0.as_u128() & !SESSION_COUNTER_MASK))
    }

    /// Returns the session that the gateway opens to replace this session.
    ///
    /// # Panics
    /// After 2^32 sessions since the gateway started.
    #[must_use]
    pub fn successor(self) -> Self {
        assert!(self != self.last(), "a gateway has opened 2^32 sessions");
        Self(Uuid::from_u128(self.0.as_u128() + 1))
    }

    /// Returns a placeholder command id in this session, which no real command has. A proposer puts
    /// it into an `Abandoned` message that concerns the gateway as a whole, and none of its
    /// commands.
    pub(crate) fn probe(self) -> CommandId {
        CommandId { session: self.life(), sequence: Sequence(u64::MAX) }
    }

    /// The last session that the gateway can open before it must restart.
    #[must_use]
    pub fn last(self) -> Self {
        Self(Uuid::from_u128(self.0.as_u128() | SESSION_COUNTER_MASK))
    }
}

/// The number of a command in its session. The numbers rise, and may have gaps.
/// The command that opens the session has 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Sequence(pub u64);

/// The id of a command, the same in every retry. Callers see [`CommandId::request_id`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CommandId {
    /// The session that sent the command.
    pub session: SessionId,
    /// The command's number within the session.
    pub sequence: Sequence,
}

impl CommandId {
    /// The id that callers see. The gateway may replace its session after a caller has seen the id,
    /// so this id always names the first session since the gateway started.
    #[must_use]
    pub fn request_id(self) -> Self {
        Self { session: self.session.life(), ..self }
    }
}

/// The text is not a `request_id`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a request id has 32 hexadecimal digits, a dash and a number")]
pub struct ParseCommandIdError;

impl fmt::Display for CommandId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.session.0.simple(), self.sequence.0)
    }
}

impl FromStr for CommandId {
    type Err = ParseCommandIdError;

    fn from_str(text: &str) -> Result<Self, ParseCommandIdError> {
        let (session, sequence) = text.split_once('-').ok_or(ParseCommandIdError)?;
        if session.len() != 32 || sequence.starts_with('+') {
            return Err(ParseCommandIdError);
        }
        let session = Uuid::try_parse(session).map_err(|_| ParseCommandIdError)?;
        let sequence = sequence.parse().map_err(|_| ParseCommandIdError)?;
        Ok(Self { session: SessionId(session), sequence: Sequence(sequence) })
    }
}

/// A caller's `Idempotency-Key`. Learners remember only this 128-bit hash of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct IdempotencyKey(pub u128);

impl IdempotencyKey {
    /// Hashes the key that a caller sent.
    #[must_use]
    pub fn of(text: &[u8]) -> Self {
        Self(xxh3_128(text))
    }
}

/// The digest of all the values of one command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ValueDigest(pub u128);

/// The operation of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Operation {
    /// Opens the command's session. Learners refuse commands of a session that was never opened.
    Open,
    /// Appends values at consecutive indices: all of them or none.
    Write {
        /// The idempotency key. Learners apply at most one write of a caller with the same key.
        key: Option<IdempotencyKey>,
        /// What learners check before they append the values. A write that has no idempotency key
        /// and is no line of a stream needs none.
        guards: Option<Box<WriteGuards>>,
        /// The values to append. Each is a JSON text.
        values: Vec<Bytes>,
    },
    /// Settles the outcome of `target`: either it was applied before this command, or it never will
    /// be.
    Cancel {
        /// The command whose outcome is unknown. It may belong to another session.
        target: CommandId,
    },
    /// Activates a format version. The leader proposes this when all nodes can read that version.
    RaiseFormat {
        /// The version to activate.
        version: FormatVersion,
    },
    /// Ends the epoch, and begins the next one. See [`Batch::seal`].
    Seal {
        /// The next epoch.
        epoch: Epoch,
    },
    /// Skips all unused indices before `to` in the list of values. Only `paxosd restore` writes
    /// this.
    Skip {
        /// The index of the next value.
        to: Index,
    },
    /// Reads or changes the key-value store. The store has its own revisions, and is separate from
    /// the list of values.
    Keys {
        /// The encoded request.
        request: Bytes,
    },
    /// Records in the log that an edit of the configuration file was applied. This is only for
    /// edits that leave the voting members unchanged. Other edits are recorded by
    /// [`Operation::Seal`].
    RecordFile {
        /// The record of the applied file. Learners ignore it unless its number is the next after
        /// the last such record.
        record: FileRecord,
    },
    /// A write or a key-value request, together with the proof (pass) that a node has checked its
    /// caller's permissions. It is applied only if that pass is still valid.
    WithPass {
        /// Identifies the permissions under which the gateway authorized the caller.
        pass: Pass,
        /// [`Operation::Write`] or [`Operation::Keys`].
        operation: Box<Operation>,
    },
}

/// Identifies the permissions under which a node authorized a caller. An anonymous caller has no
/// pass.
///
/// A node checks permissions against a copy of the user table, which may be stale. So each request
/// carries the pass, and learners refuse a pass that has been revoked (ADR 0052).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(alias = "auth context")]
pub enum Pass {
    /// The caller is listed in the token file, or is a node. No change of the user table revokes
    /// this pass.
    File,
    /// The caller is a user of the user table. The number changes whenever that user may have lost
    /// a permission, and is never 0.
    User(u64),
}

/// An operation with its id and its sender.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Command {
    /// The command's id, which is the same in every retry.
    pub id: CommandId,
    /// The lowest sequence number in this session whose outcome the sender does not know yet.
    /// Learners may forget the outcomes below it.
    pub lowest_open: Sequence,
    /// The node that receives the outcome.
    pub origin: NodeId,
    /// The operation to apply.
    pub operation: Operation,
}

impl Operation {
    /// Attaches `pass`, the proof of the caller's permissions, by wrapping the operation in
    /// [`Operation::WithPass`]. Does nothing if `pass` is `None`.
    #[must_use]
    pub fn with_pass(self, pass: Option<Pass>) -> Self {
        match pass {
            Some(pass) => Self::WithPass { pass, operation: Box::new(self) },
            None => self,
        }
    }

    /// Undoes [`Operation::with_pass`]: returns the proof of the caller's permissions, if there is
    /// one, and the inner operation.
    #[must_use]
    pub fn split(self) -> (Option<Pass>, Self) {
        if let Self::WithPass { pass, operation } = self {
            (Some(pass), *operation)
        } else {
            (None, self)
        }
    }

    /// Returns the guards of a write, or `None` for any other operation.
    pub fn guards_mut(&mut self) -> Option<&mut Option<Box<WriteGuards>>> {
        if let Self::WithPass { operation, .. } = self {
            operation.guards_mut()
        } else if let Self::Write { guards, .. } = self {
            Some(guards)
        } else {
            None
        }
    }

    /// Returns the values of a write, or the encoded key-value request. Other operations have no
    /// payload.
    pub(crate) fn payload(&self) -> &[Bytes] {
        match self {
            Self::Write { values, .. } => values,
            Self::Keys { request } => std::slice::from_ref(request),
            Self::WithPass { operation, .. } => operation.payload(),
            Self::Open
            | Self::Cancel { .. }
            | Self::RaiseFormat { .. }
            | Self::Seal { .. }
            | Self::RecordFile { .. }
            | Self::Skip { .. } => &[],
        }
    }

    /// The first format version that contains this operation.
    #[must_use]
    pub fn format(&self) -> FormatVersion {
        match self {
            Self::Write { guards: Some(_), .. } => FormatVersion::GUARDS,
            Self::Open | Self::Write { .. } | Self::Cancel { .. } => FormatVersion::FIRST,
            Self::RaiseFormat { .. } => FormatVersion::new(2),
            Self::Seal { epoch } => epoch.format(),
            Self::RecordFile { .. } => FormatVersion::RECORDS,
            Self::Skip { .. } => FormatVersion::SNAPSHOTS,
            Self::Keys { .. } => FormatVersion::KEYS,
            Self::WithPass { operation, .. } => operation.format().max(FormatVersion::USERS),
        }
    }

    /// The digest of all values of a write. It includes their lengths.
    #[must_use]
    pub fn value_digest(values: &[Bytes]) -> ValueDigest {
        let mut hash = Hash128::default();
        for value in values {
            hash.update(&value.len().to_le_bytes());
            hash.update(value);
        }
        ValueDigest(hash.digest())
    }
}

/// The digest of a batch. Votes contain it instead of the batch, and learners deliver only a batch
/// with that digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BatchDigest(pub u64);

/// The contents of one slot: commands in order, encoded. An empty batch is a no-op.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Batch(Bytes);

impl Batch {
    /// The batch without commands. A new leader proposes it in a slot where nothing was accepted.
    #[must_use]
    pub const fn noop() -> Self {
        Self(Bytes::new())
    }

    /// Wraps an encoded batch without checking it. [`Batch::commands`] checks each command.
    #[must_use]
    pub const fn from_bytes(bytes: Bytes) -> Self {
        Self(bytes)
    }

    /// The encoded batch.
    #[must_use]
    pub const fn bytes(&self) -> &Bytes {
        &self.0
    }

    /// Whether the batch contains no command.
    #[must_use]
    pub fn is_noop(&self) -> bool {
        self.0.is_empty()
    }

    /// Size of the encoded batch, in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the batch contains no command, like [`Batch::is_noop`].
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.is_noop()
    }

    /// Returns the digest of the batch. Votes contain it in place of the batch.
    #[must_use]
    pub fn digest(&self) -> BatchDigest {
        BatchDigest(xxh3_64(&self.0))
    }
}

impl fmt::Debug for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_noop() {
            return f.write_str("Noop");
        }
        write!(f, "Batch({} bytes, {:016x})", self.len(), self.digest().0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_id_reads_back() {
        let id = CommandId { session: SessionId(Uuid::from_u128(7)), sequence: Sequence(12) };
        assert_eq!(id.to_string().parse(), Ok(id));
        assert_eq!("7-1".parse::<CommandId>(), Err(ParseCommandIdError));
        assert_eq!(
            format!("{}-+1", id.session.0.simple()).parse::<CommandId>(),
            Err(ParseCommandIdError)
        );
    }
}
