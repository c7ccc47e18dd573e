//! The summary of its state that a node sends when the cluster's status is collected. The sender
//! and the receiver share this type, so their field names cannot diverge.

use std::collections::BTreeMap;

use paxosd_http::link::DuplicateProcess;
use serde::{Deserialize, Serialize};

use super::capacity::{Capacity, ListSize};
use super::cluster::{Archived, Destination};
use super::files::FileReport;
use super::limits::Used;
use super::slowness::{LinkLoss, Stalls, Throttling};
use super::{ControllerReport, PendingEdit, TableReport};

/// The fields of `/view-logs?brief=true`, for all roles. A field has its default value if it
/// belongs to another role, or if an older node does not send it.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a field of the response")]
pub struct Brief {
    /// The id of the responding node. Older nodes send only `name`.
    pub node_id: Option<u8>,
    /// The name of the node.
    pub name: String,
    /// Whether a proposer leads.
    pub is_leader: bool,
    /// Whether a proposer runs an election.
    pub in_election: bool,
    /// The id of the leader that the node knows.
    pub current_leader: Option<u64>,
    /// The proposal number of an acceptor's promise.
    pub highest_promised_number: Option<u64>,
    /// The acceptors that the leader does not reach.
    pub missing_acceptors: Vec<String>,
    /// The number of the node's current epoch.
    pub epoch_number: u64,
    /// The ids of the acceptors that vote in the node's current epoch.
    pub voters: Vec<u64>,
    /// The ids of the learners that are members of the node's epoch. The cluster relies only on
    /// these learners to keep the data.
    pub counted_learners: Option<Vec<u64>>,
    /// Why the node refuses its configuration file. Older nodes do not send this.
    pub config_refusal: Option<String>,
    /// The digest of the last file that the node has accepted, even if all its changes wait for a
    /// restart. Older nodes do not send this.
    pub accepted_file: Option<String>,
    /// Whether the node runs from an accepted copy, because it could not use its file at its start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub runs_from_copy: bool,
    /// The report of the Kubernetes controller, if the node has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub controller: Option<ControllerReport>,
    /// The change of members that a proposer's configuration file requests, and that the cluster
    /// has not applied yet.
    pub file: Option<PendingEdit>,
    /// The table of machines, if the cluster has one.
    pub table: Option<TableReport>,
    /// The ids of the nodes in a proposer's configuration file. Older proposers do not send them.
    pub listed: Option<Vec<u8>>,
    /// The members that the node's configuration file does not list, as a map from name to id.
    pub unlisted: BTreeMap<String, u64>,
    /// All members, as a map from name to id. The receiver of this report needs the names, because
    /// its own configuration file may not list all members.
    pub member_names: BTreeMap<String, u64>,
    /// Whether a client node or a proposer has had no working leader for a while.
    pub is_cut_off: bool,
    /// The ids of the nodes that this node reaches only through a relay.
    pub detours: Vec<u64>,
    /// The ids of the nodes to which this node has a link. Older nodes do not send them.
    pub linked: Option<Vec<u64>>,
    /// The last slot that a learner has applied.
    pub delivered_slot: Option<u64>,
    /// Whether an acceptor votes.
    pub voting: Option<bool>,
    /// Why an acceptor does not vote.
    pub not_voting_because: Option<String>,
    /// The size of an acceptor's journal.
    pub journal_bytes: u64,
    /// The learners that keep an acceptor from trimming its journal.
    pub lagging_learners: Vec<String>,
    /// Why a learner serves no reads.
    pub not_serving_because: Option<String>,
    /// The slot up to which an acceptor has discarded its votes.
    pub trimmed_slot: Option<u64>,
    /// The last index of a learner's list.
    pub delivered_index: Option<u64>,
    /// The first index that a learner still keeps.
    pub oldest_index: Option<u64>,
    /// The size of a learner's list. Older learners do not send it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub list: Option<ListSize>,
    /// How many of a client node's writes wait for their outcome.
    pub in_flight: Option<u64>,
    /// The highest format version that the node's binary supports. The first release does not send
    /// it.
    pub format_version_max: Option<u32>,
    /// The node's setting `cluster.format_max`. Nodes up to version 0.4.0 do not send it.
    pub format_version_allowed: Option<u32>,
    /// The format version in force, as far as a proposer or a learner knows.
    pub format_version: Option<u32>,
    /// The newest report that a learner has from an archiver.
    pub archive: Option<Archived>,
    /// The newest report for each archive.
    pub archives: Vec<Destination>,
    /// How old the archive may be, in seconds: the setting `backup.max_age_s`, or else a limit that
    /// fits the archiver that has reported. 0 if no archive is expected.
    pub archive_max_age_s: u64,
    /// The memory and the disk space that the node has and needs.
    pub capacity: Capacity,
    /// The state of the node's files.
    pub files: FileReport,
    /// How much of its shared limits the callers of the node use.
    pub limits: Vec<Used>,
    /// Whether a learner is stuck: it needs slots that the acceptors have trimmed, and no other
    /// learner sends them.
    pub is_stranded: bool,
    /// Whether the node was started with `paxosd etcd`. Older nodes do not send this.
    pub has_etcd_flags: Option<bool>,
    /// The path of the marker file that makes a learner wait to join an existing cluster, instead
    /// of forming a new, empty one.
    pub join_marker: Option<String>,
    /// The path of the file which records that a learner has started without data after a failed
    /// restore.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_restore: Option<String>,
    /// The backup and the options with which a learner was restored, each by its name. Only set if
    /// the learner has started before its cluster had formed.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub restored_with: BTreeMap<String, String>,
    /// The directories of old learners that a learner has found when it started empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub old_data: Vec<String>,
    /// The learner whose old data has later users, if a proposer therefore forms no cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub later_users_at: Option<String>,
    /// Whether an epoch has removed the node's machine from the cluster.
    pub is_removed: Option<bool>,
    /// A proposer's round-trip time to each acceptor that it reaches, by the acceptor's name.
    pub round_trips_us: BTreeMap<String, u64>,
    /// Whether the node leads because an operator has chosen it, and so never hands over by itself.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_pinned_leader: bool,
    /// How long the node's writes in flight take, in milliseconds. Only set while the node has a
    /// backlog, which means that further writes have to wait a long time or have just failed.
    pub backlog_ms: Option<u64>,
    /// The hosts whose DNS lookups take seconds on this node.
    pub slow_names: Vec<String>,
    /// The hosts of the cluster that no longer resolve on this node, each with the error of its
    /// last lookup. The node uses their last addresses.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failing_names: BTreeMap<String, String>,
    /// How long ago the node's process last received corrupted bytes on a link.
    pub link_damage_age_s: Option<u64>,
    /// How long a disk sync currently takes, in milliseconds. That is the age of a hanging sync, or
    /// else the duration of the faster of the last two syncs.
    pub sync_ms: u64,
    /// The median time of the node's recent syncs, or 0 if there were too few. Older nodes do not
    /// send this.
    pub recent_sync_ms: Option<u64>,
    /// How punctually the node's process has recently run. Older nodes do not send this.
    pub stalls: Option<Stalls>,
    /// How often its CPU limit has recently stopped the node's process, if it has a limit.
    pub throttling: Option<Throttling>,
    /// The recent packet loss from the node's process to each other process.
    pub link_losses: Vec<LinkLoss>,
    /// The duplicate processes that this node refuses: processes that claim the id of another node.
    pub twins: Vec<DuplicateProcess>,
    /// The first slot that the leader does not know to be chosen.
    pub first_unchosen_slot: Option<u64>,
    /// The highest slot that an acceptor has voted for. `voted_slot` is another name for it.
    pub durable_slot: Option<u64>,
    /// The same as `durable_slot`.
    pub voted_slot: Option<u64>,
    /// The highest slot that a learner has seen. `seen_slot` is another name for it.
    pub chosen_slot: Option<u64>,
    /// The same as `chosen_slot`.
    pub seen_slot: Option<u64>,
}
