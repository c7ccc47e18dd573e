//! Why the files of a stopped etcd cannot be taken over.

use std::io;

use super::FileName;
use crate::SavedError;

/// Why the files of a member cannot be read or replayed.
#[derive(Debug, thiserror::Error)]
pub enum StoppedError {
    /// A file is missing or damaged.
    #[error("{damage}")]
    File {
        /// The file.
        file: FileName,
        /// What is wrong with the file.
        damage: Damage,
    },
    /// The outcome of an entry is not certain, but etcd itself can apply the entry.
    #[error("entry {index} of etcd's log cannot be replayed exactly: {reason}")]
    Inexact {
        /// The index of the entry.
        index: u64,
        /// Why the outcome is not certain.
        reason: Inexact,
    },
    /// etcd has found that the data of its members differs.
    #[error("etcd has raised the alarm CORRUPT for its member {member_id:x}")]
    CorruptAlarm {
        /// The member that the alarm names.
        member_id: u64,
    },
    /// The files were written by a version of etcd whose rules are not known.
    #[error("the files were written by a version of etcd after 3.{}", super::MINOR_VERSION_MAX)]
    NewerVersion {
        /// The minor version of the cluster.
        minor_version: u64,
    },
}

/// What is wrong with a file.
#[derive(Debug, thiserror::Error)]
pub enum Damage {
    /// The file cannot be opened or read.
    #[error("it cannot be read: {0}")]
    Io(#[from] io::Error),
    /// The structure or the content of a database is invalid.
    #[error(transparent)]
    Database(#[from] SavedError),
    /// The database is older than the log's last snapshot.
    #[error("it ends at entry {index}, but the log has a snapshot of entry {snapshot_index}")]
    OldDatabase {
        /// The consistent index of the database.
        index: u64,
        /// The index of the snapshot.
        snapshot_index: u64,
    },
    /// A record of the WAL has a wrong checksum, or cannot be decoded.
    #[error("its record at byte {offset} is damaged")]
    Record {
        /// The offset of the record in its file.
        offset: u64,
    },
    /// A WAL file ends too early.
    #[error("it is truncated at byte {offset}")]
    Truncated {
        /// The end of the last complete record.
        offset: u64,
    },
    /// The last WAL file ends inside a record, and is shorter than a new file. Without damage, this
    /// happens only if etcd is interrupted while it writes to a file that it has repaired earlier.
    #[error("it is truncated inside its record at byte {offset}")]
    ShortLastFile {
        /// The end of the last complete record.
        offset: u64,
    },
    /// A WAL file does not continue the checksum of the file before it.
    #[error("it does not continue {previous}, so one of the two files is truncated or damaged")]
    BrokenChain {
        /// The name of the file before it.
        previous: String,
    },
    /// A WAL file has another member id or cluster id than the files before it.
    #[error("it belongs to another member than the files before it")]
    OtherMember,
    /// The directory of the WAL has no WAL files.
    #[error("it has no files of a write-ahead log")]
    NoWalFiles,
    /// The WAL lacks the file with its last snapshot, or a file between others.
    #[error("a file of the write-ahead log is missing")]
    MissingWalFile,
    /// The log has no entries between its last snapshot and a later entry.
    #[error("the log lacks the entries before entry {index}")]
    Gap {
        /// The index of the first entry after the gap.
        index: u64,
    },
    /// The log ends before an entry that is known to be committed.
    #[error(
        "the log ends at entry {end}, but etcd has committed entry {committed}, so this file is \
         truncated or a later file is missing"
    )]
    ShortLog {
        /// The index of the last entry.
        end: u64,
        /// The commit index, or the consistent index of the database.
        committed: u64,
    },
    /// A `.snap` file has a wrong checksum, or cannot be decoded.
    #[error("it is truncated or damaged")]
    Snap,
    /// The description of a member in the database cannot be decoded.
    #[error("its list of members is damaged")]
    Members,
}

/// Why the outcome of an entry is not certain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Inexact {
    /// The entry cannot be decoded, or has an unknown kind of request.
    #[error("paxosd does not know its kind of request")]
    Unknown,
    /// The permission depends on etcd's patch release, or on a detail of its memory.
    #[error("the files do not tell whether etcd permits or denies the request")]
    Permission,
    /// Patch releases of etcd differ in whether the alarm NOSPACE rejects a nested put.
    #[error("some releases of etcd reject the transaction during the alarm NOSPACE")]
    NestedPutWithoutSpace,
    /// Before 3.7, a read fails a transaction only on the member that has received the call.
    #[error("a read in the transaction fails, but only some members of etcd check that read")]
    FailingRead,
    /// Patch releases of etcd differ in whether they accept this password or range of keys.
    #[error("some releases of etcd reject this change of a user or role")]
    UserChange,
    /// The request was applied while the alarm CORRUPT may have been active.
    #[error("the alarm CORRUPT was active")]
    DuringCorruptAlarm,
    /// The database of etcd 3.4 may lack an alarm only because a later entry has cleared it.
    #[error("the files do not tell whether an alarm that was cleared later rejected the request")]
    BeforeDisarm,
    /// The database of etcd 3.4 may have a lease only because a later entry has granted it.
    #[error("the files do not tell whether its lease was granted before or after the request")]
    BeforeGrant,
    /// The entry adds a second learner.
    #[error("whether it adds a learner depends on etcd's --max-learners")]
    LearnerLimit,
}

impl StoppedError {
    pub(super) fn is_missing_file(&self) -> bool {
        matches!(self, Self::File { damage: Damage::Io(error), .. }
            if error.kind() == io::ErrorKind::NotFound)
    }
}

impl Damage {
    pub(super) fn in_file(self, file: &FileName) -> StoppedError {
        StoppedError::File { file: file.clone(), damage: self }
    }
}

impl Inexact {
    pub(super) const fn at(self, index: u64) -> StoppedError {
        StoppedError::Inexact { index, reason: self }
    }
}
