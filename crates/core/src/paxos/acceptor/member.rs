//! Decides whether an acceptor may vote, and in which epoch.

use std::collections::BTreeSet;

use super::{Acceptor, Reply};
use crate::paxos::codec::record::Record;
use crate::paxos::journal::Pending;
use crate::paxos::message::Identity;
use crate::types::{
    Ballot, Bug, Epoch, EpochId, FormatVersion, Membership, NodeId, Relation, Slot, planted,
};

/// Whether an acceptor is a voting member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The cluster is not formed yet.
    Unformed,
    /// The acceptor votes in this epoch.
    Member(EpochId),
    /// The acceptor does not vote: this epoch names another directory of it, or does not name it.
    Stranger(EpochId),
    /// The acceptor does not vote in this epoch, because it has forgotten votes or promises: its
    /// directory is an old copy.
    Outdated(EpochId),
}

impl Acceptor {
    /// Whether the acceptor is a voting member.
    #[must_use]
    pub fn standing(&self) -> Standing {
        match (&self.membership, self.stranger_to) {
            (Some(membership), _) if self.outdated.is_some() => Standing::Outdated(membership.id()),
            (Some(membership), _) if self.is_named_by(membership.epoch()) => {
                Standing::Member(membership.id())
            }
            (Some(membership), _) => Standing::Stranger(membership.id()),
            (None, Some(epoch)) => Standing::Stranger(epoch),
            (None, None) => Standing::Unformed,
        }
    }

    pub(super) fn identity(&self, nonce: u64) -> Identity {
        Identity {
            nonce,
            acceptor: self.config.me,
            storage: self.config.storage,
            epoch: self.formed().filter(|_| self.outdated.is_none()).cloned(),
            active: if self.outdated.is_some() {
                self.config.asks_to_vote
            } else {
                self.active || self.asks_to_vote()
            },
        }
    }

    /// Whether it has lost everything, and asks to become a member again.
    pub(super) fn asks_to_vote(&self) -> bool {
        self.config.asks_to_vote && self.membership.is_none() && self.stranger_to.is_some()
    }

    pub(super) fn is_named_by(&self, epoch: &Epoch) -> bool {
        epoch.names(self.config.me, self.config.storage) || planted(Bug::WipedVotes)
    }

    /// Whether it acts on a message of this epoch.
    pub(super) fn acts_in(&self, epoch: Option<EpochId>) -> bool {
        self.outdated.is_none()
            && self.membership.as_ref().is_some_and(|membership| {
                membership.relation(epoch) == Relation::Same && self.is_named_by(membership.epoch())
            })
    }

    /// The reply to a message on which it does not act.
    pub(super) fn other_epoch(&mut self, from: NodeId, epoch: Option<EpochId>) -> Reply {
        let Some(membership) = &self.membership else {
            // A new member may have missed that its epoch has begun.
            let is_later = epoch.is_some_and(|epoch| epoch.number > 1);
            return if is_later { Reply::AskEpoch } else { Reply::OtherEpoch };
        };
        match membership.relation(epoch) {
            Relation::Older => Reply::Begun(membership.epoch().clone()),
            Relation::Newer => Reply::AskEpoch,
            // The leader must learn once that this acceptor asks to vote again.
            Relation::Same if self.outdated.as_mut().is_some_and(|told| told.insert(from)) => {
                Reply::Identity(self.identity(0))
            }
            Relation::Same | Relation::Foreign => Reply::OtherEpoch,
        }
    }

    /// Another node names the highest ballot and slot of this acceptor's answers to it. They were
    /// on disk before they left. If they are not there now, the directory is an old copy, and the
    /// acceptor must not vote in this epoch any more: it may have forgotten what it promised. In
    /// the next epoch no earlier vote counts, so it can vote again. After a restart, the others
    /// have to remind it again.
    pub(super) fn on_remembered(&mut self, from: NodeId, ballot: Ballot, slot: Slot) -> Reply {
        let is_known =
            Some(ballot) <= self.promised && slot <= self.highest_voted.max(self.trimmed);
        if is_known || planted(Bug::VoteOnOldCopy) {
            return Reply::Noted { trimmed: None };
        }
        self.outdated = Some(BTreeSet::from([from]));
        Reply::Identity(self.identity(0))
    }

    pub(super) fn on_form(&mut self, epoch: &Epoch) -> Pending<Reply> {
        if epoch.cluster != self.config.cluster || !self.is_named_by(epoch) || self.has_lost_votes {
            self.stranger_to = Some(epoch.id());
            return Pending::in_order(Reply::Identity(self.identity(0)));
        }
        if self.membership.is_none()
            && epoch.number() == 1
            && let Ok(membership) = Membership::new(epoch.clone())
        {
            self.join(membership, false);
        }
        self.confirm(epoch)
    }

    /// Answers who it is. If it is in `epoch`, that is on disk before the answer leaves.
    pub(super) fn confirm(&self, epoch: &Epoch) -> Pending<Reply> {
        let identity = Reply::Identity(self.identity(0));
        if self.formed() == Some(epoch) {
            let record = Record::Epoch { epoch: epoch.clone(), active: self.active };
            return Pending::after(record, identity);
        }
        Pending::in_order(identity)
    }

    /// Leaves the epoch for a later one that has begun. Its votes so far do not count there.
    pub(super) fn on_begun(&mut self, epoch: &Epoch) -> Pending<Reply> {
        let is_next = match &self.membership {
            Some(membership) => {
                membership.precedes(epoch)
                    || planted(Bug::ForgetWhenToldAgain) && membership.epoch() == epoch
            }
            // Without an epoch, it cannot tell another cluster of the same name from its own.
            None => epoch.cluster == self.config.cluster && self.is_named_by(epoch),
        };
        if is_next && let Ok(membership) = Membership::new(epoch.clone()) {
            self.join(membership, true);
        } else if self.membership.is_none() {
            self.stranger_to = Some(epoch.id());
        }
        self.confirm(epoch)
    }

    /// Enters an epoch. Its promise stays. In a later epoch than the first one, everything through
    /// the seal is chosen, and the learners have it.
    pub(super) fn join(&mut self, membership: Membership, active: bool) {
        let is_restored = membership.epoch().number() == 1;
        let seal = if is_restored && planted(Bug::ForgetBackup) {
            Slot::ZERO
        } else {
            membership.epoch().seal()
        };
        self.membership = Some(membership);
        self.active = active;
        self.stranger_to = None;
        self.has_lost_votes = false;
        self.outdated = None;
        if seal > Slot::ZERO {
            self.format = self.format.max(FormatVersion::MEMBERS);
            self.trimmed = self.trimmed.max(seal);
            if !planted(Bug::KeepVoidVotes) {
                self.votes.clear();
                self.highest_voted = seal;
            }
            self.led.clear();
            self.durable.clear();
        }
    }
}
