//! compose.yaml agrees with the configuration, and the cluster that it starts works.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use paxosd::config::{Config, Env};
use paxosd::types::Role;
use serde_yaml::Value as Yaml;
use tempfile::TempDir;
use testkit::documents;
use testkit::turns::Turn;

use super::cluster::{config_directory, new_tag};
use super::docker::{Engine, docker, run};

/// How long ten containers may take to serve.
const TIMEOUT: Duration = Duration::from_secs(60);

#[test]
fn every_node_has_a_service_with_its_name_its_ports_and_its_volume() {
    let config = Config::load(&config_directory().join("cluster.yaml"), &Env::new()).unwrap();
    let here = config.for_dev().unwrap();
    let compose = shipped();
    let services = compose["services"].as_mapping().unwrap();
    assert_eq!(services.len(), config.nodes.len());
    for (node, here) in config.nodes.iter().zip(&here.nodes) {
        let (name, service) = (&node.name, &services[node.name.as_str()]);
        assert_eq!(service["environment"]["PAXOSD_NAME"], name.as_str(), "{name}");
        let published = |outside: u16, inside: u16| format!("127.0.0.1:{outside}:{inside}");
        let ports = texts(&service["ports"]);
        assert_eq!(ports[0], published(here.api_port, node.api_port), "{name}");
        assert_eq!(ports[1], published(here.monitor_port, node.monitor_port), "{name}");
        assert_eq!(ports.len(), 2, "{name}");
        let mut volumes = vec!["./config:/etc/paxosd:ro".to_owned()];
        if matches!(node.role, Role::Acceptor | Role::Learner) {
            volumes.push(format!("{name}:/var/lib/paxosd"));
            assert!(compose["volumes"].get(name.as_str()).is_some(), "{name} has no volume");
        }
        assert_eq!(texts(&service["volumes"]), volumes, "{name}");
        // What is common is one mapping that all of them take over.
        assert_eq!(service["<<"], compose["x-node"], "{name}");
    }
    let common = &compose["x-node"];
    assert_eq!(common["read_only"], true);
    assert_eq!(texts(&common["cap_drop"]), ["ALL"]);
    assert_eq!(texts(&common["security_opt"]), ["no-new-privileges:true"]);
}

#[test]
fn every_machine_has_a_service_with_all_its_ports_and_its_volume() {
    let config = Config::load(&config_directory().join("three.yaml"), &Env::new()).unwrap();
    let text = documents::read("compose.three.yaml");
    let compose: Yaml = serde_yaml::from_str(&text).unwrap();
    let services = compose["services"].as_mapping().unwrap();
    let hosts: BTreeSet<&str> = config.nodes.iter().map(|node| node.host.as_str()).collect();
    assert_eq!(services.len(), hosts.len());
    for host in hosts {
        let service = &services[host];
        assert_eq!(texts(&service["command"]), ["run", "--host", host]);
        assert_eq!(texts(&service["healthcheck"]["test"])[2..], ["health", "--host", host]);
        let its = || config.nodes.iter().filter(|node| node.host == host);
        let inside = its().map(|it| it.api_port).chain(its().map(|it| it.monitor_port));
        let ports: Vec<String> = inside.map(|port| format!("127.0.0.1:{port}:{port}")).collect();
        assert_eq!(texts(&service["ports"]), ports, "{host}");
        let volumes = ["./config:/etc/paxosd:ro".to_owned(), format!("{host}:/var/lib/paxosd")];
        assert_eq!(texts(&service["volumes"]), volumes, "{host}");
        assert!(compose["volumes"].get(host).is_some(), "{host} has no volume");
    }
}

#[test]
#[ignore = "needs root and Docker"]
fn what_compose_starts_serves_and_has_its_data_after_stop_and_start() {
    let engine = Engine::find();
    let _turn = Turn::take();
    let project = Project::up(&engine.image);
    let sent = project.exec("client1", &["send", "--timeout-ms", "20000", "by compose"]);
    assert!(sent.contains("index 1"), "{sent}");
    // A container without a volume has the credentials for this too.
    project.exec("client1", &["members", "lead", "proposer2"]);
    project.compose(&["stop"]);
    for container in project.containers() {
        let code = docker(&["inspect", "--format", "{{.State.ExitCode}}", &container]);
        assert_eq!(code, "0", "{container}");
    }
    project.compose(&["start"]);
    project.wait_serving();
    let read = project.exec("client2", &["read", "--timeout-ms", "20000"]);
    assert_eq!(read, "\"by compose\"");
}

#[test]
#[ignore = "needs root and Docker"]
fn three_containers_serve_also_while_one_is_down() {
    let engine = Engine::find();
    let _turn = Turn::take();
    let project = Project::start(&engine.image, &config_directory(), "compose.three.yaml");
    project.wait_for("machine1", "12 of 12 nodes healthy");
    project.exec("machine1", &["health", "--host", "machine1"]);
    project.exec("machine1", &["send", "--timeout-ms", "20000", "by three"]);
    project.compose(&["kill", "machine1"]);
    let read = project.exec("machine2", &["read", "--node", "client2", "--timeout-ms", "20000"]);
    assert_eq!(read, "\"by three\"");
}

#[test]
#[ignore = "needs root and Docker"]
fn containers_encrypt_with_the_certificates_that_the_manual_puts_there() {
    let engine = Engine::find();
    let _turn = Turn::take();
    let home = TempDir::new().unwrap();
    let config = home.path().join("config");
    fs::create_dir(&config).unwrap();
    let mut text = documents::read("config/cluster.yaml");
    text.push_str(TLS);
    fs::write(config.join("cluster.yaml"), text).unwrap();
    let commands = documents::commands(&documents::read("docs/operate/docker.md"));
    let commands: Vec<String> =
        commands.into_iter().filter(|command| command.contains("config/tls")).collect();
    assert_eq!(commands.len(), 4, "{commands:?}");
    let script = commands.join("\n").replace("sudo ", "").replace("paxosd certs", "$PAXOSD certs");
    let mut shell = Command::new("sh");
    shell.args(["-euc", &script]).current_dir(home.path()).env("HOME", home.path());
    run(shell.env("PAXOSD", env!("CARGO_BIN_EXE_paxosd"))).unwrap();

    let project = Project::up_with(&engine.image, &config);
    let sent = project.exec("client1", &["send", "--timeout-ms", "20000", "encrypted"]);
    assert!(sent.contains("index 1"), "{sent}");
    assert_eq!(project.exec("client2", &["read"]), "\"encrypted\"");
    assert_eq!(project.exec("learner1", &["health"]), "healthy");
    // A call without encryption.
    let refused = ["exec", "-T", "client1", "/usr/local/bin/paxosd", "read", "--url"];
    let refused = [&refused[..], &["http://client1:6001"]].concat();
    let why = project.command(&project.path(), &refused).unwrap_err();
    assert!(why.contains("encrypted calls only"), "{why}");
}

/// What docs/operate/security.md adds to the configuration.
const TLS: &str = "
tls:
  mode: required
  ca_file: /etc/paxosd/tls/ca.crt
  certificate_file: /etc/paxosd/tls/{name}.crt
  key_file: /etc/paxosd/tls/{name}.key
";

/// The containers of a Compose file under a name of their own and without ports here, where
/// another cluster may have them. Removed with this.
pub(super) struct Project {
    name: String,
    file: TempDir,
    image: String,
    compose: Vec<&'static str>,
}

impl Project {
    /// Returns a project without a file. The caller writes the file to `path`.
    pub(super) fn new(image: &str) -> Self {
        let plugin = run(Command::new("docker").args(["compose", "version"])).is_ok();
        let compose = if plugin { vec!["docker", "compose"] } else { vec!["docker-compose"] };
        Self { name: new_tag(), file: TempDir::new().unwrap(), image: image.to_owned(), compose }
    }

    fn up(image: &str) -> Self {
        Self::up_with(image, &config_directory())
    }

    /// Likewise, with another directory `config`.
    fn up_with(image: &str, config: &Path) -> Self {
        let project = Self::start(image, config, "compose.yaml");
        project.wait_serving();
        project
    }

    fn start(image: &str, config: &Path, shipped: &str) -> Self {
        let project = Self::new(image);
        let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join(shipped);
        let text = project.run(&shipped, &["config"]);
        let shown = |path: &Path| path.to_str().unwrap().to_owned();
        let text = text.replace(&shown(&config_directory()), &shown(config));
        let mut resolved: Yaml = serde_yaml::from_str(&text).unwrap();
        for (_, service) in resolved["services"].as_mapping_mut().unwrap() {
            let ports = service.as_mapping_mut().unwrap().remove("ports");
            assert!(ports.is_some(), "every service has ports");
        }
        fs::write(project.path(), serde_yaml::to_string(&resolved).unwrap()).unwrap();
        project.compose(&["up", "--detach"]);
        project
    }

    pub(super) fn path(&self) -> std::path::PathBuf {
        self.file.path().join("compose.yaml")
    }

    pub(super) fn compose(&self, arguments: &[&str]) -> String {
        self.run(&self.path(), arguments)
    }

    fn run(&self, file: &Path, arguments: &[&str]) -> String {
        self.command(file, arguments).unwrap_or_else(|why| panic!("{why}"))
    }

    fn command(&self, file: &Path, arguments: &[&str]) -> Result<String, String> {
        let mut command = Command::new(self.compose[0]);
        command.args(&self.compose[1..]).env("PAXOS_IMAGE", &self.image);
        command.args(["--project-name", &self.name, "--file"]).arg(file).args(arguments);
        run(command)
    }

    /// The containers, as they are found without knowing how this Compose calls them.
    fn containers(&self) -> BTreeSet<String> {
        let project = format!("label=com.docker.compose.project={}", self.name);
        let found = docker(&["ps", "--all", "--quiet", "--filter", &project]);
        let found: BTreeSet<String> = found.lines().map(ToOwned::to_owned).collect();
        assert_eq!(found.len(), 10);
        found
    }

    /// Runs paxosd in the container of the service `name`.
    fn exec(&self, name: &str, arguments: &[&str]) -> String {
        self.compose(&[&["exec", "-T", name, "/usr/local/bin/paxosd"], arguments].concat())
    }

    /// Waits until all nodes are healthy.
    fn wait_serving(&self) {
        self.wait_for("client1", "10 of 10 nodes healthy");
    }

    /// Waits until `paxosd status` prints `text` in the container of `service`.
    fn wait_for(&self, service: &str, text: &str) {
        let until = Instant::now() + TIMEOUT;
        let status = ["exec", "-T", service, "/usr/local/bin/paxosd", "status"];
        loop {
            let status = self.command(&self.path(), &status);
            if status.as_ref().is_ok_and(|shown| shown.contains(text)) {
                return;
            }
            assert!(Instant::now() < until, "{status:?}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Project {
    fn drop(&mut self) {
        let path = self.path();
        if std::thread::panicking() {
            eprintln!("{:?}", self.command(&path, &["logs", "--tail", "10"]));
        }
        if let Err(why) = self.command(&path, &["down", "--volumes", "--timeout", "1"]) {
            eprintln!("{why}");
        }
    }
}

fn shipped() -> Yaml {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("compose.yaml");
    serde_yaml::from_str(&fs::read_to_string(path).unwrap()).unwrap()
}

fn texts(list: &Yaml) -> Vec<String> {
    let texts = list.as_sequence().unwrap().iter();
    texts.map(|text| text.as_str().unwrap().to_owned()).collect()
}
