//! Findings about restores that have failed, or that differ between learners.

use std::collections::BTreeMap;

use paxosd_core::types::Role;

use super::words::{join_names, singular_or_plural};
use super::{ClusterView, Kind, finding};
use crate::ask::QueriedNode;
use crate::cluster::Finding;

impl ClusterView<'_> {
    /// Returns a warning if learners have started without data after a failed restore.
    pub(super) fn failed_restore_finding(&self) -> Option<Finding> {
        let failed = self
            .with_role(Role::Learner)
            .filter_map(|learner| Some((learner, learner.state()?.failed_restore.as_ref()?)));
        let (nodes, paths): (Vec<&QueriedNode>, Vec<&String>) = failed.unzip();
        let note = paths.first()?;
        let text = format!(
            "A restore has failed, and {} then started without data. The cluster may lack its \
             keys, values and users.",
            join_names(&nodes)
        );
        let advice = format!(
            "Stop all nodes, move the directories of the acceptors and learners away, and restore \
             again. If the cluster does not need that data, delete {note} on {}.",
            singular_or_plural(&nodes, "that machine", "these machines")
        );
        Some(finding(Kind::RestoreFailed, &nodes, text, advice))
    }

    /// Explains why no cluster has formed, if learners were restored from different backups or with
    /// different options.
    pub(super) fn restores_differ_finding(&self) -> Option<Finding> {
        let mut restored = self.with_role(Role::Learner).filter(|it| restore_inputs(it).is_some());
        let first = restored.next()?;
        let expected = restore_inputs(first)?;
        let others: Vec<&QueriedNode> =
            restored.filter(|learner| restore_inputs(learner) != Some(expected)).collect();
        let second = others.first()?;
        let found = restore_inputs(second)?;
        let differences: Vec<String> = expected
            .iter()
            .filter_map(|(input, value)| {
                let other = found.get(input).filter(|other| *other != value)?;
                Some(format!(
                    "{input} is {value} on {}, and {other} on {}",
                    first.target.name, second.target.name
                ))
            })
            .collect();
        let text = format!(
            "The new cluster cannot form, because its learners were restored differently: {}.",
            differences.join("; ")
        );
        let advice = format!(
            "One restored learner is enough, and `auto` gives each restore another number. To keep \
             the restore of {}, stop {}, move {} away, and start {} again.",
            first.target.name,
            join_names(&others),
            singular_or_plural(&others, "its directory", "their directories"),
            singular_or_plural(&others, "it", "them"),
        );
        Some(finding(Kind::NotFormed, &[], text, advice))
    }
}

/// Returns the backup and the options with which `learner` was restored, if it reports them.
fn restore_inputs(learner: &QueriedNode) -> Option<&BTreeMap<String, String>> {
    Some(&learner.state()?.restored_with).filter(|inputs| !inputs.is_empty())
}
