//! How proposers and learners find out which acceptors vote now: the current *epoch*.
//!
//! Quorums are defined by the epoch and not by the configuration file, which may be out of date. So
//! a node that has no epoch yet must ask the acceptors ([`EpochDiscovery`]). A node can also miss a
//! change of the members. The first message that it exchanges with a node in another epoch reveals
//! that, and the node that is behind gets the later epoch ([`EpochAnnouncer`]).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::message::{Identity, Outbound, ToAcceptor, ToLearner, ToProposer};
use crate::types::{
    AcceptorId, Epoch, Instant, LearnerId, Membership, NodeId, ProposerId, Relation, Role,
    StorageId,
};

/// The replies collected by a node that knows no epoch yet.
///
/// The node adopts an epoch only when a phase-1 quorum of that epoch's acceptors reports being in
/// it. One acceptor is not enough: it may belong to another cluster of the same name, or may have
/// been replaced long ago.
#[derive(Debug, Default)]
pub(super) struct EpochDiscovery {
    /// The latest reply of each acceptor to `Identify`.
    identities: BTreeMap<AcceptorId, Identity>,
    /// The acceptors of all epochs that other nodes have mentioned.
    hinted_acceptors: BTreeSet<AcceptorId>,
}

impl EpochDiscovery {
    /// Records an acceptor's reply to `Identify`.
    pub(super) fn record_identity(&mut self, identity: Identity) {
        if let Some(epoch) = identity.epoch.as_ref().filter(|_| identity.active) {
            self.add_hinted_epoch(epoch);
        }
        self.identities.insert(identity.acceptor, identity);
    }

    /// Records that another node has mentioned `epoch`, so that its acceptors are asked too.
    pub(super) fn add_hinted_epoch(&mut self, epoch: &Epoch) {
        self.hinted_acceptors.extend(epoch.acceptors.keys());
    }

    /// Returns the latest identity of each acceptor that has replied.
    pub(super) fn identities(&self) -> &BTreeMap<AcceptorId, Identity> {
        &self.identities
    }

    /// Returns the acceptors to ask in addition to those in the node's configuration.
    pub(super) fn hinted_acceptors(&self) -> &BTreeSet<AcceptorId> {
        &self.hinted_acceptors
    }

    /// Returns the newest epoch of `cluster` that any acceptor reports as having begun. It may not
    /// be confirmed by a quorum yet.
    pub(super) fn newest_reported_epoch(&self, cluster: &str) -> Option<&Epoch> {
        self.epochs_in_force(cluster).max_by_key(|epoch| epoch.number())
    }

    /// Returns the newest epoch of `cluster` that the node may adopt. Such an epoch has begun, and
    /// a phase-1 quorum of its own acceptors reports being in it.
    pub(super) fn confirmed_membership(&self, cluster: &str) -> Option<Membership> {
        let confirmed = |epoch: &&Epoch| {
            let has_joined = |(id, storage): (&AcceptorId, &StorageId)| {
                self.identities.get(id).is_some_and(|identity| {
                    identity.storage == *storage && identity.epoch.as_ref() == Some(*epoch)
                })
            };
            let answered = epoch.acceptors.iter().filter(|&member| has_joined(member));
            let answered = answered.map(|(&id, _)| id).collect();
            epoch.quorum().is_ok_and(|quorum| quorum.is_phase1(&answered))
        };
        let found =
            self.epochs_in_force(cluster).filter(confirmed).max_by_key(|epoch| epoch.number())?;
        Membership::new(found.clone()).ok()
    }

    /// Returns a `Begun` message for each acceptor of the newest epoch that has missed its start.
    /// The epoch may have no quorum without these acceptors, and there may be no proposer or
    /// learner left that could inform them.
    pub(super) fn announcements_for_late_acceptors(&self, cluster: &str) -> Vec<Outbound> {
        // Only epochs after the first are announced. Acceptors join the first epoch when the
        // cluster is formed, through the message `Form`.
        let Some(epoch) = self.newest_reported_epoch(cluster).filter(|epoch| epoch.number() > 1)
        else {
            return Vec::new();
        };
        let is_late = |identity: &&Identity| match &identity.epoch {
            Some(joined) => joined.number() < epoch.number(),
            None => epoch.names(identity.acceptor, identity.storage),
        };
        let members = epoch.acceptors.keys().filter_map(|id| self.identities.get(id));
        members
            .filter(is_late)
            .filter_map(|identity| {
                epoch_announcement(Role::Acceptor, identity.acceptor.node(), epoch)
            })
            .collect()
    }

    /// Returns the epochs of `cluster` that acceptors report as having begun, with duplicates.
    fn epochs_in_force(&self, cluster: &str) -> impl Iterator<Item = &Epoch> {
        let active = self.identities.values().filter(|identity| identity.active);
        active
            .filter_map(|identity| identity.epoch.as_ref())
            .filter(move |epoch| epoch.cluster == cluster)
    }
}

/// Reacts to messages from another epoch: sends the current epoch to nodes that are behind, and
/// requests it from nodes that are ahead.
///
/// Many messages of one node may arrive at once, so the reactions are rate-limited. The map holds
/// the time of the last reaction for each node.
#[derive(Debug, Default)]
pub(super) struct EpochAnnouncer(BTreeMap<NodeId, Instant>);

impl EpochAnnouncer {
    /// Handles a message from a `node` whose epoch has this `relation` to ours. Returns a message
    /// that sends our epoch if the node is behind, or requests its epoch if it is ahead. Returns
    /// `None` if the node needs neither, or got such a message less than `pause` ago.
    pub(super) fn react_to_other_epoch(
        &mut self,
        now: Instant,
        pause: Duration,
        membership: &Membership,
        relation: Relation,
        (role, node): (Role, NodeId),
    ) -> Option<Outbound> {
        let reaction = match relation {
            Relation::Older => epoch_announcement(role, node, membership.epoch()),
            Relation::Newer => epoch_request(role, node),
            Relation::Same | Relation::Foreign => None,
        }?;
        let is_due = self.0.get(&node).is_none_or(|&at| now.since(at) >= pause);
        if is_due {
            self.0.insert(node, now);
        }
        is_due.then_some(reaction)
    }
}

/// Returns the message that informs `node` that `epoch` has begun. Client nodes get none.
pub(super) fn epoch_announcement(role: Role, node: NodeId, epoch: &Epoch) -> Option<Outbound> {
    let epoch = epoch.clone();
    Some(match role {
        Role::Acceptor => Outbound::Acceptor(AcceptorId(node), ToAcceptor::Begun { epoch }),
        Role::Proposer => Outbound::Proposer(ProposerId(node), ToProposer::Epoch(Some(epoch))),
        Role::Learner => Outbound::Learner(LearnerId(node), ToLearner::Epoch(Some(epoch))),
        Role::Client => return None,
    })
}

/// Returns the message that asks `node` for its epoch. Client nodes are not asked.
pub(super) fn epoch_request(role: Role, node: NodeId) -> Option<Outbound> {
    Some(match role {
        Role::Acceptor => Outbound::Acceptor(AcceptorId(node), ToAcceptor::Identify { nonce: 0 }),
        Role::Proposer => Outbound::Proposer(ProposerId(node), ToProposer::AskEpoch),
        Role::Learner => Outbound::Learner(LearnerId(node), ToLearner::AskEpoch),
        Role::Client => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paxos::fixture::{
        CLUSTER, acceptor, at, directory, empty_directory, epoch, node, successor,
    };

    fn identity(id: u64, epoch: Option<Epoch>) -> Identity {
        let storage = directory(id);
        Identity { nonce: 0, acceptor: acceptor(id), storage, epoch, active: true }
    }

    #[test]
    fn an_epoch_is_found_when_a_quorum_of_its_own_acceptors_is_in_it() {
        let second = successor(&epoch(), &[5, 6, 10], 9);
        let mut discovery = EpochDiscovery::default();
        // Acceptor 4 was replaced, and has not heard of the second epoch.
        discovery.record_identity(identity(4, Some(epoch())));
        discovery.record_identity(identity(5, Some(second.clone())));
        assert!(discovery.confirmed_membership(CLUSTER).is_none());
        assert_eq!(discovery.newest_reported_epoch(CLUSTER), Some(&second));
        assert!(discovery.hinted_acceptors().contains(&acceptor(10)), "the file does not list it");
        let lost = Identity { storage: empty_directory(10), ..identity(10, Some(second.clone())) };
        discovery.record_identity(lost);
        assert!(
            discovery.confirmed_membership(CLUSTER).is_none(),
            "the epoch names another directory"
        );
        discovery.record_identity(identity(6, Some(second.clone())));
        assert_eq!(discovery.confirmed_membership(CLUSTER).unwrap().epoch(), &second);
        assert!(discovery.confirmed_membership("eleven").is_none());
    }

    #[test]
    fn one_promise_shows_that_an_epoch_is_in_force() {
        let mut discovery = EpochDiscovery::default();
        for id in [4, 5] {
            let joined = Identity { active: false, ..identity(id, Some(epoch())) };
            discovery.record_identity(joined);
            assert!(
                discovery.confirmed_membership(CLUSTER).is_none(),
                "the cluster may not be formed yet"
            );
        }
        discovery.record_identity(identity(5, Some(epoch())));
        assert_eq!(discovery.confirmed_membership(CLUSTER).unwrap().epoch(), &epoch());
    }

    #[test]
    fn a_node_that_is_behind_is_told_once_in_a_while() {
        let pause = Duration::from_millis(100);
        let membership = Membership::new(successor(&epoch(), &[4, 5, 6], 9)).unwrap();
        let mut announcer = EpochAnnouncer::default();
        let mut epoch_announcement = |ms, relation| {
            announcer.react_to_other_epoch(
                at(ms),
                pause,
                &membership,
                relation,
                (Role::Acceptor, node(4)),
            )
        };
        let begun = ToAcceptor::Begun { epoch: membership.epoch().clone() };
        let begun = Some(Outbound::Acceptor(acceptor(4), begun));
        assert_eq!(epoch_announcement(0, Relation::Older), begun);
        assert_eq!(epoch_announcement(99, Relation::Older), None);
        assert_eq!(epoch_announcement(100, Relation::Older), begun);
        assert_eq!(epoch_announcement(300, Relation::Foreign), None);
        let epoch_request = ToAcceptor::Identify { nonce: 0 };
        assert_eq!(
            epoch_announcement(300, Relation::Newer),
            Some(Outbound::Acceptor(acceptor(4), epoch_request))
        );
    }
}
