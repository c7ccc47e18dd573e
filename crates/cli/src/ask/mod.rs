//! Makes the [`Client`] of a command. The library has all rules for failover.
//!
//! - `transport` sends its requests with the certificates and the cluster checks of the nodes.
//! - `failure` gives its errors an exit code and a hint. `hints` rewrites the hints of nodes.

mod failure;
pub(super) mod hints;
mod transport;

use std::path::Path;
use std::time::Duration;

use paxosd_client::Client;
use paxosd_client::internal::Overview;
use paxosd_config::{Config, Env};
use paxosd_core::types::Role;
use paxosd_http::{ClientLimits, HttpClient, Tls, sse};

use self::transport::Node;
pub(super) use self::transport::why;
use super::args::{GatewayArgs, OverviewArgs};
use super::endpoint::{Endpoint, Gateways, find_gateways, told_cluster};
use super::exit::Failure;
use super::token::{bearer, trusted};

/// The longest answer in bytes: ten thousand values of 25 KiB.
const ANSWER_BYTES_MAX: usize = 256 << 20;

/// How long a node may take to open a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a stream of events may be silent. A node sends a sign of life at every
/// [`sse::HEARTBEAT`]; when three are missing, the connection is dead.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(3 * sse::HEARTBEAT.as_secs());

/// The client for the gateways that `args` or the environment name.
pub(super) async fn connect(args: &GatewayArgs, env: &Env) -> Result<Client, Failure> {
    find_gateways(args, &[Role::Client], env).await?.client(args, env)
}

/// What `args` ask to see of the store.
pub(super) async fn overview(args: &OverviewArgs, env: &Env) -> Result<Overview, Failure> {
    let client = connect(&args.gateways, env).await?.with_stale_reads(args.stale);
    Ok(client.overview(&args.prefix, args.limit))
}

/// A client for exactly these nodes.
pub(super) fn client_of<'e>(
    http: &HttpClient,
    endpoints: impl IntoIterator<Item = &'e Endpoint>,
    timeout: Duration,
) -> Result<Client, Failure> {
    let nodes = endpoints.into_iter().map(|endpoint| Node::new(http, endpoint));
    Ok(Client::with_transports(nodes)?.with_timeout(timeout))
}

impl Gateways {
    pub(super) fn client(&self, args: &GatewayArgs, env: &Env) -> Result<Client, Failure> {
        let http = http_client(self.config.as_ref(), env)?;
        let client = client_of(&http, &self.endpoints, Duration::from_millis(args.timeout_ms))?;
        Ok(client.without_gateways(self.role != Role::Client))
    }
}

/// A client for a program that asks each node only a few times. It shows no token.
pub(super) fn anonymous_client(tls: Tls) -> HttpClient {
    let limits = ClientLimits {
        connect_timeout: CONNECT_TIMEOUT,
        idle_timeout: Duration::from_secs(5),
        idle_per_node_max: 2,
        answer_bytes_max: ANSWER_BYTES_MAX,
    };
    HttpClient::with_tls(&limits, tls)
}

/// The same, with the user's token if there is one. `config` names the nodes that are asked, unless
/// the user gave their URLs.
pub(super) fn http_client(config: Option<&Config>, env: &Env) -> Result<HttpClient, Failure> {
    Ok(anonymous_client(trusted(config, env)?).showing(bearer(config, env)?))
}

/// The same. If a file was named, with `flag` or in `env`, only nodes of its cluster are accepted.
pub(super) fn http_client_of(
    config: &Config,
    flag: Option<&Path>,
    env: &Env,
) -> Result<HttpClient, Failure> {
    let client = http_client(Some(config), env)?;
    let cluster = told_cluster(config, flag, env);
    Ok(cluster.map_or(client.clone(), |cluster| client.within(cluster)))
}
