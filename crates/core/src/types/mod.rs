//! The basic types of the protocol: ids, ballots, slots, quorums and commands. They contain no
//! protocol logic.

mod backoff;
mod ballot;
mod bugs;
mod command;
mod epoch;
#[doc(hidden)]
pub mod exclusion;
mod format;
mod listing;
#[doc(hidden)]
pub mod locks;
#[doc(hidden)]
pub mod machines;
mod node;
#[doc(hidden)]
pub mod planted;
mod quorum;
mod released_bugs;
mod slot;
mod time;
#[doc(hidden)]
pub mod xxh3;

#[doc(hidden)]
pub use backoff::Backoff;
pub use ballot::{Ballot, Incarnation, ParseBallotError};
pub use command::{
    Batch, BatchDigest, Command, CommandId, IdempotencyKey, Operation, ParseCommandIdError, Pass,
    Sequence, SessionId, ValueDigest,
};
pub use epoch::{
    Epoch, EpochDigest, EpochError, EpochId, LogLimits, Membership, Relation, Succession,
};
pub use format::FormatVersion;
#[doc(hidden)]
pub use format::NewerFormat;
pub use listing::{FileRecord, Listing};
pub use node::{
    AcceptorId, LearnerId, NodeId, NodeIdError, ProposerId, Role, RoleError, StorageId,
};
pub use planted::released::{plant, planted};
pub use quorum::{Quorum, QuorumError, Tally};
pub use released_bugs::Bug;
pub use slot::{Index, Revision, Slot};
pub use time::Instant;
