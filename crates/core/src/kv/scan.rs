//! Reads a range of any size, part by part, from a copy of the store.
//!
//! A scan makes two passes. The first one counts the keys and measures the answer, because gRPC
//! needs its length first. The second one hands out the keys.

use std::collections::VecDeque;
use std::vec;

use bytes::Bytes;

use super::versions::{Dropped, count};
use super::{Content, Entry, KeyRange, Range, Refusal, Sort, SortBy, Store};
use crate::types::Revision;

/// The most keys that one part looks at. A filter may let none of them through.
const VISITS_MAX: usize = 4096;

/// The most keys of a page whose first pass is quick.
const QUICK_KEYS_MAX: u64 = 1024;

/// The most pages whose counts are remembered.
const PAGES_MAX: usize = 256;

/// A page whose keys are longer than this is not remembered.
const PAGE_KEY_BYTES_MAX: usize = 4096;

/// How many bytes the store may drop during a scan. The scan's copy keeps them in memory.
const DROPPED_BYTES_MAX: u64 = 128 << 20;

/// The keys of a range that have not been read yet.
#[derive(Debug)]
pub struct Scan {
    store: Store,
    range: Range,
    /// How many keys the answer still has.
    left: u64,
    /// These keys, if the answer is not in the order of the keys.
    sorted: Option<vec::IntoIter<Entry>>,
}

/// What is known about the answer to a range before its keys are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    /// The newest revision of the store.
    pub revision: Revision,
    /// How many keys the range has, whatever its limit and filters.
    pub count: u64,
    /// Whether the limit leaves out keys.
    pub has_more: bool,
    /// The size of the answer's keys, by the measure of whoever began the scan.
    pub bytes: u64,
}

/// How many keys follow the pages that were read last. Every page must tell that number, so paging
/// would otherwise take quadratic time.
#[derive(Debug, Default)]
pub struct PageCounts(VecDeque<NextPage>);

/// The number of keys in a range at one revision. The range begins right after a page.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NextPage {
    at: Revision,
    keys: KeyRange,
    count: u64,
}

/// Tells how much memory a scan's copy of the store may keep for itself.
#[derive(Debug, Clone, Copy)]
pub struct CopyAge {
    bytes: u64,
    before: Dropped,
}

impl CopyAge {
    /// Whether the store has dropped too much by `now`. The scan's reader then loses its answer.
    #[must_use]
    pub fn keeps_too_much(self, now: &Store) -> bool {
        let now = now.versions.dropped();
        // A snapshot has replaced everything.
        let is_replaced = now.since != self.before.since;
        self.bytes > DROPPED_BYTES_MAX
            && (is_replaced || now.bytes.saturating_sub(self.before.bytes) > DROPPED_BYTES_MAX)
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
        if self.0.len() == PAGES_MAX {
            self.0.pop_front();
        }
        self.0.push_back(page);
    }
}

impl Scan {
    /// Whether the first pass looks at no more keys than a part may. Then it costs less than the
    /// way to another thread.
    #[must_use]
    pub fn begins_quickly(range: &Range, known_count: Option<u64>) -> bool {
        let plain = Range { limit: range.limit, at: range.at, ..Range::of(range.keys.clone()) };
        known_count.is_some()
            && range.limit.is_some_and(|limit| limit <= QUICK_KEYS_MAX)
            && *range == Range { content: range.content, ..plain }
    }

    /// Makes the first pass. `known_count` comes from [`PageCounts`], and the [`NextPage`] belongs
    /// there. `measure` gives the size of a key in the answer.
    ///
    /// # Errors
    /// The same as [`Store::range`].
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
            // With their values, the keys share the memory of the store.
            let content =
                if range.content == Content::Keys { Content::Whole } else { range.content };
            let answer = store.range(&Range { content, ..range.clone() })?;
            let (count_all, left) = (answer.count, count(answer.entries.len()));
            let bytes = answer.entries.iter().map(measure).sum();
            let extent = Extent {
                revision: store.revision(),
                count: count_all,
                has_more: answer.has_more,
                bytes,
            };
            return Ok((
                Self { store, range, left, sorted: Some(answer.entries.into_iter()) },
                extent,
                None,
            ));
        }
        let (extent, left, next) = survey(&store, &range, known_count, measure)?;
        Ok((Self { store, range, left, sorted: None }, extent, next))
    }

    /// The next keys, until they have `bytes_max` bytes. A part can be empty. `None` after the last
    /// one. The keys have their values, even if the range does not ask for them.
    ///
    /// Where the parts end must never change: a reader can continue at a learner of another
    /// version.
    ///
    /// # Panics
    /// When the two passes differ, which only a bug can cause.
    pub fn next_part(&mut self, bytes_max: usize) -> Option<Vec<Entry>> {
        (self.left > 0).then(|| self.take_part(bytes_max))
    }

    fn take_part(&mut self, bytes_max: usize) -> Vec<Entry> {
        let with_values = self.has_values();
        let (mut part, mut bytes) = (Vec::new(), 0);
        let mut add_and_go_on = |entry: Entry| {
            bytes += entry.bytes() - if with_values { 0 } else { entry.value().len() };
            part.push(entry);
            self.left -= 1;
            self.left > 0 && bytes < bytes_max
        };
        if let Some(sorted) = &mut self.sorted {
            while sorted.next().is_some_and(&mut add_and_go_on) {}
            return part;
        }
        let entries = self.store.entries(&self.range.keys, self.range.at);
        let mut last = None;
        for entry in entries.expect("the first pass has read this revision").take(VISITS_MAX) {
            last = Some(entry);
            if self.range.lets_through(entry) && !add_and_go_on(entry.clone()) {
                break;
            }
        }
        self.range.keys = after(&self.range.keys, last.expect("the first pass has seen more keys"));
        part
    }

    /// Whether the answer contains the values.
    #[must_use]
    pub fn has_values(&self) -> bool {
        self.range.content == Content::Whole
    }

    /// The age of its copy of the store.
    #[must_use]
    pub fn age(&self) -> CopyAge {
        let bytes = self.store.bytes() + self.store.history_bytes();
        CopyAge { bytes, before: self.store.versions.dropped() }
    }
}

/// The first pass in the order of the keys. Also returns how many keys the answer has.
fn survey(
    store: &Store,
    range: &Range,
    known_count: Option<u64>,
    measure: impl Fn(&Entry) -> u64,
) -> Result<(Extent, u64, Option<NextPage>), Refusal> {
    let mut entries = store.entries(&range.keys, range.at)?;
    let (mut seen, mut taken, mut bytes, mut has_more) = (0, 0, 0, false);
    // The last key of the answer, and how many keys of the range it ends.
    let mut last = None;
    if range.content != Content::Count {
        for entry in entries.by_ref() {
            seen += 1;
            if !range.lets_through(entry) {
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
    let all = known_count.unwrap_or_else(|| seen + count(entries.count()));
    let at = range.at.unwrap_or(store.revision());
    let next = last
        .filter(|(entry, _)| {
            has_more && entry.key().as_bytes().len() + range.keys.end_bytes() <= PAGE_KEY_BYTES_MAX
        })
        .map(|(entry, through)| NextPage {
            at,
            keys: after(&range.keys, entry),
            count: all - through,
        });
    Ok((Extent { revision: store.revision(), count: all, has_more, bytes }, taken, next))
}

/// The part of `keys` after the key of `entry`. It shares no memory with a request.
fn after(keys: &KeyRange, entry: &Entry) -> KeyRange {
    let next = Bytes::from([entry.key().as_bytes(), &[0]].concat());
    match keys {
        KeyRange::One(_) => KeyRange::Between(next.clone(), next),
        KeyRange::Between(_, end) => KeyRange::Between(next, Bytes::copy_from_slice(end)),
        KeyRange::From(_) => KeyRange::From(next),
    }
}

impl KeyRange {
    fn end_bytes(&self) -> usize {
        if let Self::Between(_, end) = self { end.len() } else { 0 }
    }
}
