//! etcd's users and roles: a cluster answers as a real etcd does, and they move between the two.

use std::collections::BTreeSet;
use std::process::Command;
use std::time::Duration;

use paxosd::kv::{Attach, KeyRange, Op, Request, Store, Txn};
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use serde_json::{Value, json};
use testkit::env_number;
use testkit::etcd::generator::{Generator, has_several_errors};
use testkit::etcd::json;
use testkit::etcd::server::{Etcd, Server};
use testkit::secured::without_tls;

use super::users::{admin, with_only_users};
use super::{base64, prepare};
use crate::Cluster;
use crate::backups::backup_files::done;

const USERS: [&str; 3] = ["root", "ann", "bob"];
const ROLES: [&str; 3] = ["red", "green", "blue"];

/// No two begin with the same key: etcd would sometimes keep a range twice.
const RANGES: [(&str, &str); 6] =
    [("\0", "a/2"), ("a", ""), ("a/", "a0"), ("a/2", "b"), ("b", ""), ("b\0", "\0")];

/// One caller at an etcd, and at two client nodes of a cluster.
struct Caller {
    theirs: Server,
    ours: [Server; 2],
}

impl Caller {
    fn log_in(&self, name: &str, password: &str) -> Option<Self> {
        let [theirs, ours] = [&self.theirs, &self.ours[0]].map(|it| it.log_in(name, password));
        assert_eq!(ours.as_ref().err(), theirs.as_ref().err(), "the login of {name}");
        let (theirs, ours) = (theirs.ok()?, ours.ok()?);
        Some(Self { theirs, ours: [ours.also_at(self.ours[1].port()), ours] })
    }

    /// Makes a call of the Auth service at both. Returns its error, or an empty text.
    fn auth(&self, call: &str, body: &Value) -> String {
        let path = format!("/v3/auth/{call}");
        let (theirs, ours) = (self.theirs.ask(&path, body), self.ours[0].ask(&path, body));
        assert_eq!(ours, theirs, "{call} {body}");
        ours["error"].as_str().unwrap_or_default().to_owned()
    }
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn etcd_and_a_cluster_answer_the_same_to_users_with_random_roles() {
    without_tls("the client does not encrypt");
    let etcd = Etcd::start();
    let mut cluster = Cluster::start_with(with_only_users);
    cluster.wait_for_format();
    cluster.deadline += Duration::from_millis(requests() * 50);
    let ours = ["client1", "client2"].map(|name| Server::at(cluster.node(name).api_port));
    compare_users(Server::at(etcd.port()), ours);
}

fn requests() -> u64 {
    env_number("PAXOSD_ETCD_REQUESTS", 600)
}

/// Makes the same calls at a new etcd, and at two client nodes of a new cluster.
pub(crate) fn compare_users(theirs: Server, ours: [Server; 2]) {
    let (requests, seed) = (requests(), env_number("PAXOSD_ETCD_SEED", 1));
    let anybody = Caller { theirs, ours };
    let callers = compare_set_up(&anybody);
    let (mut rng, mut generator) = (ChaCha8Rng::seed_from_u64(seed), Generator::of_seed(seed));
    let (mut store, mut denied, mut errors) = (Store::default(), 0, BTreeSet::new());
    for _ in 0..requests {
        let (call, body) = any_auth_call(&mut rng);
        errors.insert(callers[usize::from(rng.random_ratio(1, 8))].auth(call, &body));
        let request =
            std::iter::repeat_with(|| generator.request(&store)).find(is_checked_by_etcd).unwrap();
        let ((path, body), caller) = (json::request(&request), callers.choose(&mut rng).unwrap());
        // Not at the node that has taken the change.
        let (theirs, mut ours) = (caller.theirs.ask(path, &body), caller.ours[1].ask(path, &body));
        if ours["TTL"].is_string() {
            ours["TTL"] = theirs["TTL"].clone();
        }
        let is_invalid = |answer: &Value| answer["error"].is_string() && answer["code"] != 7;
        let may_differ = has_several_errors(&request) && is_invalid(&theirs) && is_invalid(&ours);
        assert!(ours == theirs || may_differ, "{path} {body}\netcd:   {theirs}\npaxosd: {ours}");
        denied += u64::from(ours["code"] == 7);
        if ours["error"].is_null() {
            store.apply(&request).unwrap();
        }
    }
    assert!((requests / 10..requests * 6 / 10).contains(&denied), "{denied} were denied");
    assert!(errors.len() >= 7, "{errors:?}");
    compare_endings(&anybody, &callers);
}

/// Enables the users, with every mistake on the way. Returns the callers of [`USERS`].
fn compare_set_up(anybody: &Caller) -> [Caller; 3] {
    let none = json!({});
    assert!(anybody.log_in("root", "root").is_none());
    assert!(anybody.auth("enable", &none).contains("root user does not exist"));
    for name in USERS.into_iter().chain(["", "ann"]) {
        anybody.auth("user/add", &json!({ "name": name, "password": name }));
    }
    anybody.auth("user/add", &json!({ "name": "app", "options": { "no_password": true } }));
    anybody.auth("role/add", &json!({ "name": "" }));
    assert!(anybody.auth("enable", &none).contains("does not have root role"));
    anybody.auth("user/grant", &json!({ "user": "root", "role": "root" }));
    assert_eq!(anybody.auth("enable", &none), "");
    assert!(anybody.auth("user/list", &none).contains("user name is empty"));
    assert!(anybody.log_in("ann", "wrong").is_none() && anybody.log_in("nobody", "x").is_none());
    USERS.map(|name| anybody.log_in(name, name).unwrap())
}

fn compare_endings(anybody: &Caller, [root, ann, bob]: &[Caller; 3]) {
    let none = json!({});
    for (call, body) in [
        ("user/delete", json!({ "name": "root" })),
        ("user/revoke", json!({ "name": "root", "role": "root" })),
        ("role/delete", json!({ "role": "root" })),
    ] {
        assert!(root.auth(call, &body).contains("invalid auth management"));
    }
    for name in ["ann", "nobody"] {
        root.auth("user/changepw", &json!({ "name": name, "password": "new" }));
        root.auth("user/delete", &json!({ "name": "bob" }));
    }
    assert!([ann, bob].iter().all(|it| it.auth("user/list", &none).contains("invalid auth token")));
    assert!(anybody.log_in("ann", "ann").is_none());
    assert!(anybody.log_in("ann", "new").unwrap().auth("disable", &none).contains("denied"));
    // etcd 3.4 lacks this call.
    let is_enabled = || anybody.ours[0].ask("/v3/auth/status", &none)["enabled"] == true;
    assert!(is_enabled());
    assert_eq!([root.auth("disable", &none), anybody.auth("user/list", &none)], ["", ""]);
    assert!(!is_enabled());
}

fn any_auth_call(rng: &mut ChaCha8Rng) -> (&'static str, Value) {
    let (user, role) = (["ann", "bob", "nobody"].choose(rng), ROLES.choose(rng));
    let [key, range_end] = <[_; 2]>::from(*RANGES.choose(rng).unwrap()).map(base64);
    let kind = ["READ", "WRITE", "READWRITE"].choose(rng);
    let perm = json!({ "key": key, "range_end": range_end, "permType": kind });
    match rng.random_range(0..40) {
        0 => ("role/delete", json!({ "role": role })),
        1 => ("role/list", json!({})),
        2 => ("user/list", json!({})),
        3..=5 => ("role/add", json!({ "name": role })),
        6..=9 => ("role/get", json!({ "role": role })),
        10..=12 => ("user/get", json!({ "name": user })),
        13..=14 => ("user/revoke", json!({ "name": user, "role": role })),
        15..=17 => ("role/revoke", json!({ "role": role, "key": key, "range_end": range_end })),
        18..=25 => ("user/grant", json!({ "user": user, "role": role })),
        _ => ("role/grant", json!({ "name": role, "perm": perm })),
    }
}

/// etcd 3.4 lets everybody compact. In a transaction, it checks no inner transactions, and neither
/// the lease nor the previous value of a write. Its check of an empty range has no rule.
fn is_checked_by_etcd(request: &Request) -> bool {
    let Request::Txn(Txn { compares, then, or_else }) = request else {
        return !matches!(request, Request::Compact(_));
    };
    let is_alone = json::request(request).0 != "/v3/kv/txn";
    let has_keys = |keys: &KeyRange| keys.contains(keys.first());
    request.check().is_ok()
        && compares.iter().all(|compare| has_keys(&compare.keys))
        && then.iter().chain(or_else).all(|op| match op {
            Op::Put(put) => is_alone || !put.returns_previous && put.lease == Attach::None,
            Op::Range(range) => has_keys(&range.keys),
            Op::Delete(delete) => has_keys(&delete.keys),
            Op::Txn(_) => false,
        })
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn users_move_from_etcd_and_back_with_their_passwords() {
    without_tls("certificates would need a file for etcdctl");
    let (etcd, mut cluster) = (Etcd::start(), prepare(with_only_users));
    let dir = cluster.data_dir().to_owned();
    let etcdctl = |port: u16, line: &str| {
        let mut command = Command::new("etcdctl");
        command.arg(format!("--endpoints=127.0.0.1:{port}")).args(line.split(' '));
        command
            .arg("--dial-timeout=20s")
            .env("ETCDCTL_API", "3")
            .current_dir(&dir)
            .output()
            .unwrap()
    };
    let run = |port, lines: &str| lines.split("; ").for_each(|it| drop(done(&etcdctl(port, it))));
    let check = |port, user: &str| {
        run(port, &format!("--user {user} put a/1 x; --user {user} get --prefix a/"));
        for (line, error) in [
            (&*format!("--user {user} put b x"), "permission denied"),
            (&*format!("--user {user}x get a/1"), "authentication failed"),
            ("get a/1", "user name is empty"),
        ] {
            let output = etcdctl(port, line);
            assert!(String::from_utf8_lossy(&output.stderr).contains(error), "{line}: {output:?}");
        }
    };
    run(
        etcd.port(),
        "user add root:r; user add ann:señha; role add team; user grant-role ann team; \
         role grant-permission team --prefix readwrite a/; auth enable; \
         --user root:r snapshot save etcd.db",
    );

    assert!(admin(&cluster, "restore etcd.db --name learner1").contains("users and roles are as"));
    cluster.start_node(&cluster.names().join(","));
    let port = cluster.node("client1").api_port;
    cluster.poll("root logs in", || {
        etcdctl(port, "--user root:r user list").status.success().then_some(())
    });
    check(port, "ann:señha");
    admin(&cluster, "users add app --may read");
    run(
        port,
        "--user root:r user add bob:new; --user root:r user grant-role bob team; \
         --user root:r snapshot save paxosd.db",
    );

    let again = Etcd::restored(&dir.join("paxosd.db"));
    check(again.port(), "ann:señha");
    check(again.port(), "bob:new");

    admin(&cluster, "users rotate app");
    run(port, "--user root:r snapshot save rotating.db");
    let kept = tempfile::NamedTempFile::new().unwrap().into_temp_path();
    std::fs::copy(dir.join("rotating.db"), &kept).unwrap();
    drop((again, etcd, cluster));
    let old = prepare(|config| {
        with_only_users(config);
        config.cluster.format_max = 9;
    });
    let refused =
        crate::backups::backup_files::paxosd(&old, "restore", &kept, &["--name", "learner1"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("two tokens"), "{refused:?}");
}
