//! A learner's state for one caller's stream and its watches.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Effect;
use super::rounds::QuorumRound;
use super::transfer::Transfer;
use crate::kv::Watch;
use crate::types::Revision;
use crate::watch::{ChannelId, FromHub, Settings, StreamId, WatchId};

/// Identifies a stream among those of all connected client nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StreamKey {
    /// The connection to the client node that owns the stream.
    pub(super) channel: ChannelId,
    /// The id that the client node has given the stream.
    pub(super) id: StreamId,
}

/// Identifies a watch among those of all connected client nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WatchKey {
    /// The stream that the watch belongs to.
    pub(super) stream: StreamKey,
    /// The number of the watch within its stream.
    pub(super) number: u64,
}

impl StreamKey {
    /// Returns the key of this stream's watch with this `number`.
    pub(super) const fn watch_key(self, number: u64) -> WatchKey {
        WatchKey { stream: self, number }
    }

    /// Returns the effect that sends `message` on this stream's channel.
    pub(super) const fn send_effect(self, message: FromHub) -> Effect {
        Effect::Send(self.channel, message)
    }
}

impl WatchKey {
    /// Returns the id under which the client node knows this watch.
    pub(super) const fn id(self) -> WatchId {
        WatchId { stream: self.stream.id, number: self.number }
    }
}

/// A watch that a client node has requested, and that the learner has not created yet.
#[derive(Debug)]
pub(super) struct RequestedWatch {
    /// The number of the watch within its stream.
    pub(super) number: u64,
    /// The keys and kinds of events to watch.
    pub(super) watch: Watch,
    /// The first revision to watch. `None` starts after every acknowledged write.
    pub(super) from: Option<Revision>,
    /// The watch is created once the linearizable read with this number has completed.
    pub(super) required_quorum_round: QuorumRound,
}

/// A learner's state for one watch that it has created.
#[derive(Debug)]
pub(super) struct Watcher {
    /// The keys and kinds of events to watch.
    pub(super) watch: Watch,
    /// The first revision that the watch still needs. This is advanced only while the watch is
    /// catching up.
    pub(super) next_revision: Revision,
}

/// A learner's state for one caller's stream of watches.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// The watches that wait to be created, in request order. Callers of etcd's API match responses
    /// to requests by that order.
    pub(super) requested_watches: VecDeque<RequestedWatch>,
    /// The created watches, by their numbers.
    pub(super) watchers: BTreeMap<u64, Watcher>,
    /// The numbers of the watchers that are catching up.
    pub(super) watches_catching_up: BTreeSet<u64>,
    /// How many more bytes flow control allows the learner to send on this stream.
    pub(super) credit_bytes: u64,
    /// The large revision that is being sent in pieces, if any.
    pub(super) transfer: Option<Transfer>,
    /// The minimum revision of the client's pending progress request, if any.
    pub(super) requested_progress_revision: Option<Revision>,
}

impl Stream {
    /// Whether flow control allows sending `bytes` of events on this stream at once, without
    /// splitting them.
    pub(super) const fn can_send_unsplit(&self, bytes: u64) -> bool {
        self.transfer.is_none() && bytes <= self.credit_bytes
    }

    /// Whether a revision of any size can start now: no other is being sent in pieces, and flow
    /// control allows at least one piece.
    pub(super) const fn can_start_revision(&self, settings: &Settings) -> bool {
        self.transfer.is_none() && self.credit_bytes >= settings.piece_bytes
    }

    /// Whether some of the stream's watches can read from the history now.
    pub(super) fn can_catch_up(&self, settings: &Settings) -> bool {
        !self.watches_catching_up.is_empty() && self.can_start_revision(settings)
    }

    /// Whether all events of the stream through the learner's current revision have been sent.
    pub(super) fn has_sent_all_events(&self) -> bool {
        self.requested_watches.is_empty()
            && self.watches_catching_up.is_empty()
            && self.transfer.is_none()
    }

    /// Whether the stream has work that needs no further flow-control grant, so that the next flush
    /// must visit it.
    pub(super) fn needs_flush(&self, settings: &Settings) -> bool {
        let waits_for_revision =
            self.requested_progress_revision.is_some() && self.has_sent_all_events();
        !self.requested_watches.is_empty() || self.can_catch_up(settings) || waits_for_revision
    }

    /// Sends as many pieces of the large revision in `transfer` as flow control allows.
    /// [`Piece::End`](crate::watch::Piece::End) is always allowed.
    pub(super) fn send_pieces(
        &mut self,
        key: StreamKey,
        settings: &Settings,
        out: &mut Vec<Effect>,
    ) {
        while let Some(transfer) = &mut self.transfer
            && (self.credit_bytes >= settings.piece_bytes || transfer.has_sent_all_events())
        {
            let id = key.watch_key(transfer.watch_number()).id();
            let is_last = transfer.has_sent_all_events();
            let piece = transfer.next_piece(settings.piece_bytes);
            // Charge at most `piece_bytes`. The header (`Outline`) of an event with a long key can
            // be larger than that, because keys are never split.
            let charge = piece.bytes().min(settings.piece_bytes);
            self.credit_bytes -= charge;
            out.push(key.send_effect(FromHub::Piece { id, piece, charge }));
            if is_last {
                self.transfer = None;
            }
        }
    }

    /// Removes a watch, and stops sending any revision to it in pieces. Returns the watcher if the
    /// watch had been created.
    pub(super) fn remove(&mut self, number: u64) -> Option<Watcher> {
        self.requested_watches.retain(|requested| requested.number != number);
        self.watches_catching_up.remove(&number);
        self.transfer.take_if(|transfer| transfer.watch_number() == number);
        self.watchers.remove(&number)
    }
}
