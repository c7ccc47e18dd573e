//! Continuous backup, and the way back to any moment in it (ADR 0053).
//!
//! An archive is a folder of *chains*. A chain has one writer, and holds the responses of learners:
//! a *base*, which is an ordinary backup, and *increments* with the slots after it.
//!
//! - `head` begins each response. `continuity` is the learner's check that its log continues a
//!   chain.
//! - `objects` cuts responses into objects, and joins them again. `chains` lists and expires them.
//! - `archiver` writes chains, and `inventory` checks that they stay whole.
//! - `catalog` finds the chains for a moment, `histories` tells which of them belong together, and
//!   `replay` extracts it.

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

use crate::types::{Bug, planted};

#[doc(hidden)]
pub use self::archiver::Shortfall;
pub use self::archiver::{Archiver, Base, Round};
pub use self::catalog::{ArchiveError, Catalog, Span, Target};
#[doc(hidden)]
pub use self::chains::expire_broken;
pub use self::chains::{Chain, discard, expire};
pub use self::continuity::StoredLog;
pub use self::head::{Head, Tip};
#[doc(hidden)]
pub use self::newest::{DRILL, LaterChanges, is_drill};
pub use self::objects::OBJECT_BYTES;
pub use self::replay::Extract;

/// Where an archive is. Every call may block, and a failed one may have had its effect.
///
/// A missing object is `NotFound`. `TimedOut`, `PermissionDenied`, `Unsupported` and the errors of
/// networks say nothing about an object. Any other error of a read means that it is damaged.
#[expect(clippy::missing_errors_doc, reason = "the errors are the same for all calls")]
pub trait Bucket {
    /// Stores an object, whole or not at all.
    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()>;
    /// Reads an object.
    fn get(&self, name: &str) -> io::Result<Bytes>;
    /// All objects, each with its name, its size, and its time in milliseconds since 1970.
    fn list(&self) -> io::Result<Vec<(String, u64, u64)>>;
    /// Deletes objects.
    fn delete(&self, names: &[String]) -> io::Result<()>;

    /// As [`list`](Self::list), but `count` objects of `chain` after the name `after` are enough.
    #[doc(hidden)]
    fn list_part(
        &self,
        _chain: &str,
        _after: &str,
        _count: usize,
    ) -> io::Result<Vec<(String, u64, u64)>> {
        self.list()
    }

    /// These objects, with these sizes, are probably read next and in this order.
    #[doc(hidden)]
    fn fetch_ahead(&self, _objects: Vec<(String, u64)>) {}
}

/// Whether `error` is one of the way to the bucket, and not one of an object.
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

/// The learners of a cluster.
pub trait Learners {
    /// A response that may break off.
    type Response: Read;

    /// Asks for the increment after `tip`. `None` if no learner can continue there. For a complete
    /// chain, `age_ms` reports how long ago it had every write.
    ///
    /// # Errors
    /// When no learner answers.
    fn increment(&mut self, tip: Tip, age_ms: Option<u64>) -> io::Result<Option<Self::Response>>;
}
