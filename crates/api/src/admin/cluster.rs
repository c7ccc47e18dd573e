//! Serves `GET /cluster` and `GET /cluster/events`: the whole cluster, as this node sees it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response};
use parking_lot::Mutex;
use paxosd_config::{Config, MachineConfig, NodeConfig};
use paxosd_core::gossip::{NodeStatus, State, View};
use paxosd_core::types::{Instant, NodeId};
use paxosd_http::{Address, Body, Query, sse};
use paxosd_node::advertised::client_urls;
use paxosd_node::clock::rfc3339;
use paxosd_node::gossip::{Call, GossipHandle};
use paxosd_node::{Shared, own_host};
use paxosd_survey::{Live, Plan, ServingPort, Source, Target};
use tokio::time::sleep;

use crate::response::HttpResult;

/// `GET /cluster` counts the restarts and leader changes of this recent period.
const RECENT_CHANGES_WINDOW: Duration = Duration::from_secs(600);

/// How often to check gossip for restarted nodes. A restarted node has a new incarnation, which is
/// the random id of its process.
const RESTART_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// The maximum number of restart times that are stored for each node, and of leader change times.
const STORED_CHANGE_TIMES_MAX: usize = 100;

/// Runs surveys, which query the status of all nodes, and shares each result among concurrent
/// requests.
pub type LiveCluster = Arc<Live<Nodes>>;

/// Supplies the nodes whose status `GET /cluster` queries: those in the configuration, and those
/// found by gossip.
#[derive(Debug)]
pub struct Nodes {
    /// The state that all tasks of the node share.
    shared: Arc<Shared>,
    gossip: GossipHandle,
    recent_changes: Arc<Mutex<RecentChanges>>,
}

/// The times of recent restarts and leader changes.
#[derive(Debug, Default)]
struct RecentChanges {
    /// For each node: the last seen incarnation (the random id of its process), and the times at
    /// which that id changed, which are the node's restarts.
    restarts: BTreeMap<NodeId, (u64, VecDeque<Instant>)>,
    /// The times at which the leader changed, oldest first.
    leader_changes: VecDeque<Instant>,
    /// The node's total number of leader changes, when it was last observed.
    leader_change_count: u64,
}

impl RecentChanges {
    /// Records a change of leader if the node's total number of changes has risen. That number
    /// stays the same if the leader has only taken a new ballot.
    fn observe_leader(&mut self, now: Instant, change_count: u64) {
        if change_count > self.leader_change_count {
            self.leader_change_count = change_count;
            push_time_dropping_oldest(&mut self.leader_changes, now);
        }
    }

    /// Records a restart for each node whose incarnation (a random id of its process) has changed
    /// since the last call.
    fn observe_incarnations(
        &mut self,
        now: Instant,
        incarnations: impl Iterator<Item = (NodeId, u64)>,
    ) {
        for (node, incarnation) in incarnations {
            let (last_seen, times) =
                self.restarts.entry(node).or_insert((incarnation, VecDeque::new()));
            if *last_seen != incarnation {
                *last_seen = incarnation;
                push_time_dropping_oldest(times, now);
            }
        }
    }

    /// Returns the number of restarts of each node, and the number of leader changes, within the
    /// last [`RECENT_CHANGES_WINDOW`].
    fn recent_counts(&self, now: Instant) -> (BTreeMap<NodeId, u64>, u64) {
        let count = |times: &VecDeque<Instant>| {
            let recent = times.iter().filter(|at| now.since(**at) < RECENT_CHANGES_WINDOW).count();
            u64::try_from(recent).unwrap_or(u64::MAX)
        };
        let restarts = self.restarts.iter().map(|(node, (_, times))| (*node, count(times)));
        (restarts.collect(), count(&self.leader_changes))
    }
}

/// Appends `now` to `times`, and drops the oldest entry if there are too many.
fn push_time_dropping_oldest(times: &mut VecDeque<Instant>, now: Instant) {
    if times.len() == STORED_CHANGE_TIMES_MAX {
        times.pop_front();
    }
    times.push_back(now);
}

/// Starts the task that counts restarts and leader changes. Returns the handle that runs surveys,
/// which query the status of all nodes. No survey runs until the first request.
pub(crate) fn start_surveys(shared: &Arc<Shared>, gossip: &GossipHandle) -> LiveCluster {
    let recent_changes = Arc::<Mutex<RecentChanges>>::default();
    let nodes = Nodes {
        shared: shared.clone(),
        gossip: gossip.clone(),
        recent_changes: recent_changes.clone(),
    };
    let task_shared = shared.clone();
    let task_gossip = gossip.clone();
    let stop = shared.stop.clone();
    shared.tracker.spawn(async move {
        stop.run_until_cancelled(record_restarts_and_leader_changes(
            &task_shared,
            &task_gossip,
            &recent_changes,
        ))
        .await;
    });
    Live::new(nodes, shared.http.clone(), shared.closing.clone(), (*shared.tracker).clone())
}

/// Records leader changes and restarts in `recent_changes`, until the gossip task stops.
async fn record_restarts_and_leader_changes(
    shared: &Shared,
    gossip: &GossipHandle,
    recent_changes: &Mutex<RecentChanges>,
) {
    let mut leader = shared.leader_changes();
    loop {
        tokio::select! {
            Ok(()) = leader.changed() => {
                let change_count = leader.borrow_and_update().map_or(0, |seen| seen.change_count);
                recent_changes.lock().observe_leader(shared.clock.now(), change_count);
            }
            () = sleep(RESTART_POLL_INTERVAL) => {
                let Some(view) = gossip.ask(Call::View).await else { return };
                let heard = view.nodes.iter().filter(|node| node.age.is_some());
                let incarnations = heard.map(|node| (node.member.id, node.incarnation));
                recent_changes.lock().observe_incarnations(shared.clock.now(), incarnations);
            }
        }
    }
}

impl Source for Nodes {
    async fn plan(&self) -> Plan {
        let shared = &self.shared;
        let config = self.shared.config();
        let mut plan = Plan::of(&config, rfc3339(shared.clock.unix_ms()));
        plan.asked = Some(shared.me.name.clone());
        for target in &mut plan.nodes {
            let peer_port =
                config.sharing_machine(&target.name).and_then(MachineConfig::open_peer_port);
            target.ask_at.port = peer_port.unwrap_or(target.ask_at.port);
        }
        // This node queries itself at a local address, but only if the configuration lists no
        // machines. A machine's TLS certificate may be valid only for its host name.
        let is_standalone_self =
            |target: &&mut Target| target.id == shared.me.id && config.machines.is_empty();
        if let Some(me) = plan.nodes.iter_mut().find(is_standalone_self) {
            // Behind a proxy, a node may not be able to reach itself by its name.
            let host = own_host(config.listen_host(&shared.me));
            me.ask_at = Address::new(host, shared.me.monitor_port);
        }
        if let Some(view) = self.gossip.ask(Call::View).await {
            for target in plan.nodes.iter_mut().filter(|_| config.callers.separate) {
                let Some(machine) = config.machine_of(&target.name) else { continue };
                if let Some(url) = client_urls((&config, &shared.me), &view, machine).first() {
                    target.scheme = url.scheme();
                    target.api = Address::new(&url.host, url.port);
                    target.monitor = Some(target.api.clone());
                }
            }
            let others = || unlisted_nodes(&view, |node| config.node(node).is_some());
            plan.unlisted = others().map(|node| node.member.id).collect();
            let named = |node: &NodeStatus| {
                survey_target_from_gossip(node, shared.name_of(node.member.id), config.scheme())
            };
            plan.nodes.extend(
                others().map(named).map(|target| with_machine_ports(target, &config, &shared.me)),
            );
        }
        let recent_changes = self.recent_changes.lock();
        (plan.restarts, plan.leader_changes) = recent_changes.recent_counts(shared.clock.now());
        plan
    }
}

/// Returns the nodes that gossip knows but the configuration does not list. Dead nodes are omitted,
/// because they have left the cluster.
fn unlisted_nodes(
    view: &View,
    is_listed: impl Fn(NodeId) -> bool,
) -> impl Iterator<Item = &NodeStatus> {
    let is_live_and_unlisted =
        move |node: &&NodeStatus| node.state != State::Dead && !is_listed(node.member.id);
    view.nodes.iter().filter(is_live_and_unlisted)
}

/// Returns the name and addresses with which to query the status of a node that is known only from
/// gossip.
fn survey_target_from_gossip(node: &NodeStatus, name: String, scheme: &'static str) -> Target {
    let member = &node.member;
    let at = |port: std::num::NonZeroU16| Address::new(member.address.host.as_str(), port.get());
    let api = at(member.address.port);
    let monitor = member.monitor_port.map(at);
    Target {
        id: member.id,
        name,
        role: member.role,
        scheme,
        ask_at: monitor.clone().unwrap_or_else(|| api.clone()),
        api,
        monitor,
        prefix: String::new(),
        votes: false,
        is_paused: false,
    }
}

/// Adjusts the addresses of `target`, a node that the configuration does not list. If `me` must
/// reach `target` through the ports that the nodes of its machine share, the result has those
/// ports. Otherwise `target` is returned unchanged.
fn with_machine_ports(target: Target, config: &Config, me: &NodeConfig) -> Target {
    let Address { host, port } = target.api.clone();
    let endpoint = config.peer_entrance(&me.host, &host, port);
    let Some((endpoint, own_machine)) = endpoint.zip(config.sharing_machine(&me.name)) else {
        return target;
    };
    let api = Address::new(&host, own_machine.caller_port());
    let ask_at = Address::new(host, endpoint.port);
    Target { api, ask_at, prefix: endpoint.prefix.to_owned(), ..target }
}

/// Handles `GET /cluster`: returns the newest status report on all nodes.
pub(crate) async fn cluster(
    live: &LiveCluster,
    port: ServingPort,
    request: &Request<Incoming>,
) -> HttpResult {
    let fresh = Query::of(request.uri()).flag("fresh", false)?;
    Ok(live.cluster(fresh, port).await)
}

/// Handles `GET /cluster/events`: streams the status reports and the events of all nodes.
pub(crate) fn cluster_events(
    live: &LiveCluster,
    port: ServingPort,
    request: &Request<Incoming>,
) -> Response<Body> {
    live.events(sse::last_event_id(request.headers()), port)
}

#[cfg(test)]
mod tests {
    use paxosd_config::Env;

    use super::*;

    #[test]
    fn an_unlisted_node_is_shown_at_the_ports_of_its_machine() {
        let shown = |ports: &str| {
            let text = format!("machines: [{{name: a, host: ha, number: 1, {ports}}}]");
            let config = Config::parse(String::new(), text, &Env::new()).unwrap();
            let me = config.named("client1").unwrap();
            let acceptor = config.named("acceptor1").unwrap().clone();
            let joined = Target::of(&NodeConfig { host: "new".to_owned(), ..acceptor }, "http");
            let Target { api, ask_at, prefix, .. } = with_machine_ports(joined, &config, me);
            format!("{api}{prefix} asked at {ask_at}")
        };
        assert_eq!(shown("port: 2379, peer_port: 2380"), "new:2379/acceptor asked at new:2380");
        assert_eq!(shown("api_ports: [3001, 4001, 5001, 6001]"), "new:4001 asked at new:8002");
    }

    #[test]
    fn restarts_are_counted_for_ten_minutes() {
        let (node, other) = (NodeId::new(4).unwrap(), NodeId::new(5).unwrap());
        let at = |seconds| Instant::default() + Duration::from_secs(seconds);
        let mut recent_changes = RecentChanges::default();
        for (second, incarnation) in [(0, 7), (5, 7), (10, 8), (20, 9), (500, 9)] {
            recent_changes
                .observe_incarnations(at(second), [(node, incarnation), (other, 1)].into_iter());
        }
        push_time_dropping_oldest(&mut recent_changes.leader_changes, at(0));
        assert_eq!(
            recent_changes.recent_counts(at(500)),
            (BTreeMap::from([(node, 2), (other, 0)]), 1)
        );
        assert_eq!(
            recent_changes.recent_counts(at(615)),
            (BTreeMap::from([(node, 1), (other, 0)]), 0)
        );
    }

    #[test]
    fn only_the_ballots_that_the_node_has_counted_are_changes_of_leader() {
        let mut recent_changes = RecentChanges::default();
        let now = Instant::from_nanos(0);
        for change_count in [1, 1, 1, 2, 2, 3] {
            recent_changes.observe_leader(now, change_count);
        }
        assert_eq!(recent_changes.recent_counts(now).1, 3);
    }
}
