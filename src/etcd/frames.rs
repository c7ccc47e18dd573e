//! How gRPC writes messages into a stream: a byte that says whether the message is compressed, its
//! length in four bytes, and the message.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use prost::Message;

use super::error::{Code, Error};

/// The longest message that is read. etcd reads as much.
const MESSAGE_BYTES_MAX: usize = 2 << 20;

const HEAD_BYTES: usize = 5;

/// Cuts a stream into its messages.
#[derive(Debug, Default)]
pub struct Frames(BytesMut);

impl Frames {
    /// Adds the next bytes of the stream.
    pub fn add(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    /// The length of the next message, as soon as it is known.
    #[must_use]
    pub fn next_length(&self) -> Option<usize> {
        let &[_, a, b, c, d] = self.0.first_chunk::<HEAD_BYTES>()?;
        usize::try_from(u32::from_be_bytes([a, b, c, d])).ok()
    }

    /// Takes the next message, if it is complete.
    ///
    /// # Errors
    /// When it is compressed or too long. The rest of the stream cannot be read then.
    pub fn take<T: Message + Default>(&mut self) -> Result<Option<T>, Error> {
        let Some(length) = first_length(&self.0)? else { return Ok(None) };
        unframe(self.0.split_to(HEAD_BYTES + length).freeze()).map(Some)
    }
}

/// The length of the first message in `bytes`, if it is complete.
fn first_length(bytes: &[u8]) -> Result<Option<usize>, Error> {
    let Some((&[flags, a, b, c, d], rest)) = bytes.split_first_chunk::<HEAD_BYTES>() else {
        return Ok(None);
    };
    if flags != 0 {
        return Err(Error::unimplemented("compressed messages"));
    }
    let length = usize::try_from(u32::from_be_bytes([a, b, c, d])).unwrap_or(usize::MAX);
    if length > MESSAGE_BYTES_MAX {
        let text =
            format!("grpc: received message larger than max ({length} vs. {MESSAGE_BYTES_MAX})");
        return Err(Error::new(Code::ResourceExhausted, text));
    }
    Ok((rest.len() >= length).then_some(length))
}

/// The first message in `bytes`. It shares their memory.
///
/// # Errors
/// When it is incomplete, invalid, compressed or too long.
pub fn unframe<T: Message + Default>(bytes: Bytes) -> Result<T, Error> {
    T::decode(message_in(bytes)?).map_err(|error| Error::invalid(error.to_string()))
}

/// The first message in `bytes`, still encoded.
///
/// # Errors
/// When it is incomplete, compressed or too long.
pub fn message_in(mut bytes: Bytes) -> Result<Bytes, Error> {
    let length =
        first_length(&bytes)?.ok_or_else(|| Error::invalid("the message is not complete"))?;
    bytes.advance(HEAD_BYTES);
    bytes.truncate(length);
    Ok(bytes)
}

/// A message as a part of a stream.
///
/// # Panics
/// When it has more than 4 GiB, which no answer has.
#[must_use]
pub fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = BytesMut::with_capacity(HEAD_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(length).expect("answers are far below 4 GiB"));
    message.encode(&mut bytes).expect("there is room for the message");
    bytes.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::messages::LeaseStatus;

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
    fn a_message_that_is_compressed_or_too_long_is_refused() {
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
