//! The parts of this proposer's configuration file that a leader writes into the log.

use crate::kv::NamedQuota;
use crate::types::{Listing, Role};

/// The nodes and the key-value store's quota, as the local configuration file sets them.
#[derive(Debug, Default)]
pub(crate) struct ConfigFile {
    /// The nodes that the configuration file lists now. `None` until `Proposer::set_file` is
    /// called.
    listing: Option<Listing>,
    /// The nodes that the configuration file listed at startup. The flag says whether the file's
    /// proposers have changed since.
    listing_at_start: Option<(Listing, bool)>,
    /// The quota that the configuration file sets for the key-value store.
    quota: NamedQuota,
}

impl ConfigFile {
    /// Returns the nodes that the configuration file lists now, or `None` if they are not set yet.
    pub(super) const fn listing(&self) -> Option<Listing> {
        self.listing
    }

    /// If the proposers in the configuration file have changed since startup, returns the nodes
    /// that the file listed at startup.
    pub(super) fn initial_listing_if_proposers_differ(&self) -> Option<Listing> {
        let (initial, proposers_differ) = self.listing_at_start?;
        proposers_differ.then_some(initial)
    }

    /// Records the nodes that the configuration file lists now. The first call also records them as
    /// the nodes at startup.
    pub(crate) fn set_listing(&mut self, listing: Listing) {
        self.listing = Some(listing);
        let (initial, proposers_differ) = self.listing_at_start.get_or_insert((listing, false));
        *proposers_differ = initial.with_role(Role::Proposer) != listing.with_role(Role::Proposer);
    }

    pub(crate) const fn quota(&self) -> NamedQuota {
        self.quota
    }

    pub(crate) const fn set_quota(&mut self, quota: NamedQuota) {
        self.quota = quota;
    }
}
