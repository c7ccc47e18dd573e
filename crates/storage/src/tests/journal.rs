//! Tests the journal on a real disk: it starts new segments, releases old ones, and finds its
//! records after reopening.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use paxosd_core::paxos::codec::record::{Record, Summary};
use paxosd_core::paxos::journal::{Generation, Journal, Recovery};
use paxosd_core::types::{Batch, FormatVersion, Role, Slot, StorageId};
use uuid::Uuid;

use crate::fixture::{ballot, node};
use crate::segments::{DIRECTORY, SPARE_PREFIX, SPARES_MAX};
use crate::{Directory, Identity, Segments};

#[test]
fn the_journal_works_on_a_disk() {
    let temp = tempfile::tempdir().unwrap();
    let (mut journal, _, recovery) = open(temp.path());
    assert_eq!(recovery, Recovery::default());
    let mut positions = Vec::new();
    for slot in 1..=60 {
        let appended;
        (journal, appended) = journal.append(&[vote(slot)], || summary(slot)).unwrap();
        positions.extend(appended);
    }
    for (slot, position) in (1..).zip(&positions) {
        assert!(journal.read(*position).unwrap().records.contains(&vote(slot)));
    }
    drop(journal);

    let (mut journal, found, recovery) = open(temp.path());
    assert_eq!(found, (1..=60).map(vote).collect::<Vec<_>>());
    assert_eq!((recovery.batches, recovery.torn), (60, None));

    journal.release_votes(Slot::new(40));
    let kept = journal.segments().iter().find(|(_, info)| info.highest_vote > Slot::new(40));
    let kept = kept.unwrap().0;
    assert!(kept > Generation::FIRST);
    for slot in 61..=90 {
        (journal, _) = journal.append(&[vote(slot)], || summary(slot)).unwrap();
    }
    drop(journal);

    let (journal, found, recovery) = open(temp.path());
    assert_eq!(journal.segments().first().unwrap().0, kept);
    assert!(found.contains(&vote(41)) && !found.contains(&vote(1)));
    assert_eq!((found.last(), recovery.torn), (Some(&vote(90)), None));
    drop(journal);

    let files = fs::read_dir(temp.path().join(DIRECTORY)).unwrap();
    let names = files.map(|file| file.unwrap().file_name().into_string().unwrap());
    let spares = names.filter(|name| name.starts_with(SPARE_PREFIX)).count();
    assert!((1..=SPARES_MAX + 1).contains(&spares), "{spares} spares");
}

/// Opens the journal, and returns it with its records, without the summaries.
fn open(path: &Path) -> (Journal<Segments>, Vec<Record>, Recovery) {
    let identity = Identity { cluster: "demo".to_owned(), node: node(4), role: Role::Acceptor };
    let segments = Directory::open(path, &identity).unwrap().segments(4096).unwrap();
    let mut found = Vec::new();
    let opened = Journal::open(segments, None, |_, record| {
        if !matches!(record, Record::Summary(_)) {
            found.push(record);
        }
        Ok(())
    });
    let (journal, recovery) = opened.unwrap();
    (journal, found, recovery)
}

/// A vote that fills a tenth of a segment.
fn vote(slot: u64) -> Record {
    let batch = Batch::from_bytes(Bytes::from(vec![b'v'; 409]));
    Record::Vote { epoch: 1, ballot: ballot(), slot: Slot::new(slot), batch }
}

fn summary(slot: u64) -> Summary {
    Summary::Acceptor {
        storage: StorageId(Uuid::from_u128(5)),
        promised: Some(ballot()),
        trimmed_slot: Slot::ZERO,
        highest_voted: Slot::new(slot),
        epoch: None,
        format: FormatVersion::FIRST,
    }
}
