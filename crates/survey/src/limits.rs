//! A node's report of how much of its shared limits, such as connections, callers are using.

use serde::{Deserialize, Serialize};

/// How much of a limit is in use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Used {
    /// The limit.
    #[serde(flatten)]
    pub what: Limited,
    /// How much of it is in use.
    pub taken: usize,
    /// How much of it may be used.
    pub max: usize,
    /// The caller that uses the most, and how much it uses, if that is known.
    pub largest: Option<(String, usize)>,
}

/// What is limited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "what", rename_all = "snake_case")]
pub enum Limited {
    /// The limit on the busy connections at this port.
    Connections {
        /// The number of the port.
        port: u16,
    },
    /// The limit on the memory for watches, in bytes.
    Watches,
    /// A limit that a node of a newer version has reported, and that this version does not know.
    #[serde(other)]
    Unknown,
}

impl Used {
    /// Returns the percentage of the limit that is in use, from 0 to 100.
    #[must_use]
    pub fn percent(&self) -> u64 {
        let percent = (100 * self.taken.min(self.max)).checked_div(self.max);
        percent.and_then(|percent| percent.try_into().ok()).unwrap_or(0)
    }
}
