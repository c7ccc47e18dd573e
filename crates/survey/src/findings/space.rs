//! Findings about a store or a disk that is full or nearly full, and about machines that are too
//! small for the store.

use paxosd_core::types::Role;

use super::words::{all_of, verb};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::AskedNode;
use crate::capacity::{KeyStore, Shortage};
use crate::cluster::{Finding, Severity};

impl ClusterView<'_> {
    pub(super) fn space(&self, found: &mut Findings) {
        found.certain.extend(self.disks_full());
        let mut add = |nodes: &[&AskedNode], Shortage { kind, text, advice, value }| {
            found.certain.push(finding(kind, nodes, text, advice).with_value(value));
        };
        if let Some(shortage) = self.key_store().and_then(|keys| keys.shortage()) {
            add(&[], shortage);
        }
        for seen in self.nodes {
            let Some(state) = seen.state() else { continue };
            for shortage in state.capacity.machine_shortages(&seen.target.name) {
                if shortage.kind != Kind::DiskFilling || !state.files.is_full {
                    add(&[seen], shortage);
                }
            }
        }
    }

    /// Returns whether full disks make the leader refuse writes that add data. This must match the
    /// rule that the leader applies.
    pub(super) fn are_disks_full(&self) -> bool {
        [Role::Acceptor, Role::Learner].into_iter().any(|role| {
            let members = || self.with_role(role).filter(|seen| seen.target.votes);
            let open = members().filter(|seen| seen.state().is_some() && !is_full(seen)).count();
            members().any(is_full) && open <= members().count() / 2
        })
    }

    fn disks_full(&self) -> Option<Finding> {
        let full: Vec<&AskedNode> = self.nodes.iter().filter(|seen| is_full(seen)).collect();
        let (severity, consequence) = if self.are_disks_full() {
            (Severity::Error, "Writes that add data are refused. Reads and backups work.")
        } else {
            (Severity::Warning, "Writes go on, because enough other nodes have space.")
        };
        let text = format!(
            "The {} of {} {} full, except for a reserve. {consequence}",
            verb(&full, "disk", "disks"),
            all_of(&full),
            verb(&full, "is", "are")
        );
        let advice = "Enlarge the disk, or delete files of other programs. Or lower \
                      `learner.retain_bytes`, or delete keys and then compact their history. The \
                      nodes continue by themselves. Never delete their files.";
        (!full.is_empty())
            .then(|| Finding { severity, ..finding(Kind::DiskFull, &full, text, advice) })
    }

    /// Returns the store's size, as reported by the learner that is furthest ahead.
    pub(crate) fn key_store(&self) -> Option<KeyStore> {
        let states = self.nodes.iter().filter_map(AskedNode::state);
        let stores = states.filter_map(|state| Some((state.delivered_slot, state.capacity.keys?)));
        stores.max_by_key(|(slot, _)| *slot).map(|(_, keys)| keys)
    }
}

fn is_full(seen: &AskedNode) -> bool {
    seen.state().is_some_and(|state| state.files.is_full)
}
