//! Authorization: what a caller may do, once the guard has authenticated it.

use std::sync::Arc;

use paxosd_core::kv::{Extras, KeyRange, OutOfScope, Scope};
use paxosd_core::types::Pass;

use super::credentials::Credentials;
use super::tokens::{Account, UserPermissions};
use super::{Caller, Hash, Needs, NodeClaim, Permission};
use crate::problem::Problem;

/// The permissions of nodes, of a trusted `root` certificate, and of any caller if no
/// authentication is required.
const FULL_ACCESS: &[Permission] = &[Permission::Read, Permission::Write, Permission::Administer];

/// The permissions of any certificate that the callers' CA has issued. They apply only while there
/// is neither a token file nor a user table with individual permissions.
const TRUSTED_CERTIFICATE_PERMISSIONS: &[Permission] = &[Permission::Read, Permission::Write];

/// The result of admitting a request: who the caller is, and what it may do. For a long-running
/// call, [`Guard::still_allows`](super::Guard::still_allows) checks the admission again when the
/// access settings or the users change.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub struct Admission {
    /// Who makes the call.
    pub caller: Caller,
    /// The keys that the call may access. The handler must check its keys against this scope.
    pub scope: Scope,
    /// Whether the caller may read.
    pub may_read: bool,
    /// Whether the caller may write.
    pub may_write: bool,
    /// Whether the caller has the permission to administer.
    pub may_administer: bool,
    /// Whether the caller may read the list of values. The list has no key prefixes, so this needs
    /// the read permission on all keys.
    may_read_list: bool,
    /// Whether the caller may append values without a key to the list of values. That needs the
    /// write permission on all keys.
    may_append: bool,
    /// Whether the caller may take a backup that contains the hashes of the users' secrets.
    pub may_read_user_hashes: bool,
    /// Whether the caller is a node, or is defined in the token file. If so, changes of the user
    /// table do not affect it.
    pub is_node_or_file_caller: bool,
    /// The caller's pass, if it is a user of the user table. A pass is a number that changes
    /// whenever the user may have lost a permission. Requests carry it, so that learners can refuse
    /// those that were authorized under old permissions (ADR 0052).
    pub user_pass: Option<Pass>,
    /// Whether this call may return values to a caller that no node has checked against the user
    /// table. Such a call is refused once `auth enable` is active.
    pub is_unchecked: bool,
    /// Whether the credentials do not show that the caller is a node, although the call needs that.
    /// The call may then run only with a verified address proof (ADR 0084).
    pub needs_address_proof: bool,
    /// The caller's address proof, if the call needs one. A stream ends when it is refuted.
    pub claim: Option<NodeClaim>,
    /// The requirement of the route, kept to check the admission again later.
    pub(super) needs: Needs,
    /// The credentials of the request, kept to check the admission again later.
    pub(super) credentials: Credentials,
}

/// The caller that a request's credentials have been resolved to.
#[derive(Clone, Copy)]
pub(super) enum Identity<'a> {
    /// No authentication is required.
    Anybody,
    Node,
    /// An account that was identified by a token or password.
    Token(&'a Account),
    /// An account that was identified by the common name of its certificate.
    Certificate(&'a Account),
    /// The holder of a certificate that the CA for callers has issued. This identity is used only
    /// if the node has no token file, and users are not enabled. `name` is the certificate's common
    /// name.
    TrustedCertificate {
        name: &'a Arc<str>,
        is_root: bool,
    },
}

impl Admission {
    /// Returns an admission with a node's permissions, for requests that a node makes on its own.
    #[must_use]
    pub fn of_node() -> Self {
        Identity::Node.admission(Needs::Node, Credentials::default())
    }

    /// Returns the caller under which the call is recorded. While no permissions are checked, a
    /// caller is still known by the name in a certificate that the callers' port has verified.
    #[must_use]
    pub fn recorded_caller(&self) -> Caller {
        if let (Caller::Anybody, Some(certificate)) = (&self.caller, &self.credentials.certificate)
            && self.credentials.is_at_callers_port()
            && !certificate.common_name().is_empty()
        {
            return Caller::Named(certificate.common_name().clone());
        }
        self.caller.clone()
    }

    /// Returns whether this admission can never be revoked, because the call needs no
    /// authentication.
    #[must_use]
    pub const fn is_lasting(&self) -> bool {
        self.needs.is_open()
    }

    /// Checks that the caller may use a transaction's `extras`: the values that it appends to the
    /// list of values, and its condition on that list's last index.
    ///
    /// # Errors
    /// 403 if the caller lacks a permission.
    pub fn check_list(&self, extras: &Extras) -> Result<(), Problem> {
        for name in extras.names().flatten() {
            let checked = self.scope.check_write(&KeyRange::One(name));
            checked.map_err(|why| out_of_scope(&self.scope, why))?;
        }
        let (what, hint) = if !self.may_append && extras.names().any(|name| name.is_none()) {
            ("append to the list without a name", "give the append a `key` within your prefixes")
        } else if extras.last_index.is_some() && !self.may_read_list {
            ("read the list", "use a condition on the `version` of a key")
        } else {
            return Ok(());
        };
        Err(Problem::forbidden("Not allowed")
            .detail(format!("a caller that is limited to prefixes of keys may not {what}"))
            .hint(hint))
    }

    /// Returns whether the caller has sent a token.
    #[must_use]
    pub const fn has_token(&self) -> bool {
        self.credentials.token.is_some()
    }

    /// Returns the hash of the caller's token, if the token was issued by a login that this node
    /// has cached.
    #[must_use]
    pub fn login(&self) -> Option<Hash> {
        self.credentials.login_user_id.and(self.credentials.token)
    }

    /// Returns the hash of the caller's token, if it looks like a login token but this node has not
    /// cached that login.
    #[must_use]
    pub fn unknown_login(&self) -> Option<Hash> {
        self.credentials.unknown_login()
    }
}

impl<'a> Identity<'a> {
    /// Returns whether the caller is a node or an entry of the token file, as opposed to a user of
    /// the user table.
    pub(super) fn is_node_or_file_caller(self) -> bool {
        matches!(self, Self::Node) || self.account().is_some_and(|account| account.user.is_none())
    }

    /// Builds the admission for this caller. This does not check `needs`; see [`Self::check`].
    pub(super) fn admission(self, needs: Needs, credentials: Credentials) -> Admission {
        let caller = match self {
            Self::Anybody => Caller::Anybody,
            Self::Node => Caller::Node,
            Self::Token(account) | Self::Certificate(account) => {
                Caller::Named(account.name.clone())
            }
            Self::TrustedCertificate { name, .. } => Caller::Named(name.clone()),
        };
        let may = |permission| !needs.is_open() && self.permissions().contains(&permission);
        Admission {
            caller,
            scope: self.account().map_or(Scope::ALL, |account| account.scope.clone()),
            may_read: may(Permission::Read),
            may_write: may(Permission::Write),
            may_administer: may(Permission::Administer),
            may_read_list: self.permissions_on_all_keys().contains(&Permission::Read),
            may_append: self.permissions_on_all_keys().contains(&Permission::Write),
            may_read_user_hashes: may(Permission::Administer) || may(Permission::Backup),
            is_node_or_file_caller: self.is_node_or_file_caller(),
            user_pass: self.account().and_then(|account| Some(account.user.as_ref()?.pass)),
            is_unchecked: false,
            needs_address_proof: needs == Needs::Node && matches!(self, Self::Anybody),
            claim: None,
            needs,
            credentials,
        }
    }

    /// Checks that this caller meets the requirement `needs`, and returns a 403 error otherwise.
    pub(super) fn check(self, needs: Needs) -> Result<(), Problem> {
        let (kind, name) = match self {
            Self::Anybody | Self::Node => return Ok(()),
            Self::Token(account) => ("token", &account.name),
            Self::Certificate(account) => ("certificate", &account.name),
            Self::TrustedCertificate { name, .. } => ("certificate", name),
        };
        let (needs, checks_keys) =
            if let Needs::OnKeys(needs) = needs { (*needs, true) } else { (needs, false) };
        let (permissions, required_count, conjunction) = match needs {
            Needs::OneOf(permissions) => (permissions, 1, " or "),
            Needs::AllOf(permissions) => (permissions, permissions.len(), " and "),
            Needs::Node | Needs::Nothing | Needs::Encryption | Needs::OnKeys(_) => {
                return Err(Problem::forbidden("Not allowed")
                    .detail(format!("`{name}` is not a node; only nodes make this call")));
            }
        };
        let is_enough = |may: &[Permission]| {
            permissions.iter().filter(|permission| may.contains(permission)).count()
                >= required_count
        };
        if !is_enough(self.permissions()) {
            return Err(Problem::forbidden("Not allowed").detail(format!(
                "the {kind} `{name}` may {}; this call needs a {kind} that may {}",
                join_permissions(self.permissions(), " and "),
                join_permissions(permissions, conjunction)
            )));
        }
        if !checks_keys && !is_enough(self.permissions_on_all_keys()) {
            return Err(Problem::forbidden("Not allowed").detail(format!(
                "the {kind} `{name}` is limited to prefixes of keys; this call needs a {kind} \
                 without prefixes"
            )));
        }
        Ok(())
    }

    /// Returns the caller's account, or `None` if this kind of caller has no account.
    const fn account(self) -> Option<&'a Account> {
        if let Self::Token(account) | Self::Certificate(account) = self {
            Some(account)
        } else {
            None
        }
    }

    /// Returns the caller's permissions, which may be restricted to key prefixes.
    fn permissions(self) -> &'a [Permission] {
        match self {
            Self::Anybody | Self::Node | Self::TrustedCertificate { is_root: true, .. } => {
                FULL_ACCESS
            }
            Self::Token(account) | Self::Certificate(account) => &account.permissions,
            Self::TrustedCertificate { .. } => TRUSTED_CERTIFICATE_PERMISSIONS,
        }
    }

    /// Returns the caller's permissions that are not restricted to key prefixes.
    fn permissions_on_all_keys(self) -> &'a [Permission] {
        match self.account() {
            Some(Account {
                user: Some(UserPermissions { permissions_on_all_keys: on_all_keys, .. }),
                ..
            }) => on_all_keys,
            Some(account) if account.scope.is_limited() => &[],
            Some(_) | None => self.permissions(),
        }
    }
}

/// Returns the error for a request that accesses keys outside `scope`. The hint lists the allowed
/// prefixes.
#[must_use]
pub fn out_of_scope(scope: &Scope, why: OutOfScope) -> Problem {
    let (action, prefixes): (_, Vec<_>) = if why == OutOfScope::Write {
        ("write", scope.writable().collect())
    } else {
        ("read", scope.readable().collect())
    };
    let prefixes: Vec<_> =
        prefixes.into_iter().map(|prefix| String::from_utf8_lossy(prefix)).collect();
    Problem::forbidden("Not allowed").detail(why.to_string()).hint(if prefixes.is_empty() {
        format!("this caller may {action} no prefix")
    } else {
        format!("this caller may {action} keys that begin with `{}`", prefixes.join("` or `"))
    })
}

/// Joins the names of permissions with `conjunction`, for an error message.
fn join_permissions(permissions: &[Permission], conjunction: &str) -> String {
    if permissions.is_empty() {
        return "do nothing".to_owned();
    }
    permissions.iter().map(|permission| permission.as_str()).collect::<Vec<_>>().join(conjunction)
}
