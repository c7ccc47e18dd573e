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

/// The maximum number of channels of a hub. Each client node has at most two.
const CHANNELS_MAX: usize = 512;

/// The maximum number of message batches that may wait in a channel. A channel that exceeds it is
/// closed. The bytes of the events are limited separately, by credit.
pub(crate) const QUEUED_HUB_BATCHES_MAX: usize = 1 << 16;

/// The maximum number of changes that one turn reads from the history, unless it runs on another
/// thread.
pub(super) const CHANGES_PER_TURN: usize = 10_000;

/// A channel to a hub. Dropping `messages` closes it.
#[derive(Debug)]
pub struct HubChannel {
    /// The channel's id, for [`Call::ToHub`](super::Call::ToHub).
    #[doc(hidden)]
    pub id: ChannelId,
    /// The hub's messages, in one batch per turn.
    #[doc(hidden)]
    pub messages: mpsc::Receiver<Vec<FromHub>>,
}

/// The hub of a learner, with its channels.
pub(super) struct Watches {
    hub: Hub,
    out: Vec<Effect>,
    channels: BTreeMap<ChannelId, ChannelSender>,
    last_channel_id: ChannelId,
    /// Whether a watch waits for more changes than the last turn could read.
    pub(super) needs_long_turn: bool,
}

/// The hub's end of a channel to a client node.
struct ChannelSender {
    to: mpsc::Sender<Vec<FromHub>>,
    /// The messages of this turn.
    unsent_messages: Vec<FromHub>,
}

impl Watches {
    pub(super) fn new() -> Self {
        let hub = Hub::new(Settings::new(encoded_len));
        Self {
            hub,
            out: Vec::new(),
            channels: BTreeMap::new(),
            last_channel_id: ChannelId(0),
            needs_long_turn: false,
        }
    }

    pub(super) fn step(&mut self, input: Input) {
        self.hub.step(input, &mut self.out);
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

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.hub.deadline()
    }

    /// Sends the messages of this turn, and closes channels that are full. Returns whether the hub
    /// requests a quorum round.
    fn flush_channels(&mut self) -> bool {
        let mut wants_round = false;
        for effect in self.out.drain(..) {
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
                self.hub.step(Input::Disconnected(id), &mut self.out);
            }
            is_open
        });
        wants_round
    }
}

impl Task {
    /// Lets the hub send its events, reading at most `changes_max` changes from the history.
    ///
    /// Call this after [`Task::perform_effects`], so that the hub has seen every change in the
    /// store. Returns `true` if the hub has started a quorum round, whose effects the caller must
    /// carry out.
    pub(super) fn serve_watches(&mut self, now: Instant, changes_max: usize) -> bool {
        let watches = &mut self.watches;
        if self.published.fault.borrow().is_some() {
            // A faulty learner's events may be wrong. The client nodes continue at another learner.
            watches.close_all();
            return false;
        }
        watches.hub.tick(now);
        watches.needs_long_turn = self.learner.log().is_some_and(|log| {
            watches.hub.flush_within(changes_max, log.store(), &mut watches.out)
        });
        let wants_round = watches.flush_channels();
        if wants_round {
            self.start_quorum_round_for_hub(now);
        }
        wants_round
    }
}
