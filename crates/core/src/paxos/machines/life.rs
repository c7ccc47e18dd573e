//! Decides whether a running machine serves its callers.
//!
//! A machine must turn callers away in two cases. If it was removed, it would keep callers that it
//! can no longer serve. If it has formed a second, empty cluster by accident, it would serve the
//! wrong data. Only epochs decide this, never a configuration file.

use crate::types::machines::Machine;
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, EpochId};

/// What a process has learned about its machine's membership in the cluster.
///
/// The process reports every epoch that it sees through the `on_` methods, and consults
/// [`Life::refusal`] before it serves a caller.
#[derive(Debug, Clone, Default)]
pub struct Life {
    /// The newest known epoch of the machine's own cluster.
    epoch: Option<Epoch>,
    /// Whether the machine was a member of some epoch of this cluster. If the epoch has no table of
    /// machines, only this flag distinguishes a removed machine from one that is still joining.
    was_member: bool,
    /// Set when an authenticated peer lists this machine's address among its cluster's machines:
    /// the id of that peer's epoch. If the epoch belongs to another cluster, this machine may have
    /// formed a second cluster by accident.
    peer_epoch_listing_this_machine: Option<EpochId>,
    /// Why the machine currently refuses callers, or `None` if it serves them.
    refusal: Option<ServiceRefusal>,
}

/// Why a machine refuses to serve callers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.reason())]
pub enum ServiceRefusal {
    /// The machine was removed. This lasts until a later epoch includes the machine again.
    Removed,
    /// The machine has formed a new cluster, although it is still a member of an older cluster.
    /// This lasts until the process exits.
    SecondCluster,
}

impl ServiceRefusal {
    /// Returns the explanation for error messages.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Removed => "this machine was removed from its cluster",
            Self::SecondCluster => {
                "this machine has formed a new, empty cluster, but the members of an older one \
                 still call it"
            }
        }
    }
}

impl Life {
    /// Returns why the machine must refuse callers, or `None` while it may serve them.
    #[must_use]
    pub const fn refusal(&self) -> Option<ServiceRefusal> {
        self.refusal
    }

    /// Returns whether `epoch` belongs to this machine's cluster, and is later than the known
    /// epoch.
    #[must_use]
    pub fn is_news(&self, epoch: &Epoch) -> bool {
        self.known_epoch_if_same_cluster(epoch).is_some_and(|known| known.number() < epoch.number())
    }

    /// Returns whether the machine has formed an empty cluster alone, and the members have not
    /// changed since. A restored cluster is excluded, because it is meant to differ from the old
    /// one.
    #[must_use]
    pub fn may_be_second_cluster(&self) -> bool {
        self.epoch
            .as_ref()
            .is_some_and(|epoch| epoch.succession.is_none() && epoch.acceptors.len() == 1)
    }

    /// Records an epoch that a node of the local machine `own` is in, or that a peer has reported.
    /// Pass a peer's epoch only if [`Life::is_news`] holds: an epoch of another cluster resets the
    /// state.
    pub fn on_epoch(&mut self, own: &Machine, epoch: &Epoch) {
        if self.known_epoch_if_same_cluster(epoch).is_none() {
            *self = Self {
                peer_epoch_listing_this_machine: self.peer_epoch_listing_this_machine,
                ..Self::default()
            };
        } else if !self.is_news(epoch) {
            return;
        }
        self.epoch = Some(epoch.clone());
        self.update_removal_refusal(own);
        self.refuse_if_second_cluster();
    }

    /// Records the epoch that the local acceptor has found on its disk. An acceptor has an epoch on
    /// disk only if it is or was a member. This lets the machine detect its removal after a
    /// restart, even if the epoch has no table of machines.
    pub fn on_stored_epoch(&mut self, own: &Machine, epoch: &Epoch) {
        self.on_epoch(own, epoch);
        self.was_member = true;
        self.update_removal_refusal(own);
    }

    /// Records that a peer, which has authenticated as a node, is in the epoch `theirs`.
    pub fn on_proven_peer(&mut self, own: &Machine, theirs: &Epoch) {
        let entry = theirs.machines.as_ref().and_then(|table| table.at(&own.address));
        if entry.is_some_and(|it| it.has_started) && !planted(Bug::ServeSecondCluster) {
            self.peer_epoch_listing_this_machine = Some(theirs.id());
            self.refuse_if_second_cluster();
        }
    }

    /// Makes the machine refuse callers if the known epoch has removed it, and otherwise lifts that
    /// refusal. A `SecondCluster` refusal is never changed.
    fn update_removal_refusal(&mut self, own: &Machine) {
        let Some(epoch) = &self.epoch else { return };
        let is_member = own.votes_in(epoch) || epoch.learners.contains(&own.learner());
        self.was_member |= is_member;
        let is_removed = match &epoch.machines {
            Some(table) => table.has_removed(own.number),
            None => self.was_member && !is_member,
        };
        if self.refusal != Some(ServiceRefusal::SecondCluster) {
            let refuses = is_removed && !planted(Bug::ServeWhenRemoved);
            self.refusal = refuses.then_some(ServiceRefusal::Removed);
        }
    }

    /// Refuses callers if the machine has formed a cluster alone, but another cluster lists it as a
    /// member. A peer of that cluster can connect before or after the formation, so both events run
    /// this check.
    fn refuse_if_second_cluster(&mut self) {
        let both = self.epoch.as_ref().zip(self.peer_epoch_listing_this_machine);
        if self.may_be_second_cluster()
            && both.is_some_and(|(own, theirs)| !own.id().shares_cluster(&theirs))
        {
            self.refusal = Some(ServiceRefusal::SecondCluster);
        }
    }

    /// Returns the known epoch, if it belongs to the same cluster as `other`.
    fn known_epoch_if_same_cluster(&self, other: &Epoch) -> Option<&Epoch> {
        self.epoch.as_ref().filter(|known| known.id().shares_cluster(&other.id()))
    }
}
