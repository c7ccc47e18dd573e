//! A cluster of real processes on the loopback interface, for a test to start, disturb and query.

mod calls;

use std::collections::BTreeMap;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use paxosd_core::types::{NodeId, Role};
use rustix::process::{Pid, Signal};
use serde_json::Value;
use tempfile::TempDir;

pub use self::calls::values_of_pages;
use crate::config::{
    Node, Schema, assign_ports, edited, entries, has_machines, nodes, parse, three_machines,
    write_config,
};
use crate::http::Http;
use crate::layout::{self, has, processes};
use crate::ports::Ports;
use crate::process::{Process, last_lines, run_arguments};
use crate::secured::{Protection, certify, protect, share_node_key};
use crate::turns::Turn;
use crate::{documents, procfs, program};

/// How long after its start a cluster stops waiting, unless a test moves its deadline.
const LIFETIME: Duration = Duration::from_secs(55);

/// The pause between two polls.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Where single nodes listen.
const HOST: &str = "127.0.0.1";

/// The directory of the certificates, if the whole suite runs with TLS.
const TLS: &str = "tls";

/// The variable that gives each process of the suite so many threads.
const THREADS: &str = "PAXOSD_E2E_THREADS";

/// Variables that would tell a node who it is.
const IDENTITY: [&str; 4] = ["NODE_ID", "NODE_ROLE", "PORT", "SEED_NODES"];

/// Processes with their directories and ports. Dropping it kills them and removes the
/// directory. A failed test keeps the directory and prints its path.
///
/// Without `HAS_PROCESSES`, the test runs the nodes in containers, and the cluster only calls them.
#[derive(Debug)]
pub struct Cluster<C, const HAS_PROCESSES: bool = true> {
    dir: TempDir,
    /// The configuration. The nodes see a change only after [`write_config`].
    pub config: C,
    has_machines: bool,
    /// The configuration files of the processes that do not read the common one.
    pub own_files: BTreeMap<String, PathBuf>,
    /// The programs of the processes that do not run the one under test.
    pub programs: BTreeMap<String, PathBuf>,
    /// More variables for the processes that start from now on.
    pub variables: BTreeMap<&'static str, &'static str>,
    /// Declared before the ports: they are free only after their callers have ended.
    http: Http,
    ports: Ports,
    /// If the whole suite runs with TLS.
    protection: Option<Protection>,
    /// The processes that run, by the names that [`Cluster::start_node`] got.
    pub running: BTreeMap<String, Process>,
    /// The addresses of the nodes that the test runs in containers.
    pub addresses: BTreeMap<String, Ipv4Addr>,
    joined: BTreeMap<String, Joined>,
    /// When [`Cluster::poll`] gives up.
    pub deadline: Instant,
    _turn: Turn,
}

/// A node that no file lists.
#[derive(Debug)]
struct Joined {
    node: Node,
    /// What its environment tells it.
    environment: Vec<(&'static str, String)>,
}

impl<C: Schema> Cluster<C> {
    /// The usual cluster, serving: three machines with the shipped settings. See [`layout`] for the
    /// exceptions.
    pub fn start() -> Self {
        Self::start_with(|_| {})
    }

    /// Likewise, with some settings changed first.
    pub fn start_with(change: impl FnOnce(&mut C)) -> Self {
        if layout::is_usual() { Self::machines_with(change) } else { Self::ten_with(change) }
    }

    /// Three machines in any case, serving.
    pub fn machines_with(change: impl FnOnce(&mut C)) -> Self {
        Self::prepare_machines(change).serving(layout::machines)
    }

    /// The ten nodes of the shipped configuration, serving.
    pub fn ten() -> Self {
        Self::ten_with(|_| {})
    }

    /// Likewise, with some settings changed first.
    pub fn ten_with(change: impl FnOnce(&mut C)) -> Self {
        Self::prepare(change).serving(processes)
    }

    fn serving(mut self, layout: fn(Vec<String>) -> Vec<String>) -> Self {
        self.start_processes(&layout(self.names()));
        self.wait_for_agreed_leader();
        self
    }

    /// Ten nodes, with acceptors that vote again soon after they lost their directory.
    pub fn start_healing() -> Self {
        let cluster = Self::ten_with(|config| {
            *config = edited(config, |document| {
                document["acceptor"]["replace_after_ms"] = 500.into();
                document["acceptor"]["replace_on_root_disk"] = true.into();
            });
        });
        cluster.wait_for_format();
        cluster
    }

    /// The ten nodes, of which none runs yet.
    pub fn prepare(change: impl FnOnce(&mut C)) -> Self {
        Self::prepare_from("config/cluster.yaml", change)
    }

    /// Likewise, with the nodes of another shipped file.
    pub fn prepare_from(file: &str, change: impl FnOnce(&mut C)) -> Self {
        let place = |document: &mut Value, ports: &mut Ports| {
            for node in entries(document) {
                node["host"] = HOST.into();
            }
            assign_ports(document, std::iter::repeat_with(|| ports.take()));
        };
        Self::prepare_placed(file, place, change)
    }

    /// Three machines, of which none runs yet.
    pub fn prepare_machines(change: impl FnOnce(&mut C)) -> Self {
        let place = |document: &mut Value, ports: &mut Ports| {
            document["nodes"] = three_machines(ports);
        };
        Self::prepare_placed("config/cluster.yaml", place, change)
    }

    /// Starts each node in a process of its own, and waits until the cluster serves.
    pub fn start_all(&mut self) {
        self.start_processes(&self.names());
    }

    /// Starts `processes`, and waits until the cluster serves.
    pub fn start_processes(&mut self, processes: &[String]) {
        for name in processes {
            self.start_node(name);
        }
        self.wait_serving();
    }

    /// Starts a node that does not run, with what it has on disk; or several nodes in one process,
    /// whose name is theirs with commas between them.
    pub fn start_node(&mut self, name: &str) {
        assert!(!self.running.contains_key(name), "{name} runs already");
        let tls = self.dir.path().join(TLS);
        for node in name.split(',').filter(|_| !self.has_machines) {
            if self.protection.is_some() && !tls.join(format!("{node}.crt")).exists() {
                certify(&self.config_file(), &tls, Some(node));
            }
        }
        let mut command = Command::new(self.programs.get(name).cloned().unwrap_or_else(program));
        for (variable, _) in std::env::vars_os() {
            let says_who = variable.to_str().is_some_and(|variable| {
                variable.starts_with("PAXOSD_") || IDENTITY.contains(&variable)
            });
            if says_who {
                command.env_remove(variable);
            }
        }
        command.envs(&self.variables);
        // Released programs do not know the setting.
        if let Some(threads) = std::env::var_os(THREADS)
            && !self.programs.contains_key(name)
        {
            command.env("PAXOSD__LIMITS__THREADS", threads);
        }
        let config = match (self.joined.get(name), self.own_files.get(name)) {
            (Some(joined), _) => {
                command.envs(joined.environment.iter().map(|(variable, value)| (variable, value)));
                self.joining_config_file()
            }
            (None, Some(own)) => own.clone(),
            (None, None) => self.config_file(),
        };
        command
            .args(run_arguments(&config, name))
            .args(["--parent", &std::process::id().to_string()])
            .stdin(Stdio::null());
        let process = Process::start(&mut command, &self.log_file(name)).unwrap();
        self.running.insert(name.to_owned(), process);
    }

    /// Starts a node that no file lists. Its own file lists the acceptors and one node of each
    /// other role; `seed` is in its `SEED_NODES`. All nodes get the node key, which it needs.
    pub fn join(&mut self, id: u8, role: Role, seed: &str) -> String {
        share_node_key(&mut self.config);
        write_config(&self.config, &self.config_file());
        let key_file = self.data_dir().join("node.key").display().to_string();
        let name = format!("{role}{id}");
        let (api_port, monitor_port) = (self.ports.take(), self.ports.take());
        let id = NodeId::new(id.into()).unwrap();
        let node = Node { name: name.clone(), id, role, api_port, monitor_port };
        let seed = self.node(seed);
        let seed = format!("{}:{}:{HOST}:{}", seed.id, seed.role, seed.api_port);
        let environment = vec![
            ("NODE_ID", id.to_string()),
            ("NODE_ROLE", role.to_string()),
            ("PORT", api_port.to_string()),
            ("PAXOSD_HOST", HOST.to_owned()),
            ("PAXOSD_MONITOR_PORT", monitor_port.to_string()),
            ("SEED_NODES", seed),
            ("PAXOSD__API__NODE_KEY_FILE", key_file),
        ];
        self.joined.insert(name.clone(), Joined { node, environment });
        self.start_node(&name);
        name
    }

    /// Kills a node with SIGKILL, and waits until its process is gone.
    pub fn kill9(&mut self, name: &str) {
        let process = self.process_of(name);
        self.running.remove(&process).unwrap().end(Signal::KILL);
        self.start_rest(&process, name);
    }

    /// Starts the nodes of `process` again, except those of `gone`.
    fn start_rest(&mut self, process: &str, gone: &str) {
        let rest: Vec<&str> = process.split(',').filter(|node| !has(gone, node)).collect();
        if !rest.is_empty() {
            assert!(!self.has_machines, "{gone} ends with its machine: use `process_of` or `ten`");
            self.start_node(&rest.join(","));
        }
        for node in rest {
            self.poll(&format!("{node} answers again"), || self.health(node));
        }
    }

    /// Kills all processes with SIGKILL, and only then waits for them.
    pub fn kill9_all(&mut self) {
        for process in self.running.values_mut() {
            process.kill().unwrap();
        }
        self.running.clear();
    }

    /// Sends SIGTERM, and waits until the process exits.
    pub fn terminate(&mut self, name: &str) -> ExitStatus {
        self.signal(name, Signal::TERM);
        self.wait_ended(name)
    }

    /// Waits until a process exits by itself.
    pub fn wait_ended(&mut self, name: &str) -> ExitStatus {
        let process = self.process_of(name);
        let mut child = self.running.remove(&process).unwrap();
        let status = self.poll(&format!("{name} has ended"), || child.try_wait().unwrap());
        self.start_rest(&process, name);
        status
    }

    /// Pauses a node with SIGSTOP. Its connections stay open, and it does not answer.
    pub fn pause(&self, name: &str) {
        self.signal(name, Signal::STOP);
        // On a busy machine its threads go on for a while.
        let pid = self.running[name].id();
        self.poll(&format!("{name} stands still"), || procfs::is_paused(pid).then_some(()));
    }

    /// Lets a paused node go on.
    pub fn resume(&self, name: &str) {
        self.signal(name, Signal::CONT);
    }

    /// Deletes the directory of a node that does not run.
    pub fn wipe(&self, name: &str) {
        assert!(!self.running.contains_key(name), "{name} runs");
        fs::remove_dir_all(self.dir.path().join(name)).unwrap();
    }

    /// Everything that a node has printed.
    pub fn log(&self, name: &str) -> String {
        fs::read_to_string(self.log_file(&self.process_of(name))).unwrap()
    }

    /// Waits until a node has logged `text`. It answers before its log is written.
    pub fn wait_logged(&self, name: &str, text: &str) {
        self.poll(&format!("{name} has logged `{text}`"), || {
            self.log(name).contains(text).then_some(())
        });
    }

    /// Whether a process runs the node `name`.
    fn runs(&self, name: &str) -> bool {
        self.running.keys().any(|process| has(process, name))
    }

    /// The name of the process that runs `node`. If none does, the name of the node.
    pub fn process_of(&self, node: &str) -> String {
        let mut running = self.running.keys().map(String::as_str);
        running.find(|process| has(process, node)).unwrap_or(node).to_owned()
    }

    /// Sends a signal to a node.
    pub fn signal(&self, name: &str, signal: Signal) {
        self.process(name).signal(signal);
    }

    /// The resident memory of the process of a node, in MiB.
    pub fn memory_mib(&self, name: &str) -> u64 {
        self.memory_kib(name) / 1024
    }

    /// The same in KiB.
    pub fn memory_kib(&self, name: &str) -> u64 {
        procfs::resident(self.process(name).id()).unwrap() / 1024
    }

    /// Switches huge pages off in the processes that start from now on. They add up to 50 MiB at
    /// unpredictable times, which a test of small growth would take for memory that a node holds.
    pub fn disable_huge_pages(&mut self) {
        self.variables.insert("MIMALLOC_ALLOW_THP", "0");
    }

    /// The process of a node that runs.
    pub fn pid(&self, name: &str) -> Pid {
        Pid::from_child(self.process(name))
    }

    fn process(&self, name: &str) -> &Process {
        &self.running[&self.process_of(name)]
    }

    /// The file with both outputs of the process `name`.
    pub fn log_file(&self, name: &str) -> PathBuf {
        self.dir.path().join("logs").join(format!("{name}.log"))
    }
}

impl<C: Schema> Cluster<C, false> {
    /// The nodes of `config`, to be called at their [`Cluster::addresses`].
    pub fn in_containers(config: C) -> Self {
        Self::prepare_placed("config/cluster.yaml", |_, _| {}, |shipped| *shipped = config)
    }
}

impl<C: Schema, const HAS_PROCESSES: bool> Cluster<C, HAS_PROCESSES> {
    /// The cluster of `file`, after `place` has given its nodes their addresses.
    fn prepare_placed(
        file: &str,
        place: impl FnOnce(&mut Value, &mut Ports),
        change: impl FnOnce(&mut C),
    ) -> Self {
        let turn = Turn::take();
        let dir = tempfile::Builder::new().prefix("paxosd-e2e-").tempdir().unwrap();
        let mut ports = Ports::reserve();
        let block = ports.block();
        let name = dir.path().file_name().unwrap().to_str().unwrap().to_lowercase();
        let shipped: C = parse(&documents::read(file));
        let mut config = edited(&shipped, |document| {
            document["data_dir"] = dir.path().to_str().into();
            document["cluster"]["name"] = name.into();
            place(document, &mut ports);
        });
        let http = Http::default();
        let protection = Protection::of(block, &http.client);
        if protection.is_some() {
            protect(&mut config, &dir.path().join(TLS));
        }
        change(&mut config);
        fs::create_dir(dir.path().join("logs")).unwrap();
        let cluster = Self {
            dir,
            has_machines: has_machines(&config),
            config,
            own_files: BTreeMap::new(),
            programs: BTreeMap::new(),
            variables: BTreeMap::new(),
            ports,
            protection,
            running: BTreeMap::new(),
            addresses: BTreeMap::new(),
            joined: BTreeMap::new(),
            http,
            deadline: Instant::now() + LIFETIME,
            _turn: turn,
        };
        write_config(&cluster.config, &cluster.config_file());
        // What a node that joins knows: the acceptors, and one of each other role.
        let is_known = |node: Node| node.name.ends_with('1') || node.role == Role::Acceptor;
        let few = edited(&cluster.config, |document| {
            entries(document).retain(|entry| is_known(Node::of(entry)));
        });
        write_config(&few, &cluster.joining_config_file());
        if cluster.protection.is_some() {
            certify(&cluster.config_file(), &cluster.dir.path().join(TLS), None);
            cluster.encrypt(&cluster.dir.path().join(TLS).join("ca.crt"));
        }
        cluster
    }

    /// The names of the nodes, in the order of the file.
    pub fn names(&self) -> Vec<String> {
        nodes(&self.config).into_iter().map(|node| node.name).collect()
    }

    /// The names of the nodes of `role`.
    pub fn names_of(&self, role: Role) -> Vec<String> {
        let nodes = nodes(&self.config).into_iter();
        nodes.filter(|node| node.role == role).map(|node| node.name).collect()
    }

    /// A port for a node that is listed later.
    pub fn free_port(&mut self) -> u16 {
        self.ports.take()
    }

    /// The runtime of everything in the background.
    pub fn runtime(&self) -> tokio::runtime::Handle {
        self.http.runtime.handle().clone()
    }

    /// Makes all callers encrypt, and trust the CA whose certificate is in `file`.
    pub fn encrypt(&self, file: &Path) {
        self.http.client.encrypt(file);
    }

    /// Where this cluster keeps its data.
    pub fn data_dir(&self) -> &Path {
        self.dir.path()
    }

    /// Calls `look` until it returns something. Panics at the deadline, or if a node has exited.
    pub fn poll<T>(&self, what: &str, mut look: impl FnMut() -> Option<T>) -> T {
        loop {
            if let Some(found) = look() {
                return found;
            }
            self.check_running(what);
            assert!(Instant::now() < self.deadline, "timed out waiting until {what}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Asserts that no node has exited by itself while the test waited until `what`.
    pub fn check_running(&self, what: &str) {
        for (name, child) in &self.running {
            assert!(procfs::runs(child.id()), "{name} ended before {what}");
        }
    }

    /// The node `name`, whether the configuration lists it or it has joined.
    pub fn node(&self, name: &str) -> Node {
        let joined = self.joined.get(name).map(|it| it.node.clone());
        let listed = || nodes(&self.config).into_iter().find(|node| node.name == name);
        joined.or_else(listed).unwrap_or_else(|| panic!("there is no node {name}"))
    }

    /// The common configuration file.
    pub fn config_file(&self) -> PathBuf {
        self.dir.path().join("cluster.yaml")
    }

    fn joining_config_file(&self) -> PathBuf {
        self.dir.path().join("joining.yaml")
    }
}

impl<C, const HAS_PROCESSES: bool> Cluster<C, HAS_PROCESSES> {
    /// Prints which processes have ended, and the end of each log.
    fn report_failure(&mut self) {
        for (name, child) in &mut self.running {
            if let Ok(Some(status)) = child.try_wait() {
                eprintln!("{name} had ended by itself: {status}");
            }
        }
        for entry in fs::read_dir(self.dir.path().join("logs")).into_iter().flatten().flatten() {
            let log = fs::read(entry.path()).unwrap_or_default();
            let log = String::from_utf8_lossy(&log);
            eprintln!("--- {}\n{}", entry.path().display(), last_lines(&log));
        }
        eprintln!("data and whole logs: {}", self.dir.path().display());
    }
}

impl<C, const HAS_PROCESSES: bool> Drop for Cluster<C, HAS_PROCESSES> {
    fn drop(&mut self) {
        // Containers have neither data nor logs in this directory.
        if HAS_PROCESSES && std::thread::panicking() {
            self.report_failure();
            self.dir.disable_cleanup(true);
        }
        // The processes end before their directory and their ports go.
        self.running.clear();
    }
}
