//! Responses about leases. All times are in seconds.

use serde::{Deserialize, Serialize};

use crate::Entry;

/// The response to a grant or a renewal.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Granted {
    /// The id of the lease.
    pub id: i64,
    /// The lease lasts at least this many seconds, counted from when the request was sent.
    pub ttl: u64,
}

impl Granted {
    #[doc(hidden)]
    #[must_use]
    pub const fn new(id: i64, ttl: u64) -> Self {
        Self { id, ttl }
    }
}

/// A lease, as the cluster sees it.
#[derive(Debug, Clone, Deserialize)]
#[non_exhaustive]
pub struct LeaseStatus {
    /// The id of the lease.
    pub id: i64,
    /// The TTL with which the lease was granted, in seconds.
    pub ttl: u64,
    /// The seconds left until the lease expires.
    pub left: u64,
    /// The keys that are attached to the lease, without values and revisions.
    pub keys: Vec<Entry>,
    /// The seconds since the last renewal. Only set in an overview of leases.
    #[doc(hidden)]
    #[serde(default)]
    pub idle: u64,
    /// The total number of attached keys. Only set in an overview of leases, which lists just the
    /// first keys.
    #[doc(hidden)]
    #[serde(default)]
    pub key_count: u64,
}
