//! What `paxosd etcd` of the fourth release stored: every later version opens it, whole.
//!
//! `format-8-etcd.tar.gz` has the directory of one member with users, its encrypted archive with
//! the key, and the keys that it served. `releases/stored.rs` says how to make it again.

use std::fs;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::etcd::server::Server;

use super::member::Member;
use super::site::Site;
use crate::backups::archive::tools::Running;
use crate::releases::stored::{archive, tar};
use crate::support::released;

const NAME: &str = "format-8-etcd";

#[test]
#[ignore = "it writes the data that other tests read"]
fn make_the_stored_data_of_the_fourth_release_as_etcd() {
    let (mut site, program) = (Site::new(), released::program(released::FOURTH));
    std::os::unix::fs::symlink(&program, site.path("etcd")).unwrap();
    let [member] = Member::all(&mut site, "m", "http");
    member.start(&mut site, "");
    let server = member.serving(&site);
    let ask = |path: &str, body: Value| {
        let answer = server.ask(&format!("/v3/{path}"), &body);
        assert!(answer["error"].is_null(), "{path}: {answer}");
    };
    // The base of the archive gets one key and one user, and its increments get the rest.
    ask("kv/put", pair("other/first"));
    ask("auth/user/add", json!({ "name": "root", "password": "of root" }));
    fs::write(site.path("key"), site.ok("token 2>/dev/null")).unwrap();
    let mut command = Command::new(program);
    command.args("archive run archive --key-file key --config m1.etcd/from-flags.yaml".split(' '));
    command.current_dir(site.path(""));
    let archiver = Running::archiver(command);
    ask("lease/grant", json!({ "ID": 7, "TTL": 3600 }));
    ask("kv/put", json!({ "key": STANDARD.encode([255, 0]), "lease": 7 }));
    ask("kv/put", pair("team/a"));
    let [key, end] = ["team/", "team0"].map(|it| STANDARD.encode(it));
    let permission = json!({ "permType": "READWRITE", "key": key, "range_end": end });
    ask("auth/role/add", json!({ "name": "team" }));
    ask("auth/role/grant", json!({ "name": "team", "perm": permission }));
    ask("auth/user/add", json!({ "name": "ann", "password": "of ann" }));
    ask("auth/user/grant", json!({ "user": "ann", "role": "team" }));
    ask("auth/user/grant", json!({ "user": "root", "role": "root" }));
    fs::write(site.path("keys.json"), keys(&server).to_string()).unwrap();
    ask("auth/enable", json!({}));
    archiver.stop();
    site.kill("m1");
    tar(&["-czf", &archive(NAME), "m1.etcd", "archive", "key", "keys.json"], &site.path(""));
}

#[test]
fn a_directory_of_the_fourth_release_opens_with_its_users() {
    let (mut site, member) = unpack(NAME);
    assert_starts_whole(&mut site, &member);
}

#[test]
fn an_archive_of_the_fourth_release_is_restored_with_its_users() {
    let (mut site, member) = unpack(NAME);
    fs::remove_dir_all(site.path("m1.etcd")).unwrap();
    site.ok(&format!("etcd {} --print-config > cluster.yaml", member.flags));
    site.ok("restore archive --key-file key --name m1");
    assert_starts_whole(&mut site, &member);
}

/// A site with the files of the archive `name`, and the member that they belong to.
pub(crate) fn unpack(name: &str) -> (Site, Member) {
    let mut site = Site::new();
    tar(&["-xzf", &archive(name)], &site.path(""));
    let [member] = Member::all(&mut site, "m", "http");
    (site, member)
}

fn assert_starts_whole(site: &mut Site, member: &Member) {
    member.start(site, "");
    site.wait("it is healthy", || member.status_of("/health") == Some(200));
    let server = Server::at(member.port);
    let expected: Value = fs::read_to_string(site.path("keys.json")).unwrap().parse().unwrap();
    assert_eq!(expected.as_array().unwrap().len(), 3);
    assert_eq!(keys(&server.log_in("root", "of root").unwrap()), expected);
    assert_eq!(keys(&server), Value::Null, "a caller without a login gets keys");
    assert!(server.log_in("ann", "of root").is_err());
    let ann = server.log_in("ann", "of ann").unwrap();
    let codes = ["team/b", "other/b"].map(|key| ann.ask("/v3/kv/put", &pair(key))["code"].take());
    assert_eq!(codes, [Value::Null, json!(7)]);
}

fn pair(key: &str) -> Value {
    json!({ "key": STANDARD.encode(key), "value": STANDARD.encode(format!("ä {key}")) })
}

fn keys(server: &Server) -> Value {
    server.ask("/v3/kv/range", &json!({ "key": "AA==", "range_end": "AA==" }))["kvs"].take()
}
