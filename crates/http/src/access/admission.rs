//! What a caller may do, once the guard knows who it is.

use std::sync::Arc;

use paxosd_core::kv::{Extras, KeyRange, OutOfScope, Scope};
use paxosd_core::types::Pass;

use super::proof::Proof;
use super::tokens::{Account, UserRights};
use super::{Caller, Hash, Needs, Right};
use crate::problem::Problem;

const EVERYTHING: &[Right] = &[Right::Read, Right::Write, Right::Administer];

/// What a certificate of the callers' CA allows if nothing lists callers.
const READ_AND_WRITE: &[Right] = &[Right::Read, Right::Write];

/// A call that was let in. [`Guard::still_allows`](super::Guard::still_allows) checks it again when
/// the files or the users change.
#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "they do not depend on each other")]
pub struct Admission {
    /// Who makes the call.
    pub caller: Caller,
    /// The keys that the call may reach. Its handler must check them.
    pub scope: Scope,
    /// Whether the caller may read.
    pub may_read: bool,
    /// Whether the caller may write.
    pub may_write: bool,
    #[doc(hidden)]
    pub may_administer: bool,
    /// The list has no prefixes, so it needs these rights on all keys.
    may_read_list: bool,
    may_append: bool,
    /// Whether it may have a backup with the hashes of the users.
    #[doc(hidden)]
    pub may_have_hashes: bool,
    /// Whether it is a node, or a caller of the file. The table of users does not matter then.
    #[doc(hidden)]
    pub is_of_files: bool,
    /// Present for a user of the table.
    #[doc(hidden)]
    pub user_pass: Option<Pass>,
    /// Whether it is a node that passes values on without checking users.
    #[doc(hidden)]
    pub is_unchecked: bool,
    pub(super) needs: Needs,
    pub(super) proof: Proof,
}

/// Whom a [`Proof`] stands for.
#[derive(Clone, Copy)]
pub(super) enum Identity<'a> {
    Anybody,
    Node,
    Token(&'a Account),
    Certificate(&'a Account),
    /// The common name of a certificate, if nothing lists callers.
    Vouched {
        name: &'a Arc<str>,
        is_root: bool,
    },
}

impl Admission {
    /// For what a node does by itself.
    #[doc(hidden)]
    #[must_use]
    pub fn of_node() -> Self {
        Identity::Node.admission(Needs::Node, Proof::default())
    }

    /// Whether the call stays allowed, however the files change.
    #[must_use]
    pub const fn is_lasting(&self) -> bool {
        self.needs.is_open()
    }

    /// Checks what a transaction does with the list.
    #[doc(hidden)]
    pub fn check_list(&self, extras: &Extras) -> Result<(), Problem> {
        for name in extras.names().flatten() {
            let checked = self.scope.check_write(&KeyRange::One(name));
            checked.map_err(|why| out_of_scope(&self.scope, why))?;
        }
        let (what, hint) = if !self.may_append && extras.names().any(|it| it.is_none()) {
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

    #[doc(hidden)]
    #[must_use]
    pub const fn has_token(&self) -> bool {
        self.proof.token.is_some()
    }

    /// The hash of its token, if that is a login.
    #[doc(hidden)]
    #[must_use]
    pub fn login(&self) -> Option<Hash> {
        self.proof.generation.and(self.proof.token)
    }

    /// The hash of its token, if that looks like a login that this node does not know.
    #[doc(hidden)]
    #[must_use]
    pub fn unknown_login(&self) -> Option<Hash> {
        self.proof.unknown_login()
    }
}

impl<'a> Identity<'a> {
    pub(super) fn is_of_files(self) -> bool {
        matches!(self, Self::Node) || self.account().is_some_and(|it| it.user.is_none())
    }

    pub(super) fn admission(self, needs: Needs, proof: Proof) -> Admission {
        let caller = match self {
            Self::Anybody => Caller::Anybody,
            Self::Node => Caller::Node,
            Self::Token(account) | Self::Certificate(account) => {
                Caller::Named(account.name.clone())
            }
            Self::Vouched { name, .. } => Caller::Named(name.clone()),
        };
        let may = |right| !needs.is_open() && self.may().contains(&right);
        Admission {
            caller,
            scope: self.account().map_or(Scope::ALL, |account| account.scope.clone()),
            may_read: may(Right::Read),
            may_write: may(Right::Write),
            may_administer: may(Right::Administer),
            may_read_list: self.may_on_all_keys().contains(&Right::Read),
            may_append: self.may_on_all_keys().contains(&Right::Write),
            may_have_hashes: may(Right::Administer) || may(Right::Backup),
            is_of_files: self.is_of_files(),
            user_pass: self.account().and_then(|account| Some(account.user.as_ref()?.pass)),
            is_unchecked: false,
            needs,
            proof,
        }
    }

    /// Checks that this caller may make a call with these `needs`.
    pub(super) fn check(self, needs: Needs) -> Result<(), Problem> {
        let (kind, name) = match self {
            Self::Anybody | Self::Node => return Ok(()),
            Self::Token(account) => ("token", &account.name),
            Self::Certificate(account) => ("certificate", &account.name),
            Self::Vouched { name, .. } => ("certificate", name),
        };
        let (needs, checks_keys) =
            if let Needs::OnKeys(needs) = needs { (*needs, true) } else { (needs, false) };
        let (rights, count, and) = match needs {
            Needs::OneOf(rights) => (rights, 1, " or "),
            Needs::AllOf(rights) => (rights, rights.len(), " and "),
            Needs::Node | Needs::Nothing | Needs::Encryption | Needs::OnKeys(_) => {
                return Err(Problem::forbidden("Not allowed")
                    .detail(format!("`{name}` is no node; only nodes make this call")));
            }
        };
        let is_enough =
            |may: &[Right]| rights.iter().filter(|it| may.contains(it)).count() >= count;
        if !is_enough(self.may()) {
            return Err(Problem::forbidden("Not allowed").detail(format!(
                "the {kind} `{name}` may {}; this call needs a {kind} that may {}",
                words(self.may(), " and "),
                words(rights, and)
            )));
        }
        if !checks_keys && !is_enough(self.may_on_all_keys()) {
            return Err(Problem::forbidden("Not allowed").detail(format!(
                "the {kind} `{name}` is limited to prefixes of keys; this call needs a {kind} \
                 without prefixes"
            )));
        }
        Ok(())
    }

    const fn account(self) -> Option<&'a Account> {
        if let Self::Token(account) | Self::Certificate(account) = self {
            Some(account)
        } else {
            None
        }
    }

    fn may(self) -> &'a [Right] {
        match self {
            Self::Anybody | Self::Node | Self::Vouched { is_root: true, .. } => EVERYTHING,
            Self::Token(account) | Self::Certificate(account) => &account.may,
            Self::Vouched { .. } => READ_AND_WRITE,
        }
    }

    fn may_on_all_keys(self) -> &'a [Right] {
        match self.account() {
            Some(Account { user: Some(UserRights { on_all_keys, .. }), .. }) => on_all_keys,
            Some(account) if account.scope.is_limited() => &[],
            Some(_) | None => self.may(),
        }
    }
}

/// The error for a request that reaches further than `scope`. Its hint names the prefixes.
#[must_use]
pub fn out_of_scope(scope: &Scope, why: OutOfScope) -> Problem {
    let (verb, prefixes): (_, Vec<_>) = if why == OutOfScope::Write {
        ("write", scope.writable().collect())
    } else {
        ("read", scope.readable().collect())
    };
    let prefixes: Vec<_> = prefixes.into_iter().map(|it| String::from_utf8_lossy(it)).collect();
    Problem::forbidden("Not allowed").detail(why.to_string()).hint(if prefixes.is_empty() {
        format!("this caller may {verb} no prefix")
    } else {
        format!("this caller may {verb} keys that begin with `{}`", prefixes.join("` or `"))
    })
}

fn words(rights: &[Right], and: &str) -> String {
    if rights.is_empty() {
        return "do nothing".to_owned();
    }
    rights.iter().map(|right| right.as_str()).collect::<Vec<_>>().join(and)
}
