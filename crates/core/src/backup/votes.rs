//! Chooses the values with which `paxosd recover` continues after the last slot of the learners.
//!
//! When a majority of the acceptors is lost, phase 1 cannot run. The remaining acceptors may still
//! have votes for slots that were chosen, but that no remaining learner has stored. As in phase 1,
//! the vote with the highest ballot decides each slot. Without a quorum, that is only the best
//! guess.

use std::collections::BTreeMap;

use super::Continuation;
use crate::paxos::codec::record::Record;
use crate::paxos::log_file::Entry;
use crate::paxos::state_machine::{StateMachine, UnreadableSlot};
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, Ballot, Batch, Epoch, Index, Quorum, Slot, Tally};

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
    /// them. So the indices before `skip_to` are skipped first, and never get a second value.
    ///
    /// # Errors
    /// When a slot needs a newer binary.
    pub fn continue_log(
        &self,
        state_machine: &mut StateMachine,
        skip_to: Option<Index>,
        now_ms: u64,
    ) -> Result<Recovered, UnreadableSlot> {
        let mut last = state_machine.slot();
        let mut without_quorum = 0;
        // The command that skips the indices takes a slot of its own, so each recovered batch moves
        // up by one slot.
        let skip = Continuation { skip_to, keeps_revisions: true };
        let mut entries: Vec<Entry> = skip.deliver(state_machine, now_ms).into_iter().collect();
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
        Ok(Recovered { entries, last, without_quorum, left_out })
    }
}
