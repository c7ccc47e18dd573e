//! Converts between `machines:` in the file and the table of machines that the log stores.
//!
//! Once a cluster has such a table, the table decides which machines there are, and the files may
//! lag behind it. An entry of the table, a `Machine`, is called a *line*.

use std::path::{Path, PathBuf};

use paxosd_core::types::NodeId;
use paxosd_core::types::machines::{Machine, PeerAddress};
use paxosd_core::types::xxh3::xxh3_64;
use serde_yaml::Mapping;

use super::{Config, ConfigError, MachineConfig, Url, rules};

impl Config {
    /// The name of the file in which `paxosd etcd` stores its local copy of the cluster's table of
    /// machines.
    pub const MEMBER_TABLE_OF_FLAGS: &str = "member.roster";

    /// The prefix of a YAML comment in the configuration file. The comment gives the number of an
    /// old machine that the newest entries of `machines:` replace. It is a comment instead of a
    /// setting because older binaries would reject a new key.
    pub const REPLACED: &str = "# paxosd reads this line. Replaced machine: ";

    /// Returns the machine numbers in the file's `REPLACED` comments.
    #[must_use]
    pub fn replaced_machines(&self) -> Vec<u64> {
        let comments =
            self.text().lines().filter_map(|line| line.trim().strip_prefix(Self::REPLACED));
        comments.filter_map(|number| number.parse().ok()).collect()
    }

    /// Returns the path of the file in which the machine `name` stores its local copy of the
    /// cluster's table of machines.
    #[must_use]
    pub fn member_table_file(&self, name: &str) -> PathBuf {
        if self.is_from_flags() {
            return Path::new(&self.source.file).with_file_name(Self::MEMBER_TABLE_OF_FLAGS);
        }
        self.data_dir.join(format!("{name}.roster"))
    }

    /// Converts the configured machines to entries for the table of machines that the replicated
    /// log stores. Returns `None` if no machines are configured, or if any machine has per-node
    /// ports.
    pub fn lines(&self) -> Option<Vec<Machine>> {
        let lines: Option<Vec<_>> = self.machines.iter().map(MachineConfig::line).collect();
        lines.filter(|it| !it.is_empty())
    }

    /// Returns this configuration with its machines replaced by `lines`, which are entries of the
    /// cluster's table of machines. Each machine keeps its URLs from the configuration file,
    /// because the table does not store them.
    #[must_use]
    pub fn with_machines(&self, lines: &[Machine]) -> Self {
        self.with_machines_replaced(lines).0
    }

    /// Returns the first error message that this configuration would have with the machines
    /// `lines`, or `None` if it would be valid.
    #[must_use]
    pub fn error_with_machines(&self, lines: &[Machine]) -> Option<String> {
        let (config, errors) = self.with_machines_replaced(lines);
        errors.into_iter().chain(rules::check(&config)).next().map(|it| it.message)
    }

    /// Like [`Config::digest`], but leaves `machines:` out of the digest. Use this if the
    /// replicated log records the machines. The `machines:` lists in the configuration files may
    /// then be outdated, so a difference between them is not a mistake.
    #[must_use]
    pub fn settings_digest(&self) -> u64 {
        if self.callers.separate {
            return self.with_machines(&[]).digest();
        }
        let mut settings: Mapping = serde_yaml::from_str(self.text()).unwrap_or_default();
        settings.shift_remove("machines");
        xxh3_64(serde_yaml::to_string(&settings).unwrap_or_default().as_bytes())
    }

    /// Returns the URL of the peer port at `address`, with this configuration's scheme.
    #[must_use]
    pub fn peer_url(&self, address: &PeerAddress) -> Url {
        Url::at(address, self.scheme() == "https")
    }

    /// Returns this configuration with the machines `lines`, and the mistakes in those machines.
    fn with_machines_replaced(&self, lines: &[Machine]) -> (Self, Vec<ConfigError>) {
        let machine = |line: &Machine| {
            MachineConfig::from_table_entry(
                line,
                self.machines.iter().find(|listed| listed.number() == line.number),
            )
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
    /// Returns the four derived node ids of each machine number from 1 to `NUMBER_MAX`.
    #[must_use]
    pub fn id_groups() -> Vec<[NodeId; 4]> {
        (1..=Self::NUMBER_MAX).filter_map(|number| to_node_ids(Self::ids_of(number))).collect()
    }

    /// Returns the `ids` setting that a configuration file needs for the machine `line`, or `None`
    /// if the ids can be derived from the machine's number.
    #[must_use]
    pub fn ids_for(line: &Machine) -> Option<[u64; 4]> {
        Some(line.nodes.map(|id| id.get().into())).filter(|ids| *ids != Self::ids_of(line.number))
    }

    /// Converts this machine to an entry for the table of machines that the replicated log stores.
    /// Returns `None` if the machine has per-node ports.
    #[must_use]
    pub fn line(&self) -> Option<Machine> {
        let port = self.open_peer_port().filter(|_| !self.has_node_ports())?;
        Some(Machine {
            number: self.number(),
            name: self.name.clone(),
            member_name: self.member_name.clone(),
            nodes: to_node_ids(self.node_ids())?,
            address: PeerAddress { host: self.host.clone(), port },
            caller_port: self.port,
            monitor_port: self.monitor_port,
        })
    }

    /// Converts an entry of the cluster's table of machines to a configured machine. The table
    /// stores no URLs, so they are copied from `in_file`, the same machine in the configuration
    /// file.
    fn from_table_entry(line: &Machine, in_file: Option<&Self>) -> Self {
        let [listen_urls, peer_listen_urls, monitor_listen_urls] = in_file
            .map_or_default(|machine| machine.listen_url_lists().map(|(_, urls)| urls.clone()));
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
            client_urls: in_file.map_or_default(|it| it.client_urls.clone()),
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

    /// Returns the URL's host and port.
    #[must_use]
    pub fn peer_address(self) -> PeerAddress {
        PeerAddress { host: self.host, port: self.port }
    }

    /// Returns a sort key for choosing among several peer URLs of a member. All members pick the
    /// URL with the highest key, so they agree, and prefer an address that is not loopback.
    #[must_use]
    pub fn rank(&self) -> impl Ord + use<> {
        (!self.is_loopback(), self.clone())
    }
}

/// Converts four numbers to node ids. Returns `None` if one is out of range.
fn to_node_ids(ids: [u64; 4]) -> Option<[NodeId; 4]> {
    let [proposer, acceptor, learner, client] = ids.map(|id| NodeId::new(id).ok());
    Some([proposer?, acceptor?, learner?, client?])
}
