//! Tests of history, compaction and watches. Many of these cases were bugs in etcd.

use super::*;

/// The events of all keys from the revision `from` on, as text with their revisions.
fn events(store: &Store, from: u64) -> Result<Vec<(u64, String)>, Refusal> {
    let events = store.events(&Watch::of(all()), revision(from), usize::MAX)?;
    let text = |event: &Event| {
        let text = texts(std::slice::from_ref(&event.entry)).remove(0);
        (event.entry.modified().get(), text)
    };
    Ok(events.events.iter().map(text).collect())
}

fn compact(store: &mut Store, to: u64) -> Result<RequestResult, Refusal> {
    store.apply(&Request::Compact(revision(to)))
}

#[test]
fn every_revision_can_be_read_until_it_is_compacted() {
    let mut store = store(&[("a", "1"), ("b", "1"), ("a", "2")]);
    delete(&mut store, one("a"));
    put(&mut store, "a", "3");
    let states = |store: &Store| (0..8).map(|number| at(store, number)).collect::<Vec<_>>();
    let text = |keys: &[&str]| Ok(keys.iter().map(|it| (*it).to_owned()).collect());
    let mut expected = vec![
        text(&[]),
        text(&[]),
        text(&["a=1"]),
        text(&["a=1", "b=1"]),
        text(&["a=2", "b=1"]),
        text(&["b=1"]),
        text(&["a=3", "b=1"]),
        Err(Refusal::FutureRevision),
    ];
    assert_eq!(states(&store), expected);
    for to in 1..=6 {
        compact(&mut store, to).unwrap();
        expected[usize::try_from(to).unwrap() - 1] = Err(Refusal::Compacted);
        assert_eq!(states(&store), expected, "compacted at {to}");
        assert_eq!(compact(&mut store, to), Err(Refusal::Compacted));
    }
    assert_eq!(compact(&mut store, 7), Err(Refusal::FutureRevision));
}

#[test]
fn the_versions_of_a_key_end_where_the_history_does() {
    let mut store = store(&[("a", "1"), ("ab", "1"), ("a", "2")]);
    delete(&mut store, one("a"));
    put(&mut store, "a", "3");
    put(&mut store, "b", "1");
    let versions = |store: &Store, before: u64| {
        let found: Vec<_> = store.versions_of(b"a", revision(before)).cloned().collect();
        texts(&found).join(" ")
    };
    assert_eq!(versions(&store, u64::MAX), "a=3 a deleted a=2 a=1");
    assert_eq!([5, 3, 2, 0].map(|before| versions(&store, before)), ["a=2 a=1", "a=1", "", ""]);
    assert_eq!(store.versions_of(b"", revision(9)).count(), 0);
    for (to, left) in
        [(3, "a=3 a deleted a=2 a=1"), (4, "a=3 a deleted a=2"), (5, "a=3"), (7, "a=3")]
    {
        compact(&mut store, to).unwrap();
        assert_eq!(versions(&store, u64::MAX), left, "compacted at {to}");
        store.free(u64::MAX);
        assert_eq!(versions(&store, u64::MAX), left, "freed before {to}");
    }
}

#[test]
fn a_deletion_in_the_compacted_revision_still_reaches_a_watch_from_there() {
    // Lost by etcd: issues 18089 and 19179.
    let mut store = store(&[("a", "1")]);
    delete(&mut store, one("a"));
    put(&mut store, "b", "1");
    compact(&mut store, 3).unwrap();
    let expected = [(3, "a deleted".to_owned()), (4, "b=1".to_owned())];
    assert_eq!(events(&store, 3).unwrap(), expected);
    assert_eq!(events(&store, 2), Err(Refusal::Compacted));
    let restored = Store::decode(store.to_bytes()).unwrap();
    assert_eq!(events(&restored, 3).unwrap(), expected);
    compact(&mut store, 4).unwrap();
    assert_eq!(events(&store, 4).unwrap(), expected[1..]);
    assert_eq!(at(&store, 4).unwrap(), ["b=1"]);
}

#[test]
fn a_transaction_that_reads_a_compacted_revision_writes_nothing() {
    // In etcd, such a transaction was applied by some members only: issue 18667.
    let mut store = store(&[("a", "1"), ("a", "2"), ("a", "3")]);
    compact(&mut store, 4).unwrap();
    let before = store.clone();
    let range = Range { at: Some(revision(3)), ..Range::of(all()) };
    let txn = Txn::of(vec![put_op("b", "1"), Op::Range(range)]);
    assert_eq!(apply(&mut store, txn), Err(Refusal::Compacted));
    assert_eq!(store, before);
}

#[test]
fn a_watch_that_begins_in_the_future_gets_nothing_older() {
    // etcd sent old events and progress: issues 20221 and 20418.
    let mut store = store(&[("a", "1")]);
    let next = |store: &Store, from: u64| {
        let events = store.events(&Watch::of(all()), revision(from), usize::MAX).unwrap();
        (events.events.len(), events.next.get(), events.through.map(Revision::get))
    };
    assert_eq!(next(&store, 3), (0, 3, Some(2)));
    assert_eq!(next(&store, 5), (0, 5, None));
    for expected in [(0, 5, None), (0, 5, Some(4)), (1, 6, Some(5))] {
        put(&mut store, "a", "2");
        assert_eq!(next(&store, 5), expected);
    }
}

#[test]
fn a_slow_watch_gets_everything_in_order_and_no_revision_in_parts() {
    // etcd lost events of slow watches, and announced progress before the events: issues 17529 and
    // 15220. After a partition it went back in time: issue 15271.
    let mut store = Store::default();
    for number in 0..50 {
        let (one, other) = (format!("a{number}"), format!("b{number}"));
        write(&mut store, vec![put_op(&one, "1"), put_op(&other, "1")]);
    }
    let mut behind = store.clone();
    put(&mut store, "c", "1");
    let (mut next, mut seen) = (revision(2), Vec::new());
    while next <= store.revision() {
        let page = store.events(&Watch::of(all()), next, 600).unwrap();
        assert_eq!(page.through, Some(page.next.previous()));
        assert!(
            page.events.iter().all(|event| (next..page.next).contains(&event.entry.modified()))
        );
        assert!(page.next > next && page.events.len() <= 4);
        seen.extend(page.events.into_iter().map(|event| event.entry));
        next = page.next;
    }
    assert_eq!(seen.len(), 101);
    assert!(seen.windows(2).all(|pair| pair[0].modified() <= pair[1].modified()));
    // A learner that lags returns no events, and does not move the watch back.
    let page = behind.events(&Watch::of(all()), next, 600).unwrap();
    assert_eq!((page.events.len(), page.next, page.through), (0, next, None));
    put(&mut behind, "c", "1");
    assert_eq!(behind.events(&Watch::of(all()), next, 600).unwrap().through, Some(revision(52)));
}

#[test]
fn a_key_that_is_read_and_written_in_one_transaction_has_one_event() {
    // etcd once produced two events for such a key: issue 17247.
    let mut store = store(&[("a", "1")]);
    let range = || Op::Range(Range::of(all()));
    write(&mut store, vec![range(), put_op("a", "2"), range()]);
    assert_eq!(events(&store, 3).unwrap(), [(3, "a=2".to_owned())]);
}

#[test]
fn an_event_has_the_version_before_it_unless_that_is_compacted() {
    let mut store = store(&[("a", "1"), ("a", "2")]);
    delete(&mut store, one("a"));
    let previous = |store: &Store, from: u64, puts| {
        let watch = Watch { with_previous: true, puts, ..Watch::of(one("a")) };
        let events = store.events(&watch, revision(from), usize::MAX).unwrap().events;
        let previous = |event: Event| event.previous.map(|entry| texts(&[entry]).remove(0));
        events.into_iter().map(previous).collect::<Vec<_>>()
    };
    let text = |text: &str| Some(text.to_owned());
    assert_eq!(previous(&store, 2, true), [None, text("a=1"), text("a=2")]);
    assert_eq!(previous(&store, 2, false), [text("a=2")]);
    compact(&mut store, 3).unwrap();
    assert_eq!(previous(&store, 3, true), [None, text("a=2")]);
}

#[test]
fn a_watch_finds_its_first_revision_anywhere_in_a_long_history() {
    let mut store = Store::default();
    let limits = Limits { history_revisions: 5_000, ..Limits::default() };
    store.apply(&Request::Limit(limits)).unwrap();
    let mut copy = store.clone();
    for number in 2..=20_000 {
        assert_eq!(put(&mut store, "a", &number.to_string()), revision(number));
        if number == 12_000 {
            copy = store.clone();
        }
    }
    for (store, oldest) in [(&store, 15_000), (&copy, 7_000)] {
        assert_eq!(events(store, oldest - 1), Err(Refusal::Compacted));
        for from in (oldest..=oldest + 5_000).step_by(125) {
            assert_eq!(events(store, from).unwrap()[0], (from, format!("a={from}")));
        }
        assert_eq!(events(store, oldest + 5_001), Ok(Vec::new()));
    }
}

#[test]
fn history_is_limited_in_revisions_and_in_bytes() {
    let mut store = Store::default();
    let limits = Limits { history_revisions: 10, ..Limits::default() };
    store.apply(&Request::Limit(limits)).unwrap();
    let mut peak_bytes = 0;
    for number in 0..1_000 {
        put(&mut store, "a", &"x".repeat(100));
        if number > 10 {
            assert_eq!(store.revision().beyond(store.compacted()), 10);
            peak_bytes = peak_bytes.max(store.history_bytes());
        }
    }
    assert!(peak_bytes < 10_000, "{peak_bytes} bytes");
    let limits = Limits { history_bytes: 2_000, ..Limits::default() };
    store.apply(&Request::Limit(limits)).unwrap();
    for _ in 0..100 {
        put(&mut store, "a", &"x".repeat(100));
        assert!(store.history_bytes() <= 2_000);
    }
    assert!(store.revision().beyond(store.compacted()) >= 3);
    compact(&mut store, 1_101).unwrap();
    delete(&mut store, one("a"));
    compact(&mut store, 1_102).unwrap();
    put(&mut store, "b", "1");
    compact(&mut store, 1_103).unwrap();
    delete(&mut store, one("b"));
    assert_eq!(store.bytes(), 0);
}

#[test]
fn a_restored_store_continues_above_the_old_revisions() {
    let mut store = store(&[("a", "1"), ("a", "2")]);
    store.apply(&Request::Skip(revision(1_000))).unwrap();
    assert_eq!(
        (at(&store, 999), at(&store, 1_000)),
        (Err(Refusal::Compacted), Ok(vec!["a=2".into()]))
    );
    assert_eq!(put(&mut store, "a", "3"), revision(1_001));
    assert_eq!(events(&store, 3), Err(Refusal::Compacted));
    assert_eq!(Store::decode(store.to_bytes()).unwrap(), store);
}

#[test]
fn an_import_raises_the_revision_only_if_it_is_not_higher() {
    let mut store = store(&[("a", "1"), ("a", "2")]);
    let before = store.clone();
    store.apply(&Request::Raise(revision(2))).unwrap();
    assert_eq!(store.apply(&Request::Raise(revision((1 << 52) + 1))), Err(Refusal::Malformed));
    assert_eq!(store, before, "the history stays too");
    store.apply(&Request::Raise(revision(3))).unwrap();
    assert_eq!(events(&store, 4), Err(Refusal::Compacted));
    assert_eq!(put(&mut store, "a", "3"), revision(1_000_000_004));
}

#[test]
fn a_result_can_be_rebuilt_until_the_history_is_compacted() {
    // An acknowledged write must not be lost or applied twice: issues 13766 and 14370 of etcd.
    let mut store = store(&[("a", "1")]);
    let before = store.revision();
    let previous = Put { returns_previous: true, ..Put::new("a", "2") };
    let txn = Txn::of(vec![Op::Put(previous), Op::Range(Range::of(all()))]);
    let request = Request::Txn(txn);
    let answer = store.apply(&request).unwrap();
    put(&mut store, "a", "3");
    delete(&mut store, all());
    assert_eq!(store.recall(&request, before).as_ref(), Some(&answer));
    compact(&mut store, 3).unwrap();
    assert_eq!(store.recall(&request, before), None);
}

#[test]
fn a_skip_that_leaves_no_revisions_is_refused() {
    let mut store = Store::default();
    let before = store.clone();
    assert_eq!(store.apply(&Request::Skip(revision(u64::MAX))), Err(Refusal::Malformed));
    assert_eq!(store, before);
    store.apply(&Request::Skip(revision(u64::MAX / 4))).unwrap();
    assert_eq!(Store::decode(store.to_bytes()).as_ref(), Ok(&store));
}

#[test]
fn a_version_that_follows_a_deletion_in_its_revision_outlasts_the_compaction_of_that_deletion() {
    let mut store = store(&[("a", "1")]);
    let clear = Op::Delete(Delete { keys: all(), returns_previous: false });
    write(&mut store, vec![clear, put_op("a", "2")]);
    let compacted = put(&mut store, "b", "1");
    let before = at(&store, compacted.get()).unwrap();
    put(&mut store, "a", "3");
    store.apply(&Request::Compact(compacted)).unwrap();
    store.free(u64::MAX);
    assert_eq!((before.len(), at(&store, compacted.get())), (2, Ok(before)));
}
