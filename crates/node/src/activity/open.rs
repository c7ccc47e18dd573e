//! Counts the open watches and streams, and the bytes that they deliver.
//!
//! All watches and streams of one caller in one folder share a group of atomic counters, so
//! delivering an event takes no lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use paxosd_http::body::BodyObserver;
use paxosd_survey::top::Load;

use super::subject::{CallerId, parent_of};

/// The most groups of each of three kinds: those for the exact folder, those that have only a
/// caller and a short folder, and those that have only a caller.
const GROUPS_PER_KIND_MAX: usize = 2048;

/// A short folder has at most this many slashes. `/registry/pods/` is one.
const SHORT_FOLDER_LEVELS_MAX: usize = 3;

/// The groups of open watches and streams.
#[derive(Debug, Default)]
pub(super) struct OpenGroups {
    groups: BTreeMap<(CallerId, Box<str>), Arc<Group>>,
    /// Whether a watch or a stream that may still be open is counted in a less exact group.
    has_overflowed: bool,
}

/// One open watch or stream. It is counted until this is dropped.
#[derive(Debug)]
pub struct Open {
    group: Arc<Group>,
    kind: OpenKind,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum OpenKind {
    Watch,
    Stream,
}

#[derive(Debug, Default)]
struct Group {
    watches: AtomicU64,
    streams: AtomicU64,
    /// The bytes that were delivered since they were last collected.
    bytes: AtomicU64,
}

impl OpenGroups {
    /// Counts a new watch or stream. The fuller the table is, the less exact is its group.
    pub(super) fn open(&mut self, caller: &CallerId, folder: &str, kind: OpenKind) -> Open {
        let mut short_folder = folder;
        while short_folder.matches('/').count() > SHORT_FOLDER_LEVELS_MAX {
            short_folder = parent_of(short_folder);
        }
        let choices = [folder, short_folder, ""].map(|folder| (caller.clone(), folder.into()));
        let available = (1..).zip(choices).find(|(kinds, key)| {
            self.groups.len() < kinds * GROUPS_PER_KIND_MAX || self.groups.contains_key(key)
        });
        let key = available.map_or_else(|| (CallerId::Others, Box::default()), |(_, key)| key);
        self.has_overflowed |= key.0 != *caller || *key.1 != *folder;
        let group = self.groups.entry(key).or_default().clone();
        group.counter_of(kind).fetch_add(1, Ordering::Relaxed);
        Open { group, kind }
    }

    /// Passes the bytes that each group has delivered since the last call to `count`, and forgets
    /// the groups in which nothing is open.
    pub(super) fn collect_bytes(&mut self, mut count: impl FnMut(&CallerId, &str, u64)) {
        self.groups.retain(|(caller, folder), group| {
            let is_in_use = Arc::strong_count(group) > 1;
            let bytes = group.bytes.swap(0, Ordering::Relaxed);
            if bytes > 0 {
                count(caller, folder, bytes);
            }
            is_in_use
        });
        self.has_overflowed &= self.groups.len() >= GROUPS_PER_KIND_MAX;
    }

    pub(super) const fn has_overflowed(&self) -> bool {
        self.has_overflowed
    }

    /// Returns how many watches and streams each caller has in each folder.
    pub(super) fn loads(&self) -> Vec<(CallerId, Box<str>, Load)> {
        let load_of = |group: &Group| Load {
            watches: group.watches.load(Ordering::Relaxed),
            streams: group.streams.load(Ordering::Relaxed),
            ..Load::default()
        };
        let groups = self.groups.iter();
        groups.map(|((caller, folder), it)| (caller.clone(), folder.clone(), load_of(it))).collect()
    }
}

impl Group {
    const fn counter_of(&self, kind: OpenKind) -> &AtomicU64 {
        match kind {
            OpenKind::Watch => &self.watches,
            OpenKind::Stream => &self.streams,
        }
    }
}

impl Open {
    /// Counts `bytes` bytes as delivered.
    pub(crate) fn count_bytes(&self, bytes: u64) {
        self.group.bytes.fetch_add(bytes, Ordering::Relaxed);
    }
}

impl BodyObserver for Open {
    fn on_chunk(&self, bytes: usize) {
        self.count_bytes(bytes.try_into().unwrap_or_default());
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.group.counter_of(self.kind).fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_number_of_watches_takes_a_bounded_number_of_groups() {
        let mut groups = OpenGroups::default();
        let open = |number: u32| {
            let caller = CallerId::Address(number.to_be_bytes().into());
            groups.open(&caller, &format!("/registry/pods/{number}/"), OpenKind::Watch)
        };
        let watches: Vec<Open> = (0..20_000).map(open).collect();

        assert!(groups.has_overflowed() && groups.groups.len() <= 3 * GROUPS_PER_KIND_MAX + 1);
        assert_eq!(groups.loads().iter().map(|(.., load)| load.watches).sum::<u64>(), 20_000);
        drop(watches);
        groups.collect_bytes(|_, _, _| {});
        assert!(!groups.has_overflowed() && groups.groups.is_empty());
    }
}
