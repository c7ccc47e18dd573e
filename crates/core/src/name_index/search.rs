//! Finds the indices of the events with certain names in the parts of the index.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::run::Postings;
use super::{Recent, Run, RunFile, TimeSpan};
use crate::kv::KeyRange;
use crate::types::Index;
use crate::types::planted::{Bug, planted};

/// The direction in which a reader moves through the list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From older values to newer ones.
    Forwards,
    /// From newer values to older ones.
    Backwards,
}

/// What a reader asks the index.
#[derive(Debug, Clone)]
pub struct Search {
    /// The names of the wanted events.
    pub names: KeyRange,
    /// The indices that the reader has yet to pass. The range must not be empty.
    pub range: Range<Index>,
    /// The reader begins at the start of `range` if it moves forwards, and otherwise at the end.
    pub direction: Direction,
    /// The most indices to return. It must be at least 1.
    pub limit: usize,
}

/// What the index knows about the values between a reader and a `boundary`. A boundary lies
/// directly before the value with its index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Candidates {
    /// The reader may skip all values up to the boundary, except those at `indices`.
    Only {
        /// The indices of the wanted events, in the direction of the reader.
        indices: Vec<Index>,
        /// Where the reader must ask again.
        boundary: Index,
    },
    /// The reader must scan all values up to the boundary.
    All {
        /// Where the reader should ask again.
        boundary: Index,
    },
}

/// A search together with the parts that it needs.
#[derive(Debug)]
pub struct Lookup {
    pub(super) search: Search,
    /// The parts that follow each other from the reader's position on, in its direction.
    pub(super) parts: Vec<Part>,
    /// If there are no such parts, the boundary at which the next part begins.
    pub(super) next_covered: Index,
}

/// A part of the index.
#[derive(Debug)]
pub(super) enum Part {
    Recent(Arc<Recent>),
    Run(Arc<Run>),
}

impl Lookup {
    /// Carries out the search. `open` opens the file of a run.
    ///
    /// # Errors
    /// Returns the run whose file is missing or damaged. Remove it, and prepare the search again.
    pub fn run<F: RunFile>(
        self,
        mut open: impl FnMut(&Run) -> io::Result<F>,
    ) -> Result<Candidates, (Arc<Run>, io::Error)> {
        let Self { search, parts, next_covered } = self;
        let Some(last_part) = parts.last() else {
            return Ok(Candidates::All { boundary: next_covered });
        };
        let mut indices = Vec::new();
        for part in &parts {
            match part {
                Part::Recent(recent) => {
                    let wanted =
                        recent.postings().filter(|(name, index)| search.wants(name, *index));
                    indices.extend(wanted.map(|(_, index)| index));
                }
                Part::Run(run) if run.events == 0 => {}
                Part::Run(run) => open(run)
                    .and_then(|file| search.collect(run, &file, &mut indices))
                    .map_err(|error| (run.clone(), error))?,
            }
            if indices.len() >= search.limit {
                break;
            }
        }
        search.keep_nearest(&mut indices);
        let is_cut = indices.len() == search.limit && !planted(Bug::SkipBeyondLimit);
        let boundary = match (search.direction, indices.last().filter(|_| is_cut)) {
            (Direction::Forwards, Some(last)) => last.next(),
            (Direction::Backwards, Some(last)) => *last,
            (Direction::Forwards, None) => last_part.range().end.min(search.range.end),
            (Direction::Backwards, None) => last_part.range().start.max(search.range.start),
        };
        Ok(Candidates::Only { indices, boundary })
    }
}

impl Part {
    pub(super) fn range(&self) -> Range<Index> {
        match self {
            Self::Recent(recent) => recent.range(),
            Self::Run(run) => run.range(),
        }
    }

    pub(super) fn times(&self) -> &[TimeSpan] {
        match self {
            Self::Recent(recent) => &recent.times,
            Self::Run(run) => &run.times,
        }
    }
}

impl Search {
    fn wants(&self, name: &[u8], index: Index) -> bool {
        self.range.contains(&index) && self.names.contains(name)
    }

    /// Adds the wanted events of `run` to `indices`, at least the nearest `limit` of them.
    fn collect(&self, run: &Run, file: &impl RunFile, indices: &mut Vec<Index>) -> io::Result<()> {
        let first_name = &**self.names.first();
        let is_one_name = matches!(self.names, KeyRange::One(_));
        let mut postings = Postings::near(run, file, (first_name, self.range.start))?;
        while postings.advance()? {
            let index = postings.index();
            if postings.name() < first_name {
                continue;
            }
            // The postings of one name ascend, so the later ones cannot be nearer.
            let has_nearest = self.direction == Direction::Forwards && indices.len() >= self.limit;
            let is_done = is_one_name && (has_nearest || index >= self.range.end);
            if is_done || !self.names.contains(postings.name()) {
                break;
            }
            if self.range.contains(&index) {
                indices.push(index);
            }
            if indices.len() > 2 * self.limit {
                self.keep_nearest(indices);
            }
        }
        Ok(())
    }

    /// Sorts `indices` in the direction of the reader, and keeps the first `limit` of them.
    fn keep_nearest(&self, indices: &mut Vec<Index>) {
        match self.direction {
            Direction::Forwards => indices.sort_unstable(),
            Direction::Backwards => indices.sort_unstable_by(|first, second| second.cmp(first)),
        }
        indices.truncate(self.limit);
    }
}
