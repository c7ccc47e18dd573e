//! Writes checkpoints, applies the retention limits, and installs another learner's snapshot.
//!
//! A checkpoint also records where the log begins. So replacing the checkpoint is the one atomic
//! step by which a deletion or an installed snapshot takes effect. Old segments may be deleted only
//! after that step.

use super::checkpoint::Encoder;
use super::retention::{Cuts, KV_WRITE_AGE_SEGMENTS_MAX};
use super::{Cut, Files, LogFile, LogStart, Retention, ValueFile, first_entry};
use crate::kv::Store;
use crate::paxos::codec::record::{Record, Summary};
use crate::paxos::codec::snapshot::{CheckpointBytes, Snapshot};
use crate::paxos::journal::{Generation, JournalError, Position, Storage, StorageError};
use crate::types::planted::{Bug, planted};
use crate::types::{FormatVersion, Slot};

/// A checkpoint that is being written, in steps. With many keys this takes a while, and the log may
/// grow meanwhile.
#[derive(Debug)]
pub struct Saving {
    /// The last slot that the checkpoint covers.
    slot: Slot,
    /// The key-value store, until the first step has verified its checksum. A store that was
    /// corrupted in memory must not replace a good checkpoint.
    unverified_keys: Option<Store>,
    /// Produces the bytes of the checkpoint that are not written yet.
    encoder: Encoder,
    /// The snapshot points and the start that the log will have once the checkpoint is durable.
    cuts: Cuts,
    /// If set, the checkpoint is also stored as a snapshot, at which the log can later be cut.
    cut: Option<Cut>,
    /// If the checkpoint deletes slots, the oldest segment that is still needed afterwards.
    oldest_needed_segment: Option<Generation>,
}

/// The error for a key-value store that was corrupted in memory. The learner must load it from disk
/// again.
#[derive(Debug, Clone, Copy, Default, thiserror::Error)]
#[error("the keys in memory do not match their checksum")]
pub struct WrongMemory;

impl Saving {
    /// Prepares a checkpoint of `snapshot`. The checkpoint also becomes the first snapshot of
    /// a log that begins at `start`.
    pub(super) fn for_new_start(snapshot: &Snapshot, summary: Summary, start: LogStart) -> Self {
        let cut = start.cut;
        let mut cuts = Cuts::default();
        cuts.begin_at(start);
        let encoder = checkpoint_encoder(summary, cut.segment(), snapshot, &cuts);
        let unverified_keys = Some(snapshot.store.clone());
        Self {
            slot: cut.slot,
            unverified_keys,
            encoder,
            cuts,
            cut: Some(cut),
            oldest_needed_segment: Some(cut.segment()),
        }
    }

    /// Writes the next part of the checkpoint. Returns whether more steps are left.
    pub(super) fn step(&mut self, files: &mut impl Files) -> Result<bool, StorageError> {
        if let Some(keys) = self.unverified_keys.take() {
            if !keys.is_intact() {
                return Err(StorageError::new(WrongMemory));
            }
            return files.begin_checkpoint().map(|()| true);
        }
        match self.encoder.next() {
            Some(bytes) => files.add_to_checkpoint(&bytes).map(|()| true),
            None => files.finish_checkpoint(self.cut).map(|()| false),
        }
    }
}

impl<S: Storage> LogFile<S> {
    /// Returns whether a checkpoint is needed now: to delete slots, to keep a snapshot that allows
    /// a later deletion, or to repair damage.
    #[must_use]
    pub fn is_save_due(&self, retention: Retention, now_ms: u64) -> bool {
        self.end_as_cut(now_ms).is_some_and(|here| {
            self.needs_checkpoint_for_repair()
                || self.needs_cut(here, retention)
                || self.cut_to_delete_before(&self.cuts, here, retention).is_some()
        })
    }

    /// Writes a checkpoint of `snapshot`, and deletes what `retention` does not keep. Does nothing
    /// if some slots of `snapshot` are not durable yet.
    ///
    /// # Errors
    /// When the disk returns an error.
    pub fn save(
        &mut self,
        files: &mut impl Files,
        snapshot: &Snapshot,
        retention: Retention,
        now_ms: u64,
    ) -> Result<(), StorageError> {
        let mut saving = self.begin_save(files, snapshot, retention, now_ms)?;
        while let Some(begun) = saving {
            saving = self.continue_save(files, begun)?;
        }
        Ok(())
    }

    /// Begins [`LogFile::save`] in steps, which [`LogFile::continue_save`] carries out. Returns
    /// `None` if some slots of `snapshot` are not durable yet.
    ///
    /// # Errors
    /// When the disk returns an error.
    pub fn begin_save(
        &self,
        files: &mut impl Files,
        snapshot: &Snapshot,
        retention: Retention,
        now_ms: u64,
    ) -> Result<Option<Saving>, StorageError> {
        let Some(mut saving) = self.plan_save(snapshot, retention, now_ms) else { return Ok(None) };
        saving.step(files)?;
        Ok(Some(saving))
    }

    /// Writes the next part of a checkpoint. Returns the remaining work, or `None` when the
    /// checkpoint is durable. Until then, only this function and [`LogFile::append`] may be called.
    ///
    /// # Errors
    /// When the disk returns an error.
    pub fn continue_save(
        &mut self,
        files: &mut impl Files,
        mut saving: Saving,
    ) -> Result<Option<Saving>, StorageError> {
        if saving.step(files)? {
            return Ok(Some(saving));
        }
        self.finish_save(saving);
        self.take_due_cleanup().map_or(Ok(()), |needed| needed.delete_unneeded_files(files))?;
        Ok(None)
    }

    /// Plans a checkpoint of `snapshot`: whether it is also kept as a snapshot file, and which
    /// slots it deletes. `None` if some slots in that state are not durable yet.
    pub(super) fn plan_save(
        &self,
        snapshot: &Snapshot,
        keep: Retention,
        now_ms: u64,
    ) -> Option<Saving> {
        let generation = self.first_segment_to_replay(snapshot)?;
        let here = Cut::of(snapshot, generation, now_ms);
        let mut cuts = self.cuts.clone();
        // If enough key-value writes have accumulated, also keep this checkpoint as a snapshot, so
        // that they can be deleted later. Such writes alone never trigger a checkpoint, because the
        // checkpoint could be far larger than the space that it frees.
        let is_for_keys = self.can_use_value_files()
            && cuts.segments_since_last_cut(here) >= self.kv_write_segments_to_keep().max(1)
            && here.slot > cuts.last().slot
            && self.would_moving_start_free_space(here);
        let cut = (is_for_keys || self.needs_cut(here, keep)).then_some(here);
        if let Some(cut) = cut {
            cuts.add(cut);
        }
        let exceeded = self.cut_to_delete_before(&cuts, here, keep);
        if let Some(cut) = exceeded {
            cuts.delete_before(cut);
        }
        let oldest_needed_segment = exceeded
            .map(|cut| if planted(Bug::DeleteNeeded) { generation.next() } else { cut.segment() });
        let encoder = checkpoint_encoder(self.summary(), generation, snapshot, &cuts);
        Some(Saving {
            slot: here.slot,
            unverified_keys: Some(snapshot.store.clone()),
            encoder,
            cuts,
            cut,
            oldest_needed_segment,
        })
    }

    /// Updates the log's bookkeeping after a checkpoint has become durable.
    pub(super) fn finish_save(
        &mut self,
        Saving { slot, cuts, cut, oldest_needed_segment, .. }: Saving,
    ) {
        self.checkpoint_slot = slot;
        self.cuts = cuts;
        self.repairs.on_checkpoint_written();
        // Allow the deletion of the old segments only now, because a restart from the previous
        // checkpoint needed them.
        if let Some(oldest_needed_segment) = oldest_needed_segment {
            self.journal.release_before(oldest_needed_segment);
        }
        self.needs_cleanup |= cut.is_some() || oldest_needed_segment.is_some();
    }

    /// Returns whether a snapshot must be taken at `here`, the end of the log, so that the slots
    /// before it can be deleted later.
    fn needs_cut(&self, here: Cut, retention: Retention) -> bool {
        let is_empty = !self.can_use_value_files()
            && self.cuts.segments_since_last_cut(here) >= KV_WRITE_AGE_SEGMENTS_MAX
            && here.slot > self.cuts.last().slot
            && self.cuts.has_no_values_before(here, &self.gaps);
        self.may_delete_slots()
            && (is_empty
                || self.needs_cut_for_space(here)
                || self.cuts.is_cut_due(here, self.journal.segment_bytes(), &self.gaps, retention))
    }

    /// Returns the snapshot point up to which all slots and values may be deleted now. `here` is
    /// the end of the log. `None` if there is no such point, or if another learner is still
    /// fetching those slots.
    fn cut_to_delete_before(&self, cuts: &Cuts, here: Cut, retention: Retention) -> Option<Cut> {
        let exceeded = cuts.newest_cut_past_retention(
            here,
            self.journal.segment_bytes(),
            &self.gaps,
            retention,
        );
        let empty = cuts
            .newest_old_cut_without_values(here, &self.gaps)
            .filter(|_| !self.can_use_value_files());
        let is_free = |cut: &Cut| self.keep_slots_after.is_none_or(|slot| cut.slot <= slot);
        exceeded.max(empty).filter(|cut| self.may_delete_slots() && is_free(cut))
    }

    /// Installs `snapshot`, which came from another learner, and continues the log after
    /// it. Everything before the snapshot is deleted, except for the value files that were passed
    /// to [`LogFile::expect_restore`].
    ///
    /// # Errors
    /// When the disk fails. The log is consumed.
    ///
    /// # Panics
    /// When the log already has the snapshot's slot, or has no epoch.
    pub fn restore(
        mut self,
        files: &mut impl Files,
        snapshot: &Snapshot,
        now_ms: u64,
    ) -> Result<Self, JournalError> {
        assert!(snapshot.slot() > self.slot, "a snapshot brings later slots");
        let epoch = self.epoch.clone().expect("the epoch is on disk");
        self = self.raise_format(snapshot.format())?;
        // Begin a new segment for the slots after the snapshot. If they shared a segment with older
        // slots, a reader would not notice the gap between them.
        self.journal.begin_segment()?;
        (self, _) = self.write(&[Record::Epoch { epoch, active: true }])?;
        self.slot = snapshot.slot();
        self.index = snapshot.index();
        self.gaps = snapshot.gaps();
        self.restart_log_at_snapshot(files, snapshot, now_ms).map_err(|source| {
            let generation = self.end_as_cut(now_ms).unwrap_or_default().segment();
            let position = Position { generation, offset: 0 };
            JournalError::Storage { act: "keep a snapshot", position, source }
        })?;
        Ok(self)
    }

    /// Makes the log on disk begin anew in its newest segment. `snapshot` is written both as
    /// the checkpoint and as the first snapshot. The value files that were passed to
    /// [`LogFile::expect_restore`] are kept.
    pub(super) fn restart_log_at_snapshot(
        &mut self,
        files: &mut impl Files,
        snapshot: &Snapshot,
        now_ms: u64,
    ) -> Result<(), StorageError> {
        let cut = self.end_as_cut(now_ms).unwrap_or_default();
        let start = LogStart {
            cut,
            volumes: self.value_files_for_restore.take().unwrap_or_default().into(),
        };
        self.quarantine_sources_for_holes(files, &start)?;
        // The snapshot takes effect when the checkpoint is replaced. A crash before that leaves the
        // old state.
        let mut saving = Saving::for_new_start(snapshot, self.summary(), start);
        while saving.step(files)? {}
        self.finish_save(saving);
        self.keep_slots_after = None;
        self.forget_damage_in_unneeded_files();
        self.take_due_cleanup().map_or(Ok(()), |needed| needed.delete_unneeded_files(files))
    }

    /// Returns whether this learner may delete slots. That needs format version 4, in which all
    /// other learners can install a snapshot instead.
    fn may_delete_slots(&self) -> bool {
        self.format >= FormatVersion::SNAPSHOTS
    }

    /// Returns the segment from which a restart must replay after a checkpoint of `snapshot`.
    /// It is no later than the segment with the next entry. `None` if some slots in that state are
    /// not durable yet.
    pub(super) fn first_segment_to_replay(&self, snapshot: &Snapshot) -> Option<Generation> {
        if snapshot.slot() > self.slot {
            return None;
        }
        let (generation, _) = self.journal.segments().iter().rev().find(|(_, info)| {
            first_entry(info).is_some_and(|(first, _)| first <= snapshot.slot().next())
        })?;
        Some(*generation)
    }
}

/// Creates the encoder for a checkpoint of `snapshot`. A restart from that checkpoint replays
/// the slots from the segment `generation` on.
fn checkpoint_encoder(
    log_summary: Summary,
    generation: Generation,
    snapshot: &Snapshot,
    cuts: &Cuts,
) -> Encoder {
    let mut summary = bytes::BytesMut::new();
    Record::Summary(log_summary).encode(&mut summary);
    let LogStart { cut: Cut { slot, index, .. }, volumes } = cuts.start();
    let volumes = volumes.iter().filter(|_| !planted(Bug::ForgetVolumes));
    let head = CheckpointBytes {
        generation: generation.get(),
        summary: summary.freeze(),
        log: Some(snapshot.log.clone()),
        deleted_slot: slot.get(),
        deleted_index: index.get(),
        volumes: volumes.map(ValueFile::encode_as_protobuf).collect(),
        keys_sum: None,
    };
    Encoder::new(head, snapshot)
}
