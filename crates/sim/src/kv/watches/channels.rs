//! The channels between clients and hubs. Each is a connection of its own: it keeps its messages in
//! order, waits while its route is blocked, and is sometimes slow or breaks.

use std::mem;

use paxosd_core::types::{NodeId, Revision};
use paxosd_core::watch::{ChannelId, FromHub, ToHub, client, hub};
use rand::RngExt;

use super::{RETRY, Scene, WatchStep};
use crate::kv::judge::check;
use crate::machines::IN_MEMORY;
use crate::network::Route;
use crate::world::Liveness;

/// Which way messages travel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Direction {
    ToHub,
    ToClient,
}

/// A channel, until both ends know that it is closed.
#[derive(Debug)]
pub(super) struct Channel {
    /// From the client node to the learner.
    route: Route,
    /// The number that the client has for it.
    client_id: ChannelId,
    /// What is on its way to each end. `None` when that end has closed the channel.
    to_hub: Option<Vec<hub::Input>>,
    to_client: Option<Vec<client::Input>>,
    is_broken: bool,
    /// What callers had been answered at the last confirmation, or when the channel was opened.
    answered: Revision,
}

impl Scene<'_> {
    pub(super) fn connect(&mut self, from: NodeId, client_id: ChannelId, to: NodeId) {
        let id = ChannelId(self.watches.next_number());
        let channel = Channel {
            route: Route { from, to },
            client_id,
            to_hub: Some(Vec::new()),
            to_client: Some(Vec::new()),
            is_broken: false,
            answered: self.judge.answered,
        };
        self.watches.channels.insert(id, channel);
        self.count("channels");
        self.push_to_hub(id, hub::Input::Connected(id));
    }

    pub(super) fn disconnect(&mut self, node: NodeId, client_id: ChannelId) {
        if let Some(id) = self.channel_of(node, client_id) {
            self.close(id, Direction::ToClient);
        }
    }

    pub(super) fn send_to_hub(&mut self, node: NodeId, client_id: ChannelId, message: &ToHub) {
        if let Some(id) = self.channel_of(node, client_id) {
            let message = ToHub::decode(message.to_bytes()).expect("a hub reads what is sent");
            self.push_to_hub(id, hub::Input::Received(id, message));
        }
    }

    pub(super) fn send_to_client(&mut self, id: ChannelId, message: &FromHub) {
        let Some(channel) = self.watches.channels.get_mut(&id) else { return };
        let client_id = channel.client_id;
        if let FromHub::Confirmed(revision) = *message {
            let answered = mem::replace(&mut channel.answered, self.judge.answered);
            let learner = channel.route.to;
            self.report(check(revision >= answered, "a hub confirms only with a quorum", || {
                format!("{learner} confirms {revision}; {answered} was answered before its round")
            }));
        }
        let message = FromHub::decode(message.to_bytes()).expect("a client reads what is sent");
        self.push_to_client(id, client::Input::Received(client_id, message));
    }

    pub(super) fn break_channels_of(&mut self, node: NodeId) {
        let routes: Vec<_> = self.watches.channels.iter().map(|(id, it)| (*id, it.route)).collect();
        for (id, route) in routes {
            if route.from == node {
                self.close(id, Direction::ToClient);
            } else if route.to == node {
                self.close(id, Direction::ToHub);
            }
        }
    }

    pub(super) fn on_arrive(&mut self, id: ChannelId, direction: Direction) {
        let Some(channel) = self.watches.channels.get(&id) else { return };
        let Route { from: client, to: learner } = channel.route;
        let route = match direction {
            Direction::ToHub => channel.route,
            Direction::ToClient => Route { from: learner, to: client },
        };
        let liveness = self.world.nodes.get(&route.to).map(|node| node.liveness);
        if self.world.network.is_blocked(route) || liveness == Some(Liveness::Paused) {
            return self.schedule(RETRY, WatchStep::Arrive(id, direction));
        }
        match direction {
            Direction::ToHub => self.arrive_at_hub(id, learner),
            Direction::ToClient => self.arrive_at_client(id, client),
        }
        if self.is_troubled(0.1) {
            self.break_channel(id);
        }
    }

    fn arrive_at_hub(&mut self, id: ChannelId, learner: NodeId) {
        let queue = self.watches.channels.get_mut(&id).and_then(|it| it.to_hub.as_mut());
        let Some(inputs) = queue.map(mem::take) else { return };
        let is_last = matches!(inputs.last(), Some(hub::Input::Disconnected(_)));
        let is_refused = !self.start_hub(learner);
        self.run_hub(learner, inputs);
        if is_last || is_refused {
            self.close(id, Direction::ToHub);
        }
    }

    fn arrive_at_client(&mut self, id: ChannelId, node: NodeId) {
        let queue = self.watches.channels.get_mut(&id).and_then(|it| it.to_client.as_mut());
        let Some(inputs) = queue.map(mem::take) else { return };
        let is_last = matches!(inputs.last(), Some(client::Input::Disconnected(_)));
        for input in inputs {
            if let client::Input::Received(_, message) = &input {
                self.overhear(message);
            }
            self.step_client(node, input);
        }
        self.flush_client(node);
        if is_last {
            self.close(id, Direction::ToClient);
        }
    }

    /// The end that receives in this direction takes nothing more. The other one hears of it.
    fn close(&mut self, id: ChannelId, direction: Direction) {
        let Some(channel) = self.watches.channels.get_mut(&id) else { return };
        match direction {
            Direction::ToHub => channel.to_hub = None,
            Direction::ToClient => channel.to_client = None,
        }
        if channel.to_hub.is_none() && channel.to_client.is_none() {
            self.watches.channels.remove(&id);
        } else {
            self.break_channel(id);
        }
    }

    /// Both ends hear that the channel is gone. What they send until then is lost.
    fn break_channel(&mut self, id: ChannelId) {
        let Some(client_id) = self.watches.channels.get(&id).map(|it| it.client_id) else { return };
        self.push_to_hub(id, hub::Input::Disconnected(id));
        self.push_to_client(id, client::Input::Disconnected(client_id));
        self.watches.channels.entry(id).and_modify(|channel| channel.is_broken = true);
    }

    fn push_to_hub(&mut self, id: ChannelId, input: hub::Input) {
        let channel = self.watches.channels.get_mut(&id).filter(|it| !it.is_broken);
        let Some(queue) = channel.and_then(|it| it.to_hub.as_mut()) else { return };
        queue.push(input);
        if queue.len() == 1 {
            self.launch(id, Direction::ToHub);
        }
    }

    fn push_to_client(&mut self, id: ChannelId, input: client::Input) {
        let channel = self.watches.channels.get_mut(&id).filter(|it| !it.is_broken);
        let Some(queue) = channel.and_then(|it| it.to_client.as_mut()) else { return };
        queue.push(input);
        if queue.len() == 1 {
            self.launch(id, Direction::ToClient);
        }
    }

    /// Decides when a message arrives. Those that are sent until then arrive with it.
    fn launch(&mut self, id: ChannelId, direction: Direction) {
        let Some(route) = self.watches.channels.get(&id).map(|it| it.route) else { return };
        let after = if self.is_troubled(1.0) {
            self.watches.rng.millis(50..=1_500)
        } else if self.world.options.is_in_memory(route) {
            IN_MEMORY
        } else {
            self.watches.rng.random_range(self.world.options.latency.clone())
        };
        self.schedule(after, WatchStep::Arrive(id, direction));
    }

    fn is_troubled(&mut self, share: f64) -> bool {
        !self.world.workload.is_quiet && self.watches.rng.random_bool(self.watches.trouble * share)
    }

    fn channel_of(&self, node: NodeId, client_id: ChannelId) -> Option<ChannelId> {
        let mut open = self.watches.channels.iter().filter(|(_, it)| it.to_client.is_some());
        open.find(|(_, it)| it.route.from == node && it.client_id == client_id).map(|(id, _)| *id)
    }
}
