//! Reads and writes the file format of bbolt, the database in which etcd keeps its keys.
//!
//! A file consists of pages. The first two are *meta pages*, which describe the database; the newer
//! of the two is valid. The next page lists the free pages. Each bucket is a B+ tree of pages. A
//! root tree maps each bucket's name to the id of its root page, or holds the bucket's only page
//! inline if the bucket is small.

mod read;
mod write;

use bytes::Bytes;

pub use self::read::{BoltError, Pairs, Reader};
pub use self::write::Database;

/// The page size of files that we write, in bytes. bbolt allows other sizes, but this one is usual.
const PAGE_BYTES: usize = 4096;

/// A key with its value.
pub type Pair = (Bytes, Bytes);

/// The length of a page's header: its id, its kind, its number of elements, and the number of
/// overflow pages that follow it.
const PAGE_HEADER_BYTES: usize = 8 + 2 + 2 + 4;

/// The length of an element's header, which gives the offset and the lengths of its key and value.
/// All element headers of a page precede its keys and values.
const ELEMENT_HEADER_BYTES: usize = 16;

// The kinds of pages.
const PAGE_KIND_BRANCH: u16 = 1;
const PAGE_KIND_LEAF: u16 = 2;
const PAGE_KIND_META: u16 = 4;
const PAGE_KIND_FREELIST: u16 = 16;

/// The flag that marks an element as a bucket.
const BUCKET_FLAG: u32 = 1;

/// The number in each meta page that identifies a bbolt database.
const MAGIC: u32 = 0xED0C_DAED;

/// Returns whether a file that begins with `head` has bbolt's magic number.
#[must_use]
pub fn is_database(head: &[u8]) -> bool {
    head.get(PAGE_HEADER_BYTES..).is_some_and(|meta| meta.starts_with(&MAGIC.to_le_bytes()))
}

/// Computes the checksum of a meta page, which is FNV-1a.
fn meta_checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::io::Cursor;

    use super::*;

    /// Returns `count` pairs. Every hundredth value is longer than a page.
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
    fn a_bucket_can_be_read_from_any_key_and_knows_its_last_key() {
        for count in [0, 1, 50, 20_000] {
            let pairs = pairs(count);
            let mut reader = Reader::open(Cursor::new(written(&pairs))).unwrap();
            assert_eq!(reader.last_key("large").unwrap(), pairs.last().map(|it| it.0.clone()));
            assert_eq!(reader.bucket_after("large", b"").unwrap().count(), pairs.len());
            for (number, (key, _)) in pairs.iter().enumerate().rev().step_by(37) {
                let found = reader.bucket_after("large", key).unwrap().take(60).map(Result::unwrap);
                assert!(found.eq(pairs[number + 1..].iter().take(60).cloned()), "{number}");
            }
        }
    }

    /// Checks that the page `id` and all pages below it are as bbolt expects them. Returns the
    /// depth of the subtree and its first key. Adds the ids of the pages to `used`.
    fn check_tree<'a>(file: &'a [u8], id: usize, used: &mut Vec<usize>) -> (usize, &'a [u8]) {
        let page = &file[id * PAGE_BYTES..];
        let number = |at: usize, length: usize| {
            page[at..at + length].iter().rev().fold(0, |sum, byte| sum << 8 | usize::from(*byte))
        };
        let (kind, count, overflow_pages) = (number(8, 2), number(10, 2), number(12, 4));
        assert_eq!(number(0, 8), id);
        used.extend(id..=id + overflow_pages);
        let key = |head: usize, at: usize| &page[head + number(at, 4)..][..number(at + 4, 4)];
        if kind == usize::from(PAGE_KIND_LEAF) {
            assert!(count >= 1, "leaf {id} is empty");
            return (1, key(PAGE_HEADER_BYTES, PAGE_HEADER_BYTES + 4));
        }
        assert!(count >= 2, "branch {id} has {count} child");
        assert!(overflow_pages == 0 || count < 4, "branch {id} could be split");
        let child = |place: usize| {
            let head = PAGE_HEADER_BYTES + ELEMENT_HEADER_BYTES * place;
            let (levels, first) = check_tree(file, number(head + 8, 8), used);
            assert!(first == key(head, head), "branch {id} has another key than its child");
            levels
        };
        let levels: Vec<usize> = (0..count).map(child).collect();
        assert!(levels.iter().all(|it| *it == levels[0]), "the leaves of {id} differ in depth");
        (levels[0] + 1, key(PAGE_HEADER_BYTES, PAGE_HEADER_BYTES))
    }

    /// Writes and checks a tree with this many leaves, and returns its depth.
    fn levels_of(leaves: u32, key_bytes: usize) -> usize {
        let value = Bytes::from(vec![b'x'; PAGE_BYTES / 2]);
        let pair = |number: u32| {
            let mut key = number.to_be_bytes().to_vec();
            key.resize(key_bytes, 0);
            (Bytes::from(key), value.clone())
        };
        let database = Database::new(Vec::new(), vec![("large", (0..leaves).map(pair))]);
        let file = database.collect::<Vec<_>>().concat();
        assert!(read(&file, "large").unwrap().into_iter().eq((0..leaves).map(pair)));
        let bucket = 3 * PAGE_BYTES + PAGE_HEADER_BYTES + ELEMENT_HEADER_BYTES + "large".len();
        let root = usize::from_le_bytes(*file[bucket..].first_chunk().unwrap());
        let mut used = Vec::new();
        let (levels, _) = check_tree(&file, root, &mut used);
        used.sort_unstable();
        assert!(used.into_iter().eq(4..file.len() / PAGE_BYTES), "each page is used once");
        levels
    }

    #[test]
    fn every_shape_of_a_tree_is_one_that_bbolt_accepts() {
        // With these key lengths, a branch page can hold 5, 4, 3, 2, 1 and 0 children. So the last
        // page of several levels is tested with every possible number of children.
        for key_bytes in [800, 1000, 1300, 2000, 3000, 5000] {
            let levels = (1..=130).map(|leaves| levels_of(leaves, key_bytes)).max();
            assert!(levels >= Some(4), "{key_bytes}: {levels:?}");
        }
    }

    #[test]
    fn no_branch_has_a_single_child_with_the_keys_of_etcd() {
        const CHILDREN: u32 = 123;
        for full in [CHILDREN, 2 * CHILDREN, CHILDREN * CHILDREN] {
            let levels = [0, 1, 2].map(|more| levels_of(full + more, 17));
            assert_eq!(levels[2], if full < 1000 { 3 } else { 4 });
        }
    }

    #[test]
    fn a_page_that_is_named_twice_is_an_error() {
        let mut file = written(&pairs(150));
        for page in
            file.chunks_mut(PAGE_BYTES).filter(|page| page[8..10] == PAGE_KIND_BRANCH.to_le_bytes())
        {
            let child = PAGE_HEADER_BYTES + 8;
            page.copy_within(child..child + 8, child + ELEMENT_HEADER_BYTES);
        }
        assert_matches!(read(&file, "large"), Err(BoltError::Damaged { .. }));
    }

    #[test]
    fn a_damaged_file_is_an_error_or_has_other_pairs() {
        let file = written(&pairs(150));
        for at in (0..file.len()).step_by(7) {
            let mut damaged = file.clone();
            damaged[at] ^= 0xff;
            // Any result is fine, as long as reading neither panics nor hangs.
            drop(read(&damaged, "large"));
        }
        for length in (0..file.len()).step_by(PAGE_BYTES / 2) {
            assert!(read(&file[..length], "more").is_err(), "{length}");
        }
        assert_matches!(read(&[0; 9000], "large"), Err(BoltError::Foreign));
    }
}
