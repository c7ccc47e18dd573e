//! A ring buffer with this node's newest events, for `/view-logs`.

mod sampled;
mod ticks;
mod written;

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;
use paxosd_config::Config;
use paxosd_core::paxos::event::{Event, Names};
use paxosd_core::paxos::message::ToAcceptor;
use paxosd_core::paxos::state_machine::Delivered;
use paxosd_core::types::{Ballot, Batch, NodeId, Slot};
use tokio::sync::watch;
use tracing::{info, trace};

pub use self::sampled::Sample;
use self::ticks::LeaseTickSlots;
use self::written::SlotWrites;
use super::clock::{Clock, rfc3339};

/// An event with its number and time.
#[derive(Debug, Clone)]
pub struct Entry {
    /// The event's sequence number, which restarts at 1 with each start of the node.
    pub seq: u64,
    /// The event's id in an event stream. Unlike `seq`, it is unique across restarts.
    pub id: u64,
    /// When the event happened, in milliseconds since 1970.
    pub at_ms: u64,
    /// What has happened.
    content: Content,
    /// The names of the nodes, for formatting the event's text.
    names: Arc<Names>,
}

/// What an event in the ring buffer says: a step of the protocol, or a note in free text.
#[derive(Debug, Clone)]
enum Content {
    /// An event of the protocol. For a delivery, the second field says what the slot has written.
    Protocol(Event, Option<SlotWrites>),
    Note {
        kind: &'static str,
        peer: Option<NodeId>,
        text: String,
    },
}

/// An event as `/view-logs` shows it.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize)]
pub struct EventLine {
    /// The event's sequence number, which restarts at 1 with each start of the node.
    seq: u64,
    /// When the event happened, in RFC 3339 format.
    at: String,
    /// The kind of the event, such as `accept` or `deliver`.
    kind: &'static str,
    ballot: Option<u64>,
    slot: Option<u64>,
    /// The id of the other node that the event concerns.
    peer: Option<u8>,
    /// For the delivery of a slot, the highest index in the list of values that the learner has
    /// delivered.
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
    /// For the delivery of a slot, how many values the slot has appended to the list of values.
    #[serde(skip_serializing_if = "Option::is_none")]
    values: Option<u64>,
    /// For the delivery of a slot that has changed keys, the resulting revision of the key-value
    /// store.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    /// A description of the event, for people.
    text: String,
}

impl Entry {
    /// Formats the event as `/view-logs` shows it.
    #[must_use]
    pub fn line(&self) -> EventLine {
        let seq = self.seq;
        let at = rfc3339(self.at_ms);
        match &self.content {
            Content::Protocol(event, written) => EventLine {
                seq,
                at,
                kind: event.kind(),
                ballot: event.ballot().map(Ballot::proposal_number),
                slot: event.slot().map(Slot::get),
                peer: event.peer().map(NodeId::get),
                index: if let Event::Delivered { index, .. } = event {
                    Some(index.get())
                } else {
                    None
                },
                values: written.as_ref().map(|it| it.value_count),
                revision: written
                    .as_ref()
                    .and_then(|writes| Some(writes.keys.as_ref()?.revision.get())),
                text: self.text(event, written.as_ref()),
            },
            Content::Note { kind, peer, text } => EventLine {
                seq,
                at,
                kind,
                ballot: None,
                slot: None,
                peer: peer.map(NodeId::get),
                index: None,
                values: None,
                revision: None,
                text: text.clone(),
            },
        }
    }

    /// Like [`Self::line`], but the text names no key of the store.
    #[must_use]
    pub fn line_without_keys(&self) -> EventLine {
        let mut line = self.line();
        if let (Content::Protocol(event, _), Some(revision)) = (&self.content, line.revision) {
            line.text = format!("{}, revision {revision}", event.describe(&self.names));
        }
        line
    }

    /// Describes `event` for people. For the delivery of a slot, `written` adds the changed keys.
    fn text(&self, event: &Event, written: Option<&SlotWrites>) -> String {
        let described = event.describe(&self.names);
        match (written, event.slot()) {
            (Some(SlotWrites { value_count: 0, keys: Some(keys) }), Some(slot)) => {
                format!("delivers slot {slot}: {keys}")
            }
            (Some(SlotWrites { keys: Some(keys), .. }), _) => format!("{described}, and {keys}"),
            _ => described.to_string(),
        }
    }
}

/// A ring buffer of events.
///
/// At normal load, it keeps every event of every slot. Above a configured rate, it keeps only every
/// 64th slot, but with all its events, so that each slot that it shows is complete.
#[derive(Debug, Clone)]
pub struct Ring {
    clock: Clock,
    /// The buffered events, which all clones of this value share.
    inner: Arc<SharedRingState>,
}

/// The state that all clones of a `Ring` share.
#[derive(Debug)]
struct SharedRingState {
    /// Locked only to add or copy events, never across an await.
    state: Mutex<RingState>,
    /// Notifies subscribers of the sequence number of the newest event.
    newest_seq: watch::Sender<u64>,
    /// The amount that is added to an event's `seq` to get its `id`: the node's start time in
    /// microseconds since 1970. A node produces less than one event per microsecond, so all ids
    /// from before a restart are lower.
    id_offset: u64,
}

/// The buffered events, and the counters that decide which events are kept.
#[derive(Debug)]
struct RingState {
    /// The events, each with its `seq` and its time in milliseconds since 1970.
    entries: VecDeque<(u64, u64, Content)>,
    /// The names of the nodes, for formatting the texts of events.
    names: Arc<Names>,
    /// The maximum number of events in `entries`.
    capacity: usize,
    /// The sequence number of the newest event.
    last_seq: u64,
    /// Above this many new slots per second, only a sample of the slots keeps its events.
    slots_per_s_max: u64,
    /// The second, since 1970, in which `slots_in_rate_window` is counted.
    rate_window_unix_s: u64,
    /// The highest slot seen so far. Only a higher slot counts as new.
    highest_slot: u64,
    /// How many new slots were seen during the second `rate_window_unix_s`.
    slots_in_rate_window: u64,
    /// The recent slots that only advance the lease clock. Their events are hidden.
    lease_tick_slots: LeaseTickSlots,
}

/// The maximum length of the text of a note, an event that does not come from the protocol. Longer
/// texts are truncated. The texts of protocol events are always shorter.
const NOTE_CHARS_MAX: usize = 1000;

/// When there are more than `slots_per_s_max` slots per second, events are sampled: only slots that
/// are a multiple of this number keep their events.
const SAMPLED_SLOT_INTERVAL: u64 = 64;

impl Ring {
    /// Creates a ring buffer for `size` events. Above `slots_per_s_max` slots per second, it keeps
    /// the events of only a sample of the slots.
    #[must_use]
    pub fn new(clock: Clock, size: usize, slots_per_s_max: u64) -> Self {
        let state = RingState {
            entries: VecDeque::new(),
            names: Arc::default(),
            capacity: size,
            last_seq: 0,
            slots_per_s_max,
            rate_window_unix_s: 0,
            highest_slot: 0,
            slots_in_rate_window: 0,
            lease_tick_slots: LeaseTickSlots::default(),
        };
        let id_offset = clock.unix_ms().saturating_mul(1000);
        let inner = SharedRingState {
            state: Mutex::new(state),
            newest_seq: watch::Sender::new(0),
            id_offset,
        };
        Self { clock, inner: Arc::new(inner) }
    }

    /// Sets the names of the nodes that event texts use.
    pub fn name_nodes(&self, config: &Config) {
        self.set_names(config.nodes.iter().map(|node| (node.id, node.name.clone())).collect());
    }

    /// Sets the node names that event texts use, including those of nodes that the configuration
    /// does not list.
    pub(super) fn set_names(&self, names: Names) {
        self.inner.state.lock().names = Arc::new(names);
    }

    /// Changes the number of events that are kept, and the slot rate above which events are
    /// sampled.
    pub fn resize(&self, size: usize, slots_per_s_max: u64) {
        let mut state = self.inner.state.lock();
        let excess = state.entries.len().saturating_sub(size);
        state.entries.drain(..excess);
        state.capacity = size;
        state.slots_per_s_max = slots_per_s_max;
    }

    /// Adds a protocol event. Notable ones are also logged at INFO.
    pub fn event(&self, event: Event) {
        if event.is_notable() {
            let names = {
                let state = self.inner.state.lock();
                Arc::clone(&state.names)
            };
            info!(kind = event.kind(), "{}", event.describe(&names));
        } else {
            trace!(kind = event.kind(), "{event}");
        }
        self.push(Content::Protocol(event, None));
    }

    /// Adds the events of a slot that this learner has learned and delivered.
    pub(super) fn record_delivery(&self, delivered: &Delivered) {
        let Delivered { slot, ballot, last_index: index, ref batch, .. } = *delivered;
        self.hide_slot_if_only_ticks(slot, ballot, batch);
        self.event(Event::Learned { ballot, slot });
        let event = Event::Delivered { slot, ballot, index };
        trace!(kind = event.kind(), "{event}");
        self.push(Content::Protocol(event, Some(SlotWrites::from_delivered(delivered))));
    }

    /// Inspects a request to an acceptor. If the request proposes a slot that only advances the
    /// clock by which leases expire, that slot's events are hidden. Call this for each request
    /// before adding its events.
    pub(super) fn observe_request(&self, request: &ToAcceptor) {
        if let ToAcceptor::Accept { slot, ballot, batch, .. } = request {
            self.hide_slot_if_only_ticks(*slot, *ballot, batch);
        }
    }

    /// Hides the events of `slot` if its `batch` only advances the lease clock.
    fn hide_slot_if_only_ticks(&self, slot: Slot, ballot: Ballot, batch: &Batch) {
        if batch.has_only_ticks() {
            self.inner.state.lock().lease_tick_slots.add(slot, ballot);
        }
    }

    /// Adds an event that does not come from the protocol.
    pub fn note(&self, kind: &'static str, peer: Option<NodeId>, text: String) {
        let text = match text.char_indices().nth(NOTE_CHARS_MAX) {
            Some((end, _)) => format!("{}…", text.split_at(end).0),
            None => text,
        };
        self.push(Content::Note { kind, peer, text });
    }

    /// The first `limit` events after number `since`, oldest first. For the next page, pass the
    /// number of the last one.
    #[must_use]
    pub fn since(&self, since: u64, limit: usize) -> Vec<Entry> {
        let state = self.inner.state.lock();
        let first = state.entries.partition_point(|(seq, ..)| *seq <= since);
        state
            .entries
            .iter()
            .skip(first)
            .take(limit)
            .map(|kept| state.entry(self.inner.id_offset, kept))
            .collect()
    }

    /// Converts `last`, the `seq` or `id` of the last event that a reader has seen, into the `seq`
    /// after which the reader continues.
    ///
    /// If no event since the node started has that number, the reader saw it before a restart. The
    /// result is then 0, so that the reader gets every event.
    #[must_use]
    pub fn seen(&self, last: u64) -> u64 {
        let newest = self.inner.state.lock().last_seq;
        let seq = last.checked_sub(self.inner.id_offset).unwrap_or(last);
        if seq <= newest { seq } else { 0 }
    }

    /// The newest `limit` events, oldest first.
    #[must_use]
    pub fn newest(&self, limit: usize) -> Vec<Entry> {
        let state = self.inner.state.lock();
        let skip = state.entries.len().saturating_sub(limit);
        state
            .entries
            .iter()
            .skip(skip)
            .map(|kept| state.entry(self.inner.id_offset, kept))
            .collect()
    }

    /// Returns a receiver that is notified of each new event, with its sequence number.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<u64> {
        self.inner.newest_seq.subscribe()
    }

    /// Adds an event to the buffer, and notifies the subscribers. Drops a routine event if its slot
    /// only advances the lease clock, or is left out by the sampling.
    fn push(&self, content: Content) {
        let at_ms = self.clock.unix_ms();
        let mut state = self.inner.state.lock();
        if let Content::Protocol(event, _) = &content
            && !event.is_notable()
            && let Some(slot) = event.slot()
            && (state.lease_tick_slots.should_hide(event)
                || !state.count_slot_and_should_keep(at_ms / 1000, slot.get()))
        {
            return;
        }
        state.last_seq += 1;
        let seq = state.last_seq;
        if state.entries.len() == state.capacity {
            state.entries.pop_front();
        }
        state.entries.push_back((seq, at_ms, content));
        drop(state);
        // Notify only if there is a subscriber: a notification costs more than the event, and
        // usually there is none.
        self.inner.newest_seq.send_if_modified(|newest| {
            *newest = seq;
            self.inner.newest_seq.receiver_count() > 0
        });
    }
}

impl RingState {
    /// Converts a buffered event into an `Entry` for a reader.
    fn entry(&self, id_offset: u64, (seq, at_ms, content): &(u64, u64, Content)) -> Entry {
        let names = Arc::clone(&self.names);
        Entry { seq: *seq, id: id_offset + seq, at_ms: *at_ms, content: content.clone(), names }
    }

    /// Counts `slot` towards the slot rate of this `second`, and returns whether to keep the slot's
    /// events. Above the rate limit, only a sample of the slots is kept.
    fn count_slot_and_should_keep(&mut self, second: u64, slot: u64) -> bool {
        if second != self.rate_window_unix_s {
            self.rate_window_unix_s = second;
            self.slots_in_rate_window = 0;
        }
        if slot > self.highest_slot {
            self.highest_slot = slot;
            self.slots_in_rate_window += 1;
        }
        self.slots_in_rate_window <= self.slots_per_s_max
            || slot.is_multiple_of(SAMPLED_SLOT_INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trims(slot: u64) -> Event {
        Event::Trims { slot: Slot::new(slot) }
    }

    #[test]
    fn the_ring_keeps_the_newest_and_pages_by_number() {
        let ring = Ring::new(Clock::start(), 3, 1000);
        for slot in 1..=5 {
            ring.event(trims(slot));
        }
        let seqs = |entries: Vec<Entry>| entries.iter().map(|entry| entry.seq).collect::<Vec<_>>();
        assert_eq!(seqs(ring.since(0, 10)), [3, 4, 5]);
        assert_eq!(seqs(ring.since(4, 10)), [5]);
        assert_eq!(seqs(ring.since(0, 1)), [3]);
        assert_eq!(seqs(ring.newest(2)), [4, 5]);
    }

    #[test]
    fn a_late_subscriber_sees_the_newest_number_and_is_notified_of_the_next_event() {
        let ring = Ring::new(Clock::start(), 3, 1000);
        ring.event(trims(1));
        let changes = ring.changes();
        assert_eq!((*changes.borrow(), changes.has_changed().unwrap()), (1, false));
        ring.event(trims(2));
        assert_eq!((*changes.borrow(), changes.has_changed().unwrap()), (2, true));
    }

    #[test]
    fn a_long_text_is_cut() {
        let ring = Ring::new(Clock::start(), 3, 1000);
        ring.note("damaged", None, "é".repeat(1 << 20));
        let line = ring.newest(1)[0].line();
        assert_eq!(line.text.chars().count(), NOTE_CHARS_MAX + 1);
        ring.note("damaged", None, "é".repeat(NOTE_CHARS_MAX));
        assert_eq!(ring.newest(1)[0].line().text, "é".repeat(NOTE_CHARS_MAX));
    }

    #[test]
    fn a_reader_from_an_earlier_run_sees_every_event() {
        let ring = Ring::new(Clock::start(), 10, 1000);
        (1..=5).for_each(|slot| ring.event(trims(slot)));
        let ids: Vec<u64> = ring.newest(10).iter().map(|entry| entry.id).collect();
        assert_eq!((ring.seen(3), ring.seen(ids[2]), ring.seen(ids[4])), (3, 3, 5));
        // An earlier start had many more events, or the clock was ahead.
        for earlier in [6, ids[0] - 1_000_000, ids[4] + 1] {
            assert_eq!(ring.seen(earlier), 0);
        }
    }

    #[test]
    fn a_smaller_ring_drops_the_oldest_events_and_a_larger_one_keeps_more() {
        let ring = Ring::new(Clock::start(), 4, 1000);
        let seqs = || ring.newest(10).iter().map(|entry| entry.seq).collect::<Vec<_>>();
        (1..=4).for_each(|slot| ring.event(trims(slot)));
        ring.resize(2, 1000);
        assert_eq!(seqs(), [3, 4]);
        ring.event(trims(5));
        assert_eq!(seqs(), [4, 5]);
        ring.resize(3, 1000);
        ring.event(trims(6));
        assert_eq!(seqs(), [4, 5, 6]);
    }

    #[test]
    fn above_the_rate_whole_slots_are_left_out() {
        let ring = Ring::new(Clock::start(), 10_000, 10);
        for slot in 1..=1000 {
            ring.event(trims(slot));
        }
        let shown = ring.since(0, 10_000).len();
        assert!((15..=60).contains(&shown), "{shown}");
    }
}
