//! Encodes the response to a range request in parts, so that no node has to hold all of it in
//! memory.
//!
//! A *part* is a protobuf `RangeResponse` that has only the field `kvs`. Protobuf merges
//! concatenated messages, so the header, the parts and the totals together form the complete
//! response.

use bytes::{BufMut as _, Bytes};
use paxosd_core::kv::{Entry, Extent, Head, LeaseId};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use serde::Serialize;

use super::error::{Code, Error};
use super::messages::{RangeResponse, ResponseHeader};

/// The protobuf tag of `RangeResponse.kvs`.
const KVS_TAG: u32 = 2;
/// The protobuf tag of `KeyValue.key`.
pub(super) const KEY_TAG: u32 = 1;
/// The protobuf tag of `KeyValue.value`.
pub(super) const VALUE_TAG: u32 = 5;

/// The tag of `RangeStreamResponse.range_response`.
const RANGE_RESPONSE_TAG: u32 = 1;

/// Keys and values up to this length are copied into the encoded response. Longer ones share the
/// store's memory.
const COPIED_FIELD_BYTES_MAX: usize = 16 << 10;

/// Returns how many bytes `entry` takes in an encoded `RangeResponse`.
#[must_use]
pub fn part_bytes(entry: &Entry, with_value: bool) -> u64 {
    field_encoded_len(entry_encoded_len(entry, with_value))
}

/// Encodes `entries` as one part of a range response, in a list of chunks. Long keys and values
/// become chunks of their own that share the store's memory. So a slow reader holds little extra
/// memory, however long they are.
#[must_use]
pub fn part(entries: &[Entry], with_values: bool) -> Vec<Bytes> {
    let is_copied = |bytes: &u64| *bytes <= to_u64(COPIED_FIELD_BYTES_MAX);
    let copied: u64 =
        entries.iter().map(|entry| part_bytes(entry, with_values)).filter(is_copied).sum();
    let mut to = Chunks {
        finished_chunks: Vec::new(),
        current_chunk: Vec::with_capacity(usize::try_from(copied).unwrap_or(0)),
    };
    for entry in entries {
        encode_key(KVS_TAG, WireType::LengthDelimited, &mut to.current_chunk);
        encode_varint(entry_encoded_len(entry, with_values), &mut to.current_chunk);
        let [created, modified, version, lease] = numeric_fields(entry);
        to.put_bytes(KEY_TAG, entry, |entry| entry.key().as_bytes());
        for (tag, number) in [created, modified, version] {
            put_nonzero_varint(tag, number, &mut to.current_chunk);
        }
        if with_values {
            to.put_bytes(VALUE_TAG, entry, Entry::value);
        }
        let (tag, number) = lease;
        put_nonzero_varint(tag, number, &mut to.current_chunk);
    }
    to.finish_current_chunk();
    to.finished_chunks
}

/// Returns the prefix that turns one part of a range response, of `bytes` bytes, into one gRPC
/// message of `RangeStream`.
///
/// # Panics
/// If the part is 4 GiB or longer, which no part is.
#[must_use]
pub fn before_streamed_part(bytes: usize) -> Bytes {
    let length =
        u32::try_from(field_encoded_len(to_u64(bytes))).expect("a part is far below 4 GiB");
    let mut head = [&[0], &length.to_be_bytes()[..]].concat();
    encode_key(RANGE_RESPONSE_TAG, WireType::LengthDelimited, &mut head);
    encode_varint(to_u64(bytes), &mut head);
    head.into()
}

/// Decodes one part of a range response. The keys and values of the result share the memory of
/// `part`.
///
/// # Errors
/// If `part` is not a `RangeResponse`, which does not happen with parts from a learner.
pub fn decode_part(part: Bytes) -> Result<RangeResponse, Error> {
    RangeResponse::decode(part).map_err(|error| Error::new(Code::Internal, error.to_string()))
}

/// Returns the fields of a range response that follow its keys: `more` and `count`.
#[must_use]
pub fn totals(extent: &Extent) -> RangeResponse {
    let count = i64::try_from(extent.count).unwrap_or(i64::MAX);
    RangeResponse { more: extent.has_more, count, ..RangeResponse::default() }
}

/// Returns the bytes to send before and after the parts of a range response, so that together they
/// form one gRPC message.
///
/// # Errors
/// When the message would be longer than the 4 GiB that gRPC allows.
pub fn around_grpc(
    header: Option<ResponseHeader>,
    extent: &Extent,
) -> Result<(Bytes, Bytes), Error> {
    let header = RangeResponse { header, ..RangeResponse::default() }.encode_to_vec();
    let end = totals(extent).encode_to_vec();
    let length = u32::try_from(extent.bytes + to_u64(header.len() + end.len())).map_err(|_| {
        let text = "the answer is longer than the 4 GiB of a gRPC message; read it in pages";
        Error::new(Code::ResourceExhausted, text)
    })?;
    Ok(([&[0], &length.to_be_bytes()[..], &header].concat().into(), end.into()))
}

/// Returns the text to send before and after the keys, so that together they form one line of JSON.
#[must_use]
pub fn around_json(header: Option<ResponseHeader>, extent: &Extent) -> (Bytes, Bytes) {
    let fields = |message: &RangeResponse| {
        let object = to_json_string(message);
        object.get(1..object.len() - 1).unwrap_or_default().to_owned()
    };
    let header = fields(&RangeResponse { header, ..RangeResponse::default() });
    let (open, close) = if extent.bytes > 0 { (",\"kvs\":[", "]") } else { ("", "") };
    let totals = fields(&totals(extent));
    let comma = if totals.is_empty() { "" } else { "," };
    (format!("{{{header}{open}").into(), format!("{close}{comma}{totals}}}\n").into())
}

/// Converts the keys in one part of a range response to JSON. `is_first` says that no key precedes
/// them, so that no leading comma is needed.
///
/// # Errors
/// As [`decode_part`].
pub fn part_in_json(part: Bytes, is_first: bool) -> Result<Bytes, Error> {
    let mut text = Vec::with_capacity(part.len() * 3 / 2);
    for entry in &decode_part(part)?.kvs {
        if !(is_first && text.is_empty()) {
            text.push(b',');
        }
        write_json(entry, &mut text);
    }
    Ok(text.into())
}

fn to_json_string(message: &impl Serialize) -> String {
    serde_json::to_string(message).expect("messages have only texts and numbers")
}

pub(super) fn write_json(message: &impl Serialize, to: &mut Vec<u8>) {
    serde_json::to_writer(to, message).expect("messages have only texts and numbers");
}

/// Returns the protobuf length of a `KeyValue`. Each tag takes one byte, and empty fields are
/// omitted.
pub(super) fn entry_encoded_len(entry: &Entry, with_value: bool) -> u64 {
    let texts = [entry.key().as_bytes(), value_if_requested(entry, with_value)].into_iter();
    let texts =
        texts.filter(|text| !text.is_empty()).map(|text| field_encoded_len(to_u64(text.len())));
    let numeric_fields = numeric_fields(entry).into_iter().filter(|(_, number)| *number != 0);
    texts.chain(numeric_fields.map(|(_, number)| 1 + to_u64(encoded_len_varint(number)))).sum()
}

/// Returns the protobuf length of a length-delimited field with a one-byte tag and `length` bytes
/// of content.
pub(super) fn field_encoded_len(length: u64) -> u64 {
    1 + to_u64(encoded_len_varint(length)) + length
}

/// Returns the numeric fields of a `KeyValue`, as pairs of tag and value.
pub(super) fn numeric_fields(entry: &Entry) -> [(u32, u64); 4] {
    let Head { created, modified, version, lease } = *entry.head();
    let lease = lease.map_or(0, LeaseId::get).cast_unsigned();
    [(2, created.get()), (3, modified.get()), (4, version), (6, lease)]
}

fn value_if_requested(entry: &Entry, with_value: bool) -> &[u8] {
    if with_value { entry.value() } else { &[] }
}

/// The output buffers for one part of a range response, while it is being encoded.
struct Chunks {
    /// The complete chunks of output, in order.
    finished_chunks: Vec<Bytes>,
    /// The chunk to which short fields are being appended.
    current_chunk: Vec<u8>,
}

/// Owns an entry, and exposes its key or its value, so that `Bytes` can share the entry's memory.
struct EntryField(Entry, fn(&Entry) -> &[u8]);

impl Chunks {
    /// Writes the key or the value that `field` selects from `entry`. A long one is shared and not
    /// copied.
    fn put_bytes(&mut self, tag: u32, entry: &Entry, field: fn(&Entry) -> &[u8]) {
        let bytes = field(entry);
        if bytes.is_empty() {
            return;
        }
        encode_key(tag, WireType::LengthDelimited, &mut self.current_chunk);
        encode_varint(to_u64(bytes.len()), &mut self.current_chunk);
        if bytes.len() <= COPIED_FIELD_BYTES_MAX {
            return self.current_chunk.put_slice(bytes);
        }
        self.finish_current_chunk();
        self.finished_chunks.push(Bytes::from_owner(EntryField(entry.clone(), field)));
    }

    fn finish_current_chunk(&mut self) {
        if !self.current_chunk.is_empty() {
            self.finished_chunks.push(std::mem::take(&mut self.current_chunk).into());
        }
    }
}

impl AsRef<[u8]> for EntryField {
    fn as_ref(&self) -> &[u8] {
        self.1(&self.0)
    }
}

/// Writes a varint field, unless it is zero.
pub(super) fn put_nonzero_varint(tag: u32, number: u64, to: &mut Vec<u8>) {
    if number != 0 {
        encode_key(tag, WireType::Varint, to);
        encode_varint(number, to);
    }
}

pub(super) fn to_u64(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::{Key, RangeResult};
    use paxosd_core::types::Revision;
    use proptest::prelude::*;

    use super::*;
    use crate::messages::RangeStreamResponse;
    use crate::{Member, frame};

    proptest! {
        #[test]
        fn the_parts_make_the_same_bytes_as_the_complete_response(
            entries in prop::collection::vec(any_entry(), 0..6),
            with_values: bool,
            has_more: bool,
            count in 0..300_u64,
        ) {
            let member = Member { cluster_id: 7, member_id: 9, leader_id: 8 };
            let header = member.header(1, Revision::new(5));
            let bytes = entries.iter().map(|entry| part_bytes(entry, with_values)).sum();
            let extent = Extent { revision: Revision::new(5), count, has_more, bytes };
            let parts = entries.chunks(2).map(|it| part(it, with_values).concat().into());
            let parts: Vec<Bytes> = parts.collect();
            let shown = |it: &Entry| if with_values { it.clone() } else { it.without_value() };
            let all = entries.iter().map(shown).collect();
            let whole = RangeResult { entries: all, has_more, count };
            let whole = RangeResponse { header: header.clone(), ..whole.into() };

            for (part, entries) in parts.iter().zip(entries.chunks(2)) {
                let kvs = entries.iter().map(|it| (&shown(it)).into()).collect();
                let range_response = Some(RangeResponse { kvs, ..RangeResponse::default() });
                let streamed = [before_streamed_part(part.len()), part.clone()].concat();
                prop_assert_eq!(streamed, frame(&RangeStreamResponse { range_response }));
            }

            let (before, after) = around_grpc(header.clone(), &extent).unwrap();
            prop_assert_eq!([before, parts.concat().into(), after].concat(), frame(&whole));

            let (before, after) = around_json(header, &extent);
            let texts = (0..).zip(parts).map(|(at, it)| part_in_json(it, at == 0).unwrap());
            let text = [before, texts.collect::<Vec<_>>().concat().into(), after].concat();
            prop_assert_eq!(String::from_utf8(text).unwrap(), to_json_string(&whole) + "\n");
        }
    }

    #[test]
    fn a_response_above_4_gib_is_refused() {
        let extent = |bytes| Extent { revision: Revision::FIRST, count: 1, has_more: false, bytes };
        assert!(around_grpc(None, &extent((4 << 30) - 3)).is_ok());
        assert_eq!(around_grpc(None, &extent(4 << 30)).unwrap_err().code, Code::ResourceExhausted);
    }

    fn any_entry() -> impl Strategy<Value = Entry> {
        let long = (COPIED_FIELD_BYTES_MAX - 1..COPIED_FIELD_BYTES_MAX + 3)
            .prop_map(|length| vec![7; length]);
        let short = |least| prop::collection::vec(any::<u8>(), least..200);
        let bytes = |least| prop_oneof![9 => short(least), 1 => long.clone()];
        let lease = prop_oneof![Just(0), any::<i64>()];
        (bytes(1), bytes(0), 1..1_u64 << 60, 1..300_u64, lease).prop_map(
            |(key, value, at, version, lease)| {
                let (created, modified) = (Revision::new(version), Revision::new(at));
                Entry::new(
                    Key::new(&key),
                    Head { created, modified, version, lease: LeaseId::new(lease) },
                    &value,
                )
            },
        )
    }
}
