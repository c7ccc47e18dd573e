//! Reads the files of a stopped member of etcd 3.4 to 3.7, and replays its write-ahead log.
//!
//! etcd confirms a write when a majority has it in the write-ahead log (WAL), and commits its bbolt
//! database only later. The database stores the index of the last entry that it contains, the
//! *consistent index*. The entries after that index are the *tail*. The replay gives the state that
//! etcd would have if it started on the same files and committed its whole log.
//!
//! - `records` splits a WAL file into records, and `log` assembles the Raft log from the records.
//! - `raft` and `request` define the messages in the records.
//! - `database` reads the small buckets of the database, and `snap` reads a `.snap` file.
//! - `members` applies the changes of the members.
//! - `replay` applies the tail to a store. It uses `permissions` to check each request, and `users`
//!   to change users and roles. `ahead` handles a database that is ahead of its consistent index.
//! - `live` copies a database to which etcd is still writing.
//! - `writer` builds such files, for tests and fuzzing.

mod ahead;
mod database;
mod error;
mod live;
mod log;
mod members;
mod permissions;
pub mod raft;
pub(crate) mod records;
mod replay;
pub mod request;
mod snap;
#[cfg(test)]
mod tests;
mod users;
pub mod writer;

use std::io::{self, Read, Seek};

use paxosd_core::takeover::EtcdLog;

use self::database::DatabaseState;
pub use self::error::{Damage, Inexact, StoppedError};
pub use self::live::copy_live_database;
use self::log::RaftLog;
use self::members::Membership;
pub use self::replay::{Tail, UNLIMITED_QUOTA};

/// The newest minor version of etcd 3 whose files and rules are known.
const MINOR_VERSION_MAX: u64 = 7;

/// Names a file of a member.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum FileName {
    /// The database, `member/snap/db`.
    Database,
    /// Another file in `member/snap`.
    Snap(String),
    /// A file in the directory of the WAL.
    Wal(String),
    /// The directory of the WAL as a whole.
    WalDirectory,
}

/// Gives access to the files of a member.
pub trait Directory {
    /// An open file.
    type File: Read + Seek;

    /// Returns the names of the files in the directory of the WAL, in any order.
    fn wal_names(&self) -> Vec<String>;

    /// Opens a file at its beginning.
    ///
    /// # Errors
    /// When the file does not exist, or cannot be read.
    fn open(&self, name: &FileName) -> io::Result<Self::File>;

    /// Returns whether etcd may still be running. The database must then be a copy that was made
    /// before the WAL is read.
    fn is_live(&self) -> bool;
}

/// What the files of a stopped member contain, apart from the keys and leases in its database.
#[derive(Debug)]
pub struct Stopped {
    /// The position of the log, and the members.
    pub log: EtcdLog,
    /// The database to which the tail must be applied.
    pub database: FileName,
    /// The entries that the database lacks.
    pub tail: Tail,
    /// Whether keys were written through etcd's v2 API. The replay leaves those keys out.
    pub has_v2_keys: bool,
    /// The last WAL file, if it may have been truncated between two records. A file that etcd has
    /// repaired after a crash looks the same, because etcd does not extend that file again.
    pub shortened_file: Option<FileName>,
}

impl Stopped {
    /// Reads the whole WAL and the database's small buckets, and checks that they fit together.
    ///
    /// # Errors
    /// When a file is missing or damaged, or the members cannot be determined.
    pub fn read(directory: &impl Directory) -> Result<Self, StoppedError> {
        let mut database = FileName::Database;
        let mut state = DatabaseState::read(directory, &database)?;
        let log = RaftLog::read(directory, state.consistent_index)?;
        let snapshot_index = log.snapshot.index;
        // A running etcd may have taken a snapshot since its database was copied.
        let is_overtaken = directory.is_live() && log.has_entries_after(state.consistent_index);
        if state.consistent_index < snapshot_index && !is_overtaken {
            // The member has received the leader's database, and has not yet moved it into place.
            database = FileName::Snap(format!("{snapshot_index:016x}.snap.db"));
            let outdated = Damage::OldDatabase { index: state.consistent_index, snapshot_index };
            state = match DatabaseState::read(directory, &database) {
                Ok(received) if received.consistent_index >= snapshot_index => received,
                Err(error) if !error.is_missing_file() => return Err(error),
                Ok(_) | Err(_) => return Err(outdated.in_file(&FileName::Database)),
            };
        }
        let minor_version = log.minor_version().or(state.minor_version).unwrap_or(0);
        if minor_version > MINOR_VERSION_MAX {
            return Err(StoppedError::NewerVersion { minor_version });
        }
        let membership = Membership::after_log(directory, &state, &log)?;
        // From 3.6 on, a follower applies entries while it still writes them to its log. Other
        // members have those entries, so this member can take part, but must not be the source.
        let may_lag = membership.members.len() > 1 && log.shortened_file.is_none();
        if !may_lag {
            log.check_reaches(state.consistent_index)?;
        }
        let lagging_log = log.shortfall(state.consistent_index).filter(|_| !directory.is_live());
        let committed = log.state.commit.max(state.consistent_index);
        let summary = EtcdLog {
            cluster_id: log.metadata.cluster_id,
            member_id: log.metadata.member_id,
            position: log.end,
            term: log.state.term.max(log.end.term),
            revision: state.revision,
            has_open_member_change: log.has_conf_change_after(committed),
            members: membership.members.into_values().collect(),
        };
        let has_v2_keys = membership.has_v2_keys || log.has_v2_keys;
        let alone_after = (summary.members.len() == 1).then(|| log.last_conf_change());
        let shortened_file = log.shortened_file.clone();
        let tail = Tail::new(log, state, minor_version, alone_after, lagging_log);
        Ok(Self { log: summary, database, tail, has_v2_keys, shortened_file })
    }
}

/// Returns the sequence number in the name of a WAL file, or `None` if etcd ignores a file with
/// this name. The name also has the index at which the file begins.
#[must_use]
pub fn wal_sequence_number(name: &str) -> Option<u64> {
    let (sequence, index) = name.strip_suffix(".wal")?.split_once('-')?;
    u64::from_str_radix(index, 16).ok()?;
    u64::from_str_radix(sequence, 16).ok()
}

/// Returns 5 for the version `3.5.0`. Any version after 3.x counts as the highest minor version.
fn minor_version_of(version: &[u8]) -> Option<u64> {
    let mut numbers = str::from_utf8(version).ok()?.split('.').map(str::parse::<u64>);
    match numbers.next()?.ok()? {
        0..3 => Some(0),
        3 => numbers.next()?.ok(),
        4.. => Some(u64::MAX),
    }
}
