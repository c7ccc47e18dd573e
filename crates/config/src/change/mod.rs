//! Decides what a running node does with a changed file: which changes it applies at once, which
//! ones need a restart, and which ones it refuses.
//!
//! A node never applies part of a refused file. `schema` declares for each setting when a change
//! takes effect, and `verdict` guards the settings that never change. This module also handles the
//! list of nodes: any node can be added, moved or removed. That does not change who votes by
//! itself. The proposers change the membership afterwards.

#[cfg(test)]
pub(super) mod tests;

use serde::Serialize;

use super::error::{ConfigError, ConfigErrors};
use super::locate::KeyPath;
use super::machines::MachineConfig;
use super::rules;
use super::schema::{Config, NodeConfig, TakesEffect};
use super::source::SourceText;
use super::verdict::{KnownCluster, NodeIdentity};

/// The outcome of applying a changed file to a running node.
#[derive(Debug, Clone)]
pub struct Followed {
    /// The configuration to use from now on.
    pub config: Config,
    /// A description of each change that takes effect now.
    pub taken: Vec<String>,
    /// A description of each change that needs a restart.
    pub waiting: Vec<String>,
    /// The validation errors that would result from applying only the changes that need no restart.
    /// If this is set, all changes wait for a restart.
    pub conflict: Option<ConfigErrors>,
}

/// Collects the differences between two configurations.
#[derive(Debug)]
pub(super) struct Changes<'a> {
    /// The source of the new configuration.
    source: &'a SourceText,
    /// Descriptions of the changes that take effect now.
    applied_now: Vec<String>,
    /// Descriptions of the changes that need a restart.
    awaiting_restart: Vec<String>,
    /// An error for each change that a running node does not allow.
    refusals: Vec<ConfigError>,
}

impl Changes<'_> {
    /// Records the change of one setting, if its value has changed, and returns the value to use
    /// from now on.
    pub(super) fn merge_setting<T: Clone + PartialEq + Serialize>(
        &mut self,
        path: &KeyPath,
        when: TakesEffect,
        old: &T,
        new: &T,
    ) -> T {
        if old == new {
            return old.clone();
        }
        let old_text = display_value(old);
        let new_text = display_value(new);
        match when {
            // A fixed setting gets here only if the new value is the cluster's.
            TakesEffect::Now | TakesEffect::Never => {
                self.applied_now.push(format!("{path}: {old_text} -> {new_text}"));
                new.clone()
            }
            TakesEffect::NextStart => {
                self.awaiting_restart.push(format!("{path}: {old_text} -> {new_text}"));
                old.clone()
            }
        }
    }

    /// Records that the change of the setting at `path` is not allowed.
    fn refuse(&mut self, path: &KeyPath, message: String) {
        self.refusals.push(self.source.error(path, message));
    }
}

/// Formats a setting's value for a message, as the file would spell it.
fn display_value(value: &impl Serialize) -> String {
    let text = serde_json::to_string(value).unwrap_or_default();
    if text == "null" { "not set".to_owned() } else { text.trim_matches('"').to_owned() }
}

impl Config {
    /// Applies `new`, a later version of the same file, to this running configuration. `me` is the
    /// running node, and `new_me` is the same node as the new file describes it. Assumes that the
    /// cluster was formed with this configuration.
    ///
    /// # Errors
    /// One error for each refused change. In that case no change is applied, not even a valid one.
    pub fn follow(
        &self,
        new: &Self,
        me: &NodeConfig,
        new_me: &NodeConfig,
    ) -> Result<Followed, ConfigErrors> {
        let verdict = new.verdict(&KnownCluster::formed_with(self));
        let objections = verdict.0.into_iter().map(|objection| objection.error).collect();
        self.follow_unless_refused(new, me, new_me, objections)
    }

    /// Like [`Config::follow`], for a file to which the cluster has no objection: see
    /// [`Config::verdict`].
    ///
    /// # Errors
    /// One error for each change that this process cannot make while it runs.
    pub fn follow_accepted(
        &self,
        new: &Self,
        me: &NodeConfig,
        new_me: &NodeConfig,
    ) -> Result<Followed, ConfigErrors> {
        self.follow_unless_refused(new, me, new_me, Vec::new())
    }

    /// Applies `new` to this configuration. `refusals` are the errors that are known already.
    fn follow_unless_refused(
        &self,
        new: &Self,
        me: &NodeConfig,
        new_me: &NodeConfig,
        refusals: Vec<ConfigError>,
    ) -> Result<Followed, ConfigErrors> {
        let source = &new.source;
        let mut changes =
            Changes { source, applied_now: Vec::new(), awaiting_restart: Vec::new(), refusals };
        let config = self.merge_live_changes(new, me, new_me, &mut changes);
        let Changes {
            applied_now: taken, awaiting_restart: mut waiting, refusals: refused, ..
        } = changes;
        ConfigErrors::ok_if_empty(refused)?;
        // The old and the new file are each valid, but `config` mixes their values and may break a
        // rule.
        let Err(conflict) = ConfigErrors::ok_if_empty(rules::check(&config)) else {
            return Ok(Followed { config, taken, waiting, conflict: None });
        };
        waiting.extend(taken);
        let conflict = Some(conflict);
        Ok(Followed { config: self.clone(), taken: Vec::new(), waiting, conflict })
    }

    /// Returns `self` with the changes that take effect now, and records all changes in `changes`.
    /// The exhaustive pattern makes a forgotten field a compile error.
    fn merge_live_changes(
        &self,
        new: &Self,
        me: &NodeConfig,
        new_me: &NodeConfig,
        changes: &mut Changes<'_>,
    ) -> Self {
        let Self {
            // `name` and `seeds` need no merging. They were already checked when the new file was
            // parsed and this node was identified in it.
            name: _,
            seeds: _,
            data_dir,
            listen_address,
            cluster,
            nodes: _,
            machines: _,
            election,
            leader,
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
            slow_calls,
            events,
            backup,
            txn,
            etcd,
            callers,
            source: _,
        } = self;
        let top = KeyPath::top;
        Self {
            name: new.name.clone(),
            seeds: new.seeds.clone(),
            data_dir: changes.merge_setting(
                &top("data_dir"),
                TakesEffect::NextStart,
                data_dir,
                &new.data_dir,
            ),
            listen_address: changes.merge_setting(
                &top("listen_address"),
                TakesEffect::NextStart,
                listen_address,
                &new.listen_address,
            ),
            cluster: cluster.merge_section(&new.cluster, &top("cluster"), changes),
            nodes: self.merged_nodes(new, me, new_me, changes),
            machines: self.merged_machines(new, me, changes),
            election: election.merge_section(&new.election, &top("election"), changes),
            proposer: proposer.merge_section(&new.proposer, &top("proposer"), changes),
            acceptor: acceptor.merge_section(&new.acceptor, &top("acceptor"), changes),
            learner: learner.merge_section(&new.learner, &top("learner"), changes),
            keys: keys.merge_section(&new.keys, &top("keys"), changes),
            client: client.merge_section(&new.client, &top("client"), changes),
            journal: journal.merge_section(&new.journal, &top("journal"), changes),
            gossip: gossip.merge_section(&new.gossip, &top("gossip"), changes),
            limits: limits.merge_section(&new.limits, &top("limits"), changes),
            api: api.merge_section(&new.api, &top("api"), changes),
            tls: tls.merge_section(&new.tls, &top("tls"), changes),
            log: log.merge_section(&new.log, &top("log"), changes),
            slow_calls: slow_calls.merge_section(&new.slow_calls, &top("slow_calls"), changes),
            events: events.merge_section(&new.events, &top("events"), changes),
            leader: leader.merge_section(&new.leader, &top("leader"), changes),
            backup: backup.merge_section(&new.backup, &top("backup"), changes),
            txn: txn.merge_section(&new.txn, &top("txn"), changes),
            etcd: etcd.merge_section(&new.etcd, &top("etcd"), changes),
            callers: callers.merge_section(&new.callers, &top("callers"), changes),
            source: new.source.clone(),
        }
    }

    /// Returns the machines to use from now on. New ports of other machines apply at once. The
    /// machine of `me` keeps its old ports and listen URLs until it restarts.
    fn merged_machines(
        &self,
        new: &Self,
        me: &NodeConfig,
        changes: &mut Changes<'_>,
    ) -> Vec<MachineConfig> {
        let mut machines = new.machines.clone();
        if let Some(old_machine) = self.sharing_machine(&me.name)
            && new.sharing_machine(&me.name).is_none()
        {
            let message = format!(
                "the nodes of {} open ports of their own only when they start; change one machine \
                 at a time, and restart it",
                old_machine.name
            );
            changes.refuse(&new.node_list_path(), message);
        }
        let is_mine =
            |(_, machine): &(_, &mut MachineConfig)| machine.node_names().contains(&me.name);
        let Some((position, machine)) = machines.iter_mut().enumerate().find(is_mine) else {
            return machines;
        };
        let old_machine = self.machine_of(&me.name);
        let old_peer_port = old_machine.and_then(MachineConfig::open_peer_port);
        if old_peer_port.is_none() && !machine.has_node_ports() {
            let message = format!(
                "the other machines would call a port that is not open; keep `api_ports`, and \
                 restart {} with `peer_port` first",
                machine.name
            );
            changes.refuse(&new.node_list_path().item(position), message);
        }
        let mut after_restart = |key, old_port, new_port| {
            changes.merge_setting(
                &KeyPath::top(&machine.name).key(key),
                TakesEffect::NextStart,
                old_port,
                new_port,
            )
        };
        let new_peer_port = machine.open_peer_port();
        let old_monitor_port = old_machine.and_then(|it| it.monitor_port);
        let peer_port = after_restart("peer_port", &old_peer_port, &new_peer_port);
        let monitor_port = after_restart("monitor_port", &old_monitor_port, &machine.monitor_port);
        machine.peer_port = peer_port;
        machine.monitor_port = monitor_port;
        let old_lists =
            old_machine.map_or_default(|old| old.listen_url_lists().map(|(_, urls)| urls.clone()));
        for ((key, urls), old_urls) in machine.listen_url_lists().into_iter().zip(&old_lists) {
            changes.merge_setting(
                &KeyPath::top(&machine.name).key(key),
                TakesEffect::NextStart,
                old_urls,
                urls,
            );
        }
        [machine.listen_urls, machine.peer_listen_urls, machine.monitor_listen_urls] = old_lists;
        machines
    }

    /// Returns the nodes to use from now on. Refuses a new name, id or role for `me`.
    fn merged_nodes(
        &self,
        new: &Self,
        me: &NodeConfig,
        new_me: &NodeConfig,
        changes: &mut Changes<'_>,
    ) -> Vec<NodeConfig> {
        let list = new.node_list_path();
        if (new_me.id, &new_me.name, new_me.role) != (me.id, &me.name, me.role) {
            let message = format!(
                "this node is {}, and cannot become {}; restore its name, id and role, or give a \
                 new node a new id",
                describe(me),
                describe(new_me)
            );
            changes.refuse(&list, message);
        }
        for old_node in self.nodes.iter().filter(|old_node| new.node(old_node.id).is_none()) {
            changes.applied_now.push(format!("nodes: {} removed", describe(old_node)));
        }
        let nodes = new.nodes.iter().map(|node| {
            // This node may have joined by gossip, and so be absent from the old file. Compare its
            // new entry with the address that it actually uses.
            let old_node = if node.id == me.id { Some(me) } else { self.node(node.id) };
            let Some(old_node) = old_node else {
                changes.applied_now.push(format!("nodes: {} added", describe(node)));
                return node.clone();
            };
            if node.id == me.id && self.has_same_caller_port(new, me) {
                // On a machine with shared ports, `api_port` only identifies the node, and nothing
                // listens there. It is computed with an offset if a lower-numbered machine has the
                // same host. So a change means only that such a machine was removed. Keep the old
                // value, by which the other nodes can still reach this node.
                let node = NodeConfig { api_port: me.api_port, ..node.clone() };
                return changes.merge_node(true, old_node, &node);
            }
            changes.merge_node(node.id == me.id, old_node, node)
        });
        nodes.collect()
    }

    /// Returns whether the node `me` shares its machine's port for callers, and that port is the
    /// same in `self` and in `new`.
    fn has_same_caller_port(&self, new: &Self, me: &NodeConfig) -> bool {
        let port = |config: &Self| config.sharing_machine(&me.name).map(MachineConfig::caller_port);
        port(self).is_some() && port(self) == port(new)
    }
}

impl Changes<'_> {
    /// Records the changes to one node, and returns the entry to use from now on. Another node's
    /// new address applies at once. This node's own new address (`is_me`) applies after a restart.
    fn merge_node(&mut self, is_me: bool, old: &NodeConfig, new: &NodeConfig) -> NodeConfig {
        let NodeConfig { name, id, role, host, api_port, monitor_port } = old;
        let when = if is_me { TakesEffect::NextStart } else { TakesEffect::Now };
        let node_key = KeyPath::top(name);
        let role_key = node_key.key("role");
        self.merge_setting(&role_key, TakesEffect::Now, &role.as_str(), &new.role.as_str());
        NodeConfig {
            id: *id,
            role: new.role,
            name: self.merge_setting(&node_key.key("name"), TakesEffect::Now, name, &new.name),
            host: self.merge_setting(&node_key.key("host"), when, host, &new.host),
            api_port: self.merge_setting(&node_key.key("api_port"), when, api_port, &new.api_port),
            monitor_port: self.merge_setting(
                &node_key.key("monitor_port"),
                when,
                monitor_port,
                &new.monitor_port,
            ),
        }
    }
}

/// Formats a node for a message, such as `acceptor1 (acceptor, id 4)`.
fn describe(node: &NodeConfig) -> String {
    NodeIdentity::from(node).to_string()
}
