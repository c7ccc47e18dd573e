//! The messages about users and roles, in calls and in snapshots. Where several of etcd's messages
//! have the same fields, they share one type here.

#![allow(non_snake_case, reason = "some of etcd's names are written so")]
#![allow(unreachable_pub, reason = "the macros also make public messages")]

use std::fmt;

use bytes::{Buf, BufMut, Bytes};
use paxosd_core::kv::{KeyRange, users};
use prost::DecodeError;
use prost::encoding::{DecodeContext, WireType, int32, skip_field};
use serde::de::{Deserialize, Deserializer, IgnoredAny, MapAccess, Unexpected, Visitor};
use serde::ser::{Serialize, SerializeMap as _, Serializer};

use super::field::{self, Field, FromJson, Json, NestedMessage};
use super::messages::ResponseHeader;
use super::requests::range_end;
use super::schema::{enumerations, messages};

messages! {
    /// The request to get or delete a user, or to add a role.
    NameRequest { 1 name: String }
    /// The request to get or delete a role.
    RoleRequest { 1 role: String }
    UserAddRequest { 1 name: String, 2 password: String, 3 options: Option<UserOptions> }
    UserOptions { 1 no_password: bool }
    PasswordRequest { 1 name: String, 2 password: String, 3 hashedPassword: String }
    GrantRoleRequest { 1 user: String, 2 role: String }
    RevokeRoleRequest { 1 name: String, 2 role: String }
    GrantPermissionRequest { 1 name: String, 2 perm: Option<Permission> }
    RevokePermissionRequest { 1 role: String, 2 key: Bytes, 3 range_end: Bytes }
    Permission { 1 permType: PermissionType, 2 key: Bytes, 3 range_end: Bytes }

    /// The response to any change of users or roles.
    EditResponse { 1 header: Option<ResponseHeader> }
    UsersResponse { 1 header: Option<ResponseHeader>, 2 users: Vec<String> }
    RolesResponse { 1 header: Option<ResponseHeader>, 2 roles: Vec<String> }
    RoleResponse { 1 header: Option<ResponseHeader>, 2 perm: Vec<Permission> }

    /// A user as a snapshot stores it. The fields from 100 on are paxosd's extensions, which etcd
    /// ignores.
    StoredUser {
        1 name: String, 2 password: Bytes, 3 roles: Vec<String>, 4 options: Option<UserOptions>,
        100 token: Bytes, 101 common_name: String,
    }
    StoredRole {
        1 name: String, 2 keyPermission: Vec<Permission>,
        100 administer: bool, 101 backup: bool, 102 monitor: bool,
    }
}

enumerations! {
    PermissionType { 0 Read "READ", 1 Write "WRITE", 2 ReadWrite "READWRITE" }
}

impl Permission {
    /// Converts to a permission of the store's user table. `None` if the permission type is
    /// unknown.
    pub fn for_table(self) -> Option<users::Permission> {
        let (may_read, may_write) = match self.permType {
            PermissionType::Read => (true, false),
            PermissionType::Write => (false, true),
            PermissionType::ReadWrite => (true, true),
            PermissionType::Other(_) => return None,
        };
        Some(users::Permission::new(KeyRange::new(self.key, self.range_end), may_read, may_write))
    }
}

impl From<&users::Permission> for Permission {
    fn from(permission: &users::Permission) -> Self {
        let permType = match (permission.may_read, permission.may_write) {
            (true, true) => PermissionType::ReadWrite,
            (true, false) => PermissionType::Read,
            (false, _) => PermissionType::Write,
        };
        let keys = &permission.keys;
        Self { permType, key: keys.first().clone(), range_end: range_end(keys) }
    }
}
