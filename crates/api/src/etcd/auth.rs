//! Serves etcd's calls for users and roles.

#![expect(clippy::wildcard_enum_match_arm, reason = "only the calls of this service come here")]

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use hyper::Response;
use paxosd_core::kv::users::{self, Credential, Edit, ROOT, Table};
use paxosd_core::kv::{KeyRange, Refusal};
use paxosd_etcd::auth::{
    EditResponse, GrantPermissionRequest, GrantRoleRequest, NameRequest, PasswordRequest,
    Permission, RevokePermissionRequest, RevokeRoleRequest, RoleRequest, RoleResponse,
    RolesResponse, UserAddRequest, UsersResponse,
};
use paxosd_etcd::{Error, Rpc};
use paxosd_http::{Body, Caller};
use paxosd_node::access::PASSWORD_BYTES_MAX;
use paxosd_node::audit::Origin;

use super::object::describe_user_or_role;
use super::{EtcdCall, Format, unexpected_result_error};

impl EtcdCall {
    /// Handles the calls of etcd's Auth service that read or change users and roles.
    pub(super) async fn handle_auth_call(
        &self,
        rpc: Rpc,
        format: Format,
        body: &Bytes,
    ) -> Result<Response<Body>, Error> {
        let guard = self.service.users.guard_with_fresh_users().await?;
        if let Some(edit) = self.parse_user_edit(rpc, format, body).await? {
            let revision = self.service.users.edit(&self.caller, edit).await?;
            return Ok(format.respond(&EditResponse { header: self.response_header(revision) }));
        }
        let table = guard.table().ok_or_else(unexpected_result_error)?;
        let header = self.response_header(self.stale_revision().await?);
        Ok(match rpc {
            Rpc::UserGet => {
                let roles = self.roles_of(table, &format.read::<NameRequest>(body)?.name)?;
                format.respond(&RolesResponse { header, roles })
            }
            Rpc::RoleGet => {
                let perm = self.permissions_of(table, &format.read::<RoleRequest>(body)?.role)?;
                format.respond(&RoleResponse { header, perm })
            }
            Rpc::UserList => {
                let users = table.users.keys().cloned().collect();
                format.respond(&UsersResponse { header, users })
            }
            Rpc::RoleList => {
                let roles = table.roles.keys().cloned().collect();
                format.respond(&RolesResponse { header, roles })
            }
            _ => return Err(Error::unimplemented("this call")),
        })
    }

    /// Parses a call into the edit of the users that it requests. Returns `None` if the call only
    /// reads.
    async fn parse_user_edit(
        &self,
        rpc: Rpc,
        format: Format,
        body: &Bytes,
    ) -> Result<Option<Edit>, Error> {
        Ok(Some(match rpc {
            Rpc::AuthEnable => Edit::Enable(true),
            Rpc::AuthDisable => Edit::Enable(false),
            Rpc::UserAdd => match format.read(body)? {
                UserAddRequest { name, options: Some(options), .. } if options.no_password => {
                    Edit::AddUser(name, Credential::NoPassword)
                }
                UserAddRequest { name, password, .. } => {
                    Edit::AddUser(name, Credential::Password(self.hash_password(password).await?))
                }
            },
            Rpc::UserDelete => Edit::DeleteUser(format.read::<NameRequest>(body)?.name),
            Rpc::UserChangePassword => {
                let PasswordRequest { name, password, hashedPassword: given } =
                    format.read(body)?;
                // As in etcd, a request with neither `password` nor `hashedPassword` stores an
                // empty hash, which no password matches.
                let hash = if password.is_empty() || !given.is_empty() {
                    STANDARD.decode(given).map_err(|_| Refusal::InvalidUsers)?.into()
                } else {
                    self.hash_password(password).await?
                };
                Edit::SetPassword(name, hash)
            }
            Rpc::UserGrantRole => {
                let GrantRoleRequest { user, role } = format.read(body)?;
                Edit::GrantRole(user, role)
            }
            Rpc::UserRevokeRole => {
                let RevokeRoleRequest { name, role } = format.read(body)?;
                Edit::RevokeRole(name, role)
            }
            Rpc::RoleAdd => Edit::AddRole(format.read::<NameRequest>(body)?.name),
            Rpc::RoleDelete => Edit::DeleteRole(format.read::<RoleRequest>(body)?.role),
            Rpc::RoleGrantPermission => {
                let GrantPermissionRequest { name, perm } = format.read(body)?;
                let missing = || Error::invalid("etcdserver: permission not given");
                Edit::Permit(name, perm.and_then(Permission::for_table).ok_or_else(missing)?)
            }
            Rpc::RoleRevokePermission => {
                let RevokePermissionRequest { role, key, range_end } = format.read(body)?;
                Edit::Forbid(role, KeyRange::new(key, range_end))
            }
            _ => return Ok(None),
        }))
    }

    /// Checks the length of `password`, and returns its hash.
    async fn hash_password(&self, password: String) -> Result<Bytes, Error> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(Error::invalid(format!(
                "a password has at most {PASSWORD_BYTES_MAX} bytes"
            )));
        }
        Ok(self.service.passwords.hash(password).await?)
    }

    /// Returns the roles of `user`. Only an administrator and that user may read them.
    fn roles_of(&self, table: &Table, user: &str) -> Result<Vec<String>, Error> {
        if !self.caller.may_administer && self.user_name() != Some(user) {
            Origin::name_object(Some(describe_user_or_role("user", user)));
            return Err(Error::permission_denied());
        }
        let user = table.users.get(user).ok_or(Refusal::UserNotFound)?;
        Ok(user.roles.iter().cloned().collect())
    }

    /// Returns the permissions of the role `name`. Only an administrator and the users with that
    /// role may read them.
    fn permissions_of(&self, table: &Table, name: &str) -> Result<Vec<Permission>, Error> {
        let user = self.user_name().and_then(|user_name| table.users.get(user_name));
        if !self.caller.may_administer && !user.is_some_and(|user| user.roles.contains(name)) {
            Origin::name_object(Some(describe_user_or_role("role", name)));
            return Err(Error::permission_denied());
        }
        let role = table.roles.get(name).ok_or(Refusal::RoleNotFound)?;
        let all = vec![users::Permission::new(KeyRange::From(Bytes::new()), true, true)];
        let permissions = if name == ROOT { &all } else { &role.permissions };
        Ok(permissions.iter().map(Permission::from).collect())
    }

    /// Returns the caller's name if the caller is in the replicated user table. Returns `None` for
    /// other callers, such as those from the token file.
    fn user_name(&self) -> Option<&str> {
        let Caller::Named(name) = &self.caller.caller else { return None };
        self.caller.user_pass.map(|_| &**name)
    }
}
