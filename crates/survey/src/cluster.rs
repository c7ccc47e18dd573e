//! The report on the cluster's status: the JSON document of `GET /cluster` and of `paxosd status`.

use std::collections::BTreeMap;

use paxosd_core::types::Role;
use serde::{Deserialize, Serialize};

use super::capacity::{Disk, KeyStore, ListSize};

/// The state of a cluster. Fields that an older version does not send get their defaults.
///
/// The first three fields must stay first and in this order, because scripts written for earlier
/// releases expect them at the start of the JSON.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cluster {
    /// The leader, if there is one.
    pub leader: Option<Leader>,
    /// How many acceptors can vote, and how many are needed.
    pub quorum: Votes,
    /// All nodes, sorted by id.
    pub nodes: Vec<Node>,
    /// The machines, if the configuration groups its nodes into machines.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub machines: Vec<Machine>,
    /// Whether the cluster stores its table of machines in the replicated log. If so, that table is
    /// authoritative, and configuration files may be out of date.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub machines_in_log: bool,
    /// How many of the member learners are healthy. Acceptors only trim slots that a majority of
    /// these learners has stored. Older versions do not send this field.
    pub learners: Option<Votes>,
    /// The size of each learner's list, by the name of the learner.
    pub lists: BTreeMap<String, ListSize>,
    /// The name of the cluster.
    pub cluster: String,
    /// The epoch of the cluster, if a node knows it.
    pub epoch: Option<String>,
    /// When the nodes were queried, in UTC.
    pub at: String,
    /// The name of the node that queried the others for this report. `None` if another process,
    /// such as a command, did so.
    pub asked: Option<String>,
    /// Whether a write would succeed now.
    pub can_write: bool,
    /// Writes and reads per second, and their latency.
    pub rates: Rates,
    /// The newest values of the replicated list, in the order of their indices.
    pub values: Vec<Value>,
    /// The size of the key-value store, if a learner has reported it.
    pub keys: Option<KeyStore>,
    /// The newest progress report of an archiver, the process that continuously backs up the log.
    /// `None` if no learner has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<Archived>,
    /// The newest progress report for each archive (continuous backup), newest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub archives: Vec<Destination>,
    /// The problems of the cluster, the most severe first. Empty if all is well.
    pub findings: Vec<Finding>,
    /// Whether the server that sends this report can also stop and start nodes.
    pub controls: bool,
    /// The URL path, `send` or `propose`, at which callers can append values to the replicated
    /// list. It applies to the port that has served this report. `None` if that port accepts no
    /// values.
    pub send: Option<String>,
}

/// An archiver's progress report: when its continuous backup of the log was last known to be
/// complete, and up to which slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Archived {
    /// How many seconds ago the archive was last complete.
    pub age_s: u64,
    /// The last slot in the archive.
    pub slot: u64,
}

impl Archived {
    /// Creates a report that is `age_s` seconds old, of an archive that ends at `slot`.
    #[must_use]
    pub const fn new(age_s: u64, slot: u64) -> Self {
        Self { age_s, slot }
    }

    /// Attaches the archive's `url` to this report.
    #[must_use]
    pub const fn at(self, url: String) -> Destination {
        Destination { url, archived: self }
    }

    /// Returns the progress as a sentence.
    #[must_use]
    pub fn sentence(self) -> String {
        let age = humantime::format_duration(std::time::Duration::from_secs(self.age_s));
        format!("The archive was last known to be complete {age} ago.")
    }
}

/// The location of an archive (continuous backup), and its newest progress report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    /// The URL of the archive, or its path on the archiver's machine.
    pub url: String,
    /// The newest progress report for this archive.
    #[serde(flatten)]
    pub archived: Archived,
}

/// A machine that runs one node of each role.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Machine {
    /// The machine's name.
    pub name: String,
    /// The names of the machine's nodes, in this order: proposer, acceptor, learner, client node.
    pub nodes: [String; 4],
    /// The machine's name in etcd's API, if commands accept that besides `name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member_name: Option<String>,
}

impl Machine {
    /// Finds the machine that a person means by `name`, which may also be its name in etcd's API.
    #[must_use]
    pub fn find<'m>(machines: &'m [Self], name: &str) -> Option<&'m Self> {
        let by_name = machines.iter().find(|machine| machine.name == name);
        by_name.or_else(|| machines.iter().find(|it| it.member_name.as_deref() == Some(name)))
    }
}

/// The leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leader {
    /// The leader's node id.
    pub id: u8,
    /// The leader's name.
    pub name: String,
    /// The number of the leader's ballot, if an acceptor has reported it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proposal_number: Option<u64>,
    /// Whether an operator has chosen this leader, so that it never hands over by itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_pinned: bool,
}

/// How many of the member acceptors, or of the member learners, are healthy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Votes {
    /// How many members are needed for a quorum.
    pub need: usize,
    /// How many members are healthy.
    pub have: usize,
    /// The names of the members that are down or unhealthy.
    pub missing: Vec<String>,
}

/// Throughput and latency. A field is `None` if it was not measured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Rates {
    /// Writes per second.
    pub writes_per_s: Option<f64>,
    /// Reads per second.
    pub reads_per_s: Option<f64>,
    /// The latency of writes.
    pub write_ms: Option<Latency>,
    /// How long reads waited at a learner.
    pub read_ms: Option<Latency>,
}

/// Two percentiles, in milliseconds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Latency {
    /// The median.
    pub p50: f64,
    /// The 99th percentile.
    pub p99: f64,
}

/// The state of one node in the report.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Node {
    /// The node's name. A node that the configuration does not list may be named by its role and
    /// id.
    pub name: String,
    /// The node's id.
    pub id: u8,
    /// The node's role.
    #[serde(with = "role")]
    pub role: Role,
    /// The URL of the node's API port. Empty for a member whose address is unknown.
    pub api: String,
    /// The URL of the node's monitor port, which serves health checks and metrics, if it is known.
    pub monitor: Option<String>,
    /// Whether the node responds and passes its health checks.
    pub healthy: bool,
    /// A short label for the node's state, such as `leader`, `voting` or `down`.
    pub state: String,
    /// Why the node is unhealthy, if that is known.
    pub reason: Option<String>,
    /// The version of paxosd that the node runs.
    #[serde(default)]
    pub version: Option<String>,
    /// The id of the proposer that this node believes to be the leader.
    pub current_leader: Option<u64>,
    /// The node's position in the log. For an acceptor, that is the highest slot it has voted for.
    /// For a learner, the highest slot it has seen. For a proposer, the slot up to which all slots
    /// are chosen.
    pub slot: Option<u64>,
    /// The highest slot that an acceptor has trimmed.
    pub trimmed_slot: Option<u64>,
    /// How many values a learner has delivered.
    pub delivered_index: Option<u64>,
    /// The lowest index that a learner has not deleted.
    #[serde(default)]
    pub oldest_index: Option<u64>,
    /// The number of writes in progress at a client node.
    pub in_flight: Option<u64>,
    /// The median duration of an acceptor's disk syncs since the previous report, in milliseconds.
    #[serde(default)]
    pub sync_ms: Option<f64>,
    /// The disk of an acceptor or a learner.
    #[serde(default)]
    pub disk: Option<Disk>,
}

/// A value of the replicated list, shortened for display.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Value {
    /// The value's index in the list.
    pub index: u64,
    /// The slot in which the value was chosen.
    pub slot: u64,
    /// The value's JSON, truncated to [`VALUE_CHARS_MAX`] characters. Empty if the value was
    /// read at a monitor port.
    pub text: String,
    /// The length of the complete JSON, in bytes.
    pub bytes: usize,
    /// The id of the request that wrote the value.
    pub request_id: String,
    /// The id of the client node or proposer that received the request.
    pub client_id: u8,
    /// When a learner delivered the value, in UTC.
    pub timestamp: String,
}

/// How many characters of a value are shown.
pub const VALUE_CHARS_MAX: usize = 200;

impl Value {
    /// Returns `json` truncated for display, and its complete length in bytes.
    #[must_use]
    pub fn cut(json: &str) -> (String, usize) {
        (json.chars().take(VALUE_CHARS_MAX).collect(), json.len())
    }

    /// Returns this value as a monitor port shows it.
    pub(super) fn without_text(&self) -> Self {
        Self { text: String::new(), ..self.clone() }
    }
}

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Applications that use the cluster are affected now.
    Error,
    /// Applications will be affected if something else fails, or if nobody acts.
    Warning,
    /// Information that needs no urgent action.
    Info,
}

/// A problem, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The kind of problem, as a stable identifier such as `no_quorum`.
    pub kind: String,
    /// How severe the problem is.
    pub severity: Severity,
    /// The names of the nodes that have the problem.
    pub nodes: Vec<String>,
    /// What is wrong, in one or two sentences.
    pub text: String,
    /// What to do.
    pub advice: String,
    /// The number that `text` mentions, for scripts that need it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value: Option<u64>,
}

impl Cluster {
    /// If the report has only the sizes of the newest values, returns the learner that can supply
    /// their texts.
    #[must_use]
    pub fn learner_with_missing_texts(&self) -> Option<&Node> {
        let ahead = self.with_role(Role::Learner).max_by_key(|node| node.delivered_index);
        ahead.filter(|_| self.values.iter().any(|value| value.text.is_empty()))
    }

    /// Returns the number of healthy nodes.
    #[must_use]
    pub fn healthy(&self) -> usize {
        self.nodes.iter().filter(|node| node.healthy).count()
    }

    /// Returns the nodes that have `role`.
    pub fn with_role(&self, role: Role) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(move |node| node.role == role)
    }

    /// Returns whether a value can be chosen: there is a leader, and a quorum of acceptors can
    /// vote.
    #[must_use]
    pub fn can_choose(&self) -> bool {
        self.leader.is_some() && self.quorum.have >= self.quorum.need
    }

    /// Returns whether applications can use the cluster: a write would succeed, and a client node
    /// is healthy.
    #[must_use]
    pub fn serves(&self) -> bool {
        self.can_write && self.with_role(Role::Client).any(|node| node.healthy)
    }

    /// Returns the name of the node `id`, or a text such as `node 7` if there is no such node.
    #[must_use]
    pub fn name_of(&self, id: u64) -> String {
        let node = self.nodes.iter().find(|node| u64::from(node.id) == id);
        node.map_or_else(|| format!("node {id}"), |node| node.name.clone())
    }
}

/// Serializes a role as its name.
mod role {
    use paxosd_core::types::Role;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    #[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands a reference")]
    pub(super) fn serialize<S: Serializer>(role: &Role, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(role.as_str())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Role, D::Error> {
        String::deserialize(from)?.parse().map_err(D::Error::custom)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_fields_stay_where_older_scripts_look_for_them() {
        let text = serde_json::to_string(&Cluster::default()).unwrap();
        let first = r#"{"leader":null,"quorum":{"need":0,"have":0,"missing":[]},"nodes":["#;
        assert!(text.starts_with(first), "{text}");
    }

    #[test]
    fn a_document_of_another_version_is_read_as_far_as_it_goes() {
        let node = r#"{"name":"a","id":1,"role":"proposer","api":"http://a:1","monitor":null,
            "healthy":true,"state":"leader","reason":null,"current_leader":1,"slot":3,
            "trimmed_slot":null,"delivered_index":null,"in_flight":null,"of_the_future":1}"#;
        let text = format!(r#"{{"ok":true,"leader":{{"id":1,"name":"a"}},"nodes":[{node}]}}"#);
        let cluster: Cluster = serde_json::from_str(&text).unwrap();
        assert_eq!((cluster.healthy(), cluster.name_of(1)), (1, "a".to_owned()));
        assert_eq!(cluster.name_of(7), "node 7");
        assert_eq!(cluster.leader.unwrap().proposal_number, None);
    }

    #[test]
    fn a_long_value_is_cut_between_characters() {
        let (text, bytes) = Value::cut(&"é".repeat(1000));
        assert_eq!((text.chars().count(), bytes), (VALUE_CHARS_MAX, 2000));
    }
}
