//! The task that runs the learner. It delivers values, serves reads and watches, and passes new
//! entries to the log writer.
//!
//! The task works in *turns*: it handles a batch of inputs, and then carries out the core's
//! effects. It does not write the log itself: the log's thread does that, and reports its progress.
//!
//! - `start` creates the task, and `handle` has the calls that it accepts.
//! - `reads` serves reads, and `watches` serves watches. `published` has the state that readers see
//!   without a call.
//! - `transfer` serves other learners, and `install` installs their snapshots.
//! - `repair` carries out the learner's repair actions.
//! - `names` keeps the index of event names.
//! - `long_turns` moves turns that take long to another thread.
//! - `log_writer`, `log_thread` and `background_jobs` write the log.

mod background_jobs;
mod catching_up;
mod handle;
mod install;
mod log_thread;
mod log_writer;
mod long_turns;
mod names;
mod notices;
mod opening;
mod published;
mod read;
mod reads;
mod repair;
mod start;
mod term;
mod transfer;
mod unwritten;
mod watches;

use std::collections::BTreeSet;
use std::sync::Arc;

use paxosd_config::Config;
use paxosd_core::backup::archive::Head;
use paxosd_core::kv::Store;
use paxosd_core::paxos::codec::snapshot::Snapshot;
use paxosd_core::paxos::event::Event;
pub use paxosd_core::paxos::learner::Known;
use paxosd_core::paxos::learner::{self, Effect, Learner, ReadQueue};
use paxosd_core::paxos::log_file::{CheckpointSchedule, Entry, LogStart, Mark, Marks};
pub use paxosd_core::paxos::log_file::{FoundCommand, Search};
use paxosd_core::paxos::message::{Outbound, ToLearner};
use paxosd_core::paxos::state_machine::StateMachine;
use paxosd_core::paxos::terms::Announcer;
use paxosd_core::types::{EpochId, FormatVersion, Index, Instant, LearnerId, Slot};
use paxosd_core::watch::hub;
use paxosd_storage::{Contents, Reader, Snapshots};
use paxosd_survey::files::FileReport;
use tokio::sync::{Semaphore, mpsc};
use tracing::{error, info};

use self::catching_up::CatchUpMarker;
pub use self::handle::WATCHES_MAX;
pub use self::handle::{Asker, Call, LearnerHandle, Start, TooManyReads};
use self::log_writer::{LogWrite, LogWriter, ReopenReason};
use self::long_turns::TurnInputs;
use self::names::NameIndex;
use self::published::PublishedState;
pub(crate) use self::read::without_names;
pub use self::read::{Caller, Missing, Origin, PieceBudget, Plan, Text, ValueSource, Wanted};
pub use self::read::{EarlierEvents, KeyField, PageEnd, Selection};
use self::read::{PendingReadReplies, Tail};
use self::reads::WaitingRead;
use self::start::settings_of;
pub use self::start::start;
use self::transfer::Transfers;
pub use self::watches::HubChannel;
pub(crate) use self::watches::QUEUED_HUB_BATCHES_MAX;
use self::watches::{CHANGES_PER_TURN, Watches};
use super::Shared;
use super::inbox::{Input, Received};
use super::wakeups::{Wakeup, Wakeups};

/// The maximum number of inputs that are handled before their effects are carried out.
const INPUTS_PER_TURN: usize = 1024;

/// How many responses may read the log at the same time. Each holds one batch in memory, a few MiB.
const CONCURRENT_LOG_READS_MAX: usize = 4;

/// The maximum bytes of delivered slots in one message to another learner, if the frame limit
/// allows that many.
const CATCH_UP_MESSAGE_BYTES_MAX: usize = 1 << 20;

/// The state of the learner's task, which drives the pure [`Learner`] and carries out its effects.
struct Task {
    /// The state that all tasks of this node share.
    shared: Arc<Shared>,
    /// The learner's state machine, which does no I/O.
    learner: Learner,
    /// The effects that `learner` has produced, and that are not carried out yet.
    pending_effects: Vec<Effect>,
    /// The epoch that outgoing messages currently carry.
    epoch: Option<EpochId>,
    /// Passes delivered entries to the thread that writes the log to disk.
    log_writer: LogWriter,
    /// The known positions of slots in the log's files.
    log_positions: Marks,
    /// The newest delivered entries, in memory.
    tail: Tail,
    /// The index of event names.
    names: Arc<NameIndex>,
    /// The last slot that is on disk.
    durable_slot: Slot,
    /// The reads that wait until the learner has delivered enough slots to serve them.
    reads: ReadQueue<WaitingRead>,
    /// The replies to gateways' reads. They are sent together, after a batch of inputs is handled.
    unsent_read_replies: PendingReadReplies,
    /// Serves the watches of client nodes, and holds the channels to those nodes.
    watches: Watches,
    /// The maximum size, in bytes, of one message that reports the outcomes of commands to a
    /// gateway.
    notices_bytes_max: usize,
    /// The state that readers can see through the learner's handle, without calling this task.
    published: PublishedState,
    /// The marker file that shows that a new learner is still catching up. It is removed once the
    /// learner has caught up, and has written those slots to disk.
    catch_up_marker: Option<CatchUpMarker>,
    /// Reads the log's files while another thread appends to them.
    reader: Reader,
    /// Reads the learner's snapshots from disk.
    snapshots: Snapshots,
    /// This task's own inbox, to which background threads send their results.
    inbox: mpsc::WeakSender<Input<ToLearner, Call>>,
    /// Decides when the next checkpoint is written.
    checkpoints: CheckpointSchedule,
    /// `Some` if the learner must discard its state and load it from disk again, with the reason.
    reopen_reason: Option<ReopenReason>,
    /// Limits the reads of the log that run at the same time.
    log_read_permits: Arc<Semaphore>,
    /// The running disk reads of entries and snapshots for other learners.
    transfers: Transfers,
    /// The highest slot that is expected to take long to apply. Until it is delivered, the learner
    /// works on another thread.
    highest_expensive_slot: Slot,
    /// Decides when to send the current term, which etcd's API reports, to the client nodes.
    term_announcer: Announcer,
}

impl Task {
    /// The learner's main loop: handles inputs, timers and the progress of the log on disk.
    async fn run(mut self, inbox: mpsc::Receiver<Input<ToLearner, Call>>) -> Option<()> {
        let _guard = self.shared.failed.on_panic("learner");
        let mut wakeups = Wakeups::new(&self.shared);
        let progress = self.log_writer.progress();
        let mut turns = TurnInputs::new(inbox);
        self.set_peers();
        loop {
            turns.yield_between_held_inputs().await;
            let deadline = self.learner.deadline().into_iter().chain(self.watches.deadline()).min();
            let arrived = async {
                tokio::select! {
                    biased;
                    () = progress.changed() => self.on_log_progress(),
                    () = turns.receive() => {}
                }
            };
            let wakeup = wakeups.next(arrived, deadline).await;
            let now = if self.expects_long_turn(&turns.inputs) {
                self = Box::pin(self.run_long_turn(wakeup, &mut turns)).await?;
                self.shared.clock.now()
            } else {
                self.begin_turn(wakeup, &mut turns.inputs)?
            };
            self.end_turn(now, &mut turns.inbox).await?;
        }
    }

    /// Begins one iteration of the task's loop: handles the reason for `wakeup`, such as new
    /// `inputs`, and runs the learner's due timers. Returns the current time, or `None` if the node
    /// is stopping.
    fn begin_turn(
        &mut self,
        wakeup: Wakeup,
        inputs: &mut Vec<Input<ToLearner, Call>>,
    ) -> Option<Instant> {
        match wakeup {
            Wakeup::Stop => return None,
            Wakeup::Peers => self.set_peers(),
            Wakeup::Settings(config) => self.set_settings(&config),
            Wakeup::Inputs => {
                let now = self.shared.clock.now();
                for input in inputs.drain(..) {
                    self.on_input(now, input);
                }
            }
            Wakeup::Time => self.drop_abandoned_reads(),
        }
        let now = self.shared.clock.now();
        if self.learner.deadline().is_some_and(|deadline| deadline <= now) {
            if let Some(span) = self.shared.neighbours.trunks.arriving_for() {
                self.learner.on_arriving(now, span);
            }
            self.learner.set_beside_older(self.shared.links.has_peers_without_trunks());
            self.learner.tick(now, &mut self.pending_effects);
        }
        Some(now)
    }

    /// Carries out the learner's pending effects, and those that follow from them, until none are
    /// left. Returns `None` if the node is stopping.
    async fn end_turn(
        &mut self,
        mut now: Instant,
        inbox: &mut mpsc::Receiver<Input<ToLearner, Call>>,
    ) -> Option<()> {
        loop {
            self.learner.flush(now, &mut self.pending_effects);
            self.announce_term(now);
            self.perform_effects().await;
            self.perform_repair_actions().await;
            if let Some(why) = self.reopen_reason.take() {
                Box::pin(self.reopen(why, inbox)).await?;
                now = self.shared.clock.now();
            } else if let Some(arrived) = self.learner.take_arrived() {
                self.install_snapshot(arrived, inbox).await?;
                now = self.shared.clock.now();
            } else if !self.serve_watches(now, CHANGES_PER_TURN) {
                break;
            }
        }
        self.log_writer.set_retention_needs(self.learner.held_slot(now), self.checkpoint_bytes());
        self.publish_caught_up();
        self.publish_store_copy();
        self.write_checkpoint_if_due().await;
        Some(())
    }

    /// Passes the learner's settings in `config`, and the number of revisions to keep, to the state
    /// machine.
    fn set_settings(&mut self, config: &Config) {
        self.learner.keep_revisions(config.etcd.history_revisions.unwrap_or(0));
        let input = learner::Input::Settings(settings_of(config));
        self.learner.step(self.shared.clock.now(), input, &mut self.pending_effects);
    }

    /// Tells the learner which learners, proposers and acceptors are currently known.
    fn set_peers(&mut self) {
        let directory = self.shared.peers.directory();
        let directory = directory.borrow();
        let learners: BTreeSet<LearnerId> = directory.learners();
        let proposers = directory.proposers();
        let acceptors = directory.acceptors();
        drop(directory);
        self.term_announcer = Announcer::default();
        let input = learner::Input::Peers { learners, proposers, acceptors };
        self.learner.step(self.shared.clock.now(), input, &mut self.pending_effects);
    }

    fn on_input(&mut self, now: Instant, input: Input<ToLearner, Call>) {
        match input {
            Input::Messages(messages) => {
                for Received { from, epoch, message } in messages {
                    if let ToLearner::Heartbeat { ballot, .. } = &message {
                        self.shared.see_leader(*ballot);
                    }
                    if self.epoch.is_none() {
                        self.update_old_users(&message);
                    }
                    if let ToLearner::Questions { gateway, questions } = message {
                        for question in questions {
                            self.on_link_read(now, gateway, question);
                        }
                        continue;
                    }
                    let input = learner::Input::Received { from, epoch, message };
                    self.learner.step(now, input, &mut self.pending_effects);
                }
            }
            Input::LinkUp(node) => {
                self.term_announcer = Announcer::default();
                self.learner.step(now, learner::Input::LinkUp(node), &mut self.pending_effects);
            }
            Input::LinkDown(_) => {}
            Input::Call(call) => self.on_call(now, call),
        }
    }

    /// Begins to read the users in the old data if `message` is from a restored learner that waits
    /// for its cluster. Passes the result to the state machine before that replies to a proposer.
    fn update_old_users(&mut self, message: &ToLearner) {
        let notes = self.shared.restore_notes.get();
        let Some(old_users) = notes.and_then(|notes| notes.old_users.as_ref()) else { return };
        if matches!(message, ToLearner::Epoch(Some(epoch)) if !epoch.has_members()) {
            old_users.begin_reading();
        } else if matches!(message, ToLearner::AskEpoch) {
            self.learner.set_old_users(old_users.marks());
        }
    }

    fn on_call(&mut self, now: Instant, call: Call) {
        match call {
            Call::Read(reading, asker) => self.on_read(now, reading, asker),
            Call::Ask(linearizable, lookup, gateway, number) => {
                self.on_key_lookup(now, linearizable, lookup, false, gateway, number);
            }
            Call::LookUp(request, reply) => self.on_outcome_query(now, request, reply),
            Call::Keys(linearizable, reply) => self.on_store_request(now, linearizable, reply),
            Call::OpenChannel(reply) => super::send_reply(reply, self.watches.open()),
            Call::ToHub(channel, messages) => {
                for message in messages {
                    self.watches.step(hub::Input::Received(channel, message));
                }
            }
            Call::Hint(acceptor) => {
                // The caller only claims that this acceptor has voted, so fetch the votes from the
                // acceptor itself. The learner does that whenever a link to an acceptor comes up,
                // so report such an event.
                let input = learner::Input::LinkUp(acceptor.node());
                self.learner.step(now, input, &mut self.pending_effects);
            }
            Call::Status(reply) => super::send_reply(reply, self.learner.status()),
            Call::Find(from, until, reply) => {
                super::send_reply(reply, self.tail.find(self.log_positions.all(), from, until));
            }
            Call::Search(from, reply) => super::send_reply(reply, self.locate_values_from(from)),
            Call::Entries(to, entries) => {
                self.on_read_finished(to);
                self.send_entries(to, entries);
            }
            Call::Part(to, part, length, bytes) => {
                self.on_read_finished(to);
                let message = self.learner.snapshot_message(part, length, bytes);
                self.shared.send(self.learner.epoch(), Outbound::Learner(to, message));
            }
            // A reader reports where slots are in the log's files. Ignore that while catching up:
            // if the learner has just discarded its log to rebuild it, the positions may refer to
            // the old log.
            Call::Passed(_) if !self.learner.has_caught_up() => {}
            Call::Passed(marks) => self.add_marks(marks),
            Call::Contents(reply) => super::send_reply(reply, self.backup_contents()),
            Call::Copy(reply) => super::send_reply(reply, self.backup_snapshot()),
            Call::Head(with_copy, reply) => super::send_reply(reply, self.archive_head(with_copy)),
            Call::Start(reply) => {
                let deleted = self.log_positions.start().cut;
                let snapshots = self.snapshots.clone();
                let marks = self.log_positions.clone();
                let volumes = self.log_positions.start().volumes.clone();
                super::send_reply(reply, Start { deleted, marks, snapshots, volumes });
            }
        }
    }

    /// Returns where to find all values from the index `from` on, on disk and in memory.
    fn locate_values_from(&self, from: Index) -> Search {
        let tail = self.tail.from(from).cloned().collect();
        Search { marks: self.log_positions.from(from).to_vec(), durable: self.durable_slot, tail }
    }

    /// Describes what a backup made now would contain. Returns `None` until the cluster is formed.
    fn backup_contents(&self) -> Option<Contents> {
        Some(Contents::of(self.learner.formed()?.clone(), self.learner.log()?))
    }

    /// Describes the end of the log for an archiver, the process that continuously backs up the
    /// log. With `with_copy`, includes a snapshot of the state.
    fn archive_head(&self, with_copy: bool) -> Option<(Head, Contents, Option<Snapshot>)> {
        let contents = self.backup_contents()?;
        let head = Head::of(&contents.epoch, self.learner.log()?, self.shared.clock.unix_ms());
        Some((
            head,
            contents,
            with_copy.then(|| self.backup_snapshot()).flatten().map(|(_, state)| state),
        ))
    }

    /// Returns a backup's header and a snapshot of the state, or `None` if the backup should
    /// contain the log's slots instead of a snapshot.
    ///
    /// The slots are preferred if no key was ever written, because the log then holds no deleted
    /// data. They are required while the cluster's format version predates snapshots in backups, so
    /// that older releases can read the backup.
    fn backup_snapshot(&self) -> Option<(Contents, Snapshot)> {
        // If the disk is full or files are damaged, some slots may be missing from the log.
        let has_slots = |files: &FileReport| !files.is_full && files.damaged_count == 0;
        let state_machine = self.learner.log().filter(|state_machine| {
            state_machine.has_requests() || !has_slots(&self.shared.disk.report())
        })?;
        let contents =
            self.backup_contents().filter(|contents| contents.format >= FormatVersion::VOLUMES)?;
        Some((contents, state_machine.snapshot()))
    }

    /// Once the learner has caught up, allows stale reads. Once those slots are also on disk,
    /// removes the file that marks the learner as still catching up. Call this after
    /// [`Task::perform_effects`], so that readers see every delivered value.
    fn publish_caught_up(&mut self) {
        if self.catch_up_marker.is_none() || !self.learner.has_caught_up() {
            return;
        }
        if !self.published.caught_up.send_replace(true) {
            info!(slot = %self.learner.status().delivered_slot, "caught up; serving reads");
        }
        if let Some(marker) = self.catch_up_marker.take_if(|_| self.learner.has_stored_catch_up()) {
            self.shared.tracker.spawn_blocking(move || marker.remove());
        }
    }

    /// Publishes a copy of the key-value store, if client nodes of older versions have watches that
    /// need it.
    fn publish_store_copy(&self) {
        if self.published.store_copy.receiver_count() == 0 {
            // Without such watches, drop the copy, which would only keep old values in memory.
            self.published.store_copy.send_if_modified(|published| published.take().is_some());
            return;
        }
        let Some(store) = self.learner.log().map(StateMachine::store) else { return };
        let is_current = |published: &Store| published.revision() == store.revision();
        if !self.published.store_copy.borrow().as_ref().is_some_and(is_current) {
            self.published.store_copy.send_replace(Some(store.clone()));
        }
    }

    /// Passes the progress of the log-writing thread to the learner, and frees entries in memory
    /// that are now on disk.
    fn on_log_progress(&mut self) {
        let progress = self.log_writer.progress().take();
        self.durable_slot = progress.slot;
        self.add_marks(progress.marks);
        self.on_log_start_moved(&progress.start);
        self.checkpoints.on_written(progress.checkpoints_handled, progress.is_save_due);
        self.tail.trim(self.durable_slot);
        let now = self.shared.clock.now();
        self.learner.on_condition(progress.condition);
        self.learner
            .pause(progress.must_pause_delivery || self.log_writer.is_queue_memory_exhausted());
        self.learner.step(now, learner::Input::Durable(progress.slot), &mut self.pending_effects);
        self.learner.on_salvaged(now, progress.salvaged_entries, &mut self.pending_effects);
        self.reopen_reason = self.reopen_reason.or(progress.reopen_reason);
    }

    /// Records that the log on disk now begins at `start`, because earlier slots were deleted.
    fn on_log_start_moved(&mut self, start: &LogStart) {
        if self.log_positions.begin_at(start, self.durable_slot) {
            let slot = start.cut.slot;
            let index = start.deleted_index();
            self.reader.expect_value_files(start.volumes.clone());
            self.tail.delete_through(index);
            self.published.oldest.send_replace(self.tail.oldest());
            self.published.deleted_slot.send_replace(slot);
            let deleted = learner::Input::Deleted(slot, index);
            self.learner.step(self.shared.clock.now(), deleted, &mut self.pending_effects);
        }
    }

    /// Remembers these positions of slots in the log's files, so that reads can start there.
    fn add_marks(&mut self, marks: Vec<Mark>) {
        for mark in marks {
            self.log_positions.add(mark);
        }
    }

    /// Carries out the core's effects: sends messages, and passes delivered entries to the log
    /// writer.
    async fn perform_effects(&mut self) {
        let mut sends = Vec::new();
        let mut entries = Vec::new();
        for effect in std::mem::take(&mut self.pending_effects) {
            match effect {
                Effect::Send(outbound) => {
                    notices::push_split_to_fit(outbound, self.notices_bytes_max, &mut sends);
                }
                Effect::Tick(tick) => sends.push(tick.read_at(self.shared.clock.steady_us())),
                // Skip these events here. `record_delivery` below adds them to the ring buffer of
                // events, together with what the slot has written.
                Effect::Event(Event::Learned { .. } | Event::Delivered { .. }) => {}
                Effect::Event(event) => self.shared.ring.event(event),
                Effect::Epoch(epoch) => {
                    self.shared.send_now(self.epoch, std::mem::take(&mut sends));
                    self.epoch = Some(epoch.id());
                    self.shared.adopt_epoch(&epoch);
                    if let Some(notes) = self.shared.restore_notes.get() {
                        notes.forget_failure();
                    }
                    self.log_writer.send(LogWrite::Epoch(epoch)).await;
                }
                Effect::Deliver(mut delivered) => {
                    self.shared.ring.record_delivery(&delivered);
                    for changes in std::mem::take(&mut delivered.changes) {
                        self.watches.step(hub::Input::Applied(changes));
                    }
                    let entry = Entry { delivered, at_ms: self.shared.clock.unix_ms() };
                    self.tail.push(&entry);
                    if let gap @ Some(_) = entry.delivered.gap() {
                        self.published.gaps.send_modify(|gaps| gaps.extend(gap));
                    }
                    entries.push(entry);
                }
                Effect::Ready { token, index } => self.on_quorum_round_done(token, index),
                Effect::SendEntries { to, from_slot } => self.read_and_send_entries(to, from_slot),
                Effect::SendSnapshot { to, part } => self.read_and_send_snapshot_part(to, part),
                Effect::KeepPart { offset, bytes } => {
                    self.log_writer.send_snapshot_part(offset, bytes).await;
                }
                Effect::DropParts => self.log_writer.send(LogWrite::DropParts).await,
                Effect::Restore(snapshot) => {
                    // The snapshot covers all entries that were delivered before it.
                    entries.clear();
                    self.continue_after_snapshot(*snapshot).await;
                }
                Effect::Unreadable(error) => self.shared.failed.fail(error.into()),
                Effect::Diverged { learner, index } => {
                    let learner = self.shared.name_of(learner.node());
                    let why = format!(
                        "the state at index {index} differs from that of {learner}: one of the \
                         two is wrong; unless a majority of the learners decides this, compare \
                         their state_hash and keys_hash, move the directory of the wrong one away \
                         and restart it"
                    );
                    error!("{why}");
                    self.published.fault.send_replace(Some(why));
                }
                Effect::Foreign => {
                    let why = "it was restored from another backup than this cluster, or with \
                               other options such as --skip-to; delete its directory and restart \
                               it, and it gets everything from the other learners";
                    self.published.fault.send_replace(Some(why.to_owned()));
                }
            }
        }
        self.shared.send_now(self.epoch, sends);
        if !entries.is_empty() {
            self.on_delivered(entries).await;
        }
        self.send_read_replies();
    }

    /// Queues newly delivered `entries` for writing, and serves the reads that waited for them.
    async fn on_delivered(&mut self, entries: Vec<Entry>) {
        for entry in &entries {
            self.checkpoints.on_delivered(&entry.delivered);
        }
        let has_values = |entry: &&Entry| entry.delivered.last_index >= entry.delivered.first_index;
        let value_bytes =
            entries.iter().filter(has_values).map(|it| it.delivered.batch.len()).sum();
        self.log_writer.send_entries(entries).await;
        if self.log_writer.is_queue_memory_exhausted() {
            self.learner.pause(true);
        }
        self.publish_delivered();
        self.names.on_values_delivered(value_bytes);
        self.serve_reads_awaiting_delivery();
        self.tail.trim(self.durable_slot);
    }

    /// Publishes the highest delivered index, and whether authentication is enabled.
    fn publish_delivered(&self) {
        if *self.published.are_users_enabled.borrow() != self.are_users_enabled() {
            self.published.are_users_enabled.send_replace(self.are_users_enabled());
        }
        self.published.delivered.send_replace(self.tail.delivered());
    }

    /// Returns whether authentication is enabled, according to the learner's state.
    fn are_users_enabled(&self) -> bool {
        self.learner.log().is_some_and(|state_machine| state_machine.store().users().is_enabled)
    }

    /// Passes a checkpoint to the log writer, if one is due.
    async fn write_checkpoint_if_due(&mut self) {
        let Some(state_machine) = self.learner.log() else { return };
        let every = self.shared.config().learner.checkpoint_slots;
        self.checkpoints.stagger(self.learner.place());
        if self.checkpoints.begins(state_machine.slot(), every, self.checkpoint_bytes()) {
            let snapshot = state_machine.snapshot();
            self.log_writer.send(LogWrite::Checkpoint(snapshot)).await;
        }
    }

    /// Returns the size of a checkpoint in bytes. It includes the history, which can be far larger
    /// than the current keys.
    fn checkpoint_bytes(&self) -> u64 {
        let Some(state_machine) = self.learner.log() else { return 0 };
        state_machine.store().bytes()
            + state_machine.store().history_bytes()
            + state_machine.receipt_bytes()
    }

    /// The maximum number of bytes of values in one message.
    fn message_bytes_max(&self) -> usize {
        CATCH_UP_MESSAGE_BYTES_MAX.min(self.shared.config().limits.frame_bytes_max / 2)
    }
}
