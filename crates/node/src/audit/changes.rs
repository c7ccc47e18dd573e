//! Decides which changes of keys and users appear in the audit log, and describes them.

use std::collections::BTreeSet;

use bytes::Bytes;
use paxosd_core::kv::users::{Edit, Permission, Role};
use paxosd_core::kv::{Extras, KeyRange, Named, Op, Request, RequestResult, Txn};
use paxosd_core::types::Revision;

use super::{Line, Origin};

/// The length at which the audit log truncates a key, in bytes.
const LOGGED_KEY_BYTES_MAX: usize = 200;

impl Line {
    /// Creates the audit line for an authorized `request` of the current call, or returns `None` if
    /// the request is not audited. Ordinary writes are audited only with `audits_writes`.
    pub(crate) fn of_change(
        request: &Request,
        extras: Option<&Extras>,
        audits_writes: bool,
    ) -> Option<Box<Self>> {
        let (action, mut detail) = action_and_detail(request, audits_writes)?;
        if let Some(Extras { then, or_else, .. }) = extras.filter(|extras| extras.appends()) {
            let appends = describe_appends(then, or_else);
            detail = if detail.is_empty() { appends } else { format!("{detail}; {appends}") };
        }
        Some(Origin::current()?.line(action, Some(detail)))
    }

    /// Records the outcome of an applied request. `written` is the revision that it created, if
    /// any. `else_appends` says whether the transaction's else branch appends to the list of
    /// values.
    pub(crate) fn on_applied(
        &mut self,
        answer: Option<&RequestResult>,
        written: Option<Revision>,
        else_appends: bool,
    ) {
        let receipt = if let Some(RequestResult::WithReceipt(receipt, _)) = answer {
            Some(receipt)
        } else {
            None
        };
        let is_else = matches!(answer, Some(RequestResult::Txn(txn)) if !txn.succeeded)
            || receipt.is_some_and(|it| !it.succeeded);
        self.outcome = if receipt.is_some_and(|it| it.is_repeat) {
            "repeated"
        } else if is_else && written.is_none() && !else_appends {
            "failed"
        } else {
            "done"
        };
        self.branch = is_else.then_some("else");
        self.revision = written.map(Revision::get);
    }
}

/// Returns the action and the detail of the audit line for `request`, or `None` if it is not
/// audited.
fn action_and_detail(request: &Request, audits_writes: bool) -> Option<(&'static str, String)> {
    // Never log the id of a lease. While a lease has no keys, anyone who knows its id can use it.
    let write = |what: &str| audits_writes.then(|| ("write", what.to_owned()));
    match request {
        Request::Within(_, request) | Request::WithExtras(_, request) => {
            action_and_detail(request, audits_writes)
        }
        Request::Txn(txn) | Request::LargeTxn(_, txn) if deletes_range(txn) => {
            Some(("delete_range", describe_writes(txn)))
        }
        Request::Txn(txn) | Request::LargeTxn(_, txn) => {
            audits_writes.then(|| ("write", describe_writes(txn)))
        }
        Request::Compact(to) => Some(("compact", format!("before revision {to}"))),
        Request::Raise(above) => Some(("compact", format!("all, to go on above revision {above}"))),
        Request::Users(edit) => Some(("change_rights", describe_edit(edit)?)),
        Request::Grant(_) => write("grant a lease"),
        Request::Revoke(_) => write("revoke a lease"),
        Request::Renew(_)
        | Request::Tick(_)
        | Request::Limit(_)
        | Request::Skip(_)
        | Request::Resize { .. }
        | Request::Expire(_) => None,
    }
}

/// Returns whether `txn` deletes a range of keys.
fn deletes_range(txn: &Txn) -> bool {
    txn.then.iter().chain(&txn.or_else).any(|op| match op {
        Op::Delete(delete) => !matches!(delete.keys, KeyRange::One(_)),
        Op::Txn(txn) => deletes_range(txn),
        Op::Put(_) | Op::Range(_) => false,
    })
}

fn describe_writes(txn: &Txn) -> String {
    let [then, or_else] = [&txn.then, &txn.or_else]
        .map(|branch| branch.iter().filter_map(describe_write).collect::<Vec<_>>().join(", "));
    if txn.compares.is_empty() { then } else { format!("then ({then}) else ({or_else})") }
}

fn describe_write(op: &Op) -> Option<String> {
    Some(match op {
        Op::Range(_) => return None,
        Op::Txn(txn) => describe_writes(txn),
        Op::Put(put) => format!("put {}", quoted(&put.key)),
        Op::Delete(delete) => format!("delete {}", range_of(&delete.keys)),
    })
}

/// Describes the values that the two branches of a transaction append, with the names of events.
fn describe_appends(then: &[Bytes], or_else: &[Bytes]) -> String {
    let mut text = format!("append {} or else {} values", then.len(), or_else.len());
    for (label, values) in [("events", then), ("or else events", or_else)] {
        let mut seen = BTreeSet::new();
        let names = values.iter().filter_map(|value| Some(Named::split(value)?.0));
        let names: Vec<_> = names.filter(|name| seen.insert(*name)).map(quoted).collect();
        if !names.is_empty() {
            text = format!("{text}; {label} {}", names.join(", "));
        }
    }
    text
}

/// Describes an edit of the users or roles. Returns `None` for logins, which are not audited here.
fn describe_edit(edit: &Edit) -> Option<String> {
    let user = |name: &String| format!("user {}", quoted(name.as_bytes()));
    let role = |name: &String| format!("role {}", quoted(name.as_bytes()));
    Some(match edit {
        Edit::Enable(true) => "enable users".to_owned(),
        Edit::Enable(false) => "disable users".to_owned(),
        Edit::AddUser(name, _) => format!("add {}", user(name)),
        Edit::AddCaller(name, _, role) => format!("add {} to {}", user(name), describe_role(role)),
        Edit::DeleteUser(name) => format!("delete {}", user(name)),
        Edit::SetPassword(name, _) => format!("change the password of {}", user(name)),
        Edit::Rotate(name, Some(_)) => format!("give a second token to {}", user(name)),
        Edit::Rotate(name, None) => format!("end the old token of {}", user(name)),
        Edit::GrantRole(to, name) => format!("grant {} to {}", role(name), user(to)),
        Edit::RevokeRole(from, name) => format!("revoke {} from {}", role(name), user(from)),
        Edit::AddRole(name) => format!("add {}", role(name)),
        Edit::DeleteRole(name) => format!("delete {}", role(name)),
        Edit::Permit(name, permission) => {
            format!("let {} {}", role(name), describe_permission(permission))
        }
        Edit::Forbid(name, keys) => format!("take {} from {}", range_of(keys), role(name)),
        Edit::MergeRemovals(removals) | Edit::RestoreRemovals(removals) => {
            let names: Vec<_> = removals.names().map(|name| quoted(name.as_bytes())).collect();
            format!("remove, replace or readmit the token of {}", names.join(", "))
        }
        Edit::LogIn { .. } | Edit::Prolong { .. } | Edit::ForgetLogins => return None,
    })
}

fn describe_role(Role { permissions, powers, .. }: &Role) -> String {
    const SHOWN_PERMISSIONS_MAX: usize = 8;
    let powers = [
        (powers.administer, "administer"),
        (powers.backup, "back up"),
        (powers.monitor, "monitor"),
    ];
    let powers = powers.into_iter().filter(|(has, _)| *has).map(|(_, name)| name.to_owned());
    let more = (permissions.len() > SHOWN_PERMISSIONS_MAX).then(|| "and more".to_owned());
    let keys = permissions.iter().take(SHOWN_PERMISSIONS_MAX).map(describe_permission);
    powers.chain(keys).chain(more).collect::<Vec<_>>().join(", ")
}

fn describe_permission(permission: &Permission) -> String {
    let actions = [permission.may_read.then_some("read"), permission.may_write.then_some("write")];
    let actions = actions.into_iter().flatten().collect::<Vec<_>>().join(" and ");
    format!("{actions} {}", range_of(&permission.keys))
}

/// Describes `keys` for the audit log.
pub fn range_of(keys: &KeyRange) -> String {
    match keys {
        KeyRange::One(key) => quoted(key),
        KeyRange::From(first) => format!("all from {}", quoted(first)),
        KeyRange::Between(first, _) if *keys == KeyRange::prefix(first.clone()) => {
            format!("prefix {}", quoted(first))
        }
        KeyRange::Between(first, end) => format!("from {} before {}", quoted(first), quoted(end)),
    }
}

/// Returns `key` in single quotes, escaped, and truncated if it is long.
#[must_use]
pub fn quoted(key: &[u8]) -> String {
    let (shown, rest) = key.split_at(key.len().min(LOGGED_KEY_BYTES_MAX));
    let text = str::from_utf8(shown)
        .map_or_else(|_| shown.escape_ascii().to_string(), |text| text.escape_debug().to_string());
    format!("'{text}'{}", if rest.is_empty() { "" } else { "..." })
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::{Delete, Put};

    use super::*;

    #[test]
    fn appends_are_described_with_the_names_of_their_events() {
        let event = |name: &str| Named::join(name.as_bytes(), b"1").unwrap();
        let then = [event("a\n"), "2".into(), event("b"), event("a\n")];
        let expected = r"append 4 or else 1 values; events 'a\n', 'b'; or else events 'c'";
        assert_eq!(describe_appends(&then, &[event("c")]), expected);
    }

    #[test]
    fn a_deletion_is_found_at_any_depth_and_its_keys_stay_text() {
        let keys = KeyRange::prefix("a'\n/".into());
        let inner = Txn::of(vec![Op::Delete(Delete { keys, returns_previous: false })]);
        let put = Op::Put(Put::new(vec![0xff], "secret"));
        assert_eq!(action_and_detail(&Request::Txn(Txn::of(vec![put.clone()])), false), None);
        let described = action_and_detail(&Request::Txn(Txn::of(vec![put, Op::Txn(inner)])), false);
        let detail = r"put '\xff', delete prefix 'a\'\n/'".to_owned();
        assert_eq!(described, Some(("delete_range", detail)));
    }
}
