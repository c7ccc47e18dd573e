//! Decides how member calls and file edits change the [table of machines](crate::types::machines).
//!
//! etcd's tools change the members through API calls, and never touch the configuration of the
//! other machines. So from the first such call on, each epoch carries a table of the machines and
//! their addresses, which takes precedence over the files.
//!
//! - [`MemberCall`] is an administrator's request, and `draft` computes the next table from it. The
//!   leader proposes that table in the command that ends the epoch; see
//!   [`Proposer::poll_call`](super::proposer::Proposer::poll_call). The
//!   [coordinator](super::coordinator) takes calls and edits to the leader.
//! - [`LocalMemberTable`] is one machine's copy of the table, which decides whom that machine
//!   connects to. `edit` finds and validates the changes in its configuration file or flags.
//! - [`Start`] decides whether a machine forms a cluster, joins one or resumes, and [`Life`]
//!   whether it serves callers.
//!
//! docs/internals/protocol.md, "The table of machines", has the rules.

mod draft;
mod edit;
mod life;
mod member_table;
mod start;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

pub(super) use self::draft::MembershipDraft;
pub use self::edit::{File, VoidLine};
pub use self::life::{FormedAlone, Life, PeerCluster, SecondClusterCheck, ServiceRefusal};
pub use self::member_table::{LocalMemberTable, Notes};
pub use self::start::{
    Directory, Intent, List, NamedAddress, Order, Peers, Start, StartRefusal, is_address_of_another,
};
use crate::types::machines::{Entry, Machine, MemberId, PeerAddress, Table};
use crate::types::planted::{Bug, planted};
use crate::types::xxh3::xxh3_64;
use crate::types::{Epoch, NodeId};

/// The key under which a proposer publishes [`file_report`] or [`LocalMemberTable::report`] by
/// gossip.
pub const MACHINES_KEY: &str = "machines";

/// The gossip value that each proposer has published under [`MACHINES_KEY`]: an epoch number, and a
/// digest of its configured machines or of its pending edit.
pub type Reports<'a> = BTreeMap<NodeId, &'a str>;

/// The changed machine entries (*lines*) of a configuration file, by machine number. `None` stands
/// for a deleted line.
pub type FileEdit = BTreeMap<u64, Option<Machine>>;

/// A request to read or change the table of machines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberCall {
    /// Reads the table of machines without changing it. A quorum confirms that it is the newest.
    Read,
    /// Adds an entry for a machine that is not running yet.
    Add(NewMachine),
    /// Marks a machine as started, after it has proved that it listens at its address. The string
    /// is its name in etcd's API, if it has one.
    Start(MemberId, Option<String>),
    /// Makes a machine a voting member, if it has caught up.
    Promote(MemberId),
    /// Gives a machine another address.
    Update(MemberId, PeerAddress),
    /// Completes a change of address: the machine has responded at this new address, so the table
    /// of machines drops the old one.
    Arrive(MemberId, PeerAddress),
    /// Takes a machine out of the cluster.
    Remove(MemberId),
    /// Takes several machines out of the cluster in one change, or none of them.
    RemoveAll(Vec<MemberId>),
    /// Applies an edit of the configuration file. The number is that of the epoch for which the
    /// edit was made, and the edit is ignored in any other epoch.
    Edit(u64, FileEdit),
}

/// A machine to add.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMachine {
    /// The id of the new member. The caller picks it at random, so that a retry finds the existing
    /// entry.
    pub id: MemberId,
    /// The address at which the machine will listen.
    pub address: PeerAddress,
    /// Whether the machine is a learner in etcd's sense: it votes only after an explicit `Promote`.
    pub is_learner: bool,
    /// The number of the machine that is removed when the new one is promoted.
    pub replaces: Option<u64>,
    /// The lowest number that the machine may get. Lower numbers may have belonged to machines that
    /// left before the cluster had a table of machines.
    pub number_min: u64,
}

/// Why a [`MemberCall`] has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum CallRefusal {
    /// This proposer is not the leader, so the caller must ask another one.
    #[error("no leader answers")]
    NotLeader,
    /// The request timed out. If the change had begun, it may still complete.
    #[error("the change has not finished in time")]
    Timeout,
    /// The cluster's format version is below 9, which a table of machines needs.
    #[error("not all machines run a version that changes members by call")]
    Format,
    /// The cluster has no table of machines yet, and none can be built, because the machines'
    /// configuration files disagree.
    #[error("most machines must list the same machines, and all members among them")]
    FilesDiffer,
    /// The table of machines has no such member.
    #[error("the cluster has no such machine")]
    NotFound,
    /// Another machine has this address.
    #[error("another machine has this address")]
    AddressTaken,
    /// All node ids are in use.
    #[error("the cluster has too many machines")]
    Full,
    /// The machine already votes, or will be promoted automatically.
    #[error("the machine needs no promotion")]
    NotLearner,
    /// The machine that is to be promoted is down, or has not caught up.
    #[error("the machine has not caught up")]
    Behind,
    /// No acceptor or no learner would be left.
    #[error("no voting machine would be left")]
    LastMember,
    /// Too many of the remaining machines are down.
    #[error("the remaining machines would have no quorum")]
    NoQuorum,
}

impl CallRefusal {
    /// Returns whether a call that has failed for this reason may still take effect. `has_begun`
    /// says whether a leader may have proposed the change.
    #[must_use]
    pub const fn leaves_outcome_open(self, has_begun: bool) -> bool {
        has_begun && matches!(self, Self::NotLeader | Self::Timeout)
    }
}

impl fmt::Display for MemberCall {
    /// Describes the request for the audit log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let describe = |address: &PeerAddress| {
            format!("{:.253}, port {}", address.host.escape_debug().to_string(), address.port)
        };
        match self {
            Self::Read => write!(f, "read the members"),
            Self::Add(new) => {
                write!(f, "add member {} at {}", new.id, describe(&new.address))?;
                new.replaces.map_or(Ok(()), |number| write!(f, ", in place of machine {number}"))
            }
            Self::Start(id, _) => write!(f, "let member {id} join"),
            Self::Promote(id) => write!(f, "promote member {id}"),
            Self::Update(id, address) => write!(f, "move member {id} to {}", describe(address)),
            Self::Arrive(id, address) => write!(f, "confirm member {id} at {}", describe(address)),
            Self::Remove(id) => write!(f, "remove member {id}"),
            Self::RemoveAll(ids) => {
                let ids: Vec<_> = ids.iter().map(MemberId::to_string).collect();
                write!(f, "remove members {}", ids.join(", "))
            }
            Self::Edit(_, edit) => write!(f, "edit the machines {:?}", edit.keys()),
        }
    }
}

/// Returns what a machine publishes by gossip while the cluster has no table of machines: a digest
/// of the machines in its configuration `file`.
#[must_use]
pub fn file_report(file: &[Machine]) -> String {
    format_gossip_report(
        0,
        &file.iter().map(|machine| (machine.number, Some(machine.clone()))).collect(),
    )
}

/// Builds the cluster's first table of machines from the leader's configuration `file`. Returns
/// `None` unless a majority of the voting machines announces the same file by gossip. `groups`
/// holds the node ids for later machines; see [`Table::of_file`].
#[must_use]
pub fn first_table(
    epoch: &Epoch,
    (file, groups): (&[Machine], Vec<[NodeId; 4]>),
    reports: &Reports<'_>,
) -> Option<Table> {
    let is_agreed =
        machines_blocking_majority(epoch, file.iter(), &file_report(file), reports).is_empty();
    (is_agreed || planted(Bug::TableFromOneFile)).then(|| Table::of_file(file, groups))
}

/// Returns whether the leader may send the cluster's shared secret key to the address of `entry`.
/// That is allowed only until the machine has joined. Later, a foreign process may be listening at
/// that address.
#[must_use]
pub fn gets_key(entry: &Entry) -> bool {
    !entry.has_started || planted(Bug::KeyAfterStart)
}

/// Formats a gossip report: the epoch number and a digest of `lines`. The epoch is included because
/// gossip can be late, and an old report must not confirm a later edit.
fn format_gossip_report(epoch: u64, lines: &FileEdit) -> String {
    let json = serde_json::to_vec(lines).expect("lines have only texts and numbers");
    format!("{epoch} {:016x}", xxh3_64(&json))
}

/// Returns the epoch number in a gossip report.
fn reported_epoch(report: &str) -> Option<u64> {
    report.split(' ').next()?.parse().ok()
}

/// Returns the voting `machines` that have not published the report `wanted` by gossip. Returns an
/// empty list if a majority has published it.
fn machines_blocking_majority<'m>(
    epoch: &Epoch,
    machines: impl Iterator<Item = &'m Machine>,
    wanted: &str,
    reports: &Reports<'_>,
) -> Vec<&'m Machine> {
    let disagrees = |machine: &&Machine| reports.get(&machine.proposer().node()) != Some(&wanted);
    let disagreeing: Vec<_> =
        machines.filter(|machine| machine.votes_in(epoch)).filter(disagrees).collect();
    if 2 * disagreeing.len() < epoch.acceptors.len() { Vec::new() } else { disagreeing }
}

/// Returns the machine with this `number`.
fn find_machine(machines: &[Machine], number: u64) -> Option<&Machine> {
    machines.iter().find(|machine| machine.number == number)
}
