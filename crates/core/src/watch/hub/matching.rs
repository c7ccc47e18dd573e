//! Sends one revision to the watches that it matches. This code serves both new revisions and past
//! ones that a watch is catching up on.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::index::WatchIndex;
use super::stream::WatchKey;
use super::transfer::Transfer;
use super::{Effect, Hub};
use crate::kv::{Changes, Event};
use crate::watch::{ChannelId, Charge, FromHub, Match, StreamId, length_as_u64};

/// The events of a revision that one watch gets.
#[derive(Debug, Default)]
struct SelectedEvents {
    /// The positions of the selected events within the revision.
    positions: Vec<usize>,
    /// The size of the selected events, which is charged to the stream's flow control.
    bytes: u64,
    /// Whether the watch wants the previous version of each key too.
    with_previous: bool,
}

/// The [`FromHub::Events`] message for one channel, while it is being built.
#[derive(Debug, Default)]
struct EventsMessage {
    /// The events, by their position within the revision.
    matches: BTreeMap<usize, Match>,
    /// For each stream, the bytes that this message uses of its flow-control credit.
    charges: BTreeMap<StreamId, u64>,
}

impl Hub {
    /// Sends a revision to the watches in `index`. It is sent whole if the stream's flow control
    /// allows that many bytes, and otherwise in pieces.
    ///
    /// Returns the watches whose streams cannot take even a piece. They have been removed from
    /// `index`, and must continue at this revision.
    pub(super) fn send_revision(
        &mut self,
        changes: &Arc<Changes>,
        index: &mut WatchIndex<WatchKey>,
        out: &mut Vec<Effect>,
    ) -> Vec<WatchKey> {
        let (selections, too_large) = self.select_events_and_charge(changes, index);
        send_unsplit_events(&changes.events, selections, out);
        let mut stopped = Vec::new();
        for key in too_large {
            let Some(stream) = self.streams.get_mut(&key.stream) else { continue };
            let can_start_revision = stream.can_start_revision(&self.settings);
            let Some(watcher) = stream.watchers.get_mut(&key.number) else { continue };
            if !can_start_revision {
                // Flow control does not allow even one piece, or the stream is still sending
                // another revision in pieces.
                watcher.next_revision = changes.revision;
                stopped.push(key);
                continue;
            }
            // The watch will get this whole revision in pieces, so it does not fall behind. Put it
            // back into `index`, from which `select_events_and_charge` has removed it.
            index.insert(&watcher.watch.keys, key);
            let (transfer, piece) =
                Transfer::begin(key.number, &watcher.watch, changes, &self.settings);
            out.push(key.stream.send_effect(FromHub::Piece { id: key.id(), piece, charge: 0 }));
            stream.transfer = Some(transfer);
            stream.send_pieces(key.stream, &self.settings, out);
        }
        stopped
    }

    /// Selects the events for each watch, and deducts their size from the bytes that its stream may
    /// receive. Also returns the watches whose events do not fit. Those are removed from `index` at
    /// once, so that a deletion of a million keys is not matched against them a million times.
    fn select_events_and_charge(
        &mut self,
        changes: &Changes,
        index: &mut WatchIndex<WatchKey>,
    ) -> (BTreeMap<WatchKey, SelectedEvents>, Vec<WatchKey>) {
        let mut selections = BTreeMap::<WatchKey, SelectedEvents>::new();
        let mut too_large = Vec::new();
        let mut matching = Vec::new();
        for (position, event) in changes.events.iter().enumerate() {
            matching.clear();
            index.collect_matching(event.entry.key().as_bytes(), &mut matching);
            for &key in &matching {
                let Some(stream) = self.streams.get_mut(&key.stream) else { continue };
                let Some(watcher) = stream.watchers.get(&key.number) else { continue };
                if changes.revision < watcher.next_revision || !watcher.watch.wants(&event.entry) {
                    continue;
                }
                let with_previous = watcher.watch.with_previous;
                let cost =
                    length_as_u64(if with_previous { event.bytes() } else { event.entry.bytes() });
                if stream.can_send_unsplit(cost) {
                    stream.credit_bytes -= cost;
                    let selection = selections.entry(key).or_default();
                    selection.positions.push(position);
                    selection.bytes += cost;
                    selection.with_previous = with_previous;
                } else {
                    // A watch gets all its events of a revision or none. So drop those selected so
                    // far, and give their bytes back to the stream.
                    index.remove(&watcher.watch.keys, key);
                    stream.credit_bytes += selections.remove(&key).map_or(0, |it| it.bytes);
                    too_large.push(key);
                }
            }
        }
        (selections, too_large)
    }
}

/// Sends the selected events in one message for each client node. An event that matches several
/// watches is included only once.
fn send_unsplit_events(
    events: &[Event],
    selections: BTreeMap<WatchKey, SelectedEvents>,
    out: &mut Vec<Effect>,
) {
    let mut messages = BTreeMap::<ChannelId, EventsMessage>::new();
    for (key, selection) in selections {
        let message = messages.entry(key.stream.channel).or_default();
        *message.charges.entry(key.stream.id).or_default() += selection.bytes;
        for position in selection.positions {
            let Some(Event { entry, previous }) = events.get(position) else { continue };
            let found = message.matches.entry(position).or_insert_with(|| Match {
                event: Event { entry: entry.clone(), previous: None },
                watches: Vec::new(),
            });
            found.watches.push(key.id());
            if selection.with_previous && found.event.previous.is_none() {
                found.event.previous.clone_from(previous);
            }
        }
    }
    for (channel, EventsMessage { matches, charges }) in messages {
        let matches = matches.into_values().collect();
        let charges = charges.into_iter().map(|(stream, bytes)| Charge { stream, bytes }).collect();
        out.push(Effect::Send(channel, FromHub::Events { matches, charges }));
    }
}
