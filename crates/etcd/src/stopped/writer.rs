//! Builds the files of a member of etcd in memory, for tests and fuzzing.

use std::collections::BTreeMap;
use std::io::{self, Cursor};

use bytes::Bytes;
use paxosd_core::takeover::Position;
use prost::Message;

use super::database::{CLUSTER_BUCKET, CLUSTER_VERSION_KEY, CONSISTENT_INDEX_KEY};
use super::raft::{
    Entry, HardState, Metadata, RaftSnapshot, Record, SnapFile, SnapshotMetadata, SnapshotRecord,
};
use super::records::{RecordKind, frame_header};
use super::snap::snap_file_name;
use super::{Directory, FileName};
use crate::bolt::{Database, Pair};
use crate::snapshot::{KEYS_BUCKET, META_BUCKET};

/// The files of a member, to which records can be appended as etcd appends them.
#[derive(Debug, Clone)]
pub struct MemberFiles {
    /// The content of each file.
    pub files: BTreeMap<FileName, Vec<u8>>,
    /// The WAL file to which records are appended.
    pub last_wal: FileName,
    /// What [`Directory::is_live`] returns.
    pub is_live: bool,
    /// The owner that each new WAL file names.
    pub metadata: Metadata,
    wal_count: u64,
    checksum: u32,
}

impl MemberFiles {
    /// Returns the files of a new member in a cluster of this `version`, such as `3.5.0`.
    #[must_use]
    pub fn new(metadata: Metadata, version: &str) -> Self {
        let mut member = Self {
            files: BTreeMap::new(),
            last_wal: FileName::WalDirectory,
            is_live: false,
            metadata,
            wal_count: 0,
            checksum: 0,
        };
        member.files.insert(FileName::Database, database(0, version, Vec::new()));
        member.begin_wal_file();
        member.snapshot_record(Position::default());
        member
    }

    /// Continues the log in a new file.
    pub fn begin_wal_file(&mut self) {
        self.last_wal = FileName::Wal(format!("{:016x}-{:016x}.wal", self.wal_count, 0));
        self.wal_count += 1;
        self.record(RecordKind::Checksum.number(), Bytes::new());
        self.append(RecordKind::Metadata, &self.metadata.clone());
    }

    /// Appends an entry.
    pub fn entry(&mut self, entry: &Entry) {
        self.append(RecordKind::Entry, entry);
    }

    /// Appends the term and the commit index.
    pub fn state(&mut self, term: u64, commit: u64) {
        self.append(RecordKind::State, &HardState { term, commit });
    }

    /// Appends the record of a snapshot.
    pub fn snapshot_record(&mut self, Position { term, index }: Position) {
        self.append(RecordKind::Snapshot, &SnapshotRecord { index, term });
    }

    /// Adds the `.snap` file of a snapshot with this v2 `store`, and returns its name.
    pub fn snap_file(&mut self, position: Position, store: Bytes) -> FileName {
        let metadata = Some(SnapshotMetadata { index: position.index, term: position.term });
        let snapshot = RaftSnapshot { store, metadata }.encode_to_vec();
        let file = SnapFile { checksum: crc32c::crc32c(&snapshot), snapshot: snapshot.into() };
        let name = snap_file_name(position);
        self.files.insert(name.clone(), file.encode_to_vec());
        name
    }

    /// Commits the log up to `index`, and takes a snapshot with this v2 `store` there. The database
    /// is replaced by an empty database at that index, with this cluster `version`.
    pub fn take_snapshot(&mut self, term: u64, index: u64, store: Bytes, version: &str) {
        self.state(term, index);
        self.files.insert(FileName::Database, database(index, version, Vec::new()));
        self.snap_file(Position { term, index }, store);
        self.snapshot_record(Position { term, index });
    }

    /// Appends a record with any `kind` and `data`, and a correct checksum.
    pub fn record(&mut self, kind: u64, data: Bytes) {
        self.checksum = crc32c::crc32c_append(self.checksum, &data);
        let record = Record { kind, checksum: self.checksum, data }.encode_to_vec();
        let file = self.files.entry(self.last_wal.clone()).or_default();
        file.extend(frame_header(u64::try_from(record.len()).unwrap_or(0)).to_le_bytes());
        file.extend(record);
        file.resize(file.len().next_multiple_of(8), 0);
    }

    fn append(&mut self, kind: RecordKind, message: &impl Message) {
        self.record(kind.number(), message.encode_to_vec().into());
    }
}

impl Directory for MemberFiles {
    type File = Cursor<Vec<u8>>;

    fn wal_names(&self) -> Vec<String> {
        let wal_name = |name: &FileName| {
            if let FileName::Wal(name) = name { Some(name.clone()) } else { None }
        };
        self.files.keys().filter_map(wal_name).collect()
    }

    fn open(&self, name: &FileName) -> io::Result<Self::File> {
        self.files.get(name).cloned().map(Cursor::new).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn is_live(&self) -> bool {
        self.is_live
    }
}

/// Returns a database with this consistent index and cluster version. Each item of `more` is the
/// name of a bucket and a pair in that bucket.
#[must_use]
pub fn database(consistent_index: u64, version: &str, more: Vec<(&'static str, Pair)>) -> Vec<u8> {
    let index = Bytes::copy_from_slice(&consistent_index.to_be_bytes());
    let fixed = [
        (META_BUCKET, (CONSISTENT_INDEX_KEY.into(), index)),
        (CLUSTER_BUCKET, (CLUSTER_VERSION_KEY.into(), version.to_owned().into())),
    ];
    let mut buckets = BTreeMap::from([(KEYS_BUCKET, BTreeMap::new())]);
    for (bucket, (key, value)) in fixed.into_iter().chain(more) {
        buckets.entry(bucket).or_default().insert(key, value);
    }
    let buckets = buckets.iter().map(|(name, pairs)| {
        (*name, pairs.iter().map(|(key, value): (&Bytes, &Bytes)| (key.clone(), value.clone())))
    });
    Database::new(Vec::new(), buckets.collect()).collect::<Vec<_>>().concat()
}
