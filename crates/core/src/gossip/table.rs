//! The table of the nodes that gossip knows: the state of each, and when its last heartbeat
//! arrived.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroU16;
use std::time::Duration;

use serde::Serialize;

use crate::types::planted::{Bug, planted};
use crate::types::{Instant, NodeId};

use super::Event;
use super::config::{GossipConfig, METADATA_KEYS_MAX, NUMBER_MAX};
use super::member::Member;
use super::message::{Digest, DigestLine, NodeRecord};
use super::phi::PhiAccrualDetector;
use super::record::{MetadataValue, Record};

/// Whether a node seems to be up, according to its heartbeats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The node's heartbeats arrive regularly.
    Alive,
    /// The node has been silent for longer than usual.
    Suspect,
    /// The node has been silent for so long that others should not wait for it.
    Dead,
}

/// Why gossip about a node was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// The information is not valid.
    Unsound,
    /// The information gives the node another role than the one that is known here.
    Role,
    /// The information gives the node another address than the configuration does. The configured
    /// address is kept, and the rest of the information was accepted.
    Address,
    /// The table of known nodes is full.
    TableFull,
}

/// What is known about one node. Only that node changes its incarnation, version and metadata, and
/// the other nodes pass them on.
#[derive(Debug)]
pub(super) struct Entry {
    /// The node's id, role and address.
    pub(super) member: Member,
    /// Whether the configuration lists the node. This does not mean that it votes.
    pub(super) is_configured: bool,
    /// Whether a heartbeat of the node has ever arrived. Configured nodes are in the table even
    /// before that.
    pub(super) was_ever_heard: bool,
    /// Whether the node seems to be alive, suspect or dead.
    pub(super) state: State,
    /// Identifies the node's current run. It increases at each start of the node.
    pub(super) incarnation: u64,
    /// The node's heartbeat counter, which increases within one incarnation.
    pub(super) version: u64,
    /// The key-value pairs that the node has published by gossip.
    pub(super) metadata: BTreeMap<String, MetadataValue>,
    /// Judges from the node's heartbeats whether it is down.
    detector: PhiAccrualDetector,
}

impl Entry {
    fn new(member: Member, is_configured: bool, last: Instant) -> Self {
        Self {
            member,
            is_configured,
            was_ever_heard: false,
            state: State::Suspect,
            incarnation: 0,
            version: 0,
            metadata: BTreeMap::new(),
            detector: PhiAccrualDetector::new(last),
        }
    }

    /// Returns the version at which the node last changed its metadata, or 0 if it has none.
    fn metadata_version(&self) -> u64 {
        self.metadata.values().map(|datum| datum.version).max().unwrap_or(0)
    }

    /// Records a heartbeat of the node. Returns an event if that revives a suspected or dead node.
    fn on_heartbeat(&mut self, now: Instant, config: &GossipConfig) -> Option<Event> {
        self.detector.record_heartbeat(now, config.suspect_after);
        if self.state == State::Alive {
            return None;
        }
        let from = self.state;
        self.state = State::Alive;
        Some(Event::Revived { id: self.member.id, from })
    }

    /// Returns the state that the node's silence justifies.
    fn assess_state(&self, now: Instant, config: &GossipConfig, deliberate_gap: Duration) -> State {
        let silence = self.detector.silence(now);
        let phi = self.detector.phi(now, config.interval, deliberate_gap);
        if silence >= config.dead_after && phi >= config.dead_phi {
            State::Dead
        } else if silence >= config.suspect_after && phi >= config.suspect_phi {
            State::Suspect
        } else {
            // Silence can only make the state worse. Only a heartbeat improves it.
            self.state
        }
    }

    fn to_digest_line(&self, age: Duration) -> DigestLine {
        DigestLine {
            incarnation: self.incarnation,
            version: self.version,
            metadata_version: self.metadata_version(),
            age_ms: millis(age),
        }
    }

    /// Returns the gossip record that describes this node to a receiver. It has only the metadata
    /// that is newer than version `above`, or all metadata for `None`.
    fn to_node_record(&self, above: Option<u64>, age: Duration) -> NodeRecord {
        let news = || {
            let is_news =
                move |datum: &MetadataValue| above.is_none_or(|above| datum.version > above);
            self.metadata.iter().filter(move |(_, datum)| is_news(datum))
        };
        NodeRecord {
            id: Some(u64::from(self.member.id.get())),
            role: self.member.role.to_string(),
            address: self.member.address.host.to_string(),
            port: self.member.address.port.get(),
            last_seen: None,
            metadata: news()
                .map(|(key, datum)| (key.clone(), datum.value.clone().into()))
                .collect(),
            version: self.version,
            incarnation: self.incarnation,
            metadata_versions: news().map(|(key, datum)| (key.clone(), datum.version)).collect(),
            monitor_port: self.member.monitor_port.map(NonZeroU16::get),
            age_ms: millis(age),
        }
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// All known nodes. There are at most 99 ids, so the table and the tombstones cannot grow without
/// limit.
#[derive(Debug)]
pub(super) struct NodeTable {
    /// The id of the local node.
    me: NodeId,
    /// The known nodes, including this one.
    entries: BTreeMap<NodeId, Entry>,
    /// The last known incarnation and version of each forgotten node, so that old gossip does not
    /// bring the node back.
    tombstones: BTreeMap<NodeId, (u64, u64)>,
}

impl NodeTable {
    pub(super) fn new(me: Member, incarnation: u64) -> Self {
        let id = me.id;
        let mut own = Entry::new(me, true, Instant::default());
        own.incarnation = incarnation;
        own.state = State::Alive;
        own.was_ever_heard = true;
        Self { me: id, entries: BTreeMap::from([(id, own)]), tombstones: BTreeMap::new() }
    }

    /// Adds a configured node, unless it is known already. Its silence is measured from `now`.
    pub(super) fn add_configured_node(&mut self, member: Member, now: Instant) {
        self.entries.entry(member.id).or_insert_with(|| Entry::new(member, true, now));
    }

    /// Applies the configured address of `member`, and keeps everything else that is known. If the
    /// role has changed, it is a different node.
    pub(super) fn reconfigure(&mut self, member: &Member, now: Instant) {
        if member.id == self.me {
            return;
        }
        self.tombstones.remove(&member.id);
        match self.entries.get_mut(&member.id) {
            Some(entry) if entry.member.role == member.role => {
                entry.is_configured = true;
                entry.member.address = member.address.clone();
            }
            Some(_) | None => {
                self.entries.insert(member.id, Entry::new(member.clone(), true, now));
            }
        }
    }

    /// Marks only the `listed` nodes as configured. A node that is no longer configured is
    /// forgotten if it is dead or was never heard from.
    pub(super) fn set_configured_nodes(&mut self, listed: impl Fn(NodeId) -> bool) -> Vec<Event> {
        let mut events = Vec::new();
        let me = self.me;
        let tombstones = &mut self.tombstones;
        self.entries.retain(|id, entry| {
            let was_configured = entry.is_configured;
            entry.is_configured = *id == me || listed(*id);
            let keep = entry.is_configured
                || !was_configured
                || (entry.was_ever_heard && entry.state != State::Dead);
            if !keep {
                tombstones.insert(*id, (entry.incarnation, entry.version));
                events.push(Event::Forgotten { id: *id });
            }
            keep
        });
        events
    }

    /// Forgets each node that is not configured, and for which `is_gone` returns true.
    pub(super) fn forget_unconfigured_if(
        &mut self,
        is_gone: impl Fn(&Self, &Entry) -> bool,
    ) -> Vec<Event> {
        let gone = self.entries().filter(|entry| !entry.is_configured && is_gone(self, entry));
        let gone: Vec<_> =
            gone.map(|entry| (entry.member.id, (entry.incarnation, entry.version))).collect();
        self.entries.retain(|id, _| gone.iter().all(|(gone, _)| gone != id));
        self.tombstones.extend(gone.iter().copied());
        gone.into_iter().map(|(id, _)| Event::Forgotten { id }).collect()
    }

    /// Whether `entry` is dead, and a configured node has its address now.
    pub(super) fn is_dead_with_reused_address(&self, entry: &Entry) -> bool {
        let has_address =
            |other: &Entry| other.is_configured && other.member.address == entry.member.address;
        entry.state == State::Dead
            && self.entries().any(has_address)
            && !planted(Bug::CallFormerNode)
    }

    /// Returns the entry of the local node.
    pub(super) fn me(&self) -> &Entry {
        self.entries.get(&self.me).expect("a node knows itself")
    }

    pub(super) fn me_mut(&mut self) -> &mut Entry {
        self.entries.get_mut(&self.me).expect("a node knows itself")
    }

    pub(super) fn get(&self, id: NodeId) -> Option<&Entry> {
        self.entries.get(&id)
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.entries.values()
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Returns the time since the last heartbeat of `entry`. `None` if there was none, and zero for
    /// this node.
    pub(super) fn time_since_heartbeat(&self, entry: &Entry, now: Instant) -> Option<Duration> {
        if entry.member.id == self.me {
            return Some(Duration::ZERO);
        }
        entry.was_ever_heard.then(|| entry.detector.silence(now))
    }

    /// Increases the version of this node. This is its heartbeat.
    pub(super) fn increment_heartbeat(&mut self) {
        let me = self.me_mut();
        me.version = (me.version + 1).min(NUMBER_MAX);
    }

    /// Updates the state of each node. Forgets nodes that are not configured and have been dead for
    /// too long.
    pub(super) fn update_states(
        &mut self,
        now: Instant,
        config: &GossipConfig,
        deliberate_gap: Duration,
    ) -> Vec<Event> {
        let mut events = Vec::new();
        let me = self.me;
        for entry in self.entries.values_mut().filter(|entry| entry.member.id != me) {
            let state = entry.assess_state(now, config, deliberate_gap);
            if state > entry.state {
                entry.state = state;
                let id = entry.member.id;
                events.push(match state {
                    State::Dead => Event::Dead { id },
                    State::Alive | State::Suspect => Event::Suspect { id },
                });
            }
        }
        let tombstones = &mut self.tombstones;
        self.entries.retain(|id, entry| {
            let keep = entry.is_configured
                || entry.state != State::Dead
                || entry.detector.silence(now) < config.forget_after;
            if !keep {
                tombstones.insert(*id, (entry.incarnation, entry.version));
                events.push(Event::Forgotten { id: *id });
            }
            keep
        });
        events
    }

    /// Returns the gossip digest: the latest known version of each node. It includes removed
    /// (forgotten) nodes, so that other nodes do not send their records again.
    pub(super) fn digest(&self, now: Instant) -> Digest {
        let forgotten = self.tombstones.iter().map(|(id, (incarnation, version))| {
            (id.get(), DigestLine::tombstone(*incarnation, *version))
        });
        let known = self.entries.iter().filter_map(|(id, entry)| {
            self.time_since_heartbeat(entry, now).map(|age| (id.get(), entry.to_digest_line(age)))
        });
        forgotten.chain(known).collect()
    }

    /// The complete record of this node.
    pub(super) fn own_record(&self) -> NodeRecord {
        self.me().to_node_record(None, Duration::ZERO)
    }

    /// Returns the records that a node with `digest` is missing, in at most `bytes_max` bytes. The
    /// records for which that node is furthest behind have priority.
    pub(super) fn records_missing_from(
        &self,
        digest: &Digest,
        now: Instant,
        bytes_max: usize,
    ) -> BTreeMap<String, NodeRecord> {
        let mut missing: Vec<_> = self
            .entries
            .values()
            .filter_map(|entry| {
                let age = self.time_since_heartbeat(entry, now)?;
                let (gap, above) = match digest.get(&entry.member.id.get()) {
                    Some(known) if known.incarnation > entry.incarnation => return None,
                    Some(known) if known.incarnation == entry.incarnation => {
                        let above = known.metadata_version;
                        (entry.metadata_version().saturating_sub(above), Some(above))
                    }
                    Some(_) | None => (u64::MAX, None),
                };
                (gap > 0).then_some((gap, entry, above, age))
            })
            .collect();
        missing.sort_by_key(|(gap, entry, ..)| (Reverse(*gap), entry.member.id));
        let mut left = bytes_max;
        let mut delta = BTreeMap::new();
        for (_, entry, above, age) in missing {
            let record = entry.to_node_record(above, age);
            let bytes = serde_json::to_vec(&record).map_or(usize::MAX, |json| json.len() + 8);
            let Some(rest) = left.checked_sub(bytes) else { break };
            left = rest;
            delta.insert(entry.member.id.to_string(), record);
        }
        delta
    }

    /// Handles one line of a gossip digest: the version of the node `id` that the sender knows. A
    /// higher version shows that the node is alive. Returns whether the version was new here, and
    /// the resulting events.
    pub(super) fn on_digest_line(
        &mut self,
        now: Instant,
        config: &GossipConfig,
        id: NodeId,
        line: DigestLine,
    ) -> (bool, Vec<Event>) {
        if line.incarnation > NUMBER_MAX || line.version > NUMBER_MAX {
            return (false, Vec::new());
        }
        if id == self.me {
            return (false, self.on_gossip_about_self(line.incarnation, line.version));
        }
        let age = Duration::from_millis(line.age_ms);
        if let Some(known) = self.tombstones.get(&id) {
            if (line.incarnation, line.version) > *known && age < config.forget_after {
                // A node that was removed as dead is active again. Drop its tombstone, so that the
                // next gossip exchange fetches its record.
                self.tombstones.remove(&id);
            }
            return (false, Vec::new());
        }
        // A digest line has only version numbers and no address, so it cannot add a new or
        // restarted node to the table. The sender transmits the full record separately.
        let Some(entry) = self.entries.get_mut(&id) else { return (false, Vec::new()) };
        if !entry.was_ever_heard
            || entry.incarnation != line.incarnation
            || entry.version >= line.version
        {
            return (false, Vec::new());
        }
        entry.version = line.version;
        // A heartbeat that was already old when it was forwarded does not show that the node is
        // alive.
        let event = if age < config.dead_after { entry.on_heartbeat(now, config) } else { None };
        (true, event.into_iter().collect())
    }

    /// Handles a record. Returns whether it was new, and what has changed.
    ///
    /// # Errors
    /// When the record was refused. Nothing has changed then.
    pub(super) fn on_record(
        &mut self,
        now: Instant,
        config: &GossipConfig,
        record: Record,
    ) -> Result<(bool, Vec<Event>), Fault> {
        let id = record.member.id;
        if id == self.me {
            return Ok((false, self.on_gossip_about_self(record.incarnation, record.version)));
        }
        if let Some(known) = self.tombstones.get(&id)
            && record.incarnation <= known.0
        {
            // The record is about a node that was removed as dead. If the record is newer and
            // recent, that node is active again. But the record may be incomplete, because the
            // sender was told that an earlier version is known here. So drop the tombstone, and the
            // next exchange fetches the whole record.
            if (record.incarnation, record.version) > *known && record.age < config.forget_after {
                self.tombstones.remove(&id);
            }
            return Ok((false, Vec::new()));
        }
        if !self.entries.contains_key(&id) {
            return self.on_unknown_node(now, config, record);
        }
        let entry = self.entries.get_mut(&id).expect("it was found above");
        if entry.member.role != record.member.role {
            return Err(Fault::Role);
        }
        if !entry.was_ever_heard || record.incarnation > entry.incarnation {
            return Ok((true, on_new_incarnation(entry, now, config, record)));
        }
        if record.incarnation < entry.incarnation {
            // The record is from before the node's last restart.
            return Ok((false, Vec::new()));
        }
        let mut is_news = false;
        for (key, datum) in record.metadata {
            if entry.metadata.get(&key).is_none_or(|known| datum.version > known.version)
                && (entry.metadata.contains_key(&key) || entry.metadata.len() < METADATA_KEYS_MAX)
            {
                entry.metadata.insert(key, datum);
                is_news = true;
            }
        }
        let mut events = Vec::new();
        if record.version > entry.version {
            entry.version = record.version;
            is_news = true;
            if record.age < config.dead_after {
                events.extend(entry.on_heartbeat(now, config));
            }
        }
        Ok((is_news, events))
    }

    /// Adds a node that is not in the table yet, unless it has already been silent for too long.
    fn on_unknown_node(
        &mut self,
        now: Instant,
        config: &GossipConfig,
        record: Record,
    ) -> Result<(bool, Vec<Event>), Fault> {
        let id = record.member.id;
        if record.age >= config.forget_after {
            self.tombstones.insert(id, (record.incarnation, record.version));
            return Ok((false, Vec::new()));
        }
        if self.entries.len() >= config.members_max {
            return Err(Fault::TableFull);
        }
        self.tombstones.remove(&id);
        let mut entry = Entry::new(record.member.clone(), false, now);
        let events = on_new_incarnation(&mut entry, now, config, record);
        self.entries.insert(id, entry);
        Ok((true, events))
    }

    /// Handles gossip about this node itself. If the gossip is ahead of this node, another process
    /// uses the same id, or this node's clock was set back. This node then takes a larger
    /// incarnation, so that its own entry wins.
    fn on_gossip_about_self(&mut self, incarnation: u64, version: u64) -> Vec<Event> {
        let me = self.me_mut();
        if (incarnation, version) <= (me.incarnation, me.version) {
            return Vec::new();
        }
        me.incarnation = (incarnation + 1).min(NUMBER_MAX);
        if me.incarnation == incarnation {
            // The incarnation is already at its maximum, so outbid the gossip with a larger version
            // instead.
            me.version = (version + 1).min(NUMBER_MAX);
        }
        vec![Event::Contested { heard: incarnation, now: me.incarnation }]
    }
}

/// Replaces everything that is known about a node, because it has started or restarted.
fn on_new_incarnation(
    entry: &mut Entry,
    now: Instant,
    config: &GossipConfig,
    record: Record,
) -> Vec<Event> {
    let was_heard = entry.was_ever_heard;
    let address =
        if entry.is_configured { entry.member.address.clone() } else { record.member.address };
    entry.member = Member { address, ..record.member };
    entry.was_ever_heard = true;
    entry.incarnation = record.incarnation;
    entry.version = record.version;
    entry.metadata = record.metadata;
    let from = entry.state;
    entry.detector = PhiAccrualDetector::new(now - record.age);
    if record.age < config.dead_after {
        entry.state = State::Alive;
    }
    let member = entry.member.clone();
    if was_heard {
        let mut events = vec![Event::Restarted { member, incarnation: entry.incarnation }];
        if from != entry.state {
            events.push(Event::Revived { id: entry.member.id, from });
        }
        events
    } else {
        vec![Event::Joined { member }]
    }
}
