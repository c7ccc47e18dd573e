//! Tests the copy of a database that changes while it is read.

use std::assert_matches;
use std::cell::RefCell;
use std::io::{self, Cursor, Read, Seek, SeekFrom};
use std::rc::Rc;

use super::*;
use crate::bolt::Reader;
use crate::stopped::copy_live_database;

/// The number of keys in the first state of the database.
const KEY_COUNT: u64 = 600;

/// A database file to which a transaction is committed after every few reads. Each commit adds a
/// key, and moves all pages of the keys.
#[derive(Clone)]
struct BusyFile {
    state: Rc<RefCell<BusyState>>,
    position: u64,
}

struct BusyState {
    content: Vec<u8>,
    reads: u64,
    reads_per_commit: u64,
}

#[test]
fn a_database_is_copied_although_commits_interrupt_every_long_read() {
    let state = BusyState { content: content_after(0), reads: 0, reads_per_commit: 70 };
    let file = BusyFile { state: Rc::new(RefCell::new(state)), position: 0 };
    let copy = copy_live_database(&file).unwrap();
    assert!(file.state.borrow().reads > 10 * 70);
    for bucket in ["key", "meta", "cluster"] {
        let pairs = |file: &[u8]| -> Vec<Pair> {
            let mut reader = Reader::open(Cursor::new(file)).unwrap();
            reader.bucket(bucket).unwrap().map(Result::unwrap).collect()
        };
        assert!(pairs(&copy) == pairs(&content_after(0)), "{bucket}");
    }
}

#[test]
fn damage_in_an_idle_database_is_reported() {
    let mut content = content_after(0);
    content[20 * 4096] ^= 1;
    let error = copy_live_database(&Cursor::new(&content[..])).unwrap_err();
    assert_matches!(error, StoppedError::File { damage: Damage::Database(_), .. });
}

/// Returns the file after this many commits.
fn content_after(commits: u64) -> Vec<u8> {
    let value = Bytes::from(vec![b'x'; 1000]);
    let keys = (0..KEY_COUNT + commits).map(|it| ("key", (revision_key(it), value.clone())));
    // This bucket precedes the keys in the file, so its size decides where their pages are.
    let filler =
        ("filler", ("filler".into(), vec![0; usize::try_from(commits % 7).unwrap() * 4096].into()));
    let mut content = database(commits, "3.5.0", keys.chain([filler]).collect());
    // Raise the transaction id in the first meta page, and renew its checksum, which is FNV-1a.
    content[64..72].copy_from_slice(&(commits + 2).to_le_bytes());
    let checksum = content[16..72].iter().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    });
    content[72..80].copy_from_slice(&checksum.to_le_bytes());
    content
}

impl Read for BusyFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut state = self.state.borrow_mut();
        state.reads += 1;
        if state.reads.is_multiple_of(state.reads_per_commit) {
            state.content = content_after(state.reads / state.reads_per_commit);
        }
        let mut cursor = Cursor::new(&state.content);
        cursor.set_position(self.position);
        let length = cursor.read(buffer)?;
        self.position = cursor.position();
        Ok(length)
    }
}

impl Seek for BusyFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let state = self.state.borrow();
        let mut cursor = Cursor::new(&state.content);
        cursor.set_position(self.position);
        self.position = cursor.seek(to)?;
        Ok(self.position)
    }
}
