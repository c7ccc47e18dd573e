//! Reads from the end of an archive what later happened to a cluster: changes of its members and
//! users, and whether it is still running.

use std::collections::BTreeSet;
use std::io::{self, Read};

use super::objects::{BASE_RESPONSE_NUMBER, ResponseDownload};
use super::replay::read_next_entries;
use super::{Bucket, Catalog, Head, Span};
use crate::backup::{Contents, MAGIC, read_part};
use crate::kv::Request;
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, Operation, Slot};

/// The suffix of the name of a *drill*: a cluster that exists only to test a restore.
pub const DRILL: &str = "-drill";

/// A cluster whose archive was written this recently counts as still running.
const RUNNING_CLUSTER_SILENCE_MS_MAX: u64 = 120_000;

/// The changes, other than to the data, that a restore to an earlier moment would undo.
#[derive(Debug, Default)]
pub struct LaterChanges {
    /// The newest epoch (cluster membership) that the archive records after the restored moment.
    pub epoch: Option<Epoch>,
    /// The users and roles that have lost or changed a secret or a permission.
    pub users: BTreeSet<String>,
}

impl Catalog {
    /// Returns the changes of members and users that the archive has for `cluster` after `slot`, as
    /// far as it can be read. This only scans the commands, and does not apply them.
    pub fn changes_after(&self, bucket: &impl Bucket, cluster: u64, slot: Slot) -> LaterChanges {
        let end = |span: &Span| span.last.as_ref().map(|head| head.tip.slot);
        let own =
            self.spans.iter().filter(|span| span.chain.cluster == cluster && span.first.is_some());
        let mut later: Vec<_> = own.filter(|span| end(span) > Some(slot)).collect();
        later.sort_by_key(|span| end(span));
        let mut changes = LaterChanges::default();
        for Span { chain, .. } in later {
            let increments = chain
                .objects
                .iter()
                .filter(|(object_id, _)| object_id.response_number != BASE_RESPONSE_NUMBER);
            let mut responses = chain
                .last_object_of_each_response()
                .map(|last| ResponseDownload::new(bucket, &chain.name, last));
            let base = responses.next().and_then(|mut base| epoch_of_base(&mut base));
            changes.epoch = base.or(changes.epoch);
            let names = increments.map(|(object_id, size)| (object_id.name_in(&chain.name), *size));
            bucket.fetch_ahead(names.collect());
            responses
                .try_for_each(|mut increment| changes.scan_increment(&mut increment, slot))
                .ok();
        }
        changes
    }

    /// Checks whether the cluster that `own` describes is a restored copy of a cluster in this
    /// archive. If so, returns the last archived state of the original. The copy must not write
    /// into the archive, or every later restore would have to choose between two clusters.
    #[must_use]
    pub fn original_of(&self, own: &Head) -> Option<&Head> {
        let mut ends = self.spans.iter().flat_map(|it| &it.last);
        let is_new = self.spans.iter().all(|span| span.chain.cluster != own.tip.cluster);
        ends.find(|other| is_new && is_restored_copy(own, other) && !planted(Bug::ArchiveTheDrill))
    }
}

/// Returns whether the cluster with this `name` is a drill, which exists only to test a restore.
#[must_use]
pub fn is_drill(name: &str) -> bool {
    name.ends_with(DRILL)
}

/// Returns whether the cluster of `own` is a restored copy of the cluster of `other`. A trial
/// restore (a drill) is recognised by its name. Any other copy has the same name as the original
/// and was restored later, while the original has continued to write and is still running.
fn is_restored_copy(own: &Head, other: &Head) -> bool {
    // A cluster that runs with etcd's flags derives its name from the names of its first members,
    // so a restore may change the cluster's name.
    let have_same_name =
        own.name == other.name || [own, other].iter().all(|head| head.name.starts_with("etcd-"));
    let is_original_running =
        own.jumped_ms < other.at_ms && own.at_ms < other.at_ms + RUNNING_CLUSTER_SILENCE_MS_MAX;
    is_drill(&own.name) && own.name != other.name
        || have_same_name && own.jumped_ms > other.jumped_ms && is_original_running
}

/// Reads the cluster's epoch from the start of a full backup. `None` if that fails.
fn epoch_of_base(base: &mut impl Read) -> Option<Epoch> {
    Head::read(base).ok()?;
    base.read_exact(&mut [0; MAGIC.len()]).ok()?;
    Some(Contents::decode(read_part(base, &mut 0).ok()?).ok()?.epoch)
}

impl LaterChanges {
    /// Records the epochs in one increment, and its changes of users in slots after `after`.
    fn scan_increment(&mut self, increment: &mut impl Read, after: Slot) -> io::Result<()> {
        Head::read(increment)?;
        while let Some(entries) = read_next_entries(increment)? {
            for entry in &entries {
                for command in entry.batch.commands().map_while(Result::ok) {
                    let (_, operation) = command.operation.split();
                    if let Operation::Seal { epoch } = operation {
                        self.epoch = Some(epoch);
                    } else if let Operation::Keys { request } = operation
                        && entry.slot > after
                        && let Ok(Request::Users(edit)) = Request::decode(request)
                    {
                        self.users.extend(edit.restricted_user_or_role().cloned());
                    }
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Index, Revision};

    #[test]
    fn only_a_drill_or_the_copy_of_a_running_cluster_is_kept_out() {
        let head = |name: &str, jumped_s: u64, at_s: u64| Head {
            tip: "0.0.0.0.0".parse().unwrap(),
            name: name.to_owned(),
            index: Index::ZERO,
            revision: Revision::ZERO,
            at_ms: 1000 * at_s,
            jumped_ms: 1000 * jumped_s,
        };
        let old = head("a", 0, 1000);
        assert!(
            is_restored_copy(&head("a-drill", 5000, 5001), &old)
                && is_restored_copy(&head("a", 900, 1010), &old)
        );
        assert!(is_restored_copy(&head("etcd-2", 900, 1010), &head("etcd-1", 0, 1000)));
        // These are not copies: a restore after a disaster, a restore after a move, and two
        // clusters that only share the archive.
        for own in [("a", 1005, 1010), ("a", 900, 1200), ("a", 0, 1010), ("b", 900, 1010)] {
            assert!(!is_restored_copy(&head(own.0, own.1, own.2), &old), "{own:?}");
        }
    }
}
