//! The value rule: what a new leader must propose in the slots of earlier leaders.
//!
//! An earlier leader may have had a value chosen without any node knowing it. Every phase-1 quorum
//! contains an acceptor that voted for such a value. So the new leader proposes, in each slot, the
//! value with the highest ballot that its quorum reports (Paxos Made Simple §2.2, P2c). This module
//! merges those reports and applies the rule. It sends nothing and has no timers.

use std::collections::BTreeMap;

use crate::paxos::message::Accepted;
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, Ballot, Batch, Epoch, Quorum, Slot, Tally};

/// One message of an acceptor's promise, which is split into pages if it reports many votes. The
/// fields are those of `ToProposer::Promise`.
#[derive(Debug)]
pub(super) struct PromisePage {
    /// The first slot that this page covers.
    pub(super) from_slot: Slot,
    /// The proposals that the acceptor has accepted in the slots of this page.
    pub(super) accepted: Vec<Accepted>,
    /// The first slot of the next page, or `None` if this is the last page.
    pub(super) next_slot: Option<Slot>,
    /// The acceptor has discarded its votes through this slot, because those slots are chosen.
    pub(super) trimmed_slot: Slot,
    /// The slots in which an operator's manual proposal has overwritten the acceptor's vote for a
    /// real leader. Each slot comes with the ballot of that leader.
    pub(super) replaced_leader_ballots: Vec<(Slot, Ballot)>,
}

/// The votes that the acceptors have reported in their promises for one ballot.
#[derive(Debug, Default)]
pub(super) struct Promises {
    /// For each slot, the accepted proposal with the highest ballot, and the acceptors that have
    /// reported that proposal.
    highest_accepted: BTreeMap<Slot, (Accepted, Tally)>,
    /// For each slot, the highest ballot of a real leader that any acceptor has accepted there.
    /// Ballots that an operator has written by hand are left out.
    leader_ballots: BTreeMap<Slot, Ballot>,
    /// The highest slot through which any acceptor has discarded (trimmed) its votes. Every slot
    /// through it is chosen.
    trimmed_through: Slot,
}

/// What a new leader concludes from the promises about the slots of earlier leaders.
#[derive(Debug)]
pub(super) struct RecoveredSlots {
    /// The values that the new leader must propose again, and no-ops for the gaps between them.
    pub(super) to_propose: BTreeMap<Slot, Batch>,
    /// The proposals that a full quorum has accepted already, in the order of their slots.
    pub(super) chosen: Vec<Accepted>,
    /// The first slot for new commands.
    pub(super) next_slot: Slot,
    /// Whether the slot before `next_slot` holds a seal, which ends the epoch. No new command may
    /// follow a seal.
    pub(super) is_epoch_sealed: bool,
    /// The next epoch, if the command that ends the current one is already chosen.
    pub(super) next_epoch: Option<Epoch>,
}

impl Promises {
    /// Adds one page of the promise of `acceptor`.
    pub(super) fn merge_page(&mut self, acceptor: AcceptorId, page: PromisePage) {
        if !planted(Bug::ProposeBelowTrimmed) {
            self.trimmed_through = self.trimmed_through.max(page.trimmed_slot);
        }
        let ballots = page.accepted.iter().map(|accepted| (accepted.slot, accepted.ballot));
        for (slot, ballot) in
            ballots.filter(|(_, ballot)| !ballot.is_manual()).chain(page.replaced_leader_ballots)
        {
            let highest = self.leader_ballots.entry(slot).or_insert(ballot);
            *highest = ballot.max(*highest);
        }
        for accepted in page.accepted {
            match self.highest_accepted.get_mut(&accepted.slot) {
                Some((highest, voters)) if highest.ballot == accepted.ballot => {
                    // An operator can send accept requests by hand, and so give acceptors different
                    // values under one ballot. Those votes must not add up to a quorum.
                    if highest.batch == accepted.batch {
                        voters.insert(acceptor);
                    }
                }
                Some((highest, _))
                    if highest.ballot.precedence() > accepted.ballot.precedence() => {}
                Some(_) if planted(Bug::SkipHighestAccepted) => {}
                Some(_) | None => {
                    let voters = Tally::from_iter([acceptor]);
                    self.highest_accepted.insert(accepted.slot, (accepted, voters));
                }
            }
        }
    }

    /// Makes `proposal` the value of its slot, unless an acceptor has reported a vote there.
    pub(super) fn insert_if_vacant(&mut self, proposal: Accepted) {
        self.highest_accepted.entry(proposal.slot).or_insert((proposal, Tally::default()));
    }

    /// Returns the first slot above all votes that the promising acceptors have discarded. A leader
    /// must not propose in a lower slot, because it can no longer find out which value was chosen
    /// there.
    pub(super) fn first_untrimmed_slot(&self) -> Slot {
        self.trimmed_through.next()
    }

    /// Determines the value of each slot from `first` on: the accepted value with the highest
    /// ballot, or a no-op if there is none. A slot that a full quorum has accepted at that ballot
    /// is chosen already, and needs no new proposal.
    ///
    /// A seal (the command that ends the epoch) is proposed again if it may be chosen, and nothing
    /// is proposed above it. A seal that cannot have been chosen is replaced by a no-op.
    pub(super) fn recover_slots(mut self, first: Slot, quorum: &Quorum) -> RecoveredSlots {
        let seal = self.standing_seal(first);
        let last_voted =
            self.highest_accepted.keys().next_back().filter(|_| !planted(Bug::StartInOpenSlots));
        let last = seal.as_ref().map(|(slot, _)| slot).or(last_voted);
        let next_slot = last.map_or(first, |&last| first.max(last.next()));
        let mut to_propose = BTreeMap::new();
        let mut chosen = Vec::new();
        let mut next_epoch = None;
        let mut slot = first;
        while slot < next_slot {
            let is_seal = seal.as_ref().is_some_and(|(seal_slot, _)| *seal_slot == slot);
            match self.highest_accepted.remove(&slot) {
                Some((accepted, voters)) if quorum.is_chosen(accepted.ballot, voters) => {
                    next_epoch = seal.as_ref().filter(|_| is_seal).map(|(_, epoch)| epoch.clone());
                    chosen.push(accepted);
                }
                Some((accepted, _))
                    if (is_seal || accepted.batch.sealed().is_none())
                        && !planted(Bug::NoopOverAccepted) =>
                {
                    to_propose.insert(slot, accepted.batch);
                }
                Some(_) | None => {
                    to_propose.insert(slot, Batch::noop());
                }
            }
            slot = slot.next();
        }
        RecoveredSlots {
            to_propose,
            chosen,
            next_slot,
            is_epoch_sealed: seal.is_some(),
            next_epoch,
        }
    }

    /// Returns the first seal (a command that ends the epoch) from slot `first` on that may be
    /// chosen: its slot, and the epoch that it begins.
    ///
    /// A seal cannot have been chosen if a later leader had a value accepted above it. That leader
    /// would have stopped at the seal unless its own phase 1 had shown that the seal was not
    /// chosen.
    fn standing_seal(&self, first: Slot) -> Option<(Slot, Epoch)> {
        let first = if planted(Bug::ProposeTrimmedSeal) { Slot::ZERO } else { first };
        self.highest_accepted.range(first..).find_map(|(&slot, (accepted, _))| {
            let epoch = accepted.batch.sealed()?;
            let mut above = self.leader_ballots.range(slot.next()..);
            let is_void = above.any(|(_, &ballot)| ballot > accepted.ballot)
                && !planted(Bug::ProposeVoidSeal);
            (!is_void).then_some((slot, epoch))
        })
    }
}
