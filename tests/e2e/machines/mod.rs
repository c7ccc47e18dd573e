//! Clusters that `paxosd init` has prepared. Each machine has a loopback address of its own.

mod admin_file;
mod aged;
mod archive;
mod busy;
mod calls;
mod certificates;
mod container;
mod differences;
pub(crate) mod etcd_flags;
mod etcd_restore;
mod format_max;
pub(crate) mod group;
mod idle;
mod init_calls;
mod library;
pub(crate) mod logins;
mod lone;
pub(crate) mod member;
mod mixed;
mod moving;
mod names;
mod old_files;
mod peer_port;
mod replacing;
mod restore_steps;
mod restores;
mod serving;
pub(crate) mod site;
pub(crate) mod slow;
mod starts;
pub(crate) mod stored;
mod stored_rotation;
mod stored_table;
mod tokens;
mod usual_flags;
mod volumes;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use rcgen::{CertificateParams, Issuer, KeyPair};
use rustix::fs::{CWD, Mode, mkfifoat};
use rustix::process::Signal;

use self::site::{Site, text};

#[test]
fn a_single_machine_serves_only_callers_with_tls_and_a_token() {
    let mut site = Site::new();
    let told = site.ok("init 127.0.0.11");
    assert!(told.contains("systemctl enable --now paxosd@machine1"), "{told}");
    let files = fs::read_dir(site.path("paxosd-cluster/machine1")).unwrap().map(Result::unwrap);
    let modes = files.map(|file| file.path().metadata().unwrap().permissions().mode() & 0o777);
    assert_eq!(modes.collect::<Vec<_>>(), [0o600; 5]);
    let token = fs::read(site.path("paxosd-cluster/admin/token")).unwrap();
    for line in ["init 127.0.0.12", "init 127.0.0.11 --add", "init 127.0.0.12 --replace machine7"] {
        assert!(!site.run(line).status.success(), "{line}");
    }
    assert_eq!(fs::read(site.path("paxosd-cluster/admin/token")).unwrap(), token);
    assert!(!site.path("paxosd-cluster/machine2").exists());

    site.start(&["machine1"]);
    site.wait_for("why", "All is well.\nleader: machine1; 1 of 1 acceptors vote");
    site.ok("keys put a 1 --timeout-ms 60000");
    let url = format!("127.0.0.11:{}", site.port);
    let plain =
        site.run_after("unset PAXOSD_CA_FILE PAXOSD_CONFIG", &format!("keys get a --url {url}"));
    assert!(text(&plain).contains("encrypted calls only"), "{plain:?}");
    assert!(text(&site.run_after("unset PAXOSD_TOKEN_FILE", "keys get a")).contains("token"));
    let renewed = site.ok("certs paxosd-cluster/admin/tls");
    assert!(renewed.contains("new certificates for 1 machine,"), "{renewed}");
}

#[test]
fn the_port_of_the_client_serves_the_other_roles_with_their_rights() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11");
    let line = "token team --may read --prefix a/ --file paxosd-cluster/machine1/tokens.yaml";
    let team = format!("export PAXOSD_TOKEN_FILE= PAXOSD_TOKEN={}", site.ok(line).trim());
    site.start(&["machine1"]);
    site.wait_for("why", "All is well.");
    site.ok("send hello --timeout-ms 60000");
    assert!(site.ok("get client1 /members").contains("acceptor1"));
    assert!(site.ok("get client1 /values/1").contains("hello"));
    site.ok("get client1 /backup > backup");
    site.ok("backup --check backup");
    for path in ["/backup", "/watch", "/members"] {
        let refused = text(&site.run_after(&team, &format!("get client1 {path}")));
        assert!(refused.contains("limited to prefixes"), "{path}: {refused}");
    }
    for line in ["get client1 /peer/watches", "get acceptor1 /members", "get learner1 /peer"] {
        assert!(text(&site.run(line)).contains("404"), "{line}");
    }
    for role in ["proposer", "acceptor", "learner"] {
        let name = format!("\"{role}1\"");
        assert!(site.ok(&format!("get client1 /{role}/health")).contains(&name), "{role}");
        let monitor = format!("http://127.0.0.11:{}/{role}", site.monitor_port);
        assert_eq!(site.ok(&format!("health --url {monitor}")), "healthy\n");
    }
    let monitor = format!("https://127.0.0.11:{}", site.monitor_port);
    assert!(text(&site.run(&format!("send x --url {monitor}"))).contains("nothing at"));
    assert_eq!(site.ok("health --name machine1"), "healthy\n");
    assert!(site.ok("logs --limit 1000").contains("acceptor1"));
    assert!(text(&site.run("run --name learner1")).contains("write --name machine1"));
    site.signal("machine1", Signal::TERM);
    assert!(site.running.get_mut("machine1").unwrap().wait().unwrap().success());
}

#[test]
fn the_client_answers_for_a_node_that_still_reads_its_directory() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11");
    site.start(&["machine1"]);
    site.wait_for("why", "All is well.");
    site.kill("machine1");
    // Nobody writes to this pipe, so the learner never gets past it.
    let identity = site.path("machine1/data/learner1/identity.json");
    fs::remove_file(&identity).unwrap();
    mkfifoat(CWD, &identity, Mode::RUSR | Mode::WUSR).unwrap();
    site.start(&["machine1"]);
    site.wait_for("get client1 /learner/health", "still reads its directory");
    let is_silent = |row: &str| row.starts_with("learner1 ") && row.contains(" no answer ");
    site.wait_until("status --nodes", |status| status.lines().any(is_silent));
}

#[test]
fn a_lost_machine_is_named_once_and_replaced_and_the_cluster_grows_and_shrinks() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.start(&["machine1", "machine2", "machine3"]);
    site.wait_for("why", "All is well.");
    site.ok("keys put at/3 x --timeout-ms 60000");

    site.kill("machine2");
    let warning = "Warning: machine2 is down. If one more machine fails, nothing can be written.";
    site.wait_until("why", |why| why.starts_with(warning) && why.lines().count() == 2);
    let status = site.wait_for("status", "2 of 3 machines healthy");
    let rows: Vec<&str> = status.lines().filter(|line| line.starts_with("machine")).collect();
    assert!(rows.len() == 3 && rows[1].contains(" down"), "{status}");
    site.wait_for("status --nodes", "\nacceptor2 ");
    site.wait_for(&format!("why --url https://127.0.0.11:{}", site.port), warning);

    site.ok("init 127.0.0.14 --replace machine2");
    site.start(&["machine4"]);
    site.wait_for_members(&[1, 3, 4]);
    site.ok("keys put at/4 x --timeout-ms 60000");
    site.ok("init 127.0.0.15 127.0.0.16 --add");
    site.start(&["machine5", "machine6"]);
    site.wait_for_members(&[1, 3, 4, 5, 6]);
    site.ok("keys put at/6 x --timeout-ms 60000");

    let left = site.ok("members remove machine1 machine3");
    assert!(
        left.starts_with("machines that are members: machine4, machine5, machine6\n"),
        "{left}"
    );
    let file = site.path("paxosd-cluster/admin/cluster.yaml");
    let config = fs::read_to_string(&file).unwrap();
    let stays = |line: &&str| !line.contains("machine1") && !line.contains("machine3");
    fs::write(file, config.lines().filter(stays).collect::<Vec<_>>().join("\n")).unwrap();
    site.start(&[]);
    site.kill("machine1");
    site.kill("machine3");
    site.wait_for_members(&[4, 5, 6]);
    assert_eq!(site.ok("keys list --timeout-ms 60000"), "at/3\nat/4\nat/6\n");
}

#[test]
fn certificates_that_name_only_the_host_are_enough_if_callers_have_another_ca() {
    let mut site = Site::new();
    site.ok("init 127.0.0.11 127.0.0.12 127.0.0.13");
    site.ok("certs callers --caller app --config paxosd-cluster/admin/cluster.yaml");
    let read = |file| fs::read_to_string(site.path("paxosd-cluster/admin").join(file)).unwrap();
    let key = KeyPair::from_pem(&read("tls/ca.key")).unwrap();
    let ca = Issuer::from_ca_cert_pem(&read("tls/ca.crt"), key).unwrap();
    for number in 1..=3 {
        let key = KeyPair::generate().unwrap();
        let names = CertificateParams::new([format!("127.0.0.1{number}")]).unwrap();
        let path = |file: &str| site.path(&format!("paxosd-cluster/machine{number}/{file}"));
        let certificate = names.signed_by(&key, &ca).unwrap().pem();
        fs::write(path(&format!("machine{number}.crt")), certificate).unwrap();
        fs::write(path(&format!("machine{number}.key")), key.serialize_pem()).unwrap();
        fs::copy(site.path("callers/ca.crt"), path("callers.crt")).unwrap();
        fs::copy(path("ca.crt"), path("same.crt")).unwrap();
    }
    let config = read("cluster.yaml");
    let with = |line: &str| config.replace("tls:\n", &format!("tls:\n  {line}\n"));
    for line in ["# nothing", "client_ca_file: /etc/paxosd/same.crt"] {
        let here = with(line).replace("/etc/paxosd", "paxosd-cluster/machine1");
        fs::write(site.path("cluster.yaml"), here).unwrap();
        let refusal = text(&site.run("check"));
        assert!(refusal.contains("is not valid for proposer1"), "{line}: {refusal}");
    }

    let config = with("client_ca_file: /etc/paxosd/callers.crt");
    fs::write(site.path("paxosd-cluster/admin/cluster.yaml"), config).unwrap();
    site.start(&["machine1", "machine2", "machine3"]);
    site.wait_for("why", "All is well.");
    site.ok("keys put a 1 --timeout-ms 60000");
    site.kill("machine1");
    site.ok("keys put b 2 --timeout-ms 60000");
    assert_eq!(site.ok("keys list --timeout-ms 60000"), "a\nb\n");
}
