//! A member that is alone finds out whether another cluster claims it, before it serves callers.

use std::fs;
use std::net::TcpStream;
use std::path::Path;

use serde_json::{Value, json};

use super::etcd_flags::shell;
use super::group::Group;
use super::member::Member;
use super::site::Site;

#[test]
#[ignore = "needs openssl and curl"]
fn a_wiped_first_member_with_a_peer_ca_confirms_nothing_until_the_operator_allows_it() {
    let mut group = Group::of::<1>("https");
    group.grow(&["b", "c"]);
    group.wipe(0);
    let first = group.members.remove(0);
    first.start(&mut group.site, "");
    assert!(error_of_first_write(&group.site, &first).contains("an older one"));

    let refusal = group.site.path("m1.etcd/m1.second-cluster");
    group.site.wait("it stores the refusal", || refusal.exists());
    group.stop_all();
    first.start(&mut group.site, "");
    assert!(error_of_first_write(&group.site, &first).contains("an older one"));
    group.site.wait("the log says what to do", || group.site.log("m1").contains("second-cluster"));

    group.stop_all();
    fs::remove_file(refusal).unwrap();
    first.start(&mut group.site, "");
    assert_eq!(error_of_first_write(&group.site, &first), "");
    let listening = group.site.path("m1.etcd/m1.listening");
    group.site.wait("later starts need not listen", || !listening.exists());
}

#[test]
fn the_only_member_starts_with_a_longer_list_and_then_grows() {
    let mut group = Group::of::<1>("http");
    let second = group.plan("b");
    restart_with_list_of(&mut group, &second);
    group.members[0].assert_has_key(&group.site);
    group.why("All is well.");
    group.must("add", &json!({ "peerURLs": [group.url(second.peer_port)] }));
    group.start(second);
    group.wait_until_healthy();
    group.members[1].assert_has_key(&group.site);
}

#[test]
fn the_only_member_serves_nobody_beside_a_listed_member_of_another_cluster() {
    let mut group = Group::of::<1>("http");
    let second = group.plan("b");
    let list = restart_with_list_of(&mut group, &second);
    group.members[0].assert_has_key(&group.site);

    alone(&second).start(&mut group.site, "");
    group.why(&format!("belongs to another one (127.0.0.1, port {})", second.peer_port));
    let first = &group.members[0];
    let put = first.server(&group.site).ask("/v3/kv/put", &json!({ "key": "YQ==" }));
    assert!(put["error"].as_str().is_some_and(|error| error.contains("another one")), "{put}");
    assert_eq!(["/health", "/livez"].map(|path| first.status_of(path)), [Some(503), Some(200)]);

    group.site.kill("m1");
    let refused = group.site.run(&format!("etcd {} {list}", first.flags));
    assert_eq!(refused.status.code(), Some(2), "{refused:?}");
    group.site.kill("b");
    first.start(&mut group.site, &list);
    first.assert_has_key(&group.site);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn the_only_member_does_not_start_beside_a_listed_etcd() {
    let mut group = Group::of::<1>("http");
    let second = group.plan("b");
    alone(&second).start_program(&mut group.site, Path::new("etcd"), "");
    second.serving(&group.site);
    restart_with_list_of(&mut group, &second);
    group.site.wait("it refuses", || group.site.log("m1").contains("formed a cluster alone"));
}

/// Restarts the first member with the list and the state of `planned`, and returns these flags.
fn restart_with_list_of(group: &mut Group, planned: &Member) -> String {
    let list = planned.flags[planned.flags.find("--initial-cluster ").unwrap()..].to_owned();
    group.site.kill("m1");
    group.members[0].start(&mut group.site, &list);
    list
}

/// Returns `member` with the flags of a cluster of one.
fn alone(member: &Member) -> Member {
    let list = format!("--initial-cluster {}=http://127.0.0.1:{}", member.name, member.peer_port);
    Member::at(member.name.clone(), ("http", member.port, member.peer_port), &list)
}

/// Writes as soon as the port is open. Returns the error, or an empty text if there is none.
///
/// This uses curl, because the kit's client gives up while the member listens for its peers.
fn error_of_first_write(site: &Site, member: &Member) -> String {
    // Before its log begins, a first start opens the port for a moment to see whether it is free.
    site.wait("its log begins", || !site.log(&member.name).is_empty());
    site.wait("its port is open", || TcpStream::connect(("127.0.0.1", member.port)).is_ok());
    let curl = r#"curl -sk --noproxy '*' --max-time 60 -d '{"key": "YQ=="}'"#;
    let response = shell(site, &format!("{curl} https://127.0.0.1:{}/v3/kv/put", member.port));
    let response: Value = serde_json::from_str(&response).unwrap();
    response["error"].as_str().unwrap_or_default().to_owned()
}
