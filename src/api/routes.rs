//! The table of routes: which role serves which call, and what its caller needs for it.

use hyper::Method;

use crate::etcd::Rpc;
use crate::http::routes::RouteError;
use crate::http::{Needs, Right, Router, duplex, link};
use crate::types::Role;

/// What can be called.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Endpoint {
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
    ScanRange,
    RecallAnswer,
    SaveKeys,
    WatchKeys,
    OpenChannel,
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
pub(super) type Route = (Method, &'static str, Needs, Endpoint);

pub(super) const OPEN: Needs = Needs::Nothing;
pub(super) const READ: Needs = Needs::OneOf(&[Right::Read]);
pub(super) const WRITE: Needs = Needs::OneOf(&[Right::Write]);
/// For transactions, which do both.
pub(super) const READ_AND_WRITE: Needs = Needs::AllOf(&[Right::Read, Right::Write]);
pub(super) const ADMINISTER: Needs = Needs::OneOf(&[Right::Administer]);
pub(super) const READ_OR_WRITE: Needs = Needs::OneOf(&[Right::Read, Right::Write]);
/// For what became of a write: whoever has sent it may ask.
const OUTCOME: Needs = READ_OR_WRITE;

/// What every monitor port serves; it takes no write.
pub(super) const MONITOR: &[Route] = &[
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

pub(super) fn role_routes(role: Role) -> impl Iterator<Item = &'static Route> {
    let etcd = if role == Role::Client { ETCD } else { &[] };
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
            (Method::POST, "/ranges", Needs::Node, Endpoint::ScanRange),
            (Method::POST, "/answers", Needs::Node, Endpoint::RecallAnswer),
            (Method::POST, "/watch", Needs::Node, Endpoint::WatchKeys),
            (Method::GET, duplex::PATH, Needs::Node, Endpoint::OpenChannel),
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

pub(super) fn api_routes(role: Role) -> Result<Router<(Needs, Endpoint)>, RouteError> {
    table(MONITOR.iter().chain(EVERY_ROLE).chain(role_routes(role)))
}

pub(super) fn table<'r>(
    routes: impl Iterator<Item = &'r Route>,
) -> Result<Router<(Needs, Endpoint)>, RouteError> {
    let route =
        |(method, path, needs, endpoint): &Route| (method.clone(), *path, (*needs, *endpoint));
    Router::new(routes.map(route))
}

impl Endpoint {
    /// The route, as the metrics name it.
    pub(super) const fn label(self) -> &'static str {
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
            Self::OpenChannel => duplex::PATH,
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
            | Self::ScanRange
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

/// What client nodes serve for clients of etcd. The paths of gRPC lead to the same routes, see
/// [`crate::etcd::route_of`].
const ETCD: &[Route] = &[
    (Method::GET, "/version", OPEN, Endpoint::EtcdVersion),
    route(Rpc::Range, READ),
    route(Rpc::RangeStream, READ),
    route(Rpc::Put, WRITE),
    route(Rpc::DeleteRange, WRITE),
    // What it needs depends on its operations.
    route(Rpc::Txn, READ_OR_WRITE),
    route(Rpc::Compact, WRITE),
    route(Rpc::Watch, READ),
    route(Rpc::LeaseGrant, WRITE),
    route(Rpc::LeaseRevoke, WRITE),
    route(Rpc::LeaseKeepAlive, WRITE),
    route(Rpc::LeaseTimeToLive, READ),
    route(Rpc::LeaseLeases, READ),
    route(Rpc::Lock, READ_AND_WRITE),
    route(Rpc::Unlock, WRITE),
    route(Rpc::Campaign, READ_AND_WRITE),
    route(Rpc::Proclaim, WRITE),
    route(Rpc::Leader, READ),
    route(Rpc::Observe, READ),
    route(Rpc::Resign, WRITE),
    route(Rpc::MemberList, READ),
    route(Rpc::Status, READ),
    route(Rpc::Alarm, READ),
    route(Rpc::Defragment, READ),
    route(Rpc::HashKv, READ),
    route(Rpc::Hash, READ),
    route(Rpc::Snapshot, READ),
    route(Rpc::Authenticate, OPEN),
    route(Rpc::AuthStatus, OPEN),
    route(Rpc::HealthCheck, OPEN),
    route(Rpc::HealthWatch, OPEN),
    route(Rpc::Unknown, OPEN),
];

const fn route(rpc: Rpc, needs: Needs) -> Route {
    (Method::POST, rpc.path(), needs, Endpoint::Etcd(rpc))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use hyper::Request;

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
        ("POST /ranges", "node"),
        ("POST /answers", "node"),
        ("POST /watch", "node"),
        ("GET /peer/watches", "node"),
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
        ("POST /v3/kv/rangestream", "read"),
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
        let page = include_str!("../../docs/http-api.md");
        for (method, path, ..) in all_routes() {
            let shown = page.contains(&format!("`{method} {path}`"));
            assert!(shown, "docs/http-api.md does not show `{method} {path}`");
        }
    }

    #[test]
    fn the_monitor_takes_no_write() {
        assert!(MONITOR.iter().all(|(method, ..)| *method == Method::GET));
    }
}
