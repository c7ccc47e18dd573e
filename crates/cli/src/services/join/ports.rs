//! Serves the ports of a machine that is waiting to join. It responds to health probes, and to the
//! member that calls back to verify this machine's address. Without a response to its liveness
//! probe, Kubernetes would kill the waiting process.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use paxosd_config::{Config, MachineConfig, Url};
use paxosd_core::types::Role;
use paxosd_http::body::{json as json_response, parse_json, read_json};
use paxosd_http::{
    self, Address, Body, BodyLimit, Listener, Problem, Query, ServerLimits, Service, Tls,
};
use paxosd_node::access::Access;
use paxosd_node::machines::joins::{CALL_TIMEOUT, CHECK_PATH, KeyDelivery, proof};
use paxosd_storage::replace_private;
use serde_json::json;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::JOIN_REQUEST_INTERVAL;
use crate::connect::nodes::reports::WAITING_TO_JOIN_PREFIX;

/// The title of the error response that callers get while this machine waits to join.
const WAITING_TO_JOIN_TITLE: &str = "This machine waits to join its cluster";

/// The connection limits and timeouts of the ports while this machine waits to join.
const SERVER_LIMITS: ServerLimits = ServerLimits {
    connections_max: 256,
    header_read_timeout: CALL_TIMEOUT,
    stall_timeout: CALL_TIMEOUT,
    drain_timeout: Duration::ZERO,
};

/// Handles the callback from a cluster member, which verifies that the join request really came
/// from this machine's address.
pub(super) struct AddressCheckHandler {
    /// The random secret in this machine's join request.
    pub(super) join_secret: String,
    /// Where to store the shared key with which nodes authenticate each other, if the cluster sends
    /// it.
    pub(super) node_key_file: Option<PathBuf>,
}

/// Serves one port of a machine that is waiting to join, before its nodes run.
struct WaitingPortService {
    /// The TLS settings of this port.
    tls: Tls,
    /// Why the machine still waits.
    wait_reason: watch::Receiver<String>,
    /// Handles the callback with which a cluster member verifies this machine's address. It is set
    /// only on the peer port.
    address_check: Option<Arc<AddressCheckHandler>>,
}

/// Serves all ports of the machine `own` until the runtime is dropped.
pub(super) async fn serve_ports_while_joining(
    config: &Config,
    own: &MachineConfig,
    access: &Access,
    callback: AddressCheckHandler,
    reason: &watch::Sender<String>,
) -> anyhow::Result<()> {
    let client = config.named(&own.node_name(Role::Client));
    let host = client.and_then(|node| config.listen_host(node)).unwrap_or("::");
    let caller_port = config.callers.sockets.is_empty().then(|| own.caller_port());
    for (name, port, listed, callback) in [
        ("peer", own.open_peer_port(), &own.peer_listen_urls, Some(Arc::new(callback))),
        ("api", caller_port, &own.listen_urls, None),
        ("monitor", own.monitor_port, &own.monitor_listen_urls, None),
    ] {
        let default_url =
            |port| Url { is_https: config.callers_encrypt(), host: host.to_owned(), port };
        for url in Url::all_in(listed).chain(port.filter(|_| listed.is_empty()).map(default_url)) {
            let tls = match (config.callers.separate && callback.is_none(), url.is_https) {
                (false, _) => access.tls(),
                (true, true) => access.callers_tls.clone(),
                (true, false) => Tls::default(),
            };
            let listener =
                bind_listen_url(url).await.with_context(|| format!("open the {name} port"))?;
            let port = WaitingPortService {
                tls,
                wait_reason: reason.subscribe(),
                address_check: callback.clone(),
            };
            port.spawn_server(listener);
        }
    }
    for path in &config.callers.sockets {
        let listener = Listener::unix(path).with_context(|| format!("listen at {path}"))?;
        WaitingPortService {
            tls: Tls::default(),
            wait_reason: reason.subscribe(),
            address_check: None,
        }
        .spawn_server(listener);
    }
    Ok(())
}

async fn bind_listen_url(url: Url) -> Result<Listener, paxosd_http::BindError> {
    Ok(Listener::Tcp(if url.is_wildcard() {
        paxosd_http::bind_all(url.port).await?
    } else {
        paxosd_http::bind(&Address::new(url.host, url.port)).await?
    }))
}

impl WaitingPortService {
    fn spawn_server(self, listener: Listener) {
        let shutdown = (CancellationToken::new(), TaskTracker::new());
        tokio::spawn(paxosd_http::serve_fairly(
            listener,
            || SERVER_LIMITS,
            Arc::new(self),
            None,
            shutdown,
        ));
    }

    /// Responds to a health check as a running node without a quorum would: unhealthy. The response
    /// is healthy only if the query has one of etcd's options that skip the quorum check.
    fn health_response(&self, query: Query<'_>) -> Response<Body> {
        let is_healthy = query.get("serializable") == Some("true")
            || query.get("exclude") == Some("linearizable_read");
        let (status, word) = if is_healthy {
            (StatusCode::OK, "healthy")
        } else {
            (StatusCode::SERVICE_UNAVAILABLE, "unhealthy")
        };
        let checks = [json!({ "name": "quorum", "ok": false, "detail": self.wait_message() })];
        let checks = if is_healthy { &[] } else { &checks[..] };
        json_response(
            status,
            &json!({ "status": word, "health": is_healthy.to_string(), "checks": checks }),
        )
    }

    /// Returns the message that tells callers why this machine is still waiting to join.
    fn wait_message(&self) -> String {
        format!("{WAITING_TO_JOIN_PREFIX}: {}", *self.wait_reason.borrow())
    }
}

impl Service for WaitingPortService {
    async fn call(self: Arc<Self>, mut request: Request<Incoming>) -> Response<Body> {
        let result = match (request.uri().path(), &self.address_check) {
            // The path of a liveness probe may begin with a role, as in `/learner/livez`.
            (path, _) if path.ends_with("/livez") => Ok(json_response(StatusCode::OK, &json!({}))),
            ("/health" | "/readyz", _) => Ok(self.health_response(Query::of(request.uri()))),
            // No node runs yet, so there are no metrics.
            ("/metrics", _) => Ok(Response::new(Body::empty())),
            (CHECK_PATH, Some(callback)) => callback.respond(&mut request).await,
            _ => Err(Problem::unavailable(WAITING_TO_JOIN_TITLE, Duration::from_secs(1))
                .member("joining", true)
                .detail(self.wait_message())
                .hint(
                    "start the other members, or correct their addresses on this machine; if no \
                     member has data, restore a backup on one of them",
                )),
        };
        result.unwrap_or_else(Problem::into_response)
    }

    fn tls(&self) -> Tls {
        self.tls.clone()
    }
}

impl AddressCheckHandler {
    /// Responds with a proof that this machine knows `join_secret`. For a `POST`, first stores the
    /// node key that the request delivers.
    async fn respond(&self, request: &mut Request<Incoming>) -> Result<Response<Body>, Problem> {
        if request.method() == Method::POST {
            self.store_delivered_key(request).await?;
        }
        Ok(json_response(StatusCode::OK, &proof(&self.join_secret)))
    }

    /// Stores the shared node key that a cluster member delivers. The key must be on disk before
    /// the response is sent, because the cluster sends it only once.
    async fn store_delivered_key(&self, request: &mut Request<Incoming>) -> Result<(), Problem> {
        let limit = BodyLimit {
            name: "the limit of this call",
            bytes_max: 16 << 10,
            read_timeout: CALL_TIMEOUT,
        };
        let KeyDelivery { secret, keys } = parse_json(&read_json(request, &limit).await?)?;
        if proof(&secret) != proof(&self.join_secret) {
            return Err(Problem::forbidden("This machine has not asked you"));
        }
        let Some(file) = &self.node_key_file else { return Ok(()) };
        replace_private(file, keys.as_bytes()).map_err(|error| {
            Problem::unavailable("The key cannot be stored", JOIN_REQUEST_INTERVAL)
                .detail(error.to_string())
        })
    }
}
