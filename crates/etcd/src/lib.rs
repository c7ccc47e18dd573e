//! The API of etcd v3: its messages, what they mean for the keys, and its errors.
//!
//! - `messages` has the messages. Each is written as protobuf and as JSON, out of one definition:
//!   `schema` makes both out of the types of the fields, which `field` has.
//! - `requests` translates requests for the keys, and `answers` the answers. `weight` refuses
//!   requests that would take too much memory. [`ranges`] writes long answers part by part, and
//!   [`events`] those of watches. `auth` has the messages about users and roles.
//! - [`Rpc`] lists the calls, and [`Error`] is every error. [`Frames`] cuts a gRPC stream into its
//!   messages.
//! - [`Snapshot`] writes a file that etcd can restore, [`Saved`] reads one, and `bolt` has their
//!   format.

#![deny(clippy::disallowed_methods, clippy::disallowed_types)]

mod answers;
#[doc(hidden)]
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
mod schema;
mod snapshot;
#[doc(hidden)]
pub mod wal;
mod weight;

pub use self::answers::{Member, event, fragments};
#[doc(hidden)]
pub use self::bolt::is_database;
pub use self::calls::{Rpc, route_of};
pub use self::error::{Code, Error};
#[doc(hidden)]
pub use self::frames::Packed;
pub use self::frames::{Frames, frame, message_in, unframe};
pub use self::requests::watch;
pub use self::snapshot::{Saved, SavedError, Snapshot};
pub use self::weight::{weigh_json, weigh_txn};
