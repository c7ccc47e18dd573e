//! Selects the nodes that one process runs together: all nodes of a host, or those given by name.

use std::collections::BTreeSet;

use super::environment::{Env, variable};
use super::error::{ConfigError, ConfigErrors, Location};
use super::identity::IDENTITY_VARIABLES;
use super::locate::KeyPath;
use super::schema::{Config, NodeConfig};

impl Config {
    /// Returns all nodes of `host`, in the order of the file.
    ///
    /// # Errors
    /// When the file has no node on that host, or when there are several and a variable or the
    /// `name` setting identifies this process as a single node.
    pub fn on_host(&self, host: &str, env: &Env) -> Result<Vec<NodeConfig>, ConfigErrors> {
        let is_here = |node: &&NodeConfig| node.host.eq_ignore_ascii_case(host);
        let nodes: Vec<NodeConfig> = self.nodes.iter().filter(is_here).cloned().collect();
        if nodes.is_empty() {
            let hosts: BTreeSet<&str> = self.nodes.iter().map(|node| node.host.as_str()).collect();
            let message = format!(
                "{} has no node on the host `{host}`; its hosts are {}",
                self.source.file,
                hosts.into_iter().collect::<Vec<_>>().join(", ")
            );
            return Err(command_line_error(message).into());
        }
        self.check_no_single_identity(&nodes, env)?;
        Ok(nodes)
    }

    /// Returns the nodes with these `names`, in the order of the file.
    ///
    /// # Errors
    /// When a name is unknown or repeated, when the nodes are on different hosts, or when there are
    /// several and a variable or the `name` setting identifies this process as a single node.
    pub fn together(&self, names: &[String], env: &Env) -> Result<Vec<NodeConfig>, ConfigErrors> {
        let mut errors = Vec::new();
        let mut chosen = BTreeSet::new();
        for name in names {
            if self.named(name).is_none() {
                errors.push(command_line_error(self.unknown_node_message(name)));
            } else if !chosen.insert(name.as_str()) {
                errors.push(command_line_error(format!(
                    "`{name}` is given twice; write each name once"
                )));
            }
        }
        let is_chosen = |node: &&NodeConfig| chosen.contains(node.name.as_str());
        let nodes: Vec<NodeConfig> = self.nodes.iter().filter(is_chosen).cloned().collect();
        if let Some((first, rest)) = nodes.split_first()
            && let Some(other) =
                rest.iter().find(|node| !node.host.eq_ignore_ascii_case(&first.host))
        {
            errors.push(command_line_error(format!(
                "{} is on the host {}, but {} is on {}; all nodes of a process must have one host",
                first.name, first.host, other.name, other.host
            )));
        }
        ConfigErrors::ok_if_empty(errors)?;
        self.check_no_single_identity(&nodes, env)?;
        Ok(nodes)
    }

    /// Adapts this configuration to a process that runs `nodes`. The process opens a machine's peer
    /// port and monitor port only if it runs all four nodes of that machine.
    ///
    /// # Errors
    /// When `nodes` includes only some nodes of a machine that has no per-node ports.
    pub fn for_process(mut self, nodes: &[&NodeConfig]) -> Result<Self, ConfigErrors> {
        let is_here = |name: &&String| nodes.iter().any(|node| node.name == **name);
        for machine in &mut self.machines {
            let names = machine.node_names();
            // Skip a machine if this process runs all of its nodes, or none of them.
            if !(1..names.len()).contains(&names.iter().filter(is_here).count()) {
                continue;
            }
            if !machine.has_node_ports() {
                let name = &machine.name;
                let message = format!("the nodes of {name} share their ports; write --name {name}");
                return Err(command_line_error(message).into());
            }
            machine.peer_port = None;
            machine.monitor_port = None;
        }
        Ok(self)
    }

    /// If the process runs several `nodes`, checks that no variable or `name` setting identifies it
    /// as a single node.
    fn check_no_single_identity(
        &self,
        nodes: &[NodeConfig],
        env: &Env,
    ) -> Result<(), ConfigErrors> {
        if nodes.len() < 2 {
            return Ok(());
        }
        let message = |what: &str| format!("{what} names one node, but this process runs several");
        let mut errors: Vec<ConfigError> = IDENTITY_VARIABLES
            .into_iter()
            .filter(|name| variable(env, name).is_some())
            .map(|name| ConfigError {
                place: Location::Variable(name.to_owned()),
                key: String::new(),
                message: message("it") + "; unset it",
            })
            .collect();
        if self.name.is_some() {
            let message = message("`name`") + "; remove this line";
            errors.push(self.source.error(&KeyPath::top("name"), message));
        }
        ConfigErrors::ok_if_empty(errors)
    }
}

fn command_line_error(message: String) -> ConfigError {
    ConfigError { place: Location::CommandLine, key: String::new(), message }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(name: &str) -> Config {
        let text = format!(
            "{name}nodes:
  - {{name: p, id: 1, role: proposer, host: One, api_port: 1, monitor_port: 11}}
  - {{name: a, id: 2, role: acceptor, host: one, api_port: 2, monitor_port: 12}}
  - {{name: l, id: 3, role: learner, host: two, api_port: 3, monitor_port: 13}}
"
        );
        Config::parse("file".to_owned(), text, &Env::new()).unwrap()
    }

    fn names(found: Result<Vec<NodeConfig>, ConfigErrors>) -> Result<Vec<String>, String> {
        let found = found.map_err(|errors| errors.to_string())?;
        Ok(found.into_iter().map(|node| node.name).collect())
    }

    #[test]
    fn the_nodes_of_a_host_run_together() {
        let (config, env) = (config(""), Env::new());
        assert_eq!(names(config.on_host("one", &env)).unwrap(), ["p", "a"]);
        assert_eq!(names(config.on_host("two", &env)).unwrap(), ["l"]);
        let why = names(config.on_host("three", &env)).unwrap_err();
        assert!(why.contains("no node on the host `three`; its hosts are One, one, two"), "{why}");
    }

    #[test]
    fn names_of_one_host_run_together() {
        let (config, env) = (config(""), Env::new());
        let together = |list: &[&str]| {
            let list: Vec<String> = list.iter().map(ToString::to_string).collect();
            names(config.together(&list, &env))
        };
        assert_eq!(together(&["a", "p"]).unwrap(), ["p", "a"]);
        let why = together(&["a", "l"]).unwrap_err();
        assert!(why.contains("a is on the host one, but l is on two"), "{why}");
        assert!(together(&["a", "a"]).unwrap_err().contains("`a` is given twice"));
        assert!(together(&["a", "x"]).unwrap_err().contains("lists no node `x`"));
    }

    #[test]
    fn a_single_node_identity_is_refused_for_a_process_with_several_nodes() {
        let env = Env::from([("PAXOSD_NAME".to_owned(), "a".to_owned())]);
        let why = names(config("").on_host("one", &env)).unwrap_err();
        assert!(why.contains("PAXOSD_NAME") && why.contains("this process runs several"), "{why}");
        assert!(config("").on_host("two", &env).is_ok(), "one node is compared with it later");
        let why = names(config("name: a\n").on_host("one", &Env::new())).unwrap_err();
        assert!(why.contains("file:1:"), "{why}");
    }
}
