//! Encodes and decodes a learner's checkpoint as a stream. The keys can make a checkpoint so large
//! that its bytes must not be in memory all at once.
//!
//! A snapshot, on disk or sent to another learner, has the same bytes. They form one Protobuf
//! message, with its fields in this order:
//!
//! 1. The *head*: the fields of `CheckpointBytes`, which hold everything except the keys.
//! 2. Field 6, once for each *piece* of the key-value store.
//! 3. Field 7: the 128-bit XXH3 digest of all bytes before this field, little-endian.
//!
//! Without keys, this is the message that every earlier version reads and writes.

use std::fmt;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{WireType, decode_key, decode_varint};

use super::{Cut, LogStart, ValueFile};
use crate::kv::{self, Piece, Restoring};
use crate::paxos::codec::record::{Record, Summary};
use crate::paxos::codec::snapshot::{CheckpointBytes, Snapshot};
use crate::paxos::journal::Generation;
use crate::paxos::state_machine::StateMachine;
use crate::types::xxh3::Hash128;
use crate::types::{Epoch, Index, NewerFormat, Slot, StorageId};

/// The Protobuf field number under which a checkpoint stores each chunk (piece) of the key-value
/// store.
const PIECE_FIELD: u32 = 6;

/// The length of the digest at the end, which covers all fields before it.
const DIGEST_BYTES: usize = 16;

/// The Protobuf tag (field 7, length-delimited) and the length that precede the digest. Snapshots
/// of format versions 4 and 5 end with the bare digest, without these bytes.
const DIGEST_PREFIX: [u8; 2] = [7 << 3 | 2, 16];

/// Encodes a checkpoint incrementally. Each item of the iterator is the next chunk of its bytes.
#[derive(Debug)]
pub(super) struct Encoder {
    /// The encoded first part of the checkpoint, with everything except the keys. `None` after the
    /// iterator has returned it.
    head: Option<Vec<u8>>,
    /// The remaining chunks of the key-value store. `None` if there is no store to encode.
    keys: Option<kv::Pieces>,
    /// The digest of the bytes so far. `None` after the iterator has returned the digest.
    digest: Option<Digest>,
}

impl Encoder {
    /// Creates an encoder for a snapshot that is not tied to a data directory. Its storage identity
    /// is nil, and it names no deleted slots or value files.
    pub(super) fn for_portable_snapshot(epoch: &Epoch, snapshot: &Snapshot) -> Self {
        let mut summary = BytesMut::new();
        Record::Summary(Summary::Learner {
            storage: StorageId(uuid::Uuid::nil()),
            epoch: Some(epoch.clone()),
            slot: snapshot.slot(),
            index: snapshot.index(),
            format: snapshot.format(),
        })
        .encode(&mut summary);
        let summary = summary.freeze();
        let state = Some(snapshot.log.clone());
        let head =
            CheckpointBytes { generation: 1, summary, log: state, ..CheckpointBytes::default() };
        Self::new(head, snapshot)
    }

    pub(super) fn new(mut head: CheckpointBytes, snapshot: &Snapshot) -> Self {
        let has_keys = snapshot.store != kv::Store::default();
        head.keys_sum = has_keys.then(|| snapshot.store.sum());
        Self {
            head: Some(head.encode_to_vec()),
            keys: has_keys.then(|| snapshot.store.pieces()),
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
            prost::encoding::bytes::encode(PIECE_FIELD, &piece.to_bytes(), &mut bytes);
        }
        if bytes.is_empty() {
            bytes = [&DIGEST_PREFIX[..], &self.digest.take()?.bytes()].concat();
        } else if let Some(digest) = &mut self.digest {
            digest.0.update(&bytes);
        }
        Some(bytes)
    }
}

/// Encodes `snapshot`, and returns its bytes in chunks. The snapshot is
/// not tied to any data directory.
pub fn snapshot_parts(epoch: &Epoch, snapshot: &Snapshot) -> impl Iterator<Item = Vec<u8>> + use<> {
    Encoder::for_portable_snapshot(epoch, snapshot)
}

/// The running digest of the bytes that were written or read so far.
#[derive(Default)]
struct Digest(Box<Hash128>);

impl Digest {
    /// Returns the digest in its stored form, little-endian.
    fn bytes(&self) -> [u8; DIGEST_BYTES] {
        self.0.digest().to_le_bytes()
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0.digest())
    }
}

/// The error for a checkpoint or another file that cannot be decoded. Either the file is damaged,
/// or a newer version of paxosd has written it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is damaged, or a later version wrote it")]
pub struct Unreadable;

/// One decoded Protobuf field of a checkpoint. Decoding is most of the work of loading a
/// checkpoint, and each field decodes independently, so the caller can use several threads.
#[derive(Debug)]
pub struct Field(FieldContent);

/// The two kinds of field in a checkpoint: a piece of the key-value store, or any other data.
#[derive(Debug)]
enum FieldContent {
    /// A field with other data than keys, still encoded.
    Head(Bytes),
    /// A decoded piece of the key-value store.
    Keys(Piece),
}

/// The kind and size of a field, according to its Protobuf tag and length prefix.
struct FieldLayout {
    /// Whether the field holds a chunk of the key-value store.
    is_store_piece: bool,
    /// The offset in the field at which its contents begin.
    contents_offset: usize,
    /// The length of the whole field, including its tag, in bytes.
    length: usize,
}

impl Field {
    /// The maximum size of a field's tag and length prefix. This many bytes are always enough for
    /// [`Field::length`].
    pub const HEAD_BYTES_MAX: usize = 20;

    /// Returns the total length of the field at the start of `bytes`. `None` if `bytes` are too
    /// short to tell, or are not a field.
    #[must_use]
    pub fn length(bytes: &[u8]) -> Option<usize> {
        Some(FieldLayout::of(bytes).ok()??.length)
    }

    /// Decodes exactly one field.
    ///
    /// # Errors
    /// When `bytes` are not exactly one valid field.
    pub fn decode(bytes: Bytes) -> Result<Self, Unreadable> {
        let layout = FieldLayout::of(&bytes)?
            .filter(|layout| layout.length == bytes.len())
            .ok_or(Unreadable)?;
        if !layout.is_store_piece {
            return Ok(Self(FieldContent::Head(bytes)));
        }
        let piece = Piece::decode(bytes.slice(layout.contents_offset..)).map_err(|_| Unreadable)?;
        Ok(Self(FieldContent::Keys(piece)))
    }
}

impl FieldLayout {
    /// Parses the tag and length at the start of `bytes`. Returns `None` if more bytes are needed.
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
        let contents_offset = bytes.len() - after.len();
        let length = contents_offset.checked_add(count).ok_or(Unreadable)?;
        Ok(Some(Self { is_store_piece: number == PIECE_FIELD, contents_offset, length }))
    }
}

/// The one field of a checkpoint's head that names its format version.
#[derive(prost::Message)]
struct SummaryField {
    /// The same field as [`CheckpointBytes::summary`].
    #[prost(bytes = "bytes", tag = "2")]
    summary: Bytes,
}

/// Decodes a checkpoint or snapshot while its bytes arrive. The decoder builds up the state, and
/// does not keep the bytes.
///
/// Call [`Decoder::add`] with all bytes in order, and then [`Decoder::finish`].
#[derive(Debug, Default)]
pub struct Decoder {
    /// The bytes that are not decoded yet: an incomplete field, and the last 16 bytes, which may be
    /// the digest.
    buffer: BytesMut,
    /// The encoded fields with everything except the keys. They are decoded at the end.
    head: Vec<u8>,
    /// The key-value store as far as it is decoded. `None` before its first chunk.
    keys: Option<Restoring>,
    /// Whether the key-value store is skipped instead of decoded.
    skips_keys: bool,
    /// Whether the digest is not computed, because the caller verifies the bytes in another way.
    skips_digest: bool,
    /// The digest of the bytes so far, to compare with the one at the end of the checkpoint.
    digest: Digest,
}

impl Decoder {
    /// Returns a decoder that verifies the digest, but skips the keys. The decoded state has an
    /// empty key-value store.
    #[must_use]
    pub fn without_keys() -> Self {
        Self { skips_keys: true, ..Self::default() }
    }

    /// Returns a faster decoder that does not compute the digest, for bytes that have a checksum of
    /// their own. Finish it with [`finish_checked`](Self::finish_checked).
    #[must_use]
    pub fn without_digest() -> Self {
        Self { skips_digest: true, ..Self::default() }
    }

    /// Decodes the next bytes.
    ///
    /// # Errors
    /// When the bytes cannot be decoded. The decoder must not be used after that.
    pub fn add(&mut self, bytes: &[u8]) -> Result<(), Unreadable> {
        self.buffer.extend_from_slice(bytes);
        self.decode_buffered_fields(DIGEST_BYTES)
    }

    /// Adds the next field in decoded form, instead of its bytes. The field is not included in the
    /// digest.
    ///
    /// # Errors
    /// When the field is not valid at this position. The decoder must not be used after that.
    pub fn add_field(&mut self, Field(content): Field) -> Result<(), Unreadable> {
        match (content, &mut self.keys) {
            (FieldContent::Head(bytes), _) => self.head.extend_from_slice(&bytes),
            (FieldContent::Keys(piece), Some(keys)) => keys.add(piece).ok_or(Unreadable)?,
            (FieldContent::Keys(piece), None) => {
                self.keys = Some(Restoring::begin(&piece).ok_or(Unreadable)?);
            }
        }
        Ok(())
    }

    /// Returns the checkpoint. `None` if it is incomplete or invalid, or its digest is wrong.
    #[must_use]
    pub fn finish(mut self) -> Option<Checkpoint> {
        if !self.ends_with_correct_digest() {
            return None;
        }
        self.buffer.clear();
        self.finish_checked()
    }

    /// Returns the newer format, if the checkpoint is intact but a newer binary wrote it. Call this
    /// after the last bytes. If the decoder computes no digest, the caller must have verified them.
    #[must_use]
    pub fn newer_format(&self) -> Option<NewerFormat> {
        self.newer_format_in_head().filter(|_| self.skips_digest || self.ends_with_correct_digest())
    }

    /// Returns the newer format that the head names, although no checksum has confirmed that yet.
    fn newer_format_in_head(&self) -> Option<NewerFormat> {
        let SummaryField { summary } = SummaryField::decode(&self.head[..]).ok()?;
        Record::decode(summary).err()?.newer_format()
    }

    /// Returns whether all that is left in the buffer is the digest of the earlier bytes.
    fn ends_with_correct_digest(&self) -> bool {
        let before_digest = self.buffer.strip_suffix(&self.digest.bytes());
        before_digest.is_some_and(|prefix| prefix.is_empty() || prefix == DIGEST_PREFIX)
    }

    /// Returns the checkpoint without verifying its digest, for bytes that the caller has verified.
    /// Older versions write no digest into their checkpoints, but the file has a checksum. `None`
    /// if the checkpoint is incomplete or invalid.
    #[must_use]
    pub fn finish_checked(mut self) -> Option<Checkpoint> {
        self.decode_buffered_fields(0).ok().filter(|()| self.buffer.is_empty())?;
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
        let state_machine =
            StateMachine::from_snapshot(epoch.limits, Snapshot { log: head.log?, store })?;
        let generation = Generation::new(head.generation);
        let slot = Slot::new(head.deleted_slot);
        let index = Index::new(head.deleted_index);
        let volumes = head.volumes.iter().map(ValueFile::from_protobuf).collect();
        let start = LogStart { cut: Cut { slot, index, ..Cut::default() }, volumes };
        Some(Checkpoint { generation, storage, epoch, state_machine, start })
    }

    /// Decodes all complete fields in the buffer that end before its last `held_back` bytes.
    fn decode_buffered_fields(&mut self, held_back: usize) -> Result<(), Unreadable> {
        loop {
            let (available, _) = self.buffer.split_at(self.buffer.len().saturating_sub(held_back));
            let Some(layout) =
                FieldLayout::of(available)?.filter(|layout| layout.length <= available.len())
            else {
                return Ok(());
            };
            let field = self.buffer.split_to(layout.length).freeze();
            if !self.skips_digest {
                self.digest.0.update(&field);
            }
            if layout.is_store_piece && self.keys.is_none() && !self.skips_keys {
                // The keys of a newer format may not decode. Skip them and continue to the digest,
                // which tells a newer format from damage.
                self.skips_keys = self.newer_format_in_head().is_some();
            }
            if !(layout.is_store_piece && self.skips_keys) {
                self.add_field(Field::decode(field)?)?;
            }
        }
    }
}

/// A decoded checkpoint or snapshot.
#[derive(Debug, Clone)]
pub struct Checkpoint {
    /// The segment from which to replay. This is meaningful only in the directory that wrote the
    /// checkpoint.
    pub(super) generation: Generation,
    /// The identity of the directory that wrote the checkpoint.
    pub(super) storage: StorageId,
    pub(in crate::paxos) epoch: Epoch,
    pub(in crate::paxos) state_machine: StateMachine,
    /// Where the log began when the checkpoint was written. Of `start.cut`, only the slot and the
    /// index are stored.
    pub(super) start: LogStart,
}

impl Checkpoint {
    /// Returns the state machine as it was when the checkpoint was written.
    #[must_use]
    pub fn into_log(self) -> StateMachine {
        self.state_machine
    }
}
