//! The finding about machines that were set up to join a cluster, but do not find it.

use paxosd_core::types::Role;

use super::words::{join_names, singular_or_plural};
use super::{ClusterView, Kind, finding};
use crate::ask::QueriedNode;
use crate::cluster::Finding;

impl ClusterView<'_> {
    /// Explains why no cluster has formed, if learners are waiting to join an existing cluster and
    /// no learner has restored a backup.
    pub(super) fn cluster_not_found_finding(&self) -> Option<Finding> {
        let states = || {
            self.with_role(Role::Learner).filter_map(|learner| Some((learner, learner.state()?)))
        };
        if states().any(|(_, state)| state.delivered_slot > Some(0)) {
            return None;
        }
        let waiting =
            states().filter_map(|(node, state)| Some((node, state.join_marker.as_ref()?)));
        let (nodes, markers): (Vec<&QueriedNode>, Vec<&String>) = waiting.unzip();
        let marker = markers.first()?;
        let text = format!(
            "{} {} made to join a cluster, but no node that answers knows it.",
            join_names(&nodes),
            singular_or_plural(&nodes, "was", "were")
        );
        let advice = format!(
            "Start the machines that have the data. If the file lacks them, list them again on all \
             machines until the new ones are members. If the data is lost, restore a backup; \
             after `paxosd init --restore`, that step is still missing. For an empty cluster, \
             delete {marker} and its like on the other machines, and restart."
        );
        Some(finding(Kind::NotFormed, &nodes, text, advice))
    }
}
