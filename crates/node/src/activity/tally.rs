//! Adds up the operations of one call by folder.

use std::mem;

use bytes::Bytes;
use paxosd_core::kv::Op;

use super::subject::{folder_of_key, folder_of_range, folder_of_value};
use super::table::Counts;

/// Passes the counts of `operations` and of the appends of `values` to `count`, each with its
/// folder. Consecutive operations in the same folder are added up first.
pub(super) fn tally(operations: &[Op], values: &[Bytes], count: impl FnMut(&str, Counts)) {
    let mut tally = Tally { count, folder: "", counts: Counts::default() };
    tally.add_operations(operations);
    for value in values {
        tally.add(folder_of_value(value), one_write(value.len()));
    }
    tally.flush();
}

/// Returns the counts for a single write. `bytes` is the size of its key and value.
pub(super) fn one_write(bytes: usize) -> Counts {
    Counts { writes: 1, written_bytes: bytes.try_into().unwrap_or_default(), ..Counts::default() }
}

/// The sum of the latest operations, which are all in `folder`.
struct Tally<'a, F> {
    count: F,
    folder: &'a str,
    counts: Counts,
}

impl<'a, F: FnMut(&str, Counts)> Tally<'a, F> {
    /// Adds `operations`. A nested transaction counts with its branch `then`.
    fn add_operations(&mut self, operations: &'a [Op]) {
        for operation in operations {
            match operation {
                Op::Range(range) => {
                    let one_read = Counts { reads: 1, ..Counts::default() };
                    self.add(folder_of_range(&range.keys), one_read);
                }
                Op::Put(put) => {
                    let bytes = put.key.len() + put.value.as_ref().map_or(0, Bytes::len);
                    self.add(folder_of_key(&put.key), one_write(bytes));
                }
                Op::Delete(delete) => {
                    self.add(folder_of_range(&delete.keys), one_write(delete.keys.first().len()));
                }
                Op::Txn(inner) => self.add_operations(&inner.then),
            }
        }
    }

    fn add(&mut self, folder: &'a str, counts: Counts) {
        if folder != self.folder {
            self.flush();
            self.folder = folder;
        }
        self.counts += counts;
    }

    fn flush(&mut self) {
        if self.counts != Counts::default() {
            (self.count)(self.folder, mem::take(&mut self.counts));
        }
    }
}
