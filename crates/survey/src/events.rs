//! Collects the protocol events of all nodes, and merges them into the stream of `/cluster/events`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use paxosd_core::types::NodeId;
use paxosd_http::HttpClient;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::feed::{EventFeed, FormattedEvent};
use super::live::SurveySnapshot;
use super::sample::{SamplingRule, SlotSampler};
use super::{NODE_RESPONSE_TIMEOUT, Target};

/// How often to poll the nodes and publish their new events.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The poll interval while the cluster is busy. It is longer than usual, so that polling does not
/// slow the cluster down.
const POLL_INTERVAL_BUSY: Duration = Duration::from_secs(2);

/// After the first node has sent events, how long to wait for the events of the other nodes. Only
/// events that are published together can be sorted.
const WAIT_FOR_OTHER_NODES_EVENTS: Duration = Duration::from_millis(100);

/// How long a node holds a long poll open before it responds that it has no new event.
const LONG_POLL_WAIT: Duration = Duration::from_secs(1);

/// The maximum number of events in one response of a node.
const EVENTS_PER_RESPONSE_MAX: usize = 200;

/// A new stream starts with the events of this many recent slots.
const SLOTS_SHOWN_AT_START: usize = 16;

/// The kinds of the protocol events that each slot produces, in the order in which they happen. A
/// busy cluster has too many of these events, so they are only shown for a sample of the slots.
const SLOT_EVENT_KINDS: [&str; 6] = ["propose", "accept", "chosen", "learn", "deliver", "answer"];

/// An event, as `/view-logs` sends it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(super) struct EventLine {
    /// The event's sequence number at its node.
    seq: u64,
    /// When the event happened, in RFC 3339 format.
    at: String,
    /// The kind of the event, such as `accept` or `deliver`.
    kind: String,
    ballot: Option<u64>,
    slot: Option<u64>,
    /// The id of the other node that the event concerns.
    peer: Option<u8>,
    /// For the delivery of a slot, the highest list index that the learner has delivered.
    index: Option<u64>,
    /// For the delivery of a slot, how many values the slot has appended to the list.
    values: Option<u64>,
    /// For the delivery of a slot that has changed keys, the resulting revision.
    revision: Option<u64>,
    /// A description of the event, for people.
    text: String,
}

/// An event together with its node, as `/cluster/events` sends it.
#[derive(Debug, Serialize)]
struct PublishedEvent<'e> {
    /// The name of the node at which the event happened.
    node: &'e str,
    node_id: u8,
    role: &'static str,
    /// The event's sequence number at its node.
    seq: u64,
    /// When the event happened, in RFC 3339 format.
    at: &'e str,
    /// The kind of the event, such as `accept` or `deliver`.
    kind: &'e str,
    ballot: Option<u64>,
    slot: Option<u64>,
    /// The id of the other node that the event concerns.
    peer: Option<u8>,
    /// For the delivery of a slot, the highest list index that the learner has delivered.
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<u64>,
    /// For the delivery of a slot, how many values the slot has appended to the list.
    #[serde(skip_serializing_if = "Option::is_none")]
    values: Option<u64>,
    /// For the delivery of a slot that has changed keys, the resulting revision.
    #[serde(skip_serializing_if = "Option::is_none")]
    revision: Option<u64>,
    /// A description of the event, for people.
    text: &'e str,
}

/// The part of a `/view-logs` response that holds the events.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct EventsPage {
    events: Vec<EventLine>,
}

/// The result of polling one node. `events` is `None` if the node did not respond.
#[derive(Debug)]
struct NodeEvents {
    /// The node that was polled.
    from: Target,
    events: Option<Vec<EventLine>>,
}

impl EventLine {
    /// Replaces the text of a delivery that has changed keys, because it names one of them.
    fn remove_keys(&mut self) {
        if let Some(revision) = self.revision {
            let slot = self.slot.unwrap_or(0);
            let index = self.index.unwrap_or(0);
            self.text = format!("delivers slot {slot}, through index {index}, revision {revision}");
        }
    }

    /// Returns the event's slot, if this is one of the routine events of every slot, such as
    /// `accept` or `deliver`.
    fn slot_if_slot_event(&self) -> Option<u64> {
        self.slot.filter(|_| SLOT_EVENT_KINDS.contains(&self.kind.as_str()))
    }

    /// Returns the sort key. Events of the same millisecond are sorted by slot, and then in
    /// protocol order, such as `propose` before `accept`.
    fn sort_key(&self) -> (&str, Option<u64>, Option<usize>) {
        let step = SLOT_EVENT_KINDS.iter().position(|kind| *kind == self.kind);
        (&self.at, step.and(self.slot), step)
    }
}

/// Polls all nodes for their events.
#[derive(Debug)]
pub(super) struct EventCollector {
    client: HttpClient,
    /// Whether the events name the keys that a slot has changed.
    shows_keys: bool,
    /// The polls in flight.
    polls: JoinSet<NodeEvents>,
    /// The nodes that have a poll in flight.
    nodes_being_polled: BTreeSet<NodeId>,
    /// For each node, the sequence number of the last event received.
    last_sequence_by_node: BTreeMap<NodeId, u64>,
    /// Samples, sorts and formats the events that the polls return.
    merger: EventMerger,
}

impl EventCollector {
    pub(super) fn new(client: HttpClient, shows_keys: bool) -> Self {
        Self {
            client,
            shows_keys,
            polls: JoinSet::new(),
            nodes_being_polled: BTreeSet::new(),
            last_sequence_by_node: BTreeMap::new(),
            merger: EventMerger::default(),
        }
    }

    /// Polls the nodes and writes their events into `feed`, until `surveys` is closed. `surveys`
    /// carries the newest status of the cluster, which determines the nodes to poll.
    pub(super) async fn run(
        mut self,
        feed: &EventFeed,
        mut surveys: watch::Receiver<Option<Arc<SurveySnapshot>>>,
    ) {
        loop {
            let is_new = surveys.has_changed().unwrap_or(false);
            let newest = surveys.borrow_and_update().clone();
            let Some(survey) = newest else {
                if surveys.changed().await.is_err() {
                    return;
                }
                continue;
            };
            if is_new {
                let slots = survey.cluster.nodes.iter().filter_map(|node| node.slot);
                self.merger.on_second_elapsed(slots.max().unwrap_or(0));
            }
            let begun = Instant::now();
            self.start_polls(&survey.targets);
            let responses = self.wait_for_responses().await;
            feed.push(&self.merger.merge(&responses));
            let is_busy = self.merger.sampling_rule().every > 1;
            let interval = if is_busy { POLL_INTERVAL_BUSY } else { POLL_INTERVAL };
            sleep_until(begun + interval).await;
        }
    }

    /// Starts a poll of each target that has none in flight.
    fn start_polls(&mut self, targets: &[Target]) {
        let SamplingRule { from_slot, every } = self.merger.sampling_rule();
        for target in targets {
            if !self.nodes_being_polled.insert(target.id) {
                continue;
            }
            let newest = match self.last_sequence_by_node.get(&target.id) {
                Some(seq) if every == 1 => {
                    format!("&since={seq}&wait_ms={}", LONG_POLL_WAIT.as_millis())
                }
                // A busy cluster always has new events, so do not use a long poll.
                Some(seq) => format!("&since={seq}"),
                None => String::new(),
            };
            let sample =
                format!("limit={EVENTS_PER_RESPONSE_MAX}&every={every}&from_slot={from_slot}");
            let path = target.path(&format!("/view-logs?state=false&{sample}{newest}"));
            let client = self.client.clone();
            let from = target.clone();
            let shows_keys = self.shows_keys;
            self.polls.spawn(async move {
                let at = if shows_keys { from.address_with_values() } else { from.ask_at.clone() };
                let reply = client.get(&at, &path, LONG_POLL_WAIT + NODE_RESPONSE_TIMEOUT).await;
                let mut page = reply
                    .ok()
                    .and_then(|reply| serde_json::from_slice::<EventsPage>(&reply.body).ok());
                // A machine is polled at its peer port, which does show keys.
                if !shows_keys && let Some(page) = &mut page {
                    page.events.iter_mut().for_each(EventLine::remove_keys);
                }
                NodeEvents { from, events: page.map(|page| page.events) }
            });
        }
    }

    /// Waits for the next responses. The first call waits for all nodes, up to the timeout. Later
    /// calls return shortly after the first response with events.
    async fn wait_for_responses(&mut self) -> Vec<NodeEvents> {
        let mut responses = Vec::new();
        let mut deadline = Instant::now() + NODE_RESPONSE_TIMEOUT;
        while let Ok(Some(Ok(response))) = timeout_at(deadline, self.polls.join_next()).await {
            self.nodes_being_polled.remove(&response.from.id);
            if let Some(events) = &response.events {
                let last = events.last().map(|event| event.seq);
                let known = self.last_sequence_by_node.get(&response.from.id).copied();
                self.last_sequence_by_node.insert(response.from.id, last.or(known).unwrap_or(0));
                if self.merger.has_received_events() && !events.is_empty() {
                    deadline = deadline.min(Instant::now() + WAIT_FOR_OTHER_NODES_EVENTS);
                }
            }
            responses.push(response);
        }
        responses
    }
}

/// Merges the events of all nodes.
#[derive(Debug, Default)]
struct EventMerger {
    /// Selects the slots whose events are shown. `None` until the first events arrive.
    sampler: Option<SlotSampler>,
    /// The lowest slot whose routine events, such as `accept` or `deliver`, are shown.
    first_shown_slot: u64,
    /// The highest slot of the cluster before the first events arrived.
    highest_slot_at_start: u64,
    /// The id of the last event that was published.
    last_event_id: u64,
}

impl EventMerger {
    fn has_received_events(&self) -> bool {
        self.sampler.is_some()
    }

    /// Returns the current sampling rule, which selects the slots whose events the nodes should
    /// send.
    fn sampling_rule(&self) -> SamplingRule {
        self.sampler.as_ref().map_or(SamplingRule::ALL, SlotSampler::newest_rule)
    }

    /// Updates the measured slot rate, which controls the sampling. Must be called about once a
    /// second, with the highest slot of the cluster.
    fn on_second_elapsed(&mut self, slot: u64) {
        match &mut self.sampler {
            Some(sampler) => sampler.on_second_elapsed(slot),
            None => self.highest_slot_at_start = slot,
        }
    }

    /// Samples, sorts and formats the events in the responses of several nodes.
    fn merge(&mut self, responses: &[NodeEvents]) -> Vec<FormattedEvent> {
        let step_slots = |response: &NodeEvents| {
            let events = response.events.as_deref().unwrap_or_default().iter();
            events.filter_map(EventLine::slot_if_slot_event).collect::<Vec<_>>()
        };
        if responses.iter().all(|response| response.events.is_none()) {
            return Vec::new();
        }
        let newest = responses.iter().flat_map(step_slots).max().unwrap_or(0);
        let initial_slot = self.highest_slot_at_start;
        let first_slot = &mut self.first_shown_slot;
        let sampler = &mut self.sampler;
        let sampler = sampler.get_or_insert_with(|| {
            // If a node's response hit `EVENTS_PER_RESPONSE_MAX`, the events of its lowest slot may
            // be incomplete.
            let is_cut = |response: &&NodeEvents| {
                response
                    .events
                    .as_ref()
                    .is_some_and(|events| events.len() >= EVENTS_PER_RESPONSE_MAX)
            };
            let cut = responses
                .iter()
                .filter(is_cut)
                .filter_map(|response| step_slots(response).into_iter().min());
            let first_complete_slot = cut.max().map_or(0, |slot| slot + 1);
            // Count only slots with events. Slots that merely advance the lease clock have none.
            let slots: BTreeSet<u64> = responses.iter().flat_map(step_slots).collect();
            let too_old = slots.into_iter().nth_back(SLOTS_SHOWN_AT_START).unwrap_or(0);
            *first_slot = first_complete_slot.max(too_old + 1);
            SlotSampler::new(newest.max(initial_slot))
        });
        sampler.observe_slot(newest);
        let mut published: Vec<(&Target, &EventLine)> = Vec::new();
        for response in responses {
            let events = response.events.as_deref().unwrap_or_default().iter();
            let is_shown = |event: &&EventLine| {
                event
                    .slot_if_slot_event()
                    .is_none_or(|slot| slot >= *first_slot && sampler.is_slot_shown(slot))
            };
            published.extend(events.filter(is_shown).map(|event| (&response.from, event)));
        }
        published.sort_by_key(|(_, event)| event.sort_key());
        published.into_iter().map(|(from, event)| self.format_event(from, event)).collect()
    }

    /// Formats an event as a server-sent event. Its id is its time in microseconds, so that a
    /// reader can reconnect to another node and continue from the same id.
    fn format_event(&mut self, from: &Target, event: &EventLine) -> FormattedEvent {
        self.last_event_id = parse_unix_us(&event.at).unwrap_or(0).max(self.last_event_id + 1);
        let published = PublishedEvent {
            node: &from.name,
            node_id: from.id.get(),
            role: from.role.as_str(),
            seq: event.seq,
            at: &event.at,
            kind: &event.kind,
            ballot: event.ballot,
            slot: event.slot,
            peer: event.peer,
            index: event.index,
            values: event.values,
            revision: event.revision,
            text: &event.text,
        };
        let data = serde_json::to_string(&published).unwrap_or_default();
        let text = format!("id: {}\ndata: {data}\n\n", self.last_event_id);
        FormattedEvent { id: self.last_event_id, slot: event.slot_if_slot_event(), text }
    }
}

/// Converts a time such as `2026-12-18T16:47:51.592Z` to microseconds since 1970.
fn parse_unix_us(at: &str) -> Option<u64> {
    let number = |from: usize, length: usize| at.get(from..from + length)?.parse::<u64>().ok();
    let (year, month, day) = (number(0, 4)?, number(5, 2)?, number(8, 2)?);
    let (hour, minute, second, ms) =
        (number(11, 2)?, number(14, 2)?, number(17, 2)?, number(20, 3)?);
    // Count years from March, so that the leap day is the last day of a year.
    let (year, month) =
        if month > 2 { (year, month - 3) } else { (year.checked_sub(1)?, month + 9) };
    let days = 365 * year + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day;
    let days = days.checked_sub(719_469)?;
    Some((((days * 24 + hour) * 60 + minute) * 60 + second) * 1_000_000 + ms * 1000)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::plan;

    /// Builds a response of the node `name`, with an event of each of `kinds` for each of `slots`.
    fn response(name: &str, slots: std::ops::RangeInclusive<u64>, kinds: &[&str]) -> NodeEvents {
        let from = plan().nodes.into_iter().find(|target| target.name == name).unwrap();
        let line = |slot: u64, kind: &str| EventLine {
            seq: slot,
            at: format!("2026-12-18T16:47:51.{:03}Z", slot % 1000),
            kind: kind.to_owned(),
            ballot: Some(501),
            slot: Some(slot),
            peer: None,
            index: None,
            values: None,
            revision: None,
            text: String::new(),
        };
        let events = slots.flat_map(|slot| kinds.iter().map(move |kind| line(slot, kind)));
        NodeEvents { from, events: Some(events.collect()) }
    }

    fn shown(events: &[FormattedEvent]) -> Vec<(u64, String)> {
        let kind = |text: &str| {
            let data = text.lines().find_map(|line| line.strip_prefix("data: ")).unwrap();
            let published: serde_json::Value = serde_json::from_str(data).unwrap();
            format!(
                "{} {}",
                published["node"].as_str().unwrap(),
                published["kind"].as_str().unwrap()
            )
        };
        events.iter().map(|event| (event.slot.unwrap_or(0), kind(&event.text))).collect()
    }

    #[test]
    fn the_steps_of_a_slot_are_published_in_order() {
        let mut merger = EventMerger::default();
        let published = merger.merge(&[
            response("client1", 7..=7, &["answer"]),
            response("learner1", 7..=7, &["learn", "deliver"]),
            response("acceptor1", 7..=7, &["accept"]),
            response("proposer1", 7..=7, &["propose", "chosen"]),
        ]);
        let step_slot: Vec<String> = shown(&published).into_iter().map(|(_, what)| what).collect();
        let expected = [
            "proposer1 propose",
            "acceptor1 accept",
            "proposer1 chosen",
            "learner1 learn",
            "learner1 deliver",
            "client1 answer",
        ];
        assert_eq!(step_slot, expected);
        assert!(published.is_sorted_by(|one, next| one.id < next.id));
    }

    #[test]
    fn a_new_stream_begins_with_complete_slots() {
        let mut merger = EventMerger::default();
        // The proposer has two events per slot, so a response of the same size covers fewer slots.
        let published = merger.merge(&[
            response("acceptor1", 801..=900, &["accept"]),
            response("proposer1", 801..=900, &["propose", "chosen"]),
        ]);
        let slots: Vec<u64> = shown(&published).into_iter().map(|(slot, _)| slot).collect();
        assert_eq!((slots.len(), slots[0], slots[47]), (48, 885, 900));
        let mut merger = EventMerger::default();
        let published = merger.merge(&[
            response("acceptor1", 990..=1000, &["accept"]),
            response("proposer1", 999..=1000, &["propose"; 100]),
        ]);
        assert!(published.iter().all(|event| event.slot == Some(1000)));
    }

    #[test]
    fn under_load_the_same_slots_are_sampled_on_all_nodes() {
        let mut merger = EventMerger::default();
        merger.merge(&[response("acceptor1", 1..=5, &["accept"])]);
        let mut published = Vec::new();
        for from in [6, 506, 1006] {
            // The learner is always a step behind.
            let slots = from..=from + 499;
            published.extend(merger.merge(&[response("acceptor1", slots, &["accept"])]));
            let slots = from.saturating_sub(500).max(6)..=from - 1;
            published.extend(merger.merge(&[response("learner1", slots, &["deliver"])]));
        }
        published.extend(merger.merge(&[response("learner1", 1006..=1505, &["deliver"])]));
        let of = |kind: &str| {
            let all = shown(&published).into_iter().filter(|(_, what)| what.ends_with(kind));
            all.map(|(slot, _)| slot).collect::<Vec<_>>()
        };
        assert_eq!(of("accept"), of("deliver"));
        assert!((5..=50).contains(&of("accept").len()), "{}", of("accept").len());
    }

    #[test]
    fn a_time_is_read_as_it_is_written() {
        assert_eq!(parse_unix_us("1970-01-01T00:00:00.001Z"), Some(1000));
        assert_eq!(parse_unix_us("2026-12-18T16:47:51.592Z"), Some(1_797_612_471_592_000));
        assert_eq!(parse_unix_us("2024-02-29T23:59:59.000Z"), Some(1_709_251_199_000_000));
        assert_eq!(parse_unix_us("yesterday"), None);
    }
}
