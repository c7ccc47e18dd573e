//! Finds the first key range of a refused request that lies outside its caller's permissions.

use paxosd_core::kv::{Lookup, Request, Scope};

use super::range_of;

pub(crate) fn forbidden_keys_in_change(scope: &Scope, change: &Request) -> Option<String> {
    let (Request::Txn(txn) | Request::LargeTxn(_, txn)) = change else { return None };
    scope.refused_keys(txn).as_ref().map(range_of)
}

pub(crate) fn forbidden_keys_in_lookup(scope: &Scope, lookup: &Lookup) -> Option<String> {
    if let Lookup::Range(range) = lookup {
        return Some(range_of(&range.keys));
    }
    let (Lookup::Txn(txn) | Lookup::LargeTxn(_, txn)) = lookup else { return None };
    scope.refused_keys(txn).as_ref().map(range_of)
}
