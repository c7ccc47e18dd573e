//! Members with etcd's flags start after accidents, and with lists that are no longer right.

use std::fs;

use serde_json::json;

use super::etcd_flags::shell;
use super::etcd_restore::{restore, save};
use super::group::Group;
use super::logins::must;
use super::member::Member;
use super::site::{Site, text};
use super::slow::in_namespaces;
use crate::support::released;

/// The first member's name comes into DNS only when it is ready. Then it adds a second one.
const LATE_NAME: &str = r#"
echo 127.0.0.1 localhost >hosts; echo nameserver 127.0.0.1 >resolv
mount --bind hosts /etc/hosts; mount --bind resolv /etc/resolv.conf
ip link set lo up; ip addr add 192.0.2.1/32 dev lo; ip addr add 192.0.2.2/32 dev lo
member() {
    list=${list:+$list,}m$1=http://pod$1.test:238$1
    "$PAXOSD" etcd --name m$1 --listen-peer-urls http://0.0.0.0:238$1 --initial-cluster $list \
        --initial-advertise-peer-urls http://pod$1.test:238$1 --initial-cluster-state $2 \
        --listen-client-urls http://127.0.0.$1:2379 --advertise-client-urls http://127.0.0.$1:2379 &
    until "$PAXOSD" health --url http://127.0.0.$1:2379 >/dev/null 2>&1; do sleep 0.2; done
}
member 1 new
"$PAXOSD" keys put a kept --url http://127.0.0.1:2379 >&2
printf '192.0.2.1 pod1.test\n192.0.2.2 pod2.test\n' >>hosts
etcdctl --command-timeout 30s member add m2 --peer-urls http://pod2.test:2382 >&2
member 2 existing
"$PAXOSD" keys get a --url http://127.0.0.2:2379
"#;

/// Talos gives the `--initial` flags only while the directory is empty.
#[test]
fn an_interrupted_join_goes_on_without_its_flags() {
    let mut group = Group::of::<2>("http");
    let (new, _) = group.announce("c", false);
    group.stop_all();
    new.start(&mut group.site, "");
    interrupt(&mut group.site, &new);
    group.start_all();
    group.start(without_list(&new));
    group.members[2].assert_has_key(&group.site);
    group.wait_until_healthy();
}

#[test]
fn members_that_all_wait_to_join_do_not_quote_each_other() {
    let mut site = Site::new();
    let members = Member::all::<2>(&mut site, "m", "http");
    for member in &members {
        member.start(&mut site, "--initial-cluster-state existing");
    }
    let said = site.wait_for(&format!("why --url http://127.0.0.1:{}", members[0].port), " too");
    assert!(said.contains("start the other") && !said.contains("says"), "{said}");
}

#[test]
#[ignore = "needs unshare -rn, ip and etcdctl"]
fn a_member_whose_name_resolves_only_later_serves_and_grows() {
    assert_eq!(in_namespaces(LATE_NAME).trim(), "kept");
}

/// kubespray names the members by their places in its inventory.
#[test]
fn a_list_with_shifted_names_moves_nobody() {
    let mut group = Group::of::<3>("http");
    group.remove(0);
    group.site.kill("m2");
    let ports = [group.members[0].peer_port, group.members[1].peer_port, group.free[0].1];
    let [a, b, c] = ports.map(|it| group.url(it));
    let shifted = format!("--data-dir m2.etcd --name m1 --initial-cluster m1={a},m2={b},m3={c}");
    group.members[0].start(&mut group.site, &shifted);
    group.wait_until_healthy();
    assert!(group.site.log("m2").contains("--initial-cluster is ignored"));
}

#[test]
fn the_directory_of_one_member_does_not_start_as_another() {
    let mut group = Group::of::<2>("http");
    let (new, _) = group.announce("c", true);
    group.site.wait("it has the table", || group.site.path("m1.etcd/member.roster").exists());
    group.stop_all();
    for other in [&group.members[1], &new] {
        let said = group.refusal(other, "--data-dir m1.etcd");
        assert!(said.contains("is the directory of m1"), "{said}");
    }
    group.start_all();
    group.wait_until_healthy();
}

#[test]
fn a_member_joins_while_the_others_are_about_to_move() {
    let mut group = Group::of::<2>("http");
    for at in 0..2 {
        let (id, port) = (&group.listed(&group.members[at])["ID"], group.site.reserved.take());
        group.must("update", &json!({ "ID": id, "peerURLs": [group.url(port)] }));
    }
    group.grow(&["c"]);
}

/// kubeadm's members keep the lists with which they have joined.
#[test]
#[ignore = "needs etcd and etcdctl"]
fn restored_members_start_with_shorter_lists() {
    let mut group = Group::of::<1>("http");
    group.grow(&["b", "c"]);
    restore_all(&mut group);
    for member in &group.members {
        member.start(&mut group.site, "--initial-cluster-token new");
    }
    group.wait_until_healthy();
    assert_eq!(group.must("list", &json!({}))["members"].as_array().unwrap().len(), 3);
    group.members[1].assert_has_key(&group.site);
}

#[test]
fn recover_gives_advice_that_works_with_flags() {
    let mut group = Group::of::<2>("http");
    group.stop_all();
    let (site, old) = (&mut group.site, &group.members[0]);
    fs::rename(site.path("m1.etcd"), site.path("old")).unwrap();
    let [new] = Member::all(site, "n", "http");
    let recover = |Member { name, flags, .. }: &Member| {
        site.ok(&format!("etcd {flags} --print-config > cluster.yaml"));
        text(&site.run(&format!("recover old --config cluster.yaml --name {name} --yes")))
    };
    let said = recover(old);
    assert!(said.contains("new names") && !said.contains("cluster.name"), "{said}");
    let said = recover(&new);
    assert!(said.contains("has everything now") && said.contains("The old token"), "{said}");
    new.start(site, "");
    new.assert_has_key(site);
}

#[test]
#[ignore = "needs the older releases: tests/support/released.sh 8d92eb22"]
fn restored_joining_and_joined_directories_of_the_fifth_release_start() {
    let mut group = Group::of::<2>("http");
    restore_all(&mut group);
    let old = group.site.path("old/etcd");
    let program = released::program(released::FIFTH);
    shell(&group.site, &format!("mkdir old; ln -s {} old/etcd", program.display()));
    // Each imports its snapshot, and stops before the cluster has formed.
    for member in &group.members {
        member.start_program(&mut group.site, &old, "");
        group.site.wait("it runs", || member.status_of("/livez") == Some(200));
        group.site.kill(&member.name);
    }
    group.members[0].start(&mut group.site, "");
    group.members[1].start_program(&mut group.site, &old, "");
    group.wait_until_healthy();
    // A new leader keeps the low format of the import, because the old member cannot report its
    // `format_max`. Adding a member needs a higher format, so the old member must lead.
    if group.leader() == 0 {
        let target = json!({ "targetID": group.listed(&group.members[1])["ID"] });
        must(&group.members[0].serving(&group.site), "maintenance/transfer-leadership", &target);
    }
    let (joined, _) = group.announce("c", false);
    joined.start_program(&mut group.site, &old, "");
    group.members.push(joined);
    group.wait_until_healthy();
    let (joining, _) = group.announce("d", false);
    group.stop_all();
    joining.start_program(&mut group.site, &old, "");
    interrupt(&mut group.site, &joining);

    assert!(group.refusal(&without_list(&joining), "").contains("must join a cluster"));
    group.start_all();
    group.start(joining);
    group.wait_until_healthy();
    group.members.iter().for_each(|it| it.assert_has_key(&group.site));
}

/// Kills a member while it waits for its peers.
fn interrupt(site: &mut Site, member: &Member) {
    site.wait("it waits", || member.status_of("/health") == Some(503));
    site.kill(&member.name);
}

fn without_list(member: &Member) -> Member {
    let flags = member.flags.split("--initial").next().unwrap().to_owned();
    Member { name: member.name.clone(), flags, ..*member }
}

/// Stops all members, and restores each with the list of all.
fn restore_all(group: &mut Group) {
    save(&group.site, &group.members[0], "saved.db");
    group.stop_all();
    let all = group.members.iter().map(|it| format!("{}={}", it.name, group.url(it.peer_port)));
    let list = format!("--initial-cluster {}", all.collect::<Vec<_>>().join(","));
    for Member { name, port, peer_port, .. } in &group.members {
        let listed = Member::at(name.clone(), ("http", *port, *peer_port), &list);
        restore(&group.site, &listed, "saved.db");
    }
}
