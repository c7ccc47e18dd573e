//! Repairs the `:authority` of old gRPC clients in Go, before `h2` would refuse their requests.
//!
//! These clients send their whole target instead of a host, such as `http://host:2379` or
//! `#initially=[a;b]`, and Go's servers accept that. `h2` has no setting to allow it, so this
//! module replaces the value in the incoming bytes. Both sides keep a table of earlier headers
//! (HPACK, RFC 7541), whose size depends on the lengths of its entries. So the replacement must
//! have the same length: it consists of the digit 0.
//!
//! A client uses one authority for each connection. If the first request has a valid authority, the
//! rest of the connection passes through without inspection.

use std::io::{self, IoSlice};
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf as _, BytesMut};
use hyper::http::uri::Authority;
use hyper::rt::{Read, ReadBuf, ReadBufCursor, Write};

/// The length of the connection preface, which a client sends before its first frame.
const PREFACE_BYTES: usize = 24;

/// The length of a frame header: three bytes of length, the type, the flags and the stream id.
const FRAME_HEAD_BYTES: usize = 9;

/// The maximum length of a frame's payload. `h2` closes a connection that sends a longer payload.
pub(super) const FRAME_BYTES_MAX: u16 = 16 << 10;

/// The type of the frame that begins a request.
const HEADERS_FRAME_TYPE: u8 = 1;

/// The flag of a HEADERS frame whose header block is preceded by one byte with the padding length.
const PADDED_FLAG: u8 = 0x08;
/// The flag of a HEADERS frame whose header block is preceded by five bytes of priority.
const PRIORITY_FLAG: u8 = 0x20;

/// The index of `:authority`, with an empty value, in HPACK's static table.
const AUTHORITY_TABLE_INDEX: usize = 1;

/// The printable characters in HPACK's Huffman code, grouped by the length of their codes, starting
/// at 1 bit. The code is canonical, so this order is all that a decoder needs (RFC 7541, appendix
/// B).
const CHARS_BY_HUFFMAN_CODE_LENGTH: [&[u8]; 15] = [
    b"",
    b"",
    b"",
    b"",
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
    b"^}",
    b"<`{",
];

/// Wraps the socket of an HTTP/2 connection, and replaces each malformed authority that it reads.
#[derive(Debug)]
pub(super) struct AuthorityRepair<T> {
    /// The wrapped socket.
    io: T,
    /// Bytes that were read from the socket but not yet passed on to `h2`. This is at most one
    /// frame plus the bytes of one read.
    buffered: BytesMut,
    /// How many of the next bytes may be passed on to `h2` without inspection. Some of them may not
    /// have arrived yet.
    bytes_cleared_to_pass: usize,
    /// Whether this client's requests need the repair, as far as is known yet.
    client_kind: ClientKind,
}

/// Whether the client sends a valid `:authority`, as the first request of the connection reveals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ClientKind {
    Unknown,
    WellFormed,
    /// The client sends a malformed authority. All its requests must be checked, because it sends
    /// the value again whenever the value has dropped out of the HPACK table.
    Malformed,
}

impl<T> AuthorityRepair<T> {
    pub(super) fn new(io: T) -> Self {
        Self {
            io,
            buffered: BytesMut::new(),
            bytes_cleared_to_pass: PREFACE_BYTES,
            client_kind: ClientKind::Unknown,
        }
    }

    /// Checks the first buffered frame and repairs its authority, if enough of the frame has
    /// arrived.
    fn check_and_repair_next_frame(&mut self) {
        let Some(&[a, b, c, kind, flags]) = self.buffered.first_chunk() else { return };
        let length = usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c);
        let end = FRAME_HEAD_BYTES + length;
        if kind != HEADERS_FRAME_TYPE || length > FRAME_BYTES_MAX.into() {
            self.bytes_cleared_to_pass = end;
            return;
        }
        let Some(frame) = self.buffered.get(..end) else { return };
        let start = FRAME_HEAD_BYTES
            + usize::from(flags & PADDED_FLAG != 0)
            + 5 * usize::from(flags & PRIORITY_FLAG != 0);
        self.bytes_cleared_to_pass = end;
        if let Some((range, replacement)) = find_authority_replacement(frame, start) {
            let mut bytes = self.buffered.to_vec();
            self.bytes_cleared_to_pass = end - range.len() + replacement.len();
            bytes.splice(range, replacement);
            let [.., a, b, c] = (self.bytes_cleared_to_pass - FRAME_HEAD_BYTES).to_be_bytes();
            bytes.splice(..3, [a, b, c]);
            self.buffered = bytes.as_slice().into();
            self.client_kind = ClientKind::Malformed;
        } else if self.client_kind == ClientKind::Unknown {
            self.bytes_cleared_to_pass = self.buffered.len();
            self.client_kind = ClientKind::WellFormed;
        }
    }
}

impl<T: Read + Unpin> AuthorityRepair<T> {
    /// Reads from the socket, and repairs the `:authority` in the frames that it reads. The
    /// function is never inlined, so that connections that need no repair do not pay for zeroing
    /// its buffer.
    #[inline(never)]
    fn poll_read_and_repair(
        &mut self,
        cx: &mut Context<'_>,
        mut to: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        let mut buffer = [0; 8 << 10];
        while to.remaining() > 0 {
            if self.bytes_cleared_to_pass == 0 {
                self.check_and_repair_next_frame();
            }
            let count = self.bytes_cleared_to_pass.min(self.buffered.len()).min(to.remaining());
            if count > 0 {
                to.put_slice(self.buffered.split_at(count).0);
                self.buffered.advance(count);
                self.bytes_cleared_to_pass -= count;
                break;
            }
            let mut read = ReadBuf::new(&mut buffer);
            ready!(Pin::new(&mut self.io).poll_read(cx, read.unfilled()))?;
            if read.filled().is_empty() {
                break;
            }
            self.buffered.extend_from_slice(read.filled());
        }
        if self.client_kind == ClientKind::WellFormed && self.buffered.is_empty() {
            self.buffered = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<T: Read + Unpin> Read for AuthorityRepair<T> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        to: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if self.client_kind == ClientKind::WellFormed && self.buffered.is_empty() {
            return Pin::new(&mut self.io).poll_read(cx, to);
        }
        self.poll_read_and_repair(cx, to)
    }
}

impl<T: Write + Unpin> Write for AuthorityRepair<T> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, parts)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

/// Looks for a malformed authority in the header block of `frame`, which begins at `start`. Returns
/// the range to replace and its replacement, which is never longer.
fn find_authority_replacement(frame: &[u8], start: usize) -> Option<(Range<usize>, Vec<u8>)> {
    let mut rest = frame.get(start..)?;
    let position = |rest: &[u8]| frame.len() - rest.len();
    loop {
        let field = position(rest);
        // The first bits say what kind of field this is (RFC 7541 §6).
        let (index_bits, is_added_to_table) = match rest.first()? {
            0x80.. => {
                if take_hpack_integer(&mut rest, 7)? == AUTHORITY_TABLE_INDEX {
                    // The static table's entry has an empty authority. Remove the field, since a
                    // request may omit it.
                    return Some((field..position(rest), Vec::new()));
                }
                continue;
            }
            0x40.. => (6, true),
            0x20.. => {
                take_hpack_integer(&mut rest, 5)?;
                continue;
            }
            _ => (4, false),
        };
        let is_authority = match take_hpack_integer(&mut rest, index_bits)? {
            0 => take_hpack_string(&mut rest)?.decodes_to(b":authority"),
            index => index == AUTHORITY_TABLE_INDEX,
        };
        let value_start = position(rest);
        let value = take_hpack_string(&mut rest)?;
        if !is_authority {
            continue;
        }
        let value =
            value.decoded().filter(|decoded| Authority::try_from(decoded.as_slice()).is_err())?;
        return match (is_added_to_table, value.len()) {
            (false, _) => Some((field..position(rest), Vec::new())),
            // An empty value cannot be repaired, because any other value would change the size of
            // the HPACK table.
            (true, 0) => None,
            (true, length) => {
                Some((value_start..position(rest), hpack_string_of_zero_digits(length)))
            }
        };
    }
}

/// Consumes an HPACK integer whose prefix is the low `bits` bits of the first byte (RFC 7541 §5.1).
fn take_hpack_integer(rest: &mut &[u8], bits: u32) -> Option<usize> {
    let mask = (1 << bits) - 1;
    let mut number = usize::from(*rest.split_off_first()?) & mask;
    if number < mask {
        return Some(number);
    }
    for shift in [0, 7, 14, 21] {
        let byte = *rest.split_off_first()?;
        number += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// A header name or value in its HPACK encoding.
struct HpackString<'a> {
    bytes: &'a [u8],
    is_huffman: bool,
}

/// Consumes an HPACK string literal (RFC 7541 §5.2).
fn take_hpack_string<'a>(rest: &mut &'a [u8]) -> Option<HpackString<'a>> {
    let is_huffman = *rest.first()? >= 0x80;
    let length = take_hpack_integer(rest, 7)?;
    Some(HpackString { bytes: rest.split_off(..length)?, is_huffman })
}

impl HpackString<'_> {
    fn decodes_to(&self, text: &[u8]) -> bool {
        self.decoded().is_some_and(|decoded| decoded == text)
    }

    /// Decodes the string. Returns `None` if it has a character that is not in
    /// [`CHARS_BY_HUFFMAN_CODE_LENGTH`].
    fn decoded(&self) -> Option<Vec<u8>> {
        if !self.is_huffman {
            return Some(self.bytes.to_vec());
        }
        let mut text = Vec::new();
        // `bits` counts the bits read of the current code, and `offset` is the distance of that
        // code from the first code of the same length.
        let mut bits = 0;
        let mut offset = 0;
        for byte in self.bytes {
            for shift in (0..8).rev() {
                let characters = CHARS_BY_HUFFMAN_CODE_LENGTH.get(bits)?;
                offset = offset * 2 + usize::from(byte >> shift & 1);
                if let Some(character) = characters.get(offset) {
                    text.push(*character);
                    bits = 0;
                    offset = 0;
                } else {
                    bits += 1;
                    offset -= characters.len();
                }
            }
        }
        Some(text)
    }
}

/// Returns the Huffman-encoded HPACK string of `count` times the digit 0. That digit's code is five
/// zero bits and no code is shorter, so the result is never longer than the string it replaces.
fn hpack_string_of_zero_digits(count: usize) -> Vec<u8> {
    let length = (5 * count).div_ceil(8);
    let low_byte_with_top_bit = |number: usize| 0x80 | number.to_le_bytes()[0];
    let mut string = vec![low_byte_with_top_bit(length.min(0x7f))];
    if let Some(mut more) = length.checked_sub(0x7f) {
        while more >= 0x80 {
            string.push(low_byte_with_top_bit(more));
            more >>= 7;
        }
        string.push(low_byte_with_top_bit(more) & 0x7f);
    }
    string.resize(string.len() + length - 1, 0);
    // HPACK pads the last byte with one bits.
    string.push((1 << (8 * length - 5 * count)) - 1);
    string
}

#[cfg(test)]
mod tests {
    use hyper_util::rt::TokioIo;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[test]
    fn the_examples_of_the_specification_are_decoded() {
        for (bytes, text) in [
            (&b"\xf1\xe3\xc2\xe5\xf2\x3a\x6b\xa0\xab\x90\xf4\xff"[..], "www.example.com"),
            (
                b"\x9d\x29\xad\x17\x18\x63\xc7\x8f\x0b\x97\xc8\xe9\xae\x82\xae\x43\xd3",
                "https://www.example.com",
            ),
            // Codes of 12, 13, 8 and 15 bits.
            (b"\xff\xaf\xfd\xfd\xff\xfc", "#[;<"),
        ] {
            assert!(HpackString { bytes, is_huffman: true }.decodes_to(text.as_bytes()), "{text}");
        }
    }

    #[test]
    fn the_replacement_has_the_length_of_the_original_and_is_valid() {
        for count in 1..600 {
            let written = hpack_string_of_zero_digits(count);
            let mut rest = written.as_slice();
            let read = take_hpack_string(&mut rest).unwrap().decoded().unwrap();
            assert!(rest.is_empty() && read == vec![b'0'; count], "{count}");
            Authority::try_from(read).unwrap();
        }
    }

    #[tokio::test]
    async fn only_malformed_authorities_change_wherever_the_bytes_are_cut() {
        let data = frame(0, b"\x41\x03a/b");
        let connection = |first: &[u8], second: &[u8]| {
            [
                vec![b'P'; PREFACE_BYTES],
                frame(HEADERS_FRAME_TYPE, first),
                data.clone(),
                frame(HEADERS_FRAME_TYPE, second),
            ]
            .concat()
        };
        let valid = connection(b"\x83\x41\x03a:1\x84", b"\x83\xbe\x84");
        let malformed = connection(b"\x83\x41\x03a/b\x84", b"\x83\x00\x0a:authority\x01#\x84");
        let repaired = connection(b"\x83\x41\x82\x00\x01\x84", b"\x83\x84");
        for size in 1..=malformed.len() {
            assert_eq!(read_through_repair(&valid, size).await, valid, "{size}");
            assert_eq!(read_through_repair(&malformed, size).await, repaired, "{size}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn no_headers_make_a_frame_longer(value: Vec<u8>, is_huffman: bool, before: [u8; 2]) {
            let length = u8::try_from(value.len()).unwrap() | u8::from(is_huffman) << 7;
            let frame = [&before[..], &[0x41, length], &value].concat();
            for start in 0..frame.len() {
                if let Some((range, replacement)) = find_authority_replacement(&frame, start) {
                    prop_assert!(range.end <= frame.len() && replacement.len() <= range.len());
                }
            }
        }
    }

    fn frame(kind: u8, content: &[u8]) -> Vec<u8> {
        [&[0, 0, content.len().try_into().unwrap(), kind, 4, 0, 0, 0, 1], content].concat()
    }

    /// Returns what `h2` would read if `bytes` arrived in chunks of `size` bytes.
    async fn read_through_repair(bytes: &[u8], size: usize) -> Vec<u8> {
        let (mut client, server) = duplex(size);
        let mut server = TokioIo::new(AuthorityRepair::new(TokioIo::new(server)));
        let mut read = Vec::new();
        let write = async move { client.write_all(bytes).await };
        tokio::try_join!(write, server.read_to_end(&mut read)).unwrap();
        read
    }
}
