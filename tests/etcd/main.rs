//! Sends the same random requests to etcd and to the store of keys, and compares all answers field
//! by field.
//!
//! The requests go through the messages of etcd's API, as those of clients do.
//!
//! One difference is intended: if a request has several errors, the two may name different ones.
//!
//! `PAXOSD_ETCD_REQUESTS` sets how many requests are sent, and `PAXOSD_ETCD_SEED` which ones.

mod answers;

use std::io::Write as _;

use paxosd::etcd::{Snapshot, event};
use paxosd::kv::{KeyRange, Request, Store, Watch};
use serde_json::{Value, json};
use testkit::env_number;
use testkit::etcd::generator::{self, Generator};
use testkit::etcd::json;
use testkit::etcd::server::Etcd;

const REQUESTS: u64 = 1_500;

#[test]
#[ignore = "needs etcd and etcdctl"]
fn etcd_and_the_store_give_the_same_answers() {
    let etcd = Etcd::start();
    let (requests, seed) =
        (env_number("PAXOSD_ETCD_REQUESTS", REQUESTS), env_number("PAXOSD_ETCD_SEED", 1));
    let mut generator = Generator::of_seed(seed);
    let mut store = Store::default();
    let mut refused = 0;
    for count in 1..=requests {
        let request = generator.request(&store);
        // Keep enough history for the comparison of the events.
        if count > requests * 4 / 5 && matches!(request, Request::Compact(_)) {
            continue;
        }
        let (path, body) = json::request(&request);
        let theirs = etcd.ask(path, &body);
        let ours = answers::answer(&mut store, path, &body);
        let is_refused = |answer: &Value| answer["error"].is_string();
        refused += u64::from(is_refused(&ours));
        let is_same = theirs == ours
            || generator::has_several_errors(&request) && is_refused(&theirs) && is_refused(&ours);
        assert!(
            is_same,
            "seed {seed}, request {count}: {path} {body}\netcd:   {theirs}\npaxosd: {ours}"
        );
    }
    assert!((requests / 50..requests / 2).contains(&refused), "{refused} requests were refused");
    assert!(store.revision().get() > requests / 3, "only {} revisions", store.revision());
    assert!(store.has_repeated_changes(), "no revision has put and deleted a key");
    compare_events(&etcd, &store);
    compare_restored(&mut store);
}

/// Watches everything that is not compacted, in both.
fn compare_events(etcd: &Etcd, store: &Store) {
    // At the compacted revision itself, etcd can lose deletions.
    let from = store.compacted().next();
    let keys = KeyRange::From(vec![0].into());
    let watch = Watch { with_previous: true, ..Watch::of(keys) };
    let events = store.events(&watch, from, usize::MAX).unwrap().events;
    let ours = events.iter().map(|it| serde_json::to_value(event(it)).unwrap());
    let ours: Vec<Value> = ours.collect();
    let start = json!({ "create_request": {
        "key": "AA==", "range_end": "AA==", "start_revision": from.get(), "prev_kv": true,
    }});
    assert_eq!(etcd.watch(&start, ours.len()), ours);
    assert!(ours.len() > 10, "only {} events", ours.len());
}

/// Restores a snapshot of the store in another etcd.
fn compare_restored(store: &mut Store) {
    let mut file = tempfile::NamedTempFile::new().unwrap();
    Snapshot::of(store).for_each(|part| file.write_all(&part).unwrap());
    let etcd = Etcd::restored(file.path());
    let all = json!({ "key": "AA==", "range_end": "AA==" });
    let theirs = etcd.ask("/v3/kv/range", &all);
    assert_eq!(theirs, answers::answer(store, "/v3/kv/range", &all));
    for id in store.leases() {
        let lease = store.lease(id).unwrap();
        let theirs = etcd.ask("/v3/lease/timetolive", &json!({ "ID": id.get(), "keys": true }));
        let keys = theirs["keys"].as_array().map_or(0, Vec::len);
        assert_eq!(
            (theirs["grantedTTL"].as_str(), keys),
            (Some(&*lease.ttl.to_string()), lease.keys.len())
        );
    }
    compare_events(&etcd, store);
    // The compacted revisions are missing, and the next one follows.
    let old = json!({ "key": "AA==", "revision": store.compacted().previous().get() });
    assert!(etcd.ask("/v3/kv/range", &old)["error"].as_str().unwrap().contains("compacted"));
    let put = json!({ "key": "YQ==" });
    let next = answers::answer(store, "/v3/kv/put", &put);
    assert_eq!(etcd.ask("/v3/kv/put", &put), next);
}
