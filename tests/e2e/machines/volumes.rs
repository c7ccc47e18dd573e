//! A member that starts once without its volume, on the empty directory below the mount point.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;

use super::group::{Group, Load};
use crate::support::released;

/// The place of the member whose volume comes and goes.
const THIRD: usize = 2;

#[test]
fn a_returned_volume_votes_again_under_a_new_identity_once_a_quorum_readmits_it() {
    let mut group = with_third_member(Group::of::<2>("http"));
    let load = Load::on(&group);
    let old_identity = storage_id(&group).unwrap();
    restart_on(&mut group, "empty", "volume");
    wait_until_voting(&group);
    group.why("All is well.");

    group.site.kill("m2");
    restart_on(&mut group, "volume", "empty");
    group.why("acceptor3 does not vote: another directory has replaced this one");
    assert_eq!(storage_id(&group).unwrap(), old_identity, "one acceptor of three is no quorum");

    // The member also restarts while it waits.
    group.site.kill("m3");
    group.members[THIRD].start(&mut group.site, "");
    group.members[1].start(&mut group.site, "");
    wait_until_readmitted(&group, &old_identity);
    group.why("All is well.");
    assert!(!group.site.log("m3").contains("damaged"), "{}", group.site.log("m3"));
    load.check(&group);

    group.site.kill("m1");
    group.members[THIRD].put(&group.site);
}

#[test]
#[ignore = "needs the last release: tests/support/released.sh"]
fn members_of_the_last_release_readmit_a_returned_volume() {
    let mut group = Group::of::<2>("http");
    group.stop_all();
    for member in &group.members {
        fs::remove_dir_all(group.site.path(&format!("{}.etcd", member.name))).unwrap();
    }
    let released = group.site.path("released/etcd");
    fs::create_dir(group.site.path("released")).unwrap();
    std::os::unix::fs::symlink(released::program(released::LAST), &released).unwrap();
    for member in &group.members {
        member.start_program(&mut group.site, &released, "");
    }
    group.wait_until_healthy();
    let mut group = with_third_member(group);
    let old_identity = storage_id(&group).unwrap();

    restart_on(&mut group, "empty", "volume");
    wait_until_voting(&group);
    restart_on(&mut group, "volume", "empty");
    wait_until_readmitted(&group, &old_identity);

    group.site.kill("m1");
    group.members[THIRD].put(&group.site);
}

/// Adds a third member. It has the cluster's token, so that it can join with an empty directory.
fn with_third_member(mut group: Group) -> Group {
    let (mut third, _) = group.announce("m3", false);
    third.flags += " --initial-cluster-token secret";
    group.start(third);
    wait_until_voting(&group);
    group
}

/// Restarts the third member on the directory `mounted`, which is empty if it does not exist yet.
/// The directory that it had gets the name `hidden`.
fn restart_on(group: &mut Group, mounted: &str, hidden: &str) {
    group.site.kill("m3");
    fs::rename(data_dir(group), group.site.path(hidden)).unwrap();
    fs::create_dir_all(group.site.path(mounted)).unwrap();
    fs::rename(group.site.path(mounted), data_dir(group)).unwrap();
    group.members[THIRD].start(&mut group.site, "");
}

fn data_dir(group: &Group) -> PathBuf {
    group.site.path("m3.etcd")
}

/// Returns the storage identity of the third member's acceptor. The file is missing for a moment
/// while the identity changes.
fn storage_id(group: &Group) -> Option<String> {
    let file = data_dir(group).join("acceptor3/identity.json");
    let identity: Value = serde_json::from_slice(&fs::read(file).ok()?).unwrap();
    identity["storage"].as_str().map(str::to_owned)
}

fn wait_until_readmitted(group: &Group, old_identity: &str) {
    let is_new = |identity: String| identity != old_identity;
    group.site.wait("m3 has a new identity", || storage_id(group).is_some_and(is_new));
    wait_until_voting(group);
}

fn wait_until_voting(group: &Group) {
    group.wait_until_healthy();
    group.site.wait("m3 is healthy", || group.members[THIRD].status_of("/health") == Some(200));
}
