//! Transactions and ranges.

use super::*;

fn compare(key: &str, relation: Relation, target: Target) -> Compare {
    Compare { keys: one(key), relation, target }
}

/// Whether a condition holds.
fn holds(store: &Store, compare: Compare) -> bool {
    let txn = Txn { compares: vec![compare], ..Txn::default() };
    store.read(&txn).unwrap().succeeded
}

#[test]
fn a_revision_counts_transactions_that_changed_something() {
    let mut store = Store::default();
    assert_eq!(store.revision(), revision(1));
    assert_eq!(write(&mut store, vec![put_op("a", "1"), put_op("b", "1")]), revision(2));
    assert_eq!(delete(&mut store, one("missing")), revision(2));
    assert_eq!(write(&mut store, vec![Op::Range(Range::of(all()))]), revision(2));
    assert_eq!(delete(&mut store, all()), revision(3));
}

#[test]
fn a_key_counts_its_versions_and_begins_again_after_a_deletion() {
    let head = |store: &Store| {
        let head = *store.range(&Range::of(one("a"))).unwrap().entries[0].head();
        (head.created.get(), head.modified.get(), head.version)
    };
    let mut store = store(&[("a", "1"), ("b", "1"), ("a", "2")]);
    assert_eq!(head(&store), (2, 4, 2));
    delete(&mut store, one("a"));
    put(&mut store, "a", "3");
    assert_eq!(head(&store), (6, 6, 1));
}

#[test]
fn a_key_that_does_not_exist_has_no_value_and_0_for_the_rest() {
    let store = store(&[("a", "")]);
    for relation in [Relation::Equal, Relation::NotEqual, Relation::Less, Relation::Greater] {
        assert!(!holds(&store, compare("b", relation, Target::Value(Bytes::new()))));
    }
    for target in [Target::Created(0), Target::Modified(0), Target::Version(0), Target::Lease(0)] {
        assert!(holds(&store, compare("b", Relation::Equal, target)));
    }
    assert!(holds(&store, compare("a", Relation::Equal, Target::Value(Bytes::new()))));
    assert!(holds(&store, compare("a", Relation::Greater, Target::Created(-1))));
}

#[test]
fn all_keys_of_a_range_must_fulfil_a_condition() {
    let store = store(&[("a1", "x"), ("a2", "x"), ("b", "y")]);
    let target = Target::Value(Bytes::from_static(b"x"));
    let of = |keys| Compare { keys, relation: Relation::Equal, target: target.clone() };
    assert!(holds(&store, of(KeyRange::prefix("a".into()))));
    assert!(!holds(&store, of(all())));
}

#[test]
fn compares_see_the_state_before_the_transaction_and_ranges_what_it_wrote() {
    let mut store = store(&[("a", "old")]);
    let inner = Txn {
        compares: vec![compare("a", Relation::Equal, Target::Value("old".into()))],
        then: vec![Op::Range(Range::of(all())), put_op("b", "then")],
        or_else: vec![put_op("b", "else")],
    };
    let answer = apply(&mut store, Txn::of(vec![put_op("a", "new"), Op::Txn(inner)])).unwrap();
    let OpResult::Txn(inner) = &answer.answers[1] else { panic!("{answer:?}") };
    let OpResult::Range(range) = &inner.answers[0] else { panic!("{inner:?}") };
    assert_eq!(texts(&range.entries), ["a=new"]);
    assert_eq!(read(&store, &Range::of(all())).unwrap(), ["a=new", "b=then"]);
}

#[test]
fn a_refused_transaction_changes_nothing() {
    let mut store = store(&[("a", "1"), ("b", "1")]);
    let mut limited = store.clone();
    let put_missing = |value, lease| {
        let key = Bytes::from_static(b"missing");
        Op::Put(Put { key, value, lease, returns_previous: false })
    };
    let lease = Attach::To(LeaseId::new(7).unwrap());
    let at = |number| Op::Range(Range { at: Some(revision(number)), ..Range::of(all()) });
    store.apply(&Request::Compact(revision(3))).unwrap();
    let before = store.clone();
    for (op, refusal) in [
        (put_missing(None, Attach::None), Refusal::KeyNotFound),
        (put_missing(Some(Bytes::new()), Attach::Keep), Refusal::KeyNotFound),
        (put_missing(Some(Bytes::new()), lease), Refusal::LeaseNotFound),
        (at(2), Refusal::Compacted),
        (at(4), Refusal::FutureRevision),
        (put_op("", ""), Refusal::EmptyKey),
        (put_op("c", ""), Refusal::DuplicateKey),
    ] {
        let txn = Txn::of(vec![put_op("c", "2"), op]);
        assert_eq!(apply(&mut store, txn), Err(refusal));
        assert_eq!(store, before, "{refusal}");
    }
    let large = "x".repeat(1 << 20);
    for number in 0..5 {
        put(&mut limited, &format!("large{number}"), &large);
    }
    let txn = Txn::of(vec![put_op("c", "2"), Op::Range(Range::of(all()))]);
    assert_eq!(apply(&mut limited, txn), Err(Refusal::AnswerTooLarge));
    assert_eq!(limited.revision(), revision(8));
    // A read outside the log is not subject to the size limit of a transaction's result.
    assert_eq!(limited.range(&Range::of(all())).unwrap().count, 7);
}

#[test]
fn operations_that_change_a_key_twice_are_refused_in_both_branches() {
    let delete = |keys| Op::Delete(Delete { keys, returns_previous: false });
    let nested = |then, or_else| Op::Txn(Txn { compares: vec![], then, or_else });
    let put = || put_op("a5", "1");
    let prefix = || KeyRange::prefix("a".into());
    let check = |ops: Vec<Op>| {
        let then = Txn::of(ops.clone()).check();
        assert_eq!(Txn { or_else: ops, ..Txn::default() }.check(), then);
        then
    };
    for ops in [
        vec![put(), put()],
        vec![put(), delete(one("a5"))],
        vec![delete(prefix()), put()],
        vec![put(), nested(vec![], vec![put()])],
        vec![nested(vec![delete(prefix())], vec![]), nested(vec![put()], vec![])],
        vec![nested(vec![put()], vec![]), delete(prefix())],
        vec![put(), nested(vec![delete(prefix())], vec![])],
    ] {
        assert_eq!(check(ops.clone()), Err(Refusal::DuplicateKey), "{ops:?}");
    }
    for ops in [
        vec![nested(vec![put()], vec![]), nested(vec![delete(all())], vec![])],
        vec![nested(vec![put()], vec![]), nested(vec![delete(one("a5"))], vec![])],
        vec![nested(vec![put()], vec![delete(prefix())])],
        vec![delete(all()), put()],
    ] {
        assert_eq!(check(ops.clone()), Ok(()), "{ops:?}");
        let before_format_12 = Request::Txn(Txn::of(ops)).check_changes_keys_once();
        assert_eq!(before_format_12, Err(Refusal::DuplicateKey));
    }
    for ops in [
        vec![delete(prefix()), delete(all())],
        vec![put(), delete(KeyRange::Between("b".into(), "a".into()))],
        vec![put(), delete(KeyRange::Between("a".into(), "a5".into()))],
        vec![nested(vec![put()], vec![put()])],
    ] {
        assert_eq!(check(ops.clone()), Ok(()), "{ops:?}");
    }
}

#[test]
fn a_transaction_has_at_most_128_operations_also_with_those_inside() {
    let puts = |count: usize| (0..count).map(|it| put_op(&it.to_string(), "")).collect::<Vec<_>>();
    assert_eq!(Txn::of(puts(128)).check(), Ok(()));
    assert_eq!(Txn::of(puts(129)).check(), Err(Refusal::TooManyOperations));
    assert_eq!(Txn::of(vec![Op::Txn(Txn::of(puts(127)))]).check(), Ok(()));
    let inside = Txn::of(vec![Op::Txn(Txn::of(puts(128)))]);
    assert_eq!(inside.check(), Err(Refusal::TooManyOperations));
}

#[test]
fn a_range_is_filtered_then_sorted_then_cut() {
    let store = store(&[("a", "3"), ("b", "1"), ("c", "2"), ("b", "4")]);
    let (by, is_descending) = (SortBy::Value, true);
    let range = Range {
        sort: Some(Sort { by, is_descending }),
        limit: Some(1),
        created: Window { first: None, last: Some(revision(3)) },
        ..Range::of(all())
    };
    let answer = store.range(&range).unwrap();
    assert_eq!(
        (texts(&answer.entries), answer.has_more, answer.count),
        (vec!["b=4".into()], true, 3)
    );
    let modified = Window { first: Some(revision(4)), last: Some(revision(4)) };
    let answer = store.range(&Range { modified, ..range.clone() }).unwrap();
    assert_eq!((texts(&answer.entries), answer.has_more, answer.count), (vec![], false, 3));
    for (content, entries) in [(Content::Keys, vec!["a=".to_owned()]), (Content::Count, vec![])] {
        let answer = store.range(&Range { content, limit: Some(1), ..Range::of(all()) }).unwrap();
        assert_eq!((texts(&answer.entries), answer.count), (entries, 3));
    }
}

#[test]
fn a_full_store_accepts_requests_that_do_not_grow_it() {
    let mut store = store(&[("a", "1234"), ("b", "1234")]);
    let limits = Limits { bytes: store.bytes(), ..Limits::default() };
    store.apply(&Request::Limit(limits)).unwrap();
    let try_put = |store: &mut Store, key, value| apply(store, Txn::of(vec![put_op(key, value)]));
    assert_eq!(try_put(&mut store, "c", ""), Err(Refusal::NoSpace));
    assert_eq!(try_put(&mut store, "a", "12345"), Err(Refusal::NoSpace));
    try_put(&mut store, "a", "4321").unwrap();
    let (lease, ttl) = (LeaseId::new(1).unwrap(), 5);
    let grant = Request::Grant(Grant { lease, ttl });
    assert_eq!(store.apply(&grant), Err(Refusal::NoSpace));
    store.apply(&Request::Tick(Tick { after: 0, clock: 1, reading_us: 1 })).unwrap();
    assert_eq!(store.ticks(), 1);
    // A transaction may use the space that it frees.
    let moved =
        vec![Op::Delete(Delete { keys: one("a"), returns_previous: false }), put_op("c", "1234")];
    apply(&mut store, Txn::of(moved)).unwrap();
    delete(&mut store, one("b"));
    try_put(&mut store, "d", "1").unwrap();
}

#[test]
fn decoding_a_result_limits_its_nesting_depth() {
    let nested = |depth| {
        let empty = TxnResult { succeeded: true, answers: Vec::new() };
        let answer = (1..depth).fold(empty, |inner, _| TxnResult {
            succeeded: true,
            answers: vec![OpResult::Txn(inner)],
        });
        RequestResult::Txn(answer)
    };
    assert_eq!(RequestResult::decode(nested(128).to_bytes()), Ok(nested(128)));
    assert!(RequestResult::decode(nested(129).to_bytes()).is_err());
}
