//! A node's copy of the user table, and the rules for when the node must refresh that copy.

use std::sync::Arc;

use super::{Login, Table, TokenHash};
use crate::kv::Lookup;
use crate::types::Pass;
use crate::types::planted::{Bug, planted};

/// How many times a request is retried if its caller's permissions keep changing.
const RETRIES_AFTER_PERMISSION_CHANGE_MAX: u32 = 4;

/// A learner's reply to [`Replica::lookup`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fetched {
    /// The digest of the learner's table.
    pub(crate) digest: u64,
    /// The learner's table, or `None` if the node already has it.
    pub(crate) table: Option<Arc<Table>>,
    /// The requested logins, leaving out any that do not exist.
    pub logins: Vec<Login>,
}

/// A node's copy of the user table: the newest one that it has fetched from a learner, with its
/// digest. A node starts without one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Replica(Option<(u64, Arc<Table>)>);

impl Replica {
    /// Returns the user table, or `None` if the node has not fetched one yet.
    #[must_use]
    pub fn table(&self) -> Option<&Table> {
        self.0.as_ref().map(|(_, table)| &**table)
    }

    /// Whether the table allows unauthenticated callers. A node that has no table yet assumes that
    /// it does not.
    #[must_use]
    pub fn is_open(&self) -> bool {
        self.table().map_or(planted(Bug::NoTableIsOpen), |table| !table.is_enabled)
    }

    /// Returns the proof of permissions for requests that belong to no user: those of the node
    /// itself, and of callers that a static token file authenticates. Older binaries cannot read
    /// such a proof. So this is `None` until the user table has been changed once, which shows that
    /// the cluster has format version 8.
    #[must_use]
    pub fn file_pass(&self) -> Option<Pass> {
        self.table().is_some_and(Table::is_used).then_some(Pass::File)
    }

    /// Returns the lookup that fetches a changed table, and the logins for `tokens`. A node must
    /// make only one such lookup at a time.
    #[must_use]
    pub fn lookup(&self, tokens: Vec<TokenHash>) -> Lookup {
        Lookup::Users(self.0.as_ref().map(|(digest, _)| *digest), tokens)
    }

    /// Returns the new replica after a learner's reply, or `None` if the replica stays as it is. A
    /// reply that is not linearizable may come from a lagging learner, so it is used only if its
    /// version is higher. A linearizable reply is always used: its version is lower only if the
    /// cluster was restored.
    #[must_use]
    pub fn after(&self, fetched: &Fetched, is_linearizable: bool) -> Option<Self> {
        let table = fetched.table.clone()?;
        let is_newer = self.table().is_none_or(|own| own.version < table.version);
        let is_usable = is_linearizable || is_newer || planted(Bug::TakeOlderTable);
        is_usable.then_some(Self(Some((fetched.digest, table))))
    }
}

/// Which check has refused a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Setback {
    /// The node refused the request, based on its copy of the table.
    Denied,
    /// A learner refused the request, because the caller's permissions may have changed since the
    /// node checked them.
    NotAdmitted,
}

/// Counts how often one request was refused for lack of permission. This limits how often the node
/// refreshes its copy of the user table and retries.
#[derive(Debug, Clone, Copy, Default)]
pub struct Attempts(u32);

impl Attempts {
    /// Counts a refusal. Returns `true` if the node must refresh its table with a linearizable
    /// lookup, and check the request again. `false` means that the refusal is final.
    pub fn confirms_after(&mut self, setback: Setback) -> bool {
        self.0 += 1;
        match setback {
            Setback::Denied => self.0 == 1 && !planted(Bug::RefuseWithOldTable),
            Setback::NotAdmitted => self.0 <= RETRIES_AFTER_PERMISSION_CHANGE_MAX,
        }
    }
}
