//! Every format of paxosd: how commands, records, checkpoints and messages are written as bytes.
//!
//! | module | what | where |
//! |---|---|---|
//! | [`command`] | commands, and the batches of a slot | inside the others |
//! | `kv` | requests to the keys, answers, and the keys themselves | commands, snapshots |
//! | [`record`] | records of journals and logs | segment files |
//! | [`snapshot`] | the state of a learner's log | checkpoints |
//! | [`frame`] | messages between nodes | links |
//! | `watch` | messages between a client node and a hub | the channels of watches |
//!
//! A format never changes in place. What a program of the first release would misread needs a later
//! [`FormatVersion`](crate::types::FormatVersion): docs/internals/protocol.md, "Format versions".

pub mod command;
pub mod frame;
mod kv;
pub mod record;
pub mod snapshot;
pub(super) mod urgent;
mod users;
mod watch;
