//! A simple model of the keys: a plain map for each revision. It knows only what the callers of the
//! simulator ask for.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};

use paxosd_core::kv::{
    Attach, Compare, Delete, DeleteResult, Entry, Event, Head, Key, KeyRange, LeaseId, Op,
    OpResult, Put, Quota, Range, RangeResult, Refusal, Relation, Request, Target, Txn, TxnResult,
};
use paxosd_core::types::Revision;

/// All keys at one revision.
pub(super) type State = BTreeMap<Vec<u8>, Entry>;

/// The bytes that a lease counts, and that the history counts for each change.
const LEASE_BYTES: u64 = 256;
const CHANGE_BYTES: u64 = 128;

/// What the keys should be.
#[derive(Debug)]
pub(super) struct Model {
    /// The state after each revision.
    states: BTreeMap<Revision, State>,
    /// What each revision has changed, in the order of the keys.
    events: BTreeMap<Revision, Vec<Event>>,
    pub(super) compacted: Revision,
    pub(super) leases: BTreeSet<LeaseId>,
    /// Absent before format version 7. No run reaches the limits of earlier versions.
    pub(super) quota: Option<Quota>,
}

impl Model {
    pub(super) fn new() -> Self {
        let states = BTreeMap::from([(Revision::FIRST, State::new())]);
        let (events, leases) = (BTreeMap::new(), BTreeSet::new());
        Self { states, events, compacted: Revision::ZERO, leases, quota: None }
    }

    pub(super) fn revision(&self) -> Revision {
        self.states.last_key_value().map_or(Revision::FIRST, |(revision, _)| *revision)
    }

    /// The state at a revision. Not every number has one in a restored cluster.
    pub(super) fn at(&self, revision: Revision) -> Option<&State> {
        self.states.get(&revision)
    }

    pub(super) fn newest(&self) -> &State {
        self.states.values().next_back().expect("there is always a state")
    }

    /// A restore or an import has left out revisions.
    pub(super) fn skip_to(&mut self, revision: Revision) {
        if revision > self.revision() {
            self.states.insert(revision, self.newest().clone());
            self.compacted = revision;
        }
    }

    pub(super) fn apply(&mut self, txn: &Txn) -> Result<TxnResult, Refusal> {
        let before = self.newest();
        let next = self.revision().next();
        let mut after = before.clone();
        let succeeded = txn.compares.iter().all(|compare| holds(compare, before));
        let mut answers = Vec::new();
        for op in if succeeded { &txn.then } else { &txn.or_else } {
            answers.push(match op {
                Op::Put(put) => OpResult::Put(self.put(put, next, &mut after)?),
                Op::Delete(Delete { keys, .. }) => {
                    let found = select(keys, &after);
                    after.retain(|key, _| !keys.contains(key));
                    let count = count(&found);
                    OpResult::Delete(DeleteResult { count, previous: Vec::new() })
                }
                Op::Range(range) => OpResult::Range(read(range, &after)),
                Op::Txn(_) => unreachable!("no caller asks for this"),
            });
        }
        self.check_room(bytes_of(after.values()).saturating_sub(bytes_of(before.values())))?;
        self.commit(after);
        Ok(TxnResult { succeeded, answers })
    }

    pub(super) fn grant(&mut self, lease: LeaseId) -> Result<(), Refusal> {
        self.check_room(LEASE_BYTES)?;
        self.leases.insert(lease);
        Ok(())
    }

    /// Whether `request` names a lease that has a key outside of `ranges`.
    pub(super) fn uses_shared_lease(&self, ranges: &[KeyRange], request: &Request) -> bool {
        let mut named = Vec::new();
        if let Request::Renew(lease) | Request::Revoke(lease) = request {
            named.push(*lease);
        } else if let Request::Txn(txn) | Request::LargeTxn(_, txn) = request {
            for op in txn.then.iter().chain(&txn.or_else) {
                if let Op::Put(Put { lease: Attach::To(lease), .. }) = op {
                    named.push(*lease);
                }
            }
        }
        let mut others =
            self.newest().iter().filter(|(key, _)| !ranges.iter().any(|it| it.contains(key)));
        others.any(|(_, entry)| entry.head().lease.is_some_and(|lease| named.contains(&lease)))
    }

    /// Keys and leases may grow until only the reserve of the history is left.
    fn check_room(&self, more_bytes: u64) -> Result<(), Refusal> {
        let most = self.quota.map_or(u64::MAX, |it| it.max_bytes - reserve(it));
        if more_bytes > 0 && self.bytes() + more_bytes > most {
            Err(Refusal::NoSpace)
        } else {
            Ok(())
        }
    }

    fn bytes(&self) -> u64 {
        bytes_of(self.newest().values()) + self.leases.iter().map(|_| LEASE_BYTES).sum::<u64>()
    }

    /// The bytes of the changes that watches can read, and of the versions that reads can see.
    pub(super) fn history_bytes(&self) -> u64 {
        let of_event = |Event { entry, previous }: &Event| {
            let deletion = Some(entry).filter(|it| it.is_deletion());
            let previous = previous.as_ref().filter(|_| entry.modified() > self.compacted);
            CHANGE_BYTES + bytes_of(deletion.into_iter().chain(previous))
        };
        self.events_from(self.compacted).flat_map(|(_, events)| events).map(of_event).sum()
    }

    /// Drops the oldest history until it fits beside the keys.
    pub(super) fn trim(&mut self) {
        let Some(quota) = self.quota else { return };
        let left = quota.max_bytes.saturating_sub(self.bytes());
        let left = if quota.history_ms == 0 { 0 } else { left };
        self.drop_history(self.revision(), left.max(reserve(quota)));
    }

    /// The history before `to` is old.
    pub(super) fn expire(&mut self, to: Revision) {
        self.drop_history(to.min(self.revision()), self.quota.map_or(u64::MAX, reserve));
    }

    fn drop_history(&mut self, until: Revision, kept_bytes: u64) {
        while self.compacted < until && self.history_bytes() > kept_bytes {
            self.compacted = self.compacted.next();
        }
    }

    fn put(&self, put: &Put, next: Revision, state: &mut State) -> Result<Option<Entry>, Refusal> {
        let lease = match put.lease {
            Attach::To(lease) if !self.leases.contains(&lease) => {
                return Err(Refusal::LeaseNotFound);
            }
            Attach::To(lease) => Some(lease),
            Attach::None | Attach::Keep => None,
        };
        let before = state.get(put.key.as_ref()).cloned();
        let (created, version) =
            before.as_ref().map_or((next, 0), |it| (it.head().created, it.head().version));
        let head = Head { created, modified: next, version: version + 1, lease };
        let value = put.value.clone().unwrap_or_default();
        state.insert(put.key.to_vec(), Entry::new(Key::new(&put.key), head, &value));
        Ok(before.filter(|_| put.returns_previous))
    }

    /// A lease has ended, and all its keys with it.
    pub(super) fn end(&mut self, lease: LeaseId) {
        self.leases.remove(&lease);
        let mut state = self.newest().clone();
        state.retain(|_, entry| entry.head().lease != Some(lease));
        self.commit(state);
    }

    /// Makes `after` the state of the next revision, unless nothing has changed.
    fn commit(&mut self, after: State) {
        let (before, revision) = (self.newest(), self.revision().next());
        let keys: BTreeSet<&Vec<u8>> = before.keys().chain(after.keys()).collect();
        let changed = keys.into_iter().filter(|key| before.get(*key) != after.get(*key));
        let events = changed.map(|key| {
            let deletion = || Entry::deletion(Key::new(key), revision);
            let entry = after.get(key).cloned().unwrap_or_else(deletion);
            Event { entry, previous: before.get(key).cloned() }
        });
        let events: Vec<Event> = events.collect();
        if !events.is_empty() {
            self.events.insert(revision, events);
            self.states.insert(revision, after);
        }
    }

    /// What each revision from `from` on has changed, in order.
    pub(super) fn events_from(&self, from: Revision) -> impl Iterator<Item = (Revision, &[Event])> {
        self.events.range(from..).map(|(revision, events)| (*revision, events.as_slice()))
    }

    /// Forgets states that nobody can ask about.
    pub(super) fn compact(&mut self, to: Revision) {
        self.compacted = self.compacted.max(to);
    }

    /// Whether there is a state after `revision`.
    pub(super) fn has_after(&self, revision: Revision) -> bool {
        self.states.range((Excluded(revision), Unbounded)).next().is_some()
    }
}

/// The bytes that belong to the history, however large the keys are.
fn reserve(quota: Quota) -> u64 {
    (quota.max_bytes / 8).min(64 << 20)
}

fn bytes_of<'e>(entries: impl Iterator<Item = &'e Entry>) -> u64 {
    u64::try_from(entries.map(Entry::bytes).sum::<usize>()).unwrap_or(u64::MAX)
}

fn count(entries: &[Entry]) -> u64 {
    u64::try_from(entries.len()).unwrap_or(u64::MAX)
}

fn select(keys: &KeyRange, state: &State) -> Vec<Entry> {
    state.iter().filter(|(key, _)| keys.contains(key)).map(|(_, entry)| entry.clone()).collect()
}

/// Reads all of a range, or the key that was created first.
pub(super) fn read(range: &Range, state: &State) -> RangeResult {
    let mut entries = select(&range.keys, state);
    let count = count(&entries);
    let mut has_more = false;
    if range.limit.is_some() {
        entries.sort_by_key(|entry| entry.head().created);
        has_more = entries.len() > 1;
        entries.truncate(1);
    }
    RangeResult { entries, has_more, count }
}

fn holds(compare: &Compare, state: &State) -> bool {
    let entry = state.get(compare.keys.first().as_ref());
    let number = |number: Option<Revision>| number.map_or(0, Revision::get).cast_signed();
    let is_equal = match &compare.target {
        Target::Created(other) => number(entry.map(|it| it.head().created)) == *other,
        Target::Modified(other) => number(entry.map(Entry::modified)) == *other,
        Target::Value(other) => entry.is_some_and(|it| it.value() == other.as_ref()),
        Target::Version(_) | Target::Lease(_) => unreachable!("no caller asks for this"),
    };
    assert!(compare.relation == Relation::Equal, "no caller asks for anything else");
    is_equal
}
