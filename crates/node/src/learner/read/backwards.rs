//! Finds the newest events before a position, for a reader that moves towards older values.
//!
//! The log can be read only forwards. So the reader scans one *window* of indices after another,
//! each directly before the last. The windows grow while they are cheap, and the index of names
//! lets the reader jump over values without a wanted event.

use std::collections::VecDeque;
use std::ops::Range;

use paxosd_core::name_index::{Candidates, Direction, Search};
use paxosd_core::paxos::log_file::StoredEntry;
use paxosd_core::types::Index;

use super::text::{GUIDED_BYTES_MAX, SCAN_BYTES_MAX};
use super::{Caller, EntryVisitor, Missing, Selection};
use crate::learner::LearnerHandle;

/// Each window has this many times the indices of the previous window, up to the limit.
const WINDOW_GROWTH: u64 = 4;
const WINDOW_INDICES_MAX: u64 = 16 << 10;

/// A window does not grow once it has this many bytes of values.
const WINDOW_BYTES: usize = 256 << 10;

/// The newest selected events before a position.
#[derive(Debug)]
pub struct EarlierEvents {
    /// The JSON object of each event, newest first.
    pub events: Vec<Vec<u8>>,
    /// `events` has all selected events from this index up to the reader's position.
    pub position: Index,
}

/// Scans one window, and keeps its newest events.
struct Window {
    selection: Selection,
    /// The indices that have not been scanned yet.
    range: Range<Index>,
    /// The index and the JSON of the kept events, oldest first.
    events: VecDeque<(Index, Vec<u8>)>,
    /// The size of `events`, and the limit on it.
    bytes: usize,
    bytes_max: usize,
    /// Whether the newest event is kept whatever its size.
    must_keep_one: bool,
    /// The index after the newest event that did not fit.
    cut: Option<Index>,
    /// The size of the values in the window.
    value_bytes: usize,
    /// The size of the entries that hold them.
    entry_bytes: usize,
}

/// What the index of names has said about the values before the reader.
struct Guide {
    /// The indices of the wanted events, oldest first. `None` if the reader must scan.
    candidates: Option<Vec<Index>>,
    /// The statement holds for the values from this index on.
    boundary: Index,
}

impl LearnerHandle {
    /// Returns the newest selected events in `range`, whose values must be delivered. The result
    /// may be empty, but it passes at least one value. Returns `None` if the node is stopping.
    pub(crate) async fn earlier_events(
        &self,
        caller: &Caller,
        selection: &Selection,
        range: Range<Index>,
    ) -> Option<Result<EarlierEvents, Missing>> {
        let share = caller.reserve_piece_memory(caller.wait_for_previous_piece().await).await;
        let mut found = EarlierEvents { events: Vec::new(), position: range.end };
        let mut guide = Guide { candidates: None, boundary: range.end };
        let mut free_bytes = share.bytes();
        let mut scan_bytes_left = SCAN_BYTES_MAX;
        let mut entry_bytes_left = GUIDED_BYTES_MAX;
        let mut width = 1;
        let mut is_busy = !selection.is_one_name();
        while found.events.len() < selection.limit && scan_bytes_left.min(entry_bytes_left) > 0 {
            let values = self.gaps.borrow().values_before(found.position);
            let values = values.start.max(range.start)..values.end;
            if values.is_empty() {
                found.position = range.start.min(found.position);
                break;
            }
            let limit = selection.limit - found.events.len();
            if guide.boundary >= values.end && !is_busy {
                guide = self.guide_backwards(selection, values.clone(), limit).await?;
            }
            let end = guide.skip_from(values.end);
            if values.end.beyond(end) > width {
                width = 1;
            }
            let start = Index::new(end.get().saturating_sub(width)).max(values.start);
            let selection = Selection { limit, ..selection.clone() };
            let window = Window::new(selection, start..end, free_bytes, found.events.is_empty());
            let window = match self.scan_window(window).await? {
                Ok(window) => window,
                // Return what was read before the failure. The next call then reports it.
                Err(_) if found.position < range.end => break,
                Err(missing) => return Some(Err(missing)),
            };
            is_busy = !window.events.is_empty() && !window.selection.is_one_name();
            free_bytes = free_bytes.saturating_sub(window.bytes);
            scan_bytes_left = scan_bytes_left.saturating_sub(window.value_bytes);
            entry_bytes_left = entry_bytes_left.saturating_sub(window.entry_bytes);
            if window.value_bytes < WINDOW_BYTES {
                width = (width * WINDOW_GROWTH).min(WINDOW_INDICES_MAX);
            }
            found.position = window.cut.unwrap_or(start);
            found.events.extend(window.events.into_iter().rev().map(|(_, json)| json));
            if window.cut.is_some() {
                break;
            }
        }
        Some(Ok(found))
    }

    async fn guide_backwards(
        &self,
        selection: &Selection,
        range: Range<Index>,
        limit: usize,
    ) -> Option<Guide> {
        let names = selection.names.clone();
        let limit = selection.candidates_for(limit);
        let search = Search { names, range, direction: Direction::Backwards, limit };
        Some(match self.search_names(search).await? {
            Candidates::All { boundary } => Guide { candidates: None, boundary },
            Candidates::Only { mut indices, boundary } => {
                indices.reverse();
                Guide { candidates: Some(indices), boundary }
            }
        })
    }

    async fn scan_window(&self, mut window: Window) -> Option<Result<Window, Missing>> {
        while !window.range.is_empty() {
            let Range { start, end } = window.range;
            let read;
            (window, read) = self.visit_entries(window, end).await?;
            if let Err(missing) = read {
                return Some(Err(missing));
            }
            // The learner has lost values that it had delivered, as when it rebuilds its log.
            if window.range.start == start {
                return None;
            }
        }
        Some(Ok(window))
    }
}

impl Guide {
    /// Returns the position to which a reader at `position` may jump.
    fn skip_from(&mut self, position: Index) -> Index {
        let Some(candidates) = &mut self.candidates else { return position };
        candidates.truncate(candidates.partition_point(|index| *index < position));
        candidates.last().map_or(self.boundary.min(position), |index| index.next())
    }
}

impl Window {
    const fn new(
        selection: Selection,
        range: Range<Index>,
        bytes_max: usize,
        must_keep_one: bool,
    ) -> Self {
        Self {
            selection,
            range,
            events: VecDeque::new(),
            bytes: 0,
            bytes_max,
            must_keep_one,
            cut: None,
            value_bytes: 0,
            entry_bytes: 0,
        }
    }

    /// Adds an event, and drops the oldest events that exceed the limits.
    fn keep(&mut self, index: Index, json: Vec<u8>) {
        self.bytes += json.len();
        self.events.push_back((index, json));
        while self.events.len() > self.selection.limit
            || self.bytes > self.bytes_max && self.events.len() > usize::from(self.must_keep_one)
        {
            let Some((dropped, json)) = self.events.pop_front() else { return };
            self.bytes -= json.len();
            self.cut = Some(dropped.next());
        }
    }
}

impl EntryVisitor for Window {
    fn next_index(&self) -> Index {
        self.range.start
    }

    fn visit(&mut self, entry: &StoredEntry) -> bool {
        let values = entry.stored_in(self.range.start, self.range.end);
        self.entry_bytes += if values.is_empty() { 0 } else { entry.batch.len() };
        for value in values {
            // Values are missing before this one. The next visit finds out why.
            if value.index != self.range.start {
                return false;
            }
            self.range.start = value.index.next();
            self.value_bytes += value.value.len();
            if let Some(json) = self.selection.event_json(&value) {
                self.keep(value.index, json);
            }
        }
        !self.range.is_empty()
    }
}
