//! Formats *events*, which are list values that have a name. Values whose names were not selected
//! are skipped.

use std::collections::VecDeque;

use paxosd_core::kv::{KeyRange, Named};
use paxosd_core::name_index::{Candidates, Direction, Search};
use paxosd_core::paxos::log_file::{StoredEntry, ValueAt};
use paxosd_core::reads::Bookmark;
use paxosd_core::types::Index;

use super::{KeyField, Text, VALUE_OVERHEAD_BYTES, ValueFormat};
use crate::clock::rfc3339;

/// One chunk of a response ends after scanning this many bytes of the log, even if no event
/// matched.
pub(in crate::learner::read) const SCAN_BYTES_MAX: usize = 4 << 20;

/// A chunk also ends after reading this many bytes of entries that the index of names has found.
pub(in crate::learner::read) const GUIDED_BYTES_MAX: usize = 64 << 20;

/// A reader takes at most this many indices from the index of names at a time.
const CANDIDATES_MAX: usize = 1024;

/// A reader asks the index of names once it has scanned this many bytes without finding an event.
const UNMATCHED_BYTES_MAX: usize = 64 << 10;

/// The reader of one name asks at once, if it has more than this many values ahead. Such a search
/// is always cheap, whereas that for a prefix reads all postings of the prefix in a run.
const ONE_NAME_SCANNED_VALUES_MAX: u64 = 64;

/// Which events a reader wants. An event is a list value that has a name.
#[derive(Debug, Clone)]
pub struct Selection {
    /// The range of event names to return.
    pub names: KeyRange,
    /// Events from before this time are left out. It counts milliseconds since 1970.
    pub since_ms: u64,
    /// Events from this time on are left out.
    pub until_ms: Option<u64>,
    /// The maximum number of events in a page.
    pub limit: usize,
    /// Whether to include each event's value.
    pub has_values: bool,
}

/// The state of a response that contains only selected events.
#[derive(Debug, Clone)]
pub(super) struct EventFilter {
    /// Which events the reader has requested.
    selection: Selection,
    /// The end of the page, with the position before it. `None` for a stream.
    page: Option<PageEnd>,
    /// How many events have been written completely.
    events_written: usize,
    /// How many bytes of the log were scanned for the current chunk of the response.
    scanned_bytes: usize,
    /// How many bytes of the entries at `candidates` were read for the current chunk.
    guided_bytes: usize,
    /// How many bytes of the log were scanned since the last selected event.
    unmatched_bytes: usize,
    /// The only values before `searched_until` that the reader must look at, in order. Empty if it
    /// must look at all of them.
    candidates: VecDeque<Index>,
    /// The index of names has nothing more to say about the values before this index.
    searched_until: Index,
}

/// What a page of events says besides its events.
#[derive(Debug, Clone, Copy)]
pub struct PageEnd {
    /// The reader's position.
    pub cursor: Bookmark,
    /// The index at which the list begins.
    pub oldest: Index,
    /// The highest delivered index.
    pub delivered: Index,
    /// Whether the read has reached back to values that retention has deleted.
    pub reached_cut: bool,
}

impl PageEnd {
    /// Returns the text that follows the last event of the page.
    #[must_use]
    pub fn to_text(self, has_more: bool) -> String {
        let Self { cursor, oldest, delivered, reached_cut } = self;
        let next = cursor.next;
        format!(
            "],\"next_index\":{next},\"delivered_index\":{delivered},\"oldest_index\":{oldest},\
             \"cursor\":\"{cursor}\",\"reached_cut\":{reached_cut},\"has_more\":{has_more}}}\n"
        )
    }
}

impl Selection {
    /// Returns how many indices to take from the index of names, if `wanted` events are missing.
    /// That index does not know times, so after `until_ms` all its results are in vain.
    pub(in crate::learner::read) fn candidates_for(&self, wanted: usize) -> usize {
        if self.until_ms.is_some() { CANDIDATES_MAX } else { wanted.clamp(1, CANDIDATES_MAX) }
    }

    pub(in crate::learner::read) const fn is_one_name(&self) -> bool {
        matches!(self.names, KeyRange::One(_))
    }

    /// Returns the JSON object of the `stored` value, if that value is a selected event.
    pub(in crate::learner::read) fn event_json(&self, stored: &ValueAt) -> Option<Vec<u8>> {
        let named = self.selected(stored)?;
        let json = if self.has_values { &*named.json } else { &[] };
        Some([self.event_head(&named, stored).as_bytes(), json, b"}"].concat())
    }

    /// Splits the `stored` value, if it is a selected event.
    fn selected(&self, stored: &ValueAt) -> Option<Named> {
        let times = self.since_ms..self.until_ms.unwrap_or(u64::MAX);
        Named::within(&stored.value, &self.names).filter(|_| times.contains(&stored.at_ms))
    }

    /// Formats the part of an event's JSON object that precedes its value.
    fn event_head(&self, named: &Named, stored: &ValueAt) -> String {
        let index = stored.index;
        let key = KeyField::of(&named.name).to_json_member();
        let time = rfc3339(stored.at_ms);
        let end = if self.has_values { ",\"value\":" } else { "" };
        format!("{{\"index\":{index},{key},\"time\":\"{time}\"{end}")
    }
}

impl EventFilter {
    fn new(selection: Selection, page: Option<PageEnd>) -> Box<Self> {
        Box::new(Self {
            selection,
            page,
            events_written: 0,
            scanned_bytes: 0,
            guided_bytes: 0,
            unmatched_bytes: 0,
            candidates: VecDeque::new(),
            searched_until: Index::ZERO,
        })
    }

    /// Returns the index of the next value that a reader at `position` must look at.
    fn next_wanted_index(&self, position: Index) -> Index {
        self.candidates.front().map_or(position, |candidate| position.max(*candidate))
    }
}

impl Text {
    /// Creates a page of the delivered events after the cursor of `page`. The page may end before
    /// the last of them.
    #[must_use]
    pub fn event_page(selection: Selection, page: PageEnd) -> Self {
        let from = page.cursor.next;
        Self {
            unwritten_prefix: Some("{\"ok\":true,\"events\":["),
            unwritten_suffix: Some(""),
            filter: Some(EventFilter::new(selection, Some(page))),
            ..Self::of(ValueFormat::Object, from, page.delivered.next().max(from))
        }
    }

    /// Restricts a stream to the events that match `selection`.
    #[must_use]
    pub fn selecting(self, selection: Option<Selection>) -> Self {
        Self { filter: selection.map(|selection| EventFilter::new(selection, None)), ..self }
    }

    /// Returns how many events have been written. Returns `None` if this response has no event
    /// filter, or if an event is only partly written.
    #[must_use]
    pub fn found(&self) -> Option<usize> {
        self.filter.as_ref().filter(|_| !self.is_inside_value()).map(|it| it.events_written)
    }

    /// Returns the reader's position after the part of the page that has been written, or `None` if
    /// this is not a page of events.
    #[must_use]
    pub fn bookmark(&self) -> Option<Bookmark> {
        Some(self.bookmark_from(self.filter.as_ref()?.page?.cursor))
    }
}

impl Text {
    pub(in crate::learner::read) const fn has_filter(&self) -> bool {
        self.filter.is_some()
    }

    /// Returns the index of the next value that must be read from the log.
    pub(in crate::learner::read) fn next_wanted_index(&self) -> Index {
        let position = self.next_index;
        self.filter.as_ref().map_or(position, |filter| filter.next_wanted_index(position))
    }

    /// Returns the indices that the index of names has found, and that are not read yet.
    pub(in crate::learner::read) fn candidates(&self) -> impl Iterator<Item = Index> {
        self.filter.iter().flat_map(|filter| &filter.candidates).copied()
    }

    /// Returns a search of the index of names, if one is likely to pay. Pass its result to
    /// [`Text::follow`].
    pub(in crate::learner::read) fn due_search(&self) -> Option<Search> {
        let filter = self.filter.as_ref().filter(|it| it.searched_until <= self.next_index)?;
        let Selection { names, limit, .. } = &filter.selection;
        let values_ahead = self.end_index.beyond(self.next_index);
        let is_due = filter.unmatched_bytes >= UNMATCHED_BYTES_MAX
            || filter.selection.is_one_name() && values_ahead > ONE_NAME_SCANNED_VALUES_MAX;
        (is_due && values_ahead > 1 && !self.is_inside_value()).then(|| Search {
            names: names.clone(),
            range: self.next_index..self.end_index,
            direction: Direction::Forwards,
            limit: filter
                .selection
                .candidates_for((limit - filter.events_written).saturating_add(1)),
        })
    }

    /// Lets the response skip the values that the index of names has ruled out.
    pub(in crate::learner::read) fn follow(&mut self, candidates: Candidates) {
        let Some(filter) = &mut self.filter else { return };
        match candidates {
            Candidates::All { boundary } => filter.searched_until = boundary,
            Candidates::Only { indices, boundary } => {
                filter.searched_until = boundary;
                filter.candidates = indices.into();
                // Read the last value too, because a cursor needs its digest.
                filter.candidates.push_back(boundary.previous());
            }
        }
    }

    /// Appends the selected events of `entry` to `piece`. Returns whether the piece has capacity
    /// for more.
    pub(super) fn write_events(
        &mut self,
        filter: &mut EventFilter,
        entry: &StoredEntry,
        piece: &mut Vec<u8>,
        bytes_max: usize,
    ) -> bool {
        let is_guided = !filter.candidates.is_empty();
        let events_before = filter.events_written;
        let from = filter.next_wanted_index(self.next_index);
        let values = entry.stored_in(from, self.end_index);
        for (expected, value) in (from.get()..).zip(&values) {
            // Some indices just before this value are missing, so end this chunk of the response
            // here. The reason for the gap is found when the next chunk is prepared.
            if value.index.get() != expected {
                return false;
            }
            let was_split = self.is_inside_value();
            if let Some(named) = filter.selection.selected(value) {
                // A full page goes on up to the next event, to find out whether there is one.
                let is_full = filter.events_written == filter.selection.limit;
                if is_full || !self.write_event(filter, &named, value, piece, bytes_max) {
                    return false;
                }
                filter.events_written += 1;
            }
            self.advance_past(value);
            while filter.candidates.front().is_some_and(|index| *index < self.next_index) {
                filter.candidates.pop_front();
            }
            if was_split {
                return false;
            }
        }
        // An entry without a wanted value costs a scan only if it lies after the reader's position.
        let bytes =
            if entry.first_index < from && values.is_empty() { 0 } else { entry.batch.len() };
        *(if is_guided { &mut filter.guided_bytes } else { &mut filter.scanned_bytes }) += bytes;
        let has_matched = filter.events_written > events_before;
        filter.unmatched_bytes = if has_matched { 0 } else { filter.unmatched_bytes + bytes };
        let has_budget =
            filter.scanned_bytes < SCAN_BYTES_MAX && filter.guided_bytes < GUIDED_BYTES_MAX;
        self.next_index < self.end_index && (values.is_empty() || has_budget)
    }

    /// Appends as much of one event as fits. Returns whether the event is now completely written.
    fn write_event(
        &mut self,
        filter: &EventFilter,
        named: &Named,
        stored: &ValueAt,
        piece: &mut Vec<u8>,
        bytes_max: usize,
    ) -> bool {
        if !self.is_inside_value() {
            let separator = match (filter.page, filter.events_written) {
                (None, _) => format!("id: {}\ndata: ", self.id_of(stored)),
                (Some(_), 0) => String::new(),
                (Some(_), _) => ",".to_owned(),
            };
            let head = separator + &filter.selection.event_head(named, stored);
            if !piece.is_empty() && piece.len() + head.len() + VALUE_OVERHEAD_BYTES > bytes_max {
                return false;
            }
            piece.extend_from_slice(self.unwritten_prefix.take().unwrap_or_default().as_bytes());
            piece.extend_from_slice(head.as_bytes());
            // The rest of this value is read from here, even if the index has led past other
            // values.
            self.next_index = stored.index;
        }
        if filter.selection.has_values && !self.write_json(&named.json, piece, bytes_max) {
            return false;
        }
        piece.extend_from_slice(if filter.page.is_some() { b"}" } else { b"}\n\n" });
        true
    }

    /// Finishes `piece`, a chunk of a response with events that began at the index `from`.
    ///
    /// A paginated response ends with this chunk. In a stream, a chunk without any event reports
    /// the stream's position instead. If no value was scanned, the chunk stays empty.
    pub(in crate::learner::read) fn end_piece(&mut self, from: Index, piece: &mut Vec<u8>) {
        let next = self.next_index;
        let cursor = self.bookmark();
        let may_end = !self.is_inside_value() && (next > from || next >= self.end_index);
        let Some(filter) = self.filter.as_mut().filter(|_| may_end) else { return };
        filter.scanned_bytes = 0;
        filter.guided_bytes = 0;
        let end = match filter.page.zip(cursor) {
            Some((page, cursor)) => {
                self.end_index = next;
                self.unwritten_suffix = None;
                let prefix = self.unwritten_prefix.take().unwrap_or_default();
                prefix.to_owned() + &PageEnd { cursor, ..page }.to_text(next <= page.delivered)
            }
            None if piece.is_empty() => self.position_report(),
            None => return,
        };
        piece.extend_from_slice(end.as_bytes());
    }
}
