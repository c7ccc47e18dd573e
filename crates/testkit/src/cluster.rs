//! A cluster of real processes on the loopback interface, for a test to start, disturb and query.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use paxosd_core::types::{NodeId, Role};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tempfile::TempDir;

use crate::config::{
    Node, Schema, edited, entries, has_machines, nodes, three_machines, write_config,
};
use crate::http::{Caller, Http};
use crate::layout::{self, has, processes};
use crate::load::Target;
use crate::ports::Ports;
use crate::secured::{Protection, certify, protect};
use crate::turns::Turn;
use crate::{documents, program};

/// How long after its start a cluster stops waiting, unless a test moves its deadline.
const LIFETIME: Duration = Duration::from_secs(55);

/// The pause between two polls.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Lines of each log that a failed test prints.
const LAST_LINES: usize = 25;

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
#[derive(Debug)]
pub struct Cluster<C> {
    dir: TempDir,
    /// The configuration. The nodes see a change only after [`write_config`].
    pub config: C,
    has_machines: bool,
    /// The configuration files of the processes that do not read the common one.
    pub own_files: BTreeMap<String, PathBuf>,
    /// The programs of the processes that do not run the one under test.
    pub programs: BTreeMap<String, PathBuf>,
    /// Declared before the ports: they are free only after their callers have ended.
    http: Http,
    ports: Ports,
    /// If the whole suite runs with TLS.
    protection: Option<Protection>,
    /// The processes that run, by the names that [`Cluster::start_node`] got.
    pub running: BTreeMap<String, Child>,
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
                node["api_port"] = ports.take().into();
                node["monitor_port"] = ports.take().into();
            }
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
        let shipped: C = serde_yaml::from_str(&documents::read(file)).unwrap();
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
            ports,
            protection,
            running: BTreeMap::new(),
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
        let log = File::options().create(true).append(true).open(self.log_file(name)).unwrap();
        command
            .arg("run")
            .arg("--config")
            .arg(config)
            .args(["--name", name, "--parent", &std::process::id().to_string()])
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        self.running.insert(name.to_owned(), command.spawn().unwrap());
    }

    /// Starts a node that no file lists. Its own file lists the acceptors and one node of each
    /// other role; `seed` is in its `SEED_NODES`.
    pub fn join(&mut self, id: u8, role: Role, seed: &str) -> String {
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
        ];
        self.joined.insert(name.clone(), Joined { node, environment });
        self.start_node(&name);
        name
    }

    /// Kills a node with SIGKILL, and waits until its process is gone.
    pub fn kill9(&mut self, name: &str) {
        let process = self.process_of(name);
        let mut child = self.running.remove(&process).unwrap();
        child.kill().unwrap();
        child.wait().unwrap();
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
        let mut children = std::mem::take(&mut self.running);
        for child in children.values_mut() {
            child.kill().unwrap();
        }
        for child in children.values_mut() {
            child.wait().unwrap();
        }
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
        let tasks = format!("/proc/{}/task", self.running[name].id());
        self.poll(&format!("{name} stands still"), || {
            let mut tasks = fs::read_dir(&tasks).unwrap();
            tasks.all(|task| state_of(&task.unwrap().path()) == Some('T')).then_some(())
        });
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

    /// A caller of the API of `name`.
    pub fn node_caller(&self, name: &str) -> Caller {
        let (port, prefix) = self.entrance(name, "");
        self.http.to(port).under(&prefix)
    }

    /// A caller of the monitor port of `name`.
    pub fn monitor(&self, name: &str) -> Caller {
        let node = self.node(name);
        self.http.to(node.monitor_port).under(&self.prefix_of(node.role))
    }

    /// The port and the path at which `name` serves `path`. On a machine, only the peer port leads
    /// to all calls of the roles behind the client.
    pub fn entrance(&self, name: &str, path: &str) -> (u16, String) {
        let node = self.node(name);
        let prefix = self.prefix_of(node.role);
        (node.api_port + u16::from(!prefix.is_empty()), prefix + path)
    }

    /// What comes before each path of a node with `role`.
    fn prefix_of(&self, role: Role) -> String {
        if self.has_machines && role != Role::Client { format!("/{role}") } else { String::new() }
    }

    /// A caller of client 1 or 2.
    pub fn client(&self, number: u8) -> Caller {
        self.node_caller(&format!("client{number}"))
    }

    /// The state of a node with its newest events, from its monitor port; `None` while nobody
    /// answers.
    pub fn view_logs(&self, name: &str) -> Option<Value> {
        let answer = self.monitor(name).get("/view-logs").ok()?;
        (answer.status == 200).then_some(answer.json)
    }

    /// A number in a node's state; `None` while nobody answers, or it has none.
    pub fn number(&self, name: &str, field: &str) -> Option<u64> {
        self.view_logs(name)?[field].as_u64()
    }

    /// The status and body of a node's `/health`, from its monitor port; `None` while nobody
    /// answers.
    pub fn health(&self, name: &str) -> Option<(u16, Value)> {
        let answer = self.monitor(name).get("/health").ok()?;
        Some((answer.status, answer.json))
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

    /// The proposer that leads; `None` while none does, or two think so.
    pub fn leader_now(&self) -> Option<String> {
        let proposers = self.names_of(Role::Proposer);
        let mut leading = proposers.into_iter().filter(|name| {
            self.runs(name) && self.view_logs(name).is_some_and(|state| state["is_leader"] == true)
        });
        let leader = leading.next()?;
        leading.next().is_none().then_some(leader)
    }

    /// The proposer that leads, once there is one.
    pub fn leader(&self) -> String {
        self.poll("one proposer leads", || self.leader_now())
    }

    /// Waits until every node that runs is healthy, a proposer leads, and no client is cut off.
    pub fn wait_serving(&self) {
        for name in self.running.keys().flat_map(|process| process.split(',')) {
            self.wait_healthy(name);
        }
        self.leader();
        for name in self.names_of(Role::Client).iter().filter(|name| self.runs(name)) {
            self.wait_connected(name);
        }
    }

    /// Waits until the client `name` is not cut off. After a time without a leader, it is healthy
    /// but refuses writes until the next heartbeat.
    pub fn wait_connected(&self, name: &str) {
        let monitor = self.monitor(name);
        self.poll(&format!("{name} reaches a leader"), || {
            monitor.get("/readyz?connected").ok().filter(|answer| answer.status == 200)
        });
    }

    /// Waits until the first election is over. Proposers that start together may replace each other
    /// a few times, so all of them must name the same leader in two looks.
    fn wait_for_agreed_leader(&self) {
        let look = || {
            let states = self.names_of(Role::Proposer).into_iter().map(|name| {
                let state = self.view_logs(&name).filter(|it| it["in_election"] == false)?;
                state["current_leader"].as_u64()
            });
            states.reduce(|one, other| one.filter(|_| one == other))?
        };
        self.poll("the proposers agree on the leader", || look().filter(|it| look() == Some(*it)));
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

    /// Waits until `name` is healthy.
    pub fn wait_healthy(&self, name: &str) {
        self.poll(&format!("{name} is healthy"), || {
            self.health(name).filter(|(status, _)| *status == 200)
        });
    }

    /// All values as `learner` delivers them, linearizable.
    pub fn values(&self, learner: &str) -> Vec<Value> {
        self.values_by(learner, "linearizable")
    }

    /// All values as `learner` delivers them. Index 1 comes first, and every page joins the one
    /// before.
    pub fn values_by(&self, learner: &str, consistency: &str) -> Vec<Value> {
        let caller = self.node_caller(learner);
        let mut values = Vec::new();
        loop {
            let from = values.len() + 1;
            let path = format!("/get-values?from={from}&limit=10000&consistency={consistency}");
            let page = caller.get(&path).unwrap();
            assert_eq!(page.status, 200, "{learner}: {}", page.json);
            let Value::Array(found) = &page.json["values"] else { panic!("{}", page.json) };
            assert_eq!(page.json["first_index"], from, "{}", page.json["next_index"]);
            if found.is_empty() {
                return values;
            }
            values.extend(found.iter().cloned());
            assert_eq!(page.json["next_index"], values.len() + 1);
        }
    }

    /// The values that all `learners` agree on, with the state hash that they agree on.
    pub fn agreed_values(&self, learners: &[&str]) -> Vec<Value> {
        let lists: Vec<Vec<Value>> = learners.iter().map(|learner| self.values(learner)).collect();
        for (learner, list) in learners.iter().zip(&lists) {
            let alike = list.iter().zip(&lists[0]).take_while(|(one, other)| one == other).count();
            assert!(
                *list == lists[0],
                "{learner} has {} values, {} has {}, and they are alike up to {alike}",
                list.len(),
                learners[0],
                lists[0].len(),
            );
        }
        self.poll("the learners have one state hash", || {
            let states: Vec<(Value, Value)> = learners
                .iter()
                .filter_map(|learner| self.view_logs(learner))
                .map(|state| (state["delivered_index"].clone(), state["state_hash"].clone()))
                .collect();
            let is_whole = states.len() == learners.len() && states[0].1.is_string();
            (is_whole && states.iter().all(|state| *state == states[0])).then_some(())
        });
        lists.into_iter().next().unwrap()
    }

    /// Waits until the newest format version is in force: its command takes a slot of its own.
    pub fn wait_for_format(&self) {
        self.poll("the newest format version is in force", || {
            let health = self.health("learner1")?.1;
            (health["format_version"] == health["format_version_max"]).then_some(())
        });
    }

    /// Waits until every acceptor holds what was written: those beyond a quorum are told later.
    pub fn wait_for_spares(&self) {
        self.poll("every acceptor has the newest slot on disk", || {
            let slot = |id| self.number(&format!("acceptor{id}"), "durable_slot");
            let slots = (1..=3).map(slot).collect::<Option<Vec<u64>>>()?;
            slots.iter().all(|it| *it > 0 && *it == slots[0]).then_some(())
        });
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
            let process = PathBuf::from(format!("/proc/{}", child.id()));
            assert_ne!(state_of(&process), Some('Z'), "{name} ended before {what}");
        }
    }

    /// Sends a signal to a node.
    pub fn signal(&self, name: &str, signal: Signal) {
        kill_process(self.pid(name), signal).unwrap();
    }

    /// The resident memory of the process of a node, in MiB.
    pub fn memory_mib(&self, name: &str) -> u64 {
        self.memory_kib(name) / 1024
    }

    /// The same in KiB.
    pub fn memory_kib(&self, name: &str) -> u64 {
        let status =
            fs::read_to_string(format!("/proc/{}/status", self.pid(name).as_raw_nonzero()))
                .unwrap();
        let resident = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        resident.trim().strip_suffix(" kB").unwrap().parse().unwrap()
    }

    /// The process of a node that runs.
    pub fn pid(&self, name: &str) -> Pid {
        Pid::from_raw(i32::try_from(self.running[&self.process_of(name)].id()).unwrap()).unwrap()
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

    /// The file with both outputs of the process `name`.
    pub fn log_file(&self, name: &str) -> PathBuf {
        self.dir.path().join("logs").join(format!("{name}.log"))
    }
}

impl<C: Schema> Target for Cluster<C> {
    fn client(&self, number: u8) -> Caller {
        Self::client(self, number)
    }

    fn poll<T>(&self, what: &str, look: impl FnMut() -> Option<T>) -> T {
        Self::poll(self, what, look)
    }
}

impl<C> Cluster<C> {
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
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- {}", entry.path().display());
            for line in lines.iter().skip(lines.len().saturating_sub(LAST_LINES)) {
                eprintln!("{line}");
            }
        }
        eprintln!("data and whole logs: {}", self.dir.path().display());
    }
}

impl<C> Drop for Cluster<C> {
    fn drop(&mut self) {
        let has_failed = std::thread::panicking();
        if has_failed {
            self.report_failure();
            self.dir.disable_cleanup(true);
        }
        for child in self.running.values_mut() {
            child.kill().ok();
            child.wait().ok();
        }
    }
}

/// The state letter of the process or thread whose directory in /proc this is; `None` when it is
/// gone.
fn state_of(process: &Path) -> Option<char> {
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    stat.rsplit_once(") ")?.1.chars().next()
}
