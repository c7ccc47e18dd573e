//! Builds the [`Client`] for a command. Failover is implemented in the client library.
//!
//! - `transport` sends the client's requests, with certificates and a check of the node's cluster.
//! - `failure` gives the client's errors an exit code and a hint.
//! - `hints` rewrites the hints of nodes for the command line.

mod failure;
pub(crate) mod hints;
mod transport;

use std::path::Path;
use std::time::Duration;

use paxosd_client::Client;
use paxosd_config::{Config, Env};
use paxosd_http::resolver::RESOLVER;
use paxosd_http::{ClientLimits, HttpClient, Tls, sse};

use self::transport::NodeTransport;
pub(crate) use self::transport::describe_transport_error;
use crate::connect::config::expected_cluster_id;
use crate::connect::credentials::{load_bearer, load_client_tls};
use crate::endpoint::Endpoint;
use crate::output::exit::Failure;

/// The maximum size of a response in bytes: enough for ten thousand values of 25 KiB.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

/// How long a node may take to open a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a stream of events may be silent. A node sends a heartbeat every [`sse::HEARTBEAT`].
/// After three missed heartbeats, the connection is considered dead.
pub(crate) const EVENT_STREAM_IDLE_TIMEOUT: Duration =
    Duration::from_secs(3 * sse::HEARTBEAT.as_secs());

/// Returns a client that uses only the nodes at `endpoints`.
pub(crate) fn client_for_endpoints<'e>(
    http: &HttpClient,
    endpoints: impl IntoIterator<Item = &'e Endpoint>,
    timeout: Duration,
) -> Result<Client, Failure> {
    let nodes = endpoints.into_iter().map(|endpoint| NodeTransport::new(http, endpoint));
    Ok(Client::with_transports(nodes)?.with_timeout(timeout))
}

/// Returns an HTTP client that presents no token. Its limits suit a process that sends only a few
/// requests to each node.
pub(crate) fn anonymous_client(tls: Tls) -> HttpClient {
    let limits = ClientLimits {
        connect_timeout: CONNECT_TIMEOUT,
        idle_timeout: Duration::from_secs(5),
        idle_per_node_max: 2,
        answer_bytes_max: RESPONSE_BYTES_MAX,
    };
    HttpClient::with_tls(&limits, tls)
}

/// Returns an HTTP client with the user's token and certificates. `config` is the configuration
/// that lists the nodes, or `None` if the user gave URLs.
pub(crate) fn http_client(config: Option<&Config>, env: &Env) -> Result<HttpClient, Failure> {
    Ok(anonymous_client(load_client_tls(config, env)?).showing(load_bearer(config, env)?))
}

/// Like `http_client`, but if the cluster comes from a file (`flag`, `PAXOSD_CONFIG` or the
/// installed one), the client accepts only nodes of that cluster.
pub(crate) fn http_client_for_cluster(
    config: &Config,
    flag: Option<&Path>,
    env: &Env,
) -> Result<HttpClient, Failure> {
    let client = http_client(Some(config), env)?;
    let cluster = expected_cluster_id(config, flag, env);
    Ok(cluster.map_or(client.clone(), |cluster| client.within(cluster)))
}

/// Waits for the host names of `endpoints` to resolve, so that a slow name server does not use up
/// the timeout of the first call.
pub(super) async fn resolve_hosts(endpoints: &[Endpoint]) {
    let hosts: Vec<&str> = endpoints.iter().map(|it| it.address.host.as_str()).collect();
    RESOLVER.await_any(&hosts).await;
}
