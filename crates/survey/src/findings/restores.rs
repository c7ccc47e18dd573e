//! Findings about restores that have failed, have missed later users, or differ between learners.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use paxosd_core::types::Role;

use super::words::{join_names, singular_or_plural};
use super::{ClusterView, Kind, finding};
use crate::ask::QueriedNode;
use crate::cluster::Finding;

impl ClusterView<'_> {
    /// Explains why no cluster has formed, if a restore has failed and no learner has data.
    pub(super) fn failed_restore_finding(&self) -> Option<Finding> {
        let mut states = self.with_role(Role::Learner).filter_map(QueriedNode::state);
        if states.any(|state| state.delivered_slot > Some(0)) {
            return None;
        }
        let failed = self
            .with_role(Role::Learner)
            .filter_map(|learner| Some((learner, learner.state()?.failed_restore.as_ref()?)));
        let (nodes, paths): (Vec<&QueriedNode>, Vec<&String>) = failed.unzip();
        let note = paths.first()?;
        let text = format!(
            "A restore has failed or is missing on {}, so the nodes refuse to form an empty \
             cluster.",
            join_names(&nodes)
        );
        let advice = format!(
            "Stop the nodes on {}, run the restore again, and start them. For an empty cluster, \
             delete {note} there instead, and restart them.",
            singular_or_plural(&nodes, "that machine", "these machines")
        );
        Some(finding(Kind::RestoreFailed, &nodes, text, advice))
    }

    /// Explains why no cluster has formed, if the old data of an empty learner has users that the
    /// restore has missed.
    pub(super) fn users_outdated_finding(&self) -> Option<Finding> {
        let mut proposers = self.with_role(Role::Proposer).filter_map(QueriedNode::state);
        let name = proposers.find_map(|state| state.later_users_at.as_ref())?;
        let learner = self.with_role(Role::Learner).find(|node| node.target.name == *name)?;
        let is_restored =
            |node: &&QueriedNode| node.state().is_some_and(|state| state.delivered_slot > Some(0));
        let restored: Vec<_> = self.with_role(Role::Learner).filter(is_restored).collect();
        let founder = &restored.first()?.target.name;
        let old_data = learner.state()?.old_data.join(" and ");
        let text = format!(
            "The new cluster does not form, because the old data of {name} has changes of users \
             that the restore has missed. A revoked user could come back."
        );
        let advice = format!(
            "Stop the nodes on the machine of {}, and move the restored learner's directory away. \
             Copy {old_data} from the machine of {name}, with the acceptor's directory beside it, \
             into a new subdirectory of the data directory of {founder}. As the user of the nodes, \
             run the restore there again, with `--name {founder}` and without --install. Then \
             start the nodes. To get the users of the backup instead, copy nothing and add \
             --users-as-saved.",
            join_names(&restored)
        );
        Some(finding(Kind::UsersOutdated, &[learner], text, advice))
    }

    /// Explains why no cluster has formed, if learners were restored from different backups or with
    /// different options.
    pub(super) fn restores_differ_finding(&self) -> Option<Finding> {
        let restored = || self.with_role(Role::Learner).filter(|it| restore_inputs(it).is_some());
        // Advise keeping the learner that knows the most revocations.
        let first = restored().min_by_key(|learner| Reverse(version_of_later_users(learner)))?;
        let expected = restore_inputs(first)?;
        let others: Vec<&QueriedNode> =
            restored().filter(|learner| restore_inputs(learner) != Some(expected)).collect();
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
            "One restored learner is enough. To keep the restore of {}, stop {}, move {} away, and \
             start {} again.",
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

/// Returns the version of the users that the restore of `learner` has taken from later data.
fn version_of_later_users(learner: &QueriedNode) -> Option<u64> {
    restore_inputs(learner)?.get("the table of users")?.strip_prefix("version ")?.parse().ok()
}
