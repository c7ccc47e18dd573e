//! The users of the cluster: who they are, what they may do, and who has logged in (ADR 0052).
//!
//! The [`Table`] is part of the store, and `edit` changes it. A node checks a caller against its
//! [`Replica`], which may be old. So each request carries the caller's [`Pass`], and learners
//! refuse a pass that is no longer valid. A user gets a new pass whenever it may have lost a right.

mod draft;
mod edit;
mod index;
mod known;
mod logins;
mod replica;
mod table;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};

use self::draft::Draft;
pub use self::edit::Edit;
use self::index::Index;
#[doc(hidden)]
pub use self::known::{KnownLogins, Lifetime};
pub use self::logins::Login;
use self::logins::Logins;
pub use self::replica::{Attempts, Fetched, Replica, Setback};
pub use self::table::{Credential, Permission, Powers, ROOT, Role, Table, TokenHash, User};
use super::snapshot::Piece;
use super::{Refusal, Store};
use crate::types::xxh3::xxh3_64;
use crate::types::{Bug, Pass, planted};

/// The largest encoded table. Every node fetches all of it after each change.
pub const TABLE_BYTES_MAX: usize = 1 << 20;

/// The most logins in one piece of a snapshot.
const PIECE_LOGINS: usize = 4096;

/// The table, and the logins beside it.
#[derive(Debug, Clone, Default)]
pub(super) struct Users {
    table: Arc<Table>,
    index: Index,
    /// Computed at its first use, so not for each edit of a replay.
    digest: Arc<OnceLock<u64>>,
    logins: Logins,
}

impl PartialEq for Users {
    fn eq(&self, other: &Self) -> bool {
        (&self.table, &self.index, &self.logins) == (&other.table, &other.index, &other.logins)
    }
}

impl Eq for Users {}

impl Store {
    /// The users and roles.
    #[must_use]
    pub fn users(&self) -> &Table {
        &self.users.table
    }

    /// Whether a request with this pass, or without one, is allowed now.
    #[must_use]
    pub fn admits(&self, pass: Option<Pass>) -> bool {
        match pass {
            None => !self.users.table.is_enabled,
            Some(Pass::File) => true,
            Some(Pass::User(number)) => self.users.index.has_pass(number),
        }
    }

    /// The same store with the users and roles of another one, such as an etcd.
    ///
    /// # Errors
    /// When the table is too large, or no edits could have led to it.
    pub fn with_users(mut self, mut table: Table) -> Result<Self, Refusal> {
        table.adopt()?;
        self.users.replace(&table)?;
        Ok(self)
    }

    pub(crate) fn has_logins(&self) -> bool {
        !self.users.logins.is_empty()
    }
}

impl Users {
    pub(super) fn apply(&mut self, edit: &Edit) -> Result<(), Refusal> {
        if let Edit::LogIn { login, now_ms } = edit {
            // The password may have changed while the node checked it.
            if !self.index.has_generation(login.generation) {
                return Err(Refusal::WrongPassword);
            }
            self.logins.add(*login, *now_ms);
        } else if let Edit::Prolong { tokens, now_ms, expires_ms } = edit {
            self.logins.prolong(tokens, *now_ms, *expires_ms);
        } else if *edit == Edit::ForgetLogins {
            self.logins = Logins::default();
        } else {
            // Each key and hash of the edit would keep the memory of its whole batch.
            self.edit_table(&edit.detached())?;
        }
        Ok(())
    }

    /// Tells tables apart, also those of two clusters. 0 for a table that nobody has changed.
    pub(super) fn digest(&self) -> u64 {
        let of_table = || if self.table.is_used() { xxh3_64(&self.table.to_bytes()) } else { 0 };
        *self.digest.get_or_init(of_table)
    }

    /// The table, unless a node has `known` it already, and the logins of these `tokens`.
    pub(super) fn fetch(&self, known: Option<u64>, tokens: &[TokenHash]) -> Fetched {
        Fetched {
            digest: self.digest(),
            table: (known != Some(self.digest())).then(|| self.table.clone()),
            logins: tokens.iter().filter_map(|token| self.logins.get(token)).collect(),
        }
    }

    /// There are none before the first change, because older programs cannot read them.
    pub(super) fn pieces(&self) -> Vec<Piece> {
        if !self.table.is_used() || planted(Bug::SnapshotWithoutUsers) {
            return Vec::new();
        }
        let logins: Vec<Login> = self.logins.iter().collect();
        let logins = logins.chunks(PIECE_LOGINS).map(|some| Piece::Logins(some.to_vec()));
        [Piece::Users(self.table.clone())].into_iter().chain(logins).collect()
    }

    /// Returns `None` if no snapshot can have this table.
    pub(super) fn restore_table(&mut self, table: &Table) -> Option<()> {
        let can_rise = table.version.max(table.last_number) < u64::MAX / 2;
        (table.is_used() && !self.table.is_used() && can_rise).then_some(())?;
        self.replace(table).ok()
    }

    /// Returns `None` if no snapshot can have these logins.
    pub(super) fn restore_logins(&mut self, logins: Vec<Login>) -> Option<()> {
        (self.table.is_used() && logins.into_iter().all(|it| self.logins.insert(it))).then_some(())
    }

    fn edit_table(&mut self, edit: &Edit) -> Result<(), Refusal> {
        let mut draft = Draft::of(Arc::make_mut(&mut self.table), &mut self.index);
        let edited = draft.edit(edit);
        if edited.is_err() || !draft.is_changed() {
            draft.undo();
            return edited;
        }
        draft.table.version += 1;
        for generation in draft.commit() {
            self.logins.end(generation);
        }
        self.digest = Arc::default();
        Ok(())
    }

    fn replace(&mut self, table: &Table) -> Result<(), Refusal> {
        if table.encoded_len() > TABLE_BYTES_MAX {
            return Err(Refusal::UsersFull);
        }
        (self.index, self.digest) = (Index::of(table), Arc::default());
        self.table = Arc::new(table.detached());
        Ok(())
    }
}
