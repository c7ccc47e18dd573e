//! The facts that the members exchange during a takeover. All ids are etcd's member ids.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The end of a Raft log. The order of positions is Raft's: first by term, then by index.
///
/// Two logs of one cluster with the same position have the same entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Position {
    /// The term of the last entry.
    pub term: u64,
    /// The index of the last entry.
    pub index: u64,
}

/// A member of an etcd cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdMember {
    /// The id that etcd has assigned to the member.
    pub id: u64,
    /// The name that the member has published last. It is empty if the member has never started.
    pub name: String,
    /// The URLs at which the other members reach the member.
    pub peer_urls: Vec<String>,
    /// Whether the member has no vote.
    pub is_learner: bool,
}

/// What the files of one stopped member of etcd contain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdLog {
    /// The id of the etcd cluster.
    pub cluster_id: u64,
    /// The id of the member to which the files belong.
    pub member_id: u64,
    /// The end of the log, including entries that are not known to be committed.
    pub position: Position,
    /// The highest Raft term that the member has stored.
    pub term: u64,
    /// The revision of the member's database, without the entries that only its log has.
    pub revision: u64,
    /// The members after all entries of the log, in the order of their ids.
    pub members: Vec<EtcdMember>,
    /// Whether the log has a change of the members that is not known to be committed.
    pub has_open_member_change: bool,
}

/// A finished import of a member's database and log. No node uses it before the member finishes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Import {
    /// The end of the log that was replayed.
    pub position: Position,
    /// The term with which the new cluster begins.
    pub term: u64,
    /// The revision after the replay.
    pub revision: u64,
}

/// The source's record that the new cluster begins with its import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The id of the member that has the import.
    pub source: u64,
    /// The members of the new cluster.
    pub members: Vec<EtcdMember>,
    /// The position of each log on which the decision rests, by member id. A member without etcd's
    /// files has no entry.
    pub positions: BTreeMap<u64, Position>,
}

/// The state of a member that has etcd's files, and has not finished.
///
/// The member holds etcd's locks while it reports, so its log cannot change until it exits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// What etcd's files contain.
    pub log: EtcdLog,
    /// The member's stored import. It may be left over from an earlier start.
    pub import: Option<Import>,
    /// Whether the data directory has the file that keeps etcd from starting.
    pub is_fenced: bool,
    /// The member's stored decision. It may be left over from an earlier start.
    pub decision: Option<Decision>,
}

/// What a member has found at the address of another member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Response {
    /// No usable response has arrived, for this reason.
    Silent(String),
    /// The member still runs etcd.
    Etcd,
    /// The member refuses the credentials of the member that asks.
    Refused,
    /// The member has no data, and waits for the new cluster to form. It never had etcd's files,
    /// or it has finished.
    WithoutLog,
    /// The member has no data, and waits for a cluster with other members.
    OtherMembers,
    /// The member has data of paxosd, such as a restored snapshot, and waits for a cluster.
    OtherData,
    /// The member belongs to a cluster of paxosd that has already formed.
    InCluster,
    /// The member takes part in a takeover.
    Report(Box<Report>),
}

/// The latest response of each member that was asked, by member id.
pub type Responses = BTreeMap<u64, Response>;

impl EtcdLog {
    /// Returns the member with this `id`, if the log lists it.
    #[must_use]
    pub fn member(&self, id: u64) -> Option<&EtcdMember> {
        self.members.iter().find(|member| member.id == id)
    }
}

impl Decision {
    /// Returns whether `log` has changed since the decision, which means that etcd has run again.
    #[must_use]
    pub fn is_outdated_by(&self, log: &EtcdLog) -> bool {
        self.positions.get(&log.member_id).is_some_and(|position| *position != log.position)
    }
}
