//! Takes a snapshot from another learner, if that one has deleted the slots that are missing here.
//!
//! The learner then loses the older values that it has itself. So it takes a snapshot only if no
//! other learner sends the missing slots.
//!
//! A snapshot comes in parts. The learner asks for each part when it has the one before it, so it
//! continues where it was after a break.

use bytes::Bytes;

use crate::types::{Bug, Instant, LearnerId, Membership, Slot, planted};

use super::{Effect, Event, Learner};
use crate::paxos::log_file::{Checkpoint, Decoder};
use crate::paxos::message::{SnapshotPart, ToLearner};

/// How many times a part is requested before another learner is asked.
const REQUESTS_MAX: u32 = 5;

/// A snapshot of which some parts have arrived.
#[derive(Debug)]
pub(super) struct Arriving {
    from: LearnerId,
    slot: Slot,
    length: u64,
    /// How many bytes have arrived.
    offset: u64,
    state: Decoder,
    /// How many times the next part was requested.
    requests: u32,
}

impl Learner {
    /// The message that brings a part of a snapshot with `length` bytes to another learner.
    #[must_use]
    pub fn snapshot_message(&self, part: SnapshotPart, length: u64, bytes: Bytes) -> ToLearner {
        ToLearner::Snapshot { learner: self.config.me, part, length, bytes }
    }

    /// The learner whose snapshot is arriving, if it still answers.
    pub(super) fn snapshot_source(&mut self) -> Option<LearnerId> {
        let delivered = self.delivered_slot();
        self.arriving.take_if(|it| it.requests >= REQUESTS_MAX || it.slot <= delivered);
        Some(self.arriving.as_ref()?.from)
    }

    /// The part that `learner` should send next.
    pub(super) fn next_part(&mut self, learner: LearnerId) -> Option<SnapshotPart> {
        let arriving = self.arriving.as_mut().filter(|it| it.from == learner)?;
        arriving.requests += 1;
        Some(SnapshotPart { slot: arriving.slot, offset: arriving.offset })
    }

    pub(super) fn on_snapshot(
        &mut self,
        now: Instant,
        (from, part, length): (LearnerId, SnapshotPart, u64),
        bytes: &[u8],
        out: &mut Vec<Effect>,
    ) {
        let SnapshotPart { slot, offset } = part;
        if slot <= self.delivered_slot() && !planted(Bug::RestoreOldSnapshot) {
            return;
        }
        let is_same = |it: &Arriving| it.from == from && it.slot == slot && it.length == length;
        if !self.arriving.as_ref().is_some_and(is_same) {
            // The learner has deleted the snapshot that was arriving, or this is the first one.
            let source = self.snapshot_source();
            let is_other = source.is_some_and(|source| source != from);
            if is_other || offset != 0 || source.is_none() && self.asks_others_first(now, from) {
                return;
            }
            self.arriving = None;
        }
        let arriving = self.arriving.get_or_insert_with(|| Arriving {
            from,
            slot,
            length,
            offset: 0,
            state: Decoder::default(),
            requests: 0,
        });
        if arriving.offset != offset || bytes.is_empty() {
            return;
        }
        arriving.offset += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        arriving.requests = 0;
        // If a part was damaged on its way, the learner begins again.
        if arriving.state.add(bytes).is_err() {
            self.arriving = None;
        } else if arriving.offset < arriving.length {
            self.catch_up.on_progress(now);
            self.fetch_entries(now, from, out);
        } else if let Some(Arriving { state, .. }) = self.arriving.take()
            && let Some(checkpoint) = state.finish()
            // A snapshot of another slot than announced could take the learner back.
            && checkpoint.log.slot() == slot
        {
            self.restore(now, from, checkpoint, out);
        }
    }

    /// Continues after the snapshot of another learner.
    fn restore(
        &mut self,
        now: Instant,
        from: LearnerId,
        Checkpoint { epoch, log, .. }: Checkpoint,
        out: &mut Vec<Effect>,
    ) {
        if self.membership.as_ref().is_some_and(|membership| membership.precedes(&epoch))
            && let Ok(next) = Membership::new(epoch)
        {
            self.enter(next, out);
        }
        let (slot, index) = (log.slot(), log.index());
        out.push(Effect::Event(Event::Restores { slot, learner: from }));
        out.push(Effect::Restore(Box::new(log.snapshot())));
        self.log = Some(log);
        // The values before it are nowhere here, even if the old slots are still on disk.
        self.deleted = self.deleted.max((slot, index));
        if planted(Bug::ReportReceived) {
            self.durable = slot;
        }
        self.checkpoints.clear();
        self.votes.forget_through(slot);
        self.catch_up.on_progress(now);
        self.reads.release(slot, index, out);
        if self.lag_through().is_some() {
            self.fetch_entries(now, from, out);
        }
    }
}
