//! The blocks of a run. A block has a fixed size, and can be read and checked without any other.
//!
//! A block begins with its CRC-32C and the length of its postings, both little-endian. A *posting*
//! is a name and the position of an event in the run's range. It is stored as the number of bytes
//! that the name shares with the previous name, the length of the rest, that rest, and the
//! position. The numbers are varints.

use std::io;

use prost::encoding::{decode_varint, encode_varint};

use crate::types::planted::{Bug, planted};

/// The size of a block. It is one page, and holds at least three of the longest names.
pub(super) const BLOCK_BYTES: u16 = 4096;

const CHECKSUM_BYTES: usize = 4;
const HEADER_BYTES: usize = CHECKSUM_BYTES + 2;

/// An upper bound on the bytes of the three numbers in a posting.
const POSTING_OVERHEAD_BYTES_MAX: usize = 2 + 2 + 10;

/// The number of bytes of a name that [`sort_key`] covers.
const SORT_KEY_BYTES: usize = size_of::<u128>();

/// Collects the postings of one block.
#[derive(Debug, Default)]
pub(super) struct BlockBuilder {
    postings: Vec<u8>,
    previous_name: Vec<u8>,
    /// The [`sort_key`] of `previous_name`. Computing the key again would stall the processor,
    /// because `previous_name` has only just been written.
    previous_key: u128,
}

/// Reads the postings of one block in order.
#[derive(Debug, Default)]
pub(super) struct BlockReader {
    postings: Vec<u8>,
    /// Where the next posting begins in `postings`.
    offset: usize,
    /// The name of the current posting.
    pub(super) name: Vec<u8>,
    /// The position of the current posting in the run's range.
    pub(super) position: u64,
}

impl BlockBuilder {
    pub(super) const fn is_empty(&self) -> bool {
        self.postings.is_empty()
    }

    /// Returns whether a posting of `name` certainly fits into the block.
    pub(super) fn has_space_for(&self, name: &[u8]) -> bool {
        HEADER_BYTES + self.postings.len() + name.len() + POSTING_OVERHEAD_BYTES_MAX
            <= BLOCK_BYTES.into()
    }

    pub(super) fn push(&mut self, name: &[u8], position: u64) {
        let key = sort_key(name);
        let shared = self.shared_length(name, key);
        self.previous_key = key;
        let (_, rest) = name.split_at(shared);
        for length in [shared, rest.len()] {
            match u8::try_from(length) {
                // Nearly all lengths take one byte, and the general encoder is not inlined.
                Ok(byte @ ..0x80) => self.postings.push(byte),
                _ => encode_varint(length.try_into().expect("a name is short"), &mut self.postings),
            }
        }
        self.postings.extend_from_slice(rest);
        encode_varint(position, &mut self.postings);
        self.previous_name.truncate(shared);
        self.previous_name.extend_from_slice(rest);
    }

    /// Returns how many leading bytes `name`, whose [`sort_key`] is `key`, shares with the previous
    /// name.
    fn shared_length(&self, name: &[u8], key: u128) -> usize {
        if key == self.previous_key {
            return self.previous_name.iter().zip(name).take_while(|(a, b)| a == b).count();
        }
        let equal_bytes = usize::try_from((key ^ self.previous_key).leading_zeros() / 8);
        equal_bytes.unwrap_or(0).min(name.len()).min(self.previous_name.len())
    }

    /// Returns the finished block, and empties the builder. `seed` identifies the place of the
    /// block, so that the checksum fails anywhere else.
    pub(super) fn finish(&mut self, seed: u32) -> Vec<u8> {
        let length = u16::try_from(self.postings.len()).expect("the postings fit into a block");
        let mut content = [&length.to_le_bytes()[..], &self.postings].concat();
        content.resize(usize::from(BLOCK_BYTES) - CHECKSUM_BYTES, 0);
        self.postings.clear();
        self.previous_name.clear();
        [&crc32c::crc32c_append(seed, &content).to_le_bytes()[..], &content].concat()
    }
}

impl BlockReader {
    /// Checks `block`, and moves before its first posting.
    pub(super) fn load(&mut self, block: &[u8], seed: u32) -> io::Result<()> {
        let (checksum, content) = block.split_first_chunk().ok_or_else(damaged)?;
        if u32::from_le_bytes(*checksum) != crc32c::crc32c_append(seed, content)
            && !planted(Bug::TrustNameBlock)
        {
            return Err(damaged());
        }
        let (length, rest) = content.split_first_chunk().ok_or_else(damaged)?;
        let postings = rest.get(..u16::from_le_bytes(*length).into()).ok_or_else(damaged)?;
        postings.clone_into(&mut self.postings);
        self.offset = 0;
        Ok(())
    }

    /// Moves to the next posting. Returns `false` at the end of the block.
    pub(super) fn advance(&mut self) -> io::Result<bool> {
        let mut input = self.postings.get(self.offset..).unwrap_or_default();
        if input.is_empty() {
            return Ok(false);
        }
        let shared = read_length(&mut input)?;
        let rest_length = read_length(&mut input)?;
        let rest = input.split_off(..rest_length).ok_or_else(damaged)?;
        self.name.truncate(shared);
        self.name.extend_from_slice(rest);
        self.position = read_number(&mut input)?;
        self.offset = self.postings.len() - input.len();
        Ok(true)
    }
}

/// Returns the first 16 bytes of `name` as a number. A lower number belongs to a lower name, so
/// sorting needs to compare the names themselves only if their numbers are equal.
pub(super) fn sort_key(name: &[u8]) -> u128 {
    if let Some(bytes) = name.first_chunk() {
        return u128::from_be_bytes(*bytes);
    }
    // Two overlapping words are faster than a copy of variable length.
    if let (Some(first), Some(last)) = (name.first_chunk(), name.last_chunk()) {
        let first = u128::from(u64::from_be_bytes(*first));
        let last = u128::from(u64::from_be_bytes(*last));
        return (first << 64) | (last << (8 * (SORT_KEY_BYTES - name.len())));
    }
    let mut bytes = [0; SORT_KEY_BYTES];
    for (byte, of_name) in bytes.iter_mut().zip(name) {
        *byte = *of_name;
    }
    u128::from_be_bytes(bytes)
}

pub(super) fn read_number(input: &mut &[u8]) -> io::Result<u64> {
    decode_varint(input).map_err(|_| damaged())
}

fn read_length(input: &mut &[u8]) -> io::Result<usize> {
    if let [byte @ ..0x80, rest @ ..] = *input {
        *input = rest;
        return Ok(usize::from(*byte));
    }
    read_number(input)?.try_into().map_err(|_| damaged())
}

pub(super) fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "it is damaged, or belongs to another list")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_sort_key_is_the_beginning_of_the_name_padded_with_zeros(
            name in prop::collection::vec(any::<u8>(), 0..20),
        ) {
            let padded = std::array::from_fn(|place| name.get(place).copied().unwrap_or(0));
            prop_assert_eq!(sort_key(&name), u128::from_be_bytes(padded));
        }

        #[test]
        fn the_shared_length_counts_the_equal_bytes_at_the_beginning(
            prefix in prop::collection::vec(0..2_u8, 0..40),
            endings in prop::array::uniform2(prop::collection::vec(0..2_u8, 0..20)),
        ) {
            let [a, b] = endings.map(|ending| [&prefix[..], &ending].concat());
            let expected = a.iter().zip(&b).take_while(|(a, b)| a == b).count();
            let mut builder = BlockBuilder::default();
            builder.push(&a, 0);
            prop_assert_eq!(builder.shared_length(&b, sort_key(&b)), expected);
        }
    }
}
