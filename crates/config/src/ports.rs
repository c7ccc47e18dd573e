//! The ports that the nodes of a machine share, and where a node is reached behind them.
//!
//! A path picks the node: `/acceptor/health` is `/health` of the machine's acceptor. The client has
//! no prefix. Among nodes, each keeps an address of its own, such as `host:4001`, although nothing
//! listens there: gossip and links tell nodes apart by it.

use paxosd_core::types::Role;

use super::machines::{MachineConfig, ROLES};
use super::schema::{Config, NodeConfig};
use super::url::Url;

/// The API ports of a machine's nodes, unless it lists others.
pub(super) const API_PORTS: [u16; 4] = [3001, 4001, 5001, 6001];

/// Their monitor ports.
const MONITOR_PORTS: [u16; 4] = [8001, 8002, 8003, 8004];

/// If machines share a host, the nodes of all but the first add this and their ids to their ports.
const GUEST_OFFSET: u16 = 100;

/// The port at which machines call each other.
const PEER_PORT: u16 = 7001;

/// Where a node is reached on its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entrance {
    /// The TCP port.
    pub port: u16,
    /// What comes before each path. It is empty at a port that the node has for itself.
    pub prefix: &'static str,
}

impl Entrance {
    /// The entrance of the node with `role` behind a `port` of its machine.
    #[must_use]
    pub const fn shared(port: u16, role: Role) -> Self {
        Self { port, prefix: Self::prefix_of(role) }
    }

    const fn own(port: u16) -> Self {
        Self { port, prefix: "" }
    }

    /// The prefix that picks the node with `role`.
    #[must_use]
    pub const fn prefix_of(role: Role) -> &'static str {
        match role {
            Role::Proposer => "/proposer",
            Role::Acceptor => "/acceptor",
            Role::Learner => "/learner",
            Role::Client => "",
        }
    }
}

impl MachineConfig {
    /// Whether its nodes listen at ports of their own, and are called there.
    #[must_use]
    pub const fn has_node_ports(&self) -> bool {
        self.api_ports.is_some() || self.monitor_ports.is_some()
    }

    /// The port for callers. It is the API port of the client.
    #[must_use]
    pub fn caller_port(&self) -> u16 {
        let [.., client] = self.node_api_ports();
        client
    }

    /// The port for other machines, if it is open. A machine whose nodes have their own ports opens
    /// it only if the file names it, to prepare the move.
    #[must_use]
    pub fn open_peer_port(&self) -> Option<u16> {
        self.peer_port.or((!self.has_node_ports()).then_some(PEER_PORT))
    }

    pub(super) fn node_api_ports(&self) -> [u16; 4] {
        let [proposer, acceptor, learner, client] = self.api_ports.unwrap_or(API_PORTS);
        [proposer, acceptor, learner, self.port.unwrap_or(client)]
    }

    /// The ports in the addresses of its nodes, in a file that lists the machines `all`.
    pub(super) fn api_ports_among(&self, all: &[Self]) -> [u16; 4] {
        let is_before =
            |it: &Self| it.host.eq_ignore_ascii_case(&self.host) && it.number() < self.number();
        let is_guest = !self.has_node_ports() && all.iter().any(is_before);
        if is_guest { self.guest_ports() } else { self.node_api_ports() }
    }

    fn guest_ports(&self) -> [u16; 4] {
        let mut ports = API_PORTS;
        for (port, id) in ports.iter_mut().zip(self.node_ids()) {
            *port += GUEST_OFFSET + u16::try_from(id).unwrap_or(0);
        }
        let [proposer, acceptor, learner, client] = ports;
        [proposer, acceptor, learner, self.port.unwrap_or(client)]
    }

    /// Where it listens for callers, for machines and for monitoring, each with its key.
    pub(super) const fn listen_lists(&self) -> [(&'static str, &Vec<String>); 3] {
        [
            ("listen_urls", &self.listen_urls),
            ("peer_listen_urls", &self.peer_listen_urls),
            ("monitor_listen_urls", &self.monitor_listen_urls),
        ]
    }

    pub(super) fn node_monitor_ports(&self) -> [u16; 4] {
        self.monitor_ports.unwrap_or(MONITOR_PORTS)
    }

    /// What is wrong with its ports: the key, and the message.
    pub(super) fn port_fault(&self) -> Option<(&'static str, String)> {
        if self.port.is_some() && self.api_ports.is_some() {
            return Some(("port", "`api_ports` has this port too; remove one of them".to_owned()));
        }
        let [proposer, acceptor, learner, client] = self.node_api_ports();
        let mut taken = vec![proposer, acceptor, learner];
        taken.extend(self.node_monitor_ports().into_iter().filter(|_| self.has_node_ports()));
        let shared = [
            ("port", self.api_ports.is_none().then_some(client)),
            ("peer_port", self.open_peer_port()),
            ("monitor_port", self.monitor_port),
        ];
        taken.extend(self.api_ports.map(|_| client));
        shared.into_iter().find_map(|(key, port)| {
            let port = port?;
            let is_taken = taken.contains(&port);
            taken.push(port);
            let message = format!(
                "this machine uses {port} for something else; write another port, and not \
                 {proposer}, {acceptor} or {learner}, which name its nodes"
            );
            is_taken.then_some((key, message))
        })
    }
}

impl Config {
    /// The machine of the node `name`, if that node has no ports of its own.
    #[must_use]
    pub fn sharing_machine(&self, name: &str) -> Option<&MachineConfig> {
        self.machine_of(name).filter(|machine| !machine.has_node_ports())
    }

    /// Where callers reach the API of `node`.
    #[must_use]
    pub fn api_entrance(&self, node: &NodeConfig) -> Entrance {
        self.entrance(node, node.api_port)
    }

    /// Where callers ask `node` for its state. A machine's monitor port may be closed to them.
    #[must_use]
    pub fn state_entrance(&self, node: &NodeConfig) -> Entrance {
        self.entrance(node, node.monitor_port)
    }

    /// The callers' port of the machine of `node` if it shares that, otherwise `own_port`. With
    /// `callers.separate`, a command that has the file calls the peer port, as a node does.
    fn entrance(&self, node: &NodeConfig, own_port: u16) -> Entrance {
        let shared = |machine: &MachineConfig| {
            let of_peers = machine.open_peer_port().filter(|_| self.callers.separate);
            Entrance::shared(of_peers.unwrap_or(machine.caller_port()), node.role)
        };
        self.sharing_machine(&node.name).map_or(Entrance::own(own_port), shared)
    }

    /// Where monitoring reaches `node`.
    #[must_use]
    pub fn monitor_entrance(&self, node: &NodeConfig) -> Entrance {
        let entrance = self.state_entrance(node);
        let port = self.sharing_machine(&node.name).and_then(|machine| machine.monitor_port);
        Entrance { port: port.unwrap_or(entrance.port), ..entrance }
    }

    /// Where a node on `own_host` reaches the address `host`:`port`, if that is behind a peer port.
    /// A host that the file does not list counts as a machine like `own_host`: it may be new, or
    /// about to leave.
    #[must_use]
    pub fn peer_entrance(&self, own_host: &str, host: &str, port: u16) -> Option<Entrance> {
        let at = |host| self.machines.iter().filter(move |it| it.host.eq_ignore_ascii_case(host));
        let host = if at(host).next().is_some() { host } else { own_host };
        let find = |ports: &dyn Fn(&MachineConfig) -> [u16; 4]| {
            at(host).filter(|machine| !machine.has_node_ports()).find_map(|machine| {
                let (_, role) =
                    ports(machine).into_iter().zip(ROLES).find(|(its, _)| *its == port)?;
                Some(Entrance::shared(machine.open_peer_port()?, role))
            })
        };
        // When the first machine of a host leaves, the next keeps its addresses until a restart.
        find(&|it| it.api_ports_among(&self.machines)).or_else(|| find(&MachineConfig::guest_ports))
    }

    /// The URLs at which callers reach `machine`, as far as this file tells.
    #[doc(hidden)]
    pub fn client_urls(&self, machine: &MachineConfig) -> Vec<Url> {
        if !machine.client_urls.is_empty() {
            return Url::all_in(&machine.client_urls).collect();
        }
        let usual = (self.callers_encrypt(), machine.caller_port());
        let listed = Url::all_in(&machine.listen_urls).min_by_key(Url::is_loopback);
        let (is_https, port) = listed.map_or(usual, |url| (url.is_https, url.port));
        vec![Url { is_https, host: machine.host.clone(), port }]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Env;

    fn config() -> Config {
        let text = "machines:
  - {name: a, host: ha, number: 1}
  - {name: b, host: hb, number: 2, port: 2379, peer_port: 2380, monitor_port: 2381}
  - {name: c, host: hc, number: 3, api_ports: [3001, 4001, 5001, 6001], peer_port: 7001}";
        Config::parse(String::new(), text.to_owned(), &Env::new()).unwrap()
    }

    fn shown(Entrance { port, prefix }: Entrance) -> String {
        format!("{port}{prefix}")
    }

    #[test]
    fn callers_reach_each_node_at_the_port_of_its_machine() {
        let config = config();
        for (name, entrances) in [
            ("acceptor1", ["6001/acceptor", "6001/acceptor", "6001/acceptor"]),
            ("learner2", ["2379/learner", "2379/learner", "2381/learner"]),
            ("client2", ["2379", "2379", "2381"]),
            ("acceptor3", ["4001", "8002", "8002"]),
        ] {
            let node = config.named(name).unwrap();
            let found = [Config::api_entrance, Config::state_entrance, Config::monitor_entrance];
            assert_eq!(found.map(|entrance| shown(entrance(&config, node))), entrances, "{name}");
        }
    }

    #[test]
    fn the_nodes_of_machines_on_one_host_have_different_addresses() {
        let text = "machines:
  - {name: b, host: h, number: 2, port: 21, peer_port: 22}
  - {name: a, host: h, number: 1, port: 11, peer_port: 12}";
        let config = Config::parse(String::new(), text.to_owned(), &Env::new()).unwrap();
        for (name, entrance) in [("learner1", "12/learner"), ("learner2", "22/learner")] {
            let port = config.named(name).unwrap().api_port;
            assert_eq!(shown(config.peer_entrance("h", "h", port).unwrap()), entrance);
        }
    }

    #[test]
    fn nodes_reach_each_other_at_the_peer_port_even_if_the_file_lacks_the_machine() {
        let config = config();
        for (from, host, port, entrance) in [
            ("ha", "HB", 4001, Some("2380/acceptor")),
            ("hc", "hb", 2379, Some("2380")),
            ("ha", "hb", 2380, None),
            ("ha", "hc", 4001, None),
            ("hb", "new", 5001, Some("2380/learner")),
            ("hb", "new", 5002, None),
            ("hc", "new", 5001, None),
        ] {
            let found = config.peer_entrance(from, host, port).map(shown);
            assert_eq!(found.as_deref(), entrance, "{from} calls {host}:{port}");
        }
    }
}
