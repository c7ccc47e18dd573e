//! Takes a snapshot from another learner, if that one has deleted the slots that are missing here.
//!
//! The learner then loses the older values that it has itself, unless the other one sends them
//! along. So it takes a snapshot only if no other learner sends the missing slots.
//!
//! A snapshot comes in parts. The learner asks for each part when it has the one before it, so it
//! continues where it was after a break. By default it keeps them in memory, and continues after
//! the last one by itself. A host with many keys calls [`Learner::keep_parts_on_disk`], and takes
//! three steps after the last part:
//!
//! 1. [`Learner::take_arrived`] says so, and the host checks the parts. If they are damaged, it
//!    calls [`Learner::refuse_arrived`], and the learner tries another one.
//! 2. [`Learner::begin_install`] drops the old keys, and the host loads the new state.
//! 3. [`Learner::finish_install`] continues with it.
//!
//! Between these calls, the host must not use the learner.

use bytes::Bytes;

use crate::kv::Store;
use crate::types::{Bug, Instant, LearnerId, Membership, Slot, planted};

use crate::paxos::learner::{Effect, Event, Learner};
use crate::paxos::log_file::Unpacked;
use crate::paxos::message::{SnapshotPart, ToLearner};
use crate::paxos::state_machine::StateMachine;

/// How many times a part is requested before another learner is asked.
const REQUESTS_MAX: u32 = 5;

/// Each MiB that has arrived is worth one more request, up to so many: another learner would send
/// everything again.
const MORE_REQUESTS_MAX: u64 = 40;

/// A snapshot of which some parts have arrived.
#[derive(Debug)]
pub(crate) struct Arriving {
    from: LearnerId,
    slot: Slot,
    length: u64,
    /// How many bytes have arrived.
    offset: u64,
    /// How many times the next part was requested.
    requests: u32,
    /// The parts, unless the host keeps them.
    parts: Vec<u8>,
}

impl Arriving {
    pub(crate) fn is_after(&self, slot: Slot) -> bool {
        self.slot > slot
    }
}

/// A snapshot of which all parts have arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Arrived {
    /// The learner that has sent it.
    pub from: LearnerId,
    /// The slot that it was announced with.
    pub slot: Slot,
}

impl Learner {
    /// The message that brings a part of a snapshot with `length` bytes to another learner.
    #[must_use]
    pub fn snapshot_message(&self, part: SnapshotPart, length: u64, bytes: Bytes) -> ToLearner {
        ToLearner::Snapshot { learner: self.config.me, part, length, bytes }
    }

    /// From now on, the host keeps the parts of a snapshot ([`Effect::KeepPart`]) and installs it.
    pub const fn keep_parts_on_disk(&mut self) {
        self.has_parts_on_disk = true;
    }

    /// The snapshot to install, if one is complete. Call this after the effects of
    /// [`Learner::flush`].
    pub fn take_arrived(&mut self) -> Option<Arrived> {
        let Arriving { from, slot, .. } = self.arriving.take_if(|it| it.offset >= it.length)?;
        Some(Arrived { from, slot })
    }

    /// Gives up the keys, so that they are never in memory beside the new ones.
    pub fn begin_install(&mut self) -> Option<Store> {
        self.offers.restart(Slot::ZERO);
        self.log.as_mut().map(StateMachine::take_store)
    }

    /// The learner whose snapshot is arriving, if it still answers. If it does not, its parts stay
    /// until another snapshot begins.
    pub(crate) fn snapshot_source(&self) -> Option<LearnerId> {
        let arriving = self.arriving.as_ref().filter(|it| it.slot > self.delivered_slot())?;
        let most = u64::from(REQUESTS_MAX) + (arriving.offset >> 20).min(MORE_REQUESTS_MAX);
        (u64::from(arriving.requests) < most).then_some(arriving.from)
    }

    /// Drops the snapshot that is arriving, if its slots have come in another way.
    pub(crate) fn drop_overtaken(&mut self, out: &mut Vec<Effect>) {
        let delivered = self.delivered_slot();
        let is_overtaken =
            |it: &mut Arriving| it.slot <= delivered && !planted(Bug::RestoreOldSnapshot);
        self.drop_parts_if(is_overtaken, out);
    }

    fn drop_parts_if(&mut self, test: impl FnOnce(&mut Arriving) -> bool, out: &mut Vec<Effect>) {
        if self.arriving.take_if(test).is_some() && self.has_parts_on_disk {
            out.push(Effect::DropParts);
        }
    }

    /// The part that `learner` should send next.
    pub(crate) fn next_part(&mut self, learner: LearnerId) -> Option<SnapshotPart> {
        let arriving = self.arriving.as_mut().filter(|it| it.from == learner)?;
        arriving.requests = arriving.requests.saturating_add(1);
        Some(SnapshotPart { slot: arriving.slot, offset: arriving.offset })
    }

    pub(crate) fn on_snapshot(
        &mut self,
        now: Instant,
        (from, part, length): (LearnerId, SnapshotPart, u64),
        bytes: Bytes,
        out: &mut Vec<Effect>,
    ) {
        let SnapshotPart { slot, offset } = part;
        if slot <= self.delivered_slot() && !planted(Bug::RestoreOldSnapshot) {
            return;
        }
        if self.repairs.shuns(now, from) {
            return;
        }
        let is_same = |it: &Arriving| it.from == from && it.slot == slot && it.length == length;
        if !self.arriving.as_ref().is_some_and(is_same) {
            // The learner has deleted the snapshot that was arriving, or this is the first one.
            let source = self.snapshot_source();
            // If only the length is new, some volumes were deleted, and the offset means nothing.
            let is_changed = |it: &mut Arriving| it.from == from && it.slot == slot;
            self.drop_parts_if(is_changed, out);
            let is_other = source.is_some_and(|source| source != from);
            if is_other || offset != 0 || source.is_none() && self.asks_others_first(now, from) {
                return;
            }
            self.arriving = None;
        }
        let first = Arriving { from, slot, length, offset: 0, requests: 0, parts: Vec::new() };
        let arriving = self.arriving.get_or_insert(first);
        if arriving.offset != offset || bytes.is_empty() {
            return;
        }
        arriving.offset += u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        arriving.requests = 0;
        if self.has_parts_on_disk {
            out.push(Effect::KeepPart { offset, bytes });
        } else {
            arriving.parts.extend_from_slice(&bytes);
        }
        if arriving.offset < arriving.length {
            self.catch_up.on_progress(now);
            self.fetch_entries(now, from, out);
        } else if let Some(Arriving { parts, .. }) =
            self.arriving.take_if(|it| !it.parts.is_empty())
            && let Some(unpacked) = Unpacked::in_memory(slot, &parts.into())
        {
            self.finish_install(now, from, unpacked, out);
        }
    }

    /// Continues after the snapshot of another learner. Call [`Learner::flush`] afterwards.
    pub fn finish_install(
        &mut self,
        now: Instant,
        from: LearnerId,
        Unpacked { epoch, log, start }: Unpacked,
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
        self.audit.note(&log);
        self.log = Some(log);
        // The old slots are of no use, even if they are still on disk.
        self.deleted = self.deleted.max((slot, start.deleted_index()));
        if planted(Bug::ReportReceived) {
            self.durable = slot;
        }
        self.hashes.forget_own();
        self.votes.forget_through(slot);
        self.catch_up.on_progress(now);
        self.reads.release(slot, index, out);
        if self.lag_through().is_some() {
            self.fetch_entries(now, from, out);
        }
    }
}
