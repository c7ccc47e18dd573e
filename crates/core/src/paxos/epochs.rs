//! How proposers and learners find out which acceptors vote now: the current *epoch*.
//! They ask when they start, and when another node is in an earlier or later epoch.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::message::{Identity, Outbound, ToAcceptor, ToLearner, ToProposer};
use crate::types::{
    AcceptorId, Epoch, Instant, LearnerId, Membership, NodeId, ProposerId, Relation, Role,
    StorageId,
};

/// What a node that knows no epoch yet has heard.
///
/// It adopts an epoch only when a phase-1 quorum of that epoch's acceptors is in it. A single node
/// may belong to another cluster of the same name, or may have been replaced long ago.
#[derive(Debug, Default)]
pub(super) struct Discovery {
    identities: BTreeMap<AcceptorId, Identity>,
    /// The acceptors of epochs that others have named.
    hinted: BTreeSet<AcceptorId>,
}

impl Discovery {
    /// An acceptor has said who it is.
    pub(super) fn hear(&mut self, identity: Identity) {
        if let Some(epoch) = identity.epoch.as_ref().filter(|_| identity.active) {
            self.hint(epoch);
        }
        self.identities.insert(identity.acceptor, identity);
    }

    /// Another node has named an epoch: its acceptors are worth asking.
    pub(super) fn hint(&mut self, epoch: &Epoch) {
        self.hinted.extend(epoch.acceptors.keys());
    }

    /// The acceptors that answered.
    pub(super) fn identities(&self) -> &BTreeMap<AcceptorId, Identity> {
        &self.identities
    }

    /// Whom to ask besides the acceptors that the node knows anyway.
    pub(super) fn hinted(&self) -> &BTreeSet<AcceptorId> {
        &self.hinted
    }

    /// The newest epoch of `cluster` that has begun, as far as a single acceptor says.
    pub(super) fn heard(&self, cluster: &str) -> Option<&Epoch> {
        self.begun(cluster).max_by_key(|epoch| epoch.number())
    }

    /// The newest epoch of `cluster` of which a phase-1 quorum has answered.
    pub(super) fn found(&self, cluster: &str) -> Option<Membership> {
        let confirmed = |epoch: &&Epoch| {
            let is_in = |(id, storage): (&AcceptorId, &StorageId)| {
                self.identities
                    .get(id)
                    .is_some_and(|it| it.storage == *storage && it.epoch.as_ref() == Some(*epoch))
            };
            let answered = epoch.acceptors.iter().filter(|&member| is_in(member));
            let answered = answered.map(|(&id, _)| id).collect();
            epoch.quorum().is_ok_and(|quorum| quorum.is_phase1(&answered))
        };
        let found = self.begun(cluster).filter(confirmed).max_by_key(|epoch| epoch.number())?;
        Membership::new(found.clone()).ok()
    }

    /// Tells the newest epoch to those of its acceptors that have missed it. It may have no quorum
    /// without them, and no proposer or learner that knows it may be left.
    pub(super) fn tell_late_members(&self, cluster: &str) -> Vec<Outbound> {
        let Some(epoch) = self.heard(cluster).filter(|it| it.number() > 1) else {
            return Vec::new();
        };
        let is_late = |it: &&Identity| match &it.epoch {
            Some(its) => its.number() < epoch.number(),
            None => epoch.names(it.acceptor, it.storage),
        };
        let members = epoch.acceptors.keys().filter_map(|id| self.identities.get(id));
        members
            .filter(is_late)
            .filter_map(|it| tell(Role::Acceptor, it.acceptor.node(), epoch))
            .collect()
    }

    fn begun(&self, cluster: &str) -> impl Iterator<Item = &Epoch> {
        let active = self.identities.values().filter(|identity| identity.active);
        active
            .filter_map(|identity| identity.epoch.as_ref())
            .filter(move |it| it.cluster == cluster)
    }
}

/// Tells nodes that are behind which epoch has begun, and asks those that are ahead. Each node
/// hears it only once in a while, because many of its messages may arrive at once.
#[derive(Debug, Default)]
pub(super) struct EpochAnnouncer(BTreeMap<NodeId, Instant>);

impl EpochAnnouncer {
    /// The answer to a message of another epoch, from a node of this role.
    pub(super) fn answer(
        &mut self,
        now: Instant,
        pause: Duration,
        membership: &Membership,
        relation: Relation,
        (role, node): (Role, NodeId),
    ) -> Option<Outbound> {
        let answer = match relation {
            Relation::Older => tell(role, node, membership.epoch()),
            Relation::Newer => ask(role, node),
            Relation::Same | Relation::Foreign => None,
        }?;
        let is_due = self.0.get(&node).is_none_or(|&at| now.since(at) >= pause);
        if is_due {
            self.0.insert(node, now);
        }
        is_due.then_some(answer)
    }
}

/// Tells a node that `epoch` has begun.
pub(super) fn tell(role: Role, node: NodeId, epoch: &Epoch) -> Option<Outbound> {
    let epoch = epoch.clone();
    Some(match role {
        Role::Acceptor => Outbound::Acceptor(AcceptorId(node), ToAcceptor::Begun { epoch }),
        Role::Proposer => Outbound::Proposer(ProposerId(node), ToProposer::Epoch(Some(epoch))),
        Role::Learner => Outbound::Learner(LearnerId(node), ToLearner::Epoch(Some(epoch))),
        Role::Client => return None,
    })
}

/// Asks a node for its epoch.
pub(super) fn ask(role: Role, node: NodeId) -> Option<Outbound> {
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
        let mut discovery = Discovery::default();
        // This one was replaced, and has not heard of it.
        discovery.hear(identity(4, Some(epoch())));
        discovery.hear(identity(5, Some(second.clone())));
        assert!(discovery.found(CLUSTER).is_none());
        assert_eq!(discovery.heard(CLUSTER), Some(&second));
        assert!(discovery.hinted().contains(&acceptor(10)), "the file does not list it");
        let lost = Identity { storage: empty_directory(10), ..identity(10, Some(second.clone())) };
        discovery.hear(lost);
        assert!(discovery.found(CLUSTER).is_none(), "the epoch names another directory");
        discovery.hear(identity(6, Some(second.clone())));
        assert_eq!(discovery.found(CLUSTER).unwrap().epoch(), &second);
        assert!(discovery.found("eleven").is_none());
    }

    #[test]
    fn one_promise_shows_that_an_epoch_is_in_force() {
        let mut discovery = Discovery::default();
        for id in [4, 5] {
            let joined = Identity { active: false, ..identity(id, Some(epoch())) };
            discovery.hear(joined);
            assert!(discovery.found(CLUSTER).is_none(), "the cluster may not be formed yet");
        }
        discovery.hear(identity(5, Some(epoch())));
        assert_eq!(discovery.found(CLUSTER).unwrap().epoch(), &epoch());
    }

    #[test]
    fn a_node_that_is_behind_is_told_once_in_a_while() {
        let pause = Duration::from_millis(100);
        let membership = Membership::new(successor(&epoch(), &[4, 5, 6], 9)).unwrap();
        let mut announcer = EpochAnnouncer::default();
        let mut tell = |ms, relation| {
            announcer.answer(at(ms), pause, &membership, relation, (Role::Acceptor, node(4)))
        };
        let begun = ToAcceptor::Begun { epoch: membership.epoch().clone() };
        let begun = Some(Outbound::Acceptor(acceptor(4), begun));
        assert_eq!(tell(0, Relation::Older), begun);
        assert_eq!(tell(99, Relation::Older), None);
        assert_eq!(tell(100, Relation::Older), begun);
        assert_eq!(tell(300, Relation::Foreign), None);
        let ask = ToAcceptor::Identify { nonce: 0 };
        assert_eq!(tell(300, Relation::Newer), Some(Outbound::Acceptor(acceptor(4), ask)));
    }
}
