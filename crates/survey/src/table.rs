//! The cluster's table of machines, in the form in which a node's status report contains it.

use serde::{Deserialize, Serialize};

/// One node's view of the table of machines.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TableReport {
    /// The number of the epoch that contains this table of machines.
    pub epoch: u64,
    /// The machines in the table.
    pub machines: Vec<TableMachine>,
    /// A digest of the node's configuration file. It excludes the list of machines, which may
    /// legitimately be out of date.
    pub settings: String,
    /// Why a line in the list of machines in the node's configuration file is invalid, if one is.
    /// The node then ignores that list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub void_line: Option<String>,
}

/// A machine in the table.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct TableMachine {
    /// The member id, as `etcdctl` shows it.
    pub id: String,
    /// The machine's name in the configuration.
    pub name: String,
    /// The machine's name in etcd's API.
    pub member_name: Option<String>,
    /// The URL at which the other machines reach this machine.
    pub peer_url: String,
    /// How far the machine is in joining the cluster.
    pub stage: MachineStage,
    /// Whether `paxosd init` has added a machine that will replace this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_successor: bool,
    /// The names of the machines that leave when this machine gets its vote.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<String>,
}

/// How far a machine is in becoming a voting member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MachineStage {
    /// The machine was added to the cluster, but has not started yet.
    Unstarted,
    /// The machine will vote once it has caught up.
    CatchingUp,
    /// The machine will vote only after it is promoted.
    NotVoting,
    /// The machine votes. Its address was changed, and it has not responded at the new address yet.
    Moving,
    /// The machine votes.
    Voting,
}

impl TableMachine {
    /// Describes the machine's name, address and stage, and which machines it will replace.
    #[must_use]
    pub fn sentence(&self) -> String {
        let sentence = format!("{} at {} {}", self.label(), self.peer_url, self.stage.words());
        if self.replaces.is_empty() {
            return sentence;
        }
        format!("{sentence}, and will replace {}", self.replaces.join(", "))
    }

    /// Returns the machine's name, followed by its name in etcd's API if that differs.
    #[must_use]
    pub fn label(&self) -> String {
        match self.member_name.as_ref().filter(|name| **name != self.name) {
            Some(member) => format!("{} ({})", self.name, member.escape_debug()),
            None => self.name.clone(),
        }
    }
}

impl MachineStage {
    /// Returns a phrase that describes a machine at this stage, such as `does not vote`. It follows
    /// the machine's name in a sentence.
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
