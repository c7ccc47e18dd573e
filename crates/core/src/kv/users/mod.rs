//! The users of the cluster: who they are, what they may do, and who has logged in (ADR 0052).
//!
//! The user [`Table`] is part of the store, and each [`Edit`] of it goes through the log. A node
//! checks a caller against its own [`Replica`] of the table, which may be stale, but a revocation
//! must take effect at once. So each request carries the caller's [`Pass`], a number from the
//! table, and learners refuse a pass that is no longer valid. A user gets a new pass whenever it
//! may have lost a permission.

mod draft;
mod edit;
mod index;
mod known;
mod lineage;
mod logins;
mod removals;
mod replica;
mod table;
#[cfg(test)]
mod tests;

use std::sync::{Arc, OnceLock};

use self::draft::TableDraft;
pub use self::edit::Edit;
use self::index::UserIndex;
pub use self::known::{KnownLogins, Lifetime};
pub use self::logins::Login;
use self::logins::Logins;
pub(crate) use self::removals::{Presence, Removal, SeenToken};
pub use self::removals::{Removals, TokenMemory};
pub use self::replica::{Attempts, Fetched, Replica, Setback};
pub use self::table::{Credential, Permission, Powers, ROOT, Role, Table, TokenHash, User};
use super::snapshot::Piece;
use super::{Refusal, Store};
use crate::types::Pass;
use crate::types::planted::{Bug, planted};
use crate::types::xxh3::xxh3_64;

/// The maximum size of the encoded table, in bytes. Every node fetches the whole table after each
/// change.
pub const TABLE_BYTES_MAX: usize = 1 << 20;

/// The maximum number of logins in one piece of a snapshot.
const LOGINS_PER_PIECE_MAX: usize = 4096;

/// The user table with its index, and the current logins.
#[derive(Debug, Clone, Default)]
pub(super) struct Users {
    /// The users and their roles.
    table: Arc<Table>,
    /// Finds out quickly whether a token or other identifier belongs to a user in `table`.
    index: UserIndex,
    /// The digest of the table. It is computed lazily, so that replaying the log does not hash the
    /// table after each edit.
    digest: Arc<OnceLock<u64>>,
    /// The tokens that users have received by logging in with a password.
    logins: Logins,
    /// The tokens that were removed from the token files. They do not count as a use of `table`.
    removals: Removals,
}

impl PartialEq for Users {
    fn eq(&self, other: &Self) -> bool {
        (&self.table, &self.index, &self.logins) == (&other.table, &other.index, &other.logins)
            && self.removals == other.removals
    }
}

impl Eq for Users {}

impl Store {
    /// The users and roles.
    #[must_use]
    pub fn users(&self) -> &Table {
        &self.users.table
    }

    /// The tokens that were removed from the token files.
    #[must_use]
    pub const fn removals(&self) -> &Removals {
        &self.users.removals
    }

    /// Whether a request that carries `pass`, the proof of its caller's permissions, is still
    /// allowed. A request without such a proof is allowed only while authentication is disabled.
    #[must_use]
    pub fn admits(&self, pass: Option<Pass>) -> bool {
        match pass {
            None => !self.users.table.is_enabled,
            Some(Pass::File) => true,
            Some(Pass::User(number)) => self.users.index.has_pass(number),
        }
    }

    /// Returns this store with users and roles that are imported from elsewhere, such as an etcd.
    ///
    /// # Errors
    /// When the table is too large, or no edits could have led to it.
    pub fn with_users(mut self, mut table: Table) -> Result<Self, Refusal> {
        table.prepare_import()?;
        self.users.replace_table(&table)?;
        Ok(self)
    }

    /// Replaces the users and roles with the `table` of another store, and drops all logins.
    pub(crate) fn replace_users(&mut self, table: &Table) {
        self.users = Users { removals: self.users.removals.clone(), ..Users::default() };
        if table.is_used() {
            self.users.replace_table(table).expect("the table has fitted into another store");
        }
    }

    pub(crate) fn has_logins(&self) -> bool {
        !self.users.logins.is_empty()
    }
}

impl Users {
    /// Applies an edit of the user table or the logins. A refused edit changes nothing.
    pub(super) fn apply(&mut self, edit: &Edit) -> Result<(), Refusal> {
        if let Edit::LogIn { login, now_ms } = edit {
            // Refuse the login if the user was deleted or got a new password after the node had
            // checked the password.
            if !self.index.has_generation(login.generation) {
                return Err(Refusal::WrongPassword);
            }
            self.logins.add(*login, *now_ms);
        } else if let Edit::Prolong { tokens, now_ms, expires_ms } = edit {
            self.logins.prolong(tokens, *now_ms, *expires_ms);
        } else if let Edit::MergeRemovals(removals) | Edit::RestoreRemovals(removals) = edit {
            self.removals.merge(removals);
        } else if *edit == Edit::ForgetLogins {
            self.logins = Logins::default();
        } else {
            // Copy the edit. Otherwise each of its keys and hashes would keep the whole batch in
            // memory.
            self.edit_table(&edit.detached())?;
        }
        Ok(())
    }

    /// Returns a digest of the table's contents. Unlike the version, the digest also distinguishes
    /// the tables of two clusters. It is 0 for a table that has never been changed.
    pub(super) fn digest(&self) -> u64 {
        let of_table = || if self.table.is_used() { xxh3_64(&self.table.to_bytes()) } else { 0 };
        *self.digest.get_or_init(of_table)
    }

    /// Returns the table, unless its digest equals `known_digest`, and the logins for `tokens`.
    pub(super) fn fetch(&self, known_digest: Option<u64>, tokens: &[TokenHash]) -> Fetched {
        Fetched {
            digest: self.digest(),
            table: (known_digest != Some(self.digest())).then(|| self.table.clone()),
            logins: tokens.iter().filter_map(|token| self.logins.get(token)).collect(),
        }
    }

    /// Returns the snapshot pieces for the user table and the logins. Older binaries cannot read
    /// such pieces, so there are none until the table is first changed.
    pub(super) fn pieces(&self) -> Vec<Piece> {
        if !self.table.is_used() || planted(Bug::SnapshotWithoutUsers) {
            return Vec::new();
        }
        let logins: Vec<Login> = self.logins.iter().collect();
        let logins = logins.chunks(LOGINS_PER_PIECE_MAX).map(|chunk| Piece::Logins(chunk.to_vec()));
        [Piece::Users(self.table.clone())].into_iter().chain(logins).collect()
    }

    /// Returns the snapshot pieces for the removed tokens.
    pub(super) fn removal_pieces(&self) -> Vec<Piece> {
        let chunks = self.removals.chunks().into_iter();
        chunks.filter(|_| !planted(Bug::SnapshotWithoutRemovals)).map(Piece::Removals).collect()
    }

    /// Restores removed tokens from a snapshot. Returns `None` if the piece adds nothing.
    pub(super) fn restore_removals(&mut self, removals: &Removals) -> Option<()> {
        self.removals.merge(removals).then_some(())
    }

    /// Restores the user table from a snapshot. Returns `None` if the table is invalid, or if a
    /// table was already restored.
    pub(super) fn restore_table(&mut self, table: &Table) -> Option<()> {
        let is_far_from_overflow = table.version.max(table.last_number) < u64::MAX / 2;
        (table.is_used() && !self.table.is_used() && is_far_from_overflow).then_some(())?;
        self.replace_table(table).ok()
    }

    /// Restores logins from a snapshot. Returns `None` if no table came first, or if a token
    /// repeats.
    pub(super) fn restore_logins(&mut self, logins: Vec<Login>) -> Option<()> {
        (self.table.is_used() && logins.into_iter().all(|login| self.logins.insert(login)))
            .then_some(())
    }

    /// Applies `edit` atomically. The version rises only if the table really changes.
    fn edit_table(&mut self, edit: &Edit) -> Result<(), Refusal> {
        let mut draft = TableDraft::of(Arc::make_mut(&mut self.table), &mut self.index);
        let edited = draft.apply_and_validate(edit);
        if edited.is_err() || !draft.is_changed() {
            draft.undo();
            return edited;
        }
        draft.table.version += 1;
        for generation in draft.commit() {
            self.logins.remove_generation(generation);
        }
        self.digest = Arc::default();
        Ok(())
    }

    fn replace_table(&mut self, table: &Table) -> Result<(), Refusal> {
        if table.encoded_len() > TABLE_BYTES_MAX {
            return Err(Refusal::UsersFull);
        }
        self.index = UserIndex::of(table);
        self.digest = Arc::default();
        self.table = Arc::new(table.detached());
        Ok(())
    }
}
