//! Random requests to the keys.

use bytes::Bytes;
use paxosd_core::kv::{
    Attach, Compare, Content, Delete, Grant, KeyRange, LeaseId, Op, Put, Range, Relation, Request,
    Sort, SortBy, Store, Target, Txn, Window,
};
use paxosd_core::types::Revision;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

/// Few keys, so that requests meet each other. If there are more than six, some versions of etcd do
/// not always sort equal ones in the same order.
const KEYS: [&str; 6] = ["a", "a/1", "a/2", "a/2/x", "b", "b\0"];

/// A sequence of random requests.
#[derive(Debug)]
pub struct Generator(ChaCha8Rng);

impl Generator {
    /// The same `seed` gives the same requests.
    pub fn of_seed(seed: u64) -> Self {
        Self(ChaCha8Rng::seed_from_u64(seed))
    }

    fn below(&mut self, most: u64) -> u64 {
        self.0.next_u64() % most
    }

    /// Whether something happens that happens once in `times`.
    fn once_in(&mut self, times: u64) -> bool {
        self.below(times) == 0
    }

    fn one_of<T: Clone>(&mut self, choices: &[T]) -> T {
        let at = self.below(choices.len().try_into().unwrap());
        choices[usize::try_from(at).unwrap()].clone()
    }

    /// The next request to `store`.
    pub fn request(&mut self, store: &Store) -> Request {
        loop {
            let request = self.any_request(store);
            if !may_crash_etcd(&request) {
                return request;
            }
        }
    }

    fn any_request(&mut self, store: &Store) -> Request {
        match self.below(100) {
            0 | 1 => {
                let (old, new) = (store.compacted().get(), store.revision().get());
                // 0 was never a revision, and etcd compacts it once.
                Request::Compact(Revision::new((old + self.below(new - old + 5)).max(1)))
            }
            2..=5 => Request::Grant(Grant { lease: self.lease(), ttl: 900 + self.below(100) }),
            6 | 7 => Request::Revoke(self.lease()),
            8..=15 => {
                let nested = (0..3).map(|_| Op::Txn(Txn::of(vec![self.plain_op(store)])));
                Request::Txn(Txn::of(nested.collect()))
            }
            16..=55 => Request::Txn(Txn::of(vec![self.plain_op(store)])),
            _ => Request::Txn(self.txn(store, 2)),
        }
    }

    fn txn(&mut self, store: &Store, depth: u64) -> Txn {
        Txn {
            compares: (0..self.below(3)).map(|_| self.compare(store)).collect(),
            then: (0..self.below(4)).map(|_| self.op(store, depth)).collect(),
            or_else: (0..self.below(3)).map(|_| self.op(store, depth)).collect(),
        }
    }

    fn op(&mut self, store: &Store, depth: u64) -> Op {
        if depth > 0 && self.once_in(8) {
            Op::Txn(self.txn(store, depth - 1))
        } else {
            self.plain_op(store)
        }
    }

    fn plain_op(&mut self, store: &Store) -> Op {
        match self.below(10) {
            0..=5 => {
                let lease = match self.below(8) {
                    0 => Attach::Keep,
                    1 | 2 => Attach::To(self.lease()),
                    _ => Attach::None,
                };
                let value = if self.once_in(12) { None } else { Some(self.value()) };
                let returns_previous = self.once_in(3);
                Op::Put(Put { key: self.key(), value, lease, returns_previous })
            }
            6 => {
                let returns_previous = self.once_in(2);
                Op::Delete(Delete { keys: self.keys(), returns_previous })
            }
            _ => Op::Range(self.range(store)),
        }
    }

    fn range(&mut self, store: &Store) -> Range {
        let by = [SortBy::Key, SortBy::Version, SortBy::Created, SortBy::Modified, SortBy::Value];
        let sort = Sort { by: self.one_of(&by), is_descending: self.once_in(2) };
        Range {
            keys: self.keys(),
            at: if self.once_in(4) { Some(self.revision(store)) } else { None },
            limit: if self.once_in(3) { Some(1 + self.below(3)) } else { None },
            sort: if self.once_in(2) { Some(sort) } else { None },
            modified: self.window(store),
            created: self.window(store),
            content: self.one_of(&[Content::Whole, Content::Whole, Content::Keys, Content::Count]),
        }
    }

    fn window(&mut self, store: &Store) -> Window {
        let mut bound = || if self.once_in(8) { Some(self.revision(store)) } else { None };
        Window { first: bound(), last: bound() }
    }

    /// Mostly one that can be read.
    fn revision(&mut self, store: &Store) -> Revision {
        let newest = store.revision().get() + u64::from(self.once_in(10));
        Revision::new(newest.saturating_sub(self.below(12)).max(1))
    }

    fn compare(&mut self, store: &Store) -> Compare {
        let revision = |it: Option<Revision>| i64::try_from(it.map_or(0, Revision::get)).unwrap();
        let near = if self.once_in(3) { None } else { Some(self.revision(store)) };
        let small = i64::try_from(self.below(5)).unwrap();
        let target = match self.below(5) {
            0 => Target::Version(small),
            1 => Target::Created(revision(near)),
            2 => Target::Modified(revision(near)),
            3 => Target::Lease(small),
            _ => Target::Value(self.value()),
        };
        let relations = [Relation::Equal, Relation::Greater, Relation::Less, Relation::NotEqual];
        Compare { keys: self.keys(), relation: self.one_of(&relations), target }
    }

    fn keys(&mut self) -> KeyRange {
        match self.below(8) {
            0 => KeyRange::Between(self.key(), self.key()),
            1 => KeyRange::From(self.key()),
            2 => KeyRange::prefix(self.key()),
            3 => KeyRange::From(Bytes::from_static(b"\0")),
            _ => KeyRange::One(self.key()),
        }
    }

    fn key(&mut self) -> Bytes {
        Bytes::from_static(self.one_of(&KEYS).as_bytes())
    }

    fn value(&mut self) -> Bytes {
        Bytes::from_static(self.one_of(&[&b""[..], b"1", b"2", b"\xff\0"]))
    }

    fn lease(&mut self) -> LeaseId {
        LeaseId::new(1 + i64::try_from(self.below(4)).unwrap()).unwrap()
    }
}

/// Whether a put may keep the value or the lease of a key that its transaction has deleted. etcd
/// checks such a put against the state before the transaction, and then panics.
fn may_crash_etcd(request: &Request) -> bool {
    fn keeps_something(txn: &Txn) -> bool {
        txn.then.iter().chain(&txn.or_else).any(|op| match op {
            Op::Put(put) => put.value.is_none() || put.lease == Attach::Keep,
            Op::Txn(nested) => keeps_something(nested),
            Op::Range(_) | Op::Delete(_) => false,
        })
    }
    matches!(request, Request::Txn(txn) if txn.may_change_key_twice() && keeps_something(txn))
}

/// Whether a request can have more than one error, so that it depends on the order of the checks
/// which one is named.
pub fn has_several_errors(request: &Request) -> bool {
    let Request::Txn(Txn { compares, then, or_else }) = request else { return false };
    match (&compares[..], &then[..], &or_else[..]) {
        ([], [Op::Put(put)], []) => put.value.is_none() && put.lease != Attach::None,
        ([], [Op::Range(_) | Op::Delete(_)], []) => false,
        _ => true,
    }
}
