//! The hosts of one cluster and the machine of its administrator, in a network of their own.
//!
//! A host is a directory and an address. It runs one machine, or one of the ten nodes. Its folder
//! stands for `/etc/paxosd`, and `data` in it for `/var/lib/paxosd`.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;

use rustix::process::Signal;
use tempfile::TempDir;
use testkit::process::Process;

use super::slow::Slow;

/// The folder of the administrator, as `paxosd init` makes it.
pub(super) const ADMIN: &str = "paxosd-cluster/admin";

/// The machine of the administrator. It holds the network.
pub(super) struct Desk {
    dir: TempDir,
    holder: Process,
}

impl Desk {
    fn new() -> Self {
        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "sh", "-c", "ip link set lo up && echo up && exec cat"]);
        let mut holder = unshare.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let said = BufReader::new(holder.stdout.take().unwrap()).lines().next();
        assert_eq!(said.map(Result::unwrap).as_deref(), Some("up"), "cannot make a network");
        Self { dir: TempDir::with_prefix("paxosd-year-").unwrap(), holder: holder.into() }
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// `program` in the network, without the variables of the test.
    pub(super) fn command(&self, program: &str, dir: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/proc/{}/ns/net", self.holder.id())).arg(program);
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin").current_dir(dir);
        command
    }

    /// Runs another program in the network, and returns its output.
    pub(super) fn tool(&self, line: &str) -> String {
        let (program, words) = line.split_once(' ').unwrap();
        outcome(self.command(program, self.dir.path()).args(words.split(' '))).expect(line)
    }

    /// Runs `paxosd` with the words of `line`. Returns its output, or all that a failure printed.
    pub(super) fn run(&self, line: &str) -> Result<String, String> {
        self.run_as("token", line)
    }

    /// The same with the token in another file of the administrator.
    pub(super) fn run_as(&self, token_file: &str, line: &str) -> Result<String, String> {
        outcome(&mut self.paxosd(token_file, line))
    }

    pub(super) fn paxosd(&self, token_file: &str, line: &str) -> Command {
        let mut command = self.command(env!("CARGO_BIN_EXE_paxosd"), self.dir.path());
        let files = [
            ("CONFIG", "cluster.yaml"),
            ("TOKEN_FILE", token_file),
            ("CA_FILE", "tls/ca.crt"),
            ("CA_FILE", "nodes/ca.crt"),
        ];
        for (variable, file) in files {
            let path = self.path(ADMIN).join(file);
            command.envs(path.exists().then(|| (format!("PAXOSD_{variable}"), path)));
        }
        command.args(line.split(' '));
        command
    }

    #[track_caller]
    pub(super) fn ok(&self, line: &str) -> String {
        self.run(line).unwrap_or_else(|text| panic!("paxosd {line}: {text}"))
    }

    /// The configuration that the administrator wants.
    pub(super) fn file(&self) -> String {
        fs::read_to_string(self.path(ADMIN).join("cluster.yaml")).unwrap()
    }

    pub(super) fn set_file(&self, text: &str) {
        replace(&self.path(ADMIN).join("cluster.yaml"), text.as_bytes());
    }

    /// The addresses of the machines or nodes in that file.
    pub(super) fn listed(&self) -> BTreeMap<String, String> {
        let file: serde_yaml::Value = serde_yaml::from_str(&self.file()).unwrap();
        let entries = file.get("machines").or_else(|| file.get("nodes")).unwrap();
        let field = |entry: &serde_yaml::Value, name| entry[name].as_str().unwrap().to_owned();
        let entries = entries.as_sequence().unwrap().iter();
        entries.map(|entry| (field(entry, "name"), field(entry, "host"))).collect()
    }
}

impl Drop for Desk {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.dir.disable_cleanup(true);
            eprintln!("files and logs: {}", self.dir.path().display());
        }
    }
}

struct Host {
    address: String,
    process: Option<Process>,
    blocked_port: Option<u16>,
}

/// All hosts that exist, by the name of what they run.
pub(super) struct Hosts {
    /// Before the desk, so that the processes end before their directories go.
    all: BTreeMap<String, Host>,
    pub(super) desk: Arc<Desk>,
    slow: Slow,
    _delay: Option<Process>,
}

impl Hosts {
    pub(super) fn new(slow: Slow) -> Self {
        let desk = Arc::new(Desk::new());
        Self { _delay: slow.prepare(&desk), desk, all: BTreeMap::new(), slow }
    }

    pub(super) fn exists(&self, name: &str) -> bool {
        self.all.contains_key(name)
    }

    /// The name of the host that runs `node`, whether it exists or not.
    pub(super) fn of_node(&self, node: &str) -> String {
        let number = node.trim_start_matches(char::is_alphabetic);
        let has_machines = self.desk.file().contains("\nmachines:");
        if has_machines { format!("machine{number}") } else { node.to_owned() }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &String> {
        self.all.values().map(|host| &host.address)
    }

    pub(super) fn dir(&self, name: &str) -> PathBuf {
        self.desk.path("hosts").join(name)
    }

    /// Sets up the host `name` at the address that the file gives it, or moves it there.
    pub(super) fn place(&mut self, name: &str) {
        fs::create_dir_all(self.dir(name)).unwrap();
        self.stop(name, Signal::TERM);
        let address = self.desk.listed().remove(name).unwrap();
        self.all.insert(name.to_owned(), Host { address, process: None, blocked_port: None });
    }

    /// Copies a file of the administrator to a host.
    pub(super) fn install(&self, name: &str, file: &Path) {
        let text = localised(&fs::read_to_string(self.desk.path("").join(file)).unwrap());
        replace(&self.dir(name).join(file.file_name().unwrap()), text.as_bytes());
    }

    pub(super) fn has_file(&self, name: &str) -> bool {
        let its = fs::read_to_string(self.dir(name).join("cluster.yaml"));
        its.is_ok_and(|its| its == localised(&self.desk.file()))
    }

    /// Gives the configuration to a host. Returns whether it had another one.
    pub(super) fn deliver(&self, name: &str) -> bool {
        let lacks_it = self.exists(name) && !self.has_file(name);
        if lacks_it {
            self.install(name, &Path::new(ADMIN).join("cluster.yaml"));
        }
        lacks_it
    }

    /// Runs a command on a host, as the user of its nodes.
    pub(super) fn run_on(&self, name: &str, line: &str) -> Result<String, String> {
        let mut command = self.desk.command(env!("CARGO_BIN_EXE_paxosd"), &self.dir(name));
        outcome(command.args(line.split(' ')).args(["--config", "cluster.yaml"]))
    }

    /// Starts paxosd on a host. Returns whether it exists and did not run.
    pub(super) fn start(&mut self, name: &str) -> bool {
        let mut command = self.desk.command(env!("CARGO_BIN_EXE_paxosd"), &self.dir(name));
        let Some(host) = self.all.get_mut(name) else { return false };
        if host.process.as_mut().is_some_and(Process::runs) {
            return false;
        }
        let log = self.desk.path(&format!("{name}.log"));
        command.args(["run", "--config", "cluster.yaml", "--name", name]);
        self.slow.before_start(&self.desk, &mut command);
        let process = host.process.insert(Process::start(&mut command, &log).unwrap());
        self.slow.after_start(process.id());
        true
    }

    /// Ends paxosd on a host. Returns whether it was started.
    pub(super) fn stop(&mut self, name: &str, signal: Signal) -> bool {
        let process = self.all.get_mut(name).and_then(|host| host.process.take());
        process.map(|mut process| process.end(signal)).is_some()
    }

    /// Kills paxosd on a host, and empties its disk.
    pub(super) fn wipe(&mut self, name: &str) {
        self.stop(name, Signal::KILL);
        let data = self.dir(name).join("data");
        if data.exists() {
            fs::remove_dir_all(data).unwrap();
        }
    }

    /// The host is gone for good.
    pub(super) fn destroy(&mut self, name: &str) {
        self.wipe(name);
        self.set_blocked(name, None);
        self.all.remove(name);
    }

    /// Lets the firewall of a host drop all that comes to one port, or nothing. Returns whether
    /// that is a change.
    pub(super) fn set_blocked(&mut self, name: &str, port: Option<u16>) -> bool {
        let host = self.all.get_mut(name).filter(|host| host.blocked_port != port);
        let Some(host) = host else { return false };
        host.blocked_port = port;
        let rule = |Host { address, blocked_port, .. }: &Host| {
            Some(format!("ip daddr {address} tcp dport {} drop;", (*blocked_port)?))
        };
        let rules: String = self.all.values().filter_map(rule).collect();
        let chain = format!("chain in {{ type filter hook input priority 0; {rules} }};");
        let script = format!("flush ruleset; table ip year {{ {chain} }}");
        outcome(self.desk.command("nft", Path::new("/")).arg(script)).unwrap();
        true
    }
}

/// A file with the paths of a host.
fn localised(text: &str) -> String {
    text.replace("/etc/paxosd", ".").replace("/var/lib/paxosd", "data")
}

/// Writes a file so that nobody reads half of it.
fn replace(path: &Path, bytes: &[u8]) {
    let new = path.with_extension("new");
    fs::write(&new, bytes).unwrap();
    fs::rename(new, path).unwrap();
}

fn outcome(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.success() {
        Ok(printed)
    } else {
        Err(printed + &String::from_utf8_lossy(&output.stderr))
    }
}
