//! Decides whether an acceptor may vote, and in which epoch.
//!
//! An acceptor that has lost its directory, or runs on an old copy of it, may have forgotten a
//! promise. If it voted, two values could be chosen for one slot. So an epoch names the storage
//! identity of each acceptor, and other nodes remind an acceptor of its earlier replies. An
//! acceptor that fails either test does not vote until a later epoch readmits it.

use std::collections::BTreeSet;

use super::{Acceptor, Reply};
use crate::paxos::codec::record::Record;
use crate::paxos::journal::Pending;
use crate::paxos::message::Identity;
use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, Epoch, EpochId, FormatVersion, Membership, NodeId, Relation, Slot};

/// Whether an acceptor is a voting member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Standing {
    /// The cluster is not formed yet.
    Unformed,
    /// The acceptor votes in this epoch.
    Member(EpochId),
    /// The acceptor does not vote, because this epoch lists it with another data directory, or does
    /// not list it at all.
    Stranger(EpochId),
    /// The acceptor does not vote in this epoch, because it has forgotten votes or promises: its
    /// directory is an old copy.
    Outdated(EpochId),
}

impl Acceptor {
    /// Whether the acceptor is a voting member.
    #[must_use]
    pub fn standing(&self) -> Standing {
        match (&self.membership, self.excluded_from_epoch) {
            (Some(membership), _) if self.nodes_told_of_old_copy.is_some() => {
                Standing::Outdated(membership.id())
            }
            (Some(membership), _) if self.is_listed_with_own_storage_in(membership.epoch()) => {
                Standing::Member(membership.id())
            }
            (Some(membership), _) => Standing::Stranger(membership.id()),
            (None, Some(epoch)) => Standing::Stranger(epoch),
            (None, None) => Standing::Unformed,
        }
    }

    /// Returns the reply to `Identify`. An acceptor that has lost its votes asks to be readmitted
    /// by setting `active` without an epoch. So does an acceptor whose directory was replaced.
    pub(super) fn identity(&self, nonce: u64) -> Identity {
        let acceptor = self.config.me;
        if let Some(storage) = self.storage_to_readmit() {
            return Identity { nonce, acceptor, storage, epoch: None, active: true };
        }
        Identity {
            nonce,
            acceptor,
            storage: self.config.storage,
            epoch: self.formed().filter(|_| self.nodes_told_of_old_copy.is_none()).cloned(),
            active: if self.nodes_told_of_old_copy.is_some() {
                self.config.asks_to_vote
            } else {
                self.is_epoch_in_force || self.asks_to_be_readmitted()
            },
        }
    }

    /// Returns whether the acceptor asks to become a voting member again, because it has lost its
    /// data while its cluster still exists.
    pub(super) fn asks_to_be_readmitted(&self) -> bool {
        self.config.asks_to_vote && self.membership.is_none() && self.excluded_from_epoch.is_some()
    }

    /// Returns whether `epoch` lists this acceptor with its current storage identity.
    pub(super) fn is_listed_with_own_storage_in(&self, epoch: &Epoch) -> bool {
        epoch.names(self.config.me, self.config.storage) || planted(Bug::WipedVotes)
    }

    /// Returns whether the acceptor is a voting member of `epoch`, and so handles its messages.
    pub(super) fn is_voter_in(&self, epoch: Option<EpochId>) -> bool {
        self.nodes_told_of_old_copy.is_none()
            && self.membership.as_ref().is_some_and(|membership| {
                membership.relation(epoch) == Relation::Same
                    && self.is_listed_with_own_storage_in(membership.epoch())
            })
    }

    /// Returns the reply to a message that the acceptor ignores, because the message is from
    /// another epoch or the acceptor does not vote.
    pub(super) fn reply_to_ignored_request(
        &mut self,
        from: NodeId,
        epoch: Option<EpochId>,
    ) -> Reply {
        let Some(membership) = &self.membership else {
            // This acceptor has joined no epoch yet. If the sender is in the second or a later
            // epoch, a membership change may have added this acceptor. So ask the sender for that
            // epoch.
            let is_later = epoch.is_some_and(|epoch| epoch.number > 1);
            return if is_later { Reply::AskEpoch } else { Reply::OtherEpoch };
        };
        match membership.relation(epoch) {
            Relation::Older => Reply::Begun(membership.epoch().clone()),
            Relation::Newer => Reply::AskEpoch,
            // This acceptor's data directory is an outdated copy, so it does not vote. Reply with
            // its identity, from which the leader learns whether to readmit it. Each node needs
            // that only once.
            Relation::Same
                if self
                    .nodes_told_of_old_copy
                    .as_mut()
                    .is_some_and(|informed| informed.insert(from)) =>
            {
                Reply::Identity(self.identity(0))
            }
            Relation::Same | Relation::Foreign => Reply::OtherEpoch,
        }
    }

    /// Handles a reminder: the highest ballot and slot that the node `from` has seen in this
    /// acceptor's replies.
    ///
    /// Those replies were on disk before they were sent. If they are missing now, the directory is
    /// an old copy. The acceptor may have forgotten a promise, so it stops voting in this epoch. It
    /// can vote again in the next epoch, in which all earlier votes are void. This state is not
    /// stored, so the other nodes must remind the acceptor again after a restart.
    pub(super) fn on_reminder_of_replies(
        &mut self,
        from: NodeId,
        ballot: Ballot,
        slot: Slot,
    ) -> Reply {
        let is_known =
            Some(ballot) <= self.promised && slot <= self.highest_voted.max(self.trimmed_through);
        if is_known || planted(Bug::VoteOnOldCopy) {
            return Reply::Noted { trimmed: None };
        }
        self.nodes_told_of_old_copy = Some(BTreeSet::from([from]));
        Reply::Identity(self.identity(0))
    }

    /// Joins `epoch` as the first epoch of a new cluster, unless the acceptor has already joined
    /// one.
    pub(super) fn on_form(&mut self, epoch: &Epoch) -> Pending<Reply> {
        // An acceptor with a damaged, quarantined journal has belonged to a cluster before. So it
        // must not help to form a new cluster.
        if epoch.cluster != self.config.cluster
            || !self.is_listed_with_own_storage_in(epoch)
            || self.has_lost_votes
        {
            self.excluded_from_epoch = Some(epoch.id());
            return Pending::in_order(Reply::Identity(self.identity(0)));
        }
        // A first epoch begins only when all its acceptors have joined it. Each acceptor joins only
        // once, so two competing first epochs cannot both begin.
        if self.membership.is_none()
            && epoch.number() == 1
            && let Ok(membership) = Membership::new(epoch.clone())
        {
            self.join_epoch(membership, false);
        }
        self.persist_epoch_and_identify(epoch)
    }

    /// Replies with the acceptor's identity. If the acceptor has joined `epoch`, the epoch is
    /// written to the journal before the reply is sent.
    pub(super) fn persist_epoch_and_identify(&self, epoch: &Epoch) -> Pending<Reply> {
        let identity = Reply::Identity(self.identity(0));
        if self.formed() == Some(epoch) {
            let record = Record::Epoch { epoch: epoch.clone(), active: self.is_epoch_in_force };
            return Pending::after(record, identity);
        }
        Pending::in_order(identity)
    }

    /// Switches to `epoch`, if that is a later epoch of this cluster. Earlier votes are void there.
    pub(super) fn on_epoch_begun(&mut self, epoch: &Epoch) -> Pending<Reply> {
        let is_next = match &self.membership {
            Some(membership) => {
                membership.precedes(epoch)
                    || planted(Bug::ForgetWhenToldAgain) && membership.epoch() == epoch
            }
            // Without an epoch, the acceptor cannot distinguish its cluster from another of the
            // same name. So it joins only an epoch that names its storage identity.
            None => {
                epoch.cluster == self.config.cluster && self.is_listed_with_own_storage_in(epoch)
            }
        };
        if is_next && let Ok(membership) = Membership::new(epoch.clone()) {
            self.join_epoch(membership, true);
        } else if self.membership.is_none() {
            self.excluded_from_epoch = Some(epoch.id());
        }
        self.persist_epoch_and_identify(epoch)
    }

    /// Enters an epoch, and keeps the promise. If the epoch follows another epoch or a restored
    /// backup, all earlier slots are chosen and the learners have them, so they are treated as
    /// trimmed.
    pub(super) fn join_epoch(&mut self, membership: Membership, active: bool) {
        let is_first_epoch = membership.epoch().number() == 1;
        let seal = if is_first_epoch && planted(Bug::ForgetBackup) {
            Slot::ZERO
        } else {
            membership.epoch().seal()
        };
        self.membership = Some(membership);
        self.is_epoch_in_force = active;
        self.excluded_from_epoch = None;
        self.has_lost_votes = false;
        self.nodes_told_of_old_copy = None;
        if seal > Slot::ZERO {
            self.format = self.format.max(FormatVersion::MEMBERS);
            self.trimmed_through = self.trimmed_through.max(seal);
            if !planted(Bug::KeepVoidVotes) {
                self.votes.clear();
                self.highest_voted = seal;
            }
            self.replaced_leader_ballots.clear();
            self.learner_reports.clear();
        }
    }
}
