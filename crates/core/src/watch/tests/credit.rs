//! Tests of slow callers and large revisions.

use super::*;

const MEGABYTE: usize = 1 << 20;

#[test]
fn two_hundred_stalled_streams_hold_only_their_own_credit_and_delay_no_other() {
    let mut cluster = Cluster::new();
    let streams: Vec<StreamId> = (0..=200).map(|_| cluster.open()).collect();
    for &stream in &streams {
        cluster.watch(stream, "a", None);
    }
    let (&reader, stalled) = streams.split_last().unwrap();

    for revision in 2..8 {
        cluster.apply(&[put("a", MEGABYTE)]);
        assert_eq!(cluster.read_revisions(reader), [revision]);
    }

    assert!(stalled.iter().all(|stream| cluster.unread_bytes(*stream) <= 64 << 10));
    assert!(cluster.client.borrowed_bytes() <= 4 << 20);
    assert_eq!(cluster.read_revisions(stalled[0]), [2, 3, 4, 5, 6, 7]);
}

#[test]
fn a_large_event_comes_in_pieces_although_it_is_compacted_meanwhile() {
    let mut cluster = Cluster::new();
    cluster.apply(&[put("a", MEGABYTE + 1)]);
    let stream = cluster.open();
    let id = cluster.watch(stream, "a", None);
    cluster.apply(&[put("a", MEGABYTE)]);
    let store = &cluster.learners[0].store;
    let (revision, entries) = store.entries_by_revision(Revision::new(3)).next().unwrap();
    let expected = store.changes(revision, entries).events;

    cluster.apply(&[put("b", 1), compact(4)]);

    let notices = cluster.read(stream);
    let begin = Piece::Begin { revision, encoded_len: length_as_u64(expected[0].bytes()) };
    assert_eq!(notices[0], Notice::Piece(id, begin));
    assert!(notices.iter().all(|notice| notice.bytes() <= 16 << 10));
    assert!(events_in(notices) == expected);
}

#[test]
fn a_deletion_of_many_keys_reaches_one_watch_after_the_other() {
    let mut cluster = Cluster::with(Settings { budget_bytes: 0, ..Settings::new(Event::bytes) });
    cluster.apply(&(0..2_000).map(|key| put(&format!("a{key}"), 1)).collect::<Vec<_>>());
    let stream = cluster.open();
    let ids = [cluster.watch(stream, "a", None), cluster.watch(stream, "a", None)];

    cluster.apply(&[delete("a")]);

    let notices = cluster.read(stream);
    let watch_of = |notice: &Notice| {
        let Notice::Piece(id, _) = notice else { panic!("{notice:?}") };
        *id
    };
    let runs = notices.chunk_by(|one, other| watch_of(one) == watch_of(other));
    let mut runs: Vec<_> = runs.map(|it| (watch_of(&it[0]), events_in(it.into()).len())).collect();
    runs.sort_unstable();
    assert_eq!(runs, ids.map(|id| (id, 2_000)));
}

#[test]
fn other_notices_wait_for_the_end_of_a_revision() {
    let mut cluster = Cluster::new();
    let stream = cluster.open();
    let large = cluster.watch(stream, "a", None);
    cluster.apply(&[put("a", MEGABYTE)]);

    let other = cluster.request(stream, "b", None);
    cluster.input(client::Input::Cancel(large));

    let revision = Revision::new(2);
    assert!(cluster.read(stream).ends_with(&[
        Notice::Piece(large, Piece::End),
        Notice::Created(other, revision),
        Notice::Canceled(large, revision),
    ]));
}

#[test]
fn streams_that_stall_in_the_middle_of_a_revision_end_if_the_hub_holds_too_much() {
    let held_bytes_max = 1_500_000;
    let mut cluster = Cluster::with(Settings { held_bytes_max, ..Settings::new(Event::bytes) });
    let [held, too_much, between] = ["a", "a", "b"].map(|prefix| {
        let stream = cluster.open();
        cluster.watch(stream, prefix, None);
        stream
    });
    cluster.apply(&[put("a", MEGABYTE)]);
    cluster.apply(&vec![put("b", 1_000); 100]);

    let has_ended = |it: &Cluster| it.unread[&too_much].contains(&Notice::Ended(Reason::Stalled));
    cluster.wait(SECOND * 29);
    assert!(!has_ended(&cluster));
    cluster.wait(SECOND * 2);
    assert!(has_ended(&cluster));
    assert_eq!(cluster.read_revisions(held), [2]);
    assert_eq!(cluster.read_revisions(between).len(), 100);
}

#[test]
fn streams_borrow_within_the_budget_and_pay_back_when_they_are_idle() {
    let budget_bytes = 100_000;
    let mut cluster = Cluster::with(Settings { budget_bytes, ..Settings::new(Event::bytes) });
    let streams = [cluster.open(), cluster.open()];
    for stream in streams {
        cluster.watch(stream, "a", None);
    }

    cluster.apply(&[put("a", MEGABYTE)]);
    assert_eq!(streams.map(|stream| cluster.read_revisions(stream)), [[2], [2]]);
    assert_eq!(cluster.client.borrowed_bytes(), budget_bytes);

    cluster.wait(SECOND);
    assert_eq!(cluster.client.borrowed_bytes(), 0);
}
