//! Tests of the table and the logins. The simulator checks how nodes follow them.

use super::logins::LOGINS_PER_USER_MAX;
use super::*;
use crate::kv::{KeyRange, Limits, Request};

#[test]
fn only_a_user_that_may_have_lost_a_permission_needs_a_new_pass() {
    let permit = |prefix: &'static str, may_write| {
        Edit::Permit(
            "team".into(),
            Permission::new(KeyRange::prefix(prefix.into()), true, may_write),
        )
    };
    for (change, is_valid) in [
        (user("other"), true),
        (permit("b/", true), true),
        (permit("a/", true), true),
        (permit("a/", false), false),
        (Edit::Forbid("team".into(), KeyRange::prefix("a/".into())), false),
        (Edit::RevokeRole("ann".into(), "team".into()), false),
        (Edit::DeleteRole("team".into()), false),
        (Edit::SetPassword("ann".into(), "new".into()), false),
        (Edit::DeleteUser("ann".into()), false),
    ] {
        let grant = Edit::GrantRole("ann".into(), "team".into());
        let mut store =
            store([user("ann"), Edit::AddRole("team".into()), grant, permit("a/", true)]);
        let pass = store.users().users["ann"].pass();
        edit(&mut store, change.clone()).unwrap();
        assert_eq!(store.admits(Some(pass)), is_valid, "{change:?}");
    }
}

#[test]
fn disabling_authentication_invalidates_every_pass() {
    let mut store =
        store([user(ROOT), Edit::GrantRole(ROOT.into(), ROOT.into()), Edit::Enable(true)]);
    let pass = store.users().users[ROOT].pass();
    edit(&mut store, Edit::Enable(false)).unwrap();
    assert!(!store.admits(Some(pass)));
}

#[test]
fn the_table_has_a_limit_of_its_own_and_takes_no_revision() {
    let mut store = Store::default();
    store.apply(&Request::Limit(Limits { bytes: 0, ..Limits::default() })).unwrap();
    edit(&mut store, user(&"a".repeat(TABLE_BYTES_MAX / 2))).unwrap();
    let before = store.clone();
    let refused = edit(&mut store, user(&"b".repeat(TABLE_BYTES_MAX / 2)));
    assert_eq!(refused, Err(Refusal::UsersFull));
    assert!(store == before && store.revision() == Store::default().revision());
}

#[test]
fn a_token_or_a_certificate_stands_for_one_user() {
    let caller = |name: &str, credential| Edit::AddCaller(name.into(), credential, Role::default());
    let token = caller("app", Credential::Token([1; 32]));
    let mut store = store([user("ann"), token.clone(), token]);
    assert_eq!(store.users().version, 2, "the repetition changes nothing");
    for credential in [Credential::Token([1; 32]), Credential::Certificate("ann".into())] {
        let refused = edit(&mut store, caller("other", credential));
        assert_eq!(refused, Err(Refusal::UserExists));
    }
    edit(&mut store, Edit::DeleteUser("app".into())).unwrap();
    assert!(store.users().roles.is_empty());
}

#[test]
fn logins_are_bounded_and_survive_a_snapshot_but_not_a_new_password() {
    let mut store = store([user("ann")]);
    let generation = store.users().users["ann"].generation;
    let token = |number: usize| format!("{number:032}").into_bytes().try_into().unwrap();
    let log_in = |number, now_ms| Edit::LogIn {
        login: Login::new(token(number), generation, now_ms + 10),
        now_ms,
    };
    (0..=LOGINS_PER_USER_MAX).try_for_each(|number| edit(&mut store, log_in(number, 0))).unwrap();
    assert_eq!(
        [0, 1].map(|number| store.users.logins.get(&token(number)).is_some()),
        [false, true]
    );
    assert!(Store::decode(store.to_bytes()).unwrap() == store && store.users().version == 1);
    edit(&mut store, log_in(0, 10)).unwrap();
    assert_eq!(store.users.logins.iter().count(), 1, "the others have expired");
    edit(&mut store, Edit::SetPassword("ann".into(), "new".into())).unwrap();
    assert_eq!(edit(&mut store, log_in(1, 10)), Err(Refusal::WrongPassword));
    assert!(!store.has_logins());
}

#[test]
fn an_edit_copies_no_other_user_and_a_refused_one_leaves_nothing() {
    let mut store = store([user("ann")]);
    let name_address = |store: &Store| store.users().users.keys().next().unwrap().as_ptr();
    let (first, digest) = (name_address(&store), store.users.digest());
    edit(&mut store, user("bob")).unwrap();
    assert!(name_address(&store) == first && store.users.digest() != digest);
    let before = store.clone();
    for refused in [
        Edit::GrantRole("ann".into(), "none".into()),
        Edit::RevokeRole("ann".into(), "none".into()),
        Edit::Enable(true),
    ] {
        assert!(edit(&mut store, refused).is_err() && store == before);
    }
}

fn user(name: &str) -> Edit {
    Edit::AddUser(name.into(), Credential::Password("hash".into()))
}

fn store(edits: impl IntoIterator<Item = Edit>) -> Store {
    let mut store = Store::default();
    edits.into_iter().try_for_each(|change| edit(&mut store, change)).unwrap();
    store
}

fn edit(store: &mut Store, edit: Edit) -> Result<(), Refusal> {
    store.apply(&Request::Users(Box::new(edit))).map(drop)
}
