//! Determines at which port and path prefix a node is reached, when the four nodes of a machine
//! share their ports.
//!
//! On a shared port, a path prefix selects the node: `/acceptor/health` is `/health` of the
//! machine's acceptor. The client has no prefix. Each node also keeps a nominal address such as
//! `host:4001`, at which nothing listens. Gossip and links identify nodes by that address, and
//! `Config::peer_entrance` translates it when a node connects.

use paxosd_core::types::Role;

use super::machines::{MachineConfig, ROLES};
use super::schema::{Config, NodeConfig};
use super::url::Url;

/// The default API ports of a machine's nodes, in the order of `ROLES`.
pub(super) const DEFAULT_API_PORTS: [u16; 4] = [3001, 4001, 5001, 6001];

/// The default monitor ports of a machine's nodes, in the order of `ROLES`.
const DEFAULT_MONITOR_PORTS: [u16; 4] = [8001, 8002, 8003, 8004];

/// An offset that keeps node addresses unique when several machines share a host. The
/// lowest-numbered machine uses the default ports. On each other machine, the port in a node's
/// address is the default port, plus this offset, plus the node's id.
const SHARED_HOST_PORT_OFFSET: u16 = 100;

/// The default port at which machines connect to each other.
const DEFAULT_PEER_PORT: u16 = 7001;

/// The endpoint of a node on its host: a port and a path prefix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeEndpoint {
    /// The TCP port.
    pub port: u16,
    /// The prefix to put before each request path. Empty if the node has the port to itself.
    pub prefix: &'static str,
}

impl NodeEndpoint {
    /// The endpoint of the node with `role` behind the shared `port` of its machine.
    #[must_use]
    pub const fn shared(port: u16, role: Role) -> Self {
        Self { port, prefix: Self::prefix_of(role) }
    }

    /// The endpoint of a node that has `port` to itself, and so needs no path prefix.
    const fn own(port: u16) -> Self {
        Self { port, prefix: "" }
    }

    /// The path prefix that selects the node with `role` on a shared port.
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
    /// Whether each of the machine's nodes listens on its own ports, instead of sharing the
    /// machine's.
    #[must_use]
    pub const fn has_node_ports(&self) -> bool {
        self.api_ports.is_some() || self.monitor_ports.is_some()
    }

    /// The machine's port for callers, which is the API port of its client node.
    #[must_use]
    pub fn caller_port(&self) -> u16 {
        let [.., client] = self.node_api_ports();
        client
    }

    /// Returns the peer port, on which this machine accepts connections from other machines, or
    /// `None` if the machine opens no peer port.
    ///
    /// Normally the machine's nodes share the peer port, which is `peer_port` or else the default.
    /// If `api_ports` or `monitor_ports` is set, each node listens on its own ports instead. The
    /// machine then opens a peer port only if `peer_port` is set, which lets an operator prepare a
    /// switch to shared ports.
    #[must_use]
    pub fn open_peer_port(&self) -> Option<u16> {
        self.peer_port.or((!self.has_node_ports()).then_some(DEFAULT_PEER_PORT))
    }

    /// Returns the API ports of the machine's nodes, ignoring other machines on the same host.
    pub(super) fn node_api_ports(&self) -> [u16; 4] {
        let [proposer, acceptor, learner, client] = self.api_ports.unwrap_or(DEFAULT_API_PORTS);
        [proposer, acceptor, learner, self.port.unwrap_or(client)]
    }

    /// Returns the ports in the addresses of the machine's nodes, given `all` machines in the file.
    /// The ports are offset if a lower-numbered machine has the same host.
    pub(super) fn api_ports_given_all_machines(&self, all: &[Self]) -> [u16; 4] {
        let precedes_on_host = |other: &Self| {
            other.host.eq_ignore_ascii_case(&self.host) && other.number() < self.number()
        };
        let needs_offset = !self.has_node_ports() && all.iter().any(precedes_on_host);
        if needs_offset { self.shared_host_ports() } else { self.node_api_ports() }
    }

    /// Returns the ports in the node addresses of a machine that shares its host with a
    /// lower-numbered machine. They are offset from the defaults, so that each node's address stays
    /// unique.
    fn shared_host_ports(&self) -> [u16; 4] {
        let mut ports = DEFAULT_API_PORTS;
        for (port, id) in ports.iter_mut().zip(self.node_ids()) {
            *port += SHARED_HOST_PORT_OFFSET + u16::try_from(id).unwrap_or(0);
        }
        let [proposer, acceptor, learner, client] = ports;
        [proposer, acceptor, learner, self.port.unwrap_or(client)]
    }

    /// Returns the listen URLs for callers, for other machines and for monitoring, each with the
    /// name of its setting.
    pub(super) const fn listen_url_lists(&self) -> [(&'static str, &Vec<String>); 3] {
        [
            ("listen_urls", &self.listen_urls),
            ("peer_listen_urls", &self.peer_listen_urls),
            ("monitor_listen_urls", &self.monitor_listen_urls),
        ]
    }

    /// Returns the monitor ports of the machine's nodes, in the order of `ROLES`.
    pub(super) fn node_monitor_ports(&self) -> [u16; 4] {
        self.monitor_ports.unwrap_or(DEFAULT_MONITOR_PORTS)
    }

    /// Checks that the machine uses no port twice. Returns the offending key and an error message.
    pub(super) fn port_error(&self) -> Option<(&'static str, String)> {
        if self.port.is_some() && self.api_ports.is_some() {
            let message = "`api_ports` already sets the port for callers; remove one of them";
            return Some(("port", message.to_owned()));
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
                "this machine uses {port} for something else; write another port, but not \
                 {proposer}, {acceptor} or {learner}, which are reserved for its nodes"
            );
            is_taken.then_some((key, message))
        })
    }
}

impl Config {
    /// Returns the machine of the node `name`, if that node shares the machine's ports.
    #[must_use]
    pub fn sharing_machine(&self, name: &str) -> Option<&MachineConfig> {
        self.machine_of(name).filter(|machine| !machine.has_node_ports())
    }

    /// Returns the endpoint at which callers reach the API of `node`.
    #[must_use]
    pub fn api_entrance(&self, node: &NodeConfig) -> NodeEndpoint {
        self.caller_endpoint(node, node.api_port)
    }

    /// Returns the endpoint at which callers query the status of `node`. That is the node's monitor
    /// port if the node has its own ports. A machine with shared ports serves the status beside the
    /// API instead, because its monitor port may be closed to callers.
    #[must_use]
    pub fn state_entrance(&self, node: &NodeConfig) -> NodeEndpoint {
        self.caller_endpoint(node, node.monitor_port)
    }

    /// Returns the endpoint at which a command reaches `node`. That is `own_port` if the node has
    /// its own ports, and otherwise its machine's port for callers. With `callers.separate`, the
    /// peer port replaces the port for callers, because a command that reads the configuration file
    /// authenticates as a node.
    fn caller_endpoint(&self, node: &NodeConfig, own_port: u16) -> NodeEndpoint {
        let shared = |machine: &MachineConfig| {
            let peer_port = machine.open_peer_port().filter(|_| self.callers.separate);
            NodeEndpoint::shared(peer_port.unwrap_or(machine.caller_port()), node.role)
        };
        self.sharing_machine(&node.name).map_or(NodeEndpoint::own(own_port), shared)
    }

    /// Returns the endpoint at which monitoring tools reach `node`.
    #[must_use]
    pub fn monitor_entrance(&self, node: &NodeConfig) -> NodeEndpoint {
        let endpoint = self.state_entrance(node);
        let port = self.sharing_machine(&node.name).and_then(|machine| machine.monitor_port);
        NodeEndpoint { port: port.unwrap_or(endpoint.port), ..endpoint }
    }

    /// Returns where a node on `own_host` must connect to reach the node with the address
    /// `host`:`port`. If a machine's nodes share their ports, that address only identifies the
    /// node, and the connection goes to the machine's peer port with a path prefix. Returns `None`
    /// for any other address.
    ///
    /// A host that the configuration does not list may be new or about to leave. It is assumed to
    /// have the same ports as `own_host`.
    #[must_use]
    pub fn peer_entrance(&self, own_host: &str, host: &str, port: u16) -> Option<NodeEndpoint> {
        let machines_on = |host| {
            self.machines.iter().filter(move |machine| machine.host.eq_ignore_ascii_case(host))
        };
        let host = if machines_on(host).next().is_some() { host } else { own_host };
        let find = |ports: &dyn Fn(&MachineConfig) -> [u16; 4]| {
            machines_on(host).filter(|machine| !machine.has_node_ports()).find_map(|machine| {
                let (_, role) = ports(machine)
                    .into_iter()
                    .zip(ROLES)
                    .find(|(node_port, _)| *node_port == port)?;
                Some(NodeEndpoint::shared(machine.open_peer_port()?, role))
            })
        };
        // A machine that shares its host with a lower-numbered machine has offset ports in its node
        // addresses. If the lower-numbered machine is removed, the offset ports stay in use until a
        // restart. So try the offset ports too.
        find(&|machine| machine.api_ports_given_all_machines(&self.machines))
            .or_else(|| find(&MachineConfig::shared_host_ports))
    }

    /// Returns the URLs at which callers reach `machine`: its `client_urls`, or else one URL
    /// derived from its host and ports.
    pub fn client_urls(&self, machine: &MachineConfig) -> Vec<Url> {
        if !machine.client_urls.is_empty() {
            return Url::all_in(&machine.client_urls).collect();
        }
        let default = (self.callers_encrypt(), machine.caller_port());
        let listed = Url::all_in(&machine.listen_urls).min_by_key(Url::is_loopback);
        let (is_https, port) = listed.map_or(default, |url| (url.is_https, url.port));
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

    fn shown(NodeEndpoint { port, prefix }: NodeEndpoint) -> String {
        format!("{port}{prefix}")
    }

    #[test]
    fn callers_reach_each_node_at_the_port_of_its_machine() {
        let config = config();
        for (name, endpoints) in [
            ("acceptor1", ["6001/acceptor", "6001/acceptor", "6001/acceptor"]),
            ("learner2", ["2379/learner", "2379/learner", "2381/learner"]),
            ("client2", ["2379", "2379", "2381"]),
            ("acceptor3", ["4001", "8002", "8002"]),
        ] {
            let node = config.named(name).unwrap();
            let found = [Config::api_entrance, Config::state_entrance, Config::monitor_entrance];
            assert_eq!(found.map(|endpoint| shown(endpoint(&config, node))), endpoints, "{name}");
        }
    }

    #[test]
    fn the_nodes_of_machines_on_one_host_have_different_addresses() {
        let text = "machines:
  - {name: b, host: h, number: 2, port: 21, peer_port: 22}
  - {name: a, host: h, number: 1, port: 11, peer_port: 12}";
        let config = Config::parse(String::new(), text.to_owned(), &Env::new()).unwrap();
        for (name, endpoint) in [("learner1", "12/learner"), ("learner2", "22/learner")] {
            let port = config.named(name).unwrap().api_port;
            assert_eq!(shown(config.peer_entrance("h", "h", port).unwrap()), endpoint);
        }
    }

    #[test]
    fn nodes_reach_each_other_at_the_peer_port_even_on_an_unlisted_machine() {
        let config = config();
        for (from, host, port, endpoint) in [
            ("ha", "HB", 4001, Some("2380/acceptor")),
            ("hc", "hb", 2379, Some("2380")),
            ("ha", "hb", 2380, None),
            ("ha", "hc", 4001, None),
            ("hb", "new", 5001, Some("2380/learner")),
            ("hb", "new", 5002, None),
            ("hc", "new", 5001, None),
        ] {
            let found = config.peer_entrance(from, host, port).map(shown);
            assert_eq!(found.as_deref(), endpoint, "{from} calls {host}:{port}");
        }
    }
}
