//! Opens a learner's log: at the start, and whenever the learner must discard its state in memory.

use anyhow::Context as _;
use paxosd_core::paxos::learner::{Learner, LearnerConfig};
use paxosd_core::paxos::log_file::{CheckpointSchedule, LogFile, Mark, Opened};
use paxosd_core::types::LearnerId;
use paxosd_storage::{Directory, Segments};
use tracing::info;

use super::catching_up::CatchUpMarker;
use super::start::settings_of;
use crate::restore_notes::RestoreNotes;
use crate::{Shared, disk};

/// The state that the learner's task receives from a newly opened log.
#[derive(Debug)]
pub(super) struct LoadedState {
    /// The learner's state machine, restored from the log.
    pub(super) learner: Learner,
    /// The marker file, which exists if the learner still has to catch up.
    pub(super) marker: Option<CatchUpMarker>,
    /// Positions of slots in the log's files, at which reads can start.
    pub(super) marks: Vec<Mark>,
    /// Decides when the next checkpoint is written.
    pub(super) checkpoints: CheckpointSchedule,
}

/// Replays the log in `directory`, or as much of it as is intact. Blocks.
pub(super) fn open_log(
    shared: &Shared,
    directory: &mut Directory,
) -> anyhow::Result<(LogFile<Segments>, LoadedState)> {
    let config = shared.config();
    let reader = directory.reader();
    let storage = directory.storage_id();
    let segments = |directory: &Directory| {
        Ok(directory
            .segments(config.journal.segment_bytes)?
            .observed_by(shared.metrics.sync_observer()))
    };
    let opened = disk::retry_while_disk_full(|| {
        directory.drop_draft();
        LogFile::open_directory(
            storage,
            (&mut *directory, &reader),
            segments,
            shared.clock.unix_ms(),
        )
    });
    let Opened { log, kept, damage, .. } = opened.context("replay the learner's log")?;
    info!(slot = %log.slot(), records = kept.recovery.records, "log replayed");
    if let Some(damage) = damage {
        let consequence = "a new log begins with all that is intact, and other nodes must \
                           send the rest; if this learner does not serve, see `paxosd why`";
        disk::report_damage(shared, format!("{damage}; {consequence}"));
        disk::report_repaired_files(shared, 1);
    }
    for file in log.condition().damaged {
        disk::report_damage(shared, format!("{file} is damaged or missing"));
    }
    if kept.state.is_some() {
        shared.neighbours.joining.set_has_learner_data();
    }
    if let Some((epoch, _)) = kept.state.as_ref().filter(|(epoch, _)| epoch.has_members()) {
        shared.adopt_epoch(epoch);
    }
    let notes = shared.restore_notes.get_or_init(|| {
        let stored = kept.state.as_ref().map(|(epoch, _)| epoch);
        RestoreNotes::load(&config, directory, stored)
    });
    let settings = LearnerConfig {
        me: LearnerId(shared.me.id),
        cluster: config.cluster.name.clone(),
        storage,
        acceptors: config.acceptors(),
        first_nonce: shared.random_u64() >> 16 << 16,
        clock: shared.random_u64(),
        settings: settings_of(&config),
    };
    let mut learner = Learner::new(settings, shared.clock.now(), kept.state);
    learner.keep_parts_on_disk();
    if let Some(marker) = config.join_marker(&shared.me.name) {
        shared.join_marker.get_or_init(|| marker);
        learner.only_join();
    }
    if notes.failure().is_some() {
        learner.only_join();
    }
    if let Some(compared) = &notes.compared_users {
        learner.set_compared_users(compared.clone());
    }
    if let Some(old_users) = &notes.old_users {
        learner.set_old_users(old_users.marks());
    }
    let marker = disk::retry_while_disk_full(|| {
        CatchUpMarker::create_if_catching_up(directory.path(), &mut learner, log.may_lack_slots())
    });
    let marker = marker.context("mark the directory as new")?;
    let checkpoints = log.schedule();
    Ok((log, LoadedState { learner, marker, marks: kept.marks, checkpoints }))
}
