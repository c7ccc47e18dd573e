//! etcd's calls add, promote, move and remove members that start with etcd's flags.

use std::fs;

use rustix::process::Signal;
use serde_json::{Value, json};
use testkit::http::Http;

use super::etcd_flags::shell;
use super::etcd_restore::{restore, save};
use super::group::{Group, Load};
use super::logins::enable;
use super::member::Member;
use super::site::Site;
use crate::security::permissions::base64;
use crate::support::released;

#[test]
fn one_member_grows_to_three_by_learners_and_shrinks_again_under_load() {
    let mut group = Group::of::<1>("http");
    let load = Load::on(&group);
    for name in ["b", "c"] {
        let (new, id) = group.announce(name, true);
        assert_eq!(group.listed(&new)["name"], Value::Null);
        group.refuses("promote", &json!({ "ID": id }), "in sync with leader");
        group.why("has not started yet");
        group.start(new);
        group.why("etcdctl member promote");
        group.site.wait("it is promoted", || {
            group.ask("promote", &json!({ "ID": id }))["error"].is_null()
        });
        group.refuses("promote", &json!({ "ID": id }), "can only promote a learner member");
        group.wait_until_healthy();
        assert!(!group.site.log(name).contains("ERROR"), "{}", group.site.log(name));
    }
    group.why("All is well.");
    let (last, url) = (&group.members[2], group.url(group.members[2].peer_port));
    let status =
        Http::default().to(last.port).post("/v3/maintenance/status", &json!({})).unwrap().json;
    assert_eq!(status["header"]["member_id"], group.listed(last)["ID"]);
    let at = "--config m1.etcd/from-flags.yaml";
    group.site.ok(&format!("members lead c {at}"));
    assert!(group.site.ok(&format!("status {at}")).contains("\nc (machine3) "));
    group.site.wait("the header names the new leader", || {
        let (http, first) = (Http::default(), group.members[0].port);
        let reply = http.to(first).post("/v3/cluster/member/list", &json!({})).unwrap().json;
        reply["header"]["leader_id"] == status["header"]["member_id"]
    });
    group.site.ok(&format!("members lead --unpin {at}"));
    group.refuses("add", &json!({ "peerURLs": [url] }), "Peer URLs already exists");
    let moved =
        json!({ "ID": group.listed(last)["ID"], "peerURLs": [url.replace("http", "https")] });
    group.refuses("update", &moved, "all peers use http;");
    group.refuses("add", &json!({ "peerURLs": ["https://127.0.0.1:1"] }), "all peers use http;");
    group.refuses("add", &json!({ "peerURLs": ["b"] }), "URLs are invalid");
    group.refuses("add", &json!({ "peerURLs": ["http://etcd_4:2380"] }), "etcd_4");
    group.refuses("add", &json!({ "peerURLs": ["http://far.invalid:2380"] }), "member update");
    for _ in 0..2 {
        let id = group.remove(0);
        group.refuses("remove", &json!({ "ID": id }), "member not found");
    }
    // The members share a host, and the last one has become its oldest.
    group.why("All is well.");
    let id = &group.listed(&group.members[0])["ID"];
    group.refuses("remove", &json!({ "ID": id }), "not enough started members");
    load.check(&group);
}

#[test]
fn a_wiped_first_member_forms_no_second_cluster_or_is_not_healthy() {
    let mut group = Group::of::<1>("http");
    group.grow(&["b", "c"]);
    group.wipe(0);
    let first = &group.members[0];
    first.start(&mut group.site, "");
    group.site.wait("it refuses", || group.site.log("m1").contains("other members call this one"));

    // The calls come too late.
    group.site.kill("m1");
    let signal = |site: &Site, signal| ["b", "c"].map(|name| site.signal(name, signal));
    signal(&group.site, Signal::STOP);
    first.start(&mut group.site, "");
    first.serving(&group.site);
    signal(&group.site, Signal::CONT);
    group.why("has formed a new, empty cluster");
    let read = first.serving(&group.site).ask("/v3/kv/range", &json!({ "key": base64("health") }));
    assert!(read["error"].as_str().is_some_and(|it| it.contains("an older one")), "{read}");
    assert_eq!(["/health", "/livez"].map(|it| first.status_of(it)), [Some(503), Some(200)]);

    // As `why` advises.
    group.members.rotate_left(1);
    group.why("If those are lost, run `etcdctl member remove");
    group.replace(2, "d");
    group.members[2].assert_has_key(&group.site);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_restored_first_member_is_healthy_while_an_old_one_calls_it() {
    let mut group = Group::of::<1>("http");
    group.grow(&["b"]);
    let first = &group.members[0];
    save(&group.site, first, "saved.db");
    group.site.kill(&first.name);
    restore(&group.site, first, "saved.db");
    first.start(&mut group.site, "");
    first.assert_has_key(&group.site);
    let why = format!("why --url {}", group.url(group.members[1].port));
    group.site.wait_until(&why, |it| it.contains("another cluster"));
    assert_eq!(first.status_of("/health"), Some(200));
}

#[test]
fn a_dead_member_is_replaced_and_then_all_move_to_https() {
    let mut group = Group::of::<3>("http");
    group.site.kill("m3");
    let id = &group.listed(&group.members[1])["ID"];
    group.why("member remove c");
    group.refuses("remove", &json!({ "ID": id }), "unhealthy cluster");
    group.replace(2, "a4");

    // A member with its old flags and the new one are a quorum.
    group.stop_all();
    for at in [0, 2] {
        group.members[at].start(&mut group.site, "");
    }
    group.members[2].assert_has_key(&group.site);

    group.stop_all();
    let tls =
        "--peer-cert-file peer.crt --peer-key-file peer.key --peer-trusted-ca-file peer-ca.crt";
    for member in &group.members {
        let url = format!("https://127.0.0.1:{}", member.peer_port);
        member.start(&mut group.site, &format!("--listen-peer-urls {url} {tls}"));
    }
    group.wait_until_healthy();
    group.scheme = "https";
    assert_eq!(group.listed(&group.members[2])["name"], "a4");
    group.members[2].assert_has_key(&group.site);
}

#[test]
fn all_members_get_new_addresses_before_the_first_one_moves() {
    let mut group = Group::of::<3>("http");
    let load = Load::on(&group);
    let ports = [(); 3].map(|()| group.site.reserved.take());
    for (member, port) in group.members.iter().zip(ports) {
        group.must(
            "update",
            &json!({ "ID": group.listed(member)["ID"], "peerURLs": [group.url(port)] }),
        );
    }
    group.why("Restart it there.");
    for (at, port) in ports.into_iter().enumerate() {
        let member = &mut group.members[at];
        group.site.kill(&member.name);
        member.flags = member.flags.replace(&member.peer_port.to_string(), &port.to_string());
        member.start(&mut group.site, "");
        group.wait_until_healthy();
    }
    group.why("All is well.");
    load.check(&group);
}

#[test]
fn only_an_added_member_gets_the_key_and_only_once() {
    let mut group = Group::of::<2>("http");
    let stranger = group.plan("x");
    assert!(group.refusal(&stranger, "").contains("etcdctl member add"));
    let (new, _) = group.announce("c", false);
    let asked = json!({ "address": { "host": "127.0.0.1", "port": new.peer_port }, "secret": "a" });
    let answer = Http::default()
        .to(group.members[0].peer_port)
        .post("/proposer/members/join", &asked)
        .unwrap();
    assert_eq!(answer.json["verdict"], "not_now");
    group.start(new);
    group.wait_until_healthy();
    assert!((group.site.log("m1") + &group.site.log("m2")).contains("send the key of the nodes"));

    group.wipe(2);
    assert!(group.refusal(&group.members[2], "").contains("copy node.key"));
    group.members[2].start(&mut group.site, "--initial-cluster-token secret");
    group.wait_until_healthy();

    let anybody = group.members[0].serving(&group.site);
    enable(&anybody);
    let refused = anybody
        .log_in("ann", "first")
        .unwrap()
        .ask("/v3/cluster/member/add", &json!({ "peerURLs": [group.url(1)] }));
    assert_eq!(refused["error"], "etcdserver: permission denied");
}

#[test]
fn a_removed_member_that_comes_back_does_not_advise_a_recovery() {
    let mut group = Group::of::<3>("http");
    let old = group.members.remove(2);
    group.site.kill(&old.name);
    group.must("remove", &json!({ "ID": group.listed(&old)["ID"] }));
    group.grow(&["d", "e"]);
    old.start(&mut group.site, "");
    let line = "why --config m3.etcd/from-flags.yaml";
    let said = group.site.wait_until(line, |it| it.to_lowercase().contains("stop m3"));
    assert!(!said.contains("recover"), "{said}");
}

#[test]
fn a_join_that_was_killed_without_the_token_takes_it_at_the_next_start() {
    let mut group = Group::of::<2>("http");
    group.stop_all();
    let new = group.plan("c");
    let key = |site: &Site, name| fs::read(site.path(&format!("{name}.etcd/node.key"))).ok();
    new.start(&mut group.site, "");
    group.site.wait("it guesses a key", || key(&group.site, "c").is_some());
    group.site.kill("c");
    new.start(&mut group.site, "--initial-cluster-token secret");
    group.site.wait("it has the key", || key(&group.site, "c") == key(&group.site, "m1"));
}

#[test]
fn a_member_that_slept_while_all_others_were_replaced_finds_them() {
    replace_all_others_while_one_sleeps(Group::of::<3>("https"));
}

#[test]
fn a_member_without_certificates_that_slept_admits_the_new_members_by_its_ticket() {
    let group = Group::of::<3>("http");
    let has_ticket = |name: &str| {
        let book = fs::read_to_string(group.site.path(&format!("{name}.etcd/member.tickets")));
        book.is_ok_and(|book| book.contains(r#""3":"#))
    };
    group.site.wait("the tickets are stored", || ["m1", "m2", "m3"].into_iter().all(has_ticket));
    replace_all_others_while_one_sleeps(group);
}

fn replace_all_others_while_one_sleeps(mut group: Group) {
    group.site.kill("m3");
    let sleeper = group.members.remove(2);
    for name in ["d", "e"] {
        group.grow(&[name]);
        group.remove(0);
    }
    group.start(sleeper);
    group.wait_until_healthy();

    // A damaged copy of the table costs nothing.
    group.site.kill("d");
    shell(&group.site, "sed -i s/machine4/machine9/ d.etcd/member.roster");
    group.members[0].start(&mut group.site, "");
    group.wait_until_healthy();
}

#[test]
#[ignore = "needs some minutes"]
fn thirty_members_are_replaced_in_a_row_under_load() {
    let mut group = Group::of::<3>("http");
    let load = Load::on(&group);
    for turn in 0..30 {
        group.replace(turn % 2, &format!("n{turn}"));
    }
    group.why("All is well.");
    load.check(&group);
}

#[test]
#[ignore = "needs the last release: tests/support/released.sh"]
fn members_of_the_last_release_upgrade_and_then_replace_one() {
    let (mut site, old) = (Site::new(), released::program(released::LAST));
    shell(&site, &format!("mkdir old; ln -s {} old/etcd", old.display()));
    let (members, old) = (Member::all::<3>(&mut site, "m", "http"), site.path("old/etcd"));
    for member in &members {
        member.start_program(&mut site, &old, "");
    }
    let mut group = Group::running(site, members.into(), "http");
    for at in 0..3 {
        group.site.kill(&group.members[at].name);
        group.members[at].start(&mut group.site, "");
        group.wait_until_healthy();
    }
    group.replace(2, "d");
    group.members[2].assert_has_key(&group.site);
}
