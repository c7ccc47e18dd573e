//! Clusters that `paxosd init` has prepared. Each machine has a loopback address of its own.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::{Child, Command, Output};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;
use testkit::ports::Ports;

/// Far longer than anything here takes.
const TIMEOUT: Duration = Duration::from_secs(90);

#[test]
fn a_single_machine_serves_only_callers_with_tls_and_a_token() {
    let mut site = Site::new();
    let told = site.ok("init 127.0.0.11");
    assert!(told.contains("systemctl enable --now paxosd@machine1"), "{told}");
    let files = fs::read_dir(site.path("paxosd-cluster/machine1")).unwrap().map(Result::unwrap);
    let modes = files.map(|it| it.metadata().unwrap().permissions().mode() & 0o777);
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
    let url = format!("127.0.0.11:{}", site.api_ports[3]);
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
    let team = format!("export PAXOSD_TOKEN={}", site.ok(line).trim());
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
    for line in ["get client1 /peer/watches", "get acceptor1 /members"] {
        assert!(text(&site.run(line)).contains("404"), "{line}");
    }
    let machine = site.running.get_mut("machine1").unwrap();
    kill_process(Pid::from_child(machine), Signal::TERM).unwrap();
    assert!(machine.wait().unwrap().success());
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
    site.wait_for(&format!("why --url https://127.0.0.11:{}", site.api_ports[3]), warning);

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

/// The machine of the administrator, and a directory in place of each other machine.
struct Site {
    running: BTreeMap<String, Child>,
    dir: TempDir,
    api_ports: [u16; 4],
    monitor_ports: [u16; 4],
    _reserved: Ports,
}

impl Site {
    fn new() -> Self {
        let mut ports = Ports::reserve();
        let [api_ports, monitor_ports] = [[(); 4]; 2].map(|four| four.map(|()| ports.take()));
        let (running, dir) = (BTreeMap::new(), TempDir::new().unwrap());
        Self { running, dir, api_ports, monitor_ports, _reserved: ports }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts these machines, and then gives the configuration to those that ran before. It has
    /// relative paths, and ports that no other test uses.
    fn start(&mut self, machines: &[&str]) {
        let Self { api_ports, monitor_ports, .. } = self;
        let ports = format!("api_ports: {api_ports:?}, monitor_ports: {monitor_ports:?}, number:");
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
            self.running.entry(name.to_owned()).or_insert_with(|| {
                let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
                command.args(["run", "--config", "cluster.yaml", "--name", name]).env_clear();
                let log = fs::File::create(etc.join("log")).unwrap();
                command.current_dir(etc).stderr(log).spawn().unwrap()
            });
        }
    }

    fn kill(&mut self, machine: &str) {
        let mut process = self.running.remove(machine).unwrap();
        process.kill().unwrap();
        process.wait().unwrap();
    }

    /// Runs a command as the administrator, after the commands of the shell in `before`.
    fn run_after(&self, before: &str, line: &str) -> Output {
        let env = "paxosd-cluster/admin/env";
        let script = format!(
            "[ ! -e {env} ] || . {env}; export PAXOSD_CONFIG=cluster.yaml; {before}; \"$0\" {line}"
        );
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &script, env!("CARGO_BIN_EXE_paxosd")]).env_clear();
        shell.current_dir(self.dir.path()).output().unwrap()
    }

    fn run(&self, line: &str) -> Output {
        self.run_after("true", line)
    }

    fn ok(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        text(&output)
    }

    /// Repeats a command until what it prints `is_right`.
    fn wait_until(&self, line: &str, is_right: impl Fn(&str) -> bool) -> String {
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

    fn wait_for(&self, line: &str, wanted: &str) -> String {
        self.wait_until(line, |printed| printed.contains(wanted))
    }

    /// Waits until exactly these machines are members, and all is well.
    fn wait_for_members(&self, numbers: &[u8]) {
        let all =
            |what| numbers.iter().map(|it| format!("{what}{it}")).collect::<Vec<_>>().join(", ");
        let (acceptors, learners) = (all("acceptor"), all("learner"));
        self.wait_for("members", &format!("vote: {acceptors}\nlearners that count: {learners}\n"));
        self.wait_for("why", "All is well.");
    }

    /// The last lines that each machine has logged.
    fn logs(&self) -> String {
        let tail = |name: &String| {
            let log = fs::read_to_string(self.path(name).join("log")).unwrap();
            let lines: Vec<&str> = log.lines().collect();
            format!("{name}:\n{}", lines[lines.len().saturating_sub(15)..].join("\n"))
        };
        self.running.keys().map(tail).collect::<Vec<_>>().join("\n")
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for process in self.running.values_mut() {
            drop(process.kill().and_then(|()| process.wait()));
        }
    }
}

fn text(output: &Output) -> String {
    String::from_utf8([&output.stdout[..], &output.stderr].concat()).unwrap()
}
