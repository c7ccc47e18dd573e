//! After a takeover, etcd refuses the directory, and a snapshot leads back to etcd.

use std::fs;

use serde_json::json;

use super::client::PASSWORD;
use super::contents::Contents;
use super::operator::snapshot_tool;
use super::workload::grant_renewed_lease;
use crate::machines::etcd_flags::shell;
use crate::machines::group::Group;
use crate::machines::site::Site;

#[test]
#[ignore = "needs etcd and etcdctl"]
fn etcd_refuses_each_directory_after_a_takeover() {
    let mut group = Group::of_etcd::<3>(Site::new(), "http", "--wal-dir NAME.wal");
    group.enable_users();
    group.take_over();
    group.assert_all_serve(Some("root"));
    group.stop_all();
    for at in 0..3 {
        assert_etcd_refuses(&mut group, at);
    }
    group.take_over();
    group.assert_all_serve(Some("root"));
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn etcd_refuses_a_directory_that_paxosd_has_created() {
    let mut group = Group::of::<1>("http");
    group.stop_all();
    assert_etcd_refuses(&mut group, 0);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn paxosd_refuses_a_directory_in_which_etcd_has_run_after_the_takeover() {
    let mut group = Group::of_etcd::<1>(Site::new(), "http", "");
    group.take_over();
    group.assert_all_serve(None);
    group.stop_all();
    fs::remove_file(group.site.path("m1.etcd/proxy")).unwrap();
    group.start_etcd(0, "");
    group.client(None).put("by/the/second/etcd", "x");
    group.stop_all();
    let error = group.refusal_of(0, "");
    assert!(error.contains("both etcd and paxosd have run"), "{error}");
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_snapshot_returns_everything_to_etcd() {
    let mut group = Group::of_etcd::<3>(Site::new(), "http", "");
    group.enable_users();
    let mut root = group.client(Some("root"));
    grant_renewed_lease(&mut root);
    root.put("by/etcd", "x");
    group.take_over();
    group.assert_all_serve(Some("root"));
    root.must("kv/deleterange", &json!({ "key": "YQ==" }));
    root.ensure("auth/user/add", &json!({ "name": "newcomer", "password": PASSWORD }));
    let expected = Contents::read(&mut root);
    let etcdctl = format!("etcdctl --user root:{PASSWORD} --dial-timeout 30s --endpoints");
    let url = group.url(group.members[0].port);
    shell(&group.site, &format!("{etcdctl} {url} snapshot save saved.db"));

    group.stop_all();
    let restore = format!("{} snapshot restore saved.db", snapshot_tool());
    for at in 0..3 {
        group.wipe(at);
        let (name, flags) = (&group.members[at].name, &group.members[at].flags);
        let initial = &flags[flags.find("--initial").unwrap()..flags.find("--heartbeat").unwrap()];
        shell(&group.site, &format!("{restore} --name {name} {initial}"));
        group.start_etcd(at, "");
    }
    assert_eq!(Contents::read(&mut root).difference(&expected), None);
    let refusal = group.client(Some("newcomer")).retry("kv/range", &json!({ "key": "YQ==" }));
    assert!(refusal.unwrap_err().contains("permission denied"));
}

fn assert_etcd_refuses(group: &mut Group, at: usize) {
    let before = group.files(at);
    group.start_etcd(at, "");
    group.wait_for_failure(at);
    assert_eq!(group.files(at), before);
}
