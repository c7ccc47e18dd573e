//! Tests which members the files list.

use std::assert_matches;

use serde_json::{Value, json};

use super::*;
use crate::stopped::raft::{
    ADD_LEARNER, ADD_VOTER, ConfChange, ENTRY_CONF_CHANGE, REMOVE_MEMBER, UPDATE_MEMBER,
};
use crate::stopped::request::{ClusterRequest, MemberAttributes, Text};

impl Member {
    fn change(&mut self, kind: u64, member_id: u64, context: &Value) {
        let change = ConfChange { kind, member_id, context: context.to_string().into() };
        self.entry(ENTRY_CONF_CHANGE, change.encode_to_vec());
    }

    fn add_voter(&mut self, id: u64, url: &str) {
        self.change(ADD_VOTER, id, &json!({ "id": id, "peerURLs": [url] }));
    }

    fn add_learner(&mut self, id: u64, url: &str) {
        self.change(ADD_LEARNER, id, &json!({ "id": id, "peerURLs": [url], "isLearner": true }));
    }

    fn promote(&mut self, id: u64) {
        self.change(ADD_VOTER, id, &json!({ "id": id, "peerURLs": null, "isPromote": true }));
    }

    /// Returns each member as `ID:NAME:URLS`, with a `?` after a learner.
    fn members(&self) -> Vec<String> {
        let members = self.read().log.members.into_iter().map(|it| {
            let mark = if it.is_learner { "?" } else { "" };
            format!("{}:{}:{}{mark}", it.id, it.name, it.peer_urls.join(","))
        });
        members.collect()
    }
}

#[test]
fn the_first_entries_add_the_members_and_later_entries_change_them() {
    let mut member = Member::new("3.4.0");
    member.change(ADD_VOTER, 3, &json!({ "id": 3, "peerURLs": ["c"], "name": "three" }));
    member.add_voter(1, "a");
    member.add_voter(2, "b");
    member.add_learner(4, "d");
    member.change(REMOVE_MEMBER, 2, &Value::Null);
    member.change(UPDATE_MEMBER, 1, &json!({ "id": 1, "peerURLs": ["a", "b"] }));
    assert_eq!(member.members(), ["1::a,b", "3:three:c", "4::d?"]);
    member.promote(4);
    assert_eq!(member.members(), ["1::a,b", "3:three:c", "4::d"]);
}

#[test]
fn changes_that_etcd_rejects_have_no_effect() {
    let mut member = Member::new("3.5.0");
    member.add_voter(1, "a");
    member.add_voter(2, "b");
    member.add_learner(3, "c");
    member.change(REMOVE_MEMBER, 2, &Value::Null);
    let before = member.members();
    member.add_voter(2, "removed id");
    member.add_voter(1, "existing id");
    member.add_voter(4, "a");
    member.add_learner(5, "second learner");
    member.promote(6);
    member.change(UPDATE_MEMBER, 1, &json!({ "peerURLs": ["c"] }));
    member.change(UPDATE_MEMBER, 7, &json!({ "peerURLs": ["unknown id"] }));
    member.change(REMOVE_MEMBER, 8, &Value::Null);
    assert_eq!(member.members(), before);
    member.add_voter(8, "h");
    assert_eq!(member.members().len(), before.len() + 1);
}

#[test]
fn a_second_learner_and_an_unknown_change_are_refused_where_their_outcome_is_open() {
    let mut member = Member::new("3.6.0");
    member.add_learner(1, "a");
    let mut joint_consensus = member.clone();
    joint_consensus.entry(2, Bytes::new());
    assert_eq!(joint_consensus.inexact(), Inexact::Unknown);
    member.add_learner(2, "b");
    assert_eq!(member.inexact(), Inexact::LearnerLimit);
}

#[test]
fn names_are_published_in_three_forms() {
    let mut member = Member::new("3.5.0");
    for (id, url) in [(10, "a"), (11, "b"), (12, "c")] {
        member.add_voter(id, url);
    }
    member.entry(0, v2_put("/0/members/a/attributes", r#"{"name":"plain"}"#));
    let method = v2_put("/0/members/b/attributes", r#"{"name":"wrapped"}"#).into();
    member.entry(0, ClusterRequest { method, ..ClusterRequest::default() }.encode_to_vec());
    let name = Some(Text { text: "v3".to_owned() });
    let attributes = Some(MemberAttributes { member_id: 12, name });
    member.entry(0, ClusterRequest { attributes, ..ClusterRequest::default() }.encode_to_vec());
    assert_eq!(member.members(), ["10:plain:a", "11:wrapped:b", "12:v3:c"]);
    assert_eq!((member.keys(), member.read().has_v2_keys), (String::new(), false));
    member.entry(0, v2_put("/1/key", "value"));
    assert!(member.read().has_v2_keys);
}

#[test]
fn the_version_in_the_log_is_newer_than_that_in_the_database() {
    let mut member = Member::new("3.7.0");
    member.entry(0, v2_put("/0/version", "3.8.0"));
    assert_matches!(member.replay(), Err(StoppedError::NewerVersion { minor_version: 8 }));
}

#[test]
fn a_change_is_open_until_the_state_or_the_database_shows_its_commit() {
    let mut member = Member::new("3.5.0");
    member.add_voter(1, "a");
    member.put("key");
    assert!(member.read().log.has_open_member_change);
    let mut applied = member.clone();
    applied.set_database(1, Vec::new());
    assert!(!applied.read().log.has_open_member_change);
    member.files.state(1, 1);
    assert!(!member.read().log.has_open_member_change);

    member.add_voter(2, "b");
    member.last = at(2, 2);
    member.put("replaces-the-change");
    assert!(!member.read().log.has_open_member_change);
    assert_eq!(member.members(), ["1::a"]);
}

#[test]
fn the_members_begin_with_the_snap_file_before_3_6_and_then_with_the_database() {
    let (old, _) = member_with_snapshot("3.5.0", &Value::Null);
    assert_eq!(old.members(), ["4::d", "5::e", "26:snap:z"]);
    assert!(!old.read().has_v2_keys);
    let (new, _) = member_with_snapshot("3.6.0", &Value::Null);
    assert_eq!(new.members(), ["2::b", "5::e", "26:database:z?"]);
    assert!(member_with_snapshot("3.5.0", &json!({ "key": {} })).0.read().has_v2_keys);
}

#[test]
fn a_damaged_or_missing_snap_file_is_refused() {
    let (mut member, name) = member_with_snapshot("3.4.0", &Value::Null);
    let intact = member.files.files.remove(&name).unwrap();
    assert_matches!(member.damage(), (file, Damage::Io(_)) if file == name);
    for position in 0..intact.len() {
        let mut changed = intact.clone();
        changed[position] ^= 1;
        for content in [changed, intact[..position].to_vec()] {
            member.files.files.insert(name.clone(), content);
            assert_matches!(member.damage(), (file, Damage::Snap) if file == name);
        }
    }
}

/// Returns a member whose `.snap` file, at the index 1, and whose database, at the index 2, list
/// different members. Also returns the name of the `.snap` file.
fn member_with_snapshot(version: &'static str, v2_keys: &Value) -> (Member, FileName) {
    let mut member = Member::new(version);
    member.add_voter(9, "covered by the snapshot");
    member.commit();
    member.files.snapshot_record(member.last);
    let attributes = json!({
        "raftAttributes": { "Value": r#"{"peerURLs":["z"]}"#, "Children": null },
        "attributes": { "Value": r#"{"name":"snap"}"#, "Children": null },
    });
    let cluster = json!({
        "members": { "Children": { "1a": { "Children": attributes } } },
        "removed_members": { "Children": { "2": { "Value": "" } } },
    });
    let root = json!({ "0": { "Children": cluster }, "1": { "Children": v2_keys } });
    let store = json!({ "Root": { "Children": root } });
    let name = member.files.snap_file(member.last, store.to_string().into());
    member.add_voter(4, "d");
    member.add_voter(5, "e");
    member.add_voter(2, "b");
    member.add_voter(4, "d");
    let stored = r#"{"id":26,"peerURLs":["z"],"name":"database","isLearner":true}"#;
    let members = ("members", ("1a".into(), stored.into()));
    member.set_database(2, vec![members, ("members_removed", ("4".into(), "removed".into()))]);
    (member, name)
}

fn v2_put(path: &str, value: &str) -> Vec<u8> {
    let (path, value) = (bytes(path), bytes(value));
    ClusterRequest { method: "PUT".into(), path, value, ..ClusterRequest::default() }
        .encode_to_vec()
}
