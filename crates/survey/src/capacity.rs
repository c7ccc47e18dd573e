//! Warnings about a full store, a full disk or too little memory. A node logs these warnings
//! itself, and they also appear in the cluster's status report.

use paxosd_core::kv::LEASE_BYTES;
use serde::{Deserialize, Serialize};

use super::Kind;

/// The store or a disk counts as nearly full at this percentage or above.
const NEARLY_FULL_PERCENT: u64 = 80;

/// If leases take at least this percentage of the key-value store, the warning about a full store
/// names them as a cause.
const BLAME_LEASES_FROM_PERCENT: u64 = 10;

/// The advice for a key-value store that is full, or nearly full, of keys.
const FREE_KEYS_ADVICE: &str = "Delete keys, or raise `keys.max_bytes` if the learners have the \
    memory. `paxosd keys usage` shows what fills the store.";
/// The advice for a key-value store in which leases take much of the space.
const FREE_LEASES_ADVICE: &str = "A program may leak leases. `paxosd leases prune` ends those \
    without keys, and `paxosd keys usage` shows what else fills the store.";

/// The memory that a learner needs in addition to its store; see docs/operate/sizing.md.
const MEMORY_BESIDES_STORE_BYTES: u64 = 200 << 20;

/// The memory that a learner needs for its store, as a percentage of `keys.max_bytes`.
const MEMORY_NEEDED_PERCENT_OF_QUOTA: u64 = 140;
/// The disk space that a learner needs, as a percentage of `keys.max_bytes`.
const DISK_NEEDED_PERCENT_OF_QUOTA: u64 = 500;

/// The size of a node's store, disk and memory. Older nodes report none of these.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Capacity {
    /// The store of a learner.
    pub keys: Option<KeyStore>,
    /// The disk of an acceptor or a learner.
    pub disk: Option<Disk>,
    /// The memory that the process may use, in bytes.
    pub memory_bytes: Option<u64>,
}

/// The size of the key-value store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct KeyStore {
    /// How many keys there are.
    pub count: u64,
    /// How many leases there are.
    pub leases: u64,
    /// The newest revision.
    pub revision: u64,
    /// The first revision that can be read and watched.
    pub compacted_revision: u64,
    /// The bytes of keys, values and leases.
    pub bytes: u64,
    /// The limit for `bytes`: `keys.max_bytes` minus the space that is reserved for the history.
    pub bytes_max: u64,
    /// The bytes of the history, which holds the older revisions of keys.
    pub history_bytes: u64,
    /// The value of the setting `keys.max_bytes` that the cluster currently applies.
    pub total_bytes_max: u64,
    /// Whether large writes are refused.
    pub is_full: bool,
}

/// The size of the list of values, as one learner has it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ListSize {
    /// How many values the learner keeps. Indices that a restore has skipped do not count.
    pub values: u64,
    /// The size of the learner's log on disk. The log has these values, and recent writes of keys.
    pub log_bytes: u64,
}

/// The file system with the directory of a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Disk {
    /// The bytes that the node can still write.
    pub free_bytes: u64,
    /// The used and the free bytes together. Excludes the space that is reserved for root.
    pub size_bytes: u64,
}

/// A warning that the store, a disk or the memory is too full or too small.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    /// The kind under which the cluster report lists this warning.
    pub kind: Kind,
    /// What is wrong.
    pub text: String,
    /// What to do.
    pub advice: &'static str,
    /// The number that `text` mentions, for scripts: how full the store or disk is in percent, or
    /// the MiB that are needed.
    pub value: u64,
}

impl Capacity {
    /// Returns the warnings about the disk and the memory of the node `name`.
    pub fn machine_shortages(&self, name: &str) -> impl Iterator<Item = Shortage> + use<> {
        let filling = self.disk.and_then(|disk| disk.shortage(name));
        let too_small = |kind, what: &str, has: u64, needed: u64| {
            (has < needed).then(|| Shortage {
                kind,
                text: format!(
                    "When the store is full, {name} may need {} of {what}, but it has {}.",
                    size(needed),
                    size(has)
                ),
                advice: "Give it more, or lower `keys.max_bytes`.",
                value: needed >> 20,
            })
        };
        let bytes_max = self.keys.map(|keys| keys.total_bytes_max);
        let memory = self.memory_bytes.zip(bytes_max).and_then(|(has, bytes_max)| {
            too_small(Kind::MemoryTooSmall, "memory", has, memory_needed(bytes_max))
        });
        let disk = self.disk.zip(bytes_max).and_then(|(disk, bytes_max)| {
            too_small(
                Kind::DiskTooSmall,
                "disk",
                disk.size_bytes,
                bytes_max / 100 * DISK_NEEDED_PERCENT_OF_QUOTA,
            )
        });
        [filling, memory, disk].into_iter().flatten()
    }
}

impl KeyStore {
    /// Returns a warning if the store is full or nearly full.
    #[must_use]
    pub fn shortage(&self) -> Option<Shortage> {
        let value = percent(self.bytes, self.bytes_max);
        let lease_bytes = self.leases.saturating_mul(LEASE_BYTES).min(self.bytes);
        let [all, keys, leases, most] =
            [self.bytes, self.bytes - lease_bytes, lease_bytes, self.bytes_max].map(size);
        let (taken, advice) = if percent(lease_bytes, self.bytes) < BLAME_LEASES_FROM_PERCENT {
            (format!("the keys take {all} of {most}"), FREE_KEYS_ADVICE)
        } else {
            (
                format!("{} leases take {leases} of {most}, and the keys {keys}", self.leases),
                FREE_LEASES_ADVICE,
            )
        };
        let (kind, text) = if self.is_full {
            (
                Kind::StoreFull,
                format!("The store is full, and refuses writes that do not fit: {taken}."),
            )
        } else {
            (Kind::StoreFilling, format!("The store is {value}% full: {taken}."))
        };
        (value >= NEARLY_FULL_PERCENT).then_some(Shortage { kind, text, advice, value })
    }
}

impl Disk {
    /// Returns a warning if this disk, which belongs to the node `name`, is nearly full.
    fn shortage(self, name: &str) -> Option<Shortage> {
        let value = percent(self.size_bytes.saturating_sub(self.free_bytes), self.size_bytes);
        (value >= NEARLY_FULL_PERCENT).then(|| Shortage {
            kind: Kind::DiskFilling,
            text: format!(
                "The disk of {name} is {value}% full: {} are free.",
                size(self.free_bytes)
            ),
            advice: "Full disks refuse writes. Enlarge the disk, or delete other files.",
            value,
        })
    }
}

/// Returns the bytes of memory that a learner may need if `keys.max_bytes` is `bytes_max`.
#[must_use]
pub const fn memory_needed(bytes_max: u64) -> u64 {
    bytes_max / 100 * MEMORY_NEEDED_PERCENT_OF_QUOTA + MEMORY_BESIDES_STORE_BYTES
}

/// Returns `part` as a percentage of `whole`, rounded down, or 0 if `whole` is 0.
fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100).checked_div(whole).unwrap_or(0)
}

/// Formats `bytes` for people, in the largest binary unit that gives a number of at least ten.
#[must_use]
pub fn size(bytes: u64) -> String {
    let units = [(30, "GiB"), (20, "MiB"), (10, "KiB")];
    let (shift, unit) =
        units.into_iter().find(|(shift, _)| bytes >> shift >= 10).unwrap_or((0, "bytes"));
    format!("{} {unit}", bytes >> shift)
}
