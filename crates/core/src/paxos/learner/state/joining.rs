//! What a learner knows before it is in an epoch.

use std::collections::BTreeSet;

use crate::paxos::epochs::Discovery;
use crate::paxos::message::Identity;
use crate::types::{AcceptorId, Bug, Epoch, Membership, planted};

#[derive(Debug, Default)]
pub(crate) struct Joining {
    discovery: Discovery,
    /// Whether a message of an epoch has come.
    has_heard_of_epoch: bool,
    /// The epoch of a restored backup, without the members.
    restored: Option<Epoch>,
    /// Whether it may only become a part of a cluster that exists, or begins with a backup.
    only_joins: bool,
}

impl Joining {
    /// For a learner that has the epoch `kept` on its disk.
    pub(crate) fn after(kept: &Epoch) -> Self {
        Self { restored: (!kept.has_members()).then(|| kept.clone()), ..Self::default() }
    }

    pub(crate) const fn restored(&self) -> Option<&Epoch> {
        self.restored.as_ref()
    }

    pub(crate) const fn only_joins(&self) -> bool {
        self.only_joins
    }

    pub(crate) const fn only_join(&mut self) {
        self.only_joins = true;
    }

    /// The acceptors that other nodes have named.
    pub(crate) fn hinted(&self) -> &BTreeSet<AcceptorId> {
        self.discovery.hinted()
    }

    pub(crate) fn hint(&mut self, epoch: &Epoch) {
        self.discovery.hint(epoch);
    }

    /// Returns whether this is the first message of an epoch.
    pub(crate) const fn on_message_of_epoch(&mut self) -> bool {
        !std::mem::replace(&mut self.has_heard_of_epoch, true)
    }

    /// Returns the epoch of `cluster`, once enough acceptors have named it.
    pub(crate) fn hear(&mut self, identity: Identity, cluster: &str) -> Option<Membership> {
        self.discovery.hear(identity);
        self.discovery.found(cluster)
    }

    pub(crate) fn on_joined(&mut self) {
        self.restored = None;
    }

    /// Whether the cluster of the epoch `found` may have begun with another backup.
    ///
    /// Only the first epoch names its backup. A learner that has lost its segments to damage is
    /// back at the checkpoint of its restore, and may have the only copy. So it joins a later
    /// epoch, and the comparison of the hashes decides.
    pub(crate) fn is_restored_unlike(&self, found: &Epoch, has_caught_up: bool) -> bool {
        let Some(restored) = &self.restored else { return false };
        if found.number() > 1 && !has_caught_up && !planted(Bug::DisownRestored) {
            return found.limits != restored.limits || found.seal() <= restored.seal();
        }
        *restored != found.without_members()
    }
}
