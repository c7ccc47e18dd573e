//! The table of machines, as a node reports it.

use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TableReport {
    pub epoch: u64,
    pub machines: Vec<TableMachine>,
    /// A digest of the node's file without its machines, which may lag.
    pub settings: String,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TableMachine {
    /// As `etcdctl` shows it.
    pub id: String,
    pub name: String,
    pub member_name: Option<String>,
    pub peer_url: String,
    pub stage: MachineStage,
    /// Whether `paxosd init` has added a machine that will replace it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_successor: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MachineStage {
    Unstarted,
    CatchingUp,
    NotVoting,
    /// It votes, and its new address has not answered yet.
    Moving,
    Voting,
}

impl TableMachine {
    pub fn sentence(&self) -> String {
        format!("{} at {} {}", self.label(), self.peer_url, self.stage.words())
    }

    /// Its name, with that in etcd's API if it differs.
    pub fn label(&self) -> String {
        match self.member_name.as_ref().filter(|it| **it != self.name) {
            Some(member) => format!("{} ({})", self.name, member.escape_debug()),
            None => self.name.clone(),
        }
    }
}

impl MachineStage {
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
