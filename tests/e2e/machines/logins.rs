//! Routine events do not lock out the users of members that start with etcd's flags.

use std::thread::{scope, sleep};
use std::time::Duration;

use serde_json::{Value, json};
use testkit::etcd::server::Server;

use super::member::Member;
use super::site::{Site, text};
use crate::security::permissions::base64;

#[test]
fn a_login_lasts_everywhere_while_it_is_used_and_never_comes_back() {
    let mut site = Site::new();
    let [a, b] = &start(&mut site, "--auth-token-ttl 5");
    let ann = enable(&a.serving(&site)).log_in("ann", "first").unwrap();
    let read = |server: &Server| server.ask("/v3/kv/range", &json!({ "key": base64("a/1") }));
    let elsewhere = ann.also_at(b.port);
    for server in [&elsewhere].into_iter().chain([&ann; 16]).chain([&elsewhere]) {
        assert_eq!(read(server)["error"], Value::Null);
        sleep(Duration::from_millis(500));
    }
    sleep(Duration::from_secs(8));
    for server in [&ann, &elsewhere, &ann] {
        assert_eq!(read(server)["error"], "etcdserver: invalid auth token");
    }
}

#[test]
fn a_fleet_logs_in_at_once_and_its_old_password_is_named() {
    let mut site = Site::new();
    let [member] = start(&mut site, "");
    let root = enable(&member.serving(&site));
    let errors = |password| {
        let log_in = || Server::at(member.port).log_in("ann", password).err();
        scope(|threads| [(); 100].map(|()| threads.spawn(log_in)).map(|it| it.join().unwrap()))
    };
    assert_eq!(errors("first").iter().flatten().next(), None);
    must(&root, "auth/user/changepw", &json!({ "name": "ann", "password": "second" }));
    assert!(errors("first").into_iter().all(|it| it.unwrap()["code"] == 3));
    root.log_in("ann", "second").unwrap();
    let why = paxosd(&site, &root, "why");
    assert!(why.contains("the user `ann` keep failing: 100 so far"), "{why}");
}

#[test]
fn users_are_enabled_without_a_member_and_a_quiet_log_names_each_object() {
    let mut site = Site::new();
    let [a, _, c] = &start(&mut site, "--log-level error");
    c.put(&site);
    site.kill("m3");
    let anybody = a.serving(&site);
    let root = enable(&anybody);
    must(&anybody, "cluster/member/list", &json!({}));
    let ann = anybody.log_in("ann", "first").unwrap();
    let puts = ["a/1", "b/1"].map(|key| json!({ "request_put": { "key": base64(key) } }));
    ann.ask("/v3/kv/txn", &json!({ "success": puts }));
    ann.ask("/v3/auth/user/delete", &json!({ "name": "root" }));
    paxosd(&site, &ann, "keys get b/2");
    site.ok("members remove acceptor3 --config m1.etcd/from-flags.yaml");
    must(&root, "auth/disable", &json!({}));
    for object in ["'b/1'", "user 'root'", "'b/2'", "remove acceptor3 on m3"] {
        let field = format!("object=\"{object}\"");
        site.wait(&field, || ["m1", "m2"].iter().any(|it| site.log(it).contains(&field)));
    }
}

#[test]
fn leaked_leases_are_named_and_pruned() {
    let mut site = Site::new();
    let [member] = start(&mut site, "--quota-backend-bytes 1048576");
    let root = enable(&member.serving(&site));
    must(&root, "lease/grant", &json!({ "ID": 1, "TTL": 600 }));
    must(&root, "kv/put", &json!({ "key": base64("kept"), "lease": 1 }));
    scope(|threads| {
        for server in [(); 16].map(|()| root.also_at(member.port)) {
            let grant = move || server.ask("/v3/lease/grant", &json!({ "TTL": 31_536_000 }));
            threads.spawn(move || while grant()["error"].is_null() {});
        }
    });
    for (line, wanted) in [
        ("why", "`paxosd leases prune`"),
        ("keys usage", "(leases: "),
        ("leases prune", "ok: 0 ended"),
    ] {
        let said = paxosd(&site, &root, line);
        assert!(said.contains(wanted), "{line}: {said}");
    }
    site.wait("only the lease with a key is left", || {
        paxosd(&site, &root, "leases prune --idle 1");
        paxosd(&site, &root, "keys usage").contains("(leases: 1)")
    });
}

pub(super) fn start<const N: usize>(site: &mut Site, more: &str) -> [Member; N] {
    let members = Member::all(site, "m", "http");
    for member in &members {
        member.start(site, more);
    }
    members
}

/// Enables the users `root`, and `ann` with the prefix `a/`. Returns the server for `root`.
pub(super) fn enable(server: &Server) -> Server {
    for name in ["root", "ann"] {
        must(server, "auth/user/add", &json!({ "name": name, "password": "first" }));
        must(server, "auth/role/add", &json!({ "name": name }));
        must(server, "auth/user/grant", &json!({ "user": name, "role": name }));
    }
    let keys = json!({ "permType": "READWRITE", "key": base64("a/"), "range_end": base64("a0") });
    must(server, "auth/role/grant", &json!({ "name": "ann", "perm": keys }));
    must(server, "auth/enable", &json!({}));
    server.log_in("root", "first").unwrap()
}

pub(crate) fn must(server: &Server, call: &str, body: &Value) -> Value {
    let answer = server.ask(&format!("/v3/{call}"), body);
    assert!(answer["error"].is_null(), "{call}: {answer}");
    answer
}

/// What a command prints for the caller of `server`, in one line.
fn paxosd(site: &Site, server: &Server, line: &str) -> String {
    let login = format!("export PAXOSD_TOKEN_FILE= PAXOSD_TOKEN={}", server.token());
    let output =
        site.run_after(&login, &format!("{line} --url http://127.0.0.1:{}", server.port()));
    text(&output).split_whitespace().collect::<Vec<_>>().join(" ")
}
