//! Lists the nodes of the cluster that a command addresses, either from a configuration file or by
//! discovery from a URL.
//!
//! `discover` finds the nodes from a URL. `reports` requests their reports on the whole cluster.

mod discover;
pub(crate) mod reports;

use std::path::Path;

use paxosd_config::{Config, Env, NodeConfig};
use paxosd_core::backup::archive::is_drill;
use paxosd_core::types::{NodeId, Role};
use paxosd_http::{Address, HttpClient};
use paxosd_survey::Cluster;
use paxosd_survey::cluster::Machine;

use self::reports::ReportResponses;
use crate::connect::client::{http_client, http_client_for_cluster};
use crate::connect::config::{
    endpoint_of, expected_cluster_id, given_urls, has_cluster_file, load_cluster_config,
};
use crate::endpoint::Endpoint;
use crate::output::exit::{Exit, Failure};

/// The nodes of one cluster.
#[derive(Debug)]
pub(crate) struct Nodes {
    /// The HTTP client for these nodes, with the user's token. It rejects nodes of other clusters.
    pub client: HttpClient,
    /// All nodes whose address is known.
    pub all: Vec<Node>,
    /// Where the list of nodes came from.
    pub source: NodeListSource,
}

/// The source of a list of nodes.
#[derive(Debug)]
pub(crate) enum NodeListSource {
    /// The nodes are listed in this configuration file.
    File(Box<Config>),
    /// The nodes are listed in this report, which the node at a given URL sent.
    Report(Box<Cluster>),
    /// The nodes were discovered from the gossip of one node, because that node runs the first
    /// release and has no `GET /cluster`. The string is the name of its cluster.
    Gossip(String),
}

/// A node, and how this machine reaches it.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub name: String,
    pub id: NodeId,
    pub role: Role,
    /// The endpoint of the node's API port.
    pub api: Endpoint,
    /// The endpoint for requests about the node's state. The API port serves those requests too.
    pub monitor: Endpoint,
}

impl Nodes {
    /// Finds the nodes of the cluster at `urls`. Without URLs, uses the first of: the file `flag`,
    /// `PAXOSD_ENDPOINTS`, `PAXOSD_CONFIG`, the installed file, and the cluster of `paxosd dev`.
    ///
    /// If URLs are given but lead to no cluster, this fails. It never falls back to another
    /// cluster.
    pub(crate) async fn find(
        urls: &[Endpoint],
        flag: Option<&Path>,
        env: &Env,
    ) -> Result<Self, Failure> {
        let Some(urls) = given_urls(urls, flag, env)? else {
            return Self::from_config(load_cluster_config(flag, env)?, flag, env);
        };
        // Prefer the configuration file if it lists all these URLs, because it then describes the
        // same cluster. It also provides the CA and the shared node key, and works while the nodes
        // at the URLs are down.
        let file =
            has_cluster_file(None, env).then(|| load_cluster_config(None, env).ok()).flatten();
        match file.filter(|config| urls.iter().all(|url| is_api_port_in(config, url))) {
            Some(config) => Self::from_config(config, None, env),
            None => discover::discover_nodes(urls, env).await,
        }
    }

    /// Repeats `find` for a long-running command, during which machines may be added and removed.
    /// If the URLs or the file are out of date, the nodes in `self` are queried for the current
    /// members. Returns `None` if the caller should keep using `self`.
    pub(crate) async fn rediscover(
        &self,
        urls: &[Endpoint],
        flag: Option<&Path>,
        env: &Env,
    ) -> Option<Self> {
        // The address of a former machine may now belong to a cluster that only tests a restore (a
        // drill). Do not switch from the real cluster to such a test cluster.
        let found = Self::find(urls, flag, env).await.ok();
        let found = found.filter(|nodes| !nodes.is_restore_drill() || self.is_restore_drill());
        let has_same_epoch = |new: &Cluster| match &self.source {
            NodeListSource::Report(old) => old.epoch == new.epoch,
            NodeListSource::File(_) | NodeListSource::Gossip(_) => true,
        };
        let (client, is_file) = match found.as_ref().map(|nodes| (&nodes.source, &nodes.client)) {
            Some((NodeListSource::Report(report), _))
                if report.can_write && has_same_epoch(report) =>
            {
                return found;
            }
            Some((NodeListSource::File(it), _))
                if it.machines.is_empty() || it.callers.separate =>
            {
                return found;
            }
            Some((NodeListSource::File(_), client)) => (client.clone(), true),
            Some(_) | None => (http_client(None, env).ok()?, false),
        };
        let known = self.with_role(Role::Client).map(|it| it.api.clone()).collect();
        let reports = ReportResponses::collect(&client, known, |it| it.can_write).await.reports;
        match reports.into_iter().max_by_key(|(_, it)| (it.can_write, it.healthy())) {
            Some((url, report)) if report.machines_in_log || !is_file => {
                discover::nodes_from_report(&client, &url, report).await
            }
            // None of the previously discovered nodes responds. That may be only an outage, and the
            // configuration file may be outdated. So switch to the file's nodes only if one of them
            // reports that its cluster accepts writes.
            None if is_file && matches!(self.source, NodeListSource::Report(_)) => {
                let listed = found.iter().flat_map(|it| it.with_role(Role::Client));
                let listed = listed.map(|it| it.api.clone()).collect();
                let reports =
                    ReportResponses::collect(&client, listed, |it| it.can_write).await.reports;
                found.filter(|_| reports.iter().any(|(_, it)| it.can_write))
            }
            // The known nodes may have refused the request because a restore has given their
            // cluster a new identity. So query them again, and this time accept any cluster id.
            None if found.is_none() => {
                let unchecked = |node: &Node| Endpoint { cluster: None, ..node.api.clone() };
                discover::discover_nodes(self.with_role(Role::Client).map(unchecked).collect(), env)
                    .await
                    .ok()
            }
            Some(_) | None => found,
        }
    }

    /// Whether these nodes form a cluster that exists only to test a restore.
    fn is_restore_drill(&self) -> bool {
        is_drill(match &self.source {
            NodeListSource::File(config) => &config.cluster.name,
            NodeListSource::Report(report) => &report.cluster,
            NodeListSource::Gossip(name) => name,
        })
    }

    fn from_config(config: Config, flag: Option<&Path>, env: &Env) -> Result<Self, Failure> {
        let cluster = expected_cluster_id(&config, flag, env);
        let node = |node: &NodeConfig| {
            let is_https = config.scheme() == "https";
            let endpoint_at = |location| Endpoint { is_https, ..endpoint_of(node, location, env) };
            let [api, monitor] = [config.api_entrance(node), config.state_entrance(node)]
                .map(|location| endpoint_at(location).restricted_to_cluster(cluster.clone()));
            Node { name: node.name.clone(), id: node.id, role: node.role, api, monitor }
        };
        Ok(Self {
            client: http_client_for_cluster(&config, flag, env)?,
            all: config.nodes.iter().map(node).collect(),
            source: NodeListSource::File(Box::new(config)),
        })
    }

    /// The nodes of `role`.
    pub(crate) fn with_role(&self, role: Role) -> impl Iterator<Item = &Node> {
        self.all.iter().filter(move |node| node.role == role)
    }

    /// The machines, if the configuration has them.
    pub(crate) fn machines(&self) -> Vec<Machine> {
        match &self.source {
            NodeListSource::File(config) => config.machines.iter().map(Machine::from).collect(),
            NodeListSource::Report(report) => report.machines.clone(),
            NodeListSource::Gossip(_) => Vec::new(),
        }
    }

    /// Returns the node with this name or id, or all nodes of the machine with this name.
    pub(crate) fn by_node_or_machine_name(&self, name: &str) -> Result<Vec<&Node>, Failure> {
        let machines = self.machines();
        let Some(machine) = Machine::find(&machines, name) else {
            return Ok(vec![self.by_name_or_id(name)?]);
        };
        Ok(self.all.iter().filter(|node| machine.nodes.contains(&node.name)).collect())
    }

    /// Returns the node with this name or id. If `name` is a machine, returns its node with `role`.
    pub(crate) fn by_name_or_machine_role(&self, name: &str, role: Role) -> Result<&Node, Failure> {
        let found = self.by_node_or_machine_name(name)?.into_iter().find(|node| node.role == role);
        found.map_or_else(|| self.by_name_or_id(name), Ok)
    }

    /// The node with this name or id.
    pub(crate) fn by_name_or_id(&self, name: &str) -> Result<&Node, Failure> {
        let by_id = || self.all.iter().find(|node| node.id.to_string() == name);
        self.all.iter().find(|node| node.name == name).or_else(by_id).ok_or_else(|| {
            let names: Vec<&str> = self.all.iter().map(|node| node.name.as_str()).collect();
            let machines: Vec<String> = self.machines().into_iter().map(|it| it.name).collect();
            let (names, machines) = (names.join(", "), machines.join(", "));
            let message = if machines.is_empty() {
                format!("there is no node `{name}`; the nodes are {names}")
            } else {
                format!("there is no machine or node `{name}`; there are {machines}, with {names}")
            };
            Failure::new(Exit::Usage, message)
        })
    }
}

/// Whether `url` is the API port of a node of `config`.
fn is_api_port_in(config: &Config, url: &Endpoint) -> bool {
    let has_address = |node: &NodeConfig| url.address == Address::new(&node.host, node.api_port);
    let is_https = config.scheme() == "https";
    !config.callers.separate
        && url.prefix.is_empty()
        && (is_https || !url.is_https)
        && config.nodes.iter().any(has_address)
}
