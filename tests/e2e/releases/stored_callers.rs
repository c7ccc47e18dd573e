//! What version 0.5.0 stored about its callers: every later version opens it, whole.
//!
//! `format-11-callers.tar.gz` has the directories, a backup and an archive of one cluster. A caller
//! from the token file and a user that is limited to a prefix have each written keys and events
//! under the same idempotency keys. `stored.rs` says how to make it again.

use std::process::Command;

use hyper::Method;
use paxosd::config::Config;
use serde_json::{Value, json};
use testkit::http::{HttpResponse, TOKEN};
use testkit::secured::{ask_for_tokens, without_tls};

use super::stored::{BACKUP, directories, pack, start_release, unpack};
use crate::Cluster;
use crate::backups::archive::tools::Running;
use crate::backups::backup_files::{done, paxosd};
use crate::support::released;
use crate::support::segment::with_segments_of;

const NAME: &str = "format-11-callers";

/// The directory of the archive.
const ARCHIVE: &str = "archive";

/// One write under an idempotency key, with the response that it got.
#[derive(serde::Serialize, serde::Deserialize)]
struct Write {
    token: String,
    path: String,
    idempotency_key: String,
    body: String,
    response: Value,
}

#[test]
#[ignore = "it writes the data that other tests read"]
fn make_the_stored_data_of_the_seventh_release_with_callers() {
    let mut cluster = prepare(|config| config.cluster.format_max = 11);
    start_release(&mut cluster, released::SEVENTH);
    let old_command = |line: &str| {
        let mut command = Command::new(released::program(released::SEVENTH));
        command.args(line.split(' ')).current_dir(cluster.data_dir());
        command.env("PAXOSD_CONFIG", cluster.config_file()).env("PAXOSD_TOKEN", TOKEN);
        command
    };
    let run = |line: &str| done(&old_command(line).output().unwrap()).trim().to_owned();
    let guest = run("users add guest --may read,write --prefix guests/");

    // The base of the archive gets the first round, and its increments get the rest.
    let mut writes = write_round(&cluster, &guest, "first");
    let archiver = Running::archiver(old_command("archive run archive --no-encryption"));
    writes.extend(write_round(&cluster, &guest, "second"));
    let revoked = run("users add revoked --may read");
    run("users revoke revoked");
    archiver.stop();
    run(&format!("backup {BACKUP}"));

    let answers = json!({
        "guest": guest,
        "revoked": revoked,
        "writes": writes,
        "contents": contents(&cluster, &guest),
    });
    pack(&mut cluster, NAME, &answers, &[BACKUP, ARCHIVE]);
}

#[test]
fn a_directory_of_the_seventh_release_opens_with_its_callers() {
    let mut cluster = prepare(|_| {});
    let expected = unpack(&cluster, NAME);
    assert_starts_whole(&mut cluster, &expected);
}

#[test]
fn a_backup_of_the_seventh_release_is_restored_with_its_callers() {
    assert_is_restored_whole(BACKUP);
}

#[test]
fn an_archive_of_the_seventh_release_is_restored_with_its_callers() {
    assert_is_restored_whole(ARCHIVE);
}

fn assert_is_restored_whole(source: &str) {
    let mut cluster = prepare(|_| {});
    let expected = unpack(&cluster, NAME);
    for name in directories(&cluster) {
        cluster.wipe(&name);
    }
    let source = cluster.data_dir().join(source);
    done(&paxosd(&cluster, "restore", &source, &["--name", "learner1"]));
    assert_starts_whole(&mut cluster, &expected);
}

fn assert_starts_whole(cluster: &mut Cluster, expected: &Value) {
    cluster.start_all();
    cluster.wait_for_format();
    let [guest, revoked] = ["guest", "revoked"].map(|name| expected[name].as_str().unwrap());

    let writes: Vec<Write> = serde_json::from_value(expected["writes"].clone()).unwrap();
    assert_eq!(writes.len(), 10);
    for first in writes {
        let retry = write(cluster, &first.token, &first.path, &first.idempotency_key, &first.body);
        for field in ["index", "revision", "results"] {
            assert_eq!(retry.response[field], first.response[field], "{}", first.body);
        }
    }

    let contents = contents(cluster, guest);
    assert_eq!(contents, expected["contents"]);
    let authors = contents["keys"].as_array().unwrap().iter().map(|key| &key["caller"]);
    assert!(authors.eq(["guest", "tests", "guest", "tests"]), "{contents}");
    assert_eq!(get(cluster, guest, "/keys?prefix=staff/").status, 403);
    assert_eq!(get(cluster, revoked, "/keys").status, 401);
}

/// Returns a cluster with users and one node of each role, of which none runs yet.
fn prepare(change: impl FnOnce(&mut Config)) -> Cluster {
    without_tls("the callers here show tokens of their own");
    Cluster::prepare(|config| {
        NAME.clone_into(&mut config.cluster.name);
        config.nodes.retain(|node| node.name.ends_with('1'));
        with_segments_of(config, 256 << 10);
        ask_for_tokens(config);
        config.api.users = true;
        change(config);
    })
}

/// Appends a value without a name. Then each caller appends an event and writes a key.
fn write_round(cluster: &Cluster, guest: &str, round: &str) -> Vec<Write> {
    let value = json!({ "value": format!("{round} value") });
    let mut writes = vec![write(cluster, TOKEN, "/send", round, &value.to_string())];
    for (caller, token) in [("tests", TOKEN), ("guest", guest)] {
        let text = format!("{round} of {caller}");
        let event = json!({ "key": format!("guests/by-{caller}"), "value": text });
        let txn = json!({ "then": [{ "put": { "key": format!("guests/{text}"), "value": "" } }] });
        for (path, body) in [("/events", event), ("/txn", txn)] {
            writes.push(write(cluster, token, path, &format!("{round}{path}"), &body.to_string()));
        }
    }
    writes
}

fn write(cluster: &Cluster, token: &str, path: &str, idempotency_key: &str, body: &str) -> Write {
    let authorization = format!("Bearer {token}");
    let headers = [
        ("authorization", &*authorization),
        ("idempotency-key", idempotency_key),
        ("content-type", "application/json"),
    ];
    let response = cluster.client(1).call(Method::POST, path, &headers, body).unwrap();
    assert_eq!(response.status, 200, "{path} {body}: {}", response.json);
    Write {
        token: token.to_owned(),
        path: path.to_owned(),
        idempotency_key: idempotency_key.to_owned(),
        body: body.to_owned(),
        response: response.json,
    }
}

/// Returns the list, the events that the user `guest` reads, and the keys with their authors.
fn contents(cluster: &Cluster, guest: &str) -> Value {
    let field = |token, path, name: &str| {
        let mut response = get(cluster, token, path);
        assert_eq!(response.status, 200, "{path}: {}", response.json);
        response.json[name].take()
    };
    json!({
        "values": field(TOKEN, "/read?from=1&filter=unnamed", "values"),
        "events": field(guest, "/events?prefix=guests/&from=1", "events"),
        "keys": field(TOKEN, "/keys", "keys"),
    })
}

fn get(cluster: &Cluster, token: &str, path: &str) -> HttpResponse {
    let headers = [("authorization", &*format!("Bearer {token}"))];
    cluster.client(1).call(Method::GET, path, &headers, "").unwrap()
}
