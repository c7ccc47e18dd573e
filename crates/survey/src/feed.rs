//! A buffer with the newest events of all nodes, already formatted, that all readers share. A
//! reader that falls behind the buffer misses events.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::sync::watch;

/// How many events are kept for new and slow readers.
const BUFFERED_EVENTS_MAX: usize = 1000;

/// An event, formatted as a server-sent event.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct FormattedEvent {
    /// The event's id. Ids increase.
    pub(super) id: u64,
    /// The event's slot, if this is one of the routine events of every slot, such as `accept` or
    /// `deliver`.
    pub(super) slot: Option<u64>,
    /// The event in the wire format of server-sent events.
    pub(super) text: String,
}

/// Events that were added together. A reader that is up to date receives them as one shared chunk.
#[derive(Debug)]
struct Batch {
    /// The formatted events, concatenated.
    text: Bytes,
    /// For each event: its id, its slot, and its position in `text`.
    events: Vec<(u64, Option<u64>, Range<usize>)>,
}

/// The buffered events, oldest first, and what is known about the evicted ones.
#[derive(Debug, Default)]
struct Buffer {
    batches: VecDeque<Batch>,
    /// The total number of events in `batches`.
    event_count: usize,
    /// The highest id among the evicted events.
    highest_evicted_id: u64,
    /// The highest slot among the evicted events.
    highest_evicted_slot: u64,
}

/// The newest events.
#[derive(Debug)]
pub(super) struct EventFeed {
    /// The buffered events, oldest first.
    buffer: Mutex<Buffer>,
    /// The id of the newest event.
    newest_event_id: watch::Sender<u64>,
}

impl EventFeed {
    pub(super) fn new() -> Self {
        Self { buffer: Mutex::default(), newest_event_id: watch::Sender::new(0) }
    }

    /// Returns a receiver that is notified of new events, with the id of the newest event.
    pub(super) fn subscribe(&self) -> watch::Receiver<u64> {
        self.newest_event_id.subscribe()
    }

    /// Appends `events` as one batch, evicts the oldest events if necessary, and notifies the
    /// readers.
    pub(super) fn push(&self, events: &[FormattedEvent]) {
        let Some(last) = events.last() else { return };
        let mut text = String::new();
        let index = events.iter().map(|event| {
            let start = text.len();
            text.push_str(&event.text);
            (event.id, event.slot, start..text.len())
        });
        let index = index.collect();
        let mut log = self.buffer.lock();
        log.batches.push_back(Batch { text: text.into(), events: index });
        log.event_count += events.len();
        while log.event_count > BUFFERED_EVENTS_MAX
            && log.batches.len() > 1
            && let Some(oldest) = log.batches.pop_front()
        {
            log.event_count -= oldest.events.len();
            for (id, slot, _) in oldest.events {
                log.highest_evicted_id = id;
                log.highest_evicted_slot = log.highest_evicted_slot.max(slot.unwrap_or(0));
            }
        }
        drop(log);
        self.newest_event_id.send_replace(last.id);
    }

    /// Returns the text of all events after the id `seen`. If some of those events were already
    /// evicted, the other events of the same slots are omitted too, so that no slot is shown
    /// incompletely.
    pub(super) fn events_after(&self, seen: u64) -> Vec<Bytes> {
        let log = self.buffer.lock();
        let first_complete_slot =
            if seen < log.highest_evicted_id { log.highest_evicted_slot + 1 } else { 0 };
        let is_wanted = |(id, slot, _): &&(u64, Option<u64>, Range<usize>)| {
            *id > seen && slot.is_none_or(|slot| slot >= first_complete_slot)
        };
        let mut pieces = Vec::new();
        for batch in &log.batches {
            let wanted = batch.events.iter().filter(is_wanted);
            let count = wanted.clone().count();
            if count == batch.events.len() {
                pieces.push(batch.text.clone());
            } else if count > 0 {
                let mut text = BytesMut::new();
                for (.., range) in wanted {
                    text.extend_from_slice(batch.text.get(range.clone()).unwrap_or_default());
                }
                pieces.push(text.freeze());
            }
        }
        pieces
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(id: u64, slot: Option<u64>) -> FormattedEvent {
        FormattedEvent { id, slot, text: format!("{id} ") }
    }

    fn text(pieces: &[Bytes]) -> String {
        pieces.iter().map(|piece| String::from_utf8_lossy(piece).into_owned()).collect()
    }

    #[test]
    fn a_reader_resumes_after_its_last_event() {
        let feed = EventFeed::new();
        let changes = feed.subscribe();
        feed.push(&[event(3, None), event(4, Some(1))]);
        feed.push(&[]);
        feed.push(&[event(7, Some(1))]);
        assert_eq!(*changes.borrow(), 7);
        let after = |seen| text(&feed.events_after(seen));
        assert_eq!([after(0), after(3), after(4), after(7)], ["3 4 7 ", "4 7 ", "7 ", ""]);
    }

    #[test]
    fn a_reader_that_missed_events_gets_only_complete_slots() {
        let feed = EventFeed::new();
        let event = |id, slot| FormattedEvent { id, slot: Some(slot), text: format!("{slot} ") };
        for slot in 1..=2000 {
            // Each slot has two events, and its second event is pushed with the first event of the
            // next slot.
            feed.push(&[event(2 * slot, slot), event(2 * slot + 1, slot + 1)]);
        }
        let slots = text(&feed.events_after(0));
        let slots: Vec<&str> = slots.split_whitespace().collect();
        assert!(
            (BUFFERED_EVENTS_MAX - 2..=BUFFERED_EVENTS_MAX).contains(&slots.len()),
            "{}",
            slots.len()
        );
        let (newest, whole) = slots.split_last().unwrap();
        assert_eq!(*newest, "2001");
        assert!(whole.chunks(2).all(|both| both[0] == both[1]), "{slots:?}");
        // A reader that has missed nothing also gets the second event of a slot.
        assert_eq!(text(&feed.events_after(2 * 2000 - 1)), "2000 2001 ");
    }
}
