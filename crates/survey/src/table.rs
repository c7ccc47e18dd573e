//! The table of machines, as a node reports it.

use serde::{Deserialize, Serialize};

/// The table that one node knows.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TableReport {
    /// The number of the epoch that has it.
    pub epoch: u64,
    /// Its rows.
    pub machines: Vec<TableMachine>,
    /// A digest of the node's file without its machines, which may lag.
    pub settings: String,
    /// Why the machines of that file do not count, if they do not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub void_line: Option<String>,
}

/// A machine in the table.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TableMachine {
    /// As `etcdctl` shows it.
    pub id: String,
    /// Its name in the configuration.
    pub name: String,
    /// Its name in etcd's API.
    pub member_name: Option<String>,
    /// Where the other machines reach it.
    pub peer_url: String,
    /// Whether it votes.
    pub stage: MachineStage,
    /// Whether `paxosd init` has added a machine that will replace it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_successor: bool,
}

/// How far a machine is on its way to a vote.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MachineStage {
    /// It was added, and has not started yet.
    Unstarted,
    /// It will vote when it has caught up.
    CatchingUp,
    /// It votes only after a promotion.
    NotVoting,
    /// It votes, and its new address has not answered yet.
    Moving,
    /// It votes.
    Voting,
}

impl TableMachine {
    /// Its name, address and stage, for people.
    #[must_use]
    pub fn sentence(&self) -> String {
        format!("{} at {} {}", self.label(), self.peer_url, self.stage.words())
    }

    /// Its name, with that in etcd's API if it differs.
    #[must_use]
    pub fn label(&self) -> String {
        match self.member_name.as_ref().filter(|it| **it != self.name) {
            Some(member) => format!("{} ({})", self.name, member.escape_debug()),
            None => self.name.clone(),
        }
    }
}

impl MachineStage {
    /// What follows the name of a machine at this stage.
    #[must_use]
    pub const fn words(self) -> &'static str {
        match self {
            Self::Unstarted => "has not started yet",
            Self::CatchingUp => "votes when it has caught up",
            Self::NotVoting => "does not vote",
            Self::Moving => "does not answer at this new address yet",
            Self::Voting => "votes",
        }
    }
}
