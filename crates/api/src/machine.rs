//! Serves the ports that the nodes of a machine share. The prefix of a path selects the node, as
//! [`NodeEndpoint`] describes. The client node owns the listeners, because it has no log to replay
//! and so starts at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Request, Response, Uri};
use parking_lot::RwLock;
use paxosd_config::NodeEndpoint;
use paxosd_core::types::Role;
use paxosd_http::{Body, OfCluster, Problem, Service, Tls};
use paxosd_node::Shared;
use tracing::{Instrument as _, Span};

use super::ports::PortService;
use super::separate::PortAccessRules;

/// The `Retry-After` time for a request to a node that is still loading its directory.
const RETRY_AFTER_WHILE_STARTING: Duration = Duration::from_secs(1);

/// The services of a node's API port and monitor port.
pub(super) struct NodeServices {
    /// Handles the requests of the node's API port.
    pub(super) api: Arc<OfCluster<PortService>>,
    /// Handles the requests of the node's monitor port, which serves health checks and metrics.
    pub(super) monitor: Arc<OfCluster<PortService>>,
    /// The tracing span that adds the node's name to its log lines.
    pub(super) span: Span,
}

/// The proposers, acceptors and learners of a process, by name. Each is added when it starts to
/// serve. A client node uses this registry to dispatch the requests on its machine's shared ports.
#[derive(Clone, Default)]
pub struct OtherRoles(Arc<RwLock<BTreeMap<String, Arc<NodeServices>>>>);

impl std::fmt::Debug for OtherRoles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OtherRoles").finish_non_exhaustive()
    }
}

impl OtherRoles {
    /// Registers the services of the node `name`.
    pub(super) fn add(&self, name: &str, node: NodeServices) {
        let mut nodes = self.0.write();
        nodes.insert(name.to_owned(), Arc::new(node));
    }

    /// Returns the node with `role` on the machine of `client`, or `None` if it does not serve yet.
    fn on_machine_of(&self, client: &Shared, role: Role) -> Option<Arc<NodeServices>> {
        let name = client.config().machine_of(&client.me.name)?.node_name(role);
        self.0.read().get(&name).cloned()
    }

    /// Returns the service of another node on the machine of `client` that can handle this route.
    /// Tries the learner and then the proposer. Returns `None` if neither has the route, or if only
    /// nodes may call it.
    pub(super) fn port_serving(
        &self,
        client: &Shared,
        method: &Method,
        path: &str,
    ) -> Option<Arc<PortService>> {
        let roles = [Role::Learner, Role::Proposer].into_iter();
        let mut ports =
            roles.filter_map(|role| Some(self.on_machine_of(client, role)?.api.service().clone()));
        ports.find(|port| port.is_node_only(method, path) == Some(false))
    }
}

/// The kind of caller that a shared port is meant for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortAudience {
    /// Applications. The port serves the API routes, except those that only nodes may call.
    Callers,
    /// Other machines. The port serves all API routes.
    Machines,
    /// Health probes and metrics scrapers. The port serves the monitor routes.
    Monitoring,
}

/// Dispatches the requests of one shared port to the nodes of the machine.
pub(super) struct MachinePort {
    /// Whether this port is meant for applications, for other machines or for monitoring.
    pub(super) audience: PortAudience,
    /// The TLS settings and access rules of this port, if `callers.separate` gives each port its
    /// own.
    pub(super) access_rules: Option<PortAccessRules>,
    /// The state that all tasks of the client node share.
    pub(super) shared: Arc<Shared>,
    /// The client node's service, which handles all paths without a role prefix.
    pub(super) client_node_service: Arc<OfCluster<PortService>>,
    /// The proposers, acceptors and learners of this process, to which requests can be dispatched.
    pub(super) other_roles: OtherRoles,
}

impl Service for MachinePort {
    async fn call(self: Arc<Self>, mut request: Request<Incoming>) -> Response<Body> {
        let prefixed = split_role_prefix(request.uri());
        if let Some(rules) = &self.access_rules
            && let Err(problem) =
                rules.admit(&mut request, prefixed.as_ref().map(|(_, uri)| uri.path()))
        {
            return problem.into_response();
        }
        match prefixed {
            // Box this future. It would otherwise enlarge the future of every request, including
            // the requests that the client node handles itself.
            Some((role, uri)) => Box::pin(self.dispatch_to_role(role, uri, request)).await,
            None => self.client_node_service.clone().call(request).await,
        }
    }

    fn tls(&self) -> Tls {
        self.access_rules
            .as_ref()
            .map_or_else(|| self.shared.access.tls(), |rules| rules.tls.clone())
    }

    /// Returns whether this port accepts HTTP/2 connections. While a machine refuses callers, for
    /// example after its removal from the cluster, its port for callers also refuses HTTP/2. A gRPC
    /// client would otherwise keep calling the machine, because such a client stays with any server
    /// that accepts its connection.
    fn takes_http2(&self) -> bool {
        self.audience != PortAudience::Callers || self.shared.life.refusal().is_none()
    }
}

impl MachinePort {
    /// Passes `request` to the node with `role`, with `uri` as its path. That node authorizes the
    /// caller itself.
    async fn dispatch_to_role(
        &self,
        role: Role,
        uri: Uri,
        mut request: Request<Incoming>,
    ) -> Response<Body> {
        let Some(node) = self.other_roles.on_machine_of(&self.shared, role) else {
            if self.shared.config().sharing_machine(&self.shared.me.name).is_none() {
                return self.client_node_service.clone().call(request).await;
            }
            return Problem::unavailable("This node is starting", RETRY_AFTER_WHILE_STARTING)
                .detail(format!("the {role} of this machine still reads its directory"))
                .member("starting", true)
                .into_response();
        };
        let is_for_nodes = || node.api.service().is_node_only(request.method(), uri.path());
        let service = match self.audience {
            // Hide node-only routes from applications: pass the request to the client node, which
            // responds that the path does not exist.
            PortAudience::Callers if is_for_nodes() == Some(true) => {
                return self.client_node_service.clone().call(request).await;
            }
            PortAudience::Callers | PortAudience::Machines => &node.api,
            PortAudience::Monitoring => &node.monitor,
        };
        *request.uri_mut() = uri;
        service.clone().call(request).instrument(node.span.clone()).await
    }
}

/// Splits a role prefix such as `/learner` off `uri`. Returns the role and the rest of the URI, or
/// `None` if there is no such prefix.
fn split_role_prefix(uri: &Uri) -> Option<(Role, Uri)> {
    let path_and_query = uri.path_and_query()?.as_str();
    [Role::Proposer, Role::Acceptor, Role::Learner].into_iter().find_map(|role| {
        let rest = path_and_query.strip_prefix(NodeEndpoint::prefix_of(role))?;
        let rest = match rest.chars().next() {
            Some('/') => rest.to_owned(),
            Some('?') | None => format!("/{rest}"),
            Some(_) => return None,
        };
        let mut parts = uri.clone().into_parts();
        parts.path_and_query = Some(PathAndQuery::try_from(rest).ok()?);
        Some((role, Uri::from_parts(parts).ok()?))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_first_segment_picks_a_node() {
        for (uri, picked) in [
            ("/acceptor/health?a=/b", Some("acceptor /health?a=/b")),
            ("https://h:1/learner/keys/learner/x", Some("learner https://h:1/keys/learner/x")),
            ("/proposer", Some("proposer /")),
            ("/proposer?x", Some("proposer /?x")),
            ("/learners", None),
            ("/keys/learner/x", None),
        ] {
            let found = split_role_prefix(&uri.parse().unwrap());
            assert_eq!(found.map(|(role, uri)| format!("{role} {uri}")).as_deref(), picked);
        }
    }
}
