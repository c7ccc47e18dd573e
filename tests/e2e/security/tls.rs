//! Encrypted calls and links, and how a running cluster gets there.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

use paxosd::config::{Tls, TlsMode};
use serde_json::json;
use testkit::config::write_config;
use testkit::secured::{certify, settings, without_tls};

use crate::Cluster;
use crate::support::raw;

const FOLLOWED: &str = "the tokens, keys and certificates of the files are valid now";

/// A cluster in which everything is encrypted from the start.
fn encrypted() -> (Cluster, PathBuf) {
    without_tls("the tests here switch it on themselves");
    let mut cluster = Cluster::prepare(|_| {});
    let dir = cluster.data_dir().join("tls");
    certify(&cluster.config_file(), &dir, None);
    cluster.config.tls = settings(&dir, TlsMode::Required);
    write_config(&cluster.config, &cluster.config_file());
    cluster.encrypt(&dir.join("ca.crt"));
    cluster.start_all();
    (cluster, dir)
}

/// Puts `text` in the place of a file, as a whole.
fn replace(file: &Path, text: &str) {
    let new = file.with_extension("new");
    fs::write(&new, text).unwrap();
    fs::rename(new, file).unwrap();
}

/// Waits until all nodes have followed their files for the `nth` time.
fn wait_followed(cluster: &Cluster, nth: usize) {
    for name in cluster.names() {
        cluster.poll(&format!("{name} follows"), || {
            // Nodes that share a process share its log.
            let is_own =
                |line: &&str| !line.contains(" node{") || line.contains(&format!("={name}}}"));
            let log = cluster.log(&name);
            let count = log.lines().filter(is_own).filter(|line| line.contains(FOLLOWED)).count();
            (count >= nth).then_some(())
        });
    }
}

/// Callers that write and read at both clients until they are told to stop. Each request must
/// succeed.
struct Callers {
    is_over: Arc<AtomicBool>,
    threads: Vec<JoinHandle<usize>>,
}

impl Callers {
    fn start(cluster: &Cluster) -> Self {
        let is_over = Arc::new(AtomicBool::new(false));
        let call = |number: u8| {
            let (caller, is_over) = (cluster.client(1 + number % 2), is_over.clone());
            std::thread::spawn(move || {
                let mut count = 0;
                while !is_over.load(Ordering::Relaxed) {
                    let answer = caller.send("x").unwrap();
                    assert_eq!(answer.status, 200, "{}", answer.json);
                    let answer = caller.get("/read?limit=1").unwrap();
                    assert_eq!(answer.status, 200, "{}", answer.json);
                    count += 1;
                }
                count
            })
        };
        let threads = (0..8).map(call).collect();
        Self { is_over, threads }
    }

    /// How many values they have written.
    fn stop(self) -> usize {
        self.is_over.store(true, Ordering::Relaxed);
        self.threads.into_iter().map(|thread| thread.join().unwrap()).sum()
    }
}

#[test]
fn a_cluster_changes_to_tls_without_a_failed_request() {
    without_tls("it begins without");
    let cluster = Cluster::ten();
    let dir = cluster.data_dir().join("tls");
    certify(&cluster.config_file(), &dir, None);
    let callers = Callers::start(&cluster);
    let mut config = cluster.config.clone();
    config.tls = settings(&dir, TlsMode::Optional);
    write_config(&config, &cluster.config_file());
    wait_followed(&cluster, 1);
    cluster.encrypt(&dir.join("ca.crt"));
    config.tls.mode = TlsMode::Required;
    write_config(&config, &cluster.config_file());
    wait_followed(&cluster, 2);
    let sent = callers.stop();
    assert!(sent > 0);
    assert_eq!(cluster.agreed_values(&["learner1", "learner2"]).len(), sent);
}

#[test]
fn certificates_and_their_authority_are_replaced_without_a_failed_request() {
    let (cluster, dir) = encrypted();
    let callers = Callers::start(&cluster);
    certify(&cluster.config_file(), &dir, None);
    wait_followed(&cluster, 1);
    // Another authority: first all trust both, then its certificates come, then the old one goes.
    let newer = cluster.data_dir().join("newer");
    certify(&cluster.config_file(), &newer, None);
    let read = |dir: &Path, name: &str| fs::read_to_string(dir.join(name)).unwrap();
    let (old, new) = (read(&dir, "ca.crt"), read(&newer, "ca.crt"));
    replace(&dir.join("ca.crt"), &(old + &new));
    wait_followed(&cluster, 2);
    cluster.encrypt(&dir.join("ca.crt"));
    for name in cluster.names() {
        for file in [format!("{name}.key"), format!("{name}.crt")] {
            replace(&dir.join(&file), &read(&newer, &file));
        }
    }
    wait_followed(&cluster, 3);
    replace(&dir.join("ca.crt"), &new);
    wait_followed(&cluster, 4);
    // Links that were opened with the old certificates end, and come back with the new ones. Of
    // two nodes, the one that reads its files first ends their link.
    let has_ended = |one: &str, other: &str| {
        let (why, who) = ("no longer trusts the CA of the peer's", format!(" name={other} "));
        cluster.log(one).lines().any(|line| line.contains(why) && line.contains(&who))
    };
    for name in cluster.names().iter().filter(|name| *name != "learner1") {
        cluster.poll(&format!("{name} or learner1 has ended their link"), || {
            (has_ended(name, "learner1") || has_ended("learner1", name)).then_some(())
        });
    }
    let sent = callers.stop();
    assert!(sent > 0);
    // New connections need the new authority.
    cluster.encrypt(&newer.join("ca.crt"));
    assert_eq!(cluster.agreed_values(&["learner1", "learner2"]).len(), sent);

    // A node keeps what it has when it gets the files of another.
    replace(&dir.join("client1.key"), &read(&newer, "client2.key"));
    replace(&dir.join("client1.crt"), &read(&newer, "client2.crt"));
    cluster.wait_logged(
        "client1",
        "stay as they were: tls: the certificate of this node is not valid for client1, but for",
    );
    assert_eq!(cluster.client(1).send("x").unwrap().status, 200);
}

#[test]
fn without_encryption_only_probes_are_answered() {
    let (cluster, dir) = encrypted();
    let node = cluster.node("client1");
    for port in [node.api_port, node.monitor_port] {
        for path in ["/livez", "/readyz", "/health"] {
            assert_eq!(raw::get(port, path).status, 200, "{path}");
        }
        raw::get(port, "/view-logs").problem(403, "TLS required");
    }
    assert_eq!(cluster.client(1).send("x").unwrap().status, 200);
    // A node joins calls over HTTP, too: a learner answers what a client passes on.
    let read = cluster.client(2).get("/read?limit=1000").unwrap();
    assert_eq!(read.json["values"], json!(["x"]));

    let url = format!("https://127.0.0.1:{}", node.api_port);
    let ca = dir.join("ca.crt");
    let paxosd = |arguments: &[&str], name: &str, value: &Path| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
        let output = command.args(arguments).env(name, value).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(paxosd(&["read", "--url", &url], "PAXOSD_CA_FILE", &ca), "\"x\"\n");
    paxosd(&["status"], "PAXOSD_CONFIG", &cluster.config_file());
    let curl = Command::new("curl").arg("-sS").arg("--cacert").arg(&ca).arg(url + "/read").output();
    if let Ok(output) = curl {
        assert!(
            String::from_utf8_lossy(&output.stdout).contains(r#""values":["x"]"#),
            "{output:?}"
        );
    }
}

#[test]
fn a_node_connects_only_with_its_own_certificate_of_the_right_authority() {
    let (mut cluster, dir) = encrypted();
    let others = cluster.data_dir().join("others");
    certify(&cluster.config_file(), &others, None);
    let file = cluster.data_dir().join("acceptor3.yaml");
    cluster.own_files.insert("acceptor3".to_owned(), file.clone());
    cluster.kill9("acceptor3");
    // The files of another node, and those of another authority.
    let mut config = cluster.config.clone();
    for (dir, name, says) in [
        (&dir, "acceptor2", "the certificate of this node is not valid for acceptor3, but for"),
        (&others, "acceptor3", "the certificate of this node is not from a CA that this node"),
    ] {
        config.tls.certificate_file = dir.join(format!("{name}.crt")).display().to_string();
        config.tls.key_file = dir.join(format!("{name}.key")).display().to_string();
        write_config(&config, &file);
        cluster.start_node("acceptor3");
        assert_eq!(cluster.wait_ended("acceptor3").code(), Some(1));
        assert!(cluster.log("acceptor3").contains(says), "{}", cluster.log("acceptor3"));
    }
    // It may trust another authority; the other nodes do not.
    let both = ["ca.crt", "../others/ca.crt"].map(|ca| fs::read_to_string(dir.join(ca)).unwrap());
    let trusted = others.join("both.crt");
    fs::write(&trusted, both.concat()).unwrap();
    config.tls.ca_file = trusted.display().to_string();
    write_config(&config, &file);
    cluster.start_node("acceptor3");
    cluster.wait_logged("acceptor1", "its certificate is not from a CA that this node trusts");
    cluster.wait_logged("acceptor3", "it does not trust the CA of our certificate");
    // It has none at all.
    cluster.kill9("acceptor3");
    config.tls = Tls::default();
    write_config(&config, &file);
    cluster.start_node("acceptor3");
    cluster.wait_logged("acceptor1", "refused a link of acceptor3: 403 this node takes encrypted");
    cluster.wait_logged("acceptor3", "this node takes encrypted calls only");
    assert_eq!(cluster.client(1).send("without it").unwrap().status, 200);
}
