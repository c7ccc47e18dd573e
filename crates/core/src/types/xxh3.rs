//! The hash function of all digests (ADR 0008). Digests are stored and compared between nodes, so
//! they must never change.

use std::hash::Hasher as _;

use twox_hash::xxhash3_128::{DEFAULT_SECRET_LENGTH, RawHasher, SecretBuffer};
use twox_hash::{XxHash3_64, XxHash3_128};

/// A digest of 64 bits.
#[must_use]
pub fn xxh3_64(bytes: &[u8]) -> u64 {
    XxHash3_64::oneshot(bytes)
}

/// A digest of 128 bits.
#[must_use]
pub fn xxh3_128(bytes: &[u8]) -> u128 {
    XxHash3_128::oneshot(bytes)
}

/// Computes [`xxh3_64`] incrementally.
#[derive(Default)]
pub(crate) struct Hash64(XxHash3_64);

impl Hash64 {
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0.write(bytes);
    }

    pub(crate) fn digest(&self) -> u64 {
        self.0.finish()
    }
}

/// Computes [`xxh3_128`] incrementally, without allocating.
pub(crate) struct Hash128(RawHasher<&'static [u8; DEFAULT_SECRET_LENGTH]>);

impl Default for Hash128 {
    fn default() -> Self {
        Self(RawHasher::new(SecretBuffer::default()))
    }
}

impl Hash128 {
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.0.write(bytes);
    }

    pub(crate) fn digest(&self) -> u128 {
        self.0.finish_128()
    }
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3 as released;

    use super::*;

    #[test]
    fn digests_are_those_of_the_released_versions_however_the_bytes_are_cut() {
        let all: Vec<u8> = (0..=250).cycle().take(70_000).collect();
        for bytes in (0..2200).chain([65_536, 70_000]).map(|length| &all[..length]) {
            let expected = (released::xxh3_64(bytes), released::xxh3_128(bytes));
            assert_eq!((xxh3_64(bytes), xxh3_128(bytes)), expected);
            for part_bytes in [8, 63, 256, 1025, usize::MAX] {
                let (mut short, mut long) = (Hash64::default(), Hash128::default());
                let (head, rest) = bytes.split_at(bytes.len() % 57);
                for part in [head, &[]].into_iter().chain(rest.chunks(part_bytes)) {
                    short.update(part);
                    long.update(part);
                }
                assert_eq!((short.digest(), long.digest()), expected, "{} bytes", bytes.len());
            }
        }
    }
}
