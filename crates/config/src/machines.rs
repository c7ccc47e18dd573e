//! The `machines:` list, a short form of `nodes:`. Each machine stands for one node of each role,
//! and is expanded into those four nodes when the file is read.

use std::collections::{BTreeMap, BTreeSet};

use paxosd_core::types::{NodeId, Role};
use serde::Deserialize;

use super::error::ConfigError;
use super::lenient;
use super::locate::KeyPath;
use super::rules::{dns_label_error, host_error};
use super::schema::{Config, NodeConfig, SettingKinds, ValueKind};
use super::source::SourceText;
use super::url::Url;

/// The roles of a machine's nodes, in the order used by `ids`, `api_ports` and `monitor_ports`.
pub(super) const ROLES: [Role; 4] = [Role::Proposer, Role::Acceptor, Role::Learner, Role::Client];

const PORT_VALUE_KIND: ValueKind = ValueKind::Number { min: 1, max: 65_535 };

/// A machine that runs a proposer, an acceptor, a learner and a client. Each four-item array has
/// one item for each of these nodes, in that order.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct MachineConfig {
    /// The machine's unique name, a DNS label.
    pub name: String,
    /// The DNS name or IP address at which other machines reach this machine.
    pub host: String,
    /// The machine's number, such as 2 for the nodes `acceptor2` and `learner2`. Their ids are
    /// derived from it too. Default: the first of `ids`.
    #[serde(default, deserialize_with = "lenient::read")]
    pub number: Option<u64>,
    /// The ids of the machine's nodes, if they are not derived from `number`.
    #[serde(default, deserialize_with = "lenient::read")]
    pub ids: Option<[u64; 4]>,
    /// The port for callers. Default: 6001.
    #[serde(default, deserialize_with = "lenient::read")]
    pub port: Option<u16>,
    /// The port for the other machines. Default: 7001.
    #[serde(default, deserialize_with = "lenient::read")]
    pub peer_port: Option<u16>,
    /// A port that serves only health, metrics and logs.
    #[serde(default, deserialize_with = "lenient::read")]
    pub monitor_port: Option<u16>,
    /// The API ports of the machine's nodes, if each node has its own port.
    #[serde(default, deserialize_with = "lenient::read")]
    pub api_ports: Option<[u16; 4]>,
    /// The monitor ports of the machine's nodes, if each node has its own. Default: 8001 to 8004.
    #[serde(default, deserialize_with = "lenient::read")]
    pub monitor_ports: Option<[u16; 4]>,
    /// The machine's name in etcd's member list. Default: `name`.
    #[serde(default, deserialize_with = "lenient::read")]
    pub member_name: Option<String>,
    /// The machine's client URLs in etcd's member list. Default: built from `host` and `port`.
    #[serde(default, deserialize_with = "lenient::read")]
    pub client_urls: Vec<String>,
    /// With `callers.separate`: the URLs at which the machine listens for callers, instead of
    /// `port`.
    #[serde(default, deserialize_with = "lenient::read")]
    pub listen_urls: Vec<String>,
    /// With `callers.separate`: the URLs at which the machine listens for other machines. They
    /// still connect to `host` and `peer_port`.
    #[serde(default, deserialize_with = "lenient::read")]
    pub peer_listen_urls: Vec<String>,
    /// With `callers.separate`: the URLs at which the machine listens for monitoring, instead of
    /// `monitor_port`.
    #[serde(default, deserialize_with = "lenient::read")]
    pub monitor_listen_urls: Vec<String>,
}

impl MachineConfig {
    /// The highest machine number whose derived ids are all valid. A machine with a higher number
    /// needs `ids`.
    pub const NUMBER_MAX: u64 = 24;

    /// The required fields of a machine. `number` may be omitted if `ids` is given.
    pub(super) const REQUIRED_SETTINGS: SettingKinds = &[
        ("name", ValueKind::Text),
        ("host", ValueKind::Text),
        ("number", ValueKind::Number { min: 1, max: 999_999 }),
    ];

    /// The optional fields of a machine, apart from those in `PER_ROLE_SETTINGS`.
    pub(super) const OPTIONAL_SETTINGS: SettingKinds = &[
        ("port", PORT_VALUE_KIND),
        ("peer_port", PORT_VALUE_KIND),
        ("monitor_port", PORT_VALUE_KIND),
        ("member_name", ValueKind::Text),
        ("client_urls", ValueKind::Texts),
        ("listen_urls", ValueKind::Texts),
        ("peer_listen_urls", ValueKind::Texts),
        ("monitor_listen_urls", ValueKind::Texts),
    ];

    /// The optional fields that are lists with one value for each role.
    pub(super) const PER_ROLE_SETTINGS: SettingKinds = &[
        ("ids", ValueKind::Number { min: 1, max: 99 }),
        ("api_ports", PORT_VALUE_KIND),
        ("monitor_ports", PORT_VALUE_KIND),
    ];

    /// Returns the machine's number, such as 2 for the nodes `acceptor2` and `learner2`.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.number.or(self.ids.map(|[first, ..]| first)).unwrap_or(1)
    }

    /// The name of the machine's node with `role`, such as `acceptor2`.
    #[must_use]
    pub fn node_name(&self, role: Role) -> String {
        format!("{role}{}", self.number())
    }

    /// The machine's name in etcd's API, if that differs from its own name, and cannot be mistaken
    /// for the name or the id of a node.
    #[must_use]
    pub fn alias(&self) -> Option<&str> {
        let alias = self.member_name.as_deref().filter(|alias| *alias != self.name)?;
        let letters = alias.trim_end_matches(char::is_numeric);
        (!letters.is_empty() && letters.parse::<Role>().is_err()).then_some(alias)
    }

    /// The names of the machine's four nodes.
    #[must_use]
    pub fn node_names(&self) -> [String; 4] {
        ROLES.map(|role| self.node_name(role))
    }

    /// Returns the node ids derived from a machine `number` N: 4N-3 to 4N.
    #[must_use]
    pub fn ids_of(number: u64) -> [u64; 4] {
        [3, 2, 1, 0].map(|offset| 4 * number - offset)
    }

    /// Returns the ids of the machine's nodes. They depend only on this entry, so they do not
    /// change when other machines are added or removed.
    pub(super) fn node_ids(&self) -> [u64; 4] {
        self.ids.unwrap_or_else(|| Self::ids_of(self.number()))
    }

    /// Returns the machine's four nodes. `all` is every machine in the file, because machines on
    /// the same host need different ports.
    fn expand_to_nodes(&self, all: &[Self]) -> impl Iterator<Item = NodeConfig> {
        let ports =
            self.api_ports_given_all_machines(all).into_iter().zip(self.node_monitor_ports());
        ROLES.into_iter().zip(self.node_ids()).zip(ports).map(
            |((role, id), (api_port, monitor_port))| {
                let id = NodeId::new(id).expect("`shape` has checked the number and the ids");
                let name = self.node_name(role);
                let host = self.host.clone();
                NodeConfig { name, id, role, host, api_port, monitor_port }
            },
        )
    }
}

impl Config {
    /// The machine with this name, if the file lists it.
    #[must_use]
    pub fn machine(&self, name: &str) -> Option<&MachineConfig> {
        self.machines.iter().find(|machine| machine.name == name)
    }

    /// The machine that a person means by `name`, which may also be its name in etcd's API.
    #[must_use]
    pub fn machine_or_member(&self, name: &str) -> Option<&MachineConfig> {
        let is_member = |machine: &&MachineConfig| machine.alias() == Some(name);
        self.machine(name).or_else(|| self.machines.iter().find(is_member))
    }

    /// The node with `role` on the same machine as `node`, if the configuration lists machines.
    #[must_use]
    pub fn node_on_machine_of(&self, node: NodeId, role: Role) -> Option<NodeId> {
        let mut machines = self.nodes.chunks(ROLES.len()).take(self.machines.len());
        let nodes = machines.find(|nodes| nodes.iter().any(|it| it.id == node))?;
        nodes.iter().find(|it| it.role == role).map(|it| it.id)
    }

    /// The machine that runs the node with this name, if the configuration lists machines.
    #[must_use]
    pub fn machine_of(&self, node: &str) -> Option<&MachineConfig> {
        self.machines.iter().find(|machine| machine.node_names().iter().any(|name| name == node))
    }

    /// Returns the path of the list that defines the nodes: `nodes` or `machines`.
    pub(super) fn node_list_path(&self) -> KeyPath {
        KeyPath::top(if self.machines.is_empty() { "nodes" } else { "machines" })
    }

    /// Returns the path of the list item that defines the node at `position` in `self.nodes`.
    pub(super) fn node_path(&self, position: usize) -> KeyPath {
        let per_item = if self.machines.is_empty() { 1 } else { ROLES.len() };
        self.node_list_path().item(position / per_item)
    }

    /// Appends the nodes of every machine to `self.nodes`, and returns the mistakes in the
    /// machines.
    ///
    /// The machines are checked here and not in `rules`, so that each mistake is reported once and
    /// under the key that the user wrote, and not once for each of four nodes.
    pub(super) fn expand_machines(&mut self) -> Vec<ConfigError> {
        self.nodes.extend(
            self.machines.iter().flat_map(|machine| machine.expand_to_nodes(&self.machines)),
        );
        let mut checker = MachineChecker::of(&self.source);
        for (position, machine) in self.machines.iter().enumerate() {
            let path = KeyPath::top("machines").item(position);
            checker.check_name_and_host(&path, machine, self.named(&machine.name).is_some());
            checker.check_number_and_node_ids(&path, machine);
            checker.check_ports(&path, machine, self);
            checker.check_urls(&path, machine);
        }
        checker.errors
    }
}

/// Validates machines one after another, and records the names, numbers, ids and ports that the
/// earlier machines use.
struct MachineChecker<'a> {
    /// The text of the configuration file, for the locations in error messages.
    source: &'a SourceText,
    used_names: BTreeSet<&'a str>,
    /// The machine numbers in use, each with the name of its machine.
    used_numbers: BTreeMap<u64, &'a str>,
    /// The node ids in use, each with the name of its machine.
    used_ids: BTreeMap<u64, &'a str>,
    /// The pairs of lowercase host and port in use, each with its machine.
    used_ports: BTreeMap<(String, u16), &'a MachineConfig>,
    errors: Vec<ConfigError>,
}

impl<'a> MachineChecker<'a> {
    fn of(source: &'a SourceText) -> Self {
        Self {
            source,
            used_names: BTreeSet::new(),
            used_numbers: BTreeMap::new(),
            used_ids: BTreeMap::new(),
            used_ports: BTreeMap::new(),
            errors: Vec::new(),
        }
    }

    /// Records an error at `path` if there is a `message`.
    fn record_error(&mut self, path: &KeyPath, message: Option<String>) {
        self.errors.extend(message.map(|message| self.source.error(path, message)));
    }

    /// Checks the machine's name and host. `is_a_node` is true if a node already has the machine's
    /// name, which is an error.
    fn check_name_and_host(&mut self, path: &KeyPath, machine: &'a MachineConfig, is_a_node: bool) {
        let name = &machine.name;
        let is_taken = !self.used_names.insert(name) || is_a_node;
        let taken = is_taken
            .then(|| format!("a machine or a node is already called `{name}`; write another name"));
        self.record_error(&path.key("name"), dns_label_error(name).or(taken));
        self.record_error(&path.key("host"), host_error(&machine.host));
    }

    /// Checks that no earlier machine has the same number, or one of the same node ids.
    fn check_number_and_node_ids(&mut self, path: &KeyPath, machine: &'a MachineConfig) {
        let number = machine.number();
        if let Some(first) = self.used_numbers.insert(number, &machine.name) {
            let message = format!("{first} already has the number {number}; write another number");
            return self.record_error(&path.key("number"), Some(message));
        }
        let key = if machine.ids.is_some() { "ids" } else { "number" };
        let taken = machine.node_ids().into_iter().find_map(|id| {
            let first = self.used_ids.insert(id, &machine.name)?;
            Some(format!("a node of {first} already has the id {id}; change `{key}`"))
        });
        self.record_error(&path.key(key), taken);
    }

    /// Checks that the machine uses no port twice, and no port of an earlier machine on its host.
    fn check_ports(&mut self, path: &KeyPath, machine: &'a MachineConfig, config: &Config) {
        if let Some((key, message)) = machine.port_error() {
            self.record_error(&path.key(key), Some(message));
        }
        let mut ports = BTreeSet::from(machine.api_ports_given_all_machines(&config.machines));
        ports.extend(machine.open_peer_port().into_iter().chain(machine.monitor_port));
        ports.extend((!config.callers.separate).then(|| machine.caller_port()));
        let message = ports.into_iter().find_map(|port| {
            let first =
                self.used_ports.insert((machine.host.to_ascii_lowercase(), port), machine)?;
            // If both machines have per-node ports, the module `rules` reports the clash, so do not
            // repeat it.
            (!first.has_node_ports() || !machine.has_node_ports()).then(|| {
                let first = &first.name;
                format!("{first} already uses port {port} on this host; write other ports")
            })
        });
        self.record_error(&path.key("host"), message);
    }

    /// Checks that the machine's listen URLs and `client_urls` can be parsed.
    fn check_urls(&mut self, path: &KeyPath, machine: &MachineConfig) {
        for (key, urls) in
            machine.listen_url_lists().into_iter().chain([("client_urls", &machine.client_urls)])
        {
            self.record_error(&path.key(key), urls.iter().find_map(|url| url.parse::<Url>().err()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Env, Followed};

    fn parse(machines: &[&str]) -> Result<Config, String> {
        let lines = machines.iter().map(|machine| format!("  - {{{machine}}}\n"));
        let text = format!("machines:\n{}", lines.collect::<Vec<_>>().concat());
        let env = Env::from([("PAXOSD__LOG__LEVEL".to_owned(), "warn".to_owned())]);
        Config::parse("c.yaml".to_owned(), text, &env).map_err(|errors| errors.to_string())
    }

    #[test]
    fn the_name_of_a_member_finds_its_machine_unless_it_may_mean_a_node() {
        for (member, is_found) in [("m5", true), ("learner1", false), ("7", false)] {
            let config = parse(&[&format!("name: a, host: h, number: 1, member_name: '{member}'")]);
            assert_eq!(config.unwrap().machine_or_member(member).is_some(), is_found, "{member}");
        }
    }

    #[test]
    fn the_nodes_of_a_machine_do_not_depend_on_the_other_machines() {
        let alone = parse(&["name: c, host: h3, number: '3'"]).unwrap();
        let shown = |node: &NodeConfig| format!("{} {} {}", node.name, node.id, node.api_port);
        assert_eq!(
            alone.nodes.iter().map(shown).collect::<Vec<_>>(),
            ["proposer3 9 3001", "acceptor3 10 4001", "learner3 11 5001", "client3 12 6001"]
        );
        let two = parse(&["name: x, host: h, number: 24", "name: c, host: h3, number: 3"]).unwrap();
        assert_eq!(two.nodes[4..], alone.nodes);
        assert_eq!(two.machine_of("learner24"), Some(&two.machines[0]));
    }

    /// Three machines with the node ids of a cluster that used to list twelve nodes. `ports` is
    /// appended to each machine's fields.
    fn moved(ports: &str) -> Config {
        let machine = |n| {
            let ids = [n, n + 3, n + 6, n + 9];
            format!("name: m{n}, host: machine{n}, ids: {ids:?}{ports}")
        };
        parse(&[1, 2, 3].map(machine).each_ref().map(String::as_str)).unwrap()
    }

    fn follow(old: &Config, new: &Config) -> Result<Followed, String> {
        let [me, new_me] = [old, new].map(|config| config.named("acceptor2").unwrap());
        old.follow(new, me, new_me).map_err(|errors| errors.to_string())
    }

    const OWN_PORTS: &str = ", api_ports: [3001, 4001, 5001, 6001]";

    #[test]
    fn a_running_node_takes_the_same_nodes_as_machines_without_a_change() {
        let new = moved(OWN_PORTS);
        let followed = follow(&Config { machines: Vec::new(), ..new.clone() }, &new).unwrap();
        assert_eq!((followed.taken, followed.waiting), (vec![], vec![]));
        assert_eq!((followed.config.nodes.len(), followed.config.machines.len()), (12, 3));
    }

    #[test]
    fn a_running_node_gives_up_its_ports_only_after_its_peer_port_is_open() {
        let both = moved(&format!("{OWN_PORTS}, peer_port: 7001"));
        let pending = follow(&moved(OWN_PORTS), &both).unwrap();
        assert_eq!(pending.waiting, ["m2.peer_port: not set -> 7001"]);
        let refusal = follow(&pending.config, &moved("")).unwrap_err();
        assert!(refusal.contains("restart m2 with `peer_port`"), "{refusal}");
        let alone = both.clone().for_process(&[both.named("acceptor2").unwrap()]).unwrap();
        assert!(follow(&alone, &moved("")).is_err(), "no process has the peer port");
        assert!(follow(&moved(""), &both).unwrap_err().contains("only when they start"));
        let followed = follow(&both, &moved("")).unwrap();
        assert!(
            followed.waiting.is_empty() && followed.config.sharing_machine("client1").is_some()
        );
    }

    #[test]
    fn machines_with_the_same_ports_can_run_as_a_local_cluster() {
        let config = parse(&["name: a, host: h1, number: 1", "name: b, host: h2, number: 2"]);
        assert_eq!(config.unwrap().for_dev().unwrap().named("client2").unwrap().api_port, 6002);
    }

    #[test]
    fn each_mistake_in_a_machine_is_named_once_with_its_line() {
        for (second, error) in [
            ("name: b, host: h2", "machines[1]: `number` is missing"),
            ("name: b, number: 2", "machines[1]: `host` is missing"),
            ("name: b, host: h2, number: 25", "machines[1].number: 25 is over 24"),
            ("name: b, host: h2, number: 1", "number: a already has the number 1"),
            ("name: b, host: h2, ids: [5, 6, 7, 4]", "ids: a node of a already has the id 4"),
            ("name: b, host: h2, ids: [5, 6, 7]", "ids: write a list of four"),
            ("name: b, host: h2, ids: [5, 6, 7, 100]", "ids[3]: 100 is over 99"),
            ("name: a, host: h2, number: 2", "name: a machine or a node is already called `a`"),
            ("name: client1, host: h2, number: 2", "already called `client1`"),
            ("name: b, host: 'h2:1', number: 2", "host: `h2:1` is not a valid host"),
            ("name: b, host: h2, number: 2, idss: 1", "unknown key `idss`"),
            ("name: b, host: h2, number: 2, api_ports: [1, 1, 2, 3]", "api_ports: h2:1 is already"),
            ("name: b, host: H1, number: 2, peer_port: 2", "a already uses port"),
            ("name: b, host: h2, number: 2, port: 7001", "peer_port: this machine uses 7001"),
            ("name: b, host: h2, number: 2, peer_port: 4001", "peer_port: this machine uses 4001"),
            (
                "name: b, host: h2, number: 2, port: 1, api_ports: [4, 3, 2, 1]",
                "remove one of them",
            ),
        ] {
            let errors = parse(&["name: a, host: h1, number: 1", second]).unwrap_err();
            let is_one = errors.starts_with("c.yaml:3:") && errors.lines().count() == 1;
            assert!(is_one && errors.contains(error), "{second}: {errors}");
        }
        for (text, error) in
            [("machines: []", "at least one"), ("machines:\nnodes: []", "not both")]
        {
            let errors = Config::parse(String::new(), text.to_owned(), &Env::new()).unwrap_err();
            assert!(errors.to_string().contains(error), "{errors}");
        }
    }
}
