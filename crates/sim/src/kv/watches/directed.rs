//! Directed cases for the watches: orders of events that random runs hardly ever reach.

use paxosd_core::kv::{Event, KeyRange, Op, Put, Request, Store, Txn, Watch};
use paxosd_core::types::{Instant, LearnerId, NodeId, Revision};
use paxosd_core::watch::client::{self, Notice};
use paxosd_core::watch::{ChannelId, Client, Hub, Settings, StreamId, WatchId, hub};

const SETTINGS: Settings = Settings::new(Event::bytes);
const STREAM: StreamId = StreamId(1);

/// The old hub reports a write while the confirmation of the new hub is on its way. So the new hub
/// takes over although it is behind what the caller was told.
pub(crate) fn progress_does_not_fall_at_a_failover() {
    let (mut node, mut old, mut new) = (ClientNode::new(), Learner::new(), Learner::new());
    node.take(vec![client::Input::Open { id: STREAM, needs_leader: false }]);
    node.take(old.connect(node.channel));

    node.now = node.now + SETTINGS.failover_timeout;
    node.take(Vec::new());
    let confirmation = new.connect(node.channel);
    old.write();
    node.ask_progress(&mut old);
    node.take(confirmation);

    node.ask_progress(&mut new);
    new.write();
    node.take(new.take(Vec::new()));
    let progress = Notice::Progress(old.store.revision());
    assert_eq!(node.told, [progress.clone(), progress], "progress falls at a failover");
}

pub(crate) fn watches_move_to_a_faster_learner() {
    let mut node = ClientNode::new();
    node.take(vec![client::Input::Open { id: STREAM, needs_leader: false }]);
    node.take(Learner::new().connect(node.channel));

    node.offer_faster_learner();
    assert!(node.client.serving_learner() == faster_learner(), "watches stay at a slow learner");
}

/// The faster learner confirms while the caller has only the first piece of a large revision.
pub(crate) fn a_move_of_the_watches_ends_no_stream() {
    let (mut node, mut old) = (ClientNode::new(), Learner::new());
    let put = Request::Txn(Txn::of(vec![Op::Put(Put::new("a", vec![b'x'; 200_000]))]));
    old.store.apply(&put).expect("an empty store takes a key");
    node.take(vec![client::Input::Open { id: STREAM, needs_leader: false }]);
    let mut requests = node.take(old.connect(node.channel));
    let id = WatchId { stream: STREAM, number: 1 };
    let (watch, from) = (Watch::of(KeyRange::prefix("a".into())), Some(old.store.revision()));
    requests.extend(node.take(vec![client::Input::Create { id, watch, from, quiet: None }]));
    let has_piece = |node: &ClientNode| node.told.iter().any(|it| matches!(it, Notice::Piece(..)));
    for _ in 0..5 {
        if !has_piece(&node) {
            requests = node.take(old.take(requests));
            requests.push(hub::Input::Confirmed);
        }
    }
    assert!(has_piece(&node), "the revision has begun");

    node.offer_faster_learner();
    assert!(!node.told.iter().any(|it| matches!(it, Notice::Ended(_))), "a move ends a stream");
}

fn faster_learner() -> Option<LearnerId> {
    NodeId::new(2).ok().map(LearnerId)
}

struct ClientNode {
    now: Instant,
    client: Client,
    /// The channel that it has opened last.
    channel: ChannelId,
    told: Vec<Notice>,
}

impl ClientNode {
    fn new() -> Self {
        let (now, client) = (Instant::default(), Client::new(SETTINGS));
        let mut node = Self { now, client, channel: ChannelId(0), told: Vec::new() };
        let learners = (1..=2).flat_map(NodeId::new).map(LearnerId).collect();
        node.take(vec![client::Input::Learners(learners)]);
        node
    }

    /// Reports the second learner as faster, and lets it confirm if the node connects to it.
    fn offer_faster_learner(&mut self) {
        let mut effects = Vec::new();
        self.client.on_faster_learner(self.now, faster_learner(), &mut effects);
        if let [client::Effect::Connect(channel, _)] = effects[..] {
            self.take(Learner::new().connect(channel));
        }
    }

    fn ask_progress(&mut self, learner: &mut Learner) {
        let request = self.take(vec![client::Input::AskProgress(STREAM, Revision::ZERO)]);
        self.take(learner.take(request));
    }

    /// Runs one turn, and returns what it sends.
    fn take(&mut self, inputs: Vec<client::Input>) -> Vec<hub::Input> {
        let (mut effects, mut sent) = (Vec::new(), Vec::new());
        for input in inputs {
            self.client.step(self.now, input, &mut effects);
        }
        self.client.flush(self.now, &mut effects);
        for effect in effects {
            match effect {
                client::Effect::Connect(id, _) => self.channel = id,
                client::Effect::Disconnect(_) => {}
                client::Effect::Send(id, message) => sent.push(hub::Input::Received(id, message)),
                client::Effect::Tell(_, notice) => self.told.push(notice),
            }
        }
        sent
    }
}

struct Learner {
    hub: Hub,
    store: Store,
}

impl Learner {
    fn new() -> Self {
        Self { hub: Hub::new(SETTINGS), store: Store::default() }
    }

    /// Accepts a channel, and returns the confirmation.
    fn connect(&mut self, channel: ChannelId) -> Vec<client::Input> {
        self.take(vec![hub::Input::Connected(channel)]);
        self.take(vec![hub::Input::Confirmed])
    }

    /// Writes a key. The hub has no watch, so it needs no changes.
    fn write(&mut self) {
        let put = Request::Txn(Txn::of(vec![Op::Put(Put::new("a", ""))]));
        self.store.apply(&put).expect("an empty store takes a key");
    }

    /// Runs one turn, and returns what it sends.
    fn take(&mut self, inputs: Vec<hub::Input>) -> Vec<client::Input> {
        let mut effects = Vec::new();
        for input in inputs {
            self.hub.step(input, &mut effects);
        }
        self.hub.flush(&self.store, &mut effects);
        let sent = effects.into_iter().filter_map(|effect| match effect {
            hub::Effect::Send(id, message) => Some(client::Input::Received(id, message)),
            hub::Effect::Confirm => None,
        });
        sent.collect()
    }
}
