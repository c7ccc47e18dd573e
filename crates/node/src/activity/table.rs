//! Counters by caller and folder, in a fixed amount of memory.
//!
//! When the table is full, its lightest entries are merged into their parent folders. A light
//! caller that has reached the top level is merged into [`CallerId::Others`]. So no call is lost,
//! and a load that is spread over a million folders still appears under their common parent.

use std::collections::BTreeMap;
use std::ops::AddAssign;

use paxosd_survey::top::Load;

use super::subject::{CallerId, parent_of};

/// The most entries in a table.
const ENTRIES_MAX: usize = 4096;

/// A full table is reduced to this many entries.
const ENTRIES_AFTER_MERGE: usize = ENTRIES_MAX * 3 / 4;

/// When the lightest entries are chosen, a call weighs as much as this many bytes.
const BYTES_PER_CALL: u64 = 1024;

/// The counters of each caller in each folder.
#[derive(Debug, Clone, Default)]
pub(super) struct Table {
    callers: BTreeMap<CallerId, BTreeMap<Box<str>, Entry>>,
    entry_count: usize,
    has_merged: bool,
}

/// The counters of one caller in one folder.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Entry {
    /// The calls that concern this very folder, or the keys directly in it.
    pub(super) own: Counts,
    /// The calls of the entries that were merged into this one.
    pub(super) merged: Counts,
}

/// Numbers of operations and of bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Counts {
    pub(super) writes: u64,
    pub(super) reads: u64,
    pub(super) written_bytes: u64,
    pub(super) read_bytes: u64,
}

impl Table {
    pub(super) fn add(&mut self, caller: &CallerId, folder: &str, counts: Counts) {
        self.update(caller, folder, |entry| entry.own += counts);
        if self.entry_count > ENTRIES_MAX {
            self.has_merged = true;
            // Each round moves entries towards the top level, so the loop ends.
            while self.entry_count > ENTRIES_AFTER_MERGE {
                self.merge_lighter_half();
            }
        }
    }

    /// Returns whether any entries were merged, so that the others may have missed some calls.
    pub(super) const fn has_merged(&self) -> bool {
        self.has_merged
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = (&CallerId, &str, &Entry)> {
        self.callers.iter().flat_map(|(caller, folders)| {
            folders.iter().map(move |(folder, entry)| (caller, &**folder, entry))
        })
    }

    /// Applies `change` to an entry, which is created if necessary. Allocates only in that case.
    fn update(&mut self, caller: &CallerId, folder: &str, change: impl FnOnce(&mut Entry)) {
        if let Some(entry) = self.callers.get_mut(caller).and_then(|it| it.get_mut(folder)) {
            return change(entry);
        }
        self.entry_count += 1;
        let folders = self.callers.entry(caller.clone()).or_default();
        change(folders.entry(folder.into()).or_default());
    }

    /// Merges the lighter half of the entries into their parents.
    fn merge_lighter_half(&mut self) {
        let mut entries: Vec<(CallerId, Box<str>, Entry)> = Vec::with_capacity(self.entry_count);
        for (caller, folders) in std::mem::take(&mut self.callers) {
            entries.extend(folders.into_iter().map(|(name, entry)| (caller.clone(), name, entry)));
        }
        let half = entries.len() / 2;
        entries.select_nth_unstable_by_key(half, |(.., entry)| entry.total().weight());
        self.entry_count = entries.len() - half;
        for (caller, folder, entry) in entries.drain(half..) {
            self.callers.entry(caller).or_default().insert(folder, entry);
        }
        for (caller, folder, entry) in entries {
            let parent = parent_of(&folder);
            if parent == &*folder {
                self.update(&CallerId::Others, parent, |others| {
                    others.own += entry.own;
                    others.merged += entry.merged;
                });
            } else {
                self.update(&caller, parent, |parent| parent.merged += entry.total());
            }
        }
    }
}

impl Entry {
    pub(super) fn total(&self) -> Counts {
        let mut total = self.own;
        total += self.merged;
        total
    }
}

impl Counts {
    /// Returns the rates, if these counts cover `seconds` seconds.
    #[expect(clippy::as_conversions, clippy::cast_precision_loss, reason = "rates are approximate")]
    pub(super) fn load_over(self, seconds: f64) -> Load {
        let rate = |count: u64| count as f64 / seconds;
        Load {
            writes_per_s: rate(self.writes),
            reads_per_s: rate(self.reads),
            written_bytes_per_s: rate(self.written_bytes),
            read_bytes_per_s: rate(self.read_bytes),
            ..Load::default()
        }
    }

    const fn weight(self) -> u64 {
        (self.writes + self.reads) * BYTES_PER_CALL + self.written_bytes + self.read_bytes
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.writes += other.writes;
        self.reads += other.reads;
        self.written_bytes += other.written_bytes;
        self.read_bytes += other.read_bytes;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE_WRITE: Counts = Counts { writes: 1, reads: 0, written_bytes: 0, read_bytes: 0 };

    #[test]
    fn a_full_table_keeps_its_heavy_entries_and_its_total() {
        let mut table = Table::default();
        let [heavy, spread] = ["heavy", "spread"].map(|name| CallerId::Named(name.into()));
        for number in 0..100_000_u32 {
            table.add(&heavy, "hot/folder/", ONE_WRITE);
            table.add(&spread, &format!("users/{number}/profile/"), ONE_WRITE);
            table.add(&CallerId::Address(number.to_be_bytes().into()), "quiet/", ONE_WRITE);
            assert!(table.entry_count <= ENTRIES_MAX);
        }

        let writes = |is_wanted: &dyn Fn(&CallerId, &str) -> bool| -> u64 {
            let wanted = table.entries().filter(|(caller, folder, _)| is_wanted(caller, folder));
            wanted.map(|(.., entry)| entry.total().writes).sum()
        };
        assert_eq!(table.entries().count(), table.entry_count);
        assert_eq!(writes(&|_, _| true), 300_000);
        assert_eq!(writes(&|caller, folder| *caller == heavy && folder == "hot/folder/"), 100_000);
        let in_users = writes(&|caller, folder| *caller == spread && folder.starts_with("users/"));
        assert_eq!(in_users, 100_000);
    }
}
