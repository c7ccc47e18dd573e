//! Decides where a page of values ends, and writes the fields that follow its values.
//!
//! The values that a filter omits do not count towards the limit of a page. So after an omitted
//! value, the page goes on beyond its planned end.

use std::io::{self, Write as _};
use std::ops::Range;

use paxosd_core::paxos::log_file::ValueAt;
use paxosd_core::paxos::state_machine::Gaps;
use paxosd_core::reads::Filter;
use paxosd_core::types::{CommandId, EpochDigest, Index};

use crate::learner::Plan;
use crate::learner::read::omitted::{OMITTED_BYTES_MAX, cost_of};

/// A page of unnamed values lists the names of the omitted ones, so it passes only this many.
const OMITTED_NAMES_MAX: u64 = 10_000;

/// The state of a page of values.
#[derive(Debug, Clone)]
pub(super) struct ValuePage {
    is_linearizable: bool,
    /// The indices that the page covers in any case.
    planned: Range<Index>,
    /// The page cannot go beyond this index.
    until_max: Index,
    /// The index after the last value that the page has passed.
    next: Index,
    /// The highest delivered index.
    delivered: Index,
    /// The indices from the oldest value of the list through its newest value.
    stored: Range<Index>,
    /// Identifies the history of the list, so that a reader can notice a restore from a backup.
    history: Option<EpochDigest>,
    /// The gaps that the page passes.
    gaps: Gaps,
    /// The indices of the values in the page. `None` until it omits a value or passes a gap.
    indices: Option<Vec<Index>>,
    omitted: u64,
    omitted_max: u64,
    omitted_bytes: usize,
}

impl ValuePage {
    pub(super) fn new(plan: &Plan, history: Option<EpochDigest>, filter: Filter) -> Self {
        Self {
            is_linearizable: plan.linearizable,
            planned: plan.from..plan.until,
            until_max: plan.until_max,
            next: plan.from,
            delivered: plan.delivered,
            stored: plan.stored.clone(),
            history,
            gaps: plan.passed_gaps.clone(),
            indices: None,
            omitted: 0,
            omitted_max: if filter == Filter::Unnamed { OMITTED_NAMES_MAX } else { u64::MAX },
            omitted_bytes: 0,
        }
    }

    /// Returns the index at which the page goes on after the value at `index`.
    pub(super) fn index_after(&self, index: Index) -> Index {
        self.gaps.next_value(index.next())
    }

    /// Records that the page has written or omitted `value`, and returns the index before which the
    /// page now ends at the latest.
    pub(super) fn pass(&mut self, value: &ValueAt, is_omitted: bool) -> Index {
        self.next = self.index_after(value.index);
        if is_omitted || self.next != value.index.next() {
            let earlier = self.planned.start.get()..value.index.get();
            self.indices.get_or_insert_with(|| earlier.map(Index::new).collect());
        }
        if is_omitted {
            self.omitted += 1;
            self.omitted_bytes += cost_of(value);
        } else if let Some(indices) = &mut self.indices {
            indices.push(value.index);
        }
        let wants_more = self.omitted > 0 && self.next < self.planned.end.plus(self.omitted);
        let may_go_on = self.omitted < self.omitted_max && self.omitted_bytes < OMITTED_BYTES_MAX;
        if wants_more && may_go_on { self.until_max } else { self.planned.end.max(self.next) }
    }

    /// Appends the text that follows the last array. `last` is the write of the last passed value.
    pub(super) fn write_end(&self, last: Option<CommandId>, piece: &mut Vec<u8>) -> io::Result<()> {
        let Self { next, delivered, omitted, .. } = *self;
        let first = self.planned.start;
        let consistency = if self.is_linearizable { "linearizable" } else { "stale" };
        if let Some(indices) = &self.indices {
            piece.write_all(b"],\"indices\":[")?;
            for (position, index) in indices.iter().enumerate() {
                write!(piece, "{}{index}", if position == 0 { "" } else { "," })?;
            }
        }
        write!(
            piece,
            "],\"first_index\":{first},\"next_index\":{next},\"delivered_index\":{delivered},\
             \"consistency\":\"{consistency}\""
        )?;
        if let Some(history) = self.history {
            write!(piece, ",\"history\":\"{history}\"")?;
            if let Some(last) = last {
                write!(piece, ",\"last_request_id\":\"{}\"", last.request_id())?;
            }
        }
        if omitted > 0 {
            write!(piece, ",\"omitted\":{omitted}")?;
        }
        if first > self.stored.start && !self.stored.is_empty() {
            piece.write_all(b",\"has_older\":true")?;
        }
        // A client node recognises the page of an older learner by the lack of this last field.
        let has_more = next < self.stored.end;
        piece.write_all(if has_more { b",\"has_more\":true}\n" } else { b",\"has_more\":false}\n" })
    }
}
