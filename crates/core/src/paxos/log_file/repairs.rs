//! Decides how a running learner repairs its files, from the cheapest sound source.
//!
//! | damaged | repair |
//! |---|---|
//! | the checkpoint, the start | is written again from memory |
//! | a later snapshot | is deleted |
//! | a segment, the first snapshot | the log begins again at a new snapshot from memory |
//! | a volume | its sound batches move into new volumes |
//!
//! The last two can leave holes, and so need format version 8. A repair deletes each old file
//! as soon as the log has all that is in it, so it needs the space of only a few files.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use super::chore::Work;
use super::value_repair::{Ending, Found, RepairSource, Span, ValueRepair, overlaps};
use super::{Cut, Files, LogFile, LogStart, Retention, StoredEntry, Volume};
use crate::paxos::codec::record::Record;
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::journal::{Generation, JournalError, Salt, Storage, StorageError};
use crate::paxos::scrub::{Check, Expected, FileId};
use crate::types::{Bug, Epoch, FormatVersion, Index, Slot, planted};

/// What is damaged, and what may help.
#[derive(Debug, Default)]
pub(super) struct Repairs {
    damaged: BTreeSet<FileId>,
    /// Whether damage was found since the last checkpoint, in a file that a start reads.
    is_at_risk: bool,
    /// Whether the file `start` is newer than the checkpoint.
    pub(super) needs_start: bool,
    /// The files that were set aside, each with its runs of slots that the log has not reached.
    /// `None` until the file is read.
    aside: BTreeMap<Generation, Option<Vec<RangeInclusive<Slot>>>>,
    /// Those of them that were read, and show no damage.
    intact: BTreeMap<Generation, Span>,
    /// Those of them that are due to be read again.
    rereads: BTreeSet<Generation>,
    /// The salt of the file that was read last.
    salt: Option<Salt>,
    /// Slots from these files, for the learner to deliver.
    slots: Vec<StoredEntry>,
    fetched: Vec<StoredEntry>,
    /// All other learners have deleted the values through this index.
    forgotten: Index,
    has_caught_up: bool,
    /// How many files were found damaged.
    found: u64,
}

/// The state of a learner's files.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub struct Condition {
    /// The damaged files that are not replaced yet.
    pub damaged: Vec<FileId>,
    /// How many damaged files were replaced since the log was opened.
    pub repaired: u64,
    /// The indices whose values are missing.
    pub holes: Vec<RangeInclusive<Index>>,
    /// Whether only other learners can have these values.
    pub needs_others: bool,
    /// Whether a restart might not find all durable slots.
    pub is_at_risk: bool,
    /// Whether files are set aside.
    pub has_aside: bool,
    /// Whether the log has a restored backup, but not yet the epoch that has begun with it.
    pub awaits_epoch: bool,
}

/// What a learner has found out for the repair of its log.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Supply {
    /// Another learner has sent these values.
    Values(Vec<StoredEntry>),
    /// All other learners have deleted the values through this index.
    Forgotten(Index),
    /// The log has every write that was confirmed before it was opened.
    CaughtUp,
    /// No other node sends what the log lacks. A read error in its own files may have passed.
    Stuck,
}

impl Repairs {
    pub(super) fn has_damaged_log(&self) -> bool {
        self.damaged.iter().any(|file| matches!(file, FileId::Log(_)))
    }

    pub(super) fn on_checkpoint(&mut self) {
        self.damaged.remove(&FileId::Checkpoint);
        (self.is_at_risk, self.needs_start) = (false, false);
    }

    pub(super) fn on_start(&mut self) {
        self.damaged.remove(&FileId::Start);
        self.needs_start = true;
    }

    pub(super) fn on_release(&mut self) {
        self.aside.clear();
        self.intact.clear();
        self.rereads.clear();
    }

    pub(super) fn on_dropped(&mut self, files: &[Generation]) {
        for file in files {
            self.aside.remove(file);
            self.intact.remove(file);
            self.rereads.remove(file);
        }
    }

    /// The last index in the intact files that are set aside, if their journal had a salt.
    pub(super) fn last_index_aside(&self) -> Option<Index> {
        self.intact
            .values()
            .map(|span| span.indices.end().previous())
            .max()
            .filter(|_| self.salt.is_some())
    }

    /// The newest damaged segment.
    fn segment(&self) -> Option<Generation> {
        let before_volumes =
            self.damaged.range(..FileId::Log(Volume::generation_of(0))).next_back();
        if let Some(FileId::Log(segment)) = before_volumes { Some(*segment) } else { None }
    }
}

impl<S: Storage> LogFile<S> {
    /// The checks of all files that the log needs.
    #[must_use]
    pub fn checks(&self) -> Vec<Check> {
        let start = self.start();
        let first =
            Some(start.cut).filter(|cut| cut.slot > Slot::ZERO && !self.cuts.all().contains(cut));
        let snapshots =
            first.into_iter().chain(self.cuts.all().iter().copied()).map(FileId::Snapshot);
        let checkpoint = (self.checkpointed > Slot::ZERO).then_some(FileId::Checkpoint);
        let volumes = start.volumes.iter().filter(|volume| !volume.is_hole());
        (snapshots.chain(checkpoint).map(Expected::State))
            .chain([Expected::Start(self.repairs.needs_start.then(|| start.clone()))])
            .chain(volumes.copied().map(Expected::Volume))
            .chain(self.journal.ends().map(Expected::Segment))
            .map(Check)
            .collect()
    }

    /// The check of `file` has failed. Returns whether that is news, and the file is needed.
    pub fn on_damage(&mut self, file: FileId) -> bool {
        let is_needed =
            file == FileId::Checkpoint || self.checks().iter().any(|it| it.file() == file);
        if !is_needed || !self.repairs.damaged.insert(file) {
            return false;
        }
        self.repairs.found += 1;
        self.repairs.is_at_risk |= match file {
            FileId::Log(file) => Volume::number_of(file).is_none() && self.journal.on_damage(file),
            FileId::Checkpoint => true,
            FileId::Aside(_) | FileId::Snapshot(_) | FileId::Start => false,
        };
        true
    }

    /// Takes what the learner has found out.
    pub fn supply(&mut self, supply: Supply) {
        match supply {
            // The learner asks again for what is dropped here.
            Supply::Values(entries) => self.repairs.fetched = entries,
            Supply::Forgotten(index) => self.repairs.forgotten = index,
            Supply::Stuck => {
                let Repairs { aside, intact, .. } = &self.repairs;
                let may_help =
                    |span: &Span| span.slot == self.slot.next() || self.touches_hole(span);
                let files = aside.keys().filter(|file| intact.get(file).is_none_or(may_help));
                self.repairs.rereads = files.copied().collect();
            }
            Supply::CaughtUp => self.repairs.has_caught_up = true,
        }
    }

    /// The state of the files. The host passes it on to the learner.
    #[must_use]
    pub fn condition(&self) -> Condition {
        let Repairs { damaged, is_at_risk, aside, found, .. } = &self.repairs;
        // Readers use the volumes of a transfer before its snapshot is written.
        let volumes = self.arrived.as_deref().unwrap_or(&self.start().volumes);
        Condition {
            damaged: damaged.iter().copied().collect(),
            repaired: found.saturating_sub(u64::try_from(damaged.len()).unwrap_or(u64::MAX)),
            holes: volumes
                .iter()
                .filter(|it| it.is_hole())
                .map(|hole| hole.first..=hole.last)
                .collect(),
            needs_others: self.arrived.is_none() && aside.values().all(Option::is_some),
            is_at_risk: *is_at_risk || self.arrived.is_some() && self.start().holes().count() > 0,
            has_aside: !aside.is_empty(),
            awaits_epoch: self.epoch.as_ref().is_some_and(|epoch| !epoch.has_members()),
        }
    }

    /// Whether the log may have had more slots before it was opened. Its learner must catch up.
    #[must_use]
    pub fn may_lack_slots(&self) -> bool {
        self.repairs.aside.keys().any(|file| Volume::number_of(*file).is_none())
    }

    /// The slots that a chore has found in files that were set aside. The learner delivers them.
    pub fn take_salvaged(&mut self) -> Vec<StoredEntry> {
        std::mem::take(&mut self.repairs.slots)
    }

    /// Whether [`LogFile::settle`] has something to write.
    #[must_use]
    pub fn is_unsettled(&self) -> bool {
        self.epoch.is_some() && (self.journal.has_released() || self.is_tail_damaged())
    }

    /// Does what would otherwise wait for the next entry: deletes released segments, and leaves a
    /// damaged one. Tell the readers first where the log starts.
    ///
    /// # Errors
    /// When the disk fails. The store is consumed.
    pub fn settle(mut self) -> Result<Self, JournalError> {
        let Some(epoch) = self.epoch.as_ref().filter(|_| self.is_unsettled()).cloned() else {
            return Ok(self);
        };
        let record = Record::Epoch { epoch, active: true };
        if self.is_tail_damaged() && self.journal.has_next_segment() {
            self.journal.begin_segment()?;
        } else if !self.journal.has_released() || !self.journal.has_space_for(&record) {
            return Ok(self);
        }
        self.write(&[record]).map(|(log, _)| log)
    }

    pub(super) fn needs_checkpoint_for_repair(&self) -> bool {
        self.repairs.is_at_risk || self.needs_new_start() && !self.is_tail_damaged()
    }

    /// The repair that lets the log begin at `log`, if it needs a new start and that will do.
    pub(super) fn plan_new_start(&self, log: &Snapshot, now_ms: u64) -> Option<ValueRepair> {
        let is_sound = |segment: &Generation| Some(*segment) > self.repairs.segment();
        let segment = self.replay_from(log).filter(|it| self.needs_new_start() && is_sound(it))?;
        let old = self.deleted();
        // The name of the new snapshot must differ from that of the damaged one.
        let cut = Cut::of(log, segment, now_ms.max(old.at_ms + 1));
        let fits = self.can_copy_segments(self.segment_files(cut).count());
        let source = |(file, indices)| {
            if fits || file == segment {
                RepairSource::Replaced(file, indices)
            } else {
                RepairSource::Deferred(file)
            }
        };
        let mut repair = self.repair(self.segment_files(cut).map(source).collect());
        let hole = Volume::hole((old.slot, old.index), cut.index, now_ms, &self.gaps);
        repair.volumes.extend(hole.map(|hole| repair.packer.numbered(hole)));
        let ending = Ending::Snapshot(Box::new((log.clone(), self.summary())));
        (log.format() >= FormatVersion::REPAIRS).then_some(ValueRepair { cut, ending, ..repair })
    }

    /// The next repair that needs no checkpoint.
    pub(super) fn plan_repair(&mut self) -> Option<Work> {
        for file in self.repairs.damaged.clone() {
            match file {
                FileId::Start => return Some(Work::Start(self.start().clone())),
                FileId::Snapshot(cut) if cut != self.deleted() => {
                    self.cuts.remove(cut);
                    self.is_untidy = true;
                    return self.take_untidy().map(Work::Tidy);
                }
                FileId::Log(file)
                    if self.has_holes_in_force() && Volume::number_of(file).is_some() =>
                {
                    return Some(Work::ValueRepair(Box::new(self.plan_volume(file)?)));
                }
                FileId::Log(_) | FileId::Aside(_) | FileId::Snapshot(_) | FileId::Checkpoint => {}
            }
        }
        if let Some(source) = self.next_source() {
            return Some(Work::ValueRepair(Box::new(self.repair([source].into()))));
        }
        let Repairs { damaged, aside, has_caught_up, .. } = &self.repairs;
        let is_whole =
            || *has_caught_up && damaged.is_empty() && self.start().holes().next().is_none();
        (!aside.is_empty() && is_whole()).then_some(Work::Release)
    }

    /// The deletion of the files aside that have nothing that the log lacks. The last one goes with
    /// the end of the repair.
    pub(super) fn plan_drop(&self) -> Option<Work> {
        let Repairs { damaged, aside, intact, .. } = &self.repairs;
        let is_spent = |span: &Span| {
            (span.slot <= self.slot || planted(Bug::DropAsideEarly)) && !self.touches_hole(span)
        };
        let spent = intact.iter().filter(|(_, span)| is_spent(span)).map(|(file, _)| *file);
        let spent: Vec<Generation> = spent.take(aside.len().saturating_sub(1)).collect();
        (damaged.is_empty() && !spent.is_empty() && !planted(Bug::CopyWholeList))
            .then_some(Work::Drop(spent))
    }

    fn touches_hole(&self, span: &Span) -> bool {
        self.start().holes().any(|hole| overlaps(hole, &span.indices))
    }

    pub(super) fn finish_mend(&mut self, repair: ValueRepair) {
        let (start, Found { kept, read, deferred, intact, slots }) = (repair.start(), repair.found);
        self.count_volumes(&start.volumes);
        match repair.ending {
            Ending::Saving(saving) => self.finish_save(*saving),
            Ending::Start if repair.has_changed => self.begin_at(start),
            Ending::Start | Ending::Snapshot(_) => {}
        }
        self.repairs.intact.retain(|file, _| !kept.contains(file));
        let kept = kept.into_iter().map(|file| (file, Vec::new()));
        self.repairs.aside.extend(kept.chain(read).map(|(file, runs)| (file, Some(runs))));
        self.repairs.intact.extend(intact);
        self.note_aside(deferred);
        self.repairs.slots.extend(slots);
        self.repairs.salt = repair.salt;
    }

    /// Forgets the damage in files that the log does not need any more.
    pub(super) fn forget_repaired(&mut self) {
        if !self.repairs.damaged.is_empty() {
            let needed: BTreeSet<FileId> = self.checks().iter().map(Check::file).collect();
            self.repairs
                .damaged
                .retain(|file| *file == FileId::Checkpoint || needed.contains(file));
        }
    }

    /// Before the log begins at `start`, sets aside the files that may fill the holes there.
    pub(super) fn keep_what_is_lacking(
        &mut self,
        files: &mut impl Files,
        start: &LogStart,
    ) -> Result<(), StorageError> {
        let volumes = self.start().volumes.iter().filter(|volume| !volume.is_hole());
        let own = volumes
            .map(|it| (it.generation(), it.first..=it.last))
            .chain(self.segment_files(start.cut));
        let helps = |(file, indices): &(Generation, _)| {
            *file != start.cut.segment() && start.holes().any(|hole| overlaps(hole, indices))
        };
        let helping: Vec<Generation> = own.filter(helps).map(|(file, _)| file).collect();
        helping.iter().try_for_each(|file| files.keep_aside(*file))?;
        self.repairs.aside.values_mut().for_each(|runs| *runs = None);
        self.repairs.intact.clear();
        self.note_aside(helping);
        Ok(())
    }

    /// These files are set aside, and not read yet.
    pub(super) fn note_aside(&mut self, files: impl IntoIterator<Item = Generation>) {
        for file in files {
            self.next_volume = self.next_volume.max(Volume::number_of(file).map_or(0, |it| it + 1));
            self.repairs.aside.insert(file, None);
            self.repairs.intact.remove(&file);
        }
    }

    /// `volumes` without a first hole whose values the limits have deleted everywhere.
    pub(super) fn without_forgotten_hole<'a>(
        &self,
        volumes: &'a [Volume],
        retention: Retention,
    ) -> &'a [Volume] {
        let is_forgotten = |it: &Volume| it.is_hole() && it.last <= self.repairs.forgotten;
        match volumes {
            [first, rest @ ..] if is_forgotten(first) && retention != Retention::default() => rest,
            _ => volumes,
        }
    }

    fn has_holes_in_force(&self) -> bool {
        self.format >= FormatVersion::REPAIRS
    }

    fn needs_new_start(&self) -> bool {
        let has_snapshot = !self.repairs.damaged.contains(&FileId::Snapshot(self.deleted()));
        self.has_holes_in_force() && (self.repairs.segment().is_some() || !has_snapshot)
    }

    fn is_tail_damaged(&self) -> bool {
        self.journal
            .segments()
            .last()
            .is_some_and(|(last, _)| Some(*last) == self.repairs.segment())
    }

    /// The segments with values before `cut`, each with the indices that it should have.
    fn segment_files(&self, cut: Cut) -> impl Iterator<Item = (Generation, RangeInclusive<Index>)> {
        let parts = self.segments_with_values(self.deleted(), cut);
        let lasts: Vec<Index> = parts
            .iter()
            .skip(1)
            .map(|(next, _)| next.index.previous())
            .chain([cut.index])
            .collect();
        parts
            .into_iter()
            .zip(lasts)
            .map(|((mark, _), last)| (mark.position.generation, mark.index..=last))
    }

    fn plan_volume(&self, file: Generation) -> Option<ValueRepair> {
        let mut repair = self.repair(VecDeque::new());
        let volume = repair.volumes.iter_mut().find(|volume| volume.generation() == file)?;
        repair.sources.push_back(RepairSource::Replaced(file, volume.first..=volume.last));
        *volume = repair.packer.numbered(*volume);
        Some(ValueRepair { has_changed: true, ..repair })
    }

    /// Fetched values, or else a file aside that is not read yet or has the next slot.
    fn next_source(&mut self) -> Option<RepairSource> {
        if !self.repairs.fetched.is_empty() {
            return Some(RepairSource::Fetched(std::mem::take(&mut self.repairs.fetched)));
        }
        // A learner delivers nothing until it knows the members.
        self.epoch.as_ref().filter(|epoch| epoch.has_members())?;
        let has_next = |runs: &Vec<RangeInclusive<Slot>>| {
            runs.iter().any(|run| run.contains(&self.slot.next()))
        };
        let mut aside = self.repairs.aside.iter();
        let next =
            aside.find(|(_, runs)| runs.as_ref().is_none_or(has_next)).map(|(file, _)| *file);
        next.or_else(|| self.repairs.rereads.pop_first()).map(RepairSource::Aside)
    }

    fn repair(&self, sources: VecDeque<RepairSource>) -> ValueRepair {
        // A file that a start has set aside belongs to an earlier journal.
        let is_aside = matches!(sources.front(), Some(RepairSource::Aside(_)));
        ValueRepair {
            cut: self.deleted(),
            volumes: self.start().volumes.to_vec(),
            has_changed: false,
            sources,
            ending: Ending::Start,
            packer: self.packer(),
            gaps: self.gaps.clone(),
            salt: self.repairs.salt.filter(|_| is_aside).or(self.journal.salt()),
            epoch: self.epoch.as_ref().map(Epoch::id),
            next_slot: self.slot.next(),
            found: Found::default(),
        }
    }
}
