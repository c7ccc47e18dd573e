//! Watches: delivers the changes of keys from a learner to the callers of a client node.
//!
//! A watch must receive every event once and in order, even if its learner fails. A compaction must
//! not end a watch that has missed nothing. And a caller that reads slowly must neither delay other
//! callers nor make a node buffer without limit (ADR 0034).
//!
//! Each learner has one [`Hub`], and each client node has one [`Client`]. The client multiplexes
//! all its watches over one ordered *channel* to one hub. A *stream* is the connection of one
//! caller, and has any number of watches. The *I/O layer* is the code that drives a hub or a
//! client, and carries its messages.
//!
//! ```text
//!  caller             Client                          Hub               learner
//!    │                  │ ────────── connects ───────► │ ─── Confirm ───► │  a quorum round,
//!    │                  │ ◄───────── Confirmed ─────── │ ◄── Confirmed ── │  four times a second
//!    │ ─── Create ────► │ ────── Credit, Create ─────► │                  │
//!    │ ◄── Created ──── │ ◄───────── Created ───────── │                  │
//!    │ ◄── Events ───── │ ◄───────── Events ────────── │ ◄┄┄ history ┄┄┄┄ │  it catches up
//!    │                  │ ◄───────── Current ───────── │                  │
//!    │ ◄── Events ───── │ ◄───────── Events ────────── │ ◄── Applied ──── │  it is current
//!    │ ◄── Piece, … ─── │ ◄───────── Piece, … ──────── │ ◄── Applied ──── │  a large revision
//!    │                  │ ◄───────── Behind ────────── │ ◄── Applied ──── │  no credit is left
//!    │ ─── Read ──────► │ ────────── Credit ─────────► │                  │  it catches up again
//!    │ ─ AskProgress ─► │ ──────── AskProgress ──────► │                  │
//!    │ ◄── Progress ─── │ ◄───────── Progress ──────── │                  │
//! ```
//!
//! 1. A watch is either *current* or *catching up*. The hub matches each revision against the
//!    current watches at the moment the learner applies it, so a compaction cannot end them. A
//!    watch catches up from the history if it starts in the past, if its stream had no credit for
//!    an event, or after the learner has loaded a snapshot.
//! 2. Flow control is by *credit*. The hub sends a stream only as many bytes as the client has
//!    granted, and the client grants more when the caller has read. So a slow caller delays no
//!    other stream, and the channel never fills up.
//! 3. A revision that exceeds the credit is sent in [`Piece`]s. The stream carries nothing else
//!    until the last piece.
//! 4. A progress notification is sent after all earlier events, so it overtakes none. Its revision
//!    never decreases.
//! 5. The client owns the *position* of each watch: the first revision that it has not yet passed
//!    to the caller. If the hub stops confirming that it is up to date, the client recreates the
//!    watches at their positions on another hub.
//!
//! Both ends are driven like the roles of Paxos: `step` for each input, `tick` at the `deadline`,
//! and `flush` after either. Inside one process, messages share their values with the store.
//! Between processes they need format version 7, and `paxos::codec` encodes them.

pub mod client;
mod history;
pub mod hub;
mod message;
mod piece;
mod settings;
#[cfg(test)]
mod tests;

pub use self::client::Client;
pub use self::history::{History, Mirror};
pub use self::hub::Hub;
pub use self::message::{ChannelId, Charge, FromHub, Match, StreamId, ToHub, WatchId};
pub use self::piece::{Assembler, Outline, Piece};
pub use self::settings::Settings;

/// Converts a length to the `u64` in which flow control counts bytes.
fn length_as_u64(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}
