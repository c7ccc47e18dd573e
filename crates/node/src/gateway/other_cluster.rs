//! Ignores messages from another cluster that has the same name. The links compare only cluster
//! names, so they let such messages through.

use paxosd_core::paxos::message::ToGateway;
use paxosd_core::paxos::terms::KnownTerms;
use paxosd_core::types::{EpochId, Role};

use super::Task;

impl Task {
    /// Returns whether to handle `message`. The sender's `epoch` shows whether it comes from
    /// another cluster.
    ///
    /// Read replies from another cluster are kept but emptied, so that the reader tries another
    /// learner at once.
    pub(super) fn admit_unless_foreign(
        &self,
        epoch: Option<EpochId>,
        message: &mut ToGateway,
    ) -> bool {
        let ours = self.gateway.epoch();
        let is_foreign =
            ours.is_some_and(|ours| !epoch.is_some_and(|theirs| theirs.shares_cluster(&ours)));
        match message {
            ToGateway::Pages { pages, .. } if is_foreign => {
                for page in pages {
                    page.body = None;
                }
            }
            ToGateway::Leading { .. } => {
                // If this node's leader is silent, the cluster may have been formed again from
                // scratch. A client node then continues with the new cluster. A proposer cannot,
                // and must be restarted.
                let may_switch =
                    self.shared.me.role == Role::Client && self.shared.leader().is_none();
                if is_foreign && !may_switch {
                    return false;
                } else if is_foreign {
                    self.shared.terms.send_replace(KnownTerms::default());
                }
                // A client stores nothing on disk, so it learns the epoch from the leader. A
                // proposer learns it from the acceptors.
                if let (Role::Client, Some(epoch)) = (self.shared.me.role, epoch) {
                    self.shared.cluster.set_epoch(epoch.founded);
                }
            }
            // These messages need no check. They refer to this gateway's command ids, which no
            // other cluster knows.
            ToGateway::Notices { .. }
            | ToGateway::Refused { .. }
            | ToGateway::Abandoned { .. }
            | ToGateway::Pages { .. } => {}
        }
        true
    }
}
