//! The processes of a local cluster, and which nodes each one runs.

use std::collections::BTreeSet;

use paxosd_config::{Config, NodeConfig};

/// A group of nodes that run in one process. The process need not be running; see `Child`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Process {
    /// The name of the process: that of its only node, or the host of its nodes.
    pub(super) name: String,
    pub(super) nodes: Vec<NodeConfig>,
    /// The name of the machine to which the process's nodes belong, or `None` if the configuration
    /// file lists no machines.
    machine: Option<String>,
}

impl Process {
    fn for_single_node(node: &NodeConfig, machine: Option<String>) -> Self {
        Self { name: node.name.clone(), nodes: vec![node.clone()], machine }
    }

    /// Returns whether this process is called `name`, or runs the node `name`.
    fn matches_name(&self, name: &str) -> bool {
        self.name == name || self.nodes.iter().any(|node| node.name == name)
    }

    /// Returns the names of the nodes, in the format of `paxosd run --name`.
    pub(super) fn node_names(&self) -> String {
        let names: Vec<&str> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        names.join(",")
    }
}

/// Groups the nodes of `config` into processes. `original` is the configuration before its hosts
/// were rewritten to this machine. The nodes of each original host share one process. If there was
/// only one host, each node gets its own process.
pub(super) fn group_nodes_into_processes(original: &Config, config: &Config) -> Vec<Process> {
    let hosts: BTreeSet<&str> = original.nodes.iter().map(|node| node.host.as_str()).collect();
    let mut processes = Vec::<(&str, Process)>::new();
    for (NodeConfig { host, .. }, node) in original.nodes.iter().zip(&config.nodes) {
        let same_host =
            processes.iter_mut().find(|(other_host, _)| hosts.len() > 1 && other_host == host);
        if let Some((_, process)) = same_host {
            process.nodes.push(node.clone());
        } else {
            let machine = original.machine_of(&node.name).map(|it| it.name.clone());
            processes.push((host, Process::for_single_node(node, machine)));
        }
    }
    for (host, process) in &mut processes {
        // Name a process with several nodes after their host. But if a node has that name too, the
        // process keeps the name of its first node, to avoid ambiguity.
        if process.nodes.len() > 1 && config.named(host).is_none() {
            (*host).clone_into(&mut process.name);
        }
    }
    processes.into_iter().map(|(_, process)| process).collect()
}

/// Updates the nodes of `processes` from the reloaded configuration `live`, and adds a process for
/// each new node. The process of a removed node stays, because it may still run.
pub(super) fn update_from_config(processes: &mut Vec<Process>, live: &Config) {
    for node in &live.nodes {
        let mut known = processes.iter_mut().flat_map(|process| &mut process.nodes);
        match known.find(|known| known.name == node.name) {
            Some(known) => known.clone_from(node),
            None => processes.push(Process::for_single_node(node, None)),
        }
    }
}

/// Returns the names of the processes of the machine `name`, or just `name` if there is no such
/// machine.
pub(super) fn expand_machine_name(processes: &[Process], name: &str) -> Vec<String> {
    let on_machine = processes.iter().filter(|process| process.machine.as_deref() == Some(name));
    let names: Vec<String> = on_machine.map(|process| process.name.clone()).collect();
    if names.is_empty() { vec![name.to_owned()] } else { names }
}

/// The process that is called `name`, or runs the node with this name.
pub(super) fn find_by_process_or_node_name<'p>(
    processes: &'p [Process],
    name: &str,
) -> Option<&'p Process> {
    processes.iter().find(|process| process.matches_name(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::config::built_in_dev_config;

    fn names(original: &Config) -> Vec<(String, String)> {
        let config = built_in_dev_config().unwrap();
        let processes = group_nodes_into_processes(original, &config);
        processes.iter().map(|it| (it.name.clone(), it.node_names())).collect()
    }

    #[test]
    fn each_host_has_a_process_unless_there_is_only_one() {
        let mut original = built_in_dev_config().unwrap();
        assert_eq!(names(&original).len(), 10, "all at 127.0.0.1");
        for node in &mut original.nodes {
            node.host = format!("machine{}", u8::from(node.name.ends_with('2')));
        }
        let expected = [
            ("machine0", "proposer1,proposer3,acceptor1,acceptor3,learner1,client1"),
            ("machine1", "proposer2,acceptor2,learner2,client2"),
        ];
        assert_eq!(names(&original), expected.map(|(name, nodes)| (name.into(), nodes.into())));
    }

    #[test]
    fn a_process_is_found_by_its_name_and_by_its_nodes() {
        let config = built_in_dev_config().unwrap();
        let mut original = config.clone();
        for node in &mut original.nodes {
            // The host of all other nodes has the same name as the node `client2`.
            node.host = if node.name == "client2" { "lonely" } else { "client2" }.to_owned();
        }
        let processes = group_nodes_into_processes(&original, &config);
        let found =
            |name| find_by_process_or_node_name(&processes, name).map(|it| it.name.as_str());
        assert_eq!(found("learner1"), Some("proposer1"));
        assert_eq!([found("client2"), found("nobody")], [Some("client2"), None]);
    }
}
