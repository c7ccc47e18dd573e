//! The client node's side of a read: choosing a learner, and surviving its failure.
//!
//! Any learner can serve a read, but a learner may be slow, down or behind. This module decides
//! which learner to ask and which response to accept. The host, which is the code that drives it,
//! only carries the requests and responses.
//!
//! A [`Search`] finds a learner that responds. A [`Cursor`] tracks a long response, and resumes it
//! at another learner. Each read has its own search and cursor, so reads never wait for each other.
//! A [`Ranking`] measures which learner is the fastest, and how long a read normally takes.
//!
//! 1. The cheapest route comes first: the link to the fastest learner, then the learner in this
//!    process, then HTTP to one learner after another.
//! 2. Attempts are hedged: a slow attempt keeps running while the next learner is asked.
//! 3. A response below the read's minimum revision, its *floor*, is discarded, and the learners are
//!    asked again. Only a node that is cut off from the leader accepts such a response, because its
//!    learners may never advance.
//! 4. On a node that is cut off, a linearizable read fails as soon as a *probe*, an empty read,
//!    finds no quorum.
//! 5. A long response resumes at the same revision and the same byte.

mod bookmark;
mod cursor;
mod filter;
mod ranking;
mod search;

pub use self::bookmark::Bookmark;
pub use self::cursor::{Aborted, Cursor, Need};
pub use self::filter::Filter;
pub use self::ranking::{Ranking, Timing};
pub use self::search::{
    Attempt, Candidate, HEDGE, PROBE_INTERVAL, Read, Reply, Route, Search, Step, in_order,
};
