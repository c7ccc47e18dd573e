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

/// One page of values of the list. They have consecutive indices, unless some values are
/// [`omitted`](Self::omitted), or the page has the newest values and passes the gap of a restore.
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
    /// The id of the request that appended the last value before the next page, for
    /// [`Values::after_request`](crate::Values::after_request).
    pub last_request_id: Option<String>,
    /// The names of the values that have one, in order.
    #[serde(default)]
    pub keys: Vec<ValueName>,
    /// How many values the page leaves out. By default, those are the events of callers that are
    /// limited to prefixes. [`Values::unfiltered`](crate::Values::unfiltered) reads them too.
    #[serde(default)]
    pub omitted: u64,
    /// The index of each value, unless the page has a value at each of its indices.
    indices: Option<Vec<u64>>,
    /// Whether the list has values before the page.
    #[serde(default)]
    pub has_older: bool,
    /// Whether the list has values after the page. `None` from nodes before 0.6.0.
    has_more: Option<bool>,
    /// The index after the page, if the node has sent it.
    #[serde(rename = "next_index")]
    end_index: Option<u64>,
}

impl ValuesPage {
    /// Returns whether the list has values after the page.
    #[must_use]
    pub fn has_more(&self) -> bool {
        self.has_more.unwrap_or_else(|| self.next_index() <= self.delivered_index)
    }

    /// Returns the index at which the next page begins.
    #[must_use]
    pub fn next_index(&self) -> u64 {
        self.first_index.saturating_add(self.value_count()).max(self.end_index.unwrap_or(0))
    }

    /// Returns the index of each item of `values`.
    pub fn indices(&self) -> impl Iterator<Item = u64> {
        // A node before 0.6.0 lists no indices, and omits either all named values or none.
        let omits_named = self.next_index() - self.first_index > self.value_count();
        let is_named = |index| self.keys.binary_search_by_key(&index, |name| name.index).is_ok();
        let unlisted = self.indices.is_none().then(|| self.first_index..self.next_index());
        let unlisted =
            unlisted.into_iter().flatten().filter(move |index| !(omits_named && is_named(*index)));
        self.indices.iter().flatten().copied().chain(unlisted)
    }

    /// Returns the index of the value that `last_request_id` has appended, or an index in the gap
    /// after it.
    pub(crate) fn last_index(&self) -> u64 {
        let listed = self.indices.as_deref().filter(|_| self.omitted == 0).and_then(<[_]>::last);
        listed.copied().unwrap_or_else(|| self.next_index().saturating_sub(1))
    }

    pub(crate) fn value_count(&self) -> u64 {
        u64::try_from(self.values.len()).unwrap_or(u64::MAX)
    }
}
