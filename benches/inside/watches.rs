//! A write that no watch sees, beside few and many watches of each shape.

use bytes::Bytes;
use criterion::Criterion;
use paxosd::kv::{Changes, Entry, Event, Head, Key, KeyRange, Op, Put, Request, Store, Txn, Watch};
use paxosd::watch::hub::{Effect, Input};
use paxosd::watch::{ChannelId, FromHub, Hub, Settings, StreamId, ToHub, WatchId};

const CHANNEL: ChannelId = ChannelId(1);

/// The range of the watch with a number.
type Shape = fn(u64) -> KeyRange;

/// The writes go to the keys `m` with odd numbers.
const SHAPES: [(&str, Shape); 4] = [
    ("single keys", |it| KeyRange::One(key("m", 2 * it))),
    ("prefixes", |it| KeyRange::prefix(key("m", 2 * it))),
    ("open ranges", |it| KeyRange::From(key("z", it))),
    ("overlapping ranges", |it| KeyRange::Between(key("a", it), key("b", it))),
];

pub(crate) fn bench(criterion: &mut Criterion) {
    let mut group = criterion.benchmark_group("watches");
    for ((name, shape), count) in SHAPES.into_iter().flat_map(|it| [(it, 500), (it, 5_000)]) {
        let (mut store, mut number) = (Store::default(), 0);
        let mut hub = hub_with((0..count).map(shape), &store);
        group.bench_function(format!("write beside {count} {name}"), |bencher| {
            bencher.iter(|| {
                number = (number + 7_919) % 5_000;
                write(&mut store, &mut hub, &key("m", 2 * number + 1));
            });
        });
    }
    group.finish();
}

/// A hub whose watches are all current.
fn hub_with(ranges: impl Iterator<Item = KeyRange>, store: &Store) -> Hub {
    let (mut hub, mut out, mut count) = (Hub::new(Settings::new(|_| 0)), Vec::new(), 0);
    hub.step(Input::Connected(CHANNEL), &mut out);
    for (number, keys) in (0..).zip(ranges) {
        let id = WatchId { stream: StreamId(1), number };
        let watch = Watch { keys, puts: true, deletions: true, with_previous: false };
        hub.step(Input::Received(CHANNEL, ToHub::Create { id, watch, from: None }), &mut out);
        count += 1;
    }
    hub.flush(store, &mut out);
    hub.step(Input::Confirmed, &mut out);
    hub.flush(store, &mut out);
    let current = out.iter().filter(|it| matches!(it, Effect::Send(_, FromHub::Current(..))));
    assert_eq!(current.count(), count, "all watches are current");
    hub
}

fn write(store: &mut Store, hub: &mut Hub, key: &Bytes) {
    let put = Request::Txn(Txn::of(vec![Op::Put(Put::new(key.clone(), "value"))]));
    store.apply(&put).expect("the store is not full");
    let (revision, mut out) = (store.revision(), Vec::new());
    let head = Head { created: revision, modified: revision, version: 1, lease: None };
    let event = Event { entry: Entry::new(Key::new(key), head, b"value"), previous: None };
    hub.step(Input::Applied(Changes { revision, events: vec![event] }), &mut out);
    assert!(out.is_empty(), "no watch sees the write");
}

fn key(name: &str, number: u64) -> Bytes {
    format!("{name}{number:06}").into()
}
