//! Reads a range of any size, part by part, from a copy of the store.
//!
//! A scan makes two passes. The first pass counts the keys and measures the response, because gRPC
//! sends the length of a message first. The second pass returns the keys.

use std::collections::VecDeque;
use std::vec;

use bytes::Bytes;

use super::versions::{FreedMemory, to_u64};
use super::{Content, Entry, KeyRange, Range, Refusal, Sort, SortBy, Store};
use crate::types::Revision;

/// A scan returns its keys in parts, and visits at most this many keys for one part. This bounds
/// the work even if a filter rejects all of them.
const KEYS_VISITED_PER_PART_MAX: usize = 4096;

/// A range read with a limit of at most this many keys can be measured directly, without handing it
/// to another thread.
const QUICK_PAGE_KEYS_MAX: u64 = 1024;

/// For how many pages of range reads [`PageCounts`] caches the number of keys that follow the page.
const CACHED_PAGE_COUNTS_MAX: usize = 256;

/// The key count of a range is not cached if the range's start key and end key together have more
/// bytes than this.
const CACHED_RANGE_BOUNDS_BYTES_MAX: usize = 4096;

/// How many bytes the live store may free during a scan before the scan is aborted. The scan's copy
/// of the store keeps those bytes in memory.
const BYTES_RETAINED_BY_SCAN_MAX: u64 = 128 << 20;

/// A read of a range in progress. [`Scan::begin`] counts and measures the result. Then call
/// [`Scan::next_part`] until it returns `None`, and abort if [`CopyAge::keeps_too_much`].
#[derive(Debug)]
pub struct Scan {
    /// A copy of the store, which later writes do not affect.
    store: Store,
    /// The request. In a scan by key, `keys` shrinks to the part that has not been read yet.
    range: Range,
    /// How many keys of the result have not been returned yet.
    keys_left: u64,
    /// The remaining keys, if the result is not in key order and so had to be sorted up front.
    presorted_entries: Option<vec::IntoIter<Entry>>,
}

/// The counts and size of a range's result, which a scan computes before it returns any key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    /// The newest revision of the store.
    pub revision: Revision,
    /// How many keys the range has, whatever its limit and filters.
    pub count: u64,
    /// Whether the limit leaves out keys.
    pub has_more: bool,
    /// The size of the returned keys, according to the `measure` passed to [`Scan::begin`].
    pub bytes: u64,
}

/// Caches how many keys remain after each recently read page of a range. Every page must report
/// that number, so paging would otherwise take quadratic time.
#[derive(Debug, Default)]
pub struct PageCounts(VecDeque<NextPage>);

/// How many keys remain after one page of a range read. Caching this saves the read of the next
/// page from counting them again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextPage {
    /// The revision that was read.
    at: Revision,
    /// The rest of the range, after the page.
    keys: KeyRange,
    /// How many keys `keys` has at the revision `at`.
    count: u64,
}

/// Records when a scan's copy of the store was taken, in order to estimate later how much memory
/// only that copy keeps alive.
#[derive(Debug, Clone, Copy)]
pub struct CopyAge {
    /// The size of the copy with its history, in bytes.
    copy_bytes: u64,
    /// How much the store had freed when the copy was taken.
    freed_when_copied: FreedMemory,
}

impl CopyAge {
    /// Whether the scan must be aborted because it wastes too much memory. The scan's copy of the
    /// store keeps alive all versions that the live store `now` has freed since the copy was taken.
    #[must_use]
    pub fn keeps_too_much(self, now: &Store) -> bool {
        let now = now.versions.freed_memory();
        // If the live store was reloaded from a snapshot, it shares no memory with the scan's copy
        // any more. The scan alone then keeps the whole copy alive.
        let is_replaced = now.loaded_at_revision != self.freed_when_copied.loaded_at_revision;
        self.copy_bytes > BYTES_RETAINED_BY_SCAN_MAX
            && (is_replaced
                || now.bytes.saturating_sub(self.freed_when_copied.bytes)
                    > BYTES_RETAINED_BY_SCAN_MAX)
    }
}

impl PageCounts {
    /// The number of keys that `range` has in `store`, if it is known.
    #[must_use]
    pub fn get(&self, store: &Store, range: &Range) -> Option<u64> {
        let at = range.at.unwrap_or(store.revision());
        self.0.iter().rfind(|page| page.at == at && page.keys == range.keys).map(|page| page.count)
    }

    /// Remembers a count, and forgets the oldest one if there are too many.
    pub fn insert(&mut self, page: NextPage) {
        if self.0.len() == CACHED_PAGE_COUNTS_MAX {
            self.0.pop_front();
        }
        self.0.push_back(page);
    }
}

impl Scan {
    /// Whether [`Scan::begin`] would visit only one small page of keys. Running it directly is then
    /// cheaper than handing it to another thread.
    #[must_use]
    pub fn begins_quickly(range: &Range, known_count: Option<u64>) -> bool {
        let plain = Range { limit: range.limit, at: range.at, ..Range::of(range.keys.clone()) };
        known_count.is_some()
            && range.limit.is_some_and(|limit| limit <= QUICK_PAGE_KEYS_MAX)
            && *range == Range { content: range.content, ..plain }
    }

    /// Begins a scan: counts the keys of `range` and measures the response, without returning keys
    /// yet. Take `known_count` from [`PageCounts`], and insert the returned [`NextPage`] there.
    /// `measure` returns the size of an entry in the response.
    ///
    /// # Errors
    /// As [`Store::range`].
    pub fn begin(
        store: Store,
        range: Range,
        known_count: Option<u64>,
        measure: impl Fn(&Entry) -> u64,
    ) -> Result<(Self, Extent, Option<NextPage>), Refusal> {
        if range.keys.first().is_empty() {
            return Err(Refusal::EmptyKey);
        }
        let by_key = Sort { by: SortBy::Key, is_descending: false };
        if range.sort.is_some_and(|sort| sort != by_key) {
            // Keep the values for now. Entries with values share the store's memory, whereas
            // stripping the values would allocate.
            let content =
                if range.content == Content::Keys { Content::Whole } else { range.content };
            let answer = store.range(&Range { content, ..range.clone() })?;
            let count_all = answer.count;
            let keys_left = to_u64(answer.entries.len());
            let bytes = answer.entries.iter().map(measure).sum();
            let extent = Extent {
                revision: store.revision(),
                count: count_all,
                has_more: answer.has_more,
                bytes,
            };
            return Ok((
                Self {
                    store,
                    range,
                    keys_left,
                    presorted_entries: Some(answer.entries.into_iter()),
                },
                extent,
                None,
            ));
        }
        let (extent, keys_left, next) = measure_in_key_order(&store, &range, known_count, measure)?;
        Ok((Self { store, range, keys_left, presorted_entries: None }, extent, next))
    }

    /// Returns the next keys, up to about `bytes_max` bytes, or `None` after the last part. A part
    /// can be empty. The entries contain their values even if the range does not request them.
    ///
    /// The boundaries between parts must never change, because a reader can resume at a learner of
    /// another release.
    ///
    /// # Panics
    /// When the two passes differ, which only a bug can cause.
    pub fn next_part(&mut self, bytes_max: usize) -> Option<Vec<Entry>> {
        (self.keys_left > 0).then(|| self.take_part(bytes_max))
    }

    /// Reads the next keys of the result, up to about `bytes_max` bytes.
    fn take_part(&mut self, bytes_max: usize) -> Vec<Entry> {
        let with_values = self.has_values();
        let mut part = Vec::new();
        let mut bytes = 0;
        // Adds an entry to the part, and returns whether the part can take more.
        let mut add_entry = |entry: Entry| {
            bytes += entry.bytes() - if with_values { 0 } else { entry.value().len() };
            part.push(entry);
            self.keys_left -= 1;
            self.keys_left > 0 && bytes < bytes_max
        };
        if let Some(sorted) = &mut self.presorted_entries {
            while sorted.next().is_some_and(&mut add_entry) {}
            return part;
        }
        let entries = self.store.entries(&self.range.keys, self.range.at);
        let mut last = None;
        for entry in
            entries.expect("the first pass has read this revision").take(KEYS_VISITED_PER_PART_MAX)
        {
            last = Some(entry);
            if self.range.passes_filters(entry) && !add_entry(entry.clone()) {
                break;
            }
        }
        self.range.keys =
            keys_after(&self.range.keys, last.expect("the first pass has seen more keys"));
        part
    }

    /// Whether the response contains the values.
    #[must_use]
    pub fn has_values(&self) -> bool {
        self.range.content == Content::Whole
    }

    /// Returns a marker with which to check how stale the scan's copy of the store has become.
    #[must_use]
    pub fn age(&self) -> CopyAge {
        let bytes = self.store.bytes() + self.store.history_bytes();
        CopyAge { copy_bytes: bytes, freed_when_copied: self.store.versions.freed_memory() }
    }
}

/// Counts and measures a result that is in key order. Returns those totals, the number of keys in
/// the result, and how many keys remain for the next page.
fn measure_in_key_order(
    store: &Store,
    range: &Range,
    known_count: Option<u64>,
    measure: impl Fn(&Entry) -> u64,
) -> Result<(Extent, u64, Option<NextPage>), Refusal> {
    let mut entries = store.entries(&range.keys, range.at)?;
    let mut seen = 0;
    let mut taken = 0;
    let mut bytes = 0;
    let mut has_more = false;
    // The last entry of the result, and how many keys of the range were seen up to and including
    // it.
    let mut last = None;
    if range.content != Content::Count {
        for entry in entries.by_ref() {
            seen += 1;
            if !range.passes_filters(entry) {
                continue;
            }
            has_more = range.limit == Some(taken);
            if has_more {
                break;
            }
            taken += 1;
            bytes += measure(entry);
            last = Some((entry, seen));
        }
    }
    let total = known_count.unwrap_or_else(|| seen + to_u64(entries.count()));
    let at = range.at.unwrap_or(store.revision());
    let next = last
        .filter(|(entry, _)| {
            has_more
                && entry.key().as_bytes().len() + range.keys.range_end_len()
                    <= CACHED_RANGE_BOUNDS_BYTES_MAX
        })
        .map(|(entry, seen_through_last)| NextPage {
            at,
            keys: keys_after(&range.keys, entry),
            count: total - seen_through_last,
        });
    Ok((Extent { revision: store.revision(), count: total, has_more, bytes }, taken, next))
}

/// Returns the part of `keys` after the key of `entry`. The bounds are copied, so a cached range
/// does not keep a request's buffer alive.
fn keys_after(keys: &KeyRange, entry: &Entry) -> KeyRange {
    let next = Bytes::from([entry.key().as_bytes(), &[0]].concat());
    match keys {
        KeyRange::One(_) => KeyRange::Between(next.clone(), next),
        KeyRange::Between(_, end) => KeyRange::Between(next, Bytes::copy_from_slice(end)),
        KeyRange::From(_) => KeyRange::From(next),
    }
}

impl KeyRange {
    fn range_end_len(&self) -> usize {
        if let Self::Between(_, end) = self { end.len() } else { 0 }
    }
}
