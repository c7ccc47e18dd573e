//! The names that nodes of machines get from their ids.

use paxosd_core::types::NodeId;

use super::machines::ROLES;
use super::schema::Config;

impl Config {
    /// The name of the node `id` on a machine that the file does not list. It is known if the
    /// names of all listed nodes follow from their ids.
    #[doc(hidden)]
    #[must_use]
    pub fn usual_name(&self, id: NodeId) -> Option<String> {
        let is_usual = self.nodes.iter().all(|node| name_of(node.id).as_ref() == Some(&node.name));
        name_of(id).filter(|_| is_usual && !self.machines.is_empty())
    }
}

fn name_of(id: NodeId) -> Option<String> {
    let position = usize::from(id.get()).checked_sub(1)?;
    Some(format!("{}{}", ROLES.get(position % ROLES.len())?, position / ROLES.len() + 1))
}
