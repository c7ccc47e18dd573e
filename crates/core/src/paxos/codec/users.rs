//! Encodes and decodes the table of users and its edits, in the format of the `kv` module.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{BufMut, Bytes};
use imbl::OrdMap;

use super::command::DecodeError;
use super::kv::{
    Encodable, Input, decode, encode, encode_enums, encode_structs, messages, put_bytes,
    put_length_and_items,
};
use crate::kv::users::{
    Credential, Edit, Fetched, Login, Permission, Powers, Presence, Removal, Removals, Role,
    SeenToken, Table, TokenHash, TokenMemory, User,
};
use crate::types::Pass;

messages! { Table Removals TokenMemory }

encode_structs! {
    Table { version, is_enabled, last_number, users, roles }
    User { credential, roles, generation, pass }
    Role { permissions, powers }
    Permission { keys, may_read, may_write }
    Powers { administer, backup, monitor }
    Login { token, generation, expires_ms }
    Fetched { digest, table, logins }
    Removals { 0 }
    Removal { round, successor, name }
    SeenToken { name, round, presence }
    TokenMemory { removals, seen }
}

encode_enums! {
    Pass { 1 = File, 2 = User(number) }
    Credential {
        1 = Password(hash), 2 = NoPassword, 3 = Token(hash), 4 = Certificate(name),
        5 = Tokens(old, new)
    }
    Edit {
        1 = Enable(is_enabled), 2 = AddUser(name, credential),
        3 = AddCaller(name, credential, role),
        4 = DeleteUser(name), 5 = SetPassword(name, hash), 6 = GrantRole(name, role),
        7 = RevokeRole(name, role), 8 = AddRole(name), 9 = DeleteRole(name),
        10 = Permit(name, permission), 11 = Forbid(name, keys), 12 = LogIn { login, now_ms },
        13 = ForgetLogins, 14 = Prolong { tokens, now_ms, expires_ms }, 15 = Rotate(name, new),
        16 = MergeRemovals(removals), 17 = RestoreRemovals(removals)
    }
    Presence { 1 = Listed, 2 = Dropped, 3 = DroppedWithAll }
}

impl Table {
    pub(crate) fn encoded_len(&self) -> usize {
        self.encoded_size()
    }

    /// Returns a deep copy of the table, which shares no buffer with the original.
    pub(crate) fn detached(&self) -> Self {
        decode(encode(self)).expect("this binary reads what it writes")
    }
}

impl Edit {
    /// Returns a deep copy of the edit, which shares no buffer with the original.
    pub(crate) fn detached(&self) -> Self {
        decode(encode(self)).expect("this binary reads what it writes")
    }
}

impl User {
    /// Returns the number of bytes that this user adds to an encoded table, under this `name`.
    pub(crate) fn encoded_len(&self, name: &str) -> usize {
        4 + name.len() + self.encoded_size()
    }
}

impl Role {
    /// Returns the number of bytes that this role adds to an encoded table, under this `name`.
    pub(crate) fn encoded_len(&self, name: &str) -> usize {
        4 + name.len() + self.encoded_size()
    }
}

impl Encodable for Arc<Table> {
    fn encoded_size(&self) -> usize {
        Table::encoded_size(self)
    }

    fn put(&self, out: &mut impl BufMut) {
        Table::put(self, out);
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        from.take().map(Self::new)
    }
}

impl Encodable for TokenHash {
    fn encoded_size(&self) -> usize {
        self.len()
    }

    fn put(&self, out: &mut impl BufMut) {
        out.put_slice(self);
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        from.take_array()
    }
}

impl Encodable for String {
    fn encoded_size(&self) -> usize {
        4 + self.len()
    }

    fn put(&self, out: &mut impl BufMut) {
        put_bytes(out, self.as_bytes());
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        Self::from_utf8(from.take::<Bytes>()?.to_vec()).map_err(|_| DecodeError::Keys)
    }
}

impl Encodable for BTreeSet<String> {
    fn encoded_size(&self) -> usize {
        4 + self.iter().map(String::encoded_size).sum::<usize>()
    }

    fn put(&self, out: &mut impl BufMut) {
        put_length_and_items(out, self.iter());
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        let names: Vec<String> = from.take()?;
        let is_ordered = names.is_sorted_by(|one, next| one < next);
        is_ordered.then(|| names.into_iter().collect()).ok_or(DecodeError::Keys)
    }
}

/// A map is encoded as the list of its names, in ascending order, followed by the list of its
/// values.
impl<T: Encodable> Encodable for BTreeMap<String, T> {
    fn encoded_size(&self) -> usize {
        8 + self
            .iter()
            .map(|(name, value)| name.encoded_size() + value.encoded_size())
            .sum::<usize>()
    }

    fn put(&self, out: &mut impl BufMut) {
        put_length_and_items(out, self.keys());
        put_length_and_items(out, self.values());
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        let names: BTreeSet<String> = from.take()?;
        let values: Vec<T> = from.take()?;
        let have_same_length = names.len() == values.len();
        have_same_length.then(|| names.into_iter().zip(values).collect()).ok_or(DecodeError::Keys)
    }
}

/// Encoded like a map with names.
impl<T: Encodable + Clone> Encodable for OrdMap<TokenHash, T> {
    fn encoded_size(&self) -> usize {
        8 + self.iter().map(|(token, value)| token.len() + value.encoded_size()).sum::<usize>()
    }

    fn put(&self, out: &mut impl BufMut) {
        put_length_and_items(out, self.keys());
        put_length_and_items(out, self.values());
    }

    fn take(from: &mut Input) -> Result<Self, DecodeError> {
        let tokens: Vec<TokenHash> = from.take()?;
        let values: Vec<T> = from.take()?;
        let is_valid = tokens.len() == values.len() && tokens.is_sorted_by(|one, next| one < next);
        is_valid.then(|| tokens.into_iter().zip(values).collect()).ok_or(DecodeError::Keys)
    }
}
