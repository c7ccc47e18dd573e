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

use super::reports::ReportResponses;
use super::{Node, NodeListSource, Nodes};
use crate::connect::client::http_client;
use crate::connect::config::check_https_has_ca;
use crate::endpoint::Endpoint;
use crate::output::exit::{Exit, Failure};

/// How long a name may take to resolve, and a node to respond to a simple request.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(1);

/// Discovers the nodes of the cluster at `urls`.
pub(super) async fn discover_nodes(urls: Vec<Endpoint>, env: &Env) -> Result<Nodes, Failure> {
    check_https_has_ca(&urls, env)?;
    let client = http_client(None, env)?;
    let responses = ReportResponses::collect(&client, urls, |report| report.can_write).await;
    let best = responses.reports.into_iter().max_by_key(|(_, it)| (it.can_write, it.healthy()));
    let found = match (best, responses.endpoint_without_report_route) {
        (Some((url, report)), _) => nodes_from_report(&client, &url, report).await,
        (None, Some(url)) => nodes_from_gossip(&client, &url).await,
        (None, None) => None,
    };
    found.ok_or_else(|| {
        responses.refusal.unwrap_or_else(|| {
            let reasons = responses.failure_reasons.join("\n  ");
            Failure::new(Exit::Unavailable, format!("no node answers\n  {reasons}"))
                .hint("is the cluster running? Check the URLs of --url or PAXOSD_ENDPOINTS")
        })
    })
}

/// Builds the list of nodes from the `report` that `url` has returned. Returns `None` if the
/// cluster name in the report is invalid.
pub(super) async fn nodes_from_report(
    client: &HttpClient,
    url: &Endpoint,
    report: Cluster,
) -> Option<Nodes> {
    let cluster = cluster_id(&report.cluster)?;
    if let Some(epoch) = report.epoch.as_deref().and_then(|hex| u64::from_str_radix(hex, 16).ok()) {
        cluster.set_epoch(EpochDigest(epoch));
    }
    let listed = report.nodes.iter().filter_map(|node| {
        Some((node, NodeId::new(node.id.into()).ok()?, node.api.parse::<Endpoint>().ok()?))
    });
    let listed: Vec<_> = listed.collect();
    let reporter = listed.iter().find(|(node, ..)| report.asked.as_ref() == Some(&node.name));
    let reporter = reporter.map(|(.., api)| api);
    let mut routes = JoinSet::new();
    for (node, id, api) in &listed {
        let same_port = listed.iter().filter(|(.., it)| it.address.port == api.address.port);
        let route = ReachabilityFacts {
            listed_endpoint: api.clone(),
            report_url: url.clone(),
            // A client node forwards requests to the other nodes of its machine. So a report from
            // the client node counts for those nodes too.
            sent_the_report: reporter.is_some_and(|reporter_api| {
                reporter_api == api
                    || reporter_api.address == api.address && reporter_api.prefix.is_empty()
            }),
            uses_client_node_port: node.role == Role::Client || !api.prefix.is_empty(),
            has_own_port: same_port.count() == 1,
        };
        let name = node.name.clone();
        let id = *id;
        let role = node.role;
        let cluster = cluster.clone();
        routes.spawn(
            async move { node_at(route.reachable_endpoint().await, name, id, role, cluster) },
        );
    }
    let mut all = routes.join_all().await;
    all.sort_by_key(|node| node.id);
    Some(Nodes {
        client: client.within(cluster),
        all,
        source: NodeListSource::Report(Box::new(report)),
    })
}

/// The facts that determine at which endpoint this process can reach a node.
struct ReachabilityFacts {
    /// The node's address as the cluster's report (`GET /cluster`) lists it.
    listed_endpoint: Endpoint,
    /// The URL from which this process fetched that report.
    report_url: Endpoint,
    /// Whether the report came from this node, or from the client node of its machine.
    sent_the_report: bool,
    /// Whether the node is reached through the port of a client node.
    uses_client_node_port: bool,
    /// Whether no other node has the same port.
    has_own_port: bool,
}

impl ReachabilityFacts {
    /// Returns the endpoint at which this process should reach the node. That is normally
    /// `listed_endpoint`. It is derived from `report_url` instead if the listed address works only
    /// inside the cluster, or if `report_url` is known to reach this node.
    async fn reachable_endpoint(self) -> Endpoint {
        let address = &self.listed_endpoint.address;
        let url = self.report_url;
        let lookup = || timeout(DISCOVERY_TIMEOUT, RESOLVER.resolve(&address.host, address.port));
        let is_internal = is_loopback(address) && !is_loopback(&url.address)
            || !lookup().await.is_ok_and(|found| found.is_ok());
        // Reach the node through `url` if the report came from there. But if the node is served on
        // a client node's port, prefer its listed address when that is reachable: `url` may be a
        // load balancer, which would pick another client node next time.
        if self.sent_the_report && (is_internal || !self.uses_client_node_port) {
            let has_prefix = url.prefix.ends_with(&self.listed_endpoint.prefix);
            let prefix = if has_prefix {
                url.prefix.clone()
            } else {
                url.prefixed_path(&self.listed_endpoint.prefix)
            };
            Endpoint { prefix, ..url }
        } else if is_internal && self.has_own_port {
            // The listed host is not reachable from here. Assume that the node runs in a container,
            // which publishes the same port on the host of `url`.
            Endpoint {
                address: Address::new(url.address.host, address.port),
                ..self.listed_endpoint
            }
        } else {
            self.listed_endpoint
        }
    }
}

fn is_loopback(address: &Address) -> bool {
    address.host == "localhost" || address.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// Discovers the nodes through a node of the first release, which has no `GET /cluster`. Gossip
/// carries no names, so each node's name is read from its `/health`.
async fn nodes_from_gossip(client: &HttpClient, url: &Endpoint) -> Option<Nodes> {
    /// A node's list of the nodes that it knows from gossip, by id.
    #[derive(Deserialize)]
    struct GossipNodes {
        nodes: BTreeMap<u64, Peer>,
    }
    /// The role and the address of one node in `GossipNodes`.
    #[derive(Deserialize)]
    struct Peer {
        role: String,
        address: String,
        port: u16,
    }
    /// The response to a gossip message, which names the cluster.
    #[derive(Deserialize)]
    struct GossipResponse {
        cluster: String,
    }
    /// The part of the response to `/health` that names the node.
    #[derive(Deserialize)]
    struct Health {
        name: String,
    }

    let known: GossipNodes = parse_json_reply(
        client.get(&url.address, &url.prefixed_path("/gossip/nodes"), DISCOVERY_TIMEOUT).await,
    )?;
    // Send an empty gossip message, which changes nothing. Only the response to such a message
    // names the cluster.
    let path = url.prefixed_path("/gossip");
    let empty = Bytes::from_static(br#"{"sender_id":1}"#);
    let greeting: GossipResponse =
        parse_json_reply(client.post_json(&url.address, &path, empty, DISCOVERY_TIMEOUT).await)?;
    let cluster = cluster_id(&greeting.cluster)?;
    let client = client.strictly_within(cluster.clone());
    let mut asking = JoinSet::new();
    for (id, peer) in known.nodes {
        let id = NodeId::new(id).ok()?;
        let role = peer.role.parse::<Role>().ok()?;
        let client = client.clone();
        let cluster = cluster.clone();
        asking.spawn(async move {
            let address = Address::new(peer.address, peer.port);
            let health: Option<Health> =
                parse_json_reply(client.get(&address, "/health", DISCOVERY_TIMEOUT).await);
            let name = health.map_or_else(|| format!("{role} {id}"), |health| health.name);
            node_at(address.into(), name, id, role, cluster)
        });
    }
    let mut all = asking.join_all().await;
    all.sort_by_key(|node| node.id);
    Some(Nodes { client, all, source: NodeListSource::Gossip(greeting.cluster) })
}

fn parse_json_reply<T: DeserializeOwned>(reply: Result<Reply, ClientError>) -> Option<T> {
    serde_json::from_slice(&reply.ok()?.body).ok()
}

/// Returns the id for the cluster name `name`, or `None` if the name is not valid.
fn cluster_id(name: &str) -> Option<ClusterId> {
    (!name.is_empty() && HeaderValue::from_bytes(name.as_bytes()).is_ok())
        .then(|| ClusterId::new(name))
}

/// Builds a `Node` whose API and monitor endpoints are both `at`.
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
        for (listed, url, is_reporter, is_client, has_own_port, reached) in [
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
            let route = ReachabilityFacts {
                listed_endpoint: listed,
                report_url: url,
                sent_the_report: is_reporter,
                uses_client_node_port: is_client,
                has_own_port,
            };
            assert_eq!(route.reachable_endpoint().await.to_string(), format!("http://{reached}"));
        }
    }
}
