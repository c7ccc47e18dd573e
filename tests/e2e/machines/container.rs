//! What images expect of a member with etcd's flags: a health check without arguments, and the
//! password for `root` in a variable.

use std::fs;
use std::process::Command;
use std::thread;

use rustix::process::Signal;
use serde_json::json;
use testkit::etcd::server::Server;

use super::etcd_flags::{CERTIFY, shell};
use super::logins::{enable, must};
use super::member::Member;
use super::site::{Site, text};

const READY: &str = "ready to serve client requests";
const ENABLED: &str = "enabled authentication";

#[test]
#[ignore = "needs openssl"]
fn the_health_check_of_the_image_follows_a_member_with_certificates_and_users() {
    let mut site = Site::new();
    shell(&site, CERTIFY);
    let [mut first, mut second] = Member::all(&mut site, "m", "https");
    for member in [&mut first, &mut second] {
        member.flags += " --client-cert-auth --trusted-ca-file client-ca.crt --data-dir data/";
        member.flags += &member.name;
    }
    assert!(health_problem(&site, &first).is_some(), "no member runs");
    let password = [("ETCD_ROOT_PASSWORD", "secret")];
    start(&mut site, &first, &password);
    wait_until_unhealthy(&site, &first);
    start(&mut site, &second, &password);
    for member in [&first, &second] {
        site.wait("the check passes", || health_problem(&site, member).is_none());
    }
    site.kill("m2");
    assert!(health_problem(&site, &second).is_some(), "the check must not find the other member");
    wait_until_unhealthy(&site, &first);
}

#[test]
fn the_health_check_of_the_image_finds_any_listen_url() {
    let mut site = Site::new();
    let [mut member] = Member::all(&mut site, "m", "http");
    let (port, peer_port) = (member.port, member.peer_port);
    let file = format!(
        "data-dir: c\nlisten-client-urls: http://127.0.0.12:{port}\n\
         listen-peer-urls: http://127.0.0.13:{peer_port}\n"
    );
    fs::write(site.path("etcd.yaml"), file).unwrap();
    for flags in [
        format!(
            "--data-dir a --listen-client-urls http://0.0.0.0:{port} \
             --listen-peer-urls http://localhost:{peer_port}"
        ),
        "--data-dir b --listen-client-urls unix://s:1 --listen-peer-urls http://0.0.0.0:0".into(),
        "--config-file etcd.yaml".into(),
    ] {
        member.flags = flags;
        start(&mut site, &member, &[]);
        site.wait("the check passes", || health_problem(&site, &member).is_none());
        site.signal("m1", Signal::STOP);
        assert!(health_problem(&site, &member).is_some(), "the member hangs");
        site.kill("m1");
    }
}

#[test]
fn a_new_cluster_with_a_root_password_never_serves_a_caller_without_a_login() {
    let mut site = Site::new();
    let members = Member::all::<3>(&mut site, "m", "http");
    fs::write(site.path("password"), "secret\n").unwrap();
    for member in &members {
        start(&mut site, member, &[("ETCD_ROOT_PASSWORD_FILE", "password")]);
    }
    thread::scope(|scope| {
        for member in &members {
            let site = &site;
            scope.spawn(move || {
                let server = member.server(site);
                site.wait("the member is ready", || {
                    assert!(!server.is_serving(), "{} was open", member.name);
                    site.log(&member.name).contains(READY)
                });
                // The first login after that line succeeds.
                let root = server.log_in("root", "secret").unwrap();
                must(&root, "kv/put", &json!({ "key": "YQ==" }));
                assert!(!server.is_serving(), "{} is open", member.name);
                assert!(!site.log(&member.name).contains("ETCD_ROOT_PASSWORD_FILE is ignored"));
            });
        }
    });
}

#[test]
fn a_root_password_closes_an_open_store_and_changes_no_existing_password() {
    let mut site = Site::new();
    let [member] = Member::all(&mut site, "m", "http");
    start(&mut site, &member, &[]);
    member.put(&site);
    let root = enable(&member.server(&site));
    must(&root, "auth/disable", &json!({}));
    for was_open in [true, false] {
        site.kill("m1");
        start(&mut site, &member, &[("ETCD_ROOT_PASSWORD", "another")]);
        let server = Server::at(member.port);
        site.wait("the member is healthy", || {
            assert!(!server.is_serving(), "the store was open");
            member.status_of("/health") == Some(200)
        });
        assert!(server.log_in("root", "another").is_err());
        let root = server.log_in("root", "first").unwrap();
        assert_eq!(must(&root, "kv/range", &json!({ "key": "YQ==" }))["kvs"][0]["value"], "Yg==");
        site.wait("the member is ready", || site.log("m1").contains(READY));
        site.wait("the log is complete", || site.log("m1").contains(ENABLED) == was_open);
    }
}

/// Returns a command with the variables of the image. Each member has its own root directory, as if
/// it ran in its own container.
fn in_container(site: &Site, member: &Member) -> Command {
    let root = site.path(&member.name);
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.env_clear().current_dir(site.path(""));
    command.env("PAXOSD_CONFIG", root.join("etc/paxosd/cluster.yaml"));
    command.env("PAXOSD__DATA_DIR", root.join("var/lib/paxosd"));
    command
}

fn start(site: &mut Site, member: &Member, variables: &[(&str, &str)]) {
    let mut command = in_container(site, member);
    command.arg("etcd").args(member.flags.split_whitespace()).envs(variables.iter().copied());
    site.spawn(&member.name, &mut command);
}

/// Runs the health check of the image. Returns what the check has printed, or `None` if it passes.
fn health_problem(site: &Site, member: &Member) -> Option<String> {
    let output = in_container(site, member).arg("health").output().unwrap();
    match output.status.code() {
        Some(0) => None,
        Some(1) => Some(text(&output)),
        _ => panic!("Docker knows only the exit codes 0 and 1: {output:?}"),
    }
}

/// Waits until the health check finds the member, and reports that it has no quorum.
fn wait_until_unhealthy(site: &Site, member: &Member) {
    site.wait("the check reports the missing quorum", || {
        health_problem(site, member).is_some_and(|printed| printed.contains("quorum"))
    });
}
