//! Reads trimmed votes back from an acceptor's journal, for a learner that has lost their slots.
//!
//! An acceptor drops its votes from memory once a majority of the learners has the slots on disk.
//! If those learners lose the slots afterwards, the journals may hold the only copy: trimmed votes
//! stay there until their whole segment is released. The learner counts them like any other votes,
//! so it still delivers only what a quorum of the epoch has accepted at one ballot.

use std::collections::BTreeMap;

use super::acceptor::{Acceptor, Reply};
use super::codec::record::Record;
use super::journal::{Journal, Position, Storage};
use super::message::Accepted;
use crate::types::planted::{Bug, planted};
use crate::types::{Batch, NodeId, Slot};

/// A learner must fetch the same slot this many times before the journal is read for it. Reading
/// delays the acceptor's votes, and another learner may send the slot in the meantime.
const REQUESTS_BEFORE_JOURNAL_READ: u32 = 4;

/// At most this many journal segments are searched for one page of votes. If a slot has several
/// votes, they are usually close together in the journal, so the search need not go further.
const SEGMENTS_READ_MAX: usize = 2;

/// The bytes that each vote adds to the size of a page, besides its batch.
const VOTE_OVERHEAD_BYTES: usize = 64;

/// The latest `Fetch` from each learner for trimmed slots, whose votes the acceptor no longer has
/// in memory.
#[derive(Debug, Default)]
pub(super) struct TrimmedVoteFetches(BTreeMap<NodeId, FetchHistory>);

/// One learner's repeated requests for a slot whose vote the acceptor no longer has in memory.
#[derive(Debug, Default)]
struct FetchHistory {
    /// The first slot that the learner requested.
    slot: Slot,
    /// How many times in a row the learner requested `slot`.
    request_count: u32,
    /// The slot after the last vote that was read from the journal and sent to the learner.
    sent_page_end: Slot,
}

impl TrimmedVoteFetches {
    /// Puts votes from the journal into `reply`, if `learner` keeps fetching slots whose votes the
    /// acceptor has dropped (trimmed) from memory. Leaves any other reply unchanged.
    pub(super) fn add_trimmed_votes<S: Storage>(
        &mut self,
        learner: NodeId,
        reply: &mut Reply,
        acceptor: &Acceptor,
        journal: &Journal<S>,
    ) {
        let Reply::Votes { from_slot, votes, next_slot, trimmed_slot } = reply else { return };
        // The acceptor still has the votes after `trimmed_slot` in memory, so the reply already
        // contains them.
        if from_slot > trimmed_slot || planted(Bug::HideTrimmedVotes) {
            return;
        }
        let history = self.0.entry(learner).or_default();
        history.request_count = match *from_slot {
            slot if slot == history.slot => history.request_count.saturating_add(1),
            // The learner's request continues from the votes that were last read from the journal
            // for it. So it is making progress, and the next votes are read without delay.
            slot if (history.slot..=history.sent_page_end).contains(&slot) => {
                REQUESTS_BEFORE_JOURNAL_READ
            }
            _ => 1,
        };
        history.slot = *from_slot;
        // Read the journal only for the 4th, 8th, 16th, ... request, because it may not have the
        // slot at all.
        if history.request_count < REQUESTS_BEFORE_JOURNAL_READ
            || !history.request_count.is_power_of_two()
        {
            return;
        }
        let page = read_trimmed_votes(acceptor, journal, *from_slot);
        // Send the votes only if they include the requested slot. The learner cannot use later
        // slots without it.
        if let Some(last) = page.keys().next_back().filter(|_| page.contains_key(from_slot)) {
            history.sent_page_end = last.next();
            *next_slot = Some(last.next()).filter(|next| *next <= acceptor.highest_vote());
            *votes = page.into_values().collect();
        }
    }
}

/// Reads one page of votes from the journal, beginning at the slot `from`. The page has only votes
/// of the acceptor's epoch that it has dropped (trimmed) from memory. After a read error, the rest
/// of that segment is skipped.
fn read_trimmed_votes<S: Storage>(
    acceptor: &Acceptor,
    journal: &Journal<S>,
    from: Slot,
) -> BTreeMap<Slot, Accepted> {
    let size = |vote: &Accepted| vote.batch.len() + VOTE_OVERHEAD_BYTES;
    let mut page = BTreeMap::new();
    let mut bytes = 0;
    let mut last = acceptor.trimmed_slot();
    let segments = journal.segments().iter().filter(|(_, info)| info.highest_vote >= from);
    let batches = segments.take(SEGMENTS_READ_MAX).flat_map(|&(generation, _)| {
        let first = journal.read(Position { generation, offset: 0 }).ok();
        std::iter::successors(first, |batch| journal.read(batch.next).ok())
    });
    for record in batches.flat_map(|batch| batch.records) {
        let Record::Vote { epoch, ballot, slot, batch } = record else { continue };
        if (from..=last).contains(&slot) && acceptor.epoch().is_some_and(|it| it.number == epoch) {
            // Copy the batch, because the record's bytes would keep a far larger buffer alive.
            let batch = Batch::from_bytes(batch.bytes().to_vec().into());
            let vote = Accepted { slot, ballot, batch };
            bytes += size(&vote);
            bytes -= page.insert(slot, vote).as_ref().map_or(0, size);
        }
        // Records are not ordered by slot, so a page that is too large drops its highest slots, and
        // ignores them from then on.
        while bytes > acceptor.page_bytes()
            && page.len() > 1
            && let Some((slot, vote)) = page.pop_last()
        {
            bytes -= size(&vote);
            last = slot.previous();
        }
    }
    page
}
