//! Serves etcd's `Authenticate` and `AuthStatus`.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use paxosd_core::kv::Refusal;
use paxosd_core::kv::users::{Credential, Table};
use paxosd_core::types::Revision;
use paxosd_etcd::messages::{AuthStatusResponse, AuthenticateRequest, AuthenticateResponse};
use paxosd_etcd::{Code, Error};
use paxosd_http::access::{Admission, LOGIN_PREFIX, Users, hash};
use paxosd_node::audit::Origin;
use paxosd_node::client::confirm_users;
use uuid::Uuid;

use super::object::describe_user_or_role;
use super::{EtcdCall, EtcdService};
use crate::admission::USERS_REFRESH_TIMEOUT;

impl EtcdService {
    /// Does what `Authenticate` does, for a caller of another route. Returns the token.
    pub(crate) async fn log_in(
        self: &Arc<Self>,
        name: String,
        password: String,
    ) -> Result<String, Error> {
        // A login does not depend on the permissions of its caller.
        let caller = Admission::of_node();
        let call = EtcdCall { service: self.clone(), caller, single_write_options: None };
        Ok(call.authenticate(AuthenticateRequest { name, password }).await?.token)
    }

    /// Checks `password` against this node's copy of the user table. Returns the generation of the
    /// user, or `None` if the name or the password is wrong.
    pub(crate) async fn user_with_password(
        &self,
        name: &str,
        password: &str,
    ) -> Result<Option<u64>, Error> {
        let guard = self.shared.access.guard();
        self.check_password(guard.table(), name, password).await
    }

    /// Like [`Self::user_with_password`], with the users in `table`.
    async fn check_password(
        &self,
        table: Option<&Table>,
        name: &str,
        password: &str,
    ) -> Result<Option<u64>, Error> {
        let user = table.and_then(|table| table.users.get(name));
        let stored = match user.map(|user| &user.credential) {
            Some(Credential::Password(stored)) => stored.clone(),
            Some(_) | None => Bytes::new(),
        };
        let is_correct = self.passwords.is_correct(name, password, stored).await?;
        Ok(user.filter(|_| is_correct).map(|user| user.generation))
    }
}

impl EtcdCall {
    /// Handles `Authenticate`: checks a name and password, and returns a token for later calls.
    ///
    /// The password may itself be a valid token. The name is then ignored, and no login is written
    /// to the log.
    pub(super) async fn authenticate(
        &self,
        request: AuthenticateRequest,
    ) -> Result<AuthenticateResponse, Error> {
        let access = &self.service.shared.access;
        let mut guard = access.guard();
        if access.obeys_users && guard.log_in(&request.password).is_none() {
            guard = self.service.users.guard_with_fresh_users().await?;
        }
        let token = match (guard.log_in(&request.password), guard.users_in_force()) {
            (None, Some(users)) => self.log_in(users, &request).await?,
            (None, None) if guard.tokens.is_none() => {
                // This error tells clients to continue without a token. They may still authenticate
                // with a certificate.
                let text = "etcdserver: authentication is not enabled";
                return Err(Error::new(Code::FailedPrecondition, text));
            }
            (token, _) => token,
        };
        let Some(token) = token else {
            // Log the name only if it belongs to a user, because people type their password into
            // that field by mistake.
            let is_user =
                guard.table().is_some_and(|table| table.users.contains_key(&request.name));
            let whose =
                if is_user { format!(" of {}", request.name) } else { " or name".to_owned() };
            let object = is_user.then(|| describe_user_or_role("user", &request.name));
            let origin = Origin::current().map(|origin| origin.or_about(object));
            access.audit_refusal(origin, "login", &format!("wrong password{whose}"));
            let address = Origin::current().and_then(|origin| origin.address);
            access.login_failures.add(is_user.then_some(request.name), address, Instant::now());
            return Err(Refusal::WrongPassword.into());
        };
        Ok(AuthenticateResponse { header: self.response_header(Revision::ZERO), token })
    }

    /// Handles `AuthStatus`. The call succeeds even without a quorum if this node has a copy of the
    /// user table, or if its configuration already requires a token or a certificate.
    pub(super) async fn auth_status(&self) -> Result<AuthStatusResponse, Error> {
        let shared = &self.service.shared;
        let confirmed = if shared.access.obeys_users {
            confirm_users(shared, None, USERS_REFRESH_TIMEOUT).await
        } else {
            Ok(())
        };
        let guard = shared.access.guard();
        if guard.table().is_none() && !guard.is_on() {
            confirmed?;
        }
        // Tools that set up users read this flag to see whether they still have to run
        // `auth enable`. So with `api.users`, a token file alone does not count as enabled.
        let enabled =
            if guard.users.is_some() { guard.users_in_force().is_some() } else { guard.is_on() };
        Ok(AuthStatusResponse {
            header: self.response_header(Revision::ZERO),
            enabled,
            authRevision: guard.table().map_or(0, |table| table.version) + 1,
        })
    }

    /// Checks `password` against the replicated user table, records a new login, and returns its
    /// token. Returns `None` if the name or the password is wrong.
    async fn log_in(
        &self,
        users: &Users,
        AuthenticateRequest { name, password }: &AuthenticateRequest,
    ) -> Result<Option<String>, Error> {
        let generation = self.service.check_password(users.replica().table(), name, password);
        let Some(generation) = generation.await? else { return Ok(None) };
        let token = format!("{LOGIN_PREFIX}{}", Uuid::new_v4().simple());
        let login = self.service.kv.add_login(hash(token.as_bytes()), generation).await?;
        users.logins().remember(&[login]);
        Ok(Some(token))
    }
}
