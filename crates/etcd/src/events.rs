//! Encodes watch responses incrementally, so that no node has to hold a large revision in memory.

use std::mem;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use paxosd_core::kv::{Entry, Event};
use paxosd_core::watch::{Outline, Piece};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint};

use super::error::{Code, Error};
use super::messages::{KeyValue, WatchResponse};
use super::ranges::{
    KEY_TAG, VALUE_TAG, entry_encoded_len, field_encoded_len, numeric_fields, put_nonzero_varint,
    to_u64, write_json,
};
use super::responses::{self, FRAGMENT_BYTES_MAX, fragments};

/// The protobuf tag of `WatchResponse.events`.
const EVENTS_TAG: u32 = 11;
/// The protobuf tag of `Event.type`.
const TYPE_TAG: u32 = 1;
/// The protobuf tag of `Event.kv`.
const KV_TAG: u32 = 2;
/// The protobuf tag of `Event.prev_kv`.
const PREV_KV_TAG: u32 = 3;

/// Returns how many bytes `event` takes in a `WatchResponse` in protobuf.
#[must_use]
pub fn encoded_len(event: &Event) -> usize {
    let (value_len, previous_len) = value_lengths(event);
    usize::try_from(field_encoded_len(event_encoded_len(event, value_len, previous_len)))
        .unwrap_or(usize::MAX)
}

/// Encodes the messages of one watch stream, as gRPC messages or as lines of JSON.
///
/// Write complete messages with [`message`](Self::message) or [`events`](Self::events). For a
/// revision that arrives in pieces, call [`begin`](Self::begin), and then [`piece`](Self::piece)
/// for each piece up to `Piece::End`; no other message may be written in between. Call
/// [`take`](Self::take) at any time to get the bytes to send.
#[derive(Debug)]
pub struct WatchWriter {
    /// Whether the output is lines of JSON. Otherwise it is gRPC messages.
    is_json: bool,
    /// The encoded bytes that have not been taken yet.
    pending_output: Vec<u8>,
    /// Whether the next event is the first of its message, and so needs no comma in JSON.
    is_first_event_in_message: bool,
    /// The large revision that is being written in pieces, if any.
    partial_revision: Option<PartialRevision>,
    /// The value whose remaining bytes are expected in the next pieces, if any.
    partial_value: Option<PartialValue>,
}

/// A revision that has been written only in part.
#[derive(Debug)]
struct PartialRevision {
    /// If the revision is sent in fragments, the fields with which each fragment begins.
    fragment_header: Option<WatchResponse>,
    /// The total [`encoded_len`] of the events that have not been started yet.
    bytes_left: u64,
}

/// A value that has been written only in part.
#[derive(Debug)]
struct PartialValue {
    /// How many bytes of the value have not arrived yet.
    bytes_left: u64,
    /// Encodes the value if the output is JSON.
    base64: Base64Writer,
    /// The key's previous version, with the length of its value, if that version must be written
    /// after this value.
    previous_version_to_write: Option<(Entry, u64)>,
}

impl WatchWriter {
    /// Creates a writer of JSON lines if `is_json` is true, and otherwise of gRPC messages.
    #[must_use]
    pub const fn new(is_json: bool) -> Self {
        Self {
            is_json,
            pending_output: Vec::new(),
            is_first_event_in_message: true,
            partial_revision: None,
            partial_value: None,
        }
    }

    /// Removes and returns the bytes that were written so far.
    pub fn take(&mut self) -> Bytes {
        mem::take(&mut self.pending_output).into()
    }

    /// Reserves capacity for `bytes` more bytes of output.
    pub fn reserve(&mut self, bytes: usize) {
        self.pending_output.reserve(bytes);
    }

    /// Returns whether a large revision is being written in pieces, and is not complete yet. No
    /// other message may be written during that time.
    #[must_use]
    pub const fn is_inside_revision(&self) -> bool {
        self.partial_revision.is_some()
    }

    /// Writes a complete message.
    pub fn message(&mut self, message: &WatchResponse) {
        if self.is_json {
            self.pending_output.extend_from_slice(b"{\"result\":");
            write_json(message, &mut self.pending_output);
            self.pending_output.extend_from_slice(b"}\n");
        } else {
            self.start_message(message, 0);
        }
    }

    /// Writes the events of complete revisions as one message with the other fields of `head`. If
    /// the message is long and `may_split` is true, writes several fragments instead.
    pub fn events(&mut self, head: WatchResponse, events: &[Event], may_split: bool) {
        let bytes: usize = events.iter().map(encoded_len).sum();
        if may_split && bytes > FRAGMENT_BYTES_MAX {
            let events = events.iter().map(responses::event).collect();
            for part in fragments(WatchResponse { events, ..head }, true) {
                self.message(&part);
            }
            return;
        }
        self.start_message(&head, to_u64(bytes));
        for event in events {
            self.write_event(event);
        }
        self.finish_message();
    }

    /// Begins a large revision whose events will follow in pieces. `bytes` is the total
    /// [`encoded_len`] of those events.
    ///
    /// # Errors
    /// If the revision would be one message of more than the 4 GiB that gRPC allows.
    pub fn begin(&mut self, head: WatchResponse, bytes: u64, may_split: bool) -> Result<(), Error> {
        let is_split = may_split && bytes > to_u64(FRAGMENT_BYTES_MAX);
        if !is_split {
            if !self.is_json && u32::try_from(bytes + to_u64(head.encoded_len())).is_err() {
                let text = "a revision is longer than the 4 GiB of a gRPC message; allow fragments";
                return Err(Error::new(Code::ResourceExhausted, text));
            }
            self.start_message(&head, bytes);
        }
        self.partial_revision =
            Some(PartialRevision { fragment_header: is_split.then_some(head), bytes_left: bytes });
        Ok(())
    }

    /// Writes the next piece of the revision that [`begin`](Self::begin) has started.
    pub fn piece(&mut self, piece: Piece) {
        match piece {
            Piece::Begin { .. } => {}
            Piece::Events(events) => {
                self.start_fragment(to_u64(events.iter().map(encoded_len).sum()));
                for event in &events {
                    self.write_event(event);
                }
                self.finish_fragment();
            }
            Piece::Outline(Outline { event, value_len, previous_len, .. }) => {
                self.start_fragment(field_encoded_len(event_encoded_len(
                    &event,
                    value_len,
                    previous_len,
                )));
                self.start_event(&event, value_len, previous_len);
                self.start_streamed_value(
                    KV_TAG,
                    &event.entry,
                    value_len,
                    event.previous.zip(Some(previous_len)),
                );
            }
            Piece::Value(bytes) => self.continue_streamed_value(&bytes),
            Piece::End => {
                if self.partial_revision.take().is_some_and(|it| it.fragment_header.is_none()) {
                    self.finish_message();
                }
            }
        }
    }

    /// Begins a message with the fields of `head`. Events with a total length of `events_bytes`
    /// must follow.
    fn start_message(&mut self, head: &WatchResponse, events_bytes: u64) {
        self.is_first_event_in_message = true;
        if self.is_json {
            self.pending_output.extend_from_slice(b"{\"result\":");
            write_json(head, &mut self.pending_output);
            // Reopen the object by removing its closing brace.
            self.pending_output.pop();
            self.pending_output.extend_from_slice(b",\"events\":[");
        } else {
            let length = u32::try_from(to_u64(head.encoded_len()) + events_bytes);
            self.pending_output.push(0);
            self.pending_output.extend(length.expect("a longer message is refused").to_be_bytes());
            head.encode(&mut self.pending_output).expect("a vector grows");
        }
    }

    fn finish_message(&mut self) {
        self.write_if_json(b"]}}\n");
    }

    /// Accounts for the next `bytes` of events. If the revision is sent in fragments, begins a
    /// message for them.
    fn start_fragment(&mut self, bytes: u64) {
        let Some(unfinished) = &mut self.partial_revision else { return };
        unfinished.bytes_left = unfinished.bytes_left.saturating_sub(bytes);
        let fragment = unfinished.bytes_left > 0;
        if let Some(head) = unfinished.fragment_header.clone() {
            self.start_message(&WatchResponse { fragment, ..head }, bytes);
        }
    }

    /// Ends the current message, if the revision is sent in fragments.
    fn finish_fragment(&mut self) {
        if self.partial_revision.as_ref().is_some_and(|it| it.fragment_header.is_some()) {
            self.finish_message();
        }
    }

    fn write_event(&mut self, event: &Event) {
        let (value_len, previous_len) = value_lengths(event);
        self.start_event(event, value_len, previous_len);
        for (tag, entry) in [(KV_TAG, Some(&event.entry)), (PREV_KV_TAG, event.previous.as_ref())] {
            let Some(entry) = entry else { continue };
            let value = entry.value();
            let mut base64 = Base64Writer::default();
            self.start_entry(tag, entry, to_u64(value.len()));
            self.write_value_bytes(value, &mut base64);
            self.finish_entry(!value.is_empty(), base64);
        }
        self.write_if_json(b"}");
    }

    /// Writes the start of an event, up to its first `KeyValue`.
    fn start_event(&mut self, event: &Event, value_len: u64, previous_len: u64) {
        let is_deletion = event.entry.is_deletion();
        if self.is_json {
            let comma: &[u8] =
                if mem::take(&mut self.is_first_event_in_message) { b"" } else { b"," };
            self.write_if_json(comma);
            self.write_if_json(if is_deletion { b"{\"type\":\"DELETE\"," } else { b"{" });
        } else {
            self.write_field_header(EVENTS_TAG, event_encoded_len(event, value_len, previous_len));
            put_nonzero_varint(TYPE_TAG, is_deletion.into(), &mut self.pending_output);
        }
    }

    /// Writes a `KeyValue` up to the first byte of its value. The value is written as the last
    /// field, so that it can be streamed.
    fn start_entry(&mut self, tag: u32, entry: &Entry, value_len: u64) {
        if self.is_json {
            self.write_if_json(if tag == KV_TAG { b"\"kv\":" } else { b",\"prev_kv\":" });
            write_json(&KeyValue::from(&entry.without_value()), &mut self.pending_output);
            self.pending_output.pop();
            self.write_if_json(if value_len > 0 { b",\"value\":\"" } else { b"" });
            return;
        }
        self.write_field_header(tag, key_value_encoded_len(entry, value_len));
        let key = entry.key().as_bytes();
        self.write_field_header(KEY_TAG, to_u64(key.len()));
        self.pending_output.extend_from_slice(key);
        for (tag, number) in numeric_fields(entry) {
            put_nonzero_varint(tag, number, &mut self.pending_output);
        }
        if value_len > 0 {
            self.write_field_header(VALUE_TAG, value_len);
        }
    }

    fn write_value_bytes(&mut self, bytes: &[u8], base64: &mut Base64Writer) {
        if self.is_json {
            base64.write(bytes, &mut self.pending_output);
        } else {
            self.pending_output.extend_from_slice(bytes);
        }
    }

    /// Closes the `KeyValue` that `start_entry` began, after its value has been written.
    fn finish_entry(&mut self, has_value: bool, base64: Base64Writer) {
        base64.finish(&mut self.pending_output);
        self.write_if_json(if has_value { b"\"}" } else { b"}" });
    }

    /// Begins a `KeyValue` of an event whose values arrive in later pieces.
    fn start_streamed_value(
        &mut self,
        tag: u32,
        entry: &Entry,
        length: u64,
        previous: Option<(Entry, u64)>,
    ) {
        self.start_entry(tag, entry, length);
        let value = PartialValue {
            bytes_left: length,
            base64: Base64Writer::default(),
            previous_version_to_write: previous,
        };
        if length == 0 {
            self.finish_streamed_value(value, false);
        } else {
            self.partial_value = Some(value);
        }
    }

    /// Writes the next `bytes` of `partial_value`, and finishes the value if they are its last.
    fn continue_streamed_value(&mut self, bytes: &[u8]) {
        let Some(mut value) = self.partial_value.take() else { return };
        self.write_value_bytes(bytes, &mut value.base64);
        value.bytes_left = value.bytes_left.saturating_sub(to_u64(bytes.len()));
        if value.bytes_left == 0 {
            self.finish_streamed_value(value, true);
        } else {
            self.partial_value = Some(value);
        }
    }

    /// Closes a value that arrived in pieces. Then begins the key's previous version if one must
    /// follow, and otherwise closes the event.
    fn finish_streamed_value(
        &mut self,
        PartialValue { base64, previous_version_to_write: previous, .. }: PartialValue,
        has_value: bool,
    ) {
        self.finish_entry(has_value, base64);
        if let Some((previous, length)) = previous {
            return self.start_streamed_value(PREV_KV_TAG, &previous, length, None);
        }
        self.write_if_json(b"}");
        self.finish_fragment();
    }

    /// Writes the tag and the length of a length-delimited protobuf field.
    fn write_field_header(&mut self, tag: u32, length: u64) {
        encode_key(tag, WireType::LengthDelimited, &mut self.pending_output);
        encode_varint(length, &mut self.pending_output);
    }

    /// Writes `text` if the output is JSON, and nothing otherwise.
    fn write_if_json(&mut self, text: &[u8]) {
        if self.is_json {
            self.pending_output.extend_from_slice(text);
        }
    }
}

/// A streaming base64 encoder, for bytes that arrive in parts.
#[derive(Debug, Default)]
pub struct Base64Writer {
    /// Up to two bytes that are not encoded yet, because base64 encodes groups of three.
    unencoded_tail: Vec<u8>,
}

impl Base64Writer {
    /// Encodes the next `bytes`, and appends all complete groups to `out`.
    pub fn write(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        self.unencoded_tail.extend_from_slice(bytes);
        let rest = self
            .unencoded_tail
            .split_off(self.unencoded_tail.len() - self.unencoded_tail.len() % 3);
        out.extend_from_slice(
            STANDARD.encode(mem::replace(&mut self.unencoded_tail, rest)).as_bytes(),
        );
    }

    /// Appends the last, padded group to `out`.
    pub fn finish(self, out: &mut Vec<u8>) {
        if !self.unencoded_tail.is_empty() {
            out.extend_from_slice(STANDARD.encode(self.unencoded_tail).as_bytes());
        }
    }
}

/// Returns the lengths of the event's value and of its previous value.
fn value_lengths(Event { entry, previous }: &Event) -> (u64, u64) {
    (
        to_u64(entry.value().len()),
        previous.as_ref().map_or(0, |previous| to_u64(previous.value().len())),
    )
}

/// Returns the protobuf length of an `Event` whose values have these lengths.
fn event_encoded_len(event: &Event, value_len: u64, previous_len: u64) -> u64 {
    let previous = event
        .previous
        .as_ref()
        .map(|entry| field_encoded_len(key_value_encoded_len(entry, previous_len)));
    let kind = if event.entry.is_deletion() { 2 } else { 0 };
    kind + field_encoded_len(key_value_encoded_len(&event.entry, value_len)) + previous.unwrap_or(0)
}

fn key_value_encoded_len(entry: &Entry, value_len: u64) -> u64 {
    entry_encoded_len(entry, false) + if value_len > 0 { field_encoded_len(value_len) } else { 0 }
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::{Head, Key, LeaseId};
    use paxosd_core::types::Revision;
    use proptest::collection::vec;
    use proptest::option;
    use proptest::prelude::*;

    use super::*;
    use crate::Member;

    proptest! {
        #[test]
        fn events_mean_the_same_whole_and_in_pieces(
            events in vec(any_event(), 1..4),
            piece_bytes in 1..200_usize,
            is_json: bool,
        ) {
            let expected =
                [WatchResponse { events: events.iter().map(responses::event).collect(), ..head() }];
            let mut writer = WatchWriter::new(is_json);

            writer.events(head(), &events, true);
            prop_assert_eq!(&messages(&mut writer), &expected);
            write_in_pieces(&mut writer, &events, piece_bytes, true);
            prop_assert_eq!(&messages(&mut writer), &expected);
        }
    }

    #[test]
    fn a_large_revision_comes_in_fragments_only_if_the_caller_allows_them() {
        let large = Event { entry: entry(&vec![7; 1 << 20]), previous: Some(entry(b"before")) };
        let events = [large.clone(), Event { entry: entry(b"short"), previous: None }, large];
        for (is_json, may_split) in [(false, false), (false, true), (true, false), (true, true)] {
            let mut writer = WatchWriter::new(is_json);
            write_in_pieces(&mut writer, &events, 16 << 10, may_split);
            let messages = messages(&mut writer);
            let flags: Vec<bool> = messages.iter().map(|message| message.fragment).collect();
            assert_eq!(flags, if may_split { &[true, true, false][..] } else { &[false] });
            let written = messages.into_iter().flat_map(|message| message.events);
            assert!(written.eq(events.iter().map(responses::event)));
        }
    }

    #[test]
    fn a_revision_above_4_gib_needs_fragments() {
        let begin = |may_split| WatchWriter::new(false).begin(head(), 1 << 32, may_split);
        assert_eq!(begin(false).unwrap_err().code, Code::ResourceExhausted);
        assert_eq!(begin(true), Ok(()));
    }

    fn any_event() -> impl Strategy<Value = Event> {
        let value = || prop_oneof![Just(Vec::new()), vec(any::<u8>(), 1..300)];
        (option::of(value()), option::of(value())).prop_map(|(value, previous)| Event {
            entry: value
                .map_or_else(|| Entry::deletion(Key::new(b"k"), Revision::new(9)), |it| entry(&it)),
            previous: previous.map(|it| entry(&it)),
        })
    }

    fn entry(value: &[u8]) -> Entry {
        let (created, modified) = (Revision::new(2), Revision::new(300));
        let head = Head { created, modified, version: 4, lease: LeaseId::new(-5) };
        Entry::new(Key::new(b"k"), head, value)
    }

    fn head() -> WatchResponse {
        let header =
            Member { cluster_id: 1, member_id: 2, leader_id: 3 }.header(1, Revision::new(300));
        WatchResponse { header, watch_id: 3, ..WatchResponse::default() }
    }

    fn write_in_pieces(to: &mut WatchWriter, events: &[Event], piece_bytes: usize, split: bool) {
        to.begin(head(), to_u64(events.iter().map(encoded_len).sum()), split).unwrap();
        for event in events {
            if encoded_len(event) <= piece_bytes {
                to.piece(Piece::Events(vec![event.clone()]));
                continue;
            }
            to.piece(Piece::Outline(Outline::of(event)));
            let values = [&event.entry].into_iter().chain(&event.previous).map(Entry::value);
            for part in values.flat_map(|value| value.chunks(piece_bytes)) {
                to.piece(Piece::Value(Bytes::copy_from_slice(part)));
            }
        }
        to.piece(Piece::End);
        assert!(!to.is_inside_revision());
    }

    fn messages(writer: &mut WatchWriter) -> Vec<WatchResponse> {
        #[derive(serde::Deserialize)]
        struct Line {
            result: WatchResponse,
        }

        let mut bytes = writer.take();
        if writer.is_json {
            let lines = bytes.split_inclusive(|byte| *byte == b'\n');
            return lines.map(|it| serde_json::from_slice::<Line>(it).unwrap().result).collect();
        }
        let mut messages = Vec::new();
        while let Some(&[_, a, b, c, d]) = bytes.first_chunk() {
            let length = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap();
            messages.push(WatchResponse::decode(bytes.split_to(5 + length).split_off(5)).unwrap());
        }
        messages
    }
}
