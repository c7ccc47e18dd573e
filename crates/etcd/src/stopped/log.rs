//! Assembles a member's Raft log from the records of all its WAL files.
//!
//! etcd only appends records. An entry replaces all entries from its index on, and a snapshot from
//! the leader replaces the whole log. etcd deletes the oldest files once a snapshot covers them.

use std::collections::BTreeMap;
use std::io::{BufReader, Read};

use bytes::Bytes;
use paxosd_core::takeover::Position;
use prost::Message as _;

use super::members::ClusterChange;
use super::raft::{ENTRY_NORMAL, Entry, HardState, Metadata, SnapshotRecord};
use super::records::{RecordKind, Records};
use super::request::{ClusterRequest, LoggedAlarm};
use super::{Damage, Directory, FileName, StoppedError, wal_sequence_number};
use crate::messages::{AlarmAction, AlarmRequest};

/// How many bytes of a WAL file are read at once.
const READ_BUFFER_BYTES: usize = 256 << 10;

/// What is needed of a member's Raft log.
#[derive(Default)]
pub(super) struct RaftLog {
    pub(super) metadata: Metadata,
    pub(super) state: HardState,
    /// The last snapshot that is committed. A new WAL begins with a snapshot at the index 0.
    pub(super) snapshot: Position,
    /// The last entry, or the snapshot if no entry follows it.
    pub(super) end: Position,
    /// The entries above the consistent index, in order.
    pub(super) tail: Vec<Entry>,
    /// The changes of the members and of the cluster's version, by the index of their entries.
    pub(super) changes: BTreeMap<u64, ClusterChange>,
    /// The requests that raise or clear an alarm, by the index of their entries.
    alarm_changes: BTreeMap<u64, AlarmRequest>,
    /// Whether an entry writes a key of the v2 API.
    pub(super) has_v2_keys: bool,
    /// The last file, if it ends after a complete record and is shorter than a new file.
    pub(super) shortened_file: Option<FileName>,
    /// The index at which each term begins, and that term. The log has every entry from the first
    /// of these indexes to `end`.
    terms: BTreeMap<u64, u64>,
    /// All records of snapshots, in order.
    snapshots: Vec<SeenSnapshot>,
    /// The name of the last file.
    last_file: String,
}

/// The record of a snapshot, which may not be committed.
#[derive(Clone, Copy)]
struct SeenSnapshot {
    position: Position,
    /// Whether the log had another entry at the snapshot's index, and no entry was written since.
    /// All entries in the files then belong to a log that the snapshot has replaced.
    replaces_entries: bool,
}

/// A log that ends before an entry which is known to be committed.
#[derive(Debug)]
pub(super) struct Shortfall {
    last_file: FileName,
    end: u64,
    committed: u64,
}

impl Shortfall {
    pub(super) fn error(&self) -> StoppedError {
        Damage::ShortLog { end: self.end, committed: self.committed }.in_file(&self.last_file)
    }
}

impl RaftLog {
    /// Reads all WAL files. Of the requests, keeps only those above `consistent_index`.
    pub(super) fn read(
        directory: &impl Directory,
        consistent_index: u64,
    ) -> Result<Self, StoppedError> {
        let names = consecutive_names(directory.wal_names())?;
        let mut log = Self::default();
        let mut previous = None;
        for name in &names {
            let file_name = FileName::Wal(name.clone());
            let mut read = || {
                let file = BufReader::with_capacity(READ_BUFFER_BYTES, directory.open(&file_name)?);
                let mut records = Records::open(file, previous)?;
                log.read_owner(&mut records, previous.is_none())?;
                log.read_records(&mut records, consistent_index)?;
                if records.is_torn() && Some(name) != names.last() {
                    return Err(Damage::Truncated { offset: records.offset() });
                }
                // An interrupted write leaves zeros, and does not shorten the file.
                if records.is_torn() && records.is_shortened() {
                    return Err(Damage::ShortLastFile { offset: records.offset() });
                }
                log.shortened_file = records.is_shortened().then(|| file_name.clone());
                Ok(records.checksum())
            };
            let checksum = read().map_err(|damage| damage.in_file(&file_name))?;
            previous = Some((name, checksum));
            log.last_file.clone_from(name);
        }
        log.apply_last_snapshot().map_err(|damage| damage.in_file(&FileName::WalDirectory))?;
        log.check_reaches(log.state.commit)?;
        Ok(log)
    }

    /// Fails if the log ends before the entry `committed`.
    pub(super) fn check_reaches(&self, committed: u64) -> Result<(), StoppedError> {
        self.shortfall(committed).map_or(Ok(()), |it| Err(it.error()))
    }

    /// Returns what is missing if the log ends before the entry `committed`.
    pub(super) fn shortfall(&self, committed: u64) -> Option<Shortfall> {
        let (last_file, end) = (FileName::Wal(self.last_file.clone()), self.end.index);
        (end < committed).then_some(Shortfall { last_file, end, committed })
    }

    /// Returns whether the files have every entry from the entry after `index` to the end.
    pub(super) fn has_entries_after(&self, index: u64) -> bool {
        self.terms.first_key_value().is_some_and(|(first, _)| first - 1 <= index)
    }

    pub(super) fn has_conf_change_after(&self, index: u64) -> bool {
        self.last_conf_change() > index
    }

    /// Returns the index of the last change of the members, or 0 if the files have no such entry.
    pub(super) fn last_conf_change(&self) -> u64 {
        let last = self.changes.iter().rfind(|(_, it)| matches!(it, ClusterChange::Members(_)));
        last.map_or(0, |(index, _)| *index)
    }

    pub(super) fn changes_after(&self, index: u64) -> impl Iterator<Item = (&u64, &ClusterChange)> {
        self.changes.iter().filter(move |(at, _)| **at > index)
    }

    /// Returns the requests up to the entry at `index` that raise or clear an alarm, in order.
    pub(super) fn alarm_changes_until(&self, index: u64) -> Vec<&AlarmRequest> {
        self.alarm_changes.range(..=index).map(|(_, request)| request).collect()
    }

    /// Returns the cluster's minor version, if an entry after the last snapshot sets the version.
    pub(super) fn minor_version(&self) -> Option<u64> {
        let versions = self.changes_after(self.snapshot.index).filter_map(|(_, change)| {
            if let ClusterChange::MinorVersion(minor) = change { Some(*minor) } else { None }
        });
        versions.last()
    }

    /// Reads the ids of the member and the cluster, with which every file begins.
    fn read_owner(
        &mut self,
        records: &mut Records<impl Read>,
        is_first: bool,
    ) -> Result<(), Damage> {
        let offset = records.offset();
        let (kind, data) = records.next_record()?.ok_or(Damage::Truncated { offset })?;
        let metadata = Metadata::decode(data).ok().filter(|_| kind == RecordKind::Metadata);
        let metadata = metadata.ok_or(Damage::Record { offset })?;
        if !is_first && metadata != self.metadata {
            return Err(Damage::OtherMember);
        }
        self.metadata = metadata;
        Ok(())
    }

    fn read_records(
        &mut self,
        records: &mut Records<impl Read>,
        consistent_index: u64,
    ) -> Result<(), Damage> {
        loop {
            let offset = records.offset();
            let Some((kind, data)) = records.next_record()? else { return Ok(()) };
            self.add_record(kind, data, consistent_index).ok_or(Damage::Record { offset })?;
        }
    }

    /// Returns `None` if the record is invalid.
    fn add_record(&mut self, kind: RecordKind, data: Bytes, consistent_index: u64) -> Option<()> {
        match kind {
            RecordKind::Entry => {
                let entry = Entry::decode(data).ok().filter(|entry| entry.index > 0)?;
                self.add_entry(entry, consistent_index);
            }
            RecordKind::State => self.state = HardState::decode(data).ok()?,
            RecordKind::Snapshot => {
                let SnapshotRecord { index, term } = SnapshotRecord::decode(data).ok()?;
                let own_term = self.terms.range(..=index).next_back().map(|(_, term)| *term);
                let replaces_entries = own_term.is_some_and(|own_term| own_term != term);
                let position = Position { term, index };
                self.snapshots.push(SeenSnapshot { position, replaces_entries });
            }
            RecordKind::Metadata | RecordKind::Checksum => return None,
        }
        Some(())
    }

    fn add_entry(&mut self, entry: Entry, consistent_index: u64) {
        let Entry { index, term, .. } = entry;
        if index <= self.end.index {
            self.discard_from(index);
        } else if index - 1 > self.end.index {
            // Only a snapshot can bridge the gap, and then the earlier entries are not needed.
            self.discard_from(0);
        }
        if self.terms.last_key_value().is_none_or(|(_, last_term)| *last_term != term) {
            self.terms.insert(index, term);
        }
        self.end = Position { term, index };
        if let Some(snapshot) = self.snapshots.last_mut() {
            snapshot.replaces_entries = false;
        }
        if entry.kind != ENTRY_NORMAL {
            self.changes.insert(index, ClusterChange::Members(entry));
            return;
        }
        if let Some(request) = ClusterRequest::of_entry(&entry.data) {
            let is_write = request.method == "PUT" || request.method == "POST";
            self.has_v2_keys |= is_write && request.path.starts_with(b"/1/");
            self.changes.extend(ClusterChange::of_request(request).map(|change| (index, change)));
        }
        if let Ok(LoggedAlarm { request: Some(request) }) = LoggedAlarm::decode(&*entry.data)
            && matches!(request.action, AlarmAction::Activate | AlarmAction::Deactivate)
        {
            self.alarm_changes.insert(index, request);
        }
        if index > consistent_index {
            self.tail.push(entry);
        }
    }

    /// Discards the entry at `index` and all later entries.
    fn discard_from(&mut self, index: u64) {
        self.tail.truncate(self.tail.partition_point(|entry| entry.index < index));
        self.changes.split_off(&index);
        self.alarm_changes.split_off(&index);
        self.terms.split_off(&index);
    }

    /// Finds the last committed snapshot, and checks that the entries continue it. etcd records a
    /// received snapshot before the commit index, and ignores it after a crash in between.
    fn apply_last_snapshot(&mut self) -> Result<(), Damage> {
        let is_committed = |seen: &&SeenSnapshot| seen.position.index <= self.state.commit;
        let last = self.snapshots.iter().filter(is_committed).max_by_key(|it| it.position.index);
        let SeenSnapshot { position, replaces_entries } = *last.ok_or(Damage::MissingWalFile)?;
        self.snapshot = position;
        // An entry from a term before the snapshot's term cannot follow the snapshot.
        let is_replaced = replaces_entries || self.end.term < position.term;
        if is_replaced || self.end.index < position.index {
            self.discard_from(0);
            self.end = position;
        } else if self.end.index > position.index && !self.has_entries_after(position.index) {
            return Err(Damage::Gap { index: self.terms.keys().next().copied().unwrap_or(0) });
        }
        Ok(())
    }
}

/// Returns the names of the WAL files in order. Fails if a file between two others is missing.
fn consecutive_names(names: Vec<String>) -> Result<Vec<String>, StoppedError> {
    let numbered = |name: String| Some((wal_sequence_number(&name)?, name));
    let mut files: Vec<_> = names.into_iter().filter_map(numbered).collect();
    files.sort();
    if files.is_empty() {
        return Err(Damage::NoWalFiles.in_file(&FileName::WalDirectory));
    }
    if !files.is_sorted_by(|(one, _), (next, _)| next - one <= 1) {
        return Err(Damage::MissingWalFile.in_file(&FileName::WalDirectory));
    }
    Ok(files.into_iter().map(|(_, name)| name).collect())
}
