//! What gateways ask a learner about the keys, and its answers. Nothing here changes a key.

use super::{
    Events, KeyRange, LeaseId, LeaseStatus, Range, RangeAnswer, Refusal, Store, Txn, TxnAnswer,
    Watch,
};
use crate::types::Revision;

/// A question about the keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lookup {
    /// Read keys. Unlike a transaction, the answer may have any size.
    Range(Range),
    /// Evaluate a transaction that only reads.
    Txn(Txn),
    /// The state of a lease.
    Lease(LeaseId),
    /// The ids of all leases.
    Leases,
    /// How much memory the keys take.
    Size,
}

/// An answer, with the revisions that the keys had then.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    /// The newest revision.
    pub revision: Revision,
    /// The first revision that can be read and watched.
    pub compacted: Revision,
    /// The answer itself.
    pub content: FoundContent,
}

/// The answer to a [`Lookup`], or the next events of a [`Watch`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FoundContent {
    /// Keys.
    Range(RangeAnswer),
    /// The answer to a transaction.
    Txn(TxnAnswer),
    /// A lease. Absent if it does not exist, or has ended.
    Lease(Option<LeaseStatus>),
    /// The ids of the leases, in order.
    Leases(Vec<LeaseId>),
    /// What has changed.
    Events(Events),
    /// The bytes that keys and leases take, and those of earlier versions.
    Size(u64, u64),
    /// The question cannot be answered.
    Refused(Refusal),
}

impl Lookup {
    /// Whether the answer is found at once. Others look at many keys.
    #[must_use]
    pub fn is_quick(&self) -> bool {
        match self {
            Self::Range(Range { keys: KeyRange::One(_), .. }) | Self::Size => true,
            Self::Range(_) | Self::Txn(_) | Self::Lease(_) | Self::Leases => false,
        }
    }
}

impl Store {
    /// Answers a question.
    #[must_use]
    pub fn look_up(&self, lookup: &Lookup) -> Found {
        self.found(match lookup {
            Lookup::Range(range) => self.range(range).map(FoundContent::Range),
            Lookup::Txn(txn) if !txn.is_read_only() => Err(Refusal::Malformed),
            Lookup::Txn(txn) => self.read(txn).map(FoundContent::Txn),
            Lookup::Lease(id) => Ok(FoundContent::Lease(self.lease(*id))),
            Lookup::Leases => Ok(FoundContent::Leases(self.leases().collect())),
            Lookup::Size => Ok(FoundContent::Size(self.bytes(), self.history_bytes())),
        })
    }

    /// The next events of a watch, as [`Store::events`] returns them.
    #[must_use]
    pub fn look_on(&self, watch: &Watch, from: Revision, bytes_max: usize) -> Found {
        self.found(self.events(watch, from, bytes_max).map(FoundContent::Events))
    }

    fn found(&self, content: Result<FoundContent, Refusal>) -> Found {
        Found {
            revision: self.revision(),
            compacted: self.compacted(),
            content: content.unwrap_or_else(FoundContent::Refused),
        }
    }
}
