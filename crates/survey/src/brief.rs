//! The short state that a node tells a survey. Both use this type, so their names cannot differ.

use std::collections::BTreeMap;

use paxosd_http::link::Twin;
use serde::{Deserialize, Serialize};

use super::capacity::Capacity;
use super::cluster::{Archived, Destination};
use super::files::FileReport;
use super::limits::Used;
use super::{PendingEdit, TableReport};

/// Fields of `/view-logs?brief=true`. Those of other roles, and those that an older node does not
/// know, have their defaults.
#[doc(hidden)]
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the answer")]
pub struct Brief {
    /// Who has answered. Older nodes tell only the name.
    pub node_id: Option<u8>,
    pub name: String,
    pub is_leader: bool,
    pub in_election: bool,
    pub current_leader: Option<u64>,
    pub highest_promised_number: Option<u64>,
    pub missing_acceptors: Vec<String>,
    /// The number of the epoch that the node is in, and the ids of the acceptors that vote in it.
    pub epoch_number: u64,
    pub voters: Vec<u64>,
    /// The ids of the learners that count in it.
    pub counted_learners: Option<Vec<u64>>,
    /// What the file of a proposer asks for, and the members do not have yet.
    pub file: Option<PendingEdit>,
    /// The table of machines, if the cluster has one.
    pub table: Option<TableReport>,
    /// The ids of the nodes in the file of a proposer. Older ones do not tell.
    pub listed: Option<Vec<u8>>,
    /// The ids of the members that its file does not list, by the names that it knows.
    pub unlisted: BTreeMap<String, u64>,
    /// The ids of all members, likewise. The file of the one who asks may lack others.
    pub member_names: BTreeMap<String, u64>,
    /// Whether a client or a proposer has been without a working leader for a while.
    pub is_cut_off: bool,
    /// The ids of the nodes that it reaches only through another node.
    pub detours: Vec<u64>,
    /// The ids of the nodes that it has a link to. Older nodes do not tell.
    pub linked: Option<Vec<u64>>,
    pub delivered_slot: Option<u64>,
    pub voting: Option<bool>,
    pub not_voting_because: Option<String>,
    pub journal_bytes: u64,
    pub lagging_learners: Vec<String>,
    pub not_serving_because: Option<String>,
    pub trimmed_slot: Option<u64>,
    pub delivered_index: Option<u64>,
    pub oldest_index: Option<u64>,
    pub in_flight: Option<u64>,
    /// The highest format version that the program knows. The first release does not send it.
    pub format_version_max: Option<u32>,
    pub archive: Option<Archived>,
    pub archives: Vec<Destination>,
    pub archive_max_age_s: u64,
    pub capacity: Capacity,
    pub files: FileReport,
    pub limits: Vec<Used>,
    /// Whether a learner lacks slots that only other learners have, and none sends them.
    pub is_stranded: bool,
    /// Whether `paxosd etcd` has started it. Older nodes do not say.
    pub has_etcd_flags: Option<bool>,
    /// The file that tells a learner to form no empty cluster.
    pub join_marker: Option<String>,
    /// Whether an epoch has removed its machine.
    pub is_removed: Option<bool>,
    /// From a proposer to each acceptor that it reaches.
    pub round_trips_us: BTreeMap<String, u64>,
    /// How long its writes in flight take, if others wait long for them, or have just failed.
    pub backlog_ms: Option<u64>,
    /// The hosts whose lookups take seconds there.
    pub slow_names: Vec<String>,
    /// How long ago its process last received damaged bytes.
    pub link_damage_age_s: Option<u64>,
    /// The age of a sync that hangs, or the time of the quicker one of its last two.
    pub sync_ms: u64,
    /// The second processes that the node refuses.
    pub twins: Vec<Twin>,
    pub first_unchosen_slot: Option<u64>,
    /// The highest slot that an acceptor has voted for, under both of its names.
    pub durable_slot: Option<u64>,
    pub voted_slot: Option<u64>,
    /// The highest slot that a learner has seen, likewise.
    pub chosen_slot: Option<u64>,
    pub seen_slot: Option<u64>,
}
