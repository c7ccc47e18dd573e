//! Drives the index of names as a learner does, with files in memory, and checks its searches.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use paxosd_core::kv::KeyRange;
use paxosd_core::name_index::{Candidates, Catalog, Direction, Job, Limits, Run, RunFile, Search};
use paxosd_core::types::Index;
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;

use super::list::{List, random_name};
use crate::rng::SimRng;

/// The size that each value is said to have.
const VALUE_BYTES: usize = 10;

/// The files of the runs, by the start and the end of their ranges.
type Files = BTreeMap<(Index, Index), File>;

#[derive(Debug, Clone)]
struct File(Vec<u8>);

/// The index of one learner.
#[derive(Debug)]
pub(super) struct Indexer {
    limits: Limits,
    catalog: Catalog,
    files: Files,
    /// The files that the last merge has deleted. A crash brings them back.
    merged_files: Files,
}

impl Indexer {
    pub(super) fn new(rng: &mut SimRng) -> Self {
        let limits = Limits {
            recent_events: rng.random_range(2..20),
            recent_name_bytes: 8 << 10,
            recent_value_bytes: rng.random_range(5..50) * VALUE_BYTES,
            span_bytes: rng.random_range(1..8) * VALUE_BYTES,
            merged_runs: rng.random_range(2..5),
        };
        let (catalog, _) = Catalog::open(limits, Vec::new());
        Self { limits, catalog, files: Files::new(), merged_files: Files::new() }
    }

    /// Does a few jobs, and returns the kind of the last one.
    pub(super) fn work(&mut self, list: &List, rng: &mut SimRng) -> &'static str {
        let jobs = (0..rng.random_range(1..8)).map_while(|_| self.do_next_job(list));
        jobs.last().unwrap_or("the index is complete")
    }

    pub(super) fn retry_unreadable(&mut self) {
        self.catalog.retry_unreadable();
    }

    /// Checks that the indexer comes to rest, with all values of `list` and no spare file.
    pub(super) fn assert_completes(&mut self, list: &List) {
        self.restart(list);
        let is_at_rest = (0..10_000).any(|_| self.do_next_job(list).is_none());
        assert!(is_at_rest, "the indexer never comes to rest");
        assert!(self.catalog.unindexed_values(&list.state()) == 0, "the index stays incomplete");
        assert!(self.catalog.runs().count() == self.files.len(), "a file is left behind");
    }

    pub(super) fn damage_file(&mut self, rng: &mut SimRng) -> &'static str {
        let Some((&range, File(bytes))) = self.files.iter_mut().choose(rng) else {
            return "there is no file to damage";
        };
        // The postings of a short block are at its start.
        let offset = rng.random_range(0..=bytes.len()) >> rng.random_range(0..9);
        match (rng.random_range(0..4), bytes.get_mut(offset)) {
            (0, _) => bytes.truncate(offset),
            (1, _) | (_, None) => drop(self.files.remove(&range)),
            (_, Some(byte)) => *byte ^= 1,
        }
        "a file of the index is damaged"
    }

    /// Loses everything in memory, and loads the files.
    pub(super) fn restart(&mut self, list: &List) -> &'static str {
        self.files.append(&mut self.merged_files);
        let mut runs = Vec::new();
        let history = list.state().history;
        self.files.retain(|_, file| Run::read(&*file, history).map(|run| runs.push(run)).is_ok());
        let redundant;
        (self.catalog, redundant) = Catalog::open(self.limits, runs);
        for run in &redundant {
            self.files.remove(&key_of(run));
        }
        "the learner restarts"
    }

    /// Compares a random search with a scan of the list.
    pub(super) fn check_search(&mut self, list: &List, rng: &mut SimRng) -> &'static str {
        let Some(search) = random_search(list, rng) else { return "the list is empty" };
        let lookup = self.catalog.lookup(search.clone());
        let (indices, boundary) = match lookup.run(|run| open(&self.files, run)) {
            Ok(Candidates::Only { indices, boundary }) => (Some(indices), boundary),
            Ok(Candidates::All { boundary }) => (None, boundary),
            Err((run, _)) => return self.discard(&run),
        };
        let Range { start, end } = search.range;
        let is_forwards = search.direction == Direction::Forwards;
        let passed = if is_forwards { start..boundary } else { boundary..end };
        assert!(
            !passed.is_empty() && (start..=end).contains(&boundary),
            "a search makes no progress"
        );
        let Some(indices) = indices else { return "a reader must scan" };
        let is_wanted = |name: &Vec<u8>| search.names.contains(name);
        let wanted =
            list.values.range(passed).filter(|(_, it)| it.name.as_ref().is_some_and(is_wanted));
        let mut expected: Vec<Index> = wanted.map(|(index, _)| *index).collect();
        if !is_forwards {
            expected.reverse();
        }
        assert!(indices == expected, "a search of the index differs from a scan");
        if indices.is_empty() { "a search finds nothing" } else { "a search finds events" }
    }

    /// Checks that a read from a random time skips no event of that time or later.
    pub(super) fn check_time(&self, list: &List, rng: &mut SimRng) -> &'static str {
        let value = list.random_index(rng).and_then(|index| list.values.get(&index));
        let Some(since_ms) = value.map(|value| value.at_ms) else { return "the list is empty" };
        let state = list.state();
        let start = self.catalog.skip_older(state.oldest, since_ms, &state.gaps);
        let mut skipped = list.values.range(state.oldest..start).map(|(_, value)| value);
        let is_complete = skipped.all(|value| value.name.is_none() || value.at_ms < since_ms);
        assert!(is_complete, "a read from a time skips an event");
        if start > state.oldest { "a time skips values" } else { "a time skips nothing" }
    }

    fn do_next_job(&mut self, list: &List) -> Option<&'static str> {
        let state = list.state();
        let mut bytes = Vec::new();
        Some(match self.catalog.next_job(&state)? {
            Job::Scan(range) => self.scan(list, range),
            Job::Delete(run) => {
                self.discard(&run);
                "a run is deleted"
            }
            Job::Write(recent) => {
                let run = recent.write(state.history, &mut bytes).expect("memory does not fail");
                self.store(run, bytes);
                "a run is written"
            }
            Job::Merge(runs) => {
                let is_damaged =
                    |run: &&Arc<Run>| open(&self.files, run).and_then(|it| run.check(&it)).is_err();
                if let Some(run) = runs.iter().find(is_damaged) {
                    return Some(self.discard(run));
                }
                let part = |run| (run, open(&self.files, run).expect("the run is intact"));
                let parts: Vec<_> = runs.iter().map(|run| part(&**run)).collect();
                let run = Run::merge(&parts, &mut bytes).expect("the runs are intact");
                self.store(run, bytes);
                "runs are merged"
            }
        })
    }

    fn scan(&mut self, list: &List, range: Range<Index>) -> &'static str {
        if list.unreadable.contains(&range.start) {
            self.catalog.on_unreadable(range.start);
            return "values are left out";
        }
        for (&index, value) in list.values.range(range).take(7) {
            if list.unreadable.contains(&index)
                || !self.catalog.add(index, value.name.as_deref(), value.at_ms, VALUE_BYTES)
            {
                break;
            }
        }
        "values are indexed"
    }

    fn store(&mut self, run: Run, bytes: Vec<u8>) {
        self.files.insert(key_of(&run), File(bytes));
        let replaced = self.catalog.insert(run);
        self.merged_files =
            replaced.iter().filter_map(|it| self.files.remove_entry(&key_of(it))).collect();
    }

    fn discard(&mut self, run: &Arc<Run>) -> &'static str {
        assert!(self.catalog.remove(run), "the catalog does not know its run");
        self.files.remove(&key_of(run));
        "a damaged run is dropped"
    }
}

impl RunFile for File {
    fn length(&self) -> io::Result<u64> {
        self.0.len().try_into().map_err(io::Error::other)
    }

    fn read_into(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let rest = self.0.get(offset.try_into().map_err(io::Error::other)?..).unwrap_or_default();
        io::Read::read_exact(&mut &*rest, buffer)
    }
}

fn open(files: &Files, run: &Run) -> io::Result<File> {
    files.get(&key_of(run)).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
}

fn key_of(run: &Run) -> (Index, Index) {
    (run.range().start, run.range().end)
}

/// Returns a search for one name or a prefix, in a range of stored values.
fn random_search(list: &List, rng: &mut SimRng) -> Option<Search> {
    let first = list.random_index(rng)?;
    let second = list.random_index(rng)?;
    let stored_name = list.values.get(&first).and_then(|value| value.name.clone());
    let mut name = stored_name.unwrap_or_else(|| random_name(rng));
    let names = if rng.random() {
        KeyRange::One(name.into())
    } else {
        name.truncate(rng.random_range(0..3));
        KeyRange::prefix(name.into())
    };
    Some(Search {
        names,
        range: first.min(second)..first.max(second).next(),
        direction: if rng.random() { Direction::Forwards } else { Direction::Backwards },
        limit: 1 << rng.random_range(0..8),
    })
}
