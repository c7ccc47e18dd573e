//! Formats the values with certain names, and passes over the others.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use paxosd_core::kv::KeyRange;
use paxosd_core::paxos::log_file::{StoredEntry, ValueAt};
use paxosd_core::reads::Bookmark;
use paxosd_core::types::Index;
use serde_json::Value;

use super::{AROUND_BYTES, Form, Text};
use crate::clock::rfc3339;
use crate::learner::Plan;

/// A piece ends after it has looked through so many bytes of the log, even without an event.
const SCAN_BYTES_MAX: usize = 4 << 20;

/// Which events a reader wants.
#[derive(Debug, Clone)]
pub struct Selection {
    /// Their names.
    pub names: KeyRange,
    /// How many a page has at most.
    pub limit: usize,
    /// Whether they come with their values.
    pub has_values: bool,
}

/// The state of a text of events.
#[derive(Debug, Clone)]
pub(super) struct Filter {
    wanted: Selection,
    /// For a page: where it has begun, and the end of the list.
    page: Option<(Bookmark, Index)>,
    /// How many events are complete.
    found: usize,
    scanned_bytes: usize,
}

#[doc(hidden)]
impl Text {
    /// A page of the events in `plan`, for a reader that stands at `start`. It may end early.
    #[must_use]
    pub fn event_page(wanted: Selection, plan: &Plan, start: Bookmark) -> Self {
        let page = Some((start, plan.delivered));
        Self {
            head: Some("{\"ok\":true,\"events\":["),
            tail: Some(String::new()),
            filter: Some(Box::new(Filter { wanted, page, found: 0, scanned_bytes: 0 })),
            ..Self::of(Form::Object, plan.from, plan.until)
        }
    }

    /// Lets a stream have only these events.
    #[must_use]
    pub fn selecting(self, wanted: Option<Selection>) -> Self {
        let filter = |wanted| Box::new(Filter { wanted, page: None, found: 0, scanned_bytes: 0 });
        Self { filter: wanted.map(filter), ..self }
    }

    /// How many events are complete, if it has a selection, and does not end inside one.
    #[must_use]
    pub fn found(&self) -> Option<usize> {
        self.filter.as_ref().filter(|_| !self.is_inside_value()).map(|it| it.found)
    }

    /// Where the reader of a page stands, after what is written.
    #[must_use]
    pub fn bookmark(&self) -> Option<Bookmark> {
        let (start, _) = self.filter.as_ref()?.page?;
        let last = self.last.map_or(start.last, Bookmark::digest);
        Some(Bookmark { next: self.next, last, ..start })
    }
}

impl Text {
    pub(in crate::learner::read) const fn has_filter(&self) -> bool {
        self.filter.is_some()
    }

    /// Goes on with the events of `entry`. Returns whether the piece has room for more.
    pub(super) fn write_events(
        &mut self,
        filter: &mut Filter,
        entry: &StoredEntry,
        (piece, bytes_max): (&mut Vec<u8>, usize),
    ) -> bool {
        let (from, Selection { names, limit, has_values }) = (self.next, &filter.wanted);
        for (name, value) in entry.events_in(names, self.rest()) {
            // Indices are missing. The next piece finds out why.
            if value.index != self.next {
                return false;
            }
            let was_split = self.is_inside_value();
            if let Some(name) = name {
                if !was_split {
                    let before = self.before_event(filter, &name, &value);
                    if !piece.is_empty() && piece.len() + before.len() + AROUND_BYTES > bytes_max {
                        return false;
                    }
                    piece.extend_from_slice(self.head.take().unwrap_or_default().as_bytes());
                    piece.extend_from_slice(before.as_bytes());
                }
                if *has_values && !self.write_json(&value.value, piece, bytes_max) {
                    return false;
                }
                piece.extend_from_slice(if filter.page.is_some() { b"}" } else { b"}\n\n" });
                filter.found += 1;
            }
            self.pass(&value);
            if was_split || filter.found == *limit {
                return false;
            }
        }
        filter.scanned_bytes += entry.batch.len();
        self.next < self.until && (self.next == from || filter.scanned_bytes < SCAN_BYTES_MAX)
    }

    /// Ends a piece of events that has begun at the index `from`. A page ends with it, and a stream
    /// without an event tells its position. Without progress, the piece stays empty.
    pub(in crate::learner::read) fn end_piece(&mut self, from: Index, piece: &mut Vec<u8>) {
        let (next, cursor) = (self.next, self.bookmark());
        let may_end = !self.is_inside_value() && (next > from || next >= self.until);
        let Some(filter) = self.filter.as_mut().filter(|_| may_end) else { return };
        filter.scanned_bytes = 0;
        let end = match filter.page.zip(cursor) {
            Some(((_, delivered), cursor)) => {
                (self.until, self.tail) = (next, None);
                format!(
                    "{}],\"next_index\":{next},\"delivered_index\":{delivered},\
                     \"cursor\":\"{cursor}\"}}\n",
                    self.head.take().unwrap_or_default()
                )
            }
            None if piece.is_empty() => format!("id: {}\n\n", next.previous()),
            None => return,
        };
        piece.extend_from_slice(end.as_bytes());
    }

    fn before_event(&self, filter: &Filter, name: &Bytes, value: &ValueAt) -> String {
        let (index, time) = (self.next, rfc3339(value.at_ms));
        let start = match (filter.page, filter.found) {
            (None, _) => format!("id: {index}\ndata: "),
            (Some(_), 0) => String::new(),
            (Some(_), _) => ",".to_owned(),
        };
        let key = match str::from_utf8(name) {
            Ok(text) => format!("\"key\":{}", Value::from(text)),
            Err(_) => format!("\"key_base64\":\"{}\"", STANDARD.encode(name)),
        };
        let end = if filter.wanted.has_values { ",\"value\":" } else { "" };
        format!("{start}{{\"index\":{index},{key},\"time\":\"{time}\"{end}")
    }
}
