//! Lets one node gossip for all nodes of its process.
//!
//! A machine usually runs four nodes in one process, and it would be wasteful for each of them to
//! gossip over the network. So only the *speaker*, the live node of the process with the lowest id,
//! sends requests. It asks its *neighbours*, the other nodes of the process, which costs no network
//! traffic, and a few remote nodes. A neighbour has its own round when the speaker asks it, so that
//! an idle process wakes once in each round, and not once for each node.
//!
//! A round is *calm* if there is recent news of every node. When the news of some node is late,
//! each node gossips for itself, starting with the nodes that it would soon suspect. That costs
//! many times as much, so it lasts only a few rounds: on a busy machine, the extra load would
//! itself delay the news.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::IteratorRandom as _;

use super::table::Entry;
use super::{Address, Gossip, GossipMessage, State};
use crate::types::planted::{Bug, planted};
use crate::types::{Instant, NodeId};

/// Normally one node gossips for its whole process. But on average once in this many rounds, each
/// node sends its own requests anyway. Otherwise it would never notice that a configured address
/// belongs to another cluster.
const ROUNDS_BETWEEN_OWN_REQUESTS: u32 = 120;

/// Normally one node gossips for its whole process. While a heartbeat is late, each node sends its
/// own requests instead, but in at most this many gossip rounds in a row.
const CONSECUTIVE_EXTRA_ROUNDS_MAX: u32 = 3;

/// Rate-limits the extra gossip rounds in which a node sends its own requests because a heartbeat
/// is late. In the long run, a node may have one extra round for this many rounds without late
/// heartbeats.
const EXTRA_ROUND_COST: u32 = 20;

/// The metadata key under which a node publishes the id of its speaker, the node that gossips for
/// its whole process.
const SPEAKER_METADATA_KEY: &str = "speaker";

/// The node that gossips for this process does not contact a remote process whose heartbeat has
/// arrived within this many gossip rounds.
pub(super) const ROUNDS_SKIPPED_AFTER_HEARTBEAT: u32 = 2;

impl Gossip {
    /// Sets the other nodes that run in this node's process.
    #[must_use]
    pub fn with_neighbours(mut self, neighbours: BTreeSet<NodeId>) -> Self {
        if let Some(speaker) = neighbours.first().filter(|id| **id < self.table.me().member.id) {
            self.publish(SPEAKER_METADATA_KEY, &speaker.to_string()).ok();
        }
        Self { nodes_in_same_process: neighbours, ..self }
    }

    /// Whether `request` begins a round of a node that gossips for this node's process.
    pub(super) fn is_round_of_speaker(&self, request: &GossipMessage) -> bool {
        let mut lower = self.nodes_in_same_process.range(..self.table.me().member.id);
        request.digest.is_some() && lower.any(|id| request.sender_id == Some(u64::from(id.get())))
    }

    /// Returns how long this node waits for the speaker's next request before it begins a round by
    /// itself. This is longer than the speaker's longest interval, but short enough that a round
    /// takes place between the moment when a heartbeat is late and the suspicion of its node.
    pub(super) fn wait_for_round_of_speaker(&self) -> Duration {
        self.config.interval * 6 / 5
    }

    /// Whether `address` belongs to another node of this process.
    pub(super) fn is_in_same_process(&self, address: &Address) -> bool {
        let mut neighbours = self.nodes_in_same_process.iter().filter_map(|id| self.table.get(*id));
        neighbours.any(|entry| entry.member.address == *address)
    }

    /// Returns the addresses to contact in this gossip round, if several nodes share this process.
    /// One of them gossips for all, so the others usually get an empty list. `None` means that this
    /// node must choose its own targets, as if it were alone in its process.
    pub(super) fn choose_targets_for_shared_process(
        &mut self,
        now: Instant,
    ) -> Option<Vec<Address>> {
        if self.nodes_in_same_process.is_empty() {
            return None;
        }
        let is_calm = self.are_all_heartbeats_recent(now);
        if is_calm {
            self.extra_round_debt = self.extra_round_debt.saturating_sub(1);
        } else if self.extra_round_debt.div_ceil(EXTRA_ROUND_COST) < CONSECUTIVE_EXTRA_ROUNDS_MAX
            || planted(Bug::GossipStorm)
        {
            self.extra_round_debt += EXTRA_ROUND_COST;
            return self.choose_targets_with_late_heartbeat(now);
        }
        if self.rng.random_ratio(1, ROUNDS_BETWEEN_OWN_REQUESTS) {
            return None;
        }
        let mut targets = if self.gossips_for_whole_process(now) {
            self.choose_targets_as_speaker(now, is_calm)
        } else {
            Vec::new()
        };
        // Sometimes also contact an address that is dead or has never replied. Every node of this
        // process does so now and then, so that each one notices if the address belongs to another
        // cluster.
        if !is_calm && self.rng.random_range(0..=self.nodes_in_same_process.len()) == 0 {
            let lost = self
                .live_and_unreachable_addresses()
                .1
                .into_iter()
                .filter(|address| !targets.contains(address));
            let lost = lost.choose(&mut self.rng);
            targets.extend(lost);
        }
        Some(targets)
    }

    /// Whether this node gossips for all nodes of its process. It does unless one of them with a
    /// lower id has a recent heartbeat.
    fn gossips_for_whole_process(&self, now: Instant) -> bool {
        let lower = self.nodes_in_same_process.range(..self.table.me().member.id);
        !lower
            .filter_map(|id| self.table.get(*id))
            .any(|entry| self.has_recent_heartbeat(entry, now))
    }

    /// Returns the addresses to contact when this node gossips for its whole process:
    ///
    /// - the other nodes of this process;
    /// - the remote processes whose heartbeats are oldest, but not yet late;
    /// - one remote process whose heartbeat is late.
    fn choose_targets_as_speaker(&mut self, now: Instant, is_calm: bool) -> Vec<Address> {
        let me = self.table.me().member.id;
        let is_free = |entry: &Entry| !self.exchanges_in_flight.contains_key(&entry.member.address);
        let others = self.table.entries().filter(|entry| entry.member.id != me && is_free(entry));
        let (neighbours, mut remote): (Vec<_>, Vec<_>) =
            others.partition(|entry| self.nodes_in_same_process.contains(&entry.member.id));
        let quiet_rounds = if is_calm { ROUNDS_SKIPPED_AFTER_HEARTBEAT } else { 1 };
        let skip_below_age =
            (self.config.interval * quiet_rounds).min(self.late_heartbeat_age() * 3 / 5);
        remote.retain(|entry| {
            entry.state != State::Dead
                && self.table.time_since_heartbeat(entry, now) >= Some(skip_below_age)
        });
        // Skip a remote process that has not replied to the previous request yet.
        remote.retain(|entry| is_free(self.speaker_of(entry)));
        remote.sort_by_key(|entry| {
            (Reverse(self.table.time_since_heartbeat(entry, now)), entry.member.id)
        });
        let (mut remote, late): (Vec<_>, Vec<_>) =
            remote.into_iter().partition(|entry| self.has_recent_heartbeat(entry, now));
        // Contact fewer than `fanout` remote nodes. One reply has the heartbeats of all nodes in
        // the remote process, which probably has as many nodes as this process.
        remote.truncate(self.config.fanout.div_ceil(self.nodes_in_same_process.len() + 1));
        remote.extend(late.into_iter().choose(&mut self.rng));
        let remote: BTreeSet<_> =
            remote.into_iter().map(|entry| &self.speaker_of(entry).member.address).collect();
        neighbours.into_iter().map(|entry| &entry.member.address).chain(remote).cloned().collect()
    }

    /// Returns the addresses of some nodes whose heartbeats are late, or `None` if there are none.
    /// These nodes are contacted directly, before they are suspected of being down. They may be up,
    /// and only the node that forwards their heartbeats may have failed.
    fn choose_targets_with_late_heartbeat(&mut self, now: Instant) -> Option<Vec<Address>> {
        let late = self.late_heartbeat_age()..self.config.suspect_after;
        let is_late = |entry: &&Entry| {
            self.table.time_since_heartbeat(entry, now).is_some_and(|age| late.contains(&age))
        };
        let addresses = self.table.entries().filter(is_late).map(|entry| &entry.member.address);
        let free =
            addresses.filter(|address| !self.exchanges_in_flight.contains_key(address)).cloned();
        Some(free.sample(&mut self.rng, self.config.fanout + 1))
            .filter(|targets| !targets.is_empty())
    }

    /// Returns the node that gossips for the whole process of `node`, and so has the newest
    /// heartbeats of that process. Returns `node` itself if it has published no such node, or if
    /// the published node is in a worse state (suspect or dead).
    fn speaker_of<'a>(&'a self, node: &'a Entry) -> &'a Entry {
        let id = || NodeId::new(node.metadata.get(SPEAKER_METADATA_KEY)?.value.parse().ok()?).ok();
        id().and_then(|id| self.table.get(id))
            .filter(|speaker| speaker.state <= node.state)
            .unwrap_or(node)
    }

    /// Whether `node` is alive, and its heartbeat is not late.
    fn has_recent_heartbeat(&self, node: &Entry, now: Instant) -> bool {
        node.state == State::Alive
            && self
                .table
                .time_since_heartbeat(node, now)
                .is_some_and(|age| age < self.late_heartbeat_age())
    }

    /// Returns the age at which a heartbeat counts as late: just over one gossip round before its
    /// node could be suspected of being down.
    fn late_heartbeat_age(&self) -> Duration {
        self.config.suspect_after.saturating_sub(self.config.interval * 5 / 4)
    }

    /// Whether every node has a recent heartbeat, and every seed's address belongs to a known node.
    fn are_all_heartbeats_recent(&self, now: Instant) -> bool {
        let is_known =
            |seed: &Address| self.table.entries().any(|entry| entry.member.address == *seed);
        self.table.entries().all(|entry| self.has_recent_heartbeat(entry, now))
            && self.seeds.iter().all(is_known)
    }
}
