//! Findings about a store or a disk that is full or nearly full, and about machines that are too
//! small for the store.

use paxosd_core::types::Role;

use super::words::{join_names, singular_or_plural};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::QueriedNode;
use crate::capacity::{KeyStore, Shortage};
use crate::cluster::{Finding, Severity};

impl ClusterView<'_> {
    /// Reports disks that are full or nearly full, and a key-value store that is near its quota.
    pub(super) fn check_space(&self, found: &mut Findings) {
        found.confirmed.extend(self.disks_full_finding());
        let mut add = |nodes: &[&QueriedNode], Shortage { kind, text, advice, value }| {
            found.confirmed.push(finding(kind, nodes, text, advice).with_value(value));
        };
        if let Some(shortage) = self.newest_key_store_usage().and_then(|keys| keys.shortage()) {
            add(&[], shortage);
        }
        for node in self.nodes {
            let Some(state) = node.state() else { continue };
            for shortage in state.capacity.machine_shortages(&node.target.name) {
                if shortage.kind != Kind::DiskFilling || !state.files.is_full {
                    add(&[node], shortage);
                }
            }
        }
    }

    /// Returns whether full disks make the leader refuse writes that add data. This must match the
    /// rule that the leader applies.
    pub(super) fn do_full_disks_block_writes(&self) -> bool {
        [Role::Acceptor, Role::Learner].into_iter().any(|role| {
            let members = || self.with_role(role).filter(|node| node.target.votes);
            let open =
                members().filter(|node| node.state().is_some() && !is_disk_full(node)).count();
            members().any(is_disk_full) && open <= members().count() / 2
        })
    }

    fn disks_full_finding(&self) -> Option<Finding> {
        let full: Vec<&QueriedNode> = self.nodes.iter().filter(|node| is_disk_full(node)).collect();
        let (severity, consequence) = if self.do_full_disks_block_writes() {
            (Severity::Error, "Writes that add data are refused. Reads and backups work.")
        } else {
            (Severity::Warning, "Writes go on, because enough other nodes have space.")
        };
        let text = format!(
            "The {} of {} {} full, except for a reserve. {consequence}",
            singular_or_plural(&full, "disk", "disks"),
            join_names(&full),
            singular_or_plural(&full, "is", "are")
        );
        let advice = "Enlarge the disk, or delete files of other programs. Or lower \
                      `learner.retain_bytes`, or delete keys and then compact their history. The \
                      nodes continue by themselves. Never delete their files.";
        (!full.is_empty())
            .then(|| Finding { severity, ..finding(Kind::DiskFull, &full, text, advice) })
    }

    /// Returns the store's size, as reported by the learner that is furthest ahead.
    pub(crate) fn newest_key_store_usage(&self) -> Option<KeyStore> {
        let states = self.nodes.iter().filter_map(QueriedNode::state);
        let stores = states.filter_map(|state| Some((state.delivered_slot, state.capacity.keys?)));
        stores.max_by_key(|(slot, _)| *slot).map(|(_, keys)| keys)
    }
}

fn is_disk_full(node: &QueriedNode) -> bool {
    node.state().is_some_and(|state| state.files.is_full)
}
