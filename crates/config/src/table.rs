//! Converts between `machines:` and the table of machines in the log.

use std::path::{Path, PathBuf};

use paxosd_core::types::NodeId;
use paxosd_core::types::machines::{Machine, PeerAddress};
use paxosd_core::types::xxh3::xxh3_64;
use serde_yaml::Mapping;

use super::{Config, ConfigError, MachineConfig, Url, rules};

impl Config {
    /// The name of the file in which `paxosd etcd` keeps its copy of the table.
    #[doc(hidden)]
    pub const ROSTER_OF_FLAGS: &str = "member.roster";

    /// Begins a comment with the number of a machine that the newest lines replace. Older programs
    /// would refuse a key for that.
    #[doc(hidden)]
    pub const REPLACED: &str = "# paxosd reads this line. Replaced machine: ";

    /// The numbers in those comments.
    #[doc(hidden)]
    #[must_use]
    pub fn replaced_machines(&self) -> Vec<u64> {
        let comments = self.text().lines().filter_map(|it| it.trim().strip_prefix(Self::REPLACED));
        comments.filter_map(|number| number.parse().ok()).collect()
    }

    /// Where the machine `name` keeps its copy of the table.
    #[doc(hidden)]
    #[must_use]
    pub fn roster_file(&self, name: &str) -> PathBuf {
        if self.is_from_flags() {
            return Path::new(&self.source.file).with_file_name(Self::ROSTER_OF_FLAGS);
        }
        self.data_dir.join(format!("{name}.roster"))
    }

    /// The machines as a table has them. `None` unless all nodes share the ports of a machine.
    #[doc(hidden)]
    pub fn lines(&self) -> Option<Vec<Machine>> {
        let lines: Option<Vec<_>> = self.machines.iter().map(MachineConfig::line).collect();
        lines.filter(|it| !it.is_empty())
    }

    /// This configuration with other machines. They keep the URLs that only the file has.
    #[doc(hidden)]
    #[must_use]
    pub fn with_machines(&self, lines: &[Machine]) -> Self {
        self.checked_with(lines).0
    }

    /// Why no configuration can have these machines, if none can.
    #[doc(hidden)]
    #[must_use]
    pub fn fault_with(&self, lines: &[Machine]) -> Option<String> {
        let (config, errors) = self.checked_with(lines);
        errors.into_iter().chain(rules::check(&config)).next().map(|it| it.message)
    }

    /// As [`Config::digest`], for a cluster with a table. The machines in its files may lag.
    #[doc(hidden)]
    #[must_use]
    pub fn settings_digest(&self) -> u64 {
        if self.callers.separate {
            return self.with_machines(&[]).digest();
        }
        let mut settings: Mapping = serde_yaml::from_str(self.text()).unwrap_or_default();
        settings.shift_remove("machines");
        xxh3_64(serde_yaml::to_string(&settings).unwrap_or_default().as_bytes())
    }

    /// The URL of a peer port.
    #[doc(hidden)]
    #[must_use]
    pub fn peer_url(&self, address: &PeerAddress) -> Url {
        Url::at(address, self.scheme() == "https")
    }

    fn checked_with(&self, lines: &[Machine]) -> (Self, Vec<ConfigError>) {
        let machine = |line: &Machine| {
            MachineConfig::of_line(line, self.machines.iter().find(|it| it.number() == line.number))
        };
        let mut config = Self {
            machines: lines.iter().map(machine).collect(),
            nodes: Vec::new(),
            ..self.clone()
        };
        let errors = config.expand_machines();
        (config, errors)
    }
}

impl MachineConfig {
    /// The node ids of the machines 1, 2, 3, …
    #[doc(hidden)]
    #[must_use]
    pub fn id_groups() -> Vec<[NodeId; 4]> {
        (1..=Self::NUMBER_MAX).filter_map(|number| typed(Self::ids_of(number))).collect()
    }

    /// The `ids` that a file needs for `line`, unless they follow from its number.
    #[doc(hidden)]
    #[must_use]
    pub fn ids_for(line: &Machine) -> Option<[u64; 4]> {
        Some(line.nodes.map(|it| it.get().into())).filter(|ids| *ids != Self::ids_of(line.number))
    }

    /// This machine as a table has it. `None` if its nodes have ports of their own.
    #[doc(hidden)]
    #[must_use]
    pub fn line(&self) -> Option<Machine> {
        let port = self.open_peer_port().filter(|_| !self.has_node_ports())?;
        Some(Machine {
            number: self.number(),
            name: self.name.clone(),
            member_name: self.member_name.clone(),
            nodes: typed(self.node_ids())?,
            address: PeerAddress { host: self.host.clone(), port },
            caller_port: self.port,
            monitor_port: self.monitor_port,
        })
    }

    fn of_line(line: &Machine, in_file: Option<&Self>) -> Self {
        let [listen_urls, peer_listen_urls, monitor_listen_urls] =
            in_file.map(|it| it.listen_lists().map(|(_, urls)| urls.clone())).unwrap_or_default();
        Self {
            name: line.name.clone(),
            host: line.address.host.clone(),
            number: Some(line.number),
            ids: Self::ids_for(line),
            port: line.caller_port,
            peer_port: Some(line.address.port),
            monitor_port: line.monitor_port,
            api_ports: None,
            monitor_ports: None,
            member_name: line.member_name.clone(),
            client_urls: in_file.map(|it| it.client_urls.clone()).unwrap_or_default(),
            listen_urls,
            peer_listen_urls,
            monitor_listen_urls,
        }
    }
}

impl Url {
    /// The URL of a peer at `address`.
    #[must_use]
    pub fn at(address: &PeerAddress, is_https: bool) -> Self {
        Self { is_https, host: address.host.clone(), port: address.port }
    }

    /// Its host and port.
    #[must_use]
    pub fn peer_address(self) -> PeerAddress {
        PeerAddress { host: self.host, port: self.port }
    }

    /// Of several peer URLs of a member, all members pick the one with the highest rank.
    #[must_use]
    pub fn rank(&self) -> impl Ord + use<> {
        (!self.is_loopback(), self.clone())
    }
}

fn typed(ids: [u64; 4]) -> Option<[NodeId; 4]> {
    let [proposer, acceptor, learner, client] = ids.map(|id| NodeId::new(id).ok());
    Some([proposer?, acceptor?, learner?, client?])
}
