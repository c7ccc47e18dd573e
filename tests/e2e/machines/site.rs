//! Runs machines and the commands of their administrator.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use tempfile::TempDir;
use testkit::ports::Ports;
use testkit::process::{Process, last_lines};
use testkit::turns::Turn;

/// Far longer than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(90);

/// The machine of the administrator, and a directory in place of each other machine.
pub(crate) struct Site {
    pub(crate) running: BTreeMap<String, Process>,
    dir: TempDir,
    /// The ports of each machine.
    pub(crate) port: u16,
    pub(crate) peer_port: u16,
    pub(crate) monitor_port: u16,
    pub(crate) reserved: Ports,
    _turn: Arc<Turn>,
}

impl Site {
    pub(crate) fn new() -> Self {
        Self::during(Arc::new(Turn::take()))
    }

    /// A site that shares its turn with the other sites of a test.
    pub(crate) fn during(turn: Arc<Turn>) -> Self {
        let mut reserved = Ports::reserve();
        let [port, peer_port, monitor_port] = [(); 3].map(|()| reserved.take());
        let (running, dir) = (BTreeMap::new(), TempDir::new().unwrap());
        Self { running, dir, port, peer_port, monitor_port, reserved, _turn: turn }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts these machines, and then gives the configuration to those that ran before. It has
    /// relative paths, and ports that no other test uses.
    pub(crate) fn start(&mut self, machines: &[&str]) {
        let Self { port, peer_port, monitor_port, .. } = self;
        let ports =
            format!("port: {port}, peer_port: {peer_port}, monitor_port: {monitor_port}, number:");
        let config = fs::read_to_string(self.path("paxosd-cluster/admin/cluster.yaml")).unwrap();
        let config = config.replace("/etc/paxosd", ".").replace("/var/lib/paxosd", "data");
        fs::write(self.path("cluster.yaml"), config.replace("number:", &ports)).unwrap();
        let before: Vec<String> = self.running.keys().cloned().collect();
        for name in machines.iter().copied().chain(before.iter().map(String::as_str)) {
            let dir = self.path(&format!("paxosd-cluster/{name}"));
            let etc = self.path(name);
            if !etc.exists() {
                fs::rename(dir, &etc).unwrap();
            }
            fs::copy(self.path("cluster.yaml"), etc.join("new")).unwrap();
            fs::rename(etc.join("new"), etc.join("cluster.yaml")).unwrap();
            if !self.running.contains_key(name) {
                self.launch(Path::new(env!("CARGO_BIN_EXE_paxosd")), name, &etc);
            }
        }
    }

    /// Runs the machine or node `name` with the file `cluster.yaml` of `dir`.
    pub(crate) fn launch(&mut self, program: &Path, name: &str, dir: &Path) {
        self.replace_broken_links(dir);
        let mut command = Command::new(program);
        command.args(["run", "--config", "cluster.yaml", "--name", name]).env_clear();
        self.spawn(name, command.current_dir(dir));
    }

    /// Tests move a machine's directory out of `paxosd-cluster`, which breaks its links to `admin`.
    /// This puts copies of those files into `dir`, as `scp -r` would have done.
    fn replace_broken_links(&self, dir: &Path) {
        for entry in fs::read_dir(dir).unwrap().map(Result::unwrap) {
            if entry.path().is_symlink() && !entry.path().exists() {
                fs::remove_file(entry.path()).unwrap();
                let original = self.path("paxosd-cluster/admin").join(entry.file_name());
                fs::copy(original, entry.path()).unwrap();
            }
        }
    }

    /// Runs `command` as the machine `name`.
    pub(crate) fn spawn(&mut self, name: &str, command: &mut Command) {
        let log = self.path(&format!("{name}.log"));
        // Each start has a new log.
        fs::write(&log, "").unwrap();
        self.running.insert(name.to_owned(), Process::start(command, &log).unwrap());
    }

    pub(crate) fn log(&self, name: &str) -> String {
        fs::read_to_string(self.path(&format!("{name}.log"))).unwrap_or_default()
    }

    /// Waits until `what` is so.
    pub(crate) fn wait(&self, what: &str, mut is_so: impl FnMut() -> bool) {
        let begin = Instant::now();
        while !is_so() {
            assert!(begin.elapsed() < TIMEOUT, "waited until {what}\n{}", self.logs());
            sleep(Duration::from_millis(50));
        }
    }

    pub(crate) fn kill(&mut self, machine: &str) {
        self.running.remove(machine).unwrap().end(Signal::KILL);
    }

    pub(crate) fn signal(&self, machine: &str, signal: Signal) {
        self.running[machine].signal(signal);
    }

    /// A command of the administrator, after the commands of the shell in `before`.
    pub(crate) fn command(&self, before: &str, line: &str) -> Command {
        let env = "paxosd-cluster/admin/env";
        let script = format!(
            "[ ! -e {env} ] || . {env}; export PAXOSD_CONFIG=cluster.yaml; {before}; \
             exec \"$0\" {line}"
        );
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &script, env!("CARGO_BIN_EXE_paxosd")]).env_clear();
        shell.current_dir(self.dir.path());
        shell
    }

    pub(crate) fn run_after(&self, before: &str, line: &str) -> Output {
        self.command(before, line).output().unwrap()
    }

    pub(crate) fn run(&self, line: &str) -> Output {
        self.run_after("true", line)
    }

    pub(crate) fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        text(&output)
    }

    /// Repeats a command until what it prints `is_right`.
    pub(crate) fn wait_until(&self, line: &str, is_right: impl Fn(&str) -> bool) -> String {
        let begin = Instant::now();
        loop {
            let printed = text(&self.run(line));
            if is_right(&printed) {
                return printed;
            }
            assert!(begin.elapsed() < TIMEOUT, "{line}: {printed}\n{}", self.logs());
            sleep(Duration::from_millis(200));
        }
    }

    pub(crate) fn wait_for(&self, line: &str, wanted: &str) -> String {
        self.wait_until(line, |printed| printed.contains(wanted))
    }

    /// Waits until exactly these machines are members, and all is well.
    pub(crate) fn wait_for_members(&self, numbers: &[u8]) {
        self.wait_for_voters(numbers);
        self.wait_for("why", "All is well.");
    }

    /// Waits until exactly these machines are members, whatever `why` reports.
    pub(crate) fn wait_for_voters(&self, numbers: &[u8]) {
        let all =
            |what| numbers.iter().map(|it| format!("{what}{it}")).collect::<Vec<_>>().join(", ");
        let (acceptors, learners) = (all("acceptor"), all("learner"));
        self.wait_for("members", &format!("vote: {acceptors}\nlearners that count: {learners}\n"));
    }

    /// The last lines that each machine has logged.
    pub(crate) fn logs(&self) -> String {
        let tail = |name: &String| format!("{name}:\n{}", last_lines(&self.log(name)));
        self.running.keys().map(tail).collect::<Vec<_>>().join("\n")
    }
}

impl Drop for Site {
    /// Prints the logs if the test has failed, because they are deleted with the directory.
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the logs after the failure:\n{}", self.logs());
        }
    }
}

pub(crate) fn text(output: &Output) -> String {
    String::from_utf8([&output.stdout[..], &output.stderr].concat()).unwrap()
}
