//! Tests of the guard and of the token file.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Request;
use hyper::header::{HOST, ORIGIN};
use rcgen::ExtendedKeyUsagePurpose::{self, ClientAuth, ServerAuth};

use super::*;
use crate::fixture::Authority;
use crate::tls::{AllowedPeers, Certificates, ListedNode};

const READ: Needs = Needs::OneOf(&[Permission::Read]);
const WRITE: Needs = Needs::OneOf(&[Permission::Write]);
const KEY: &str = "0123456789abcdef0123456789abcdef";

fn guard() -> Guard {
    let text = Tokens::line("orders", "secret-1", &[Permission::Read, Permission::Write])
        + &Tokens::line("backup@b.example", "secret-2", &[Permission::Read]);
    let tokens = Tokens::parse(&text).unwrap();
    Guard { tokens: Some(tokens), keys: Some(NodeKeys::parse(KEY).unwrap()), ..Guard::default() }
}

fn request(authorization: &str) -> Request<()> {
    let request = Request::post("/").header(HOST, "a:1");
    match authorization {
        "" => request.body(()).unwrap(),
        presented => request.header(AUTHORIZATION, presented).body(()).unwrap(),
    }
}

fn status(needs: Needs, authorization: &str) -> u16 {
    let admitted = guard().admit(needs, &request(authorization));
    admitted.map_or_else(|problem| problem.status().as_u16(), |_| 200)
}

#[test]
fn a_token_allows_what_its_entry_says_and_nothing_else() {
    for (needs, presented, expected) in [
        (READ, "Bearer secret-1", 200),
        (WRITE, "bearer  secret-1 ", 200),
        (READ, "Bearer secret-2", 200),
        (WRITE, "Bearer secret-2", 403),
        (Needs::OneOf(&[Permission::Administer]), "Bearer secret-1", 403),
        (Needs::OneOf(&[Permission::Read, Permission::Administer]), "Bearer secret-1", 200),
        (Needs::Node, "Bearer secret-1", 403),
        (READ, "", 401),
        (READ, "Bearer secret-3", 401),
        (READ, "Bearer ", 401),
        (READ, "secret-1", 401),
        (READ, "Digest secret-1", 401),
        (Needs::Nothing, "", 200),
        (Needs::Nothing, "Bearer secret-3", 200),
    ] {
        assert_eq!(status(needs, presented), expected, "{needs:?} {presented}");
    }
    let refused = guard().admit(WRITE, &request("Bearer secret-2")).unwrap_err();
    let detail = "the token `backup@b.example` may read; this call needs a token that may write";
    assert!(String::from_utf8_lossy(&refused.to_json()).contains(detail));
}

#[test]
fn nodes_may_do_everything_with_any_of_their_keys() {
    let newer = "f".repeat(64);
    let mut guard = guard();
    guard.keys = Some(NodeKeys::parse(&format!("{newer}\n\n  {KEY}\r\n")).unwrap());
    for key in [KEY, &newer] {
        for needs in [READ, WRITE, Needs::Node] {
            let caller = guard.admit(needs, &request(&format!("Bearer {key}")));
            assert_eq!(caller.unwrap(), Caller::Node);
        }
    }
    let bearer = Bearer::default();
    bearer.set(guard.keys.as_ref());
    let mut headers = HeaderMap::new();
    bearer.write(&mut headers);
    assert_eq!(headers[AUTHORIZATION], format!("Bearer {newer}"));
    assert!(!format!("{bearer:?} {headers:?} {guard:?}").contains(&newer));
}

#[test]
fn without_tokens_everybody_may_do_everything() {
    for needs in [Needs::Nothing, READ, WRITE, Needs::Node] {
        let caller = Guard::default().admit(needs, &request("Bearer x"));
        assert_eq!(caller.unwrap(), Caller::Anybody);
    }
    // An empty token file admits no callers.
    let tokens = Some(Tokens::parse("# none\n").unwrap());
    let guard = Guard { tokens, ..Guard::default() };
    assert_eq!(guard.admit(READ, &request("Bearer secret-1")).unwrap_err().status(), 401);
}

#[test]
fn credentials_of_a_proxy_do_not_allow_a_cross_site_write() {
    let key = format!("Bearer {KEY}");
    for (guard, presented) in [(Guard::default(), "Basic YTpi"), (guard(), key.as_str())] {
        let mut request = request(presented);
        assert!(guard.admit(WRITE, &request).is_ok());
        request.headers_mut().insert(ORIGIN, HeaderValue::from_static("http://b:1"));
        for needs in [WRITE, Needs::Encryption] {
            assert_eq!(guard.admit(needs, &request).unwrap_err().status(), 403, "{presented}");
        }
        request.extensions_mut().insert(ListedWebsite);
        assert!(guard.admit(WRITE, &request).is_ok());
    }
}

#[test]
fn a_browser_shows_the_token_as_a_password_and_only_for_pages_of_this_node() {
    let basic = |pair: &str| format!("Basic {}", STANDARD.encode(pair));
    assert_eq!(status(WRITE, &basic("anybody:secret-1")), 200);
    assert_eq!(status(WRITE, &basic("secret-1")), 401);
    assert_eq!(status(WRITE, "Basic ???"), 401);
    for (origin, expected) in
        [("http://a:1", 200), ("https://a:1", 200), ("http://b:1", 403), ("null", 403)]
    {
        let mut request = request(&basic("orders:secret-1"));
        request.headers_mut().insert(ORIGIN, HeaderValue::from_static(origin));
        let status = guard().admit(WRITE, &request).map_or_else(|it| it.status().as_u16(), |_| 200);
        assert_eq!(status, expected, "{origin}");
        // A browser never adds a bearer token by itself, so the origin does not matter.
        let bearer = HeaderValue::from_static("Bearer secret-1");
        request.headers_mut().insert(AUTHORIZATION, bearer);
        assert!(guard().admit(WRITE, &request).is_ok());
    }
}

#[test]
fn a_secret_may_have_any_characters_except_control_characters() {
    assert_eq!(bearer_header("größer").unwrap().as_bytes(), "Bearer größer".as_bytes());
    assert_eq!(bearer_header("two\nlines"), None);
}

#[test]
fn a_file_with_a_mistake_is_refused_as_a_whole() {
    let hash = "0".repeat(64);
    for (text, error) in [
        (format!("- {{name: a b, sha256: '{hash}', may: [read]}}"), "`a b` is not the name"),
        (format!("- {{name: a, sha256: '{hash}', may: []}}"), "`a` may do nothing"),
        (format!("- {{name: a, sha256: '{hash}', may: [fly]}}"), "unknown variant `fly`"),
        (format!("- {{name: a, sha256: '{hash}', may: [read], only: x}}"), "unknown field `only`"),
        ("- {name: a, sha256: '00', may: [read]}".to_owned(), "64 hex digits"),
        (format!("- {{name: a, sha256: '{}', may: [read]}}", "é".repeat(32)), "64 hex digits"),
        (Tokens::line("a", "x", &[Permission::Read]).repeat(2), "two tokens called `a`"),
        ("tokens: {}".to_owned(), "not a list of tokens"),
        (format!("{KEY}\n"), "a token itself does not belong here"),
        (format!("- {KEY}\n"), "a token itself does not belong here"),
        (format!("- {{name: a, sha256: '{hash}', may: read}}"), "must look like `- {name"),
    ] {
        let refused = Tokens::parse(&text).unwrap_err().to_string();
        assert!(refused.contains(error), "{text}: {refused}");
        assert!(!refused.contains(KEY), "{refused}");
    }
    let tokens = Tokens::line("a", "x", &[Permission::Read]);
    assert_eq!(NodeKeys::parse(&tokens), Err(SecretsError::OtherFile("with tokens")));
    assert_eq!(NodeKeys::parse("\n"), Err(SecretsError::NoKey));
    assert_eq!(NodeKeys::parse(&format!("{KEY}\nshort")), Err(SecretsError::Key(2)));
}

#[test]
fn prefixes_and_common_names_with_a_mistake_are_refused() {
    for (fields, error) in [
        ("may: [read]", "needs either the `sha256`"),
        ("common_name: '', may: [read]", "needs either the `sha256`"),
        ("common_name: x, sha256: '00', may: [read]", "needs either the `sha256`"),
        ("common_name: b, may: [read]", "of an earlier entry"),
        ("common_name: x, may: [read], prefixes: []", "an empty prefix"),
        ("common_name: x, may: [read], prefixes: ", "an empty prefix"),
        ("common_name: x, may: [read], prefixes: [a/, '']", "an empty prefix"),
        ("common_name: x, may: [read], prefixes: a/", "expected a sequence"),
        ("common_name: x, may: [administer], prefixes: [a/]", "cannot administer"),
        ("common_name: x, may: [write], prefixes: [a/], read_prefixes: [b/]", "may not read"),
        ("common_name: x, may: [read, write], read_prefixes: [b/]", "add `prefixes`"),
    ] {
        let text = format!("- {{name: b, common_name: b, may: [read]}}\n- {{name: a, {fields}}}");
        let refused = Tokens::parse(&text).unwrap_err().to_string();
        assert!(refused.contains(error), "{fields}: {refused}");
    }
}

#[test]
fn a_call_continues_unless_its_caller_has_lost_permissions() {
    let with = |fields: &str| {
        let text = format!("- {{name: a, sha256: '{}', {fields}}}", Entry::hash_of("secret"));
        Guard { tokens: Some(Tokens::parse(&text).unwrap()), ..Guard::default() }
    };
    let watch = |guard: &Guard| guard.authorize(Needs::OnKeys(&READ), &request("Bearer secret"));
    let admission = watch(&with("may: [read, write], prefixes: [a/]")).unwrap();
    for (fields, continues) in [
        ("may: [read], prefixes: [a/]", true),
        ("may: [read], prefixes: [a, b]", true),
        ("may: [read]", true),
        ("may: [write], prefixes: [a/]", false),
        ("may: [read, write], prefixes: [a/x/]", false),
    ] {
        assert_eq!(with(fields).still_allows(&admission), continues, "{fields}");
    }
    assert!(!guard().still_allows(&admission) && Guard::default().still_allows(&admission));
    // Authentication is enabled while the call is running.
    let before_auth = watch(&Guard::default()).unwrap();
    assert!(with("may: [read]").still_allows(&before_auth) && !guard().still_allows(&before_auth));
}

#[test]
fn only_a_certificate_of_the_nodes_ca_with_the_names_of_a_node_makes_a_node() {
    let nodes = Authority::new();
    let callers = Authority::new();
    let certificates = nodes.certify_with_caller_ca(&callers);
    let hosts = ["machine1".to_owned(), "127.0.0.1".to_owned()];
    let listed = vec![ListedNode { name: "client1".to_owned(), hosts }];
    let guard = Guard { needs_tls: true, nodes: listed, ..guard() };
    let is_node = |ca: &Authority, names: &[&str], usages: &[ExtendedKeyUsagePurpose]| {
        let request = request_with_certificate(&certificates, &ca.issue_to("x", names, usages));
        guard.admit(READ, &request).is_ok_and(|caller| caller == Caller::Node)
            && guard.admit(Needs::Node, &request).is_ok()
    };
    let usual = ["client9", "localhost", "127.0.0.1"];
    let both = [ServerAuth, ClientAuth];
    assert!(is_node(&nodes, &usual, &both) && is_node(&nodes, &usual, &[]));
    assert!(is_node(&nodes, &["client1", "machine1", "127.0.0.1"], &[]));
    assert!(is_node(&nodes, &["extra", crate::tls::NODE_MARK, "localhost", "127.0.0.1"], &both));
    assert!(!is_node(&nodes, &usual, &[ClientAuth]));
    assert!(!is_node(&callers, &usual, &both));
    assert!(!is_node(&callers, &["client1", "machine1", "127.0.0.1"], &both));
    for names in [
        &["myapp"][..],
        &["myapp", "localhost"],
        &["myapp", "localhost", "127.0.0.1"],
        &["client1.example", "*.paxosd.invalid", "machine1", "localhost", "127.0.0.1"],
        &["myapp", "machine1", "127.0.0.1"],
        &["localhost", "127.0.0.1"],
        &["client1", "127.0.0.1"],
    ] {
        assert!(!is_node(&nodes, names, &both) && !is_node(&nodes, names, &[]), "{names:?}");
    }
}

#[test]
fn the_certificate_of_a_removed_machine_opens_nothing_although_another_one_has_its_host() {
    let nodes = Authority::new();
    let hosts = ["10.0.0.3".to_owned(), "127.0.0.1".to_owned()];
    let listed = vec![ListedNode { name: "client4".to_owned(), hosts }];
    let by_name = Guard { needs_tls: true, nodes: listed, ..guard() };
    let separate_cas = nodes.certify_with_caller_ca(&Authority::new());
    let same_ca = nodes.certify_with_caller_ca(&nodes);
    let by_host = Guard {
        issuers: separate_cas.issuers().cloned(),
        hosts: vec!["10.0.0.3".to_owned()],
        ..by_name.clone()
    };
    let issuers = same_ca.issuers().cloned();
    let vouched = Guard { tokens: None, needs_certificate: true, issuers, ..by_name.clone() };
    for (guard, certificates) in
        [(by_name, &separate_cas), (by_host, &separate_cas), (vouched, &same_ca)]
    {
        let admitted = |unlisted, name| {
            let names = [name, "10.0.0.3", "localhost", "127.0.0.1"];
            let request = request_with_certificate(certificates, &nodes.issue_to("x", &names, &[]));
            let guard = Guard { unlisted, ..guard.clone() };
            [READ, Needs::Node].map(|needs| guard.admit(needs, &request).is_ok())
        };
        assert_eq!(admitted(UnlistedPermissions::Nothing, "client4"), [true, true]);
        assert_eq!(admitted(UnlistedPermissions::Nothing, "client3"), [false, false]);
        assert_eq!(admitted(UnlistedPermissions::BetweenNodes, "client3"), [false, true]);
        assert_eq!(admitted(UnlistedPermissions::All, "client3"), [true, true]);
    }
}

#[test]
fn a_common_name_counts_only_from_the_ca_of_the_callers() {
    let nodes = Authority::new();
    let callers = Authority::new();
    let certificates = nodes.certify_with_caller_ca(&callers);
    let issuers = certificates.issuers().cloned();
    let without_file = Guard { needs_certificate: true, issuers, ..Guard::default() };
    let text = Tokens::line("orders", "secret-1", &[Permission::Read, Permission::Write])
        + "- {name: reader, common_name: app, may: [read]}";
    let with_file = Guard { tokens: Some(Tokens::parse(&text).unwrap()), ..without_file.clone() };
    let of = |ca: &Authority, name| {
        request_with_certificate(&certificates, &ca.issue_to(name, &[], &[ClientAuth]))
    };
    let statuses = |guard: &Guard, request: &Request<()>| {
        [READ, WRITE, Needs::OneOf(&[Permission::Administer]), Needs::Node].map(|needs| {
            guard.admit(needs, request).map_or_else(|it| it.status().as_u16(), |_| 200)
        })
    };
    let mut app = of(&callers, "app");
    assert_eq!(statuses(&without_file, &app), [200, 200, 403, 403]);
    assert_eq!(statuses(&with_file, &app), [200, 403, 403, 403]);
    assert_eq!(statuses(&with_file, &of(&callers, "other")), [401; 4]);
    for guard in [&without_file, &with_file] {
        assert_eq!(statuses(guard, &of(&nodes, "app")), [401; 4]);
        assert_eq!(statuses(guard, &request("")), [401; 4]);
    }
    // The CA is replaced while the connection is open.
    let admission = without_file.authorize(READ, &app).unwrap();
    let issuers = nodes.certify_with_caller_ca(&Authority::new()).issuers().cloned();
    assert!(!Guard { issuers, ..without_file.clone() }.still_allows(&admission));
    // A browser also presents the certificate for requests that other websites trigger.
    app.headers_mut().insert(ORIGIN, HeaderValue::from_static("https://b:1"));
    assert_eq!(statuses(&without_file, &app), [403; 4]);
    app.headers_mut().insert(AUTHORIZATION, HeaderValue::from_static("Bearer secret-1"));
    assert_eq!(statuses(&with_file, &app), [200, 200, 403, 403]);
}

/// Returns a request over a TLS connection whose caller presented `certificate`.
fn request_with_certificate(certificates: &Certificates, certificate: &str) -> Request<()> {
    let mut request = request("");
    request.extensions_mut().insert(certificates.secured_by(certificate).unwrap());
    request
}

#[test]
fn a_host_alone_makes_a_machine_only_if_the_ca_of_the_callers_does_not_vouch_for_it() {
    let nodes = Authority::new();
    let callers = Authority::new();
    let is_node = |callers: &Authority, ca: &Authority, name, usages: &[_]| {
        let certificates = nodes.certify_with_caller_ca(callers);
        let issuers = certificates.issuers().cloned();
        let hosts = ["10.0.0.1", "a.b.example"].map(str::to_owned).into();
        let guard = Guard { needs_tls: true, issuers, hosts, ..guard() };
        guard
            .admit(
                Needs::Node,
                &request_with_certificate(&certificates, &ca.issue_to("x", &[name], usages)),
            )
            .is_ok()
    };
    assert!(is_node(&callers, &nodes, "10.0.0.1", &[ServerAuth, ClientAuth]));
    assert!(!is_node(&callers, &nodes, "10.0.0.1", &[ClientAuth]));
    assert!(!is_node(&callers, &nodes, "10.0.0.2", &[]));
    assert!(!is_node(&callers, &callers, "10.0.0.1", &[]));
    assert!(!is_node(&nodes, &nodes, "10.0.0.1", &[]));
    assert!(is_node(&callers, &nodes, "a.b.example", &[]));
    assert!(!is_node(&callers, &nodes, "*.b.example", &[]));
}

#[test]
fn a_node_whose_names_are_not_allowed_is_told_which_setting_excludes_it() {
    let nodes = Authority::new();
    let certificates = nodes.certify_with_caller_ca(&Authority::new());
    let certificate = nodes.issue_to("peer", &["client9", "localhost", "127.0.0.1"], &[]);
    let request = request_with_certificate(&certificates, &certificate);
    let admit = |common_name: &str, hostname: &str| {
        let peers = AllowedPeers {
            common_names: vec![common_name.to_owned()],
            hostnames: vec![hostname.to_owned()],
        };
        Guard { needs_tls: true, peers, ..guard() }.admit(Needs::Node, &request)
    };
    assert_eq!(admit("peer", "client9").unwrap(), Caller::Node);
    for (refusal, cause) in [
        (admit("unrevealed", "client9"), "`peer` is not in --peer-cert-allowed-cn"),
        (admit("peer", "unrevealed"), "none of the host names in --peer-cert-allowed-hostname"),
    ] {
        let problem = refusal.unwrap_err();
        assert_eq!(problem.status(), 403);
        let body = String::from_utf8_lossy(&problem.to_json()).into_owned();
        assert!(body.contains(cause) && body.contains("\"hint\":"), "{body}");
        assert!(!body.contains("unrevealed"), "{body}");
    }
}
