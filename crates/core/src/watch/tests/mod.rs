//! Tests of both ends together: a client and the hubs of two learners, with channels in memory.

mod catching_up;
mod credit;
mod events;
mod failover;
mod progress;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::client::{Notice, Reason};
use super::*;
use crate::kv::{Delete, Event, KeyRange, Op, Put, Request, Store, Txn, Watch};
use crate::types::{Instant, LearnerId, NodeId, Revision};

const SECOND: Duration = Duration::from_secs(1);

/// A learner with its hub.
struct Learner {
    hub: Hub,
    store: Store,
    /// Whether the learner applies requests and can reach a quorum.
    is_connected: bool,
    /// The requests that the learner has not applied yet.
    missed: Vec<Request>,
    is_confirming: bool,
}

struct Cluster {
    now: Instant,
    client: Client,
    learners: [Learner; 2],
    /// The learner of each open channel.
    channels: BTreeMap<ChannelId, usize>,
    /// The inputs that the client has not processed yet.
    inbox: VecDeque<client::Input>,
    /// All messages that the client has sent. `received` has all that the hubs have sent.
    sent: Vec<ToHub>,
    received: Vec<FromHub>,
    unread: BTreeMap<StreamId, Vec<Notice>>,
    last_number: u64,
}

impl Cluster {
    fn new() -> Self {
        Self::with(Settings::new(Event::bytes))
    }

    fn with(settings: Settings) -> Self {
        let learner = |_| Learner {
            hub: Hub::new(settings),
            store: Store::default(),
            is_connected: true,
            missed: Vec::new(),
            is_confirming: false,
        };
        let mut cluster = Self {
            now: Instant::default(),
            client: Client::new(settings),
            learners: [0, 1].map(learner),
            channels: BTreeMap::new(),
            inbox: VecDeque::new(),
            sent: Vec::new(),
            received: Vec::new(),
            unread: BTreeMap::new(),
            last_number: 0,
        };
        let ids = [1, 2].map(|id| LearnerId(NodeId::new(id).unwrap()));
        cluster.input(client::Input::Learners(ids.into()));
        cluster
    }

    fn open(&mut self) -> StreamId {
        self.open_with(false)
    }

    fn open_with(&mut self, needs_leader: bool) -> StreamId {
        self.last_number += 1;
        let id = StreamId(self.last_number);
        self.input(client::Input::Open { id, needs_leader });
        id
    }

    /// Asks for a watch of a prefix. The client gets the request when the cluster next settles.
    fn request(&mut self, stream: StreamId, prefix: &str, from: Option<u64>) -> WatchId {
        self.last_number += 1;
        let id = WatchId { stream, number: self.last_number };
        let keys = KeyRange::prefix(prefix.to_owned().into());
        let watch = Watch { with_previous: true, ..Watch::of(keys) };
        let from = from.map(Revision::new);
        self.inbox.push_back(client::Input::Create { id, watch, from, quiet: None });
        id
    }

    /// Creates a watch of a prefix, and consumes its `Created` notice.
    fn watch(&mut self, stream: StreamId, prefix: &str, from: Option<u64>) -> WatchId {
        let id = self.request(stream, prefix, from);
        self.settle();
        let unread = self.unread.get_mut(&stream).unwrap();
        let is_created =
            |notice: &Notice| matches!(notice, Notice::Created(watch, _) if *watch == id);
        let created = unread.iter().position(is_created);
        unread.remove(created.unwrap());
        id
    }

    /// Applies requests in one slot.
    fn apply(&mut self, requests: &[Request]) {
        for learner in &mut self.learners {
            learner.missed.extend_from_slice(requests);
        }
        self.settle();
    }

    /// Lets time pass.
    fn wait(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            self.now = self.now + Duration::from_millis(50);
            self.settle();
        }
    }

    /// Breaks the channels to a learner. The client notices when the cluster next settles.
    fn break_channels(&mut self, learner: usize) {
        for (id, _) in self.channels.clone().into_iter().filter(|(_, it)| *it == learner) {
            self.disconnect(id);
            self.inbox.push_back(client::Input::Disconnected(id));
        }
    }

    /// Reads a stream until no more notices arrive.
    fn read(&mut self, stream: StreamId) -> Vec<Notice> {
        let mut read = Vec::new();
        while let Some(notices) = self.unread.remove(&stream) {
            self.input(client::Input::Read(stream, notices.iter().map(Notice::bytes).sum()));
            read.extend(notices);
        }
        read
    }

    /// Reads a stream that has only events, and returns their revisions.
    fn read_revisions(&mut self, stream: StreamId) -> Vec<u64> {
        events_in(self.read(stream)).iter().map(|it| it.entry.modified().get()).collect()
    }

    fn unread_bytes(&self, stream: StreamId) -> u64 {
        self.unread.get(&stream).into_iter().flatten().map(Notice::bytes).sum()
    }

    fn input(&mut self, input: client::Input) {
        self.inbox.push_back(input);
        self.settle();
    }

    /// Runs all ends until nothing is left to do at this moment.
    fn settle(&mut self) {
        loop {
            self.run_client();
            (0..2).for_each(|learner| self.run_learner(learner));
            let is_due =
                |learner: &Learner| learner.hub.deadline().is_some_and(|at| at <= self.now);
            if self.inbox.is_empty() && !self.learners.iter().any(is_due) {
                return;
            }
        }
    }

    fn run_client(&mut self) {
        let mut effects = Vec::new();
        for input in self.inbox.drain(..) {
            self.client.step(self.now, input, &mut effects);
        }
        self.client.tick(self.now, &mut effects);
        self.client.flush(self.now, &mut effects);
        for effect in effects {
            match effect {
                client::Effect::Connect(id, learner) => {
                    let learner = usize::from(learner.node().get() - 1);
                    self.channels.insert(id, learner);
                    self.step_hub(learner, hub::Input::Connected(id));
                }
                client::Effect::Disconnect(id) => self.disconnect(id),
                client::Effect::Send(id, message) => {
                    self.sent.push(message.clone());
                    if let Some(&learner) = self.channels.get(&id) {
                        self.step_hub(learner, hub::Input::Received(id, message));
                    }
                }
                client::Effect::Tell(id, notice) => self.unread.entry(id).or_default().push(notice),
            }
        }
    }

    fn run_learner(&mut self, number: usize) {
        let learner = &mut self.learners[number];
        let (mut effects, mut changes) = (Vec::new(), Vec::new());
        if learner.is_connected {
            for request in learner.missed.drain(..) {
                learner.store.apply_recording(&request, None, &mut changes).unwrap();
            }
            for changes in changes {
                learner.hub.step(hub::Input::Applied(changes), &mut effects);
            }
            if std::mem::take(&mut learner.is_confirming) {
                learner.hub.step(hub::Input::Confirmed, &mut effects);
            }
        }
        learner.hub.tick(self.now);
        learner.hub.flush(&learner.store, &mut effects);
        let begins_round = effects.contains(&hub::Effect::Confirm);
        self.carry_out(number, effects);
        if begins_round {
            self.run_learner(number);
        }
    }

    fn disconnect(&mut self, id: ChannelId) {
        if let Some(learner) = self.channels.remove(&id) {
            self.step_hub(learner, hub::Input::Disconnected(id));
        }
    }

    fn step_hub(&mut self, learner: usize, input: hub::Input) {
        let mut effects = Vec::new();
        self.learners[learner].hub.step(input, &mut effects);
        self.carry_out(learner, effects);
    }

    fn carry_out(&mut self, learner: usize, effects: Vec<hub::Effect>) {
        for effect in effects {
            match effect {
                hub::Effect::Confirm => self.learners[learner].is_confirming = true,
                hub::Effect::Send(id, message) => {
                    self.received.push(message.clone());
                    self.inbox.push_back(client::Input::Received(id, message));
                }
            }
        }
    }
}

/// Returns a request that writes a value of `length` bytes.
fn put(key: &str, length: usize) -> Request {
    let value: Vec<u8> = (0..251).cycle().take(length).collect();
    Request::Txn(Txn::of(vec![Op::Put(Put::new(key.to_owned(), value))]))
}

fn delete(prefix: &str) -> Request {
    let keys = KeyRange::prefix(prefix.to_owned().into());
    Request::Txn(Txn::of(vec![Op::Delete(Delete { keys, returns_previous: false })]))
}

fn compact(to: u64) -> Request {
    Request::Compact(Revision::new(to))
}

/// Returns the events in `notices`, which must all be events or pieces.
fn events_in(notices: Vec<Notice>) -> Vec<Event> {
    let mut assembler = Assembler::default();
    let events = notices.into_iter().flat_map(|notice| {
        if let Notice::Piece(_, piece) = notice {
            return assembler.push(piece);
        }
        let Notice::Events(_, events) = notice else { panic!("{notice:?}") };
        events
    });
    events.collect()
}
