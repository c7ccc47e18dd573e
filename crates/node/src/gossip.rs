//! The task that runs gossip. From what gossip learns, the task updates the directory of peers and
//! the addresses that the links dial.

use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use paxosd_config::{Config, NodeConfig};
use paxosd_core::gossip::{
    Address, Admitted, Effect, Event, Fault, Gossip, GossipConfig, GossipMessage, GossipReply,
    Host, Input, LeaderHint, Member, Refusal, Seed, State, Ticket, View, incarnation_at,
};
use paxosd_core::types::{Ballot, EpochDigest, Instant, NodeId, Role};
use paxosd_http::{ClientError, OtherCluster};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{debug, info, warn};

use super::acceptor::AcceptorState;
use super::clock::sleep_until_next_second;
use super::duplicates::DuplicateGuard;
use super::gossip_http::EXCHANGE_TIMEOUT;
use super::peers::{Directory, Peer};
use super::{Roles, Shared, gateway, known, learner, names};

/// A request to the gossip task from the rest of the node.
#[derive(Debug)]
pub enum Call {
    /// A peer has sent `POST /gossip`, and waits for the reply.
    Asked(GossipMessage, oneshot::Sender<Result<GossipReply, Refusal>>),
    /// A gossip exchange that this node began has ended. The second field is the peer's reply, or
    /// `None` if the exchange failed.
    Ended(Address, Option<GossipReply>),
    /// An exchange has failed because the node at this address belongs to another cluster. The
    /// second field says how that cluster differs.
    Stranger(Address, OtherCluster),
    /// Requests the current view of all nodes.
    View(oneshot::Sender<View>),
    /// Publishes key-value pairs about this node, for display.
    Publish(Vec<(&'static str, String)>),
}

/// A handle for sending calls to the gossip task.
#[derive(Debug, Clone)]
pub struct GossipHandle(pub mpsc::Sender<Call>);

impl GossipHandle {
    /// Sends a call to the task and waits for the result. Returns `None` if the node is stopping.
    pub async fn ask<T>(&self, call: impl FnOnce(oneshot::Sender<T>) -> Call) -> Option<T> {
        let (reply, result) = oneshot::channel();
        self.0.send(call(reply)).await.ok()?;
        result.await.ok()
    }
}

/// The maximum number of addresses that are remembered as belonging to nodes of other clusters. It
/// equals the maximum number of nodes in a cluster.
const FOREIGN_NODES_MAX: usize = 99;

/// The maximum number of restarts of one node that are logged per [`RESTART_COUNTING_WINDOW`].
///
/// If a node with an older binary forwards the gossip of two processes that use the same id, that
/// id appears to restart in every round, which would flood the log.
const RESTARTS_LOGGED_MAX: u32 = 5;

/// The period over which a node's restarts are counted, to limit how many are logged.
const RESTART_COUNTING_WINDOW: Duration = Duration::from_secs(60);

/// The gossip state before its task starts. It is created first, so that the links have addresses
/// from the beginning.
pub struct Prepared {
    /// The state machine of the gossip protocol.
    gossip: Gossip,
    /// The requests to the gossip task from the rest of the node.
    inbox: mpsc::Receiver<Call>,
    /// A sender for `inbox`, through which finished gossip exchanges report their results.
    inbox_sender: mpsc::Sender<Call>,
    /// Publishes the id, role and address of each known peer.
    directory: watch::Sender<Directory>,
    /// Publishes the nodes that may currently take part in the cluster.
    admitted: watch::Sender<Admitted>,
}

impl Prepared {
    /// Returns a receiver for the set of nodes that are admitted to the cluster.
    pub(super) fn admitted(&self) -> watch::Receiver<Admitted> {
        self.admitted.subscribe()
    }
}

impl std::fmt::Debug for Prepared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Prepared")
    }
}

/// Creates the gossip state from the configuration, with its handle and the directory of peers.
///
/// # Errors
/// When a host in the configuration is invalid, or a seed contradicts the configuration.
pub fn prepare(
    config: &Config,
    me: &NodeConfig,
    clock: super::clock::Clock,
    random: u64,
    seed: [u8; 32],
) -> anyhow::Result<(Prepared, GossipHandle, watch::Receiver<Directory>)> {
    let member = Member {
        id: me.id,
        role: me.role,
        address: parse_address(&me.host, me.api_port)?,
        monitor_port: NonZeroU16::new(me.monitor_port)
            .filter(|_| config.sharing_machine(&me.name).is_none()),
    };
    let random_byte = u8::try_from(random & 0xff).unwrap_or(0);
    let incarnation = incarnation_at(clock.unix_ms(), random_byte);
    let now = clock.now();
    let seeds = seeds(config)?;
    let mut gossip = Gossip::new(now, settings_of(config), member, incarnation, &seeds, seed)
        .context("start gossip")?;
    gossip.set_closed(!config.machines.is_empty());
    let admitted = watch::Sender::new(gossip.admitted());
    gossip.publish(names::NAME_GOSSIP_KEY, &me.name).context("publish the name")?;
    let (sender, inbox) = mpsc::channel(256);
    let directory = watch::Sender::new(directory_of(&gossip));
    let receiver = directory.subscribe();
    let handle = GossipHandle(sender.clone());
    Ok((Prepared { gossip, inbox, inbox_sender: sender, directory, admitted }, handle, receiver))
}

fn settings_of(config: &Config) -> GossipConfig {
    let ms = Duration::from_millis;
    let settings = &config.gossip;
    let mut gossip_config = GossipConfig::new(config.cluster.name.clone());
    gossip_config.interval = ms(settings.interval_ms);
    gossip_config.fanout = settings.fanout;
    gossip_config.suspect_after = ms(settings.suspect_ms);
    gossip_config.dead_after = ms(settings.dead_ms);
    gossip_config.forget_after = ms(settings.forget_ms);
    // Allow twice the time, because a gossip request may first wait up to `EXCHANGE_TIMEOUT` for a
    // free connection.
    gossip_config.exchange_timeout = 2 * EXCHANGE_TIMEOUT;
    gossip_config
}

/// Returns the addresses that gossip contacts first: the nodes that `config` lists, and its
/// additional seeds.
///
/// # Errors
/// When a host is invalid.
pub(super) fn seeds(config: &Config) -> anyhow::Result<Vec<Seed>> {
    let mut seeds = Vec::new();
    for node in &config.nodes {
        let address = parse_address(&node.host, node.api_port)?;
        seeds.push(Seed { id: Some(node.id), role: Some(node.role), address });
    }
    for seed in &config.seeds {
        if config.node(seed.id).is_none() {
            let address = parse_address(&seed.host, seed.port)?;
            seeds.push(Seed { id: None, role: None, address });
        }
    }
    Ok(seeds)
}

fn parse_address(host: &str, port: u16) -> anyhow::Result<Address> {
    let host: Host = host.parse()?;
    let port = NonZeroU16::new(port).context("a port is never 0")?;
    Ok(Address { host, port })
}

/// Returns a directory of all other nodes that are configured, or that gossip still remembers.
fn directory_of(gossip: &Gossip) -> Directory {
    let mut peers = BTreeMap::new();
    for (member, _) in gossip.members() {
        let address =
            paxosd_http::Address::new(member.address.host.as_str(), member.address.port.get());
        peers.insert(member.id, Peer { id: member.id, role: member.role, address });
    }
    Directory(peers)
}

/// Starts the gossip task.
pub fn start(shared: &Arc<Shared>, prepared: Prepared) {
    let me = shared.me.id;
    let neighbours = &shared.neighbours;
    neighbours.add_gossip(me, GossipHandle(prepared.inbox_sender.clone()), shared.cluster.clone());
    let gossip = prepared.gossip.with_neighbours(neighbours.others(me));
    let task = Task {
        shared: shared.clone(),
        service: Prepared { gossip, ..prepared },
        pending_effects: Vec::new(),
        pending_replies: BTreeMap::new(),
        foreign_nodes: BTreeMap::new(),
        reformed_cluster_epoch: None,
        duplicates: DuplicateGuard::new(shared),
        restart_counts: BTreeMap::new(),
    };
    shared.tracker.spawn(task.run());
}

/// Starts the task that gossips this node's progress, such as its ballots and slots, once a second.
/// The values are only for display.
pub fn start_publishing(shared: &Arc<Shared>, roles: &Roles, gossip: &GossipHandle) {
    let stop = shared.stop.clone();
    let roles = roles.clone();
    let gossip = gossip.clone();
    let node = shared.clone();
    shared.tracker.spawn(async move {
        let publish = async {
            loop {
                let mut facts = role_gossip_entries(&roles).await;
                facts.extend(super::advertised::gossip_entries(&node.config(), &node.me));
                if gossip.0.send(Call::Publish(facts)).await.is_err() {
                    return;
                }
                sleep_until_next_second().await;
            }
        };
        stop.run_until_cancelled(publish).await;
    });
}

/// Collects the key-value pairs that this node publishes about its roles.
async fn role_gossip_entries(roles: &Roles) -> Vec<(&'static str, String)> {
    let number = |ballot: Option<Ballot>| ballot.map_or(0, Ballot::proposal_number).to_string();
    let mut facts = Vec::new();
    if let Some(acceptor) = &roles.acceptor {
        let status = acceptor.status();
        let is_voting = matches!(status.state, AcceptorState::Voting(_));
        facts.push((known::VOTING_GOSSIP_KEY, is_voting.to_string()));
        facts.push(("promised", number(status.promised)));
        facts.push(("durable_slot", status.highest_voted.to_string()));
        facts.push(("trimmed_slot", status.trimmed_slot.to_string()));
    }
    if let Some(proposer) = &roles.proposer
        && let Some(status) = proposer.status().await
    {
        facts.push(("is_leader", status.is_leader.to_string()));
        facts.push(("leader_ballot", number(status.leader)));
        facts.push(("first_unchosen_slot", status.first_unchosen.to_string()));
    }
    if let Some(learner) = &roles.learner
        && let Some(status) = learner.ask(learner::Call::Status).await
    {
        facts.push(("delivered_index", status.delivered_index.to_string()));
        facts.push(("delivered_slot", status.delivered_slot.to_string()));
        facts.push(("durable_slot", status.durable_slot.to_string()));
    }
    if let (Some(gateway), None) = (&roles.gateway, &roles.proposer)
        && let Some(status) = gateway.ask(gateway::Call::Status).await
    {
        facts.push(("in_flight", status.gateway.in_flight.to_string()));
    }
    facts
}

/// The state of the task that gossips with other nodes, to track their addresses and liveness.
struct Task {
    /// The state that all tasks of this node share.
    shared: Arc<Shared>,
    /// The gossip state machine and its channels.
    service: Prepared,
    /// The effects that the gossip state machine has produced, and that are not carried out yet.
    pending_effects: Vec<Effect>,
    /// The peers' requests that wait for an `Effect::Reply`.
    pending_replies: BTreeMap<Ticket, oneshot::Sender<Result<GossipReply, Refusal>>>,
    /// The addresses at which nodes of other clusters have responded. Each address is logged once,
    /// and forgotten when a node of this cluster responds there.
    foreign_nodes: BTreeMap<Address, OtherCluster>,
    /// The new epoch, if the cluster was formed again while this node was running. Kept so that the
    /// event is logged only once.
    reformed_cluster_epoch: Option<EpochDigest>,
    /// Rejects gossip from second processes that use the id of an existing node.
    duplicates: DuplicateGuard,
    /// For each node, the start of the current counting window, and its restarts in that window.
    restart_counts: BTreeMap<NodeId, (Instant, u32)>,
}

impl Task {
    /// The gossip task's main loop: passes calls, timers and changes of this node's state to the
    /// state machine.
    async fn run(mut self) {
        let _guard = self.shared.failed.on_panic("gossip");
        let stop = self.shared.stop.clone();
        let mut leader = self.shared.leader_changes();
        let mut config = self.shared.config_changes();
        let mut epoch = self.shared.epoch.subscribe();
        let mut next_ticket = 0;
        self.publish_epoch();
        self.publish_admitted();
        self.perform_effects();
        self.publish_peers();
        loop {
            let clock = self.shared.clock;
            let deadline = self.service.gossip.deadline().unwrap_or_default();
            // Which nodes are admitted depends on the records of the nodes, on their states, and on
            // this node's epoch and configuration. Most inputs have only heartbeats.
            let mut may_change_admission = false;
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                Some(call) = self.service.inbox.recv() => {
                    may_change_admission = has_records(&call);
                    self.on_call(call, &mut next_ticket);
                }
                Ok(()) = epoch.changed() => {
                    may_change_admission = true;
                    self.publish_epoch();
                }
                Ok(()) = config.changed() => {
                    may_change_admission = true;
                    let config = config.borrow_and_update().clone();
                    self.set_config(&config);
                }
                Ok(()) = leader.changed() => {
                    let seen = *leader.borrow_and_update();
                    if let Some(seen) = seen {
                        let input = Input::LeaderSeen(leader_hint(seen.ballot));
                        self.service.gossip.step(clock.now(), input, &mut self.pending_effects);
                    }
                }
                () = tokio::time::sleep_until(clock.to_tokio(deadline)) => {
                    self.service.gossip.tick(clock.now(), &mut self.pending_effects);
                }
            }
            let has_had_round = self.service.gossip.deadline() != Some(deadline);
            if has_had_round {
                self.duplicates.log_new_duplicates();
            }
            if may_change_admission || self.has_pending_events() {
                self.publish_admitted();
            }
            self.perform_effects();
        }
    }

    /// Handles a request to the gossip task. `next_ticket` numbers the peers' requests that await a
    /// reply.
    fn on_call(&mut self, call: Call, next_ticket: &mut u64) {
        let now = self.shared.clock.now();
        match call {
            Call::Asked(message, reply) => {
                if let Err(refusal) = self.duplicates.admit(&message) {
                    return super::send_reply(reply, Err(refusal));
                }
                *next_ticket += 1;
                let ticket = Ticket(*next_ticket);
                self.pending_replies.insert(ticket, reply);
                let input = Input::Asked { ticket, message };
                self.service.gossip.step(now, input, &mut self.pending_effects);
            }
            Call::Ended(to, Some(reply)) => {
                self.foreign_nodes.remove(&to);
                let is_admitted = reply.cluster.is_some();
                let input = Input::Answered { to, reply };
                self.service.gossip.step(now, input, &mut self.pending_effects);
                self.update_joining(is_admitted);
            }
            Call::Ended(to, None) => {
                self.service.gossip.step(now, Input::Failed { to }, &mut self.pending_effects);
            }
            Call::Stranger(to, other) => {
                self.on_foreign_node(&to, other);
                self.detect_new_cluster();
                self.update_joining(false);
                self.service.gossip.step(now, Input::Failed { to }, &mut self.pending_effects);
            }
            Call::View(reply) => super::send_reply(reply, self.service.gossip.view(now)),
            Call::Publish(facts) => {
                for (key, value) in facts {
                    self.publish(key, &value);
                }
            }
        }
    }

    /// Passes the gossip settings and the seed addresses of `config` to the state machine.
    fn set_config(&mut self, config: &Config) {
        // This cannot fail: the hosts were validated before the configuration was applied.
        let Ok(seeds) = seeds(config) else { return };
        let now = self.shared.clock.now();
        let settings = settings_of(config);
        self.service.gossip.set_closed(!config.machines.is_empty());
        self.service.gossip.reconfigure(now, settings, &seeds, &mut self.pending_effects);
        self.publish(known::LISTED_GOSSIP_KEY, &known::format_listed(config));
        self.update_joining(false);
        self.remember_names(config);
        self.publish_peers();
    }

    fn publish(&mut self, key: &str, value: &str) {
        if let Err(error) = self.service.gossip.publish(key, value) {
            debug!(%error, "not published");
        }
    }

    /// Records whether this process has joined its cluster, or has found another cluster instead.
    /// `is_admitted` is true if a node has just accepted this node's gossip.
    fn update_joining(&self, is_admitted: bool) {
        let shared = &self.shared;
        if shared.has_joined() {
            return;
        }
        let is_formed = || {
            let view = self.service.gossip.view(shared.clock.now());
            view.nodes.iter().any(|node| node.epoch_members().is_some())
        };
        if is_admitted && is_formed() {
            shared.neighbours.joining.set_joined();
        }
        let config = shared.config();
        let others = config.with_role(Role::Acceptor).filter_map(|acceptor| {
            self.foreign_nodes.get(&parse_address(&acceptor.host, acceptor.api_port).ok()?)
        });
        let name = OtherCluster::name_of_majority(others, config.acceptors().len());
        *shared.other_cluster_name.lock() = name.map(str::to_owned);
    }

    /// Gossips the current epoch, with its members and limits. Only acceptors and learners do this,
    /// because only they store the epoch on disk.
    fn publish_epoch(&mut self) {
        let epoch = self.shared.epoch.borrow().clone();
        if let Some(epoch) = epoch.filter(|_| known::stores_data(self.shared.me.role)) {
            self.service.gossip.set_epoch(&epoch);
            self.publish(known::LIMITS_GOSSIP_KEY, &known::format_limits(epoch.limits));
        }
    }

    /// Remembers the node names in gossip and in `config`, so that a node can still be named after
    /// it has disappeared from both.
    fn remember_names(&self, config: &Config) {
        let view = self.service.gossip.view(self.shared.clock.now());
        let listed = config.nodes.iter().map(|node| (node.id, node.name.as_str()));
        let names = view.published(names::NAME_GOSSIP_KEY).into_iter().chain(listed);
        self.shared.ring.set_names(self.shared.names.remember(names));
    }

    /// Publishes any change of the admitted nodes.
    fn publish_admitted(&self) {
        let admitted = self.service.gossip.admitted();
        if *self.service.admitted.borrow() != admitted {
            self.service.admitted.send_replace(admitted);
        }
    }

    /// Whether gossip has reported a change, such as a node that has joined or is down.
    fn has_pending_events(&self) -> bool {
        self.pending_effects.iter().any(|effect| matches!(effect, Effect::Changed(_)))
    }

    /// Carries out the effects in `self.pending_effects`.
    fn perform_effects(&mut self) {
        if self.has_pending_events() {
            self.remember_names(&self.shared.config());
        }
        for effect in std::mem::take(&mut self.pending_effects) {
            match effect {
                Effect::Exchange { to, request } => self.start_exchange(to, request),
                Effect::Reply { ticket, answer } => {
                    if let Some(reply) = self.pending_replies.remove(&ticket) {
                        super::send_reply(reply, answer);
                    }
                }
                Effect::Changed(event) => self.on_event(&event),
            }
        }
    }

    /// Sends `request` to the node at `to`. The outcome comes back later as a [`Call`].
    fn start_exchange(&self, to: Address, request: GossipMessage) {
        let twins = self.shared.links.twins();
        if twins.is_twin_itself() {
            // This process uses the same node id as another process. An older peer cannot detect
            // that, and would mistake this gossip for that of the real node. So send nothing.
            // Gossip treats that as an exchange that timed out.
            return;
        }
        let request = GossipMessage { process: Some(twins.incarnation().0), ..request };
        if let Some(neighbour) = self.neighbour_at(&to).cloned() {
            return self.spawn_exchange(async move {
                let result = neighbour.ask(|reply| Call::Asked(request, reply)).await;
                Call::Ended(to, result.and_then(Result::ok))
            });
        }
        if self.is_untrusted_address(&to) {
            return self.spawn_exchange(async move { Call::Ended(to, None) });
        }
        let shared = self.shared.clone();
        self.spawn_exchange(async move {
            let address = paxosd_http::Address::new(to.host.as_str(), to.port.get());
            match shared.neighbours.gossip_http.exchange(&shared, &address, &request).await {
                Ok(reply) => Call::Ended(to, reply),
                Err(ClientError::OtherCluster { other, .. }) => Call::Stranger(to, other),
                Err(_) => Call::Ended(to, None),
            }
        });
    }

    /// Returns whether only gossip names `address`, and the node there has not shown that it
    /// belongs to the cluster. Calling it would keep that node in the view, and its replies would
    /// be merged without a check.
    fn is_untrusted_address(&self, address: &Address) -> bool {
        let mut members = self.service.gossip.members();
        members.find(|(node, _)| node.address == *address).is_some_and(|(node, _)| {
            self.shared.config().node(node.id).is_none()
                && !self.shared.neighbours.has(node.id)
                && !self.shared.links.is_trusted(node.id)
        })
    }

    /// Returns the gossip handle of the node at `address`, if that node runs in this process.
    ///
    /// Returns `None` if that node has a different epoch. It is then called over HTTP, which
    /// detects and reports the mismatch.
    fn neighbour_at(&self, address: &Address) -> Option<&GossipHandle> {
        let (member, _) =
            self.service.gossip.members().find(|(node, _)| node.address == *address)?;
        self.shared.neighbours.gossip(member.id, &self.shared.cluster)
    }

    /// Runs `exchange` in its own task, and sends the resulting call to the gossip task's inbox.
    fn spawn_exchange(&self, exchange: impl Future<Output = Call> + Send + 'static) {
        let stop = self.shared.stop.clone();
        let sender = self.service.inbox_sender.clone();
        self.shared.tracker.spawn(async move {
            let Some(call) = stop.run_until_cancelled(exchange).await else { return };
            if sender.send(call).await.is_err() {
                debug!("gossip has stopped");
            }
        });
    }

    /// Logs, once, that the node at `at` belongs to another cluster. Gossip must report this,
    /// because the links cannot detect another cluster that has the same name.
    fn on_foreign_node(&mut self, at: &Address, other: OtherCluster) {
        if self.foreign_nodes.get(at) == Some(&other) {
            return;
        }
        let called = self.dialled_address(at);
        let advice = match other {
            OtherCluster::Name { .. } => {
                "correct its address in the configuration, or `cluster.name` where it is wrong"
            }
            OtherCluster::Epoch { .. } => "correct its address in the configuration",
        };
        let text = format!("the node at {called} {other}; {advice}");
        warn!("{text}");
        self.shared.ring.note("other-cluster", None, text);
        if self.foreign_nodes.len() >= FOREIGN_NODES_MAX {
            self.foreign_nodes.clear();
        }
        self.foreign_nodes.insert(at.clone(), other);
    }

    /// Detects that the cluster was formed again from scratch, with a new epoch.
    ///
    /// A client node continues with the new cluster, because it stores nothing that belongs to the
    /// old one. The new leader contacts only the client nodes that its configuration lists. Any
    /// other client node notices the change only because the new nodes refuse its gossip, which
    /// carries the old epoch. A proposer still holds slots and ballots of the old cluster, so it
    /// asks the operator for a restart.
    ///
    /// A second cluster with the same name may occupy some of the addresses by mistake. So this
    /// function acts only if the old leader is gone, and all acceptors in this node's configuration
    /// report the same new epoch.
    fn detect_new_cluster(&mut self) {
        if self.shared.leader().is_some() {
            return;
        }
        let config = self.shared.config();
        let mut epochs = config.with_role(Role::Acceptor).map(|acceptor| {
            let address = parse_address(&acceptor.host, acceptor.api_port).ok()?;
            self.foreign_nodes.get(&address).and_then(OtherCluster::epoch)
        });
        let Some(Some(epoch)) = epochs.next() else { return };
        if !epochs.all(|other| other == Some(epoch)) || self.reformed_cluster_epoch == Some(epoch) {
            return;
        }
        drop(epochs);
        let consequence = match self.shared.me.role {
            Role::Client => {
                self.shared.cluster.set_epoch(epoch);
                self.foreign_nodes.clear();
                "this client continues with the new cluster"
            }
            Role::Proposer => "restart this proposer, which takes no part in it",
            Role::Acceptor | Role::Learner => return,
        };
        self.reformed_cluster_epoch = Some(epoch);
        let text = format!("the cluster was formed again, with epoch {epoch}: {consequence}");
        warn!("{text}");
        self.shared.ring.note("epoch", None, text);
    }

    /// Returns the address that this node really dials for `address`. The two differ if the node
    /// there shares a port with the other nodes of its machine.
    fn dialled_address(&self, address: &Address) -> paxosd_http::Address {
        self.shared.called_at(address.host.as_str(), address.port.get())
    }

    /// Counts a restart of `node`, and returns whether there were too many to log it.
    fn count_restart_and_is_over_limit(&mut self, node: NodeId) -> bool {
        let now = self.shared.clock.now();
        let (since, count) = self.restart_counts.entry(node).or_insert((now, 0));
        if now.since(*since) >= RESTART_COUNTING_WINDOW {
            *since = now;
            *count = 0;
        }
        *count += 1;
        *count > RESTARTS_LOGGED_MAX
    }

    fn on_event(&mut self, event: &Event) {
        let name = |id: &NodeId| self.shared.name_of(*id);
        let (kind, peer, text) = match event {
            Event::Joined { member } => {
                let name = name(&member.id);
                let at = self.dialled_address(&member.address);
                ("joined", member.id, format!("{name} ({}) is at {at}", member.role))
            }
            Event::Restarted { member, .. } => {
                ("restarted", member.id, format!("{} has restarted", name(&member.id)))
            }
            Event::Suspect { id } => ("suspect", *id, format!("{} does not answer", name(id))),
            Event::Dead { id } => ("dead", *id, format!("{} is down", name(id))),
            Event::Revived { id, .. } => ("revived", *id, format!("{} answers again", name(id))),
            Event::Forgotten { id } => (
                "forgotten",
                *id,
                format!("{} is forgotten: it is not listed, and is down or out", name(id)),
            ),
            Event::Leader(hint) => {
                debug!(leader = hint.leader_id, "gossip names a leader");
                return;
            }
            Event::Contested { .. } => (
                "contested",
                self.shared.me.id,
                "another process uses the id of this node, or the clock was set back".to_owned(),
            ),
            Event::Refused { id, fault } => {
                ("gossip-refused", *id, describe_fault(&name(id), *fault))
            }
        };
        let is_restart = matches!(event, Event::Restarted { .. } | Event::Contested { .. });
        if is_restart && self.count_restart_and_is_over_limit(peer) {
            debug!(kind, %peer, "{text}");
            return self.publish_peers();
        }
        match event {
            Event::Contested { .. } | Event::Refused { .. } => warn!(kind, %peer, "{text}"),
            Event::Joined { .. }
            | Event::Restarted { .. }
            | Event::Suspect { .. }
            | Event::Dead { .. }
            | Event::Revived { .. }
            | Event::Forgotten { .. }
            | Event::Leader(_) => info!(kind, %peer, "{text}"),
        }
        self.shared.ring.note(kind, Some(peer), text);
        self.publish_peers();
    }

    /// Passes the current set of peers to the links, the roles and the metrics.
    fn publish_peers(&self) {
        let directory = directory_of(&self.service.gossip);
        let known = self.service.directory.borrow().clone();
        let is_remote = |peer: &&Peer| !self.shared.neighbours.has(peer.id);
        for peer in directory.0.values().filter(is_remote) {
            self.shared.links.set_address(peer.id, peer.address.clone());
        }
        for gone in known.0.keys().filter(|id| !directory.0.contains_key(id)) {
            self.shared.links.remove(*gone);
        }
        if known != directory {
            self.service.directory.send_replace(directory);
        }
        let members = || self.service.gossip.members();
        let alive = members().filter(|(_, state)| *state == State::Alive).count();
        self.shared.metrics.members(alive, members().count());
        let config = self.shared.config();
        // Report liveness only for configured nodes. Any other node may leave permanently, which is
        // no fault.
        let listed = members().filter_map(|(member, state)| Some((config.node(member.id)?, state)));
        let listed = listed.map(|(node, state)| (node.name.clone(), state == State::Alive));
        self.shared.metrics.nodes_alive(listed);
    }
}

/// Says what is wrong with the gossip about the node `name`, and what the operator can do about it.
fn describe_fault(name: &str, fault: Fault) -> String {
    match fault {
        Fault::Unsound => format!("gossip about {name} is invalid, and is ignored"),
        Fault::Role => format!(
            "gossip gives {name} another role, and is ignored; check whether two nodes have its id"
        ),
        Fault::Address => format!(
            "gossip gives {name} another address than this node's configuration, which counts; \
             this is normal while {name} moves, and otherwise compare the configuration files"
        ),
        Fault::TableFull => format!("gossip about {name} is ignored: too many nodes are known"),
    }
}

/// Returns whether `call` brings records of nodes, and not only their heartbeats.
fn has_records(call: &Call) -> bool {
    match call {
        Call::Asked(message, _) => !message.nodes.is_empty(),
        Call::Ended(_, Some(reply)) => !reply.delta.is_empty(),
        Call::Ended(_, None) | Call::Stranger(..) | Call::View(_) | Call::Publish(_) => false,
    }
}

/// Converts the leader's ballot into the form in which gossip spreads it.
fn leader_hint(ballot: Ballot) -> LeaderHint {
    LeaderHint {
        proposal_number: ballot.proposal_number(),
        leader_id: ballot.proposer.node().get(),
    }
}
