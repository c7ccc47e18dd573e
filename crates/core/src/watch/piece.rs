//! The pieces in which a large revision reaches one watch.

use bytes::Bytes;

use super::bytes;
use crate::kv::{Entry, Event};
use crate::types::Revision;

/// A piece of a revision. `Begin` is the first one and `End` the last one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Piece {
    /// The revision begins.
    Begin {
        /// The revision.
        revision: Revision,
        /// The sum of [`Settings::encoded_len`](super::Settings::encoded_len) over its events.
        encoded_len: u64,
    },
    /// Whole events.
    Events(Vec<Event>),
    /// An event that is larger than a piece. Its values follow.
    Outline(Outline),
    /// The next bytes of the outlined event: first of its value, then of its previous value. No
    /// piece has bytes of both.
    Value(Bytes),
    /// The revision is complete.
    End,
}

/// An event without its values.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Outline {
    /// The event. Its values are empty.
    pub event: Event,
    /// The length of its value.
    pub value_len: u64,
    /// Whether its value is UTF-8. JSON must know that before the first byte.
    pub is_text: bool,
    /// The length of its previous value.
    pub previous_len: u64,
}

impl Piece {
    /// The memory that it takes, in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        bytes(match self {
            Self::Begin { .. } | Self::End => 0,
            Self::Events(events) => events.iter().map(Event::bytes).sum(),
            Self::Outline(outline) => outline.event.bytes(),
            Self::Value(value) => value.len(),
        })
    }
}

impl Outline {
    /// The outline of an event.
    #[must_use]
    pub fn of(Event { entry, previous }: &Event) -> Self {
        let without_values = Event {
            entry: entry.without_value(),
            previous: previous.as_ref().map(Entry::without_value),
        };
        Self {
            event: without_values,
            value_len: bytes(entry.value().len()),
            is_text: str::from_utf8(entry.value()).is_ok(),
            previous_len: previous.as_ref().map_or(0, |it| bytes(it.value().len())),
        }
    }
}

/// Turns pieces back into events, for callers that cannot use a part of a value.
#[derive(Debug, Default)]
pub struct Assembler {
    outline: Option<Outline>,
    values: Vec<u8>,
}

impl Assembler {
    /// Takes the next piece, and returns the events that it completes.
    pub fn push(&mut self, piece: Piece) -> Vec<Event> {
        match piece {
            Piece::Begin { .. } | Piece::End => *self = Self::default(),
            Piece::Events(events) => return events,
            Piece::Outline(outline) => self.outline = Some(outline),
            Piece::Value(value) => self.values.extend_from_slice(&value),
        }
        self.complete().into_iter().collect()
    }

    fn complete(&mut self) -> Option<Event> {
        let arrived = bytes(self.values.len());
        let Outline { event, value_len, .. } =
            self.outline.take_if(|it| it.value_len.saturating_add(it.previous_len) <= arrived)?;
        let values = std::mem::take(&mut self.values);
        let (value, previous) = values.split_at_checked(usize::try_from(value_len).ok()?)?;
        let with = |entry: Entry, value| Entry::new(entry.key().clone(), *entry.head(), value);
        let previous = event.previous.map(|entry| with(entry, previous));
        Some(Event { entry: with(event.entry, value), previous })
    }
}
