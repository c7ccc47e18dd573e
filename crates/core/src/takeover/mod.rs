//! Decides how the members of a stopped etcd become a cluster of paxosd, on the same directories.
//!
//! One member's files may lack confirmed writes, and an operator may return any member to etcd
//! until the takeover has finished there. So the members exchange [`Report`]s, and each member asks
//! [`next_step`] what to do with its own report and the latest responses of the others:
//!
//! ```text
//!  the member with the most up-to-date log (the source)       every other member
//!    Import: replays its log into a new store
//!    Fence:  keeps etcd from starting                          Fence, once it sees the import
//!    Decide, once all members are fenced
//!                                                              Finish, if its log is unchanged
//!    Finish, once all others have finished
//! ```
//!
//! A member *finishes* by moving etcd's files aside and starting its nodes. The nodes form a
//! cluster only when all members run, so no caller is served before every member has checked that
//! its log is still the log that the decision names. ADR 0075 has the reasons.
//!
//! - `report` has the facts that the members exchange.
//! - `directory` decides from the files alone whether a start begins or continues a takeover.
//! - `choice` chooses the source, and `steps` decides what a member does next.

mod choice;
mod directory;
mod report;
mod steps;

pub use self::choice::{Obstacle, members_to_ask, newest_report};
pub use self::directory::{Beginning, EtcdFiles, OwnFiles};
pub use self::report::{
    Decision, EtcdLog, EtcdMember, Import, Position, Report, Response, Responses,
};
pub use self::steps::{Step, next_step};
