//! `--check` and `--print-config` work beside the running etcd, and change nothing.

use rustix::process::Signal;

use super::operator::without_line_breaks;
use super::workload::{Worker, Workload};
use crate::machines::etcd_flags::shell;
use crate::machines::group::Group;
use crate::machines::site::Site;

#[test]
#[ignore = "needs etcd and etcdctl"]
fn flags_are_checked_while_etcd_runs_and_no_file_changes() {
    let group = Group::of_etcd::<3>(Site::new(), "https", "--wal-dir NAME.wal");
    // A paused etcd keeps its locks and its ports, and changes no file.
    group.site.signal("m1", Signal::STOP);
    let before = group.files(0);
    for option in ["--check", "--print-config"] {
        let (has_succeeded, printed) = group.run_paxosd(0, option);
        assert!(has_succeeded, "{option}: {printed}");
        assert!(["m1", "m2", "m3"].iter().all(|name| printed.contains(name)), "{printed}");
        let (has_succeeded, printed) = group.run_paxosd(0, &format!("{option} --host-whitelist a"));
        assert!(!has_succeeded && printed.contains("host-whitelist"), "{option}: {printed}");
    }
    assert_eq!(group.files(0), before);
    group.site.signal("m1", Signal::CONT);
    group.assert_all_serve(None);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn the_check_passes_while_etcd_writes_its_files() {
    let flags = "--snapshot-count 20 --backend-batch-interval 5ms";
    let group = Group::of_etcd::<1>(Site::new(), "http", flags);
    let mut workload = Workload::default();
    workload.spawn(group.client(None), Worker::put_and_delete);
    for _ in 0..10 {
        workload.wait_for_progress(&group);
        let (has_succeeded, printed) = group.run_paxosd(0, "--check");
        assert!(has_succeeded, "{printed}");
    }
    workload.finish();
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn the_check_warns_of_a_token_that_is_easy_to_guess() {
    let group = Group::of_etcd::<2>(Site::new(), "http", "");
    let secret = group.site.ok("token");
    let secret = secret.lines().next().unwrap();
    for (token, is_guessable) in [("etcd-cluster", true), ("shop-prod", true), (secret, false)] {
        let flags = format!("--check --initial-cluster-token={token}");
        let (has_succeeded, printed) = group.run_paxosd(0, &flags);
        assert!(has_succeeded, "{token}: {printed}");
        assert_eq!(printed.contains("no secret token"), is_guessable, "{token}: {printed}");
    }
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn the_check_shows_whether_the_tokens_agree_and_fails_if_a_member_is_dead() {
    let mut group = Group::of_etcd::<3>(Site::new(), "http", "");
    let token_line = |at, flags: &str| {
        let (has_succeeded, printed) = group.run_paxosd(at, &format!("--check {flags}"));
        assert!(has_succeeded, "{printed}");
        printed.lines().find(|line| line.starts_with("token:")).unwrap().to_owned()
    };
    assert_eq!(token_line(0, ""), token_line(1, ""));
    assert_ne!(token_line(0, ""), token_line(1, "--initial-cluster-token another"));

    group.stop(2, Signal::KILL);
    let (has_succeeded, printed) = group.run_paxosd(0, "--check");
    assert!(!has_succeeded && printed.contains("the member m3 does not respond"), "{printed}");
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn the_check_names_the_refused_certificates_and_what_kubeadm_would_undo() {
    let group = Group::of_etcd::<1>(Site::new(), "https", "");
    shell(&group.site, "mkdir -p a/pki/etcd && cp client.crt a/pki/etcd/server.crt");
    let flags = "--check --trusted-ca-file client-ca.crt --cert-file a/pki/etcd/server.crt";
    let printed = without_line_breaks(&group.run_paxosd(0, flags).1);
    for words in ["version 1", "CA:TRUE", "lacks clientAuth", "`kubeadm upgrade`", "can take over"]
    {
        assert!(printed.contains(words), "{words}: {printed}");
    }
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn the_check_warns_if_the_certificate_of_a_user_would_open_the_peer_port() {
    let mut group = Group::of_etcd::<1>(Site::new(), "https", "");
    let one_ca = "--client-cert-auth --trusted-ca-file peer-ca.crt";
    let warning = |group: &Group, flags: &str| {
        let (has_succeeded, printed) = group.run_paxosd(0, &format!("--check {flags}"));
        assert!(has_succeeded, "{flags}: {printed}");
        printed.lines().find(|line| line.contains("the same CA")).map(str::to_owned)
    };
    assert_eq!(warning(&group, one_ca), None, "without users, all callers have all permissions");

    group.enable_users();
    group.stop(0, Signal::TERM);
    let advice = warning(&group, one_ca).expect("a warning");
    assert!(advice.contains("such as `peer`, separated by commas"), "{advice}");
    assert_eq!(warning(&group, &format!("{one_ca} --peer-cert-allowed-cn other,peer")), None);
    assert_eq!(warning(&group, "--client-cert-auth --trusted-ca-file client-ca.crt"), None);
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn the_check_fails_if_the_takeover_would_be_refused() {
    let mut group = Group::of_etcd::<1>(Site::new(), "http", "");
    group.stop(0, Signal::TERM);
    shell(&group.site, "truncate --size 9000 m1.etcd/member/snap/db");
    let before = group.files(0);
    let (has_succeeded, printed) = group.run_paxosd(0, "--check");
    assert!(!has_succeeded && printed.contains("member/snap/db"), "{printed}");
    assert_eq!(group.files(0), before);
}
