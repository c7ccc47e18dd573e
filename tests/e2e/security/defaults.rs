//! What the default settings keep private, and which credentials they refuse.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::process::Command;

use paxosd::config::TlsMode;
use testkit::config::write_config;
use testkit::secured::{settings, without_tls};

use super::credentials::write_chain;
use crate::Cluster;
use crate::machines::member::Member;
use crate::machines::site::Site;

#[test]
fn data_is_private_also_in_a_directory_that_existed_before() {
    let mut cluster = Cluster::prepare(|config| config.nodes.retain(|it| it.name.ends_with('1')));
    let dirs = ["acceptor1", "learner1"].map(|name| cluster.data_dir().join(name));
    for dir in &dirs {
        fs::create_dir(dir).unwrap();
        fs::set_permissions(dir, Permissions::from_mode(0o755)).unwrap();
    }
    cluster.start_all();
    cluster.client(1).send("secret").unwrap();
    cluster.kill9_all();
    for dir in dirs {
        assert_eq!(dir.metadata().unwrap().mode() & 0o777, 0o750);
        for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
            assert_eq!(entry.metadata().unwrap().mode() & 0o077, 0, "{entry:?}");
        }
    }
}

#[test]
fn a_start_closes_a_directory_with_keys_that_was_opened_to_everybody() {
    let mut site = Site::new();
    let [member] = Member::all(&mut site, "m", "http");
    let dir = site.path("m1.etcd");
    fs::create_dir(&dir).unwrap();
    fs::set_permissions(&dir, Permissions::from_mode(0o755)).unwrap();
    member.start(&mut site, "");
    member.serving(&site);
    assert_eq!(dir.metadata().unwrap().mode() & 0o007, 0);
}

#[test]
fn git_takes_no_key_and_no_token() {
    let mut site = Site::new();
    let [member] = Member::all(&mut site, "m", "http");
    let url = format!("https://127.0.0.1:{}", member.port);
    let flags = format!("--auto-tls --listen-client-urls {url} --advertise-client-urls {url}");
    member.start(&mut site, &flags);
    site.wait("it has its secrets", || site.path("m1.etcd/member.proof").exists());
    let dir = site.path("");
    let run = |program: &str, line: &str| {
        let done = Command::new(program).args(line.split(' ')).current_dir(&dir).output().unwrap();
        assert!(done.status.success(), "{done:?}");
        String::from_utf8(done.stdout).unwrap()
    };
    run("git", "init --quiet");
    run(env!("CARGO_BIN_EXE_paxosd"), "init 127.0.0.11");
    run(env!("CARGO_BIN_EXE_paxosd"), "certs tls --config paxosd-cluster/admin/cluster.yaml");
    run(env!("CARGO_BIN_EXE_paxosd"), "init --restore --drill 127.0.0.21");
    site.running.clear();
    assert!(site.path("m1.etcd/auto-key.pem").exists());
    let added = run("git", "add --all --dry-run");
    assert!(added.contains("'tls/ca.crt'") && added.contains("machine1/cluster.yaml"), "{added}");
    for secret in [".key'", "key.pem'", "/token'", ".proof'", ".tickets'"] {
        assert!(!added.contains(secret), "{added}");
    }
}

#[test]
fn an_expired_certificate_replaces_no_valid_one_and_the_ca_of_callers_is_watched() {
    without_tls("this test has its own certificates");
    let mut cluster = Cluster::prepare(|config| config.nodes.retain(|it| it.name.ends_with('1')));
    let [dir, callers] = ["tls", "callers"].map(|name| cluster.data_dir().join(name));
    write_chain(&cluster, &dir, [900, 900, 300]);
    write_chain(&cluster, &callers, [-1, 900, 300]);
    cluster.config.tls = settings(&dir, TlsMode::Optional);
    cluster.config.tls.client_ca_file = callers.join("ca.crt").display().to_string();
    write_config(&cluster.config, &cluster.config_file());
    cluster.start_node("client1");
    cluster.wait_logged("client1", "CA certificate \"CN=root\" of this node has expired");

    write_chain(&cluster, &callers, [900, 900, 300]);
    cluster.wait_logged("client1", "are valid now");
    write_chain(&cluster, &callers, [-1, 900, 300]);
    cluster.wait_logged("client1", "no CA in it is valid now");
    write_chain(&cluster, &callers, [900, 900, 300]);

    write_chain(&cluster, &dir, [900, 900, -1]);
    cluster.wait_logged("client1", "the certificate has expired, and the one in use is valid");
}
