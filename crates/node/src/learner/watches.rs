//! The part of the learner's task that serves watches: it drives the [`Hub`], and passes its
//! messages to the channels of client nodes.

use std::collections::BTreeMap;
use std::mem;

use paxosd_core::types::Instant;
use paxosd_core::watch::hub::{Effect, Input};
use paxosd_core::watch::{ChannelId, FromHub, Hub, Settings};
use paxosd_etcd::events::encoded_len;
use tokio::sync::mpsc;

use super::Task;

/// The maximum number of open channels from client nodes to a learner's watch hub. Each client node
/// has at most two.
const CHANNELS_MAX: usize = 512;

/// The maximum number of message batches that may wait in a channel to a client node. A channel
/// that exceeds it is closed. The bytes of the watch events are limited separately, by flow
/// control.
pub(crate) const QUEUED_HUB_BATCHES_MAX: usize = 1 << 16;

/// The maximum number of key changes that the learner reads from the history at once for watches.
/// The limit does not apply when the learner does this work on another thread.
pub(super) const CHANGES_PER_TURN: usize = 10_000;

/// A client node's channel to the hub, which serves a learner's watches. Dropping `messages` closes
/// the channel.
#[derive(Debug)]
pub struct HubChannel {
    /// The channel's id, for [`Call::ToHub`](super::Call::ToHub).
    pub id: ChannelId,
    /// The messages that the hub sends to the client node, in batches.
    pub messages: mpsc::Receiver<Vec<FromHub>>,
}

/// The hub, which serves a learner's watches, and its channels to the client nodes.
pub(super) struct Watches {
    /// The state machine that tracks the watches, and decides which events each one gets.
    hub: Hub,
    /// The effects that `hub` has produced, and that are not carried out yet.
    pending_effects: Vec<Effect>,
    /// The open channels to client nodes.
    channels: BTreeMap<ChannelId, ChannelSender>,
    /// The id of the channel that was opened last.
    last_channel_id: ChannelId,
    /// Whether a watch needs more changes from the history than `CHANGES_PER_TURN` allows. The
    /// learner then continues on another thread, without that limit.
    pub(super) needs_long_turn: bool,
}

/// The sending end of a channel that carries watch messages to a client node.
struct ChannelSender {
    /// Carries batches of watch messages to the client node.
    to: mpsc::Sender<Vec<FromHub>>,
    /// The messages that `flush_channels` will send as one batch.
    unsent_messages: Vec<FromHub>,
}

impl Watches {
    pub(super) fn new() -> Self {
        let hub = Hub::new(Settings::new(encoded_len));
        Self {
            hub,
            pending_effects: Vec::new(),
            channels: BTreeMap::new(),
            last_channel_id: ChannelId(0),
            needs_long_turn: false,
        }
    }

    /// Passes `input` to the hub, which serves the watches, and collects its effects.
    pub(super) fn step(&mut self, input: Input) {
        self.hub.step(input, &mut self.pending_effects);
    }

    /// Opens a channel, unless there are too many.
    pub(super) fn open(&mut self) -> Option<HubChannel> {
        if self.channels.len() >= CHANNELS_MAX {
            return None;
        }
        self.last_channel_id.0 += 1;
        let id = self.last_channel_id;
        let (to, messages) = mpsc::channel(QUEUED_HUB_BATCHES_MAX);
        self.channels.insert(id, ChannelSender { to, unsent_messages: Vec::new() });
        self.step(Input::Connected(id));
        Some(HubChannel { id, messages })
    }

    /// Closes all channels, and forgets their watches.
    pub(super) fn close_all(&mut self) {
        *self = Self { last_channel_id: self.last_channel_id, ..Self::new() };
    }

    /// Returns when the watches next need to be served, if a timer is pending.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.hub.deadline()
    }

    /// Sends the pending watch messages, and closes channels that are full. Returns whether the hub
    /// wants a quorum of acceptors to confirm that the learner is up to date.
    fn flush_channels(&mut self) -> bool {
        let mut wants_round = false;
        for effect in self.pending_effects.drain(..) {
            match effect {
                Effect::Confirm => wants_round = true,
                Effect::Send(id, message) => {
                    if let Some(outlet) = self.channels.get_mut(&id) {
                        outlet.unsent_messages.push(message);
                    }
                }
            }
        }
        self.channels.retain(|&id, ChannelSender { to, unsent_messages: turn }| {
            let is_open = if turn.is_empty() {
                !to.is_closed()
            } else {
                to.try_send(mem::take(turn)).is_ok()
            };
            if !is_open {
                self.hub.step(Input::Disconnected(id), &mut self.pending_effects);
            }
            is_open
        });
        wants_round
    }
}

impl Task {
    /// Sends the pending events to the watches, reading at most `changes_max` changes from the
    /// history.
    ///
    /// Call this after [`Task::perform_effects`], so that the watch hub has seen every change in
    /// the store. Returns `true` if this has asked the acceptors to confirm that the learner is up
    /// to date. The caller must then carry out the learner's new effects.
    pub(super) fn serve_watches(&mut self, now: Instant, changes_max: usize) -> bool {
        let watches = &mut self.watches;
        if self.published.fault.borrow().is_some() {
            // A faulty learner's events may be wrong. The client nodes continue at another learner.
            watches.close_all();
            return false;
        }
        watches.hub.tick(now);
        watches.needs_long_turn = self.learner.log().is_some_and(|state_machine| {
            watches.hub.flush_within(
                changes_max,
                state_machine.store(),
                &mut watches.pending_effects,
            )
        });
        let wants_round = watches.flush_channels();
        if wants_round {
            self.start_quorum_round_for_hub(now);
        }
        wants_round
    }
}
