//! Transfers between accounts. Each is a transaction with an idempotency key, which appends its
//! event to the list. A declined transfer appends an event too, so that every repetition shows.

use std::collections::BTreeMap;

use bytes::Bytes;
use paxosd_core::kv::{
    Compare, Extras, KeyRange, Named, Op, Put, Range, Relation, Request, Store, Target, Txn,
};
use paxosd_core::paxos::log_file::{StoredEntry, ValueAt};
use paxosd_core::types::{IdempotencyKey, Index};
use rand::RngExt as _;

use crate::rng::SimRng;

const PREFIX: &str = "bank/";
const ACCOUNTS: u8 = 3;

/// The balance of each account that has one.
pub(crate) type Balances = BTreeMap<u8, i64>;

/// One transfer, as its caller has planned it.
#[derive(Debug, Clone)]
pub(crate) struct Transfer {
    /// Its idempotency key.
    pub(crate) number: u64,
    pub(crate) txn: Txn,
    pub(crate) last_index: Option<Index>,
    event: Bytes,
}

impl Transfer {
    /// A transfer that succeeds if the two accounts are still as in `store`.
    pub(crate) fn new(number: u64, store: &Store, rng: &mut SimRng) -> Self {
        let from = rng.random_range(0..ACCOUNTS);
        let to = (from + rng.random_range(1..ACCOUNTS)) % ACCOUNTS;
        let (amount, known) = (rng.random_range(1..100), balances(store));
        let (mut compares, mut then) = (Vec::new(), Vec::new());
        for (account, change) in [(from, -amount), (to, amount)] {
            let (key, old) = (Bytes::from(format!("{PREFIX}{account}")), known.get(&account));
            let target = old.map_or(Target::Created(0), |it| Target::Value(it.to_string().into()));
            let (keys, relation) = (KeyRange::One(key.clone()), Relation::Equal);
            compares.push(Compare { keys, relation, target });
            then.push(Op::Put(Put::new(key, (old.unwrap_or(&0) + change).to_string())));
        }
        let or_else = vec![Op::Range(Range::of(KeyRange::prefix(PREFIX.into())))];
        let json = Bytes::from(format!("\"paid {number} {from} {to} {amount}\""));
        let event = name_of(&json).and_then(|it| Named::join(&it, &json)).unwrap_or(json);
        Self { number, txn: Txn { compares, then, or_else }, last_index: None, event }
    }

    /// Its request. The branches append different numbers of values.
    pub(crate) fn request(&self) -> Request {
        let declined = Bytes::from(format!("\"declined {}\"", self.number));
        let (then, or_else) = (vec![self.event.clone()], vec![declined, "\"sorry\"".into()]);
        let extras = Extras { then, or_else, last_index: self.last_index, once: None };
        let key = IdempotencyKey::of(&self.number.to_le_bytes());
        extras.once(key, &self.txn).around(Request::Txn(self.txn.clone()))
    }
}

/// The idempotency key of the transfer that has these `extras`.
pub(crate) fn number_of(extras: &Extras) -> Option<u64> {
    let declined = str::from_utf8(extras.or_else.first()?).ok()?;
    declined.trim_matches('"').strip_prefix("declined ")?.parse().ok()
}

/// The balances that the keys show.
pub(crate) fn balances(store: &Store) -> Balances {
    let keys = KeyRange::prefix(PREFIX.into());
    let entries = store.entries(&keys, None).into_iter().flatten();
    let account = |key: &[u8]| key.last()?.checked_sub(b'0');
    let number = |value| str::from_utf8(value).ok()?.parse().ok();
    entries.filter_map(|it| Some((account(it.key().as_bytes())?, number(it.value())?))).collect()
}

/// Adds `value` of the list to `balances`, if it is the event of a transfer.
pub(crate) fn replay(balances: &mut Balances, value: &[u8]) {
    if let Some(&[_, from, to, amount]) = numbers(value).as_deref() {
        for (account, change) in [(from, -amount), (to, amount)] {
            *balances.entry(u8::try_from(account).unwrap_or(u8::MAX)).or_default() += change;
        }
    }
}

/// Checks that each filtered read of `entry` equals its whole list, filtered by hand.
pub(crate) fn assert_filters(entry: &StoredEntry) {
    let all = entry.values();
    for prefix in ["", "bank/1", "bank/2/"] {
        let names = KeyRange::prefix(prefix.into());
        let stored = entry.stored_in(Index::ZERO, Index::new(u64::MAX));
        let read = stored.into_iter().filter_map(|value| {
            let Named { name, json } = Named::within(&value.value, &names)?;
            Some((name, ValueAt { value: json, ..value }))
        });
        let by_hand = all.iter().filter_map(|it| {
            let name = name_of(&it.value).filter(|it| it.starts_with(prefix.as_bytes()))?;
            Some((name, it.clone()))
        });
        assert!(read.eq(by_hand), "a filtered read is wrong");
    }
}

/// Each second event is named after the account that pays.
fn name_of(event: &[u8]) -> Option<Bytes> {
    let [number, from, ..] = *numbers(event)? else { return None };
    (number % 2 == 0).then(|| format!("{PREFIX}{from}").into())
}

fn numbers(event: &[u8]) -> Option<Vec<i64>> {
    let text = str::from_utf8(event).ok()?.strip_prefix("\"paid ")?.trim_end_matches('"');
    text.split(' ').map(|it| it.parse().ok()).collect()
}
