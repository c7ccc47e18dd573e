//! Old writes of keys leave the disk and the backups, although the list has values.

use std::fs;
use std::path::Path;

use hyper::Method;
use paxosd::config::Config;
use serde_json::{Value, json};
use testkit::http::Caller;

use crate::Cluster;
use crate::backups::backup_files::{done, paxosd};
use crate::disks::{files, wait_repaired};
use crate::support::released;
use crate::support::segment::with_segments_of;

const LEARNERS: [&str; 2] = ["learner1", "learner2"];

/// The first value of the key. It is overwritten at once.
const SECRET: &str = "the first secret";

pub(crate) fn small(config: &mut Config) {
    with_segments_of(config, 128 << 10);
    config.limits.value_bytes = 32 << 10;
    config.limits.request_bytes = 48 << 10;
    config.acceptor.promise_page_bytes = 48 << 10;
    config.proposer.batch_bytes_max = 32 << 10;
    config.learner.checkpoint_slots = 50;
    config.keys.max_bytes = Some(1 << 20);
}

#[test]
fn a_wiped_learner_takes_the_current_state_and_writes_it_once() {
    testkit::turns::heavy("ten nodes take 36 MB of keys");
    let (cluster, keys_bytes) = refilled(None);
    let pid = cluster.pid("learner2").as_raw_nonzero().get().unsigned_abs();
    let written = testkit::procfs::written_bytes(pid).unwrap();
    assert!(written < keys_bytes * 3 / 2, "it has written {written} bytes");
}

#[test]
#[ignore = "needs some minutes, and the last release: tests/support/released.sh"]
fn a_released_learner_takes_the_current_state() {
    testkit::turns::heavy("an unoptimised release takes 36 MB of keys");
    refilled(Some(released::LAST));
}

/// Wipes `learner2`, and checks that it gets the current state, perhaps with a released program.
/// Also returns the size of the keys.
fn refilled(release: Option<&str>) -> (Cluster, u64) {
    let mut cluster = Cluster::ten_with(|config| {
        small(config);
        config.keys.max_bytes = None;
        if release.is_some() {
            config.cluster.format_max = released::LAST_FORMAT;
        }
    });
    cluster.wait_for_format();
    let (client, value, count) = (cluster.client(1), "v".repeat(30_000), 1200);
    // A store that only grows may keep its whole log, and would send that instead.
    let put = |value: &str| json!([{ "put": { "key": "early", "value": value } }]);
    let only_in_log = json!({ "then": put(""), "else": put(&value) });
    cluster.poll("learner1 has deleted its first slots", || {
        for _ in 0..10 {
            assert_eq!(client.post("/txn", &only_in_log).unwrap().status, 200);
        }
        files(&cluster, "learner1", "segments/", &format!("{:020}", 1)).is_empty().then_some(())
    });
    let fill = &|first| {
        for number in (first..count).step_by(8) {
            let put = client.call(Method::PUT, &format!("/keys/{number}"), &[], value.as_str());
            assert_eq!(put.unwrap().status, 200);
        }
    };
    // One caller would wait for each sync, which can take all the time of the test.
    std::thread::scope(|scope| {
        for first in 0..8 {
            scope.spawn(move || fill(first));
        }
    });
    assert_eq!(client.send("last").unwrap().status, 200);
    cluster.wait_for_one_hash(&LEARNERS);
    let slot = cluster.number("learner1", "delivered_slot").unwrap();

    cluster.programs.extend(release.map(|it| ("learner2".to_owned(), released::program(it))));
    cluster.kill9("learner2");
    cluster.wipe("learner2");
    cluster.start_node("learner2");
    cluster.wait_logged("learner2", "from a snapshot of learner1");
    cluster.wait_healthy("learner2");
    assert_eq!(caught_up_values(&cluster), ["last"]);

    let snapshot = files(&cluster, "learner2", "snapshots/", "-").remove(0);
    assert!(snapshot.file_name().unwrap() >= format!("{slot:020}").as_str(), "it is an old one");
    (cluster, count * 30_000)
}

#[test]
fn old_writes_of_keys_leave_the_disk_and_a_wiped_learner_still_gets_all_values() {
    let mut cluster = Cluster::ten_with(small);
    cluster.wait_for_format();
    let request = cluster.client(1).send("first").unwrap().json["request_id"].clone();
    put(&cluster.client(1), SECRET);
    let mut values = vec![json!("first")];
    let has_secret = |cluster: &Cluster| contains(cluster.data_dir(), SECRET.as_bytes());
    cluster.poll("the secret is on disk", || has_secret(&cluster).then_some(()));
    for round in 0.. {
        assert!(round < 30, "the learners keep the first secret");
        values.extend(overwrite(&cluster, 5));
        if !has_secret(&cluster) {
            break;
        }
    }
    assert_eq!(cluster.agreed_values(&LEARNERS), values);
    assert_eq!(cluster.number("learner1", "oldest_index"), Some(1));
    let outcome = cluster.client(1).get(&format!("/requests/{}", request.as_str().unwrap()));
    assert_eq!(outcome.unwrap().json["index"], 1);

    cluster.kill9("learner1");
    cluster.start_node("learner1");
    cluster.kill9("learner2");
    cluster.wipe("learner2");
    cluster.start_node("learner2");
    cluster.wait_logged("learner2", "from a snapshot of learner1");
    values.extend(overwrite(&cluster, 2));
    assert_eq!(caught_up_values(&cluster), values);
    cluster.kill9("learner2");
    cluster.start_node("learner2");
    assert_eq!(caught_up_values(&cluster), values);

    // The backup has the values from the volumes and from the log.
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    let said = done(&paxosd(&cluster, "backup", &file, &["--name", "learner2"]));
    assert!(said.contains(&format!("{0} values, from index 1 to {0}", values.len())), "{said}");

    // A learner that lacks its volumes gets their values from the other one. The kill can interrupt
    // a rewrite, and leave a file that does not count. So one damaged file would not be enough.
    cluster.kill9("learner2");
    for volume in files(&cluster, "learner2", "values", ".vol") {
        fs::write(volume, "").unwrap();
    }
    cluster.start_node("learner2");
    wait_repaired(&cluster, "learner2");
    assert_eq!(caught_up_values(&cluster), values);
    drop(cluster);

    let mut cluster = Cluster::prepare(small);
    done(&paxosd(&cluster, "restore", &file, &["--name", "learner1", "--keep-indices"]));
    cluster.start_all();
    assert_eq!(caught_up_values(&cluster), values);
}

#[test]
fn a_backup_has_nothing_that_was_overwritten_before_the_history() {
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let values = overwrite(&cluster, 3);
    let revision = put(&cluster.client(1), "short");
    let compacted = cluster.client(1).post("/v3/kv/compaction", &json!({ "revision": revision }));
    assert_eq!(compacted.unwrap().status, 200);
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    let said = done(&paxosd(&cluster, "backup", &file, &[]));
    assert!(said.contains(&format!("{} values, from index 1", values.len())), "{said}");
    // The history has at most the value that the last write has replaced.
    let bytes = fs::metadata(&file).unwrap().len();
    assert!(bytes < 35_000, "the backup has {bytes} bytes");
}

/// The values of both learners, once they have got equally far.
fn caught_up_values(cluster: &Cluster) -> Vec<Value> {
    cluster.poll("both learners have delivered the same values", || {
        let [one, other] = LEARNERS.map(|learner| cluster.number(learner, "delivered_index"));
        (one? == other?).then_some(())
    });
    cluster.agreed_values(&LEARNERS)
}

/// Writes a key ten times in each round, with 30 kB that cannot be compressed. Returns the values
/// that it has sent after each round.
fn overwrite(cluster: &Cluster, rounds: u64) -> Vec<Value> {
    let text: String = (0..938).map(|_| uuid::Uuid::new_v4().simple().to_string()).collect();
    let client = cluster.client(1);
    let round = |_| {
        let revision = std::thread::scope(|scope| {
            let puts = [(); 10].map(|()| scope.spawn(|| put(&client, &text)));
            puts.map(|put| put.join().unwrap())[0]
        });
        let value = format!("after revision {revision}");
        assert_eq!(client.send(&value).unwrap().status, 200);
        json!(value)
    };
    (0..rounds).map(round).collect()
}

/// Returns the revision.
fn put(client: &Caller, value: &str) -> u64 {
    let answer = client.call(Method::PUT, "/keys/secret", &[], value).unwrap();
    assert_eq!(answer.status, 200, "{}", answer.json);
    answer.json["revision"].as_u64().unwrap()
}

/// Whether a file of a learner in `data` has `text` near its beginning.
fn contains(data: &Path, text: &[u8]) -> bool {
    let folders = LEARNERS.iter().flat_map(|learner| {
        ["", "segments", "snapshots", "values"].map(|folder| data.join(learner).join(folder))
    });
    let files = folders.filter_map(|folder| fs::read_dir(folder).ok()).flatten().flatten();
    let mut contents = files.filter_map(|file| fs::read(file.path()).ok());
    contents.any(|bytes| bytes.windows(text.len()).take(8192).any(|window| window == text))
}
