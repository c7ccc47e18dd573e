//! Tests of long reads, which are scanned, and of short ones.

use std::cell::Cell;

use proptest::option;
use proptest::prelude::*;

use super::*;

proptest! {
    #[test]
    fn a_scan_returns_the_same_result_as_a_range(
        store in any_store(),
        range in any_range(),
        bytes_max in 1..600_usize,
    ) {
        let answer = scan_to_end(&store, &range, bytes_max, &mut PageCounts::default());
        prop_assert_eq!(answer, store.range(&range));
    }

    #[test]
    fn cached_counts_change_no_page(store in any_store(), mut range in any_range()) {
        let mut counts = PageCounts::default();
        loop {
            let page = scan_to_end(&store, &range, 300, &mut counts);
            prop_assert_eq!(&page, &store.range(&range));
            let Ok(RangeResult { entries, has_more: true, .. }) = page else { break };
            // Only a page in the order of the keys has a next one.
            if range.sort.is_some() {
                break;
            }
            let next = Bytes::from([entries.last().unwrap().key().as_bytes(), &[0]].concat());
            range.keys = match range.keys {
                KeyRange::Between(_, end) => KeyRange::Between(next, end),
                KeyRange::From(_) | KeyRange::One(_) => KeyRange::From(next),
            };
        }
    }
}

#[test]
fn the_count_of_the_next_page_is_cached_only_for_the_same_revision() {
    let mut store = numbered_store(100, 1);
    let mut counts = PageCounts::default();
    let page =
        |first: &'static [u8]| Range { limit: Some(10), ..Range::of(KeyRange::From(first.into())) };
    scan_to_end(&store, &page(b"k"), 1000, &mut counts).unwrap();
    let (second, at) = (page(b"k00009\0"), Some(store.revision()));
    assert_eq!(counts.get(&store, &second), Some(90));

    // The scan trusts the cached count, and does not walk the rest of the range.
    let (_, extent, _) = Scan::begin(store.clone(), second.clone(), Some(1234), |_| 0).unwrap();
    assert_eq!(extent.count, 1234);

    put(&mut store, "later", "");
    assert_eq!(counts.get(&store, &second), None);
    assert_eq!(counts.get(&store, &Range { at, ..second }), Some(90));
}

#[test]
fn a_filter_that_lets_few_keys_through_gives_empty_parts() {
    let mut store = numbered_store(10_000, 1);
    put(&mut store, "z", "last");
    let modified = Window { first: Some(store.revision()), last: None };
    let measured = Cell::new(0);
    let measure = |_: &Entry| u64::from(measured.replace(measured.get() + 1) == 0);
    let (mut scan, extent, _) =
        Scan::begin(store, Range { modified, ..all() }, None, measure).unwrap();
    let parts: Vec<usize> =
        std::iter::from_fn(|| scan.next_part(1 << 20)).map(|it| it.len()).collect();
    assert_eq!((parts, extent.count, extent.bytes), (vec![0, 0, 1], 10_001, 1));
}

#[test]
fn a_scan_ends_when_it_may_keep_more_than_128_mib_of_dropped_values() {
    let value = "v".repeat(1 << 20);
    let mut store = Store::default();
    store.apply(&Request::Limit(Limits { history_bytes: 0, ..Limits::raised() })).unwrap();
    let begin = |store: &Store| Scan::begin(store.clone(), all(), None, |_| 0).unwrap().0.age();
    let of_empty_store = begin(&store);
    for number in 0..130 {
        put(&mut store, &format!("k{number}"), &value);
    }
    let scan = begin(&store);
    let mut pieces = store.pieces();
    let mut restoring = Restoring::begin(&pieces.next().unwrap()).unwrap();
    pieces.for_each(|piece| restoring.add(piece).unwrap());
    assert!(scan.keeps_too_much(&restoring.finish().unwrap()), "a snapshot drops everything");
    let too_much_after = (1..=130).find(|number| {
        put(&mut store, &format!("k{}", number - 1), "");
        scan.keeps_too_much(&store)
    });
    assert_eq!(too_much_after, Some(128));
    assert!(!begin(&store).keeps_too_much(&store));
    assert!(!of_empty_store.keeps_too_much(&store), "it holds nothing");
}

#[test]
fn a_lookup_is_short_by_its_keys_and_by_its_bytes() {
    let is_short = |store: &Store, range: Range| {
        let alone = store.is_short(&Lookup::Range(range.clone()), 10_000);
        let nested = Txn::of(vec![Op::Txn(Txn::of(vec![Op::Range(range)]))]);
        assert_eq!(store.is_short(&Lookup::Txn(nested), 10_000), alone);
        alone
    };
    assert!(is_short(&numbered_store(256, 1), all()));
    assert!(
        !is_short(&numbered_store(257, 1), Range { limit: Some(1), ..all() }),
        "it counts all keys"
    );
    let long = numbered_store(10, 1000);
    assert!(!is_short(&long, all()));
    assert!(is_short(&long, Range { content: Content::Keys, ..all() }));
    assert!(!is_short(&numbered_store(3, 1), Range { at: Some(Revision::new(2)), ..all() }));
    let sort = Some(Sort { by: SortBy::Value, is_descending: false });
    assert!(
        !is_short(&long, Range { content: Content::Keys, sort, ..all() }),
        "it reads the values"
    );
    assert!(!long.is_short(&Lookup::Hash(None), 10_000));
}

#[test]
fn a_transaction_that_only_reads_counts_keys_and_values_alone() {
    // Each key with its value has 1024 bytes.
    let mut store = numbered_store(4096, 1018);
    let read = Txn::of(vec![Op::Range(all())]);
    assert!(store.read(&read).is_ok());
    let write = Txn::of(vec![Op::Range(all()), Op::Put(Put::new("a", ""))]);
    assert_eq!(
        store.apply(&Request::Txn(write)),
        Err(Refusal::AnswerTooLarge),
        "as in all formats"
    );
    put(&mut store, "l", "");
    assert_eq!(store.read(&read), Err(Refusal::AnswerTooLarge));
}

/// Reads `range` part by part, and checks the size that the first pass has measured.
fn scan_to_end(
    store: &Store,
    range: &Range,
    bytes_max: usize,
    counts: &mut PageCounts,
) -> Result<RangeResult, Refusal> {
    let measure = |entry: &Entry| to_u64(entry.key().as_bytes().len());
    let known = counts.get(store, range);
    let (mut scan, extent, next) = Scan::begin(store.clone(), range.clone(), known, measure)?;
    if let Some(next) = next {
        counts.insert(next);
    }
    let mut entries: Vec<Entry> =
        std::iter::from_fn(|| scan.next_part(bytes_max)).flatten().collect();
    assert_eq!(entries.iter().map(measure).sum::<u64>(), extent.bytes);
    if !scan.has_values() {
        entries = entries.iter().map(Entry::without_value).collect();
    }
    Ok(RangeResult { entries, has_more: extent.has_more, count: extent.count })
}

fn all() -> Range {
    Range::of(KeyRange::prefix(Bytes::new()))
}

/// Returns a store with `keys` keys of six bytes each, whose values have `length` bytes.
fn numbered_store(keys: usize, length: usize) -> Store {
    let (mut store, value) = (Store::default(), "v".repeat(length));
    for number in 0..keys {
        put(&mut store, &format!("k{number:05}"), &value);
    }
    store
}

fn any_key() -> impl Strategy<Value = Bytes> {
    prop::collection::vec(0..3_u8, 1..4).prop_map(Bytes::from)
}

fn any_store() -> impl Strategy<Value = Store> {
    prop::collection::vec((any_key(), option::weighted(0.8, "[a-c]{0,3}")), 0..60).prop_map(
        |changes| {
            let mut store = Store::default();
            for (key, value) in changes {
                let op = match value {
                    Some(value) => Op::Put(Put::new(key, value)),
                    None => {
                        Op::Delete(Delete { keys: KeyRange::One(key), returns_previous: false })
                    }
                };
                store.apply(&Request::Txn(Txn::of(vec![op]))).unwrap();
            }
            store
        },
    )
}

fn any_range() -> impl Strategy<Value = Range> {
    let revision = || option::weighted(0.2, (1..50_u64).prop_map(Revision::new));
    let window = || (revision(), revision()).prop_map(|(first, last)| Window { first, last });
    let keys = prop_oneof![
        any_key().prop_map(KeyRange::One),
        any_key().prop_map(KeyRange::From),
        (any_key(), any_key()).prop_map(|(first, end)| KeyRange::Between(first, end)),
    ];
    let by = prop::sample::select(&[SortBy::Key, SortBy::Modified, SortBy::Value][..]);
    let sort = (by, any::<bool>()).prop_map(|(by, is_descending)| Sort { by, is_descending });
    let content = prop::sample::select(&[Content::Whole, Content::Keys, Content::Count][..]);
    (
        keys,
        revision(),
        option::of(1..8_u64),
        option::weighted(0.3, sort),
        window(),
        window(),
        content,
    )
        .prop_map(|(keys, at, limit, sort, modified, created, content)| Range {
            keys,
            at,
            limit,
            sort,
            modified,
            created,
            content,
        })
}
