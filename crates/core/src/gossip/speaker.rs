//! Lets one node gossip for all nodes of its process, as long as all is well.
//!
//! The *speaker* is the node with the lowest id. It asks its neighbours, which costs no network,
//! and few other nodes. The neighbours ask nobody. As soon as the news of any node is late, each
//! node asks for itself again, and first those nodes that it would soon suspect.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IteratorRandom as _;

use super::table::Entry;
use super::{Address, Gossip, State};
use crate::types::{Instant, NodeId};

/// In one of so many rounds, a node asks for itself anyway. Only a call shows that an address leads
/// to another cluster.
const OWN_ROUNDS: u32 = 120;

/// The key under which a node names its speaker.
const SPEAKER_KEY: &str = "speaker";

/// The speaker asks no other process of which it has heard within so many rounds.
pub(super) const QUIET_ROUNDS: u32 = 2;

impl Gossip {
    /// Tells it which other nodes run in its process.
    #[must_use]
    pub fn with_neighbours(mut self, neighbours: BTreeSet<NodeId>) -> Self {
        if let Some(speaker) = neighbours.first().filter(|it| **it < self.table.me().member.id) {
            self.publish(SPEAKER_KEY, &speaker.to_string()).ok();
        }
        Self { neighbours, ..self }
    }

    /// The nodes to ask in this round. `None` if this node must ask for itself.
    pub(super) fn calm_targets(&mut self, now: Instant) -> Option<Vec<Address>> {
        let lowest = *self.neighbours.first()?;
        if !self.is_calm(now) {
            return self.late_targets(now);
        }
        if self.rng.random_ratio(1, OWN_ROUNDS) {
            return None;
        }
        let me = self.table.me().member.id;
        if lowest < me {
            return Some(Vec::new());
        }
        let is_free = |it: &&Entry| !self.in_flight.contains_key(&it.member.address);
        let others = self.table.entries().filter(|it| it.member.id != me).filter(is_free);
        let (near, mut far): (Vec<_>, Vec<_>) =
            others.partition(|it| self.neighbours.contains(&it.member.id));
        let fresh = (self.config.interval * QUIET_ROUNDS).min(self.late_after() * 3 / 5);
        far.retain(|it| self.table.age(it, now) >= Some(fresh));
        far.sort_by_key(|it| (Reverse(self.table.age(it, now)), it.member.id));
        // Another process probably has as many nodes, and one answer tells of them all.
        far.truncate(self.config.fanout.div_ceil(self.neighbours.len() + 1));
        let far = far.into_iter().map(|it| self.speaker_of(it).filter(is_free).unwrap_or(it));
        let far: BTreeSet<&Address> = far.map(|it| &it.member.address).collect();
        Some(near.into_iter().map(|it| &it.member.address).chain(far).cloned().collect())
    }

    /// Some of the nodes that are about to be suspected. Perhaps only their speaker is silent.
    fn late_targets(&mut self, now: Instant) -> Option<Vec<Address>> {
        let late = self.late_after()..self.config.suspect_after;
        let is_late = |it: &&Entry| self.table.age(it, now).is_some_and(|age| late.contains(&age));
        let addresses = self.table.entries().filter(is_late).map(|it| &it.member.address);
        let free = addresses.filter(|it| !self.in_flight.contains_key(it)).cloned();
        Some(free.sample(&mut self.rng, self.config.fanout + 1)).filter(|it| !it.is_empty())
    }

    /// The node that has the newest news of the process of `node`, if that is another one.
    fn speaker_of(&self, node: &Entry) -> Option<&Entry> {
        self.table.get(NodeId::new(node.metadata.get(SPEAKER_KEY)?.value.parse().ok()?).ok()?)
    }

    fn late_after(&self) -> Duration {
        self.config.suspect_after.saturating_sub(self.config.interval * 5 / 4)
    }

    /// Whether there is recent news of every node, and every seed is one of them.
    fn is_calm(&self, now: Instant) -> bool {
        let late = self.late_after();
        let is_recent = |it: &Entry| {
            it.state == State::Alive && self.table.age(it, now).is_some_and(|age| age < late)
        };
        let is_known = |seed: &Address| self.table.entries().any(|it| it.member.address == *seed);
        self.table.entries().all(is_recent) && self.seeds.iter().all(is_known)
    }
}
