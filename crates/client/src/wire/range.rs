//! The range request of etcd's JSON API, which the client uses for keys that are too long for a
//! URL. That API encodes numbers as strings.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};

use super::from_text_or_base64;
use crate::{Entry, Error, Result};

/// A request for the keys with `prefix` that sort after the key `after`.
pub(crate) struct RangeRequest<'a> {
    pub(crate) prefix: &'a [u8],
    pub(crate) after: &'a [u8],
    /// The maximum number of keys to return.
    pub(crate) limit: u64,
    /// The revision at which to read, or 0 for the newest.
    pub(crate) revision: u64,
    pub(crate) allows_stale_reads: bool,
    pub(crate) with_values: bool,
}

impl RangeRequest<'_> {
    pub(crate) fn to_json(&self) -> Value {
        let mut end = self.prefix.to_vec();
        while end.pop_if(|last| *last == u8::MAX).is_some() {}
        // In etcd's API, a `range_end` of a single zero byte means that there is no upper bound.
        let last = end.pop().map_or(0, |last| last + 1);
        end.push(last);
        json!({
            "key": STANDARD.encode([self.after, b"\0"].concat()),
            "range_end": STANDARD.encode(end),
            "limit": self.limit.to_string(),
            "revision": self.revision.to_string(),
            "serializable": self.allows_stale_reads,
            "keys_only": !self.with_values,
        })
    }
}

/// The fields of etcd's range response that the client uses.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct RangeResponse {
    pub(crate) kvs: Vec<KeyValue>,
    /// Whether the range has more keys than `kvs` contains.
    pub(crate) more: bool,
}

/// A key in etcd's range response. `key` and `value` are in base64, and the numbers are decimal
/// strings.
#[derive(Deserialize)]
pub(crate) struct KeyValue {
    key: Option<String>,
    value: Option<String>,
    mod_revision: String,
    create_revision: String,
    version: String,
    lease: Option<String>,
}

impl KeyValue {
    pub(crate) fn into_entry(self) -> Result<Entry> {
        let bytes = |coded| from_text_or_base64(None, coded).map_err(Error::invalid_response);
        let number = |text: &str| text.parse().map_err(Error::invalid_response);
        let lease = self.lease.map(|it| it.parse()).transpose().map_err(Error::invalid_response)?;
        Ok(Entry {
            key: bytes(self.key)?,
            value: bytes(self.value)?,
            revision: number(&self.mod_revision)?,
            created_revision: number(&self.create_revision)?,
            version: number(&self.version)?,
            lease: lease.filter(|id| *id != 0),
            time: None,
            caller: None,
            cause: None,
        })
    }
}
