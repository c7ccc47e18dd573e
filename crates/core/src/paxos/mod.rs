//! The pure core: the logic of all roles, without a clock, sockets or files.
//!
//! The chart shows which role sends which message. [`message`] explains each message, and
//! docs/internals/protocol.md shows their order.
//!
//! ```text
//!            Submit               Prepare, Accept, Identify, Form
//!  gateway ─────────► proposer ───────────────────────────────────► acceptor
//!     ▲    ◄─────────    │  ▲   ◄───────────────────────────────────  │  ▲
//!     │     Refused,     │  │    Promise, Vote, Nack, Identity         │  │
//!     │     Abandoned,   │  │                                          │  │
//!     │     Leading      │  │    Heartbeat, IsLeaderAlive, Resign      │  │
//!     │                  │  ├────────────────────────────► pre-vote    │  │
//!     │                  │  │    HeartbeatAck, LeaderAlive             │  │
//!     │        Proposed, │  │ ResolveSlots,                      Vote, │  │ HighestVote, Fetch,
//!     │        Heartbeat │  │ Delivered    HighestVote, Votes, Identity│  │ Durable, Identify
//!     │                  ▼  │                                          ▼  │
//!     │  Notices      ┌───────────────────────────────────────────────────────┐
//!     └────────────── │ learner      FetchEntries, Entries, Checkpoint ◄────► │ learner
//!                     └───────────────────────────────────────────────────────┘
//! ```
//!
//! `pre-vote` in the chart is the acceptor's pre-vote responder. If the link between the leader and
//! another node is cut, their messages go through a relay; see [`relays`].
//!
//! A role performs no I/O. Its *host*, which is the daemon or the simulator, passes it inputs and
//! the current time, and carries out the effects that it returns.

pub mod acceptor;
pub mod codec;
pub mod coordinator;
pub mod durable;
pub mod edits;
mod epochs;
pub mod event;
#[cfg(test)]
mod fixture;
pub mod gateway;
pub mod journal;
pub mod learner;
mod least;
pub mod log_file;
pub mod machines;
pub mod message;
pub(crate) mod old_users;
pub mod pre_vote;
pub mod proposer;
mod recall;
pub mod relays;
mod reminders;
pub mod scrub;
pub mod standby;
pub mod state_machine;
pub mod terms;
mod window;
