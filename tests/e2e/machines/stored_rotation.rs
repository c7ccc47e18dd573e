//! Every later version opens what `paxosd etcd` of the sixth release stored during the rotation of
//! a token.
//!
//! `format-10-etcd.tar.gz` has the directory of one member, its archive, both tokens of the user
//! `team`, and the events that the member served. `releases/stored.rs` says how to make it again.

use std::fs;
use std::process::Command;

use serde_json::Value;
use testkit::http::Http;

use super::logins::enable;
use super::member::Member;
use super::site::Site;
use crate::backups::archive::tools::Running;
use crate::releases::stored::{append_event, archive, events, tar};
use crate::support::{raw, released};

const NAME: &str = "format-10-etcd";
const CONFIG: &str = "--config m1.etcd/from-flags.yaml";

#[test]
#[ignore = "it writes the data that other tests read"]
fn make_the_stored_data_of_the_sixth_release_as_etcd() {
    let mut site = Site::new();
    let program = released::program(released::SIXTH);
    std::os::unix::fs::symlink(&program, site.path("etcd")).unwrap();
    let [member] = Member::all(&mut site, "m", "http");
    member.start(&mut site, "");
    let server = member.serving(&site);
    let http = Http::default();
    let client = http.to(member.port);

    // The base of the archive gets the first event and token, and its increments get the rest.
    append_event(&client, "cart/in-the-base");
    site.ok(&format!("users add team --may read {CONFIG} >old.token"));
    let mut command = Command::new(program);
    command.args(format!("archive run archive --no-encryption {CONFIG}").split(' '));
    command.current_dir(site.path(""));
    let archiver = Running::archiver(command);
    append_event(&client, "cart/in-an-increment");
    site.ok(&format!("users rotate team {CONFIG} >new.token"));
    fs::write(site.path("events.json"), events(&client).to_string()).unwrap();
    enable(&server);

    archiver.stop();
    site.kill("m1");
    let files = ["m1.etcd", "archive", "old.token", "new.token", "events.json"];
    tar(&[&["-czf", &archive(NAME)], &files[..]].concat(), &site.path(""));
}

#[test]
fn a_directory_of_the_sixth_release_opens_with_its_events_and_both_tokens() {
    let (mut site, member) = super::stored::unpack(NAME);
    assert_serves_events_to_both_tokens(&mut site, &member);
}

#[test]
fn an_archive_of_the_sixth_release_is_restored_with_its_events_and_both_tokens() {
    let (mut site, member) = super::stored::unpack(NAME);
    fs::remove_dir_all(site.path("m1.etcd")).unwrap();
    site.ok(&format!("etcd {} --print-config > cluster.yaml", member.flags));
    site.ok("restore archive --name m1");
    assert_serves_events_to_both_tokens(&mut site, &member);
}

fn assert_serves_events_to_both_tokens(site: &mut Site, member: &Member) {
    member.start(site, "");
    site.wait("the member is healthy", || member.status_of("/health") == Some(200));
    let read_file = |name| fs::read_to_string(site.path(name)).unwrap();
    let read_events = |token: &str| {
        let header = format!("authorization: Bearer {}", token.trim());
        raw::call(member.port, "GET", "/events", &[&header], b"")
    };

    let expected: Value = read_file("events.json").parse().unwrap();
    assert_eq!(expected.as_array().unwrap().len(), 2);
    for token_file in ["old.token", "new.token"] {
        assert_eq!(read_events(&read_file(token_file)).json()["events"], expected, "{token_file}");
    }
    assert_eq!(read_events("another-token").status, 401);
}
