//! Formats changes of keys as server-sent events. A large revision, and even a single large value,
//! can be written in pieces, so that it never has to be in memory at once.

use std::mem;

use bytes::Bytes;
use paxosd_core::kv::Event;
use paxosd_core::types::Revision;
use paxosd_core::watch::{Outline, Piece};
use paxosd_etcd::events::Base64Writer;
use paxosd_http::sse;
use serde_json::json;

use super::json::change_json;

/// Buffers the text of one event stream. Write revisions or pieces, and then call `take`.
#[derive(Debug, Default)]
pub(super) struct SseEventBuffer {
    /// The text that was written since the last `take`.
    text: Vec<u8>,
    /// Whether the current revision already has a change, so that the next change needs a comma.
    needs_comma: bool,
    /// The large value that is being written in pieces, if any.
    partial_value: Option<PartialValue>,
}

/// A value of which only some bytes have been written.
#[derive(Debug)]
struct PartialValue {
    /// How many bytes of the value have not been written yet.
    bytes_left: u64,
    /// The encoder for a binary value. `None` if the value is text.
    base64_encoder: Option<Base64Writer>,
}

impl SseEventBuffer {
    /// Removes and returns the text that was written so far.
    pub(super) fn take(&mut self) -> Bytes {
        mem::take(&mut self.text).into()
    }

    /// Writes a `progress` event, which says that all changes through `revision` were sent. A
    /// reader of rarely changing keys can then resume from a recent revision.
    pub(super) fn write_progress(&mut self, revision: Revision) {
        let data = json!({ "revision": revision.get() }).to_string();
        let event = sse::Event { id: Some(revision.get()), event: Some("progress"), data };
        self.write_text(&event.to_text());
    }

    /// Writes all changes of one revision.
    pub(super) fn write_revision(&mut self, events: Vec<Event>) {
        let Some(revision) = events.first().map(|event| event.entry.modified()) else { return };
        for piece in [Piece::Begin { revision, encoded_len: 0 }, Piece::Events(events), Piece::End]
        {
            self.write_revision_piece(piece);
        }
    }

    /// Writes the next piece of a revision. A large revision arrives from the learner in pieces,
    /// and `write_revision` splits a complete revision into pieces too.
    pub(super) fn write_revision_piece(&mut self, piece: Piece) {
        match piece {
            Piece::Begin { revision, .. } => {
                self.needs_comma = false;
                self.write_text(&format!("id: {revision}\nevent: change\n"));
                self.write_text(&format!("data: {{\"revision\":{revision},\"changes\":["));
            }
            Piece::Events(events) => events.iter().for_each(|event| self.write_change(event, true)),
            Piece::Outline(Outline { event, value_len: 0, .. }) => self.write_change(&event, true),
            Piece::Outline(Outline { event, value_len, is_text, .. }) => {
                self.write_change(&event, false);
                // Reopen the JSON object by removing its `}`, so that the value can be appended.
                // The value's bytes arrive in later `Piece::Value`s.
                self.text.pop();
                self.write_text(if is_text { ",\"value\":\"" } else { ",\"value_base64\":\"" });
                let base64 = (!is_text).then(Base64Writer::default);
                self.partial_value =
                    Some(PartialValue { bytes_left: value_len, base64_encoder: base64 });
            }
            Piece::Value(bytes) => self.write_value_bytes(&bytes),
            Piece::End => self.write_text("]}\n\n"),
        }
    }

    fn write_change(&mut self, event: &Event, with_value: bool) {
        if mem::replace(&mut self.needs_comma, true) {
            self.write_text(",");
        }
        let written = serde_json::to_writer(&mut self.text, &change_json(&event.entry, with_value));
        written.expect("changes are plain structures");
    }

    /// Writes the next `bytes` of `partial_value`. After the value's last byte, closes the JSON
    /// object of the change.
    fn write_value_bytes(&mut self, bytes: &[u8]) {
        let Some(mut value) = self.partial_value.take() else { return };
        match &mut value.base64_encoder {
            Some(base64) => base64.write(bytes, &mut self.text),
            None => write_json_escaped(bytes, &mut self.text),
        }
        let written = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        value.bytes_left = value.bytes_left.saturating_sub(written);
        if value.bytes_left > 0 {
            self.partial_value = Some(value);
            return;
        }
        if let Some(base64) = value.base64_encoder {
            base64.finish(&mut self.text);
        }
        self.write_text("\"}");
    }

    fn write_text(&mut self, text: &str) {
        self.text.extend_from_slice(text.as_bytes());
    }
}

/// Writes `bytes` as part of a JSON string. `bytes` may end inside a UTF-8 character, because only
/// ASCII characters are escaped.
fn write_json_escaped(bytes: &[u8], out: &mut Vec<u8>) {
    for &byte in bytes {
        match byte {
            b'"' | b'\\' => out.extend([b'\\', byte]),
            b'\n' => out.extend(b"\\n"),
            ..b' ' => out.extend(format!("\\u{byte:04x}").as_bytes()),
            _ => out.push(byte),
        }
    }
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::{Entry, Head, Key};
    use serde_json::Value;

    use super::*;

    const REVISION: Revision = Revision::new(7);

    #[test]
    fn an_event_has_all_changes_of_its_revision() {
        let deletion = Event { entry: Entry::deletion(Key::new(b"b"), REVISION), previous: None };
        let mut text = SseEventBuffer::default();
        text.write_revision(vec![put(b"x"), deletion]);
        let expected = json!({ "revision": 7, "changes": [
            { "type": "put", "key": "a", "value": "x", "revision": 7,
                "created_revision": 3, "version": 2 },
            { "type": "delete", "key": "b", "revision": 7 },
        ] });
        assert_eq!(data(&mut text), expected);
    }

    #[test]
    fn a_value_in_pieces_means_the_same_as_a_whole_one() {
        for value in
            ["", "a \"quoté\"\\\n\r\0 ✓"].map(str::as_bytes).into_iter().chain([&[255; 7][..]])
        {
            let mut text = SseEventBuffer::default();
            text.write_revision(vec![put(value), put(b"next")]);
            let whole = data(&mut text);

            text.write_revision_piece(Piece::Begin { revision: REVISION, encoded_len: 0 });
            text.write_revision_piece(Piece::Outline(Outline::of(&put(value))));
            for part in value.chunks(2) {
                text.write_revision_piece(Piece::Value(Bytes::copy_from_slice(part)));
            }
            text.write_revision_piece(Piece::Events(vec![put(b"next")]));
            text.write_revision_piece(Piece::End);
            assert_eq!(data(&mut text), whole);
        }
    }

    fn put(value: &[u8]) -> Event {
        let head = Head { created: Revision::new(3), modified: REVISION, version: 2, lease: None };
        Event { entry: Entry::new(Key::new(b"a"), head, value), previous: None }
    }

    fn data(text: &mut SseEventBuffer) -> Value {
        let text = text.take();
        let data = text.strip_prefix(b"id: 7\nevent: change\ndata: ").unwrap();
        let data = data.strip_suffix(b"\n\n").unwrap();
        assert!(!data.contains(&b'\n') && !data.contains(&b'\r'));
        serde_json::from_slice(data).unwrap()
    }
}
