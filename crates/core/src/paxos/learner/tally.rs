//! Counts the votes for each slot and ballot, and keeps the values that they refer to.
//!
//! A value is chosen when a quorum of acceptors has voted for it at the same ballot (PMS §2.3). A
//! vote carries only the digest of its value, and the value itself arrives separately, before or
//! after the votes. A slot can be delivered once the learner has both a quorum and a value with the
//! right digest.

use std::collections::BTreeMap;

use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, Batch, BatchDigest, Quorum, Slot, Tally};

use crate::paxos::message::{Accepted, Vote};

/// Maximum bytes of values kept for slots that cannot be delivered yet. While a slot is missing,
/// the leader sends further values, which may be large. Values that do not fit are dropped and
/// fetched later.
const UNDELIVERED_VALUES_BYTES_MAX: usize = 64 << 20;

/// What is known about one ballot's proposal for one slot.
#[derive(Debug, Clone, Default)]
struct Proposal {
    /// The digest in the first vote. All votes that are counted have this digest.
    digest: Option<BatchDigest>,
    /// The acceptors that have voted for the proposal.
    votes: Tally,
    /// The proposed value, if it has arrived. `take_chosen` checks it against the digest of the
    /// votes.
    batch: Option<Batch>,
    /// Whether the leader has reported that it has counted a quorum.
    is_chosen: bool,
}

/// A value that is chosen for a slot, and the ballot at which it was chosen.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Chosen {
    pub(super) ballot: Ballot,
    pub(super) batch: Batch,
}

/// The votes and values of slots that are not delivered yet.
#[derive(Debug, Clone, Default)]
pub(super) struct Votes {
    /// For each undelivered slot, what is known about each ballot's proposal.
    slots: BTreeMap<Slot, BTreeMap<Ballot, Proposal>>,
    /// Size of all kept values, in bytes.
    stored_value_bytes: usize,
}

impl Votes {
    /// Counts a vote. Ignores the vote if an earlier one for the same slot and ballot has another
    /// digest, because a ballot proposes only one value for each slot.
    pub(super) fn count_vote(&mut self, vote: Vote) {
        let proposal = self.get_or_insert_proposal(vote.slot, vote.ballot);
        if *proposal.digest.get_or_insert(vote.digest) == vote.digest {
            proposal.votes.insert(vote.acceptor);
        }
    }

    /// Stores the value of a proposal. This does not count as a vote.
    pub(super) fn store_proposed_value(&mut self, accepted: Accepted) {
        let Accepted { slot, ballot, batch } = accepted;
        let bytes = batch.len();
        let proposal = self.get_or_insert_proposal(slot, ballot);
        if proposal.batch.is_none() {
            proposal.batch = Some(batch);
            self.add_bytes_and_evict(bytes);
        }
    }

    /// Stores a value that is chosen, because the leader has counted the votes of a quorum.
    pub(super) fn store_chosen_value(&mut self, accepted: Accepted) {
        let Accepted { slot, ballot, batch } = accepted;
        let bytes = batch.len();
        let proposal = self.get_or_insert_proposal(slot, ballot);
        proposal.is_chosen = true;
        let replaced = proposal.batch.replace(batch).map_or(0, |batch| batch.len());
        self.stored_value_bytes -= replaced;
        self.add_bytes_and_evict(bytes);
    }

    /// Whether the value that `ballot` has proposed for `slot` has arrived, or a vote for it.
    pub(super) fn has_proposal(&self, slot: Slot, ballot: Ballot) -> bool {
        self.slots.get(&slot).is_some_and(|proposals| proposals.contains_key(&ballot))
    }

    /// Takes the chosen batch of `slot`, and forgets everything else about the slot. Returns `None`
    /// if no quorum is known for it yet, or if its value has not arrived.
    pub(super) fn take_chosen(&mut self, slot: Slot, quorum: &Quorum) -> Option<Chosen> {
        let proposals = self.slots.get_mut(&slot)?;
        if let Some((&ballot, announced)) =
            proposals.iter_mut().find(|(_, proposal)| proposal.is_chosen)
        {
            let batch = announced.batch.clone();
            self.forget_slot(slot);
            return batch.map(|batch| Chosen { ballot, batch });
        }
        let (&ballot, chosen) = proposals
            .iter()
            .find(|(ballot, proposal)| quorum.is_chosen(**ballot, proposal.votes))?;
        let digest = chosen.digest?;
        // The acceptors may have accepted the same value again at a higher ballot, and have sent it
        // with that ballot.
        let batch = proposals
            .values()
            .filter_map(|proposal| proposal.batch.as_ref())
            .find(|batch| batch.digest() == digest || planted(Bug::SkipDigest))
            .cloned();
        if batch.is_none() {
            // No stored value is the one that was voted for. Drop the wrong one, so that the right
            // one can be stored when it is fetched.
            for proposal in
                proposals.values_mut().filter(|proposal| proposal.digest == Some(digest))
            {
                self.stored_value_bytes -= proposal.batch.take().map_or(0, |batch| batch.len());
            }
        }
        let batch = batch?;
        self.forget_slot(slot);
        Some(Chosen { ballot, batch })
    }

    /// Forgets every slot through `slot`.
    pub(super) fn forget_through(&mut self, slot: Slot) {
        while let Some(first) = self.slots.first_key_value().map(|(&first, _)| first)
            && first <= slot
        {
            self.forget_slot(first);
        }
    }

    pub(super) fn check_invariants(&self, delivered: Slot) {
        let first = self.slots.keys().next();
        assert!(first.is_none_or(|slot| *slot > delivered), "a learner counts only open slots");
        let batches = self.slots.values().flat_map(BTreeMap::values).flat_map(|it| &it.batch);
        assert_eq!(
            batches.map(Batch::len).sum::<usize>(),
            self.stored_value_bytes,
            "each kept value counts"
        );
    }

    /// Adds `bytes` to the total size of the stored values. If the total exceeds
    /// [`UNDELIVERED_VALUES_BYTES_MAX`], drops the highest slots, because they are delivered last.
    /// The lowest slot is always kept.
    fn add_bytes_and_evict(&mut self, bytes: usize) {
        self.stored_value_bytes += bytes;
        while self.stored_value_bytes > UNDELIVERED_VALUES_BYTES_MAX && self.slots.len() > 1 {
            let Some((&last, _)) = self.slots.last_key_value() else { return };
            self.forget_slot(last);
        }
    }

    fn forget_slot(&mut self, slot: Slot) {
        for proposal in self.slots.remove(&slot).unwrap_or_default().into_values() {
            self.stored_value_bytes -= proposal.batch.map_or(0, |batch| batch.len());
        }
    }

    /// Returns the proposal of `ballot` for `slot`, and creates it if necessary.
    fn get_or_insert_proposal(&mut self, slot: Slot, ballot: Ballot) -> &mut Proposal {
        let proposals = self.slots.entry(slot).or_default();
        let first = proposals.keys().next().copied().filter(|_| planted(Bug::MixBallots));
        proposals.entry(first.unwrap_or(ballot)).or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use bytes::Bytes;

    use super::*;
    use crate::types::{AcceptorId, Incarnation, NodeId, ProposerId};

    #[test]
    fn a_value_is_taken_from_a_higher_ballot_at_which_it_was_accepted_again() {
        let first = ballot(1);
        let second = ballot(2);
        let batch = Batch::from_bytes(Bytes::from_static(b"value"));
        let mut votes = Votes::default();
        for id in [1, 2] {
            votes.count_vote(vote(id, first, batch.digest()));
        }
        // The value was lost in transit, and no acceptor holds it under the first ballot any more.
        assert_eq!(votes.take_chosen(Slot::FIRST, &quorum()), None);
        votes.count_vote(vote(1, second, batch.digest()));
        votes.store_proposed_value(Accepted {
            slot: Slot::FIRST,
            ballot: second,
            batch: batch.clone(),
        });
        assert_eq!(
            votes.take_chosen(Slot::FIRST, &quorum()),
            Some(Chosen { ballot: first, batch })
        );
    }

    #[test]
    fn the_last_values_are_dropped_when_there_are_too_many_bytes() {
        let batch = Batch::from_bytes(Bytes::from(vec![b'x'; UNDELIVERED_VALUES_BYTES_MAX / 4]));
        let mut votes = Votes::default();
        for slot in [9, 7, 5, 3, 8, 1, 2] {
            let accepted =
                Accepted { slot: Slot::new(slot), ballot: ballot(1), batch: batch.clone() };
            votes.store_proposed_value(accepted.clone());
            votes.store_chosen_value(accepted);
            assert!(votes.stored_value_bytes <= UNDELIVERED_VALUES_BYTES_MAX);
        }
        let kept: Vec<u64> = votes.slots.keys().map(|slot| slot.get()).collect();
        assert_eq!(kept, [1, 2, 3, 5]);
        votes.forget_through(Slot::new(1));
        assert!(votes.take_chosen(Slot::new(2), &quorum()).is_some());
        assert_eq!(votes.stored_value_bytes, UNDELIVERED_VALUES_BYTES_MAX / 2);
        votes.forget_through(Slot::new(9));
        assert_eq!(votes.stored_value_bytes, 0);
    }

    fn acceptor(id: u64) -> AcceptorId {
        AcceptorId(NodeId::new(id).unwrap())
    }

    fn ballot(round: u64) -> Ballot {
        let proposer = ProposerId(NodeId::new(9).unwrap());
        Ballot { round, proposer, incarnation: Incarnation(1) }
    }

    fn quorum() -> Quorum {
        Quorum::majority(BTreeSet::from([1, 2, 3].map(acceptor))).unwrap()
    }

    fn vote(id: u64, ballot: Ballot, digest: BatchDigest) -> Vote {
        Vote { acceptor: acceptor(id), slot: Slot::FIRST, ballot, digest }
    }
}
