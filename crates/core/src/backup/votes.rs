//! Chooses the values with which `paxosd recover` continues after the last slot of the learners.

use std::collections::BTreeMap;

use super::Continuation;
use crate::paxos::codec::record::Record;
use crate::paxos::log_file::Entry;
use crate::paxos::state_machine::{StateMachine, UnreadableSlot};
use crate::types::{AcceptorId, Ballot, Batch, Bug, Epoch, Index, Quorum, Slot, Tally, planted};

/// The votes of one epoch in the journals that are left, trimmed or not.
#[derive(Debug)]
pub struct OldVotes {
    epoch: Epoch,
    slots: BTreeMap<Slot, BTreeMap<Ballot, (Batch, Tally)>>,
}

/// What the votes add to a log.
#[derive(Debug)]
pub struct Recovered {
    /// The new entries. They begin with the indices that are left out, if there are any.
    pub entries: Vec<Entry>,
    /// The last slot of the old cluster that the log has now.
    pub last: Slot,
    /// How many of the new slots have fewer votes than a quorum.
    pub without_quorum: u64,
    /// How many slots are left out, because an earlier one has no vote.
    pub left_out: u64,
}

impl OldVotes {
    /// No votes yet. Those of earlier epochs do not count: they may lie above a seal.
    #[must_use]
    pub const fn of(epoch: Epoch) -> Self {
        Self { epoch, slots: BTreeMap::new() }
    }

    /// Takes the votes among the `records` of a journal of `acceptor`.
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

    /// The value with the highest ballot in `slot`, and whether a quorum shows it as chosen.
    #[must_use]
    pub fn choose(&self, slot: Slot) -> Option<(Ballot, &Batch, bool)> {
        let votes = self.slots.get(&slot)?;
        let is_lowest = planted(Bug::RecoverLowestBallot);
        let (ballot, (batch, _)) =
            if is_lowest { votes.first_key_value() } else { votes.last_key_value() }?;
        let quorum = Quorum::majority(self.epoch.acceptors.keys().copied().collect()).ok()?;
        Some((*ballot, batch, votes.values().any(|(_, voters)| quorum.is_phase2(voters))))
    }

    /// Delivers the slots after `log` that may have been chosen: those with a vote, up to the first
    /// without one. What comes later would get wrong indices.
    ///
    /// A majority may have chosen other values there. So the indices before `skip_to` are left out
    /// first.
    ///
    /// # Errors
    /// When a slot needs a newer program.
    pub fn continue_log(
        &self,
        log: &mut StateMachine,
        skip_to: Option<Index>,
        now_ms: u64,
    ) -> Result<Recovered, UnreadableSlot> {
        let (mut last, mut without_quorum) = (log.slot(), 0);
        // This takes a slot, so the values after it move by one.
        let skip = Continuation { skip_to, keeps_revisions: true };
        let mut entries: Vec<Entry> = skip.deliver(log, now_ms).into_iter().collect();
        // Nothing above a seal counts, unless its slot has another value.
        while let Some((ballot, batch, has_quorum)) = self.choose(last.next())
            && batch.sealed().is_none()
        {
            let delivered = log.deliver(log.slot().next(), ballot, batch.clone())?;
            entries.push(Entry { delivered, at_ms: now_ms });
            without_quorum += u64::from(!has_quorum);
            last = last.next();
        }
        let left_out = self.slots.keys().next_back().map_or(0, |newest| newest.beyond(last));
        Ok(Recovered { entries, last, without_quorum, left_out })
    }
}
