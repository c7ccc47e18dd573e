//! Finds the cluster, and builds a client with the user's credentials.
//!
//! Most commands need only `connect`, which returns a client for the gateways (the client nodes).
//! The modules, from the lowest to the highest:
//!
//! - `dev`: the directory and the control socket of a local cluster that `paxosd dev` runs.
//! - `etcd_member`: finds the member that `paxosd etcd` runs in this container.
//! - `credentials`: the token and the certificates that this process presents.
//! - `config`: finds the configuration file or the URLs of the cluster.
//! - `client`: builds clients for given nodes, and turns their errors into exit codes and hints.
//! - `nodes`: lists all nodes of the cluster, from its file or by querying a node.

pub(crate) mod client;
pub(crate) mod config;
pub(crate) mod credentials;
pub(crate) mod dev;
pub(crate) mod etcd_member;
pub(crate) mod nodes;

use std::time::Duration;

use paxosd_client::Client;
use paxosd_client::internal::Overview;
use paxosd_config::{Config, Env};
use paxosd_core::types::Role;

use crate::args::{GatewayArgs, OverviewArgs};
use crate::connect::client::{client_for_endpoints, http_client, resolve_hosts};
use crate::connect::config::{
    check_https_has_ca, endpoint_of, expected_cluster_id, given_urls, load_cluster_config,
};
use crate::connect::nodes::{NodeListSource, Nodes};
use crate::endpoint::Endpoint;
use crate::output::exit::{Exit, Failure};

/// Returns a client for the client nodes (gateways) that `args` or the environment name.
pub(crate) async fn connect(args: &GatewayArgs, env: &Env) -> Result<Client, Failure> {
    find_gateways(args, &[Role::Client], env).await?.client(args, env)
}

/// Returns a handle for listing leases, locks or key usage, with the prefix and the limit of
/// `args`.
pub(crate) async fn connect_for_overview(
    args: &OverviewArgs,
    env: &Env,
) -> Result<Overview, Failure> {
    let client = connect(&args.gateways, env).await?.with_stale_reads(args.stale);
    Ok(client.overview(&args.prefix, args.limit.unwrap_or(u64::MAX)))
}

/// The nodes to which a subcommand sends its requests.
#[derive(Debug)]
pub(crate) struct Gateways {
    /// The nodes in the order in which they are tried. There is at least one.
    pub endpoints: Vec<Endpoint>,
    /// The role of these nodes. It is `Client` unless `--node` names another kind of node.
    pub role: Role,
    /// The configuration that names the nodes; `None` if their URLs were given.
    pub config: Option<Config>,
}

impl Gateways {
    /// Builds a client for these nodes, with the user's credentials and the timeout in `args`.
    pub(crate) fn client(&self, args: &GatewayArgs, env: &Env) -> Result<Client, Failure> {
        let http = http_client(self.config.as_ref(), env)?;
        let client =
            client_for_endpoints(&http, &self.endpoints, Duration::from_millis(args.timeout_ms))?;
        Ok(client.without_gateways(self.role != Role::Client))
    }
}

/// Finds the nodes that `args` or the environment name. `--node` must name a node with one of
/// `roles`.
pub(crate) async fn find_gateways(
    args: &GatewayArgs,
    roles: &[Role],
    env: &Env,
) -> Result<Gateways, Failure> {
    let Some(name) = &args.node else {
        let (endpoints, config) = client_node_endpoints(args, env)?;
        resolve_hosts(&endpoints).await;
        return Ok(Gateways { endpoints, role: Role::Client, config });
    };
    let nodes = Nodes::find(&args.urls, args.config.as_deref(), env).await?;
    let node = nodes.by_name_or_machine_role(name, Role::Client)?;
    let role = node.role;
    if !roles.contains(&role) {
        let roles: Vec<&str> = roles.iter().map(|role| role.as_str()).collect();
        let message =
            format!("{name} is {}; ask a {}", with_article(node.role), roles.join(" or a "));
        return Err(Failure::new(Exit::Usage, message));
    }
    let endpoints = vec![node.api.clone()];
    resolve_hosts(&endpoints).await;
    let config = match nodes.source {
        NodeListSource::File(config) => Some(*config),
        NodeListSource::Report(_) | NodeListSource::Gossip(_) => None,
    };
    Ok(Gateways { endpoints, role, config })
}

/// Returns the endpoints of the client nodes, and the configuration if they come from one.
fn client_node_endpoints(
    args: &GatewayArgs,
    env: &Env,
) -> Result<(Vec<Endpoint>, Option<Config>), Failure> {
    if let Some(urls) = given_urls(&args.urls, args.config.as_deref(), env)? {
        check_https_has_ca(&urls, env)?;
        return Ok((urls, None));
    }
    let config = load_cluster_config(args.config.as_deref(), env)?;
    let cluster = expected_cluster_id(&config, args.config.as_deref(), env);
    let api_of = |node| {
        endpoint_of(node, config.api_entrance(node), env).restricted_to_cluster(cluster.clone())
    };
    let clients: Vec<Endpoint> = config.with_role(Role::Client).map(api_of).collect();
    if clients.is_empty() {
        return Err(Failure::new(Exit::Usage, "the configuration lists no client node")
            .hint("name a node with --url or --node"));
    }
    Ok((clients, Some(config)))
}

/// Returns the role's name with "a" or "an", for a message.
fn with_article(role: Role) -> String {
    let article = if role == Role::Acceptor { "an" } else { "a" };
    format!("{article} {}", role.as_str())
}
