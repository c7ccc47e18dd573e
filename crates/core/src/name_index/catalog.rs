//! The parts of the index, and the decision what the learner does next to complete and tidy them.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use super::search::Part;
use super::{Direction, Lookup, Recent, Run, Search};
use crate::paxos::state_machine::Gaps;
use crate::resume::ListState;
use crate::types::Index;
use crate::types::planted::{Bug, planted};

/// Runs are merged in this many rounds. With the default limits, a run then has about a million
/// events. Larger runs would slow down the search for a prefix, which reads all its postings in a
/// run, and would keep the names of deleted events for longer.
const MERGE_ROUNDS: u32 = 2;

/// The sizes of the parts of the index.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The part in memory is written as a run once it has this many events.
    pub recent_events: usize,
    /// Likewise, once its names have this many bytes.
    pub recent_name_bytes: usize,
    /// Likewise, once the values that it covers have this many bytes.
    pub recent_value_bytes: usize,
    /// A read from a time skips values in spans of about this many bytes.
    pub span_bytes: usize,
    /// How many runs of a similar size are merged into one.
    pub merged_runs: usize,
}

/// The next piece of work on the index.
#[derive(Debug, Clone)]
pub enum Job {
    /// Call [`Catalog::remove`], and delete the file of the run.
    Delete(Arc<Run>),
    /// Write this part with [`Recent::write`], and pass the run to [`Catalog::insert`].
    Write(Arc<Recent>),
    /// Write one run with [`Run::merge`], and pass it to [`Catalog::insert`].
    Merge(Vec<Arc<Run>>),
    /// Pass the first values of this range to [`Catalog::add`]. If the first one cannot be read,
    /// call [`Catalog::on_unreadable`].
    Scan(Range<Index>),
}

/// The parts of one learner's index. Their ranges never overlap.
#[derive(Debug, Default)]
pub struct Catalog {
    limits: Limits,
    /// The runs, by their first index.
    runs: BTreeMap<Index, Arc<Run>>,
    recent: Arc<Recent>,
    /// The ranges that are left out for now, because the log is damaged there.
    unreadable: Vec<Range<Index>>,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            recent_events: 16 << 10,
            recent_name_bytes: 4 << 20,
            recent_value_bytes: 64 << 20,
            span_bytes: 1 << 20,
            merged_runs: 8,
        }
    }
}

impl Catalog {
    /// Creates a catalog of the `runs` that were found on disk. Also returns those whose files must
    /// be deleted: a crash in a merge can leave runs that a larger run contains.
    #[must_use]
    pub fn open(limits: Limits, mut runs: Vec<Run>) -> (Self, Vec<Run>) {
        runs.sort_by_key(|run| (run.range().start, std::cmp::Reverse(run.range().end)));
        let mut catalog = Self { limits, ..Self::default() };
        let mut redundant = Vec::new();
        let mut end = Index::ZERO;
        for run in runs {
            if run.range().start < end {
                redundant.push(run);
            } else {
                end = run.range().end;
                catalog.runs.insert(run.range().start, Arc::new(run));
            }
        }
        (catalog, redundant)
    }

    /// Returns the next job, or `None` if the index is complete and tidy.
    pub fn next_job(&mut self, list: &ListState) -> Option<Job> {
        if let Some(run) = self.runs.values().next().filter(|run| run.range().end <= list.oldest) {
            return Some(Job::Delete(run.clone()));
        }
        if self.recent.range.end <= list.oldest && !self.recent.range.is_empty() {
            self.recent = Arc::default();
        }
        if self.recent.is_full(&self.limits) {
            return Some(Job::Write(self.recent.clone()));
        }
        if let Some(runs) = self.runs_to_merge() {
            return Some(Job::Merge(runs));
        }
        let range = self.first_range_to_scan(list)?;
        if self.recent.range.is_empty() {
            self.restart_recent_at(range.start);
        } else if self.recent.range.end != range.start {
            return Some(Job::Write(self.recent.clone()));
        }
        Some(Job::Scan(range))
    }

    /// Adds the value at `index`, which has `bytes` bytes. If the value is an event, `name` and
    /// `at_ms` are its name and its time. Returns `false`, and adds nothing, if the value does not
    /// continue the scan, or if the part in memory must be written first.
    pub fn add(&mut self, index: Index, name: Option<&[u8]>, at_ms: u64, bytes: usize) -> bool {
        let fits = index == self.recent.range.end && !self.recent.is_full(&self.limits);
        if fits {
            Arc::make_mut(&mut self.recent).push(name, at_ms, bytes, &self.limits);
        }
        fits
    }

    /// Leaves out some values from `index` on, because that value cannot be read. The extent of the
    /// damage is unknown, so the range doubles with each further failure.
    pub fn on_unreadable(&mut self, index: Index) {
        if planted(Bug::CoverUnreadable) {
            self.add(index, None, 0, 0);
            return;
        }
        match self.unreadable.iter_mut().find(|range| range.end == index) {
            Some(range) => range.end = index.plus(index.beyond(range.start)),
            None => self.unreadable.push(index..index.next()),
        }
    }

    /// Lets the next jobs try the unreadable values again.
    pub fn retry_unreadable(&mut self) {
        self.unreadable.clear();
    }

    /// Adds a run that a job has written. Returns the runs that it replaces, whose files must be
    /// deleted.
    pub fn insert(&mut self, run: Run) -> Vec<Arc<Run>> {
        let range = run.range();
        if self.recent.range == range {
            self.restart_recent_at(Index::ZERO);
        }
        let replaced: Vec<_> = self.runs.range(range.clone()).map(|(_, run)| run.clone()).collect();
        self.runs.retain(|start, _| !range.contains(start));
        self.runs.insert(range.start, Arc::new(run));
        replaced
    }

    /// Removes `run`, because its values are deleted or its file is unusable. Returns `false` if
    /// the catalog no longer has that run.
    pub fn remove(&mut self, run: &Arc<Run>) -> bool {
        let start = run.range().start;
        let is_current = self.runs.get(&start).is_some_and(|known| Arc::ptr_eq(known, run));
        is_current && self.runs.remove(&start).is_some()
    }

    /// Returns all runs, in the order of the list.
    pub fn runs(&self) -> impl Iterator<Item = &Arc<Run>> {
        self.runs.values()
    }

    /// Returns how many values of `list` no part covers.
    #[must_use]
    pub fn unindexed_values(&self, list: &ListState) -> u64 {
        let values_in = |range: Range<Index>| {
            let start = range.start.max(list.oldest);
            list.gaps.values_between(start.previous(), range.end.min(list.end).previous())
        };
        let indexed: u64 = self.ranges().map(values_in).sum();
        values_in(list.oldest..list.end) - indexed
    }

    /// Prepares `search`. The result holds the parts that it needs, so it can run without a lock.
    #[must_use]
    pub fn lookup(&self, search: Search) -> Lookup {
        let Range { start, end } = search.range;
        let mut parts = Vec::new();
        let mut position = match search.direction {
            Direction::Forwards => start,
            Direction::Backwards => end.previous(),
        };
        while let Some(part) = self.part_at(position).filter(|_| search.range.contains(&position)) {
            position = match search.direction {
                Direction::Forwards => part.range().end,
                Direction::Backwards => part.range().start.previous(),
            };
            parts.push(part);
        }
        let next_covered = match search.direction {
            Direction::Forwards => {
                let starts = self.ranges().map(|range| range.start);
                starts.filter(|index| *index > start).fold(end, Index::min)
            }
            Direction::Backwards => {
                let ends = self.ranges().map(|range| range.end);
                ends.filter(|index| *index < end).fold(start, Index::max)
            }
        };
        Lookup { search, parts, next_covered }
    }

    /// Returns an index from `from` on, such that all events between the two are older than
    /// `since_ms`.
    #[must_use]
    pub fn skip_older(&self, from: Index, since_ms: u64, gaps: &Gaps) -> Index {
        let mut position = from;
        while let Some(part) = self.part_at(gaps.next_value(position)) {
            for span in part.times() {
                if span.end > position && span.newest_ms >= since_ms {
                    return position;
                }
                position = position.max(span.end);
            }
        }
        position
    }

    /// Empties the part in memory. It keeps its buffers, unless a reader still uses the part.
    fn restart_recent_at(&mut self, index: Index) {
        let old = Arc::into_inner(std::mem::take(&mut self.recent)).unwrap_or_default();
        self.recent = Arc::new(old.restarted_at(index));
    }

    fn part_at(&self, index: Index) -> Option<Part> {
        if self.recent.range.contains(&index) {
            return Some(Part::Recent(self.recent.clone()));
        }
        let (_, run) = self.runs.range(..=index).next_back()?;
        run.range().contains(&index).then(|| Part::Run(run.clone()))
    }

    /// Returns the ranges of all parts, in no particular order.
    fn ranges(&self) -> impl Iterator<Item = Range<Index>> {
        let ranges = self.runs.values().map(|run| run.range()).chain([self.recent.range()]);
        ranges.filter(|range| !range.is_empty())
    }

    /// Returns the first range of stored values that no part covers, and that is not left out.
    fn first_range_to_scan(&self, list: &ListState) -> Option<Range<Index>> {
        let mut taken: Vec<_> = self.ranges().chain(self.unreadable.iter().cloned()).collect();
        taken.sort_by_key(|range| range.start);
        let mut start = list.first_value();
        let mut end = list.end;
        for range in taken {
            if range.start > start {
                end = end.min(range.start);
                break;
            }
            start = list.gaps.next_value(start.max(range.end));
        }
        let end = list.gaps.next_gap(start).map_or(end, |gap| end.min(gap));
        (start < end).then_some(start..end)
    }

    /// Returns the first runs that are due for a merge: they follow each other without a gap, and
    /// have a similar size.
    fn runs_to_merge(&self) -> Option<Vec<Arc<Run>>> {
        let runs: Vec<_> = self.runs.values().cloned().collect();
        let belong_together = |first: &Arc<Run>, second: &Arc<Run>| {
            first.range().end == second.range().start
                && self.rounds_merged(first) < MERGE_ROUNDS
                && self.rounds_merged(first) == self.rounds_merged(second)
        };
        let mut groups = runs.chunk_by(belong_together);
        groups.find_map(|group| group.get(..self.limits.merged_runs)).map(<[_]>::to_vec)
    }

    /// Returns how many rounds of merges it normally takes to reach the size of `run`.
    fn rounds_merged(&self, run: &Run) -> u32 {
        let events = usize::try_from(run.events).unwrap_or(usize::MAX);
        (events / self.limits.recent_events).checked_ilog(self.limits.merged_runs).unwrap_or(0)
    }
}
