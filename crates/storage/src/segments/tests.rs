//! Tests of segments on real files.

use std::assert_matches;
use std::thread;

use paxosd_core::paxos::acceptor::{AcceptorConfig, Request};
use paxosd_core::paxos::codec::record::{Record, Summary};
use paxosd_core::paxos::durable::Durable;
use paxosd_core::paxos::journal::{Journal, JournalError};
use paxosd_core::paxos::message::ToAcceptor;
use paxosd_core::types::{
    AcceptorId, Ballot, Batch, Epoch, FormatVersion, Incarnation, LearnerId, LogLimits, NodeId,
    ProposerId, Role, Slot, StorageId,
};
use rustix::fs::{Mode, OFlags};

use super::*;
use crate::{Directory, Identity};

#[test]
fn a_new_segment_size_is_used_from_the_next_start_on() {
    let temp = tempfile::tempdir().unwrap();
    let mut written = Vec::new();
    for (run, segment_bytes) in (1..).zip([4096, 16384, 2048]) {
        let mut found = Vec::new();
        let visit = |_, record| {
            found.extend(Some(record).filter(|found| matches!(found, Record::Trim { .. })));
            Ok(())
        };
        let (mut journal, _) =
            Journal::open(open(temp.path(), segment_bytes), None, visit).unwrap();
        assert_eq!(found, written);
        for nth in 0..80 {
            let record = Record::Trim { slot: Slot::new(run * 100 + nth) };
            (journal, _) = journal.append(std::slice::from_ref(&record), summary).unwrap();
            written.push(record);
        }
    }
}

#[test]
fn only_a_torn_batch_is_lost_and_its_file_is_used_again() {
    let corruptions: [fn(&File, u64); 2] = [
        |file, offset| file.write_all_at(b"?", offset + 9).unwrap(),
        |file, offset| file.write_all_at(&[0; 30], offset + 20).unwrap(),
    ];
    for corrupt in corruptions {
        let temp = tempfile::tempdir().unwrap();
        let trims: Vec<_> = (1..4).map(|n| Record::Trim { slot: Slot::new(n) }).collect();
        let (journal, _) = Journal::open(open(temp.path(), 4096), None, |_, _| Ok(())).unwrap();
        let (journal, _) = journal.append(&trims[..1], summary).unwrap();
        let (journal, torn) = journal.append(&trims[1..2], summary).unwrap();
        drop(journal);
        let path = path_of(&temp.path().join(DIRECTORY), Generation::FIRST);
        corrupt(&File::options().write(true).open(path).unwrap(), torn[0].offset);

        let (journal, recovery) =
            Journal::open(open(temp.path(), 4096), None, |_, _| Ok(())).unwrap();
        assert_eq!(recovery.torn.map(|torn| torn.position), Some(torn[0]));
        drop(journal.append(&trims[2..], summary).unwrap());
        let mut found = Vec::new();
        let (_, recovery) = Journal::open(open(temp.path(), 4096), None, |_, record| {
            found.push(record);
            Ok(())
        })
        .unwrap();
        assert_eq!(found[1..], [trims[0].clone(), trims[2].clone()]);
        assert_eq!(recovery.torn, None);
    }
}

/// A test in the core damages every byte of an in-memory journal. This test damages a sample of the
/// bytes in real files, including reused ones.
#[test]
fn a_damaged_file_is_refused_or_loses_at_most_the_last_batch() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path().join(DIRECTORY);
    let (mut journal, _) = Journal::open(open(temp.path(), 512), None, |_, _| Ok(())).unwrap();
    for slot in 1..50 {
        let record = Record::Trim { slot: Slot::new(slot) };
        (journal, _) = journal.append(std::slice::from_ref(&record), summary).unwrap();
        if slot == 30 {
            journal.release_before(Generation::new(4));
        }
    }
    drop(journal);
    let files: Vec<(PathBuf, Vec<u8>)> = list_segments(&dir)
        .unwrap()
        .into_iter()
        .map(|generation| path_of(&dir, generation))
        .map(|path| (path.clone(), fs::read(path).unwrap()))
        .collect();
    let intact = trims(temp.path()).unwrap();
    let (mut cut, mut changed) = (0, 0);
    for (path, bytes) in &files {
        let is_last = Some(path) == files.last().map(|(path, _)| path);
        for offset in (0..bytes.len()).step_by(61) {
            fs::write(path, &bytes[..offset]).unwrap();
            assert!(trims(temp.path()).unwrap_err().to_string().contains("cut short"));
            cut += 1;
            let mut flipped = bytes.clone();
            flipped[offset] ^= 4;
            fs::write(path, &flipped).unwrap();
            match trims(temp.path()) {
                Ok(found) if found == intact => {}
                Ok(found) => assert!(is_last && found == intact[..intact.len() - 1], "{offset}"),
                Err(error) => assert_matches!(error, JournalError::Damaged { .. }),
            }
            changed += 1;
            fs::write(path, bytes).unwrap();
        }
    }
    assert!(cut > 20 && changed > 20 && files.len() > 2);
    assert_eq!(trims(temp.path()).unwrap(), intact);
}

#[test]
fn a_segment_has_its_full_length_from_the_start_and_reads_as_zeros() {
    let temp = tempfile::tempdir().unwrap();
    let mut segments = open(temp.path(), 3 << 20);
    segments.create(Generation::FIRST).unwrap();
    let path = path_of(&temp.path().join(DIRECTORY), Generation::FIRST);
    assert_eq!(fs::metadata(path).unwrap().len(), (3 << 20) + END_MARK_BYTES);
    let bytes = segments.read(Generation::FIRST, 0, 4 << 20).unwrap();
    assert_eq!((bytes.len(), bytes.iter().all(|byte| *byte == 0)), (3 << 20, true));
    assert!(segments.read(Generation::FIRST, 3 << 20, 9).unwrap().is_empty());
    assert!(segments.read(Generation::FIRST.next(), 0, 9).is_err());
}

#[test]
fn a_reader_on_another_thread_sees_what_was_committed() {
    let temp = tempfile::tempdir().unwrap();
    let segments = open(temp.path(), 4096);
    let reader = segments.reader();
    let (journal, _) = Journal::open(segments, None, |_, _| Ok(())).unwrap();
    let record = Record::Trim { slot: Slot::new(7) };
    let (journal, positions) = journal.append(std::slice::from_ref(&record), summary).unwrap();
    let read = thread::spawn(move || reader.read(positions[0])).join().unwrap().unwrap();
    assert_eq!(read.records, [Record::Summary(summary()), record]);
    assert_eq!(journal.read(Position { generation: Generation::FIRST, offset: 0 }).unwrap(), read);
}

#[test]
fn acceptors_write_directly_and_learners_through_the_cache() {
    for role in [Role::Acceptor, Role::Learner] {
        let temp = tempfile::tempdir().unwrap();
        let mut segments = open_as(role, temp.path(), 8192);
        segments.create(Generation::FIRST).unwrap();
        let path = path_of(&temp.path().join(DIRECTORY), Generation::FIRST);
        segments.write(Generation::FIRST, 0, &[1; 100]).unwrap();
        segments.sync(Generation::FIRST).unwrap();
        // Only if the disk supports direct writes.
        let direct = OFlags::WRONLY | OFlags::DIRECT;
        let may_be_direct = rustix::fs::open(&path, direct, Mode::empty()).is_ok();
        let is_direct = segments.current_writer.unwrap().1.is_direct();
        assert_eq!(is_direct, role == Role::Acceptor && may_be_direct, "{role}");
        assert_eq!(fs::read(&path).unwrap()[..100], [1; 100]);
    }
}

#[test]
fn half_written_spares_and_spares_of_another_size_are_deleted() {
    let temp = tempfile::tempdir().unwrap();
    let mut segments = open(temp.path(), 4096);
    segments.create(Generation::FIRST).unwrap();
    drop(segments);
    let dir = temp.path().join(DIRECTORY);
    fs::write(dir.join("spare-90.tmp"), b"half").unwrap();
    drop(open(temp.path(), 8192));
    let mut lengths: Vec<_> = list_names(&dir)
        .unwrap()
        .iter()
        .map(|name| fs::metadata(dir.join(name)).unwrap().len())
        .collect();
    lengths.sort_unstable();
    assert_eq!(lengths, [4096 + END_MARK_BYTES, 8192 + END_MARK_BYTES]);
}

#[test]
fn a_spare_whose_end_is_damaged_is_not_used() {
    let temp = tempfile::tempdir().unwrap();
    let mut segments = open(temp.path(), 4096);
    segments.create(Generation::FIRST).unwrap();
    drop(segments);
    let dir = temp.path().join(DIRECTORY);
    fs::write(dir.join("spare-90"), vec![0; 4096 + 8]).unwrap();
    let mut segments = open(temp.path(), 4096);
    for number in 2..=4 {
        segments.create(Generation::new(number)).unwrap();
        let extent = segments.extent(Generation::new(number)).unwrap();
        assert_eq!(extent, Extent::Whole(4096));
    }
}

#[test]
fn a_segment_that_cannot_be_deleted_is_reported_and_stops_the_recycler() {
    let temp = tempfile::tempdir().unwrap();
    let mut segments = open(temp.path(), 4096);
    for number in 1..=3 {
        segments.create(Generation::new(number)).unwrap();
    }
    let first = path_of(&temp.path().join(DIRECTORY), Generation::FIRST);
    fs::remove_file(&first).unwrap();
    fs::create_dir(&first).unwrap();
    segments.retire(Generation::FIRST).unwrap();
    let has_stopped = (0..1000).any(|_| {
        thread::sleep(Duration::from_millis(1));
        segments.recycler.has_ended()
    });
    assert!(has_stopped);
    let error = segments.retire(Generation::new(2)).unwrap_err();
    assert!(error.to_string().contains("00000000000000000001.seg"), "{error}");
    assert!(segments.create(Generation::new(4)).is_err());
    drop(segments);
    fs::remove_dir(&first).unwrap();
    let left: Vec<_> = open(temp.path(), 4096).segments();
    assert_eq!(left.first(), Some(&Generation::new(2)));
}

#[test]
fn a_full_disk_is_reported_with_the_path_and_the_bytes() {
    let full = io::Error::from(io::ErrorKind::StorageFull);
    let error = DiskError::io_needing_space("write", Path::new("journal/spare-1.tmp"), 4096)(full);
    let message = error.to_string();
    assert_eq!(message, "the disk is full: journal/spare-1.tmp needs 4096 bytes more");
}

#[test]
fn a_journal_full_of_short_votes_takes_its_segments_and_the_spares() {
    const SEGMENT: u64 = 32 << 10;
    let temp = tempfile::tempdir().unwrap();
    let (node, proposer) = (NodeId::new(4).unwrap(), NodeId::new(1).unwrap());
    let identity = Identity { cluster: "demo".to_owned(), node, role: Role::Acceptor };
    let directory = Directory::open(temp.path(), &identity).unwrap();
    let storage = directory.storage_id();
    let config = AcceptorConfig {
        me: AcceptorId(node),
        cluster: "demo".to_owned(),
        storage,
        page_bytes: 1 << 10,
        accept_window_slots: 10,
        trim_slots: 10,
        asks_to_vote: false,
    };
    let (mut durable, _) = Durable::open(config, directory.segments(SEGMENT).unwrap()).unwrap();
    let epoch = Epoch {
        cluster: "demo".to_owned(),
        acceptors: [(AcceptorId(node), storage)].into(),
        learners: [LearnerId(NodeId::new(7).unwrap())].into(),
        limits: LogLimits { idempotency_window: 9, session_window: 9, sessions_max: 9 },
        succession: None,
        machines: None,
    };
    let id = Some(epoch.id());
    let request = |message| [((), Request { from: proposer, epoch: id, message })];
    let ballot = Ballot { round: 1, proposer: ProposerId(proposer), incarnation: Incarnation(1) };
    (durable, _) = durable.turn(request(ToAcceptor::Form { epoch })).unwrap();
    let mut slot = Slot::ZERO;
    while durable.journal_bytes() < 8 * SEGMENT {
        slot = slot.next();
        let (first_unchosen, learner, batch) = (slot, None, Batch::noop());
        let accept = ToAcceptor::Accept { ballot, slot, first_unchosen, learner, batch };
        (durable, _) = durable.turn(request(accept)).unwrap();
    }
    let dir = temp.path().join(DIRECTORY);
    let lengths = list_names(&dir).unwrap().into_iter().map(|it| fs::metadata(dir.join(it)));
    let bytes: u64 = lengths.map(|it| it.map_or(0, |it| it.len())).sum();
    let spares = u64::try_from(SPARES_MAX).unwrap();
    assert!(bytes <= (8 + spares) * (SEGMENT + END_MARK_BYTES), "{bytes} bytes for {slot} votes");
}

#[test]
fn long_and_short_batches_are_replayed_across_segments() {
    let ballot = Ballot::from_proposal_number(101).unwrap();
    let votes = (1..60_u8).map(|nth| {
        let batch = Batch::from_bytes(vec![nth; usize::from(nth % 5) * 9001].into());
        Record::Vote { epoch: 1, ballot, slot: Slot::new(nth.into()), batch }
    });
    let votes: Vec<_> = votes.collect();
    for role in [Role::Acceptor, Role::Learner] {
        let temp = tempfile::tempdir().unwrap();
        let open = || open_as(role, temp.path(), 128 << 10);
        let (mut journal, _) = Journal::open(open(), None, |_, _| Ok(())).unwrap();
        for commit in votes.chunks(7) {
            (journal, _) = journal.append(commit, summary).unwrap();
        }
        drop(journal);
        let mut found = Vec::new();
        let visit = |_, record| {
            found.extend(Some(record).filter(|it| matches!(it, Record::Vote { .. })));
            Ok(())
        };
        assert!(Journal::open(open(), None, visit).unwrap().1.segments > 7);
        assert!(found == votes, "{role:?}");
    }
}

#[test]
fn a_learner_reads_ahead_until_its_last_segment() {
    // The larger segments are read ahead only in part.
    for (segment_bytes, last_bytes) in [(4096, b"old"), (18 << 20, b"new")] {
        let temp = tempfile::tempdir().unwrap();
        let mut segments = open_as(Role::Learner, temp.path(), segment_bytes);
        let all @ [first, second, last] = [1, 2, 3].map(Generation::new);
        let mark = |segments: &mut Segments, generation, text: &[u8]| {
            segments.write(generation, 0, text).unwrap();
            segments.write(generation, segment_bytes - 3, text).unwrap();
        };
        for generation in all {
            segments.create(generation).unwrap();
            mark(&mut segments, generation, b"old");
        }
        segments.on_replay(first);
        segments.on_replay(second);
        mark(&mut segments, second, b"new");
        assert_eq!(segments.read(second, 0, 3).unwrap(), "old");
        assert_eq!(segments.read(second, segment_bytes - 3, 9).unwrap(), last_bytes[..]);
        segments.on_replay(last);
        mark(&mut segments, last, b"new");
        assert_eq!([second, last].map(|it| segments.read(it, 0, 3).unwrap()), ["new"; 2]);
    }
}

/// Opens a journal with segments of 512 bytes, and returns its `Trim` records.
fn trims(path: &Path) -> Result<Vec<Record>, JournalError> {
    let mut found = Vec::new();
    Journal::open(open(path, 512), None, |_, record| {
        found.extend(Some(record).filter(|it| matches!(it, Record::Trim { .. })));
        Ok(())
    })?;
    Ok(found)
}

fn open(path: &Path, segment_bytes: u64) -> Segments {
    open_as(Role::Acceptor, path, segment_bytes)
}

fn open_as(role: Role, path: &Path, segment_bytes: u64) -> Segments {
    let node = NodeId::new(4).unwrap();
    let identity = Identity { cluster: "demo".to_owned(), node, role };
    Directory::open(path, &identity).unwrap().segments(segment_bytes).unwrap()
}

fn summary() -> Summary {
    Summary::Learner {
        storage: StorageId(uuid::Uuid::from_u128(5)),
        epoch: None,
        slot: Slot::ZERO,
        index: paxosd_core::types::Index::ZERO,
        format: FormatVersion::FIRST,
    }
}
