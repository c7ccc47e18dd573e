//! Tests the checks of permissions, and the changes of users and roles.

use paxosd_core::kv::users::Credential;

use super::*;
use crate::auth::PermissionType::{Read, ReadWrite, Write};
use crate::auth::{
    GrantPermissionRequest, GrantRoleRequest, NameRequest, Permission, PermissionType,
    RevokePermissionRequest, RevokeRoleRequest, RoleRequest, StoredRole, StoredUser, UserOptions,
};
use crate::messages::Compare;
use crate::stopped::request::{NewPassword, NewUser};

/// The auth revision in the database of [`member_with_users`].
const AUTH_REVISION: u64 = 10;

impl Member {
    fn log_in(&mut self, user: &str, auth_revision: u64) {
        self.caller = Caller { request_id: 1, user: user.to_owned(), auth_revision };
    }

    fn users(&self) -> Table {
        self.replay().unwrap().1
    }

    /// Returns how far the log has raised the auth revision, as seen by a later put.
    fn counted_changes(&self) -> u64 {
        let is_permitted = |count: &u64| {
            let mut member = self.clone();
            member.log_in("root", AUTH_REVISION + count);
            member.put("probe");
            member.keys().contains("probe")
        };
        (0..20).find(is_permitted).unwrap()
    }
}

#[test]
fn a_write_needs_a_known_user_a_current_auth_revision_and_a_permission() {
    let mut member = member_with_users("3.5.0");
    for (user, auth_revision, keys) in [
        ("", 0, "a-anonymous"),
        ("nobody", AUTH_REVISION, "a-unknown"),
        ("root", AUTH_REVISION - 1, "a-old"),
        ("root", AUTH_REVISION, "z"),
        ("app", AUTH_REVISION, "a b c-read-only d-other"),
    ] {
        member.log_in(user, auth_revision);
        member.put(keys);
    }
    assert_eq!(member.keys(), "a b z");
}

#[test]
fn a_range_must_be_covered_and_previous_values_need_a_read_permission() {
    let mut member = member_with_users("3.5.0");
    member.put("a b c");
    member.log_in("app", AUTH_REVISION);
    member.run([
        Operation::Put(PutRequest { prev_kv: true, ..put("b2") }),
        Operation::Delete(DeleteRangeRequest { prev_kv: true, ..delete("b", "") }),
        Operation::Delete(delete("a", "c1")),
        Operation::Delete(delete("0", "b")),
        Operation::Delete(delete("a", "\0")),
        Operation::Delete(DeleteRangeRequest { prev_kv: true, ..delete("a", "c") }),
    ]);
    assert_eq!(member.keys(), "a b c");
    member.run([Operation::Delete(delete("a", "c"))]);
    assert_eq!(member.keys(), "c");
}

#[test]
fn a_lease_can_be_used_only_by_a_caller_who_may_write_all_its_keys() {
    let mut member = member_with_users("3.5.0");
    member.run([put_with_lease("none", 1), grant(1, 60), put_with_lease("z", 1)]);
    member.log_in("", 0);
    member.run([grant(2, 60), grant(3, 60), revoke(3)]);
    member.log_in("app", AUTH_REVISION);
    member.run([put_with_lease("a1", 1), put_with_lease("a2", 2), put_with_lease("a3", 3)]);
    assert_eq!(member.keys(), "a2 z");
    member.run([revoke(1), revoke(2)]);
    assert_eq!(member.keys(), "z");
}

#[test]
fn a_revocation_by_root_with_an_old_auth_revision_is_certain_from_3_6_on() {
    let member = |version| {
        let mut member = member_with_users(version);
        member.run([grant(1, 60), put_with_lease("a", 1)]);
        member.log_in("root", AUTH_REVISION - 1);
        member.run([revoke(1)]);
        member
    };
    assert_eq!(member("3.5.0").inexact(), Inexact::Permission);
    assert_eq!(member("3.6.0").keys(), "");
}

#[test]
fn a_transaction_needs_permissions_for_its_compares_and_both_branches() {
    for (version, ids) in [("3.4.0", &[1][..]), ("3.6.0", &[1]), ("3.7.0", &[1, 2])] {
        let mut member = member_with_users(version);
        member.change_members(ADD_VOTER, ids);
        member.log_in("app", AUTH_REVISION);
        let guarded = |compared, key, failure| {
            let compare = vec![Compare { key: bytes(compared), ..Compare::default() }];
            Operation::Txn(TxnRequest { compare, success: vec![put_op(put(key))], failure })
        };
        member.run([
            guarded("c", "a-valid", Vec::new()),
            guarded("b", "a-compare", Vec::new()),
            guarded("c", "a-untaken", vec![put_op(put("z"))]),
            guarded("c", "a-read", vec![range_op("z", 0)]),
        ]);
        assert_eq!(member.keys(), "a-valid", "{version}");
    }
}

#[test]
fn a_denied_read_beside_a_change_is_refused_if_other_members_drop_the_read() {
    let mut member = member_with_users("3.4.0");
    member.change_members(ADD_VOTER, &[1, 2]);
    member.log_in("app", AUTH_REVISION);
    member.run([txn(vec![range_op("z", 0), put_op(put("a"))])]);
    assert_eq!(member.inexact(), Inexact::FailingRead);
}

#[test]
fn a_transaction_on_which_patch_releases_disagree_is_refused_if_it_changes_a_key() {
    let with_previous = put_op(PutRequest { prev_kv: true, ..put("b") });
    for op in [nested_op(vec![put_op(put("z"))]), with_previous] {
        let member = |version| {
            let mut member = member_with_users(version);
            member.log_in("app", AUTH_REVISION);
            member.run([txn(vec![nested_op(vec![delete_op(delete("missing", ""))])])]);
            member.run([txn(vec![op.clone()])]);
            member
        };
        assert_eq!(member("3.6.0").inexact(), Inexact::Permission);
        assert_eq!(member("3.7.0").keys(), "");
    }
}

#[test]
fn an_empty_range_in_a_transaction_needs_a_permission_for_its_first_key() {
    let member = |key, range_end| {
        let mut member = member_with_users("3.7.0");
        member.log_in("app", AUTH_REVISION);
        member.run([txn(vec![put_op(put("a")), delete_op(delete(key, range_end))])]);
        member
    };
    assert_eq!(member("b1", "a1").keys(), "a");
    assert_eq!(member("b", "b").keys(), "a");
    assert_eq!(member("c1", "a1").keys(), "");
    assert_eq!(member("b1", "0").inexact(), Inexact::Permission);
}

#[test]
fn before_3_6_raising_nospace_suspends_the_permissions() {
    for (version, expected) in [("3.5.0", "z"), ("3.6.0", "y z")] {
        let mut member = member_with_users(version);
        member.put("y z");
        member.log_in("app", AUTH_REVISION);
        member.run([
            alarm(AlarmAction::Activate, AlarmType::NoSpace, 1),
            Operation::Delete(delete("y", "")),
            alarm(AlarmAction::Deactivate, AlarmType::NoSpace, 1),
            Operation::Delete(delete("z", "")),
        ]);
        assert_eq!(member.keys(), expected, "{version}");
    }
}

#[test]
fn each_change_of_a_user_or_role_raises_the_auth_revision() {
    let mut member = member_with_users("3.5.0");
    member.run([
        add_user("new", "", "aGFzaA=="),
        add_role("more"),
        grant_role("new", "more"),
        grant_permission("more", permission(Read, "x", "")),
        grant_permission("more", permission(Write, "x", "")),
        grant_permission("more", permission(Write, "y", "\0")),
    ]);
    assert_eq!(member.counted_changes(), 6);
    member.log_in("new", AUTH_REVISION + 6);
    member.put("x x1 z");
    member.run([Operation::Put(PutRequest { prev_kv: true, ..put("x") })]);
    assert_eq!((&*member.keys(), member.store().revision().get()), ("x z", 3));

    member.log_in("root", 1);
    member.run([
        revoke_permission("more", "x", ""),
        revoke_role("new", "more"),
        delete_role("app"),
        change_password("new", "", "b3RoZXI="),
    ]);
    let users = member.users();
    assert_eq!(users.users["new"].credential, Credential::Password("other".into()));
    assert!(users.users["new"].roles.is_empty() && users.users["app"].roles.is_empty());
    assert_eq!((users.roles.len(), users.roles["more"].permissions.len()), (1, 1));
    member.run([delete_user("new"), Operation::DisableAuth(())]);
    assert!(!member.users().is_enabled && !member.users().users.contains_key("new"));
    member.run([Operation::DisableAuth(()), Operation::EnableAuth(())]);
    assert_eq!(member.counted_changes(), 12);
}

#[test]
fn rejected_changes_of_users_and_roles_are_not_counted() {
    let mut member = member_with_users("3.6.0");
    let before = member.users();
    member.run([
        add_user("", "", ""),
        add_user("app", "", ""),
        add_role(""),
        add_role("app"),
        delete_user("root"),
        delete_user("missing"),
        delete_role("missing"),
        change_password("missing", "", ""),
        grant_role("app", "app"),
        grant_role("app", "missing"),
        grant_role("missing", "app"),
        revoke_role("root", "root"),
        revoke_role("app", "root"),
        grant_permission("missing", permission(Read, "a", "")),
        grant_permission("app", permission(Read, "b", "a")),
        revoke_permission("app", "a", ""),
    ]);
    member.log_in("app", AUTH_REVISION);
    member.run([add_role("denied"), Operation::DisableAuth(())]);
    assert_eq!((member.users(), member.counted_changes()), (before, 0));
}

#[test]
fn authentication_is_enabled_only_if_root_has_its_role() {
    let mut member = Member::new("3.5.0");
    let options = Some(UserOptions { no_password: true });
    let root = NewUser { name: "root".to_owned(), options, ..NewUser::default() };
    member.run([Operation::AddUser(root), Operation::EnableAuth(()), Operation::Put(put("a"))]);
    member.run([grant_role("root", "root"), Operation::EnableAuth(()), Operation::Put(put("b"))]);
    for (auth_revision, key) in [(2, "old"), (3, "c")] {
        member.log_in("root", auth_revision);
        member.put(key);
    }
    assert_eq!(member.keys(), "a c");
    assert_eq!(member.users().users["root"].credential, Credential::NoPassword);
}

#[test]
fn a_password_that_3_4_has_logged_is_hashed() {
    let mut member = member_with_users("3.4.0");
    member.run([add_user("new", "secret", "")]);
    let Credential::Password(hash) = member.users().users["new"].credential.clone() else {
        panic!()
    };
    assert!(bcrypt::verify("secret", str::from_utf8(&hash).unwrap()).unwrap());
}

#[test]
fn changes_of_users_on_which_patch_releases_disagree_are_refused() {
    let long_password = change_password("app", &"x".repeat(73), "");
    for change in [long_password, grant_permission("app", permission(Read, "b", "a"))] {
        let mut member = member_with_users("3.4.0");
        member.run([change]);
        assert_eq!(member.inexact(), Inexact::UserChange);
    }
}

/// Returns a member with authentication, whose caller is `root`. The user `app` may read and write
/// keys that begin with `a`, only write those with `b`, and only read those with `c`.
fn member_with_users(version: &'static str) -> Member {
    let user = |name: &str| {
        let roles = vec![name.to_owned()];
        let user = StoredUser { name: name.to_owned(), roles, ..StoredUser::default() };
        ("authUsers", (bytes(name), user.encode_to_vec().into()))
    };
    let permissions = [(Write, "b", "c"), (ReadWrite, "a", "b"), (Read, "c", "d")];
    let role = StoredRole {
        name: "app".to_owned(),
        keyPermission: permissions.map(|(access, key, end)| permission(access, key, end)).into(),
        ..StoredRole::default()
    };
    let pairs = vec![
        ("auth", ("authEnabled".into(), vec![1].into())),
        ("auth", ("authRevision".into(), AUTH_REVISION.to_be_bytes().to_vec().into())),
        ("authRoles", ("app".into(), role.encode_to_vec().into())),
        user("root"),
        user("app"),
    ];
    let mut member = Member::new(version);
    member.set_database(0, pairs);
    member.log_in("root", AUTH_REVISION);
    member
}

fn permission(access: PermissionType, key: &str, range_end: &str) -> Permission {
    Permission { permType: access, key: bytes(key), range_end: bytes(range_end) }
}

fn add_user(name: &str, password: &str, hash: &str) -> Operation {
    let (password, hash) = (bytes(password), bytes(hash));
    Operation::AddUser(NewUser { name: name.to_owned(), password, options: None, hash })
}

fn change_password(name: &str, password: &str, hash: &str) -> Operation {
    let (password, hash) = (bytes(password), bytes(hash));
    Operation::ChangePassword(NewPassword { name: name.to_owned(), password, hash })
}

fn delete_user(name: &str) -> Operation {
    Operation::DeleteUser(NameRequest { name: name.to_owned() })
}

fn add_role(name: &str) -> Operation {
    Operation::AddRole(NameRequest { name: name.to_owned() })
}

fn delete_role(role: &str) -> Operation {
    Operation::DeleteRole(RoleRequest { role: role.to_owned() })
}

fn grant_role(user: &str, role: &str) -> Operation {
    Operation::GrantRole(GrantRoleRequest { user: user.to_owned(), role: role.to_owned() })
}

fn revoke_role(user: &str, role: &str) -> Operation {
    Operation::RevokeRole(RevokeRoleRequest { name: user.to_owned(), role: role.to_owned() })
}

fn grant_permission(role: &str, permission: Permission) -> Operation {
    Operation::GrantPermission(GrantPermissionRequest {
        name: role.to_owned(),
        perm: Some(permission),
    })
}

fn revoke_permission(role: &str, key: &str, range_end: &str) -> Operation {
    let (key, range_end) = (bytes(key), bytes(range_end));
    Operation::RevokePermission(RevokePermissionRequest { role: role.to_owned(), key, range_end })
}
