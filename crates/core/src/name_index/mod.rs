//! The index of event names, which lets a reader skip the values that it does not want (ADR 0077).
//!
//! The index is derived data. It says which values a reader may skip, and the reader still takes
//! every event from the log. So a part of the index can be dropped at any time: the indices that no
//! part covers are scanned by readers, until the learner has indexed them again.
//!
//! Each part covers one range of list indices completely.
//!
//! - `recent`: the part that is being built, in memory.
//! - `run`: a part on disk, which never changes. `block` has the format of its blocks.
//! - `catalog`: all parts, and the decision what to index, merge or delete next.
//! - `search`: finds the events of some names in the parts.

mod block;
mod catalog;
mod recent;
mod run;
mod search;

use crate::types::Index;

pub use self::catalog::{Catalog, Job, Limits};
pub use self::recent::Recent;
pub use self::run::{Run, RunFile};
pub use self::search::{Candidates, Direction, Lookup, Search};

/// The newest time of the events in a span of indices. The spans of a part follow each other
/// without a gap. Times can fall from one event to the next, so only this maximum lets a reader
/// skip a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TimeSpan {
    /// The index after the span.
    end: Index,
    /// In milliseconds since 1970, or 0 if the span has no event.
    newest_ms: u64,
}
