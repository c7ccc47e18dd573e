//! Serves `GET /cluster` and `GET /cluster/events`: the whole cluster, as this node sees it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::{Request, Response};
use paxosd_config::{Config, MachineConfig, NodeConfig};
use paxosd_core::gossip::{NodeStatus, State, View};
use paxosd_core::types::locks::Mutex;
use paxosd_core::types::{Instant, NodeId};
use paxosd_http::{Address, Body, Query, sse};
use paxosd_node::advertised::client_urls;
use paxosd_node::clock::rfc3339;
use paxosd_node::gossip::{Call, GossipHandle};
use paxosd_node::{Shared, own_host};
use paxosd_survey::{Live, Plan, Source, Target};
use tokio::time::sleep;

use crate::response::HttpResult;

/// Restarts and changes of the leader are counted for this time.
const LATELY: Duration = Duration::from_secs(600);

/// How often the nodes that gossip knows are checked for restarts.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How many restarts of a node, and how many changes of the leader, are remembered.
const TIMES_MAX: usize = 100;

/// The surveys of this node.
pub type LiveCluster = Arc<Live<Nodes>>;

/// Knows all nodes, from the configuration and from gossip.
#[derive(Debug)]
pub struct Nodes {
    shared: Arc<Shared>,
    gossip: GossipHandle,
    past: Arc<Mutex<Past>>,
}

/// What happened in the last minutes.
#[derive(Debug, Default)]
struct Past {
    /// The incarnation of each node, and when it changed.
    restarts: BTreeMap<NodeId, (u64, VecDeque<Instant>)>,
    leader_changes: VecDeque<Instant>,
}

impl Past {
    /// Compares the incarnations that gossip knows with the last ones.
    fn see(&mut self, now: Instant, lives: impl Iterator<Item = (NodeId, u64)>) {
        for (node, life) in lives {
            let (known, times) = self.restarts.entry(node).or_insert((life, VecDeque::new()));
            if *known != life {
                *known = life;
                note(times, now);
            }
        }
    }

    /// How often each node has restarted, and how often the leader has changed.
    fn lately(&self, now: Instant) -> (BTreeMap<NodeId, u64>, u64) {
        let count = |times: &VecDeque<Instant>| {
            let recent = times.iter().filter(|at| now.since(**at) < LATELY).count();
            u64::try_from(recent).unwrap_or(u64::MAX)
        };
        let restarts = self.restarts.iter().map(|(node, (_, times))| (*node, count(times)));
        (restarts.collect(), count(&self.leader_changes))
    }
}

fn note(times: &mut VecDeque<Instant>, now: Instant) {
    if times.len() == TIMES_MAX {
        times.pop_front();
    }
    times.push_back(now);
}

/// Starts to count restarts and changes of the leader. Surveys begin with the first request.
pub(crate) fn start_surveys(shared: &Arc<Shared>, gossip: &GossipHandle) -> LiveCluster {
    let past = Arc::<Mutex<Past>>::default();
    let nodes = Nodes { shared: shared.clone(), gossip: gossip.clone(), past: past.clone() };
    let (its, known, stop) = (shared.clone(), gossip.clone(), shared.stop.clone());
    shared.tracker.spawn(async move {
        stop.run_until_cancelled(remember(&its, &known, &past)).await;
    });
    Live::new(nodes, shared.http.clone(), shared.closing.clone(), (*shared.tracker).clone())
}

async fn remember(shared: &Shared, gossip: &GossipHandle, past: &Mutex<Past>) {
    let mut leader = shared.leader_changes();
    loop {
        tokio::select! {
            Ok(()) = leader.changed() => {
                if leader.borrow().is_some_and(|it| it.is_continued) {
                    continue;
                }
                let mut past = past.lock();
                note(&mut past.leader_changes, shared.clock.now());
            }
            () = sleep(POLL_INTERVAL) => {
                let Some(view) = gossip.ask(Call::View).await else { return };
                let heard = view.nodes.iter().filter(|node| node.age.is_some());
                let lives = heard.map(|node| (node.member.id, node.incarnation));
                past.lock().see(shared.clock.now(), lives);
            }
        }
    }
}

impl Source for Nodes {
    async fn plan(&self) -> Plan {
        let (shared, config) = (&self.shared, self.shared.config());
        let mut plan = Plan::of(&config, rfc3339(shared.clock.unix_ms()));
        plan.asked = Some(shared.me.name.clone());
        for target in &mut plan.nodes {
            let peer_port =
                config.sharing_machine(&target.name).and_then(MachineConfig::open_peer_port);
            target.ask_at.port = peer_port.unwrap_or(target.ask_at.port);
        }
        // The certificate of a machine may name only its host.
        let is_alone = |it: &&mut Target| it.id == shared.me.id && config.machines.is_empty();
        if let Some(me) = plan.nodes.iter_mut().find(is_alone) {
            // Behind a proxy, a node may not be able to reach itself by its name.
            let host = own_host(config.listen_host(&shared.me));
            me.ask_at = Address::new(host, shared.me.monitor_port);
        }
        if let Some(view) = self.gossip.ask(Call::View).await {
            for target in plan.nodes.iter_mut().filter(|_| config.callers.separate) {
                let Some(machine) = config.machine_of(&target.name) else { continue };
                if let Some(url) = client_urls((&config, &shared.me), &view, machine).first() {
                    (target.scheme, target.api) = (url.scheme(), Address::new(&url.host, url.port));
                    target.monitor = Some(target.api.clone());
                }
            }
            let others = joined(&view, |node| config.node(node).is_some());
            let named =
                |node: &NodeStatus| target(node, shared.name_of(node.member.id), config.scheme());
            plan.nodes.extend(others.map(named).map(|it| on_its_machine(it, &config, &shared.me)));
        }
        let past = self.past.lock();
        (plan.restarts, plan.leader_changes) = past.lately(shared.clock.now());
        plan
    }
}

/// The nodes that are not in the configuration. Dead ones have left the cluster and do not count.
fn joined(view: &View, is_listed: impl Fn(NodeId) -> bool) -> impl Iterator<Item = &NodeStatus> {
    let is_meant =
        move |node: &&NodeStatus| node.state != State::Dead && !is_listed(node.member.id);
    view.nodes.iter().filter(is_meant)
}

fn target(node: &NodeStatus, name: String, scheme: &'static str) -> Target {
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

/// A node that the file does not list, at the shared ports if `me` calls it there.
fn on_its_machine(target: Target, config: &Config, me: &NodeConfig) -> Target {
    let Address { host, port } = target.api.clone();
    let entrance = config.peer_entrance(&me.host, &host, port);
    let Some((entrance, mine)) = entrance.zip(config.sharing_machine(&me.name)) else {
        return target;
    };
    let (api, ask_at) =
        (Address::new(&host, mine.caller_port()), Address::new(host, entrance.port));
    Target { api, ask_at, prefix: entrance.prefix.to_owned(), ..target }
}

/// The newest survey. `send` is the path that takes values on the port of the request.
pub(crate) async fn cluster(
    live: &LiveCluster,
    send: Option<&'static str>,
    request: &Request<Incoming>,
) -> HttpResult {
    let fresh = Query::of(request.uri()).flag("fresh", false)?;
    Ok(live.cluster(fresh, send).await)
}

/// The surveys and the events of all nodes, as a stream.
pub(crate) fn cluster_events(
    live: &LiveCluster,
    send: Option<&'static str>,
    request: &Request<Incoming>,
) -> Response<Body> {
    live.events(sse::last_event_id(request.headers()), send)
}

#[cfg(test)]
mod tests {
    use paxosd_config::Env;

    use super::*;

    #[test]
    fn a_node_that_the_file_lacks_is_shown_at_the_ports_of_its_machine() {
        let shown = |ports: &str| {
            let text = format!("machines: [{{name: a, host: ha, number: 1, {ports}}}]");
            let config = Config::parse(String::new(), text, &Env::new()).unwrap();
            let me = config.named("client1").unwrap();
            let acceptor = config.named("acceptor1").unwrap().clone();
            let joined = Target::of(&NodeConfig { host: "new".to_owned(), ..acceptor }, "http");
            let Target { api, ask_at, prefix, .. } = on_its_machine(joined, &config, me);
            format!("{api}{prefix} asked at {ask_at}")
        };
        assert_eq!(shown("port: 2379, peer_port: 2380"), "new:2379/acceptor asked at new:2380");
        assert_eq!(shown("api_ports: [3001, 4001, 5001, 6001]"), "new:4001 asked at new:8002");
    }

    #[test]
    fn restarts_are_counted_for_ten_minutes() {
        let (node, other) = (NodeId::new(4).unwrap(), NodeId::new(5).unwrap());
        let at = |seconds| Instant::default() + Duration::from_secs(seconds);
        let mut past = Past::default();
        for (second, life) in [(0, 7), (5, 7), (10, 8), (20, 9), (500, 9)] {
            past.see(at(second), [(node, life), (other, 1)].into_iter());
        }
        note(&mut past.leader_changes, at(0));
        assert_eq!(past.lately(at(500)), (BTreeMap::from([(node, 2), (other, 0)]), 1));
        assert_eq!(past.lately(at(615)), (BTreeMap::from([(node, 1), (other, 0)]), 0));
    }
}
