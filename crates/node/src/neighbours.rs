//! Passes messages in memory between *neighbours*, the nodes that run in the same process. Messages
//! are not encoded, and values are not copied.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::{Mutex, RwLock};
use paxosd_config::{Config, NodeConfig};
use paxosd_core::paxos::message::{
    Accepted, Envelope, Message, ToAcceptor, ToGateway, ToLearner, ToProposer, ToRelay,
};
use paxosd_core::types::{LearnerId, NodeId};
use paxosd_http::ClusterId;
use paxosd_http::link::{LinkEvent, Trunks};
use tokio::sync::mpsc;
use tracing::debug;

use super::acceptor::AcceptorHandle;
use super::gossip::GossipHandle;
use super::gossip_http::GossipHttp;
use super::inbox::Inboxes;
use super::joining::Joining;
use super::learner::LearnerHandle;
use super::life::SharedLife;
use super::lone_machine;
use super::member_table::{self, SharedMemberTable};
use super::metrics::{Metrics, Traffic};
use super::polled::Polled;
use super::proofs::Verifier;
use super::proposer::ProposerHandle;
use super::reload::FileText;
use super::slowness::Slowness;

/// A node that takes longer to start may be stuck, for example on a full disk.
const START_WAIT_MAX: Duration = Duration::from_secs(20);

/// The nodes of this process, the handles of those that have started, and the resources that they
/// share.
#[derive(Debug)]
pub struct Neighbours {
    /// The ids of all nodes that this process runs, whether or not they have started.
    nodes: BTreeSet<NodeId>,
    /// The nodes that can receive messages. The lock is never held while waiting.
    started_nodes: RwLock<BTreeMap<NodeId, Neighbour>>,
    /// The learner of this process that started first.
    learner: OnceLock<(LearnerId, LearnerHandle)>,
    /// The acceptor that started first, with its metrics.
    pub(super) acceptor: OnceLock<(AcceptorHandle, Metrics)>,
    /// The metrics of the learner that started first.
    pub(super) learner_metrics: OnceLock<Metrics>,
    /// The traffic counters. They are created by the first scrape of the metrics, so a cluster that
    /// is never scraped does not pay for counting.
    pub(super) traffic: OnceLock<Traffic>,
    /// For each node, its gossip handle and the identity of its cluster. Set when the node's gossip
    /// task has started.
    gossip_handles: BTreeMap<NodeId, OnceLock<(GossipHandle, ClusterId)>>,
    /// The local member table and the membership state of each machine, by machine number.
    machine_states: Mutex<BTreeMap<u64, (SharedMemberTable, SharedLife)>>,
    /// Whether this process has joined its cluster.
    pub(super) joining: Joining,
    /// The connections to other processes. The links of all nodes of this process share them.
    pub(super) trunks: Arc<Trunks>,
    /// The gossip connections, which all nodes of this process share.
    pub gossip_http: GossipHttp,
    /// The address proofs of this process and of its callers.
    pub verifier: Verifier,
    /// The configuration file's text, read once for all nodes of the process.
    pub(super) config_file_text: Polled<FileText>,
    /// The process's memory limit, read once for all nodes of the process.
    pub(super) memory_limit_bytes: Polled<u64>,
    /// The recent stalls and packet loss of this process.
    pub slowness: Slowness,
    created_at: Instant,
}

/// The channels of a started node of this process.
#[derive(Debug, Clone)]
struct Neighbour {
    /// The inboxes of the node's roles.
    inboxes: Arc<Inboxes>,
    /// Notifies the node that another node has become reachable.
    link_events: mpsc::Sender<LinkEvent>,
}

impl Neighbours {
    /// Creates the registry for a process that runs `nodes`. None of them has started yet.
    #[must_use]
    pub fn new(nodes: BTreeSet<NodeId>) -> Self {
        let gossips = nodes.iter().map(|node| (*node, OnceLock::new())).collect();
        Self {
            trunks: Arc::new(Trunks::of(&nodes)),
            gossip_http: GossipHttp::new(),
            verifier: Verifier::new(),
            config_file_text: Polled::new(),
            memory_limit_bytes: Polled::new(),
            slowness: Slowness::default(),
            created_at: Instant::now(),
            nodes,
            started_nodes: RwLock::default(),
            machine_states: Mutex::default(),
            joining: Joining::default(),
            learner: OnceLock::new(),
            acceptor: OnceLock::new(),
            learner_metrics: OnceLock::new(),
            traffic: OnceLock::new(),
            gossip_handles: gossips,
        }
    }

    /// Returns whether, within the last `time`, another cluster with the same name has treated a
    /// node of this process as one of its members. See
    /// [`ClusterId::was_called_by_same_name_cluster`].
    pub(super) fn was_called_by_same_name_cluster(&self, time: Duration) -> bool {
        let mut started = self.gossip_handles.values().filter_map(OnceLock::get);
        started.any(|(_, cluster)| cluster.was_called_by_same_name_cluster(time))
    }

    /// Returns the state that the nodes on the machine of `node` share: their copy of the table of
    /// machines, and whether the machine is still a member. The first call for a machine reads the
    /// table from disk.
    pub(super) fn shared_machine_state(
        &self,
        config: &Config,
        node: &NodeConfig,
    ) -> (SharedMemberTable, SharedLife) {
        let Some(machine) = config.sharing_machine(&node.name) else { return Default::default() };
        let load = || {
            let member_table = member_table::load(config, machine);
            let life = lone_machine::life_at_start(config, machine);
            let life = SharedLife::of(life, member_table.borrow().as_ref());
            (member_table, life)
        };
        let mut machines = self.machine_states.lock();
        machines.entry(machine.number()).or_insert_with(load).clone()
    }

    /// Returns whether every node of this process has loaded its data, or has had time to.
    pub(super) fn is_start_over(&self) -> bool {
        self.started_nodes.read().len() == self.nodes.len()
            || self.created_at.elapsed() >= START_WAIT_MAX
    }

    /// How many nodes this process runs.
    #[must_use]
    pub fn count(&self) -> usize {
        self.nodes.len()
    }

    /// All nodes of this process except `node`.
    #[must_use]
    pub fn others(&self, node: NodeId) -> BTreeSet<NodeId> {
        self.nodes.iter().copied().filter(|other| *other != node).collect()
    }

    /// Whether this process runs `node`, so that no link is needed.
    #[must_use]
    pub fn has(&self, node: NodeId) -> bool {
        self.nodes.contains(&node)
    }

    /// Whether `node` runs in this process and has started, so that it can receive messages.
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        self.started_nodes.read().contains_key(&node)
    }

    /// Returns the proposer `node`, if it runs in this process and has started.
    pub(super) fn proposer(&self, node: NodeId) -> Option<ProposerHandle> {
        self.started_nodes.read().get(&node)?.inboxes.proposer.clone().map(ProposerHandle)
    }

    /// Returns the learner of this process that started first. Gateways in this process read long
    /// responses directly from it.
    pub(super) fn learner(&self) -> Option<&(LearnerId, LearnerHandle)> {
        self.learner.get()
    }

    /// Registers a learner that has started. Only the first one is kept.
    pub(super) fn add_learner(&self, id: LearnerId, handle: &LearnerHandle) {
        self.learner.get_or_init(|| (id, handle.clone()));
    }

    /// Returns the gossip handle of `node`, if it runs in this process and belongs to `cluster`.
    pub(super) fn gossip(&self, node: NodeId, cluster: &ClusterId) -> Option<&GossipHandle> {
        let (gossip, its_cluster) = self.gossip_handles.get(&node)?.get()?;
        (its_cluster == cluster).then_some(gossip)
    }

    /// Registers the gossip handle of `node`, whose gossip task has started.
    pub(super) fn add_gossip(&self, node: NodeId, gossip: GossipHandle, cluster: ClusterId) {
        if let Some(cell) = self.gossip_handles.get(&node) {
            cell.get_or_init(|| (gossip, cluster));
        }
    }

    /// Lets `node` receive messages from now on. Sends a link-up event in both directions between
    /// `node` and each node of this process that started earlier.
    pub async fn start(
        &self,
        node: NodeId,
        inboxes: Arc<Inboxes>,
        events: mpsc::Sender<LinkEvent>,
    ) {
        let me = Neighbour { inboxes, link_events: events };
        let others = {
            let mut started = self.started_nodes.write();
            let others = started.clone();
            started.insert(node, me.clone());
            others
        };
        for (other, neighbour) in others {
            for (to, up) in [(&neighbour, node), (&me, other)] {
                if to.link_events.send(LinkEvent::OutboundUp(up)).await.is_err() {
                    debug!(node = %up, "another node of this process is already stopping");
                }
            }
        }
    }

    /// Passes messages to `node`, in their order. Never waits: messages that do not fit are
    /// dropped, as on a link whose queue is full. Returns how many messages were dropped.
    #[must_use]
    pub fn send(&self, node: NodeId, messages: Vec<Envelope>) -> usize {
        let started = self.started_nodes.read();
        let Some(neighbour) = started.get(&node) else { return messages.len() };
        let inboxes = neighbour.inboxes.clone();
        // Release the lock first: an idle acceptor may reply at once, which calls `send` again.
        drop(started);
        inboxes.take(messages)
    }
}

/// Returns the total size, in bytes, of the values in `message`.
pub(super) fn value_bytes(message: &Message) -> usize {
    let batch_bytes = |accepted: &[Accepted]| accepted.iter().map(|vote| vote.batch.len()).sum();
    match message {
        Message::Acceptor(ToAcceptor::Accept { batch, .. })
        | Message::Learner(
            ToLearner::Proposed(Accepted { batch, .. }) | ToLearner::Chosen(Accepted { batch, .. }),
        ) => batch.len(),
        Message::Proposer(ToProposer::Promise { accepted, .. }) => batch_bytes(accepted),
        Message::Proposer(ToProposer::Submit { commands, .. }) => {
            commands.iter().map(|it| it.command.len()).sum()
        }
        Message::Learner(ToLearner::Votes { votes, .. }) => batch_bytes(votes),
        Message::Learner(ToLearner::Entries { entries, .. }) => batch_bytes(entries),
        Message::Learner(ToLearner::Snapshot { bytes, .. }) => bytes.len(),
        Message::Gateway(ToGateway::Notices { notices, .. }) => {
            notices.iter().map(|it| it.keys.len()).sum()
        }
        Message::Gateway(ToGateway::Pages { pages, .. }) => {
            pages.iter().filter_map(|page| page.body.as_ref()).map(bytes::Bytes::len).sum()
        }
        Message::Relay(ToRelay::Carry { envelope, .. }) => value_bytes(&envelope.message),
        Message::Relay(_)
        | Message::Acceptor(_)
        | Message::Witness(_)
        | Message::Proposer(_)
        | Message::Learner(_)
        | Message::Gateway(_) => 0,
    }
}

#[cfg(test)]
mod tests {
    use paxosd_core::paxos::message::ToPreVoteResponder;
    use paxosd_core::types::Role;

    use super::*;
    use crate::inbox::Input;

    type Inbox = mpsc::Receiver<Input<ToPreVoteResponder, ()>>;

    fn node(id: u64) -> NodeId {
        NodeId::new(id).unwrap()
    }

    /// Creates the inboxes of an acceptor whose pre-vote responder can queue `inputs_max` inputs.
    fn acceptor(inputs_max: usize) -> (Arc<Inboxes>, Inbox) {
        let (responder, inbox) = mpsc::channel(inputs_max);
        let mut inboxes = Inboxes::of(Role::Acceptor);
        inboxes.witness = Some(responder);
        (Arc::new(inboxes), inbox)
    }

    fn pre_vote_request(nonce: u64) -> Envelope {
        let message = Message::Witness(ToPreVoteResponder::IsLeaderAlive { nonce });
        Envelope { from: node(1), epoch: None, message }
    }

    fn nonces(inbox: &mut Inbox) -> Vec<u64> {
        let mut nonces = Vec::new();
        while let Ok(Input::Messages(messages)) = inbox.try_recv() {
            nonces.extend(messages.map(|received| match received.message {
                ToPreVoteResponder::IsLeaderAlive { nonce } => nonce,
                ToPreVoteResponder::Heartbeat { .. } | ToPreVoteResponder::Resign { .. } => {
                    panic!("not sent")
                }
            }));
        }
        nonces
    }

    #[tokio::test]
    async fn neighbours_get_link_events_once_both_have_started() {
        let neighbours = Neighbours::new(BTreeSet::from([node(1), node(2)]));
        let (first, mut first_hears) = mpsc::channel(4);
        let (second, mut second_hears) = mpsc::channel(4);
        neighbours.start(node(1), acceptor(1).0, first).await;
        assert!(neighbours.has(node(2)) && !neighbours.is_up(node(2)));
        assert_eq!(neighbours.send(node(2), vec![pre_vote_request(1)]), 1, "it has not started");
        assert!(first_hears.try_recv().is_err());
        neighbours.start(node(2), acceptor(1).0, second).await;
        assert_eq!(first_hears.try_recv(), Ok(LinkEvent::OutboundUp(node(2))));
        assert_eq!(second_hears.try_recv(), Ok(LinkEvent::OutboundUp(node(1))));
        assert!(neighbours.is_up(node(2)) && !neighbours.has(node(3)));
    }

    #[tokio::test]
    async fn messages_arrive_in_order_and_those_that_do_not_fit_are_dropped() {
        let neighbours = Neighbours::new(BTreeSet::from([node(1), node(2)]));
        let (inboxes, mut inbox) = acceptor(2);
        neighbours.start(node(2), inboxes, mpsc::channel(1).0).await;
        assert_eq!(neighbours.send(node(2), vec![pre_vote_request(1), pre_vote_request(2)]), 0);
        assert_eq!(neighbours.send(node(2), vec![pre_vote_request(3)]), 0);
        assert_eq!(neighbours.send(node(2), vec![pre_vote_request(4), pre_vote_request(5)]), 2);
        assert_eq!(nonces(&mut inbox), [1, 2, 3]);
        let other = Message::Learner(ToLearner::AskEpoch);
        let other = Envelope { message: other, ..pre_vote_request(0) };
        assert_eq!(
            neighbours.send(node(2), vec![other, pre_vote_request(6)]),
            1,
            "it is no learner"
        );
        assert_eq!(nonces(&mut inbox), [6]);
    }
}
