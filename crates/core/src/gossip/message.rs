//! The JSON of `POST /gossip`. External programs can send a *simple form* with only a few fields.
//! Nodes add the fields for the exchange of digests.

use std::collections::BTreeMap;

use serde::{Deserialize, Deserializer, Serialize};

use crate::types::{NodeId, NodeIdError, RoleError};

use super::config::NUMBER_MAX;

/// Maximum size of a message, in bytes. A message about 99 nodes is much shorter. Reading a long
/// one could need many times its size in memory.
const MESSAGE_BYTES_MAX: usize = 256 << 10;

/// The body of `POST /gossip`. External programs may send a simple form with only the first five
/// fields.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct GossipMessage {
    /// The id of the sender.
    #[serde(default, deserialize_with = "number_or_text")]
    pub sender_id: Option<u64>,
    /// The role of the sender.
    #[serde(default)]
    pub sender_role: Option<String>,
    /// Records of nodes, by id. These are all nodes that the sender knows, or those that it expects
    /// to be new for the receiver.
    #[serde(default)]
    pub nodes: BTreeMap<String, NodeRecord>,
    /// The id of the leader, for display only. It has no ballot, so receivers ignore it.
    #[serde(default)]
    pub leader_id: Option<u64>,
    /// The sender's wall-clock time, in Unix seconds. Receivers ignore it, because clocks differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timestamp: Option<f64>,
    /// The name of the sender's cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The versions that the sender knows of each node. The reply contains the newer records.
    /// Without a digest, the reply contains no records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
    /// The node that seems to be the leader, with its ballot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<LeaderHint>,
    /// Identifies the sender's process; the same number is used on the connections between nodes.
    /// The I/O layer sets and checks it, to detect two processes with the same node id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub process: Option<u64>,
}

/// The reply to an accepted request.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct GossipReply {
    /// Always "ok".
    pub status: String,
    /// How many node records and version entries in the request were new to the receiver.
    pub updates: usize,
    /// How many nodes the receiver knows, including itself.
    pub node_count: usize,
    /// The name of the receiver's cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The versions that the receiver knows of each node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub digest: Option<Digest>,
    /// Records that are newer than the request's digest, by id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub delta: BTreeMap<String, NodeRecord>,
    /// The node that seems to be the leader, with its ballot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub leader: Option<LeaderHint>,
}

/// What a gossip message says about one node. External programs may send a simple form with only
/// the first seven fields.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct NodeRecord {
    /// The node's id. If it is missing, the record's key in the map of nodes is used.
    #[serde(default)]
    pub id: Option<u64>,
    /// The node's role.
    pub role: String,
    /// The node's host.
    pub address: String,
    /// The node's API port.
    pub port: u16,
    /// A wall-clock time that external programs may send. It is ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_seen: Option<f64>,
    /// The node's metadata. Nodes publish strings. Other values are kept as JSON text.
    #[serde(default)]
    pub metadata: BTreeMap<String, serde_json::Value>,
    /// The node's heartbeat counter, which the node increments in each gossip round.
    #[serde(default)]
    pub version: u64,
    /// A number that changes at each start of the node. A record with a larger incarnation replaces
    /// everything that was known about the node.
    #[serde(default)]
    pub incarnation: u64,
    /// For each metadata key, the heartbeat counter at which it was written. A key that is missing
    /// here counts as written at `version`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata_versions: BTreeMap<String, u64>,
    /// The node's monitor port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub monitor_port: Option<u16>,
    /// Milliseconds since the sender got the last news from the node. This is a duration, because
    /// clocks differ.
    #[serde(default)]
    pub age_ms: u64,
}

/// The known versions of all nodes, by id.
pub type Digest = BTreeMap<u8, DigestLine>;

/// The known versions of one node. In JSON: `[incarnation, version, metadata_version, age_ms]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "[u64; 4]", into = "[u64; 4]")]
pub struct DigestLine {
    /// The latest known incarnation of the node, a number that changes at each of its starts.
    pub incarnation: u64,
    /// The latest heartbeat of this incarnation.
    pub version: u64,
    /// The heartbeat counter at which the node last changed its metadata, in this incarnation.
    pub metadata_version: u64,
    /// Milliseconds since the sender last got news of this node. This is [`NUMBER_MAX`] if the
    /// sender has forgotten the node.
    pub age_ms: u64,
}

impl DigestLine {
    /// Returns the line for a node that was forgotten at `incarnation` and `version`.
    pub(super) const fn tombstone(incarnation: u64, version: u64) -> Self {
        Self { incarnation, version, metadata_version: version, age_ms: NUMBER_MAX }
    }

    /// Returns whether the sender has forgotten the node.
    pub(super) const fn is_tombstone(&self) -> bool {
        self.age_ms == NUMBER_MAX
    }
}

impl From<[u64; 4]> for DigestLine {
    fn from([incarnation, version, metadata_version, age_ms]: [u64; 4]) -> Self {
        Self { incarnation, version, metadata_version, age_ms }
    }
}

impl From<DigestLine> for [u64; 4] {
    fn from(line: DigestLine) -> Self {
        [line.incarnation, line.version, line.metadata_version, line.age_ms]
    }
}

/// The node that gossip believes to be the leader. Of two hints, the one with the higher
/// `proposal_number` wins. A hint only decides which node is asked first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderHint {
    /// The leader's ballot as a number: `round * 100 + proposer`.
    pub proposal_number: u64,
    /// The leader's id.
    pub leader_id: u8,
}

impl LeaderHint {
    /// Returns the leader's id, or `None` if `leader_id` does not match the proposer in
    /// `proposal_number`.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        let fits = self.proposal_number <= NUMBER_MAX
            && self.proposal_number % 100 == u64::from(self.leader_id);
        NodeId::new(u64::from(self.leader_id)).ok().filter(|_| fits)
    }
}

/// The reason why a message was refused. Nothing in it was used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The body is not valid JSON, or has wrong fields.
    #[error("Malformed gossip: {0}")]
    Malformed(String),
    /// `sender_id` is missing.
    #[error("Missing sender_id")]
    MissingSender,
    /// `sender_id` is not a valid id.
    #[error("Bad sender_id: {0}")]
    SenderId(#[from] NodeIdError),
    /// `sender_role` is not a valid role.
    #[error("Bad sender_role: {0}")]
    SenderRole(#[from] RoleError),
    /// The sender claims the id of a configured node, but a different role than that node has.
    #[error("Node {0} is configured with another role")]
    Impostor(NodeId),
    /// Another process runs, or may still run, with the sender's id.
    #[error("Another process runs as node {0}")]
    Twin(NodeId),
    /// The message has more nodes than there are ids.
    #[error("More nodes than there are ids")]
    TooManyNodes,
    /// The message is from another cluster.
    #[error("This is another cluster")]
    OtherCluster,
    /// The cluster admits only the machines in its configuration, and the sender runs on none of
    /// them.
    #[error("The configuration does not list node {0}")]
    Unlisted(NodeId),
}

/// The JSON body for a refused message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RefusalBody {
    /// Always "error".
    pub status: &'static str,
    /// The reason for the refusal.
    pub message: String,
}

impl Refusal {
    /// The HTTP status of the response.
    #[must_use]
    pub const fn status(&self) -> u16 {
        match self {
            Self::Malformed(_)
            | Self::MissingSender
            | Self::SenderId(_)
            | Self::SenderRole(_)
            | Self::TooManyNodes => 400,
            Self::Impostor(_) | Self::Twin(_) | Self::OtherCluster | Self::Unlisted(_) => 409,
        }
    }

    /// The HTTP body of the response.
    #[must_use]
    pub fn body(&self) -> RefusalBody {
        RefusalBody { status: "error", message: self.to_string() }
    }
}

impl GossipMessage {
    /// Reads the body of a request.
    ///
    /// # Errors
    /// When the body is too long, is not valid, or has more than 99 nodes.
    pub fn parse(body: &[u8]) -> Result<Self, Refusal> {
        check_length(body)?;
        let message: Self = serde_json::from_slice(body)
            .map_err(|error| Refusal::Malformed(error.to_string().chars().take(200).collect()))?;
        check_node_count(message.nodes.len(), message.digest.as_ref())?;
        Ok(message)
    }
}

impl GossipReply {
    /// Reads the body of a reply.
    ///
    /// # Errors
    /// As [`GossipMessage::parse`].
    pub fn parse(body: &[u8]) -> Result<Self, Refusal> {
        check_length(body)?;
        let reply: Self = serde_json::from_slice(body)
            .map_err(|error| Refusal::Malformed(error.to_string().chars().take(200).collect()))?;
        check_node_count(reply.delta.len(), reply.digest.as_ref())?;
        Ok(reply)
    }
}

/// Refuses a gossip message that is longer than `MESSAGE_BYTES_MAX`.
fn check_length(body: &[u8]) -> Result<(), Refusal> {
    if body.len() > MESSAGE_BYTES_MAX {
        let bytes = body.len();
        let text =
            format!("the message has {bytes} bytes, but only {MESSAGE_BYTES_MAX} are allowed");
        return Err(Refusal::Malformed(text));
    }
    Ok(())
}

/// Refuses a message with more records or digest lines than there are node ids.
fn check_node_count(records: usize, digest: Option<&Digest>) -> Result<(), Refusal> {
    let max = usize::from(NodeId::MAX);
    if records > max || digest.is_some_and(|digest| digest.len() > max) {
        return Err(Refusal::TooManyNodes);
    }
    Ok(())
}

/// Deserializes an id from a number or a string, because external programs send both.
fn number_or_text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<u64>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Id {
        Number(u64),
        Text(String),
    }
    match Option::<Id>::deserialize(deserializer)? {
        None => Ok(None),
        Some(Id::Number(number)) => Ok(Some(number)),
        Some(Id::Text(text)) => text.parse().map(Some).map_err(serde::de::Error::custom),
    }
}
