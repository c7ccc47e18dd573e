//! Backups: everything that a learner has, in one file.
//!
//! A backup is a series of parts, each compressed and with a checksum: a head, perhaps a snapshot,
//! the values from before it that are not deleted, the slots after it, and an end. The reader
//! delivers the slots again, so it knows that the state at the end is the one that the learner had.

pub mod archive;
mod restore;
#[doc(hidden)]
pub mod votes;

use std::io::{self, Read};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use uuid::Uuid;

pub use self::restore::{Continuation, LoadError, load, skip};
use crate::kv::RAISE_MAX;
use crate::paxos::codec::record::{Record, Summary};
use crate::paxos::log_file::{Decoder, Entry, StoredEntry};
use crate::paxos::state_machine::{ListCheck, StateMachine, UnreadableSlot};
use crate::types::{Epoch, FormatVersion, Index, Revision, Slot, StorageId};

/// The first bytes of every backup. The last one is the version.
const MAGIC: [u8; 8] = *b"PXBACKU1";

/// Each part begins with its kind, the length of what follows, and a checksum of all of it.
const HEADER: usize = 1 + 4 + 4;

/// No part is longer than this, compressed or not. A longer one is damaged.
const PART_BYTES_MAX: usize = 1 << 30;

const HEAD: u8 = 1;
const SNAPSHOT: u8 = 2;
const SLOTS: u8 = 3;
const END: u8 = 4;
/// From format version 7 on.
const VALUES: u8 = 5;
/// After the head of a backup that comes from an archive: the highest revision in that archive.
const SEEN: u8 = 6;
/// Only in an archive: its own head.
const ARCHIVE_HEAD: u8 = 7;

/// What a backup contains: the state of a learner at one slot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contents {
    /// The epoch of the cluster.
    pub epoch: Epoch,
    /// The last slot.
    pub slot: Slot,
    /// The highest index.
    pub index: Index,
    /// The format version in force.
    pub format: FormatVersion,
    /// The state hash.
    pub hash: u128,
}

/// Why a backup cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    /// The file cannot be read.
    #[error("cannot read it: {0}")]
    Io(#[from] io::Error),
    /// It is another kind of file.
    #[error("it is no backup of paxosd, or one of a later version")]
    Foreign,
    /// The end is missing.
    #[error("it is not complete: it ends at byte {at}")]
    Cut {
        /// Where the file ends.
        at: u64,
    },
    /// It was changed since it was written.
    #[error("it is damaged at byte {at}: {reason}")]
    Damaged {
        /// Where the damaged part begins.
        at: u64,
        /// What is wrong.
        reason: String,
    },
    /// A newer program wrote it.
    #[error(transparent)]
    Newer(#[from] UnreadableSlot),
}

impl Contents {
    /// What a backup of `log` contains.
    #[must_use]
    pub fn of(epoch: Epoch, log: &StateMachine) -> Self {
        let (slot, index, format, hash) = (log.slot(), log.index(), log.format(), log.hash());
        Self { epoch, slot, index, format, hash }
    }

    /// The beginning of a backup.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        let Self { epoch, slot, index, format, hash } = self.clone();
        let storage = StorageId(Uuid::nil());
        let mut head = BytesMut::new();
        head.put_u128_le(hash);
        let summary = Summary::Learner { storage, epoch: Some(epoch), slot, index, format };
        Record::Summary(summary).encode(&mut head);
        [&MAGIC[..], &part(HEAD, &head)].concat()
    }

    fn decode(mut head: Bytes) -> Option<Self> {
        let hash = head.try_get_u128_le().ok()?;
        let Ok(Record::Summary(Summary::Learner { epoch, slot, index, format, .. })) =
            Record::decode(head)
        else {
            return None;
        };
        Some(Self { epoch: epoch?, slot, index, format, hash })
    }
}

/// Whether a file that begins with `head` is a backup, perhaps of a later version.
#[must_use]
pub fn is_backup(head: &[u8]) -> bool {
    let [name @ .., _version] = MAGIC;
    head.starts_with(&name)
}

/// The next part of a snapshot of the learner. They come before all slots.
#[must_use]
pub fn snapshot_part(snapshot: &[u8]) -> Vec<u8> {
    part(SNAPSHOT, snapshot)
}

/// A part with delivered slots.
///
/// # Panics
/// When a slot is longer than the limits of the configuration allow.
#[must_use]
pub fn slots_part(entries: Vec<StoredEntry>) -> Vec<u8> {
    entries_part(SLOTS, entries)
}

/// A part with the values of slots from before the snapshot. It lacks their other commands.
///
/// # Panics
/// When a slot is longer than the limits of the configuration allow.
#[must_use]
pub fn values_part(entries: &[StoredEntry]) -> Vec<u8> {
    entries_part(VALUES, entries.iter().filter_map(|entry| Some(entry.list_only()?.0)))
}

fn entries_part(kind: u8, entries: impl IntoIterator<Item = StoredEntry>) -> Vec<u8> {
    let (mut payload, mut record) = (BytesMut::new(), BytesMut::new());
    for entry in entries {
        record.clear();
        entry.into_record().encode(&mut record);
        payload.put_u32_le(u32::try_from(record.len()).expect("a record is far below 4 GiB"));
        payload.put_slice(&record);
    }
    part(kind, &payload)
}

/// The last part.
#[must_use]
pub fn end_part() -> Vec<u8> {
    part(END, &[])
}

fn part(kind: u8, payload: &[u8]) -> Vec<u8> {
    let packed = lz4_flex::compress_prepend_size(payload);
    let length = u32::try_from(packed.len()).expect("a part is far below 4 GiB");
    let mut part = Vec::with_capacity(HEADER + packed.len());
    part.push(kind);
    part.extend_from_slice(&length.to_le_bytes());
    part.extend_from_slice(&checksum(kind, &packed).to_le_bytes());
    part.extend_from_slice(&packed);
    part
}

fn checksum(kind: u8, packed: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&[kind]), packed)
}

/// A backup that is being read. Everything is checked on the way.
#[derive(Debug)]
pub struct Backup<R> {
    input: R,
    /// Bytes read so far.
    at: u64,
    contents: Contents,
    log: StateMachine,
    /// The values before the snapshot, and whether all of them were read.
    values: ListCheck,
    has_read_values: bool,
    /// A part that was read too early: where it begins, its kind and its payload.
    next: Option<(u64, u8, Bytes)>,
    /// The highest revision that callers have seen since, as far as anybody knows.
    seen: Revision,
}

impl<R: Read> Backup<R> {
    /// Reads the beginning of a backup.
    ///
    /// # Errors
    /// When it is no backup, or is damaged there.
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
        let (begin, kind, head) = read_part(&mut input, &mut at)?;
        let contents = Contents::decode(head).filter(|_| kind == HEAD);
        let contents = contents.ok_or_else(|| damaged(begin, "its head cannot be read"))?;
        let mut log = StateMachine::new(contents.epoch.limits);
        let mut next = read_part(&mut input, &mut at)?;
        let mut seen = Revision::ZERO;
        if next.1 == SEEN {
            let revision =
                next.2.try_get_u64_le().map_err(|_| damaged(next.0, "it is too short"))?;
            seen = Revision::new(revision.min(RAISE_MAX));
            next = read_part(&mut input, &mut at)?;
        }
        if next.1 == SNAPSHOT {
            let (begin, mut snapshot) = (next.0, Decoder::default());
            let unreadable = || damaged(begin, "its snapshot cannot be read");
            while next.1 == SNAPSHOT {
                snapshot.add(&next.2).map_err(|_| unreadable())?;
                next = read_part(&mut input, &mut at)?;
            }
            log = snapshot.finish().ok_or_else(unreadable)?.into_log();
        }
        let values = ListCheck::before(&log);
        let next = Some(next);
        Ok(Self { input, at, contents, log, values, has_read_values: false, next, seen })
    }

    /// What the whole backup contains.
    pub const fn contents(&self) -> &Contents {
        &self.contents
    }

    /// The state after everything that was read so far. At the beginning, it is the snapshot.
    pub const fn log(&self) -> &StateMachine {
        &self.log
    }

    /// The next entries with values from before the snapshot. Returns `None` after the last.
    ///
    /// # Errors
    /// When the backup is not as it was written.
    pub fn values(&mut self) -> Result<Option<Vec<StoredEntry>>, BackupError> {
        if self.has_read_values {
            return Ok(None);
        }
        let (begin, kind, mut payload) = self.part()?;
        if kind != VALUES {
            if !self.values.leads_to(&self.log) {
                return Err(damaged(begin, "some values are missing, or were changed"));
            }
            (self.next, self.has_read_values) = (Some((begin, kind, payload)), true);
            return Ok(None);
        }
        let mut entries = Vec::new();
        while !payload.is_empty() {
            let entry = next_entry(begin, &mut payload)?;
            self.values.add(&entry);
            entries.push(entry);
        }
        Ok(Some(entries))
    }

    /// The index of the first value from before the snapshot, and how many were read so far.
    pub fn old_values(&self) -> Option<(Index, u64)> {
        self.values.found()
    }

    /// The next slots, after any values that were not read. Returns `None` at the end, if
    /// everything was there.
    ///
    /// # Errors
    /// When the backup is not as it was written. What was read before is good.
    pub fn slots(&mut self) -> Result<Option<Vec<Entry>>, BackupError> {
        while self.values()?.is_some() {}
        let (begin, kind, mut payload) = self.part()?;
        match kind {
            SLOTS => {
                let mut entries = Vec::new();
                while !payload.is_empty() {
                    entries.push(self.deliver(begin, &mut payload)?);
                }
                Ok(Some(entries))
            }
            END => {
                let Contents { slot, index, hash, .. } = self.contents;
                let state = (self.log.slot(), self.log.index(), self.log.hash());
                if state != (slot, index, hash) {
                    return Err(damaged(begin, "some slots are missing, or were changed"));
                }
                if self.input.read(&mut [0])? > 0 {
                    return Err(damaged(self.at, "something follows its end"));
                }
                Ok(None)
            }
            _ => Err(damaged(begin, "this part has another place")),
        }
    }

    fn deliver(&mut self, begin: u64, payload: &mut Bytes) -> Result<Entry, BackupError> {
        let StoredEntry { slot, ballot, first_index, at_ms, batch, .. } =
            next_entry(begin, payload)?;
        if slot != self.log.slot().next() || first_index != self.log.index().next() {
            return Err(damaged(begin, &format!("slot {slot} does not follow the one before")));
        }
        Ok(Entry { delivered: self.log.deliver(slot, ballot, batch)?, at_ms })
    }

    fn part(&mut self) -> Result<(u64, u8, Bytes), BackupError> {
        match self.next.take() {
            Some(part) => Ok(part),
            None => read_part(&mut self.input, &mut self.at),
        }
    }
}

/// Takes the next entry from the `payload` of the part that begins at byte `begin`.
fn next_entry(begin: u64, payload: &mut Bytes) -> Result<StoredEntry, BackupError> {
    let broken = || damaged(begin, "a slot cannot be read");
    let length = payload.try_get_u32_le().map_err(|_| broken())?;
    let length = usize::try_from(length).ok().filter(|length| *length <= payload.len());
    let record = Record::decode(payload.split_to(length.ok_or_else(broken)?));
    record.ok().and_then(StoredEntry::from_record).ok_or_else(broken)
}

/// Reads the part that begins at byte `at`, and returns its beginning, its kind and its payload.
fn read_part(input: &mut impl Read, at: &mut u64) -> Result<(u64, u8, Bytes), BackupError> {
    let begin = *at;
    let mut header = read(input, at, HEADER)?;
    let (kind, length, crc) = (header.get_u8(), header.get_u32_le(), header.get_u32_le());
    let length = usize::try_from(length).ok().filter(|length| *length <= PART_BYTES_MAX);
    let packed = read(input, at, length.ok_or_else(|| damaged(begin, "an impossible length"))?)?;
    if checksum(kind, &packed) != crc {
        return Err(damaged(begin, "a wrong checksum"));
    }
    let is_short = packed
        .clone()
        .try_get_u32_le()
        .is_ok_and(|length| usize::try_from(length).is_ok_and(|length| length <= PART_BYTES_MAX));
    let payload = is_short.then(|| lz4_flex::decompress_size_prepended(&packed).ok()).flatten();
    let payload = payload.ok_or_else(|| damaged(begin, "it cannot be unpacked"))?;
    Ok((begin, kind, payload.into()))
}

/// Reads `length` bytes. Reserves no memory for bytes that are not there.
fn read(input: &mut impl Read, at: &mut u64, length: usize) -> Result<Bytes, BackupError> {
    let mut bytes = Vec::new();
    let wanted = u64::try_from(length).unwrap_or(u64::MAX);
    input.by_ref().take(wanted).read_to_end(&mut bytes)?;
    *at += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
    if bytes.len() < length {
        return Err(BackupError::Cut { at: *at });
    }
    Ok(bytes.into())
}

fn damaged(at: u64, reason: &str) -> BackupError {
    BackupError::Damaged { at, reason: reason.to_owned() }
}
