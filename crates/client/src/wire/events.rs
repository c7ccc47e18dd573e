//! The JSON forms of events, which are values of the replicated list that have a name.

use base64::DecodeError;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::from_text_or_base64;

/// An event: a value that was appended to the replicated list together with a name.
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "EventFields")]
#[non_exhaustive]
pub struct Event {
    /// The position of the event in the list.
    pub index: u64,
    /// The name of the event.
    pub key: Bytes,
    /// The leader's time for the event, in RFC 3339 format. It can decrease from one event to the
    /// next, so order events by their index.
    pub time: String,
    /// The JSON of the value, as it was sent. Decode it with `serde_json::from_str(value.get())`.
    pub value: Box<RawValue>,
}

/// The JSON form of an `Event`.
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
        Ok(Self { index, key: from_text_or_base64(key.map(Into::into), key_base64)?, time, value })
    }
}

/// The matching events in one scanned range of the list. There may be none.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct EventsPage {
    /// The events, in the order of the list, or newest first after
    /// [`Events::reverse`](crate::Events::reverse).
    pub events: Vec<Event>,
    /// The index after the scanned range. In reverse, it is the first index of that range.
    pub next_index: u64,
    /// The newest index of the list that the responding node knows.
    pub delivered_index: u64,
    /// The position at the end of the scanned range. Pass it to
    /// [`Events::after`](crate::Events::after) to continue there.
    pub cursor: String,
    /// The index at which the list begins. If it is above 1, older events may have been deleted.
    /// `None` from nodes before 0.5.0.
    pub oldest_index: Option<u64>,
    /// Whether the read has reached back to values that retention has deleted, so that older events
    /// may be missing. This is set in the page with the oldest events.
    #[serde(default)]
    pub reached_cut: bool,
    /// Whether further events may follow. `None` from nodes before 0.6.0.
    has_more: Option<bool>,
    /// The same, in a reverse page from any node.
    more: Option<bool>,
}

impl EventsPage {
    /// Returns whether further events may follow in the direction of the read.
    #[must_use]
    pub fn has_more(&self) -> bool {
        self.has_more.or(self.more).unwrap_or(self.next_index <= self.delivered_index)
    }

    /// Returns whether a node of version 0.5.0 has passed the request on, and so has dropped the
    /// options that it does not know.
    pub(crate) const fn is_from_older_node(&self) -> bool {
        self.has_more.is_none()
    }
}

/// The name of a value in a [`ValuesPage`](crate::ValuesPage).
#[derive(Debug, Clone, Deserialize)]
#[serde(try_from = "ValueNameFields")]
#[non_exhaustive]
pub struct ValueName {
    /// The position of the value in the list.
    pub index: u64,
    /// The name with which the value was appended.
    pub key: Bytes,
}

/// The JSON form of a `ValueName`.
#[derive(Deserialize)]
struct ValueNameFields {
    index: u64,
    key: Option<String>,
    key_base64: Option<String>,
}

impl TryFrom<ValueNameFields> for ValueName {
    type Error = DecodeError;

    fn try_from(fields: ValueNameFields) -> Result<Self, DecodeError> {
        let ValueNameFields { index, key, key_base64 } = fields;
        Ok(Self { index, key: from_text_or_base64(key.map(Into::into), key_base64)? })
    }
}
