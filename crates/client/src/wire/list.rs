//! What nodes say about the list.

use serde::Deserialize;
use serde_json::value::RawValue;

/// The response to the append of one value.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct Appended {
    /// The position of the value in the list, from 1 on.
    pub index: u64,
    /// The slot of the log that has it.
    pub slot: Option<u64>,
    /// Names the request in the nodes' logs.
    pub request_id: Option<String>,
}

/// The response to the append of several values.
#[derive(Debug, Clone, Copy, Deserialize)]
#[non_exhaustive]
pub struct AppendedAll {
    /// The index of the first.
    pub first_index: u64,
    /// The index of the last.
    pub last_index: u64,
}

/// Values of the list, without a gap.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct ValuesPage {
    /// The JSON of each value, as it was sent. `serde_json::from_str(value.get())` decodes it.
    pub values: Vec<Box<RawValue>>,
    /// The index of the first.
    #[serde(default)]
    pub first_index: u64,
    /// The newest index that the node knows.
    #[serde(default)]
    pub delivered_index: u64,
    /// Names this list. Each restore begins another history. Older nodes do not send it.
    pub history: Option<String>,
    /// The write of the last value, for [`Values::after_request`](crate::Values::after_request).
    pub last_request_id: Option<String>,
}

impl ValuesPage {
    /// The index after the last value.
    #[must_use]
    pub fn next_index(&self) -> u64 {
        self.first_index.saturating_add(u64::try_from(self.values.len()).unwrap_or(u64::MAX))
    }
}
