//! Edits the user table in place, with an undo log. Unlike a copy of the table, this takes time
//! only for the users and roles that an edit touches.

use std::collections::BTreeMap;
use std::mem;

use super::index::UserIndex;
use super::{Role, Table, User};

/// The user table during one edit. The edit must end with `commit` or `undo`.
pub(super) struct TableDraft<'a> {
    /// The table that is being edited. Change users and roles only through `users_for_edit` and
    /// `roles_for_edit`, which record how to undo the change.
    pub(super) table: &'a mut Table,
    /// The index of the table before the edit.
    pub(super) index: &'a mut UserIndex,
    /// Whether authentication was enabled before the edit.
    was_enabled: bool,
    /// The table's counter `last_number` before the edit, so that an undo can reset it.
    last_number_before_edit: u64,
    /// The users that the edit has touched, as they were before it.
    original_users: EntriesBeforeEdit<User>,
    /// The roles that the edit has touched, as they were before it.
    original_roles: EntriesBeforeEdit<Role>,
}

/// The entries that the edit has touched, as they were before it. `None` means that the name did
/// not exist.
struct EntriesBeforeEdit<T>(BTreeMap<String, Option<T>>);

impl<'a> TableDraft<'a> {
    /// Begins an edit of `table`, whose index is `index`.
    pub(super) fn of(table: &'a mut Table, index: &'a mut UserIndex) -> Self {
        let was_enabled = table.is_enabled;
        let last_number = table.last_number;
        let users = EntriesBeforeEdit(BTreeMap::new());
        let roles = EntriesBeforeEdit(BTreeMap::new());
        Self {
            table,
            index,
            was_enabled,
            last_number_before_edit: last_number,
            original_users: users,
            original_roles: roles,
        }
    }

    /// Saves the user `name` for an undo, and returns all users. The caller may change only that
    /// user.
    pub(super) fn users_for_edit(&mut self, name: &str) -> &mut BTreeMap<String, User> {
        self.original_users.save_original(name, &mut self.table.users)
    }

    /// Saves the role `name` for an undo, and returns all roles. The caller may change only that
    /// role.
    pub(super) fn roles_for_edit(&mut self, name: &str) -> &mut BTreeMap<String, Role> {
        self.original_roles.save_original(name, &mut self.table.roles)
    }

    pub(super) fn is_changed(&self) -> bool {
        (self.was_enabled, self.last_number_before_edit)
            != (self.table.is_enabled, self.table.last_number)
            || self.original_users.differ_from(&self.table.users)
            || self.original_roles.differ_from(&self.table.roles)
    }

    /// Returns the length of the encoded table with the changes so far, in bytes.
    pub(super) fn encoded_table_bytes(&self) -> usize {
        let bytes = self.original_users.adjust_encoded_len(
            self.index.encoded_table_bytes,
            &self.table.users,
            User::encoded_len,
        );
        self.original_roles.adjust_encoded_len(bytes, &self.table.roles, Role::encoded_len)
    }

    /// Keeps the changes, and updates the index. Returns the old `generation` number of each user
    /// that was deleted or got a new password. Each login stores that number, and the caller must
    /// drop the logins that have one of them.
    pub(super) fn commit(mut self) -> Vec<u64> {
        self.index.encoded_table_bytes = self.encoded_table_bytes();
        let mut ended = Vec::new();
        for (name, old) in mem::take(&mut self.original_users.0) {
            self.index.update_user(&name, old.as_ref(), self.table.users.get(&name));
            let old_generation = old.map(|user| user.generation);
            ended.extend(
                old_generation.filter(|generation| !self.index.has_generation(*generation)),
            );
        }
        ended
    }

    /// Returns the table to its state before the edit.
    pub(super) fn undo(self) {
        self.table.is_enabled = self.was_enabled;
        self.table.last_number = self.last_number_before_edit;
        self.original_users.restore(&mut self.table.users);
        self.original_roles.restore(&mut self.table.roles);
    }
}

impl<T: Clone + PartialEq> EntriesBeforeEdit<T> {
    /// Saves a copy of the entry `name` in `all` for an undo, unless one is saved already. Returns
    /// `all`, for the caller to change.
    fn save_original<'m>(
        &mut self,
        name: &str,
        all: &'m mut BTreeMap<String, T>,
    ) -> &'m mut BTreeMap<String, T> {
        self.0.entry(name.to_owned()).or_insert_with(|| all.get(name).cloned());
        all
    }

    /// Whether any saved entry differs from the current entry of that name in `all`.
    fn differ_from(&self, all: &BTreeMap<String, T>) -> bool {
        self.0.iter().any(|(name, old)| old.as_ref() != all.get(name))
    }

    /// Adjusts the encoded length `bytes` by how much the touched entries have grown or shrunk.
    fn adjust_encoded_len(
        &self,
        bytes: usize,
        all: &BTreeMap<String, T>,
        len: fn(&T, &str) -> usize,
    ) -> usize {
        self.0.iter().fold(bytes, |bytes, (name, old)| {
            let len = |entry: Option<&T>| entry.map_or(0, |entry| len(entry, name));
            bytes + len(all.get(name)) - len(old.as_ref())
        })
    }

    /// Puts the saved entries back into `all`, and removes the entries that the edit has added.
    fn restore(self, all: &mut BTreeMap<String, T>) {
        for (name, old) in self.0 {
            match old {
                Some(old) => all.insert(name, old),
                None => all.remove(&name),
            };
        }
    }
}
