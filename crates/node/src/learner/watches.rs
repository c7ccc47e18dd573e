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

/// The most channels of a hub. Each client node has at most two.
const CHANNELS_MAX: usize = 512;

/// The turns whose messages may wait for a channel. Above it, the channel is closed. Credit limits
/// the bytes of their events.
pub(crate) const TURNS_WAITING_MAX: usize = 1 << 16;

/// The most changes of the history that a turn reads, unless it runs on another thread.
pub(super) const CHANGES_PER_TURN: usize = 10_000;

/// A channel to a hub. Dropping `messages` closes it.
#[derive(Debug)]
pub struct HubChannel {
    /// Its number, for [`Call::ToHub`](super::Call::ToHub).
    #[doc(hidden)]
    pub id: ChannelId,
    /// What the hub sends in each turn.
    #[doc(hidden)]
    pub messages: mpsc::Receiver<Vec<FromHub>>,
}

/// The hub of a learner, with its channels.
pub(super) struct Watches {
    hub: Hub,
    out: Vec<Effect>,
    channels: BTreeMap<ChannelId, Outlet>,
    last_id: ChannelId,
    /// Whether a watch waits for more changes than the last turn could read.
    pub(super) needs_long_turn: bool,
}

struct Outlet {
    to: mpsc::Sender<Vec<FromHub>>,
    /// The messages of this turn.
    turn: Vec<FromHub>,
}

impl Watches {
    pub(super) fn new() -> Self {
        let hub = Hub::new(Settings::new(encoded_len));
        Self {
            hub,
            out: Vec::new(),
            channels: BTreeMap::new(),
            last_id: ChannelId(0),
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
        self.last_id.0 += 1;
        let (id, (to, messages)) = (self.last_id, mpsc::channel(TURNS_WAITING_MAX));
        self.channels.insert(id, Outlet { to, turn: Vec::new() });
        self.step(Input::Connected(id));
        Some(HubChannel { id, messages })
    }

    /// Closes all channels, and forgets their watches.
    pub(super) fn close_all(&mut self) {
        *self = Self { last_id: self.last_id, ..Self::new() };
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.hub.deadline()
    }

    /// Sends the messages of this turn. Returns whether the hub wants a quorum round.
    fn send(&mut self) -> bool {
        let mut wants_round = false;
        for effect in self.out.drain(..) {
            match effect {
                Effect::Confirm => wants_round = true,
                Effect::Send(id, message) => {
                    if let Some(outlet) = self.channels.get_mut(&id) {
                        outlet.turn.push(message);
                    }
                }
            }
        }
        self.channels.retain(|&id, Outlet { to, turn }| {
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
    /// Ends the hub's turn. Call this after [`Task::perform`], when the hub knows all that the
    /// store has. Returns whether the learner has got a read, and must take another turn.
    pub(super) fn serve_watches(&mut self, now: Instant, changes_max: usize) -> bool {
        let watches = &mut self.watches;
        if self.published.fault.borrow().is_some() {
            // Its events may be wrong. The client nodes continue at another learner.
            watches.close_all();
            return false;
        }
        watches.hub.tick(now);
        watches.needs_long_turn = self.learner.log().is_some_and(|log| {
            watches.hub.flush_within(changes_max, log.store(), &mut watches.out)
        });
        let wants_round = watches.send();
        if wants_round {
            self.confirm_for_hub(now);
        }
        wants_round
    }
}
