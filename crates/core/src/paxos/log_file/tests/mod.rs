//! Tests of a learner's log on disk: a restart restores the same state, with or without a
//! checkpoint.

mod value_files;

use std::assert_matches;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::{
    Checkpoint, Cut, Decoder, Entry, Files, Kept, LogFile, LogStart, Mark, Retention, StoredEntry,
};
use crate::paxos::codec::record::{Record, Summary};
use crate::paxos::codec::snapshot::Snapshot;
use crate::paxos::fixture::*;
use crate::paxos::journal::torture::{cuts, flips, one_bit};
use crate::paxos::journal::{Generation, Journal, JournalError, Position, StorageError};
use crate::paxos::state_machine::StateMachine;
use crate::types::{Batch, Command, FormatVersion, Index, Operation, Slot};

const SEGMENT: usize = 1024;

#[test]
fn an_empty_disk_keeps_nothing() {
    let (store, kept) = open_disk(&Disk::new(SEGMENT), None).unwrap();
    assert_eq!((store.slot(), kept.state, kept.marks), (Slot::ZERO, None, vec![]));
}

#[test]
fn a_restart_restores_the_epoch_and_the_log() {
    let mut fixture = Fixture::formed();
    fixture.deliver(30);
    let kept = fixture.restart(None);
    assert_eq!(kept.state, Some((epoch(), fixture.log.clone())));
    assert_eq!(fixture.store().slot(), slot(30));
    // The restarted log accepts more slots.
    fixture.deliver(5);
    assert_eq!(fixture.restart(None).state.unwrap().1, fixture.log);
}

#[test]
fn the_epoch_is_stored_before_the_first_delivery() {
    let mut fixture = Fixture::formed();
    assert_eq!(fixture.restart(None).state, Some((epoch(), StateMachine::new(LIMITS))));
}

#[test]
fn any_part_of_the_values_of_a_slot_can_be_read() {
    let mut log = StateMachine::new(LIMITS);
    let commands =
        [open(1), write(1, 2, &["a", "b"]), write(1, 2, &["again"]), write(1, 3, &["c", "d", "e"])];
    let delivered = log.deliver(slot(1), ballot(5, 1), Batch::of(&commands)).unwrap();
    let entry = StoredEntry::from(&Entry { delivered, at_ms: 7 });
    let all = entry.values();
    let texts: Vec<_> = all.iter().map(|it| (it.index.get(), it.value.clone())).collect();
    assert!(texts.into_iter().eq((1..).zip(values(&["a", "b", "c", "d", "e"]))));
    for (from, until) in (0..8).flat_map(|from| (from..8).map(move |until| (from, until))) {
        let (from, until) = (Index::new(from), Index::new(until));
        let wanted = all.iter().filter(|it| (from..until).contains(&it.index));
        assert!(entry.values_in(from, until).iter().eq(wanted), "{from} to {until}");
    }
}

#[test]
fn a_checkpoint_makes_the_replay_shorter() {
    let mut fixture = Fixture::formed();
    fixture.deliver(40);
    let checkpoint = fixture.checkpoint();
    fixture.deliver(3);
    let whole = fixture.restart(None).recovery;
    let kept = fixture.restart(Some(&checkpoint));
    assert_eq!(kept.state.unwrap().1, fixture.log);
    assert!(kept.recovery.records < whole.records / 2);
    // Each entry can still be found, because there is a mark at or before it.
    assert_eq!(kept.marks[0].slot, slot(1));
    fixture.deliver(3);
    assert_eq!(fixture.restart(Some(&checkpoint)).state.unwrap().1, fixture.log);
}

#[test]
fn a_checkpoint_may_be_several_segments_old() {
    let mut fixture = Fixture::formed();
    fixture.deliver(5);
    let early = fixture.log.snapshot();
    fixture.deliver(40);
    let checkpoint = fixture.checkpoint_of(&early).unwrap();
    assert_eq!(fixture.restart(Some(&checkpoint)).state.unwrap().1, fixture.log);
}

#[test]
fn no_checkpoint_contains_slots_that_are_not_durable() {
    let mut fixture = Fixture::formed();
    fixture.deliver(5);
    fixture.log.deliver(slot(6), ballot(5, 1), Batch::noop()).unwrap();
    assert_eq!(fixture.checkpoint_of(&fixture.log.snapshot()), None);
}

#[test]
fn a_checkpoint_that_cannot_be_read_is_ignored() {
    let mut fixture = Fixture::formed();
    fixture.deliver(40);
    assert_eq!(fixture.restart(Some(b"of a later version")).state.unwrap().1, fixture.log);
}

#[test]
fn a_damaged_disk_is_refused_or_loses_at_most_the_last_write() {
    let mut fixture = Fixture::formed();
    fixture.deliver(12);
    let checkpoint = fixture.checkpoint();
    fixture.deliver(6);
    let before = fixture.log.clone();
    fixture.deliver_together(2);
    let disk = fixture.disk.copy();
    for from in [None, Some(&checkpoint[..])] {
        let (mut kept, mut shortened, mut refused) = (0, 0, 0);
        for harm in flips(&disk, one_bit).chain(cuts(&disk)) {
            let place = harm.place();
            match open_disk(&Disk::of(harm.disk), from) {
                Ok((_, found)) if found.state == Some((epoch(), fixture.log.clone())) => kept += 1,
                Ok((store, found)) => {
                    shortened += 1;
                    assert_eq!(found.state, Some((epoch(), before.clone())), "{place}");
                    assert_eq!(store.slot(), before.slot(), "{place}");
                }
                Err(JournalError::Damaged { .. }) => refused += 1,
                Err(error) => panic!("{place}: {error}"),
            }
        }
        assert!(kept > 0 && shortened > 0 && refused > 0, "{kept}, {shortened}, {refused}");
    }
}

#[test]
fn entries_are_found_through_their_marks() {
    let mut fixture = Fixture::formed();
    let marks = fixture.deliver(12);
    assert_eq!(marks[0].slot, slot(1));
    let kept = fixture.restart(None);
    assert_eq!(kept.marks, marks);
    let frame = fixture.store().journal.read(marks[7].position).unwrap();
    let found = frame.records.iter().find_map(|record| {
        if let Record::Entry { slot, first_index, .. } = record {
            Some((*slot, *first_index))
        } else {
            None
        }
    });
    assert_eq!(found, Some((marks[7].slot, marks[7].index)));
}

#[test]
fn entries_of_one_write_share_a_mark() {
    let mut fixture = Fixture::formed();
    assert_eq!(fixture.deliver_together(3).len(), 1);
    assert_eq!(fixture.restart(None).state.unwrap().1, fixture.log);
}

#[test]
fn a_torn_entry_is_delivered_again() {
    let mut fixture = Fixture::formed();
    fixture.deliver(2);
    let durable = fixture.log.clone();
    fixture.disk.fail_after(0);
    let entry = next_entry(&mut fixture.log);
    let failed = fixture.store.take().unwrap().append(&[entry]);
    assert_matches!(failed, Err(JournalError::Storage { .. }));
    assert_eq!(fixture.restart(None).state.unwrap().1, durable);
}

#[test]
#[should_panic(expected = "without a gap")]
fn a_gap_is_never_kept() {
    let mut fixture = Fixture::formed();
    next_entry(&mut fixture.log);
    let entry = next_entry(&mut fixture.log);
    drop(fixture.store.take().unwrap().append(&[entry]));
}

#[test]
fn a_log_that_contradicts_itself_or_its_owner_is_refused() {
    let mut log = StateMachine::new(LIMITS);
    let first = record_of(&next_entry(&mut log));
    next_entry(&mut log);
    let third = record_of(&next_entry(&mut log));
    let formed = Record::Epoch { epoch: epoch(), active: true };
    let stories = [
        ("another directory", directory(8), vec![formed.clone(), first.clone()]),
        ("an entry before the epoch", directory(7), vec![first.clone()]),
        ("a gap", directory(7), vec![formed.clone(), first, third]),
        ("an acceptor's record", directory(7), vec![formed, Record::Trim { slot: slot(1) }]),
    ];
    for (story, owner, records) in stories {
        let disk = Disk::new(SEGMENT);
        let (journal, _) = Journal::open(disk.clone(), None, |_, _| Ok(())).unwrap();
        let summary = || Summary::Learner {
            storage: owner,
            epoch: None,
            slot: Slot::ZERO,
            index: Index::ZERO,
            format: FormatVersion::FIRST,
        };
        journal.append(&records, summary).unwrap();
        let opened = open_disk(&disk, None);
        assert_matches!(opened, Err(JournalError::Refused { .. }), "{story}");
    }
}

// Retention.

#[test]
fn old_slots_are_deleted_and_stay_deleted_after_a_restart() {
    let mut fixture = Fixture::formed();
    fixture.raise_format();
    let segments = |fixture: &Fixture| fixture.store().journal.segments().len();
    let mut most = 0;
    for _ in 0..100 {
        fixture.deliver(5);
        fixture.save(keep(50)).unwrap();
        most = most.max(fixture.log.index().get() - fixture.store().deleted().index.get());
    }
    let deleted = fixture.store().deleted();
    assert!((50..100).contains(&most), "{most} values were there");
    assert!(deleted.index.get() > 400);
    let kept = fixture.restart_with_files();
    assert_eq!(kept.state, Some((epoch(), fixture.log.clone())));
    assert_eq!(fixture.store().deleted(), deleted);
    assert!(segments(&fixture) < 20, "{} segments", segments(&fixture));
    // The first slot after the deleted ones can still be found through a mark.
    assert!(kept.marks.iter().any(|mark| mark.slot <= deleted.slot.next()));
}

#[test]
fn a_first_limit_deletes_old_slots_when_as_many_values_are_new() {
    for limit in [50, 1] {
        let mut fixture = Fixture::formed();
        fixture.raise_format();
        fixture.deliver(200);
        let old = fixture.log.index();
        fixture.save(keep(limit)).unwrap();
        assert_eq!(fixture.store().deleted(), Cut::default());
        fixture.deliver(limit.try_into().unwrap());
        fixture.save(keep(limit)).unwrap();
        assert_eq!(fixture.store().deleted().index, old, "limit {limit}");
    }
}

#[test]
fn nothing_is_deleted_while_a_node_may_be_unable_to_take_a_snapshot() {
    let mut fixture = Fixture::formed();
    for _ in 0..20 {
        fixture.deliver(5);
        fixture.save(keep(10)).unwrap();
    }
    assert_eq!(fixture.store().deleted(), Cut::default());
    assert!(fixture.files.snapshots.is_empty());
}

#[test]
fn a_crash_between_two_files_leaves_a_log_that_opens() {
    for writes in 0..12 {
        let mut fixture = Fixture::formed();
        fixture.raise_format();
        for _ in 0..20 {
            fixture.deliver(5);
            fixture.save(keep(20)).unwrap();
        }
        fixture.files.writes_left = Some(writes);
        while fixture.store.is_some() {
            fixture.deliver(5);
            if fixture.save(keep(20)).is_err() {
                break;
            }
        }
        fixture.files.writes_left = None;
        let kept = fixture.restart_with_files();
        assert_eq!(kept.state.unwrap().1, fixture.log, "after {writes} writes");
        let deleted = fixture.store().deleted();
        assert!(fixture.files.snapshots.keys().any(|cut| *cut == deleted), "after {writes} writes");
        fixture.deliver(5);
        fixture.save(keep(20)).unwrap();
    }
}

#[test]
fn a_lost_checkpoint_is_replaced_by_the_newest_snapshot() {
    let mut fixture = Fixture::formed();
    fixture.raise_format();
    for _ in 0..40 {
        fixture.deliver(5);
        fixture.save(keep(40)).unwrap();
    }
    let deleted = fixture.store().deleted();
    let (_, newest) = fixture.files.snapshots.last_key_value().unwrap();
    fixture.files.checkpoint = Some(newest.clone());
    assert_eq!(fixture.restart_with_files().state.unwrap().1, fixture.log);
    assert_eq!(fixture.store().deleted().slot, deleted.slot);
}

#[test]
fn a_log_continues_after_the_snapshot_of_another_learner() {
    for writes in [0, 1, 2, 3] {
        let mut fixture = Fixture::formed();
        fixture.deliver(10);
        let before = fixture.log.clone();
        for _ in 0..60 {
            next_entry(&mut fixture.log);
        }
        fixture.files.writes_left = Some(writes).filter(|writes| *writes < 3);
        let store = fixture.store.take().unwrap();
        let restored = store.restore(&mut fixture.files, &fixture.log.snapshot(), 5);
        fixture.files.writes_left = None;
        let is_restored = restored.is_ok();
        fixture.store = restored.ok();
        let kept = fixture.restart_with_files();
        if writes < 2 {
            // The checkpoint was not written.
            assert_eq!((is_restored, kept.state.unwrap().1), (false, before));
            continue;
        }
        assert_eq!(kept.state.unwrap().1, fixture.log);
        let Cut { slot, index, segment, .. } = fixture.store().deleted();
        assert_eq!((slot, index), (fixture.log.slot(), fixture.log.index()));
        let marks = fixture.deliver(30);
        let begins = Position { generation: Generation::new(segment), offset: 0 };
        assert!(marks.iter().all(|mark| mark.position > begins), "older slots are elsewhere");
        assert_eq!(fixture.restart_with_files().state.unwrap().1, fixture.log);
    }
}

// Helpers.

fn keep(values: u64) -> Retention {
    Retention { values: Some(values), ..Retention::default() }
}

/// An in-memory implementation of [`Files`], which can simulate a crash at any write.
#[derive(Debug, Default)]
pub(in crate::paxos) struct MemoryFiles {
    draft: Vec<u8>,
    checkpoint: Option<Vec<u8>>,
    snapshots: BTreeMap<Cut, Vec<u8>>,
    volumes: BTreeMap<u64, Vec<u8>>,
    start: Option<Vec<u8>>,
    /// How many more writes succeed before one fails. `None` means that all succeed.
    writes_left: Option<usize>,
}

impl MemoryFiles {
    fn change(&mut self) -> Result<(), StorageError> {
        match &mut self.writes_left {
            Some(0) => return Err(StorageError::new("the process was killed")),
            Some(left) => *left -= 1,
            None => {}
        }
        Ok(())
    }
}

impl Files for MemoryFiles {
    fn begin_checkpoint(&mut self) -> Result<(), StorageError> {
        self.draft.clear();
        Ok(())
    }

    fn add_to_checkpoint(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.draft.extend_from_slice(bytes);
        Ok(())
    }

    fn finish_checkpoint(&mut self, cut: Option<Cut>) -> Result<(), StorageError> {
        if let Some(cut) = cut {
            self.change()?;
            self.snapshots.insert(cut, self.draft.clone());
        }
        self.change()?;
        self.checkpoint = Some(std::mem::take(&mut self.draft));
        Ok(())
    }

    fn keep_snapshots(&mut self, cuts: &[Cut]) -> Result<(), StorageError> {
        self.change()?;
        self.snapshots.retain(|cut, _| cuts.contains(cut));
        Ok(())
    }

    fn write_volume(&mut self, number: u64, bytes: &[u8]) -> Result<(), StorageError> {
        self.change()?;
        self.volumes.insert(number, bytes.to_vec());
        Ok(())
    }

    fn keep_volumes(&mut self, numbers: &[u64]) -> Result<(), StorageError> {
        self.volumes.retain(|number, _| numbers.contains(number));
        Ok(())
    }

    fn write_start(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        self.change()?;
        self.start = Some(bytes.to_vec());
        Ok(())
    }
}

/// Returns up to `length` of the `bytes`, from `offset` on.
pub(in crate::paxos) fn part_at(bytes: &[u8], offset: u64, length: usize) -> Bytes {
    bytes.iter().copied().skip(usize::try_from(offset).unwrap()).take(length).collect()
}

/// A test fixture: the log of learner 7, with its disk, its other files and its state.
struct Fixture {
    disk: Disk,
    files: MemoryFiles,
    store: Option<LogFile<Disk>>,
    log: StateMachine,
}

impl Fixture {
    fn formed() -> Self {
        let disk = Disk::new(SEGMENT);
        let (store, _) = open_disk(&disk, None).unwrap();
        let store = store.keep_epoch(epoch()).unwrap();
        Self {
            disk,
            files: MemoryFiles::default(),
            store: Some(store),
            log: StateMachine::new(LIMITS),
        }
    }

    /// Puts the newest format version in force.
    fn raise_format(&mut self) {
        self.deliver(1);
        let operation = Operation::RaiseFormat { version: FormatVersion::NEWEST };
        let batch = Batch::of(&[Command { operation, ..open(1) }]);
        let delivered = self.log.deliver(self.log.slot().next(), ballot(5, 1), batch).unwrap();
        let store = self.store.take().unwrap();
        self.store = Some(store.append(&[Entry { delivered, at_ms: 2 }]).unwrap().0);
    }

    fn save(&mut self, retention: Retention) -> Result<(), StorageError> {
        let now_ms = self.log.slot().get();
        let store = self.store.as_mut().unwrap();
        store.save(&mut self.files, &self.log.snapshot(), retention, now_ms)
    }

    /// Returns the bytes of a checkpoint of `log`. `None` if some slots of `log` are not durable.
    #[expect(clippy::unwrap_in_result, reason = "an error of the disk fails the test")]
    fn checkpoint_of(&mut self, log: &Snapshot) -> Option<Vec<u8>> {
        let mut files = MemoryFiles::default();
        self.store.as_mut().unwrap().save(&mut files, log, Retention::default(), 0).unwrap();
        files.checkpoint
    }

    fn checkpoint(&mut self) -> Vec<u8> {
        self.checkpoint_of(&self.log.snapshot()).unwrap()
    }

    /// Simulates a power failure, and reads the disk and the files again.
    fn restart_with_files(&mut self) -> Kept {
        let checkpoint = self.files.checkpoint.clone();
        let kept = self.restart(checkpoint.as_deref());
        let cuts: Vec<Cut> = self.files.snapshots.keys().copied().collect();
        let start = self.files.start.as_deref().map(|bytes| LogStart::decode(bytes).unwrap());
        self.store = self.store.take().map(|store| store.with_start(start).with_snapshots(&cuts));
        kept
    }

    fn store(&self) -> &LogFile<Disk> {
        self.store.as_ref().unwrap()
    }

    /// Delivers slots, with one write for each.
    fn deliver(&mut self, slots: usize) -> Vec<Mark> {
        (0..slots).flat_map(|_| self.deliver_together(1)).collect()
    }

    /// Delivers slots, with one write for all.
    fn deliver_together(&mut self, slots: usize) -> Vec<Mark> {
        let entries: Vec<_> = (0..slots).map(|_| next_entry(&mut self.log)).collect();
        let (store, marks) = self.store.take().unwrap().append(&entries).unwrap();
        self.store = Some(store);
        marks
    }

    /// Simulates a power failure and reads the disk again.
    fn restart(&mut self, checkpoint: Option<&[u8]>) -> Kept {
        self.disk = self.disk.crashed();
        let (store, kept) = open_disk(&self.disk, checkpoint).unwrap();
        self.store = Some(store);
        kept
    }
}

fn open_disk(
    disk: &Disk,
    checkpoint: Option<&[u8]>,
) -> Result<(LogFile<Disk>, Kept), JournalError> {
    LogFile::open(directory(7), disk.clone(), checkpoint.and_then(decode))
}

/// Decodes a checkpoint, feeding it to the decoder one byte at a time.
fn decode(bytes: &[u8]) -> Option<Checkpoint> {
    let mut decoder = Decoder::default();
    bytes.chunks(1).try_for_each(|byte| decoder.add(byte)).ok()?;
    decoder.finish()
}

/// Delivers one more slot. The first one opens a session, and each later one contains one value.
fn next_entry(log: &mut StateMachine) -> Entry {
    let next = log.slot().next();
    let command = match next.get() {
        1 => open(1),
        number => write(1, number, &["value"]),
    };
    let delivered = log.deliver(next, ballot(5, 1), Batch::of(&[command])).unwrap();
    Entry { delivered, at_ms: next.get() }
}

fn record_of(entry: &Entry) -> Record {
    let delivered = entry.delivered.clone();
    Record::Entry {
        slot: delivered.slot,
        ballot: delivered.ballot,
        first_index: delivered.first_index,
        skipped: delivered.skipped,
        delivered_at_ms: entry.at_ms,
        batch: delivered.batch,
    }
}
