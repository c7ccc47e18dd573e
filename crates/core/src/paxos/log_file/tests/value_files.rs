//! Tests of a log with both keys and list values: old writes of keys are deleted, and the values
//! move into value files.

use std::collections::BTreeMap;

use super::{Fixture, keep, part_at};
use crate::paxos::fixture::*;
use crate::paxos::journal::{Frame, JournalError, Position, Storage, StorageError, find_batch};
use crate::paxos::log_file::{
    Entry, LogReader, LogStart, Marks, Retention, Transfer, TransferSource, ValueFile,
};
use crate::paxos::state_machine::ListCheck;
use crate::types::{Batch, Index, Slot};

/// The value of every key, by which a test finds writes of keys in a file.
const SECRET: &str = "a secret";

#[test]
fn old_writes_of_keys_leave_the_disk_and_the_values_stay() {
    let mut fixture = formed();
    for _ in 0..60 {
        fixture.round(Retention::default()).unwrap();
        assert!(
            fixture.store().journal.segments().len() < 12 && fixture.files.snapshots.len() <= 2
        );
    }
    let start = fixture.store().start().clone();
    assert!(start.cut.slot > slot(250) && start.deleted_index() == Index::ZERO, "{start:?}");
    assert_eq!(fixture.files.volumes.len(), start.volumes.len());
    let has_secret =
        |file: &Vec<u8>| file.windows(SECRET.len()).any(|bytes| bytes == SECRET.as_bytes());
    assert!(!fixture.files.volumes.values().any(has_secret));
    assert_eq!(fixture.restart_and_read(), (Index::FIRST, 300));
    assert_eq!(fixture.store().start(), &start);
}

#[test]
fn a_few_values_among_many_keys_share_a_value_file() {
    let mut fixture = formed();
    for round in 0..30 {
        fixture.mixed(1, round % 15 == 0);
        fixture.mixed(8, false);
        fixture.save(Retention::default()).unwrap();
        fixture.run_jobs(Retention::default()).unwrap();
    }
    assert_eq!(fixture.files.volumes.keys().collect::<Vec<_>>(), [&2]);
    assert_eq!(fixture.restart_and_read(), (Index::FIRST, 2));
}

#[test]
fn a_list_without_keys_stays_in_its_segments() {
    let mut fixture = formed();
    for _ in 0..30 {
        fixture.deliver(10);
        fixture.save(Retention::default()).unwrap();
        fixture.run_jobs(Retention::default()).unwrap();
    }
    assert_eq!((fixture.store().start(), fixture.files.snapshots.len()), (&LogStart::default(), 0));
}

#[test]
fn a_limit_also_deletes_value_files() {
    let mut fixture = formed();
    for _ in 0..40 {
        fixture.round(Retention::default()).unwrap();
    }
    fixture.run_jobs(keep(100)).unwrap();
    let (first, count) = fixture.restart_and_read();
    assert!((100..120).contains(&count) && first.get() + count == 201, "{first}, {count}");
}

#[test]
fn a_limit_deletes_old_values_although_they_are_few() {
    let mut fixture = formed();
    for _ in 0..3 {
        fixture.mixed(1, true);
        for _ in 0..5 {
            fixture.mixed(8, false);
            fixture.save(Retention::default()).unwrap();
            fixture.run_jobs(keep(2)).unwrap();
        }
    }
    assert_eq!(fixture.restart_and_read(), (Index::new(2), 2));
}

#[test]
fn a_restart_remembers_what_was_written_since_the_checkpoint() {
    let mut fixture = formed();
    fixture.round(Retention::default()).unwrap();
    fixture.mixed(10, true);
    fixture.restart_with_files();
    let (mut schedule, slot) = (fixture.store().schedule(), fixture.log.slot());
    assert!(!schedule.begins(slot, 11, 5_000) && !schedule.begins(slot, 10, 10_000));
    assert!(schedule.begins(slot, 10, 5_000));
}

#[test]
fn a_crash_at_any_file_loses_no_value() {
    for writes in 0..30 {
        let mut fixture = formed();
        fixture.files.writes_left = Some(writes);
        while fixture.round(Retention::default()).is_ok() {}
        fixture.files.writes_left = None;
        for _ in 0..2 {
            // A cut may have been left without its checkpoint.
            assert_eq!(fixture.restart_and_read().1, fixture.log.count(), "after {writes} writes");
            fixture.mixed(20, true);
            fixture.run_jobs(Retention::default()).unwrap();
            fixture.mixed(1, true);
        }
    }
}

#[test]
fn nothing_is_deleted_that_another_learner_needs() {
    let mut fixture = formed();
    for _ in 0..10 {
        fixture.round(Retention::default()).unwrap();
    }
    let start = fixture.store().start().clone();
    fixture.store.as_mut().unwrap().hold(Some(start.cut.slot));
    for _ in 0..10 {
        fixture.round(keep(5)).unwrap();
    }
    assert_eq!(fixture.store().start(), &start);
    fixture.store.as_mut().unwrap().hold(None);
    fixture.round(Retention::default()).unwrap();
    assert!(start.is_before(fixture.store().start()));
}

#[test]
fn a_transfer_brings_the_values_and_any_changed_byte_is_noticed() {
    let mut sender = formed();
    for _ in 0..6 {
        sender.round(Retention::default()).unwrap();
    }
    let (slot, bytes) = (sender.store().deleted().slot, sender.transfer());
    let check = |bytes: &[u8]| Transfer::check(slot, &|at, length| Ok(part_at(bytes, at, length)));
    let mut fixture = formed();
    let (transfer, mut store) = (check(&bytes).unwrap(), fixture.store.take().unwrap());
    let read = |offset, length| Ok(part_at(&bytes, offset, length));
    fixture.log = store.unpack(&mut fixture.files, &transfer, &read).unwrap().state_machine;
    assert!(store.next_chore(Retention::default(), 0).is_none(), "it would delete the volumes");
    fixture.store = store.restore(&mut fixture.files, &fixture.log.snapshot(), 5).ok();
    assert_eq!(fixture.restart_and_read(), (Index::FIRST, sender.store().deleted().index.get()));

    let noticed = (0..bytes.len()).step_by(3).filter(|at| {
        let mut changed = bytes.clone();
        changed[*at] ^= 1;
        assert!(check(&bytes[..*at]).is_none(), "{at} bytes");
        // Only a change in the padding between two batches may go unnoticed.
        check(&changed).is_none() || bytes[*at] == 0
    });
    assert_eq!(noticed.count(), bytes.len().div_ceil(3));
}

#[test]
fn holes_show_as_soon_as_readers_use_a_transfer() {
    let mut sender = formed();
    for _ in 0..6 {
        sender.round(Retention::default()).unwrap();
    }
    let (slot, bytes) = (sender.store().deleted().slot, sender.transfer());
    let read = |offset, length| Ok(part_at(&bytes, offset, length));
    let mut reception = crate::paxos::log_file::Reception::beside(0);
    let kept = bytes.chunks(1).filter(|byte| reception.add(byte)).count();
    assert_eq!(u64::try_from(kept), Ok(sender.store().start().source_of(0).1));
    let transfer = reception.check(slot, &read, &(0..u64::MAX)).unwrap();

    let mut fixture = formed();
    let mut store = fixture.store.take().unwrap();
    let start = store.unpack(&mut fixture.files, &transfer, &read).unwrap().start;

    assert_ne!(start.holes().count(), 0);
    assert_eq!(store.condition().holes.len(), start.holes().count());
}

#[test]
fn a_transfer_with_the_values_of_another_list_is_refused() {
    let transfer = |text| {
        let mut fixture = formed();
        fixture.deliver_batch(&[write(1, 1000, &[text])]);
        for _ in 0..6 {
            fixture.round(Retention::default()).unwrap();
        }
        let (_, before) = fixture.store().start().source_of(0);
        (fixture.store().deleted().slot, fixture.transfer(), usize::try_from(before).unwrap())
    };
    let ((slot, one, before), (_, other, _)) = (transfer("a"), transfer("b"));
    let check = |bytes: &[u8]| Transfer::check(slot, &|at, length| Ok(part_at(bytes, at, length)));
    assert!(check(&one).is_some() && check(&other).is_some());
    assert!(check(&[&one[..before], &other[before..]].concat()).is_none());
}

// Helpers.

fn formed() -> Fixture {
    let mut fixture = Fixture::formed();
    fixture.raise_format();
    fixture.store = fixture.store.take().map(|store| store.with_key_segments(2));
    fixture
}

/// A reader for the segments and value files of a fixture, as they are at one moment.
struct TestReader(Disk, BTreeMap<u64, Vec<u8>>);

impl LogReader for TestReader {
    fn batch_at(&self, position: Position) -> Result<Option<Frame>, JournalError> {
        find_batch(position, |offset, length| match ValueFile::number_of(position.generation) {
            Some(number) => Ok(part_at(&self.1[&number], offset, length)),
            None => self.0.read(position.generation, offset, length),
        })
    }
}

impl Fixture {
    /// Delivers five slots with keys and values, writes a checkpoint, and runs all due background
    /// jobs.
    fn round(&mut self, retention: Retention) -> Result<(), StorageError> {
        self.mixed(5, true);
        self.save(retention)?;
        self.run_jobs(retention)
    }

    /// Delivers slots that each write a key. With `has_values`, each slot also has the same write
    /// of a value twice, which adds the value once.
    fn mixed(&mut self, slots: usize, has_values: bool) {
        for _ in 0..slots {
            let number = 2 * self.log.slot().get();
            let mut commands = vec![put(1, number, "key", SECRET)];
            commands.extend(vec![write(1, number + 1, &["value"]); 2 * usize::from(has_values)]);
            self.deliver_batch(&commands);
        }
    }

    fn deliver_batch(&mut self, commands: &[crate::types::Command]) {
        let slot = self.log.slot().next();
        let delivered = self.log.deliver(slot, ballot(5, 1), Batch::of(commands)).unwrap();
        let stored = self.store.take().unwrap().append(&[Entry { delivered, at_ms: slot.get() }]);
        self.store = Some(stored.unwrap().0);
    }

    fn run_jobs(&mut self, retention: Retention) -> Result<(), StorageError> {
        let store = self.store.as_mut().unwrap();
        while let Some(mut job) = store.next_chore(retention, self.log.slot().get()) {
            let reader = TestReader(self.disk.clone(), self.files.volumes.clone());
            while job.step(&mut self.files, &reader)? {}
            store.finish_chore(job);
        }
        Ok(())
    }

    /// Returns the complete transfer that another learner would receive.
    fn transfer(&self) -> Vec<u8> {
        let (start, mut bytes) = (self.store().start(), Vec::new());
        loop {
            let part = match start.source_of(u64::try_from(bytes.len()).unwrap()).0 {
                TransferSource::Start(head) => part_at(&head, 0, 20),
                TransferSource::Volume(value_file, at) => part_at(
                    &self.files.volumes[&ValueFile::number_of(value_file).unwrap()],
                    at,
                    100,
                ),
                TransferSource::Snapshot(at) => part_at(&self.files.snapshots[&start.cut], at, 100),
            };
            if part.is_empty() {
                return bytes;
            }
            bytes.extend_from_slice(&part);
        }
    }

    /// Restarts, and verifies the values that the marks lead to. Returns the index of the first
    /// value, and the number of values.
    fn restart_and_read(&mut self) -> (Index, u64) {
        let kept = self.restart_with_files();
        self.store = self.store.take().map(|store| store.with_key_segments(2));
        assert_eq!(kept.state.unwrap().1, self.log);
        let mut marks = Marks::default();
        for mark in kept.marks {
            marks.add(mark);
        }
        marks.begin_at(self.store().start(), self.log.slot());
        let reader = TestReader(self.disk.clone(), self.files.volumes.clone());
        let ends = marks.all().iter().skip(1).map(|mark| mark.slot);
        let mut check = ListCheck::before(&self.log);
        for (mark, end) in marks.all().iter().zip(ends.chain([Slot::next(self.log.slot())])) {
            let read = reader.scan_before(*mark, end, |entry| {
                check.add(&entry);
                true
            });
            read.unwrap();
        }
        assert!(check.leads_to(&self.log));
        check.found().unwrap()
    }
}
