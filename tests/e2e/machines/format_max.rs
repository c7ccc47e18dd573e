//! The variable that keeps the way back to an older version counts on every member.

use std::process::Command;

use serde_json::json;

use super::group::Group;
use super::member::Member;
use super::site::Site;
use crate::support::raw;

#[test]
fn one_member_without_the_variable_does_not_close_the_way_back() {
    let mut site = Site::new();
    let members = Member::all::<3>(&mut site, "m", "http");
    for member in &members {
        start_holding_format(&mut site, member);
    }
    let mut group = Group::running(site, members.into(), "http");
    let port = group.members[0].port;
    let format_in_force = || raw::get(port, "/health").json()["format_version"].clone();
    group.site.wait("format 9 is in force", || format_in_force() == 9);

    restart_without_variable(&mut group, 2);
    let target = json!({ "targetID": group.listed(&group.members[2])["ID"] }).to_string();
    group.site.wait("m3 leads", || {
        let leader = group.members[group.leader()].port;
        raw::post(leader, "/v3/maintenance/transfer-leadership", &target);
        group.leader() == 2
    });
    // The finding needs two rounds of queries, so the new leader has had its chance by then.
    group.why("The format stays at version 9, because");
    restart_without_variable(&mut group, 1);
    group.why("because m1 allows no newer one");
    assert_eq!(format_in_force(), 9);

    restart_without_variable(&mut group, 0);
    group.site.wait("the format has risen", || format_in_force().as_u64() > Some(9));
}

fn start_holding_format(site: &mut Site, member: &Member) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.arg("etcd").args(member.flags.split_whitespace()).current_dir(site.path(""));
    site.spawn(&member.name, command.env("PAXOSD__CLUSTER__FORMAT_MAX", "9"));
}

fn restart_without_variable(group: &mut Group, place: usize) {
    let member = &group.members[place];
    group.site.kill(&member.name);
    member.start(&mut group.site, "");
    group.wait_until_healthy();
}
