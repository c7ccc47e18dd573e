//! A change of members that a proposer's configuration file requests, and that the cluster has not
//! applied yet.

use serde::{Deserialize, Serialize};

/// The change that a proposer's configuration file requests. The fields hold names of nodes, unless
/// they speak of machines.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct PendingEdit {
    /// The new members.
    pub adds: Vec<String>,
    /// The members to remove.
    pub removes: Vec<String>,
    /// The machines that get another address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moves: Vec<String>,
    /// The nodes that block the change: proposers with a different file, new members that are down,
    /// and a leader that the file does not list.
    pub waits_for: Vec<String>,
    /// The proposers that do not have the changed configuration file yet, among those that the
    /// previous file listed. Empty unless they are at least half of the previously listed
    /// proposers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed_by: Vec<String>,
    /// The machines that the change removes, although a call has added them and they were running.
    /// If there are any, only `members apply` or `members remove` carries out the change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub held: Vec<String>,
    /// The machines that the change removes, that a call has added, and that have not been down for
    /// long. The change waits a few seconds to see whether they are only restarting.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub may_be_restarting: Vec<String>,
    /// Whether the proposer's own file requests nothing, and this is the held part of a change that
    /// most other machines' files request.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_others: bool,
}

impl PendingEdit {
    /// Describes the change, for example as `adds acceptor4 and removes acceptor1`.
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
