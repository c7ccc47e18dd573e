//! Tests of intact, truncated and damaged backups.

use std::assert_matches;

use paxosd_core::backup::{Backup, BackupError, end_part, slots_part};
use paxosd_core::paxos::log_file::StoredEntry;
use paxosd_core::paxos::state_machine::StateMachine;

use crate::fixture::{backup_of, deliver};

/// The lengths of the magic number at the start of a backup, and of the header of each part.
const MAGIC_BYTES: usize = 8;
const HEADER_BYTES: usize = 9;

fn read_all(bytes: &[u8]) -> Result<StateMachine, BackupError> {
    let mut backup = Backup::open(bytes)?;
    while backup.slots()?.is_some() {}
    Ok(backup.log().clone())
}

#[test]
fn a_backup_contains_the_whole_state() {
    for slots in [0, 1, 8] {
        let (bytes, state_machine) = backup_of(slots);
        assert_eq!(read_all(&bytes).unwrap(), state_machine, "{slots} slots");
    }
}

#[test]
fn a_backup_that_was_cut_is_refused_with_its_end() {
    let (bytes, _) = backup_of(5);
    for length in 1..bytes.len() {
        let error = read_all(&bytes[..length]).unwrap_err();
        let end = u64::try_from(length).unwrap();
        assert_matches!(error, BackupError::Cut { at } if at == end, "{length}: {error}");
    }
    assert_matches!(read_all(&[]), Err(BackupError::Foreign));
}

#[test]
fn a_changed_byte_is_found_with_its_part() {
    let (bytes, _) = backup_of(5);
    for changed in 0..bytes.len() {
        let mut bytes = bytes.clone();
        bytes[changed] ^= 0x10;
        match read_all(&bytes).unwrap_err() {
            BackupError::Foreign => assert!(changed < MAGIC_BYTES),
            BackupError::Damaged { at, .. } => assert!(at <= u64::try_from(changed).unwrap()),
            // The length of a part was changed.
            BackupError::Cut { at } => assert_eq!(at, u64::try_from(bytes.len()).unwrap()),
            other @ (BackupError::Io(_) | BackupError::Newer(_)) => {
                panic!("{changed}: {other}")
            }
        }
    }
}

#[test]
fn parts_that_are_missing_repeated_or_added_are_noticed() {
    let (bytes, state_machine) = backup_of(3);
    let mut after = state_machine;
    let more = slots_part(vec![StoredEntry::from(&deliver(&mut after))]);
    let (without_end, end) = bytes.split_at(bytes.len() - end_part().len());
    let packed = u32::from_le_bytes(*bytes[MAGIC_BYTES + 1..].first_chunk().unwrap());
    let (head, _) =
        without_end.split_at(MAGIC_BYTES + HEADER_BYTES + usize::try_from(packed).unwrap());
    let cases = [
        ("no slots", [head, end].concat()),
        ("one more slot", [without_end, &more, end].concat()),
        ("a slot again", [without_end, &without_end[head.len()..], end].concat()),
        ("something after the end", [&bytes, &b"x"[..]].concat()),
    ];
    for (case, bytes) in cases {
        let found = read_all(&bytes);
        assert_matches!(found, Err(BackupError::Damaged { .. }), "{case}: {found:?}");
    }
}
