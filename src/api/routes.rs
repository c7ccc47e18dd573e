//! The table of routes: which role serves which call, and what its caller needs for it.

use hyper::Method;

use super::kv::Overview;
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
    OpenApi,
    Gossip,
    GossipNodes,
    Peer,
    Propose,
    Heartbeat,
    Members,
    ChangeMembers,
    ApplyFile,
    MoveLeader,
    Prepare,
    Accept,
    Learn,
    GetValues,
    Value,
    Watch,
    Outcome,
    Deliveries,
    Backup,
    Files,
    Scrub,
    Send,
    Request,
    Notify,
    Read,
    ForwardWatch,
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
    DeleteKeys,
    Txn,
    RaiseRevision,
    Compact,
    Overview(Overview),
    ReadOverview(Overview),
    Caller,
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
pub(super) const ADMINISTER: Needs = Needs::OneOf(&[Right::Administer]);

// A caller with prefixes may make only the calls with one of these.
const READ_KEYS: Needs = Needs::OnKeys(&READ);
const WRITE_KEYS: Needs = Needs::OnKeys(&WRITE);
/// For transactions, which do both.
const READ_AND_WRITE: Needs = Needs::OnKeys(&Needs::AllOf(&[Right::Read, Right::Write]));
const READ_OR_WRITE: Needs = Needs::OnKeys(&Needs::OneOf(&[Right::Read, Right::Write]));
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
    (Method::GET, "/", READ_KEYS, Endpoint::Page),
    (Method::GET, "/page/{file}", READ_KEYS, Endpoint::PageFile),
];

/// What every api port serves beside that.
pub(super) const EVERY_ROLE: &[Route] = &[
    (Method::GET, "/openapi.json", Needs::Encryption, Endpoint::OpenApi),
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
            (Method::POST, "/members/apply", ADMINISTER, Endpoint::ApplyFile),
            (Method::POST, "/members/leader", ADMINISTER, Endpoint::MoveLeader),
            (Method::GET, "/requests/{id}", OUTCOME, Endpoint::Request),
        ],
        Role::Acceptor => &[
            (Method::POST, "/prepare", ADMINISTER, Endpoint::Prepare),
            (Method::POST, "/accept", ADMINISTER, Endpoint::Accept),
            (Method::GET, "/scrub", READ, Endpoint::Files),
            (Method::POST, "/scrub", ADMINISTER, Endpoint::Scrub),
        ],
        Role::Learner => &[
            (Method::POST, "/learn", ADMINISTER, Endpoint::Learn),
            (Method::GET, "/get-values", READ, Endpoint::GetValues),
            (Method::GET, "/values/{index}", READ, Endpoint::Value),
            (Method::GET, "/watch", READ, Endpoint::Watch),
            (Method::GET, "/requests/{id}", OUTCOME, Endpoint::Outcome),
            (Method::GET, "/deliveries/{client}", READ, Endpoint::Deliveries),
            (Method::GET, "/backup", READ, Endpoint::Backup),
            (Method::GET, "/scrub", READ, Endpoint::Files),
            (Method::POST, "/scrub", ADMINISTER, Endpoint::Scrub),
            (Method::GET, "/keys", READ_KEYS, Endpoint::Keys),
            (Method::GET, "/keys/{*key}", READ_KEYS, Endpoint::Key),
            (Method::GET, "/store", READ_KEYS, Endpoint::Overview(Overview::Size)),
            (Method::GET, "/store/leases", READ_KEYS, Endpoint::Overview(Overview::Leases)),
            (Method::GET, "/store/locks", READ_KEYS, Endpoint::Overview(Overview::Locks)),
            (Method::GET, "/store/usage", READ_KEYS, Endpoint::Overview(Overview::Usage)),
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
            (Method::GET, "/watch", READ, Endpoint::ForwardWatch),
            (Method::GET, "/get-responses", READ, Endpoint::GetResponses),
            (Method::GET, "/keys", READ_KEYS, Endpoint::ReadKeys),
            (Method::GET, "/keys/{*key}", READ_KEYS, Endpoint::ReadKeys),
            (Method::PUT, "/keys/{*key}", WRITE_KEYS, Endpoint::PutKey),
            (Method::DELETE, "/keys/{*key}", WRITE_KEYS, Endpoint::DeleteKey),
            (Method::DELETE, "/keys", WRITE_KEYS, Endpoint::DeleteKeys),
            (Method::POST, "/txn", READ_AND_WRITE, Endpoint::Txn),
            (Method::POST, "/revision", WRITE, Endpoint::RaiseRevision),
            (Method::POST, "/compact", WRITE, Endpoint::Compact),
            (Method::GET, "/store", READ_KEYS, Endpoint::ReadOverview(Overview::Size)),
            (Method::GET, "/store/leases", READ_KEYS, Endpoint::ReadOverview(Overview::Leases)),
            (Method::GET, "/store/locks", READ_KEYS, Endpoint::ReadOverview(Overview::Locks)),
            (Method::GET, "/store/usage", READ_KEYS, Endpoint::ReadOverview(Overview::Usage)),
            (Method::GET, "/caller", READ_OR_WRITE, Endpoint::Caller),
            (Method::GET, "/watch/keys", READ_KEYS, Endpoint::KeyEvents),
            (Method::GET, "/leases", READ, Endpoint::Leases),
            (Method::POST, "/leases", WRITE_KEYS, Endpoint::GrantLease),
            (Method::GET, "/leases/{id}", READ_KEYS, Endpoint::Lease),
            (Method::POST, "/leases/{id}", WRITE_KEYS, Endpoint::RenewLease),
            (Method::DELETE, "/leases/{id}", WRITE_KEYS, Endpoint::RevokeLease),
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
            Self::OpenApi => "/openapi.json",
            Self::Gossip => "/gossip",
            Self::GossipNodes => "/gossip/nodes",
            Self::Peer => "/peer",
            Self::OpenChannel => duplex::PATH,
            Self::Propose => "/propose",
            Self::Heartbeat => "/heartbeat",
            Self::Members | Self::ChangeMembers => "/members",
            Self::ApplyFile => "/members/apply",
            Self::MoveLeader => "/members/leader",
            Self::Prepare => "/prepare",
            Self::Accept => "/accept",
            Self::Learn => "/learn",
            Self::GetValues => "/get-values",
            Self::Value => "/values/{index}",
            Self::Watch | Self::ForwardWatch => "/watch",
            Self::Outcome | Self::Request => "/requests/{id}",
            Self::Deliveries => "/deliveries/{client}",
            Self::Backup => "/backup",
            Self::Files | Self::Scrub => "/scrub",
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
            | Self::DeleteKey
            | Self::DeleteKeys => "/keys",
            Self::Txn => "/txn",
            Self::RaiseRevision => "/revision",
            Self::Compact => "/compact",
            Self::Overview(_) | Self::ReadOverview(_) => "/store",
            Self::Caller => "/caller",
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
    (Method::GET, "/version", Needs::Encryption, Endpoint::EtcdVersion),
    route(Rpc::Range, READ_KEYS),
    route(Rpc::RangeStream, READ_KEYS),
    route(Rpc::Put, WRITE_KEYS),
    route(Rpc::DeleteRange, WRITE_KEYS),
    // What it needs depends on its operations.
    route(Rpc::Txn, READ_OR_WRITE),
    route(Rpc::Compact, WRITE),
    route(Rpc::Watch, READ_KEYS),
    route(Rpc::LeaseGrant, WRITE_KEYS),
    route(Rpc::LeaseRevoke, WRITE_KEYS),
    route(Rpc::LeaseKeepAlive, WRITE_KEYS),
    route(Rpc::LeaseTimeToLive, READ_KEYS),
    route(Rpc::LeaseLeases, READ),
    route(Rpc::Lock, READ_AND_WRITE),
    route(Rpc::Unlock, WRITE_KEYS),
    route(Rpc::Campaign, READ_AND_WRITE),
    route(Rpc::Proclaim, WRITE_KEYS),
    route(Rpc::Leader, READ_KEYS),
    route(Rpc::Observe, READ_KEYS),
    route(Rpc::Resign, WRITE_KEYS),
    route(Rpc::MemberList, READ_KEYS),
    route(Rpc::Status, READ_KEYS),
    route(Rpc::Alarm, READ_KEYS),
    route(Rpc::Defragment, READ),
    route(Rpc::HashKv, READ),
    route(Rpc::Hash, READ),
    route(Rpc::Snapshot, READ),
    route(Rpc::Authenticate, Needs::Encryption),
    route(Rpc::AuthStatus, Needs::Encryption),
    route(Rpc::HealthCheck, OPEN),
    route(Rpc::HealthWatch, OPEN),
    route(Rpc::Unknown, Needs::Encryption),
];

const fn route(rpc: Rpc, needs: Needs) -> Route {
    (Method::POST, rpc.path(), needs, Endpoint::Etcd(rpc))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use hyper::Request;
    use testkit::documents::{assert_same, codes, read, rows};

    use super::*;
    use crate::http::access::{Entry, NodeKeys, Tokens};
    use crate::http::fixture::Authority;
    use crate::http::tls::Secured;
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

    /// Who may make each call: the rights of which one is needed, with `prefix` if a caller with
    /// prefixes may too; or `node`; or `tls` if everybody may who encrypts; or nothing if everybody
    /// may. A new route needs a line.
    const DECISIONS: &[(&str, &str)] = &[
        ("GET /health", ""),
        ("GET /livez", ""),
        ("GET /readyz", ""),
        ("GET /view-logs", "read"),
        ("GET /metrics", "read"),
        ("GET /cluster", "read"),
        ("GET /cluster/events", "read"),
        ("GET /", "read prefix"),
        ("GET /page/{file}", "read prefix"),
        ("GET /openapi.json", "tls"),
        ("POST /gossip", "node"),
        ("GET /gossip/nodes", "read"),
        ("GET /peer", "node"),
        ("POST /propose", "write"),
        ("POST /heartbeat", "write"),
        ("GET /members", "read"),
        ("POST /members", "administer"),
        ("POST /members/apply", "administer"),
        ("POST /members/leader", "administer"),
        ("POST /prepare", "administer"),
        ("POST /accept", "administer"),
        ("POST /learn", "administer"),
        ("GET /get-values", "read"),
        ("GET /values/{index}", "read"),
        ("GET /watch", "read"),
        ("GET /requests/{id}", "read write prefix"),
        ("GET /deliveries/{client}", "read"),
        ("GET /backup", "read"),
        ("GET /scrub", "read"),
        ("POST /scrub", "administer"),
        ("POST /send", "write"),
        ("POST /notify", "write"),
        ("GET /read", "read"),
        ("GET /get-responses", "read"),
        ("GET /keys", "read prefix"),
        ("GET /keys/{*key}", "read prefix"),
        ("PUT /keys/{*key}", "write prefix"),
        ("DELETE /keys/{*key}", "write prefix"),
        ("DELETE /keys", "write prefix"),
        ("POST /keys", "node"),
        ("POST /ranges", "node"),
        ("POST /answers", "node"),
        ("POST /watch", "node"),
        ("GET /peer/watches", "node"),
        ("POST /saved-keys", "node"),
        ("POST /txn", "read+write prefix"),
        ("POST /revision", "write"),
        ("POST /compact", "write"),
        ("GET /store", "read prefix"),
        ("GET /store/leases", "read prefix"),
        ("GET /store/locks", "read prefix"),
        ("GET /store/usage", "read prefix"),
        ("GET /caller", "read write prefix"),
        ("GET /watch/keys", "read prefix"),
        ("GET /leases", "read"),
        ("POST /leases", "write prefix"),
        ("GET /leases/{id}", "read prefix"),
        ("POST /leases/{id}", "write prefix"),
        ("DELETE /leases/{id}", "write prefix"),
        ("GET /version", "tls"),
        ("POST /v3/kv/range", "read prefix"),
        ("POST /v3/kv/rangestream", "read prefix"),
        ("POST /v3/kv/put", "write prefix"),
        ("POST /v3/kv/deleterange", "write prefix"),
        ("POST /v3/kv/txn", "read write prefix"),
        ("POST /v3/kv/compaction", "write"),
        ("POST /v3/watch", "read prefix"),
        ("POST /v3/lease/grant", "write prefix"),
        ("POST /v3/lease/revoke", "write prefix"),
        ("POST /v3/lease/keepalive", "write prefix"),
        ("POST /v3/lease/timetolive", "read prefix"),
        ("POST /v3/lease/leases", "read"),
        ("POST /v3/lock/lock", "read+write prefix"),
        ("POST /v3/lock/unlock", "write prefix"),
        ("POST /v3/election/campaign", "read+write prefix"),
        ("POST /v3/election/proclaim", "write prefix"),
        ("POST /v3/election/leader", "read prefix"),
        ("POST /v3/election/observe", "read prefix"),
        ("POST /v3/election/resign", "write prefix"),
        ("POST /v3/cluster/member/list", "read prefix"),
        ("POST /v3/maintenance/status", "read prefix"),
        ("POST /v3/maintenance/alarm", "read prefix"),
        ("POST /v3/maintenance/defragment", "read"),
        ("POST /v3/maintenance/hashkv", "read"),
        ("POST /v3/maintenance/hash", "read"),
        ("POST /v3/maintenance/snapshot", "read"),
        ("POST /v3/auth/authenticate", "tls"),
        ("POST /v3/auth/status", "tls"),
        ("POST /grpc.health.v1.Health/Check", ""),
        ("POST /grpc.health.v1.Health/Watch", ""),
        ("POST /v3/{*call}", "tls"),
    ];

    #[test]
    fn every_route_of_every_role_refuses_callers_without_the_right_token_or_certificate() {
        let rights = [Right::Read, Right::Write, Right::Administer];
        let tokens = rights.map(|right| Tokens::line(right.as_str(), right.as_str(), &[right]));
        let hash = Entry::hash_of("team");
        let tokens = format!(
            "{}- {{name: team, sha256: '{hash}', may: [read, write], prefixes: [a/]}}\n\
             - {{name: app, common_name: app, may: [read]}}",
            tokens.concat()
        );
        let tokens = Some(Tokens::parse(&tokens).unwrap());
        let key = "0123456789abcdef0123456789abcdef";
        let keys = Some(NodeKeys::parse(key).unwrap());
        let (nodes, callers) = (Authority::new(), Authority::new());
        let certificates = nodes.certify_beside(&callers);
        let issuers = certificates.issuers().cloned();
        let [app, stranger] = ["app", "stranger"]
            .map(|name| certificates.secured_by(&callers.issue_to(name, &[], &[])));
        let short = Guard { needs_certificate: true, issuers, ..Guard::default() };
        let guard = Guard { tokens, keys, ..short.clone() };
        let encrypted = Guard { needs_tls: true, ..Guard::default() };
        let mut missing: BTreeMap<&str, &str> = DECISIONS.iter().copied().collect();
        for route @ (method, path, ..) in all_routes() {
            let call = format!("{method} {path}");
            let decision = DECISIONS.iter().find(|(it, _)| *it == call);
            let (_, who) = decision.unwrap_or_else(|| panic!("nobody decided about {call}"));
            missing.remove(&*call);
            let is_open = matches!(*who, "" | "tls");
            let has = |word| who.split(' ').any(|it| it == word);
            let expected = |may: bool, refusal| if is_open || may { 200 } else { refusal };
            let with_token = |secret| status(&guard, route, Some(secret), None);
            let with_certificate = |guard, shown| status(guard, route, None, Some(shown));
            let unknown = [
                status(&guard, route, None, None),
                status(&short, route, None, None),
                with_token("unknown"),
                with_certificate(&guard, &stranger),
            ];
            assert_eq!(unknown, [expected(false, 401); 4], "{call}");
            assert_eq!(with_token(key), 200, "{call}");
            for right in rights.map(Right::as_str) {
                assert_eq!(with_token(right), expected(has(right), 403), "{call} {right}");
            }
            assert_eq!(with_token("team"), expected(has("prefix"), 403), "{call}");
            assert_eq!(with_certificate(&guard, &app), expected(has("read"), 403), "{call}");
            let is_usual = !has("node") && !has("administer");
            assert_eq!(with_certificate(&short, &stranger), expected(is_usual, 403), "{call}");
            let plain = status(&encrypted, route, None, None);
            assert_eq!(plain, if who.is_empty() { 200 } else { 403 }, "{call}");
        }
        assert!(missing.is_empty(), "there are no such routes: {missing:?}");
    }

    /// What `guard` answers to a caller with this token and this certificate.
    fn status(guard: &Guard, route: &Route, secret: Option<&str>, tls: Option<&Secured>) -> u16 {
        let (method, _, needs, _) = route;
        let mut request = Request::builder().method(method).uri("/").body(()).unwrap();
        if let Some(secret) = secret {
            Bearer::token(secret).unwrap().write(request.headers_mut());
        }
        if let Some(secured) = tls {
            request.extensions_mut().insert(secured.clone());
        }
        guard.admit(*needs, &request).map_or_else(|it| it.status().as_u16(), |_| 200)
    }

    #[test]
    fn the_manual_lists_every_route_with_the_rights_that_it_needs() {
        const PAGE: &str = "docs/reference/http-api.md";
        let page = read(PAGE);
        let rows = rows(&page, &["call", "right"]);
        let in_table = rows.iter().flat_map(|row| {
            codes(row[0]).into_iter().map(|call| (call.to_owned(), row[1].to_owned()))
        });
        let in_code = all_routes()
            .map(|(method, path, needs, _)| (format!("{method} {path}"), in_words(*needs)));
        assert_same(PAGE, &in_code.collect(), &in_table.collect());
    }

    /// `needs` as the manual writes it.
    fn in_words(needs: Needs) -> String {
        let names = |rights: &[Right]| rights.iter().map(|it| it.as_str()).collect::<Vec<_>>();
        match needs {
            Needs::Nothing => "none".to_owned(),
            Needs::Encryption => "none, but TLS if required".to_owned(),
            Needs::OneOf(rights) => names(rights).join(" or "),
            Needs::AllOf(rights) => names(rights).join(" and "),
            Needs::OnKeys(needs) => format!("{}, prefix", in_words(*needs)),
            Needs::Node => "node".to_owned(),
        }
    }

    #[test]
    fn the_monitor_takes_no_write() {
        assert!(MONITOR.iter().all(|(method, ..)| *method == Method::GET));
    }
}
