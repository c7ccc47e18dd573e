//! Decides when another learner gets the current state, and keeps that state while it is sent.
//!
//! The oldest snapshot and all slots after it would be several times as large. They still serve if
//! those slots have no writes of keys, or if the current state cannot be read.

use std::collections::{BTreeMap, VecDeque};

use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::learner::Learner;
use crate::paxos::log_file::{LogStart, Search, StateStream};
use crate::paxos::message::SnapshotPart;
use crate::paxos::state_machine::Delivered;
use crate::types::{Bug, Epoch, FormatVersion, Index, Instant, LearnerId, Slot, planted};

/// An offer keeps old values in memory. So it expires after this many times the wait before a
/// question is repeated, unless the other learner takes it.
const UNTAKEN_RESENDS: u32 = 60;

/// The same for one that was taken or has failed, counted from its last progress.
const TAKEN_RESENDS: u32 = 400;

/// How exactly the bytes are known that another learner lacks, and up to how many steps.
const STEP_BYTES: usize = 1 << 20;
const STEPS_MAX: usize = 1 << 14;

#[derive(Debug, Default)]
pub(crate) struct Offers {
    /// The most bytes in a part. Absent if the host cannot send the current state.
    part_bytes_max: Option<usize>,
    /// No later slot has a request to the keys.
    last_request: Slot,
    /// For each [`STEP_BYTES`] of slots with requests, the slot that completed them.
    steps: VecDeque<Slot>,
    /// The bytes since the last step.
    step_bytes: usize,
    all: BTreeMap<LearnerId, Offer>,
}

#[derive(Debug)]
struct Offer {
    slot: Slot,
    /// The highest offset that was asked for, and when.
    reached: (u64, Instant),
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    New(Box<(Epoch, Snapshot)>),
    /// The host has had the stream since this time.
    Lent(Instant),
    Ready(Box<StateStream>),
    Failed,
}

impl Offers {
    pub(crate) fn count(&mut self, delivered: &Delivered) {
        if !delivered.deliveries.iter().any(|it| it.outcome.is_of_keys()) {
            return;
        }
        self.last_request = delivered.slot;
        self.step_bytes += delivered.batch.len();
        while self.step_bytes >= STEP_BYTES {
            self.step_bytes -= STEP_BYTES;
            self.steps.push_back(delivered.slot);
            self.steps.drain(..self.steps.len().saturating_sub(STEPS_MAX));
        }
    }

    /// The slots with requests from `slot` on have at least about so many bytes.
    fn bytes_from(&self, slot: Slot) -> usize {
        (self.steps.len() - self.steps.partition_point(|it| *it < slot)).saturating_mul(STEP_BYTES)
    }

    /// The learner gives up its state, and continues with one whose requests end at this slot.
    pub(crate) fn restart(&mut self, last_request: Slot) {
        self.all.clear();
        self.last_request = last_request;
    }

    /// `learner` has got damaged bytes.
    pub(crate) fn withdraw(&mut self, now: Instant, learner: LearnerId) {
        if let Some(offer) = self.all.get_mut(&learner) {
            (offer.reached, offer.stage) = ((0, now), Stage::Failed);
        }
    }
}

impl Learner {
    /// From now on, the host calls [`Learner::lend_stream`] for each part that it must send.
    #[doc(hidden)]
    pub const fn offer_current_state(&mut self, part_bytes_max: usize) {
        self.offers.part_bytes_max = Some(part_bytes_max);
    }

    /// The stream with this `part`, or `None` if the part is on disk. `log` tells where the log
    /// begins, and where the values after that are. Give it back with [`Learner::return_stream`].
    #[doc(hidden)]
    pub fn lend_stream(
        &mut self,
        now: Instant,
        (to, part): (LearnerId, SnapshotPart),
        log: (LogStart, Search),
    ) -> Option<Box<StateStream>> {
        let bytes_max = self.offers.part_bytes_max?;
        let offer = self.offers.all.get_mut(&to).filter(|it| it.slot == part.slot)?;
        match std::mem::replace(&mut offer.stage, Stage::Lent(now)) {
            Stage::New(state) => Some(Box::new(StateStream::new(*state, log, bytes_max))),
            Stage::Ready(stream) => Some(stream),
            stage @ (Stage::Lent(_) | Stage::Failed) => {
                offer.stage = stage;
                None
            }
        }
    }

    /// Takes back the stream for the learner `to`, or `None` if it has failed.
    #[doc(hidden)]
    pub fn return_stream(&mut self, now: Instant, to: LearnerId, stream: Option<Box<StateStream>>) {
        let Some(offer) = self.offers.all.get_mut(&to) else { return };
        let Stage::Lent(since) = offer.stage else { return };
        // The sender's own work is no silence of the receiver.
        offer.reached.1 = offer.reached.1 + now.since(since);
        match stream {
            Some(stream) => offer.stage = Stage::Ready(stream),
            None => self.offers.withdraw(now, to),
        }
    }

    /// The part of the current state that answers a request for slots, if it is the best answer.
    pub(crate) fn offer(
        &mut self,
        now: Instant,
        (to, from_slot): (LearnerId, Slot),
        asked: Option<SnapshotPart>,
    ) -> Option<SnapshotPart> {
        let deleted = self.deleted.0;
        let (old, is_worth) = (self.offers.all.remove(&to), self.is_worth_offering(from_slot));
        let is_taken = |slot| asked.is_some_and(|part| part.slot == slot);
        let offer = match old.filter(|it| it.slot >= from_slot.max(deleted)) {
            Some(offer) if is_taken(offer.slot) => offer,
            _ if !is_worth || is_taken(deleted) => return None,
            Some(offer) if offer.reached.0 == 0 => offer,
            // A learner that begins again gets the newest state.
            Some(_) | None => {
                let state = (self.formed()?.clone(), self.log.as_ref()?.snapshot());
                Offer { slot: state.1.slot(), reached: (0, now), stage: Stage::New(state.into()) }
            }
        };
        let offer = self.offers.all.entry(to).or_insert(offer);
        if matches!(offer.stage, Stage::Failed) {
            return None;
        }
        let offset = asked.filter(|part| part.slot == offer.slot).map_or(0, |part| part.offset);
        if offset > offer.reached.0 {
            offer.reached = (offset, now);
        }
        Some(SnapshotPart { slot: offer.slot, offset })
    }

    pub(crate) fn expire_offers(&mut self, now: Instant) {
        self.offers.all.retain(|to, Offer { reached: (offset, at), stage, .. }| {
            if *offset == 0 && matches!(stage, Stage::Lent(_)) {
                // It takes a while to measure a large state.
                self.holds.prolong(now, *to, self.config.settings.report);
            }
            let is_untaken = *offset == 0 && !matches!(stage, Stage::Failed);
            let resends = if is_untaken { UNTAKEN_RESENDS } else { TAKEN_RESENDS };
            matches!(stage, Stage::Lent(_)) || now < *at + self.config.settings.resend * resends
        });
    }

    fn is_worth_offering(&self, from_slot: Slot) -> bool {
        let Some(log) = &self.log else { return false };
        let state = usize::try_from(log.store().bytes() + log.store().history_bytes())
            .unwrap_or(usize::MAX);
        let is_empty = from_slot == Slot::ZERO.next();
        let missing = self.offers.bytes_from(from_slot).max(if is_empty { state } else { 0 });
        let much = self.config.settings.prompt_bytes;
        // With slots of about the size of the state, it would write several checkpoints besides.
        let is_cheaper = missing > much.max(state / 10 * 9) || missing / 2 > state.max(much / 8);
        // Slots with values must win over the snapshot of a learner that has deleted them.
        (from_slot <= self.deleted.0 || is_cheaper && log.index() == Index::ZERO)
            && self.offers.last_request > self.deleted.0
            && self.offers.part_bytes_max.is_some()
            && log.format() >= FormatVersion::VOLUMES
            && !planted(Bug::SendOldestSnapshot)
    }
}
