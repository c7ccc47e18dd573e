//! Chooses the values with which `paxosd recover` continues after the last slot of the learners.
//!
//! When a majority of the acceptors is lost, phase 1 cannot run. The remaining acceptors may still
//! have votes for slots that were chosen, but that no remaining learner has stored. As in phase 1,
//! the vote with the highest ballot decides each slot. Without a quorum, that is only the best
//! guess.

use std::collections::BTreeMap;

use super::Indices;
use super::restore::skip_indices;
use crate::paxos::codec::record::Record;
use crate::paxos::log_file::Entry;
use crate::paxos::state_machine::{Jump, StateMachine, UnreadableSlot};
use crate::types::planted::{Bug, planted};
use crate::types::xxh3::xxh3_64;
use crate::types::{AcceptorId, Ballot, Batch, Epoch, Index, Quorum, Slot, Tally};

/// The values that only acceptors have begin at least this far above the last delivered index. The
/// lost majority is unlikely to have appended more.
const INDICES_SKIPPED_MIN: u64 = 1_000_000_000;

/// The size of the range in which the first index of those values is chosen.
const FIRST_INDEX_RANGE: u64 = 100_000_000_000;

/// The votes of one epoch in the journals of the surviving acceptors. This includes votes that an
/// acceptor has discarded (trimmed), if they are still on disk.
#[derive(Debug)]
pub struct OldVotes {
    /// The epoch whose votes are collected.
    epoch: Epoch,
    /// For each slot and ballot, the value and the acceptors that voted for it.
    slots: BTreeMap<Slot, BTreeMap<Ballot, (Batch, Tally)>>,
}

/// The slots that [`OldVotes::continue_log`] has added to a log.
#[derive(Debug)]
pub struct Recovered {
    /// The new entries. If indices are skipped, the first entry is the slot that skips them.
    pub entries: Vec<Entry>,
    /// The index of the first value that only acceptors have, if there is such a value.
    pub first_index: Option<Index>,
    /// The last recovered slot, numbered as in the old cluster. In the new log its number can be
    /// one higher, because a command that skips indices of the list of values may be inserted
    /// before it.
    pub last: Slot,
    /// How many of the new slots have fewer votes than a quorum.
    pub without_quorum: u64,
    /// How many slots were not recovered, because they follow a slot that has no vote or that ends
    /// the epoch (a seal).
    pub left_out: u64,
}

impl OldVotes {
    /// Creates an empty collection for the votes of `epoch`. Votes of earlier epochs are ignored.
    /// They may be for slots after the end of their epoch, and such votes are void.
    #[must_use]
    pub const fn of(epoch: Epoch) -> Self {
        Self { epoch, slots: BTreeMap::new() }
    }

    /// Adds the votes among the `records` from the journal of `acceptor`.
    pub fn add(&mut self, acceptor: AcceptorId, records: impl IntoIterator<Item = Record>) {
        for record in records {
            if let Record::Vote { epoch, ballot, slot, batch } = record
                && epoch == self.epoch.number()
            {
                let votes = self.slots.entry(slot).or_default();
                votes.entry(ballot).or_insert_with(|| (batch, Tally::default())).1.insert(acceptor);
            }
        }
    }

    /// Returns the ballot and value of the highest vote in `slot`, and whether a quorum of votes at
    /// one ballot proves that the slot was chosen. `None` if the slot has no vote.
    #[must_use]
    pub fn choose(&self, slot: Slot) -> Option<(Ballot, &Batch, bool)> {
        let votes = self.slots.get(&slot)?;
        let is_lowest = planted(Bug::RecoverLowestBallot);
        let highest = votes.iter().max_by_key(|(ballot, _)| ballot.precedence());
        let (ballot, (batch, _)) = if is_lowest { votes.first_key_value() } else { highest }?;
        let quorum = Quorum::majority(self.epoch.acceptors.keys().copied().collect()).ok()?;
        let is_chosen =
            votes.iter().any(|(ballot, (_, voters))| quorum.is_chosen(*ballot, *voters));
        Some((*ballot, batch, is_chosen))
    }

    /// Delivers the slots after the last slot of `state_machine` that may have been chosen: all
    /// slots with a vote, up to the first slot without one. The values in later slots would get
    /// wrong indices.
    ///
    /// The lost majority may have chosen other values in these slots, and clients may have seen
    /// them. So indices are skipped before the first value, unless `indices` says to keep them.
    ///
    /// # Errors
    /// When a slot needs a newer binary.
    pub fn continue_log(
        &self,
        state_machine: &mut StateMachine,
        indices: Indices,
        now_ms: u64,
    ) -> Result<Recovered, UnreadableSlot> {
        let skip_to = match indices {
            Indices::Keep => None,
            Indices::SkipTo(to) => Some(to),
            Indices::Skip => {
                let mut trial = state_machine.clone();
                let has_values =
                    self.deliver_votes(&mut trial, None, now_ms)?.first_index.is_some();
                let skips = has_values && !planted(Bug::RecoverAtOldIndices);
                skips.then(|| unused_index(state_machine, &trial, now_ms)).flatten()
            }
        };
        self.deliver_votes(state_machine, skip_to, now_ms)
    }

    fn deliver_votes(
        &self,
        state_machine: &mut StateMachine,
        skip_to: Option<Index>,
        now_ms: u64,
    ) -> Result<Recovered, UnreadableSlot> {
        let mut last = state_machine.slot();
        let mut without_quorum = 0;
        // The command that skips the indices takes a slot of its own, so each recovered batch moves
        // up by one slot.
        let mut entries = Vec::from_iter(skip_to.map(|to| skip_indices(state_machine, to, now_ms)));
        let (next_index, count) = (state_machine.index().next(), state_machine.count());
        // Stop at a seal, the command that ends the epoch. This epoch's votes in later slots are
        // void.
        while let Some((ballot, batch, has_quorum)) = self.choose(last.next())
            && batch.sealed().is_none()
        {
            let delivered =
                state_machine.deliver(state_machine.slot().next(), ballot, batch.clone())?;
            entries.push(Entry { delivered, at_ms: now_ms });
            without_quorum += u64::from(!has_quorum);
            last = last.next();
        }
        let left_out = self.slots.keys().next_back().map_or(0, |newest| newest.beyond(last));
        let first_index =
            (state_machine.count() > count).then(|| state_machine.gaps().next_value(next_index));
        Ok(Recovered { entries, first_index, last, without_quorum, left_out })
    }
}

/// Returns an index that no cluster has used, for the values that the votes add to `delivered`.
/// `with_votes` is the state with these values. They precede the jump of the new cluster, so the
/// jump cannot move them.
///
/// Below the levels of jumps, the index depends only on the values. Learners that recover the same
/// data therefore agree, while other votes get other indices. In a cluster that has jumped before,
/// any higher index may belong to a later restore, so only the clock gives an unused one.
fn unused_index(delivered: &StateMachine, with_votes: &StateMachine, now_ms: u64) -> Option<Index> {
    let offset = xxh3_64(&with_votes.list_hash().to_le_bytes()) % FIRST_INDEX_RANGE;
    let index = delivered.index().plus(INDICES_SKIPPED_MIN + offset);
    if Jump::is_below_all_levels(index) {
        return Some(index);
    }
    Jump::above(Some(delivered.index()), None, delivered.jumped_ms)?.index_at(now_ms)
}
