//! The pieces in which a watch receives a revision that is too large to send at once.

use bytes::Bytes;

use super::length_as_u64;
use crate::kv::{Entry, Event};
use crate::types::Revision;

/// A piece of a revision that is too large to send at once. The first piece is `Begin`, and the
/// last is `End`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Piece {
    /// The revision begins.
    Begin {
        /// The revision.
        revision: Revision,
        /// The sum of [`Settings::encoded_len`](super::Settings::encoded_len) over the events that
        /// follow.
        encoded_len: u64,
    },
    /// Complete events, with their values.
    Events(Vec<Event>),
    /// The header of an event that is larger than a piece. Its values follow in `Value` pieces.
    Outline(Outline),
    /// The next bytes of the event that the last `Outline` began: first of its value, then of its
    /// previous value. No piece has bytes of both.
    Value(Bytes),
    /// The revision is complete.
    End,
}

/// An event without its values, which are sent separately.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outline {
    /// The event. Its values are empty.
    pub event: Event,
    /// The length of the event's value, in bytes.
    pub value_len: u64,
    /// Whether the value is valid UTF-8. A JSON encoder needs this before it writes the first byte.
    pub is_text: bool,
    /// The length of the previous value, in bytes.
    pub previous_len: u64,
}

impl Piece {
    /// The memory that the piece takes, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        length_as_u64(match self {
            Self::Begin { .. } | Self::End => 0,
            Self::Events(events) => events.iter().map(Event::bytes).sum(),
            Self::Outline(outline) => outline.event.bytes(),
            Self::Value(value) => value.len(),
        })
    }
}

impl Outline {
    /// Returns the event without its values, together with their lengths.
    #[must_use]
    pub fn of(Event { entry, previous }: &Event) -> Self {
        let without_values = Event {
            entry: entry.without_value(),
            previous: previous.as_ref().map(Entry::without_value),
        };
        Self {
            event: without_values,
            value_len: length_as_u64(entry.value().len()),
            is_text: str::from_utf8(entry.value()).is_ok(),
            previous_len: previous.as_ref().map_or(0, |entry| length_as_u64(entry.value().len())),
        }
    }
}

/// Reassembles the pieces of a large revision into whole events, for callers that cannot use a part
/// of a value.
#[derive(Debug, Default)]
pub struct Assembler {
    /// The event whose values are still arriving.
    outline: Option<Outline>,
    /// The bytes that have arrived so far of the values of the event in `outline`.
    received_value_bytes: Vec<u8>,
}

impl Assembler {
    /// Takes the next piece, and returns the events that it completes.
    pub fn push(&mut self, piece: Piece) -> Vec<Event> {
        match piece {
            Piece::Begin { .. } | Piece::End => *self = Self::default(),
            Piece::Events(events) => return events,
            Piece::Outline(outline) => self.outline = Some(outline),
            Piece::Value(value) => self.received_value_bytes.extend_from_slice(&value),
        }
        self.take_completed_event().into_iter().collect()
    }

    /// Returns the event in `outline` with its values, once all their bytes have arrived.
    fn take_completed_event(&mut self) -> Option<Event> {
        let received_bytes = length_as_u64(self.received_value_bytes.len());
        let Outline { event, value_len, .. } = self.outline.take_if(|outline| {
            outline.value_len.saturating_add(outline.previous_len) <= received_bytes
        })?;
        let values = std::mem::take(&mut self.received_value_bytes);
        let (value, previous) = values.split_at_checked(usize::try_from(value_len).ok()?)?;
        let with_value =
            |entry: Entry, value| Entry::new(entry.key().clone(), *entry.head(), value);
        let previous = event.previous.map(|entry| with_value(entry, previous));
        Some(Event { entry: with_value(event.entry, value), previous })
    }
}
