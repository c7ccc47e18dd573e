//! Runs both ends of the watches: a hub on each learner, and a client on each client node.
//!
//! `ends` drives these two, and `channels` carries their messages. `callers` open streams and read
//! them at their own pace. `checker` has the rules for what they are told.

mod callers;
mod channels;
mod checker;
pub(crate) mod directed;
mod ends;

use std::collections::BTreeMap;
use std::time::Duration;

use paxosd_core::kv::Event;
use paxosd_core::types::NodeId;
use paxosd_core::watch::{ChannelId, Client, Hub, Settings, StreamId};
use rand::RngExt;

use self::callers::Caller;
use self::channels::{Channel, Direction};
use self::ends::End;
use super::judge::{Broken, Judge};
use crate::rng::{Of, SimRng};
use crate::world::{Happening, World};

/// How soon something is tried again while a node is paused or a route is blocked.
const RETRY: Duration = Duration::from_millis(40);

/// What happens to the watches at a moment.
#[derive(Debug, Clone, Copy)]
pub(crate) enum WatchStep {
    /// The timer of a hub or a client rings.
    Ring(NodeId),
    /// What was sent on a channel arrives.
    Arrive(ChannelId, Direction),
    /// A caller reads its next notice.
    Read(StreamId),
}

/// Everything about these watches in one run.
#[derive(Debug)]
pub(super) struct Watches {
    settings: Settings,
    rng: SimRng,
    /// The probability that a channel is slow for a moment, or that a slot reaches a hub as a
    /// snapshot. A channel breaks a tenth as often.
    trouble: f64,
    hubs: BTreeMap<NodeId, End<Hub>>,
    clients: BTreeMap<NodeId, End<Client>>,
    /// The channels, by the numbers that their hubs use.
    channels: BTreeMap<ChannelId, Channel>,
    callers: BTreeMap<StreamId, Caller>,
    /// The last number of a channel, stream or watch.
    last_number: u64,
}

impl Watches {
    /// Draws the settings. They are so small that a few events reach every limit.
    pub(super) fn of(seed: u64) -> Self {
        let mut rng = SimRng::new(seed, Of::Watches);
        let piece_bytes = rng.random_range(300..=400);
        let borrowed_bytes_max = rng.random_range(0..=500);
        let heartbeat = rng.millis(150..=400);
        let settings = Settings {
            piece_bytes,
            credit_bytes: piece_bytes * rng.random_range(2..=3),
            borrowed_bytes_max,
            budget_bytes: borrowed_bytes_max * rng.random_range(1..=6),
            page_changes: rng.random_range(1..=8),
            batch_watches: rng.random_range(1..=4),
            heartbeat,
            failover_timeout: heartbeat + rng.millis(150..=800),
            leader_timeout: rng.millis(500..=3_000),
            stall_timeout: rng.millis(300..=3_000),
            held_bytes_max: borrowed_bytes_max * 2,
            encoded_len: Event::bytes,
        };
        Self {
            settings,
            trouble: rng.random_range(0.0..0.1),
            rng,
            hubs: BTreeMap::new(),
            clients: BTreeMap::new(),
            channels: BTreeMap::new(),
            callers: BTreeMap::new(),
            last_number: 0,
        }
    }

    /// What callers that read still wait for.
    pub(super) fn missing(&self, judge: &Judge) -> impl Iterator<Item = String> {
        let readers = self.callers.iter().filter(|(_, caller)| !caller.is_stalled);
        readers.filter_map(|(id, caller)| {
            let missing = caller.checker.missing(&judge.model)?;
            Some(format!("{missing} on stream {} at {}", id.0, caller.node))
        })
    }

    const fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

/// The watches with the world around them, for the time of one step.
struct Scene<'a> {
    world: &'a mut World,
    judge: &'a Judge,
    watches: &'a mut Watches,
}

impl Scene<'_> {
    fn schedule(&mut self, after: Duration, step: WatchStep) {
        self.world.schedule(after, Happening::Watch(step));
    }

    fn count(&mut self, what: &'static str) {
        *self.world.counters.watches.entry(what).or_default() += 1;
    }

    fn report(&mut self, checked: Result<(), Broken>) {
        self.world.judge_keys(checked);
    }
}

impl World {
    pub(crate) fn on_watch_step(&mut self, step: WatchStep) {
        self.with_watches(|scene| match step {
            WatchStep::Ring(node) => scene.on_ring(node),
            WatchStep::Arrive(id, direction) => scene.on_arrive(id, direction),
            WatchStep::Read(id) => scene.on_read(id),
        });
    }

    /// The callers of a client node do something with their watches.
    pub(super) fn use_watches(&mut self, node: NodeId) {
        if self.is_up(node) && !self.workload.is_quiet {
            self.with_watches(|scene| scene.act(node));
        }
    }

    /// A node has stopped, and its end of the watches with it.
    pub(crate) fn stop_watches(&mut self, node: NodeId) {
        self.with_watches(|scene| {
            scene.watches.hubs.remove(&node);
            scene.watches.clients.remove(&node);
            scene.watches.callers.retain(|_, caller| caller.node != node);
            scene.break_channels_of(node);
        });
    }

    fn with_watches(&mut self, act: impl FnOnce(&mut Scene<'_>)) {
        let Some(mut keys) = self.keys.take() else { return };
        act(&mut Scene { world: self, judge: &keys.judge, watches: &mut keys.watches });
        self.keys = Some(keys);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use crate::runner;

    #[test]
    fn a_few_seeds_bring_callers_every_kind_of_notice() {
        let mut missing = BTreeSet::from([
            "created",
            "events",
            "large revisions",
            "split values",
            "quiet",
            "progress",
            "canceled",
            "compacted",
            "interrupted",
            "stalled",
            "no leader",
        ]);
        for seed in (1..300).step_by(3) {
            let report = runner::run(seed, false);
            assert_eq!(report.violation, None, "seed {seed}");
            missing.retain(|kind| !report.counters.watches.contains_key(kind));
            if missing.is_empty() {
                return;
            }
        }
        panic!("no caller was told {missing:?}");
    }
}
