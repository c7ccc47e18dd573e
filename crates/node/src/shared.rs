//! What all parts of a node share: settings, clock, metrics, peers and the current leader.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use paxosd_config::{Config, NodeConfig};
use paxosd_core::paxos::message::{Outbound, ToGateway, ToProposer};
use paxosd_core::paxos::terms::KnownTerms;
use paxosd_core::types::{Ballot, Epoch, EpochId, Instant, NodeId};
use paxosd_http::link::Links;
use paxosd_http::{Address, ClusterId, HttpClient};
use rand_chacha::ChaCha20Rng;
use rand_chacha::rand_core::Rng as _;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::access::Access;
use super::activity::Activity;
use super::breaks::Break;
use super::clock::Clock;
use super::disk::Disk;
use super::inbox::{Input, Received};
use super::life::SharedLife;
use super::limits::Ports;
use super::member_table::SharedMemberTable;
use super::metrics::Metrics;
use super::names::KnownNames;
use super::neighbours::Neighbours;
use super::peers::Peers;
use super::peers::learners::ReadTimes;
use super::ring::Ring;
use super::tasks::Tasks;
use super::{Failure, gateway, proposer};

/// A leader is no longer reported after this many election timeouts without a message from it.
const ELECTION_TIMEOUTS_BEFORE_LEADER_EXPIRES: u32 = 4;

/// How long a read may still take on a node that cannot reach a leader, in hedge delays. Such a
/// read is not refused at once, because reads need no leader: they still work if only the proposers
/// are down.
const CUT_OFF_READ_HEDGE_DELAYS: u32 = 2;

/// The state that all tasks of one node share.
///
/// The node creates it once at its start, and each task holds it in an `Arc`. It contains handles,
/// settings and hints, but not the protocol state of any role, which belongs to that role's task.
#[derive(Debug)]
pub struct Shared {
    /// The current configuration. When the configuration file changes, this is replaced as a whole.
    pub(super) current_config: watch::Sender<Arc<Config>>,
    /// The configuration of this node.
    pub me: NodeConfig,
    /// The nodes that run in this process, and the resources that they share.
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
    /// What this node's callers do, for `paxosd top`.
    pub activity: Activity,
    /// The other nodes.
    pub peers: Peers,
    /// The links to the other nodes.
    pub links: Arc<Links>,
    /// The HTTP client for calls to other nodes of this cluster: gossip, and queries to learners.
    pub http: HttpClient,
    /// Cancelled when the node stops accepting requests. Streams to callers are closed then.
    pub closing: CancellationToken,
    /// Cancelled when the node stops.
    pub stop: CancellationToken,
    /// The tasks that the node waits for when it stops.
    pub tracker: Tasks,
    /// Reports a failure that makes the process exit.
    pub failed: Failure,
    /// The health of an acceptor's or learner's files.
    pub disk: Disk,
    /// The node's ports, with their connection usage.
    pub ports: Ports,
    /// The path of the marker file that makes a learner wait to join an existing cluster. Without
    /// that file, the learner could help to form a new, empty cluster.
    pub join_marker: OnceLock<PathBuf>,
    /// The newest values that were written through this node's gateway, for `/get-responses`.
    pub(crate) responses: Mutex<gateway::Responses>,
    /// What a learner knows about earlier restores on its machine.
    pub restore_notes: OnceLock<crate::restore_notes::RestoreNotes>,
    /// The members that the configuration file lists. Only set if this node has rejected that file
    /// because the file no longer lists this node.
    pub(super) rejected_listing_without_me: watch::Sender<Option<paxosd_core::types::Listing>>,
    /// Why this node has rejected the configuration file, or `None` if it has accepted the file.
    pub config_refusal: watch::Sender<Option<String>>,
    /// The digest of the last configuration file that this node has accepted. That differs from the
    /// running configuration while all changes of the file wait for a restart.
    pub accepted_file: AtomicU64,
    /// The report of the Kubernetes controller, if this node has one.
    pub controller_report: watch::Sender<Option<paxosd_survey::ControllerReport>>,
    /// The name of another cluster, if most acceptors of the configuration respond with that name.
    /// Only kept up to date until this node has joined.
    pub(super) other_cluster_name: Mutex<Option<String>>,
    /// How long this node's reads take, and which learner serves them fastest.
    pub(super) read_times: ReadTimes,
    /// The local member table: this machine's copy of the cluster's table of machines.
    pub(super) member_table: SharedMemberTable,
    /// Whether this node's machine is still a member, and so serves callers.
    pub life: SharedLife,
    /// The last known names of nodes, including nodes that the configuration does not list.
    pub(super) names: KnownNames,
    /// Delivers messages from this node to itself.
    pub(super) own_inboxes: OnceLock<OwnInboxes>,
    /// The highest ballot that this node has seen leading.
    pub(super) leader: watch::Sender<Option<SeenLeader>>,
    /// Whether this node is unable to reach a leader to forward writes to, and for how long.
    pub(super) cut_off: watch::Sender<Break>,
    /// The newest terms that the learners have announced to this client node, each with its first
    /// revision. etcd's API reports them in place of Raft terms.
    pub terms: watch::Sender<KnownTerms>,
    /// The newest epoch that this node has been in. The node's status report lists its members.
    pub epoch: watch::Sender<Option<Epoch>>,
    /// A random generator with a seed from the operating system. Locked only to draw a number.
    pub(super) rng: Mutex<ChaCha20Rng>,
}

/// A leader's ballot, and when this node last heard from that leader.
#[derive(Debug, Clone, Copy)]
pub struct SeenLeader {
    pub(super) ballot: Ballot,
    last_heard_at: Instant,
    /// How many changes of leader this node has counted, up to and including this ballot.
    pub change_count: u64,
}

/// The inboxes of this node's proposer, and of its gateway, which forwards callers' requests to the
/// cluster.
#[derive(Debug)]
pub(super) struct OwnInboxes {
    /// The proposer's inbox, or `None` if this node has no proposer.
    pub(super) proposer: Option<mpsc::Sender<Input<ToProposer, proposer::Call>>>,
    /// The gateway's inbox, or `None` if this node has no gateway.
    pub(super) gateway: Option<mpsc::Sender<Input<ToGateway, gateway::Call>>>,
}

impl Shared {
    /// Returns the current configuration. It can change at any time, so do not keep the result.
    #[must_use]
    pub fn config(&self) -> Arc<Config> {
        self.current_config.borrow().clone()
    }

    /// Returns the default timeout of a caller's request: the setting `client.timeout_ms`.
    #[must_use]
    pub fn client_timeout(&self) -> Duration {
        Duration::from_millis(self.current_config.borrow().client.timeout_ms)
    }

    /// Returns the display name of `node`.
    #[must_use]
    pub fn name_of(&self, node: NodeId) -> String {
        self.names.display_name(&self.config(), &self.peers.known(), node)
    }

    /// Returns the member id, in etcd's API, of the machine that runs the client node `client`.
    #[must_use]
    pub fn member_id(&self, client: NodeId) -> u64 {
        let member_table = self.member_table.borrow();
        let listed = member_table.as_ref().and_then(|it| Some(it.table().of_node(client)?.id.0));
        listed.unwrap_or(client.get().into())
    }

    /// Returns the acceptors and learners of the epoch, or nothing before the cluster has formed.
    pub(crate) fn member_nodes(&self) -> Vec<NodeId> {
        self.epoch.borrow().as_ref().map_or_default(|epoch| {
            let acceptors = epoch.acceptors.keys().map(|it| it.node());
            acceptors.chain(epoch.learners.iter().map(|it| it.node())).collect()
        })
    }

    /// Returns the names and ids of those `nodes` that the configuration does not list. Other nodes
    /// may not know these names.
    pub fn unlisted(&self, nodes: impl Iterator<Item = NodeId>) -> BTreeMap<String, u8> {
        let config = self.config();
        let unlisted = nodes.filter(|node| config.node(*node).is_none());
        unlisted.map(|node| (self.name_of(node), node.get())).collect()
    }

    /// Returns the address to dial for the node that is known as `host` and `port`.
    ///
    /// That is normally the same address. But if the nodes of a machine share one peer port, `port`
    /// only identifies the node, and the shared port must be dialled.
    pub fn called_at(&self, host: &str, port: u16) -> Address {
        let shared = self.config().peer_entrance(&self.me.host, host, port);
        Address::new(host, shared.map_or(port, |endpoint| endpoint.port))
    }

    /// Returns a receiver for changes of the configuration. It reports a change at once, because
    /// the configuration may have changed since the caller read it.
    #[must_use]
    pub(super) fn config_changes(&self) -> watch::Receiver<Arc<Config>> {
        let mut changes = self.current_config.subscribe();
        changes.mark_changed();
        changes
    }

    /// Sends the messages that a role has produced from one batch of inputs. If possible, writes
    /// them to the sockets before returning, so that no other task has to wake up. Messages to the
    /// same node are sent together.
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

    /// Sends a message over a link. A message to this node itself, between its proposer and its
    /// gateway, goes directly into the inbox.
    pub fn send(&self, epoch: Option<EpochId>, outbound: Outbound) {
        let from = self.me.id;
        let is_dropped = match outbound {
            Outbound::Proposer(to, message) if to.node() == from => {
                let inbox = self.own_inboxes.get().and_then(|local| local.proposer.as_ref());
                let input = Input::Messages(Received { from, epoch, message }.into());
                inbox.is_none_or(|inbox| inbox.try_send(input).is_err())
            }
            Outbound::Gateway(to, message) if to == from => {
                let inbox = self.own_inboxes.get().and_then(|local| local.gateway.as_ref());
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

    /// Records `epoch` as the cluster's current epoch, and warns if this node's configuration file
    /// disagrees with it.
    pub(super) fn adopt_epoch(&self, epoch: &Epoch) {
        self.cluster.set_epoch(epoch.id().founded);
        self.epoch.send_replace(Some(epoch.clone()));
        self.neighbours.joining.set_joined();
        self.take_table(epoch);
        let Err(differences) = self.config().agrees_with(epoch) else { return };
        for difference in differences.iter() {
            warn!("{difference}");
            self.ring.note("config-ignored", None, difference.to_string());
        }
    }

    /// Records that the proposer with `ballot` is leading. This is only a hint, for gossip and for
    /// display.
    ///
    /// A higher ballot counts as a change of leader if it belongs to another proposer, if the
    /// proposer has restarted, or if this node has had no leader meanwhile. Otherwise the leader
    /// has taken a new ballot to help a learner that lags behind, or to change the members.
    pub fn see_leader(&self, ballot: Ballot) {
        let last_heard_at = self.clock.now();
        self.leader.send_if_modified(|leader| {
            let known = leader.map(|seen| seen.ballot);
            if Some(ballot) < known {
                return false;
            }
            let mut change_count = leader.map_or(0, |seen| seen.change_count);
            if leader.is_none_or(|seen| self.is_change_of_leader(seen, ballot, last_heard_at)) {
                self.metrics.leader_change();
                change_count += 1;
            }
            *leader = Some(SeenLeader { ballot, last_heard_at, change_count });
            Some(ballot) > known
        });
    }

    /// Returns whether `ballot` ends the leadership `seen`, rather than continuing it.
    fn is_change_of_leader(&self, seen: SeenLeader, ballot: Ballot, now: Instant) -> bool {
        if ballot == seen.ballot {
            return false;
        }
        // One election timeout of silence would not show an outage. A leader that takes a new
        // ballot is silent for two round trips and a sync, which can take longer on a slow link.
        ballot.proposer != seen.ballot.proposer
            || ballot.incarnation != seen.ballot.incarnation
            || now.since(seen.last_heard_at) >= self.leader_expiry()
    }

    /// Returns the silence after which a leader is no longer reported.
    fn leader_expiry(&self) -> Duration {
        Duration::from_millis(self.config().election.timeout_ms)
            * ELECTION_TIMEOUTS_BEFORE_LEADER_EXPIRES
    }

    /// The highest ballot that was seen leading, even if that was long ago.
    #[must_use]
    pub fn leader_seen(&self) -> Option<Ballot> {
        self.leader.borrow().map(|seen| seen.ballot)
    }

    /// Returns the current leader's ballot, or `None` unless that leader was active recently and
    /// can be reached.
    #[must_use]
    pub fn leader(&self) -> Option<Ballot> {
        let SeenLeader { ballot, last_heard_at: at, .. } = (*self.leader.borrow())?;
        let timeout = self.leader_expiry();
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

    /// Returns a receiver that is notified when a leader with a higher ballot is seen.
    #[must_use]
    pub fn leader_changes(&self) -> watch::Receiver<Option<SeenLeader>> {
        self.leader.subscribe()
    }

    /// Returns whether this node cannot reach a working leader, either directly or through another
    /// node. The node then refuses new writes. Always `false` for acceptors and learners, which do
    /// not forward writes.
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.is_in_break(Break::Short)
    }

    /// Waits until this node is cut off from the leader. Returns at once if it already is.
    /// Cancel-safe.
    pub async fn until_cut_off(&self) {
        self.until_break(Break::Short).await;
    }

    /// Awaits the linearizable `read`. Returns `None` if this node is cut off from the leader and
    /// the read does not finish within another half second.
    pub async fn unless_cut_off<T>(&self, read: impl Future<Output = T>) -> Option<T> {
        let too_long = async {
            loop {
                self.until_cut_off().await;
                let grace = self.read_times.hedge_delay(true) * CUT_OFF_READ_HEDGE_DELAYS;
                tokio::time::sleep(grace).await;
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

    /// Publishes for how long this node has been cut off from the leader, and logs when it loses or
    /// regains contact. Call this only when `length` has changed.
    pub(super) fn set_cut_off(&self, length: Break) {
        if self.cut_off.send_replace(length) == Break::None {
            let text = "this node reaches no leader, and refuses writes until it does";
            // Do not warn if no leader was ever seen, because the cluster is probably still
            // starting.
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
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use paxosd_config::Env;
    use paxosd_core::types::{Incarnation, ProposerId};

    use super::*;
    use crate::start::PreparedNode;

    /// An election timeout with which no leader expires during a test.
    const LONG_TIMEOUT_MS: u64 = 60_000;

    #[tokio::test]
    async fn a_new_ballot_of_the_same_leader_is_not_a_change_of_leader() {
        let shared = prepared_node(LONG_TIMEOUT_MS).shared;
        let changes_after = |round, proposer| see_and_count(&shared, ballot(round, proposer));
        assert_eq!(changes_after(1, 1), Some(1));
        assert_eq!(changes_after(2, 1), Some(1), "the leader repeats phase 1 for a learner");
        assert_eq!(shared.leader_seen().unwrap().round, 2);
        assert_eq!(changes_after(3, 2), Some(2));
        assert_eq!(changes_after(2, 1), Some(2), "a late heartbeat of the former leader");
        assert_eq!(changes_after(4, 1), Some(3));
    }

    #[tokio::test]
    async fn the_election_of_a_restarted_leader_is_a_change_of_leader() {
        let shared = prepared_node(LONG_TIMEOUT_MS).shared;
        assert_eq!(see_and_count(&shared, ballot(1, 1)), Some(1));
        let restarted = Ballot { incarnation: Incarnation(2), ..ballot(2, 1) };
        assert_eq!(see_and_count(&shared, restarted), Some(2));
    }

    #[tokio::test]
    async fn the_election_of_an_expired_leader_is_a_change_of_leader() {
        let shared = prepared_node(10).shared;
        assert_eq!(see_and_count(&shared, ballot(1, 1)), Some(1));
        tokio::time::sleep(shared.leader_expiry()).await;
        assert_eq!(see_and_count(&shared, ballot(1, 1)), Some(1), "there was no election");
        tokio::time::sleep(shared.leader_expiry()).await;
        assert_eq!(see_and_count(&shared, ballot(2, 1)), Some(2));
        assert_eq!(shared.leader_changes().borrow().unwrap().change_count, 2);
    }

    fn ballot(round: u64, proposer: u64) -> Ballot {
        let proposer = ProposerId(NodeId::new(proposer).unwrap());
        Ballot { round, proposer, incarnation: Incarnation(1) }
    }

    /// Reports that `ballot` is leading, and returns the metric of the leader changes.
    fn see_and_count(shared: &Shared, ballot: Ballot) -> Option<u64> {
        shared.see_leader(ballot);
        let value = |line: &str| line.strip_prefix("paxosd_leader_changes_total ")?.parse().ok();
        let text = shared.metrics.text(crate::metrics::TextFormat::OpenMetrics, None);
        text.lines().find_map(value)
    }

    fn prepared_node(election_timeout_ms: u64) -> PreparedNode {
        let path = testkit::documents::path("config/cluster.yaml");
        let mut config = Config::load(&path, &Env::new()).unwrap();
        config.election.timeout_ms = election_timeout_ms;
        let me = config.named("client1").unwrap().clone();
        let neighbours = Arc::new(Neighbours::new(BTreeSet::from([me.id])));
        let failed = Failure { to: mpsc::channel(1).0, node: None };
        PreparedNode::new(&config, me, Incarnation(1), neighbours, failed).unwrap()
    }
}
