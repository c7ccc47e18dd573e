//! Changes the table in place, and remembers how to undo that. So an edit takes time only for the
//! users and roles that it touches.

use std::collections::BTreeMap;
use std::mem;

use super::index::Index;
use super::{Role, Table, User};

/// A table during one edit.
pub(super) struct Draft<'a> {
    /// Change its users and roles only through the methods.
    pub(super) table: &'a mut Table,
    /// The index of the table before the edit.
    pub(super) index: &'a mut Index,
    was_enabled: bool,
    last_number: u64,
    users: Originals<User>,
    roles: Originals<Role>,
}

/// What the touched names stood for before the edit.
struct Originals<T>(BTreeMap<String, Option<T>>);

impl<'a> Draft<'a> {
    pub(super) fn of(table: &'a mut Table, index: &'a mut Index) -> Self {
        let (users, roles) = (Originals(BTreeMap::new()), Originals(BTreeMap::new()));
        let (was_enabled, last_number) = (table.is_enabled, table.last_number);
        Self { table, index, was_enabled, last_number, users, roles }
    }

    /// The users, for a change of the one with this `name`.
    pub(super) fn users_at(&mut self, name: &str) -> &mut BTreeMap<String, User> {
        self.users.keep(name, &mut self.table.users)
    }

    /// The roles, for a change of the one with this `name`.
    pub(super) fn roles_at(&mut self, name: &str) -> &mut BTreeMap<String, Role> {
        self.roles.keep(name, &mut self.table.roles)
    }

    pub(super) fn is_changed(&self) -> bool {
        (self.was_enabled, self.last_number) != (self.table.is_enabled, self.table.last_number)
            || self.users.differ_from(&self.table.users)
            || self.roles.differ_from(&self.table.roles)
    }

    /// The length of the encoded table.
    pub(super) fn bytes(&self) -> usize {
        let bytes = self.users.resize(self.index.bytes, &self.table.users, User::encoded_len);
        self.roles.resize(bytes, &self.table.roles, Role::encoded_len)
    }

    /// Keeps the changes. Returns the generations that no user has any more.
    pub(super) fn commit(mut self) -> Vec<u64> {
        self.index.bytes = self.bytes();
        let mut ended = Vec::new();
        for (name, old) in mem::take(&mut self.users.0) {
            self.index.replace(&name, old.as_ref(), self.table.users.get(&name));
            ended.extend(old.map(|it| it.generation).filter(|it| !self.index.has_generation(*it)));
        }
        ended
    }

    pub(super) fn undo(self) {
        (self.table.is_enabled, self.table.last_number) = (self.was_enabled, self.last_number);
        self.users.put_back(&mut self.table.users);
        self.roles.put_back(&mut self.table.roles);
    }
}

impl<T: Clone + PartialEq> Originals<T> {
    fn keep<'m>(
        &mut self,
        name: &str,
        all: &'m mut BTreeMap<String, T>,
    ) -> &'m mut BTreeMap<String, T> {
        self.0.entry(name.to_owned()).or_insert_with(|| all.get(name).cloned());
        all
    }

    fn differ_from(&self, all: &BTreeMap<String, T>) -> bool {
        self.0.iter().any(|(name, old)| old.as_ref() != all.get(name))
    }

    fn resize(&self, bytes: usize, all: &BTreeMap<String, T>, len: fn(&T, &str) -> usize) -> usize {
        self.0.iter().fold(bytes, |bytes, (name, old)| {
            let len = |entry: Option<&T>| entry.map_or(0, |it| len(it, name));
            bytes + len(all.get(name)) - len(old.as_ref())
        })
    }

    fn put_back(self, all: &mut BTreeMap<String, T>) {
        for (name, old) in self.0 {
            match old {
                Some(old) => all.insert(name, old),
                None => all.remove(&name),
            };
        }
    }
}
