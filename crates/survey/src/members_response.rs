//! The response of `/members`, which the API writes and `paxosd members` reads.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{PendingEdit, TableMachine};

/// The members of the cluster as one proposer knows them, and the changes that are under way.
///
/// Older versions send only some of these fields, so the others have defaults.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct MembersResponse {
    /// The number of the current epoch, which increases with each change of the members.
    pub epoch: u64,
    /// The names of the acceptors that vote.
    pub acceptors: Vec<String>,
    /// The names of the learners that are members.
    pub learners: Vec<String>,
    /// The acceptors that do not vote and can be deleted. Only the leader reports them, and only
    /// while no change can still bring them in.
    #[serde(default)]
    pub unused_acceptors: Option<Vec<String>>,
    /// The acceptors that may be about to join.
    #[serde(default)]
    pub waiting_acceptors: Vec<String>,
    /// The learners that are not members.
    #[serde(default)]
    pub other_learners: Vec<String>,
    /// The ids of the nodes that the proposer's configuration does not list, by name.
    #[serde(default)]
    pub unlisted: BTreeMap<String, u64>,
    /// The name of the leader, if the proposer reaches one.
    #[serde(default)]
    pub leader: Option<String>,
    /// Whether the responding proposer leads.
    #[serde(default)]
    pub is_leader: bool,
    /// The change that the leader is carrying out, or else the last one that it has given up.
    #[serde(default)]
    pub change: Option<RunningChange>,
    /// The change that the proposer's configuration file requests, if it is not in effect yet.
    #[serde(default)]
    pub file: Option<PendingEdit>,
    /// The cluster's table of machines, if the log records one.
    #[serde(default)]
    pub machines: Option<Vec<TableMachine>>,
    /// The table that the first call would write. Absent if the cluster has a table, or cannot make
    /// one now.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_table: Option<Vec<TableMachine>>,
    /// Whether a certificate gives a machine the rights of a node.
    #[serde(default)]
    pub has_node_certificates: bool,
}

/// The progress of a change of the members.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct RunningChange {
    /// The names of the acceptors after the change.
    pub acceptors: Vec<String>,
    /// The names of the learners after the change.
    pub learners: Vec<String>,
    /// The acceptors that have not replied, and the learners that are behind.
    pub waits_for: Vec<String>,
    /// Whether the leader has given up the change.
    pub given_up: bool,
}
