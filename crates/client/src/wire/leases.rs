//! What nodes say about leases. Times are in seconds.

use serde::{Deserialize, Serialize};

use crate::Entry;

/// The response to a grant or a renewal.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Granted {
    /// The lease.
    pub id: i64,
    /// For how many seconds it lasts at least, from when the request was sent.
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
    /// The lease.
    pub id: i64,
    /// For how many seconds it was granted.
    pub ttl: u64,
    /// How many of them are left.
    pub left: u64,
    /// Its keys, without values and revisions.
    pub keys: Vec<Entry>,
    /// In an overview: the time since its last renewal.
    #[doc(hidden)]
    #[serde(default)]
    pub idle: u64,
    /// In an overview, which has only the first keys: the number of all.
    #[doc(hidden)]
    #[serde(default)]
    pub key_count: u64,
}
