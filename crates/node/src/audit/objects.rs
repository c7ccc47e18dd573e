//! Finds the first keys of a refused request that its caller does not reach.

use paxosd_core::kv::{KeyRange, Lookup, Op, Request, Scope, Txn};

use super::range_of;

pub(crate) fn refused_by_change(scope: &Scope, change: &Request) -> Option<String> {
    let (Request::Txn(txn) | Request::LargeTxn(_, txn)) = change else { return None };
    refused_in(scope, txn)
}

pub(crate) fn refused_by_lookup(scope: &Scope, lookup: &Lookup) -> Option<String> {
    if let Lookup::Range(range) = lookup {
        return Some(range_of(&range.keys));
    }
    let (Lookup::Txn(txn) | Lookup::LargeTxn(_, txn)) = lookup else { return None };
    refused_in(scope, txn)
}

fn refused_in(scope: &Scope, txn: &Txn) -> Option<String> {
    let unread = |keys: &KeyRange| scope.check_read(keys).err().map(|_| range_of(keys));
    let unwritten = |keys: &KeyRange, reads: bool| match scope.check_write(keys) {
        Ok(()) => unread(keys).filter(|_| reads),
        Err(_) => Some(range_of(keys)),
    };
    txn.compares.iter().find_map(|compare| unread(&compare.keys)).or_else(|| {
        txn.then.iter().chain(&txn.or_else).find_map(|op| match op {
            Op::Range(range) => unread(&range.keys),
            Op::Put(put) => unwritten(&KeyRange::One(put.key.clone()), put.returns_previous),
            Op::Delete(delete) => unwritten(&delete.keys, delete.returns_previous),
            Op::Txn(txn) => refused_in(scope, txn),
        })
    })
}
