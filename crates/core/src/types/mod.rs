//! The basic types of the protocol: ids, ballots, slots, quorums and commands. They contain no
//! protocol logic.

mod backoff;
mod ballot;
mod bugs;
mod command;
mod epoch;
pub mod exclusion;
mod format;
mod guards;
mod listing;
pub mod machines;
mod node;
pub mod planted;
mod quorum;
mod slot;
mod time;
pub mod xxh3;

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
pub use format::NewerFormat;
pub use guards::{FileLines, KeyOwner, WriteGuards};
pub use listing::{FileRecord, Listing};
pub use node::{
    AcceptorId, LearnerId, NodeId, NodeIdError, ProposerId, Role, RoleError, StorageId,
};
pub use quorum::{Quorum, QuorumError, Tally};
pub use slot::{Index, Revision, Slot};
pub use time::Instant;
