//! Splits a revision that is too large to send at once into pieces, for one watch.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::kv::{Changes, Entry, Event, Watch};
use crate::watch::{Outline, Piece, Settings, length_as_u64};

/// A revision that is being sent in pieces. The transfer keeps the revision's events alive, so a
/// compaction cannot interrupt it.
#[derive(Debug)]
pub(super) struct Transfer {
    /// The number of the receiving watch within its stream.
    watch_number: u64,
    /// The keys and kinds of events that the receiving watch wants.
    watch: Watch,
    /// The events of the revision. They may include events that the watch does not want.
    changes: Arc<Changes>,
    /// The position in `changes` of the next event that the watch wants.
    next_event_position: usize,
    /// The unsent bytes of the value and of the previous value, for an event that is too large for
    /// one piece.
    unsent_values: VecDeque<Bytes>,
}

/// Exposes an entry's value as bytes, so that `Bytes` can share its memory without a copy.
struct SharedValue(Entry);

impl AsRef<[u8]> for SharedValue {
    fn as_ref(&self) -> &[u8] {
        self.0.value()
    }
}

impl Transfer {
    /// Begins to send the revision `changes` in pieces to the watch with this `number`. Also
    /// returns the first piece.
    pub(super) fn begin(
        number: u64,
        watch: &Watch,
        changes: &Arc<Changes>,
        settings: &Settings,
    ) -> (Self, Piece) {
        let wanted = || {
            changes
                .events
                .iter()
                .filter(|event| watch.wants(&event.entry))
                .map(|event| watch.event_for_caller(event))
        };
        let encoded_len = wanted().map(|event| length_as_u64((settings.encoded_len)(&event))).sum();
        let begin = Piece::Begin { revision: changes.revision, encoded_len };
        // If the watch wants less than half of the revision, copy its events. A stalled watch of
        // one key must not keep all values of a large deletion alive.
        let all_bytes: usize = changes.events.iter().map(Event::bytes).sum();
        let changes = if 2 * wanted().map(|event| event.bytes()).sum::<usize>() < all_bytes {
            Arc::new(Changes { revision: changes.revision, events: wanted().collect() })
        } else {
            Arc::clone(changes)
        };
        let watch = watch.clone();
        let mut transfer = Self {
            watch_number: number,
            watch,
            changes,
            next_event_position: 0,
            unsent_values: VecDeque::new(),
        };
        transfer.advance_to_wanted_event(0);
        (transfer, begin)
    }

    /// The number of the watch that receives this transfer.
    pub(super) const fn watch_number(&self) -> u64 {
        self.watch_number
    }

    /// Whether only [`Piece::End`] is left.
    pub(super) fn has_sent_all_events(&self) -> bool {
        self.unsent_values.is_empty() && self.next_event_position == self.changes.events.len()
    }

    /// Returns the next piece of the revision. It has at most `bytes_max` bytes, unless it is the
    /// header of an event whose key alone is longer.
    pub(super) fn next_piece(&mut self, bytes_max: u64) -> Piece {
        let bytes_max = usize::try_from(bytes_max).unwrap_or(usize::MAX);
        if let Some(value) = self.unsent_values.front_mut() {
            let part = value.split_to(value.len().min(bytes_max));
            self.unsent_values.retain(|value| !value.is_empty());
            return Piece::Value(part);
        }
        let mut events = Vec::new();
        let mut left = bytes_max;
        while let Some(event) = self.peek_next_event().filter(|event| event.bytes() <= left) {
            left -= event.bytes();
            events.push(event);
            self.advance_to_wanted_event(self.next_event_position + 1);
        }
        if !events.is_empty() {
            return Piece::Events(events);
        }
        // No whole event fits, so send the next event without its values (`Outline`). The values
        // follow in later pieces.
        let Some(event) = self.peek_next_event() else { return Piece::End };
        self.advance_to_wanted_event(self.next_event_position + 1);
        let outline = Outline::of(&event);
        let entries = [event.entry].into_iter().chain(event.previous);
        let values = entries.map(|entry| Bytes::from_owner(SharedValue(entry)));
        self.unsent_values.extend(values.filter(|value| !value.is_empty()));
        Piece::Outline(outline)
    }

    fn peek_next_event(&self) -> Option<Event> {
        self.changes
            .events
            .get(self.next_event_position)
            .map(|event| self.watch.event_for_caller(event))
    }

    /// Moves to the first event at or after the position `start` that matches the watch.
    fn advance_to_wanted_event(&mut self, start: usize) {
        let rest = self.changes.events.get(start..).unwrap_or_default();
        self.next_event_position =
            start + rest.iter().take_while(|event| !self.watch.wants(&event.entry)).count();
    }
}
