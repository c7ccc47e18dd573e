//! How an acceptor with an intact journal returns after another directory has replaced it.
//!
//! A machine that starts once without its volume runs on an empty directory, and the cluster may
//! admit that directory. When the volume is back, its journal is intact, but its votes are void:
//! they belong to an epoch that has ended. So the acceptor asks to be readmitted exactly as an
//! empty one would, under a *standby* identity that has never voted. `paxos/standby.rs` decides
//! when it adopts that identity.
//!
//! The acceptor only asks. The leader waits until the other directory has stayed away, and then
//! needs a quorum to change the members.

use super::Acceptor;
use crate::types::StorageId;
use crate::types::exclusion::Exclusion;
use crate::types::planted::{Bug, planted};

impl Acceptor {
    /// Returns why the acceptor is no longer a member. Returns `None` if it is a member, or has
    /// never been one with this directory.
    #[must_use]
    pub fn exclusion(&self) -> Option<Exclusion> {
        let epoch = self.formed().filter(|epoch| !self.is_listed_with_own_storage_in(epoch))?;
        Some(if !epoch.acceptors.contains_key(&self.config.me) {
            Exclusion::Removed
        } else if self.config.asks_to_vote {
            Exclusion::Replaced
        } else {
            Exclusion::ReplacedOnRootDisk
        })
    }

    /// Returns whether the acceptor needs a standby identity, in order to ask for its readmission.
    /// The host then stores one, and passes it to `Durable::set_standby`.
    #[must_use]
    pub fn needs_standby(&self) -> bool {
        self.exclusion() == Some(Exclusion::Replaced) && !planted(Bug::StayReplaced)
    }

    /// Records the storage id of the standby identity.
    pub(in crate::paxos) const fn set_standby(&mut self, storage: StorageId) {
        self.standby_storage = Some(storage);
    }

    /// Returns the storage id under which the acceptor asks to be readmitted, if another directory
    /// has replaced its own.
    pub(super) fn storage_to_readmit(&self) -> Option<StorageId> {
        let standby = self.standby_storage.filter(|_| self.needs_standby())?;
        Some(if planted(Bug::ReturnUnderOldIdentity) { self.config.storage } else { standby })
    }
}
