//! Compares two configuration files: what would the running nodes do with the edit?

use std::collections::BTreeSet;

use paxosd_config::{Config, ConfigErrors, NodeConfig};

/// The effect of an edit of the configuration on the running nodes.
#[derive(Debug, Default)]
pub struct Edit {
    /// What happens to each node of either file.
    pub nodes: Vec<EditedNode>,
    /// The changed settings, each as `KEY: OLD -> NEW`.
    pub settings: BTreeSet<String>,
    /// Whether the edit has a conflict that keeps the running nodes from applying any of it until
    /// they restart.
    pub blocks_live_reload: bool,
}

/// The effect of an edit on one node.
#[derive(Debug)]
pub struct EditedNode {
    /// The node, as the old file describes it unless it is new.
    pub node: NodeConfig,
    /// What happens to the node.
    pub change: NodeChange,
    /// The settings that take effect only when the node restarts.
    pub waiting_keys: Vec<String>,
}

/// What an edit does to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeChange {
    /// The node keeps running.
    Keep,
    /// The node is new.
    Add,
    /// The file no longer lists the node.
    Remove,
    /// The node gets another host or port.
    Move,
    /// A setting needs a restart of the node.
    Restart,
}

impl NodeChange {
    /// Returns the word that `paxosd diff` prints.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Keep => "keep",
            Self::Add => "add",
            Self::Remove => "remove",
            Self::Move => "move",
            Self::Restart => "restart",
        }
    }
}

impl Edit {
    /// Works out what each node must do if the configuration changes from `old` to `new`.
    ///
    /// # Errors
    /// When the running nodes would refuse `new`.
    pub fn between(old: &Config, new: &Config) -> Result<Self, ConfigErrors> {
        let mut edit = Self::default();
        for old_node in &old.nodes {
            let new_node = new.node(old_node.id);
            let followed = old.follow(new, old_node, new_node.unwrap_or(old_node));
            let change = match (new_node, &followed) {
                (None, _) => NodeChange::Remove,
                (Some(new_node), _) if new_node != old_node => NodeChange::Move,
                (Some(_), Ok(followed)) if followed.waiting.is_empty() => NodeChange::Keep,
                (Some(_), _) => NodeChange::Restart,
            };
            let own_prefix = format!("{}.", old_node.name);
            let waiting = followed.iter().flat_map(|followed| &followed.waiting);
            let keys = waiting
                .filter_map(|change| change.trim_start_matches(&own_prefix).split(':').next());
            let waiting_keys = keys.map(str::to_owned).collect();
            edit.nodes.push(EditedNode { node: old_node.clone(), change, waiting_keys });
            // `followed` is the result of reloading the new configuration on this node. Ignore its
            // error if the node's machine is being removed. That error is expected, because a
            // machine rejects any configuration from which it is missing.
            if new_node.is_some() || old.machines.is_empty() {
                let followed = followed?;
                edit.blocks_live_reload |= followed.conflict.is_some();
                let changes = followed.taken.into_iter().chain(followed.waiting);
                edit.settings.extend(changes.filter(|change| !change.starts_with("nodes:")));
            }
        }
        let added = new.nodes.iter().filter(|node| old.node(node.id).is_none());
        edit.nodes.extend(added.map(|node| EditedNode {
            node: node.clone(),
            change: NodeChange::Add,
            waiting_keys: Vec::new(),
        }));
        Ok(edit)
    }

    /// Returns the names of the nodes with this `change`, in the order of the file.
    pub(crate) fn names(&self, change: NodeChange) -> Vec<&str> {
        let nodes = self.nodes.iter().filter(|edited| edited.change == change);
        nodes.map(|edited| edited.node.name.as_str()).collect()
    }

    /// Returns whether the edit adds or removes a node.
    pub(crate) fn changes_nodes(&self) -> bool {
        self.nodes.iter().any(|node| matches!(node.change, NodeChange::Add | NodeChange::Remove))
    }

    /// Returns the keys of the settings, and the names of the nodes, that both edits change.
    pub(crate) fn subjects_in_common<'e>(&'e self, other: &'e Self) -> Vec<&'e str> {
        let subjects = |edit: &'e Self| -> BTreeSet<&str> {
            let keys = edit.settings.iter().filter_map(|change| change.split(':').next());
            let changes = [NodeChange::Add, NodeChange::Remove, NodeChange::Move];
            keys.chain(changes.into_iter().flat_map(|change| edit.names(change))).collect()
        };
        subjects(self).intersection(&subjects(other)).copied().collect()
    }

    /// Returns the key and the new value of each changed setting, and the host of each new node.
    pub(crate) fn new_values(&self) -> impl Iterator<Item = (&str, &str)> {
        let changes = self.settings.iter();
        let settings = changes
            .filter_map(|change| Some((change.split_once(':')?.0, change.rsplit_once("-> ")?.1)));
        let added = self.nodes.iter().filter(|edited| edited.change == NodeChange::Add);
        settings.chain(added.map(|edited| ("host", edited.node.host.as_str())))
    }
}
