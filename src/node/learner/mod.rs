//! The task that runs the learner. It delivers values, answers reads, and passes new entries to the
//! log writer.

mod backup;
mod catching_up;
mod checkpoints;
mod handle;
pub mod http;
mod keys;
mod log_writer;
mod lookups;
mod notices;
mod read;
mod saved_keys;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::{Semaphore, mpsc, watch};
use tracing::{error, info};

pub use self::backup::Start;
use self::catching_up::Marker;
use self::checkpoints::Checkpoints;
pub use self::handle::{Asker, Call, Known, LearnerHandle, TooManyReads};
use self::log_writer::LogWriter;
pub use self::read::{
    Caller, FoundCommand, Missing, Origin, Place, Plan, Room, Search, Text, Wanted,
};
use self::read::{Marks, Pages, SHORT_BYTES_MAX, Tail, short};
use super::Shared;
use super::inbox::{Input, Received};
use super::wakeups::{Wakeup, Wakeups};
use crate::config::Config;
use crate::kv::{Lookup, Store};
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::journal::JournalError;
use crate::paxos::learner::{self, Effect, Learner, LearnerConfig, LearnerSettings, ReadToken};
use crate::paxos::log_file::{Cut, Entry, LogFile, Mark, StoredEntry};
use crate::paxos::message::{
    Accepted, Outbound, Question, ReadPage, Reading, SnapshotPart, Subject, ToGateway, ToLearner,
};
use crate::paxos::state_machine::{Outcome, StateMachine};
use crate::storage::{Contents, Directory, Identity, Reader, Snapshots, scan};
use crate::types::{CommandId, EpochId, Index, Instant, LearnerId, NodeId, Role, Slot};

/// The most inputs that are handled before their effects are carried out.
const INPUTS_PER_TURN: usize = 1024;

/// How many answers may read the log at the same time. Each holds one batch in memory, a few MiB.
const READING_MAX: usize = 4;

/// Bytes of delivered slots in one message to another learner, if frames may be that long.
const ENTRIES_BYTES_MAX: usize = 1 << 20;

/// Bytes of another learner's log that are fetched without a pause. A busy cluster writes that much
/// in seconds, and it takes some tenths of a second to fetch.
const PROMPT_BYTES: usize = 32 << 20;

/// Bytes that a delivered slot needs in a message besides its batch.
const ENTRY_BYTES: usize = 64;

/// How often to look for values that are too old.
const LOOK_EVERY: Duration = Duration::from_secs(10);

struct Waiting {
    call: Call,
    since: Instant,
}

struct Task {
    shared: Arc<Shared>,
    learner: Learner,
    out: Vec<Effect>,
    /// The epoch of the messages that are sent now.
    epoch: Option<EpochId>,
    log_writer: LogWriter,
    marks: Marks,
    tail: Tail,
    durable: Slot,
    /// Everything before this cut is deleted.
    deleted: Cut,
    waiting: BTreeMap<ReadToken, Waiting>,
    /// Reads that wait for an index, but not for a quorum.
    after: BTreeMap<(Index, u64), Waiting>,
    next_token: u64,
    pages: Pages,
    /// The most bytes of notices in one message.
    notices_bytes_max: usize,
    delivered: watch::Sender<Index>,
    oldest: watch::Sender<Index>,
    deleted_slot: watch::Sender<Slot>,
    fault: watch::Sender<Option<String>>,
    caught_up: watch::Sender<bool>,
    /// Present until what the learner has caught up with is on disk.
    marker: Option<Marker>,
    keys: watch::Sender<Option<Store>>,
    reader: Reader,
    snapshots: Snapshots,
    inbox: mpsc::WeakSender<Input<ToLearner, Call>>,
    checkpoints: Checkpoints,
    /// When to look for something to delete, even if nobody writes.
    look_at: Instant,
    /// Learners for whom the log is being read. One that asks again meanwhile gets no second
    /// answer.
    reading_for: BTreeSet<LearnerId>,
}

/// Opens the directory, and starts the task and the thread that writes the log.
///
/// # Errors
/// When the directory or the log in it cannot be used.
pub fn start(
    shared: &Arc<Shared>,
    sender: &mpsc::Sender<Input<ToLearner, Call>>,
    inbox: mpsc::Receiver<Input<ToLearner, Call>>,
) -> anyhow::Result<LearnerHandle> {
    let config = shared.config();
    let path = config.node_dir(&shared.me);
    let identity =
        Identity { cluster: config.cluster.name.clone(), node: shared.me.id, role: Role::Learner };
    let directory = Directory::open(&path, &identity).context("open the learner's directory")?;
    let snapshots = directory.snapshots();
    let cuts = snapshots.all().context("list the snapshots")?;
    let checkpoint = directory.newest_checkpoint().context("find a checkpoint")?;
    let segments = directory.segments(config.journal.segment_bytes).context("open the log")?;
    let segments = segments.observed_by(shared.metrics.sync_observer());
    let reader = segments.reader();
    let (store, kept) = LogFile::open(directory.storage_id(), segments, checkpoint).context(
        "replay the learner's log; if it is damaged, delete this node's directory: it then \
                  fetches everything from the other learners",
    )?;
    let store = store.with_snapshots(&cuts);
    let deleted = store.deleted();
    info!(slot = %store.slot(), records = kept.recovery.records, "log replayed");
    let learner_config = LearnerConfig {
        me: LearnerId(shared.me.id),
        cluster: config.cluster.name.clone(),
        storage: directory.storage_id(),
        acceptors: config.acceptors(),
        first_nonce: shared.random_u64() >> 16 << 16,
        clock: shared.random_u64(),
        settings: settings_of(&config),
    };
    let now = shared.clock.now();
    let durable = store.slot();
    if let Some((epoch, _)) = kept.state.as_ref().filter(|(epoch, _)| epoch.has_members()) {
        shared.compare_with_file(epoch);
    }
    let mut learner = Learner::new(learner_config, now, kept.state);
    let marker = Marker::restore(&path, &mut learner).context("mark the directory as new")?;
    let log_writer = LogWriter::start(shared, directory, store)?;
    let tail = Tail::after(learner.status().delivered_index);
    let mut task = Task {
        shared: shared.clone(),
        epoch: learner.epoch(),
        caught_up: watch::Sender::new(learner.has_caught_up()),
        marker,
        learner,
        out: Vec::new(),
        log_writer,
        marks: Marks::default(),
        delivered: watch::Sender::new(tail.delivered()),
        oldest: watch::Sender::new(tail.oldest()),
        tail,
        durable,
        deleted: Cut::default(),
        waiting: BTreeMap::new(),
        after: BTreeMap::new(),
        next_token: 0,
        pages: Pages::default(),
        notices_bytes_max: config.command_bytes_max(),
        deleted_slot: watch::Sender::new(deleted.slot),
        fault: watch::Sender::new(None),
        keys: watch::Sender::new(None),
        reader,
        snapshots,
        inbox: sender.downgrade(),
        checkpoints: Checkpoints::after(durable),
        look_at: now,
        reading_for: BTreeSet::new(),
    };
    task.add_marks(kept.marks);
    task.delete_before(deleted);
    if let Some(log) = task.learner.log() {
        task.tail.set_gaps(log.gaps().clone());
    }
    let handle = task.handle(sender.clone());
    shared.tracker.spawn(task.run(inbox));
    Ok(handle)
}

fn settings_of(config: &Config) -> LearnerSettings {
    let ms = Duration::from_millis;
    LearnerSettings {
        window_slots: config.learner.window_slots,
        gap: ms(config.learner.gap_ms),
        fill_after: ms(config.learner.fill_after_ms),
        resend: ms(config.election.timeout_ms) / 2,
        report: ms(config.election.timeout_ms) / 3,
        checkpoint_indices: config.learner.checkpoint_slots,
        prompt_bytes: PROMPT_BYTES,
        kept_bytes_max: LearnerSettings::kept_bytes_of(config.journal.max_bytes),
    }
}

impl Task {
    fn handle(&self, inbox: mpsc::Sender<Input<ToLearner, Call>>) -> LearnerHandle {
        LearnerHandle {
            inbox,
            delivered: self.delivered.subscribe(),
            oldest: self.oldest.subscribe(),
            deleted: self.deleted_slot.subscribe(),
            keys: self.keys.clone(),
            reader: self.reader.clone(),
            fault: self.fault.subscribe(),
            room: Room::default(),
            caught_up: self.caught_up.subscribe(),
            progress: self.log_writer.progress(),
            searching: Arc::new(Semaphore::new(1)),
            reading: Arc::new(Semaphore::new(READING_MAX)),
            watches: Arc::new(Semaphore::new(lookups::WATCHES_MAX)),
            backups: Arc::new(Semaphore::new(1)),
        }
    }

    async fn run(mut self, mut inbox: mpsc::Receiver<Input<ToLearner, Call>>) {
        let _guard = self.shared.failed.on_panic("learner");
        let mut wakeups = Wakeups::new(&self.shared);
        let progress = self.log_writer.progress();
        let mut inputs = Vec::with_capacity(INPUTS_PER_TURN);
        self.set_peers();
        loop {
            let deadline = self.learner.deadline();
            let arrived = async {
                tokio::select! {
                    biased;
                    () = progress.changed() => self.on_kept(),
                    _ = inbox.recv_many(&mut inputs, INPUTS_PER_TURN) => {}
                }
            };
            match wakeups.next(arrived, deadline).await {
                Wakeup::Stop => return,
                Wakeup::Peers => self.set_peers(),
                Wakeup::Settings(config) => self.set_settings(&config),
                Wakeup::Inputs => {
                    let now = self.shared.clock.now();
                    for input in inputs.drain(..) {
                        self.take(now, input);
                    }
                }
                Wakeup::Time => self.forget_abandoned(),
            }
            let now = self.shared.clock.now();
            if self.learner.deadline().is_some_and(|deadline| deadline <= now) {
                self.learner.tick(now, &mut self.out);
            }
            self.learner.flush(now, &mut self.out);
            self.perform().await;
            self.show_caught_up();
            self.show_keys();
            if now >= self.look_at {
                self.look_at = now + LOOK_EVERY;
                self.log_writer.look();
            }
            self.write_checkpoint().await;
        }
    }

    fn set_settings(&mut self, config: &Config) {
        let input = learner::Input::Settings(settings_of(config));
        self.learner.step(self.shared.clock.now(), input, &mut self.out);
    }

    fn set_peers(&mut self) {
        let directory = self.shared.peers.directory();
        let directory = directory.borrow();
        let learners: BTreeSet<LearnerId> = directory.learners();
        let (proposers, acceptors) = (directory.proposers(), directory.acceptors());
        drop(directory);
        let input = learner::Input::Peers { learners, proposers, acceptors };
        self.learner.step(self.shared.clock.now(), input, &mut self.out);
    }

    fn take(&mut self, now: Instant, input: Input<ToLearner, Call>) {
        match input {
            Input::Messages(messages) => {
                for Received { from, epoch, message } in messages {
                    if let ToLearner::Heartbeat { ballot, .. } = &message {
                        self.shared.see_leader(*ballot);
                    }
                    if let ToLearner::Questions { gateway, questions } = message {
                        for question in questions {
                            self.on_question(now, gateway, question);
                        }
                        continue;
                    }
                    let input = learner::Input::Received { from, epoch, message };
                    self.learner.step(now, input, &mut self.out);
                }
            }
            Input::LinkUp(node) => {
                self.learner.step(now, learner::Input::LinkUp(node), &mut self.out);
            }
            Input::LinkDown(_) => {}
            Input::Call(call) => self.on_call(now, call),
        }
    }

    fn on_call(&mut self, now: Instant, call: Call) {
        match call {
            Call::Read(reading, asker) => self.on_read(now, reading, asker),
            Call::LookUp(_, reply) if self.is_full() => super::answer(reply, Err(TooManyReads)),
            Call::Keys(false, reply) => super::answer(reply, Ok(self.keys())),
            Call::Keys(_, reply) if self.is_full() => super::answer(reply, Err(TooManyReads)),
            Call::Ask(_, _, gateway, number) if self.is_behind() || self.is_full() => {
                self.decline(Asker::Gateway { gateway, number });
            }
            Call::Ask(false, ..) => self.answer_waiting(Waiting { call, since: now }),
            Call::Ask(true, ..) | Call::LookUp(..) | Call::Keys(true, _) => {
                self.await_round(now, call);
            }
            Call::Hint(acceptor) => {
                // The hint itself does not count. The acceptor is asked for its votes.
                let input = learner::Input::LinkUp(acceptor.node());
                self.learner.step(now, input, &mut self.out);
            }
            Call::Status(reply) => super::answer(reply, self.learner.status()),
            Call::Find(from, until, reply) => {
                super::answer(reply, self.tail.find(self.marks.all(), from, until));
            }
            Call::Search(from, reply) => super::answer(
                reply,
                Search {
                    marks: self.marks.from(from).to_vec(),
                    durable: self.durable,
                    tail: self.tail.from(from).cloned().collect(),
                },
            ),
            Call::Entries(to, entries) => {
                self.reading_for.remove(&to);
                self.send_entries(to, entries);
            }
            Call::Part(to, part, length, bytes) => {
                self.reading_for.remove(&to);
                let message = self.learner.snapshot_message(part, length, bytes);
                self.shared.send(self.learner.epoch(), Outbound::Learner(to, message));
            }
            Call::Passed(marks) => self.add_marks(marks),
            Call::Contents(reply) => super::answer(reply, self.contents()),
            Call::Start(reply) => {
                let (deleted, snapshots) = (self.deleted, self.snapshots.clone());
                let mark = self.marks.before(deleted.slot.next());
                super::answer(reply, Start { deleted, mark, snapshots });
            }
        }
    }

    /// What a backup contains that is made now. Absent until the cluster is formed.
    fn contents(&self) -> Option<Contents> {
        let (log, epoch) = (self.learner.log()?, self.learner.formed()?.clone());
        let (slot, index, format, hash) = (log.slot(), log.index(), log.format(), log.hash());
        Some(Contents { epoch, slot, index, format, hash })
    }

    fn on_question(&mut self, now: Instant, gateway: NodeId, question: Question) {
        let Question { number, subject } = question;
        let asker = Asker::Gateway { gateway, number };
        let (linearizable, lookup) = match subject {
            Subject::Values(reading) => return self.on_read(now, reading, asker),
            Subject::Keys { linearizable, lookup } => (linearizable, Lookup::decode(lookup)),
        };
        match lookup {
            Ok(lookup) if !self.is_long(&lookup) => {
                self.on_call(now, Call::Ask(linearizable, lookup, gateway, number));
            }
            Ok(_) | Err(_) => self.decline(asker),
        }
    }

    /// Whether the answer would be too long for a link, if it were given now. Then the gateway
    /// should use HTTP at once, and not wait for a quorum twice.
    fn is_long(&self, lookup: &Lookup) -> bool {
        let (Some(log), Lookup::Range(range)) = (self.learner.log(), lookup) else { return false };
        let found = log.store().range(range);
        found.is_ok_and(|found| found.entries.iter().any(|it| it.value().len() > SHORT_BYTES_MAX))
    }

    fn on_read(&mut self, now: Instant, reading: Reading, asker: Asker) {
        let passes_on = matches!(asker, Asker::Gateway { .. }) && self.is_behind();
        if passes_on || self.is_full() {
            self.decline(asker);
        } else if reading.linearizable {
            self.await_round(now, Call::Read(reading, asker));
        } else {
            self.next_token += 1;
            let waiting = Waiting { call: Call::Read(reading, asker), since: now };
            self.after.insert((reading.after, self.next_token), waiting);
            self.answer_after();
        }
    }

    /// Answers `call` when a quorum of acceptors has reported its highest votes.
    fn await_round(&mut self, now: Instant, call: Call) {
        self.next_token += 1;
        let token = ReadToken(self.next_token);
        self.waiting.insert(token, Waiting { call, since: now });
        self.learner.step(now, learner::Input::Read(token), &mut self.out);
    }

    /// A copy of the keys. It shares the memory.
    fn keys(&self) -> Store {
        self.learner.log().map(|log| log.store().clone()).unwrap_or_default()
    }

    /// Lets stale reads in once the learner has caught up. Call this after [`Task::perform`], when
    /// readers see all that is delivered.
    fn show_caught_up(&mut self) {
        if self.marker.is_none() || !self.learner.has_caught_up() {
            return;
        }
        if !self.caught_up.send_replace(true) {
            info!(slot = %self.learner.status().delivered_slot, "caught up; serving reads");
        }
        if let Some(marker) = self.marker.take_if(|_| self.learner.has_stored_catch_up()) {
            self.shared.tracker.spawn_blocking(move || marker.remove());
        }
    }

    /// Whether another learner can answer sooner, so that a gateway should ask that one first.
    fn is_behind(&self) -> bool {
        self.learner.is_far_behind() || !*self.caught_up.borrow()
    }

    /// Shows the keys to those who watch them.
    fn show_keys(&self) {
        if self.keys.receiver_count() == 0 {
            // A copy would keep old values in memory.
            self.keys.send_if_modified(|shown| shown.take().is_some());
            return;
        }
        let Some(store) = self.learner.log().map(StateMachine::store) else { return };
        let is_shown = |it: &Store| it.revision() == store.revision();
        if !self.keys.borrow().as_ref().is_some_and(is_shown) {
            self.keys.send_replace(Some(store.clone()));
        }
    }

    fn decline(&mut self, asker: Asker) {
        match asker {
            Asker::Handler(reply) => super::answer(reply, Err(TooManyReads)),
            Asker::Gateway { gateway, number } => {
                self.pages.push(gateway, ReadPage { number, body: None });
            }
        }
    }

    fn on_kept(&mut self) {
        let kept = self.log_writer.progress().take();
        self.durable = kept.slot;
        self.add_marks(kept.marks);
        self.delete_before(kept.deleted);
        self.checkpoints.on_written(kept.checkpoints, kept.is_save_due);
        self.tail.trim(self.durable);
        let durable = learner::Input::Durable(kept.slot);
        self.learner.step(self.shared.clock.now(), durable, &mut self.out);
    }

    /// Everything before `cut` is deleted.
    fn delete_before(&mut self, cut: Cut) {
        if cut.slot > Slot::ZERO {
            self.deleted = cut;
            self.marks.delete_before(cut, self.durable);
            self.tail.delete_through(cut.index);
            self.oldest.send_replace(self.tail.oldest());
            self.deleted_slot.send_replace(cut.slot);
            let deleted = learner::Input::Deleted(cut.slot, cut.index);
            self.learner.step(self.shared.clock.now(), deleted, &mut self.out);
        }
    }

    fn add_marks(&mut self, marks: Vec<Mark>) {
        for mark in marks {
            self.marks.add(mark);
        }
    }

    async fn perform(&mut self) {
        let (mut sends, mut entries) = (Vec::new(), Vec::new());
        for effect in std::mem::take(&mut self.out) {
            match effect {
                Effect::Send(outbound) => {
                    notices::push_fitting(outbound, self.notices_bytes_max, &mut sends);
                }
                Effect::Tick(tick) => sends.push(tick.read_at(self.shared.clock.steady_us())),
                Effect::Event(event) => self.shared.ring.event(event),
                Effect::Epoch(epoch) => {
                    self.shared.send_now(self.epoch, std::mem::take(&mut sends));
                    self.epoch = Some(epoch.id());
                    self.shared.compare_with_file(&epoch);
                    self.log_writer.epoch(epoch).await;
                }
                Effect::Deliver(delivered) => {
                    let entry = Entry { delivered, at_ms: self.shared.clock.unix_ms() };
                    self.tail.push(&entry);
                    entries.push(entry);
                }
                Effect::Ready { token, index } => self.answer_read(token, index),
                Effect::SendEntries { to, from_slot } => self.read_entries(to, from_slot),
                Effect::SendSnapshot { to, part } => self.read_snapshot(to, part),
                Effect::Restore(snapshot) => {
                    // It covers what was delivered before.
                    entries.clear();
                    self.restore(*snapshot).await;
                }
                Effect::Unreadable(error) => self.shared.failed.fail(error.into()),
                Effect::Diverged { learner, index } => {
                    let learner = self.shared.name_of(learner.node());
                    let why = format!(
                        "the state at index {index} differs from that of {learner}: one of the \
                         two is wrong; compare their state_hash and keys_hash, delete the \
                         directory of the wrong one and restart it"
                    );
                    error!("{why}");
                    self.fault.send_replace(Some(why));
                }
                Effect::Foreign => {
                    let why = "it was restored from another backup than this cluster; delete its \
                               directory and restart it, and it gets everything from the other \
                               learners";
                    self.fault.send_replace(Some(why.to_owned()));
                }
            }
        }
        self.shared.send_now(self.epoch, sends);
        if !entries.is_empty() {
            self.on_delivered(entries).await;
        }
        self.send_pages();
    }

    async fn on_delivered(&mut self, entries: Vec<Entry>) {
        for entry in &entries {
            self.checkpoints.on_delivered(&entry.delivered);
        }
        self.log_writer.entries(entries).await;
        self.delivered.send_replace(self.tail.delivered());
        self.answer_after();
        self.tail.trim(self.durable);
    }

    /// Gives a checkpoint to the log writer, if it is time for one.
    async fn write_checkpoint(&mut self) {
        let Some(log) = self.learner.log() else { return };
        let every = self.shared.config().learner.checkpoint_slots;
        if self.checkpoints.begins(log.slot(), every, log.store().bytes()) {
            let snapshot = log.snapshot();
            self.log_writer.checkpoint(snapshot).await;
        }
    }

    /// Continues after a snapshot of another learner.
    async fn restore(&mut self, snapshot: Snapshot) {
        let (slot, index) = (snapshot.slot(), snapshot.index());
        info!(%slot, %index, "continues after a snapshot; older values are not here");
        self.marks = Marks::default();
        self.tail = Tail::after(index);
        self.tail.delete_through(index);
        self.tail.set_gaps(snapshot.gaps());
        self.checkpoints.count_from(slot);
        self.log_writer.restore(snapshot).await;
        self.oldest.send_replace(self.tail.oldest());
        self.deleted_slot.send_replace(slot);
        self.delivered.send_replace(index);
        self.answer_after();
    }

    /// Whether the learner may serve is checked here, and not when the question arrives: it may
    /// find a fault in this very turn. The gateway then asks over HTTP and gets the reason.
    fn send_pages(&mut self) {
        let learner = LearnerId(self.shared.me.id);
        let epoch = self.learner.epoch();
        let serves = self.fault.borrow().is_none();
        let mut sends = Vec::new();
        for (gateway, mut pages) in self.pages.take(self.message_bytes_max()) {
            for page in &mut pages {
                page.body.take_if(|_| !serves);
            }
            sends.push(Outbound::Gateway(gateway, ToGateway::Pages { learner, pages }));
        }
        self.shared.send_now(epoch, sends);
    }

    /// The most bytes of values in one message.
    fn message_bytes_max(&self) -> usize {
        ENTRIES_BYTES_MAX.min(self.shared.config().limits.frame_bytes_max / 2)
    }

    fn answer_read(&mut self, token: ReadToken, index: Index) {
        let Some(waiting) = self.waiting.remove(&token) else { return };
        let after = match &waiting.call {
            Call::Read(reading, _) => reading.after,
            Call::Ask(..)
            | Call::LookUp(..)
            | Call::Keys(..)
            | Call::Find(..)
            | Call::Search(..)
            | Call::Hint(_)
            | Call::Status(_)
            | Call::Entries(..)
            | Call::Part(..)
            | Call::Passed(_)
            | Call::Contents(_)
            | Call::Start(_) => Index::ZERO,
        };
        if after > index {
            // The caller wants to read its own write, so that must be delivered too.
            self.after.insert((after, token.0), waiting);
        } else {
            self.answer_waiting(waiting);
        }
    }

    /// Answers the reads whose index has been delivered.
    fn answer_after(&mut self) {
        let delivered = self.tail.delivered();
        while let Some(entry) = self.after.first_entry() {
            if entry.key().0 > delivered {
                return;
            }
            let waiting = entry.remove();
            self.answer_waiting(waiting);
        }
    }

    fn answer_waiting(&mut self, waiting: Waiting) {
        self.shared.metrics.read(self.shared.clock.now().since(waiting.since));
        match waiting.call {
            Call::Read(reading, Asker::Handler(reply)) => {
                super::answer(reply, Ok(self.tail.plan(self.marks.all(), &reading)));
            }
            Call::Read(reading, Asker::Gateway { gateway, number }) => {
                let plan = self.tail.plan(self.marks.all(), &reading);
                self.pages.push(gateway, short(number, &plan));
            }
            Call::Ask(_, lookup, gateway, number) => {
                let log = self.learner.log();
                let found = log.map(|log| log.store().look_up(&lookup).to_bytes());
                // A long one is counted as memory, which only HTTP does.
                let body = found.filter(|found| found.len() <= SHORT_BYTES_MAX);
                self.pages.push(gateway, ReadPage { number, body });
            }
            Call::LookUp(name, reply) => {
                super::answer(reply, Ok(look_up(self.learner.log(), name)));
            }
            Call::Keys(_, reply) => super::answer(reply, Ok(self.keys())),
            Call::Find(..)
            | Call::Search(..)
            | Call::Hint(_)
            | Call::Status(_)
            | Call::Entries(..)
            | Call::Part(..)
            | Call::Passed(_)
            | Call::Contents(_)
            | Call::Start(_) => {}
        }
    }

    /// Finds delivered slots for another learner: in memory, or on disk with a thread that may
    /// block.
    fn read_entries(&mut self, to: LearnerId, from_slot: Slot) {
        let bytes_max = self.message_bytes_max();
        if let Some(entries) = self.tail.since(from_slot) {
            let mut page = EntriesPage::new(bytes_max);
            for entry in entries {
                if !page.takes(entry) {
                    break;
                }
            }
            self.send_entries(to, page.entries);
            return;
        }
        let Some(mark) = self.marks.before(from_slot) else { return };
        if !self.reading_for.insert(to) {
            return;
        }
        let (reader, inbox) = (self.reader.clone(), self.inbox.clone());
        let (durable, progress) = (self.durable, self.log_writer.progress());
        self.shared.tracker.spawn_blocking(move || {
            let found = entries_on_disk(&reader, mark, from_slot, durable, bytes_max);
            // The other learner then gets an empty answer, and asks again.
            let (entries, passed) = found.unwrap_or_else(|error| {
                if !progress.is_deleted(mark) {
                    error!(%error, "cannot read the log");
                }
                (Vec::new(), Vec::new())
            });
            let Some(inbox) = inbox.upgrade() else { return };
            let calls = [Call::Passed(passed), Call::Entries(to, entries)];
            if calls.into_iter().any(|call| inbox.blocking_send(Input::Call(call)).is_err()) {
                tracing::debug!("the learner has stopped");
            }
        });
    }

    /// Reads a part of a snapshot for another learner, with a thread that may block.
    fn read_snapshot(&mut self, to: LearnerId, part: SnapshotPart) {
        if !self.reading_for.insert(to) {
            return;
        }
        let (snapshots, inbox) = (self.snapshots.clone(), self.inbox.clone());
        let bytes_max = self.message_bytes_max();
        self.shared.tracker.spawn_blocking(move || {
            let found = snapshots.part(part.slot, part.offset, bytes_max);
            let found = found.unwrap_or_else(|error| {
                error!(%error, "cannot read the snapshot");
                None
            });
            // The other learner asks again if it gets nothing.
            let call = match found {
                Some((length, bytes)) => Call::Part(to, part, length, bytes),
                None => Call::Entries(to, Vec::new()),
            };
            if let Some(inbox) = inbox.upgrade()
                && inbox.blocking_send(Input::Call(call)).is_err()
            {
                tracing::debug!("the learner has stopped");
            }
        });
    }

    fn send_entries(&self, to: LearnerId, entries: Vec<Accepted>) {
        let message = self.learner.entries_message(entries);
        self.shared.send(self.learner.epoch(), Outbound::Learner(to, message));
    }

    /// Whether the limit on waiting reads is reached. Reads whose callers have disconnected do not
    /// count.
    fn is_full(&mut self) -> bool {
        let most = self.shared.config().learner.read_waiters_max;
        if self.waiting.len() + self.after.len() >= most {
            self.forget_abandoned();
        }
        self.waiting.len() + self.after.len() >= most
    }

    /// Drops the reads whose callers have disconnected.
    fn forget_abandoned(&mut self) {
        let now = self.shared.clock.now();
        let gone: Vec<ReadToken> = self
            .waiting
            .iter()
            .filter(|(_, waiting)| waiting.is_abandoned(now))
            .map(|(&token, _)| token)
            .collect();
        for token in gone {
            self.waiting.remove(&token);
            self.learner.step(now, learner::Input::Forget(token), &mut self.out);
        }
        self.after.retain(|_, waiting| !waiting.is_abandoned(now));
    }
}

fn look_up(log: Option<&StateMachine>, name: CommandId) -> Known {
    let Some(log) = log else { return (Outcome::Unknown, None) };
    let outcome = log.look_up(name);
    (outcome, if outcome == Outcome::Pending { log.orphan(name) } else { None })
}

/// How long a read from a gateway is kept. The gateway itself gives up much earlier.
const GATEWAY_TIMEOUT: Duration = Duration::from_secs(5);

impl Waiting {
    /// Whether nobody waits for the answer any more.
    fn is_abandoned(&self, now: Instant) -> bool {
        match &self.call {
            Call::Read(_, Asker::Handler(reply)) => reply.is_closed(),
            Call::Read(_, Asker::Gateway { .. }) | Call::Ask(..) => {
                now.since(self.since) > GATEWAY_TIMEOUT
            }
            Call::LookUp(_, reply) => reply.is_closed(),
            Call::Keys(_, reply) => reply.is_closed(),
            Call::Find(..)
            | Call::Search(..)
            | Call::Hint(_)
            | Call::Status(_)
            | Call::Entries(..)
            | Call::Part(..)
            | Call::Passed(_)
            | Call::Contents(_)
            | Call::Start(_) => false,
        }
    }
}

/// Delivered slots for one message.
struct EntriesPage {
    entries: Vec<Accepted>,
    bytes: usize,
    bytes_max: usize,
}

impl EntriesPage {
    fn new(bytes_max: usize) -> Self {
        Self { entries: Vec::new(), bytes: 0, bytes_max }
    }

    /// Adds `entry`, unless the page would become too long. The first entry always fits. Returns
    /// whether it was added.
    fn takes(&mut self, entry: &StoredEntry) -> bool {
        self.bytes += entry.batch.len() + ENTRY_BYTES;
        if self.bytes > self.bytes_max && !self.entries.is_empty() {
            return false;
        }
        let batch = entry.batch.clone();
        self.entries.push(Accepted { slot: entry.slot, ballot: entry.ballot, batch });
        true
    }
}

/// Entries from `from_slot` on, and the marks of the batches that were read on the way.
fn entries_on_disk(
    reader: &Reader,
    mark: Mark,
    from_slot: Slot,
    durable: Slot,
    bytes_max: usize,
) -> Result<(Vec<Accepted>, Vec<Mark>), JournalError> {
    let mut page = EntriesPage::new(bytes_max);
    let passed = scan(reader, mark, |entry| {
        entry.slot < from_slot || (page.takes(&entry) && entry.slot < durable)
    })?;
    Ok((page.entries, passed))
}
