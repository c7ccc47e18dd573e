//! Tests of the key-value store: each rule on its own, bugs that comparable servers have had, and a
//! comparison with a naive model.

mod history;
mod leases;
mod long;
mod model;
mod overview;
mod quota;
mod reads;
mod scopes;
mod transactions;

use bytes::Bytes;

use super::*;

/// A store with these keys, each written in a revision of its own.
fn store(pairs: &[(&str, &str)]) -> Store {
    let mut store = Store::default();
    for (key, value) in pairs {
        put(&mut store, key, value);
    }
    store
}

fn put(store: &mut Store, key: &str, value: &str) -> Revision {
    write(store, vec![put_op(key, value)])
}

fn delete(store: &mut Store, keys: KeyRange) -> Revision {
    write(store, vec![Op::Delete(Delete { keys, returns_previous: false })])
}

/// Applies operations, and returns the revision after them.
fn write(store: &mut Store, ops: Vec<Op>) -> Revision {
    store.apply(&Request::Txn(Txn::of(ops))).unwrap();
    store.revision()
}

fn apply(store: &mut Store, txn: Txn) -> Result<TxnResult, Refusal> {
    match store.apply(&Request::Txn(txn))? {
        RequestResult::Txn(answer) => Ok(answer),
        other
        @ (RequestResult::Done | RequestResult::Lease(_) | RequestResult::WithReceipt(..)) => {
            panic!("{other:?}")
        }
    }
}

fn put_op(key: &str, value: &str) -> Op {
    Op::Put(Put::new(key.to_owned(), value.to_owned()))
}

fn one(key: &str) -> KeyRange {
    KeyRange::One(key.to_owned().into())
}

fn all() -> KeyRange {
    KeyRange::From(Bytes::from_static(b"\0"))
}

fn revision(number: u64) -> Revision {
    Revision::new(number)
}

/// The keys and values in `range`, as `key=value`.
fn read(store: &Store, range: &Range) -> Result<Vec<String>, Refusal> {
    Ok(texts(&store.range(range)?.entries))
}

fn at(store: &Store, number: u64) -> Result<Vec<String>, Refusal> {
    read(store, &Range { at: Some(revision(number)), ..Range::of(all()) })
}

fn texts(entries: &[Entry]) -> Vec<String> {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let pair = |entry: &Entry| {
        let (key, value) = (text(entry.key().as_bytes()), text(entry.value()));
        if entry.is_deletion() { format!("{key} deleted") } else { format!("{key}={value}") }
    };
    entries.iter().map(pair).collect()
}

#[test]
fn a_prefix_ends_before_the_next_one() {
    let prefix = |bytes: &'static [u8]| KeyRange::prefix(Bytes::from_static(bytes));
    let between = |first: &'static [u8], end: &'static [u8]| {
        KeyRange::Between(Bytes::from_static(first), Bytes::from_static(end))
    };
    assert_eq!(prefix(b"a/"), between(b"a/", b"a0"));
    assert_eq!(prefix(b"a\xff\xff"), between(b"a\xff\xff", b"b"));
    assert_eq!(prefix(b"\xff"), KeyRange::From(Bytes::from_static(b"\xff")));
}

#[test]
fn two_hundred_thousand_keys_fit_into_the_store() {
    // The overhead that `Entry::bytes` adds must cover the two allocations and the slot in the map.
    let mut store = Store::default();
    put(&mut store, &"k".repeat(32), &"v".repeat(128));
    assert_eq!(store.bytes(), 288);
    assert!(store.limits().bytes / 288 > 200_000);
}
