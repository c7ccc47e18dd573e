//! The records that are sent over a trunk (a connection that several links share), and the
//! reassembly of frames from them.
//!
//! A record consists of its kind (8 bits), its link and the length of its body (32 bits each,
//! little endian), and the body. With [`Checks::All`], two checksums precede the body. A parity
//! byte covers the length, so that a damaged length does not make the receiver wait for bytes that
//! never arrive. A CRC-32C covers everything.
//!
//! A REPLAY record is shorter, because an idle cluster sends little else. Its first byte has the
//! kind in the upper four bits, and the length of the body in the lower four bits. The body
//! follows, and with [`Checks::All`] a CRC-32C of both.

use std::collections::VecDeque;
use std::io;

use bytes::buf::Limit;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use crc32c::crc32c_append;
use paxosd_core::paxos::codec::frame::Parts;

use super::checks::{Checks, count_damaged_record};
use super::frame_cache::FrameCache;

/// The size of a record's kind, link id and body length together.
const RECORD_HEAD_BYTES: usize = 9;
/// The size of the optional checksums in a record's head: a parity byte and a CRC-32C.
const CHECKSUM_BYTES: usize = 5;
/// The maximum length of a record's body. A longer frame is split into several records.
pub(super) const RECORD_BODY_BYTES_MAX: usize = 128 << 10;

/// The maximum length of the body of a REPLAY record. It is also the mask for that length in the
/// record's first byte.
pub(super) const REPLAY_BODY_BYTES_MAX: u8 = 0x0f;

/// The shortest frame payload that both ends cache. A cached payload is not sent again: a REPEAT
/// record refers to it instead.
const CACHED_PAYLOAD_BYTES_MIN: usize = 1 << 10;
/// The maximum total size of the cached payloads. The newest payload is kept even if it is longer.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// The maximum number of cached payloads.
const CACHE_ENTRIES_MAX: usize = 32;

pub(super) mod kind {
    //! The kinds of records.

    /// Opens a link. The body has the link's handshake headers, as JSON.
    pub(crate) const OPEN: u8 = 1;
    /// The listener has accepted the link.
    pub(crate) const OPENED: u8 = 2;
    /// The listener refuses the link for now, because the called node has not started yet.
    pub(crate) const NOT_STARTED: u8 = 3;
    /// Either end refuses or closes the link.
    pub(crate) const CLOSE: u8 = 4;
    /// Frees space in the sender's flow-control window. The body is the number of bytes that the
    /// receiver has consumed.
    pub(crate) const CREDIT: u8 = 5;
    /// The body is a complete frame.
    pub(crate) const FRAME: u8 = 6;
    /// Begins a long frame, which follows in pieces. The body is the frame's length. A connection
    /// carries one long frame at a time.
    pub(crate) const BEGIN_LONG_FRAME: u8 = 7;
    /// The body is the next piece of the long frame.
    pub(crate) const PIECE: u8 = 8;
    /// A frame whose payload was sent recently. The body is the payload's position in the cache,
    /// followed by the frame's bytes before that payload.
    pub(crate) const REPEAT: u8 = 9;
    /// A keep-alive, which either end sends when it has been idle.
    pub(crate) const ALIVE: u8 = 10;
    /// The body is a complete frame, which the receiver also adds to its frame cache.
    pub(crate) const FRAME_TO_CACHE: u8 = 11;
    /// Sends frames again. Each byte of the body is the position of a frame in the frame cache,
    /// which also has the frame's link. No single flipped bit turns another kind into this one.
    pub(crate) const REPLAY: u8 = 0xf0;
}

/// One unit on a shared connection: a control message, a frame, or a piece of a long frame.
#[derive(Debug)]
pub(super) struct Record {
    /// The type of the record: one of the constants in the module `kind`.
    pub(super) kind: u8,
    /// The id of the link that the record belongs to.
    pub(super) link: u32,
    pub(super) body: Bytes,
}

/// The fields of a record that precede its body.
#[derive(Debug, Clone, Copy)]
struct RecordHead {
    /// The type of the record: one of the constants in the module `kind`.
    kind: u8,
    /// The id of the link that the record belongs to.
    link: u32,
    /// The length of the body, in bytes.
    length: usize,
    /// The record's CRC-32C, or `None` if the connection uses no checksums.
    checksum: Option<u32>,
}

impl RecordHead {
    fn verify_checksum(self, body: &[u8]) -> io::Result<()> {
        let is_intact = |expected| expected == checksum(self.kind, self.link, &[body]);
        if self.checksum.is_none_or(is_intact) { Ok(()) } else { Err(count_damaged_record()) }
    }
}

impl Checks {
    /// Removes the first record from `buffer` and verifies it. Returns `None` if the record is not
    /// complete yet.
    pub(super) fn take_record(self, buffer: &mut BytesMut) -> io::Result<Option<Record>> {
        if starts_with_replay(buffer) {
            return self.take_replay(buffer);
        }
        let is_complete = |head: &RecordHead| buffer.len() >= self.head_bytes() + head.length;
        let Some(head) = self.peek_head(buffer)?.filter(is_complete) else { return Ok(None) };
        buffer.advance(self.head_bytes());
        let body = buffer.split_to(head.length).freeze();
        head.verify_checksum(&body)?;
        Ok(Some(Record { kind: head.kind, link: head.link, body }))
    }

    /// Appends a record whose body is the concatenation of `parts`.
    pub(super) fn put_record(self, out: &mut BytesMut, kind: u8, link: u32, parts: &[&[u8]]) {
        self.put_head(out, kind, link, parts);
        for part in parts {
            out.put_slice(part);
        }
    }

    /// Appends only the head of a record whose body is the concatenation of `parts`. The caller
    /// must write the body.
    pub(super) fn put_head(self, out: &mut BytesMut, kind: u8, link: u32, parts: &[&[u8]]) {
        let length = parts.iter().map(|part| part.len()).sum();
        out.put_u8(kind);
        out.put_u32_le(link);
        out.put_slice(&encode_u32(length));
        if self == Self::All {
            out.put_u8(length_parity_byte(length));
            out.put_u32_le(checksum(kind, link, parts));
        }
    }

    /// Appends a REPLAY record for these `positions` in the frame cache.
    pub(super) fn put_replay(self, out: &mut BytesMut, positions: &[u8]) {
        let length = u8::try_from(positions.len()).ok().filter(|it| *it <= REPLAY_BODY_BYTES_MAX);
        let first_byte = kind::REPLAY | length.expect("the outbox limits the positions");
        out.put_u8(first_byte);
        out.put_slice(positions);
        if self == Self::All {
            out.put_u32_le(checksum(first_byte, 0, &[positions]));
        }
    }

    /// Like [`Checks::take_record`], for a `buffer` that starts with a REPLAY record.
    fn take_replay(self, buffer: &mut BytesMut) -> io::Result<Option<Record>> {
        let Some(&first_byte) = buffer.first() else { return Ok(None) };
        let length = usize::from(first_byte & REPLAY_BODY_BYTES_MAX);
        let checksum_bytes = if self == Self::All { size_of::<u32>() } else { 0 };
        if buffer.len() < 1 + length + checksum_bytes {
            return Ok(None);
        }
        buffer.advance(1);
        let body = buffer.split_to(length).freeze();
        if self == Self::All && buffer.get_u32_le() != checksum(first_byte, 0, &[&body]) {
            return Err(count_damaged_record());
        }
        Ok(Some(Record { kind: kind::REPLAY, link: 0, body }))
    }

    /// Parses the head at the start of `buffer` without consuming it. Returns `None` if the head is
    /// not complete yet.
    fn peek_head(self, buffer: &[u8]) -> io::Result<Option<RecordHead>> {
        let Some(mut head) = buffer.get(..self.head_bytes()) else { return Ok(None) };
        let kind = head.get_u8();
        let link = head.get_u32_le();
        let length = take_u32(&mut head)?;
        if head.try_get_u8().is_ok_and(|received| received != length_parity_byte(length)) {
            return Err(count_damaged_record());
        }
        if length > RECORD_BODY_BYTES_MAX {
            return Err(invalid_data_error("a record is too long"));
        }
        Ok(Some(RecordHead { kind, link, length, checksum: head.try_get_u32_le().ok() }))
    }

    /// Returns the size of a record's head, including the checksums if the connection uses them.
    fn head_bytes(self) -> usize {
        RECORD_HEAD_BYTES + if self == Self::All { CHECKSUM_BYTES } else { 0 }
    }
}

fn starts_with_replay(buffer: &[u8]) -> bool {
    buffer.first().is_some_and(|first_byte| *first_byte >= kind::REPLAY)
}

fn length_parity_byte(length: usize) -> u8 {
    encode_u32(length).into_iter().fold(u8::MAX, |sum, byte| sum ^ byte)
}

/// Returns the CRC-32C of a record. The kind and the link id serve as the CRC's initial value, so
/// they need not be hashed separately.
fn checksum(kind: u8, link: u32, parts: &[&[u8]]) -> u32 {
    let seed = link.rotate_left(8) ^ u32::from(kind);
    parts.iter().filter(|part| !part.is_empty()).fold(seed, |sum, part| crc32c_append(sum, part))
}

pub(super) fn encode_u32(value: usize) -> [u8; 4] {
    u32::try_from(value).expect("the configuration limits frames").to_le_bytes()
}

pub(super) fn take_u32(body: &mut impl bytes::Buf) -> io::Result<usize> {
    usize::try_from(body.try_get_u32_le()?).map_err(io::Error::other)
}

pub(super) fn invalid_data_error(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// A cache of the payloads of the latest complete frames, newest first. Both ends add the same
/// frames in the same order, so a position means the same payload to both.
#[derive(Debug, Default)]
pub(super) struct PayloadCache {
    payloads: VecDeque<Bytes>,
    /// The total size of `payloads`.
    bytes: usize,
}

impl PayloadCache {
    /// Caches the payload of `frame` unless it is short, and evicts the oldest payloads to make
    /// space.
    pub(super) fn add(&mut self, frame: &Parts) {
        let (_, payload) = frame.split();
        if payload.len() < CACHED_PAYLOAD_BYTES_MIN {
            return;
        }
        self.bytes += payload.len();
        while (self.bytes > CACHE_BYTES_MAX || self.payloads.len() >= CACHE_ENTRIES_MAX)
            && let Some(oldest) = self.payloads.pop_back()
        {
            self.bytes -= oldest.len();
        }
        self.payloads.push_front(frame.payload());
    }

    /// If the payload of `frame` is cached, returns its position and the frame's bytes before the
    /// payload.
    pub(super) fn find<'f>(&self, frame: &'f Parts) -> Option<(usize, &'f [u8])> {
        let (head, payload) = frame.split();
        if payload.len() < CACHED_PAYLOAD_BYTES_MIN || head.len() > RECORD_BODY_BYTES_MAX / 2 {
            return None;
        }
        let is_same = |cached: &Bytes| std::ptr::eq(cached.as_ref(), payload) || cached == payload;
        Some((self.payloads.iter().position(is_same)?, head))
    }
}

/// Reassembles frames from records. It must see all data records, even those of closed links, so
/// that its payload cache stays equal to the sender's.
#[derive(Debug)]
pub(super) struct FrameAssembler {
    frame_bytes_max: usize,
    /// Recently received payloads, to which the sender may refer instead of sending them again.
    payload_cache: PayloadCache,
    /// The short frames that the sender may replay.
    frame_cache: FrameCache,
    /// The bytes of the current long frame so far, and the frame's total length.
    long_frame: Option<(Vec<u8>, usize)>,
    /// The head of the piece that is being read directly into the long frame. The next call of
    /// `add` verifies its checksum.
    unverified_piece_head: Option<RecordHead>,
}

impl FrameAssembler {
    pub(super) fn new(frame_bytes_max: usize) -> Self {
        Self {
            frame_bytes_max,
            payload_cache: PayloadCache::default(),
            frame_cache: FrameCache::default(),
            long_frame: None,
            unverified_piece_head: None,
        }
    }

    /// Processes a data record, and returns the frame that it completes, if any.
    pub(super) fn add(&mut self, kind: u8, mut body: Bytes) -> io::Result<Option<Parts>> {
        if let Some((piece, (frame, _))) =
            self.unverified_piece_head.take().zip(self.long_frame.as_ref())
        {
            piece.verify_checksum(frame.split_at(frame.len() - piece.length).1)?;
        }
        let frame = match (kind, &mut self.long_frame) {
            (kind::FRAME, _) => body,
            (kind::BEGIN_LONG_FRAME, None) => {
                let length = self.check_frame_length(take_u32(&mut body)?)?;
                self.long_frame = Some((Vec::with_capacity(length), length));
                return Ok(None);
            }
            (kind::PIECE, Some((frame, length))) if frame.len() + body.len() <= *length => {
                frame.extend_from_slice(&body);
                let whole = self.long_frame.take_if(|(frame, length)| frame.len() == *length);
                let Some((frame, _)) = whole else { return Ok(None) };
                frame.into()
            }
            (kind::REPEAT, _) => {
                let payload = self.payload_cache.payloads.get(take_u32(&mut body)?);
                let payload =
                    payload.ok_or_else(|| invalid_data_error("a repeated payload is unknown"))?;
                self.check_frame_length(body.len() + payload.len())?;
                return Ok(Some(Parts { head: body, shared: payload.clone() }));
            }
            _ => return Err(invalid_data_error("a record is unknown, or out of place")),
        };
        self.check_frame_length(frame.len())?;
        let frame = frame.into();
        self.payload_cache.add(&frame);
        Ok(Some(frame))
    }

    /// Processes a `FRAME_TO_CACHE` record of `link`, and returns its frame.
    pub(super) fn add_to_cache(&mut self, link: u32, frame: Bytes) -> io::Result<Parts> {
        self.check_frame_length(frame.len())?;
        self.frame_cache.add_received(link, &frame)?;
        Ok(frame.into())
    }

    /// Returns the id of the link and the frame that one byte of a REPLAY record stands for.
    pub(super) fn replay(&self, position: u8) -> io::Result<(u32, Parts)> {
        self.frame_cache.get(position).map(|(link, frame)| (link, frame.into()))
    }

    /// Lets the caller read the rest of a piece directly into the long frame, to save a copy.
    ///
    /// If `buffer` holds only the beginning of a PIECE record, moves those bytes into the frame,
    /// and returns the space for the missing bytes, which the caller must fill completely. An empty
    /// PIECE record replaces the original in `buffer`, so that the next `add` verifies the piece.
    pub(super) fn space_for_rest_of_piece(
        &mut self,
        checks: Checks,
        buffer: &mut BytesMut,
    ) -> Option<Limit<&mut Vec<u8>>> {
        let (frame, frame_bytes) = self.long_frame.as_mut()?;
        if starts_with_replay(buffer) {
            return None;
        }
        let head @ RecordHead { link, length, .. } =
            checks.peek_head(buffer).ok()?.filter(|head| head.kind == kind::PIECE)?;
        let (_, arrived) = buffer.split_at(checks.head_bytes());
        let fits = frame.len() + length <= *frame_bytes;
        let missing = length.checked_sub(arrived.len()).filter(|_| fits)?;
        frame.extend_from_slice(arrived);
        buffer.clear();
        checks.put_record(buffer, kind::PIECE, link, &[]);
        self.unverified_piece_head = Some(head);
        Some(frame.limit(missing))
    }

    fn check_frame_length(&self, length: usize) -> io::Result<usize> {
        if length <= self.frame_bytes_max {
            Ok(length)
        } else {
            Err(invalid_data_error("a frame is too long"))
        }
    }
}
