//! Tests how the log is assembled, and which damage is noticed.

use std::assert_matches;

use super::*;
use crate::SavedError;
use crate::stopped::records::{NEW_FILE_BYTES, frame_header};

#[test]
fn the_summary_has_the_ids_the_position_the_term_and_the_revision() {
    let mut member = Member::new("3.6.0");
    member.put("a b");
    member.commit();
    member.files.begin_wal_file();
    member.last.term = 3;
    member.put("c");
    member.files.state(5, 2);
    member.set_database(1, vec![("key", (revision_key(9), Bytes::new()))]);
    let log = member.read().log;
    assert_eq!((log.cluster_id, log.member_id), (77, 1));
    assert_eq!((log.position, log.term, log.revision), (at(3, 3), 5, 9));
    member.set_database(1, vec![("meta", ("scheduledCompactRev".into(), revision_key(12)))]);
    assert_eq!(member.read().log.revision, 12);
}

#[test]
fn only_the_entries_after_the_consistent_index_are_replayed_even_if_uncommitted() {
    let mut member = Member::new("3.5.0");
    member.put("a b");
    member.commit();
    member.put("c");
    member.set_database(1, Vec::new());
    assert_eq!(member.keys(), "b c");
}

#[test]
fn an_entry_replaces_all_entries_from_its_index_on() {
    let mut member = Member::new("3.5.0");
    member.put("a b c d");
    member.last = at(2, 1);
    member.put("x");
    assert_eq!((member.read().log.position, &*member.keys()), (at(2, 2), "a x"));
}

#[test]
fn a_short_last_file_is_refused_if_it_ends_inside_a_record_and_otherwise_reported() {
    let mut member = Member::new("3.5.0");
    member.put("a");
    let intact = member.last_wal().len();
    member.run([Operation::Put(PutRequest { value: vec![1; 2000].into(), ..put("b") })]);
    for length in intact + 1..member.last_wal().len() {
        let mut cut = member.clone();
        cut.last_wal().truncate(length);
        assert_matches!(cut.damage().1, Damage::ShortLastFile { .. }, "{length}");
    }
    assert_eq!(member.read().shortened_file, Some(member.files.last_wal.clone()));
    member.last_wal().resize(10_000, 0);
    assert_eq!(member.read().shortened_file, None);
}

#[test]
fn a_last_file_that_has_outgrown_its_first_length_may_end_inside_a_record() {
    let mut member = Member::new("3.5.0");
    member.put("a");
    let mut file = vec![0; usize::try_from(NEW_FILE_BYTES).unwrap()];
    member.last_wal().extend(frame_header(NEW_FILE_BYTES).to_le_bytes());
    file[..member.last_wal().len()].copy_from_slice(member.last_wal());
    *member.last_wal() = file;
    let stopped = member.read();
    assert_eq!((stopped.log.position, stopped.shortened_file), (at(1, 1), None));
}

#[test]
fn a_torn_record_ends_the_last_file() {
    let mut member = Member::new("3.5.0");
    member.put("a");
    member.run([Operation::Put(PutRequest { value: vec![1; 2000].into(), ..put("b") })]);
    member.put("c");
    member.last_wal().resize(10_000, 0);
    assert_eq!(member.keys(), "a b c");
    member.last_wal()[1024..1536].fill(0);
    assert_eq!(member.keys(), "a");

    let torn_file = member.files.last_wal.clone();
    member.files.begin_wal_file();
    assert_matches!(member.damage(), (file, Damage::Truncated { .. }) if file == torn_file);
}

#[test]
fn no_changed_bit_changes_what_is_replayed_from_a_committed_log() {
    let mut member = Member::new("3.5.0");
    member.put("a b");
    member.files.begin_wal_file();
    member.put("c d");
    member.set_database(4, Vec::new());
    let expected = member.read().log;
    let mut refusals = 0;
    for name in member.files.files.keys().filter(|name| **name != FileName::Database) {
        for bit in 0..member.files.files[name].len() * 8 {
            let mut damaged = member.files.clone();
            damaged.files.get_mut(name).unwrap()[bit / 8] ^= 1 << (bit % 8);
            // A change in the padding is harmless.
            match Stopped::read(&damaged) {
                Ok(stopped) => assert_eq!(stopped.log, expected, "{name:?}, bit {bit}"),
                Err(_) => refusals += 1,
            }
        }
    }
    assert!(refusals > 1000, "{refusals}");
}

#[test]
fn a_file_that_was_truncated_between_two_records_is_noticed() {
    let mut member = Member::new("3.5.0");
    member.put("a");
    let boundary = member.last_wal().len();
    member.put("b");
    let first_file = member.files.last_wal.clone();

    let mut behind_database = member.clone();
    behind_database.last_wal().truncate(boundary);
    behind_database.set_database(2, Vec::new());
    let (file, damage) = behind_database.damage();
    assert!(file == first_file && matches!(damage, Damage::ShortLog { end: 1, committed: 2 }));

    member.files.begin_wal_file();
    member.files.files.get_mut(&first_file).unwrap().truncate(boundary);
    let (_, Damage::BrokenChain { previous }) = member.damage() else { panic!() };
    assert_eq!(FileName::Wal(previous), first_file);
}

#[test]
fn a_follower_whose_database_is_ahead_of_its_log_reports_that_log_and_is_not_replayed() {
    let with_members = |ids: &[u64]| {
        let mut member = Member::new("3.5.0");
        member.change_members(ADD_VOTER, ids);
        member.commit();
        member.set_database(9, Vec::new());
        member.last_wal().resize(64_000_000, 0);
        member
    };
    let follower = with_members(&[1, 2, 3]);
    assert_eq!(follower.read().log.position, at(1, 3));
    let error = follower.replay().unwrap_err();
    assert_matches!(error, StoppedError::File { damage: Damage::ShortLog { .. }, .. });
    assert_matches!(with_members(&[1]).damage().1, Damage::ShortLog { end: 1, committed: 9 });
}

#[test]
fn a_commit_index_beyond_the_log_and_a_gap_are_refused() {
    let mut member = Member::new("3.5.0");
    member.put("a");
    let mut short = member.clone();
    short.files.state(1, 2);
    assert_matches!(short.damage().1, Damage::ShortLog { end: 1, committed: 2 });
    member.last.index = 5;
    member.put("b");
    assert_matches!(member.damage().1, Damage::Gap { index: 6 });
}

#[test]
fn only_files_before_the_last_snapshot_may_be_missing() {
    let mut member = Member::new("3.6.0");
    let mut names = Vec::new();
    for key in ["a", "b", "c", "d"] {
        names.push(member.files.last_wal.clone());
        member.put(key);
        member.commit();
        if key == "b" {
            member.files.snapshot_record(member.last);
        }
        member.files.begin_wal_file();
    }
    member.set_database(2, Vec::new());
    member.files.files.insert(FileName::Wal("0.tmp".to_owned()), vec![1; 100]);
    member.files.files.remove(&names[0]);
    assert_eq!(member.keys(), "c d");
    for name in &names[1..] {
        let mut damaged = member.clone();
        damaged.files.files.remove(name);
        assert_matches!(damaged.damage(), (FileName::WalDirectory, Damage::MissingWalFile));
    }
}

#[test]
fn a_file_of_another_member_is_refused() {
    let mut member = Member::new("3.5.0");
    member.files.metadata.member_id = 2;
    member.files.begin_wal_file();
    assert_matches!(member.damage().1, Damage::OtherMember);
}

#[test]
fn a_received_snapshot_counts_once_it_is_committed_and_brings_its_database() {
    let mut member = Member::new("3.6.0");
    member.put("a b");
    member.files.snapshot_record(at(2, 26));
    assert_eq!((member.read().log.position, &*member.keys()), (at(1, 2), "a b"));

    member.last = at(2, 26);
    member.commit();
    let damage = member.damage();
    assert_matches!(damage, (FileName::Database, Damage::OldDatabase { snapshot_index: 26, .. }));

    let received = FileName::Snap("000000000000001a.snap.db".to_owned());
    member.files.files.insert(received.clone(), database(27, "3.6.0", Vec::new()));
    member.put("c d");
    let stopped = member.read();
    assert_eq!((stopped.log.position, stopped.database), (at(2, 28), received));
    assert_eq!(member.keys(), "d");
}

#[test]
fn a_received_snapshot_replaces_a_log_that_conflicts_with_it() {
    for stale_term in [1, 3] {
        let mut member = Member::new("3.6.0");
        member.last.term = stale_term;
        member.put("a b c d");
        member.files.snapshot_record(at(2, 2));
        member.files.state(4, 2);
        member.set_database(2, Vec::new());
        assert_eq!((member.read().log.position, &*member.keys()), (at(2, 2), ""));
        member.last = at(4, 2);
        member.put("x");
        assert_eq!((member.read().log.position, &*member.keys()), (at(4, 3), "x"));
    }
}

#[test]
fn only_a_running_etcd_may_take_a_snapshot_after_its_database_was_read() {
    let mut member = Member::new("3.6.0");
    member.put("a b");
    member.commit();
    member.files.snapshot_record(member.last);
    member.set_database(1, Vec::new());
    assert_matches!(member.damage().1, Damage::OldDatabase { index: 1, snapshot_index: 2 });
    member.files.is_live = true;
    assert_eq!(member.keys(), "b");
}

#[test]
fn a_truncated_or_missing_database_is_refused() {
    let mut member = Member::new("3.5.0");
    member.files.files.get_mut(&FileName::Database).unwrap().pop();
    assert_matches!(member.damage(), (FileName::Database, Damage::Database(SavedError::Cut)));
    member.files.files.remove(&FileName::Database);
    assert_matches!(member.damage(), (FileName::Database, Damage::Io(_)));
}

#[test]
fn a_version_after_the_known_ones_is_refused() {
    for version in ["3.8.0", "4.0.0"] {
        let error = Stopped::read(&Member::new(version).files).unwrap_err();
        assert_matches!(error, StoppedError::NewerVersion { .. }, "{version}");
    }
}
