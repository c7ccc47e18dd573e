//! Ten containers on their own network, for a test to start, disturb and query.

use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::net::Ipv4Addr;
use std::ops::{Deref, DerefMut};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use paxosd::config::{Config, Env, NodeConfig};
use paxosd::types::{NodeId, Role};
use serde_json::Value;
use tempfile::TempDir;
use testkit::cluster::values_of_pages;
use testkit::config::text_of;
use testkit::process::last_lines;
use uuid::Uuid;

use super::docker::{Engine, LABEL, docker, run, try_docker};
use super::network::{Network, tear_down_wall, wall};

pub(crate) const LEARNERS: [&str; 2] = ["learner1", "learner2"];

/// From its start, a cluster waits no longer than this for anything, unless its deadline is moved;
/// so a test ends whatever happens.
const LIFETIME: Duration = Duration::from_secs(150);

/// The kit's cluster without processes. It calls the containers at their addresses.
type Nodes = testkit::cluster::Cluster<Config, false>;

/// Ten containers, their volumes and their network. All of it is removed when this is dropped, also
/// by a panic; a test that failed prints the last lines of their logs first.
pub(crate) struct Cluster {
    /// What the names of all its objects begin with.
    tag: String,
    image: String,
    /// Before the network, which can go only when nobody is on it.
    _objects: Objects,
    network: Network,
    /// With a configuration directory for each node, if they do not share the repository's.
    own_files: Option<TempDir>,
    nodes: Nodes,
}

/// The containers and volumes with one label; gone when this is dropped.
struct Objects(String);

impl Drop for Objects {
    fn drop(&mut self) {
        let filter = format!("label={LABEL}={}", self.0);
        for (list, remove) in [
            (&["ps", "--all"][..], &["rm", "--force", "--volumes"][..]),
            (&["volume", "ls"], &["volume", "rm"]),
        ] {
            let list = [list, &["--quiet", "--filter", &filter]].concat();
            let Ok(found) = try_docker(&list) else { continue };
            let remove: Vec<&str> = remove.iter().copied().chain(found.lines()).collect();
            if !found.is_empty()
                && let Err(why) = try_docker(&remove)
            {
                eprintln!("{why}");
            }
        }
    }
}

impl Cluster {
    /// Ten containers that serve.
    pub(crate) fn start(engine: &Engine) -> Self {
        let cluster = Self::prepare(engine);
        cluster.start_nodes(&cluster.names());
        cluster.wait_serving();
        cluster
    }

    /// Ten containers that are made and not started yet.
    pub(crate) fn prepare(engine: &Engine) -> Self {
        Self::prepare_with(engine, None)
    }

    /// Likewise, each with a configuration of its own.
    pub(crate) fn prepare_with_own_files(engine: &Engine) -> Self {
        Self::prepare_with(engine, Some(TempDir::new().unwrap()))
    }

    fn prepare_with(engine: &Engine, own_files: Option<TempDir>) -> Self {
        let tag = new_tag();
        let shipped = config_directory().join("cluster.yaml");
        let mut nodes = Nodes::in_containers(Config::load(&shipped, &Env::new()).unwrap());
        nodes.deadline = Instant::now() + LIFETIME;
        let mut cluster = Self {
            image: engine.image.clone(),
            network: Network::create(&tag),
            _objects: Objects(tag.clone()),
            own_files,
            nodes,
            tag,
        };
        for name in cluster.names() {
            let address = cluster.network.next_address();
            cluster.addresses.insert(name, address);
        }
        for role in [Role::Acceptor, Role::Learner] {
            for name in cluster.names_of(role) {
                let label = cluster.label();
                docker(&["volume", "create", "--label", &label, &cluster.container(&name)]);
            }
        }
        if cluster.own_files.is_some() {
            for name in cluster.names() {
                cluster.write_config(&name, &cluster.config);
            }
        }
        at_once(&cluster.names(), |name| {
            cluster.create(name, &cluster.container(name), cluster.addresses[name]);
        });
        cluster
    }

    /// Writes the own configuration of the node `name`.
    pub(crate) fn write_config(&self, name: &str, config: &Config) {
        let directory = self.config_directory(name);
        fs::create_dir_all(&directory).unwrap();
        // The nodes do not run as root.
        fs::set_permissions(&directory, Permissions::from_mode(0o755)).unwrap();
        fs::write(directory.join("cluster.yaml"), text_of(config)).unwrap();
    }

    fn config_directory(&self, name: &str) -> PathBuf {
        let own = self.own_files.as_ref().map(|own| own.path().join(name));
        own.unwrap_or_else(config_directory)
    }

    /// Runs one more node, which only its own file lists. It is like the node `like`.
    pub(crate) fn add_node(&mut self, name: &str, id: NodeId, like: &str) {
        let node = self.config.named(like).unwrap().clone();
        let (host, name) = (name.to_owned(), name.to_owned());
        self.config.nodes.push(NodeConfig { name: name.clone(), id, host, ..node });
        self.write_config(&name, &self.config);
        let address = self.network.next_address();
        self.addresses.insert(name.clone(), address);
        let container = self.container(&name);
        docker(&["volume", "create", "--label", &self.label(), &container]);
        self.create(&name, &container, address);
        self.start_node(&name);
    }

    /// Makes a container of the node `name`, as compose.yaml would.
    fn create(&self, name: &str, container: &str, address: Ipv4Addr) {
        let address = address.to_string();
        let config = format!("{}:/etc/paxosd:ro", self.config_directory(name).display());
        let identity = format!("PAXOSD_NAME={name}");
        let label = self.label();
        let mut arguments = vec![
            "create",
            "--name",
            container,
            "--hostname",
            container,
            "--label",
            &label,
            "--network",
            &self.network.name,
            "--ip",
            &address,
            "--network-alias",
            name,
            "--env",
            &identity,
            "--volume",
            &config,
            "--read-only",
            "--cap-drop",
            "ALL",
            "--security-opt",
            "no-new-privileges:true",
        ];
        let volume = format!("{}:/var/lib/paxosd", self.container(name));
        if self.keeps_data(name) {
            arguments.extend(["--volume", &volume]);
        }
        arguments.push(&self.image);
        docker(&arguments);
    }

    /// Makes and runs another container of the node `name` on its volume. Returns the container.
    pub(crate) fn run_twin(&mut self, name: &str) -> String {
        let container = format!("{}-twin", self.container(name));
        let address = self.network.next_address();
        self.create(name, &container, address);
        docker(&["start", &container]);
        container
    }

    fn keeps_data(&self, name: &str) -> bool {
        let role = self.config.named(name).unwrap().role;
        matches!(role, Role::Acceptor | Role::Learner)
    }

    fn label(&self) -> String {
        format!("{LABEL}={}", self.tag)
    }

    /// The container of the node `name`, whose volume is called so too.
    pub(crate) fn container(&self, name: &str) -> String {
        format!("{}-{name}", self.tag)
    }

    /// Starts containers that do not run, all at once.
    pub(crate) fn start_nodes(&self, names: &[String]) {
        at_once(names, |name| self.start_node(name));
    }

    /// Starts a container that does not run, with what it has on its volume.
    pub(crate) fn start_node(&self, name: &str) {
        docker(&["start", &self.container(name)]);
    }

    /// SIGKILL to all of these at once, and waits until they are gone.
    pub(crate) fn kill9(&self, names: &[String]) {
        let containers: Vec<String> = names.iter().map(|name| self.container(name)).collect();
        docker(&[&["kill".to_owned(), "--signal=KILL".to_owned()], &containers[..]].concat());
        docker(&[&["wait".to_owned()], &containers[..]].concat());
    }

    /// `docker stop`, and its exit code.
    pub(crate) fn stop(&self, name: &str) -> String {
        let container = self.container(name);
        docker(&["stop", "--time", "20", &container]);
        docker(&["inspect", "--format", "{{.State.ExitCode}}", &container])
    }

    /// All that `name` said on its outputs since its container was made.
    pub(crate) fn log(&self, name: &str) -> String {
        log(&self.container(name))
    }

    /// Makes the volumes and the containers on them anew; none may run.
    pub(crate) fn empty_volumes(&self) {
        for name in self.names().iter().filter(|name| self.keeps_data(name)) {
            let container = self.container(name);
            docker(&["rm", &container]);
            docker(&["volume", "rm", &container]);
            docker(&["volume", "create", "--label", &self.label(), &container]);
            self.create(name, &container, self.addresses[name]);
        }
    }

    /// Runs a program in the container of `name`, as kubectl exec would.
    pub(crate) fn exec(&self, name: &str, program: &[&str]) -> String {
        docker(&[&["exec", &self.container(name)], program].concat())
    }

    /// Takes `name` off the network.
    pub(crate) fn disconnect(&self, name: &str) {
        self.network.disconnect(&self.container(name));
    }

    /// Puts it on the network again, at an address that nobody had before.
    pub(crate) fn connect_elsewhere(&mut self, name: &str) {
        let address = self.network.next_address();
        self.network.connect(&self.container(name), name, address);
        self.addresses.insert(name.to_owned(), address);
    }

    /// Parts the nodes: none reaches one of another group, nor one that is in no group.
    pub(crate) fn part(&self, groups: &[Vec<String>]) {
        let walls: Vec<(&String, Vec<Ipv4Addr>)> = groups
            .iter()
            .flat_map(|group| group.iter().map(move |name| (name, group)))
            .map(|(name, group)| {
                let strangers = self.addresses.iter().filter(|(peer, _)| !group.contains(peer));
                (name, strangers.map(|(_, address)| *address).collect())
            })
            .collect();
        at_once(&walls, |(name, strangers)| wall(&self.container(name), strangers));
    }

    /// Ends what [`Cluster::part`] began.
    pub(crate) fn unite(&self) {
        at_once(&self.names(), |name| tear_down_wall(&self.container(name)));
    }

    /// Where every container is, as Docker tells.
    pub(crate) fn addresses_by_docker(&self) -> BTreeSet<String> {
        let format = format!("{{{{(index .NetworkSettings.Networks {:?}).IPAddress}}}}", self.tag);
        let address =
            |name: &String| docker(&["inspect", "--format", &format, &self.container(name)]);
        self.names().iter().map(address).collect()
    }

    /// The proposer that leads, once there is one; those that do not run are not asked.
    pub(crate) fn leader(&self) -> String {
        let running = docker(&["ps", "--format", "{{.Names}}"]);
        let mut proposers = self.names_of(Role::Proposer);
        proposers.retain(|name| running.lines().any(|it| it == self.container(name)));
        self.poll("one proposer leads", || self.leader_of(&proposers))
    }

    /// The one of `names` that leads, once there is one.
    pub(crate) fn leader_among(&self, names: &[String]) -> String {
        self.poll(&format!("one of {names:?} leads"), || self.leader_of(names))
    }

    /// Waits until all ten are healthy, a proposer leads, and both clients know which.
    pub(crate) fn wait_serving(&self) {
        for name in self.names() {
            self.wait_healthy(&name);
        }
        // The leader may change meanwhile, so each look asks the proposers again.
        self.poll("both clients know who leads", || {
            let leader = self.leader_of(&self.names_of(Role::Proposer))?;
            let leader = u64::from(self.config.named(&leader).unwrap().id.get());
            let knows = |client: &String| {
                self.view_logs(client).is_some_and(|state| state["current_leader"] == leader)
            };
            self.names_of(Role::Client).iter().all(knows).then_some(())
        });
    }

    /// Writes `value` through client 1 or 2, once that can be done.
    pub(crate) fn write(&self, client: u8, value: &str) -> Value {
        self.poll(&format!("`{value}` is written"), || {
            let answer = self.client(client).send_as(value, value).ok()?;
            (answer.status == 200).then_some(answer.json)
        })
    }

    /// All values as the node `name`, a client or a learner, serves them at `path`.
    fn values(&self, name: &str, path: &str) -> Vec<Value> {
        let caller = self.node_caller(name);
        values_of_pages(|from| {
            self.poll(&format!("{name} answers a read"), || {
                let page = caller.get(&format!("{path}?from={from}&limit=10000")).ok()?;
                (page.status == 200).then_some(page.json)
            })
        })
    }

    /// The values that both learners and both clients agree on, with the learners' state hash.
    pub(crate) fn agreed_values(&self) -> Vec<Value> {
        let values = self.values("learner1", "/get-values");
        assert!(self.values("learner2", "/get-values") == values, "learner2 has another list");
        for client in self.names_of(Role::Client) {
            assert!(self.values(&client, "/read") == values, "{client} reads another list");
        }
        self.wait_for_one_hash(&LEARNERS);
        values
    }
}

impl Deref for Cluster {
    type Target = Nodes;

    fn deref(&self) -> &Nodes {
        &self.nodes
    }
}

impl DerefMut for Cluster {
    fn deref_mut(&mut self) -> &mut Nodes {
        &mut self.nodes
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        if !thread::panicking() {
            return;
        }
        for name in self.names() {
            let container = self.container(&name);
            let state =
                ["inspect", "--format", "{{.State.Status}} {{.State.ExitCode}}", &container];
            let state = try_docker(&state).unwrap_or_else(|why| why);
            eprintln!("--- {name}: {state}");
            eprintln!("{}", last_lines(&log(&container)));
        }
    }
}

/// A beginning of names that nobody else uses.
pub(crate) fn new_tag() -> String {
    let random = Uuid::new_v4().simple().to_string();
    format!("{LABEL}-{}", &random[..8])
}

/// Both outputs of a container, as they came.
pub(crate) fn log(container: &str) -> String {
    // Into one pipe, or their order would be lost.
    let mut shell = Command::new("sh");
    let both = run(shell.args(["-c", "exec docker logs \"$0\" 2>&1", container]));
    both.unwrap_or_else(|why| why)
}

/// The repository's config/, which every container mounts.
pub(crate) fn config_directory() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("config")
}

/// Does `work` for each of `items`, all at once, and waits for the last.
pub(crate) fn at_once<T: Sync>(items: &[T], work: impl Fn(&T) + Sync) {
    thread::scope(|scope| {
        for item in items {
            scope.spawn(|| work(item));
        }
    });
}
