//! Responses about the list of values.

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::ValueName;

/// The response to the append of one value.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct Appended {
    /// The position of the value in the list. The first value has the index 1.
    pub index: u64,
    /// The Paxos slot in which the value was chosen.
    pub slot: Option<u64>,
    /// The id that identifies the request in the nodes' logs.
    pub request_id: Option<String>,
}

/// The response to the append of several values.
#[derive(Debug, Clone, Copy, Deserialize)]
#[non_exhaustive]
pub struct AppendedAll {
    /// The index of the first appended value.
    pub first_index: u64,
    /// The index of the last appended value.
    pub last_index: u64,
}

/// One page of values of the list. They have consecutive indices, unless the reader has asked for
/// [unnamed](crate::Values::unnamed) values only.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct ValuesPage {
    /// The JSON of each value, as it was sent. `serde_json::from_str(value.get())` decodes it.
    pub values: Vec<Box<RawValue>>,
    /// The index at which the page begins.
    #[serde(default)]
    pub first_index: u64,
    /// The newest index of the list that the responding node knows.
    #[serde(default)]
    pub delivered_index: u64,
    /// An id of the list of values that changes each time that the cluster is restored. `None` from
    /// nodes of older versions.
    pub history: Option<String>,
    /// The id of the request that appended the page's last value, for
    /// [`Values::after_request`](crate::Values::after_request).
    pub last_request_id: Option<String>,
    /// The names of the values that have one, in order. A caller that is limited to a prefix of
    /// keys can append only such values. Nodes before 0.5.0 send no names.
    #[serde(default)]
    pub keys: Vec<ValueName>,
    /// The index after the page, if the node has sent it.
    #[serde(rename = "next_index")]
    end_index: Option<u64>,
}

impl ValuesPage {
    /// Returns the index after the page's last value.
    #[must_use]
    pub fn next_index(&self) -> u64 {
        self.first_index.saturating_add(self.value_count()).max(self.end_index.unwrap_or(0))
    }

    /// Returns the index of each item of `values`.
    pub fn indices(&self) -> impl Iterator<Item = u64> {
        let omits_named = self.next_index() - self.first_index > self.value_count();
        let is_named = |index| self.keys.binary_search_by_key(&index, |name| name.index).is_ok();
        (self.first_index..self.next_index())
            .filter(move |index| !(omits_named && is_named(*index)))
    }

    fn value_count(&self) -> u64 {
        u64::try_from(self.values.len()).unwrap_or(u64::MAX)
    }
}
