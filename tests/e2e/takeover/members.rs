//! The members of the new cluster come from etcd's data, whatever the flags list.

use std::assert_matches;
use std::path::Path;

use rustix::process::Signal;
use serde_json::json;

use super::client::{Failure, items, put_request};
use super::operator::{QUICK_FLAGS, without_line_breaks};
use crate::machines::etcd_flags::{CERTIFY, shell};
use crate::machines::group::Group;
use crate::machines::member::Member;
use crate::machines::site::Site;

/// As in kubeadm's manifests, the first member lists only itself and has the state `new`. Each
/// later member lists the members at the time of its join, and has the state `existing`.
#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_grown_cluster_keeps_its_members_and_its_users() {
    let mut group = Group::of_etcd::<1>(Site::new(), "https", "");
    add_etcd(&mut group, "m2", false);
    add_etcd(&mut group, "m3", false);
    group.enable_users();
    group.stop_all();

    group.start_paxosd(0, "");
    group.wait_for_log(0, "does not respond");
    let put = put_request("anonymous", "x");
    assert_matches!(group.client_at(0, None).call("kv/put", &put), Err(Failure::Unknown(_)));
    group.start_paxosd(2, "");
    group.start_paxosd(1, "");
    group.assert_all_serve(Some("root"));
    assert_eq!(voters(&group, Some("root")), ["m1", "m2", "m3"]);
    for at in 0..3 {
        let refusal = group.client_at(at, None).retry("kv/put", &put).unwrap_err();
        assert!(refusal.contains("user name is empty"), "{refusal}");
    }

    // Later starts have the same flags too.
    group.take_over();
    group.assert_all_serve(Some("root"));
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_removed_member_is_not_awaited_and_does_not_return() {
    let mut group = Group::of_etcd::<3>(Site::new(), "http", "");
    let id = group.listed(&group.members[2])["ID"].take();
    group.stop(2, Signal::KILL);
    let mut client = group.client_at(0, None);
    client.put("the/leader/is/elected", "x");
    client.must("cluster/member/remove", &json!({ "ID": id }));
    client.put("the/removal/is/committed", "x");

    let removed = group.members.pop().unwrap();
    group.take_over();
    group.assert_all_serve(None);

    group.start(removed);
    group.wait_for_log(2, "already runs in a cluster of paxosd");
    assert_eq!(group.members[2].status_of("/health"), Some(503));
    assert_eq!(voters(&group, None), ["m1", "m2"]);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_learner_of_etcd_is_awaited_and_becomes_a_voter() {
    let mut group = Group::of_etcd::<1>(Site::new(), "https", "");
    add_etcd(&mut group, "m2", true);
    assert_eq!(voters(&group, None), ["m1"]);
    group.stop_all();
    group.start_paxosd(0, "");
    group.wait_for_log(0, "does not respond");
    group.start_paxosd(1, "");
    group.assert_all_serve(None);
    assert_eq!(voters(&group, None), ["m1", "m2"]);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_member_with_an_empty_directory_gets_the_data_of_the_others() {
    let mut group = Group::of_etcd::<3>(Site::new(), "http", "");
    group.stop_all();
    group.wipe(0);
    group.take_over();
    group.assert_all_serve(None);
    assert_ne!(group.source(), 0);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn an_empty_first_member_without_a_peer_ca_forms_no_cluster() {
    let mut group = start_with_empty_first_member("http");
    let log = without_line_breaks(&group.wait_for_failure(0));
    assert!(log.contains("list all members in --initial-cluster"), "{log}");
    restart_first_member_with_all(&mut group);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn an_empty_first_member_with_a_peer_ca_confirms_no_write() {
    let mut group = start_with_empty_first_member("https");
    let mut client = group.client_at(0, None);
    group.site.wait("m1 refuses a write", || {
        let failure = client.call("kv/put", &put_request("lost", "x")).unwrap_err();
        format!("{failure:?}").contains("an older one")
    });
    restart_first_member_with_all(&mut group);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn the_first_member_refuses_callers_if_it_loses_its_disk_after_the_takeover() {
    let mut group = Group::of_etcd::<1>(Site::new(), "https", "");
    add_etcd(&mut group, "m2", false);
    add_etcd(&mut group, "m3", false);
    group.take_over();
    group.assert_all_serve(None);
    group.wait_for_log(0, "it would begin an empty cluster if it lost its disk");
    group.wipe(0);
    group.start_paxosd(0, "");
    group.wait_for_log(0, "the members of an older one have called it");
    assert!(group.client_at(0, None).call("kv/put", &put_request("lost", "x")).is_err());
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn members_with_automatic_peer_certificates_take_over() {
    let mut site = Site::new();
    shell(&site, CERTIFY);
    let mut members = Member::all::<3>(&mut site, "m", "https");
    for member in &mut members {
        let (without_peer_files, _) = member.flags.split_once("--peer-cert-file").unwrap();
        member.flags = format!("{without_peer_files} --peer-auto-tls {QUICK_FLAGS}");
        member.start_program(&mut site, Path::new("etcd"), "");
    }
    let mut group = Group::running(site, members.into(), "https");
    group.take_over();
    group.assert_all_serve(None);
    group.take_over();
    group.assert_all_serve(None);
}

/// Starts paxosd on a grown cluster whose first member lists only itself, and has lost its disk.
fn start_with_empty_first_member(scheme: &'static str) -> Group {
    let mut group = Group::of_etcd::<1>(Site::new(), scheme, "");
    add_etcd(&mut group, "m2", false);
    add_etcd(&mut group, "m3", false);
    group.stop_all();
    group.wipe(0);
    for at in [1, 2] {
        group.members[at].flags += " --initial-cluster-token secret";
        group.start_paxosd(at, "");
        group.wait_for_log(at, "m1 does not respond");
    }
    group.start_paxosd(0, "");
    group
}

/// Restarts the first member empty and with the list of all members, which ends the takeover.
fn restart_first_member_with_all(group: &mut Group) {
    let entry = |member: &Member| format!("{}={}", member.name, group.url(member.peer_port));
    let all: Vec<String> = group.members.iter().map(entry).collect();
    group.wipe(0);
    group.start_paxosd(0, &format!("--initial-cluster {}", all.join(",")));
    group.assert_all_serve(None);
}

/// Adds a member to etcd, and starts it with the flags that `etcdctl member add` prints.
fn add_etcd(group: &mut Group, name: &str, is_learner: bool) {
    let (mut member, _) = group.announce(name, is_learner);
    member.flags = format!("{} {QUICK_FLAGS}", member.flags);
    group.members.push(member);
    let at = group.members.len() - 1;
    group.start_etcd(at, "");
    group.site.wait("the member has joined", || group.listed(&group.members[at])["name"] == name);
    group.client_at(0, None).put("the/join/is/committed", "x");
}

/// Returns the sorted names of the voting members.
fn voters(group: &Group, user: Option<&'static str>) -> Vec<String> {
    let listed = group.client_at(0, user).must("cluster/member/list", &json!({}));
    let voters = items(&listed["members"]).iter().filter(|member| member["isLearner"] != true);
    let mut names: Vec<_> = voters.map(|it| it["name"].as_str().unwrap().to_owned()).collect();
    names.sort();
    names
}
