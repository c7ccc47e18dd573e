//! Warns if the cluster keeps fewer copies of the data than the configuration suggests. Once the
//! acceptors have trimmed a write, only the learners that are members of the epoch are sure to have
//! it. The messages call these the learners "that count".

use paxosd_core::types::Role;

use super::words::{join_names, singular_or_plural};
use super::{ClusterView, Findings, Kind, finding};
use crate::ask::QueriedNode;
use crate::cluster::Severity;

impl ClusterView<'_> {
    /// Reports learners that are not members of the epoch, and a cluster in which only one learner
    /// is a member.
    pub(super) fn check_data_copies(&self, found: &mut Findings) {
        let (counted, others): (Vec<&QueriedNode>, Vec<&QueriedNode>) =
            self.with_role(Role::Learner).partition(|node| node.target.votes);
        let add = format!(
            "`paxosd members add {}`",
            if others.is_empty() {
                "NAME".to_owned()
            } else {
                self.members_command_arguments(&others)
            }
        );
        if let ([only], acceptors @ 2..) = (&counted[..], self.voting_acceptors().count()) {
            let text = format!(
                "{acceptors} acceptors vote, but only the learner {} counts. Acceptors delete old \
                 writes, so these are lost with its disk.",
                only.target.name
            );
            let advice = format!("Run a learner on another machine, and let it count: {add}.");
            found.confirmed.push(finding(Kind::OneCopy, &counted, text, advice));
        }
        if !others.is_empty() {
            let text = format!(
                "{} {}: acceptors may delete a write before {} it.",
                join_names(&others),
                singular_or_plural(&others, "does not count as a copy", "do not count as copies"),
                singular_or_plural(&others, "this learner has", "these learners have"),
            );
            // Raise the severity if a machine's acceptor is a member, but its learner is not. Such
            // a machine helps to choose writes, but the cluster cannot rely on it to keep them.
            let votes =
                |name: &String| self.node_named(name).is_some_and(QueriedNode::is_voting_acceptor);
            let mut machines = others.iter().filter_map(|node| self.machine_of(node));
            let has_voting_acceptor = machines.any(|machine| machine.nodes.iter().any(votes));
            let unless = if has_voting_acceptor {
                ""
            } else {
                " A learner that only serves reads need not count."
            };
            let mut note = finding(
                Kind::LearnerNotCounted,
                &others,
                text,
                format!("{}{add} changes that.{unless}", self.removal_caveat(&others)),
            );
            if has_voting_acceptor {
                note.severity = Severity::Warning;
            }
            found.confirmed.push(note);
        }
    }
}
