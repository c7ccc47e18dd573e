//! Formats the values of a read as JSON or as server-sent events, piece by piece.
//! A piece may end inside a value, so a long value needs no more memory than many short ones.

mod events;
mod key_field;
mod page;

use bytes::Bytes;
use paxosd_core::kv::Named;
use paxosd_core::paxos::log_file::{StoredEntry, ValueAt};
use paxosd_core::reads::{Bookmark, Filter};
use paxosd_core::types::{CommandId, EpochDigest, Index};
use serde::Serialize;

use self::events::EventFilter;
pub(super) use self::events::{GUIDED_BYTES_MAX, SCAN_BYTES_MAX};
pub use self::events::{PageEnd, Selection};
pub use self::key_field::KeyField;
use self::page::ValuePage;
use super::Plan;
use crate::clock::date_time;

/// An upper bound on the bytes that a response writes around one value.
const VALUE_OVERHEAD_BYTES: usize = 512;

/// The body of a response to a read of the list, and how much of it has been written.
///
/// Create it with [`page`](Self::page), [`object`](Self::object) or [`events`](Self::events). Then
/// call `LearnerHandle::piece` until [`is_whole`](Self::is_whole) returns `true`.
#[derive(Debug, Clone)]
pub struct Text {
    /// How each value is written.
    value_format: ValueFormat,
    /// The text before the first value. `None` once it is written.
    unwritten_prefix: Option<&'static str>,
    /// The text after the last value. `None` once it is written.
    unwritten_suffix: Option<&'static str>,
    /// The index of the next value to write.
    next_index: Index,
    /// How many bytes of the next value have been written already.
    next_value_bytes_written: usize,
    /// The index after the last value.
    end_index: Index,
    /// Present if this is a page of values.
    page: Option<Box<ValuePage>>,
    /// The id of the write that appended the last written value.
    last_command_id: Option<CommandId>,
    /// Present if only values with certain names are wanted.
    filter: Option<Box<EventFilter>>,
    /// Which values are written, unless there is a `filter` by names.
    shown: Filter,
    /// The first and the last index of the values in a page that have a name. The page lists these
    /// names after its values. It reads them again for that, because they could take megabytes.
    named_indices: Option<(Index, Index)>,
    /// If the ids of a stream are cursors, the reader's position at the start of the stream.
    first_cursor: Option<Bookmark>,
}

/// How each value is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ValueFormat {
    /// An element of a JSON array.
    Item { is_first: bool },
    /// An element of a JSON array, with only the index and the name of a value that has a name.
    Name { is_first: bool },
    /// A JSON object with the value and its metadata.
    Object,
    /// A server-sent event whose data is a JSON object with the value and its metadata.
    Event,
}

/// The metadata of a value, apart from its index.
#[derive(Debug, Serialize)]
pub struct Origin {
    /// The slot in which the value was chosen.
    slot: u64,
    /// The number of the ballot in which the value was chosen.
    proposal_number: u64,
    /// The id of the request that wrote the value.
    request_id: String,
    /// The id of the node that received the write request.
    client_id: u8,
    /// When a learner delivered the value, in UTC.
    timestamp: String,
}

impl Origin {
    /// Returns the metadata of `value`.
    #[must_use]
    pub fn of(value: &ValueAt) -> Self {
        Self {
            slot: value.slot.get(),
            proposal_number: value.ballot.proposal_number(),
            request_id: value.id.request_id().to_string(),
            client_id: value.origin.get(),
            timestamp: date_time(value.at_ms),
        }
    }
}

impl Text {
    /// Creates a JSON page with the values of `plan` in an array, followed by their indices. For
    /// each value that `shown` omits, the page takes a later one. `history` identifies this
    /// incarnation of the list: each restore from a backup begins a new history.
    #[must_use]
    pub fn page(plan: &Plan, history: Option<EpochDigest>, shown: Filter) -> Self {
        Self {
            unwritten_prefix: Some("{\"ok\":true,\"values\":["),
            unwritten_suffix: Some(""),
            page: Some(Box::new(ValuePage::new(plan, history, shown))),
            shown,
            ..Self::of(ValueFormat::Item { is_first: true }, plan.from, plan.until)
        }
    }

    /// Makes a stream send only the values that `shown` lets through.
    #[must_use]
    pub fn showing(self, shown: Filter) -> Self {
        Self { shown, ..self }
    }

    /// Makes a stream use cursors as its ids, if there is a `first_cursor`. That cursor must be the
    /// position at which the stream begins.
    #[must_use]
    pub fn with_cursors(self, first_cursor: Option<Bookmark>) -> Self {
        Self { first_cursor, ..self }
    }

    /// Returns an event without data, whose id is the position of this stream. A browser resumes
    /// after that id.
    #[must_use]
    pub fn position_report(&self) -> String {
        match self.first_cursor {
            Some(first) => format!("id: {}\n\n", self.bookmark_from(first)),
            None => format!("id: {}\n\n", self.next_index.previous()),
        }
    }

    /// Moves a stream to `index`, because no value lies between its position and that index.
    pub fn skip_to(&mut self, index: Index) {
        self.next_index = self.next_index.max(index);
    }

    /// Creates a response that is one JSON object, with the first value of `plan` and its metadata.
    /// `plan` must not be empty.
    #[must_use]
    pub fn object(plan: &Plan) -> Self {
        Self {
            unwritten_prefix: Some("{\"ok\":true,"),
            unwritten_suffix: Some("\n"),
            ..Self::of(ValueFormat::Object, plan.from, plan.from.next())
        }
    }

    /// Creates an empty stream of server-sent events that begins at `from`. [`Text::extend`] adds
    /// values to it.
    #[must_use]
    pub fn events(from: Index) -> Self {
        Self::of(ValueFormat::Event, from, from)
    }

    /// Creates a response for the values from `next` up to but excluding `until`, without
    /// surrounding text.
    const fn of(value_format: ValueFormat, next: Index, until: Index) -> Self {
        Self {
            value_format,
            unwritten_prefix: None,
            unwritten_suffix: None,
            next_index: next,
            next_value_bytes_written: 0,
            end_index: until,
            page: None,
            last_command_id: None,
            filter: None,
            shown: Filter::All,
            named_indices: None,
            first_cursor: None,
        }
    }

    /// Extends the text up to but excluding the index `until`.
    pub fn extend(&mut self, until: Index) {
        self.end_index = self.end_index.max(until);
    }

    /// Returns the half-open range of the indices whose values are not completely written yet.
    #[must_use]
    pub const fn rest(&self) -> (Index, Index) {
        (self.next_index, self.end_index)
    }

    /// Returns whether the entire text has been written.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.next_index >= self.end_index && self.unwritten_suffix.is_none()
    }

    /// Returns whether a value is only partly written, because the last chunk ended inside it.
    #[must_use]
    pub const fn is_inside_value(&self) -> bool {
        self.next_value_bytes_written > 0
    }

    /// Estimates the length of the text for a value of `bytes` bytes. The estimate may be slightly
    /// low.
    pub(super) const fn estimated_text_bytes(&self, bytes: usize) -> usize {
        match self.value_format {
            ValueFormat::Item { .. } | ValueFormat::Name { .. } => bytes + 1,
            ValueFormat::Object | ValueFormat::Event => bytes + VALUE_OVERHEAD_BYTES / 2,
        }
    }

    /// Returns the entire text of `plan`, if its values are in memory and short, and none of them
    /// is omitted.
    #[must_use]
    pub fn at_once(&self, plan: &Plan) -> Option<Bytes> {
        let values = plan.short(self)?;
        let omits_any = values.iter().any(|value| self.shown.omits(&value.value));
        (!omits_any).then(|| self.clone().whole(&values))
    }

    /// Writes the entire text at once. `values` must contain all its values.
    fn whole(mut self, values: &[ValueAt]) -> Bytes {
        let mut piece = Vec::new();
        self.write(values, &mut piece, usize::MAX);
        if matches!(self.value_format, ValueFormat::Name { .. }) {
            self.write(values, &mut piece, usize::MAX);
        }
        Bytes::from(piece)
    }

    /// Appends the values of `entry` to `piece`, as [`Text::write`] does.
    pub(super) fn write_entry(
        &mut self,
        entry: &StoredEntry,
        piece: &mut Vec<u8>,
        bytes_max: usize,
    ) -> bool {
        let Some(mut filter) = self.filter.take() else {
            loop {
                let end = self.end_index;
                let wants_more =
                    self.write(&entry.stored_in(self.next_index, end), piece, bytes_max);
                // An omitted value can extend a page to further values of the same entry.
                if !wants_more || self.end_index <= end {
                    return wants_more;
                }
            }
        };
        let has_capacity = self.write_events(&mut filter, entry, piece, bytes_max);
        self.filter = Some(filter);
        has_capacity
    }

    /// Appends `values`, which must be in order and in their stored form, until `piece` has about
    /// `bytes_max` bytes. Returns `true` if the piece has capacity left and the text needs more
    /// values.
    pub(super) fn write(
        &mut self,
        values: &[ValueAt],
        piece: &mut Vec<u8>,
        bytes_max: usize,
    ) -> bool {
        piece.extend_from_slice(self.unwritten_prefix.take().unwrap_or_default().as_bytes());
        for value in values {
            if (self.next_index..self.end_index).contains(&value.index)
                && !self.write_value(value, piece, bytes_max)
            {
                return false;
            }
        }
        if self.next_index < self.end_index {
            return true;
        }
        if let Some((first, last)) = self.named_indices.take() {
            piece.extend_from_slice(b"],\"keys\":[");
            self.value_format = ValueFormat::Name { is_first: true };
            self.next_index = first;
            self.end_index = last.next();
            return false;
        }
        let Some(suffix) = self.unwritten_suffix.take() else { return false };
        piece.extend_from_slice(suffix.as_bytes());
        if let Some(page) = &self.page {
            piece.reserve_exact(VALUE_OVERHEAD_BYTES / 2);
            page.write_end(self.last_command_id, piece).expect("a vector takes all bytes");
        }
        false
    }

    /// Appends as much of `value` as fits. Returns whether the value is now completely written.
    fn write_value(&mut self, value: &ValueAt, piece: &mut Vec<u8>, bytes_max: usize) -> bool {
        let named = Named::split(&value.value);
        let is_omitted = self.shown.omits(&value.value);
        let shows_name = !is_omitted || self.shown == Filter::Unnamed;
        let key = named.filter(|_| shows_name).map(|(name, _)| KeyField::of(name).to_json_member());
        let overhead_bytes = VALUE_OVERHEAD_BYTES + key.as_ref().map_or(0, String::len);
        if !self.is_inside_value() && !piece.is_empty() && piece.len() + overhead_bytes > bytes_max
        {
            return false;
        }
        if let ValueFormat::Name { is_first } = self.value_format {
            if let Some(key) = key {
                let comma = if is_first { "" } else { "," };
                let index = value.index;
                piece.extend_from_slice(format!("{comma}{{\"index\":{index},{key}}}").as_bytes());
                self.value_format = ValueFormat::Name { is_first: false };
            }
            self.next_index = self.index_after(value);
            return true;
        }
        if key.is_some() && self.page.is_some() {
            self.named_indices.get_or_insert((value.index, value.index)).1 = value.index;
        }
        if is_omitted {
            self.omit(value, piece);
            return true;
        }
        if !self.is_inside_value() {
            self.write_value_prefix(value, key, piece);
        }
        if !self.write_json(named.map_or(&value.value, |(_, json)| json), piece, bytes_max) {
            return false;
        }
        self.write_value_suffix(value, piece);
        self.advance_past(value);
        if let Some(page) = &mut self.page {
            self.end_index = page.pass(value, false);
        }
        true
    }

    /// Passes `value` without writing it. A stream says so, unless its reader has asked for that.
    fn omit(&mut self, value: &ValueAt, piece: &mut Vec<u8>) {
        self.advance_past(value);
        if let Some(page) = &mut self.page {
            self.end_index = page.pass(value, true);
            return;
        }
        if self.shown != Filter::Unnamed {
            let notice = format!("event: omitted\ndata: {{\"index\":{}}}\n", value.index);
            piece.extend_from_slice(notice.as_bytes());
        }
        piece.extend_from_slice(self.position_report().as_bytes());
    }

    /// Records that `value` is done, and moves on to the next index.
    fn advance_past(&mut self, value: &ValueAt) {
        self.next_index = self.index_after(value);
        self.next_value_bytes_written = 0;
        self.last_command_id = Some(value.id);
    }

    fn index_after(&self, value: &ValueAt) -> Index {
        self.page.as_ref().map_or_else(|| value.index.next(), |page| page.index_after(value.index))
    }

    /// Returns the current position of a reader that has begun at `start`.
    fn bookmark_from(&self, start: Bookmark) -> Bookmark {
        let last = self.last_command_id.map_or(start.last, Bookmark::digest);
        Bookmark { next: self.next_index, last, ..start }
    }

    /// Returns the id of the server-sent event for `value`.
    fn id_of(&self, value: &ValueAt) -> String {
        let Some(first) = self.first_cursor else { return value.index.to_string() };
        Bookmark { next: value.index.next(), last: Bookmark::digest(value.id), ..first }.to_string()
    }

    /// Appends as much of the unwritten rest of `json` as fits. Returns whether all of it is now
    /// written.
    fn write_json(&mut self, json: &[u8], piece: &mut Vec<u8>, bytes_max: usize) -> bool {
        let rest = json.get(self.next_value_bytes_written..).unwrap_or_default();
        let bytes_left = bytes_max.saturating_sub(piece.len());
        self.next_value_bytes_written += if self.value_format == ValueFormat::Event {
            write_sse_data_lines(rest, piece, bytes_left)
        } else {
            let (part, _) = rest.split_at(rest.len().min(bytes_left));
            piece.extend_from_slice(part);
            part.len()
        };
        self.next_value_bytes_written == json.len()
    }

    /// Appends the text that precedes `value`: a comma in an array, or else its index, its `key`
    /// field and the name of its own field.
    fn write_value_prefix(&mut self, value: &ValueAt, key: Option<String>, piece: &mut Vec<u8>) {
        let start = match self.value_format {
            ValueFormat::Item { is_first } | ValueFormat::Name { is_first } => {
                self.value_format = ValueFormat::Item { is_first: false };
                return piece.extend((!is_first).then_some(b','));
            }
            // The opening brace was already written, as the prefix of the whole response.
            ValueFormat::Object => String::new(),
            ValueFormat::Event => format!("id: {}\ndata: {{", self.id_of(value)),
        };
        let index = value.index;
        let key = key.map_or_default(|key| key + ",");
        piece.extend_from_slice(format!("{start}\"index\":{index},{key}\"value\":").as_bytes());
    }

    /// Appends the metadata that follows `value`. An element of an array has none.
    fn write_value_suffix(&self, value: &ValueAt, piece: &mut Vec<u8>) {
        if let ValueFormat::Item { .. } = self.value_format {
            return;
        }
        let origin = serde_json::to_vec(&Origin::of(value)).expect("it has a JSON form");
        piece.push(b',');
        piece.extend_from_slice(origin.strip_prefix(b"{").unwrap_or(&origin));
        if self.value_format == ValueFormat::Event {
            piece.extend_from_slice(b"\n\n");
        }
    }
}

/// Appends a prefix of `text` as the data of a server-sent event, using about `bytes_left` bytes.
/// Each line gets its own `data:` field. Returns how many bytes of `text` were consumed.
fn write_sse_data_lines(text: &[u8], piece: &mut Vec<u8>, bytes_left: usize) -> usize {
    let end = piece.len() + bytes_left;
    let mut written = 0;
    for line in text.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
        let (part, _) = line.split_at(line.len().min(end.saturating_sub(piece.len())));
        written += part.len();
        match part.split_last() {
            // In server-sent events, a carriage return also ends a line.
            Some((b'\n' | b'\r', part)) => {
                piece.extend_from_slice(part);
                piece.extend_from_slice(b"\ndata: ");
            }
            Some(_) => piece.extend_from_slice(part),
            None => break,
        }
    }
    written
}

#[cfg(test)]
mod tests {
    use paxosd_core::paxos::state_machine::Gaps;

    use super::super::entry_of;
    use super::*;
    use crate::learner::ValueSource;

    /// Values of many lengths, also over several lines. Those at 6 and 8 have a name.
    fn values() -> Vec<ValueAt> {
        let texts =
            ["0".to_owned(), format!("\"{}\"", "ü".repeat(3000)), "[1,\n2,\r\n3]".to_owned()];
        let entries = (1..=9_u64).zip(texts.into_iter().cycle()).map(|(number, text)| {
            let stored = match number {
                6 => Named::join(b"a\"", text.as_bytes()).unwrap(),
                8 => Named::join(b"\xff", text.as_bytes()).unwrap(),
                _ => Bytes::from(text),
            };
            StoredEntry::from(&entry_of(number, stored))
        });
        entries.flat_map(|entry| entry.stored_in(Index::ZERO, Index::new(10))).collect()
    }

    fn plan(from: u64, until: u64) -> Plan {
        let from = Index::new(from);
        let until = Index::new(until);
        let (place, passed_gaps) = (ValueSource::Memory(Vec::new()), Gaps::default());
        let (delivered, until_max) = (Index::new(9), Index::new(10));
        let stored = Index::FIRST..until_max;
        Plan { linearizable: false, from, until, delivered, stored, until_max, passed_gaps, place }
    }

    fn page(from: u64, until: u64, shown: Filter) -> Text {
        Text::page(&plan(from, until), None, shown)
    }

    /// Writes all of `text` in pieces of about `bytes_max` bytes, and joins them.
    fn joined(mut text: Text, bytes_max: usize) -> String {
        let mut all = Vec::new();
        while !text.is_whole() {
            let mut piece = Vec::new();
            text.write(&values(), &mut piece, bytes_max);
            assert!(!piece.is_empty() && piece.len() <= bytes_max + VALUE_OVERHEAD_BYTES);
            all.extend(piece);
        }
        String::from_utf8(all).unwrap()
    }

    #[test]
    fn pieces_of_any_size_make_the_same_response() {
        let mut events = Text::events(Index::new(2));
        events.extend(Index::new(10));
        for text in
            [page(1, 10, Filter::All), page(3, 3, Filter::All), Text::object(&plan(2, 3)), events]
        {
            let whole = String::from_utf8(text.clone().whole(&values()).into()).unwrap();
            for bytes_max in [VALUE_OVERHEAD_BYTES + 1, 1000, 4096] {
                assert_eq!(joined(text.clone(), bytes_max), whole);
            }
        }
    }

    #[test]
    fn a_page_holds_its_values_as_they_were_written() {
        assert_eq!(
            joined(page(3, 5, Filter::All), 1000),
            "{\"ok\":true,\"values\":[[1,\n2,\r\n3],0],\"first_index\":3,\"next_index\":5,\
             \"delivered_index\":9,\"consistency\":\"stale\",\
             \"has_older\":true,\"has_more\":true}\n"
        );
    }

    #[test]
    fn a_page_lists_the_names_of_its_values_and_can_leave_those_values_out() {
        let read = |shown| -> serde_json::Value {
            serde_json::from_str(&joined(page(6, 10, shown), 1000)).unwrap()
        };
        let keys = serde_json::json!([
            { "index": 6, "key": "a\"" }, { "index": 8, "key_base64": "/w==" },
        ]);
        let [all, unnamed] = [Filter::All, Filter::Unnamed].map(read);
        assert_eq!((&all["keys"], all["values"].as_array().unwrap().len()), (&keys, 4));
        assert_eq!(unnamed["values"], serde_json::json!([0, [1, 2, 3]]));
        assert_eq!((&unnamed["keys"], &unnamed["next_index"]), (&keys, &10.into()));
    }

    #[test]
    fn omitted_values_do_not_count_towards_the_limit_of_a_page() {
        for (from, limit, indices, next) in
            [(6, 1, &[7][..], 8), (5, 2, &[5, 7], 8), (6, 2, &[7, 9], 10), (7, 3, &[7, 9], 10)]
        {
            let text = joined(page(from, from + limit, Filter::Unlimited), 1000);
            let page: serde_json::Value = serde_json::from_str(&text).unwrap();
            assert_eq!(page["indices"], serde_json::json!(indices), "{from} {limit}");
            assert_eq!(page["values"].as_array().unwrap().len(), indices.len());
            assert_eq!(
                (&page["next_index"], &page["has_more"]),
                (&next.into(), &(next < 10).into())
            );
            assert_eq!(page.get("keys"), None);
        }
    }

    #[test]
    fn the_lines_of_a_value_are_lines_of_its_event() {
        let mut events = Text::events(Index::new(3));
        events.extend(Index::new(4));
        let mut reader = paxosd_http::sse::Reader::default();
        let read = reader.read(joined(events, VALUE_OVERHEAD_BYTES + 1).as_bytes()).unwrap();
        let event: serde_json::Value = serde_json::from_str(&read[0]).unwrap();
        assert_eq!((read.len(), &event["index"]), (1, &3.into()));
        assert_eq!(event["value"], serde_json::json!([1, 2, 3]));
        assert_eq!(event["client_id"], 1);
    }
}
