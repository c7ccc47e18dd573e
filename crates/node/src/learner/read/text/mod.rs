//! Formats the values of a read as JSON or as server-sent events, piece by piece.
//! A piece may end inside a value, so a long value needs no more memory than many short ones.

mod events;

use std::io::Write as _;

use bytes::Bytes;
use paxosd_core::paxos::log_file::{StoredEntry, ValueAt};
use paxosd_core::types::{CommandId, EpochDigest, Index};
use serde::Serialize;

use self::events::Filter;
pub use self::events::Selection;
use super::Plan;
use crate::clock::date_time;

/// More bytes than an answer writes around one value.
const AROUND_BYTES: usize = 512;

/// An answer, and how much of it is written.
#[derive(Debug, Clone)]
pub struct Text {
    form: Form,
    /// What comes first, until it is written.
    head: Option<&'static str>,
    /// What comes last, until it is written.
    tail: Option<String>,
    /// The value to go on with.
    next: Index,
    /// Bytes of that value that are written.
    written: usize,
    /// The index after the last value.
    until: Index,
    /// The cluster that a page names, and the write of its last value.
    history: Option<EpochDigest>,
    last: Option<CommandId>,
    /// Present if only values with certain names are wanted.
    filter: Option<Box<Filter>>,
}

/// How each value is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Form {
    /// An item of a list that begins at this index.
    Item { first: Index },
    /// An object with all that is known of the value.
    Object,
    /// A server-sent event with the same.
    Event,
}

/// What is known of a value beside its index.
#[derive(Debug, Serialize)]
pub struct Origin {
    slot: u64,
    proposal_number: u64,
    request_id: String,
    client_id: u8,
    timestamp: String,
}

impl Origin {
    /// Where `value` comes from.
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
    /// The values of `plan` in a list, and where they stand.
    #[must_use]
    pub fn page(plan: &Plan) -> Self {
        let Plan { linearizable, from, until, delivered, .. } = *plan;
        let consistency = if linearizable { "linearizable" } else { "stale" };
        let tail = format!(
            "],\"first_index\":{from},\"next_index\":{until},\"delivered_index\":{delivered},\
             \"consistency\":\"{consistency}\"}}\n"
        );
        let form = Form::Item { first: from };
        Self {
            head: Some("{\"ok\":true,\"values\":["),
            tail: Some(tail),
            ..Self::of(form, from, until)
        }
    }

    /// Lets a page say which list it is a part of. Each restore begins another history.
    #[doc(hidden)]
    #[must_use]
    pub fn in_history(self, history: Option<EpochDigest>) -> Self {
        Self { history, ..self }
    }

    /// The first value of `plan`, which has one, with all that is known of it.
    #[must_use]
    pub fn object(plan: &Plan) -> Self {
        let tail = Some("\n".to_owned());
        Self {
            head: Some("{\"ok\":true,"),
            tail,
            ..Self::of(Form::Object, plan.from, plan.from.next())
        }
    }

    /// Values as events. None yet: see [`Text::extend`].
    #[must_use]
    pub fn events(from: Index) -> Self {
        Self::of(Form::Event, from, from)
    }

    const fn of(form: Form, next: Index, until: Index) -> Self {
        Self {
            form,
            head: None,
            tail: None,
            next,
            written: 0,
            until,
            history: None,
            last: None,
            filter: None,
        }
    }

    /// Has the text go on to the value before `until`.
    pub fn extend(&mut self, until: Index) {
        self.until = self.until.max(until);
    }

    /// The indices of the values that are not written, or not to their end.
    #[must_use]
    pub const fn rest(&self) -> (Index, Index) {
        (self.next, self.until)
    }

    /// Whether all of it is written.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.next >= self.until && self.tail.is_none()
    }

    /// Whether the last piece ended inside a value.
    #[must_use]
    pub const fn is_inside_value(&self) -> bool {
        self.written > 0
    }

    /// Bytes of the text that a value of `bytes` makes, or a little less.
    pub(super) const fn bytes_of(&self, bytes: usize) -> usize {
        match self.form {
            Form::Item { .. } => bytes + 1,
            Form::Object | Form::Event => bytes + AROUND_BYTES / 2,
        }
    }

    /// All of it, from all its values.
    #[must_use]
    pub fn whole(mut self, values: Vec<ValueAt>) -> Bytes {
        let mut piece = Vec::new();
        self.write(values, &mut piece, usize::MAX);
        Bytes::from(piece)
    }

    /// Goes on with the values of `entry`, as [`Text::write`] does.
    pub(super) fn write_entry(
        &mut self,
        entry: &StoredEntry,
        piece: &mut Vec<u8>,
        bytes_max: usize,
    ) -> bool {
        let Some(mut filter) = self.filter.take() else {
            return self.write(entry.values_in(self.next, self.until), piece, bytes_max);
        };
        let has_room = self.write_events(&mut filter, entry, (piece, bytes_max));
        self.filter = Some(filter);
        has_room
    }

    /// Goes on with `values`, which are in order, until `piece` has about `bytes_max` bytes.
    /// Whether it wants more.
    pub(super) fn write(
        &mut self,
        values: impl IntoIterator<Item = ValueAt>,
        piece: &mut Vec<u8>,
        bytes_max: usize,
    ) -> bool {
        piece.extend_from_slice(self.head.take().unwrap_or_default().as_bytes());
        for value in values {
            if (self.next..self.until).contains(&value.index)
                && !self.write_value(&value, piece, bytes_max)
            {
                return false;
            }
        }
        if self.next < self.until {
            return true;
        }
        self.write_tail(piece).expect("a vector takes all bytes");
        false
    }

    fn write_tail(&mut self, piece: &mut Vec<u8>) -> std::io::Result<()> {
        let tail = self.tail.take().unwrap_or_default();
        let Some((fields, history)) = tail.strip_suffix("}\n").zip(self.history) else {
            return piece.write_all(tail.as_bytes());
        };
        piece.reserve_exact(AROUND_BYTES / 2);
        write!(piece, "{fields},\"history\":\"{history}\"")?;
        if let Some(last) = self.last {
            write!(piece, ",\"last_request_id\":\"{}\"", last.request_id())?;
        }
        piece.write_all(b"}\n")
    }

    /// Goes on with `value`. Whether it is written to its end.
    fn write_value(&mut self, value: &ValueAt, piece: &mut Vec<u8>, bytes_max: usize) -> bool {
        if self.written == 0 {
            if !piece.is_empty() && piece.len() + AROUND_BYTES > bytes_max {
                return false;
            }
            self.write_before(value, piece);
        }
        if !self.write_json(&value.value, piece, bytes_max) {
            return false;
        }
        self.write_after(value, piece);
        self.pass(value);
        true
    }

    fn pass(&mut self, value: &ValueAt) {
        (self.next, self.written, self.last) = (value.index.next(), 0, Some(value.id));
    }

    /// Goes on with the text of a value. Whether it is written to its end.
    fn write_json(&mut self, json: &[u8], piece: &mut Vec<u8>, bytes_max: usize) -> bool {
        let rest = json.get(self.written..).unwrap_or_default();
        let bytes_left = bytes_max.saturating_sub(piece.len());
        self.written += if self.form == Form::Event {
            write_lines(rest, piece, bytes_left)
        } else {
            let (part, _) = rest.split_at(rest.len().min(bytes_left));
            piece.extend_from_slice(part);
            part.len()
        };
        self.written == json.len()
    }

    fn write_before(&self, value: &ValueAt, piece: &mut Vec<u8>) {
        let index = value.index;
        let before = match self.form {
            Form::Item { first } if first == index => return,
            Form::Item { .. } => return piece.push(b','),
            // The head has opened the object.
            Form::Object => format!("\"index\":{index},\"value\":"),
            Form::Event => format!("id: {index}\ndata: {{\"index\":{index},\"value\":"),
        };
        piece.extend_from_slice(before.as_bytes());
    }

    fn write_after(&self, value: &ValueAt, piece: &mut Vec<u8>) {
        if let Form::Item { .. } = self.form {
            return;
        }
        let origin = serde_json::to_vec(&Origin::of(value)).expect("it has a JSON form");
        piece.push(b',');
        piece.extend_from_slice(origin.strip_prefix(b"{").unwrap_or(&origin));
        if self.form == Form::Event {
            piece.extend_from_slice(b"\n\n");
        }
    }
}

/// Writes the beginning of `text` as data of an event, whose lines each need a name, into about
/// `bytes_left` bytes. Returns how much of `text` that is.
fn write_lines(text: &[u8], piece: &mut Vec<u8>, bytes_left: usize) -> usize {
    let end = piece.len() + bytes_left;
    let mut written = 0;
    for line in text.split_inclusive(|byte| matches!(byte, b'\n' | b'\r')) {
        let (part, _) = line.split_at(line.len().min(end.saturating_sub(piece.len())));
        written += part.len();
        match part.split_last() {
            // A carriage return ends a line for readers too.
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
    use super::super::entry_of;
    use super::*;
    use crate::learner::ValueSource;

    /// Values of many lengths, also over several lines.
    fn values() -> Vec<ValueAt> {
        let texts =
            ["0".to_owned(), format!("\"{}\"", "ü".repeat(3000)), "[1,\n2,\r\n3]".to_owned()];
        let entries = (1..=9_u64).zip(texts.into_iter().cycle());
        let entries = entries.map(|(number, text)| entry_of(number, Bytes::from(text)));
        entries.flat_map(|entry| StoredEntry::from(&entry).values()).collect()
    }

    fn plan(from: u64, until: u64) -> Plan {
        let (from, until) = (Index::new(from), Index::new(until));
        let source = ValueSource::Memory(Vec::new());
        Plan { linearizable: false, from, until, delivered: Index::new(9), place: source }
    }

    /// The whole of `text`, in pieces of about `bytes_max` bytes.
    fn joined(mut text: Text, bytes_max: usize) -> String {
        let mut all = Vec::new();
        while !text.is_whole() {
            let mut piece = Vec::new();
            text.write(values(), &mut piece, bytes_max);
            assert!(!piece.is_empty() && piece.len() <= bytes_max + AROUND_BYTES);
            all.extend(piece);
        }
        String::from_utf8(all).unwrap()
    }

    #[test]
    fn pieces_of_any_size_make_the_same_answer() {
        let mut events = Text::events(Index::new(2));
        events.extend(Index::new(10));
        let page = Text::page(&plan(1, 10));
        for text in [page, Text::page(&plan(3, 3)), Text::object(&plan(2, 3)), events] {
            let whole = String::from_utf8(text.clone().whole(values()).into()).unwrap();
            for bytes_max in [AROUND_BYTES + 1, 1000, 4096] {
                assert_eq!(joined(text.clone(), bytes_max), whole);
            }
        }
    }

    #[test]
    fn a_page_holds_its_values_as_they_were_written() {
        let page = joined(Text::page(&plan(3, 5)), 1000);
        let tail = "\"first_index\":3,\"next_index\":5,\"delivered_index\":9";
        let page = page.strip_suffix(&format!(",{tail},\"consistency\":\"stale\"}}\n")).unwrap();
        assert_eq!(page, "{\"ok\":true,\"values\":[[1,\n2,\r\n3],0]");
    }

    #[test]
    fn the_lines_of_a_value_are_lines_of_its_event() {
        let mut events = Text::events(Index::new(3));
        events.extend(Index::new(4));
        let mut reader = paxosd_http::sse::Reader::default();
        let read = reader.read(joined(events, AROUND_BYTES + 1).as_bytes()).unwrap();
        let event: serde_json::Value = serde_json::from_str(&read[0]).unwrap();
        assert_eq!((read.len(), &event["index"]), (1, &3.into()));
        assert_eq!(event["value"], serde_json::json!([1, 2, 3]));
        assert_eq!(event["client_id"], 1);
    }
}
