//! A hub's state for one stream and its watches.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Effect;
use super::rounds::Round;
use super::transfer::Transfer;
use crate::kv::Watch;
use crate::types::Revision;
use crate::watch::{ChannelId, FromHub, Settings, StreamId, WatchId};

/// Identifies a stream across all channels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StreamKey {
    pub(super) channel: ChannelId,
    pub(super) id: StreamId,
}

/// Identifies a watch across all channels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WatchKey {
    pub(super) stream: StreamKey,
    pub(super) number: u64,
}

impl StreamKey {
    pub(super) const fn watch(self, number: u64) -> WatchKey {
        WatchKey { stream: self, number }
    }

    /// Returns the effect that sends `message` on this stream's channel.
    pub(super) const fn send(self, message: FromHub) -> Effect {
        Effect::Send(self.channel, message)
    }
}

impl WatchKey {
    pub(super) const fn id(self) -> WatchId {
        WatchId { stream: self.stream.id, number: self.number }
    }
}

/// A watch that the hub has not created yet.
#[derive(Debug)]
pub(super) struct RequestedWatch {
    pub(super) number: u64,
    pub(super) watch: Watch,
    pub(super) from: Option<Revision>,
    /// The watch is created once this quorum round has completed.
    pub(super) round: Round,
}

/// A watch that the hub has created.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) watch: Watch,
    /// The first revision that the watch still needs. This is not advanced while the watch is
    /// current.
    pub(super) next: Revision,
}

/// The hub's state for one stream.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// The watches that wait to be created, in request order. Callers of etcd's API match responses
    /// to requests by that order.
    pub(super) requested: VecDeque<RequestedWatch>,
    pub(super) watchers: BTreeMap<u64, Watcher>,
    /// The numbers of the watchers that are catching up.
    pub(super) behind: BTreeSet<u64>,
    /// How many more bytes the hub may send on this stream.
    pub(super) credit: u64,
    /// The revision that is being sent in pieces, if any.
    pub(super) transfer: Option<Transfer>,
    /// The minimum revision of the client's pending progress request, if any.
    pub(super) progress_floor: Option<Revision>,
}

impl Stream {
    /// Whether the stream can take `bytes` of whole events now.
    pub(super) const fn can_take(&self, bytes: u64) -> bool {
        self.transfer.is_none() && bytes <= self.credit
    }

    /// Whether the stream can start a revision of any size, in pieces if necessary.
    pub(super) const fn can_start_revision(&self, settings: &Settings) -> bool {
        self.transfer.is_none() && self.credit >= settings.piece_bytes
    }

    /// Whether some of the stream's watches can read from the history now.
    pub(super) fn can_catch_up(&self, settings: &Settings) -> bool {
        !self.behind.is_empty() && self.can_start_revision(settings)
    }

    /// Whether all events of the stream through the hub's revision have been sent.
    pub(super) fn is_current(&self) -> bool {
        self.requested.is_empty() && self.behind.is_empty() && self.transfer.is_none()
    }

    /// Whether the stream can make progress without more credit, so that the next flush must visit
    /// it.
    pub(super) fn is_busy(&self, settings: &Settings) -> bool {
        let waits_for_revision = self.progress_floor.is_some() && self.is_current();
        !self.requested.is_empty() || self.can_catch_up(settings) || waits_for_revision
    }

    /// Sends as many pieces of the current transfer as the credit allows.
    /// [`Piece::End`](crate::watch::Piece::End) needs no credit.
    pub(super) fn send_pieces(
        &mut self,
        key: StreamKey,
        settings: &Settings,
        out: &mut Vec<Effect>,
    ) {
        while let Some(transfer) = &mut self.transfer
            && (self.credit >= settings.piece_bytes || transfer.is_sent())
        {
            let id = key.watch(transfer.number()).id();
            let is_last = transfer.is_sent();
            let piece = transfer.next_piece(settings.piece_bytes);
            // Keys are never split, so the header (`Outline`) of an event with a long key can be
            // larger than a piece.
            let charge = piece.bytes().min(settings.piece_bytes);
            self.credit -= charge;
            out.push(key.send(FromHub::Piece { id, piece, charge }));
            if is_last {
                self.transfer = None;
            }
        }
    }

    /// Removes a watch, along with its transfer. Returns the watcher if the watch had been created.
    pub(super) fn remove(&mut self, number: u64) -> Option<Watcher> {
        self.requested.retain(|requested| requested.number != number);
        self.behind.remove(&number);
        self.transfer.take_if(|transfer| transfer.number() == number);
        self.watchers.remove(&number)
    }
}
