//! Evaluates a transaction without changing the store.
//!
//! The writes of the transaction are kept in an overlay on the previous state until the store
//! commits them. So a refused transaction leaves no trace, and the result of an applied transaction
//! can be rebuilt from the history.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::{iter, mem};

use super::versions::{Versions, merge_overlay, to_u64};
use super::{
    Attach, Compare, Content, Delete, DeleteResult, Entry, Head, Key, KeyRange, LeaseId, Op,
    OpResult, Put, Range, RangeResult, Refusal, Relation, Sort, SortBy, Target, Txn, TxnLimits,
    TxnResult,
};
use crate::types::Revision;

/// The store at one revision, overlaid with the writes of one transaction.
pub(super) struct Evaluation<'a> {
    /// The store's keys and their history, which the evaluation only reads.
    versions: &'a Versions,
    /// The revision that the transaction reads. Its writes get the next revision.
    read_revision: Revision,
    /// Whether a lease exists.
    lease_exists: &'a dyn Fn(LeaseId) -> bool,
    /// The overlay: the keys that the transaction has written or deleted individually.
    overlay: BTreeMap<Key, Entry>,
    /// The ranges in which the transaction has deleted several keys. A range may have millions of
    /// keys, so they are not entered into `overlay`. A later put in such a range is.
    deleted_ranges: Vec<KeyRange>,
    /// All changes, in the order in which they were made.
    changes: Vec<Entry>,
    /// The memory of the versions that the transaction adds, in bytes.
    added_bytes: u64,
    /// The memory of the versions that the transaction replaces or deletes, in bytes.
    freed_bytes: u64,
    /// How many more bytes of entries the result may contain.
    result_bytes_left: u64,
    /// Whether the size limit of the result counts only keys and values, without the overhead of
    /// each entry.
    ignores_entry_overhead: bool,
}

impl<'a> Evaluation<'a> {
    pub(super) fn new(
        versions: &'a Versions,
        at: Revision,
        lease_exists: &'a dyn Fn(LeaseId) -> bool,
    ) -> Self {
        Self {
            versions,
            read_revision: at,
            lease_exists,
            overlay: BTreeMap::new(),
            deleted_ranges: Vec::new(),
            changes: Vec::new(),
            added_bytes: 0,
            freed_bytes: 0,
            result_bytes_left: TxnLimits::USUAL.answer_bytes,
            ignores_entry_overhead: false,
        }
    }

    /// Makes the size limit of the result count only keys and values, and not the overhead of each
    /// entry. Use this only for a transaction that bypasses the replicated log. Transactions in the
    /// log must keep counting the overhead, or learners of different releases would diverge.
    pub(super) fn ignoring_entry_overhead(self) -> Self {
        Self { ignores_entry_overhead: true, ..self }
    }

    pub(super) fn with_limits(self, limits: TxnLimits) -> Self {
        Self { result_bytes_left: limits.answer_bytes, ..self }
    }

    /// Evaluates a transaction, which must have passed [`Txn::check`].
    pub(super) fn evaluate_txn(&mut self, txn: &Txn) -> Result<TxnResult, Refusal> {
        let succeeded = txn.compares.iter().all(|compare| self.holds(compare));
        let branch = if succeeded { &txn.then } else { &txn.or_else };
        let answers = branch.iter().map(|op| self.evaluate_op(op)).collect::<Result<_, _>>()?;
        Ok(TxnResult { succeeded, answers })
    }

    /// Returns the transaction's changes in order, and the store's size after them. `bytes` is the
    /// store's size before them.
    pub(super) fn into_changes(self, bytes: u64) -> (Vec<Entry>, u64) {
        (self.changes, (bytes + self.added_bytes).saturating_sub(self.freed_bytes))
    }

    /// Evaluates one operation of a transaction's branch.
    fn evaluate_op(&mut self, op: &Op) -> Result<OpResult, Refusal> {
        Ok(match op {
            Op::Range(range) => {
                let answer = self.range(range)?;
                answer
                    .entries
                    .iter()
                    .try_for_each(|entry| self.count_towards_result_limit(entry))?;
                OpResult::Range(answer)
            }
            Op::Put(put) => OpResult::Put(self.put(put)?),
            Op::Delete(delete) => OpResult::Delete(self.delete(delete)?),
            Op::Txn(txn) => OpResult::Txn(self.evaluate_txn(txn)?),
        })
    }

    /// Whether `compare` holds for all keys in its range. Compares see the state before the
    /// transaction, even in a nested transaction.
    fn holds(&self, compare: &Compare) -> bool {
        let mut entries = self.versions.range(&compare.keys, self.read_revision).peekable();
        if entries.peek().is_none() {
            return compare.holds(None);
        }
        entries.all(|entry| compare.holds(Some(entry)))
    }

    /// Writes one key. Returns the previous version if `put` requests it.
    fn put(&mut self, put: &Put) -> Result<Option<Entry>, Refusal> {
        // Only a deletion can have changed the key, because a transaction puts it at most once.
        let is_deleted = self.overlay.contains_key(&*put.key) || self.is_in_deleted_range(&put.key);
        let before =
            self.versions.get(&put.key, self.read_revision).filter(|_| !is_deleted).cloned();
        let value = match (&put.value, &before) {
            (Some(value), _) => value.as_ref(),
            (None, Some(before)) => before.value(),
            (None, None) => return Err(Refusal::KeyNotFound),
        };
        let lease = match (put.lease, &before) {
            (Attach::None, _) => None,
            (Attach::To(lease), _) if !(self.lease_exists)(lease) => {
                return Err(Refusal::LeaseNotFound);
            }
            (Attach::To(lease), _) => Some(lease),
            (Attach::Keep, Some(before)) => before.head().lease,
            (Attach::Keep, None) => return Err(Refusal::KeyNotFound),
        };
        let modified = self.read_revision.next();
        let (created, version) =
            before.as_ref().map_or((modified, 0), |old| (old.head().created, old.head().version));
        let head = Head { created, modified, version: version + 1, lease };
        let key = before.as_ref().map_or_else(|| Key::new(&put.key), |it| it.key().clone());
        self.record_write(Entry::new(key, head, value), before.as_ref());
        let previous = before.filter(|_| put.returns_previous);
        previous.iter().try_for_each(|entry| self.count_towards_result_limit(entry))?;
        Ok(previous)
    }

    /// Records the deletion of the keys in `delete.keys`, including keys that the transaction has
    /// put.
    fn delete(&mut self, delete: &Delete) -> Result<DeleteResult, Refusal> {
        let mut changes = mem::take(&mut self.changes);
        let first_deletion = changes.len();
        let mut freed_bytes = 0;
        let mut previous = Vec::new();
        for entry in self.entries_with_overlay(&delete.keys) {
            changes.push(Entry::deletion(entry.key().clone(), self.read_revision.next()));
            freed_bytes += to_u64(entry.bytes());
            previous.extend(delete.returns_previous.then(|| entry.clone()));
        }
        let deletions = changes.get(first_deletion..).unwrap_or_default();
        let count = to_u64(deletions.len());
        match deletions {
            [] => {}
            [only] => self.add_to_overlay(only.clone()),
            [..] => {
                for deletion in deletions {
                    self.overlay.remove(deletion.key());
                }
                self.deleted_ranges.push(delete.keys.clone());
            }
        }
        self.changes = changes;
        self.freed_bytes += freed_bytes;
        previous.iter().try_for_each(|entry| self.count_towards_result_limit(entry))?;
        Ok(DeleteResult { count, previous })
    }

    /// Records `entry` as a change of the transaction. `before` is the version that it replaces.
    fn record_write(&mut self, entry: Entry, before: Option<&Entry>) {
        self.freed_bytes += before.map_or(0, |before| to_u64(before.bytes()));
        self.added_bytes += to_u64(entry.bytes());
        self.changes.push(entry.clone());
        self.add_to_overlay(entry);
    }

    /// Puts `entry` into the overlay, so that later operations see it in place of the stored
    /// version.
    fn add_to_overlay(&mut self, entry: Entry) {
        self.overlay.insert(entry.key().clone(), entry);
    }

    fn is_in_deleted_range(&self, key: &[u8]) -> bool {
        self.deleted_ranges.iter().any(|range| range.contains(key))
    }

    /// Reads keys. The read sees the earlier writes of the transaction, unless it names a revision.
    pub(super) fn range(&self, range: &Range) -> Result<RangeResult, Refusal> {
        match range.at {
            None => Ok(range.filter_sort_and_limit(self.entries_with_overlay(&range.keys))),
            Some(at) if at > self.read_revision => Err(Refusal::FutureRevision),
            Some(at) if at < self.versions.compacted() => Err(Refusal::Compacted),
            Some(at) => Ok(range.filter_sort_and_limit(self.versions.range(&range.keys, at))),
        }
    }

    /// Returns the keys in `keys`, including the effect of the transaction's writes so far.
    fn entries_with_overlay<'b>(
        &'b self,
        keys: &'b KeyRange,
    ) -> Box<dyn Iterator<Item = &'b Entry> + 'b> {
        let stored = self.versions.range(keys, self.read_revision);
        if self.overlay.is_empty() && self.deleted_ranges.is_empty() {
            return stored;
        }
        let Some(bounds) = keys.bounds() else { return Box::new(iter::empty()) };
        let overlay = self.overlay.range::<[u8], _>(bounds).map(|(_, entry)| entry);
        let stored = stored.filter(|entry| !self.is_in_deleted_range(entry.key().as_bytes()));
        Box::new(merge_overlay(stored, overlay).filter(|entry| !entry.is_deletion()))
    }

    /// Counts `entry` towards the size limit of the result.
    fn count_towards_result_limit(&mut self, entry: &Entry) -> Result<(), Refusal> {
        let content = entry.key().as_bytes().len() + entry.value().len();
        let bytes = to_u64(if self.ignores_entry_overhead { content } else { entry.bytes() });
        self.result_bytes_left =
            self.result_bytes_left.checked_sub(bytes).ok_or(Refusal::AnswerTooLarge)?;
        Ok(())
    }
}

impl Range {
    /// Whether `entry` passes the filters on its creation and modification revisions.
    pub(super) fn passes_filters(&self, entry: &Entry) -> bool {
        self.created.contains(entry.head().created) && self.modified.contains(entry.modified())
    }

    /// Filters first, then sorts, then cuts at the limit.
    fn filter_sort_and_limit<'a>(&self, entries: impl Iterator<Item = &'a Entry>) -> RangeResult {
        let limit = self.limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX);
        let needed = match (self.content, self.sort) {
            (Content::Count, _) => 0,
            (_, Some(_)) => usize::MAX,
            // One entry beyond the limit is enough to set `has_more`.
            (_, None) => limit.saturating_add(1),
        };
        let mut count = 0;
        let mut found = Vec::new();
        for entry in entries {
            count += 1;
            if found.len() < needed && self.passes_filters(entry) {
                found.push(entry);
            }
        }
        if let Some(sort) = self.sort {
            found.sort_by(|one, other| sort.compare(one, other));
        }
        let has_more = found.len() > limit;
        found.truncate(limit);
        let entries = match self.content {
            Content::Keys => found.into_iter().map(Entry::without_value).collect(),
            Content::Whole | Content::Count => found.into_iter().cloned().collect(),
        };
        RangeResult { entries, has_more, count }
    }
}

impl Sort {
    /// Orders two entries by the field and in the direction that this sort option selects.
    fn compare(self, one: &Entry, other: &Entry) -> Ordering {
        let order = match self.by {
            SortBy::Key => one.key().cmp(other.key()),
            SortBy::Version => one.head().version.cmp(&other.head().version),
            SortBy::Created => one.head().created.cmp(&other.head().created),
            SortBy::Modified => one.modified().cmp(&other.modified()),
            SortBy::Value => one.value().cmp(other.value()),
        };
        if self.is_descending { order.reverse() } else { order }
    }
}

impl Compare {
    /// Whether the condition holds for one key. `None` stands for a key that does not exist.
    fn holds(&self, entry: Option<&Entry>) -> bool {
        let head = entry.map(Entry::head);
        let number = |number: Option<u64>| i64::try_from(number.unwrap_or(0)).unwrap_or(i64::MAX);
        let order = match &self.target {
            Target::Version(other) => number(head.map(|it| it.version)).cmp(other),
            Target::Created(other) => number(head.map(|head| head.created.get())).cmp(other),
            Target::Modified(other) => number(head.map(|head| head.modified.get())).cmp(other),
            Target::Lease(other) => head.and_then(|it| it.lease).map_or(0, LeaseId::get).cmp(other),
            // A missing key has no value, not even the empty one, so every comparison fails.
            Target::Value(other) => match entry {
                None => return false,
                Some(entry) => entry.value().cmp(other.as_ref()),
            },
        };
        match self.relation {
            Relation::Equal => order.is_eq(),
            Relation::Greater => order.is_gt(),
            Relation::Less => order.is_lt(),
            Relation::NotEqual => order.is_ne(),
        }
    }
}
