//! Starts a learner: replays its log, and creates its task and its handle.

use std::sync::Arc;
use std::time::Duration;

use paxosd_config::Config;
use paxosd_core::paxos::learner::{LearnerSettings, ReadQueue};
use paxosd_core::paxos::log_file::{Mark, Marks};
use paxosd_core::paxos::message::ToLearner;
use paxosd_core::paxos::terms::Announcer;
use paxosd_core::types::{Index, Slot};
use tokio::sync::{Semaphore, mpsc};

use super::log_writer::LogWriter;
use super::names::{NameIndex, run_indexer};
use super::opening::{LoadedState, open_log};
use super::read::{PendingReadReplies, PieceBudget, Tail};
use super::{
    CONCURRENT_LOG_READS_MAX, Call, LearnerHandle, PublishedState, Task, Transfers, WATCHES_MAX,
    Watches,
};
use crate::inbox::Input;
use crate::{Shared, disk};

/// How many bytes of another learner's log are fetched before the fetching is throttled. A busy
/// cluster writes this much in seconds, and fetching it takes a few tenths of a second.
const UNTHROTTLED_FETCH_BYTES: usize = 32 << 20;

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
    let mut directory = disk::open_directory(shared)?;
    shared.metrics.archive().load_and_persist_in(directory.path());
    let snapshots = directory.snapshots();
    let reader = directory.reader();
    let names = Arc::new(NameIndex::new(directory.path()));
    let (log, LoadedState { learner, marker, marks, checkpoints }) =
        open_log(shared, &mut directory)?;
    let log_writer = LogWriter::start(shared, directory, log, sender.downgrade())?;
    let mut task = Task {
        shared: shared.clone(),
        epoch: None,
        catch_up_marker: marker,
        learner,
        pending_effects: Vec::new(),
        log_writer,
        log_positions: Marks::default(),
        tail: Tail::after(Index::ZERO),
        names,
        durable_slot: Slot::ZERO,
        reads: ReadQueue::default(),
        unsent_read_replies: PendingReadReplies::default(),
        watches: Watches::new(),
        notices_bytes_max: config.command_bytes_max(),
        reader,
        snapshots,
        inbox: sender.downgrade(),
        checkpoints,
        reopen_reason: None,
        log_read_permits: Arc::new(Semaphore::new(CONCURRENT_LOG_READS_MAX)),
        transfers: Transfers::default(),
        published: PublishedState::default(),
        highest_expensive_slot: Slot::ZERO,
        term_announcer: Announcer::default(),
    };
    task.initialize(marks);
    let handle = task.create_handle(sender.clone());
    shared.tracker.spawn(task.run(inbox));
    shared.tracker.spawn(run_indexer(shared.clone(), handle.clone()));
    Ok(handle)
}

pub(super) fn settings_of(config: &Config) -> LearnerSettings {
    let ms = Duration::from_millis;
    LearnerSettings {
        window_slots: config.learner.window_slots,
        gap: ms(config.learner.gap_ms),
        fill_after: ms(config.learner.fill_after_ms),
        resend: ms(config.election.timeout_ms) / 2,
        report: ms(config.election.timeout_ms) / 3,
        checkpoint_indices: config.learner.checkpoint_slots,
        prompt_bytes: UNTHROTTLED_FETCH_BYTES,
        kept_bytes_max: LearnerSettings::kept_bytes_of(config.journal.max_bytes),
    }
}

impl Task {
    /// Resets this task's fields, and the state that readers see, to match `self.learner`. Call
    /// this whenever the learner was just loaded from disk. `marks` are the positions of slots in
    /// the log's files.
    pub(super) fn initialize(&mut self, marks: Vec<Mark>) {
        self.learner.offer_current_state(self.message_bytes_max());
        self.learner.keep_revisions(self.shared.config().etcd.history_revisions.unwrap_or(0));
        self.epoch = self.learner.epoch();
        self.log_positions = Marks::default();
        self.tail = Tail::after(self.learner.status().delivered_index);
        let gaps = self.learner.log().map_or_default(|state_machine| state_machine.gaps().clone());
        self.tail.set_gaps(gaps.clone());
        self.published.gaps.send_replace(gaps);
        self.published.caught_up.send_replace(self.learner.has_caught_up());
        if !self.learner.has_caught_up() {
            self.names.invalidate();
        }
        self.publish_delivered();
        self.published.oldest.send_replace(self.tail.oldest());
        self.published.deleted_slot.send_replace(Slot::ZERO);
        self.add_marks(marks);
        self.on_log_progress();
    }

    fn create_handle(&self, inbox: mpsc::Sender<Input<ToLearner, Call>>) -> LearnerHandle {
        LearnerHandle {
            inbox,
            delivered: self.published.delivered.subscribe(),
            oldest: self.published.oldest.subscribe(),
            gaps: self.published.gaps.subscribe(),
            deleted: self.published.deleted_slot.subscribe(),
            keys: self.published.store_copy.clone(),
            loading: self.published.loading.subscribe(),
            reader: self.reader.clone(),
            fault: self.published.fault.subscribe(),
            room: PieceBudget::default(),
            caught_up: self.published.caught_up.subscribe(),
            progress: self.log_writer.progress(),
            log_search_permit: Arc::new(Semaphore::new(1)),
            reading: self.log_read_permits.clone(),
            stranded: self.published.stranded.subscribe(),
            demands_users: self.published.are_users_enabled.subscribe(),
            watches: Arc::new(Semaphore::new(WATCHES_MAX)),
            page_counts: Arc::default(),
            names: self.names.clone(),
            backups: Arc::new(Semaphore::new(1)),
        }
    }
}
