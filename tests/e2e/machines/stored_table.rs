//! The table of machines that the fifth release stored: every later version opens it, whole.
//!
//! `format-9-etcd.tar.gz` has the directory of one member that has added a learner by a call, its
//! archive, and its responses. `releases/stored.rs` says how to make it again.

use std::fs;
use std::process::Command;

use serde_json::{Value, json};
use testkit::http::Http;

use super::member::Member;
use super::site::Site;
use crate::backups::archive::tools::Running;
use crate::releases::stored::{archive, assert_remembers, order, tar};
use crate::support::released;

const NAME: &str = "format-9-etcd";

#[test]
#[ignore = "it writes the data that other tests read"]
fn make_the_stored_data_of_the_fifth_release_as_etcd() {
    let (mut site, program) = (Site::new(), released::program(released::FIFTH));
    std::os::unix::fs::symlink(&program, site.path("etcd")).unwrap();
    let [member] = Member::all(&mut site, "m", "http");
    member.start(&mut site, "");
    let (server, http) = (member.serving(&site), Http::default());
    let client = http.to(member.port);
    // The base of the archive gets the first order, and its increments get the rest.
    let first = order(&client, 0);
    let mut command = Command::new(program);
    command.args("archive run archive --no-encryption --config m1.etcd/from-flags.yaml".split(' '));
    command.current_dir(site.path(""));
    let archiver = Running::archiver(command);
    let learner = json!({ "peerURLs": ["http://127.0.0.99:2380"], "isLearner": true });
    let added = server.ask("/v3/cluster/member/add", &learner);
    assert!(added["error"].is_null(), "{added}");
    let answers = json!({ "learner": added["member"], "receipts": [first, order(&client, 1)] });
    fs::write(site.path("answers.json"), answers.to_string()).unwrap();
    archiver.stop();
    site.kill("m1");
    tar(&["-czf", &archive(NAME), "m1.etcd", "archive", "answers.json"], &site.path(""));
}

#[test]
fn a_directory_of_the_fifth_release_opens_with_its_machines() {
    let (mut site, member) = super::stored::unpack(NAME);
    let expected = start_with_orders(&mut site, &member);
    let listed = member.serving(&site).ask("/v3/cluster/member/list", &json!({}));
    let members = listed["members"].as_array().unwrap();
    assert!(members.len() == 2 && members.contains(&expected["learner"]), "{listed}");
}

#[test]
fn an_archive_of_the_fifth_release_is_restored_with_its_idempotency_keys() {
    let (mut site, member) = super::stored::unpack(NAME);
    fs::remove_dir_all(site.path("m1.etcd")).unwrap();
    site.ok(&format!("etcd {} --print-config > cluster.yaml", member.flags));
    site.ok("restore archive --name m1");
    start_with_orders(&mut site, &member);
}

/// Starts the member, and checks its orders. Returns what the release has answered.
fn start_with_orders(site: &mut Site, member: &Member) -> Value {
    member.start(site, "");
    member.serving(site);
    let expected: Value = fs::read_to_string(site.path("answers.json")).unwrap().parse().unwrap();
    let http = Http::default();
    let client = http.to(member.port);
    assert_remembers(&client, &expected["receipts"]);
    assert_eq!(client.get("/read").unwrap().json["values"], json!(["order 0", "order 1"]));
    assert_eq!(client.get("/keys/item/1").unwrap().json["version"], 2);
    expected
}
