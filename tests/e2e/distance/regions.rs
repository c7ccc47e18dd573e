//! A cluster whose machines are in a network with delays, and the calls that the tests make.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Stdio};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;
use testkit::distant::{Network, PORT, TEN_NODES, address, machines_file, ten_nodes_file};
use testkit::http::{Caller, Http};
use testkit::process::{Process, last_lines, run_arguments};
use testkit::turns::Turn;

pub(super) const MACHINES: [u8; 3] = [1, 2, 3];

/// How long a cluster may take to start, or to adapt.
const TIMEOUT: Duration = Duration::from_secs(60);

/// How long the nodes get to measure their distances.
const MEASURING_TIME: Duration = Duration::from_secs(12);

/// The pause between two calls of a steady load.
const CALL_INTERVAL: Duration = Duration::from_millis(50);

/// The usual setting of these tests. It keeps a busy computer from causing elections.
pub(super) const LONG_ELECTION_TIMEOUT: &str = "election: {timeout_ms: 2000}\n";

/// The fields are dropped in this order, so the processes end before their network and directory.
pub(super) struct Regions {
    running: BTreeMap<u8, Process>,
    http: Http,
    pub(super) network: Network,
    /// What runs on each machine.
    names: BTreeMap<u8, String>,
    dir: TempDir,
    _turn: Turn,
}

/// The three machines, by their parts in a test.
pub(super) struct Parts {
    pub(super) leader: u8,
    /// The follower with the lower number. Its ids would make it the leader's successor.
    pub(super) first_follower: u8,
    pub(super) second_follower: u8,
}

impl Regions {
    /// Three machines that serve. `connect` sets their links before they start.
    pub(super) fn machines(connect: impl FnOnce(&Network)) -> Self {
        Self::machines_with(LONG_ELECTION_TIMEOUT, connect)
    }

    /// Likewise, with these lines of `settings` in place of the long election timeout.
    pub(super) fn machines_with(settings: &str, connect: impl FnOnce(&Network)) -> Self {
        let names = MACHINES.map(|number| format!("m{number}"));
        Self::start(&names, &format!("{settings}{}", machines_file()), &MACHINES, connect)
    }

    /// Likewise the ten nodes. The number of a machine is the id of its node.
    pub(super) fn ten_nodes(connect: impl FnOnce(&Network)) -> Self {
        let config = format!("{LONG_ELECTION_TIMEOUT}{}", ten_nodes_file());
        Self::start(&TEN_NODES.map(str::to_owned), &config, &[9, 10], connect)
    }

    fn start(
        names: &[String],
        config: &str,
        clients: &[u8],
        connect: impl FnOnce(&Network),
    ) -> Self {
        let turn = Turn::take();
        let dir = tempfile::Builder::new().prefix("paxosd-e2e-").tempdir().unwrap();
        fs::write(dir.path().join("cluster.yaml"), format!("data_dir: data\n{config}")).unwrap();
        let network = Network::new(names.len().try_into().unwrap()).unwrap();
        connect(&network);
        let mut regions = Self {
            running: BTreeMap::new(),
            // Its threads must start after the network, to be in the callers' namespace.
            http: Http::default(),
            network,
            names: (1..).zip(names.iter().cloned()).collect(),
            dir,
            _turn: turn,
        };
        for machine in regions.names.clone().into_keys() {
            regions.start_machine(machine);
        }
        for &client in clients {
            regions.wait_for_a_put(client);
        }
        regions
    }

    pub(super) fn start_machine(&mut self, machine: u8) {
        let name = &self.names[&machine];
        let [program, namespace] = self.network.command_prefix(machine);
        let mut command = Command::new(program);
        command
            .arg(namespace)
            .arg(testkit::program())
            .args(run_arguments("cluster.yaml".as_ref(), name))
            .args(["--parent", &std::process::id().to_string()])
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap())
            .current_dir(self.dir.path())
            .stdin(Stdio::null());
        let log = self.dir.path().join(format!("{name}.log"));
        self.running.insert(machine, Process::start(&mut command, &log).unwrap());
    }

    /// Sends SIGTERM, and waits until the process exits.
    pub(super) fn terminate(&mut self, machine: u8) {
        assert!(self.running.remove(&machine).unwrap().end(Signal::TERM).success());
    }

    pub(super) fn pid(&self, machine: u8) -> u32 {
        self.running[&machine].id()
    }

    /// The one of `machines` that leads, if there is exactly one.
    pub(super) fn leader_among(&self, machines: &[u8]) -> Option<u8> {
        let leads = |machine: &u8| self.metric(*machine, "/proposer", "is_leader") == Some(1);
        let mut leaders = machines.iter().copied().filter(leads);
        leaders.next().filter(|_| leaders.next().is_none())
    }

    /// Waits for a leader. The tests do not choose it, because `paxosd members lead` would suspend
    /// the automatic handover.
    pub(super) fn parts(&self) -> Parts {
        let leader = wait_until("one machine leads", || self.leader_among(&MACHINES).ok_or(()));
        let followers: Vec<u8> = MACHINES.into_iter().filter(|it| *it != leader).collect();
        Parts { leader, first_follower: followers[0], second_follower: followers[1] }
    }

    /// Moves the leadership as `etcdctl move-leader` does.
    pub(super) fn move_leader(&self, from: u8, to: u8) {
        let status = self.caller(to).post("/v3/maintenance/status", &json!({})).unwrap().json;
        let target = json!({ "targetID": status["header"]["member_id"] });
        assert!(self.succeeds(from, "/v3/maintenance/transfer-leadership", &target));
    }

    /// Deletes `text` from the configuration, which the running machines then read again.
    pub(super) fn remove_setting(&self, text: &str) {
        let [path, edited] = ["cluster.yaml", "edited.yaml"].map(|it| self.dir.path().join(it));
        fs::write(&edited, fs::read_to_string(&path).unwrap().replace(text, "")).unwrap();
        fs::rename(edited, path).unwrap();
    }

    /// A whole-numbered metric of a node. `role` is the prefix of its paths, such as `/learner` on
    /// a machine and nothing on a single node.
    pub(super) fn metric(&self, machine: u8, role: &str, name: &str) -> Option<u64> {
        let text = self.caller(machine).text(&format!("{role}/metrics")).ok()?;
        let prefix = format!("paxosd_{name} ");
        text.lines().find_map(|line| line.strip_prefix(&prefix)?.parse().ok())
    }

    /// Returns whether a put of `base64` has succeeded.
    pub(super) fn put(&self, machine: u8, base64: &str) -> bool {
        self.succeeds(machine, "/v3/kv/put", &json!({ "key": "YQ==", "value": base64 }))
    }

    /// Returns whether a linearizable get has succeeded. Its response has no value, so it is short.
    pub(super) fn get(&self, machine: u8) -> bool {
        self.succeeds(machine, "/v3/kv/range", &json!({ "key": "YQ==", "count_only": true }))
    }

    pub(super) fn wait_for_a_put(&self, machine: u8) {
        wait_until("a put succeeds", || self.put(machine, "").then_some(()).ok_or(machine));
    }

    /// Starts 20 puts a second at `machine` while `work` runs. No put waits for another.
    pub(super) fn beside_puts<T>(&self, machine: u8, work: impl FnOnce() -> T) -> T {
        let caller = self.caller(machine);
        let load = self.http.runtime.spawn(async move {
            loop {
                let caller = caller.clone();
                let put = json!({ "key": "YQ==" });
                tokio::spawn(async move { caller.post_async("/v3/kv/put", &[], &put).await });
                tokio::time::sleep(CALL_INTERVAL).await;
            }
        });
        let result = work();
        load.abort();
        result
    }

    /// Lets eight callers put `base64` at `machine` for `duration`, each again as soon as it can.
    pub(super) fn put_without_pause(&self, machine: u8, base64: &str, duration: Duration) {
        let end = Instant::now() + duration;
        let put = json!({ "key": "YQ==", "value": base64 });
        thread::scope(|threads| {
            for caller in std::iter::repeat_n(self.caller(machine), 8) {
                let put = &put;
                threads.spawn(move || {
                    while Instant::now() < end {
                        drop(caller.post("/v3/kv/put", put));
                    }
                });
            }
        });
    }

    /// Gives the nodes time to measure their distances, with puts at `machine`.
    pub(super) fn let_nodes_measure(&self, machine: u8) {
        self.beside_puts(machine, || sleep(MEASURING_TIME));
    }

    fn succeeds(&self, machine: u8, path: &str, request: &Value) -> bool {
        self.caller(machine).post(path, request).is_ok_and(|response| response.status == 200)
    }

    fn caller(&self, machine: u8) -> Caller {
        self.http.at(&address(machine).to_string(), PORT)
    }
}

impl Drop for Regions {
    fn drop(&mut self) {
        if thread::panicking() {
            for name in self.names.values() {
                let log = fs::read_to_string(self.dir.path().join(format!("{name}.log")));
                eprintln!("--- {name}\n{}", last_lines(&log.unwrap_or_default()));
            }
            eprintln!("data and whole logs: {}", self.dir.path().display());
            self.dir.disable_cleanup(true);
        }
    }
}

/// Calls `look` until it succeeds. After [`TIMEOUT`], panics with what it has seen last.
pub(super) fn wait_until<T, E: std::fmt::Debug>(
    what: &str,
    mut look: impl FnMut() -> Result<T, E>,
) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match look() {
            Ok(found) => return found,
            Err(seen) => {
                assert!(Instant::now() < deadline, "timed out waiting until {what}: {seen:?}");
            }
        }
        sleep(Duration::from_millis(100));
    }
}
