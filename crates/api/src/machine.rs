//! Serves the ports that the nodes of a machine share. The prefix of a path picks the node, as
//! [`Entrance`] describes. The client listens, because it reads no disk and starts at once.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hyper::body::Incoming;
use hyper::http::uri::PathAndQuery;
use hyper::{Method, Request, Response, Uri};
use paxosd_config::Entrance;
use paxosd_core::types::Role;
use paxosd_core::types::locks::RwLock;
use paxosd_http::{Body, OfCluster, Problem, Service, Tls};
use paxosd_node::Shared;
use tracing::{Instrument as _, Span};

use super::ports::PortService;
use super::separate::Separation;

/// When to ask a node again that still reads its directory.
const RETRY: Duration = Duration::from_secs(1);

/// The services of a node's API port and monitor port.
pub(super) struct NodeServices {
    pub(super) api: Arc<OfCluster<PortService>>,
    pub(super) monitor: Arc<OfCluster<PortService>>,
    /// What its log lines carry.
    pub(super) span: Span,
}

/// The nodes of a process except its clients, by their names, from the time when they serve.
#[derive(Clone, Default)]
pub struct OtherRoles(Arc<RwLock<BTreeMap<String, Arc<NodeServices>>>>);

impl std::fmt::Debug for OtherRoles {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("OtherRoles").finish_non_exhaustive()
    }
}

impl OtherRoles {
    pub(super) fn add(&self, name: &str, node: NodeServices) {
        let mut nodes = self.0.write();
        nodes.insert(name.to_owned(), Arc::new(node));
    }

    /// The node with `role` on the machine of `client`, if it serves.
    fn beside(&self, client: &Shared, role: Role) -> Option<Arc<NodeServices>> {
        let name = client.config().machine_of(&client.me.name)?.node_name(role);
        self.0.read().get(&name).cloned()
    }

    /// The learner or the proposer beside `client`, if it serves this call to callers.
    pub(super) fn serving(
        &self,
        client: &Shared,
        method: &Method,
        path: &str,
    ) -> Option<Arc<PortService>> {
        let roles = [Role::Learner, Role::Proposer].into_iter();
        let mut ports = roles.filter_map(|it| Some(self.beside(client, it)?.api.service().clone()));
        ports.find(|port| port.is_only_for_nodes(method, path) == Some(false))
    }
}

/// Whom a shared port is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Audience {
    /// It leads to the API ports, without the calls that nodes make.
    Callers,
    /// It leads to the API ports.
    Machines,
    /// It leads to the monitor ports.
    Monitoring,
}

/// Answers the requests of one shared port.
pub(super) struct MachinePort {
    pub(super) audience: Audience,
    pub(super) separation: Option<Separation>,
    pub(super) shared: Arc<Shared>,
    /// Gets all paths without a prefix.
    pub(super) client: Arc<OfCluster<PortService>>,
    pub(super) other_roles: OtherRoles,
}

impl Service for MachinePort {
    async fn call(self: Arc<Self>, mut request: Request<Incoming>) -> Response<Body> {
        let picked = without_prefix(request.uri());
        if let Some(rules) = &self.separation
            && let Err(problem) =
                rules.admit(&mut request, picked.as_ref().map(|(_, uri)| uri.path()))
        {
            return problem.into_response();
        }
        match picked {
            // Boxed, so that the calls of the client need no room for a second service.
            Some((role, uri)) => Box::pin(self.pass_on(role, uri, request)).await,
            None => self.client.clone().call(request).await,
        }
    }

    fn tls(&self) -> Tls {
        self.separation.as_ref().map_or_else(|| self.shared.access.tls(), |it| it.tls.clone())
    }

    fn takes_http2(&self) -> bool {
        self.audience != Audience::Callers || self.shared.life.refusal().is_none()
    }
}

impl MachinePort {
    /// Lets the node with `role` answer `request` at `uri`. It checks the caller itself.
    async fn pass_on(
        &self,
        role: Role,
        uri: Uri,
        mut request: Request<Incoming>,
    ) -> Response<Body> {
        let Some(node) = self.other_roles.beside(&self.shared, role) else {
            if self.shared.config().sharing_machine(&self.shared.me.name).is_none() {
                return self.client.clone().call(request).await;
            }
            return Problem::unavailable("This node is starting", RETRY)
                .detail(format!("the {role} of this machine still reads its directory"))
                .member("starting", true)
                .into_response();
        };
        let is_for_nodes = || node.api.service().is_only_for_nodes(request.method(), uri.path());
        let service = match self.audience {
            // The client says that there is nothing at this path.
            Audience::Callers if is_for_nodes() == Some(true) => {
                return self.client.clone().call(request).await;
            }
            Audience::Callers | Audience::Machines => &node.api,
            Audience::Monitoring => &node.monitor,
        };
        *request.uri_mut() = uri;
        service.clone().call(request).instrument(node.span.clone()).await
    }
}

/// The role whose prefix `uri` has, and `uri` without it.
fn without_prefix(uri: &Uri) -> Option<(Role, Uri)> {
    let whole = uri.path_and_query()?.as_str();
    [Role::Proposer, Role::Acceptor, Role::Learner].into_iter().find_map(|role| {
        let rest = whole.strip_prefix(Entrance::prefix_of(role))?;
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
            let found = without_prefix(&uri.parse().unwrap());
            assert_eq!(found.map(|(role, uri)| format!("{role} {uri}")).as_deref(), picked);
        }
    }
}
