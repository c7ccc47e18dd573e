//! Tests of the estimate of which requests are slow to apply.

use super::*;

#[test]
fn only_a_request_that_visits_many_keys_is_long() {
    let (lease, mut store) = (LeaseId::new(7).unwrap(), store(&[("few/1", ""), ("few/2", "")]));
    assert!(store.work_budget().is_none());
    store.apply(&Request::Grant(Grant { lease, ttl: 3 })).unwrap();
    for number in 0..5000 {
        let put = Put::new(format!("many/{number}"), Bytes::new());
        write(&mut store, vec![Op::Put(Put { lease: Attach::To(lease), ..put })]);
    }
    let is_long = |store: &Store, request| store.work_budget().unwrap().request(&request).is_none();
    let within =
        |prefix: &str| KeyRange::Between(prefix.to_owned().into(), format!("{prefix}~").into());
    let deletion = |prefix| {
        let or_else = vec![Op::Delete(Delete { keys: within(prefix), returns_previous: false })];
        Request::Txn(Txn { compares: Vec::new(), then: Vec::new(), or_else })
    };
    assert!(!is_long(&store, deletion("few/")) && is_long(&store, deletion("many/")));
    let compare = Compare { keys: all(), target: Target::Version(1), relation: Relation::Equal };
    let compares = Txn { compares: vec![compare], then: Vec::new(), or_else: Vec::new() };
    assert!(is_long(&store, Request::Txn(compares)) && is_long(&store, Request::Revoke(lease)));

    // Only the tick that expires the lease is slow.
    let mut seen = Vec::new();
    while store.has_leases() {
        let after = store.ticks();
        let tick = Request::Tick(Tick { after, clock: 1, reading_us: after * 1_000_000 });
        seen.push(is_long(&store, tick.clone()));
        store.apply(&tick).unwrap();
    }
    assert_eq!(seen, [false, false, false, false, false, false, true]);

    // The keys are gone, but the history has them.
    assert!(!is_long(&store, deletion("many/")));
    let old = Range { at: Some(store.revision().previous()), ..Range::of(all()) };
    assert!(is_long(&store, Request::Txn(Txn::of(vec![Op::Range(old)]))));
    let mut work_budget = store.work_budget().unwrap();
    work_budget.is_repeat = true;
    assert!(work_budget.request(&deletion("many/")).is_none());
}

#[test]
fn a_deletion_too_large_for_the_history_keeps_no_deleted_version() {
    let limits = Limits { history_bytes: 3000, ..Limits::default() };
    for (keys, is_kept) in [(2, true), (20, false)] {
        let mut store = Store::default();
        store.apply(&Request::Limit(limits)).unwrap();
        let before = write(&mut store, (0..keys).map(|it| put_op(&it.to_string(), "")).collect());
        let bytes = store.bytes();
        delete(&mut store, all());
        assert_eq!(at(&store, before.get()).is_ok(), is_kept);
        assert_eq!(store.versions.freed_memory().bytes, if is_kept { 0 } else { bytes });
    }
}
