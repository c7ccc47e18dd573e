//! Derives a node's default name from its id, for machines that the file does not list.

use paxosd_core::types::NodeId;

use super::machines::ROLES;
use super::schema::Config;

impl Config {
    /// Guesses the name of node `id`, such as `acceptor2` for id 6, when the configuration does not
    /// list its machine. Returns `None` unless the configuration lists machines, and all their
    /// nodes follow that naming scheme.
    #[must_use]
    pub fn default_node_name(&self, id: NodeId) -> Option<String> {
        let all_have_default_names =
            self.nodes.iter().all(|node| default_name(node.id).as_ref() == Some(&node.name));
        default_name(id).filter(|_| all_have_default_names && !self.machines.is_empty())
    }
}

/// Returns the name that node `id` has on a machine whose ids are derived from its number.
fn default_name(id: NodeId) -> Option<String> {
    let position = usize::from(id.get()).checked_sub(1)?;
    Some(format!("{}{}", ROLES.get(position % ROLES.len())?, position / ROLES.len() + 1))
}
