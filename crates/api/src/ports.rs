//! Serves the two ports of a node: finds the route of a request, checks its caller, and calls the
//! service.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::header::ORIGIN;
use hyper::{Method, Request, Response, Uri};
use paxosd_core::types::Role;
use paxosd_etcd::{Rpc, route_of};
use paxosd_http::access::{Admission, ListedWebsite, SeparatePort};
use paxosd_http::body::{pretty, within_budget};
use paxosd_http::{
    Body, Claim, ConnectionSlots, Guard, Listener, Needs, OfCluster, Problem, Query, Router,
    ServerLimits, Service, Tls, serve_fairly,
};
use paxosd_node::Shared;
use paxosd_node::audit::Origin;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, Span};

use super::admission::{admit, refuse_unchecked};
use super::audit::Audited;
use super::cors::ListedOrigin;
use super::files::Port;
use super::listeners::{Leads, Listeners, Place};
use super::machine::{Audience, MachinePort, NodeServices, OtherRoles};
use super::response::{HttpResult, counted_status};
use super::routes::{ADMINISTER, Endpoint, MONITOR, api_routes, table};
use super::separate::Separation;
use super::services::Services;
use super::{App, elsewhere, etcd, event_source, files, release, revocation};

/// How long an idle connection stays open. A request that arrives while we close gets no response,
/// so callers and proxies must close first: nginx and most load balancers do after 60 s, Go and
/// Rust after 90 s, others after 120 s.
const IDLE_TIMEOUT: Duration = Duration::from_secs(125);

/// Serves the ports until the node closes.
///
/// # Errors
/// When the table of routes contradicts itself, which a test excludes.
pub fn start(
    app: App,
    listeners: Listeners,
    other_roles: &OtherRoles,
    tracker: &TaskTracker,
) -> anyhow::Result<()> {
    let shared = app.shared.clone();
    let role = shared.me.role;
    let services = Arc::new(Services::start(app));
    let send = match role {
        Role::Client => Some("send"),
        Role::Proposer => Some("propose"),
        Role::Acceptor | Role::Learner => None,
    };
    let service = |cluster, router, send, other_roles| {
        let (shared, services) = (shared.clone(), services.clone());
        Arc::new(OfCluster::new(
            cluster,
            PortService { shared, services, router, send, other_roles },
        ))
    };
    let is_client = role == Role::Client;
    let cluster = shared.cluster.clone();
    let api =
        service(cluster.clone(), api_routes(role)?, send, is_client.then(|| other_roles.clone()));
    let monitor = service(cluster.ignoring_namesakes(), table(MONITOR.iter())?, None, None);
    for ((listener, place), url, leads) in listeners.0 {
        let port = match leads {
            Leads::Own(port) => port,
            Leads::Shared(Audience::Callers | Audience::Machines) => Port::Api,
            Leads::Shared(Audience::Monitoring) => Port::Monitor,
        };
        let own = if port == Port::Api { api.clone() } else { monitor.clone() };
        match leads {
            Leads::Own(_) => spawn(&shared, (port, listener, None), own, tracker),
            Leads::Shared(audience) => {
                let other_roles = other_roles.clone();
                let separation =
                    Separation::of(&shared.config(), &shared.access, audience, url.is_https);
                let all = MachinePort {
                    audience,
                    separation,
                    shared: shared.clone(),
                    client: own,
                    other_roles,
                };
                let is_machine = shared.config().sharing_machine(&shared.me.name).is_some();
                let place = (is_machine && audience == Audience::Callers).then_some(place);
                spawn(&shared, (port, listener, place), Arc::new(all), tracker);
            }
        }
    }
    if !is_client {
        other_roles.add(&shared.me.name, NodeServices { api, monitor, span: Span::current() });
    }
    Ok(())
}

/// A machine's port for callers has a `place`, because it may close and open again.
fn spawn(
    shared: &Arc<Shared>,
    (port, listener, place): (Port, Listener, Option<Place>),
    service: Arc<impl Service>,
    tracker: &TaskTracker,
) {
    let (node, slots) = (shared.clone(), ConnectionSlots::default());
    let number = listener.port();
    let most = shared.ports.add(number, slots.clone());
    let limits = move || {
        let limits = limits(&node, port);
        most.store(limits.connections_max, Ordering::Relaxed);
        limits
    };
    let (tasks, closing) = (tracker.clone(), shared.closing.clone());
    let serve = move |listener, ends| {
        let (slots, ends) = (Some(slots.clone()), (ends, tasks.clone()));
        let served = serve_fairly(listener, limits.clone(), service.clone(), slots, ends);
        tasks.spawn(served.in_current_span());
    };
    let (Some(place), shared) = (place, shared.clone()) else { return serve(listener, closing) };
    let run = async move { release::run_port(&shared, (listener, place), serve).await };
    tracker.spawn(closing.run_until_cancelled_owned(run).in_current_span());
}

/// The limits of `port`, by the current configuration.
fn limits(shared: &Shared, port: Port) -> ServerLimits {
    let peers = shared.peers.known().0.len();
    let most = files::connections_max(port, shared.me.role, peers, shared.neighbours.count());
    ServerLimits {
        connections_max: shared.config().limits.connections_max.min(most),
        header_read_timeout: IDLE_TIMEOUT,
        stall_timeout: Duration::from_secs(30),
        drain_timeout: Duration::from_secs(3),
    }
}

/// Whether a call is answered although the port has no slot left for it: those of probes, of
/// `paxosd why`, and of the administrator.
fn is_urgent(needs: Needs, endpoint: Endpoint, query: Query<'_>) -> bool {
    use Endpoint::{Cluster, Health, Livez, Members, Metrics, Readyz, ViewLogs};
    needs == ADMINISTER
        || matches!(endpoint, Health | Livez | Readyz | Metrics | Cluster | Members)
        || endpoint == Endpoint::Etcd(Rpc::HealthCheck)
        || endpoint == ViewLogs && query.get("follow").is_none()
}

/// Answers the requests of one port.
pub(super) struct PortService {
    shared: Arc<Shared>,
    services: Arc<Services>,
    router: Router<(Needs, Endpoint)>,
    /// The path that takes values on this port. The page sends its values there.
    send: Option<&'static str>,
    /// Only the API port of a client has them.
    other_roles: Option<OtherRoles>,
}

impl Service for PortService {
    async fn call(self: Arc<Self>, mut request: Request<Incoming>) -> Response<Body> {
        let method = request.method().clone();
        let uri = request.uri().clone();
        let path = route_of(uri.path());
        let named = request.headers().get(ORIGIN);
        let origin =
            named.and_then(|it| ListedOrigin::of(it, &self.shared.config().api.cors_origins));
        if let Some(listed) = &origin {
            if let Some(response) = listed.preflight(&request) {
                return response;
            }
            request.extensions_mut().insert(ListedWebsite);
        }
        let resumes = event_source::resumes(&request);
        let mut guards = self.shared.access.guards();
        let (route, (answer, admitted)) = match self.router.find(&method, &path) {
            Err(missed) => {
                let shared = &self.shared;
                let other_roles = self.other_roles.as_ref();
                if let Some(other) = other_roles.and_then(|it| it.serving(shared, &method, &path)) {
                    return other.take_over(request).await;
                }
                let problem =
                    elsewhere::problem(missed, &shared.config(), &shared.me, &method, &path);
                ("none", (Err(problem), None))
            }
            Ok(found) => {
                let route @ (_, endpoint) = self.as_configured(*found.endpoint, &request);
                let param =
                    ["id", "index", "client", "file"].iter().find_map(|name| found.param(name));
                (
                    endpoint.label(),
                    self.serve(route, (&uri, param.unwrap_or("")), &mut guards, request).await,
                )
            }
        };
        let mut response = answer.unwrap_or_else(Problem::into_response);
        if resumes {
            response = event_source::retrying(response);
        }
        if uri.query().is_some() && Query::of(&uri).flag("pretty", false).unwrap_or(true) {
            response = pretty(response);
        }
        let mut response = within_budget(response);
        if let Some(admission) = admitted {
            revocation::guard_stream(&mut response, guards, admission, &self.shared.tracker);
        }
        if let Some(origin) = origin {
            origin.allow(response.headers_mut());
        }
        self.shared.metrics.request(route, counted_status(&response).as_u16());
        response
    }

    fn tls(&self) -> Tls {
        self.shared.access.tls()
    }
}

impl PortService {
    /// Whether only nodes may call this route. `None` if it has no such route.
    pub(super) fn is_only_for_nodes(&self, method: &Method, path: &str) -> Option<bool> {
        let (needs, endpoint) = *self.router.find(method, path).ok()?.endpoint;
        Some(needs == Needs::Node || matches!(endpoint, Endpoint::Join | Endpoint::CompareEpochs))
    }

    /// Checks the caller of `route`, and calls its handler. Returns the admission too, if it has.
    async fn serve(
        &self,
        route @ (needs, endpoint): (Needs, Endpoint),
        (uri, param): (&Uri, &str),
        guards: &mut watch::Receiver<Arc<Guard>>,
        mut request: Request<Incoming>,
    ) -> (HttpResult, Option<Admission>) {
        if let Some(refusal) = release::refusal(&self.shared, route, &request) {
            return (refusal, None);
        }
        let is_etcd = matches!(endpoint, Endpoint::Etcd(_));
        if is_etcd {
            etcd::take_token(request.headers_mut());
        }
        let admission = match admit(&self.shared, guards, route, &mut request).await {
            Ok(admission) => admission,
            Err(denial) if endpoint == Endpoint::Etcd(Rpc::Range) => {
                let refusal = self.services.etcd().refuse_range(request.headers(), &denial);
                return (Ok(Box::pin(refusal).await), None);
            }
            Err(denial) if is_etcd => return (Ok(etcd::refused(request.headers(), &denial)), None),
            Err(denial) => return (Err(denial.into()), None),
        };
        if let Some(claim) = request.extensions().get::<Claim>()
            && let Some(refusal) = claim.refusal_of((!needs.is_open()).then_some(&admission.caller))
            && !is_urgent(needs, endpoint, Query::of(request.uri()))
        {
            return (Ok(refusal), None);
        }
        // Only where it is needed, because it allocates a map.
        if needs == ADMINISTER {
            request.extensions_mut().insert(admission.caller.clone());
        }
        let format = is_etcd.then(|| etcd::Format::of(request.headers()));
        let audits_writes = || self.shared.config().api.audit_writes;
        let audited = Audited::begin(route, &admission, &request, audits_writes);
        let call = self.services.call(endpoint, param, self.send, &admission, request);
        let answer = tokio::select! {
            biased;
            answer = Origin::within(Some(audited.origin.clone()), call) => answer,
            () = revocation::overdue(guards, &admission) => {
                format.map(etcd::revoked).ok_or_else(|| revocation::problem(&audited.origin.method))
            }
        };
        let is_read = needs == Needs::Node || audited.origin.method.is_safe();
        let answer =
            if is_read { refuse_unchecked(&self.shared, &admission).and(answer) } else { answer };
        audited.end(&self.shared.access, uri, &answer);
        (answer, Some(admission))
    }

    /// Answers a request that arrived at another port. It checks the caller as for its own.
    fn take_over(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Pin<Box<dyn Future<Output = Response<Body>> + Send>> {
        Box::pin(self.call(request))
    }

    /// A route with what its caller needs by the current settings.
    fn as_configured(
        &self,
        (needs, endpoint): (Needs, Endpoint),
        request: &Request<Incoming>,
    ) -> (Needs, Endpoint) {
        let is_open = endpoint == Endpoint::Etcd(Rpc::MemberList)
            && self.shared.config().api.open_member_list
            || endpoint == Endpoint::Metrics
                && matches!(request.extensions().get(), Some(SeparatePort::Callers { .. }));
        (if is_open { Needs::Encryption } else { needs }, endpoint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn our_own_client_closes_idle_connections_first() {
        let shipped = testkit::documents::path("config/cluster.yaml");
        let config = paxosd_config::Config::load(&shipped, &paxosd_config::Env::new()).unwrap();
        let ours = paxosd_node::start::client_limits(&config).idle_timeout;
        // An older node closes after 60 s.
        assert!(ours < Duration::from_secs(60) && ours < IDLE_TIMEOUT);
    }
}
