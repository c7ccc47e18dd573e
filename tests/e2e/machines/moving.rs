//! Twelve nodes of the last release move to machines, by the steps of `docs/operate/nodes.md`.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::thread;

use rustix::process::Signal;

use super::site::Site;
use crate::support::released::{LAST, program};

const ROLES: [&str; 4] = ["proposer", "acceptor", "learner", "client"];

const HEAD: &str = "data_dir: data
tls:
  mode: required
  ca_file: tls/ca.crt
  certificate_file: tls/{name}.crt
  key_file: tls/{name}.key
";

#[test]
#[ignore = "needs some minutes, and the last release: tests/support/released.sh"]
fn twelve_released_nodes_move_to_machines_and_no_write_fails() {
    let mut site = Site::new();
    let [mut api, monitor] = [[(); 4]; 2].map(|four| four.map(|()| site.reserved.take()));
    api[3] = site.port;
    let (old, new) = (program(LAST), Path::new(env!("CARGO_BIN_EXE_paxosd")));
    let node = |(n, at): (usize, usize)| {
        let (role, id, api, monitor) = (ROLES[at], n + 3 * at, api[at], monitor[at]);
        format!(
            "- {{name: {role}{n}, id: {id}, role: {role}, host: 127.0.0.1{n}, api_port: {api}, \
             monitor_port: {monitor}}}\n"
        )
    };
    let nodes: String = (1..=3).flat_map(|n| (0..4).map(move |at| (n, at))).map(node).collect();
    edit(&site, &format!("{HEAD}nodes:\n{nodes}"));
    let certs = ["certs", "tls", "--config", "cluster.yaml"];
    assert!(Command::new(&old).args(certs).current_dir(site.path("")).status().unwrap().success());
    for name in (1..=3).flat_map(nodes_of) {
        site.launch(&old, &name, &site.path(""));
    }
    site.wait_for("status", "12 of 12 nodes healthy");
    site.ok("keys put first x --timeout-ms 60000");
    let writing = Arc::new(());
    let writer = write_while(writing.clone(), site.path(""));

    for n in 1..=3 {
        restart(&mut site, &nodes_of(n), new, &nodes_of(n));
        site.wait_for("status", "12 of 12 nodes healthy");
    }
    let machines = |head: &str, ports: &str| {
        let machine = |n| {
            let ids = [n, n + 3, n + 6, n + 9];
            format!("- {{name: machine{n}, host: 127.0.0.1{n}, ids: {ids:?}, {ports}}}\n")
        };
        format!("{head}machines:\n{}", [1, 2, 3].map(machine).concat())
    };
    let peer = format!("peer_port: {}", site.peer_port);
    let both = format!("api_ports: {api:?}, monitor_ports: {monitor:?}, {peer}");
    edit(&site, &machines(HEAD, &both));
    restart(&mut site, &nodes_of(1), new, &nodes_of(1));
    site.wait_for("status", "3 of 3 machines healthy");
    let head = HEAD.replace("{name}", "{machine}");
    fs::write(site.path("next.yaml"), machines(&head, &both)).unwrap();
    site.ok("certs tls --config next.yaml");
    edit(&site, &machines(&head, &both));
    for n in 1..=3 {
        restart(&mut site, &nodes_of(n), new, &[format!("machine{n}")]);
        site.wait_for("status", "3 of 3 machines healthy");
    }
    edit(&site, &machines(&head, &format!("port: {}, {peer}", site.port)));
    for name in [1, 2, 3].map(|n| [format!("machine{n}")]) {
        site.wait_for("status", "3 of 3 machines healthy");
        restart(&mut site, &name, new, &name);
    }
    site.wait_for("why", "All is well.");
    for port in api[..3].iter().chain(&monitor) {
        assert!(TcpStream::connect(("127.0.0.11", *port)).is_err(), "{port} is open");
    }

    drop(writing);
    let written = writer.join().unwrap();
    assert!(written > 10, "{written}");
    assert_eq!(site.ok("keys list load/").lines().count(), written);
}

fn nodes_of(machine: usize) -> [String; 4] {
    ROLES.map(|role| format!("{role}{machine}"))
}

/// Replaces the file of all nodes.
fn edit(site: &Site, text: &str) {
    fs::write(site.path("new"), text).unwrap();
    fs::rename(site.path("new"), site.path("cluster.yaml")).unwrap();
}

/// Stops the processes `before`, and starts those `after`.
fn restart(site: &mut Site, before: &[String], program: &Path, after: &[String]) {
    stop(site, before);
    for name in after {
        site.launch(program, name, &site.path(""));
    }
}

/// Stops processes as systemd does.
fn stop(site: &mut Site, names: &[String]) {
    let stopped: Vec<_> = names.iter().map(|name| site.running.remove(name).unwrap()).collect();
    for process in &stopped {
        process.signal(Signal::TERM);
    }
    for mut process in stopped {
        assert!(process.wait().unwrap().success());
    }
}

/// Writes one key after the other while somebody else has `writing`. Each may take ten seconds.
/// Returns their number.
fn write_while(writing: Arc<()>, dir: PathBuf) -> thread::JoinHandle<usize> {
    thread::spawn(move || {
        let put = |number| {
            let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
            command.args(["keys", "put", &format!("load/{number}"), "x", "--timeout-ms", "10000"]);
            command.env_clear().env("PAXOSD_CONFIG", "cluster.yaml").current_dir(&dir);
            let output = command.output().unwrap();
            assert!(output.status.success(), "{output:?}");
        };
        (0..100_000).take_while(|_| Arc::strong_count(&writing) > 1).map(put).count()
    })
}
