//! Learners that delete old values.

use std::fs;
use std::thread::sleep;
use std::time::Duration;

use serde_json::{Value, json};

use crate::Cluster;
use crate::support::segment::with_segments_of;

const LEARNERS: [&str; 2] = ["learner1", "learner2"];
const KEPT: u64 = 300;

/// Enough files for four times [`KEPT`], and a spare one. All values would need 15 or more.
const FILES_MAX: usize = 8;

/// The pause between writes that wait for a deletion. Without it, they outrun a slow checkpoint.
const PACE: Duration = Duration::from_millis(200);

/// The files of a learner's log.
fn files(cluster: &Cluster, learner: &str) -> usize {
    fs::read_dir(cluster.data_dir().join(learner).join("segments")).unwrap().count()
}

/// Writes `count` values of 1 kB.
fn write(cluster: &Cluster, count: usize) {
    let filler = "x".repeat(1000);
    for _ in 0..count / 100 {
        let answer = cluster.client(1).post("/send", &json!({ "values": vec![&filler; 100] }));
        assert_eq!(answer.unwrap().status, 200);
    }
}

/// Writes more values until `holds`. Waiting is not enough: a learner deletes only up to a
/// checkpoint, a burst leaves few of those, and the files go with the next write.
fn write_until(cluster: &Cluster, what: &str, holds: impl Fn() -> bool) {
    cluster.poll(what, || {
        if holds() {
            return Some(());
        }
        write(cluster, 100);
        sleep(PACE);
        None
    });
}

fn oldest(cluster: &Cluster, learner: &str) -> u64 {
    cluster.number(learner, "oldest_index").unwrap()
}

#[test]
fn old_values_are_deleted_and_a_new_learner_takes_a_snapshot() {
    let mut cluster = Cluster::ten_with(|config| {
        with_segments_of(config, 256 << 10);
        config.learner.retain_values = KEPT;
    });
    cluster.wait_for_format();
    let first = cluster.client(1).send_as("order-1", "first").unwrap();
    assert_eq!(first.status, 200, "{}", first.json);
    write(&cluster, 1500);
    for learner in LEARNERS {
        let what = format!("{learner} has deleted most values");
        write_until(&cluster, &what, || oldest(&cluster, learner) > 500);
    }
    write(&cluster, 1500);
    write_until(&cluster, "what is kept does not grow", || {
        let newest = cluster.number("learner1", "delivered_index").unwrap();
        newest - oldest(&cluster, "learner1") < 4 * KEPT && files(&cluster, "learner1") <= FILES_MAX
    });

    // Who reads below the oldest index is told where to begin. More may be deleted until then.
    for path in ["/read?from=1&limit=5", "/read?from=1"] {
        let read = cluster.poll("a reader finds the oldest value", || {
            let gone = cluster.client(1).get(path).unwrap();
            assert_eq!(gone.status, 410, "{}", gone.json);
            let oldest = gone.json["oldest_index"].as_u64().unwrap();
            let read = cluster.client(1).get(&format!("/read?from={oldest}&limit=5")).unwrap();
            (read.status == 200).then_some(read)
        });
        assert_eq!(read.json["values"].as_array().unwrap().len(), 5);
    }
    for path in ["/watch?from=1", "/values/1", "/get-values?from=1"] {
        let gone = cluster.node_caller("learner1").get(path).unwrap();
        assert_eq!((gone.status, &gone.json["error"]), (410, &Value::from("Value deleted")));
        assert!(gone.json["oldest_index"].as_u64().unwrap() > 500);
    }
    assert_eq!(cluster.client(1).get("/read").unwrap().status, 200, "the newest values");
    // The value is deleted, but its key is not.
    let again = cluster.client(2).send_as("order-1", "first").unwrap();
    assert_eq!((again.status, &again.json["index"]), (200, &first.json["index"]));

    // A restart keeps it so.
    let deleted = oldest(&cluster, "learner1");
    cluster.kill9("learner1");
    cluster.start_node("learner1");
    cluster.wait_healthy("learner1");
    assert!(oldest(&cluster, "learner1") >= deleted);

    // A learner without its directory takes a snapshot, and then agrees with the other.
    cluster.kill9("learner2");
    cluster.wipe("learner2");
    cluster.start_node("learner2");
    cluster.wait_healthy("learner2");
    write(&cluster, 100);
    cluster.poll("both learners have the same state", || {
        let states = LEARNERS.map(|learner| cluster.view_logs(learner).unwrap());
        let same = |field: &str| states[0][field] == states[1][field];
        (same("state_hash") && same("delivered_index")).then_some(())
    });
    assert!(oldest(&cluster, "learner2") > 500);
    cluster.wait_logged("learner2", "from a snapshot of learner1");
    let again = cluster.client(2).send_as("order-1", "first").unwrap();
    assert_eq!((again.status, &again.json["index"]), (200, &first.json["index"]));
}
