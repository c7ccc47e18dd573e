//! When a machine serves its callers, and when it lets them go.

use std::io::{BufRead as _, BufReader, Write as _};
use std::iter::repeat_with;
use std::net::TcpStream;
use std::path::Path;
use std::thread::{scope, sleep};
use std::time::Duration;

use rustix::process::Signal;
use serde_json::json;

use super::etcd_flags::shell;
use super::group::Group;
use super::init_calls::{PROGRAM, cluster, launch};
use super::logins::must;
use super::site::text;
use crate::security::permissions::base64;
use crate::support::raw;

#[test]
fn a_removed_member_answers_the_call_ends_its_watches_and_closes_its_port() {
    let mut group = Group::of::<3>("http");
    let (old, id) = (&group.members[2], group.listed(&group.members[2])["ID"].clone());
    let server = old.serving(&group.site);
    let create = json!({ "create_request": { "key": "YQ==" } }).to_string();
    let mut watch = TcpStream::connect(("127.0.0.1", old.port)).unwrap();
    watch.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    let head = "POST /v3/watch HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-length";
    write!(watch, "{head}: {}\r\n\r\n{create}", create.len()).unwrap();
    let mut lines = BufReader::new(watch).lines().map(|it| it.expect("the watch ends"));
    assert!(lines.any(|it| it.contains("created")));
    must(&server, "cluster/member/remove", &json!({ "ID": id }));
    let is_closed = || TcpStream::connect(("127.0.0.1", old.port)).is_err();
    group.site.wait("its port closes", is_closed);
    assert!(lines.all(|it| !it.contains("events")));

    group.site.wait_for("why --config m3.etcd/from-flags.yaml", "has removed m3");
    group.site.kill("m3");
    old.start(&mut group.site, "");
    group.site.wait("it runs", || TcpStream::connect(("127.0.0.1", old.peer_port)).is_ok());
    group.site.wait("its port stays closed", is_closed);
}

#[test]
#[ignore = "needs openssl and curl"]
fn a_removed_machine_refuses_callers_but_answers_probes() {
    let mut site = cluster(Path::new(PROGRAM));
    site.ok("members lead machine3");
    site.ok("members remove machine3");
    site.wait_for("get client3 /metrics", "paxosd_refuses_callers 1");
    site.wait_for("get acceptor3 /health", "does not vote");
    site.kill("machine3");
    launch(&mut site, Path::new(PROGRAM), "machine3");
    site.wait_for("get client3 /metrics", "paxosd_refuses_callers 1");
    let url = format!("https://127.0.0.13:{}", site.port);
    let curl = |path: &str| {
        let shown = "'%{http_code} %{http_version}'";
        shell(&site, &format!("curl -sk --noproxy '*' -o /dev/null -w {shown} '{url}{path}' || :"))
    };
    site.wait("it is not ready", || curl("/readyz") == "503 1.1");
    assert_eq!(["/livez", "/keys/hello?consistency=stale"].map(curl), ["200 1.1", "503 1.1"]);
    // With a configuration file, the command would ask the members instead.
    let why = text(&site.run_after("unset PAXOSD_CONFIG", &format!("why --url {url}")));
    assert!(why.contains("has removed machine3"), "{why}");
    let backup = site.run("backup --stale --name machine3 last.backup");
    let printed = text(&backup);
    assert!(backup.status.success() && printed.contains("is complete"), "{printed}");
    assert!(printed.contains("only the writes that learner3 has stored"), "{printed}");
    site.ok("members add machine3");
    site.wait("it serves again", || curl("/readyz") == "200 2");
    site.ok("keys put a 1 --timeout-ms 60000");
}

#[test]
#[ignore = "needs openssl and curl"]
fn a_second_cluster_refuses_callers_once_a_member_proves_itself() {
    let mut group = Group::of::<1>("https");
    group.grow(&["b", "c"]);
    // The others are away until it has formed its cluster.
    group.stop_all();
    group.wipe(0);
    let first = &group.members[0];
    first.start(&mut group.site, "");
    first.put(&group.site);
    group.members[1].start(&mut group.site, "");
    group.site.wait("it notices", || group.site.log("m1").contains("it refuses all callers"));
    let put = first.server(&group.site).ask("/v3/kv/put", &json!({ "key": "YQ==" }));
    assert!(put["error"].as_str().is_some_and(|it| it.contains("an older one")), "{put}");
    let url = group.url(first.port);
    let status = |query| {
        let curl = "curl -sk --noproxy '*' -o /dev/null -w '%{http_code}'";
        shell(&group.site, &format!("{curl} '{url}/learner/backup{query}'"))
    };
    assert_eq!(["", "?consistency=stale"].map(status), ["503", "200"]);
}

#[test]
fn a_restarted_member_hides_its_keys_until_it_has_caught_up() {
    let mut group = Group::of::<3>("http");
    // It stores the old value before it ends.
    group.site.running.remove("m3").unwrap().end(Signal::TERM);
    let new = json!({ "key": "YQ==", "value": base64("new") });
    must(&group.members[0].serving(&group.site), "kv/put", &new);
    let (site, late) = (&mut group.site, &group.members[2]);
    site.signal("m1", Signal::STOP);
    site.signal("m2", Signal::STOP);
    late.start(site, "");
    site.wait("its probes answer", || late.status_of("/livez") == Some(200));
    let (server, read) = (late.server(site), json!({ "key": "YQ==", "serializable": true }));
    let found = scope(|threads| {
        let mut answers = repeat_with(|| server.ask("/v3/kv/range", &read)).take(600);
        let reading = threads.spawn(move || {
            answers.find(|it| {
                sleep(Duration::from_millis(100));
                it["error"].is_null()
            })
        });
        sleep(Duration::from_secs(2));
        site.signal("m1", Signal::CONT);
        site.signal("m2", Signal::CONT);
        reading.join().unwrap().expect("it answers in the end")
    });
    assert_eq!(found["kvs"][0]["value"], new["value"], "{found}");
}

#[test]
fn a_member_that_the_leader_cannot_reach_is_not_healthy() {
    let mut group = Group::of::<3>("http");
    assert_eq!(group.members[2].status_of("/readyz?reached"), Some(200));
    group.site.kill("m3");
    group.members[0].put(&group.site);
    let (port, moved) = (group.site.reserved.take(), &mut group.members[2]);
    moved.flags = moved.flags.replace(&moved.peer_port.to_string(), &port.to_string());
    moved.start(&mut group.site, "");
    group.site.wait("the member runs", || moved.status_of("/livez") == Some(200));
    let read = moved.server(&group.site).ask("/v3/kv/range", &json!({ "key": base64("health") }));
    assert!(read["error"].is_string(), "{read}");
    assert_eq!(["/health", "/livez"].map(|it| moved.status_of(it)), [Some(503), Some(200)]);
}

#[test]
fn only_peers_can_ask_for_the_table() {
    let asked = json!({ "address": { "host": "127.0.0.1", "port": 1 }, "secret": "a" }).to_string();
    for scheme in ["http", "https"] {
        let group = Group::of::<1>(scheme);
        let member = &group.members[0];
        let port = if scheme == "http" { member.port } else { member.peer_port };
        for path in ["/members/join", "/proposer/members/join", "/proposer/members/epoch"] {
            let answer = raw::post(port, path, &asked);
            assert!(answer.status >= 400, "{scheme} {path}: {}", answer.json());
        }
    }
}
