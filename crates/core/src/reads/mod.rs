//! The client node's side of a read. The host only carries questions and answers.
//!
//! A [`Search`] finds a learner that answers. A [`Cursor`] follows a long answer, and continues it
//! at another learner. Each read has its own, so reads never wait for each other.
//!
//! 1. The cheapest route comes first: the link to the nearest learner, then the learner of this
//!    process, then HTTP to one learner after the other.
//! 2. A learner that is slow over HTTP keeps its chance while the next one is asked.
//! 3. An answer below the read's floor does not count, and the learners are asked again. Only a
//!    node that is cut off takes it, because its learners may never get further.
//! 4. On a node that is cut off, a linearizable read ends as soon as a probe finds no quorum.
//! 5. A long answer continues at the same revision, with the same byte.

mod bookmark;
mod cursor;
mod search;

#[doc(hidden)]
pub use self::bookmark::Bookmark;
pub use self::cursor::{Aborted, Cursor, Need};
pub use self::search::{
    Attempt, Candidate, HEDGE, PROBE_INTERVAL, Read, Reply, Route, Search, Step, in_order,
};
