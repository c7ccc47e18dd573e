//! Values of the list with their names.

use base64::DecodeError;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::from_fields;

/// A value of the list that has a name.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "EventFields")]
#[non_exhaustive]
pub struct Event {
    /// Its position in the list.
    pub index: u64,
    /// Its name.
    pub key: Bytes,
    /// The leader's time, as in RFC 3339. It can fall, so order events by their index.
    pub time: String,
    /// Its JSON, as it was sent. `serde_json::from_str(value.get())` decodes it.
    pub value: Box<RawValue>,
}

#[derive(Deserialize)]
struct EventFields {
    index: u64,
    key: Option<String>,
    key_base64: Option<String>,
    time: String,
    value: Box<RawValue>,
}

impl TryFrom<EventFields> for Event {
    type Error = DecodeError;

    fn try_from(fields: EventFields) -> Result<Self, DecodeError> {
        let EventFields { index, key, key_base64, time, value } = fields;
        Ok(Self { index, key: from_fields(key.map(Into::into), key_base64)?, time, value })
    }
}

/// The events in a part of the list. There may be none.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct EventsPage {
    /// In the order of the list.
    pub events: Vec<Event>,
    /// The index after that part.
    pub next_index: u64,
    /// The newest index that the node knows.
    pub delivered_index: u64,
    /// The end of that part, for [`Events::after`](crate::Events::after).
    pub cursor: String,
}
