//! HTTP as this node serves it: the table of routes by role, and who answers each.

mod brief;
pub(in crate::node) mod common;
mod elsewhere;
mod etcd;
pub mod files;
pub(in crate::node) mod keys;
pub(in crate::node) mod outcome;
mod revision;
pub(in crate::node) mod sizes;

use std::future::ready;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{CONTENT_ENCODING, HeaderMap};
use hyper::{Method, Request, Response};
use tokio::net::TcpListener;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, info};

use self::files::Port;
use self::sizes::node_call_bytes_max;
use super::gateway::get_responses::restore_responses;
use super::gateway::{Feed, etcd as etcd_api};
use super::gossip::GossipHandle;
use super::inbox::Inboxes;
use super::survey::{LiveCluster, Send};
use super::{Roles, Shared, page};
use crate::etcd::{Rpc, route_of};
use crate::http::body::{pretty, read, read_json, within_room};
use crate::http::link::{self, InboundLinks};
use crate::http::routes::RouteError;
use crate::http::{
    Body, BodyLimit, Caller, Needs, OfCluster, Problem, Query, Right, Router, ServerLimits,
    Service, Tls, serve,
};
use crate::types::{NodeId, Role};

/// How long a body may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// How long an idle connection is kept: longer than callers and proxies keep theirs, for a request
/// that meets our close gets no answer. nginx and most load balancers close after 60 s, Go and Rust
/// after 90 s, others after 120 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(125);

/// Everything that an answer may need.
#[derive(Clone)]
pub struct App {
    /// The node.
    pub shared: Arc<Shared>,
    /// Its roles.
    pub roles: Roles,
    /// Gossip.
    pub gossip: GossipHandle,
    /// Where links of peers are taken up.
    pub inbound: Arc<InboundLinks<Arc<Inboxes>>>,
    /// Surveys of the cluster.
    pub live: LiveCluster,
    /// Changes of keys, for all watches of this node.
    pub feed: Feed,
}

impl std::fmt::Debug for App {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("App").field("node", &self.shared.me.name).finish_non_exhaustive()
    }
}

pub(super) type Answer = Result<Response<Body>, Problem>;

/// What can be called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Endpoint {
    Health,
    Livez,
    Readyz,
    Metrics,
    ViewLogs,
    Cluster,
    ClusterEvents,
    Page,
    PageFile,
    Gossip,
    GossipNodes,
    Peer,
    Propose,
    Heartbeat,
    Members,
    ChangeMembers,
    Prepare,
    Accept,
    Learn,
    GetValues,
    Value,
    Watch,
    Outcome,
    Deliveries,
    Backup,
    Send,
    Request,
    Notify,
    Read,
    GetResponses,
    Keys,
    Key,
    LookUpKeys,
    RecallAnswer,
    SaveKeys,
    WatchKeys,
    ReadKeys,
    PutKey,
    DeleteKey,
    Txn,
    RaiseRevision,
    KeyEvents,
    Leases,
    Lease,
    GrantLease,
    RenewLease,
    RevokeLease,
    EtcdVersion,
    Etcd(Rpc),
}

/// A call, what a caller needs for it, and who answers.
type Route = (Method, &'static str, Needs, Endpoint);

const OPEN: Needs = Needs::Nothing;
const READ: Needs = Needs::OneOf(&[Right::Read]);
const WRITE: Needs = Needs::OneOf(&[Right::Write]);
/// For transactions, which do both.
const READ_AND_WRITE: Needs = Needs::AllOf(&[Right::Read, Right::Write]);
const ADMINISTER: Needs = Needs::OneOf(&[Right::Administer]);
const READ_OR_WRITE: Needs = Needs::OneOf(&[Right::Read, Right::Write]);
/// For what became of a write: whoever has sent it may ask.
const OUTCOME: Needs = READ_OR_WRITE;

/// What every monitor port serves; it takes no write.
const MONITOR: &[Route] = &[
    (Method::GET, "/health", OPEN, Endpoint::Health),
    (Method::GET, "/livez", OPEN, Endpoint::Livez),
    (Method::GET, "/readyz", OPEN, Endpoint::Readyz),
    (Method::GET, "/view-logs", READ, Endpoint::ViewLogs),
    (Method::GET, "/metrics", READ, Endpoint::Metrics),
    (Method::GET, "/cluster", READ, Endpoint::Cluster),
    (Method::GET, "/cluster/events", READ, Endpoint::ClusterEvents),
    (Method::GET, "/", READ, Endpoint::Page),
    (Method::GET, "/page/{file}", READ, Endpoint::PageFile),
];

/// What every api port serves beside that.
const EVERY_ROLE: &[Route] = &[
    (Method::POST, "/gossip", Needs::Node, Endpoint::Gossip),
    (Method::GET, "/gossip/nodes", READ, Endpoint::GossipNodes),
    (Method::GET, link::PATH, Needs::Node, Endpoint::Peer),
];

fn role_routes(role: Role) -> impl Iterator<Item = &'static Route> {
    let etcd = if role == Role::Client { etcd::ROUTES } else { &[] };
    own_routes(role).iter().chain(etcd)
}

const fn own_routes(role: Role) -> &'static [Route] {
    match role {
        Role::Proposer => &[
            (Method::POST, "/propose", WRITE, Endpoint::Propose),
            (Method::POST, "/heartbeat", WRITE, Endpoint::Heartbeat),
            (Method::GET, "/members", READ, Endpoint::Members),
            (Method::POST, "/members", ADMINISTER, Endpoint::ChangeMembers),
            (Method::GET, "/requests/{id}", OUTCOME, Endpoint::Request),
        ],
        Role::Acceptor => &[
            (Method::POST, "/prepare", ADMINISTER, Endpoint::Prepare),
            (Method::POST, "/accept", ADMINISTER, Endpoint::Accept),
        ],
        Role::Learner => &[
            (Method::POST, "/learn", ADMINISTER, Endpoint::Learn),
            (Method::GET, "/get-values", READ, Endpoint::GetValues),
            (Method::GET, "/values/{index}", READ, Endpoint::Value),
            (Method::GET, "/watch", READ, Endpoint::Watch),
            (Method::GET, "/requests/{id}", OUTCOME, Endpoint::Outcome),
            (Method::GET, "/deliveries/{client}", READ, Endpoint::Deliveries),
            (Method::GET, "/backup", READ, Endpoint::Backup),
            (Method::GET, "/keys", READ, Endpoint::Keys),
            (Method::GET, "/keys/{*key}", READ, Endpoint::Key),
            (Method::POST, "/keys", Needs::Node, Endpoint::LookUpKeys),
            (Method::POST, "/answers", Needs::Node, Endpoint::RecallAnswer),
            (Method::POST, "/watch", Needs::Node, Endpoint::WatchKeys),
            (Method::POST, "/saved-keys", Needs::Node, Endpoint::SaveKeys),
        ],
        Role::Client => &[
            (Method::POST, "/send", WRITE, Endpoint::Send),
            (Method::GET, "/requests/{id}", OUTCOME, Endpoint::Request),
            (Method::POST, "/notify", WRITE, Endpoint::Notify),
            (Method::GET, "/read", READ, Endpoint::Read),
            (Method::GET, "/get-responses", READ, Endpoint::GetResponses),
            (Method::GET, "/keys", READ, Endpoint::ReadKeys),
            (Method::GET, "/keys/{*key}", READ, Endpoint::ReadKeys),
            (Method::PUT, "/keys/{*key}", WRITE, Endpoint::PutKey),
            (Method::DELETE, "/keys/{*key}", WRITE, Endpoint::DeleteKey),
            (Method::POST, "/txn", READ_AND_WRITE, Endpoint::Txn),
            (Method::POST, "/revision", WRITE, Endpoint::RaiseRevision),
            (Method::GET, "/watch/keys", READ, Endpoint::KeyEvents),
            (Method::GET, "/leases", READ, Endpoint::Leases),
            (Method::POST, "/leases", WRITE, Endpoint::GrantLease),
            (Method::GET, "/leases/{id}", READ, Endpoint::Lease),
            (Method::POST, "/leases/{id}", WRITE, Endpoint::RenewLease),
            (Method::DELETE, "/leases/{id}", WRITE, Endpoint::RevokeLease),
        ],
    }
}

/// The two listeners of a node.
#[derive(Debug)]
pub struct Listeners {
    api: TcpListener,
    monitor: TcpListener,
}

/// Takes both ports, before anything else is started.
///
/// # Errors
/// When one is taken by another process.
pub async fn bind(shared: &Shared) -> anyhow::Result<Listeners> {
    let listen = |port| super::run::listen(shared, port);
    Ok(Listeners {
        api: listen(shared.me.api_port).await.context("open the api port")?,
        monitor: listen(shared.me.monitor_port).await.context("open the monitor port")?,
    })
}

/// Tells once who can use this node, if that is everybody on its network.
fn tell_if_open(shared: &Shared) {
    let config = shared.config();
    let listens_at = config.listen_host(&shared.me);
    let is_local = listens_at.is_some_and(|host| {
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
    });
    if !is_local && !shared.access.guard().is_on() {
        info!("everybody who reaches the ports can read and write; tokens and TLS change that");
    }
}

/// Serves both ports until the node closes.
///
/// # Errors
/// When the table of routes contradicts itself, which a test excludes.
pub fn start(app: App, listeners: Listeners, tracker: &TaskTracker) -> anyhow::Result<()> {
    let role = app.shared.me.role;
    let closing = app.shared.closing.clone();
    tell_if_open(&app.shared);
    if let (Some(gateway), Role::Client) = (&app.roles.gateway, role) {
        let restore = restore_responses(app.shared.clone(), gateway.clone());
        let stop = app.shared.stop.clone();
        // A learner may take long to answer, and the end does not wait for it.
        app.shared.tracker.spawn(async move { stop.run_until_cancelled(restore).await });
    }
    let send = match role {
        Role::Client => Some("send"),
        Role::Proposer => Some("propose"),
        Role::Acceptor | Role::Learner => None,
    };
    let app = Arc::new(app);
    let api = Api { app: app.clone(), router: api_routes(role)?, send: Send(send) };
    let monitor = Api { app, router: table(MONITOR.iter())?, send: Send(None) };
    let ports = [(Port::Api, listeners.api, api), (Port::Monitor, listeners.monitor, monitor)];
    for (port, listener, api) in ports {
        let shared = api.app.shared.clone();
        let limits = move || {
            let peers = shared.peers.known().0.len();
            let most = files::connections_max(port, role, peers, shared.neighbours.count());
            ServerLimits {
                connections_max: shared.config().limits.connections_max.min(most),
                header_read_timeout: IDLE_TIMEOUT,
                stall_timeout: Duration::from_secs(30),
                drain_timeout: Duration::from_secs(3),
            }
        };
        let api = Arc::new(OfCluster::new(api.app.shared.cluster.clone(), api));
        let served = serve(listener, limits, api, closing.clone(), tracker.clone());
        tracker.spawn(served.in_current_span());
    }
    Ok(())
}

fn api_routes(role: Role) -> Result<Router<(Needs, Endpoint)>, RouteError> {
    table(MONITOR.iter().chain(EVERY_ROLE).chain(role_routes(role)))
}

fn table<'r>(
    routes: impl Iterator<Item = &'r Route>,
) -> Result<Router<(Needs, Endpoint)>, RouteError> {
    let route =
        |(method, path, needs, endpoint): &Route| (method.clone(), *path, (*needs, *endpoint));
    Router::new(routes.map(route))
}

struct Api {
    app: Arc<App>,
    router: Router<(Needs, Endpoint)>,
    send: Send,
}

impl Service for Api {
    async fn call(self: Arc<Self>, mut request: Request<Incoming>) -> Response<Body> {
        let method = request.method().clone();
        let uri = request.uri().clone();
        let path = route_of(uri.path());
        let is_pretty = Query::of(request.uri()).flag("pretty", false).unwrap_or(true);
        let (route, answer) = match self.router.find(&method, &path) {
            Err(missed) => {
                let shared = &self.app.shared;
                let me = &shared.me;
                ("none", Err(elsewhere::problem(missed, &shared.config(), me, &method, &path)))
            }
            Ok(found) => {
                let (needs, endpoint) = *found.endpoint;
                let param =
                    ["id", "index", "client", "file"].iter().find_map(|name| found.param(name));
                let is_etcd = matches!(endpoint, Endpoint::Etcd(_));
                if is_etcd {
                    etcd_api::take_token(request.headers_mut());
                }
                let answer = match self.app.admit(needs, &request) {
                    Ok(caller) => {
                        // Only where they are needed: the first one allocates a map.
                        if needs == ADMINISTER {
                            request.extensions_mut().insert(caller);
                        }
                        if matches!(endpoint, Endpoint::Cluster | Endpoint::ClusterEvents) {
                            request.extensions_mut().insert(self.send);
                        }
                        self.app.answer(endpoint, param.unwrap_or(""), request).await
                    }
                    Err(problem) if is_etcd => Ok(etcd_api::refused(request.headers(), &problem)),
                    Err(problem) => Err(problem),
                };
                (endpoint.label(), answer)
            }
        };
        let mut response = answer.unwrap_or_else(Problem::into_response);
        if is_pretty {
            response = pretty(response);
        }
        let response = within_room(response);
        self.app.shared.metrics.request(route, response.status().as_u16());
        response
    }

    fn tls(&self) -> Tls {
        self.app.shared.access.tls()
    }
}

impl Endpoint {
    const fn label(self) -> &'static str {
        match self {
            Self::Health => "/health",
            Self::Livez => "/livez",
            Self::Readyz => "/readyz",
            Self::Metrics => "/metrics",
            Self::ViewLogs => "/view-logs",
            Self::Cluster => "/cluster",
            Self::ClusterEvents => "/cluster/events",
            Self::Page => "/",
            Self::PageFile => "/page/{file}",
            Self::Gossip => "/gossip",
            Self::GossipNodes => "/gossip/nodes",
            Self::Peer => "/peer",
            Self::Propose => "/propose",
            Self::Heartbeat => "/heartbeat",
            Self::Members | Self::ChangeMembers => "/members",
            Self::Prepare => "/prepare",
            Self::Accept => "/accept",
            Self::Learn => "/learn",
            Self::GetValues => "/get-values",
            Self::Value => "/values/{index}",
            Self::Watch => "/watch",
            Self::Outcome | Self::Request => "/requests/{id}",
            Self::Deliveries => "/deliveries/{client}",
            Self::Backup => "/backup",
            Self::Send => "/send",
            Self::Notify => "/notify",
            Self::Read => "/read",
            Self::GetResponses => "/get-responses",
            Self::Keys
            | Self::Key
            | Self::LookUpKeys
            | Self::RecallAnswer
            | Self::SaveKeys
            | Self::ReadKeys
            | Self::PutKey
            | Self::DeleteKey => "/keys",
            Self::Txn => "/txn",
            Self::RaiseRevision => "/revision",
            Self::WatchKeys | Self::KeyEvents => "/watch/keys",
            Self::Leases
            | Self::Lease
            | Self::GrantLease
            | Self::RenewLease
            | Self::RevokeLease => "/leases",
            Self::EtcdVersion => "/version",
            Self::Etcd(rpc) => rpc.path(),
        }
    }
}

impl App {
    /// Checks that the caller may make this call.
    fn admit(&self, needs: Needs, request: &Request<Incoming>) -> Result<Caller, Problem> {
        let admitted = self.shared.access.guard().admit(needs, request);
        if let Err(problem) = &admitted
            && needs == Needs::Node
        {
            self.tell_refused(request, problem);
        }
        let caller = admitted?;
        if needs == ADMINISTER {
            let token = match &caller {
                Caller::Anybody => return Ok(caller),
                Caller::Node => "(the key of the nodes)",
                Caller::Named(name) => name,
            };
            info!(token, method = %request.method(), uri = %request.uri(), "administrative call");
        }
        Ok(caller)
    }

    /// Logs that a node may not link to this one. Without TLS, the other node's log is enough.
    fn tell_refused(&self, request: &Request<Incoming>, problem: &Problem) {
        let Some(certificates) = self.shared.access.tls().now() else { return };
        if let Some(node) = link::caller(request.headers()) {
            let name = self.shared.name_of(node);
            certificates.warn(&format!("refused a link of {name}: {problem}"));
        }
    }

    /// Each answer is in a box of its own size. One future for all would be as large as the
    /// largest, and each request would copy it.
    fn answer<'a>(
        self: &'a Arc<Self>,
        endpoint: Endpoint,
        param: &'a str,
        mut request: Request<Incoming>,
    ) -> Pin<Box<dyn Future<Output = Answer> + std::marker::Send + 'a>> {
        match endpoint {
            Endpoint::Health => Box::pin(async move { Ok(self.health().await) }),
            Endpoint::Livez => Box::pin(async move { self.livez(&request).await }),
            Endpoint::Readyz => Box::pin(async move { self.readyz(&request).await }),
            Endpoint::Metrics => Box::pin(async move { Ok(self.metrics().await) }),
            Endpoint::ViewLogs => Box::pin(async move { self.view_logs(&request).await }),
            Endpoint::Cluster => Box::pin(async move { self.cluster(&request).await }),
            Endpoint::ClusterEvents => Box::pin(ready(Ok(self.cluster_events(&request)))),
            Endpoint::Page => Box::pin(ready(Ok(page::index()))),
            Endpoint::PageFile => Box::pin(ready(page::file(param))),
            Endpoint::Gossip => Box::pin(async move { self.gossip(&mut request).await }),
            Endpoint::GossipNodes => Box::pin(self.gossip_nodes()),
            Endpoint::Peer => Box::pin(ready(Ok(self.inbound.accept(&mut request)))),
            Endpoint::Propose => Box::pin(self.propose(request)),
            Endpoint::Heartbeat => Box::pin(async move { self.heartbeat(&mut request).await }),
            Endpoint::Members => Box::pin(self.members()),
            Endpoint::ChangeMembers => Box::pin(self.change_members(request)),
            Endpoint::Prepare => Box::pin(async move { self.prepare(&mut request).await }),
            Endpoint::Accept => Box::pin(async move { self.accept(&mut request).await }),
            Endpoint::Learn => Box::pin(async move { self.learn(&mut request).await }),
            Endpoint::GetValues => Box::pin(async move { self.get_values(&request).await }),
            Endpoint::Value => Box::pin(self.value(param)),
            Endpoint::Watch => Box::pin(async move { self.watch(&request).await }),
            Endpoint::Outcome => Box::pin(self.outcome(param)),
            Endpoint::Deliveries => Box::pin(async move { self.deliveries(param, &request).await }),
            Endpoint::Backup => Box::pin(async move { self.backup(&request).await }),
            Endpoint::Send => Box::pin(self.send(request)),
            Endpoint::Request => Box::pin(self.request(param)),
            Endpoint::Notify => Box::pin(async move { self.notify(&mut request).await }),
            Endpoint::Read => Box::pin(self.read(request)),
            Endpoint::GetResponses => Box::pin(self.get_responses()),
            Endpoint::Keys => Box::pin(async move { self.keys(&request).await }),
            Endpoint::Key => Box::pin(async move { self.key(&request).await }),
            Endpoint::ReadKeys => Box::pin(async move { self.read_keys(&request).await }),
            Endpoint::PutKey => Box::pin(self.put_key(request)),
            Endpoint::DeleteKey => Box::pin(self.delete_key(request)),
            Endpoint::LookUpKeys => Box::pin(self.look_up_keys(request)),
            Endpoint::RecallAnswer => Box::pin(self.recall_answer(request)),
            Endpoint::WatchKeys => Box::pin(self.watch_keys(request)),
            Endpoint::SaveKeys => Box::pin(async move { self.save_keys(&request).await }),
            Endpoint::Txn => Box::pin(self.txn(request)),
            Endpoint::RaiseRevision => Box::pin(self.raise_revision(request)),
            Endpoint::KeyEvents => Box::pin(async move { self.key_events(&request).await }),
            Endpoint::Leases => Box::pin(async move { self.leases(&request).await }),
            Endpoint::Lease => Box::pin(async move { self.lease(param, &request).await }),
            Endpoint::GrantLease => Box::pin(self.grant_lease(request)),
            Endpoint::RenewLease => {
                Box::pin(async move { self.renew_lease(param, &request).await })
            }
            Endpoint::RevokeLease => {
                Box::pin(async move { self.revoke_lease(param, &request).await })
            }
            Endpoint::EtcdVersion => Box::pin(ready(Ok(etcd_api::version()))),
            Endpoint::Etcd(rpc) => Box::pin(async move { Ok(self.etcd(rpc, request).await) }),
        }
    }

    /// The body of a request that carries JSON.
    pub(super) async fn json_body(
        &self,
        request: &mut Request<Incoming>,
    ) -> Result<Bytes, Problem> {
        check_coding(request.headers())?;
        read_json(request, &self.body_limit()).await
    }

    /// The body of a request that carries any bytes.
    pub(super) async fn any_body(&self, request: &mut Request<Incoming>) -> Result<Bytes, Problem> {
        check_coding(request.headers())?;
        read(request, &self.body_limit()).await
    }

    /// The body of a call from another node.
    pub(super) async fn node_body(
        &self,
        request: &mut Request<Incoming>,
    ) -> Result<Bytes, Problem> {
        check_coding(request.headers())?;
        let limit = BodyLimit {
            name: "limits.frame_bytes_max",
            bytes_max: node_call_bytes_max(&self.shared.config()),
            read_timeout: BODY_TIMEOUT,
        };
        read(request, &limit).await
    }

    fn body_limit(&self) -> BodyLimit {
        BodyLimit {
            name: "limits.request_bytes",
            bytes_max: self.shared.config().limits.request_bytes,
            read_timeout: BODY_TIMEOUT,
        }
    }

    /// Who leads, as far as this node can tell.
    pub(super) fn leader(&self) -> Option<NodeId> {
        self.shared.leader().map(|ballot| ballot.proposer.node())
    }

    /// The name of a node, for people.
    pub(super) fn name_of(&self, node: NodeId) -> String {
        self.shared.name_of(node)
    }

    /// Without tokens, whoever reaches the port could take the cluster apart. Then an operator must
    /// allow it.
    pub(in crate::node) fn check_admin_calls(
        &self,
        request: &Request<Incoming>,
    ) -> Result<(), Problem> {
        let is_known = request.extensions().get().is_some_and(|it: &Caller| *it != Caller::Anybody);
        if is_known || self.shared.config().api.admin_calls {
            return Ok(());
        }
        Err(Problem::forbidden("Changes of the cluster are switched off over HTTP")
            .hint("set api.admin_calls: true in the configuration of the proposers, or use tokens"))
    }

    /// The protocol's own calls are for a person at a development cluster.
    pub(super) fn check_protocol_calls(&self) -> Result<(), Problem> {
        if self.shared.config().api.protocol_calls {
            return Ok(());
        }
        Err(Problem::forbidden("Protocol calls are switched off").hint(
            "set api.protocol_calls: true in the configuration, or use `paxosd dev`; a caller who \
             skips the value rule can break agreement",
        ))
    }
}

/// That a body is not compressed, or else it would look like malformed JSON.
pub(super) fn check_coding(headers: &HeaderMap) -> Result<(), Problem> {
    for coding in headers.get_all(CONTENT_ENCODING) {
        let text = String::from_utf8_lossy(coding.as_bytes());
        if text.split(',').any(|it| !it.trim().eq_ignore_ascii_case("identity")) {
            return Err(Problem::unsupported_coding(&text));
        }
    }
    Ok(())
}

/// The error of a call while the node stops.
pub(super) fn stopping() -> Problem {
    Problem::unavailable("The node is stopping", Duration::from_secs(1))
}

/// The value of `?timeout_ms=`, or `default_ms`.
pub(super) fn timeout_of(query: Query<'_>, default_ms: u64) -> Result<Duration, Problem> {
    let ms = query.parse("timeout_ms")?.unwrap_or(default_ms);
    // A longer wait than an hour is a mistake of units.
    Ok(Duration::from_millis(ms.clamp(1, 3_600_000)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::http::access::{NodeKeys, Tokens};
    use crate::http::{Bearer, Guard};

    const ROLES: [Role; 4] = [Role::Proposer, Role::Acceptor, Role::Learner, Role::Client];

    fn all_routes() -> impl Iterator<Item = &'static Route> {
        MONITOR.iter().chain(EVERY_ROLE).chain(ROLES.into_iter().flat_map(role_routes))
    }

    #[test]
    fn every_role_has_its_routes_and_none_contradict() {
        for role in ROLES {
            let router = api_routes(role).unwrap();
            assert!(router.find(&Method::GET, "/health").is_ok());
            assert!(router.find(&Method::GET, "/peer").is_ok());
        }
    }

    /// Who may make each call: the rights of which one is needed, `node`, or nothing if everybody
    /// may. A new route needs a line.
    const DECISIONS: &[(&str, &str)] = &[
        ("GET /health", ""),
        ("GET /livez", ""),
        ("GET /readyz", ""),
        ("GET /view-logs", "read"),
        ("GET /metrics", "read"),
        ("GET /cluster", "read"),
        ("GET /cluster/events", "read"),
        ("GET /", "read"),
        ("GET /page/{file}", "read"),
        ("POST /gossip", "node"),
        ("GET /gossip/nodes", "read"),
        ("GET /peer", "node"),
        ("POST /propose", "write"),
        ("POST /heartbeat", "write"),
        ("GET /members", "read"),
        ("POST /members", "administer"),
        ("POST /prepare", "administer"),
        ("POST /accept", "administer"),
        ("POST /learn", "administer"),
        ("GET /get-values", "read"),
        ("GET /values/{index}", "read"),
        ("GET /watch", "read"),
        ("GET /requests/{id}", "read write"),
        ("GET /deliveries/{client}", "read"),
        ("GET /backup", "read"),
        ("POST /send", "write"),
        ("POST /notify", "write"),
        ("GET /read", "read"),
        ("GET /get-responses", "read"),
        ("GET /keys", "read"),
        ("GET /keys/{*key}", "read"),
        ("PUT /keys/{*key}", "write"),
        ("DELETE /keys/{*key}", "write"),
        ("POST /keys", "node"),
        ("POST /answers", "node"),
        ("POST /watch", "node"),
        ("POST /saved-keys", "node"),
        ("POST /txn", "read+write"),
        ("POST /revision", "write"),
        ("GET /watch/keys", "read"),
        ("GET /leases", "read"),
        ("POST /leases", "write"),
        ("GET /leases/{id}", "read"),
        ("POST /leases/{id}", "write"),
        ("DELETE /leases/{id}", "write"),
        ("GET /version", ""),
        ("POST /v3/kv/range", "read"),
        ("POST /v3/kv/put", "write"),
        ("POST /v3/kv/deleterange", "write"),
        ("POST /v3/kv/txn", "read write"),
        ("POST /v3/kv/compaction", "write"),
        ("POST /v3/watch", "read"),
        ("POST /v3/lease/grant", "write"),
        ("POST /v3/lease/revoke", "write"),
        ("POST /v3/lease/keepalive", "write"),
        ("POST /v3/lease/timetolive", "read"),
        ("POST /v3/lease/leases", "read"),
        ("POST /v3/lock/lock", "read+write"),
        ("POST /v3/lock/unlock", "write"),
        ("POST /v3/election/campaign", "read+write"),
        ("POST /v3/election/proclaim", "write"),
        ("POST /v3/election/leader", "read"),
        ("POST /v3/election/observe", "read"),
        ("POST /v3/election/resign", "write"),
        ("POST /v3/cluster/member/list", "read"),
        ("POST /v3/maintenance/status", "read"),
        ("POST /v3/maintenance/alarm", "read"),
        ("POST /v3/maintenance/defragment", "read"),
        ("POST /v3/maintenance/hashkv", "read"),
        ("POST /v3/maintenance/hash", "read"),
        ("POST /v3/maintenance/snapshot", "read"),
        ("POST /v3/auth/authenticate", ""),
        ("POST /v3/auth/status", ""),
        ("POST /grpc.health.v1.Health/Check", ""),
        ("POST /grpc.health.v1.Health/Watch", ""),
        ("POST /v3/{*call}", ""),
    ];

    #[test]
    fn every_route_of_every_role_refuses_callers_without_the_right_token() {
        let rights = [Right::Read, Right::Write, Right::Administer];
        let tokens = rights.map(|right| Tokens::line(right.as_str(), right.as_str(), &[right]));
        let tokens = Some(Tokens::parse(&tokens.concat()).unwrap());
        let key = "0123456789abcdef0123456789abcdef";
        let keys = Some(NodeKeys::parse(key).unwrap());
        let guard = Guard { tokens, keys, needs_tls: false };
        let mut missing: BTreeMap<&str, &str> = DECISIONS.iter().copied().collect();
        for (method, path, needs, _) in all_routes() {
            let call = format!("{method} {path}");
            let decision = DECISIONS.iter().find(|(it, _)| *it == call);
            let (_, who) = decision.unwrap_or_else(|| panic!("nobody decided about {call}"));
            missing.remove(&*call);
            let status = |secret: Option<&str>| {
                let mut request = Request::builder().method(method).uri("/").body(()).unwrap();
                if let Some(secret) = secret {
                    Bearer::token(secret).unwrap().write(request.headers_mut());
                }
                guard.admit(*needs, &request).map_or_else(|it| it.status().as_u16(), |_| 200)
            };
            let refused = if who.is_empty() { 200 } else { 401 };
            assert_eq!([status(None), status(Some("unknown"))], [refused; 2], "{call}");
            assert_eq!(status(Some(key)), 200, "{call}");
            for right in rights.map(Right::as_str) {
                let may = who.is_empty() || who.split(' ').any(|it| it == right);
                assert_eq!(status(Some(right)), if may { 200 } else { 403 }, "{call} {right}");
            }
        }
        assert!(missing.is_empty(), "there are no such routes: {missing:?}");
    }

    #[test]
    fn every_route_is_in_the_documentation() {
        let page = include_str!("../../../docs/http-api.md");
        for (method, path, ..) in all_routes() {
            let shown = page.contains(&format!("`{method} {path}`"));
            assert!(shown, "docs/http-api.md does not show `{method} {path}`");
        }
    }

    #[test]
    fn only_a_body_without_a_coding_is_read() {
        let refused = |coding: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(CONTENT_ENCODING, coding.parse().unwrap());
            check_coding(&headers).err().map(|problem| problem.status().as_u16())
        };
        assert!(check_coding(&HeaderMap::new()).is_ok());
        assert_eq!((refused("identity"), refused("Identity")), (None, None));
        assert_eq!((refused("gzip"), refused("identity, br")), (Some(415), Some(415)));
    }

    #[test]
    fn our_own_client_closes_idle_connections_first() {
        let shipped = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("config/cluster.yaml");
        let config = crate::config::Config::load(&shipped, &crate::config::Env::new()).unwrap();
        let ours = crate::node::run::client_limits(&config).idle_timeout;
        // An older node closes after 60 s.
        assert!(ours < Duration::from_secs(60) && ours < IDLE_TIMEOUT);
    }

    #[test]
    fn the_monitor_takes_no_write() {
        assert!(MONITOR.iter().all(|(method, ..)| *method == Method::GET));
    }
}
