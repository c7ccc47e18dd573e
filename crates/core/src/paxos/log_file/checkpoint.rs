//! Encodes and decodes a learner's checkpoint piece by piece, because the keys can make it large.
//!
//! Another learner gets the same bytes as a snapshot. They are one Protobuf message, and without
//! keys it is the one that every earlier version reads and writes.

use std::fmt;

use bytes::{Buf as _, Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};
use xxhash_rust::xxh3::Xxh3;

use super::{Cut, LogStart, Volume};
use crate::kv::{self, Piece, Restoring};
use crate::paxos::codec::record::{Record, Summary};
use crate::paxos::codec::snapshot::{CheckpointBytes, Snapshot};
use crate::paxos::journal::Generation;
use crate::paxos::state_machine::StateMachine;
use crate::types::{Epoch, Index, Slot, StorageId};

/// The field with a piece of the keys.
const PIECE: u32 = 6;

/// The length of the digest at the end, which covers all fields before it.
const DIGEST_BYTES: usize = 16;

/// What makes the digest a field, with the number 7. Snapshots of format versions 4 and 5 lack it.
const DIGEST_HEAD: [u8; 2] = [7 << 3 | 2, 16];

/// The most bytes of a field before its contents: its number and its length.
const FIELD_HEAD_BYTES: usize = 20;

/// A checkpoint that is being written. Each item is the next part of its bytes.
#[derive(Debug)]
pub(super) struct Encoder {
    /// What is left of the first fields.
    head: Option<Vec<u8>>,
    keys: Option<kv::Pieces>,
    digest: Option<Digest>,
}

impl Encoder {
    pub(super) fn without_directory(epoch: &Epoch, log: &Snapshot) -> Self {
        let mut summary = BytesMut::new();
        Record::Summary(Summary::Learner {
            storage: StorageId(uuid::Uuid::nil()),
            epoch: Some(epoch.clone()),
            slot: log.slot(),
            index: log.index(),
            format: log.format(),
        })
        .encode(&mut summary);
        let (summary, state) = (summary.freeze(), Some(log.log.clone()));
        let head =
            CheckpointBytes { generation: 1, summary, log: state, ..CheckpointBytes::default() };
        Self::new(head, log)
    }

    pub(super) fn new(mut head: CheckpointBytes, log: &Snapshot) -> Self {
        let has_keys = log.store != kv::Store::default();
        head.keys_sum = has_keys.then(|| log.store.sum());
        Self {
            head: Some(head.encode_to_vec()),
            keys: has_keys.then(|| log.store.pieces()),
            digest: Some(Digest::default()),
        }
    }
}

impl Iterator for Encoder {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut bytes = self.head.take().unwrap_or_default();
        if bytes.is_empty()
            && let Some(piece) = self.keys.as_mut().and_then(Iterator::next)
        {
            prost::encoding::bytes::encode(PIECE, &piece.to_bytes(), &mut bytes);
        }
        if bytes.is_empty() {
            bytes = [&DIGEST_HEAD[..], &self.digest.take()?.bytes()].concat();
        } else if let Some(digest) = &mut self.digest {
            digest.0.update(&bytes);
        }
        Some(bytes)
    }
}

/// The parts of a snapshot of `log`, which belongs to no directory.
pub fn snapshot_parts(epoch: &Epoch, log: &Snapshot) -> impl Iterator<Item = Vec<u8>> + use<> {
    Encoder::without_directory(epoch, log)
}

/// The digest of what was written or read so far.
#[derive(Default)]
struct Digest(Box<Xxh3>);

impl Digest {
    fn bytes(&self) -> [u8; DIGEST_BYTES] {
        self.0.digest128().to_le_bytes()
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0.digest128())
    }
}

/// The bytes are damaged, or a later version wrote them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is damaged, or a later version wrote it")]
pub struct Unreadable;

/// Reads a checkpoint while its bytes arrive. It keeps the state, but not the bytes.
#[derive(Debug, Default)]
pub struct Decoder {
    /// The beginning of a field that has not arrived completely, and what may be the digest.
    rest: BytesMut,
    /// The first fields.
    head: Vec<u8>,
    keys: Option<Restoring>,
    skips_keys: bool,
    skips_digest: bool,
    digest: Digest,
}

impl Decoder {
    /// A decoder that checks the digest, and returns a state without keys.
    #[must_use]
    pub fn without_keys() -> Self {
        Self { skips_keys: true, ..Self::default() }
    }

    /// A faster decoder, for bytes that have a checksum of their own. Only
    /// [`finish_checked`](Self::finish_checked) returns its state.
    #[must_use]
    pub fn without_digest() -> Self {
        Self { skips_digest: true, ..Self::default() }
    }

    /// Takes the next bytes.
    ///
    /// # Errors
    /// When they cannot be read. Nothing more can be added then.
    pub fn add(&mut self, bytes: &[u8]) -> Result<(), Unreadable> {
        self.rest.extend_from_slice(bytes);
        self.read_fields(DIGEST_BYTES)
    }

    /// The checkpoint, if all of it has arrived and its digest is right.
    #[must_use]
    pub fn finish(mut self) -> Option<Checkpoint> {
        let rest = self.rest.split();
        match rest.strip_suffix(&self.digest.bytes())? {
            head if head.is_empty() || head == DIGEST_HEAD => self.finish_checked(),
            _ => None,
        }
    }

    /// The same for bytes that are known to be complete and correct. Older versions write no
    /// digest into their checkpoints, but the file has a checksum.
    #[must_use]
    pub fn finish_checked(mut self) -> Option<Checkpoint> {
        self.read_fields(0).ok().filter(|()| self.rest.is_empty())?;
        let head = CheckpointBytes::decode(&self.head[..]).ok()?;
        let store = match (self.keys, &head.log.as_ref()?.store) {
            _ if self.skips_keys => kv::Store::default(),
            (Some(pieces), _) => pieces.finish()?,
            (None, Some(store)) => kv::Store::decode_whole(store.whole.clone()).ok()?,
            (None, None) => kv::Store::default(),
        };
        if !self.skips_keys && head.keys_sum.is_some_and(|sum| sum != store.sum()) {
            return None;
        }
        let Ok(Record::Summary(Summary::Learner { epoch: Some(epoch), storage, .. })) =
            Record::decode(head.summary)
        else {
            return None;
        };
        let log = StateMachine::from_snapshot(epoch.limits, Snapshot { log: head.log?, store })?;
        let generation = Generation::new(head.generation);
        let (slot, index) = (Slot::new(head.deleted_slot), Index::new(head.deleted_index));
        let volumes = head.volumes.iter().map(Volume::decoded).collect();
        let start = LogStart { cut: Cut { slot, index, ..Cut::default() }, volumes };
        Some(Checkpoint { generation, storage, epoch, log, start })
    }

    /// Reads the fields that end before the last `spared` bytes.
    fn read_fields(&mut self, spared: usize) -> Result<(), Unreadable> {
        while let Some((number, head, field)) = self.next_field(spared)? {
            if !self.skips_digest {
                self.digest.0.update(&field);
            }
            if number != PIECE {
                self.head.extend_from_slice(&field);
            } else if !self.skips_keys {
                self.add_keys(field.slice(head..)).ok_or(Unreadable)?;
            }
        }
        Ok(())
    }

    fn add_keys(&mut self, piece: Bytes) -> Option<()> {
        let piece = Piece::decode(piece).ok()?;
        if let Some(keys) = &mut self.keys {
            return keys.add(piece);
        }
        self.keys = Some(Restoring::begin(&piece)?);
        Some(())
    }

    /// Takes the next field, if all of it is there. Returns its number, the length of what comes
    /// before its contents, and all of its bytes.
    fn next_field(&mut self, spared: usize) -> Result<Option<(u32, usize, Bytes)>, Unreadable> {
        let (known, _) = self.rest.split_at(self.rest.len().saturating_sub(spared));
        let mut after = known;
        let key = decode_key(&mut after);
        let (Ok((number, kind)), Ok(value)) = (key, decode_varint(&mut after)) else {
            let may_continue = known.len() < FIELD_HEAD_BYTES;
            return if may_continue { Ok(None) } else { Err(Unreadable) };
        };
        let length = match kind {
            WireType::Varint => 0,
            WireType::LengthDelimited => usize::try_from(value).map_err(|_| Unreadable)?,
            WireType::SixtyFourBit
            | WireType::ThirtyTwoBit
            | WireType::StartGroup
            | WireType::EndGroup => return Err(Unreadable),
        };
        if after.remaining() < length {
            return Ok(None);
        }
        let head = known.len() - after.len();
        Ok(Some((number, head, self.rest.split_to(head + length).freeze())))
    }
}

/// A checkpoint that was read.
#[derive(Debug, Clone)]
pub struct Checkpoint {
    /// The segment from which to replay. It means nothing to other learners.
    pub(super) generation: Generation,
    /// The directory that has written it.
    pub(super) storage: StorageId,
    pub(in crate::paxos) epoch: Epoch,
    pub(in crate::paxos) log: StateMachine,
    /// Where the log began. Of the cut, only the slot and the index are known.
    pub(super) start: LogStart,
}

impl Checkpoint {
    /// The state at the checkpoint.
    #[must_use]
    pub fn into_log(self) -> StateMachine {
        self.log
    }
}
