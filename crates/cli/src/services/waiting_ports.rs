//! Serves the ports of a machine whose nodes do not run yet, because it waits to join a cluster or
//! to take over from etcd. It responds to health probes, and to calls from its peers. Without a
//! response to its liveness probe, Kubernetes would kill the waiting process.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response, StatusCode};
use paxosd_config::{Config, MachineConfig, Url};
use paxosd_core::types::Role;
use paxosd_http::access::SeparatePort;
use paxosd_http::body::json as json_response;
use paxosd_http::{self, Address, Body, Listener, Problem, Query, ServerLimits, Service, Tls};
use paxosd_node::access::Access;
use paxosd_node::machines::joins::CALL_TIMEOUT;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::connect::nodes::reports::{WAITING_TO_JOIN_PREFIX, WAITING_TO_TAKE_OVER_PREFIX};
use crate::output::exit::{Exit, Failure};

/// The connection limits and timeouts of the ports while this machine waits.
const SERVER_LIMITS: ServerLimits = ServerLimits {
    connections_max: 256,
    header_read_timeout: CALL_TIMEOUT,
    stall_timeout: CALL_TIMEOUT,
    drain_timeout: Duration::ZERO,
};

/// What a machine waits for, in the words that callers and the operator get.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wait {
    /// The title of the error response to a caller.
    title: &'static str,
    /// The text that precedes the current reason for the wait.
    prefix: &'static str,
    /// The name of a field of the error response that is `true`. Programs recognize the wait by it.
    field: &'static str,
    /// The hint of the error response.
    hint: &'static str,
    /// The error of a process that a signal stops while it waits.
    interruption: &'static str,
    /// The text of `/metrics`. No node runs yet, so nothing is measured.
    metrics: &'static str,
}

/// The calls that a waiting machine serves on its peer port.
pub(crate) trait PeerRoute: Send + Sync + 'static {
    /// What the machine waits for.
    const WAIT: Wait;

    /// Returns whether `path` is that of one of the calls.
    fn serves(path: &str) -> bool;

    /// Handles one of the calls.
    fn respond(
        &self,
        request: &mut Request<Incoming>,
    ) -> impl Future<Output = Result<Response<Body>, Problem>> + Send;
}

/// Serves one port of a waiting machine.
struct WaitingPortService<R> {
    /// The TLS settings of this port.
    tls: Tls,
    /// Why the machine still waits.
    wait_reason: watch::Receiver<String>,
    /// Handles the calls from peers. It is set only on the peer port.
    peer_route: Option<Arc<R>>,
}

impl Wait {
    pub(crate) const JOIN: Self = Self {
        title: "This machine waits to join its cluster",
        prefix: WAITING_TO_JOIN_PREFIX,
        field: "joining",
        hint: "if a member has given a reason, act on that reason. Otherwise start the other \
               members, or correct their addresses on this machine; if no member has data, restore \
               a backup on one of them",
        interruption: "stopped before it had joined the cluster",
        metrics: "",
    };

    pub(crate) const TAKEOVER: Self = Self {
        title: "This machine waits to take over from etcd",
        prefix: WAITING_TO_TAKE_OVER_PREFIX,
        field: "taking_over",
        hint: "docs/operate/takeover.md says how to go on, and how to go back to etcd",
        interruption: "stopped before it had taken over from etcd",
        // The alerts for a missing leader, both etcd's and ours, then fire for a stuck takeover.
        metrics: "etcd_server_has_leader 0\npaxosd_has_leader 0\n",
    };

    /// Runs `work` until it ends, or until SIGTERM or SIGINT arrives.
    pub(crate) async fn until_signal<T>(
        self,
        work: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        // PID 1 of a container receives only the signals for which it has installed a handler.
        let [terminate, interrupt] = [SignalKind::terminate(), SignalKind::interrupt()]
            .map(|kind| signal(kind).map_err(|error| Failure::io("watch for signals", &error)));
        let (mut terminate, mut interrupt) = (terminate?, interrupt?);
        tokio::select! {
            result = work => return result,
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        Err(Failure::new(Exit::Unavailable, self.interruption))
    }
}

/// Serves all ports of the machine `own` until the runtime is dropped.
pub(crate) async fn serve_ports_while_waiting<R: PeerRoute>(
    config: &Config,
    own: &MachineConfig,
    access: &Access,
    peer_route: Arc<R>,
    reason: &watch::Sender<String>,
) -> anyhow::Result<()> {
    serve_peer_port_while_waiting(config, own, access, peer_route, reason).await?;
    let service =
        |tls| WaitingPortService::<R> { tls, wait_reason: reason.subscribe(), peer_route: None };
    let caller_port = config.callers.sockets.is_empty().then(|| own.caller_port());
    for (name, port, listed) in [
        ("api", caller_port, &own.listen_urls),
        ("monitor", own.monitor_port, &own.monitor_listen_urls),
    ] {
        for url in listen_urls(config, own, port, listed) {
            let tls = match (config.callers.separate, url.is_https) {
                (false, _) => access.tls(),
                (true, true) => access.callers_tls.clone(),
                (true, false) => Tls::default(),
            };
            let listener =
                bind_listen_url(url).await.with_context(|| format!("open the {name} port"))?;
            service(tls).spawn_server(listener);
        }
    }
    for path in &config.callers.sockets {
        let listener = Listener::unix(path).with_context(|| format!("listen at {path}"))?;
        service(Tls::default()).spawn_server(listener);
    }
    Ok(())
}

/// Serves only the peer port of the machine `own` until the runtime is dropped.
pub(crate) async fn serve_peer_port_while_waiting<R: PeerRoute>(
    config: &Config,
    own: &MachineConfig,
    access: &Access,
    peer_route: Arc<R>,
    reason: &watch::Sender<String>,
) -> anyhow::Result<()> {
    for url in listen_urls(config, own, own.open_peer_port(), &own.peer_listen_urls) {
        let service = WaitingPortService {
            tls: access.tls(),
            wait_reason: reason.subscribe(),
            peer_route: Some(peer_route.clone()),
        };
        service.spawn_server(bind_listen_url(url).await.context("open the peer port")?);
    }
    Ok(())
}

/// Returns the URLs at which one port of `own` listens: those that are `listed`, or else `port`.
fn listen_urls(
    config: &Config,
    own: &MachineConfig,
    port: Option<u16>,
    listed: &[String],
) -> Vec<Url> {
    paxosd_node::listen_urls(config, config.named(&own.node_name(Role::Client)), port, listed)
}

async fn bind_listen_url(url: Url) -> Result<Listener, paxosd_http::BindError> {
    Ok(Listener::Tcp(if url.is_wildcard() {
        paxosd_http::bind_all(url.port).await?
    } else {
        paxosd_http::bind(&Address::new(url.host, url.port)).await?
    }))
}

impl<R: PeerRoute> WaitingPortService<R> {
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

    fn metrics_response() -> Response<Body> {
        let mut response = Response::new(Body::full(R::WAIT.metrics));
        let text_format = HeaderValue::from_static("text/plain; version=0.0.4");
        response.headers_mut().insert(CONTENT_TYPE, text_format);
        response
    }

    /// Returns the message that tells callers why this machine is still waiting.
    fn wait_message(&self) -> String {
        format!("{}: {}", R::WAIT.prefix, *self.wait_reason.borrow())
    }
}

impl<R: PeerRoute> Service for WaitingPortService<R> {
    async fn call(self: Arc<Self>, mut request: Request<Incoming>) -> Response<Body> {
        let result = match (request.uri().path(), &self.peer_route) {
            // The path of a liveness probe may begin with a role, as in `/learner/livez`.
            (path, _) if path.ends_with("/livez") => Ok(json_response(StatusCode::OK, &json!({}))),
            ("/health" | "/readyz", _) => Ok(self.health_response(Query::of(request.uri()))),
            ("/metrics", _) => Ok(Self::metrics_response()),
            (path, Some(route)) if R::serves(path) => {
                request.extensions_mut().insert(SeparatePort::Peers);
                route.respond(&mut request).await
            }
            _ => Err(Problem::unavailable(R::WAIT.title, Duration::from_secs(1))
                .member(R::WAIT.field, true)
                .detail(self.wait_message())
                .hint(R::WAIT.hint)),
        };
        result.unwrap_or_else(Problem::into_response)
    }

    fn tls(&self) -> Tls {
        self.tls.clone()
    }

    /// A gRPC client gives a share of its calls to each member that accepts its connection.
    fn takes_http2(&self) -> bool {
        self.peer_route.is_some()
    }
}
