//! Watches: how the changes of keys get from a learner to the callers of a client node.
//!
//! Each learner has one [`Hub`], and each client node one [`Client`]. The client carries all its
//! watches over one ordered *channel* to one hub. A *stream* is the connection of one caller, and
//! has any number of watches.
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
//! 1. A watch is *current* or *catching up*. The hub matches each revision against the current
//!    watches when the learner applies it, so no compaction can end them. A watch catches up from
//!    history if it begins in the past, if its stream had no credit for an event, or after a
//!    snapshot.
//! 2. The hub sends only what a stream has *credit* for, and the client renews the credit when the
//!    caller has read. So a slow caller holds up nobody else, and the channel never fills up.
//! 3. A revision that exceeds the credit travels in [`Piece`]s. Nothing else goes on that stream
//!    until the last piece.
//! 4. Progress travels behind all earlier events, so it overtakes none. It never falls.
//! 5. The client owns the *position* of each watch: the first revision that it has not passed on.
//!    If its hub stops confirming, the client creates the watches at another hub, at their
//!    positions.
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

/// A length as a number of bytes of credit.
fn bytes(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}
