//! Encodes and decodes a learner's checkpoint piece by piece, because the keys can make it large.
//!
//! Another learner gets the same bytes as a snapshot. They are one Protobuf message, and without
//! keys it is the one that every earlier version reads and writes.

use std::fmt;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};

use super::{Cut, LogStart, Volume};
use crate::kv::{self, Piece, Restoring};
use crate::paxos::codec::record::{Record, Summary};
use crate::paxos::codec::snapshot::{CheckpointBytes, Snapshot};
use crate::paxos::journal::Generation;
use crate::paxos::state_machine::StateMachine;
use crate::types::xxh3::Hash128;
use crate::types::{Epoch, Index, Slot, StorageId};

/// The field with a piece of the keys.
const PIECE: u32 = 6;

/// The length of the digest at the end, which covers all fields before it.
const DIGEST_BYTES: usize = 16;

/// What makes the digest a field, with the number 7. Snapshots of format versions 4 and 5 lack it.
const DIGEST_HEAD: [u8; 2] = [7 << 3 | 2, 16];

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
struct Digest(Box<Hash128>);

impl Digest {
    fn bytes(&self) -> [u8; DIGEST_BYTES] {
        self.0.digest().to_le_bytes()
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0.digest())
    }
}

/// The bytes are damaged, or a later version wrote them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is damaged, or a later version wrote it")]
pub struct Unreadable;

/// One decoded field of a checkpoint. Decoding is most of the work of loading, and needs no other
/// field. So a host can do it on several threads.
#[doc(hidden)]
#[derive(Debug)]
pub struct Field(Content);

#[derive(Debug)]
enum Content {
    /// One of the first fields, as it was written.
    Head(Bytes),
    Keys(Piece),
}

/// What the first bytes of a field say.
struct Layout {
    is_piece: bool,
    /// Where its contents begin.
    contents: usize,
    length: usize,
}

impl Field {
    /// So many bytes of a field always tell its length.
    pub const HEAD_BYTES_MAX: usize = 20;

    /// The length of the field that `bytes` begin with, if they tell it.
    #[must_use]
    pub fn length(bytes: &[u8]) -> Option<usize> {
        Some(Layout::of(bytes).ok()??.length)
    }

    /// Decodes exactly one field.
    ///
    /// # Errors
    /// When `bytes` are anything else.
    pub fn decode(bytes: Bytes) -> Result<Self, Unreadable> {
        let layout = Layout::of(&bytes)?.filter(|it| it.length == bytes.len()).ok_or(Unreadable)?;
        if !layout.is_piece {
            return Ok(Self(Content::Head(bytes)));
        }
        let piece = Piece::decode(bytes.slice(layout.contents..)).map_err(|_| Unreadable)?;
        Ok(Self(Content::Keys(piece)))
    }
}

impl Layout {
    /// `None` if more bytes are needed.
    fn of(bytes: &[u8]) -> Result<Option<Self>, Unreadable> {
        let mut after = bytes;
        let key = decode_key(&mut after);
        let (Ok((number, kind)), Ok(value)) = (key, decode_varint(&mut after)) else {
            return if bytes.len() < Field::HEAD_BYTES_MAX { Ok(None) } else { Err(Unreadable) };
        };
        let count = match kind {
            WireType::Varint => 0,
            WireType::LengthDelimited => usize::try_from(value).map_err(|_| Unreadable)?,
            WireType::SixtyFourBit
            | WireType::ThirtyTwoBit
            | WireType::StartGroup
            | WireType::EndGroup => return Err(Unreadable),
        };
        let contents = bytes.len() - after.len();
        let length = contents.checked_add(count).ok_or(Unreadable)?;
        Ok(Some(Self { is_piece: number == PIECE, contents, length }))
    }
}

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

    /// Takes the next field, in place of its bytes. It does not count for the digest.
    ///
    /// # Errors
    /// When no checkpoint can have it there. Nothing more can be added then.
    #[doc(hidden)]
    pub fn add_field(&mut self, Field(content): Field) -> Result<(), Unreadable> {
        match (content, &mut self.keys) {
            (Content::Head(bytes), _) => self.head.extend_from_slice(&bytes),
            (Content::Keys(piece), Some(keys)) => keys.add(piece).ok_or(Unreadable)?,
            (Content::Keys(piece), None) => {
                self.keys = Some(Restoring::begin(&piece).ok_or(Unreadable)?);
            }
        }
        Ok(())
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
        loop {
            let (known, _) = self.rest.split_at(self.rest.len().saturating_sub(spared));
            let Some(layout) = Layout::of(known)?.filter(|it| it.length <= known.len()) else {
                return Ok(());
            };
            let field = self.rest.split_to(layout.length).freeze();
            if !self.skips_digest {
                self.digest.0.update(&field);
            }
            if !(layout.is_piece && self.skips_keys) {
                self.add_field(Field::decode(field)?)?;
            }
        }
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
