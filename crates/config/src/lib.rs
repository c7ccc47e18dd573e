//! Reads and validates the configuration: one YAML file, environment variables that override it,
//! and the sources that say which node this process is.
//!
//! Start at [`Config::parse`], which runs these steps in order. Each step reports all the mistakes
//! that it finds, with their locations.
//!
//! 1. `shape` checks each setting on its own against `schema`, which declares every setting with
//!    its default, range and meaning.
//! 2. serde builds the [`Config`]. `lenient`, `units` and `text` accept alternative spellings,
//!    units and encodings.
//! 3. `machines` expands each entry of `machines:` into four nodes.
//! 4. `environment` applies variables such as `PAXOSD__SECTION__KEY`.
//! 5. `rules` checks the settings in combination. `callers` adds the rules for `callers.separate`.
//!
//! The other modules work with the result:
//!
//! - `identity` determines which node this process is, and reads the gossip seeds. `process`
//!   selects several nodes to run in one process.
//! - `ports` and `url` determine where a node is reached. `default_names` names the nodes of
//!   unlisted machines.
//! - `origin` rereads the file. `verdict` refuses a file that changes what is fixed in the cluster,
//!   and `change` decides what a running node does with the other changes.
//! - `copies` reads the accepted files from which a node starts if its own file is wrong.
//! - `formed` compares the file with the settings that were fixed when the cluster was formed.
//! - `table` substitutes the log's table of machines for the machines in the file.
//! - `locate`, `source` and `error` find where a value was written, and report it in errors.

mod callers;
mod change;
mod copies;
mod default_names;
mod environment;
mod error;
mod formed;
mod identity;
mod join_marker;
mod lenient;
mod listed_peers;
mod locate;
mod machines;
mod origin;
mod ports;
mod process;
mod rules;
mod schema;
mod shape;
mod sizes;
mod source;
mod table;
mod text;
mod units;
mod url;
mod verdict;

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};

pub use change::Followed;
pub use copies::AcceptedCopies;
pub use environment::{Env, environment, variable};
pub use error::{ConfigError, ConfigErrors, Location};
pub use identity::Seed;
pub use machines::MachineConfig;
pub use origin::Origin;
use paxosd_core::types::xxh3::xxh3_64;
use paxosd_core::types::{AcceptorId, NodeId, Quorum, Role};
pub use ports::NodeEndpoint;
pub use rules::dns_label_error;
pub use schema::{
    Acceptor, Api, Backup, Callers, Client, Cluster, Config, Election, Etcd, Events, Gossip,
    Journal, Keys, Leader, Learner, Limits, Log, LogFormat, LogLevel, NodeConfig, Proposer,
    SlowCalls, Tls, TlsMode, Txn,
};
use serde_yaml::Value;
use source::SourceText;
pub use text::{Encoding, NotText};
pub use units::Unit;
pub use url::Url;
pub use verdict::{Contradiction, KnownCluster, KnownName, NodeIdentity, Objection, Verdict};

// Aliases that keep the names from earlier releases working for renamed items.

/// The monitor ports of a development cluster start after this number, in the order of ids.
const DEV_MONITOR_PORT_BASE: u16 = 8000;

impl Config {
    /// Returns the ids and roles of the nodes in the configuration file, in the form that the
    /// replicated log records.
    #[must_use]
    pub fn listing(&self) -> paxosd_core::types::Listing {
        self.nodes.iter().map(|node| (node.id, node.role)).collect()
    }

    /// Reads the file at `path`, applies the variables in `env`, and checks every rule.
    ///
    /// # Errors
    /// When the file cannot be read, is not valid YAML, or breaks a rule. All broken rules that can
    /// be found are reported together.
    pub fn load(path: &Path, env: &Env) -> Result<Self, ConfigErrors> {
        Self::parse(path.display().to_string(), read(path)?, env)
    }

    /// Like [`Config::load`], but parses `text`. `file` is the file name that errors show.
    ///
    /// # Errors
    /// When the text is not valid YAML, or breaks a rule.
    pub fn parse(file: String, text: String, env: &Env) -> Result<Self, ConfigErrors> {
        let source = SourceText { file, text, ..SourceText::default() };
        let document: Value =
            serde_yaml::from_str(&source.text).map_err(|error| yaml_error(&source, &error))?;
        ConfigErrors::ok_if_empty(shape::check(&document, &source))?;
        // Deserialize from the text and not from `document`, where a name such as 1.10 has already
        // become a number.
        let mut config: Self =
            serde_yaml::from_str(&source.text).map_err(|error| yaml_error(&source, &error))?;
        config.source = source;
        ConfigErrors::ok_if_empty(config.expand_machines())?;
        let mut errors = Vec::new();
        let mut config = environment::apply_variables(config, env, &mut errors);
        environment::apply_default_node_key(&mut config, env);
        config.seeds = identity::read_seeds(env, &mut errors);
        errors.extend(rules::check(&config));
        ConfigErrors::ok_if_empty(errors)?;
        Ok(config)
    }

    /// Returns this configuration adapted to a development cluster on one machine. All nodes run on
    /// 127.0.0.1 with the monitor ports 8001, 8002, … in the order of their ids, and accept
    /// protocol calls, for experiments with curl.
    ///
    /// # Errors
    /// When two nodes then have the same port.
    pub fn for_dev(&self) -> Result<Self, ConfigErrors> {
        let mut dev = self.clone();
        dev.api.protocol_calls = true;
        dev.acceptor.replace_on_root_disk = true;
        dev.listen_address = None;
        dev.callers = Callers::default();
        // Machines usually all use the same ports, but here they share a host. Move each clashing
        // API port up to the next free one.
        let mut taken = BTreeSet::new();
        for node in dev.nodes.iter_mut().filter(|_| !self.machines.is_empty()) {
            let free = (node.api_port..=u16::MAX).find(|port| taken.insert(*port));
            node.api_port = free.unwrap_or(node.api_port);
        }
        dev.machines.clear();
        let mut nodes: Vec<&mut NodeConfig> = dev.nodes.iter_mut().collect();
        nodes.sort_by_key(|node| node.id);
        for (node, monitor_port) in nodes.into_iter().zip(DEV_MONITOR_PORT_BASE + 1..) {
            node.host = IpAddr::from(Ipv4Addr::LOCALHOST).to_string();
            node.monitor_port = monitor_port;
        }
        ConfigErrors::ok_if_empty(rules::check(&dev))?;
        Ok(dev)
    }

    /// The node with this id, if the file lists it.
    #[must_use]
    pub fn node(&self, id: NodeId) -> Option<&NodeConfig> {
        self.nodes.iter().find(|node| node.id == id)
    }

    /// The node with this name, if the file lists it.
    #[must_use]
    pub fn named(&self, name: &str) -> Option<&NodeConfig> {
        self.nodes.iter().find(|node| node.name == name)
    }

    /// All nodes with this role, in the order of the file.
    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &NodeConfig> {
        self.nodes.iter().filter(move |node| node.role == role)
    }

    /// The acceptors with which a new cluster is formed.
    #[must_use]
    pub fn acceptors(&self) -> BTreeSet<AcceptorId> {
        self.with_role(Role::Acceptor).map(|node| AcceptorId(node.id)).collect()
    }

    /// The storage directory of `node`.
    #[must_use]
    pub fn node_dir(&self, node: &NodeConfig) -> PathBuf {
        self.data_dir.join(&node.name)
    }

    /// Returns the address on which `node` listens: `listen_address` if it is set, or else the
    /// node's host if that is a loopback address. With `None`, the choice depends on the
    /// addresses of the machine, and includes the loopback.
    #[must_use]
    pub fn listen_host<'c>(&'c self, node: &'c NodeConfig) -> Option<&'c str> {
        let is_loopback = node.host == "localhost"
            || node.host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
        self.listen_address.as_deref().or_else(|| is_loopback.then_some(node.host.as_str()))
    }

    /// Returns whether a certificate for a machine's host name is enough to authenticate that
    /// machine's nodes. Other software on the host often has such a certificate too, and must not
    /// pass as a node. So the result is true only if callers have a separate CA or a separate port.
    #[must_use]
    pub fn knows_machines_by_host(&self) -> bool {
        let Tls { ca_file, client_ca_file, .. } = &self.tls;
        self.callers.separate
            || !self.machines.is_empty() && !client_ca_file.is_empty() && client_ca_file != ca_file
    }

    /// The URL scheme of the nodes: `https` if TLS is configured, and otherwise `http`.
    #[must_use]
    pub const fn scheme(&self) -> &'static str {
        if self.tls.ca_file.is_empty() { "http" } else { "https" }
    }

    /// The text of the file.
    #[must_use]
    pub fn text(&self) -> &str {
        &self.source.text
    }

    /// Returns a digest of the file's text, by which nodes notice that their files differ. With
    /// `callers.separate`, each machine has its own file, so the digest covers only the settings
    /// that all machines must share.
    #[must_use]
    pub fn digest(&self) -> u64 {
        if self.callers.separate {
            return xxh3_64(self.serialize_shared_settings().as_bytes());
        }
        xxh3_64(self.source.text.as_bytes())
    }

    /// The lowest id that no node has, or 99 if all are used.
    fn lowest_free_node_id(&self) -> u8 {
        let taken: BTreeSet<u8> = self.nodes.iter().map(|node| node.id.get()).collect();
        (1..=NodeId::MAX).find(|id| !taken.contains(id)).unwrap_or(NodeId::MAX)
    }
}

/// Checks the file at `path` with the variables in `env`, for `paxosd check`. Returns one line with
/// the number of nodes of each role.
///
/// # Errors
/// The same as for [`Config::load`].
pub fn check(path: &Path, env: &Env) -> Result<String, ConfigErrors> {
    let config = Config::load(path, env)?;
    let counts: Vec<String> = [Role::Proposer, Role::Acceptor, Role::Learner, Role::Client]
        .into_iter()
        .map(|role| pluralize(config.with_role(role).count(), role.as_str()))
        .collect();
    let acceptors = config.acceptors();
    let acceptor_count = acceptors.len();
    // The rules have checked that there is an acceptor, so there is a majority.
    let quorum_size = Quorum::majority(acceptors).map_or(0, |quorum| quorum.phase2());
    let nodes = pluralize(config.nodes.len(), "node");
    let nodes = match config.machines.len() {
        0 => nodes,
        count => format!("{} with {nodes}", pluralize(count, "machine")),
    };
    Ok(format!("ok: {nodes} ({}), quorum {quorum_size} of {acceptor_count}", counts.join(", ")))
}

/// Reads the file at `path`, and decodes it from UTF-8 or UTF-16.
fn read(path: &Path) -> Result<String, ConfigErrors> {
    let file = path.display().to_string();
    let error_at = |location, message| ConfigError { place: location, key: String::new(), message };
    let bytes = fs::read(path).map_err(|error| {
        let message = format!("cannot be read: {error}; write the path of a YAML file");
        error_at(Location::File { file: file.clone() }, message)
    })?;
    // The YAML reader skips a byte order mark, so it can stay in the text.
    let encoding = match Encoding::marked(&bytes) {
        Some((encoding, _)) => encoding,
        None => Encoding::guessed(&bytes),
    };
    let text = encoding.decode(&bytes).map_err(|NotText { at, .. }| {
        if encoding != Encoding::Utf8 {
            let message = format!("the file is not valid UTF-16 at byte {at}; save it as UTF-8");
            return error_at(Location::File { file }, message);
        }
        let before = String::from_utf8_lossy(bytes.get(..at).unwrap_or_default());
        let line = before.split('\n').count();
        let column = before.chars().rev().take_while(|letter| *letter != '\n').count() + 1;
        let message = "this character is not UTF-8, perhaps because the file was saved in an older \
                       encoding of Windows (ANSI); save it as UTF-8";
        error_at(Location::Line { file, line, column }, message.to_owned())
    })?;
    Ok(text)
}

/// Formats a count with its noun, such as `1 node` or `3 nodes`.
fn pluralize(count: usize, what: &str) -> String {
    if count == 1 { format!("1 {what}") } else { format!("{count} {what}s") }
}

/// Builds the error for a text that is not valid YAML, with a hint at the cause if one is found.
fn yaml_error(source: &SourceText, error: &serde_yaml::Error) -> ConfigErrors {
    let file = source.file.clone();
    let position = error.location().map(|position| (position.line(), position.column()));
    let hint = find_invisible_mistake(&source.text, position.map(|(line, _)| line));
    let location = match position.or(hint.map(|(line, _)| (line, 1))) {
        Some((line, column)) => Location::Line { file, line, column },
        None => Location::File { file },
    };
    let hint = hint.map_or_default(|(line, hint)| format!("; line {line} {hint}"));
    let message = format!("this is not valid YAML: {error}{hint}");
    ConfigError { place: location, key: String::new(), message }.into()
}

/// Looks for a mistake that is hard to see in an editor, and returns its line number and a hint.
/// Checks `error_line` and the line before it, or every line if the parser gave no position.
fn find_invisible_mistake(text: &str, error_line: Option<usize>) -> Option<(usize, &'static str)> {
    let is_near =
        |line| error_line.is_none_or(|error_line| line == error_line || line + 1 == error_line);
    let lines = (1..).zip(text.lines()).filter(|(line, _)| is_near(*line));
    let hint_for = |line: &str| {
        let indent = line.len() - line.trim_start().len();
        let code = line.split('#').next().unwrap_or_default();
        if line.get(..indent).is_some_and(|indent| indent.contains('\t')) {
            Some("begins with a tab; use spaces instead")
        } else if code.contains('\u{A0}') {
            Some("has a no-break space, perhaps from a web page; write a normal space")
        } else if line.starts_with("```") {
            Some("is Markdown, not YAML; remove it")
        } else {
            None
        }
    };
    lines.filter_map(|(number, line)| Some((number, hint_for(line)?))).last()
}

#[cfg(test)]
mod tests;
