//! Decides how calls and edits change the [table of machines](crate::types::machines).
//!
//! - [`MemberCall`] is what an administrator asks for, and `draft` makes the next table from it.
//!   The leader seals that table: [`Proposer::poll_call`](super::proposer::Proposer::poll_call).
//! - [`Roster`] is one machine's copy of the table. It says whom that machine dials and admits.
//!   `edit` finds and checks the changes of its file or flags.
//! - [`Start`] says whether a machine forms, joins or resumes, and [`Life`] whether it serves.
//!
//! docs/internals/protocol.md, "The table of machines", has the rules.

mod draft;
mod edit;
mod life;
mod roster;
mod start;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

pub(super) use self::draft::Draft;
pub use self::edit::{File, VoidLine};
pub use self::life::{Life, ServiceRefusal};
pub use self::roster::{Notes, Roster};
pub use self::start::{
    Directory, Intent, List, NamedAddress, Order, Peers, Start, StartRefusal, is_address_of_another,
};
use crate::types::machines::{Entry, Machine, MemberId, PeerAddress, Table};
use crate::types::xxh3::xxh3_64;
use crate::types::{Bug, Epoch, NodeId, planted};

/// The key under which a proposer publishes [`file_report`] or [`Roster::report`] by gossip.
pub const MACHINES_KEY: &str = "machines";

/// What the proposers have published under [`MACHINES_KEY`].
pub type Reports<'a> = BTreeMap<NodeId, &'a str>;

/// The changed lines of a file, by the numbers of their machines. `None` stands for a deleted line.
pub type FileEdit = BTreeMap<u64, Option<Machine>>;

/// A change of the table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberCall {
    /// Changes nothing. A quorum confirms that the table is the newest.
    Read,
    /// Makes an entry for a machine that does not run yet.
    Add(NewMachine),
    /// The machine has proved that it listens at its address. It may have a name for etcd's API.
    Start(MemberId, Option<String>),
    /// Gives a machine its vote, if it has caught up.
    Promote(MemberId),
    /// Gives a machine another address.
    Update(MemberId, PeerAddress),
    /// The machine has answered at this new address, so the table forgets the old one.
    Arrive(MemberId, PeerAddress),
    /// Takes a machine out of the cluster.
    Remove(MemberId),
    /// Applies an edit of the file, if the epoch still has this number.
    Edit(u64, FileEdit),
}

/// A machine to add.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMachine {
    /// The caller draws it, so a retry finds the entry.
    pub id: MemberId,
    /// Where it will listen.
    pub address: PeerAddress,
    /// Whether only a call promotes it.
    pub is_learner: bool,
    /// The number of the machine that leaves when this one gets its vote.
    pub replaces: Option<u64>,
    /// Its lowest possible number. Machines that left before the table began may have lower ones.
    pub number_min: u64,
}

/// Why a call has not ended with its change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum CallRefusal {
    /// The caller must ask the leader.
    #[error("no leader answers")]
    NotLeader,
    /// The change may still happen, if the call has begun it.
    #[error("the change has not finished in time")]
    Timeout,
    /// Format version 9 is not in force.
    #[error("not all machines run a version that changes members by call")]
    Format,
    /// No table can be made from the files.
    #[error("most machines must list the same machines, and all members among them")]
    FilesDiffer,
    /// The table has no such machine.
    #[error("the cluster has no such machine")]
    NotFound,
    /// Another machine has this address.
    #[error("another machine has this address")]
    AddressTaken,
    /// All node ids are in use.
    #[error("the cluster has too many machines")]
    Full,
    /// The machine votes already, or gets its vote by itself.
    #[error("the machine needs no promotion")]
    NotLearner,
    /// The machine is down, or behind.
    #[error("the machine has not caught up")]
    Behind,
    /// No acceptor or no learner would be left.
    #[error("no voting machine would be left")]
    LastMember,
    /// Too many of the remaining machines are down.
    #[error("the remaining machines would have no quorum")]
    NoQuorum,
}

impl fmt::Display for MemberCall {
    /// For the audit trail.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at = |it: &PeerAddress| {
            format!("{:.253}, port {}", it.host.escape_debug().to_string(), it.port)
        };
        match self {
            Self::Read => write!(f, "read the members"),
            Self::Add(new) => {
                write!(f, "add member {} at {}", new.id, at(&new.address))?;
                new.replaces.map_or(Ok(()), |number| write!(f, ", in place of machine {number}"))
            }
            Self::Start(id, _) => write!(f, "let member {id} join"),
            Self::Promote(id) => write!(f, "promote member {id}"),
            Self::Update(id, address) => write!(f, "move member {id} to {}", at(address)),
            Self::Arrive(id, address) => write!(f, "confirm member {id} at {}", at(address)),
            Self::Remove(id) => write!(f, "remove member {id}"),
            Self::Edit(_, edit) => write!(f, "edit the machines {:?}", edit.keys()),
        }
    }
}

/// What a machine with this `file` tells the others, while it knows no table.
#[must_use]
pub fn file_report(file: &[Machine]) -> String {
    report(0, &file.iter().map(|it| (it.number, Some(it.clone()))).collect())
}

/// The table with which the first call begins: that of the leader's `file`, if most voting machines
/// have the same. `groups` is for [`Table::of_file`].
#[must_use]
pub fn first_table(
    epoch: &Epoch,
    (file, groups): (&[Machine], Vec<[NodeId; 4]>),
    reports: &Reports<'_>,
) -> Option<Table> {
    let is_agreed = unconfirmed(epoch, file.iter(), &file_report(file), reports).is_empty();
    (is_agreed || planted(Bug::TableFromOneFile)).then(|| Table::of_file(file, groups))
}

/// Whether the leader may send the nodes' key to the address of `entry`. Once its machine has
/// joined, whoever listens there may be somebody else.
#[must_use]
pub fn gets_key(entry: &Entry) -> bool {
    !entry.has_started || planted(Bug::KeyAfterStart)
}

/// It names the epoch, because gossip can be late.
fn report(epoch: u64, lines: &FileEdit) -> String {
    let json = serde_json::to_vec(lines).expect("lines have only texts and numbers");
    format!("{epoch} {:016x}", xxh3_64(&json))
}

/// Those of the voting `machines` that do not report `wanted`, unless they are a minority.
fn unconfirmed<'m>(
    epoch: &Epoch,
    machines: impl Iterator<Item = &'m Machine>,
    wanted: &str,
    reports: &Reports<'_>,
) -> Vec<&'m Machine> {
    let lacks = |it: &&Machine| reports.get(&it.proposer().node()) != Some(&wanted);
    let lacking: Vec<_> = machines.filter(|it| it.votes_in(epoch)).filter(lacks).collect();
    if 2 * lacking.len() < epoch.acceptors.len() { Vec::new() } else { lacking }
}

fn line_of(machines: &[Machine], number: u64) -> Option<&Machine> {
    machines.iter().find(|it| it.number == number)
}
