//! Gossip: the nodes tell each other which nodes exist, where they are, and which one seems to be
//! the leader.
//!
//! Nodes can join, move and restart without an edit of every configuration file, so each node must
//! discover the others and notice when they fail. The results are only hints: they affect where
//! messages are sent, but never which value is chosen.
//!
//! Each node has one entry. It contains the *incarnation*, which changes at each start, the
//! *version*, which is a heartbeat, the address and some metadata. Only the node itself changes its
//! entry. In each round, a node exchanges a *digest* of the versions that it knows with a few
//! others, as in Scuttlebutt (van Renesse et al., 2008):
//!
//! ```text
//!   A ── POST /gossip: A's digest, A's own record ──────────► B
//!   A ◄─ 200: B's digest, what A's digest lacked ──────────── B
//!   A ── POST /gossip: what B's digest lacked, if anything ─► B
//! ```
//!
//! If several nodes share a process, one of them gossips for all (`speaker`). While nothing but
//! heartbeats changes, messages between processes have a short form (`abbreviation`).
//!
//! A node is alive as long as its version increases. A higher version is called *news*. Repeated
//! messages are not news, and wall clocks are never compared. A phi accrual failure detector judges
//! how long a node has been without news. Gossip never decides who votes, because the epoch does.
//! It does spread which machines have been removed (`admission`).

pub mod abbreviation;
mod admission;
mod config;
mod member;
mod message;
mod phi;
mod port;
mod record;
mod speaker;
mod table;
#[cfg(test)]
mod tests;
mod view;

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use crate::types::{Instant, NodeId, Role};

pub use admission::Admitted;
pub use admission::PublishedEpoch;
pub use config::{
    GossipConfig, METADATA_KEY_BYTES_MAX, METADATA_KEYS_MAX, METADATA_VALUE_BYTES_MAX, NUMBER_MAX,
};
pub use member::{Address, Host, HostError, Member, Seed};
pub use message::{
    Digest, DigestLine, GossipMessage, GossipReply, LeaderHint, NodeRecord, Refusal, RefusalBody,
};
pub use port::{Effect, Event, GossipError, Input, Ticket};
pub use table::{Fault, State};
pub use view::{NodeBody, NodeStatus, NodesBody, View};

use record::{MetadataValue, Record, is_valid_metadata};
use table::NodeTable;

/// Returns the incarnation, a number that identifies one run of a node, for a start at the
/// wall-clock time `unix_ms`. A later start gets a larger number, and `random` decides between two
/// starts in one millisecond. If the clock was set back, the node hears its earlier incarnation
/// from others and chooses a larger one.
#[must_use]
pub fn incarnation_at(unix_ms: u64, random: u8) -> u64 {
    // 45 bits of milliseconds are enough until the year 3084.
    ((unix_ms & ((1 << 45) - 1)) << 8 | u64::from(random)).max(1)
}

/// The gossip state of one node.
///
/// The host, which is the code that performs the I/O, calls [`Gossip::tick`] at the
/// [`Gossip::deadline`] and [`Gossip::step`] for each input, and carries out the effects. It
/// reports the outcome of each [`Effect::Exchange`] as an input. Nothing is stored on disk: a
/// restarted node learns the table again from its seeds.
#[derive(Debug)]
pub struct Gossip {
    config: GossipConfig,
    /// All known nodes, including this one, with their addresses and heartbeats.
    table: NodeTable,
    /// The configured addresses through which this node finds the other nodes.
    seeds: BTreeSet<Address>,
    /// The other nodes of this process.
    nodes_in_same_process: BTreeSet<NodeId>,
    /// Limits the extra gossip that late heartbeats cause. Normally one node gossips for its whole
    /// process, but while a heartbeat is late, this node also sends its own requests. Each such
    /// extra round adds `EXTRA_ROUND_COST`, and each round without late heartbeats subtracts one.
    extra_round_debt: u32,
    /// Whether gossip rejects unknown nodes, so that a removed machine cannot rejoin. A node is
    /// then admitted only if the configuration file lists it, or its machine has a voting member.
    admits_only_listed_nodes: bool,
    /// The leader with the highest ballot that this node has heard of.
    leader: Option<LeaderHint>,
    /// The start time of each exchange that has no reply yet. There is at most one for each
    /// address, so that requests do not pile up at a slow node.
    exchanges_in_flight: BTreeMap<Address, Instant>,
    /// The rejections of gossip that were already reported, as the node concerned and the reason.
    /// Each is reported only once.
    reported_faults: BTreeSet<(NodeId, Fault)>,
    next_round_at: Instant,
    rng: ChaCha8Rng,
}

impl Gossip {
    /// Starts gossip for the node `me`. The first round is due at once.
    ///
    /// # Errors
    /// When two seeds describe the same id differently, a seed has another role for this node, or
    /// `incarnation` is not between 1 and [`NUMBER_MAX`].
    pub fn new(
        now: Instant,
        config: GossipConfig,
        me: Member,
        incarnation: u64,
        seeds: &[Seed],
        rng_seed: [u8; 32],
    ) -> Result<Self, GossipError> {
        if !(1..=NUMBER_MAX).contains(&incarnation) {
            return Err(GossipError::Incarnation(incarnation));
        }
        let mut table = NodeTable::new(me, incarnation);
        for member in seeds.iter().filter_map(Seed::member) {
            let id = member.id;
            let is_me = id == table.me().member.id;
            // A seed may give another address for this node itself, but never another role.
            if table.get(id).is_some_and(|known| {
                known.member.role != member.role
                    || (!is_me && known.member.address != member.address)
            }) {
                return Err(GossipError::Conflict(id));
            }
            table.add_configured_node(member, now);
        }
        Ok(Self {
            config,
            seeds: other_seed_addresses(seeds, &table.me().member),
            table,
            nodes_in_same_process: BTreeSet::new(),
            extra_round_debt: 0,
            admits_only_listed_nodes: false,
            leader: None,
            exchanges_in_flight: BTreeMap::new(),
            reported_faults: BTreeSet::new(),
            next_round_at: now,
            rng: ChaCha8Rng::from_seed(rng_seed),
        })
    }

    /// Handles one input at `now`, and appends the actions for the I/O layer to `out`.
    pub fn step(&mut self, now: Instant, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Asked { ticket, message } => {
                let answer = self.on_message(now, &message, out);
                let begins_round = answer.is_ok() && self.is_round_of_speaker(&message);
                out.push(Effect::Reply { ticket, answer });
                if begins_round {
                    self.next_round_at = now + self.wait_for_round_of_speaker();
                    self.run_round(now, out);
                }
            }
            Input::Answered { to, reply } => self.on_reply(now, to, &reply, out),
            Input::Failed { to } => {
                self.exchanges_in_flight.remove(&to);
            }
            Input::LeaderSeen(hint) => self.on_leader_hint(hint, out),
        }
    }

    /// Starts a gossip round if one is due, and checks which nodes have become silent.
    pub fn tick(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if now < self.next_round_at {
            return;
        }
        // A random part of the interval prevents nodes that started together from always sending
        // together.
        let jitter = self.rng.random_range(900..=1100);
        self.next_round_at = now + self.config.interval * jitter / 1000;
        self.run_round(now, out);
    }

    /// Applies new settings, and the nodes that `seeds` configure. A node that is no longer
    /// configured stays known while it is alive.
    ///
    /// The incarnation, role and address of this node do not change.
    pub fn reconfigure(
        &mut self,
        now: Instant,
        config: GossipConfig,
        seeds: &[Seed],
        out: &mut Vec<Effect>,
    ) {
        self.next_round_at = self.next_round_at.min(now + config.interval);
        self.config = config;
        self.seeds = other_seed_addresses(seeds, &self.table.me().member);
        let configured: Vec<Member> = seeds.iter().filter_map(Seed::member).collect();
        for member in &configured {
            self.table.reconfigure(member, now);
            // Forget the errors that were reported about this node. The new configuration may have
            // fixed them, and otherwise they should be reported again.
            self.reported_faults.retain(|(about, _)| *about != member.id);
        }
        let forgotten =
            self.table.set_configured_nodes(|id| configured.iter().any(|member| member.id == id));
        self.emit_events(forgotten, out);
    }

    /// When to call `tick` next.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        Some(self.next_round_at)
    }

    /// Publishes metadata of this node, such as `delivered_index`. Without a change, this sends
    /// nothing.
    ///
    /// # Errors
    /// When the key or value is not allowed. Nothing has changed then.
    pub fn publish(&mut self, key: &str, value: &str) -> Result<(), GossipError> {
        let me = self.table.me_mut();
        let is_known = me.metadata.contains_key(key);
        if !is_valid_metadata(key, value) || (!is_known && me.metadata.len() >= METADATA_KEYS_MAX) {
            return Err(GossipError::Metadata(key.chars().take(METADATA_KEY_BYTES_MAX).collect()));
        }
        if me.metadata.get(key).is_none_or(|datum| datum.value != value) {
            // Raise this node's version. Other nodes only fetch metadata that is newer than the
            // version that they already have.
            me.version = (me.version + 1).min(NUMBER_MAX);
            let datum = MetadataValue { value: value.to_owned(), version: me.version };
            me.metadata.insert(key.to_owned(), datum);
        }
        Ok(())
    }

    /// The node that seems to be the leader, unless it seems to be dead.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        let leader = self.leader?.leader()?;
        self.table.get(leader).filter(|entry| entry.state != State::Dead).map(|_| leader)
    }

    /// All other known nodes, with their states.
    pub fn members(&self) -> impl Iterator<Item = (&Member, State)> {
        let me = self.table.me().member.id;
        self.table
            .entries()
            .filter(move |entry| entry.member.id != me)
            .map(|entry| (&entry.member, entry.state))
    }

    /// The incarnation of this node. It increases if another process uses the same id.
    #[must_use]
    pub fn incarnation(&self) -> u64 {
        self.table.me().incarnation
    }

    /// The state of all nodes at `now`, for people.
    #[must_use]
    pub fn view(&self, now: Instant) -> View {
        let nodes = self.table.entries().map(|entry| NodeStatus {
            member: entry.member.clone(),
            configured: entry.is_configured,
            state: entry.state,
            incarnation: entry.incarnation,
            version: entry.version,
            age: self.table.time_since_heartbeat(entry, now),
            metadata: entry
                .metadata
                .iter()
                .map(|(key, datum)| (key.clone(), datum.value.clone()))
                .collect(),
        });
        View { leader: self.leader(), nodes: nodes.collect() }
    }

    /// Checks which nodes have become silent, and sends this round's requests.
    fn run_round(&mut self, now: Instant, out: &mut Vec<Effect>) {
        self.table.increment_heartbeat();
        // In a process with several nodes, one node gossips for all, and it deliberately skips some
        // rounds. The failure detector must not blame the resulting heartbeat gaps on the network.
        let deliberate_gap = self.config.interval
            * if self.nodes_in_same_process.is_empty() {
                0
            } else {
                speaker::ROUNDS_SKIPPED_AFTER_HEARTBEAT
            };
        let mut events = self.table.update_states(now, &self.config, deliberate_gap);
        events.extend(self.table.forget_unconfigured_if(NodeTable::is_dead_with_reused_address));
        self.emit_events(events, out);
        self.forget_unadmitted_nodes(out);
        let timeout = self.config.exchange_timeout;
        self.exchanges_in_flight.retain(|_, since| now.since(*since) < timeout);
        let targets = self
            .choose_targets_for_shared_process(now)
            .unwrap_or_else(|| self.choose_random_targets());
        if targets.is_empty() {
            return;
        }
        let mut request = self.base_request();
        request.digest = Some(self.table.digest(now));
        for to in targets {
            let mut request = request.clone();
            // The record saves a second request if the receiver lacks it. Within a process, that
            // request is rare and cheap, so do not build the record in every round.
            if !self.is_in_same_process(&to) {
                let id = self.table.me().member.id;
                request.nodes.insert(id.to_string(), self.table.own_record());
            }
            self.start_exchange(now, to, request, out);
        }
    }

    /// Handles another node's gossip request: merges the records in it, and replies with the
    /// records that the sender is missing.
    fn on_message(
        &mut self,
        now: Instant,
        message: &GossipMessage,
        out: &mut Vec<Effect>,
    ) -> Result<GossipReply, Refusal> {
        let sender = NodeId::new(message.sender_id.ok_or(Refusal::MissingSender)?)?;
        if message.cluster.as_ref().is_some_and(|cluster| *cluster != self.config.cluster) {
            return Err(Refusal::OtherCluster);
        }
        // A removed machine must not rejoin, or spread anything, by gossip.
        let is_listed = self.table.get(sender).is_some_and(|entry| entry.is_configured);
        if !is_listed && !self.admitted().contains(sender) {
            return Err(Refusal::Unlisted(sender));
        }
        if let Some(word) = &message.sender_role {
            let word: String = word.chars().take(32).collect();
            let role: Role = word.parse()?;
            let known = self.table.get(sender).filter(|entry| entry.is_configured);
            if known.is_some_and(|entry| entry.member.role != role) {
                self.report_fault(sender, Fault::Role, out);
                return Err(Refusal::Impostor(sender));
            }
        }
        if self.nodes_in_same_process.contains(&sender) {
            // The sender gossips on behalf of all nodes in this process, and collects their
            // heartbeats. It may ask twice within one gossip round of this node, so increment the
            // heartbeat for each request.
            self.table.increment_heartbeat();
        }
        let updates =
            self.merge_received_records(now, message.digest.as_ref(), &message.nodes, out);
        if let Some(hint) = message.leader {
            self.on_leader_hint(hint, out);
        }
        let mut reply = GossipReply {
            status: "ok".to_owned(),
            updates,
            node_count: self.table.len(),
            cluster: Some(self.config.cluster.clone()),
            leader: self.leader,
            ..GossipReply::default()
        };
        if let Some(digest) = &message.digest {
            reply.digest = Some(self.table.digest(now));
            reply.delta =
                self.table.records_missing_from(digest, now, self.config.records_bytes_max);
        }
        Ok(reply)
    }

    /// Handles the reply to this node's gossip request: merges the records in it, and sends back
    /// the records that the other node is missing.
    fn on_reply(&mut self, now: Instant, to: Address, reply: &GossipReply, out: &mut Vec<Effect>) {
        self.exchanges_in_flight.remove(&to);
        if reply.cluster.as_ref().is_some_and(|cluster| *cluster != self.config.cluster) {
            // The address now leads to another cluster, whose nodes must not become known here.
            return;
        }
        self.merge_received_records(now, reply.digest.as_ref(), &reply.delta, out);
        if let Some(hint) = reply.leader {
            self.on_leader_hint(hint, out);
        }
        // An exchange has at most two requests. Only the reply to the first request lists the
        // versions that the other node knows (the digest). A reply without that list ends the
        // exchange.
        let Some(digest) = &reply.digest else { return };
        let delta = self.table.records_missing_from(digest, now, self.config.records_bytes_max);
        if !delta.is_empty() {
            let request = GossipMessage { nodes: delta, ..self.base_request() };
            self.start_exchange(now, to, request, out);
        }
    }

    /// Merges what another node has sent. Returns how many entries were new.
    fn merge_received_records(
        &mut self,
        now: Instant,
        digest: Option<&Digest>,
        records: &BTreeMap<String, NodeRecord>,
        out: &mut Vec<Effect>,
    ) -> usize {
        let members = if records.is_empty() { None } else { self.newest_epoch_members() };
        let mut updates = 0;
        for (key, wire) in records.iter().take(usize::from(NodeId::MAX)) {
            let record = match Record::validate(key, wire) {
                Ok(record) => record,
                Err(id) => {
                    if let Some(id) = id {
                        self.report_fault(id, Fault::Unsound, out);
                    }
                    continue;
                }
            };
            let member = record.member.clone();
            if members.is_some_and(|members| !members.admits(&self.table, &member)) {
                continue;
            }
            match self.table.on_record(now, &self.config, record) {
                Ok((is_news, events)) => {
                    updates += usize::from(is_news);
                    self.emit_events(events, out);
                }
                Err(fault) => {
                    self.report_fault(member.id, fault, out);
                    continue;
                }
            }
            if self
                .table
                .get(member.id)
                .is_some_and(|entry| entry.is_configured && entry.member.address != member.address)
            {
                self.report_fault(member.id, Fault::Address, out);
            }
        }
        for (id, line) in digest.into_iter().flatten() {
            if let Ok(id) = NodeId::new(u64::from(*id)) {
                let (is_news, events) = self.table.on_digest_line(now, &self.config, id, *line);
                updates += usize::from(is_news);
                self.emit_events(events, out);
            }
        }
        updates
    }

    /// Accepts a leader with a higher ballot, if it is a known proposer.
    fn on_leader_hint(&mut self, hint: LeaderHint, out: &mut Vec<Effect>) {
        let is_proposer = hint
            .leader()
            .and_then(|id| self.table.get(id))
            .is_some_and(|entry| entry.member.role == Role::Proposer);
        let is_higher =
            self.leader.is_none_or(|known| hint.proposal_number > known.proposal_number);
        if is_proposer && is_higher {
            self.leader = Some(hint);
            out.push(Effect::Changed(Event::Leader(hint)));
        }
    }

    /// Chooses the addresses to ask in this round. Most are live nodes. Sometimes one is a dead
    /// node, or a node that was never heard from, so that both sides notice when a network
    /// partition ends.
    fn choose_random_targets(&mut self) -> Vec<Address> {
        let (mut live, mut lost) = self.live_and_unreachable_addresses();
        let mut targets = Vec::new();
        let lost_wanted = if live.is_empty() {
            self.config.fanout
        } else {
            usize::from(self.rng.random_range(0..=live.len()) < lost.len())
        };
        for (pool, wanted) in [(&mut live, self.config.fanout), (&mut lost, lost_wanted)] {
            for _ in 0..wanted.min(pool.len()) {
                targets.push(pool.swap_remove(self.rng.random_range(0..pool.len())));
            }
        }
        targets
    }

    /// Returns the addresses without an exchange in flight: first those of live nodes, and second
    /// those of dead nodes and of nodes that were never heard from.
    fn live_and_unreachable_addresses(&self) -> (Vec<Address>, Vec<Address>) {
        let me = self.table.me().member.id;
        let is_lost = |entry: &&table::Entry| entry.state == State::Dead || !entry.was_ever_heard;
        let others = || self.table.entries().filter(|entry| entry.member.id != me);
        let is_free = |address: &&Address| !self.exchanges_in_flight.contains_key(*address);
        let known: BTreeSet<&Address> = others().map(|entry| &entry.member.address).collect();
        let live = others()
            .filter(|entry| !is_lost(entry))
            .map(|entry| &entry.member.address)
            .filter(is_free)
            .cloned()
            .collect();
        let lost = others()
            .filter(is_lost)
            .map(|entry| &entry.member.address)
            .chain(self.seeds.iter().filter(|seed| !known.contains(seed)))
            .filter(is_free)
            .cloned()
            .collect();
        (live, lost)
    }

    /// Returns a request with the sender's fields filled in, but without a digest or records.
    fn base_request(&self) -> GossipMessage {
        let me = &self.table.me().member;
        GossipMessage {
            sender_id: Some(u64::from(me.id.get())),
            sender_role: Some(me.role.to_string()),
            leader_id: self.leader().map(|leader| u64::from(leader.get())),
            cluster: Some(self.config.cluster.clone()),
            leader: self.leader,
            ..GossipMessage::default()
        }
    }

    /// Sends `request` to the address `to`, and records that a reply is outstanding.
    fn start_exchange(
        &mut self,
        now: Instant,
        to: Address,
        request: GossipMessage,
        out: &mut Vec<Effect>,
    ) {
        self.exchanges_in_flight.insert(to.clone(), now);
        out.push(Effect::Exchange { to, request });
    }

    /// Appends `events` to `out`. If a node has joined or restarted, also forgets which faults were
    /// reported about it, so that they can be reported again.
    fn emit_events(&mut self, events: Vec<Event>, out: &mut Vec<Effect>) {
        for event in events {
            if let Event::Joined { member } | Event::Restarted { member, .. } = &event {
                let id = member.id;
                self.reported_faults.retain(|(about, _)| *about != id);
            }
            out.push(Effect::Changed(event));
        }
    }

    /// Reports that information about the node `id` was refused, unless that was reported already.
    fn report_fault(&mut self, id: NodeId, fault: Fault, out: &mut Vec<Effect>) {
        if self.reported_faults.insert((id, fault)) {
            out.push(Effect::Changed(Event::Refused { id, fault }));
        }
    }
}

/// The addresses of all seeds except `me`.
fn other_seed_addresses(seeds: &[Seed], me: &Member) -> BTreeSet<Address> {
    seeds
        .iter()
        .filter(|seed| seed.id != Some(me.id) && seed.address != me.address)
        .map(|seed| seed.address.clone())
        .collect()
}
