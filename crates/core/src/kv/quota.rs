//! The quota: how large the store may become, and how long it keeps its history (ADR 0035).
//!
//! A part of the quota, the *reserve*, is only for the history. Keys may fill the rest. The history
//! also uses whatever the keys leave free, but that part is compacted when it grows old or when
//! keys need the space.

use super::versions::to_u64;
use super::{Limits, Store};
use crate::types::Revision;
use crate::types::planted::{Bug, planted};

/// The maximum part of the quota that is reserved for the history, in bytes.
const HISTORY_RESERVE_BYTES_MAX: u64 = 64 << 20;

/// The history is guaranteed `quota / HISTORY_RESERVE_DIVISOR` bytes, but at most
/// [`HISTORY_RESERVE_BYTES_MAX`].
const HISTORY_RESERVE_DIVISOR: u64 = 8;

/// The store counts as full when fewer bytes than this are free, because the largest values no
/// longer fit.
const FULL_BELOW_FREE_BYTES: u64 = 2 << 20;

/// A small store counts as full only when its free bytes are below
/// `limit / FULL_BELOW_FREE_FRACTION_DIVISOR`.
const FULL_BELOW_FREE_FRACTION_DIVISOR: u64 = 20;

/// How large the store may become and how long it keeps its history, from format version 7 on. The
/// quota is set through the replicated log, because all learners must refuse the same requests and
/// keep the same history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    /// The maximum bytes of keys, values, leases and history together.
    pub max_bytes: u64,
    /// How long old revisions are kept, in milliseconds. The newest revisions that fit into the
    /// space reserved for history are kept regardless of their age.
    pub history_ms: u64,
}

impl Quota {
    /// The quota of a store that has no revisions when format version 7 begins.
    pub const NEW: Self = Self { max_bytes: 2 << 30, history_ms: 15 * 60_000 };

    /// The quota of a store that already has data when format version 7 begins. It equals the
    /// limits of format version 6, for which that store's machines were sized.
    pub const UPGRADED: Self = Self { max_bytes: 576 << 20, ..Self::NEW };

    /// Splits the quota into a limit for the keys and a part that is reserved for the history.
    /// Without any history, a full store could not serve a repeated request or the second page of a
    /// range.
    pub(super) fn limits(self) -> Limits {
        let history_bytes =
            (self.max_bytes / HISTORY_RESERVE_DIVISOR).min(HISTORY_RESERVE_BYTES_MAX);
        let reserved = if planted(Bug::TakeHistoryReserve) { 0 } else { history_bytes };
        Limits { bytes: self.max_bytes - reserved, history_bytes, ..Limits::default() }
    }
}

/// The quota settings of a configuration file, each of which may be left out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NamedQuota {
    /// [`Quota::max_bytes`], if the configuration file sets it.
    pub max_bytes: Option<u64>,
    /// [`Quota::history_ms`], if the configuration file sets it.
    pub history_ms: Option<u64>,
}

impl NamedQuota {
    /// Returns the quota that the configuration file asks for. A setting that the file leaves out
    /// keeps its value from the current quota, `in_force`.
    #[must_use]
    pub fn over(self, in_force: Quota) -> Quota {
        Quota {
            max_bytes: self.max_bytes.unwrap_or(in_force.max_bytes),
            history_ms: self.history_ms.unwrap_or(in_force.history_ms),
        }
    }
}

/// How full a store is, for status pages and metrics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Usage {
    /// How many keys there are.
    pub keys: u64,
    /// How many leases there are.
    pub leases: u64,
    /// The bytes of keys, values and leases.
    pub bytes: u64,
    /// The maximum bytes of keys, values and leases.
    pub bytes_max: u64,
    /// The bytes of the history.
    pub history_bytes: u64,
    /// The maximum bytes of keys, values, leases and history together.
    pub total_bytes_max: u64,
    /// The first revision that can be read and watched.
    pub compacted: Revision,
}

impl Usage {
    /// Whether so little is free that large writes are refused.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes_max.saturating_sub(self.bytes)
            < FULL_BELOW_FREE_BYTES.min(self.bytes_max / FULL_BELOW_FREE_FRACTION_DIVISOR)
    }
}

impl Store {
    /// The store's current quota. `None` before format version 7.
    #[must_use]
    pub const fn quota(&self) -> Option<Quota> {
        self.quota
    }

    /// How full the store is.
    #[must_use]
    pub fn usage(&self) -> Usage {
        Usage {
            keys: to_u64(self.len()),
            leases: to_u64(self.leases.len()),
            bytes: self.bytes(),
            bytes_max: self.limits.bytes,
            history_bytes: self.history_bytes(),
            total_bytes_max: self.limits.bytes.saturating_add(self.limits.history_bytes),
            compacted: self.compacted(),
        }
    }

    /// Gives the store its first quota. Called in the slot that raises the cluster's format version
    /// to 7.
    pub(crate) fn begin_quota(&mut self) {
        let is_new = self.revision() == Revision::FIRST;
        self.set_quota(if is_new { Quota::NEW } else { Quota::UPGRADED });
    }

    /// Replaces the quota with `to`, but only if it still equals `from`. A leader that has not seen
    /// the latest change must not undo that change.
    pub(super) fn replace_quota_if_unchanged(&mut self, from: Quota, to: Quota) {
        if self.quota == Some(from) || planted(Bug::ReplaceChangedQuota) {
            self.set_quota(to);
        }
    }

    /// Returns the first revision that is kept, however old it is. The revisions from there on fit
    /// into the part of the quota that is reserved for history, and number at most
    /// [`Limits::history_revisions`].
    #[must_use]
    pub fn reserved_from(&self) -> Revision {
        let Limits { history_revisions, history_bytes, .. } = self.limits;
        let oldest = Revision::new(self.revision().get().saturating_sub(history_revisions));
        self.versions.first_revision_within(history_bytes).max(oldest)
    }

    /// Returns an upper bound for the bytes of history that [`Store::trim_history`] keeps, even in
    /// a store without keys.
    pub(super) fn history_bytes_max(&self) -> u64 {
        self.quota.map_or(0, |quota| quota.max_bytes).max(self.limits.history_bytes)
    }

    /// Compacts the oldest revisions until the history fits into the space that it may use.
    pub(super) fn trim_history(&mut self) {
        let first_kept = match self.quota {
            Some(Quota { max_bytes, history_ms: 1.. }) => {
                let free_bytes = max_bytes.saturating_sub(self.bytes());
                self.versions.first_revision_within(free_bytes.max(self.limits.history_bytes))
            }
            // Without a quota, or with a retention time of zero, keep only what fits into the space
            // reserved for history.
            Some(_) | None => self.reserved_from(),
        };
        self.versions.compact(first_kept);
    }

    pub(super) fn set_quota(&mut self, quota: Quota) {
        self.quota = Some(quota);
        self.limits = quota.limits();
    }
}
