//! How large the store may become, how long it keeps its history, and how full it is.

use super::versions::count;
use super::{Limits, Store};
use crate::types::{Bug, Revision, planted};

/// The most bytes that are reserved for the history.
const RESERVE_BYTES_MAX: u64 = 64 << 20;

/// A smaller store reserves one of so many parts.
const RESERVE_PART: u64 = 8;

/// The store counts as full when fewer bytes are free: the largest values no longer fit.
const FULL_BYTES: u64 = 2 << 20;

/// A smaller store counts as full when less than one of so many parts is free.
const FULL_PART: u64 = 20;

/// The settings of the store that are in force, from format version 7 on. The log sets them,
/// because all learners must refuse the same requests and keep the same history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    /// The most bytes of keys, values, leases and history together.
    pub max_bytes: u64,
    /// How long the history beyond the reserve is kept, in milliseconds.
    pub history_ms: u64,
}

impl Quota {
    /// The quota of a store that has no revisions when format version 7 begins.
    pub const NEW: Self = Self { max_bytes: 2 << 30, history_ms: 15 * 60_000 };

    /// The quota of every other store. Its machines were sized for format version 6.
    pub const UPGRADED: Self = Self { max_bytes: 576 << 20, ..Self::NEW };

    /// The limits of the keys and of the history's reserve. Without the reserve, a full store could
    /// not answer a repeated request or the second page of a range.
    pub(super) fn limits(self) -> Limits {
        let history_bytes = (self.max_bytes / RESERVE_PART).min(RESERVE_BYTES_MAX);
        let reserved = if planted(Bug::TakeHistoryReserve) { 0 } else { history_bytes };
        Limits { bytes: self.max_bytes - reserved, history_bytes, ..Limits::default() }
    }
}

/// The parts of a quota that a configuration file names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NamedQuota {
    /// [`Quota::max_bytes`], if the file names it.
    pub max_bytes: Option<u64>,
    /// [`Quota::history_ms`], if the file names it.
    pub history_ms: Option<u64>,
}

impl NamedQuota {
    /// The quota that the file asks for. What it does not name stays as it is `in_force`.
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
    /// The most bytes that they may take.
    pub bytes_max: u64,
    /// The bytes of the history.
    pub history_bytes: u64,
    /// The most bytes of keys, values, leases and history together.
    pub total_bytes_max: u64,
    /// The first revision that can be read and watched.
    pub compacted: Revision,
}

impl Usage {
    /// Whether so little is free that large writes are refused.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.bytes_max.saturating_sub(self.bytes) < FULL_BYTES.min(self.bytes_max / FULL_PART)
    }
}

impl Store {
    /// The quota in force. Absent before format version 7.
    #[must_use]
    pub const fn quota(&self) -> Option<Quota> {
        self.quota
    }

    /// How full the store is.
    #[must_use]
    pub fn usage(&self) -> Usage {
        Usage {
            keys: count(self.len()),
            leases: count(self.leases.len()),
            bytes: self.bytes(),
            bytes_max: self.limits.bytes,
            history_bytes: self.history_bytes(),
            total_bytes_max: self.limits.bytes.saturating_add(self.limits.history_bytes),
            compacted: self.compacted(),
        }
    }

    /// Format version 7 begins.
    pub(crate) fn begin_quota(&mut self) {
        let is_new = self.revision() == Revision::FIRST;
        self.set_quota(if is_new { Quota::NEW } else { Quota::UPGRADED });
    }

    /// Replaces the quota, if it still is `from`. A leader that does not know of the last change
    /// must not undo it.
    pub(super) fn resize(&mut self, from: Quota, to: Quota) {
        if self.quota == Some(from) || planted(Bug::ReplaceChangedQuota) {
            self.set_quota(to);
        }
    }

    /// The first revision that is kept however old it is: the history from there on fits into the
    /// reserve, and has no more revisions than [`Limits::history_revisions`].
    #[must_use]
    pub fn reserved_from(&self) -> Revision {
        let Limits { history_revisions, history_bytes, .. } = self.limits;
        let oldest = Revision::new(self.revision().get().saturating_sub(history_revisions));
        self.versions.first_within(history_bytes).max(oldest)
    }

    /// [`Store::trim_history`] keeps no more than this, even in an empty store.
    pub(super) fn history_bytes_max(&self) -> u64 {
        self.quota.map_or(0, |quota| quota.max_bytes).max(self.limits.history_bytes)
    }

    /// Compacts the history that the store has no room for.
    pub(super) fn trim_history(&mut self) {
        let first = match self.quota {
            Some(Quota { max_bytes, history_ms: 1.. }) => {
                let left = max_bytes.saturating_sub(self.bytes());
                self.versions.first_within(left.max(self.limits.history_bytes))
            }
            Some(_) | None => self.reserved_from(),
        };
        self.versions.compact(first);
    }

    pub(super) fn set_quota(&mut self, quota: Quota) {
        (self.quota, self.limits) = (Some(quota), quota.limits());
    }
}
