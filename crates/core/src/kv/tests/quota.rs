//! The quota, the reserve of the history, and compaction that frees memory in steps.

use super::*;

/// Returns a store with this quota. An eighth of the quota is the history's reserve.
fn store_with_quota(max_bytes: u64, history_ms: u64) -> Store {
    let mut store = Store::default();
    store.begin_quota();
    resize(&mut store, max_bytes, history_ms);
    store
}

fn resize(store: &mut Store, max_bytes: u64, history_ms: u64) {
    let (from, to) = (store.quota().unwrap(), Quota { max_bytes, history_ms });
    store.apply(&Request::Resize { from, to }).unwrap();
}

/// Writes a key that counts as 1,000 bytes towards the quota.
fn try_put(store: &mut Store, number: u64) -> Result<TxnResult, Refusal> {
    apply(store, Txn::of(vec![put_op(&format!("k{number:03}"), &"v".repeat(868))]))
}

#[test]
fn only_a_store_without_revisions_gets_two_gibibytes() {
    let (mut new, mut used) = (Store::default(), store(&[("a", "1")]));
    new.begin_quota();
    used.begin_quota();
    assert_eq!((new.usage().total_bytes_max, new.limits().bytes), (2 << 30, 1984 << 20));
    assert_eq!((used.usage().total_bytes_max, used.limits()), (576 << 20, Limits::raised()));
}

#[test]
fn the_history_takes_what_the_keys_leave_and_keeps_its_reserve() {
    let mut store = store_with_quota(80_000, 60_000);
    for _ in 0..200 {
        try_put(&mut store, 0).unwrap();
    }
    assert!((77_000..=79_000).contains(&store.history_bytes()), "{}", store.history_bytes());
    let written = (1..99).take_while(|number| try_put(&mut store, *number).is_ok()).count();
    assert_eq!((written, store.bytes(), store.usage().is_full()), (69, 70_000, true));
    assert!((8_800..=10_000).contains(&store.history_bytes()), "{}", store.history_bytes());
    assert!(try_put(&mut store, 0).is_ok(), "a write that does not grow still fits");
}

#[test]
fn with_zero_retention_the_history_has_only_its_reserve() {
    let mut store = store_with_quota(80_000, 0);
    for _ in 0..200 {
        try_put(&mut store, 0).unwrap();
        assert!(store.history_bytes() <= 10_000);
    }
}

#[test]
fn a_lower_limit_deletes_no_key_and_refuses_no_deletion() {
    let mut store = store_with_quota(80_000, 60_000);
    (0..50).for_each(|number| drop(try_put(&mut store, number).unwrap()));
    resize(&mut store, 16_000, 60_000);
    assert_eq!((store.len(), try_put(&mut store, 50)), (50, Err(Refusal::NoSpace)));
    assert!((1..=2_000).contains(&store.history_bytes()), "the reserve stays");
    delete(&mut store, KeyRange::prefix("k".into()));
    assert!(try_put(&mut store, 50).is_ok());
}

#[test]
fn a_quota_that_has_changed_is_not_replaced() {
    let mut store = store_with_quota(80_000, 0);
    let before = store.clone();
    store.apply(&Request::Resize { from: Quota::NEW, to: Quota::UPGRADED }).unwrap();
    assert_eq!(store, before);
    assert_eq!(Store::decode(store.to_bytes()).unwrap().quota(), before.quota());
}

#[test]
fn a_compaction_takes_effect_at_once_and_frees_memory_invisibly_in_steps() {
    let mut store = store_with_quota(1 << 20, 60_000);
    for number in 0..300 {
        try_put(&mut store, number % 7).unwrap();
        if number % 11 == 0 {
            delete(&mut store, KeyRange::Between("k002".into(), "k005".into()));
        }
    }
    let to = store.revision().previous().previous();
    store.apply(&Request::Compact(to)).unwrap();
    let seen = |store: &Store| {
        let range = Range { at: Some(to), ..Range::of(KeyRange::prefix("k".into())) };
        let events = store.events(&Watch::of(range.keys.clone()), to, usize::MAX);
        (store.history_bytes(), store.to_bytes(), store.range(&range), events)
    };
    let (at_once, mut steps) = (seen(&store), 0);
    while store.has_unfreed() {
        store.free(1);
        steps += 1;
        assert_eq!(seen(&store), at_once, "after {steps} steps");
    }
    assert!(steps > 600 && at_once.0 < 3_000, "{steps} steps, {} bytes", at_once.0);
    assert!(store.versions.freed_memory().bytes > 290_000);
}
