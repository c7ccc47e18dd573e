//! Decides what a running node does with a changed file: which changes it uses at once, which ones
//! need a restart, and which ones it refuses.
//!
//! `schema` says for each setting when a change takes effect. This module handles the nodes: all
//! can be added, moved and removed. The proposers then change the members.

#[cfg(test)]
mod tests;

use serde::Serialize;

use super::error::{ConfigError, ConfigErrors};
use super::locate::KeyPath;
use super::machines::MachineConfig;
use super::rules;
use super::schema::{Config, NodeConfig, When};
use super::source::SourceText;

/// The result of a changed file.
#[derive(Debug, Clone)]
pub struct Followed {
    /// The configuration to use from now on.
    pub config: Config,
    /// The changes that take effect now, as text.
    pub taken: Vec<String>,
    /// The changes that need a restart, as text.
    pub waiting: Vec<String>,
    /// Set if all changes must wait for a restart. Some could take effect now, but together with
    /// the old values of the others they would break these rules.
    pub conflict: Option<ConfigErrors>,
}

/// Collects the differences between two configurations.
#[derive(Debug)]
pub(super) struct Changes<'a> {
    /// The source of the new configuration.
    source: &'a SourceText,
    taken: Vec<String>,
    waiting: Vec<String>,
    refused: Vec<ConfigError>,
}

impl Changes<'_> {
    /// Compares the old and new value of a setting. Returns the one to use now.
    pub(super) fn setting<T: Clone + PartialEq + Serialize>(
        &mut self,
        path: &KeyPath,
        when: When,
        (was, is): (&T, &T),
    ) -> T {
        if was == is {
            return was.clone();
        }
        let (old, new) = (shown(was), shown(is));
        match when {
            When::Now => {
                self.taken.push(format!("{path}: {old} -> {new}"));
                is.clone()
            }
            When::NextStart => {
                self.waiting.push(format!("{path}: {old} -> {new}"));
                was.clone()
            }
            When::Never => {
                let message = format!(
                    "{old} cannot change to {new}, because it was fixed when the cluster was \
                     formed; write {old} again"
                );
                self.refuse(path, message);
                was.clone()
            }
        }
    }

    fn refuse(&mut self, path: &KeyPath, message: String) {
        self.refused.push(self.source.error(path, message));
    }
}

/// A value as it is written in the file.
fn shown(value: &impl Serialize) -> String {
    let text = serde_json::to_string(value).unwrap_or_default();
    if text == "null" { "not set".to_owned() } else { text.trim_matches('"').to_owned() }
}

impl Config {
    /// Compares this configuration with `new`, a later version of the same file. `me` is the
    /// running node, and `its` describes the same node in the new file.
    ///
    /// # Errors
    /// One error for each change that is refused. Then no change is used, not even a valid one.
    pub fn follow(
        &self,
        new: &Self,
        me: &NodeConfig,
        its: &NodeConfig,
    ) -> Result<Followed, ConfigErrors> {
        let source = &new.source;
        let mut changes =
            Changes { source, taken: Vec::new(), waiting: Vec::new(), refused: Vec::new() };
        let config = self.merged(new, me, its, &mut changes);
        let Changes { taken, mut waiting, refused, .. } = changes;
        ConfigErrors::none_of(refused)?;
        // Each file follows the rules, but a mix of old and new values may not.
        let Err(conflict) = ConfigErrors::none_of(rules::check(&config)) else {
            return Ok(Followed { config, taken, waiting, conflict: None });
        };
        waiting.extend(taken);
        let conflict = Some(conflict);
        Ok(Followed { config: self.clone(), taken: Vec::new(), waiting, conflict })
    }

    /// Merges the changes that take effect now into `self`. A setting that is missing here does not
    /// compile.
    fn merged(
        &self,
        new: &Self,
        me: &NodeConfig,
        its: &NodeConfig,
        changes: &mut Changes<'_>,
    ) -> Self {
        let Self {
            // They were checked when `its` was found.
            name: _,
            seeds: _,
            data_dir,
            listen_address,
            cluster,
            nodes: _,
            machines: _,
            election,
            proposer,
            acceptor,
            learner,
            keys,
            client,
            journal,
            gossip,
            limits,
            api,
            tls,
            log,
            events,
            backup,
            txn,
            etcd,
            callers,
            source: _,
        } = self;
        let at = KeyPath::top;
        Self {
            name: new.name.clone(),
            seeds: new.seeds.clone(),
            data_dir: changes.setting(&at("data_dir"), When::NextStart, (data_dir, &new.data_dir)),
            listen_address: changes.setting(
                &at("listen_address"),
                When::NextStart,
                (listen_address, &new.listen_address),
            ),
            cluster: cluster.follow(&new.cluster, &at("cluster"), changes),
            nodes: self.merged_nodes(new, me, its, changes),
            machines: self.merged_machines(new, me, changes),
            election: election.follow(&new.election, &at("election"), changes),
            proposer: proposer.follow(&new.proposer, &at("proposer"), changes),
            acceptor: acceptor.follow(&new.acceptor, &at("acceptor"), changes),
            learner: learner.follow(&new.learner, &at("learner"), changes),
            keys: keys.follow(&new.keys, &at("keys"), changes),
            client: client.follow(&new.client, &at("client"), changes),
            journal: journal.follow(&new.journal, &at("journal"), changes),
            gossip: gossip.follow(&new.gossip, &at("gossip"), changes),
            limits: limits.follow(&new.limits, &at("limits"), changes),
            api: api.follow(&new.api, &at("api"), changes),
            tls: tls.follow(&new.tls, &at("tls"), changes),
            log: log.follow(&new.log, &at("log"), changes),
            events: events.follow(&new.events, &at("events"), changes),
            backup: backup.follow(&new.backup, &at("backup"), changes),
            txn: txn.follow(&new.txn, &at("txn"), changes),
            etcd: etcd.follow(&new.etcd, &at("etcd"), changes),
            callers: callers.follow(&new.callers, &at("callers"), changes),
            source: new.source.clone(),
        }
    }

    /// Other machines are called at their new ports at once. That of `me` opens its own when it
    /// restarts.
    fn merged_machines(
        &self,
        new: &Self,
        me: &NodeConfig,
        changes: &mut Changes<'_>,
    ) -> Vec<MachineConfig> {
        let mut machines = new.machines.clone();
        if let Some(was) = self.sharing_machine(&me.name)
            && new.sharing_machine(&me.name).is_none()
        {
            let message = format!(
                "the nodes of {} open ports of their own only when they start; change one machine \
                 at a time, and restart it",
                was.name
            );
            changes.refuse(&new.list_path(), message);
        }
        let is_mine = |(_, it): &(_, &mut MachineConfig)| it.node_names().contains(&me.name);
        let Some((position, is)) = machines.iter_mut().enumerate().find(is_mine) else {
            return machines;
        };
        let was = self.machine_of(&me.name);
        let open = was.and_then(MachineConfig::open_peer_port);
        if open.is_none() && !is.has_node_ports() {
            let message = format!(
                "the other machines would call a port that is not open; keep `api_ports`, and \
                 restart {} with `peer_port` first",
                is.name
            );
            changes.refuse(&new.list_path().item(position), message);
        }
        let mut at_start =
            |key, ports| changes.setting(&KeyPath::top(&is.name).key(key), When::NextStart, ports);
        let (peer_port, monitor_port) = (is.open_peer_port(), was.and_then(|it| it.monitor_port));
        let peer_port = at_start("peer_port", (&open, &peer_port));
        let monitor_port = at_start("monitor_port", (&monitor_port, &is.monitor_port));
        (is.peer_port, is.monitor_port) = (peer_port, monitor_port);
        let before =
            was.map(|it| it.listen_lists().map(|(_, urls)| urls.clone())).unwrap_or_default();
        for ((key, urls), before) in is.listen_lists().into_iter().zip(&before) {
            changes.setting(&KeyPath::top(&is.name).key(key), When::NextStart, (before, urls));
        }
        [is.listen_urls, is.peer_listen_urls, is.monitor_listen_urls] = before;
        machines
    }

    fn merged_nodes(
        &self,
        new: &Self,
        me: &NodeConfig,
        its: &NodeConfig,
        changes: &mut Changes<'_>,
    ) -> Vec<NodeConfig> {
        let list = new.list_path();
        if (its.id, &its.name, its.role) != (me.id, &me.name, me.role) {
            let message = format!(
                "this node is {}, and cannot become {}; restore its name, id and role, or give a \
                 new node a new id",
                describe(me),
                describe(its)
            );
            changes.refuse(&list, message);
        }
        for was in self.nodes.iter().filter(|was| new.node(was.id).is_none()) {
            changes.taken.push(format!("nodes: {} removed", describe(was)));
        }
        let nodes = (0..).zip(&new.nodes).map(|(position, node)| {
            let at = new.node_path(position);
            if let Some(other) = self.named(&node.name).filter(|other| other.id != node.id) {
                let message =
                    format!("{} cannot get another id; write {1}", describe(other), other.id);
                changes.refuse(&at.key("id"), message);
            }
            // A node that joined by gossip may be added to the file later. Compare it with its own
            // address.
            let was = if node.id == me.id { Some(me) } else { self.node(node.id) };
            let Some(was) = was else {
                changes.taken.push(format!("nodes: {} added", describe(node)));
                return node.clone();
            };
            if node.id == me.id && self.has_same_ports(new, me) {
                // Its address has changed only because an older machine has left the host. Nothing
                // listens at that port, and the others still reach the old one.
                let node = NodeConfig { api_port: me.api_port, ..node.clone() };
                return changes.node(&at, true, was, &node);
            }
            changes.node(&at, node.id == me.id, was, node)
        });
        nodes.collect()
    }

    /// Whether `me` is behind the same shared port for callers in both files.
    fn has_same_ports(&self, new: &Self, me: &NodeConfig) -> bool {
        let port = |config: &Self| config.sharing_machine(&me.name).map(MachineConfig::caller_port);
        port(self).is_some() && port(self) == port(new)
    }
}

impl Changes<'_> {
    /// Compares a node with its new description in the file. Other nodes use its new address at
    /// once. The node itself (`is_me`) uses it when it restarts.
    fn node(&mut self, at: &KeyPath, is_me: bool, was: &NodeConfig, is: &NodeConfig) -> NodeConfig {
        let NodeConfig { name, id, role, host, api_port, monitor_port } = was;
        if is.role != *role {
            let message = format!("{} cannot change its role; write {role} again", describe(was));
            self.refuse(&at.key("role"), message);
        }
        let when = if is_me { When::NextStart } else { When::Now };
        let own = KeyPath::top(name);
        NodeConfig {
            id: *id,
            role: *role,
            name: self.setting(&own.key("name"), When::Now, (name, &is.name)),
            host: self.setting(&own.key("host"), when, (host, &is.host)),
            api_port: self.setting(&own.key("api_port"), when, (api_port, &is.api_port)),
            monitor_port: self.setting(
                &own.key("monitor_port"),
                when,
                (monitor_port, &is.monitor_port),
            ),
        }
    }
}

/// A node as error messages show it.
pub(super) fn describe(node: &NodeConfig) -> String {
    format!("{} ({}, id {})", node.name, node.role, node.id)
}
