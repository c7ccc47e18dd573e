//! What the end of an archive says about its clusters: their members, users, and whether they run.

use std::collections::BTreeSet;
use std::io::{self, Read};

use super::objects::{BASE, Download, next_part};
use super::replay::next_slots;
use super::{Bucket, Catalog, Head, Span};
use crate::backup::{Contents, MAGIC};
use crate::kv::Request;
use crate::types::{Bug, Epoch, Operation, Slot, planted};

/// Ends the name of a cluster that only tries a restore.
pub const DRILL: &str = "-drill";

/// A cluster that has written so recently still runs.
const RUNNING_MS: u64 = 120_000;

/// What a restore to an earlier moment takes back, besides the data.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct LaterChanges {
    /// The last epoch.
    pub epoch: Option<Epoch>,
    /// The users and roles that have lost or changed a secret or a permission.
    pub users: BTreeSet<String>,
}

impl Catalog {
    /// The changes of `cluster` after `slot`, as far as its chains can be read. It replays nothing.
    #[doc(hidden)]
    pub fn changes_after(&self, bucket: &impl Bucket, cluster: u64, slot: Slot) -> LaterChanges {
        let end = |span: &Span| span.last.as_ref().map(|head| head.tip.slot);
        let own = self.spans.iter().filter(|it| it.chain.cluster == cluster && it.first.is_some());
        let mut later: Vec<_> = own.filter(|it| end(it) > Some(slot)).collect();
        later.sort_by_key(|it| end(it));
        let mut changes = LaterChanges::default();
        for Span { chain, .. } in later {
            let increments = chain.objects.iter().filter(|(place, _)| place.response != BASE);
            let mut responses = chain.responses().map(|it| Download::new(bucket, &chain.name, it));
            let base = responses.next().and_then(|mut it| epoch_of_base(&mut it));
            changes.epoch = base.or(changes.epoch);
            let names = increments.map(|(it, size)| (it.name_in(&chain.name), *size));
            bucket.fetch_ahead(names.collect());
            responses.try_for_each(|mut it| changes.follow(&mut it, slot)).ok();
        }
        changes
    }

    /// The end of another cluster to which this archive belongs, if the cluster of `own` is only a
    /// copy of it. A second cluster would make each restore ask which one is meant.
    #[doc(hidden)]
    #[must_use]
    pub fn original_of(&self, own: &Head) -> Option<&Head> {
        let mut ends = self.spans.iter().flat_map(|it| &it.last);
        let is_new = self.spans.iter().all(|it| it.chain.cluster != own.tip.cluster);
        ends.find(|other| is_new && is_copy(own, other) && !planted(Bug::ArchiveTheDrill))
    }
}

/// Whether the cluster with this `name` only tries a restore.
#[doc(hidden)]
#[must_use]
pub fn is_drill(name: &str) -> bool {
    name.ends_with(DRILL)
}

/// A drill says so. Any other copy was restored later, and its original has written on since.
fn is_copy(own: &Head, other: &Head) -> bool {
    // With etcd's flags, the name follows from the first members, so a restore may change it.
    let are_namesakes =
        own.name == other.name || [own, other].iter().all(|it| it.name.starts_with("etcd-"));
    let has_written_on = own.jumped_ms < other.at_ms && own.at_ms < other.at_ms + RUNNING_MS;
    is_drill(&own.name) && own.name != other.name
        || are_namesakes && own.jumped_ms > other.jumped_ms && has_written_on
}

fn epoch_of_base(base: &mut impl Read) -> Option<Epoch> {
    Head::read(base).ok()?;
    base.read_exact(&mut [0; MAGIC.len()]).ok()?;
    Some(Contents::decode(next_part(base).ok()?.1)?.epoch)
}

impl LaterChanges {
    fn follow(&mut self, increment: &mut impl Read, after: Slot) -> io::Result<()> {
        Head::read(increment)?;
        while let Some(entries) = next_slots(increment)? {
            for entry in &entries {
                for command in entry.batch.commands().map_while(Result::ok) {
                    let (_, operation) = command.operation.split();
                    if let Operation::Seal { epoch } = operation {
                        self.epoch = Some(epoch);
                    } else if let Operation::Keys { request } = operation
                        && entry.slot > after
                        && let Ok(Request::Users(edit)) = Request::decode(request)
                    {
                        self.users.extend(edit.restricts().cloned());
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
            is_copy(&head("a-drill", 5000, 5001), &old) && is_copy(&head("a", 900, 1010), &old)
        );
        assert!(is_copy(&head("etcd-2", 900, 1010), &head("etcd-1", 0, 1000)));
        // After a disaster, after a move, and two clusters that only share the archive.
        for own in [("a", 1005, 1010), ("a", 900, 1200), ("a", 0, 1010), ("b", 900, 1010)] {
            assert!(!is_copy(&head(own.0, own.1, own.2), &old), "{own:?}");
        }
    }
}
