//! The keys: writes and reads in a store of a hundred thousand keys.

use criterion::Criterion;
use paxosd::kv::{KeyRange, Op, Put, Range, Request, Store, Txn};

const KEYS: u64 = 100_000;

pub(crate) fn bench(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("keys");
    let mut store = Store::default();
    for number in 0..KEYS {
        apply(&mut store, &put(number));
    }
    let mut number = 0;
    // Far from each other, so that the processor's caches do not help.
    let mut next = || {
        number = (number + 7_919) % KEYS;
        number
    };
    group.bench_function("write one of 100,000 keys", |bencher| {
        bencher.iter(|| apply(&mut store, &put(next())));
    });
    group.bench_function("write while a snapshot keeps a copy", |bencher| {
        bencher.iter(|| {
            let copy = store.clone();
            apply(&mut store, &put(next()));
            copy.revision()
        });
    });
    group.bench_function("read one key", |bencher| {
        bencher.iter(|| store.range(&Range::of(KeyRange::One(key(next()).into()))));
    });
    group.finish();
}

fn apply(store: &mut Store, request: &Request) {
    store.apply(request).expect("the store is not full");
}

fn key(number: u64) -> String {
    format!("{number:032}")
}

fn put(number: u64) -> Request {
    Request::Txn(Txn::of(vec![Op::Put(Put::new(key(number), "v".repeat(128)))]))
}
