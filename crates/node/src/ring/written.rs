//! Summarizes which values and keys a slot has written, for the log event that reports the slot's
//! delivery.

use std::fmt;

use paxosd_core::paxos::state_machine::Delivered;
use paxosd_core::types::Revision;

/// How many bytes of a key are shown in the event that describes a delivered slot.
const SHOWN_KEY_BYTES_MAX: usize = 48;

/// A summary of what a slot has written: values that it appended to the list, and changed keys.
#[derive(Debug, Clone)]
pub(super) struct SlotWrites {
    /// How many values the slot has appended to the list.
    pub(super) value_count: u64,
    /// The slot's changes to the key-value store, or `None` if it has changed no key.
    pub(super) keys: Option<Box<ChangedKeys>>,
}

/// The changes of keys in a slot.
#[derive(Debug, Clone)]
pub(super) struct ChangedKeys {
    /// The revision of the key-value store after the slot.
    pub(super) revision: Revision,
    /// How many changes of keys the slot has made.
    count: usize,
    /// The beginning of the first changed key. It is a copy, because a reference would keep the
    /// key's value in memory for as long as the event is buffered.
    first_key_prefix: Vec<u8>,
    /// Whether the slot's first change has deleted its key, instead of writing it.
    is_first_change_deletion: bool,
}

impl SlotWrites {
    /// Summarizes what the `delivered` slot has written.
    pub(super) fn from_delivered(delivered: &Delivered) -> Self {
        let value_count = delivered.last_index.next().beyond(delivered.first_index);
        let keys = || {
            let first = &delivered.changes.iter().find_map(|changes| changes.events.first())?.entry;
            Some(Box::new(ChangedKeys {
                revision: delivered.changes.last()?.revision,
                count: delivered.changes.iter().map(|changes| changes.events.len()).sum(),
                first_key_prefix: first
                    .key()
                    .as_bytes()
                    .iter()
                    .copied()
                    .take(SHOWN_KEY_BYTES_MAX + 1)
                    .collect(),
                is_first_change_deletion: first.is_deletion(),
            }))
        };
        Self { value_count, keys: keys() }
    }
}

impl fmt::Display for ChangedKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = if self.is_first_change_deletion { "deletes" } else { "writes" };
        let shown =
            self.first_key_prefix.get(..SHOWN_KEY_BYTES_MAX).unwrap_or(&self.first_key_prefix);
        let cut = if shown.len() < self.first_key_prefix.len() { "…" } else { "" };
        write!(f, "{verb} {}{cut}", String::from_utf8_lossy(shown).escape_debug())?;
        if self.count > 1 {
            write!(f, " and changes {} more", self.count - 1)?;
        }
        write!(f, ", revision {}", self.revision)
    }
}
