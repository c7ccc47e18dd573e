//! Determines which node this process is, and reads the additional gossip addresses in
//! `SEED_NODES`.

use std::fmt;

use paxosd_core::types::{NodeId, Role, RoleError};

use super::environment::{Env, variable};
use super::error::{ConfigError, ConfigErrors, Location, did_you_mean};
use super::locate::KeyPath;
use super::rules::{dns_label_error, host_and_port, host_error};
use super::schema::{Config, NodeConfig};

/// The monitor port of a node that the file does not list, unless `PAXOSD_MONITOR_PORT` sets it.
const DEFAULT_MONITOR_PORT: u16 = 8000;

/// A node to contact first through gossip. Seeds never affect which acceptors vote.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Seed {
    /// The id of the node.
    pub id: NodeId,
    /// The node's role.
    pub role: Role,
    /// The node's DNS name or IP address.
    pub host: String,
    /// The node's API port.
    pub port: u16,
}

/// Reads the seeds in `env`. Adds an error for each invalid entry.
pub(super) fn read_seeds(env: &Env, errors: &mut Vec<ConfigError>) -> Vec<Seed> {
    let entries = variable(env, SEED_NODES).unwrap_or_default().split(',').map(str::trim);
    let mut seeds = Vec::new();
    for entry in entries.filter(|entry| !entry.is_empty()) {
        match parse_seed(entry) {
            Ok(seed) => seeds.push(seed),
            Err(reason) => errors.push(error_at(
                Location::Variable(SEED_NODES.to_owned()),
                format!(
                    "`{entry}`: {reason}; write id:role:host:port, such as \
                     1:proposer:proposer1:3001"
                ),
            )),
        }
    }
    seeds
}

const SEED_NODES: &str = "SEED_NODES";

/// Parses one entry of `SEED_NODES`, of the form `id:role:host:port`.
fn parse_seed(entry: &str) -> Result<Seed, String> {
    let parts = || {
        let (id, rest) = entry.split_once(':')?;
        let (role, rest) = rest.split_once(':')?;
        // Split from the end, because an IPv6 address contains colons too.
        let (host, port) = rest.rsplit_once(':')?;
        Some((id, role, host, port))
    };
    let (id, role, host, port) = parts().ok_or("it must have four parts")?;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if let Some(reason) = host_error(host) {
        return Err(reason);
    }
    Ok(Seed {
        id: parse_id(id)?,
        role: parse_role(role)?,
        host: host.to_owned(),
        port: parse_port(port)?,
    })
}

fn parse_id(text: &str) -> Result<NodeId, String> {
    text.parse()
        .ok()
        .and_then(|number| NodeId::new(number).ok())
        .ok_or_else(|| format!("`{text}` is not an id from 1 to 99"))
}

fn parse_port(text: &str) -> Result<u16, String> {
    text.parse()
        .ok()
        .filter(|port| *port != 0)
        .ok_or_else(|| format!("`{text}` is not a port from 1 to 65535"))
}

fn parse_role(text: &str) -> Result<Role, String> {
    text.to_ascii_lowercase().parse().map_err(|error: RoleError| error.to_string())
}

fn error_at(location: Location, message: String) -> ConfigError {
    ConfigError { place: location, key: String::new(), message }
}

/// A source of this process's node name, in order of precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum NameSource {
    /// The `--name` flag.
    Flag,
    /// The environment variable with this name.
    Variable(&'static str),
    /// The `name` setting in the file.
    File,
}

impl NameSource {
    /// Returns where the user must correct a name that came from this source.
    fn location(self, config: &Config) -> Location {
        match self {
            Self::Flag => Location::CommandLine,
            Self::Variable(name) => Location::Variable(name.to_owned()),
            Self::File => config.source.location(&KeyPath::top("name")),
        }
    }
}

impl fmt::Display for NameSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Flag => f.write_str("--name"),
            Self::Variable(name) => f.write_str(name),
            Self::File => f.write_str("`name` in the file"),
        }
    }
}

/// The values of the variables `NODE_ID`, `NODE_ROLE` and `PORT`.
struct NodeVariables {
    id: Option<NodeId>,
    role: Option<Role>,
    port: Option<u16>,
}

impl NodeVariables {
    /// Reads the three variables from `env`. Adds an error for each invalid value.
    fn read(env: &Env, errors: &mut Vec<ConfigError>) -> Self {
        Self {
            id: parse_variable(env, NODE_ID, errors, parse_id),
            role: parse_variable(env, NODE_ROLE, errors, parse_role),
            port: parse_variable(env, PORT, errors, parse_port),
        }
    }
}

// The names of the environment variables that describe the node of this process.
const PAXOSD_NAME: &str = "PAXOSD_NAME";
const NODE_ID: &str = "NODE_ID";
const NODE_ROLE: &str = "NODE_ROLE";
const PORT: &str = "PORT";

/// The environment variables that say which node a process is.
pub(super) const IDENTITY_VARIABLES: [&str; 4] = [PAXOSD_NAME, NODE_ID, NODE_ROLE, PORT];

/// Reads and parses the variable `name`. Adds an error if it is invalid.
fn parse_variable<T>(
    env: &Env,
    name: &str,
    errors: &mut Vec<ConfigError>,
    parse: impl Fn(&str) -> Result<T, String>,
) -> Option<T> {
    match parse(variable(env, name)?) {
        Ok(value) => Some(value),
        Err(reason) => {
            errors.push(error_at(Location::Variable(name.to_owned()), reason));
            None
        }
    }
}

impl Config {
    /// Determines which node this process is. The first of these sources that is set decides:
    /// `name_flag`, `PAXOSD_NAME`, `NODE_ID`, and `name` in the file. All other sources that are
    /// set must agree with it, and so must `NODE_ROLE` and `PORT`.
    ///
    /// A node whose id is not in the file joins the cluster by gossip, and is described by
    /// `NODE_ID`, `NODE_ROLE` and `PORT`. By default, such a node's name is its role and id, its
    /// host (`PAXOSD_HOST`) is its name, and its monitor port (`PAXOSD_MONITOR_PORT`) is 8000.
    ///
    /// # Errors
    /// When no source identifies the node, when two sources disagree, or when the node is not in
    /// the file and cannot join.
    pub fn identify(&self, name_flag: Option<&str>, env: &Env) -> Result<NodeConfig, ConfigErrors> {
        let mut errors = Vec::new();
        let variables = NodeVariables::read(env, &mut errors);
        let name = self.agreed_name(name_flag, env, &mut errors);
        ConfigErrors::ok_if_empty(errors)?;
        let node = match (name, variables.id) {
            (_, Some(id)) => match self.node(id) {
                Some(node) => check_name_matches(node, name)?,
                None => return self.unlisted_node_from_env(id, name, &variables, env),
            },
            (Some((source, name)), None) => {
                self.named(name).ok_or_else(|| self.unlisted_node_error(source, name))?
            }
            (None, None) => return Err(self.no_identity_error().into()),
        };
        check_role_and_port(node, &variables)?;
        Ok(node.clone())
    }

    /// Returns the node name from the first source that is set, together with that source. Adds an
    /// error for each later source that gives a different name.
    fn agreed_name<'a>(
        &'a self,
        flag: Option<&'a str>,
        env: &'a Env,
        errors: &mut Vec<ConfigError>,
    ) -> Option<(NameSource, &'a str)> {
        let sources = [
            (NameSource::Flag, flag),
            (NameSource::Variable(PAXOSD_NAME), variable(env, PAXOSD_NAME)),
            (NameSource::File, self.name.as_deref()),
        ];
        let mut given = sources.into_iter().filter_map(|(source, name)| Some((source, name?)));
        let (first, name) = given.next()?;
        for (other, other_name) in given.filter(|(_, other_name)| *other_name != name) {
            let message = format!(
                "{first} says `{name}`, but {other} says `{other_name}`; make them equal, or set \
                 only one"
            );
            errors.push(error_at(other.location(self), message));
        }
        Some((first, name))
    }

    /// Builds the configuration of node `id`, which is not in the file and joins by gossip, from
    /// the environment.
    fn unlisted_node_from_env(
        &self,
        id: NodeId,
        name: Option<(NameSource, &str)>,
        variables: &NodeVariables,
        env: &Env,
    ) -> Result<NodeConfig, ConfigErrors> {
        let refuse = |variable: &str, message: String| {
            Err(error_at(Location::Variable(variable.to_owned()), message).into())
        };
        if let Some((source, name)) = name
            && let Some(node) = self.named(name)
        {
            let message = format!(
                "{source} says `{name}`, which has id {}, but {NODE_ID} says {id}; make them \
                 equal, or set only one",
                node.id
            );
            return refuse(NODE_ID, message);
        }
        let (Some(role), Some(api_port)) = (variables.role, variables.port) else {
            let message = format!(
                "the file lists no node with id {id}; to join the cluster anyway, set {NODE_ROLE} \
                 and {PORT} too"
            );
            return refuse(NODE_ID, message);
        };
        let name = name.map_or_else(|| format!("{role}{id}"), |(_, name)| name.to_owned());
        let host = variable(env, PAXOSD_HOST).unwrap_or(&name).to_owned();
        let mut errors = Vec::new();
        let monitor_port = parse_variable(env, PAXOSD_MONITOR_PORT, &mut errors, parse_port)
            .unwrap_or(DEFAULT_MONITOR_PORT);
        let node = NodeConfig { name, id, role, host, api_port, monitor_port };
        errors.extend(self.reasons_node_cannot_join(&node));
        ConfigErrors::ok_if_empty(errors)?;
        Ok(node)
    }

    /// Returns an error for each reason why `node`, which is not in the file, cannot join.
    fn reasons_node_cannot_join(&self, node: &NodeConfig) -> Vec<ConfigError> {
        let refuse =
            |variable: &str, message| error_at(Location::Variable(variable.to_owned()), message);
        let mut errors = Vec::new();
        errors.extend(dns_label_error(&node.name).map(|reason| refuse(PAXOSD_NAME, reason)));
        errors.extend(host_error(&node.host).map(|reason| refuse(PAXOSD_HOST, reason)));
        if self.machines.iter().any(|machine| !machine.has_node_ports()) {
            let message = "machines with shared ports accept no node that the file does not list; \
                           add a machine to the file instead";
            errors.push(refuse(NODE_ID, message.to_owned()));
        }
        if node.api_port == node.monitor_port {
            let message = format!(
                "{} is also the monitor port; write another port, or set {PAXOSD_MONITOR_PORT}",
                node.api_port
            );
            errors.push(refuse(PORT, message));
        }
        let neighbours =
            self.nodes.iter().filter(|other| other.host.eq_ignore_ascii_case(&node.host));
        for other in neighbours {
            for (variable, port) in
                [(PORT, node.api_port), (PAXOSD_MONITOR_PORT, node.monitor_port)]
            {
                if [other.api_port, other.monitor_port].contains(&port) {
                    let message = format!(
                        "{} is the address of {}; write another port",
                        host_and_port(&node.host, port),
                        other.name
                    );
                    errors.push(refuse(variable, message));
                }
            }
        }
        errors
    }

    /// Builds the error for a node `name` that is not in the file.
    fn unlisted_node_error(&self, source: NameSource, name: &str) -> ConfigError {
        error_at(source.location(self), self.unknown_node_message(name))
    }

    /// Returns the message for an unknown node `name`, with a suggestion or the list of valid
    /// names.
    pub(super) fn unknown_node_message(&self, name: &str) -> String {
        if self.machine(name).is_some() {
            return format!("`{name}` is a machine; name it only with --name or {PAXOSD_NAME}");
        }
        let machines = self.machines.iter().map(|machine| machine.name.as_str());
        let listed = self.nodes.iter().map(|node| node.name.as_str()).chain(machines);
        format!("{} lists no node `{name}`{}", self.source.file, did_you_mean(name, listed))
    }

    /// Builds the error for a process that no source identifies.
    fn no_identity_error(&self) -> ConfigError {
        let mut listed: Vec<&str> = self.machines.iter().map(|it| it.name.as_str()).collect();
        if listed.is_empty() {
            listed.extend(self.nodes.iter().map(|node| node.name.as_str()));
        }
        let message = format!(
            "paxosd must know which node this is; add --name with one of {}, or set {PAXOSD_NAME}",
            listed.join(", ")
        );
        error_at(Location::CommandLine, message)
    }
}

const PAXOSD_HOST: &str = "PAXOSD_HOST";
const PAXOSD_MONITOR_PORT: &str = "PAXOSD_MONITOR_PORT";

/// Returns `node`, which `NODE_ID` selected, or an error if another source gives a different
/// `name`.
fn check_name_matches<'a>(
    node: &'a NodeConfig,
    name: Option<(NameSource, &str)>,
) -> Result<&'a NodeConfig, ConfigError> {
    match name {
        Some((source, name)) if name != node.name => Err(error_at(
            Location::Variable(NODE_ID.to_owned()),
            format!(
                "{source} says `{name}`, but {NODE_ID} says {}, which is `{}`; make them equal, \
                 or set only one",
                node.id, node.name
            ),
        )),
        Some(_) | None => Ok(node),
    }
}

/// Checks that `NODE_ROLE` and `PORT`, if set, match `node`.
fn check_role_and_port(node: &NodeConfig, variables: &NodeVariables) -> Result<(), ConfigErrors> {
    let mut errors = Vec::new();
    let mut refuse = |variable: &str, message: String| {
        errors.push(error_at(Location::Variable(variable.to_owned()), message));
    };
    if let Some(role) = variables.role.filter(|role| *role != node.role) {
        let message = format!(
            "{NODE_ROLE} says {role}, but the file says that {} is a {}; make them equal",
            node.name, node.role
        );
        refuse(NODE_ROLE, message);
    }
    if let Some(port) = variables.port.filter(|port| *port != node.api_port) {
        let message = format!(
            "{PORT} says {port}, but the file says that {} has api_port {}; make them equal",
            node.name, node.api_port
        );
        refuse(PORT, message);
    }
    ConfigErrors::ok_if_empty(errors)
}
