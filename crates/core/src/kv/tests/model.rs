//! The store does the same as a model that keeps a copy of all keys for each revision.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;

type State = BTreeMap<Vec<u8>, Entry>;

/// A naive store that keeps the complete state of every revision.
#[derive(Debug, Clone)]
struct Model {
    states: Vec<State>,
    compacted: usize,
    leases: BTreeMap<LeaseId, u64>,
}

impl Model {
    fn begin() -> Self {
        Self { states: vec![State::new(); 2], compacted: 0, leases: BTreeMap::new() }
    }

    fn newest(&self) -> &State {
        self.states.last().unwrap()
    }

    fn next(&self) -> Revision {
        revision(self.states.len().try_into().unwrap())
    }

    fn apply(&mut self, request: &Request) -> Result<RequestResult, Refusal> {
        request.check()?;
        match request {
            Request::Txn(txn) | Request::LargeTxn(_, txn) => {
                let before = self.newest().clone();
                let mut state = before.clone();
                let answer = self.run(txn, &before, &mut state)?;
                if has_written(&answer) {
                    self.states.push(state);
                }
                Ok(RequestResult::Txn(answer))
            }
            Request::Compact(to) => {
                let to = state_index(*to);
                if to <= self.compacted {
                    return Err(Refusal::Compacted);
                }
                if to >= self.states.len() {
                    return Err(Refusal::FutureRevision);
                }
                self.compacted = to;
                Ok(RequestResult::Done)
            }
            Request::Grant(Grant { lease, ttl }) => {
                if self.leases.insert(*lease, *ttl).is_some() {
                    return Err(Refusal::LeaseExists);
                }
                Ok(RequestResult::Lease(*ttl))
            }
            Request::Revoke(lease) => {
                self.leases.remove(lease).ok_or(Refusal::LeaseNotFound)?;
                let mut state = self.newest().clone();
                state.retain(|_, entry| entry.head().lease != Some(*lease));
                if state != *self.newest() {
                    self.states.push(state);
                }
                Ok(RequestResult::Done)
            }
            Request::Renew(_)
            | Request::Tick(_)
            | Request::Limit(_)
            | Request::Skip(_)
            | Request::Raise(_)
            | Request::Resize { .. }
            | Request::Expire(_)
            | Request::Users(_)
            | Request::Within(..)
            | Request::WithExtras(..) => {
                panic!("not in this test")
            }
        }
    }

    fn run(&self, txn: &Txn, before: &State, state: &mut State) -> Result<TxnResult, Refusal> {
        let succeeded = txn.compares.iter().all(|compare| holds(compare, before));
        let mut answers = Vec::new();
        for op in if succeeded { &txn.then } else { &txn.or_else } {
            answers.push(match op {
                Op::Range(range) => OpResult::Range(self.range(range, state)?),
                Op::Put(put) => OpResult::Put(self.put(put, state)?),
                Op::Delete(delete) => {
                    let found = select(&delete.keys, state);
                    for entry in &found {
                        state.remove(entry.key().as_bytes());
                    }
                    let count = to_u64(found.len());
                    let previous = if delete.returns_previous { found } else { vec![] };
                    OpResult::Delete(DeleteResult { count, previous })
                }
                Op::Txn(txn) => OpResult::Txn(self.run(txn, before, state)?),
            });
        }
        Ok(TxnResult { succeeded, answers })
    }

    fn put(&self, put: &Put, state: &mut State) -> Result<Option<Entry>, Refusal> {
        let before = state.get(put.key.as_ref()).cloned();
        let existing = || before.as_ref().ok_or(Refusal::KeyNotFound);
        let value = match &put.value {
            Some(value) => value.to_vec(),
            None => existing()?.value().to_vec(),
        };
        let lease = match put.lease {
            Attach::None => None,
            Attach::Keep => existing()?.head().lease,
            Attach::To(lease) if self.leases.contains_key(&lease) => Some(lease),
            Attach::To(_) => return Err(Refusal::LeaseNotFound),
        };
        let modified = self.next();
        let created = before.as_ref().map_or(modified, |it| it.head().created);
        let version = before.as_ref().map_or(1, |it| it.head().version + 1);
        let head = Head { created, modified, version, lease };
        state.insert(put.key.to_vec(), Entry::new(Key::new(&put.key), head, &value));
        Ok(before.filter(|_| put.returns_previous))
    }

    fn range(&self, range: &Range, state: &State) -> Result<RangeResult, Refusal> {
        let state = match range.at.map(state_index) {
            None => state,
            Some(at) if at < self.compacted => return Err(Refusal::Compacted),
            Some(at) => self.states.get(at).ok_or(Refusal::FutureRevision)?,
        };
        let mut entries = select(&range.keys, state);
        let count = to_u64(entries.len());
        entries.retain(|entry| {
            let Head { created, modified, .. } = *entry.head();
            let inside = |window: Window, revision: Revision| {
                window.first.unwrap_or(revision) <= revision
                    && revision <= window.last.unwrap_or(revision)
            };
            inside(range.created, created) && inside(range.modified, modified)
        });
        if let Some(Sort { by, is_descending }) = range.sort {
            let sort_key = |entry: &Entry| {
                let Head { created, modified, version, .. } = *entry.head();
                let (number, bytes) = match by {
                    SortBy::Key => (0, entry.key().as_bytes().to_vec()),
                    SortBy::Version => (version, vec![]),
                    SortBy::Created => (created.get(), vec![]),
                    SortBy::Modified => (modified.get(), vec![]),
                    SortBy::Value => (0, entry.value().to_vec()),
                };
                (number, bytes)
            };
            if is_descending {
                entries.sort_by_key(|entry| std::cmp::Reverse(sort_key(entry)));
            } else {
                entries.sort_by_key(sort_key);
            }
        }
        let limit = range.limit.map_or(usize::MAX, |limit| state_index(revision(limit)));
        let has_more = entries.len() > limit && range.content != Content::Count;
        entries.truncate(if range.content == Content::Count { 0 } else { limit });
        if range.content == Content::Keys {
            entries = entries.iter().map(Entry::without_value).collect();
        }
        Ok(RangeResult { entries, has_more, count })
    }

    /// What changed with each revision from `from` on, by key.
    fn events(&self, from: usize) -> Vec<BTreeMap<Vec<u8>, Option<Entry>>> {
        let states = self.states.iter().skip(from.saturating_sub(1));
        let pairs = states.clone().zip(states.skip(1));
        let changes = |(before, after): (&State, &State)| {
            let keys = before.keys().chain(after.keys());
            let changed = keys.filter(|key| before.get(*key) != after.get(*key));
            changed.map(|key| (key.clone(), after.get(key).cloned())).collect()
        };
        pairs.map(changes).collect()
    }
}

fn has_written(result: &TxnResult) -> bool {
    result.answers.iter().any(|answer| match answer {
        OpResult::Range(_) => false,
        OpResult::Put(_) => true,
        OpResult::Delete(deleted) => deleted.count > 0,
        OpResult::Txn(nested) => has_written(nested),
    })
}

/// Returns the position of a revision's state in `Model::states`.
fn state_index(revision: Revision) -> usize {
    usize::try_from(revision.get()).unwrap()
}

fn select(keys: &KeyRange, state: &State) -> Vec<Entry> {
    state.iter().filter(|(key, _)| keys.contains(key)).map(|(_, entry)| entry.clone()).collect()
}

fn holds(compare: &Compare, state: &State) -> bool {
    let found = select(&compare.keys, state);
    let heads: Vec<(Head, Vec<u8>)> =
        found.iter().map(|it| (*it.head(), it.value().to_vec())).collect();
    let nothing =
        Head { created: Revision::ZERO, modified: Revision::ZERO, version: 0, lease: None };
    let heads = if heads.is_empty() { vec![(nothing, vec![])] } else { heads };
    heads.iter().all(|(head, value)| {
        let order = match &compare.target {
            Target::Value(_) if found.is_empty() => return false,
            Target::Value(other) => value.as_slice().cmp(other),
            Target::Version(other) => i64::try_from(head.version).unwrap().cmp(other),
            Target::Created(other) => i64::try_from(head.created.get()).unwrap().cmp(other),
            Target::Modified(other) => i64::try_from(head.modified.get()).unwrap().cmp(other),
            Target::Lease(other) => head.lease.map_or(0, LeaseId::get).cmp(other),
        };
        match compare.relation {
            Relation::Equal => order.is_eq(),
            Relation::Greater => order.is_gt(),
            Relation::Less => order.is_lt(),
            Relation::NotEqual => order.is_ne(),
        }
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn the_store_does_what_the_model_does(requests in prop::collection::vec(request(), 0..40)) {
        let (mut store, mut model) = (Store::default(), Model::begin());
        for request in requests {
            let before = store.revision();
            let mut recorded = Vec::new();
            let answer = store.apply_recording(&request, None, &mut recorded);
            for changes in recorded {
                let mut stored = store.entries_by_revision(changes.revision);
                let (revision, entries) = stored.next().unwrap();
                prop_assert_eq!(changes, store.changes(revision, entries));
            }
            prop_assert_eq!(&answer, &model.apply(&request), "{:?}", request);
            prop_assert_eq!(store.revision().next(), model.next());
            if let (Ok(answer), Request::Txn(_)) = (answer, &request) {
                prop_assert_eq!(store.recall(&request, before), Some(answer));
            }
            prop_assert_eq!(Request::decode(request.to_bytes()), Ok(request));
        }
        for at in store.compacted().get()..=store.revision().get() {
            let range = Range { at: Some(revision(at)), ..Range::of(all()) };
            let state = &model.states[usize::try_from(at).unwrap()];
            prop_assert_eq!(store.range(&range).unwrap().entries, select(&all(), state));
        }
        let from = model.compacted.max(1) + 1;
        let first = revision(from.try_into().unwrap());
        let events = store.events(&Watch::of(all()), first, usize::MAX);
        let mut changes = vec![BTreeMap::new(); model.states.len() - from];
        for event in events.unwrap().events {
            let at = usize::try_from(event.entry.modified().get()).unwrap() - from;
            let after = Some(event.entry.clone()).filter(|entry| !entry.is_deletion());
            let before = changes[at].insert(event.entry.key().as_bytes().to_vec(), after.clone());
            prop_assert!(before.is_none_or(|it| it.is_some() != after.is_some()), "{:?}", event);
        }
        // A key that one revision has created and deleted is in no state of the model.
        for (changed, before) in changes.iter_mut().zip(&model.states[from - 1..]) {
            changed.retain(|key, after| after.is_some() || before.contains_key(key));
        }
        prop_assert_eq!(changes, model.events(from));
        prop_assert_eq!(Store::decode(store.to_bytes()), Ok(store));
    }
}

fn request() -> impl Strategy<Value = Request> {
    let lease = || (1..4_i64).prop_map(|it| LeaseId::new(it).unwrap());
    prop_oneof![
        30 => txn(2).prop_map(Request::Txn),
        6 => prop::collection::vec(op(0), 2..5).prop_map(|ops| {
            Request::Txn(Txn::of(ops.into_iter().map(|op| Op::Txn(Txn::of(vec![op]))).collect()))
        }),
        1 => (0..20_u64).prop_map(|to| Request::Compact(revision(to))),
        2 => lease().prop_map(|lease| Request::Grant(Grant { lease, ttl: 9 })),
        1 => lease().prop_map(Request::Revoke),
    ]
}

fn txn(depth: u32) -> BoxedStrategy<Txn> {
    let ops = move || prop::collection::vec(op(depth), 0..4);
    let txn = (prop::collection::vec(compare(), 0..3), ops(), ops());
    txn.prop_map(|(compares, then, or_else)| Txn { compares, then, or_else }).boxed()
}

fn op(depth: u32) -> BoxedStrategy<Op> {
    let delete = (keys(), any::<bool>())
        .prop_map(|(keys, returns_previous)| Op::Delete(Delete { keys, returns_previous }));
    let plain = prop_oneof![6 => put(), 2 => range().prop_map(Op::Range), 1 => delete];
    if depth == 0 {
        return plain.boxed();
    }
    prop_oneof![8 => plain, 1 => txn(depth - 1).prop_map(Op::Txn)].boxed()
}

fn put() -> impl Strategy<Value = Op> {
    let lease = prop_oneof![
        5 => Just(Attach::None),
        1 => Just(Attach::Keep),
        2 => (1..4_i64).prop_map(|it| Attach::To(LeaseId::new(it).unwrap())),
    ];
    let value = prop::option::weighted(0.9, text(&["", "1", "2"]));
    (text(&["a", "ab", "b", "c"]), value, lease, any::<bool>()).prop_map(
        |(key, value, lease, returns_previous)| {
            Op::Put(Put { key, value, lease, returns_previous })
        },
    )
}

fn range() -> impl Strategy<Value = Range> {
    let window = || {
        let bound = || prop::option::weighted(0.1, (0..12_u64).prop_map(revision));
        (bound(), bound()).prop_map(|(first, last)| Window { first, last })
    };
    let by = prop::sample::select(vec![
        SortBy::Key,
        SortBy::Version,
        SortBy::Created,
        SortBy::Modified,
        SortBy::Value,
    ]);
    let sort = (by, any::<bool>()).prop_map(|(by, is_descending)| Sort { by, is_descending });
    let content = prop::sample::select(vec![Content::Whole, Content::Keys, Content::Count]);
    let at = prop::option::weighted(0.3, (0..15_u64).prop_map(revision));
    let limit = prop::option::weighted(0.3, 0..4_u64);
    (keys(), at, limit, prop::option::weighted(0.4, sort), window(), window(), content).prop_map(
        |(keys, at, limit, sort, modified, created, content)| Range {
            keys,
            at,
            limit,
            sort,
            modified,
            created,
            content,
        },
    )
}

fn compare() -> impl Strategy<Value = Compare> {
    let number = || -1..6_i64;
    let target = prop_oneof![
        number().prop_map(Target::Version),
        number().prop_map(Target::Created),
        number().prop_map(Target::Modified),
        number().prop_map(Target::Lease),
        text(&["", "1", "2"]).prop_map(Target::Value),
    ];
    let relations = vec![Relation::Equal, Relation::Greater, Relation::Less, Relation::NotEqual];
    (keys(), prop::sample::select(relations), target).prop_map(|(keys, relation, target)| Compare {
        keys,
        relation,
        target,
    })
}

fn keys() -> impl Strategy<Value = KeyRange> {
    let key = || text(&["a", "ab", "b", "c", "d"]);
    prop_oneof![
        4 => key().prop_map(KeyRange::One),
        2 => (key(), key()).prop_map(|(first, end)| KeyRange::Between(first, end)),
        1 => key().prop_map(KeyRange::From),
        1 => key().prop_map(KeyRange::prefix),
    ]
}

fn text(texts: &[&'static str]) -> impl Strategy<Value = Bytes> {
    prop::sample::select(texts.to_vec()).prop_map(|text| Bytes::from_static(text.as_bytes()))
}
