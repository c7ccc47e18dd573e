//! Serves the API port and the monitor port of a node: finds the route of each request, authorizes
//! its caller, and calls the handler.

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
    Body, Caller, Claim, ConnectionSlots, Guard, Listener, Needs, OfCluster, Problem, Query,
    Router, ServerLimits, Service, Tls, serve_fairly,
};
use paxosd_node::Shared;
use paxosd_node::audit::Origin;
use paxosd_survey::ServingPort;
use tokio::sync::watch;
use tokio_util::task::TaskTracker;
use tracing::{Instrument as _, Span};

use super::admission::{admit, refuse_if_user_check_skipped};
use super::audit::AuditedCall;
use super::cors::ListedOrigin;
use super::files::Port;
use super::listeners::{BindAddress, ListenerTarget, Listeners};
use super::machine::{MachinePort, NodeServices, OtherRoles, PortAudience};
use super::own_names::check_host_name;
use super::password_login::BasicCredentials;
use super::response::{HttpResult, status_for_metrics};
use super::routes::{ADMINISTER, Endpoint, MONITOR_ROUTES, RouteTarget, api_routes, build_router};
use super::separate::PortAccessRules;
use super::services::Services;
use super::{App, etcd, event_source, files, misdirected, release, revocation, top};

/// How long an idle connection stays open. A request that arrives while the server closes the
/// connection gets no response, so callers and proxies must close first. nginx and most load
/// balancers do so after 60 s, Go and Rust clients after 90 s, and others after 120 s.
const IDLE_CONNECTION_TIMEOUT: Duration = Duration::from_secs(125);

/// Spawns the tasks that serve `listeners` until the node closes. A node other than a client node
/// also registers itself in `other_roles`, so that its machine's shared ports reach it.
///
/// # Errors
/// When the route table has conflicting routes, which a test rules out.
pub fn start(
    app: App,
    listeners: Listeners,
    other_roles: &OtherRoles,
    tracker: &TaskTracker,
) -> anyhow::Result<()> {
    let shared = app.shared.clone();
    let role = shared.me.role;
    let services = Arc::new(Services::start(app));
    let write_path = match role {
        Role::Client => Some("send"),
        Role::Proposer => Some("propose"),
        Role::Acceptor | Role::Learner => None,
    };
    let service = |cluster, router, kind, other_roles| {
        let shared = shared.clone();
        let services = services.clone();
        Arc::new(OfCluster::new(
            cluster,
            PortService { shared, services, router, kind, other_roles },
        ))
    };
    let is_client = role == Role::Client;
    let cluster = shared.cluster.clone();
    let api = service(
        cluster.clone(),
        api_routes(role)?,
        ServingPort::Api { send: write_path },
        is_client.then(|| other_roles.clone()),
    );
    let monitor = service(
        cluster.ignoring_same_name_clusters(),
        build_router(MONITOR_ROUTES.iter())?,
        ServingPort::Monitor,
        None,
    );
    for ((listener, bind_address), url, destination) in listeners.0 {
        let port = match destination {
            ListenerTarget::Own(port) => port,
            ListenerTarget::Shared(PortAudience::Callers | PortAudience::Machines) => Port::Api,
            ListenerTarget::Shared(PortAudience::Monitoring) => Port::Monitor,
        };
        let own = if port == Port::Api { api.clone() } else { monitor.clone() };
        match destination {
            ListenerTarget::Own(_) => {
                spawn_port_server(&shared, port, listener, None, own, tracker);
            }
            ListenerTarget::Shared(audience) => {
                let other_roles = other_roles.clone();
                let access_rules =
                    PortAccessRules::of(&shared.config(), &shared.access, audience, url.is_https);
                let machine_port = MachinePort {
                    audience,
                    access_rules,
                    shared: shared.clone(),
                    client_node_service: own,
                    other_roles,
                };
                let is_machine = shared.config().sharing_machine(&shared.me.name).is_some();
                let bind_address =
                    (is_machine && audience == PortAudience::Callers).then_some(bind_address);
                spawn_port_server(
                    &shared,
                    port,
                    listener,
                    bind_address,
                    Arc::new(machine_port),
                    tracker,
                );
            }
        }
    }
    if !is_client {
        other_roles.add(&shared.me.name, NodeServices { api, monitor, span: Span::current() });
    }
    Ok(())
}

/// Spawns the server for one listener. `bind_address` is the address at which to reopen the
/// listener. It is `Some` only for the port on which a machine serves applications. That port's
/// server restarts whenever the machine starts or stops refusing callers.
fn spawn_port_server(
    shared: &Arc<Shared>,
    port: Port,
    listener: Listener,
    bind_address: Option<BindAddress>,
    service: Arc<impl Service>,
    tracker: &TaskTracker,
) {
    let node = shared.clone();
    let slots = ConnectionSlots::default();
    let number = listener.port();
    let reported_max = shared.ports.add(number, slots.clone());
    let serves_all_callers = bind_address.is_some();
    let limits = move || {
        let limits = port_limits(&node, port, serves_all_callers);
        reported_max.store(limits.connections_max, Ordering::Relaxed);
        limits
    };
    let tasks = tracker.clone();
    let closing = shared.closing.clone();
    let serve = move |listener, stop| {
        let slots = Some(slots.clone());
        let shutdown = (stop, tasks.clone());
        let served = serve_fairly(listener, limits.clone(), service.clone(), slots, shutdown);
        tasks.spawn(served.in_current_span());
    };
    let Some(bind_address) = bind_address else { return serve(listener, closing) };
    let shared = shared.clone();
    let run =
        async move { release::run_callers_port(&shared, listener, bind_address, serve).await };
    tracker.spawn(closing.run_until_cancelled_owned(run).in_current_span());
}

/// Returns the limits of `port`, from the current configuration and the limit on open files.
fn port_limits(shared: &Shared, port: Port, serves_all_callers: bool) -> ServerLimits {
    let peers = shared.peers.known().0.len();
    let allowed_by_files = files::connections_max(
        port,
        shared.me.role,
        peers,
        shared.neighbours.count(),
        serves_all_callers,
    );
    ServerLimits {
        connections_max: shared.config().limits.connections_max.min(allowed_by_files),
        header_read_timeout: IDLE_CONNECTION_TIMEOUT,
        stall_timeout: Duration::from_secs(30),
        drain_timeout: Duration::from_secs(3),
    }
}

/// Returns whether a call is served even when its caller has reached the port's connection limit.
/// This applies to health probes, to the calls of `paxosd why`, and to administrative calls.
fn is_exempt_from_connection_limit(needs: Needs, endpoint: Endpoint, query: Query<'_>) -> bool {
    use Endpoint::{Cluster, Health, Livez, Members, Metrics, Readyz, Top, ViewLogs};
    needs == ADMINISTER
        || matches!(endpoint, Health | Livez | Readyz | Metrics | Cluster | Members | Top)
        || matches!(endpoint, Endpoint::Proof | Endpoint::Etcd(Rpc::HealthCheck))
        || endpoint == ViewLogs && query.get("follow").is_none()
}

/// Handles the requests of a node's API port or monitor port.
pub(super) struct PortService {
    /// The state that all tasks of the node share.
    shared: Arc<Shared>,
    /// The handlers of all routes that this node serves.
    services: Arc<Services>,
    /// Maps a request's method and path to its handler and its required permissions.
    router: Router<RouteTarget>,
    /// Whether this is the API port or the monitor port.
    kind: ServingPort,
    /// The other nodes of the process, which serve the routes that this node lacks. Set only on the
    /// API port of a client node.
    other_roles: Option<OtherRoles>,
}

impl Service for PortService {
    async fn call(self: Arc<Self>, mut request: Request<Incoming>) -> Response<Body> {
        let method = request.method().clone();
        let uri = request.uri().clone();
        let path = route_of(uri.path());
        let origin_header = request.headers().get(ORIGIN);
        let origin = origin_header
            .and_then(|header| ListedOrigin::of(header, &self.shared.config().api.cors_origins));
        if let Some(listed) = &origin {
            if let Some(response) = listed.preflight_response(&request) {
                return response;
            }
            request.extensions_mut().insert(ListedWebsite);
        }
        let is_resumed_watch = event_source::is_resumed_watch(&request);
        let last_event_id =
            method.is_safe().then(|| crate::request::last_event_id(&request).cloned()).flatten();
        let mut guard_receiver = self.shared.access.guards();
        let (route, (result, admitted)) = match self.router.find(&method, &path) {
            Err(missed) => {
                let shared = &self.shared;
                let other_roles = self.other_roles.as_ref();
                if let Some(other) =
                    other_roles.and_then(|roles| roles.port_serving(shared, &method, &path))
                {
                    return other.call_boxed(request).await;
                }
                let problem = misdirected::no_route_error(
                    missed,
                    &shared.config(),
                    &shared.me,
                    &method,
                    &path,
                );
                ("none", (Err(problem), None))
            }
            Ok(found) => {
                let route = self.with_configured_permissions(*found.endpoint, &request);
                let param =
                    ["id", "index", "client", "file"].iter().find_map(|name| found.param(name));
                let served = self
                    .authorize_and_handle(
                        route,
                        &uri,
                        param.unwrap_or(""),
                        &mut guard_receiver,
                        request,
                    )
                    .await;
                (route.endpoint.label(), served)
            }
        };
        let mut response = result.unwrap_or_else(Problem::into_response);
        if is_resumed_watch {
            response = event_source::temporary_error_to_retry_stream(response);
        }
        if let Some(id) = last_event_id {
            response = event_source::repeat_position(&id, response);
        }
        if uri.query().is_some() && Query::of(&uri).flag("pretty", false).unwrap_or(true) {
            response = pretty(response);
        }
        let mut response = within_budget(response);
        if let Some(admission) = admitted {
            revocation::end_stream_when_revoked(
                &mut response,
                guard_receiver,
                admission,
                &self.shared,
            );
        }
        if let Some(origin) = origin {
            origin.add_cors_headers(response.headers_mut());
        }
        self.shared.metrics.request(route, status_for_metrics(&response).as_u16());
        response
    }

    fn tls(&self) -> Tls {
        self.shared.access.tls()
    }
}

impl PortService {
    /// Returns whether only nodes may call this route, or `None` if the port has no such route.
    pub(super) fn is_node_only(&self, method: &Method, path: &str) -> Option<bool> {
        let RouteTarget { needs, endpoint } = *self.router.find(method, path).ok()?.endpoint;
        Some(needs == Needs::Node || endpoint.is_open_to_machines())
    }

    /// Authorizes the caller of `route`, and calls the handler. `param` is the route's path
    /// parameter, or empty. If the handler ran, also returns the caller's `Admission`, so that a
    /// streamed response can be ended when the caller loses its permissions.
    async fn authorize_and_handle(
        &self,
        route: RouteTarget,
        uri: &Uri,
        param: &str,
        guard_receiver: &mut watch::Receiver<Arc<Guard>>,
        mut request: Request<Incoming>,
    ) -> (HttpResult, Option<Admission>) {
        let RouteTarget { needs, endpoint } = route;
        if let Some(refusal) =
            release::error_if_machine_refuses_callers(&self.shared, route, &request)
        {
            return (refusal, None);
        }
        let is_etcd = matches!(endpoint, Endpoint::Etcd(_));
        if is_etcd {
            etcd::normalize_token(request.headers_mut());
        }
        let admitted = if let Some(logins) = &self.services.password_logins
            && let Some(credentials) = BasicCredentials::of(request.headers())
        {
            Box::pin(logins.admit(credentials, guard_receiver, route, &mut request)).await
        } else {
            admit(&self.shared, guard_receiver, route, &mut request).await
        };
        let admission = match admitted {
            Ok(admission) => admission,
            Err(denial) if endpoint == Endpoint::Etcd(Rpc::Range) => {
                let refusal = self.services.etcd().refuse_range(request.headers(), &denial);
                return (Ok(Box::pin(refusal).await), None);
            }
            Err(denial) if is_etcd => {
                return (Ok(etcd::denied_call_response(request.headers(), &denial)), None);
            }
            Err(denial) => return (Err(denial.into()), None),
        };
        if admission.caller == Caller::Anybody
            && let Err(problem) = self.check_anonymous_call(needs, &request)
        {
            return (Err(problem), None);
        }
        // The caller is known now, so count the connection against that caller's share of the
        // port's connection limit.
        if let Some(claim) = request.extensions().get::<Claim>()
            && let Some(refusal) =
                claim.charge_or_refuse((!needs.is_open()).then_some(&admission.caller))
            && !is_exempt_from_connection_limit(needs, endpoint, Query::of(request.uri()))
        {
            return (Ok(refusal), None);
        }
        // Attach the request extension only for administrative calls. No other handler reads it,
        // and inserting an extension allocates a map.
        if needs == ADMINISTER {
            request.extensions_mut().insert(admission.caller.clone());
        }
        let format = is_etcd.then(|| etcd::Format::of(request.headers()));
        let audits_writes = || self.shared.config().api.audit_writes;
        let audited = AuditedCall::begin(route, &admission, &request, audits_writes);
        let meter =
            top::begin_forwarded_read(&self.shared, &audited.origin, endpoint, request.uri());
        let call = self.services.call(endpoint, param, self.kind, &admission, request);
        let mut result = tokio::select! {
            biased;
            result = Origin::within(Some(audited.origin.clone()), call) => result,
            () = revocation::until_revoked_call_must_abort(guard_receiver, &admission) => {
                format
                    .map(etcd::revoked_caller_response)
                    .ok_or_else(|| revocation::revoked_call_error(&audited.origin.method))
            }
        };
        if let (Some(mut meter), Ok(response)) = (meter, &mut result) {
            top::count_response(&mut meter, response);
        }
        // Check a read again, because authentication may have been enabled while it ran. A write is
        // not checked again, because it may have been applied.
        let is_read = needs == Needs::Node || audited.origin.method.is_safe();
        let result = if is_read {
            refuse_if_user_check_skipped(&self.shared, &admission).and(result)
        } else {
            result
        };
        audited.end(&self.shared.access, uri, &result);
        (result, Some(admission))
    }

    /// Refuses a request without credentials that a page of another website has sent by DNS
    /// rebinding.
    ///
    /// Health probes are exempt, because some load balancers pose as browsers. So are the other
    /// open routes if the cluster requires credentials, so that a page can log in under any name.
    fn check_anonymous_call(
        &self,
        needs: Needs,
        request: &Request<Incoming>,
    ) -> Result<(), Problem> {
        let shared = &self.shared;
        check_host_name(request, &shared.config(), Some(&shared.me)).or_else(|problem| {
            let guard = shared.access.guard();
            let is_probe = needs == Needs::Nothing && request.method().is_safe();
            let needs_credentials = guard.is_on() || guard.are_users_enabled();
            if is_probe || needs.is_open() && needs_credentials { Ok(()) } else { Err(problem) }
        })
    }

    /// Handles a request that the client node has passed on from its own port. This port still
    /// authorizes the caller. The future is boxed because `call` is recursive here.
    fn call_boxed(
        self: Arc<Self>,
        request: Request<Incoming>,
    ) -> Pin<Box<dyn Future<Output = Response<Body>> + Send>> {
        Box::pin(self.call(request))
    }

    /// Returns `route`, without its permission check if a setting makes the route public.
    /// `api.open_member_list` does that for `MemberList`, and `callers.separate` for `/metrics` on
    /// the ports for callers.
    fn with_configured_permissions(
        &self,
        route: RouteTarget,
        request: &Request<Incoming>,
    ) -> RouteTarget {
        let RouteTarget { needs, endpoint } = route;
        let is_open = endpoint == Endpoint::Etcd(Rpc::MemberList)
            && self.shared.config().api.open_member_list
            || endpoint == Endpoint::Metrics
                && matches!(request.extensions().get(), Some(SeparatePort::Callers { .. }));
        RouteTarget { needs: if is_open { Needs::Encryption } else { needs }, endpoint }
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
        assert!(ours < Duration::from_secs(60) && ours < IDLE_CONNECTION_TIMEOUT);
    }
}
