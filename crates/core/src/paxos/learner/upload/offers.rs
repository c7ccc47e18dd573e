//! Decides when another learner gets the current state, and keeps that state while it is sent
//! (ADR 0059).
//!
//! If keys are overwritten often, the oldest snapshot and all the slots after it are several times
//! as large as the current state. The snapshot and the slots are still sent if those slots contain
//! no writes to the keys, or if the current state cannot be read.

use std::collections::BTreeMap;
use std::time::Duration;

use super::FetchRequest;
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::learner::context::Context;
use crate::paxos::learner::replica::Replica;
use crate::paxos::log_file::StateStream;
use crate::paxos::message::SnapshotPart;
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, FormatVersion, Index, Instant, LearnerId, Slot};

/// An offer is a copy of the current state that is kept for another learner to download. It expires
/// after this many resend intervals if that learner does not request a second part. It must expire,
/// because it keeps overwritten values in memory.
const UNUSED_OFFER_EXPIRY_RESEND_INTERVALS: u32 = 60;

/// A copy of the state that another learner is downloading (an offer) expires after this many
/// resend intervals without progress. So does an offer that has failed.
const STALLED_OFFER_EXPIRY_RESEND_INTERVALS: u32 = 400;

/// The copies of the state that are offered to other learners, at most one for each learner.
#[derive(Debug, Default)]
pub(crate) struct StateOffers(BTreeMap<LearnerId, StateOffer>);

/// A copy of the state after `slot`, which one other learner may download, and the progress of that
/// download.
#[derive(Debug)]
struct StateOffer {
    /// The last slot that the copy of the state includes.
    slot: Slot,
    /// The highest offset that the other learner has requested.
    highest_requested_offset: u64,
    /// When the offer was made, last advanced, or failed. Its expiry counts from then.
    last_progress_at: Instant,
    /// The stream that encodes the copy: not opened yet, in use, idle or failed.
    stage: StreamStage,
}

/// The state of the stream that encodes a copy of the state for another learner.
#[derive(Debug)]
enum StreamStage {
    /// No part has been read yet, so there is no stream, only the copy of the state.
    New(Box<(Epoch, Snapshot)>),
    /// The caller has borrowed the stream since this time, to read the next part from it.
    Lent(Instant),
    /// The stream is waiting for the next request.
    Ready(Box<StateStream>),
    /// The state could not be read, or arrived damaged. The failure is remembered, so that the next
    /// requests get the oldest snapshot instead of another attempt.
    Failed,
}

impl StateOffers {
    /// Returns the part of the current state that the requesting learner should get next. Returns
    /// `None` if it should get log entries or the oldest snapshot on disk instead.
    pub(super) fn offer_state_part(
        &mut self,
        now: Instant,
        context: &Context,
        epoch: &Epoch,
        replica: &Replica,
        request: FetchRequest,
    ) -> Option<SnapshotPart> {
        let FetchRequest { learner, from_slot, part } = request;
        let deleted = context.disk.deleted_slot;
        let is_downloading = |slot| part.is_some_and(|part| part.slot == slot);
        // Drop the earlier copy of the state if the learner is already past it, or if the slots
        // that follow it are deleted.
        let previous = self.0.remove(&learner).filter(|offer| offer.slot >= from_slot.max(deleted));
        let offer = match previous {
            Some(offer) if is_downloading(offer.slot) => offer,
            // Send no copy of the state if the slots are the better reply, or if the learner is
            // already downloading the oldest snapshot.
            _ if !should_offer_current_state(context, replica, from_slot)
                || is_downloading(deleted) =>
            {
                return None;
            }
            Some(offer) if offer.highest_requested_offset == 0 => offer,
            // The other learner is beginning its download, or beginning it again, so it gets a copy
            // of the newest state.
            Some(_) | None => {
                let snapshot = replica.state_machine().snapshot();
                let slot = snapshot.slot();
                let stage = StreamStage::New(Box::new((epoch.clone(), snapshot)));
                StateOffer { slot, highest_requested_offset: 0, last_progress_at: now, stage }
            }
        };
        let offer = self.0.entry(learner).or_insert(offer);
        if matches!(offer.stage, StreamStage::Failed) {
            return None;
        }
        let offset = part.filter(|part| part.slot == offer.slot).map_or(0, |part| part.offset);
        if offset > offer.highest_requested_offset {
            offer.highest_requested_offset = offset;
            offer.last_progress_at = now;
        }
        Some(SnapshotPart { slot: offer.slot, offset })
    }

    /// Lends the caller the stream that encodes the state after `slot` for `learner`. `open`
    /// creates the stream on first use. Returns `None` if no such copy of the state is kept, or if
    /// its stream is already lent or has failed.
    pub(crate) fn lend_stream(
        &mut self,
        now: Instant,
        learner: LearnerId,
        slot: Slot,
        open: impl FnOnce((Epoch, Snapshot)) -> StateStream,
    ) -> Option<Box<StateStream>> {
        let offer = self.0.get_mut(&learner).filter(|offer| offer.slot == slot)?;
        match std::mem::replace(&mut offer.stage, StreamStage::Lent(now)) {
            StreamStage::New(state) => Some(Box::new(open(*state))),
            StreamStage::Ready(stream) => Some(stream),
            stage @ (StreamStage::Lent(_) | StreamStage::Failed) => {
                offer.stage = stage;
                None
            }
        }
    }

    /// Takes back the stream for `learner`. `None` means that reading from it has failed.
    pub(crate) fn return_stream(
        &mut self,
        now: Instant,
        learner: LearnerId,
        stream: Option<Box<StateStream>>,
    ) {
        // While the caller had the stream, this copy of the state may have been dropped, replaced
        // or marked as failed.
        let Some(offer) = self.0.get_mut(&learner) else { return };
        let StreamStage::Lent(since) = offer.stage else { return };
        // The time that the sender spent reading does not count as a stall of the receiver.
        offer.last_progress_at = offer.last_progress_at + now.since(since);
        match stream {
            Some(stream) => offer.stage = StreamStage::Ready(stream),
            None => self.mark_failed(now, learner),
        }
    }

    /// Records that the copy of the state for `learner` could not be read, or arrived damaged.
    pub(crate) fn mark_failed(&mut self, now: Instant, learner: LearnerId) {
        if let Some(offer) = self.0.get_mut(&learner) {
            offer.highest_requested_offset = 0;
            offer.last_progress_at = now;
            offer.stage = StreamStage::Failed;
        }
    }

    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Returns the learners for which the first part of the state is still being prepared.
    pub(super) fn learners_awaiting_first_part(&self) -> impl Iterator<Item = LearnerId> {
        let is_measured = |offer: &StateOffer| {
            offer.highest_requested_offset == 0 && matches!(offer.stage, StreamStage::Lent(_))
        };
        self.0.iter().filter(move |(_, offer)| is_measured(offer)).map(|(learner, _)| *learner)
    }

    /// Drops the copies of the state whose download has made no progress for too long. A copy stays
    /// while the caller is reading a part from it.
    pub(super) fn drop_stalled(&mut self, now: Instant, resend: Duration) {
        self.0.retain(|_, offer| {
            let is_untaken =
                offer.highest_requested_offset == 0 && !matches!(offer.stage, StreamStage::Failed);
            let resends = if is_untaken {
                UNUSED_OFFER_EXPIRY_RESEND_INTERVALS
            } else {
                STALLED_OFFER_EXPIRY_RESEND_INTERVALS
            };
            matches!(offer.stage, StreamStage::Lent(_))
                || now < offer.last_progress_at + resend * resends
        });
    }
}

/// Whether a learner that needs the slots from `from_slot` on should get the current state.
fn should_offer_current_state(context: &Context, replica: &Replica, from_slot: Slot) -> bool {
    let state_machine = replica.state_machine();
    let deleted = context.disk.deleted_slot;
    let state_bytes =
        usize::try_from(state_machine.store().bytes() + state_machine.store().history_bytes())
            .unwrap_or(usize::MAX);
    // An empty learner is missing at least as much as the state contains.
    let least_missing_bytes = if from_slot == Slot::ZERO.next() { state_bytes } else { 0 };
    let missing_bytes = replica.key_writes().bytes_from(from_slot).max(least_missing_bytes);
    let prompt_bytes = context.settings().prompt_bytes;
    // Prefer the state even if the missing slots have about the same size, because the receiver
    // would write several checkpoints while it applied them.
    let is_cheaper = missing_bytes > prompt_bytes.max(state_bytes / 10 * 9)
        || missing_bytes / 2 > state_bytes.max(prompt_bytes / 8);
    // Send the current state if the requested slots are deleted. If it is merely cheaper, send it
    // only while the list of values is empty (`index` is zero). Otherwise the slots may contain
    // values that a third learner has deleted, and the receiver must prefer the slots to that
    // learner's snapshot.
    (from_slot <= deleted || is_cheaper && state_machine.index() == Index::ZERO)
        && replica.key_writes().has_request_after(deleted)
        && context.state_part_bytes_max.is_some()
        && state_machine.format() >= FormatVersion::VOLUMES
        && !planted(Bug::SendOldestSnapshot)
}
