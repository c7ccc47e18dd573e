//! A member with paxosd waits for the other members, says why, and changes none of etcd's files.

use std::os::unix::net::UnixDatagram;

use rustix::process::Signal;
use testkit::http::Http;

use super::operator::snapshot_tool;
use crate::machines::etcd_flags::shell;
use crate::machines::group::Group;
use crate::machines::member::Member;
use crate::machines::site::Site;

const WAITING: &str = "waiting to take over from etcd: ";

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_rolling_update_stops_at_the_first_member_which_can_return_to_etcd() {
    let mut group = Group::of_etcd::<3>(Site::new(), "http", "");
    group.stop(0, Signal::TERM);
    let before = group.files(0);
    group.start_paxosd(0, "");
    let reason = wait_for_reason(&group, 0, "still runs etcd");
    assert!(reason.contains("m2") && reason.contains("m3"), "{reason}");
    assert_eq!(group.members[0].status_of("/livez"), Some(200));
    // etcdctl calls all three members, and does not repeat a write that has failed.
    let ports = group.members.iter().map(|it| format!("127.0.0.1:{}", it.port));
    let endpoints = ports.collect::<Vec<_>>().join(",");
    group.client_at(1, None).put("meanwhile/1", "x");
    let puts =
        format!("for n in $(seq 20); do etcdctl --endpoints {endpoints} put k x || exit; done");
    shell(&group.site, &puts);
    group.stop(0, Signal::TERM);
    assert_etcd_can_return(&group, 0, &before);

    group.start_etcd(0, "");
    assert_eq!(group.client_at(0, None).range("meanwhile/").len(), 1);
    // The quorum now needs the member that has returned.
    group.stop(2, Signal::KILL);
    group.client_at(0, None).put("meanwhile/2", "x");

    group.take_over();
    group.assert_all_serve(None);
    assert_eq!(group.client_at(2, None).range("meanwhile/").len(), 2);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn an_import_extends_the_start_timeout_of_systemd() {
    let mut group = Group::of_etcd::<1>(Site::new(), "http", "");
    let systemd = UnixDatagram::bind(group.site.path("systemd")).unwrap();
    group.take_over();
    group.assert_all_serve(None);
    systemd.set_nonblocking(true).unwrap();
    let mut message = [0; 64];
    systemd.recv(&mut message).unwrap();
    assert!(message.starts_with(b"EXTEND_TIMEOUT_USEC="), "{}", message.escape_ascii());
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn two_members_wait_for_a_third_that_is_down_and_then_for_its_token() {
    let mut group = Group::of_etcd::<3>(Site::new(), "http", "");
    group.stop_all();
    let before = [0, 1, 2].map(|at| group.files(at));
    group.start_paxosd(0, "");
    group.start_paxosd(1, "");
    group.site.wait("m1 waits only for m3", || {
        let reason = wait_for_reason(&group, 0, "does not respond");
        reason.contains("m3") && !reason.contains("m2")
    });

    group.start_paxosd(2, "--initial-cluster-token another");
    for (at, files) in before.iter().enumerate() {
        wait_for_reason(&group, at, "has another --initial-cluster-token");
        assert_etcd_can_return(&group, at, files);
    }
    group.stop(2, Signal::TERM);
    group.start_paxosd(2, "");
    group.assert_all_serve(None);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_new_member_that_tries_to_join_an_etcd_says_so() {
    let mut group = Group::of_etcd::<1>(Site::new(), "http", "");
    let joining = group.plan("m2");
    group.start(joining);
    group.wait_for_log(1, "still runs etcd");
    assert_eq!(group.members[1].status_of("/health"), Some(503));
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn an_empty_member_with_the_state_new_says_that_its_peers_run_etcd() {
    let mut group = Group::of_etcd::<3>(Site::new(), "http", "");
    group.wipe(0);
    group.start_paxosd(0, "");
    group.wait_for_log(0, "the peer runs etcd or another program");
    group.site.wait_for("why --config m1.etcd/from-flags.yaml", "it runs etcd or another program");
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_member_with_a_restored_snapshot_stops_the_takeover_before_any_change() {
    let mut group = Group::of_etcd::<3>(Site::new(), "http", "");
    let endpoint = group.url(group.members[0].port);
    shell(&group.site, &format!("etcdctl --endpoints {endpoint} snapshot save old.db"));
    group.stop_all();
    group.wipe(0);
    let entry = |member: &Member| format!("{}={}", member.name, group.url(member.peer_port));
    let all: Vec<String> = group.members.iter().map(entry).collect();
    let restore = format!(
        "{} snapshot restore old.db --data-dir m1.etcd --name m1 --initial-cluster {} \
         --initial-advertise-peer-urls {}",
        snapshot_tool(),
        all.join(","),
        group.url(group.members[0].peer_port)
    );
    shell(&group.site, &restore);
    let before = group.files(1);
    (0..3).for_each(|at| group.start_paxosd(at, ""));
    wait_for_reason(&group, 1, "m1 has data of paxosd or a restored snapshot");
    assert_etcd_can_return(&group, 1, &before);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_member_without_disk_space_exits_before_any_member_finishes() {
    let mut group = Group::of_etcd::<3>(Site::new(), "http", "");
    group.stop_all();
    // The last member's directory moves to a small disk that only its own process sees.
    let script = "mv m3.etcd m3.old; mkdir m3.etcd; mount -n -t tmpfs -o size=200m none m3.etcd; \
        cp -r m3.old/member m3.etcd; head -c 120m /dev/zero > m3.etcd/filling || true";
    group.start_paxosd(0, "");
    group.start_paxosd(1, "");
    let (program, flags) = (env!("CARGO_BIN_EXE_paxosd"), &group.members[2].flags);
    let flags = flags.split_whitespace().collect::<Vec<_>>().join(" ");
    let start =
        format!("unshare -m sh -c '{script}; ! timeout 60 {program} etcd {flags}' 2> m3.txt");
    shell(&group.site, &format!("{start}; grep -q 'but paxosd needs' m3.txt"));
    for at in 0..2 {
        assert!(!group.files(at).contains("before-paxosd"), "{}", group.files(at));
    }
}

/// Waits until the log and `/health` of a member have the `wanted` reason. Returns the latter.
fn wait_for_reason(group: &Group, at: usize, wanted: &str) -> String {
    let member = &group.members[at];
    let is_wanted = |line: &str| line.contains(WAITING) && line.contains(wanted);
    group.site.wait(wanted, || group.site.log(&member.name).lines().any(is_wanted));
    let (http, mut reason) = (Http::default(), String::new());
    group.site.wait(&format!("/health has `{wanted}`"), || {
        let health = http.to(member.port).get("/health").unwrap();
        assert_eq!(health.status, 503, "{}", health.json);
        reason = health.json.to_string();
        reason.contains(wanted)
    });
    reason
}

/// Checks that etcd's files are as `before`, and that paxosd has stored neither a fence nor a key.
fn assert_etcd_can_return(group: &Group, at: usize, before: &str) {
    let after = group.files(at);
    let of_etcd = |files: &str| -> Vec<String> {
        files.lines().filter(|line| line.contains("/member/")).map(str::to_owned).collect()
    };
    assert_eq!(of_etcd(&after), of_etcd(before));
    assert!(!after.contains("/proxy") && !after.contains("/node.key"), "{after}");
}
