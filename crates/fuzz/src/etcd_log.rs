//! Fuzzes the write-ahead log and the `.snap` file of a stopped etcd, and the replay of that log.
//!
//! No fuzzer guesses a checksum, so an input is a list of parts, to which the checksums are added.
//! Each part has one byte for its kind, one byte for its length, and its content.

use bytes::Bytes;
use paxosd::etcd::stopped::raft::{Entry, Metadata};
use paxosd::etcd::stopped::writer::MemberFiles;
use paxosd::etcd::stopped::{Stopped, StoppedError, UNLIMITED_QUOTA};
use paxosd::kv::Store;

use crate::input::Input;

/// The versions of the cluster, of which the first byte of an input chooses one.
const VERSIONS: [&str; 4] = ["3.4.0", "3.5.0", "3.6.0", "3.7.0"];

/// What the content of a part is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The request in the next entry.
    Request,
    /// The change of the members in the next entry.
    MemberChange,
    /// The v2 store of a snapshot at the last entry.
    Snapshot,
    /// One byte for the kind of a record, and then the data of that record.
    Record,
    /// Nothing. The log continues in a new file.
    NewFile,
    /// Bytes that are appended to the last file as they are.
    Raw,
}

impl Part {
    /// All kinds, in the order of the bytes that choose them.
    pub const ALL: [Self; 6] =
        [Self::Request, Self::MemberChange, Self::Snapshot, Self::Record, Self::NewFile, Self::Raw];
}

/// Builds the files that `bytes` describe, reads them, and replays their log.
///
/// # Panics
/// When files with only valid records count as damaged or have another position, or when the replay
/// leaves an inconsistent store.
pub fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let version = VERSIONS.get(input.below(VERSIONS.len())).expect("the index is in range");
    let mut files = MemberFiles::new(Metadata { member_id: 1, cluster_id: 2 }, version);
    let mut last = Entry { term: 1, ..Entry::default() };
    let mut is_valid = true;
    while !input.is_empty() {
        let part = *Part::ALL.get(input.below(Part::ALL.len())).expect("the index is in range");
        let length = input.byte();
        let content = Bytes::copy_from_slice(input.bytes(length.into()));
        is_valid &= matches!(part, Part::Request | Part::MemberChange | Part::NewFile);
        append(&mut files, &mut last, part, &content, version);
    }
    let stopped = match Stopped::read(&files) {
        Ok(stopped) => stopped,
        Err(error) => {
            let is_damage = matches!(error, StoppedError::File { .. });
            assert!(!(is_valid && is_damage), "valid records are not damaged: {error}");
            return;
        }
    };
    assert!(!is_valid || stopped.log.position.index == last.index, "no valid entry is lost");
    assert!(stopped.log.members.is_sorted_by(|one, next| one.id < next.id), "members are sorted");
    let mut store = Store::default().with_imported_quota(UNLIMITED_QUOTA).expect("it is empty");
    if stopped.tail.replay(&mut store).is_ok() {
        assert!(store.is_intact(), "the store's checksum fits its keys");
        let revisions = store.revision().get() - stopped.log.revision;
        assert!(revisions <= stopped.log.position.index, "an entry takes at most one revision");
    }
}

/// Appends one part to `files`. `last` is the last entry so far.
fn append(files: &mut MemberFiles, last: &mut Entry, part: Part, content: &Bytes, version: &str) {
    match part {
        Part::Request | Part::MemberChange => {
            let kind = u64::from(part == Part::MemberChange);
            *last = Entry { kind, term: last.term, index: last.index + 1, data: content.clone() };
            files.entry(last);
        }
        Part::Snapshot => files.take_snapshot(last.term, last.index, content.clone(), version),
        Part::Record => {
            if let Some(kind) = content.first() {
                files.record((*kind).into(), content.slice(1..));
            }
        }
        Part::NewFile => files.begin_wal_file(),
        Part::Raw => files.files.entry(files.last_wal.clone()).or_default().extend(content),
    }
}
