//! The report of the Kubernetes controller, as a node passes it on.

use serde::{Deserialize, Serialize};

/// What the controller has last said about the configuration file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ControllerReport {
    /// The state of the edit; see [`ControllerState`]. A newer controller may use other words.
    pub state: String,
    /// The reason for the state, in English sentences on one line.
    pub reason: String,
    /// When this state and reason began, in the format of RFC 3339.
    pub since: String,
    /// When the controller last wrote the report, in seconds since 1970.
    pub heartbeat_s: u64,
    /// The age of the heartbeat by the node's clock, in seconds.
    pub age_s: u64,
    /// Whether the report is about the text that the node's normal file has now.
    pub is_about_present_file: bool,
}

/// How far the controller is with an edit of the configuration file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ControllerState {
    /// The cluster matches the file.
    Applied,
    /// The controller is changing the cluster.
    InProgress,
    /// The controller cannot continue, and a person must probably act.
    Waiting,
    /// The file has a mistake, or asks for a change that the controller does not make.
    Rejected,
}

impl ControllerReport {
    /// Returns the state of the node's present file. Returns `None` if the report is about another
    /// text, or has an unknown state.
    #[must_use]
    pub fn present_state(&self) -> Option<ControllerState> {
        let state = ControllerState::ALL.into_iter().find(|state| state.word() == self.state);
        state.filter(|_| self.is_about_present_file)
    }
}

impl ControllerState {
    /// All states.
    pub const ALL: [Self; 4] = [Self::Applied, Self::InProgress, Self::Waiting, Self::Rejected];

    /// Returns the state as the report spells it.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Applied => "applied",
            Self::InProgress => "in progress",
            Self::Waiting => "waiting",
            Self::Rejected => "rejected",
        }
    }
}
