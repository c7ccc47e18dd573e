//! Decides whether a running machine serves its callers.
//!
//! If a machine was removed, it would keep callers that it can no longer serve. If it runs a
//! cluster of its own beside the cluster that it is meant to belong to, it would serve the wrong
//! data. Only epochs decide this, never a configuration file.
//!
//! A machine that is alone cannot tell from its own data whether there is such another cluster. So
//! it finds out before it serves:
//!
//! - A machine that begins empty knows no peers. It listens for them; see [`SecondClusterCheck`].
//! - A machine with data that is told to join others asks them; see [`Life::on_listed_peers`].

use std::time::Duration;

use crate::types::machines::{Machine, PeerAddress};
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, EpochDigest, EpochId};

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
    /// Whether the known epoch has removed the machine.
    is_removed: bool,
    /// Whether the machine has started without data, and with a configuration in which it is alone.
    began_alone: bool,
    second_cluster_check: SecondClusterCheck,
    listed_peers_check: ListedPeersCheck,
}

/// The check that a machine which forms a cluster alone is not a member of an older cluster.
///
/// The first member of a grown cluster may lose its disk, and start with its original
/// configuration. It then looks exactly like a new machine, until the other members call it. The
/// machine stores the state of this check, because a restart must neither skip nor undo it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SecondClusterCheck {
    /// The machine listens for the members of an older cluster, and does not serve callers yet.
    Listening,
    /// No such member has called so far, or the machine did not need the check.
    #[default]
    Passed,
    /// A member of an older cluster has proved that its cluster lists this machine.
    Failed,
}

/// The check that the peers which a lone member is told to join belong to no other cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
enum ListedPeersCheck {
    /// The machine was not told to join others, or its cluster has grown since.
    #[default]
    NotNeeded,
    /// The peers have not been asked yet, so the machine does not serve callers.
    NotAsked,
    /// No peer has named another cluster so far. The machine serves callers, and keeps asking.
    Asked,
    /// The peer at this address belongs to another cluster.
    Failed(PeerAddress),
}

/// The response of a listed peer that belongs to a formed cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerCluster {
    /// The address at which the peer has responded.
    pub address: PeerAddress,
    /// The digest of the first epoch of the peer's cluster.
    pub founded: EpochDigest,
}

/// A member with data does not start, because it is told to join another cluster than its own.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "this member has formed a cluster alone, so it cannot join the other cluster at {}, port {}",
    peer.host,
    peer.port
)]
pub struct FormedAlone {
    /// The listed peer that belongs to another cluster.
    pub peer: PeerAddress,
}

/// Why a machine refuses to serve callers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.reason())]
pub enum ServiceRefusal {
    /// The machine was removed. This lasts until a later epoch includes the machine again.
    Removed,
    /// The machine has formed a new cluster, although it is still a member of an older cluster.
    /// This lasts until the operator deletes the machine's data, or the stored refusal.
    SecondCluster,
    /// A peer that the machine is told to join belongs to another cluster. This lasts until the
    /// process exits, because the next start asks the peers again.
    PeerInOtherCluster,
    /// The machine is alone, and is finding out whether another cluster claims it. This lasts a few
    /// seconds at most.
    CheckingPeers,
}

impl ServiceRefusal {
    /// Returns the explanation for error messages.
    #[must_use]
    pub const fn reason(self) -> &'static str {
        match self {
            Self::Removed => "this machine was removed from its cluster",
            Self::SecondCluster => {
                "this machine has formed a new, empty cluster, but the members of an older one \
                 have called it"
            }
            Self::PeerInOtherCluster => {
                "this machine has a cluster of its own, but a listed member belongs to another one"
            }
            Self::CheckingPeers => {
                "this machine has just started alone, and checks that no other cluster claims it"
            }
        }
    }
}

impl SecondClusterCheck {
    /// How long a machine listens. Members call a machine without a link once a second.
    pub const LISTEN_TIME: Duration = Duration::from_secs(2);

    /// Returns the state of the check for a machine that starts without data. A stored state does
    /// not count then, because it was about the data that is gone.
    ///
    /// The machine listens only if it forms a cluster alone, and if it has a CA or a key with which
    /// old members could prove themselves.
    #[must_use]
    pub fn without_data(is_alone: bool, can_authenticate_peers: bool) -> Self {
        if is_alone && can_authenticate_peers && !planted(Bug::ServeBeforeListening) {
            Self::Listening
        } else {
            Self::Passed
        }
    }
}

impl Life {
    /// Creates the state of a starting machine. `check` is the stored state of the check, or else
    /// [`SecondClusterCheck::without_data`]. `asks_listed_peers` is true after
    /// [`Start::ResumeAndAsk`](super::Start::ResumeAndAsk).
    #[must_use]
    pub fn at_start(check: SecondClusterCheck, asks_listed_peers: bool) -> Self {
        let is_forgotten = check == SecondClusterCheck::Failed && planted(Bug::ForgetSecondCluster);
        Self {
            began_alone: check == SecondClusterCheck::Listening,
            second_cluster_check: if is_forgotten { SecondClusterCheck::Passed } else { check },
            listed_peers_check: if asks_listed_peers {
                ListedPeersCheck::NotAsked
            } else {
                ListedPeersCheck::NotNeeded
            },
            ..Self::default()
        }
    }

    /// Returns why the machine must refuse callers, or `None` while it may serve them.
    #[must_use]
    pub const fn refusal(&self) -> Option<ServiceRefusal> {
        match (self.second_cluster_check, &self.listed_peers_check) {
            (SecondClusterCheck::Failed, _) => Some(ServiceRefusal::SecondCluster),
            (_, ListedPeersCheck::Failed(_)) => Some(ServiceRefusal::PeerInOtherCluster),
            _ if self.is_removed => Some(ServiceRefusal::Removed),
            (SecondClusterCheck::Listening, _) | (_, ListedPeersCheck::NotAsked) => {
                Some(ServiceRefusal::CheckingPeers)
            }
            (SecondClusterCheck::Passed, _) => None,
        }
    }

    /// Returns the state that the machine must store for its next start.
    #[must_use]
    pub const fn second_cluster_check(&self) -> SecondClusterCheck {
        self.second_cluster_check
    }

    /// Returns whether the machine must ask the listed peers for their cluster, and pass the result
    /// to [`Life::on_listed_peers`].
    #[must_use]
    pub const fn asks_listed_peers(&self) -> bool {
        matches!(self.listed_peers_check, ListedPeersCheck::NotAsked | ListedPeersCheck::Asked)
    }

    /// Returns the address of the listed peer that belongs to another cluster, if there is one.
    #[must_use]
    pub const fn peer_in_other_cluster(&self) -> Option<&PeerAddress> {
        if let ListedPeersCheck::Failed(peer) = &self.listed_peers_check {
            Some(peer)
        } else {
            None
        }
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
        let is_first = self.known_epoch_if_same_cluster(epoch).is_none();
        if !is_first && !self.is_news(epoch) {
            return;
        }
        self.epoch = Some(epoch.clone());
        if is_first {
            self.was_member = false;
            // The stored state may be left over from data that a restore has replaced.
            if !self.may_be_second_cluster() {
                self.second_cluster_check = SecondClusterCheck::Passed;
            }
        }
        // Once the cluster has grown, the member list of a start no longer says anything about it.
        if self.asks_listed_peers() && (epoch.machines.is_some() || epoch.acceptors.len() > 1) {
            self.listed_peers_check = ListedPeersCheck::NotNeeded;
        }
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

    /// Records a call from an authenticated peer that has restored data, or is taking over from
    /// etcd, and that lists this machine as a member. Such a peer has no table of machines to show.
    /// A call before the formation is ignored; the peer keeps calling.
    pub fn on_takeover_peer(&mut self) {
        if self.may_be_second_cluster() && !planted(Bug::ServeSecondCluster) {
            self.second_cluster_check = SecondClusterCheck::Failed;
        }
    }

    /// Records that the machine has been reachable for [`SecondClusterCheck::LISTEN_TIME`]. A
    /// member that calls later still makes the check fail.
    pub fn on_listened(&mut self) {
        if self.second_cluster_check == SecondClusterCheck::Listening {
            self.second_cluster_check = SecondClusterCheck::Passed;
        }
    }

    /// Records one round of requests to the listed peers. `responses` omits the peers that are
    /// silent, or that belong to no formed cluster, because those serve no other data.
    ///
    /// If a peer belongs to another cluster, callers with the addresses of all listed members would
    /// see two different stores. So this machine refuses callers.
    ///
    /// # Errors
    /// When the first round shows another cluster. The machine has served nobody yet, and exits.
    /// After a later round it stays up, so that the operator can save what callers have written.
    pub fn on_listed_peers(&mut self, responses: &[PeerCluster]) -> Result<(), FormedAlone> {
        let is_first = self.listed_peers_check == ListedPeersCheck::NotAsked;
        if !self.asks_listed_peers() || !is_first && planted(Bug::AskListedPeersOnce) {
            return Ok(());
        }
        let own = self.epoch.as_ref().map(|epoch| epoch.id().founded);
        let other = responses.iter().find(|peer| Some(peer.founded) != own);
        let Some(other) = other.filter(|_| !planted(Bug::ServeBesideListedCluster)) else {
            self.listed_peers_check = ListedPeersCheck::Asked;
            return Ok(());
        };
        self.listed_peers_check = ListedPeersCheck::Failed(other.address.clone());
        if is_first { Err(FormedAlone { peer: other.address.clone() }) } else { Ok(()) }
    }

    /// Makes the machine refuse callers if the known epoch has removed it, and otherwise lifts that
    /// refusal.
    fn update_removal_refusal(&mut self, own: &Machine) {
        let Some(epoch) = &self.epoch else { return };
        let is_member = own.votes_in(epoch) || epoch.learners.contains(&own.learner());
        self.was_member |= is_member;
        let is_removed = match &epoch.machines {
            Some(table) => table.has_removed(own.number),
            None => self.was_member && !is_member,
        };
        self.is_removed = is_removed && !planted(Bug::ServeWhenRemoved);
    }

    /// Refuses callers if the machine has formed a cluster alone, but another cluster lists it as a
    /// member. A peer of that cluster can connect before or after the formation, so both events run
    /// this check.
    ///
    /// A machine that began alone does not wait for the formation. If the gossip of the old members
    /// arrives first, it never forms, and its callers would only get timeouts.
    fn refuse_if_second_cluster(&mut self) {
        let Some(theirs) = self.peer_epoch_listing_this_machine else { return };
        let is_second = self.epoch.as_ref().map_or(self.began_alone, |own| {
            self.may_be_second_cluster() && !own.id().shares_cluster(&theirs)
        });
        if is_second {
            self.second_cluster_check = SecondClusterCheck::Failed;
        }
    }

    /// Returns the known epoch, if it belongs to the same cluster as `other`.
    fn known_epoch_if_same_cluster(&self, other: &Epoch) -> Option<&Epoch> {
        self.epoch.as_ref().filter(|known| known.id().shares_cluster(&other.id()))
    }
}
