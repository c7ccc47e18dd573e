//! The host of a simulated learner: its log on disk, its reads, and what it sends to other
//! learners. It asks the core for the same decisions as the learner's task in the real program.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use paxosd_core::paxos::codec::snapshot::Snapshot;
use paxosd_core::paxos::journal::{JournalError, Storage as _};
use paxosd_core::paxos::learner::{
    self, EntriesSource, Inquiry, Learner, LearnerConfig, ReadKind, ReadQueue, Verdict,
};
use paxosd_core::paxos::log_file::{
    CheckpointSchedule, Cut, Entry, LogFile, LogReader as _, LogStart, Mark, Marks, Retention,
    Search, StoredEntry, Transfer, TransferSource,
};
use paxosd_core::paxos::message::{Envelope, Message, Outbound, SnapshotPart};
use paxosd_core::paxos::state_machine::{Delivered, ListCheck, StateMachine};
use paxosd_core::types::{CommandId, Epoch, EpochId, Index, Instant, LearnerId, Revision, Slot};
use xxhash_rust::xxh3::xxh3_128;

use crate::disk::{SimStorage, part_of, read_checkpoint};
use crate::host::{Arrival, Known, Output, SharedDisk};

/// How many entries stay in memory when they are on disk. They are few, so that the disk is read.
const TAIL_ENTRIES_MAX: usize = 4;

/// After how many segments the writes of keys are deleted. They are few, so that it happens often.
const KEY_SEGMENTS: u64 = 1;

/// A caller's read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Read {
    /// The number of its operation.
    pub(crate) token: u64,
    /// A read over a link is a stale one here.
    pub(crate) kind: ReadKind,
    /// The index that the answer must contain.
    pub(crate) after: Index,
    /// The command whose outcome the caller also wants to know.
    pub(crate) request: Option<CommandId>,
}

/// The clock that a learner reads for ticks. Each one is a little fast or slow.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SteadyClock {
    /// How much faster it runs than the true time, in parts of a million.
    ahead_ppm: i64,
    /// For how long the machine has slept.
    pub(crate) slept: Duration,
}

impl SteadyClock {
    /// Two of them, or one and a holder's, run apart by less than one part in a thousand.
    fn of(learner: LearnerId) -> Self {
        let ahead_ppm = i64::from(learner.node().get()) * 377 % 999 - 499;
        Self { ahead_ppm, slept: Duration::ZERO }
    }

    fn reading_us(self, now: Instant) -> u64 {
        let true_us = (now.as_nanos() / 1_000).cast_signed() + 1_000_000_000;
        let shown = true_us + true_us * self.ahead_ppm / 1_000_000;
        shown.unsigned_abs().saturating_sub(u64::try_from(self.slept.as_micros()).unwrap_or(0))
    }
}

/// What waits for the disk, in the order in which it is written.
#[derive(Debug, Default)]
struct Backlog {
    epoch: Option<Epoch>,
    /// A snapshot of another learner.
    restored: Option<Snapshot>,
    entries: Vec<Entry>,
    checkpoint: Option<Snapshot>,
}

/// A learner with its log on disk.
#[derive(Debug)]
pub(crate) struct LearnerHost {
    pub(crate) clock: SteadyClock,
    learner: Learner,
    /// The epoch of the messages that are sent now.
    sends_in: Option<EpochId>,
    reads: ReadQueue<Read>,
    /// Whether [`Output::Serves`] was given since the start.
    serves: bool,
    /// The newest entries, with all that are not durable yet.
    tail: VecDeque<Arc<StoredEntry>>,
    marks: Marks,
    entries_bytes: usize,
    store: Option<LogFile<SimStorage>>,
    disk: SharedDisk,
    backlog: Backlog,
    /// The parts of another learner's transfer.
    incoming: Vec<u8>,
    /// Whether the log has a start from which nobody has read the values yet.
    is_start_new: bool,
    /// Present while a write is under way: the marks of its entries.
    writing: Option<Vec<Mark>>,
    durable: Slot,
    retention: Retention,
    schedule: CheckpointSchedule,
    checkpoint_slots: u64,
    /// How many checkpoints have begun, and how many of them are finished.
    checkpoints: (u64, u64),
    /// Whether the log needs a checkpoint to delete old slots.
    wants_checkpoint: bool,
}

impl LearnerHost {
    /// Reads the log back.
    pub(crate) fn start(
        config: LearnerConfig,
        disk: SharedDisk,
        known: Known,
        (entries_bytes, retention): (usize, Retention),
        now: Instant,
    ) -> Result<Self, JournalError> {
        let checkpoint = disk.borrow().checkpoint.as_deref().and_then(read_checkpoint);
        let cuts: Vec<Cut> = disk.borrow().snapshots.keys().copied().collect();
        let storage = SimStorage(Rc::clone(&disk));
        let (store, kept) = LogFile::open(config.storage, storage, checkpoint)?;
        let start = disk.borrow().start.as_deref().and_then(LogStart::decode);
        let store = store.with_start(start).with_snapshots(&cuts).with_key_segments(KEY_SEGMENTS);
        disk.borrow_mut().settle();
        let (durable, start) = (store.slot(), store.start().clone());
        let (clock, schedule) = (SteadyClock::of(config.me), store.schedule());
        let checkpoint_slots = config.settings.checkpoint_indices;
        let mut learner = Learner::new(config, now, kept.state);
        learner.keep_parts_on_disk();
        learner.begin_catching_up(disk.borrow().is_catching_up);
        disk.borrow_mut().is_catching_up = !learner.has_stored_catch_up();
        learner.step(now, known.for_learner(), &mut Vec::new());
        let mut host = Self {
            clock,
            sends_in: learner.epoch(),
            learner,
            reads: ReadQueue::default(),
            serves: false,
            tail: VecDeque::new(),
            marks: Marks::default(),
            entries_bytes,
            store: Some(store),
            disk,
            backlog: Backlog::default(),
            incoming: Vec::new(),
            is_start_new: false,
            writing: None,
            durable,
            retention,
            schedule,
            checkpoint_slots,
            checkpoints: (0, 0),
            wants_checkpoint: false,
        };
        host.on_stored(now, kept.marks, &start);
        Ok(host)
    }

    /// The learner, to look at.
    pub(crate) fn learner(&self) -> &Learner {
        &self.learner
    }

    /// Whether the log needed a checkpoint to delete old slots when its last write ended.
    pub(crate) const fn wants_checkpoint(&self) -> bool {
        self.wants_checkpoint
    }

    pub(crate) fn turn(&mut self, now: Instant, arrivals: Vec<Arrival>) -> Vec<Output> {
        let mut effects = Vec::new();
        for arrival in arrivals {
            let inputs = match arrival {
                Arrival::Message(Envelope { from, epoch, message: Message::Learner(message) }) => {
                    vec![learner::Input::Received { from, epoch, message }]
                }
                Arrival::LinkUp(node) => vec![learner::Input::LinkUp(node)],
                Arrival::Read(read) => self.on_read(read).into_iter().collect(),
                Arrival::Forget(token) => self.reads.forget(|read| read.token == token),
                Arrival::Known(known) => vec![known.for_learner()],
                Arrival::Timer => {
                    self.learner.tick(now, &mut effects);
                    continue;
                }
                Arrival::Message(_)
                | Arrival::Detour(_)
                | Arrival::LinkDown(_)
                | Arrival::Readable(..)
                | Arrival::Submit { .. }
                | Arrival::Request { .. }
                | Arrival::Cancel { .. }
                | Arrival::ChangeMembers(_)
                | Arrival::Leave => continue,
            };
            for input in inputs {
                self.learner.step(now, input, &mut effects);
            }
        }
        self.end_turn(now, effects)
    }

    pub(crate) fn on_disk_done(&mut self, now: Instant) -> Vec<Output> {
        self.disk.borrow_mut().settle();
        let (Some(store), Some(marks)) = (&self.store, self.writing.take()) else {
            return Vec::new();
        };
        self.durable = store.slot();
        self.wants_checkpoint = store.is_save_due(self.retention, now_ms(now));
        self.on_stored(now, marks, &store.start().clone());
        let (begun, _) = self.checkpoints;
        let finished = begun - u64::from(self.backlog.checkpoint.is_some());
        self.checkpoints = (begun, finished);
        self.schedule.on_written(finished, self.wants_checkpoint);
        let mut effects = Vec::new();
        self.learner.step(now, learner::Input::Durable(self.durable), &mut effects);
        let mut out = vec![Output::Durable(self.durable)];
        out.extend(self.end_turn(now, effects));
        out
    }

    /// Entries are on disk at `marks`, and the log begins at `start`.
    fn on_stored(&mut self, now: Instant, marks: Vec<Mark>, start: &LogStart) {
        for mark in marks {
            self.marks.add(mark);
        }
        if self.marks.begin_at(start, self.durable) {
            self.is_start_new = true;
            let input = learner::Input::Deleted(start.cut.slot, start.deleted_index());
            self.learner.step(now, input, &mut Vec::new());
        }
        let durable = self.tail.partition_point(|entry| entry.slot <= self.durable);
        self.tail.drain(..durable.saturating_sub(TAIL_ENTRIES_MAX));
    }

    /// Lets a read wait, unless the learner refuses it. Returns the input for the learner.
    fn on_read(&mut self, read: Read) -> Option<learner::Input> {
        self.learner.readiness().admit(read.kind).ok()?;
        if read.kind == ReadKind::Linearizable {
            return Some(self.reads.push_linearizable(read.after, read));
        }
        self.reads.push_stale(read.after, read);
        None
    }

    fn end_turn(&mut self, now: Instant, mut effects: Vec<learner::Effect>) -> Vec<Output> {
        self.learner.flush(now, &mut effects);
        let (mut out, mut ready) = (Vec::new(), Vec::new());
        let mut has_delivered = false;
        for effect in effects {
            has_delivered |= matches!(effect, learner::Effect::Deliver(_));
            out.extend(self.carry_out(now, effect, &mut ready));
        }
        if let Some(mut effects) = self.install(now) {
            self.learner.flush(now, &mut effects);
            has_delivered = true;
            for effect in effects {
                out.extend(self.carry_out(now, effect, &mut ready));
            }
        }
        out.extend(self.check_values());
        if has_delivered && let Some(log) = self.learner.log() {
            out.push(Output::Hash(log.slot(), hash_of(log)));
        }
        let delivered = self.learner.log().map_or(Index::ZERO, StateMachine::index);
        while let Some(read) = self.reads.pop_delivered(delivered) {
            ready.push((read, delivered));
        }
        for (read, index) in ready {
            self.answer(read, index, &mut out);
        }
        let admits = self.learner.readiness().admit(ReadKind::Stale).is_ok();
        if admits && !std::mem::replace(&mut self.serves, true) {
            out.push(Output::Serves(delivered));
        }
        if self.learner.has_stored_catch_up() {
            self.disk.borrow_mut().is_catching_up = false;
        }
        out.extend(self.begin_checkpoint());
        out.extend(self.write(now));
        out
    }

    /// Installs the snapshot that has arrived, if one has. Returns the effects of that.
    #[expect(clippy::unwrap_in_result, reason = "a panic is a broken rule of the run")]
    fn install(&mut self, now: Instant) -> Option<Vec<learner::Effect>> {
        let arrived = self.learner.take_arrived()?;
        let (incoming, mut files) = (std::mem::take(&mut self.incoming), self.files());
        let read = |offset, length| Ok(part_of(&incoming, offset, length));
        let transfer = Transfer::check(arrived.slot, &read).expect("the network damages nothing");
        let unpacked = self.store.as_mut()?.unpack(&mut files, &transfer, &read);
        let unpacked = unpacked.expect("simulated files can be written");
        let (start, mut effects) = (unpacked.start.clone(), Vec::new());
        self.learner.begin_install();
        self.learner.finish_install(now, arrived.from, unpacked, &mut effects);
        self.tail.clear();
        self.on_stored(now, Vec::new(), &start);
        Some(effects)
    }

    /// After the log has got a new start, reads all values as a caller would.
    fn check_values(&mut self) -> Option<Output> {
        // While a write is under way, the log may have a later start already.
        let is_writing = self.writing.is_some() || self.backlog.restored.is_some();
        if is_writing || !std::mem::take(&mut self.is_start_new) {
            return None;
        }
        let (log, deleted) = (self.learner.log()?, self.marks.start().deleted_index());
        let may_delete = self.retention != Retention::default();
        let first = if may_delete { deleted.next() } else { Index::FIRST };
        let mut check = ListCheck::starting_at(first, log.gaps().clone());
        let (marks, disk_end) = (self.marks.all(), self.search().disk_end());
        let ends = marks.iter().skip(1).map(|next| next.slot.min(disk_end)).chain([disk_end]);
        for (&mark, end) in marks.iter().zip(ends).filter(|(mark, end)| mark.slot < *end) {
            let read = self.files().scan_before(mark, end, |entry| {
                check.add(&entry);
                true
            });
            if read.is_err() && self.disk.borrow().has_rotted {
                return None;
            }
        }
        let kept = self.tail.iter().filter(|entry| entry.first_index > deleted);
        kept.for_each(|entry| check.add(entry));
        (!check.leads_to(log)).then_some(Output::ValuesLost)
    }

    fn search(&self) -> Search {
        Search {
            marks: self.marks.all().to_vec(),
            durable: self.durable,
            tail: self.tail.iter().cloned().collect(),
        }
    }

    /// Carries out one effect. Adds the reads that may be answered to `ready`.
    fn carry_out(
        &mut self,
        now: Instant,
        effect: learner::Effect,
        ready: &mut Vec<(Read, Index)>,
    ) -> Option<Output> {
        match effect {
            learner::Effect::Send(outbound) => Some(Output::Send(self.sends_in, outbound)),
            learner::Effect::Tick(tick) => {
                Some(Output::Send(self.sends_in, tick.read_at(self.clock.reading_us(now))))
            }
            learner::Effect::Event(event) => Some(Output::Event(event)),
            learner::Effect::Epoch(epoch) => {
                self.sends_in = Some(epoch.id());
                self.backlog.epoch = Some(epoch);
                None
            }
            learner::Effect::Deliver(delivered) => Some(self.on_delivered(now, delivered)),
            learner::Effect::Ready { token, index } => {
                ready.extend(self.reads.on_ready(token, index).map(|read| (read, index)));
                None
            }
            learner::Effect::SendEntries { to, from_slot } => self.entries(to, from_slot),
            learner::Effect::SendSnapshot { to, part } => self.snapshot(to, part),
            learner::Effect::KeepPart { offset, bytes } => {
                self.incoming.truncate(usize::try_from(offset).ok()?);
                self.incoming.extend_from_slice(&bytes);
                None
            }
            learner::Effect::DropParts => {
                self.incoming.clear();
                None
            }
            learner::Effect::Restore(snapshot) => {
                self.restore(*snapshot);
                None
            }
            learner::Effect::Unreadable(error) => Some(Output::Unreadable(error)),
            learner::Effect::Diverged { learner, index } => Some(Output::Diverged(learner, index)),
            learner::Effect::Foreign => Some(Output::Foreign),
        }
    }

    fn on_delivered(&mut self, now: Instant, delivered: Delivered) -> Output {
        self.schedule.on_delivered(&delivered);
        let entry = Entry { delivered: delivered.clone(), at_ms: now_ms(now) };
        self.tail.push_back(Arc::new(StoredEntry::from(&entry)));
        self.backlog.entries.push(entry);
        Output::Delivered(Box::new(delivered))
    }

    /// Continues after a snapshot of another learner. It covers what was delivered before.
    fn restore(&mut self, snapshot: Snapshot) {
        self.schedule.count_from(snapshot.slot());
        let epoch = self.backlog.epoch.take();
        self.backlog = Backlog { epoch, restored: Some(snapshot), ..Backlog::default() };
    }

    fn answer(&self, read: Read, index: Index, out: &mut Vec<Output>) {
        if read.kind != ReadKind::Linearizable {
            return out.push(Output::StaleRead(read, index));
        }
        let keys = self.learner.log().map(|log| Box::new(log.store().clone()));
        out.push(Output::Ready(read.token, index, keys));
        let verdict = |request| Some(Output::Verdict(request, self.verdict(request)?));
        out.extend(read.request.and_then(verdict));
    }

    /// What became of a command. `None` if the learner knows nothing, or its log is damaged.
    fn verdict(&self, request: CommandId) -> Option<Verdict> {
        let undecided = match Inquiry::of(self.learner.look_up(request)) {
            Inquiry::NotFound => return None,
            Inquiry::Decided(verdict) => return Some(verdict),
            Inquiry::NeedsSearch(undecided) => undecided,
        };
        let restored = self.backlog.restored.as_ref().map_or(Slot::ZERO, Snapshot::slot);
        let deleted = self.store.as_ref()?.deleted().slot.max(restored);
        let found = self.search().find(request, &self.files(), |mark| mark.slot <= deleted);
        Some(undecided.decide(found.ok()?, deleted))
    }

    /// Puts a checkpoint into the backlog, if one is due.
    fn begin_checkpoint(&mut self) -> Option<Output> {
        let log = self.learner.log()?;
        if !self.schedule.begins(log.slot(), self.checkpoint_slots, log.store().bytes()) {
            return None;
        }
        self.backlog.checkpoint = Some(log.snapshot());
        let (begun, finished) = self.checkpoints;
        self.checkpoints = (begun + 1, finished);
        (begun > finished).then_some(Output::SecondCheckpoint)
    }

    /// Writes the backlog, unless a write is under way.
    fn write(&mut self, now: Instant) -> Option<Output> {
        let Backlog { epoch, restored, entries, checkpoint } = &self.backlog;
        let has_work =
            epoch.is_some() || restored.is_some() || !entries.is_empty() || checkpoint.is_some();
        if self.writing.is_some() || !has_work {
            return None;
        }
        let store = self.store.take()?;
        Some(match self.write_to(store, now) {
            Ok((store, marks)) => {
                (self.store, self.writing) = (Some(store), Some(marks));
                Output::DiskStarted
            }
            Err(error) => Output::Failed(error),
        })
    }

    fn write_to(
        &mut self,
        mut store: LogFile<SimStorage>,
        now: Instant,
    ) -> Result<(LogFile<SimStorage>, Vec<Mark>), JournalError> {
        let mut files = self.files();
        if let Some(epoch) = self.backlog.epoch.take() {
            store = store.keep_epoch(epoch)?;
            if self.backlog.restored.is_some() {
                // The snapshot gets a write of its own, and everything else comes after it.
                return Ok((store, Vec::new()));
            }
        }
        if let Some(snapshot) = self.backlog.restored.take() {
            store = store.restore(&mut files, &snapshot, now_ms(now))?;
        }
        let (mut store, marks) = store.append(&std::mem::take(&mut self.backlog.entries))?;
        store.hold(self.learner.held_slot(now));
        self.do_chores(&mut store, now);
        Ok((store, marks))
    }

    fn do_chores(&mut self, store: &mut LogFile<SimStorage>, now: Instant) {
        let (retention, now_ms) = (self.retention, now_ms(now));
        let mut checkpoint = self.backlog.checkpoint.take();
        while let Some(mut chore) = checkpoint
            .take()
            .and_then(|snapshot| store.checkpoint_chore(&snapshot, retention, now_ms))
            .or_else(|| store.next_chore(retention, now_ms))
        {
            loop {
                match chore.step(&mut self.files(), &self.files()) {
                    Ok(true) => {}
                    Ok(false) => break store.finish_chore(chore),
                    // The real program stops, and its directory is deleted.
                    Err(_) if self.disk.borrow().has_rotted => return,
                    Err(error) => panic!("a chore fails on a good disk: {error}"),
                }
            }
        }
    }

    /// A part of a transfer, read from the disk.
    fn snapshot(&self, to: LearnerId, part: SnapshotPart) -> Option<Output> {
        let (disk, start, most) = (self.disk.borrow(), self.marks.start(), self.entries_bytes);
        let whole = disk.snapshots.get(&start.cut).filter(|_| start.cut.slot == part.slot)?;
        let (source, before) = start.source_of(part.offset);
        let bytes = match source {
            TransferSource::Start(bytes) => part_of(&bytes, 0, most),
            TransferSource::Volume(volume, offset) => {
                self.files().read(volume, offset, most).ok()?
            }
            TransferSource::Snapshot(offset) => part_of(whole, offset, most),
        };
        let length = before + u64::try_from(whole.len()).ok()?;
        let message = self.learner.snapshot_message(part, length, bytes);
        Some(Output::Send(self.sends_in, Outbound::Learner(to, message)))
    }

    /// A page of entries, from memory or from the disk. It is empty if the disk cannot be read.
    fn entries(&self, to: LearnerId, from_slot: Slot) -> Option<Output> {
        let source =
            self.learner.find_entries(from_slot, &self.tail, &self.marks, self.entries_bytes);
        let entries = match source? {
            EntriesSource::Memory(entries) => entries,
            EntriesSource::Disk(page) => page.read(&self.files()).unwrap_or_default().0,
        };
        let message = self.learner.entries_message(entries);
        Some(Output::Send(self.sends_in, Outbound::Learner(to, message)))
    }

    fn files(&self) -> SimStorage {
        SimStorage(Rc::clone(&self.disk))
    }
}

/// A hash of everything that learners have in common. Sometimes it includes all keys with their
/// history, and the leases; this takes long.
pub(crate) fn hash_of(log: &StateMachine) -> u128 {
    let keys = log.store();
    let is_empty = keys.revision() == Revision::FIRST && !keys.has_leases();
    if is_empty || !log.slot().get().is_multiple_of(16) {
        return log.hash();
    }
    log.hash() ^ xxh3_128(&keys.to_bytes())
}

/// The time of day, which is the same everywhere.
fn now_ms(now: Instant) -> u64 {
    now.as_nanos() / 1_000_000
}
