//! What a hub knows of one stream and its watches.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Effect;
use super::rounds::Round;
use super::transfer::Transfer;
use crate::kv::Watch;
use crate::types::Revision;
use crate::watch::{ChannelId, FromHub, Settings, StreamId, WatchId};

/// A stream among those of all channels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StreamKey {
    pub(super) channel: ChannelId,
    pub(super) id: StreamId,
}

/// A watch among those of all channels.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct WatchKey {
    pub(super) stream: StreamKey,
    pub(super) number: u64,
}

impl StreamKey {
    pub(super) const fn watch(self, number: u64) -> WatchKey {
        WatchKey { stream: self, number }
    }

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
pub(super) struct Requested {
    pub(super) number: u64,
    pub(super) watch: Watch,
    pub(super) from: Option<Revision>,
    /// It waits for the end of this round.
    pub(super) round: Round,
}

/// A watch that the hub has created.
#[derive(Debug)]
pub(super) struct Watcher {
    pub(super) watch: Watch,
    /// It wants no earlier revision. This stands still while the watch is current.
    pub(super) next: Revision,
}

/// A stream.
#[derive(Debug, Default)]
pub(super) struct Stream {
    /// In the order of their requests. Callers of etcd's API tell the answers apart by that order.
    pub(super) requested: VecDeque<Requested>,
    pub(super) watchers: BTreeMap<u64, Watcher>,
    /// The watchers that catch up.
    pub(super) behind: BTreeSet<u64>,
    /// How many more bytes the client takes.
    pub(super) credit: u64,
    /// The revision that is on its way in pieces.
    pub(super) transfer: Option<Transfer>,
    /// The client waits for a progress of at least this revision.
    pub(super) progress: Option<Revision>,
}

impl Stream {
    /// Whether it can take so many bytes of whole events.
    pub(super) const fn can_take(&self, bytes: u64) -> bool {
        self.transfer.is_none() && bytes <= self.credit
    }

    /// Whether a revision of any size can begin on it.
    pub(super) const fn is_ready(&self, settings: &Settings) -> bool {
        self.transfer.is_none() && self.credit >= settings.piece_bytes
    }

    /// Whether some of its watches can read from the history now.
    pub(super) fn can_catch_up(&self, settings: &Settings) -> bool {
        !self.behind.is_empty() && self.is_ready(settings)
    }

    /// Whether all its events through the hub's revision were sent.
    pub(super) fn is_current(&self) -> bool {
        self.requested.is_empty() && self.behind.is_empty() && self.transfer.is_none()
    }

    /// Whether it can get further without more credit.
    pub(super) fn is_busy(&self, settings: &Settings) -> bool {
        let waits_for_revision = self.progress.is_some() && self.is_current();
        !self.requested.is_empty() || self.can_catch_up(settings) || waits_for_revision
    }

    /// Sends the pieces that it has credit for.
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
            // Keys are never split, so an outline can be larger than a piece.
            let charge = piece.bytes().min(settings.piece_bytes);
            self.credit -= charge;
            out.push(key.send(FromHub::Piece { id, piece, charge }));
            if is_last {
                self.transfer = None;
            }
        }
    }

    /// Removes a watch. Returns it if it was created.
    pub(super) fn remove(&mut self, number: u64) -> Option<Watcher> {
        self.requested.retain(|it| it.number != number);
        self.behind.remove(&number);
        self.transfer.take_if(|it| it.number() == number);
        self.watchers.remove(&number)
    }
}
