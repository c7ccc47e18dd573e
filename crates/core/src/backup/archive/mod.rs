//! Continuous backup to an object store, and point-in-time recovery from it (ADR 0053).
//!
//! Replication does not help against an operator's mistake or a lost site. The log has every
//! change, so a copy of it can restore any moment. That copy must survive archivers that freeze,
//! clusters that are rolled back to disk snapshots, and stores without conditional writes.
//!
//! So an archive is a folder of *chains*, each of which has only one writer. A chain is a series of
//! *responses* from learners: first a *base*, which is an ordinary backup, and then *increments*
//! with the slots after it. A chain is *complete* once its base was stored and read back.
//!
//! - `head` is the first part of each response. `continuity` is the learner's check that its log
//!   continues a chain.
//! - `objects` splits responses into objects, and joins them again. `chains` lists and expires
//!   chains.
//! - `archiver` writes chains, and `inventory` checks that the store loses none of their objects.
//! - `catalog` finds the chains that cover a moment, `histories` finds out which chains belong
//!   together, and `replay` extracts the state at that moment.
//! - `newest` reads from the end of an archive what an operator must know before a restore.

mod archiver;
mod catalog;
mod chains;
mod continuity;
mod head;
mod histories;
mod inventory;
mod newest;
mod objects;
mod replay;

use std::io::{self, ErrorKind, Read};

use bytes::Bytes;

use crate::types::planted::{Bug, planted};

pub use self::archiver::Shortfall;
pub use self::archiver::{Archiver, Base, Round};
pub use self::catalog::{ArchiveError, Catalog, Span, Target};
pub use self::chains::expire_broken;
pub use self::chains::{Chain, discard, expire};
pub use self::continuity::StoredLog;
pub use self::head::{Head, Tip};
pub use self::newest::{DRILL, LaterChanges, is_drill};
pub use self::objects::OBJECT_BYTES;
pub use self::replay::Extract;

/// The object store that holds an archive. Every call may block, and a call that failed may still
/// have taken effect.
///
/// The kind of an error matters, because a damaged object is treated differently from an outage. A
/// missing object is `NotFound`. `TimedOut`, `PermissionDenied`, `Unsupported` and network errors
/// say nothing about an object. Any other error of a read means that the object is damaged.
#[expect(clippy::missing_errors_doc, reason = "the errors are the same for all calls")]
pub trait Bucket {
    /// Stores an object atomically: completely or not at all.
    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()>;
    /// Reads an object.
    fn get(&self, name: &str) -> io::Result<Bytes>;
    /// Lists all objects, each with its name, its size in bytes, and the time at which it was
    /// written, in milliseconds since 1970.
    fn list(&self) -> io::Result<Vec<(String, u64, u64)>>;
    /// Deletes objects.
    fn delete(&self, names: &[String]) -> io::Result<()>;

    /// Lists at least the first `count` objects of `chain` whose names follow `after`. The result
    /// has the form of [`list`](Self::list), and may have more objects.
    fn list_part(
        &self,
        _chain: &str,
        _after: &str,
        _count: usize,
    ) -> io::Result<Vec<(String, u64, u64)>> {
        self.list()
    }

    /// Announces that these objects, given by name and size, will probably be read next and in this
    /// order. The bucket may prefetch them.
    fn fetch_ahead(&self, _objects: Vec<(String, u64)>) {}
}

/// Returns whether `error` means that the bucket is unreachable or refuses access, and so says
/// nothing about the object.
fn is_unreachable(error: &io::Error) -> bool {
    let kinds = [
        ErrorKind::TimedOut,
        ErrorKind::PermissionDenied,
        ErrorKind::Unsupported,
        ErrorKind::NotConnected,
        ErrorKind::ConnectionAborted,
        ErrorKind::ConnectionRefused,
        ErrorKind::ConnectionReset,
        ErrorKind::HostUnreachable,
        ErrorKind::NetworkDown,
        ErrorKind::NetworkUnreachable,
        ErrorKind::StaleNetworkFileHandle,
    ];
    kinds.contains(&error.kind()) && !planted(Bug::CallOutageDamage)
}

/// The learners of a cluster, as the source of an archiver's increments.
pub trait Learners {
    /// The byte stream of a response. It may end early.
    type Response: Read;

    /// Requests the slots after the archived position `tip`. Returns `None` if no learner's log
    /// continues from there. `age_ms`, if given, reports to the cluster how many milliseconds ago
    /// the archive was last up to date.
    ///
    /// # Errors
    /// When no learner responds.
    fn increment(&mut self, tip: Tip, age_ms: Option<u64>) -> io::Result<Option<Self::Response>>;
}
