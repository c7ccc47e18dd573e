//! Makes the [`Client`] of a command. The library has all rules for failover.
//!
//! - `transport` sends its requests with the certificates and the cluster checks of the nodes.
//! - `failure` gives its errors an exit code and a hint. `hints` rewrites the hints of nodes.

mod failure;
pub(crate) mod hints;
mod transport;

use std::path::Path;
use std::time::Duration;

use paxosd_client::Client;
use paxosd_config::{Config, Env};
use paxosd_http::resolver::RESOLVER;
use paxosd_http::{ClientLimits, HttpClient, Tls, sse};

use self::transport::Node;
pub(crate) use self::transport::why;
use crate::connect::config::told_cluster;
use crate::connect::credentials::{bearer, trusted};
use crate::endpoint::Endpoint;
use crate::output::exit::Failure;

/// The longest answer in bytes: ten thousand values of 25 KiB.
const ANSWER_BYTES_MAX: usize = 256 << 20;

/// How long a node may take to open a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a stream of events may be silent. A node sends a sign of life at every
/// [`sse::HEARTBEAT`]; when three are missing, the connection is dead.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(3 * sse::HEARTBEAT.as_secs());

/// A client for exactly these nodes.
pub(crate) fn client_of<'e>(
    http: &HttpClient,
    endpoints: impl IntoIterator<Item = &'e Endpoint>,
    timeout: Duration,
) -> Result<Client, Failure> {
    let nodes = endpoints.into_iter().map(|endpoint| Node::new(http, endpoint));
    Ok(Client::with_transports(nodes)?.with_timeout(timeout))
}

/// A client for a program that asks each node only a few times. It shows no token.
pub(crate) fn anonymous_client(tls: Tls) -> HttpClient {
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
pub(crate) fn http_client(config: Option<&Config>, env: &Env) -> Result<HttpClient, Failure> {
    Ok(anonymous_client(trusted(config, env)?).showing(bearer(config, env)?))
}

/// The same. If a file was named, with `flag` or in `env`, only nodes of its cluster are accepted.
pub(crate) fn http_client_of(
    config: &Config,
    flag: Option<&Path>,
    env: &Env,
) -> Result<HttpClient, Failure> {
    let client = http_client(Some(config), env)?;
    let cluster = told_cluster(config, flag, env);
    Ok(cluster.map_or(client.clone(), |cluster| client.within(cluster)))
}

/// A slow name server must not use up the time of a call.
pub(super) async fn await_names(endpoints: &[Endpoint]) {
    let hosts: Vec<&str> = endpoints.iter().map(|it| it.address.host.as_str()).collect();
    RESOLVER.await_any(&hosts).await;
}
