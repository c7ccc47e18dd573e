//! Starts a learner: replays its log, and creates its task and its handle.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tokio::sync::{Semaphore, mpsc, watch};
use tracing::info;

use super::catching_up::Marker;
use super::log_writer::LogWriter;
use super::read::{Pages, PieceBudget, Tail};
use super::{Call, LearnerHandle, READING_MAX, Task, WATCHES_MAX, Watches};
use crate::config::Config;
use crate::node::Shared;
use crate::node::inbox::Input;
use crate::paxos::learner::{Learner, LearnerConfig, LearnerSettings, ReadQueue};
use crate::paxos::log_file::{LogFile, Marks};
use crate::paxos::message::ToLearner;
use crate::storage::{Directory, Identity};
use crate::types::{LearnerId, Role};

/// Bytes of another learner's log that are fetched without a pause. A busy cluster writes that much
/// in seconds, and it takes some tenths of a second to fetch.
const PROMPT_BYTES: usize = 32 << 20;

/// What to do about a log that cannot be read.
pub(super) const IF_DAMAGED: &str = "if it is damaged, delete this node's directory: it then \
                                     fetches everything from the other learners";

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
    let checkpoint = directory.newest_checkpoint().context("find a checkpoint")?;
    let segments = directory.segments(config.journal.segment_bytes).context("open the log")?;
    let segments = segments.observed_by(shared.metrics.sync_observer());
    let reader = segments.reader();
    let (store, kept) = LogFile::open(directory.storage_id(), segments, checkpoint)
        .with_context(|| format!("replay the learner's log; {IF_DAMAGED}"))?;
    let store = directory.take_over(store);
    let store = store.with_context(|| format!("find the learner's old values; {IF_DAMAGED}"))?;
    let (start, checkpoints) = (store.start().clone(), store.schedule());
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
    learner.keep_parts_on_disk();
    let marker = Marker::restore(&path, &mut learner).context("mark the directory as new")?;
    let log_writer = LogWriter::start(shared, (directory, reader.clone()), store)?;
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
        reads: ReadQueue::default(),
        pages: Pages::default(),
        watches: Watches::new(),
        notices_bytes_max: config.command_bytes_max(),
        deleted_slot: watch::Sender::new(start.cut.slot),
        fault: watch::Sender::new(None),
        keys: watch::Sender::new(None),
        loading: watch::Sender::new(false),
        reader,
        snapshots,
        inbox: sender.downgrade(),
        checkpoints,
        look_at: now,
        reading_for: BTreeSet::new(),
    };
    task.add_marks(kept.marks);
    task.begin_at(&start);
    if let Some(log) = task.learner.log() {
        task.tail.set_gaps(log.gaps().clone());
    }
    let handle = task.handle(sender.clone());
    shared.tracker.spawn(task.run(inbox));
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
            loading: self.loading.subscribe(),
            reader: self.reader.clone(),
            fault: self.fault.subscribe(),
            room: PieceBudget::default(),
            caught_up: self.caught_up.subscribe(),
            progress: self.log_writer.progress(),
            searching: Arc::new(Semaphore::new(1)),
            reading: Arc::new(Semaphore::new(READING_MAX)),
            watches: Arc::new(Semaphore::new(WATCHES_MAX)),
            page_counts: Arc::default(),
            backups: Arc::new(Semaphore::new(1)),
        }
    }
}
