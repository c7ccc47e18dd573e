//! Data that the released versions stored: every later version opens it, whole.
//!
//! `stored.tar.gz` is from the first release, `format-6.tar.gz` from the second, and so on. Each
//! has the directories of acceptors and learners, and `answers.json`: what their cluster answered.
//! `stored_*.rs` have more data of clusters. `machines/stored*.rs` and `takeover/stored.rs` have
//! that of `paxosd etcd`. The `make_…` tests record how the data was made. To make it again, build
//! the release with `tests/support/released.sh COMMIT`, and run that test with `--ignored`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use paxosd::config::Config;
use paxosd::types::Role;
use serde_json::{Value, json};
use testkit::config::for_first_release;
use testkit::http::Caller;
use testkit::secured::without_tls;

use crate::Cluster;
use crate::backups::backup_files::{done, paxosd};
use crate::list::events::{appending, read_all};
use crate::support::released;
use crate::support::segment::{like_batches, with_segments_of};

/// The name of the cluster that stored it.
const CLUSTER: &str = "stored-by-the-first-release";

/// Keys are remembered for so many indices; the oldest of this cluster is forgotten.
const IDEMPOTENCY_WINDOW: u64 = 60;

/// The file in the archive with the answers.
const ANSWERS: &str = "answers.json";

/// The file in an archive with a backup.
pub(super) const BACKUP: &str = "old.backup";

/// The data of the formats 3 and 4 records the removal of this node.
const REMOVED_ACCEPTOR: &str = "acceptor3";

pub(crate) fn archive(name: &str) -> String {
    format!("{}/tests/e2e/releases/data/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"))
}

fn configure(config: &mut Config) {
    CLUSTER.clone_into(&mut config.cluster.name);
    with_segments_of(config, 256 << 10);
    config.limits.idempotency_window = IDEMPOTENCY_WINDOW;
    config.learner.checkpoint_slots = 20;
}

pub(crate) fn tar(arguments: &[&str], dir: &Path) {
    let status = Command::new("tar").args(arguments).current_dir(dir).status().unwrap();
    assert!(status.success(), "tar {arguments:?}: {status}");
}

/// The directories of the nodes that store something.
pub(super) fn directories(cluster: &Cluster) -> Vec<String> {
    [Role::Acceptor, Role::Learner].iter().flat_map(|role| cluster.names_of(*role)).collect()
}

/// Everything that callers can ask about what is stored.
fn answers(cluster: &Cluster, requests: &[String]) -> Value {
    let learner = cluster.node_caller("learner1");
    let ask = |path: String| {
        let mut answer = learner.get(&path).unwrap().json;
        // The first release does not say it.
        answer.as_object_mut().unwrap().remove("ok");
        answer
    };
    let of_requests: Vec<Value> =
        requests.iter().map(|request| ask(format!("/requests/{request}"))).collect();
    json!({
        "values": cluster.values("learner1"),
        "third": ask("/values/3".to_owned()),
        "requests": of_requests,
    })
}

#[test]
#[ignore = "it writes the data that the other test reads"]
fn make_the_stored_data() {
    without_tls("the released program has neither");
    let released = released::program(released::FIRST);
    let mut cluster = Cluster::prepare(configure);
    let file = fs::read_to_string(cluster.config_file()).unwrap();
    fs::write(cluster.config_file(), for_first_release(&file)).unwrap();
    for name in cluster.names() {
        cluster.programs.insert(name.clone(), released.clone());
        cluster.start_node(&name);
    }
    cluster.wait_serving();
    let client = cluster.client(1);
    let mut requests = Vec::new();
    for number in 0..100 {
        let value = long_value(number);
        let answer = client.send_as(&format!("order-{number}"), &value).unwrap().json;
        requests.push(answer["request_id"].as_str().unwrap().to_owned());
    }
    let several = client.post("/send", &json!({ "values": [false, {"a": [1, 2.5]}, "ä\"<b>"] }));
    let several = several.unwrap().json;
    requests.push(several["request_id"].as_str().unwrap_or_else(|| panic!("{several}")).to_owned());
    cluster.agreed_values(&["learner1", "learner2"]);
    requests.retain({
        let mut number = 0;
        move |_| {
            number += 1;
            number % 10 == 1
        }
    });
    let answers = json!({ "ids": requests, "answers": answers(&cluster, &requests) });
    pack(&mut cluster, "stored", &answers, &[]);
}

/// Starts all nodes with the program of `release`, and waits for the format version.
pub(crate) fn start_release(cluster: &mut Cluster, release: &str) {
    let program = released::program(release);
    cluster.programs.extend(cluster.names().into_iter().map(|name| (name, program.clone())));
    cluster.start_all();
    cluster.wait_for_format();
}

/// Stops the nodes that run, and puts the directories, `answers` and `more` files into an archive.
pub(super) fn pack(cluster: &mut Cluster, name: &str, answers: &Value, more: &[&str]) {
    for name in cluster.names() {
        if cluster.running.contains_key(&name) {
            cluster.terminate(&name);
        }
    }
    fs::write(cluster.data_dir().join(ANSWERS), answers.to_string()).unwrap();
    let (archive, directories) = (archive(name), directories(cluster));
    let mut arguments = vec!["-czf", &archive, ANSWERS];
    arguments.extend(directories.iter().map(String::as_str).chain(more.iter().copied()));
    tar(&arguments, cluster.data_dir());
}

/// Puts the files of an archive into the directory of a cluster, and returns its answers.
pub(super) fn unpack(cluster: &Cluster, name: &str) -> Value {
    tar(&["-xzf", &archive(name)], cluster.data_dir());
    serde_json::from_slice(&fs::read(cluster.data_dir().join(ANSWERS)).unwrap()).unwrap()
}

#[test]
fn what_the_first_release_stored_opens_whole() {
    let mut cluster = Cluster::prepare(configure);
    let expected = unpack(&cluster, "stored");
    cluster.start_all();
    let ids = expected["ids"].as_array().unwrap();
    let ids: Vec<String> = ids.iter().map(|id| id.as_str().unwrap().to_owned()).collect();
    assert_eq!(answers(&cluster, &ids), expected["answers"]);

    // Idempotency keys: a repeated write gets the first answer, and a forgotten key writes again.
    let values = expected["answers"]["values"].as_array().unwrap();
    let client = cluster.client(1);
    let value = values[99].as_str().unwrap();
    assert_eq!(client.send_as("order-99", value).unwrap().json["index"], 100);
    assert_eq!(client.send_as("order-99", "another value").unwrap().status, 422);
    let next = u64::try_from(values.len()).unwrap() + 1;
    assert_eq!(client.send_as("order-0", values[0].as_str().unwrap()).unwrap().json["index"], next);
    assert_eq!(cluster.agreed_values(&["learner1", "learner2"]).len(), values.len() + 1);
}

#[test]
#[ignore = "it writes the data that other tests read"]
fn make_the_stored_data_of_the_formats_2_to_4() {
    for format in 2..=4 {
        make_data_without_keys(format);
    }
}

/// Format 3 adds changes of the members, and format 4 adds the deletion of old values.
fn make_data_without_keys(format: u64) {
    let mut cluster = Cluster::prepare(|config| {
        configure_format(config, format);
        config.cluster.format_max = format;
        config.api.admin_calls = true;
    });
    start_release(&mut cluster, released::SEVENTH);
    for number in 0..100 {
        let response = cluster.client(1).send_as(&format!("order-{number}"), &long_value(number));
        assert_eq!(response.unwrap().json["index"], number + 1);
        if number == 50 && format >= 3 {
            let mut remove = Command::new(released::program(released::SEVENTH));
            remove
                .args(["members", "remove", REMOVED_ACCEPTOR, "--config"])
                .arg(cluster.config_file());
            done(&remove.output().unwrap());
        }
    }
    cluster.wait_for_one_hash(&["learner1", "learner2"]);
    let oldest_index = cluster.poll("old values are deleted, if the format allows it", || {
        cluster.number("learner1", "oldest_index").filter(|oldest| format < 4 || *oldest > 1)
    });
    let answers = json!({ "oldest_index": oldest_index, "acceptors": acceptors(&cluster) });
    pack(&mut cluster, &format!("format-{format}"), &answers, &[]);
}

#[test]
fn the_values_of_format_version_2_open_whole() {
    opens_whole_without_keys(2);
}

#[test]
fn the_members_of_format_version_3_open_whole() {
    opens_whole_without_keys(3);
}

#[test]
fn the_snapshots_of_format_version_4_open_whole() {
    opens_whole_without_keys(4);
}

fn opens_whole_without_keys(format: u64) {
    let mut cluster = Cluster::prepare(|config| {
        configure_format(config, format);
        config.learner.retain_values = 0;
    });
    let expected = unpack(&cluster, &format!("format-{format}"));
    let mut nodes = cluster.names();
    nodes.retain(|name| format < 3 || name != REMOVED_ACCEPTOR);
    cluster.start_processes(&nodes);
    cluster.wait_for_format();
    assert_eq!(acceptors(&cluster), expected["acceptors"]);
    let oldest_index = usize::try_from(expected["oldest_index"].as_u64().unwrap()).unwrap();
    let values: Value = (oldest_index - 1..100).map(long_value).collect();
    let page = cluster.node_caller("learner1").get(&format!("/get-values?from={oldest_index}"));
    assert!(page.unwrap().json["values"] == values, "the values differ");

    let client = cluster.client(1);
    assert_eq!(client.send_as("order-99", &long_value(99)).unwrap().json["index"], 100);
    assert_eq!(client.send("new").unwrap().json["index"], 101);
    assert_eq!(client.call(Method::PUT, "/keys/a", &[], "1").unwrap().status, 200);
    cluster.wait_for_one_hash(&["learner1", "learner2"]);
}

/// Returns a value of up to 9 kB. A hundred of them fill more than one segment.
fn long_value(number: usize) -> String {
    format!("{number}: {}", "x".repeat(number * 97 % 9000))
}

/// Returns the names of the acceptors that vote.
fn acceptors(cluster: &Cluster) -> Value {
    cluster.node_caller(&cluster.leader()).get("/members").unwrap().json["acceptors"].take()
}

/// Commit 1851e32 wrote this archive, with the settings of `configure`, `retain_values: 10` and the
/// cluster name below: `a` was written twice, `held` with a lease, and then 100 values.
#[test]
fn the_keys_snapshots_and_backups_of_format_version_5_open_whole() {
    let mut cluster = Cluster::prepare(|config| {
        configure(config);
        "format-5".clone_into(&mut config.cluster.name);
    });
    tar(&["-xzf", &archive("format-5")], cluster.data_dir());
    let backup = cluster.data_dir().join(BACKUP);
    assert!(done(&paxosd(&cluster, "backup", &backup, &["--check"])).contains("to 100"));
    // One learner starts from its checkpoint, and the other one from a snapshot of the first.
    cluster.wipe("learner2");
    cluster.start_all();
    cluster.wait_for_format();
    for learner in cluster.names_of(Role::Learner) {
        let get = |path| cluster.node_caller(&learner).get(path).unwrap().json;
        assert_eq!(get("/keys/a")["value"], "new");
        assert_eq!(get("/keys/a?revision=2")["value"], "old");
        assert!(get("/get-values?from=1")["oldest_index"].as_u64() > Some(1));
    }
    assert_eq!(
        cluster.client(1).get("/leases/7").unwrap().json["keys"],
        json!([{ "key": "held" }])
    );
}

/// With the formats 4 and 6 old values are deleted, and with format 7 they move into volumes.
fn configure_format(config: &mut Config, format: u64) {
    configure(config);
    config.cluster.name = format!("format-{format}");
    if matches!(format, 4 | 6) {
        config.learner.retain_values = 10;
    }
    if format >= 9 {
        // The transactions that fill the log would age the first order's key.
        config.limits.idempotency_window = 100_000;
    }
}

/// What a cluster with keys has now, without its revision and the time that passes.
fn contents(cluster: &Cluster) -> Value {
    let get = |path| cluster.client(1).get(path).unwrap().json;
    let all = json!({ "key": "AA==", "range_end": "AA==" });
    let lease = get("/leases/7");
    let from = if cluster.config.learner.retain_values > 0 { 95 } else { 1 };
    json!({
        "keys": cluster.client(1).post("/v3/kv/range", &all).unwrap().json["kvs"],
        "lease": [lease["ttl"], lease["keys"]],
        "values": get(&format!("/read?from={from}"))["values"],
    })
}

/// Changes a key and appends a value in one transaction, under an idempotency key.
pub(crate) fn order(client: &Caller, number: usize) -> Value {
    let key = format!("order {number}");
    let put = json!({ "put": { "key": "item/1", "value": key } });
    let txn = json!({ "then": [put, { "append": { "value": key } }] }).to_string();
    let headers = [("idempotency-key", &*key), ("content-type", "application/json")];
    let answer = client.call(Method::POST, "/txn", &headers, &txn).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.json);
    answer.json
}

/// Repeats the orders 0 and 1, which must get their first responses.
pub(crate) fn assert_remembers(client: &Caller, receipts: &Value) {
    for number in 0..2 {
        let mut first = receipts[number].clone();
        first["repeated"] = true.into();
        assert_eq!(order(client, number), first);
    }
}

/// Appends a value with the name `name`.
pub(crate) fn append_event(client: &Caller, name: &str) {
    let response = client.post("/txn", &appending(&[name])).unwrap();
    assert_eq!(response.status, 200, "{}", response.json);
}

/// Returns all values that have a name, each with its index and the leader's timestamp.
pub(crate) fn events(client: &Caller) -> Value {
    read_all(client, "").into()
}

/// Returns the `raft_term` of etcd's API, which counts the leaders.
fn term(client: &Caller) -> u64 {
    let range = client.post("/v3/kv/range", &json!({ "key": "AA==" })).unwrap().json;
    range["header"]["raft_term"].as_str().unwrap().parse().unwrap()
}

/// Checks what format 10 has added: the names and timestamps of values, and the count of leaders.
fn assert_keeps_events_and_term(client: &Caller, expected: &Value) {
    assert_eq!(expected["events"].as_array().unwrap().len(), 2);
    assert_eq!(events(client), expected["events"]);
    let stored_term = expected["term"].as_u64().unwrap();
    assert!(stored_term > 1 && term(client) >= stored_term, "the term was {stored_term}");
}

/// The keys at an earlier revision, and whether the one before it is compacted.
fn history(cluster: &Cluster) -> Value {
    let at = |revision: u64| {
        let all = json!({ "key": "AA==", "range_end": "AA==", "revision": revision });
        cluster.client(1).post("/v3/kv/range", &all).unwrap().json
    };
    json!([at(20)["kvs"], at(20)["header"]["revision"], at(19)["code"]])
}

#[test]
#[ignore = "it writes the data that another test reads"]
fn make_the_stored_data_of_the_second_release() {
    make_data_with_keys(released::SECOND, 6);
}

#[test]
#[ignore = "it writes the data that another test reads"]
fn make_the_stored_data_of_the_third_release() {
    make_data_with_keys(released::THIRD, 7);
}

#[test]
#[ignore = "it writes the data that another test reads"]
fn make_the_stored_data_of_the_fourth_release() {
    make_data_with_keys(released::FOURTH, 8);
}

#[test]
#[ignore = "it writes the data that another test reads"]
fn make_the_stored_data_of_the_fifth_release() {
    make_data_with_keys(released::FIFTH, 9);
}

#[test]
#[ignore = "it writes the data that another test reads"]
fn make_the_stored_data_of_the_sixth_release() {
    make_data_with_keys(released::SIXTH, 10);
}

#[test]
#[ignore = "it writes the data that another test reads"]
fn make_the_stored_data_of_the_seventh_release() {
    make_data_with_keys(released::SEVENTH, 11);
}

fn make_data_with_keys(release: &str, format: u64) {
    let program = released::program(release);
    let mut cluster = Cluster::prepare(|config| {
        configure_format(config, format);
        config.cluster.format_max = format;
    });
    start_release(&mut cluster, release);
    let client = cluster.client(1);
    let call = |method, path: &str, body: &str| {
        let answer = client.call(method, path, &[], body).unwrap();
        assert_eq!(answer.status, 200, "{path}: {}", answer.json);
    };
    call(Method::POST, "/v3/lease/grant", r#"{"ID": 7, "TTL": 3600}"#);
    call(Method::PUT, "/keys/held?lease=7", "by the lease");
    for number in 0..100 {
        let value = long_value(number);
        assert_eq!(client.send_as(&format!("order-{number}"), &value).unwrap().status, 200);
        call(Method::PUT, &format!("/keys/item/{}", number % 12), &format!("ä {number}"));
    }
    call(Method::DELETE, "/keys/item/3", "");
    call(Method::POST, "/v3/kv/compaction", r#"{"revision": 20}"#);
    // The first order gets into a snapshot and a value file, and the second stays in the log.
    let mut receipts = Vec::from_iter((format >= 9).then(|| order(&client, 0)));
    if format >= 10 {
        append_event(&client, "cart/in-a-value-file");
        // A second leader, so that the stored term is not the first one.
        let leader = cluster.leader();
        cluster.terminate(&leader);
        cluster.start_node(&leader);
        cluster.wait_serving();
    }
    if format >= 7 {
        // Conditions that fail fill the log, but not the store.
        let never = json!({ "key": "held", "value": "x".repeat(100_000) });
        let filler = json!({ "if": [never], "then": [{ "delete": { "key": "held" } }] });
        cluster.deadline += Duration::from_secs(300);
        while !cluster.data_dir().join("learner1/start").exists() {
            call(Method::POST, "/txn", &filler.to_string());
        }
        // Every file that the acceptors use again has had a value that looks like batches.
        let value = STANDARD.encode(like_batches().repeat(100));
        let put = json!({ "key": STANDARD.encode("item/0"), "value": value }).to_string();
        for _ in 0..60 {
            call(Method::POST, "/v3/kv/put", &put);
        }
    }
    receipts.extend((format >= 9).then(|| order(&client, 1)));
    if format >= 10 {
        append_event(&client, "cart/in-the-log");
    }
    let mut backup = Command::new(&program);
    backup.args(["backup", BACKUP, "--config"]).arg(cluster.config_file());
    done(&backup.current_dir(cluster.data_dir()).output().unwrap());
    let answers = json!({
        "contents": contents(&cluster),
        "history": history(&cluster),
        "receipts": receipts,
        "events": (format >= 10).then(|| events(&client)),
        "term": (format >= 10).then(|| term(&client)),
    });
    pack(&mut cluster, &format!("format-{format}"), &answers, &[BACKUP]);
}

#[test]
fn what_the_second_release_stored_opens_whole() {
    opens_whole(6);
}

#[test]
fn what_the_third_release_stored_opens_whole() {
    opens_whole(7);
}

#[test]
fn what_the_fourth_release_stored_opens_whole() {
    opens_whole(8);
}

#[test]
fn what_the_fifth_release_stored_opens_whole() {
    opens_whole(9);
}

#[test]
fn what_the_sixth_release_stored_opens_whole() {
    opens_whole(10);
}

#[test]
fn what_the_seventh_release_stored_opens_whole() {
    opens_whole(11);
}

fn opens_whole(format: u64) {
    let mut cluster = Cluster::prepare(|config| configure_format(config, format));
    let expected = unpack(&cluster, &format!("format-{format}"));
    assert_eq!(expected["contents"]["keys"].as_array().unwrap().len(), 12);
    cluster.start_all();
    cluster.wait_for_format();
    if format >= 9 {
        assert_remembers(&cluster.client(1), &expected["receipts"]);
    }
    if format >= 10 {
        assert_keeps_events_and_term(&cluster.client(1), &expected);
    }
    assert_eq!(contents(&cluster), expected["contents"]);
    assert_eq!(history(&cluster), expected["history"]);
}

#[test]
fn a_backup_of_the_second_release_is_restored_whole() {
    is_restored_whole(6);
}

#[test]
fn a_backup_of_the_third_release_is_restored_whole() {
    is_restored_whole(7);
}

#[test]
fn a_backup_of_the_fourth_release_is_restored_whole() {
    is_restored_whole(8);
}

#[test]
fn a_backup_of_the_fifth_release_is_restored_whole() {
    is_restored_whole(9);
}

#[test]
fn a_backup_of_the_sixth_release_is_restored_whole() {
    is_restored_whole(10);
}

#[test]
fn a_backup_of_the_seventh_release_is_restored_whole() {
    is_restored_whole(11);
}

fn is_restored_whole(format: u64) {
    let mut cluster = Cluster::prepare(|config| configure_format(config, format));
    let expected = unpack(&cluster, &format!("format-{format}"));
    for name in directories(&cluster) {
        cluster.wipe(&name);
    }
    let backup = cluster.data_dir().join(BACKUP);
    done(&paxosd(&cluster, "restore", &backup, &["--name", "learner1"]));
    cluster.start_all();
    cluster.wait_for_format();
    if format >= 9 {
        assert_remembers(&cluster.client(1), &expected["receipts"]);
    }
    if format >= 10 {
        assert_keeps_events_and_term(&cluster.client(1), &expected);
    }
    assert_eq!(contents(&cluster), expected["contents"]);
}
