//! The framing of gRPC messages in a stream: one byte that says whether the message is compressed,
//! four bytes with its length, and then the message.

use std::io::Read as _;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use flate2::bufread::GzDecoder;
use prost::Message;

use super::error::{Code, Error};

/// The size limit of a received message. It is the same as etcd's.
const MESSAGE_BYTES_MAX: usize = 2 << 20;

/// The longest message that is decompressed without reserving its memory from a shared budget. Only
/// write requests have such a budget, so other compressed requests must be shorter.
const UNBUDGETED_DECOMPRESSED_BYTES_MAX: usize = 32 << 10;

/// The size of the header before each gRPC message: a compression flag and a four-byte length.
const FRAME_HEADER_BYTES: usize = 5;

/// Buffers the bytes of a gRPC stream, and splits them into messages.
#[derive(Debug, Default)]
pub struct Frames(BytesMut);

impl Frames {
    /// Adds the next bytes of the stream.
    pub fn add(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// Returns the length of the next message, once its header has arrived.
    #[must_use]
    pub fn next_length(&self) -> Option<usize> {
        let &[_, a, b, c, d] = self.0.first_chunk::<FRAME_HEADER_BYTES>()?;
        usize::try_from(u32::from_be_bytes([a, b, c, d])).ok()
    }

    /// Removes and decodes the next message. Returns `None` if it has not fully arrived yet.
    ///
    /// # Errors
    /// If the message is invalid or too long. The rest of the stream cannot be read then.
    pub fn take<T: Message + Default>(&mut self) -> Result<Option<T>, Error> {
        let Some(length) = first_message_length(&self.0, MESSAGE_BYTES_MAX)? else {
            return Ok(None);
        };
        unframe(self.0.split_to(FRAME_HEADER_BYTES + length).freeze()).map(Some)
    }
}

/// One gRPC message as it was received, possibly compressed with gzip.
#[derive(Debug)]
pub struct Packed {
    /// The message without its frame header, still compressed if it was sent so.
    bytes: Bytes,
    /// The uncompressed length that the gzip trailer announces. `None` if the message is not
    /// compressed.
    pub unpacked_bytes: Option<usize>,
}

impl Packed {
    /// Extracts the first message in `bytes`. Both its compressed and its announced uncompressed
    /// length must be at most `bytes_max`.
    ///
    /// # Errors
    /// If the message is incomplete, malformed or too long.
    pub fn first_in(mut bytes: Bytes, bytes_max: usize) -> Result<Self, Error> {
        let length = first_message_length(&bytes, bytes_max)?;
        let length = length.ok_or_else(|| Error::invalid("the message is not complete"))?;
        let flags = bytes.split_to(FRAME_HEADER_BYTES).get_u8();
        bytes.truncate(length);
        let unpacked_bytes = match (flags, &*bytes) {
            (0, _) => None,
            (1, &[0x1f, 0x8b, .., a, b, c, d]) => {
                Some(check_length(u32::from_le_bytes([a, b, c, d]), bytes_max)?)
            }
            _ => return Err(Error::unimplemented("another compression than gzip")),
        };
        Ok(Self { bytes, unpacked_bytes })
    }

    /// Like [`Self::unpack`], but refuses a message that decompresses to more than 32 KiB, because
    /// that would take much time and memory.
    ///
    /// # Errors
    /// If the message is damaged, or too long when unpacked.
    pub fn unpack_short(self) -> Result<Bytes, Error> {
        if self.unpacked_bytes > Some(UNBUDGETED_DECOMPRESSED_BYTES_MAX) {
            let text = "with gzip, only a write may have more than 32 KiB; do not compress this";
            return Err(Error::new(Code::ResourceExhausted, text));
        }
        self.unpack()
    }

    /// Returns the decompressed protobuf bytes. Never decompresses more than the announced length.
    ///
    /// # Errors
    /// If the message is damaged, or does not have the announced length.
    pub fn unpack(self) -> Result<Bytes, Error> {
        let Some(length) = self.unpacked_bytes else { return Ok(self.bytes) };
        let mut message = vec![0; length];
        let mut gzip = GzDecoder::new(&*self.bytes);
        // The extra read reaches the end of the stream, which makes the decoder verify the
        // checksum.
        match gzip.read_exact(&mut message).and_then(|()| gzip.read(&mut [0])) {
            Ok(0) if gzip.get_ref().is_empty() => Ok(message.into()),
            Ok(_) | Err(_) => Err(Error::invalid("the message is not valid gzip")),
        }
    }
}

/// Returns the length of the first message in `bytes`, or `None` if that message is incomplete.
fn first_message_length(bytes: &[u8], bytes_max: usize) -> Result<Option<usize>, Error> {
    let Some((&[_, a, b, c, d], rest)) = bytes.split_first_chunk::<FRAME_HEADER_BYTES>() else {
        return Ok(None);
    };
    let length = check_length(u32::from_be_bytes([a, b, c, d]), bytes_max)?;
    Ok((rest.len() >= length).then_some(length))
}

/// Returns the `length` of a gRPC message as a `usize`, or an error if it exceeds `bytes_max`.
fn check_length(length: u32, bytes_max: usize) -> Result<usize, Error> {
    usize::try_from(length).ok().filter(|length| *length <= bytes_max).ok_or_else(|| {
        let text = format!("grpc: received message larger than max ({length} vs. {bytes_max})");
        Error::new(Code::ResourceExhausted, text)
    })
}

/// Decodes the first message in `bytes`. The result shares the memory of `bytes`.
///
/// # Errors
/// If the message is incomplete, invalid or too long.
pub fn unframe<T: Message + Default>(bytes: Bytes) -> Result<T, Error> {
    T::decode(message_in(bytes)?).map_err(|error| Error::invalid(error.to_string()))
}

/// Returns the protobuf bytes of the first message in `bytes`, decompressed if necessary.
///
/// # Errors
/// If the message is incomplete, badly compressed or too long.
pub fn message_in(bytes: Bytes) -> Result<Bytes, Error> {
    Packed::first_in(bytes, MESSAGE_BYTES_MAX)?.unpack_short()
}

/// Encodes `message` with its gRPC frame header.
///
/// # Panics
/// If the message is longer than 4 GiB, which no response is.
#[must_use]
pub fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = BytesMut::with_capacity(FRAME_HEADER_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(length).expect("answers are far below 4 GiB"));
    message.encode(&mut bytes).expect("there is room for the message");
    bytes.freeze()
}

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::read::GzEncoder;

    use super::*;
    use crate::messages::LeaseStatus;

    #[test]
    fn messages_are_read_wherever_the_stream_is_cut() {
        let messages = [7, 0, 300].map(|id| LeaseStatus { ID: id });
        let stream: Vec<u8> = messages.iter().flat_map(|it| frame(it).to_vec()).collect();
        for size in 1..=stream.len() {
            let (mut frames, mut read) = (Frames::default(), Vec::new());
            for part in stream.chunks(size) {
                frames.add(part);
                while let Some(message) = frames.take::<LeaseStatus>().unwrap() {
                    read.push(message);
                }
            }
            assert_eq!(read, messages, "{size}");
        }
    }

    #[test]
    fn gzip_is_unpacked_only_up_to_the_limit_whatever_it_announces() {
        let mut gzip = Vec::new();
        GzEncoder::new(&[7; 1000][..], Compression::fast()).read_to_end(&mut gzip).unwrap();
        let unpack = |announced: u32, bytes_max| {
            let length = u32::try_from(gzip.len()).unwrap().to_be_bytes();
            let frame = [&[1], &length[..], &gzip[..gzip.len() - 4], &announced.to_le_bytes()];
            let unpacked =
                Packed::first_in(frame.concat().into(), bytes_max).and_then(Packed::unpack);
            unpacked.map_err(|error| error.code)
        };
        assert_eq!(unpack(1000, 1000), Ok(vec![7; 1000].into()));
        assert_eq!(unpack(1000, 999), Err(Code::ResourceExhausted));
        assert_eq!(unpack(999, 999), Err(Code::InvalidArgument));
    }

    #[test]
    fn a_message_that_has_another_compression_or_is_too_long_is_refused() {
        let refused = |bytes: &[u8]| {
            let mut frames = Frames::default();
            frames.add(bytes);
            frames.take::<LeaseStatus>().unwrap_err().code
        };
        assert_eq!(refused(&[1, 0, 0, 0, 0]), Code::Unimplemented);
        assert_eq!(refused(&[0, 1, 0, 0, 0]), Code::ResourceExhausted);
        assert_eq!(refused(&[0, 0, 0, 0, 1, 0xff]), Code::InvalidArgument);
    }
}
