//! The newest events of all nodes, as text that all readers share. Slow readers miss some events.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::{Bytes, BytesMut};
use paxosd_core::types::locks::Mutex;
use tokio::sync::watch;

/// How many events are kept for new and slow readers.
const EVENTS_MAX: usize = 1000;

/// An event as text.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EventText {
    /// Its id. Ids rise.
    pub(super) id: u64,
    /// The slot, if the event is one of its steps.
    pub(super) slot: Option<u64>,
    pub(super) text: String,
}

/// Events that were added together. A reader who is not behind gets them as one piece.
#[derive(Debug)]
struct Batch {
    text: Bytes,
    events: Vec<(u64, Option<u64>, Range<usize>)>,
}

#[derive(Debug, Default)]
struct NodeLog {
    batches: VecDeque<Batch>,
    events: usize,
    /// The highest id among the events that are gone.
    dropped_id: u64,
    /// The highest slot among the events that are gone.
    dropped_slot: u64,
}

/// The newest events.
#[derive(Debug)]
pub(super) struct Feed {
    log: Mutex<NodeLog>,
    /// The id of the newest event.
    newest: watch::Sender<u64>,
}

impl Feed {
    pub(super) fn new() -> Self {
        Self { log: Mutex::default(), newest: watch::Sender::new(0) }
    }

    /// Signals new events, with the id of the newest one.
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

    /// The text of all events after the id `seen`. If the reader has missed events, the rest of
    /// their slots is left out, because a slot must be complete.
    pub(super) fn after(&self, seen: u64) -> Vec<Bytes> {
        let log = self.log.lock();
        let whole_from = if seen < log.dropped_id { log.dropped_slot + 1 } else { 0 };
        let is_wanted = |(id, slot, _): &&(u64, Option<u64>, Range<usize>)| {
            *id > seen && slot.is_none_or(|slot| slot >= whole_from)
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
    fn a_reader_goes_on_where_it_was() {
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
    fn who_has_missed_events_gets_whole_slots_only() {
        let feed = Feed::new();
        let event = |id, slot| EventText { id, slot: Some(slot), text: format!("{slot} ") };
        for slot in 1..=2000 {
            // A slot has two events, and the second comes with the next slot's first.
            feed.push(&[event(2 * slot, slot), event(2 * slot + 1, slot + 1)]);
        }
        let slots = text(&feed.after(0));
        let slots: Vec<&str> = slots.split_whitespace().collect();
        assert!((EVENTS_MAX - 2..=EVENTS_MAX).contains(&slots.len()), "{}", slots.len());
        let (newest, whole) = slots.split_last().unwrap();
        assert_eq!(*newest, "2001");
        assert!(whole.chunks(2).all(|both| both[0] == both[1]), "{slots:?}");
        // Who was in time gets the second half of a slot too.
        assert_eq!(text(&feed.after(2 * 2000 - 1)), "2000 2001 ");
    }
}
