//! The list of the model, with everything that retention has deleted.

use std::collections::{BTreeMap, BTreeSet};

use paxosd_core::paxos::state_machine::{Gap, Gaps};
use paxosd_core::resume::ListState;
use paxosd_core::types::{EpochDigest, Index};
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;

use crate::rng::SimRng;

/// One value of the list.
#[derive(Debug, Clone)]
pub(super) struct Value {
    /// Identifies the write among all histories. Later writes have higher ids.
    pub(super) id: u64,
    pub(super) name: Option<Vec<u8>>,
    pub(super) at_ms: u64,
}

/// The current history of the list.
#[derive(Debug)]
pub(super) struct List {
    /// All values, including the deleted ones.
    pub(super) values: BTreeMap<Index, Value>,
    /// The values that the learner cannot read for now.
    pub(super) unreadable: BTreeSet<Index>,
    history: u64,
    oldest: Index,
    end: Index,
    gaps: Vec<Gap>,
    /// The index after the highest one that any history has used.
    highest_end: Index,
    /// The id of the last write.
    pub(super) last_id: u64,
    clock_ms: u64,
}

impl Default for List {
    fn default() -> Self {
        Self {
            values: BTreeMap::new(),
            unreadable: BTreeSet::new(),
            history: 1,
            oldest: Index::FIRST,
            end: Index::FIRST,
            gaps: Vec::new(),
            highest_end: Index::FIRST,
            last_id: 0,
            clock_ms: 1_000_000,
        }
    }
}

/// Returns a name. Some names are prefixes of others, and some are long enough to fill blocks.
pub(super) fn random_name(rng: &mut SimRng) -> Vec<u8> {
    let mut name: Vec<u8> =
        (0..rng.random_range(1..=3)).map(|_| rng.random_range(0..3) * 127).collect();
    if rng.random_ratio(1, 3) {
        name.push(rng.random());
        name.resize(1000, b'x');
    }
    name
}

impl List {
    pub(super) fn state(&self) -> ListState {
        let mut gaps = Gaps::default();
        self.gaps.iter().for_each(|gap| gaps.extend(Some(*gap)));
        ListState { history: EpochDigest(self.history), oldest: self.oldest, end: self.end, gaps }
    }

    /// Returns the index of a random value that is not deleted.
    pub(super) fn random_index(&self, rng: &mut SimRng) -> Option<Index> {
        self.values.range(self.oldest..).map(|(index, _)| *index).choose(rng)
    }

    pub(super) fn append(&mut self, rng: &mut SimRng) -> &'static str {
        for _ in 0..rng.random_range(1..12) {
            // The clock of a new leader can be behind.
            self.clock_ms = self.clock_ms + rng.random_range(0..20) - rng.random_range(0..14);
            self.last_id += 1;
            let name = rng.random_ratio(3, 4).then(|| random_name(rng));
            self.values.insert(self.end, Value { id: self.last_id, name, at_ms: self.clock_ms });
            self.end = self.end.next();
        }
        self.highest_end = self.highest_end.max(self.end);
        "values are appended"
    }

    pub(super) fn delete_oldest(&mut self, rng: &mut SimRng) -> &'static str {
        let last = self.random_index(rng).min(self.random_index(rng));
        self.oldest = last.map_or(self.oldest, Index::next);
        "retention deletes values"
    }

    pub(super) fn damage(&mut self, rng: &mut SimRng) -> &'static str {
        let first = self.random_index(rng).max(self.random_index(rng)).unwrap_or(self.end);
        self.unreadable.extend((0..rng.random_range(1..6)).map(|offset| first.plus(offset)));
        "the log is damaged"
    }

    pub(super) fn repair(&mut self) -> &'static str {
        self.unreadable.clear();
        "the log is repaired"
    }

    /// Goes back to an earlier state, and returns whether that has lost values.
    pub(super) fn lose_newest(&mut self, rng: &mut SimRng) -> bool {
        if let Some(last) = self.random_index(rng).filter(|_| rng.random()) {
            self.end = last.next();
        }
        self.gaps.retain(|gap| gap.until <= self.end);
        !self.values.split_off(&self.end).is_empty()
    }

    /// Begins a new history from a backup that may lack the newest values.
    pub(super) fn restore(&mut self, skips_indices: bool, rng: &mut SimRng) -> &'static str {
        let has_lost = self.lose_newest(rng);
        self.history += 1;
        if skips_indices {
            self.highest_end = self.highest_end.plus(100);
            self.gaps.push(Gap { from: self.end, until: self.highest_end });
            self.end = self.highest_end;
        }
        if has_lost { "a restore loses values" } else { "a restore loses nothing" }
    }
}
