//! Tests of scopes. Two teams share a store, and team A, which is limited to prefixes, makes
//! arbitrary requests.
//!
//! The main test runs the same steps in two *worlds*: stores that differ only in the keys of team
//! B. If team A sees the same results in both, it has learned nothing about those keys.

use proptest::prelude::*;

use super::*;
use crate::kv::leases::Lease;

/// The keys of team B in two worlds. Some lie right beside the prefixes of team A.
const KEYS_OF_B: [[&str; 4]; 2] = [["b/1", "b/2", "a0", "a"], ["a.", "\0", "z", "c"]];

/// Team A may read this key too. Team B writes it in both worlds alike.
const SHARED: &str = "s/1";

/// One step of the test. Team A makes the first three kinds.
#[derive(Debug, Clone)]
enum Step {
    Change(Request),
    LookUp(Lookup),
    Watch(Watch, Revision),
    /// Team B writes its key with this number, or the shared key if the number is out of range.
    Other(usize, Attach),
    Tick,
}

/// The result of a step, as team A sees it.
#[derive(Debug, PartialEq)]
enum Visible {
    Nothing,
    Answer(Result<RequestResult, Refusal>),
    Found(LookupResult),
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn team_a_neither_changes_nor_learns_the_keys_of_team_b(
        steps in prop::collection::vec(step(), 0..50),
    ) {
        let mut worlds = [Store::default(), Store::default()];
        for store in &mut worlds {
            for lease in [1, 2, 3] {
                store.apply(&Request::Grant(Grant { lease: id(lease), ttl: 2 })).unwrap();
            }
        }
        for step in steps {
            let before = worlds.each_ref().map(protected_state);
            let seen = [0, 1].map(|world| run_step(&mut worlds[world], world, &step));
            prop_assert_eq!(&seen[0], &seen[1], "{:?}", step);
            if !matches!(step, Step::Other(..) | Step::Tick) {
                prop_assert_eq!(before, worlds.each_ref().map(protected_state), "{:?}", step);
            }
        }
    }

    #[test]
    fn a_lease_is_shared_exactly_if_one_of_its_keys_is_outside(
        names in prop::collection::btree_set(key(), 0..5),
        ranges in prop::collection::vec(keys(), 0..4),
    ) {
        let mut store = Store::default();
        for lease in [1, 2] {
            store.apply(&Request::Grant(Grant { lease: id(lease), ttl: 9 })).unwrap();
        }
        write(&mut store, vec![leased_put("of the next lease", 2)]);
        for name in &names {
            write(&mut store, vec![leased_put(name.clone(), 1)]);
        }
        let is_own = names.iter().all(|name| ranges.iter().any(|keys| keys.contains(name)));
        let request = Request::Within(ranges, Box::new(Request::Renew(id(1))));
        let expected = if is_own { Ok(RequestResult::Lease(9)) } else { Err(Refusal::SharedLease) };
        prop_assert_eq!(store.apply(&request), expected);
    }
}

#[test]
fn a_range_must_lie_within_one_prefix() {
    let between =
        |first: &'static str, end: &'static str| KeyRange::Between(first.into(), end.into());
    for (keys, may_read, may_write) in [
        (one("a/"), true, true),
        (one("a/x"), true, true),
        (one("a"), false, false),
        (one("a0"), false, false),
        (between("a/", "a0"), true, true),
        (between("a/x", "a/y"), true, true),
        (between("a/", "a0\0"), false, false),
        (between("a", "a0"), false, false),
        (between("a/", "c0"), false, false),
        (between("c/", "c0"), true, true),
        (between("s/", "s0"), true, false),
        (KeyRange::From("a/".into()), false, false),
        (all(), false, false),
    ] {
        let allowed = (team_a().check_read(&keys).is_ok(), team_a().check_write(&keys).is_ok());
        assert_eq!(allowed, (may_read, may_write), "{keys:?}");
        assert_eq!(Scope::ALL.check_write(&keys), Ok(()));
    }
}

#[test]
fn a_team_uses_its_own_lease_until_another_team_attaches_a_key() {
    let mut store = Store::default();
    let ask = |store: &mut Store, request| store.apply(&team_a().confine(request).unwrap());
    ask(&mut store, Request::Grant(Grant { lease: id(1), ttl: 9 })).unwrap();
    let attach = Request::Txn(Txn::of(vec![leased_put("a/1", 1), leased_put("c/1", 1)]));
    let answer = ask(&mut store, attach.clone()).unwrap();
    let confined = team_a().confine(attach.clone()).unwrap();
    assert_eq!(store.recall(&confined, Revision::FIRST), Some(answer));
    assert_eq!(ask(&mut store, Request::Renew(id(1))), Ok(RequestResult::Lease(9)));

    write(&mut store, vec![leased_put("b/1", 1)]);

    for request in [attach, Request::Renew(id(1)), Request::Revoke(id(1))] {
        assert_eq!(ask(&mut store, request), Err(Refusal::SharedLease));
    }
    delete(&mut store, one("b/1"));
    assert_eq!(ask(&mut store, Request::Revoke(id(1))), Ok(RequestResult::Done));
    assert!(store.is_empty());
}

#[test]
fn a_write_without_a_lease_needs_no_new_format() {
    let write = Request::Txn(Txn::of(vec![put_op("a/1", "x")]));
    assert_eq!(team_a().confine(write.clone()), Ok(write));
    assert_eq!(Scope::ALL.confine(Request::Revoke(id(1))), Ok(Request::Revoke(id(1))));
}

#[test]
fn a_scope_includes_a_narrower_one() {
    let narrow = Scope::of(&["a/x/".into()], &["c/".into()]);
    assert!(team_a().includes(&narrow) && team_a().includes(&team_a()));
    assert!(!narrow.includes(&team_a()) && !team_a().includes(&Scope::of(&["s/".into()], &[])));
    assert!(Scope::ALL.includes(&narrow) && !narrow.includes(&Scope::ALL));
}

fn team_a() -> Scope {
    Scope::of(&["a/".into(), "c/".into()], &["s/".into()])
}

/// Runs a step in one world, with the checks that a gateway and a learner make.
#[expect(clippy::unwrap_in_result, reason = "only a refusal of the scope is a result")]
fn run_step(store: &mut Store, world: usize, step: &Step) -> Result<Visible, OutOfScope> {
    Ok(match step {
        Step::Change(request) => {
            let sent = team_a().confine(request.clone())?.to_bytes();
            Visible::Answer(store.apply(&Request::decode(sent).unwrap()))
        }
        Step::LookUp(lookup) => {
            team_a().check_lookup(lookup)?;
            let found = store.look_up(lookup);
            team_a().check_found(&found.content)?;
            Visible::Found(found)
        }
        Step::Watch(watch, from) => {
            team_a().check_read(&watch.keys)?;
            Visible::Found(store.events_from(watch, *from, usize::MAX))
        }
        Step::Other(number, lease) => {
            let put = match KEYS_OF_B[world].get(*number) {
                Some(key) => Put::new(*key, world.to_string()),
                None => Put::new(SHARED, "1"),
            };
            store.apply(&Request::Txn(Txn::of(vec![Op::Put(Put { lease: *lease, ..put })]))).ok();
            Visible::Nothing
        }
        Step::Tick => {
            let tick = Tick { after: store.ticks(), clock: 1, reading_us: store.ticks() << 20 };
            store.apply(&Request::Tick(tick)).unwrap();
            Visible::Nothing
        }
    })
}

/// Returns everything that team A must not change: the other keys, their leases, and the start of
/// the history.
fn protected_state(store: &Store) -> (Vec<(Entry, Option<Lease>)>, Revision) {
    let is_other = |entry: &&Entry| !matches!(entry.key().as_bytes(), [b'a' | b'c', b'/', ..]);
    let with_lease = |entry: &Entry| {
        (entry.clone(), entry.head().lease.and_then(|lease| store.leases.get(lease).copied()))
    };
    let keys = store.entries(&all(), None).unwrap().filter(is_other).map(with_lease).collect();
    (keys, store.compacted())
}

fn id(number: i64) -> LeaseId {
    LeaseId::new(number).unwrap()
}

fn leased_put(key: impl Into<Bytes>, lease: i64) -> Op {
    Op::Put(Put { lease: Attach::To(id(lease)), ..Put::new(key, "") })
}

fn step() -> impl Strategy<Value = Step> {
    let watch = (keys(), any::<bool>(), 1..9_u64).prop_map(|(keys, with_previous, from)| {
        Step::Watch(Watch { with_previous, ..Watch::of(keys) }, revision(from))
    });
    let change = prop_oneof![
        12 => txn(2).prop_map(Request::Txn),
        2 => lease().prop_map(|lease| Request::Grant(Grant { lease, ttl: 2 })),
        2 => lease().prop_map(Request::Renew),
        2 => lease().prop_map(Request::Revoke),
        1 => (1..9_u64).prop_map(|to| Request::Compact(revision(to))),
        1 => Just(Request::Raise(revision(99))),
    ];
    let lookup = prop_oneof![
        4 => range().prop_map(Lookup::Range),
        4 => txn(1).prop_map(Lookup::Txn),
        4 => lease().prop_map(Lookup::Lease),
        1 => Just(Lookup::Hash(None)),
    ];
    prop_oneof![
        8 => change.prop_map(Step::Change),
        3 => lookup.prop_map(Step::LookUp),
        2 => watch,
        4 => (0..5_usize, attach()).prop_map(|(number, lease)| Step::Other(number, lease)),
        1 => Just(Step::Tick),
    ]
}

fn txn(depth: u32) -> BoxedStrategy<Txn> {
    let target = prop_oneof![
        (0..3_i64).prop_map(Target::Version),
        (0..3_i64).prop_map(Target::Lease),
        Just(Target::Value("1".into())),
    ];
    let compare = (keys(), target).prop_map(|(keys, target)| Compare {
        keys,
        relation: Relation::Equal,
        target,
    });
    let ops = move |most| prop::collection::vec(op(depth), 0..=most);
    (prop::collection::vec(compare, 0..2), ops(2), ops(1))
        .prop_map(|(compares, then, or_else)| Txn { compares, then, or_else })
        .boxed()
}

fn op(depth: u32) -> BoxedStrategy<Op> {
    let put = (key(), attach(), any::<bool>()).prop_map(|(key, lease, returns_previous)| {
        Op::Put(Put { lease, returns_previous, ..Put::new(key, "1") })
    });
    let delete = (keys(), any::<bool>())
        .prop_map(|(keys, returns_previous)| Op::Delete(Delete { keys, returns_previous }));
    let plain = prop_oneof![3 => put, 2 => range().prop_map(Op::Range), 1 => delete];
    if depth == 0 {
        return plain.boxed();
    }
    prop_oneof![4 => plain, 1 => txn(depth - 1).prop_map(Op::Txn)].boxed()
}

fn range() -> impl Strategy<Value = Range> {
    let content = prop::sample::select(vec![Content::Whole, Content::Keys, Content::Count]);
    (keys(), prop::option::weighted(0.2, (1..9_u64).prop_map(revision)), content)
        .prop_map(|(keys, at, content)| Range { at, content, ..Range::of(keys) })
}

fn keys() -> impl Strategy<Value = KeyRange> {
    prop_oneof![
        5 => key().prop_map(KeyRange::One),
        3 => key().prop_map(KeyRange::prefix),
        2 => (key(), key()).prop_map(|(first, end)| KeyRange::Between(first, end)),
        1 => key().prop_map(KeyRange::From),
    ]
}

/// Mostly a key of team A, so that many requests are allowed.
fn key() -> impl Strategy<Value = Bytes> {
    let protected_state = [KEYS_OF_B.as_flattened(), &[SHARED, "s/", "a0\0"]].concat();
    let own = prop::sample::select(vec!["a/", "a/1", "a/2", "c/1"]);
    prop_oneof![4 => own, 1 => prop::sample::select(protected_state)].prop_map(Bytes::from)
}

fn attach() -> impl Strategy<Value = Attach> {
    prop_oneof![3 => Just(Attach::None), 1 => Just(Attach::Keep), 3 => lease().prop_map(Attach::To)]
}

fn lease() -> impl Strategy<Value = LeaseId> {
    (1..4_i64).prop_map(id)
}
