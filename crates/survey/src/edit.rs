//! An edit of the configuration file that the members do not have yet, as a proposer reports it.

use serde::{Deserialize, Serialize};

/// What the file of a proposer asks for. The fields have the names of nodes, except `moves`.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PendingEdit {
    /// The new members.
    pub adds: Vec<String>,
    /// The members that leave.
    pub removes: Vec<String>,
    /// The machines that get another address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<String>,
    /// The proposers with another file, the new members that are down, and an unlisted leader.
    pub waits_for: Vec<String>,
    /// The proposers of the recorded file that lack this one, if they are no minority.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed_by: Vec<String>,
}

impl PendingEdit {
    /// For example `adds acceptor4 and removes acceptor1`.
    #[must_use]
    pub fn described(&self) -> String {
        if self.adds.is_empty() && self.removes.is_empty() && self.moves.is_empty() {
            return "lists other nodes than before".to_owned();
        }
        let parts =
            [("adds", &self.adds), ("removes", &self.removes), ("moves", &self.moves)].into_iter();
        let parts = parts.filter(|(_, names)| !names.is_empty());
        let parts = parts.map(|(verb, names)| format!("{verb} {}", names.join(", ")));
        parts.collect::<Vec<_>>().join(" and ")
    }
}
