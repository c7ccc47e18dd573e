//! What an import has done, for people and as JSON.

use std::collections::BTreeSet;

use paxosd_etcd::messages::KeyValue;
use serde::Serialize;

use crate::output::count_with_noun;

/// At most this many bytes of a key's name are shown.
const SHOWN_KEY_BYTES_MAX: usize = 200;

/// The counts of an import, or of a dry run. `--output json` prints these fields.
#[derive(Debug, Default, Serialize)]
pub(super) struct Summary {
    /// The revision at which the file was saved, or 0 for JSON lines.
    pub(super) revision: u64,
    /// Whether the file is a snapshot of etcd.
    #[serde(skip)]
    pub(super) is_from_etcd: bool,
    /// The revision to which the import raised the cluster's store before writing any key, or
    /// `None` if it did not raise the revision.
    pub(super) raised_to: Option<u64>,
    /// The number of keys that were created.
    pub(super) imported: u64,
    /// The total size of the names and values of the created keys.
    pub(super) bytes: usize,
    /// The number of keys that already existed with the same value and lease.
    pub(super) unchanged: u64,
    /// The number of existing keys that differed from the file, and were overwritten.
    pub(super) replaced: u64,
    /// The number of existing keys that differ from the file, and were not overwritten.
    pub(super) kept: u64,
    /// The number of keys that were not written, because their lease has expired.
    pub(super) expired: u64,
    /// The number of keys that were not written, because the file names their lease without its
    /// TTL, and the cluster does not have that lease.
    pub(super) unknown_lease: u64,
    /// The number of keys of locks and elections that were not written.
    pub(super) locks: u64,
    /// Keys that are too large for the cluster.
    pub(super) left_out: Vec<OversizedKey>,
    /// The ids of the imported leases, including those without keys.
    pub(super) leases: BTreeSet<i64>,
    /// The leases that already existed in the cluster. The import does not renew them.
    pub(super) existing_leases: BTreeSet<i64>,
}

/// A key that is too large.
#[derive(Debug, Serialize)]
pub(super) struct OversizedKey {
    /// The key, truncated to `SHOWN_KEY_BYTES_MAX`.
    key: String,
    /// The size in bytes of the request that would write the key.
    request_bytes: usize,
}

impl Summary {
    /// Counts a new key.
    pub(super) fn record_imported_key(&mut self, key: &KeyValue) {
        self.imported += 1;
        self.bytes += key.key.len() + key.value.len();
    }

    /// Records that `key` is skipped, because its request of `request_bytes` is too long.
    pub(super) fn record_oversized_key(&mut self, key: &KeyValue, request_bytes: usize) {
        self.left_out.push(OversizedKey { key: truncated_key_name(key), request_bytes });
    }

    /// Returns a message that lists the keys that are too large, and a hint. Returns `None` if
    /// there are no such keys.
    pub(super) fn oversized_keys_message_and_hint(&self) -> Option<(String, String)> {
        let bytes_max = self.left_out.iter().map(|it| it.request_bytes).max()?;
        let names: Vec<&str> = self.left_out.iter().map(|it| it.key.as_str()).collect();
        let message = format!("too large for the cluster:\n  {}", names.join("\n  "));
        let hint = format!("raise limits.request_bytes to {bytes_max}, and import the file again");
        Some((message, hint))
    }

    pub(super) fn to_text(&self, is_dry: bool) -> String {
        let Self { revision, imported, bytes, unchanged, replaced, kept, leases, .. } = self;
        let verb = if is_dry { "would import" } else { "imported" };
        let from =
            if *revision > 0 { format!(", from revision {revision}") } else { String::new() };
        let mut lines = vec![format!(
            "{verb} {} with {} KiB{from}",
            count_with_noun(*imported, "key"),
            bytes.div_ceil(1024),
        )];
        if *unchanged > 0 {
            lines
                .push(format!("{} had the same value already", count_with_noun(*unchanged, "key")));
        }
        if *replaced > 0 {
            lines.push(format!(
                "{} had another value or lease, which was replaced",
                count_with_noun(*replaced, "key")
            ));
        }
        if *kept > 0 {
            let kept = count_with_noun(*kept, "key");
            lines.push(format!("{kept} with another value or lease stayed; see --overwrite"));
        }
        if self.expired > 0 {
            let expired = count_with_noun(self.expired, "key");
            lines.push(format!("{expired} left out, because the lease has ended"));
        }
        if self.locks > 0 {
            let locks = count_with_noun(self.locks, "key");
            lines.push(format!(
                "{locks} of locks left out, because they may have been released; see --with-locks"
            ));
        }
        // Print lease ids as the source of the import shows them: hexadecimal for a snapshot of
        // etcd, like etcdctl, and otherwise decimal, like `paxosd leases`.
        let shown = |id: &i64| if self.is_from_etcd { format!("{id:x}") } else { id.to_string() };
        let new = leases - &self.existing_leases;
        for (ids, time) in [(&new, "the full time"), (&self.existing_leases, "the time left")] {
            if !ids.is_empty() {
                let count = count_with_noun(u64::try_from(ids.len()).unwrap_or(u64::MAX), "lease");
                let ids = ids.iter().map(shown).collect::<Vec<_>>().join(", ");
                lines.push(format!(
                    "{count} with {time}; without a renewal, the keys end with it: {ids}"
                ));
            }
        }
        lines.join("\n")
    }
}

/// Returns the name of `key` for messages: escaped, and truncated to `SHOWN_KEY_BYTES_MAX`.
pub(super) fn truncated_key_name(key: &KeyValue) -> String {
    let shown = key.key.get(..SHOWN_KEY_BYTES_MAX).unwrap_or(&key.key);
    let more = if shown.len() < key.key.len() { "..." } else { "" };
    format!("{}{more}", String::from_utf8_lossy(shown).escape_debug())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_says_what_became_of_each_key() {
        let summary = Summary {
            revision: 70,
            is_from_etcd: true,
            imported: 1,
            bytes: 2000,
            unchanged: 2,
            replaced: 3,
            kept: 4,
            leases: [255, 7].into(),
            ..Summary::default()
        };
        let expected = "\
            imported 1 key with 2 KiB, from revision 70\n\
            2 keys had the same value already\n\
            3 keys had another value or lease, which was replaced\n\
            4 keys with another value or lease stayed; see --overwrite\n\
            2 leases with the full time; without a renewal, the keys end with it: 7, ff";
        assert_eq!(summary.to_text(false), expected);
        let of_backup = Summary { is_from_etcd: false, ..summary };
        assert!(of_backup.to_text(false).ends_with("the keys end with it: 7, 255"));
        let empty = Summary { revision: 1, ..Summary::default() };
        assert_eq!(empty.to_text(true), "would import 0 keys with 0 KiB, from revision 1");
    }
}
