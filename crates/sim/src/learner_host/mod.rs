//! The host of a simulated learner: its log on disk, its reads, and what it sends to other
//! learners. It asks the core for the same decisions as the learner's task in the real program.

mod writes;

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use paxosd_core::paxos::codec::snapshot::Snapshot;
use paxosd_core::paxos::journal::{Storage as _, StorageError};
use paxosd_core::paxos::learner::{
    self, EntriesSource, Inquiry, Learner, LearnerConfig, ReadKind, ReadQueue, RepairAction,
    Verdict,
};
use paxosd_core::paxos::log_file::{
    CheckpointSchedule, Condition, Entry, LogFile, LogReader as _, LogStart, Mark, Marks, Opened,
    Reception, Retention, Search, StoredEntry, Supply, TransferSource,
};
use paxosd_core::paxos::message::{Envelope, Message, Outbound, Repair, SnapshotPart, ToLearner};
use paxosd_core::paxos::state_machine::{Delivered, ListCheck, StateMachine};
use paxosd_core::types::{CommandId, Epoch, EpochId, Index, Instant, LearnerId, Revision, Slot};
use xxhash_rust::xxh3::xxh3_128;

use crate::disk::{SimStorage, part_of};
use crate::host::{Arrival, Known, Output, SharedDisk, SpaceReports};

/// How many entries stay in memory when they are on disk. They are few, so that the disk is read.
const TAIL_ENTRIES_MAX: usize = 4;

/// After how many segments the writes of keys are deleted. They are few, so that it happens often.
const KEY_SEGMENTS: u64 = 1;

/// When more entries wait for space, the learner pauses.
const WAITING_ENTRIES_MAX: usize = 16;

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
    /// Whether the log may have a chore or a repair to do.
    is_look_due: bool,
    /// Whether the disk was full or damaged, so that the next attempt waits for the timer.
    is_stalled: bool,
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
    reception: Option<Reception>,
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
    condition: Condition,
    /// All other learners have deleted the values through this index.
    forgotten: Index,
    space: SpaceReports,
}

impl LearnerHost {
    /// Reads the log back.
    pub(crate) fn start(
        config: LearnerConfig,
        disk: SharedDisk,
        known: Known,
        (entries_bytes, retention): (usize, Retention),
        now: Instant,
    ) -> Result<Self, StorageError> {
        let files = SimStorage(Rc::clone(&disk));
        let Opened { log, kept, damage, .. } = LogFile::open_directory(
            config.storage,
            (&mut files.clone(), &files),
            |it| Ok(it.clone()),
            now_ms(now),
        )?;
        if let Some(damage) = damage.filter(|_| !disk.borrow().has_rotted) {
            return Err(StorageError::new(damage));
        }
        let store = log.with_key_segments(KEY_SEGMENTS);
        disk.borrow_mut().settle();
        let (durable, start) = (store.slot(), store.start().clone());
        let (clock, schedule) = (SteadyClock::of(config.me), store.schedule());
        let checkpoint_slots = config.settings.checkpoint_indices;
        let mut learner = Learner::new(config, now, kept.state);
        learner.keep_parts_on_disk();
        learner.offer_current_state(entries_bytes);
        learner.begin_catching_up(disk.borrow().is_catching_up || store.may_lack_slots());
        learner.on_condition(store.condition());
        let space = SpaceReports::to(&known);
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
            condition: store.condition(),
            forgotten: Index::ZERO,
            space,
            store: Some(store),
            disk,
            backlog: Backlog { is_look_due: true, ..Backlog::default() },
            incoming: Vec::new(),
            reception: None,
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

    pub(crate) fn on_arriving(&mut self, now: Instant, span: Duration) {
        self.learner.on_arriving(now, span);
    }

    /// Reports whether any node runs a binary of paxosd 0.2.0 or older.
    pub(crate) const fn set_beside_older(&mut self, is_beside_older: bool) {
        self.learner.set_beside_older(is_beside_older);
    }

    /// Whether the log needed a checkpoint to delete old slots when its last write ended.
    pub(crate) const fn wants_checkpoint(&self) -> bool {
        self.wants_checkpoint
    }

    /// What is not repaired yet, if anything.
    pub(crate) fn unrepaired(&self) -> Option<String> {
        let Condition { damaged, holes, has_aside, .. } = &self.condition;
        // Nobody can fill such holes, and the values before them stay until their own limit.
        let is_beyond_help = self.retention != Retention::default()
            && holes.last().is_some_and(|hole| *hole.end() <= self.forgotten)
            && self.marks.start().volumes.first().is_some_and(|it| !it.is_hole());
        let is_sound = damaged.is_empty()
            && (holes.is_empty() && !has_aside || is_beyond_help)
            && !self.disk.borrow().is_scrub_due;
        (!is_sound).then(|| format!("is not repaired: {:?}", self.condition))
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
                Arrival::Known(known) => {
                    self.space = SpaceReports::to(&known);
                    vec![known.for_learner()]
                }
                Arrival::Timer => {
                    self.backlog.is_look_due |= std::mem::take(&mut self.backlog.is_stalled);
                    self.learner.tick(now, &mut effects);
                    continue;
                }
                Arrival::Message(_)
                | Arrival::Detour(_)
                | Arrival::LinkDown(_)
                | Arrival::Readable(..)
                | Arrival::FormatReply(..)
                | Arrival::Submit { .. }
                | Arrival::Line { .. }
                | Arrival::Request { .. }
                | Arrival::Cancel { .. }
                | Arrival::ChangeMembers(_)
                | Arrival::HandOver(_)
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
        let (Some(store), Some(marks)) = (&mut self.store, self.writing.take()) else {
            return Vec::new();
        };
        self.durable = store.slot();
        self.wants_checkpoint = store.is_save_due(self.retention, now_ms(now));
        let (start, salvaged) = (store.start().clone(), store.take_salvaged());
        self.backlog.is_look_due |= store.is_unsettled();
        self.learner.on_condition(self.condition.clone());
        self.learner
            .pause(self.backlog.is_stalled && self.backlog.entries.len() > WAITING_ENTRIES_MAX);
        self.on_stored(now, marks, &start);
        let (begun, _) = self.checkpoints;
        let finished = begun - u64::from(self.backlog.checkpoint.is_some());
        self.checkpoints = (begun, finished);
        self.schedule.on_written(finished, self.wants_checkpoint);
        let mut effects = Vec::new();
        self.learner.step(now, learner::Input::Durable(self.durable), &mut effects);
        self.learner.on_salvaged(now, salvaged, &mut effects);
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
        // A learner that cannot read a slot stops in the middle of its round.
        if !effects.iter().any(|it| matches!(it, learner::Effect::Unreadable(_))) {
            self.learner.check_invariants();
        }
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
        self.do_duties(now, &mut out);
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
    fn install(&mut self, now: Instant) -> Option<Vec<learner::Effect>> {
        let arrived = self.learner.take_arrived()?;
        let (incoming, mut files) = (std::mem::take(&mut self.incoming), self.files());
        let read = |offset, length| Ok(part_of(&incoming, offset, length));
        let mut effects = Vec::new();
        if self.disk.borrow().is_full {
            self.learner.put_off_arrived(now, arrived);
            return None;
        }
        let Some(transfer) = self.reception.take()?.check(arrived.slot, &read, &(0..0)) else {
            self.learner.refuse_arrived(now, arrived, &mut effects);
            return Some(effects);
        };
        if self.learner.prefers_acceptors_to(&transfer)
            || self.learner.begin_again_if_contradicted(&transfer)
        {
            self.learner.put_off_arrived(now, arrived);
            return None;
        }
        let unpacked = self.store.as_mut()?.unpack(&mut files, &transfer, &read);
        let unpacked = unpacked.expect("simulated files can be written");
        let start = unpacked.start.clone();
        self.learner.begin_install();
        self.learner.finish_install(now, arrived.from, unpacked, &mut effects);
        self.tail.clear();
        self.on_stored(now, Vec::new(), &start);
        Some(effects)
    }

    fn do_duties(&mut self, now: Instant, out: &mut Vec<Output>) {
        for duty in self.learner.take_duties() {
            match duty {
                RepairAction::SendValues(to, from, last) => {
                    let search = Search { marks: self.marks.from(from).to_vec(), ..self.search() };
                    let entries = search.values((from, last), self.entries_bytes, &self.files());
                    if entries.is_empty() && !self.learner.lacks_value(from) {
                        continue;
                    }
                    let values = Repair::Values {
                        from,
                        deleted: self.marks.start().deleted_index(),
                        entries,
                    };
                    out.push(Output::Send(
                        self.sends_in,
                        Outbound::Learner(to, ToLearner::Repair(values)),
                    ));
                }
                RepairAction::Supply(supply) => {
                    if let Supply::Forgotten(index) = supply {
                        self.forgotten = index;
                    }
                    if let (Supply::Stuck, Some(store)) = (&supply, &self.store) {
                        self.disk.borrow_mut().drop_state_if(|it| store.is_outdated_by(it));
                    }
                    if supply == Supply::Stuck && self.disk.borrow().has_state_aside() {
                        out.push(Output::Reopens);
                    }
                    self.backlog.is_look_due = true;
                    if let Some(store) = &mut self.store {
                        store.supply(supply);
                    }
                }
                RepairAction::Scrub
                    if self.disk.borrow().has_rotted || self.learner.readiness().is_faulty =>
                {
                    self.disk.borrow_mut().is_scrub_due = true;
                }
                RepairAction::Scrub => {
                    out.push(Output::FalseDamage("its snapshot is refused".to_owned()));
                }
                RepairAction::BeginAgain => out.push(Output::Outvoted),
            }
        }
        if let Some(store) = &mut self.store {
            let free_bytes = self.disk.borrow().free_bytes();
            out.extend(self.space.report(now, store.space(free_bytes, 0)));
        }
    }

    /// After the log has got a new start, and before a scrub, reads all values as a caller would.
    fn check_values(&mut self) -> Option<Output> {
        // While a write is under way, the log may have a later start already.
        let is_writing = self.writing.is_some() || self.backlog.restored.is_some();
        if is_writing || !std::mem::take(&mut self.is_start_new) && !self.disk.borrow().is_scrub_due
        {
            return None;
        }
        let (log, deleted) = (self.learner.log()?, self.marks.start().deleted_index());
        let may_delete = self.retention != Retention::default();
        if self.marks.start().holes().next().is_some() {
            let (Condition { holes, needs_others, .. }, disk) =
                (&self.condition, self.disk.borrow());
            let has_dropped =
                holes.iter().any(|hole| disk.sound_values.range(hole.clone()).next().is_some());
            return (has_dropped && *needs_others && !may_delete).then_some(Output::ValuesLost);
        }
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

    /// All values of the list that it can read.
    pub(crate) fn values(&self) -> Vec<bytes::Bytes> {
        self.list().iter().flat_map(StoredEntry::values).map(|it| it.value).collect()
    }

    /// The entries with those values, as volumes and backups have them.
    pub(crate) fn list(&self) -> Vec<StoredEntry> {
        self.search().values((Index::FIRST, Index::new(u64::MAX)), usize::MAX, &self.files())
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
            learner::Effect::SendSnapshot { to, part } => self.send_part(now, to, part),
            learner::Effect::KeepPart { offset, bytes } => {
                if offset == 0 {
                    // Half of the learners act as if they had many keys.
                    let has_few = self.learner.place() % 2 == 1;
                    self.reception = Some(Reception::beside(if has_few { 0 } else { u64::MAX }));
                    self.incoming.clear();
                }
                if self.reception.as_mut()?.add(&bytes) {
                    self.incoming.extend_from_slice(&bytes);
                }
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
        self.schedule.stagger(self.learner.place());
        if !self.schedule.begins(log.slot(), self.checkpoint_slots, log.store().bytes()) {
            return None;
        }
        self.backlog.checkpoint = Some(log.snapshot());
        let (begun, finished) = self.checkpoints;
        self.checkpoints = (begun + 1, finished);
        (begun > finished).then_some(Output::SecondCheckpoint)
    }

    fn send_part(&mut self, now: Instant, to: LearnerId, part: SnapshotPart) -> Option<Output> {
        let (start, files) = (self.marks.start().clone(), self.files());
        let log = (start.clone(), self.search());
        let Some(mut stream) = self.learner.lend_stream(now, (to, part), log) else {
            return self.snapshot(to, part).or_else(|| {
                start.files_at(part.offset).for_each(|file| files.suspect(file));
                None
            });
        };
        let read = stream.part(part.offset, &files, |it, at, most| self.files().read(it, at, most));
        self.learner.return_stream(now, to, read.is_ok().then_some(stream));
        let (length, bytes) = read.ok()?;
        let message = self.learner.snapshot_message(part, length, bytes);
        Some(Output::Send(self.sends_in, Outbound::Learner(to, message)))
    }

    /// A part of a transfer, read from the disk.
    fn snapshot(&self, to: LearnerId, part: SnapshotPart) -> Option<Output> {
        let (disk, start, most) = (self.disk.borrow(), self.marks.start(), self.entries_bytes);
        let whole = disk.snapshots.get(&start.cut).filter(|_| start.cut.slot == part.slot)?;
        let (source, before) = start.source_of(part.offset);
        let bytes = match source {
            TransferSource::Start(bytes) => part_of(&bytes, 0, most),
            TransferSource::Volume(value_file, offset) => {
                self.files().read(value_file, offset, most).ok()?
            }
            TransferSource::Snapshot(offset) => part_of(whole, offset, most),
        };
        bytes.first()?;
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
