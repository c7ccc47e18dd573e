//! Fuzzes the bbolt files that `paxosd keys import` reads, and those that paxosd writes for etcd.

use std::collections::BTreeSet;
use std::io::Cursor;

use bytes::Bytes;
use paxosd::etcd::Saved;
use paxosd::etcd::bolt::{Database, Pair, Reader};

/// The most pairs that are written.
const PAIRS_MAX: usize = 40;

/// Reads `bytes` as a file of etcd. Then takes them as the lengths of keys and values, and writes a
/// database.
///
/// # Panics
/// When a file has a key twice, or a database does not have the pairs that were written.
pub fn run(bytes: &[u8]) {
    // No fuzzer guesses a checksum, and a file of whole sectors needs none.
    let mut sectors = bytes.to_vec();
    sectors.resize(bytes.len().next_multiple_of(512), 0);
    read(bytes);
    read(&sectors);
    write(bytes);
}

fn read(file: &[u8]) {
    let Ok(mut saved) = Saved::open(Cursor::new(file)) else { return };
    let keys = saved.keys().expect("a file that was opened can be read again");
    let mut names = BTreeSet::new();
    for key in keys {
        let key = key.expect("opening has read every key, so an import does not stop halfway");
        assert!(names.insert(key.key), "only the newest version of a key is imported");
    }
}

fn write(bytes: &[u8]) {
    let pair = |(number, &[key, value]): (u8, &[u8; 2])| -> Pair {
        let key = vec![number; 1 + 16 * usize::from(key)];
        (Bytes::from(key), Bytes::from(vec![value; 32 * usize::from(value)]))
    };
    let lengths = bytes.as_chunks().0.iter().rev().take(PAIRS_MAX);
    let pairs: Vec<Pair> = (0..).zip(lengths).map(pair).collect();
    let database = Database::new(Vec::new(), vec![("key", pairs.iter().cloned())]);
    let length = database.bytes();
    let file = database.collect::<Vec<_>>().concat();
    assert_eq!(u64::try_from(file.len()), Ok(length), "the length is known before");
    let mut reader = Reader::open(Cursor::new(file)).expect("it is a database");
    let found = reader.bucket("key").and_then(Iterator::collect::<Result<Vec<Pair>, _>>);
    assert!(found.is_ok_and(|found| found == pairs), "a database has what was written");
}
