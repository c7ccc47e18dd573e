//! Tests who may call each route, and that the manual says the same.

use std::collections::BTreeMap;

use hyper::Request;
use paxosd_core::kv::users::{Credential, Edit, Login};
use paxosd_core::kv::{self, LookupContent, Store};
use paxosd_http::access::{Entry, NodeKeys, Tokens, Users, hash};
use paxosd_http::tls::{Certificates, Pem, Secured, TlsMode};
use paxosd_http::{Bearer, Guard};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use testkit::documents::{assert_same, codes, read, rows};

use super::*;

const ROLES: [Role; 4] = [Role::Proposer, Role::Acceptor, Role::Learner, Role::Client];

const PERMISSIONS: [Permission; 5] = [
    Permission::Read,
    Permission::Write,
    Permission::Administer,
    Permission::Backup,
    Permission::Monitor,
];

fn all_routes() -> impl Iterator<Item = &'static Route> {
    MONITOR_ROUTES.iter().chain(ROUTES_OF_EVERY_ROLE).chain(ROLES.into_iter().flat_map(role_routes))
}

#[test]
fn every_role_has_its_routes_and_none_contradict() {
    for role in ROLES {
        let router = api_routes(role).unwrap();
        assert!(router.find(&Method::GET, "/health").is_ok());
        assert!(router.find(&Method::GET, "/peer").is_ok());
    }
}

/// Who may make each call. A new route needs a line here. The second column lists:
///
/// - the permissions, of which the caller needs one (`read+write` means both);
/// - `prefix` if a caller that is limited to key prefixes may make the call;
/// - `node` if only nodes may make it;
/// - `tls` if anyone may make it over an encrypted connection;
/// - nothing if anyone may make it.
const DECISIONS: &[(&str, &str)] = &[
    ("GET /health", ""),
    ("GET /livez", ""),
    ("GET /readyz", ""),
    ("GET /view-logs", "read"),
    ("GET /metrics", "read monitor"),
    ("GET /cluster", "read backup administer"),
    ("GET /cluster/events", "read"),
    ("GET /", "read prefix"),
    ("GET /page/{file}", "read prefix"),
    ("GET /openapi.json", "tls"),
    ("POST /gossip", "node"),
    ("GET /gossip/nodes", "read"),
    ("GET /peer", "node"),
    ("GET /peer/proof", ""),
    ("POST /propose", "write"),
    ("POST /heartbeat", "write"),
    ("GET /members", "read"),
    ("POST /members", "administer"),
    ("POST /members/apply", "administer"),
    ("POST /members/leader", "administer"),
    ("POST /members/machines", "administer"),
    ("POST /members/join", ""),
    ("POST /members/epoch", ""),
    ("POST /peer/epoch", "node"),
    ("POST /peer/tickets", "node"),
    ("POST /peer/takeover", ""),
    ("POST /prepare", "administer"),
    ("POST /accept", "administer"),
    ("POST /learn", "administer"),
    ("GET /get-values", "read"),
    ("GET /values/{index}", "read"),
    ("GET /watch", "read"),
    ("GET /events", "read prefix"),
    ("GET /requests/{id}", "read write prefix"),
    ("GET /deliveries/{client}", "read"),
    ("GET /backup", "read backup administer"),
    ("GET /backup/base", "backup administer"),
    ("DELETE /backup/reports", "backup administer"),
    ("GET /backup/increment", "backup administer"),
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
    ("GET /peer/store", "node"),
    ("GET /peer/list-sizes", "node"),
    ("POST /txn", "write prefix"),
    ("POST /events", "write prefix"),
    ("POST /once/events", "write prefix"),
    ("PUT /once/keys/{*key}", "write prefix"),
    ("DELETE /once/keys/{*key}", "write prefix"),
    ("DELETE /once/keys", "write prefix"),
    ("POST /once/txn", "write prefix"),
    ("POST /revision", "write"),
    ("POST /compact", "write"),
    ("GET /store", "read prefix"),
    ("GET /store/leases", "read prefix"),
    ("GET /store/locks", "read prefix"),
    ("POST /store/prune", "write"),
    ("GET /store/usage", "read prefix"),
    ("GET /store/history", "read prefix"),
    ("GET /caller", "read write prefix"),
    ("GET /top", "administer"),
    ("GET /peer/top", "node"),
    ("GET /watch/keys", "read prefix"),
    ("GET /leases", "read"),
    ("POST /leases", "write prefix"),
    ("GET /leases/{id}", "read prefix"),
    ("POST /leases/{id}", "write prefix"),
    ("DELETE /leases/{id}", "write prefix"),
    ("GET /users", "administer"),
    ("POST /users", "administer"),
    ("DELETE /users/{id}", "administer"),
    ("POST /users/{id}/token", "administer"),
    ("GET /tokens", "administer"),
    ("POST /tokens", "administer"),
    ("GET /peer/tokens", "node"),
    ("GET /peer/users", "node"),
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
    ("POST /v3/maintenance/snapshot", "read backup administer"),
    ("POST /v3/maintenance/transfer-leadership", "administer"),
    ("POST /v3/cluster/member/add", "administer"),
    ("POST /v3/cluster/member/remove", "administer"),
    ("POST /v3/cluster/member/update", "administer"),
    ("POST /v3/cluster/member/promote", "administer"),
    ("POST /v3/auth/authenticate", "tls"),
    ("POST /v3/auth/status", "tls"),
    ("POST /v3/auth/enable", "administer"),
    ("POST /v3/auth/disable", "administer"),
    ("POST /v3/auth/user/add", "administer"),
    ("POST /v3/auth/user/get", "read write administer prefix"),
    ("POST /v3/auth/user/list", "administer"),
    ("POST /v3/auth/user/delete", "administer"),
    ("POST /v3/auth/user/changepw", "administer"),
    ("POST /v3/auth/user/grant", "administer"),
    ("POST /v3/auth/user/revoke", "administer"),
    ("POST /v3/auth/role/add", "administer"),
    ("POST /v3/auth/role/get", "read write administer prefix"),
    ("POST /v3/auth/role/list", "administer"),
    ("POST /v3/auth/role/delete", "administer"),
    ("POST /v3/auth/role/grant", "administer"),
    ("POST /v3/auth/role/revoke", "administer"),
    ("POST /grpc.health.v1.Health/Check", ""),
    ("POST /grpc.health.v1.Health/Watch", ""),
    ("POST /v3/{*call}", "tls"),
];

#[test]
fn every_route_of_every_role_refuses_callers_without_the_right_token_or_certificate() {
    let tokens = PERMISSIONS.map(|right| Tokens::line(right.as_str(), right.as_str(), &[right]));
    let hash = Entry::hash_of("team");
    let tokens = format!(
        "{}- {{name: team, sha256: '{hash}', may: [read, write], prefixes: [a/]}}\n\
         - {{name: app, common_name: app, may: [read]}}",
        tokens.concat()
    );
    let tokens = Some(Tokens::parse(&tokens).unwrap());
    let key = "0123456789abcdef0123456789abcdef";
    let keys = Some(NodeKeys::parse(key).unwrap());
    let (certificates, [app, unlisted]) = node_and_callers(["app", "stranger"]);
    let issuers = certificates.issuers().cloned();
    let certificates_only = Guard { needs_certificate: true, issuers, ..Guard::default() };
    let guard = Guard { tokens, keys, ..certificates_only.clone() };
    let encrypted = Guard { needs_tls: true, ..Guard::default() };
    let mut missing: BTreeMap<&str, &str> = DECISIONS.iter().copied().collect();
    for route @ (method, path, ..) in all_routes() {
        let call = format!("{method} {path}");
        let decision = DECISIONS.iter().find(|(it, _)| *it == call);
        let (_, allowed) = decision.unwrap_or_else(|| panic!("nobody decided about {call}"));
        missing.remove(&*call);
        let is_open = matches!(*allowed, "" | "tls");
        let has = |word| allowed.split(' ').any(|it| it == word);
        let expected = |may: bool, refusal| if is_open || may { 200 } else { refusal };
        let with_token = |secret| status(&guard, route, Some(secret), None);
        let with_certificate = |guard, shown| status(guard, route, None, Some(shown));
        let unknown = [
            status(&guard, route, None, None),
            status(&certificates_only, route, None, None),
            with_token("unknown"),
            with_certificate(&guard, &unlisted),
        ];
        assert_eq!(unknown, [expected(false, 401); 4], "{call}");
        assert_eq!(with_token(key), 200, "{call}");
        for right in PERMISSIONS.map(Permission::as_str) {
            assert_eq!(with_token(right), expected(has(right), 403), "{call} {right}");
        }
        assert_eq!(with_token("team"), expected(has("prefix"), 403), "{call}");
        assert_eq!(with_certificate(&guard, &app), expected(has("read"), 403), "{call}");
        let is_usual = !matches!(*allowed, "node" | "administer" | "backup administer");
        assert_eq!(
            with_certificate(&certificates_only, &unlisted),
            expected(is_usual, 403),
            "{call}"
        );
        let plain = status(&encrypted, route, None, None);
        assert_eq!(plain, if allowed.is_empty() { 200 } else { 403 }, "{call}");
    }
    assert!(missing.is_empty(), "there are no such routes: {missing:?}");
}

#[test]
fn every_route_gives_the_users_of_the_table_exactly_their_permissions() {
    let add = |name: &str, rest: &str| {
        let entry = format!("{{name: {name}, sha256: '{}', {rest}}}", Entry::hash_of(name));
        serde_yaml::from_str::<Entry>(&entry).unwrap().into_edit().unwrap()
    };
    let mut edits = vec![
        Edit::AddUser("root".into(), Credential::NoPassword),
        Edit::AddUser("roleless".into(), Credential::Password("".into())),
        Edit::GrantRole("root".into(), "root".into()),
        add("team", "may: [read, write], prefixes: [a/]"),
    ];
    edits.extend(PERMISSIONS.map(Permission::as_str).map(|it| add(it, &format!("may: [{it}]"))));
    let (certificates, [root, team]) = node_and_callers(["root", "team"]);
    let key = "0123456789abcdef0123456789abcdef";
    let (keys, issuers) = (NodeKeys::parse(key).ok(), certificates.issuers().cloned());
    let starting = Guard { keys, issuers, users: Some(Users::default()), ..Guard::default() };
    let disabled = Guard { users: users_after(&edits), ..starting.clone() };
    let with_token_file = Guard { tokens: Some(Tokens::default()), ..disabled.clone() };
    edits.push(Edit::Enable(true));
    let enabled = Guard { users: users_after(&edits), ..starting.clone() };
    for route @ (method, path, ..) in all_routes() {
        let call = format!("{method} {path}");
        let (_, allowed) = DECISIONS.iter().find(|(it, _)| *it == call).unwrap();
        let has = |word| allowed.split(' ').any(|it| it == word);
        let check = |guard, token, certificate, may: bool, refusal| {
            let expected = if may || matches!(*allowed, "" | "tls") { 200 } else { refusal };
            assert_eq!(status(guard, route, token, certificate), expected, "{call} {token:?}");
        };
        check(&starting, None, None, false, 401);
        check(&starting, Some(key), None, true, 0);
        check(&disabled, None, None, !has("node"), 401);
        for guard in [&with_token_file, &enabled] {
            for token in [None, Some("unknown"), Some("paxosd-login.expired")] {
                check(guard, token, None, false, 401);
            }
            for right in PERMISSIONS.map(Permission::as_str) {
                check(guard, Some(right), None, has(right), 403);
            }
            check(guard, Some("team"), None, has("prefix"), 403);
            check(guard, Some("paxosd-login.valid"), None, has("prefix"), 403);
            check(guard, None, Some(&root), !has("node"), 403);
            check(guard, None, Some(&team), false, 401);
        }
    }
}

/// Returns a node's copy of the users after `edits`, with two logins of the user `roleless`.
fn users_after(edits: &[Edit]) -> Option<Users> {
    let (mut store, users) = (Store::default(), Users::default());
    for edit in edits {
        store.apply(&kv::Request::Users(Box::new(edit.clone()))).ok()?;
    }
    let generation = store.users().users["roleless"].generation;
    users.logins().remember(&[
        Login::new(hash(b"paxosd-login.valid"), generation, u64::MAX),
        Login::new(hash(b"paxosd-login.expired"), generation, 1),
    ]);
    let found = store.look_up(&users.replica().lookup(Vec::new()));
    let LookupContent::Users(fetched) = found.content else { return None };
    users.take(&fetched, true)
}

/// Returns the HTTP status that `guard` gives a caller of `route` with this token and certificate.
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
fn the_manual_lists_every_route_with_the_permissions_that_it_needs() {
    const PAGE: &str = "docs/reference/http-api.md";
    let page = read(PAGE);
    let rows = rows(&page, &["call", "permission"]);
    let in_table = rows
        .iter()
        .flat_map(|row| codes(row[0]).into_iter().map(|call| (call.to_owned(), row[1].to_owned())));
    let in_code =
        all_routes().map(|(method, path, needs, _)| (format!("{method} {path}"), in_words(*needs)));
    assert_same(PAGE, &in_code.collect(), &in_table.collect());
}

/// Formats `needs` as the manual writes it.
fn in_words(needs: Needs) -> String {
    let names = |rights: &[Permission]| rights.iter().map(|it| it.as_str()).collect::<Vec<_>>();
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
    assert!(MONITOR_ROUTES.iter().all(|(method, ..)| *method == Method::GET));
}

/// Returns the certificates of a node, and the TLS sessions of callers with these common names. The
/// callers have their own CA.
fn node_and_callers(names: [&str; 2]) -> (Certificates, [Secured; 2]) {
    let [nodes, callers] = [(); 2].map(|()| {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
    });
    let key = KeyPair::generate().unwrap();
    let own = CertificateParams::new(["node".to_owned()]).unwrap().signed_by(&key, &nodes).unwrap();
    let pem = Pem {
        mode: TlsMode::Required,
        authorities: nodes.pem(),
        client_authorities: Some(callers.pem()),
        own: Some((own.pem(), key.serialize_pem())),
    };
    let certificates = Certificates::read(pem).unwrap();
    let shown = names.map(|name| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        certificates.secured_by(&params.signed_by(&key, &callers).unwrap().pem()).unwrap()
    });
    (certificates, shown)
}
