//! Lets one node gossip for all nodes of its process.
//!
//! The *speaker* is the live node with the lowest id. It asks its neighbours, which costs no
//! network, and few other nodes. The neighbours ask nobody. When the news of any node is late, each
//! node asks for itself, and first those nodes that it would soon suspect. That costs many times as
//! much, so it lasts only a few rounds: on a busy machine, it would itself make the news late.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IteratorRandom as _;

use super::table::Entry;
use super::{Address, Gossip, State};
use crate::types::{Bug, Instant, NodeId, planted};

/// In one of so many rounds, a node asks for itself anyway. Only a call shows that an address leads
/// to another cluster.
const OWN_ROUNDS: u32 = 120;

/// When news is late, a node asks for itself in at most so many rounds in a row.
const HURRIED_ROUNDS: u32 = 3;

/// So many calm rounds make up for each of those.
const HURRY_COST: u32 = 20;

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
    pub(super) fn shared_targets(&mut self, now: Instant) -> Option<Vec<Address>> {
        self.neighbours.first()?;
        let is_calm = self.is_calm(now);
        if is_calm {
            self.owed_rounds = self.owed_rounds.saturating_sub(1);
        } else if self.owed_rounds.div_ceil(HURRY_COST) < HURRIED_ROUNDS
            || planted(Bug::GossipStorm)
        {
            self.owed_rounds += HURRY_COST;
            return self.late_targets(now);
        }
        if self.rng.random_ratio(1, OWN_ROUNDS) {
            return None;
        }
        let mut targets =
            if self.is_speaker(now) { self.speakers_targets(now, is_calm) } else { Vec::new() };
        // All take turns with the lost nodes, so that each finds out if another cluster is there.
        if !is_calm && self.rng.random_range(0..=self.neighbours.len()) == 0 {
            let lost = self.live_and_lost().1.into_iter().filter(|it| !targets.contains(it));
            let lost = lost.choose(&mut self.rng);
            targets.extend(lost);
        }
        Some(targets)
    }

    fn is_speaker(&self, now: Instant) -> bool {
        let lower = self.neighbours.range(..self.table.me().member.id);
        !lower.filter_map(|it| self.table.get(*it)).any(|it| self.is_recent(it, now))
    }

    /// The neighbours, the processes with the oldest news that is not late, and one with late news.
    fn speakers_targets(&mut self, now: Instant, is_calm: bool) -> Vec<Address> {
        let me = self.table.me().member.id;
        let is_free = |it: &Entry| !self.in_flight.contains_key(&it.member.address);
        let others = self.table.entries().filter(|it| it.member.id != me && is_free(it));
        let (near, mut far): (Vec<_>, Vec<_>) =
            others.partition(|it| self.neighbours.contains(&it.member.id));
        let quiet_rounds = if is_calm { QUIET_ROUNDS } else { 1 };
        let fresh = (self.config.interval * quiet_rounds).min(self.late_after() * 3 / 5);
        far.retain(|it| it.state != State::Dead && self.table.age(it, now) >= Some(fresh));
        // A slow process gets no second request.
        far.retain(|it| is_free(self.speaker_of(it)));
        far.sort_by_key(|it| (Reverse(self.table.age(it, now)), it.member.id));
        let (mut far, late): (Vec<_>, Vec<_>) =
            far.into_iter().partition(|it| self.is_recent(it, now));
        // Another process probably has as many nodes, and one answer tells of them all.
        far.truncate(self.config.fanout.div_ceil(self.neighbours.len() + 1));
        far.extend(late.into_iter().choose(&mut self.rng));
        let far: BTreeSet<_> =
            far.into_iter().map(|it| &self.speaker_of(it).member.address).collect();
        near.into_iter().map(|it| &it.member.address).chain(far).cloned().collect()
    }

    /// Some of the nodes that are about to be suspected. Perhaps only their speaker is silent.
    fn late_targets(&mut self, now: Instant) -> Option<Vec<Address>> {
        let late = self.late_after()..self.config.suspect_after;
        let is_late = |it: &&Entry| self.table.age(it, now).is_some_and(|age| late.contains(&age));
        let addresses = self.table.entries().filter(is_late).map(|it| &it.member.address);
        let free = addresses.filter(|it| !self.in_flight.contains_key(it)).cloned();
        Some(free.sample(&mut self.rng, self.config.fanout + 1)).filter(|it| !it.is_empty())
    }

    /// The node that has the newest news of the process of `node`.
    fn speaker_of<'a>(&'a self, node: &'a Entry) -> &'a Entry {
        let id = || NodeId::new(node.metadata.get(SPEAKER_KEY)?.value.parse().ok()?).ok();
        id().and_then(|id| self.table.get(id)).filter(|it| it.state <= node.state).unwrap_or(node)
    }

    fn is_recent(&self, node: &Entry, now: Instant) -> bool {
        node.state == State::Alive
            && self.table.age(node, now).is_some_and(|age| age < self.late_after())
    }

    fn late_after(&self) -> Duration {
        self.config.suspect_after.saturating_sub(self.config.interval * 5 / 4)
    }

    /// Whether there is recent news of every node, and every seed is one of them.
    fn is_calm(&self, now: Instant) -> bool {
        let is_known = |seed: &Address| self.table.entries().any(|it| it.member.address == *seed);
        self.table.entries().all(|it| self.is_recent(it, now)) && self.seeds.iter().all(is_known)
    }
}
