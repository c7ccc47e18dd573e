//! Databases of bbolt: the files in which etcd keeps its keys.
//!
//! A file consists of pages. The first two describe the database, and the newer one counts. The
//! next one lists free pages. Buckets are trees of pages, and one tree has the buckets: each is the
//! id of its root, or its own only page if it is small.

mod read;
mod write;

use bytes::Bytes;

pub use self::read::{BoltError, Pairs, Reader};
pub use self::write::Database;

/// The length of a page. Any is allowed, and this one is usual.
const PAGE: usize = 4096;

/// A key with its value.
pub type Pair = (Bytes, Bytes);

/// Before what a page contains: its id, kind, number of elements, and how many pages follow that
/// belong to it.
const PAGE_HEAD: usize = 8 + 2 + 2 + 4;

/// Before the keys and values of a page, for each element: where they are and how long.
const ELEMENT_HEAD: usize = 16;

const BRANCH: u16 = 1;
const LEAF: u16 = 2;
const META: u16 = 4;
const FREE: u16 = 16;

/// Marks an element that is a bucket.
const BUCKET: u32 = 1;

const MAGIC: u32 = 0xED0C_DAED;

/// The checksum of a description: FNV-1a.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    /// So many pairs. Every hundredth value is longer than a page.
    fn pairs(count: u32) -> Vec<Pair> {
        let value = |number: u32| {
            let length =
                if number % 100 == 7 { 10_000 } else { usize::try_from(number % 256).unwrap() };
            Bytes::from(vec![b'x'; length])
        };
        (0..count).map(|it| (Bytes::copy_from_slice(&it.to_be_bytes()), value(it))).collect()
    }

    fn written(pairs: &[Pair]) -> Vec<u8> {
        let few = vec![(Bytes::from_static(b"a"), Bytes::from_static(b"1"))];
        let small = vec![("small", few), ("nothing", Vec::new())];
        let large = vec![("large", pairs.iter().cloned()), ("more", pairs.iter().cloned())];
        let database = Database::new(small, large);
        let bytes = database.bytes();
        let file = database.flatten().collect::<Vec<u8>>();
        assert_eq!(u64::try_from(file.len()).unwrap(), bytes);
        file
    }

    fn read(file: &[u8], bucket: &str) -> Result<Vec<Pair>, BoltError> {
        Reader::open(Cursor::new(file))?.bucket(bucket)?.collect()
    }

    #[test]
    fn what_is_written_can_be_read() {
        // Up to three levels.
        for count in [0, 1, 2, 50, 1000, 60_000] {
            let pairs = pairs(count);
            let file = written(&pairs);
            assert_eq!(read(&file, "large").unwrap(), pairs);
            assert_eq!(read(&file, "more").unwrap(), pairs);
            assert_eq!(read(&file, "small").unwrap(), [("a".into(), "1".into())]);
            assert_eq!(read(&file, "nothing").unwrap(), []);
            assert_eq!(read(&file, "other").unwrap(), []);
        }
    }

    #[test]
    fn a_page_that_is_named_twice_is_an_error() {
        let mut file = written(&pairs(150));
        for page in file.chunks_mut(PAGE).filter(|page| page[8..10] == BRANCH.to_le_bytes()) {
            let child = PAGE_HEAD + 8;
            page.copy_within(child..child + 8, child + ELEMENT_HEAD);
        }
        assert!(matches!(read(&file, "large"), Err(BoltError::Damaged { .. })));
    }

    #[test]
    fn a_damaged_file_is_an_error_or_has_other_pairs() {
        let file = written(&pairs(150));
        for at in (0..file.len()).step_by(7) {
            let mut damaged = file.clone();
            damaged[at] ^= 0xff;
            // Whatever comes, it comes without a panic, and soon.
            drop(read(&damaged, "large"));
        }
        for length in (0..file.len()).step_by(PAGE / 2) {
            assert!(read(&file[..length], "more").is_err(), "{length}");
        }
        assert!(matches!(read(&[0; 9000], "large"), Err(BoltError::Foreign)));
    }
}
