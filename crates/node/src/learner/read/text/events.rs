//! Formats *events*, which are list values that have a name. Values whose names were not selected
//! are skipped.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use paxosd_core::kv::KeyRange;
use paxosd_core::paxos::log_file::{StoredEntry, ValueAt};
use paxosd_core::reads::Bookmark;
use paxosd_core::types::Index;
use serde_json::Value;

use super::{Text, VALUE_OVERHEAD_BYTES, ValueFormat};
use crate::clock::rfc3339;
use crate::learner::Plan;

/// One chunk of a response ends after scanning this many bytes of the log, even if no event
/// matched.
const SCAN_BYTES_MAX: usize = 4 << 20;

/// Which events a reader wants. An event is a list value that has a name.
#[derive(Debug, Clone)]
pub struct Selection {
    /// The range of event names to return.
    pub names: KeyRange,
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
    /// For a paginated response, the reader's starting position and the list's highest delivered
    /// index. `None` for a stream.
    page: Option<(Bookmark, Index)>,
    /// How many events have been written completely.
    events_written: usize,
    /// How many bytes of the log were scanned for the current chunk of the response.
    scanned_bytes: usize,
}

#[doc(hidden)]
impl Text {
    /// Creates a page of the events in `plan`, for a reader whose position is `start`. The page may
    /// end before the plan does.
    #[must_use]
    pub fn event_page(selection: Selection, plan: &Plan, start: Bookmark) -> Self {
        let page = Some((start, plan.delivered));
        Self {
            unwritten_prefix: Some("{\"ok\":true,\"events\":["),
            unwritten_suffix: Some(String::new()),
            filter: Some(Box::new(EventFilter {
                selection,
                page,
                events_written: 0,
                scanned_bytes: 0,
            })),
            ..Self::of(ValueFormat::Object, plan.from, plan.until)
        }
    }

    /// Restricts a stream to the events that match `selection`.
    #[must_use]
    pub fn selecting(self, selection: Option<Selection>) -> Self {
        let filter = |selection| {
            Box::new(EventFilter { selection, page: None, events_written: 0, scanned_bytes: 0 })
        };
        Self { filter: selection.map(filter), ..self }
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
        let (start, _) = self.filter.as_ref()?.page?;
        let last = self.last_command_id.map_or(start.last, Bookmark::digest);
        Some(Bookmark { next: self.next_index, last, ..start })
    }
}

impl Text {
    pub(in crate::learner::read) const fn has_filter(&self) -> bool {
        self.filter.is_some()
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
        let from = self.next_index;
        let Selection { names, limit, has_values } = &filter.selection;
        for (name, value) in entry.events_in(names, self.rest()) {
            // Some indices just before this value are missing, so end this chunk of the response
            // here. The reason for the gap is found when the next chunk is prepared.
            if value.index != self.next_index {
                return false;
            }
            let was_split = self.is_inside_value();
            if let Some(name) = name {
                if !was_split {
                    let prefix = self.event_prefix(filter, &name, &value);
                    if !piece.is_empty()
                        && piece.len() + prefix.len() + VALUE_OVERHEAD_BYTES > bytes_max
                    {
                        return false;
                    }
                    piece.extend_from_slice(
                        self.unwritten_prefix.take().unwrap_or_default().as_bytes(),
                    );
                    piece.extend_from_slice(prefix.as_bytes());
                }
                if *has_values && !self.write_json(&value.value, piece, bytes_max) {
                    return false;
                }
                piece.extend_from_slice(if filter.page.is_some() { b"}" } else { b"}\n\n" });
                filter.events_written += 1;
            }
            self.advance_past(&value);
            if was_split || filter.events_written == *limit {
                return false;
            }
        }
        filter.scanned_bytes += entry.batch.len();
        self.next_index < self.end_index
            && (self.next_index == from || filter.scanned_bytes < SCAN_BYTES_MAX)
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
        let end = match filter.page.zip(cursor) {
            Some(((_, delivered), cursor)) => {
                self.end_index = next;
                self.unwritten_suffix = None;
                format!(
                    "{}],\"next_index\":{next},\"delivered_index\":{delivered},\
                     \"cursor\":\"{cursor}\"}}\n",
                    self.unwritten_prefix.take().unwrap_or_default()
                )
            }
            None if piece.is_empty() => format!("id: {}\n\n", next.previous()),
            None => return,
        };
        piece.extend_from_slice(end.as_bytes());
    }

    /// Formats the part of an event that precedes its value.
    fn event_prefix(&self, filter: &EventFilter, name: &Bytes, value: &ValueAt) -> String {
        let index = self.next_index;
        let time = rfc3339(value.at_ms);
        let start = match (filter.page, filter.events_written) {
            (None, _) => format!("id: {index}\ndata: "),
            (Some(_), 0) => String::new(),
            (Some(_), _) => ",".to_owned(),
        };
        let key = match str::from_utf8(name) {
            Ok(text) => format!("\"key\":{}", Value::from(text)),
            Err(_) => format!("\"key_base64\":\"{}\"", STANDARD.encode(name)),
        };
        let end = if filter.selection.has_values { ",\"value\":" } else { "" };
        format!("{start}{{\"index\":{index},{key},\"time\":\"{time}\"{end}")
    }
}
