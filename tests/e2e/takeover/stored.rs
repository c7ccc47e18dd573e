//! A directory of etcd that version 0.5.0 has taken over: every later version opens it, whole.
//!
//! `format-11-takeover.tar.gz` has the directory of one member, with the files that etcd left, and
//! the contents that the member served. `releases/stored.rs` says how to make it again.

use std::fs;
use std::os::unix::fs::symlink;

use rustix::process::Signal;
use serde_json::json;

use super::client::{Client, put_request};
use super::contents::Contents;
use super::operator::{QUICK_FLAGS, READY};
use crate::machines::group::Group;
use crate::machines::site::Site;
use crate::machines::stored::unpack;
use crate::releases::stored::{archive, tar};
use crate::support::released;

const NAME: &str = "format-11-takeover";
const CONTENTS: &str = "contents.json";

#[test]
#[ignore = "it writes the data that another test reads"]
fn make_the_stored_data_of_the_seventh_release_after_a_takeover() {
    let mut group = Group::of_etcd::<1>(Site::new(), "http", "");
    group.enable_users();
    let mut root = group.client(Some("root"));
    let compacted = root.put("load/a", "first, by etcd");
    root.put("load/a", "second, by etcd");
    root.must("kv/compaction", &json!({ "revision": compacted }));
    let mut leased = put_request("load/held", "by a lease");
    leased["lease"] = root.must("lease/grant", &json!({ "TTL": 3600 }))["ID"].take();
    root.must("kv/put", &leased);

    group.stop(0, Signal::TERM);
    symlink(released::program(released::SEVENTH), group.site.path("etcd")).unwrap();
    group.start_paxosd(0, "");
    group.assert_all_serve(Some("root"));
    root.put("load/a", "third, by paxosd");
    let contents = serde_json::to_string(&Contents::read(&mut root)).unwrap();
    fs::write(group.site.path(CONTENTS), contents).unwrap();

    group.stop(0, Signal::TERM);
    // etcd preallocates its log, which is nearly all zeros.
    tar(&["--sparse", "-czf", &archive(NAME), "m1.etcd", CONTENTS], &group.site.path(""));
}

#[test]
fn a_directory_that_the_seventh_release_took_over_opens_whole() {
    let (mut site, member) = unpack(NAME);
    let expected: Contents =
        serde_json::from_slice(&fs::read(site.path(CONTENTS)).unwrap()).unwrap();
    assert_eq!(expected.lists["users"].len(), 3);

    member.start(&mut site, QUICK_FLAGS);
    site.wait("the member serves", || site.log("m1").contains(READY));

    // A second import of etcd's files would lose the writes after the takeover.
    let mut root = Client::new(vec![member.port], None, Some("root"));
    assert_eq!(Contents::read(&mut root).difference(&expected), None);
    let mut writer = Client::new(vec![member.port], None, Some("writer"));
    assert_eq!(writer.put("load/b", "new"), expected.revision + 1);
}
