//! The part of the index that is being built in memory, until it is written as a run.

use std::io::{self, Write};
use std::ops::Range;

use super::block::sort_key;
use super::run::RunWriter;
use super::{Limits, Run, TimeSpan};
use crate::types::planted::{Bug, planted};
use crate::types::{EpochDigest, Index};

/// A key of [`Recent::sort`] holds this many bytes of a name.
const KEY_NAME_BYTES: usize = 12;

/// The remaining bits of that key, which hold the position of an event.
const POSITION_MASK: u128 = u128::MAX >> (8 * KEY_NAME_BYTES);

/// The names of all events in a range of list indices, in the order of the list.
#[derive(Debug, Clone, Default)]
pub struct Recent {
    pub(super) range: Range<Index>,
    /// The names of the events, one after the other. This saves an allocation for each event.
    names: Vec<u8>,
    /// The index of each event, and the place of its name in `names`.
    events: Vec<(Index, Range<usize>)>,
    pub(super) times: Vec<TimeSpan>,
    /// The size of all values in `range`. After a restart, this much must be read again.
    value_bytes: usize,
    /// The size of the values in the last item of `times`.
    span_bytes: usize,
}

impl Recent {
    /// Returns an empty part that begins at `index`, and reuses the buffers of this part.
    pub(super) fn restarted_at(self, index: Index) -> Self {
        let Self { mut names, mut events, .. } = self;
        names.clear();
        events.clear();
        Self { range: index..index, names, events, ..Self::default() }
    }

    /// Returns the indices that this part covers.
    #[must_use]
    pub fn range(&self) -> Range<Index> {
        self.range.clone()
    }

    /// Returns an upper bound on the size of the run that [`Recent::write`] produces.
    #[must_use]
    pub fn run_bytes_max(&self) -> u64 {
        let bytes = 2 * (self.names.len() + size_of_val(&*self.events));
        bytes.try_into().unwrap_or(u64::MAX)
    }

    /// Writes this part as a run.
    ///
    /// # Errors
    /// When `output` fails.
    pub fn write(&self, history: EpochDigest, output: impl Write) -> io::Result<Run> {
        let mut keys: Vec<u128> = (0..).take(self.events.len()).collect();
        self.sort(&mut keys, 0);
        let mut writer = RunWriter::new(history, self.range(), self.times.clone(), output);
        for key in keys {
            let (name, index) = self.posting_of(key);
            writer.push(name, index)?;
        }
        writer.finish()
    }

    /// Extends the range by one value of `bytes` bytes. If the value is an event, `name` and
    /// `at_ms` are its name and its time.
    pub(super) fn push(&mut self, name: Option<&[u8]>, at_ms: u64, bytes: usize, limits: &Limits) {
        let index = self.range.end;
        self.range.end = index.next();
        self.value_bytes += bytes;
        let is_open = |span: &TimeSpan| span.newest_ms == 0 || self.span_bytes < limits.span_bytes;
        if !self.times.last().is_some_and(is_open) {
            self.times.push(TimeSpan { end: index, newest_ms: 0 });
            self.span_bytes = 0;
        }
        self.span_bytes += bytes;
        let span = self.times.last_mut().expect("a span is open");
        span.end = index.next();
        let Some(name) = name else { return };
        let is_newest = at_ms > span.newest_ms || planted(Bug::TimesOnlyRise);
        span.newest_ms = if is_newest { at_ms } else { span.newest_ms };
        let start = self.names.len();
        self.names.extend_from_slice(name);
        self.events.push((index, start..self.names.len()));
    }

    pub(super) const fn is_full(&self, limits: &Limits) -> bool {
        self.events.len() >= limits.recent_events
            || self.names.len() >= limits.recent_name_bytes
            || self.value_bytes >= limits.recent_value_bytes
    }

    /// Returns the name and the index of each event, in the order of the list.
    pub(super) fn postings(&self) -> impl Iterator<Item = (&[u8], Index)> {
        self.events.iter().map(|(index, place)| (self.name_at(place), *index))
    }

    /// Sorts `keys` by the names of their events, and then by index. The names of all these events
    /// must begin with the same `offset` bytes.
    ///
    /// The low bits of a key hold the position of its event in `events`. This function puts the
    /// next bytes of the name into the high bits, because numbers sort much faster than names.
    fn sort(&self, keys: &mut [u128], offset: usize) {
        let mut has_more_bytes = false;
        for key in keys.iter_mut() {
            let rest = self.posting_of(*key).0.get(offset..).unwrap_or_default();
            has_more_bytes |= !rest.is_empty();
            *key = (sort_key(rest) & !POSITION_MASK) | (*key & POSITION_MASK);
        }
        if !has_more_bytes {
            // The names can still differ in their number of trailing zeros.
            return keys.sort_unstable_by_key(|key| self.posting_of(*key));
        }
        keys.sort_unstable();
        let groups = keys.chunk_by_mut(|a, b| a & !POSITION_MASK == b & !POSITION_MASK);
        for group in groups.filter(|group| group.len() > 1) {
            self.sort(group, offset + KEY_NAME_BYTES);
        }
    }

    /// Returns the name and the index of the event whose position `key` holds.
    fn posting_of(&self, key: u128) -> (&[u8], Index) {
        let position = usize::try_from(key & POSITION_MASK).ok();
        let event = position.and_then(|position| self.events.get(position));
        let (index, place) = event.expect("a key has the position of an event");
        (self.name_at(place), *index)
    }

    fn name_at(&self, place: &Range<usize>) -> &[u8] {
        self.names.get(place.clone()).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn events_are_sorted_by_name_and_then_by_index(
            shapes in vec((0..30_usize, vec(0..2_u8, 1..4)), 0..80),
        ) {
            // The names share long beginnings, repeat, and end in zeros.
            let mut recent = Recent::default();
            for (length, ending) in shapes {
                let name = [vec![1; length], ending].concat();
                recent.push(Some(&name), 1, 1, &Limits::default());
            }
            let mut expected: Vec<_> = recent.postings().collect();
            expected.sort_unstable();

            let mut keys: Vec<u128> = (0..).take(expected.len()).collect();
            recent.sort(&mut keys, 0);

            let sorted: Vec<_> = keys.into_iter().map(|key| recent.posting_of(key)).collect();
            prop_assert_eq!(sorted, expected);
        }
    }
}
