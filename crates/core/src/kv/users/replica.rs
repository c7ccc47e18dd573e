//! A node's copy of the table, and when the node must not trust that copy.

use std::sync::Arc;

use super::{Login, Table, TokenHash};
use crate::kv::Lookup;
use crate::types::{Bug, Pass, planted};

/// How often a request is tried again, if its caller's rights keep changing.
const RETRIES_MAX: u32 = 4;

/// A learner's answer to [`Replica::lookup`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Fetched {
    pub(crate) digest: u64,
    /// Absent if the node has this table already.
    pub(crate) table: Option<Arc<Table>>,
    /// The logins that were asked for, as far as they exist.
    pub logins: Vec<Login>,
}

/// The newest table that a node has fetched, with its digest. A node starts without one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replica(Option<(u64, Arc<Table>)>);

impl Replica {
    /// The table, once the node has one.
    #[must_use]
    pub fn table(&self) -> Option<&Table> {
        self.0.as_ref().map(|(_, table)| &**table)
    }

    /// Whether callers need not say who they are, as far as the table decides that.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.table().map_or(planted(Bug::NoTableIsOpen), |table| !table.is_enabled)
    }

    /// The pass of a node, or of a caller of the file. Older programs cannot read passes, so there
    /// is none until the table proves that format version 8 is in force.
    #[must_use]
    pub fn file_pass(&self) -> Option<Pass> {
        self.table().is_some_and(Table::is_used).then_some(Pass::File)
    }

    /// Asks for a newer table, and for the logins of `tokens`. A node makes one lookup at a time.
    #[must_use]
    pub fn lookup(&self, tokens: Vec<TokenHash>) -> Lookup {
        Lookup::Users(self.0.as_ref().map(|(digest, _)| *digest), tokens)
    }

    /// The copy after an answer, if that changes it. A linearizable answer always counts: its
    /// version is lower only if the cluster was restored.
    #[must_use]
    pub fn after(&self, fetched: &Fetched, is_linearizable: bool) -> Option<Self> {
        let table = fetched.table.clone()?;
        let is_newer = self.table().is_none_or(|own| own.version < table.version);
        let counts = is_linearizable || is_newer || planted(Bug::TakeOlderTable);
        counts.then_some(Self(Some((fetched.digest, table))))
    }
}

/// Who has refused a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Setback {
    /// The node, by its copy of the table.
    Denied,
    /// A learner, because the pass is not valid.
    NotAdmitted,
}

/// Counts how often a node has confirmed its copy for one request.
#[derive(Debug, Clone, Copy, Default)]
pub struct Attempts(u32);

impl Attempts {
    /// Whether the node must confirm its copy by a linearizable lookup, and check the request
    /// again. Otherwise the refusal is final.
    pub fn confirms_after(&mut self, setback: Setback) -> bool {
        self.0 += 1;
        match setback {
            Setback::Denied => self.0 == 1 && !planted(Bug::RefuseWithOldTable),
            Setback::NotAdmitted => self.0 <= RETRIES_MAX,
        }
    }
}
