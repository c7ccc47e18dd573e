//! Backups: the complete state of a learner in one file.
//!
//! A backup must restore the same indices, sessions and idempotency keys, and any damage must be
//! noticed before a cluster depends on it. So the reader applies all slots again, and checks that
//! it reaches the state hash that the learner had.
//!
//! A backup begins with the eight bytes `PXBACKU1`, followed by a series of *parts*:
//!
//! | offset | bytes | field of a part |
//! |---|---|---|
//! | 0 | 1 | kind |
//! | 1 | 4 | length of the data |
//! | 5 | 4 | CRC-32C of the kind and the data |
//! | 9 | | data: the length of the payload (4 bytes), and the payload as an LZ4 block |
//!
//! Numbers are little-endian. The parts have these kinds, in this order:
//!
//! | kind | how many | payload |
//! |---|---|---|
//! | 1, head | one | the state hash (16 bytes), and a learner's summary record |
//! | 6, revision | at most one | the highest revision in the archive that the backup came from |
//! | 2, snapshot | any | the next bytes of a snapshot |
//! | 5, values | any | entries with the retained values from before the snapshot |
//! | 3, slots | any | entries with the slots after the snapshot |
//! | 4, end | one | empty |
//!
//! Each entry is an encoded [`Record::Entry`], preceded by its length (4 bytes).

pub mod archive;
mod plan;
mod restore;
pub mod votes;

use std::io::{self, Read};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use uuid::Uuid;

pub use self::plan::{Authentication, Choices, Facts, Indices, Plan, PlanError, Revisions, Users};
pub use self::restore::{LoadError, load};
use crate::kv::RAISE_MAX;
use crate::paxos::codec::record::{Record, RecordError, Summary};
use crate::paxos::log_file::{Decoder, Entry, StoredEntry};
pub use crate::paxos::old_users::{ComparedUsers, UsersMark, UsersReport};
use crate::paxos::state_machine::{ListCheck, StateMachine, UnreadableSlot};
use crate::types::{Epoch, FormatVersion, Index, NewerFormat, Revision, Slot, StorageId};

/// The first bytes of every backup. The last byte is the version of the file format.
const MAGIC: [u8; 8] = *b"PXBACKU1";

/// The size of a part's header: its kind, the length of its data, and a checksum.
const PART_HEADER_BYTES: usize = 1 + 4 + 4;

/// The maximum size of a part, compressed or not. A part that claims to be longer is damaged.
const PART_BYTES_MAX: usize = 1 << 30;

// The kinds of parts. The module's documentation describes their payloads.
/// The kind of a backup's first part, which describes the state at the end of the backup.
const HEAD_PART: u8 = 1;
/// A part with the next bytes of the snapshot.
const SNAPSHOT_PART: u8 = 2;
/// A part with log entries for the slots after the snapshot.
const SLOTS_PART: u8 = 3;
/// The empty part that marks the end of a backup.
const END_PART: u8 = 4;
/// A part with those values of the replicated list that were appended before the snapshot. Written
/// from format version 7 on.
const VALUES_PART: u8 = 5;
/// A part with the highest key revision in an archive. Only a backup that was extracted from an
/// archive has it, right after its first part.
const HIGHEST_REVISION_PART: u8 = 6;
/// A part with an [`archive::Head`]. It occurs only in archives, at the start of each full backup
/// and each increment.
const ARCHIVE_HEAD_PART: u8 = 7;

/// The head of a backup, which describes the state of the learner at the backup's last slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents {
    /// The epoch of the cluster.
    pub epoch: Epoch,
    /// The last slot.
    pub slot: Slot,
    /// The highest index of the list of values.
    pub index: Index,
    /// The format version that the cluster had activated at that slot.
    pub format: FormatVersion,
    /// The hash of the learner's state after the last slot.
    pub hash: u128,
}

/// Why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file cannot be read, because of an I/O error or because a newer binary wrote it.
    #[error("cannot read it: {0}")]
    Io(#[from] io::Error),
    /// The file is not a backup, or has a later version of the file format.
    #[error("it is no backup of paxosd, or one of a later version")]
    Foreign,
    /// The file is truncated.
    #[error("it is not complete: it ends at byte {at}")]
    Cut {
        /// The length of the file, in bytes.
        at: u64,
    },
    /// The file was changed since it was written.
    #[error("it is damaged at byte {at}: {reason}")]
    Damaged {
        /// The offset in the file at which the damaged part begins.
        at: u64,
        /// A description of the damage.
        reason: String,
    },
    /// A newer binary wrote a slot that this binary cannot read.
    #[error(transparent)]
    Newer(#[from] UnreadableSlot),
}

impl Contents {
    /// Describes a backup of `state_machine`.
    #[must_use]
    pub fn of(epoch: Epoch, state_machine: &StateMachine) -> Self {
        Self {
            epoch,
            slot: state_machine.slot(),
            index: state_machine.index(),
            format: state_machine.format(),
            hash: state_machine.hash(),
        }
    }

    /// Encodes the beginning of a backup: the magic number, and the first part (the head) with
    /// these contents.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let Self { epoch, slot, index, format, hash } = self.clone();
        let storage = StorageId(Uuid::nil());
        let mut head = BytesMut::new();
        head.put_u128_le(hash);
        let summary = Summary::Learner { storage, epoch: Some(epoch), slot, index, format };
        Record::Summary(summary).encode(&mut head);
        [&MAGIC[..], &encode_part(HEAD_PART, &head)].concat()
    }

    fn decode(Part { offset, kind, mut payload }: Part) -> Result<Self, BackupError> {
        let unreadable = || damaged(offset, "its head cannot be read");
        let hash = payload.try_get_u128_le().ok().filter(|_| kind == HEAD_PART);
        let hash = hash.ok_or_else(unreadable)?;
        let record = Record::decode(payload).map_err(|error| newer_or(error, unreadable))?;
        let Record::Summary(Summary::Learner { epoch: Some(epoch), slot, index, format, .. }) =
            record
        else {
            return Err(unreadable());
        };
        Ok(Self { epoch, slot, index, format, hash })
    }
}

/// Returns whether a file that begins with `head` is a backup, possibly of a later version.
#[must_use]
pub fn is_backup(head: &[u8]) -> bool {
    let [name @ .., _version] = MAGIC;
    head.starts_with(&name)
}

/// Reads only the head of a backup. Unlike [`Backup::open`], this does not load the keys.
///
/// # Errors
/// When the input is not a backup, or its head is damaged or truncated.
pub fn read_contents(input: &mut impl Read) -> Result<Contents, BackupError> {
    let mut at = 0;
    if read_exact_bytes(input, &mut at, MAGIC.len())? != MAGIC[..] {
        return Err(BackupError::Foreign);
    }
    Contents::decode(read_part(input, &mut at)?)
}

/// Encodes a part with the next bytes of the learner's snapshot. These parts precede all values and
/// slots.
#[must_use]
pub fn snapshot_part(snapshot: &[u8]) -> Vec<u8> {
    encode_part(SNAPSHOT_PART, snapshot)
}

/// Encodes a part with delivered slots.
///
/// # Panics
/// When a slot is longer than the limits of the configuration allow.
#[must_use]
pub fn slots_part(entries: Vec<StoredEntry>) -> Vec<u8> {
    encode_entries_part(SLOTS_PART, entries)
}

/// Encodes a backup part with the values that `entries` have appended to the list of values. It is
/// for slots before the snapshot, so their other commands are left out.
///
/// # Panics
/// When a slot is longer than the limits of the configuration allow.
#[must_use]
pub fn values_part(entries: &[StoredEntry]) -> Vec<u8> {
    encode_entries_part(VALUES_PART, entries.iter().filter_map(|entry| Some(entry.list_only()?.0)))
}

fn encode_entries_part(kind: u8, entries: impl IntoIterator<Item = StoredEntry>) -> Vec<u8> {
    let mut payload = BytesMut::new();
    let mut record = BytesMut::new();
    for entry in entries {
        record.clear();
        entry.into_record().encode(&mut record);
        payload.put_u32_le(u32::try_from(record.len()).expect("a record is far below 4 GiB"));
        payload.put_slice(&record);
    }
    encode_part(kind, &payload)
}

/// Encodes the last part of a backup.
#[must_use]
pub fn end_part() -> Vec<u8> {
    encode_part(END_PART, &[])
}

/// Compresses `payload`, and encodes it as a part of this kind.
fn encode_part(kind: u8, payload: &[u8]) -> Vec<u8> {
    let compressed = lz4_flex::block::compress_prepend_size(payload);
    let length = u32::try_from(compressed.len()).expect("a part is far below 4 GiB");
    let mut part = Vec::with_capacity(PART_HEADER_BYTES + compressed.len());
    part.push(kind);
    part.extend_from_slice(&length.to_le_bytes());
    part.extend_from_slice(&checksum(kind, &compressed).to_le_bytes());
    part.extend_from_slice(&compressed);
    part
}

/// Returns the CRC-32C for a part's header, which covers the part's kind and compressed data.
fn checksum(kind: u8, compressed: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&[kind]), compressed)
}

/// A part that was read, verified and decompressed.
#[derive(Debug)]
struct Part {
    /// The offset in the file at which the part begins, for error messages.
    offset: u64,
    /// The kind of the part, such as `SNAPSHOT_PART`.
    kind: u8,
    payload: Bytes,
}

/// A reader of a backup, which verifies everything that it reads.
///
/// [`Backup::open`] reads the head and the snapshot. Then call [`Backup::values`] and
/// [`Backup::slots`], each until it returns `None`. Only then is the backup known to be complete.
#[derive(Debug)]
pub struct Backup<R> {
    input: R,
    /// The number of bytes that were read so far.
    bytes_read: u64,
    /// The backup's first part, which describes the state at its end.
    contents: Contents,
    /// The state machine, with all slots applied that were read so far.
    state_machine: StateMachine,
    /// The snapshot does not contain the list of values, which follows in separate parts. This
    /// checks that those values match the snapshot.
    value_check: ListCheck,
    /// Whether `values` has returned all values that were appended to the list before the snapshot.
    has_read_values: bool,
    /// A part that was read ahead, and is not processed yet.
    peeked_part: Option<Part>,
    /// The highest revision that clients are known to have seen, including after the backup was
    /// made. Zero if unknown.
    highest_revision_seen: Revision,
}

impl<R: Read> Backup<R> {
    /// Reads the head of a backup, and its snapshot if it has one.
    ///
    /// # Errors
    /// When the input is not a backup, or these parts are damaged or truncated.
    pub fn open(mut input: R) -> Result<Self, BackupError> {
        let mut magic = Vec::new();
        input.by_ref().take(8).read_to_end(&mut magic)?;
        if !MAGIC.starts_with(&magic) || magic.is_empty() {
            return Err(BackupError::Foreign);
        }
        let mut at = u64::try_from(magic.len()).unwrap_or(u64::MAX);
        if magic.len() < MAGIC.len() {
            return Err(BackupError::Cut { at });
        }
        let contents = Contents::decode(read_part(&mut input, &mut at)?)?;
        let mut state_machine = StateMachine::new(contents.epoch.limits);
        let mut next = read_part(&mut input, &mut at)?;
        let mut highest_revision_seen = Revision::ZERO;
        if next.kind == HIGHEST_REVISION_PART {
            let revision = next
                .payload
                .try_get_u64_le()
                .map_err(|_| damaged(next.offset, "it is too short"))?;
            highest_revision_seen = Revision::new(revision.min(RAISE_MAX));
            next = read_part(&mut input, &mut at)?;
        }
        if next.kind == SNAPSHOT_PART {
            let begin = next.offset;
            let mut snapshot = Decoder::default();
            let unreadable = || damaged(begin, "its snapshot cannot be read");
            while next.kind == SNAPSHOT_PART {
                snapshot.add(&next.payload).map_err(|_| unreadable())?;
                next = read_part(&mut input, &mut at)?;
            }
            if let Some(newer) = snapshot.newer_format() {
                return Err(BackupError::Io(newer.into()));
            }
            state_machine = snapshot.finish().ok_or_else(unreadable)?.into_log();
        }
        let value_check = ListCheck::before(&state_machine);
        let peeked_part = Some(next);
        Ok(Self {
            input,
            bytes_read: at,
            contents,
            state_machine,
            value_check,
            has_read_values: false,
            peeked_part,
            highest_revision_seen,
        })
    }

    /// Returns the head of the backup, which describes the state at its end.
    pub const fn contents(&self) -> &Contents {
        &self.contents
    }

    /// Returns the state machine, with all slots applied that were read so far. Directly after
    /// [`Backup::open`], this is the state in the snapshot.
    pub const fn log(&self) -> &StateMachine {
        &self.state_machine
    }

    /// Reads the next entries with values that were appended to the list before the snapshot.
    /// Returns `None` after the last of them.
    ///
    /// # Errors
    /// When the backup is damaged or truncated.
    pub fn values(&mut self) -> Result<Option<Vec<StoredEntry>>, BackupError> {
        if self.has_read_values {
            return Ok(None);
        }
        let Part { offset: begin, kind, mut payload } = self.next_part()?;
        if kind != VALUES_PART {
            if !self.value_check.leads_to(&self.state_machine) {
                return Err(damaged(begin, "some values are missing, or were changed"));
            }
            self.peeked_part = Some(Part { offset: begin, kind, payload });
            self.has_read_values = true;
            return Ok(None);
        }
        let mut entries = Vec::new();
        while !payload.is_empty() {
            let entry = next_entry(begin, &mut payload)?;
            self.value_check.add(&entry);
            entries.push(entry);
        }
        Ok(Some(entries))
    }

    /// Returns the index of the first value from before the snapshot, and how many such values were
    /// read so far. `None` if none was read.
    pub fn old_values(&self) -> Option<(Index, u64)> {
        self.value_check.found()
    }

    /// Reads and applies the next slots, after skipping any unread values. Returns `None` at the
    /// end of the backup, once the final state has been verified against the head.
    ///
    /// # Errors
    /// When the backup is damaged or truncated. The slots that were returned before are valid.
    pub fn slots(&mut self) -> Result<Option<Vec<Entry>>, BackupError> {
        while self.values()?.is_some() {}
        let Part { offset: begin, kind, mut payload } = self.next_part()?;
        match kind {
            SLOTS_PART => {
                let mut entries = Vec::new();
                while !payload.is_empty() {
                    entries.push(self.deliver_next_entry(begin, &mut payload)?);
                }
                Ok(Some(entries))
            }
            END_PART => {
                let Contents { slot, index, hash, .. } = self.contents;
                let state = (
                    self.state_machine.slot(),
                    self.state_machine.index(),
                    self.state_machine.hash(),
                );
                if state != (slot, index, hash) {
                    return Err(damaged(begin, "some slots are missing, or were changed"));
                }
                if self.input.read(&mut [0])? > 0 {
                    return Err(damaged(self.bytes_read, "something follows its end"));
                }
                Ok(None)
            }
            _ => Err(damaged(begin, "this part is out of order")),
        }
    }

    /// Takes the next entry from the `payload` of the part at byte `begin`, and applies it to the
    /// state.
    fn deliver_next_entry(
        &mut self,
        begin: u64,
        payload: &mut Bytes,
    ) -> Result<Entry, BackupError> {
        let StoredEntry { slot, ballot, first_index, at_ms, batch, .. } =
            next_entry(begin, payload)?;
        if slot != self.state_machine.slot().next()
            || first_index != self.state_machine.index().next()
        {
            return Err(damaged(begin, &format!("slot {slot} does not follow the one before")));
        }
        Ok(Entry { delivered: self.state_machine.deliver(slot, ballot, batch)?, at_ms })
    }

    /// Returns the next part, which may have been read ahead.
    fn next_part(&mut self) -> Result<Part, BackupError> {
        match self.peeked_part.take() {
            Some(part) => Ok(part),
            None => read_part(&mut self.input, &mut self.bytes_read),
        }
    }
}

/// Takes the next entry from the `payload` of the part that begins at byte `begin`.
fn next_entry(begin: u64, payload: &mut Bytes) -> Result<StoredEntry, BackupError> {
    let broken = || damaged(begin, "a slot cannot be read");
    let length = payload.try_get_u32_le().map_err(|_| broken())?;
    let length = usize::try_from(length).ok().filter(|length| *length <= payload.len());
    let record = Record::decode(payload.split_to(length.ok_or_else(broken)?));
    StoredEntry::from_record(record.map_err(|error| newer_or(error, broken))?).ok_or_else(broken)
}

/// Converts the `error` of a record in a part whose checksum is correct. `otherwise` returns the
/// error for a record that no newer binary can have written.
fn newer_or(error: RecordError, otherwise: impl FnOnce() -> BackupError) -> BackupError {
    error.newer_format().map(NewerFormat::into).map_or_else(otherwise, BackupError::Io)
}

/// Reads the part that begins at byte `at`, and advances `at` past it.
fn read_part(input: &mut impl Read, at: &mut u64) -> Result<Part, BackupError> {
    let begin = *at;
    let mut header = read_exact_bytes(input, at, PART_HEADER_BYTES)?;
    let kind = header.get_u8();
    let length = header.get_u32_le();
    let crc = header.get_u32_le();
    let length = usize::try_from(length).ok().filter(|length| *length <= PART_BYTES_MAX);
    let compressed =
        read_exact_bytes(input, at, length.ok_or_else(|| damaged(begin, "an impossible length"))?)?;
    if checksum(kind, &compressed) != crc {
        return Err(damaged(begin, "a wrong checksum"));
    }
    // The decompressor allocates the size that the data claims, so check that size first.
    let has_valid_size = compressed
        .clone()
        .try_get_u32_le()
        .is_ok_and(|length| usize::try_from(length).is_ok_and(|length| length <= PART_BYTES_MAX));
    let payload = has_valid_size
        .then(|| lz4_flex::block::decompress_size_prepended(&compressed).ok())
        .flatten();
    let payload = payload.ok_or_else(|| damaged(begin, "it cannot be decompressed"))?;
    Ok(Part { offset: begin, kind, payload: payload.into() })
}

/// Reads exactly `length` bytes, and advances `at`. The buffer grows with the bytes that arrive,
/// because `length` may come from a damaged header.
fn read_exact_bytes(
    input: &mut impl Read,
    at: &mut u64,
    length: usize,
) -> Result<Bytes, BackupError> {
    let mut bytes = Vec::new();
    let wanted = u64::try_from(length).unwrap_or(u64::MAX);
    input.by_ref().take(wanted).read_to_end(&mut bytes)?;
    *at += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
    if bytes.len() < length {
        return Err(BackupError::Cut { at: *at });
    }
    Ok(bytes.into())
}

/// Returns the error for a backup that is damaged at the byte offset `at`.
fn damaged(at: u64, reason: &str) -> BackupError {
    BackupError::Damaged { at, reason: reason.to_owned() }
}
