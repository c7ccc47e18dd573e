//! The value rule: what a new leader must propose in the slots of earlier leaders.
//!
//! An earlier leader may have had a value chosen without any node knowing it. Every phase-1 quorum
//! contains an acceptor that voted for such a value. So the new leader proposes, in each slot, the
//! value with the highest ballot that its quorum reports (Paxos Made Simple §2.2, P2c). This module
//! merges those reports and applies the rule. It sends nothing and has no timers.
//!
//! The rule fails if an acceptor has forgotten a vote, because its directory is an old copy. So
//! the leader also heeds what the learners have: see [`KnownSlots`].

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
    /// The slots through this one are chosen, and the acceptor may have forgotten its votes there.
    pub(super) learned_slot: Slot,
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
    /// The highest slot through which any acceptor may have forgotten votes. Every slot through it
    /// is chosen.
    learned_through: Slot,
}

/// What a new leader knows about the slots of earlier leaders, apart from the votes.
#[derive(Debug, Clone, Copy)]
pub(super) struct KnownSlots {
    /// Every slot through this one is chosen. If such a slot has no vote, an acceptor has
    /// forgotten it, and a no-op would replace the chosen value.
    pub(super) chosen_through: Slot,
    /// The leader proposes nothing through this slot. The votes may be outdated there, and the
    /// learners can fetch the chosen values from each other.
    pub(super) left_to_learners_through: Slot,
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
        self.learned_through = self.learned_through.max(page.learned_slot);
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

    /// Returns the slot through which a promising acceptor may have forgotten its votes for chosen
    /// values.
    pub(super) const fn learned_through(&self) -> Slot {
        self.learned_through
    }

    /// Determines the value of each slot from `first` on: the accepted value with the highest
    /// ballot, or a no-op if there is none. A slot that a full quorum has accepted at that ballot
    /// is chosen already, and needs no new proposal.
    ///
    /// A seal (the command that ends the epoch) is proposed again if it may be chosen, and nothing
    /// is proposed above it. A seal that cannot have been chosen is replaced by a no-op.
    ///
    /// A slot that is `known` to be chosen never gets a no-op or a new command.
    pub(super) fn recover_slots(
        mut self,
        first: Slot,
        known: KnownSlots,
        quorum: &Quorum,
    ) -> RecoveredSlots {
        let KnownSlots { chosen_through, left_to_learners_through } = known;
        let first_open =
            if planted(Bug::FillDeliveredSlot) { first } else { first.max(chosen_through.next()) };
        let seal = self.standing_seal(first.max(left_to_learners_through.next()));
        let last_voted =
            self.highest_accepted.keys().next_back().filter(|_| !planted(Bug::StartInOpenSlots));
        let next_slot = match &seal {
            Some((slot, _)) => first.max(slot.next()),
            None => last_voted.map_or(first_open, |last| first_open.max(last.next())),
        };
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
                Some(_) if slot <= left_to_learners_through => {}
                // A proposal without voters is this leader's own.
                Some((_, voters)) if slot < first_open && voters.answers() == 0 => {}
                Some((accepted, _))
                    if (is_seal || accepted.batch.sealed().is_none())
                        && !planted(Bug::NoopOverAccepted) =>
                {
                    to_propose.insert(slot, accepted.batch);
                }
                Some(_) | None if slot < first_open => {}
                Some(_) | None => {
                    to_propose.insert(slot, Batch::noop());
                }
            }
            // Pass over the chosen slots without a vote in one step, because there can be millions.
            let next_voted = self.highest_accepted.range(slot.next()..).next();
            slot =
                next_voted.map_or(first_open, |(&voted, _)| voted.min(first_open)).max(slot.next());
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
