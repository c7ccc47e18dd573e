//! Decides which changes of keys the audit trail has, and describes them.

use paxosd_core::kv::users::{Edit, Permission, Role};
use paxosd_core::kv::{Answer, Extras, KeyRange, Op, Request, Txn};
use paxosd_core::types::Revision;

use super::{Line, Origin};

/// A longer key is cut.
const KEY_BYTES_MAX: usize = 200;

impl Line {
    /// The line about a checked `request` of the current call, if the trail needs one.
    pub(crate) fn of_change(
        request: &Request,
        extras: Option<&Extras>,
        has_all: bool,
    ) -> Option<Box<Self>> {
        let (action, mut detail) = describe(request, has_all)?;
        if let Some(Extras { then, or_else, .. }) = extras.filter(|it| it.appends()) {
            let appends = format!("append {} or else {} values", then.len(), or_else.len());
            detail = if detail.is_empty() { appends } else { format!("{detail}; {appends}") };
        }
        Some(Origin::current()?.line(action, Some(detail)))
    }

    /// The request was applied. It has `written` this revision, or none.
    pub(crate) fn on_applied(
        &mut self,
        answer: Option<&Answer>,
        written: Option<Revision>,
        else_appends: bool,
    ) {
        let receipt = if let Some(Answer::WithReceipt(it, _)) = answer { Some(it) } else { None };
        let is_else = matches!(answer, Some(Answer::Txn(txn)) if !txn.succeeded)
            || receipt.is_some_and(|it| !it.succeeded);
        self.outcome = if receipt.is_some_and(|it| it.is_repeat) {
            "repeated"
        } else if is_else && written.is_none() && !else_appends {
            "failed"
        } else {
            "done"
        };
        (self.branch, self.revision) = (is_else.then_some("else"), written.map(Revision::get));
    }
}

fn describe(request: &Request, has_all: bool) -> Option<(&'static str, String)> {
    // The id of a lease is all that protects it while it has no keys.
    let write = |what: &str| has_all.then(|| ("write", what.to_owned()));
    match request {
        Request::Within(_, request) | Request::WithExtras(_, request) => describe(request, has_all),
        Request::Txn(txn) | Request::LargeTxn(_, txn) if deletes_range(txn) => {
            Some(("delete_range", writes_of(txn)))
        }
        Request::Txn(txn) | Request::LargeTxn(_, txn) => has_all.then(|| ("write", writes_of(txn))),
        Request::Compact(to) => Some(("compact", format!("before revision {to}"))),
        Request::Raise(above) => Some(("compact", format!("all, to go on above revision {above}"))),
        Request::Users(edit) => Some(("change_rights", edit_of(edit)?)),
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

fn deletes_range(txn: &Txn) -> bool {
    txn.then.iter().chain(&txn.or_else).any(|op| match op {
        Op::Delete(delete) => !matches!(delete.keys, KeyRange::One(_)),
        Op::Txn(txn) => deletes_range(txn),
        Op::Put(_) | Op::Range(_) => false,
    })
}

fn writes_of(txn: &Txn) -> String {
    let [then, or_else] = [&txn.then, &txn.or_else]
        .map(|branch| branch.iter().filter_map(write_of).collect::<Vec<_>>().join(", "));
    if txn.compares.is_empty() { then } else { format!("then ({then}) else ({or_else})") }
}

fn write_of(op: &Op) -> Option<String> {
    Some(match op {
        Op::Range(_) => return None,
        Op::Txn(txn) => writes_of(txn),
        Op::Put(put) => format!("put {}", quoted(&put.key)),
        Op::Delete(delete) => format!("delete {}", range_of(&delete.keys)),
    })
}

/// Logins are left out.
fn edit_of(edit: &Edit) -> Option<String> {
    let user = |name: &String| format!("user {}", quoted(name.as_bytes()));
    let role = |name: &String| format!("role {}", quoted(name.as_bytes()));
    Some(match edit {
        Edit::Enable(true) => "enable users".to_owned(),
        Edit::Enable(false) => "disable users".to_owned(),
        Edit::AddUser(name, _) => format!("add {}", user(name)),
        Edit::AddCaller(name, _, role) => format!("add {} to {}", user(name), rights_of(role)),
        Edit::DeleteUser(name) => format!("delete {}", user(name)),
        Edit::SetPassword(name, _) => format!("change the password of {}", user(name)),
        Edit::Rotate(name, Some(_)) => format!("give a second token to {}", user(name)),
        Edit::Rotate(name, None) => format!("end the old token of {}", user(name)),
        Edit::GrantRole(to, name) => format!("grant {} to {}", role(name), user(to)),
        Edit::RevokeRole(from, name) => format!("revoke {} from {}", role(name), user(from)),
        Edit::AddRole(name) => format!("add {}", role(name)),
        Edit::DeleteRole(name) => format!("delete {}", role(name)),
        Edit::Permit(name, it) => format!("let {} {}", role(name), permission_of(it)),
        Edit::Forbid(name, keys) => format!("take {} from {}", range_of(keys), role(name)),
        Edit::LogIn { .. } | Edit::ForgetLogins | _ => return None,
    })
}

fn rights_of(Role { permissions, powers, .. }: &Role) -> String {
    const SHOWN: usize = 8;
    let powers = [
        (powers.administer, "administer"),
        (powers.backup, "back up"),
        (powers.monitor, "monitor"),
    ];
    let powers = powers.into_iter().filter(|it| it.0).map(|it| it.1.to_owned());
    let more = (permissions.len() > SHOWN).then(|| "and more".to_owned());
    let keys = permissions.iter().take(SHOWN).map(permission_of);
    powers.chain(keys).chain(more).collect::<Vec<_>>().join(", ")
}

fn permission_of(permission: &Permission) -> String {
    let verbs = [permission.may_read.then_some("read"), permission.may_write.then_some("write")];
    let verbs = verbs.into_iter().flatten().collect::<Vec<_>>().join(" and ");
    format!("{verbs} {}", range_of(&permission.keys))
}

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

#[must_use]
pub fn quoted(key: &[u8]) -> String {
    let (shown, rest) = key.split_at(key.len().min(KEY_BYTES_MAX));
    let text = str::from_utf8(shown)
        .map_or_else(|_| shown.escape_ascii().to_string(), |text| text.escape_debug().to_string());
    format!("'{text}'{}", if rest.is_empty() { "" } else { "..." })
}

#[cfg(test)]
mod tests {
    use paxosd_core::kv::{Delete, Put};

    use super::*;

    #[test]
    fn a_deletion_is_found_at_any_depth_and_its_keys_stay_text() {
        let keys = KeyRange::prefix("a'\n/".into());
        let inner = Txn::of(vec![Op::Delete(Delete { keys, returns_previous: false })]);
        let put = Op::Put(Put::new(vec![0xff], "secret"));
        assert_eq!(describe(&Request::Txn(Txn::of(vec![put.clone()])), false), None);
        let described = describe(&Request::Txn(Txn::of(vec![put, Op::Txn(inner)])), false);
        let detail = r"put '\xff', delete prefix 'a\'\n/'".to_owned();
        assert_eq!(described, Some(("delete_range", detail)));
    }
}
