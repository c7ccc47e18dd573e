//! Encodes the authors of versions, and the messages that carry them.
//!
//! Each message here is an older message with bytes after its end. A binary before format version
//! 11 refuses such a message as malformed. The sender then repeats a request without its
//! signature, and a lookup over HTTP.
//!
//! | message | bytes after its end |
//! |---|---|
//! | a [`Request`] in the log | the signature of its caller |
//! | a [`Lookup`] on a link | [`WANTS_AUTHOR`] |
//! | the result of such a lookup | the [`Author`] of its first entry, if it has an entry |
//!
//! An author is its time (8 bytes), the length of its signature (1 byte), and the signature.

use bytes::{BufMut, Bytes, BytesMut};

use super::command::DecodeError;
use super::kv::{Encodable, Input, decode, decode_front};
use crate::kv::{Author, Lookup, LookupContent, LookupResult, Request, Store, Writer};

/// Follows a lookup whose sender wants the author of the first entry of the result.
const WANTS_AUTHOR: u8 = 1;

impl Request {
    /// Encodes the request, followed by the `signature` of its caller. See
    /// [`Writer::to_signature`].
    #[must_use]
    pub fn to_signed_bytes(&self, signature: &[u8]) -> Bytes {
        encode_followed_by(self, signature)
    }

    /// Decodes a request of the log. Also returns its signature, which is empty if it has none.
    ///
    /// # Errors
    /// If `bytes` is not one request, optionally followed by the signature of a caller.
    pub fn decode_signed(bytes: Bytes) -> Result<(Self, Bytes), DecodeError> {
        let (request, signature) = decode_front(bytes)?;
        match Writer::of_signature(&signature) {
            Some(Writer::Named(_) | Writer::Address(_) | Writer::Unknown) => {
                Ok((request, signature))
            }
            Some(Writer::LeaseExpiry | Writer::Import) | None => {
                Err(DecodeError::Trailing(signature.len()))
            }
        }
    }
}

impl Lookup {
    /// Encodes the lookup so that a learner replies with [`Store::look_up_with_author`].
    #[must_use]
    pub fn to_bytes_wanting_author(&self) -> Bytes {
        encode_followed_by(self, &[WANTS_AUTHOR])
    }

    /// Decodes a lookup, and also returns whether its sender wants an author.
    ///
    /// # Errors
    /// If `bytes` is not exactly one lookup, in either encoding.
    pub fn decode_wanting_author(bytes: Bytes) -> Result<(Self, bool), DecodeError> {
        let (lookup, rest) = decode_front(bytes)?;
        match *rest {
            [] => Ok((lookup, false)),
            [WANTS_AUTHOR] => Ok((lookup, true)),
            _ => Err(DecodeError::Trailing(rest.len())),
        }
    }
}

impl Store {
    /// Returns the encoded result of `lookup`, followed by the author of its first entry.
    #[must_use]
    pub fn look_up_with_author(&self, lookup: &Lookup) -> Bytes {
        let found = self.look_up(lookup);
        let LookupContent::Range(range) = &found.content else { return found.to_bytes() };
        let Some(entry) = range.entries.first() else { return found.to_bytes() };
        let author = self.author_of(entry);
        let mut out = BytesMut::with_capacity(found.encoded_size() + author.encoded_size());
        found.put(&mut out);
        author.put(&mut out);
        out.freeze()
    }
}

impl LookupResult {
    /// Decodes a result, and the author that may follow it.
    ///
    /// # Errors
    /// If `bytes` is not exactly one result, optionally followed by an author.
    pub fn decode_with_author(bytes: Bytes) -> Result<(Self, Author), DecodeError> {
        let (found, rest) = decode_front(bytes)?;
        Ok((found, if rest.is_empty() { Author::default() } else { decode(rest)? }))
    }
}

impl Encodable for Author {
    fn encoded_size(&self) -> usize {
        8 + 1 + self.signature().len()
    }

    fn put(&self, out: &mut impl BufMut) {
        let signature = self.signature();
        out.put_u64_le(self.time_ms().unwrap_or(0));
        out.put_u8(u8::try_from(signature.len()).expect("a valid signature is short"));
        out.put_slice(signature);
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        let time_ms = from.take()?;
        let length: u8 = from.take()?;
        let signature = from.take_bytes(length.into())?;
        Writer::of_signature(&signature).ok_or(DecodeError::Keys)?;
        Ok(Self::new(time_ms, &signature))
    }
}

fn encode_followed_by(message: &impl Encodable, rest: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(message.encoded_size() + rest.len());
    message.put(&mut out);
    out.put_slice(rest);
    out.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kv::{KeyRange, Op, Put, Range, Txn};

    #[test]
    fn an_older_decoder_refuses_a_signed_request_and_a_caller_cannot_sign_as_an_expiry() {
        let request = Request::Txn(Txn::of(vec![Op::Put(Put::new("a", "1"))]));
        let signature = Writer::Named("ana").to_signature();
        let signed = request.to_signed_bytes(&signature);

        assert_eq!(Request::decode(signed.clone()), Err(DecodeError::Trailing(4)));
        assert_eq!(Request::decode_signed(signed), Ok((request.clone(), signature.into())));
        let as_expiry = request.to_signed_bytes(&Writer::LeaseExpiry.to_signature());
        assert_eq!(Request::decode_signed(as_expiry), Err(DecodeError::Trailing(1)));
    }

    #[test]
    fn a_lookup_says_whether_it_wants_an_author() {
        let lookup = Lookup::Range(Range::of(KeyRange::One("a".into())));
        let wanting = Lookup::decode_wanting_author(lookup.to_bytes_wanting_author());
        assert_eq!(wanting, Ok((lookup.clone(), true)));
        assert_eq!(Lookup::decode_wanting_author(lookup.to_bytes()), Ok((lookup, false)));
    }
}
