//! Saves a learner's state to disk (a checkpoint), deletes old slots, and installs snapshots.

use super::checkpoint::Encoder;
use super::retention::Cuts;
use super::{Cut, Files, LogFile, Retention, first_entry};
use crate::paxos::codec::record::Record;
use crate::paxos::codec::snapshot::{CheckpointBytes, Snapshot};
use crate::paxos::journal::{Generation, JournalError, Position, Storage, StorageError};
use crate::types::{Bug, FormatVersion, planted};

/// A checkpoint that is being written. With many keys this takes a while, and the log grows
/// meanwhile.
#[derive(Debug)]
pub struct Saving {
    bytes: Encoder,
    /// The cuts that there will be.
    cuts: Cuts,
    /// The new one.
    cut: Option<Cut>,
    /// The first segment that is still needed then, if any is not.
    needed: Option<Generation>,
}

impl<S: Storage> LogFile<S> {
    /// Whether [`LogFile::save`] would delete something, or make a new cut for that.
    #[must_use]
    pub fn is_save_due(&self, retention: Retention, now_ms: u64) -> bool {
        let Some((newest, _)) = self.journal.segments().last() else { return false };
        let here = Cut { slot: self.slot, index: self.index, segment: newest.get(), at_ms: now_ms };
        let extent = (self.journal.segment_bytes(), &self.gaps);
        self.deletes()
            && (self.cuts.is_due(here, extent, retention)
                || self.cuts.exceeded(here, extent, retention).is_some())
    }

    /// Writes a checkpoint of `log`, and deletes what `retention` does not keep. Does nothing if
    /// some slots of `log` are not durable yet.
    ///
    /// # Errors
    /// When the disk returns an error.
    pub fn save(
        &mut self,
        files: &mut impl Files,
        log: &Snapshot,
        retention: Retention,
        now_ms: u64,
    ) -> Result<(), StorageError> {
        let mut saving = self.begin_save(files, log, retention, now_ms)?;
        while let Some(begun) = saving {
            saving = self.continue_save(files, begun)?;
        }
        Ok(())
    }

    /// Begins to do what [`LogFile::save`] does. Returns `None` if there is nothing to do.
    ///
    /// # Errors
    /// When the disk returns an error.
    pub fn begin_save(
        &self,
        files: &mut impl Files,
        log: &Snapshot,
        retention: Retention,
        now_ms: u64,
    ) -> Result<Option<Saving>, StorageError> {
        let Some(generation) = self.replay_from(log) else { return Ok(None) };
        let here = Cut::of(log, generation, now_ms);
        let extent = (self.journal.segment_bytes(), &self.gaps);
        let mut cuts = self.cuts.clone();
        let is_cut = self.deletes() && cuts.is_due(here, extent, retention);
        if is_cut {
            cuts.add(here);
        }
        let exceeded = cuts.exceeded(here, extent, retention).filter(|_| self.deletes());
        if let Some(cut) = exceeded {
            cuts.delete_before(cut);
        }
        let needed = exceeded
            .map(|cut| if planted(Bug::DeleteNeeded) { generation.next() } else { cut.segment() });
        files.begin_checkpoint()?;
        let bytes = self.encoder(generation, log, &cuts);
        Ok(Some(Saving { bytes, cuts, cut: is_cut.then_some(here), needed }))
    }

    /// Writes the next part of a checkpoint. Returns what is left to do. Only this and
    /// [`LogFile::append`] may be called in between.
    ///
    /// # Errors
    /// When the disk returns an error.
    pub fn continue_save(
        &mut self,
        files: &mut impl Files,
        mut saving: Saving,
    ) -> Result<Option<Saving>, StorageError> {
        if let Some(bytes) = saving.bytes.next() {
            files.add_to_checkpoint(&bytes)?;
            return Ok(Some(saving));
        }
        let Saving { cuts, cut, needed, .. } = saving;
        files.finish_checkpoint(cut)?;
        self.cuts = cuts;
        // Only now, because a restart from the old checkpoint needs what is deleted here.
        if let Some(needed) = needed {
            self.journal.release_before(needed);
        }
        if cut.is_some() || needed.is_some() {
            files.keep_snapshots(self.cuts.all())?;
        }
        Ok(None)
    }

    /// Continues after the snapshot `log`, which came from another learner. Everything before it is
    /// deleted.
    ///
    /// # Errors
    /// When the disk fails. The store is consumed.
    ///
    /// # Panics
    /// When the store already has a later slot, or no epoch.
    pub fn restore(
        mut self,
        files: &mut impl Files,
        log: &Snapshot,
        now_ms: u64,
    ) -> Result<Self, JournalError> {
        assert!(log.slot() > self.slot, "a snapshot brings later slots");
        let epoch = self.epoch.clone().expect("the epoch is on disk");
        self = self.raise_format(log.format())?;
        // No segment may have slots from before the snapshot and from after it: a reader would not
        // notice what is missing between them.
        self.journal.begin_segment()?;
        (self, _) = self.write(&[Record::Epoch { epoch, active: true }])?;
        (self.slot, self.index, self.gaps) = (log.slot(), log.index(), log.gaps());
        let (newest, _) = self.journal.segments().last().expect("the epoch is on disk");
        let newest = *newest;
        let cut = Cut::of(log, newest, now_ms);
        self.cuts.begin_at(cut);
        let position = Position { generation: newest, offset: 0 };
        let failed = |source| JournalError::Storage { act: "keep a snapshot", position, source };
        // With the checkpoint, the snapshot counts. A crash before that leaves the old state.
        files.begin_checkpoint().map_err(failed)?;
        for bytes in self.encoder(newest, log, &self.cuts) {
            files.add_to_checkpoint(&bytes).map_err(failed)?;
        }
        files.finish_checkpoint(Some(cut)).map_err(failed)?;
        self.journal.release_before(newest);
        files.keep_snapshots(self.cuts.all()).map_err(failed)?;
        Ok(self)
    }

    /// Whether this learner may delete slots. All others must be able to take a snapshot then.
    fn deletes(&self) -> bool {
        self.format >= FormatVersion::SNAPSHOTS
    }

    /// The segment from which to replay after a checkpoint of `log`: it must be no later than the
    /// one with the next entry. `None` if some slots of `log` are not durable yet.
    fn replay_from(&self, log: &Snapshot) -> Option<Generation> {
        if log.slot() > self.slot {
            return None;
        }
        let (generation, _) = self.journal.segments().iter().rev().find(|(_, info)| {
            first_entry(info).is_some_and(|(first, _)| first <= log.slot().next())
        })?;
        Some(*generation)
    }

    fn encoder(&self, generation: Generation, log: &Snapshot, cuts: &Cuts) -> Encoder {
        let mut summary = bytes::BytesMut::new();
        Record::Summary(self.summary()).encode(&mut summary);
        let Cut { slot, index, .. } = cuts.deleted();
        let head = CheckpointBytes {
            generation: generation.get(),
            summary: summary.freeze(),
            log: Some(log.log.clone()),
            deleted_slot: slot.get(),
            deleted_index: index.get(),
        };
        Encoder::new(&head, log)
    }
}
