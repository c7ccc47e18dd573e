//! Changes of the members while machines of the last release run beside new ones.

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::etcd_flags::shell;
use super::init_calls::{ADMIN_FILE, PROGRAM, add, cluster, give, launch};
use super::old_files::give_and_wait;
use super::site::Site;
use crate::support::released;

#[test]
#[ignore = "needs the last release: tests/support/released.sh"]
fn a_new_leader_changes_the_members_beside_the_last_release() {
    change_members_under("machine1");
}

#[test]
#[ignore = "needs the last release: tests/support/released.sh"]
fn a_leader_of_the_last_release_changes_the_members_beside_new_machines() {
    change_members_under("machine2");
}

/// Makes each kind of change while `leader` leads. Machine2 and machine3 run the last release.
fn change_members_under(leader: &str) {
    let old_program = released::program(released::LAST);
    let mut site = cluster(&old_program);
    site.kill("machine1");
    launch(&mut site, Path::new(PROGRAM), "machine1");
    site.wait_for_voters(&[1, 2, 3]);
    let lead = |site: &Site| site.wait_for(&format!("members lead {leader}"), "leader: ");

    lead(&site);
    site.ok("members remove acceptor3");
    site.ok("members add acceptor3");
    assert_has_the_released_fields(&site);

    lead(&site);
    add(&mut site, "127.0.0.14 --replace machine3", "machine4");
    site.wait_for_voters(&[1, 2, 4]);
    site.kill("machine3");
    add(&mut site, "127.0.0.15 --add", "machine5");
    add(&mut site, "127.0.0.16 --add", "machine6");
    give(&site, ADMIN_FILE, &["."]);
    site.wait_for_voters(&[1, 2, 4, 5, 6]);
    assert_has_the_released_fields(&site);

    lead(&site);
    give_and_wait(&site, ADMIN_FILE, &["machine1", "machine2"]);
    let refused = site.run("members remove machine1 machine2 machine4 machine5 machine6");
    assert_eq!(refused.status.code(), Some(4));
    site.wait_for_voters(&[1, 2, 4, 5, 6]);
    let removed = site.ok("members remove machine5 machine6");
    assert!(removed.contains("members: machine1, machine2, machine4\n"), "{removed}");
    site.kill("machine5");
    site.kill("machine6");

    // Only the leader's file deletes machine4, so the edit needs the command.
    lead(&site);
    let file = fs::read_to_string(site.path("cluster.yaml")).unwrap();
    let is_kept = |line: &&str| (4..=6).all(|number| !line.contains(&format!("machine{number}")));
    let edited: String = file.split_inclusive('\n').filter(is_kept).collect();
    fs::write(site.path("edited.yaml"), edited).unwrap();
    give_and_wait(&site, "edited.yaml", &[leader]);
    shell(&site, "cp edited.yaml cluster.yaml");
    site.ok("members apply");
    site.kill("machine4");
    site.wait_for_voters(&[1, 2]);
    site.wait_for("keys get hello", "world");
}

/// Checks that the new machine1 responds to `/members` with every field that the released machine2
/// has, and with the same members.
fn assert_has_the_released_fields(site: &Site) {
    let members_at = |proposer: &str| -> Value {
        serde_json::from_str(&site.ok(&format!("get {proposer} /members"))).unwrap()
    };
    // A proposer has no disk. After its restart, it responds with 503 until it has found the epoch.
    site.wait_for("get proposer1 /members", "\"acceptors\"");
    site.wait("both know the same epoch", || {
        members_at("proposer1")["epoch"] == members_at("proposer2")["epoch"]
    });
    let (new, old) = (members_at("proposer1"), members_at("proposer2"));
    for field in old.as_object().unwrap().keys() {
        assert!(new.get(field).is_some(), "{field} is missing in {new}");
    }
    for field in ["epoch", "acceptors", "learners", "machines", "file"] {
        assert_eq!(new[field], old[field], "{field}");
    }
}
