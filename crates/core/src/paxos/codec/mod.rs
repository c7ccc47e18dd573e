//! The byte formats of commands, records, checkpoints and messages.
//!
//! | module | encodes | used in |
//! |---|---|---|
//! | [`command`] | commands, and the batch of a slot | records, messages |
//! | `kv` | requests to the keys, their results, and the key-value store | commands, snapshots |
//! | `author` | the time and the caller of a version of a key | commands, snapshots, links |
//! | `users` | the table of users and its edits | commands, snapshots |
//! | [`record`] | the records of journals and logs | segments, value files, backups |
//! | [`snapshot`] | the state of a learner, without the keys | checkpoints, snapshots |
//! | [`frame`] | messages between nodes | links |
//! | `watch` | messages between a client node and a learner's watch hub | watch channels |
//!
//! Old and new binaries run side by side during an upgrade, and read each other's files. So an
//! existing format never changes. Anything that an older binary would misread needs a new
//! [`FormatVersion`](crate::types::FormatVersion); see "Format versions" in
//! `docs/internals/protocol.md`.

mod author;
pub mod command;
pub mod frame;
mod kv;
pub mod record;
pub mod snapshot;
pub(super) mod urgent;
mod users;
mod watch;
