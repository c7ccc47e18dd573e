//! Reads trimmed votes back from an acceptor's journal, for a learner that has lost their slots.
//!
//! They stay in the journal until their whole segment is released. The learner counts them like any
//! votes, so it delivers only what a quorum of the epoch has accepted at one ballot.

use std::collections::BTreeMap;

use super::acceptor::{Acceptor, Reply};
use super::codec::record::Record;
use super::journal::{Journal, Position, Storage};
use super::message::Accepted;
use crate::types::{Batch, Bug, NodeId, Slot, planted};

/// Votes wait while the journal is read. So a learner must first ask so often for the same slot:
/// until then, another learner may send it.
const QUESTIONS_FIRST: u32 = 4;

/// A later vote in the same slot is usually close to the first, so only so many segments are read.
const SEGMENTS_READ: usize = 2;

/// Bytes that a vote counts in a page, besides its batch.
const VOTE_BYTES: usize = 64;

/// What each learner has asked for last.
#[derive(Debug, Default)]
pub(super) struct Recalls(BTreeMap<NodeId, Asked>);

#[derive(Debug, Default)]
struct Asked {
    slot: Slot,
    times: u32,
    /// The slot after the last page that it got.
    page_end: Slot,
}

impl Recalls {
    /// Puts trimmed votes into the `reply` to a `Fetch` of `learner`, if that is stuck before them.
    pub(super) fn fill<S: Storage>(
        &mut self,
        learner: NodeId,
        reply: &mut Reply,
        (acceptor, journal): (&Acceptor, &Journal<S>),
    ) {
        let Reply::Votes { from_slot, votes, next_slot, trimmed_slot } = reply else { return };
        if from_slot > trimmed_slot || planted(Bug::HideTrimmedVotes) {
            return;
        }
        let asked = self.0.entry(learner).or_default();
        asked.times = match *from_slot {
            slot if slot == asked.slot => asked.times.saturating_add(1),
            slot if (asked.slot..=asked.page_end).contains(&slot) => QUESTIONS_FIRST,
            _ => 1,
        };
        asked.slot = *from_slot;
        if asked.times < QUESTIONS_FIRST || !asked.times.is_power_of_two() {
            return;
        }
        let page = read_page(acceptor, journal, *from_slot);
        if let Some(last) = page.keys().next_back().filter(|_| page.contains_key(from_slot)) {
            asked.page_end = last.next();
            *next_slot = Some(last.next()).filter(|next| *next <= acceptor.highest_vote());
            *votes = page.into_values().collect();
        }
    }
}

/// One page of the trimmed votes of the acceptor's epoch, from the slot `from` on.
fn read_page<S: Storage>(
    acceptor: &Acceptor,
    journal: &Journal<S>,
    from: Slot,
) -> BTreeMap<Slot, Accepted> {
    let size = |vote: &Accepted| vote.batch.len() + VOTE_BYTES;
    let (mut page, mut bytes, mut last) = (BTreeMap::new(), 0, acceptor.trimmed_slot());
    let segments = journal.segments().iter().filter(|(_, info)| info.highest_vote >= from);
    let batches = segments.take(SEGMENTS_READ).flat_map(|&(generation, _)| {
        let first = journal.read(Position { generation, offset: 0 }).ok();
        std::iter::successors(first, |batch| journal.read(batch.next).ok())
    });
    for record in batches.flat_map(|batch| batch.records) {
        let Record::Vote { epoch, ballot, slot, batch } = record else { continue };
        if (from..=last).contains(&slot) && acceptor.epoch().is_some_and(|it| it.number == epoch) {
            // The record shares a far larger buffer.
            let batch = Batch::from_bytes(batch.bytes().to_vec().into());
            let vote = Accepted { slot, ballot, batch };
            bytes += size(&vote);
            bytes -= page.insert(slot, vote).as_ref().map_or(0, size);
        }
        while bytes > acceptor.page_bytes()
            && page.len() > 1
            && let Some((slot, vote)) = page.pop_last()
        {
            (bytes, last) = (bytes - size(&vote), slot.previous());
        }
    }
    page
}
