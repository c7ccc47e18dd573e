//! The data formats of etcd's v3 API: its messages and errors, their translation to and from the
//! key-value store, and etcd's snapshot files. The server that uses them is in the crate
//! `paxosd-api`.
//!
//! - `messages` defines the messages, and `auth` those about users and roles. The macros in
//!   `schema` generate both the protobuf and the JSON encoding from one definition, with the field
//!   types in `field`.
//! - `requests` converts etcd's requests into requests to the store, and `responses` converts the
//!   results into etcd's responses. `weight` rejects requests that would take too much memory to
//!   decode.
//! - [`ranges`] encodes long range responses incrementally, and [`events`] does the same for watch
//!   responses.
//! - [`Rpc`] lists the calls, and [`Error`] represents their errors. [`Frames`] splits a gRPC
//!   stream into messages.
//! - [`Snapshot`] writes a file that etcd can restore, and [`Saved`] reads one. `bolt` implements
//!   their file format, bbolt.
//! - `stopped` reads the directory of a stopped etcd, and replays its write-ahead log.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

pub mod auth;
pub mod bolt;
mod calls;
mod error;
pub mod events;
mod field;
mod frames;
pub mod messages;
pub mod ranges;
mod requests;
mod responses;
mod schema;
mod snapshot;
pub mod stopped;
pub mod wal;
mod weight;

pub use self::bolt::is_database;
pub use self::calls::{Rpc, route_of};
pub use self::error::{Code, Error};
pub use self::frames::Packed;
pub use self::frames::{Frames, frame, message_in, unframe};
pub use self::requests::watch;
pub use self::responses::{Member, event, fragments};
pub use self::snapshot::{OmittedList, Saved, SavedError, Snapshot};
pub use self::weight::{weigh_json, weigh_txn};
