//! Finds all nodes of a cluster from the URL of one of them.
//!
//! The node lists the addresses that the nodes use among themselves. From this machine, such an
//! address may lead to another cluster: think of 127.0.0.1 behind a tunnel. So each later call
//! names the cluster and its epoch, and nodes of other clusters refuse it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::HeaderValue;
use paxosd_config::Env;
use paxosd_core::types::{EpochDigest, NodeId, Role};
use paxosd_http::resolver::RESOLVER;
use paxosd_http::{Address, ClientError, ClusterId, HttpClient, Reply};
use paxosd_survey::Cluster;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::reports::Answers;
use super::{FoundIn, Node, Nodes};
use crate::connect::client::http_client;
use crate::connect::config::check_ca;
use crate::endpoint::Endpoint;
use crate::output::exit::{Exit, Failure};

/// How long a name may take to resolve, and a node to answer a simple question.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The nodes of the cluster at `urls`.
pub(super) async fn nodes_at(urls: Vec<Endpoint>, env: &Env) -> Result<Nodes, Failure> {
    check_ca(&urls, env)?;
    let client = http_client(None, env)?;
    let answers = Answers::collect(&client, urls, |report| report.can_write).await;
    let best = answers.reports.into_iter().max_by_key(|(_, it)| (it.can_write, it.healthy()));
    let found = match (best, answers.too_old) {
        (Some((url, report)), _) => from_report(&client, &url, report).await,
        (None, Some(url)) => from_gossip(&client, &url).await,
        (None, None) => None,
    };
    found.ok_or_else(|| {
        answers.refusal.unwrap_or_else(|| {
            let reasons = answers.reasons.join("\n  ");
            Failure::new(Exit::Unavailable, format!("no node answers\n  {reasons}"))
                .hint("is the cluster running? Check the URLs of --url or PAXOSD_ENDPOINTS")
        })
    })
}

pub(super) async fn from_report(
    client: &HttpClient,
    url: &Endpoint,
    report: Cluster,
) -> Option<Nodes> {
    let cluster = cluster_id(&report.cluster)?;
    if let Some(epoch) = report.epoch.as_deref().and_then(|it| u64::from_str_radix(it, 16).ok()) {
        cluster.set_epoch(EpochDigest(epoch));
    }
    let listed = report.nodes.iter().filter_map(|node| {
        Some((node, NodeId::new(node.id.into()).ok()?, node.api.parse::<Endpoint>().ok()?))
    });
    let listed: Vec<_> = listed.collect();
    let asked = listed.iter().find(|(node, ..)| report.asked.as_ref() == Some(&node.name));
    let asked = asked.map(|(.., api)| api);
    let mut routes = JoinSet::new();
    for (node, id, api) in &listed {
        let same_port = listed.iter().filter(|(.., it)| it.address.port == api.address.port);
        let route = Route {
            listed: api.clone(),
            url: url.clone(),
            // The client that has answered passes on to the other nodes of its machine.
            is_asked: asked
                .is_some_and(|it| it == api || it.address == api.address && it.prefix.is_empty()),
            is_client: node.role == Role::Client || !api.prefix.is_empty(),
            has_own_port: same_port.count() == 1,
        };
        let (name, id, role, cluster) = (node.name.clone(), *id, node.role, cluster.clone());
        routes.spawn(async move { node_at(route.endpoint().await, name, id, role, cluster) });
    }
    let mut all = routes.join_all().await;
    all.sort_by_key(|node| node.id);
    Some(Nodes { client: client.within(cluster), all, source: FoundIn::Report(Box::new(report)) })
}

/// What decides how this machine reaches a node.
struct Route {
    /// Its address in the report.
    listed: Endpoint,
    /// The URL from which the report came.
    url: Endpoint,
    /// Whether this node has sent the report, or the client of its machine.
    is_asked: bool,
    /// Whether it is reached at the port of a client.
    is_client: bool,
    /// Whether no other node has the same port.
    has_own_port: bool,
}

impl Route {
    async fn endpoint(self) -> Endpoint {
        let (address, url) = (&self.listed.address, self.url);
        let lookup = || timeout(TIMEOUT, RESOLVER.resolve(&address.host, address.port));
        let is_hidden = is_loopback(address) && !is_loopback(&url.address)
            || !lookup().await.is_ok_and(|found| found.is_ok());
        // The URL of a client may be a load balancer, which leads to another client next time.
        if self.is_asked && (is_hidden || !self.is_client) {
            let has_prefix = url.prefix.ends_with(&self.listed.prefix);
            let prefix =
                if has_prefix { url.prefix.clone() } else { url.path(&self.listed.prefix) };
            Endpoint { prefix, ..url }
        } else if is_hidden && self.has_own_port {
            // Containers publish their ports on their host.
            Endpoint { address: Address::new(url.address.host, address.port), ..self.listed }
        } else {
            self.listed
        }
    }
}

fn is_loopback(address: &Address) -> bool {
    address.host == "localhost" || address.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Asks a node of the first release. Gossip knows no names, so each node is asked for its own.
async fn from_gossip(client: &HttpClient, url: &Endpoint) -> Option<Nodes> {
    #[derive(Deserialize)]
    struct Known {
        nodes: BTreeMap<u64, Peer>,
    }
    #[derive(Deserialize)]
    struct Peer {
        role: String,
        address: String,
        port: u16,
    }
    #[derive(Deserialize)]
    struct Greeting {
        cluster: String,
    }
    #[derive(Deserialize)]
    struct Health {
        name: String,
    }

    let known: Known = read(client.get(&url.address, &url.path("/gossip/nodes"), TIMEOUT).await)?;
    // This message tells of no node and asks for none. Only its answer names the cluster.
    let (path, empty) = (url.path("/gossip"), Bytes::from_static(br#"{"sender_id":1}"#));
    let greeting: Greeting = read(client.post_json(&url.address, &path, empty, TIMEOUT).await)?;
    let cluster = cluster_id(&greeting.cluster)?;
    let client = client.strictly_within(cluster.clone());
    let mut asking = JoinSet::new();
    for (id, peer) in known.nodes {
        let (id, role) = (NodeId::new(id).ok()?, peer.role.parse::<Role>().ok()?);
        let (client, cluster) = (client.clone(), cluster.clone());
        asking.spawn(async move {
            let address = Address::new(peer.address, peer.port);
            let health: Option<Health> = read(client.get(&address, "/health", TIMEOUT).await);
            let name = health.map_or_else(|| format!("{role} {id}"), |health| health.name);
            node_at(address.into(), name, id, role, cluster)
        });
    }
    let mut all = asking.join_all().await;
    all.sort_by_key(|node| node.id);
    Some(Nodes { client, all, source: FoundIn::Gossip(greeting.cluster) })
}

fn read<T: DeserializeOwned>(reply: Result<Reply, ClientError>) -> Option<T> {
    serde_json::from_slice(&reply.ok()?.body).ok()
}

/// `None` if no cluster can have this name.
fn cluster_id(name: &str) -> Option<ClusterId> {
    (!name.is_empty() && HeaderValue::try_from(name).is_ok()).then(|| ClusterId::new(name))
}

fn node_at(at: Endpoint, name: String, id: NodeId, role: Role, cluster: ClusterId) -> Node {
    let api = Endpoint { name: Some(name.clone()), cluster: Some(cluster), ..at };
    Node { name, id, role, monitor: api.clone(), api }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_address_that_works_only_inside_is_replaced_by_the_host_of_the_url() {
        // The node is listed at the first address, and the report came from the second.
        for (listed, url, is_asked, is_client, has_own_port, reached) in [
            ("10.0.0.2:5001", "10.0.0.1:6001", false, false, true, "10.0.0.2:5001"),
            ("127.0.0.2:5001", "127.0.0.1:6001", false, false, true, "127.0.0.2:5001"),
            ("127.0.0.1:5001", "10.0.0.1:6001", false, false, true, "10.0.0.1:5001"),
            // Another node may have this port there.
            ("127.0.0.2:5001", "10.0.0.1:6001", false, false, false, "127.0.0.2:5001"),
            ("10.0.0.2:5001", "127.0.0.1:9", true, false, true, "127.0.0.1:9"),
            ("10.0.0.2:6001", "10.0.0.9:80", true, true, true, "10.0.0.2:6001"),
            ("127.0.0.1:6001", "10.0.0.9:80", true, true, true, "10.0.0.9:80"),
            ("127.0.0.1:6001/learner", "10.0.0.9:80/a", true, true, false, "10.0.0.9:80/a/learner"),
        ] {
            let (listed, url) = (listed.parse().unwrap(), url.parse().unwrap());
            let route = Route { listed, url, is_asked, is_client, has_own_port };
            assert_eq!(route.endpoint().await.to_string(), format!("http://{reached}"));
        }
    }
}
