//! Fetches the slots that a learner has missed.
//!
//! Links never repeat a message, so a learner that was down or disconnected has a gap, and must
//! ask for the missing slots. There are four ways to fill it:
//!
//! 1. Fetch the votes from the acceptors, and count them like new ones. This suits short gaps.
//! 2. Fetch delivered entries from another learner. This transfers each value once instead of once
//!    per acceptor, and it still works after the acceptors have trimmed the slots.
//! 3. Download a snapshot, if the other learners have deleted the slots too.
//! 4. Ask the leader to decide the slots (a *fill*), if the votes show no quorum.
//!
//! Fetching competes with new writes for the network and the disks, so the learner avoids asking
//! for anything that may still arrive. `in_transit` tells whether the next slot is on its way,
//! `plan` decides whom to ask and when, `pace` adds pauses between pages, `download` tracks an
//! incoming snapshot, and `fetcher` sends the requests.

mod download;
mod fetcher;
mod in_transit;
mod pace;
mod plan;
mod replies;

pub use self::download::Arrived;
pub(super) use self::download::SnapshotDownload;
pub(super) use self::fetcher::Fetcher;
pub(super) use self::in_transit::NextSlot;
pub(super) use self::plan::CatchUp;
pub(super) use self::replies::{EntriesReply, PageProgress, SnapshotReply, VotesReply};
