//! What all parts of a node share: settings, clock, metrics, peers and the current leader.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use paxosd_config::{Config, NodeConfig};
use paxosd_core::paxos::message::{Outbound, ToGateway, ToProposer};
use paxosd_core::paxos::terms::KnownTerms;
use paxosd_core::types::locks::Mutex;
use paxosd_core::types::{Ballot, Epoch, EpochId, Instant, LearnerId, NodeId};
use paxosd_http::link::Links;
use paxosd_http::{Address, ClusterId, HttpClient};
use rand_chacha::ChaCha20Rng;
use rand_chacha::rand_core::Rng as _;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::access::Access;
use super::breaks::Break;
use super::clock::Clock;
use super::disk::Disk;
use super::inbox::{Input, Received};
use super::life::SharedLife;
use super::limits::Ports;
use super::metrics::Metrics;
use super::names::KnownNames;
use super::neighbours::Neighbours;
use super::peers::Peers;
use super::ring::Ring;
use super::roster::SharedRoster;
use super::tasks::Tasks;
use super::{Failure, gateway, proposer};

/// A leader is no longer shown after this many election timeouts without a sign of it.
const LEADER_TIMEOUTS: u32 = 4;

/// How long a read may still take on a node that is cut off. Reads need no leader, so they work if
/// only the proposers are gone.
const CUT_OFF_READ_TIMEOUT: Duration = Duration::from_millis(500);

/// What all parts of a node share.
#[derive(Debug)]
pub struct Shared {
    /// The current configuration. The watcher of the file replaces it as a whole.
    pub(super) settings: watch::Sender<Arc<Config>>,
    /// The configuration of this node.
    pub me: NodeConfig,
    /// The nodes of this process.
    pub neighbours: Arc<Neighbours>,
    /// The name and epoch of the cluster, which calls between nodes carry.
    pub cluster: ClusterId,
    /// Who may call this node.
    pub access: Access,
    /// The clock.
    pub clock: Clock,
    /// The newest protocol events.
    pub ring: Ring,
    /// The metrics.
    pub metrics: Metrics,
    /// The other nodes.
    pub peers: Peers,
    /// The links to them.
    pub links: Arc<Links>,
    /// For calls to other nodes of this cluster: gossip, and questions to learners.
    pub http: HttpClient,
    /// Cancelled when the node takes no more requests. Streams to callers end then.
    pub closing: CancellationToken,
    /// Cancelled when the node stops.
    pub stop: CancellationToken,
    /// The tasks that the node waits for when it stops.
    pub tracker: Tasks,
    /// Reports a failure that ends the process.
    pub failed: Failure,
    /// What is known about the files of an acceptor or a learner.
    #[doc(hidden)]
    pub disk: Disk,
    /// The connections of its callers.
    #[doc(hidden)]
    pub ports: Ports,
    /// The file that has told a learner to join a cluster, and to form no empty one.
    #[doc(hidden)]
    pub join_marker: OnceLock<PathBuf>,
    /// What the file on disk lists, if this node has refused it because it removes the node.
    pub(super) removing_file: watch::Sender<Option<paxosd_core::types::Listing>>,
    /// Its machine's copy of the table of machines.
    pub(super) roster: SharedRoster,
    /// Whether its machine serves callers.
    #[doc(hidden)]
    pub life: SharedLife,
    /// The names of nodes that the configuration may not list.
    pub(super) names: KnownNames,
    /// Delivers messages from this node to itself.
    pub(super) local: OnceLock<Local>,
    pub(super) leader: watch::Sender<Option<SeenLeader>>,
    /// Whether the gateway is cut off.
    pub(super) cut_off: watch::Sender<Break>,
    /// The terms that learners have announced to this client node.
    #[doc(hidden)]
    pub terms: watch::Sender<KnownTerms>,
    /// The newest epoch that this node has been in. Surveys read its members.
    #[doc(hidden)]
    pub epoch: watch::Sender<Option<Epoch>>,
    /// A random generator with a seed from the operating system. Locked only to draw a number.
    pub(super) rng: Mutex<ChaCha20Rng>,
}

/// A ballot that was seen leading, and when.
#[derive(Debug, Clone, Copy)]
#[doc(hidden)]
pub struct SeenLeader {
    pub(super) ballot: Ballot,
    at: Instant,
    /// Whether the leader has only gone on after its own change of the table of machines.
    pub is_continued: bool,
}

/// The inboxes of the proposer and the gateway of this node.
#[derive(Debug)]
pub(super) struct Local {
    pub(super) proposer: Option<mpsc::Sender<Input<ToProposer, proposer::Call>>>,
    pub(super) gateway: Option<mpsc::Sender<Input<ToGateway, gateway::Call>>>,
}

impl Shared {
    /// The current configuration. It can change, so ask again instead of keeping it.
    #[must_use]
    pub fn config(&self) -> Arc<Config> {
        self.settings.borrow().clone()
    }

    /// How long a call may take, unless its caller says otherwise: `client.timeout_ms`.
    #[must_use]
    pub fn client_timeout(&self) -> Duration {
        Duration::from_millis(self.settings.borrow().client.timeout_ms)
    }

    /// The name of a node, for people.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.names.of(&self.config(), &self.peers.known(), node)
    }

    /// The id in etcd's API of the member with the client node `client`.
    #[doc(hidden)]
    #[must_use]
    pub fn member_id(&self, client: NodeId) -> u64 {
        let listed = self.roster().and_then(|it| Some(it.table().of_node(client)?.id.0));
        listed.unwrap_or(client.get().into())
    }

    /// The ids of those `nodes` that the configuration does not list, by their names. Other nodes
    /// may not know these names.
    #[doc(hidden)]
    pub fn unlisted(&self, nodes: impl Iterator<Item = NodeId>) -> BTreeMap<String, u8> {
        let config = self.config();
        let unlisted = nodes.filter(|node| config.node(*node).is_none());
        unlisted.map(|node| (self.name_of(node), node.get())).collect()
    }

    /// Where this node calls the node that gossip and links know at `host` and `port`. Nothing
    /// listens at that port if its machine shares one.
    #[doc(hidden)]
    pub fn called_at(&self, host: &str, port: u16) -> Address {
        let shared = self.config().peer_entrance(&self.me.host, host, port);
        Address::new(host, shared.map_or(port, |entrance| entrance.port))
    }

    /// Signals changes of the configuration. The first signal comes at once, because the
    /// configuration may have changed since the caller read it.
    #[must_use]
    pub(super) fn config_changes(&self) -> watch::Receiver<Arc<Config>> {
        let mut changes = self.settings.subscribe();
        changes.mark_changed();
        changes
    }

    /// Sends the messages of a turn. If possible, it writes them before it returns, so that no
    /// other task has to wake up. Messages to the same node are sent together.
    pub fn send_now(&self, epoch: Option<EpochId>, mut outbounds: Vec<Outbound>) {
        if outbounds.is_empty() {
            return;
        }
        for outbound in outbounds.extract_if(.., |outbound| outbound.to() == self.me.id) {
            self.send(epoch, outbound);
        }
        for _ in 0..self.peers.send_now(epoch, outbounds) {
            self.metrics.dropped();
        }
    }

    /// Sends a message over a link, or directly to the other role if this node is the receiver.
    pub fn send(&self, epoch: Option<EpochId>, outbound: Outbound) {
        let from = self.me.id;
        let is_dropped = match outbound {
            Outbound::Proposer(to, message) if to.node() == from => {
                let inbox = self.local.get().and_then(|local| local.proposer.as_ref());
                let input = Input::Messages(Received { from, epoch, message }.into());
                inbox.is_none_or(|inbox| inbox.try_send(input).is_err())
            }
            Outbound::Gateway(to, message) if to == from => {
                let inbox = self.local.get().and_then(|local| local.gateway.as_ref());
                let input = Input::Messages(Received { from, epoch, message }.into());
                inbox.is_none_or(|inbox| inbox.try_send(input).is_err())
            }
            Outbound::Acceptor(..)
            | Outbound::Witness(..)
            | Outbound::Proposer(..)
            | Outbound::Learner(..)
            | Outbound::Gateway(..) => !self.peers.send(epoch, outbound),
        };
        if is_dropped {
            self.metrics.dropped();
        }
    }

    /// Keeps the epoch of the cluster, and warns if this node's configuration file disagrees with
    /// it.
    pub(super) fn compare_with_file(&self, epoch: &Epoch) {
        self.cluster.set_epoch(epoch.id().founded);
        self.epoch.send_replace(Some(epoch.clone()));
        self.take_table(epoch);
        let Err(unlike) = self.config().agrees_with(epoch) else { return };
        for difference in unlike.iter() {
            warn!("{difference}");
            self.ring.note("config-ignored", None, difference.to_string());
        }
    }

    /// Notes that a ballot leads. This is only a hint, for gossip and for people.
    pub fn see_leader(&self, ballot: Ballot) {
        let at = self.clock.now();
        let mut is_continued = false;
        let is_news = self.leader.send_if_modified(|leader| {
            let known = leader.map(|seen| seen.ballot);
            if Some(ballot) >= known {
                is_continued = leader.is_some_and(|seen| {
                    if seen.ballot == ballot {
                        seen.is_continued
                    } else {
                        seen.ballot.proposer == ballot.proposer && self.has_sealed(seen.ballot)
                    }
                });
                *leader = Some(SeenLeader { ballot, at, is_continued });
            }
            Some(ballot) > known
        });
        if is_news && !is_continued {
            self.metrics.leader_change();
        }
    }

    /// The highest ballot that was seen leading, even if that was long ago.
    #[must_use]
    pub fn leader_seen(&self) -> Option<Ballot> {
        self.leader.borrow().map(|seen| seen.ballot)
    }

    /// The ballot that leads, as far as this node can tell: its leader was active recently and can
    /// be reached.
    #[must_use]
    pub fn leader(&self) -> Option<Ballot> {
        let SeenLeader { ballot, at, .. } = (*self.leader.borrow())?;
        let timeout = Duration::from_millis(self.config().election.timeout_ms) * LEADER_TIMEOUTS;
        let leader = ballot.proposer.node();
        let can_be_reached = leader == self.me.id
            || self.peers.is_up(leader)
            || self.peers.leader_by_detour() == Some(leader);
        (can_be_reached && self.clock.now().since(at) < timeout).then_some(ballot)
    }

    /// The node of the [`leader`](Self::leader).
    #[must_use]
    pub fn leader_node(&self) -> Option<NodeId> {
        self.leader().map(|ballot| ballot.proposer.node())
    }

    /// Signals when a higher ballot than the last one is seen leading.
    #[must_use]
    #[doc(hidden)]
    pub fn leader_changes(&self) -> watch::Receiver<Option<SeenLeader>> {
        self.leader.subscribe()
    }

    /// Whether this node reaches no leader that works, neither directly nor through another node.
    /// It then refuses new writes. Never true for acceptors and learners, which have no gateway.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.is_in_break(Break::Short)
    }

    /// Returns as soon as this node is cut off, and at once if it is already. Cancel-safe.
    pub async fn until_cut_off(&self) {
        self.until_break(Break::Short).await;
    }

    /// The result of a linearizable read, or `None` if this node is cut off and the read does not
    /// end soon.
    pub async fn unless_cut_off<T>(&self, read: impl Future<Output = T>) -> Option<T> {
        let too_long = async {
            loop {
                self.until_cut_off().await;
                tokio::time::sleep(CUT_OFF_READ_TIMEOUT).await;
                if self.is_cut_off() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            result = read => Some(result),
            () = too_long => None,
        }
    }

    /// Publishes a change of what the gateway has decided.
    pub(super) fn set_cut_off(&self, length: Break) {
        if self.cut_off.send_replace(length) == Break::None {
            let text = "this node reaches no leader, and refuses writes until it does";
            // Before the first leader, the cluster is probably starting.
            if self.leader_seen().is_some() {
                warn!("{text}");
            } else {
                info!("{text}");
            }
            self.ring.note("cut-off", None, text.to_owned());
        } else if length == Break::None {
            let text = "this node reaches a leader";
            info!("{text}");
            self.ring.note("cut-off-ended", None, text.to_owned());
        }
    }

    /// The learners that this node has a link to. They are asked first.
    #[must_use]
    pub fn reachable_learners(&self) -> BTreeSet<LearnerId> {
        let learners = self.peers.known().learners();
        learners.into_iter().filter(|learner| self.peers.is_up(learner.node())).collect()
    }

    /// 64 random bits.
    #[must_use]
    pub fn random_u64(&self) -> u64 {
        self.rng.lock().next_u64()
    }

    /// A seed for another generator.
    #[must_use]
    pub fn random_seed(&self) -> [u8; 32] {
        let mut seed = [0; 32];
        self.rng.lock().fill_bytes(&mut seed);
        seed
    }

    /// The former name of [`random_u64`](Self::random_u64).
    #[deprecated = "use `random_u64`"]
    #[must_use]
    pub fn chance_u64(&self) -> u64 {
        self.random_u64()
    }

    /// The former name of [`random_seed`](Self::random_seed).
    #[deprecated = "use `random_seed`"]
    #[must_use]
    pub fn chance_seed(&self) -> [u8; 32] {
        self.random_seed()
    }
}
