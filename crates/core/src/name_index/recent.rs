//! The part of the index that is being built in memory, until it is written as a run.

use std::io::{self, Write};
use std::ops::Range;

use super::block::sort_key;
use super::run::RunWriter;
use super::{Limits, Run, TimeSpan};
use crate::types::planted::{Bug, planted};
use crate::types::{EpochDigest, Index};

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
    pub(super) fn starting_at(index: Index) -> Self {
        Self { range: index..index, ..Self::default() }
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
        let mut postings: Vec<_> =
            self.postings().map(|(name, index)| (sort_key(name), name, index)).collect();
        postings.sort_unstable();
        let mut writer = RunWriter::new(history, self.range(), self.times.clone(), output);
        for (_, name, index) in postings {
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
        let name_at = |place: &Range<usize>| self.names.get(place.clone()).unwrap_or_default();
        self.events.iter().map(move |(index, place)| (name_at(place), *index))
    }
}
