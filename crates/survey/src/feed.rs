//! A buffer with the newest events of all nodes, already formatted, that all readers share. A
//! reader that falls behind the buffer misses events.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use paxosd_core::types::locks::Mutex;
use tokio::sync::watch;

/// How many events are kept for new and slow readers.
const EVENTS_MAX: usize = 1000;

/// An event, formatted as a server-sent event.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EventText {
    /// The event's id. Ids increase.
    pub(super) id: u64,
    /// The event's slot, if the event is one of the steps that a slot goes through.
    pub(super) slot: Option<u64>,
    pub(super) text: String,
}

/// Events that were added together. A reader that is up to date receives them as one shared chunk.
#[derive(Debug)]
struct Batch {
    text: Bytes,
    /// For each event: its id, its slot, and its position in `text`.
    events: Vec<(u64, Option<u64>, Range<usize>)>,
}

#[derive(Debug, Default)]
struct Buffer {
    batches: VecDeque<Batch>,
    /// The total number of events in `batches`.
    events: usize,
    /// The highest id among the evicted events.
    dropped_id: u64,
    /// The highest slot among the evicted events.
    dropped_slot: u64,
}

/// The newest events.
#[derive(Debug)]
pub(super) struct Feed {
    log: Mutex<Buffer>,
    /// The id of the newest event.
    newest: watch::Sender<u64>,
}

impl Feed {
    pub(super) fn new() -> Self {
        Self { log: Mutex::default(), newest: watch::Sender::new(0) }
    }

    /// Returns a receiver that is notified of new events, with the id of the newest event.
    pub(super) fn changes(&self) -> watch::Receiver<u64> {
        self.newest.subscribe()
    }

    pub(super) fn push(&self, events: &[EventText]) {
        let Some(last) = events.last() else { return };
        let mut text = String::new();
        let index = events.iter().map(|event| {
            let start = text.len();
            text.push_str(&event.text);
            (event.id, event.slot, start..text.len())
        });
        let index = index.collect();
        let mut log = self.log.lock();
        log.batches.push_back(Batch { text: text.into(), events: index });
        log.events += events.len();
        while log.events > EVENTS_MAX
            && log.batches.len() > 1
            && let Some(oldest) = log.batches.pop_front()
        {
            log.events -= oldest.events.len();
            for (id, slot, _) in oldest.events {
                log.dropped_id = id;
                log.dropped_slot = log.dropped_slot.max(slot.unwrap_or(0));
            }
        }
        drop(log);
        self.newest.send_replace(last.id);
    }

    /// Returns the text of all events after the id `seen`. If the reader has missed evicted events,
    /// the remaining events of their slots are omitted too, so that no slot is shown incompletely.
    pub(super) fn after(&self, seen: u64) -> Vec<Bytes> {
        let log = self.log.lock();
        let first_complete_slot = if seen < log.dropped_id { log.dropped_slot + 1 } else { 0 };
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

    fn event(id: u64, slot: Option<u64>) -> EventText {
        EventText { id, slot, text: format!("{id} ") }
    }

    fn text(pieces: &[Bytes]) -> String {
        pieces.iter().map(|piece| String::from_utf8_lossy(piece).into_owned()).collect()
    }

    #[test]
    fn a_reader_resumes_after_its_last_event() {
        let feed = Feed::new();
        let changes = feed.changes();
        feed.push(&[event(3, None), event(4, Some(1))]);
        feed.push(&[]);
        feed.push(&[event(7, Some(1))]);
        assert_eq!(*changes.borrow(), 7);
        let after = |seen| text(&feed.after(seen));
        assert_eq!([after(0), after(3), after(4), after(7)], ["3 4 7 ", "4 7 ", "7 ", ""]);
    }

    #[test]
    fn a_reader_that_missed_events_gets_only_complete_slots() {
        let feed = Feed::new();
        let event = |id, slot| EventText { id, slot: Some(slot), text: format!("{slot} ") };
        for slot in 1..=2000 {
            // Each slot has two events, and its second event is pushed with the first event of the
            // next slot.
            feed.push(&[event(2 * slot, slot), event(2 * slot + 1, slot + 1)]);
        }
        let slots = text(&feed.after(0));
        let slots: Vec<&str> = slots.split_whitespace().collect();
        assert!((EVENTS_MAX - 2..=EVENTS_MAX).contains(&slots.len()), "{}", slots.len());
        let (newest, whole) = slots.split_last().unwrap();
        assert_eq!(*newest, "2001");
        assert!(whole.chunks(2).all(|both| both[0] == both[1]), "{slots:?}");
        // A reader that has missed nothing also gets the second event of a slot.
        assert_eq!(text(&feed.after(2 * 2000 - 1)), "2000 2001 ");
    }
}
