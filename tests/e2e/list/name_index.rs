//! The index of event names: reads through it are short, and always equal a scan of the list.

use std::fs;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;
use std::time::Duration;

use serde_json::{Value, json};

use super::events::{append, page, read_all};
use crate::Cluster;
use crate::backups::backup_files::{done, paxosd};
use crate::keys::commands::start;
use crate::releases::stored::start_release;
use crate::support::released;
use crate::support::segment::with_segments_of;

/// The events of one transaction.
const BATCH_EVENTS: u64 = 4000;

/// Enough batches for two files of the index.
const BATCHES: u64 = 10;

/// A learner can take ten seconds to index the last few values, and the tests wait for that often.
const EXTRA_TIME: Duration = Duration::from_secs(120);

/// One name, a rare prefix, a busy prefix, and a prefix without events.
const SELECTIONS: [(&str, &str); 4] =
    [("key", "carts/77"), ("prefix", "carts/123"), ("prefix", "carts/1"), ("prefix", "none")];

#[test]
fn the_events_of_one_name_come_in_one_page() {
    let cluster = start();
    let long = json!({ "append": { "key": "logs/web", "value": "x".repeat(10_000) } });
    for batch in 0..30 {
        cluster.client(1).post("/txn", &json!({ "then": vec![&long; 100] })).unwrap();
        if batch % 3 == 0 {
            append(&cluster, &["carts/17"]);
        }
    }
    wait_until_indexed(&cluster, "learner1");
    for query in ["key=carts/17", "prefix=carts/", "prefix=carts/&reverse=true", "prefix=c&last=10"]
    {
        assert_eq!(page(&cluster, query)["events"].as_array().unwrap().len(), 10, "{query}");
    }
}

#[test]
fn a_read_equals_a_scan_after_a_crash_and_after_damage_to_the_index() {
    let mut cluster = start();
    cluster.deadline += EXTRA_TIME;
    fill(&cluster, 0..BATCHES);
    assert_reads_equal_scan(&cluster, "learner1");

    restart(&mut cluster, "learner1");
    assert_reads_equal_scan(&cluster, "learner1");

    let damages: [fn(&PathBuf); 3] = [
        |file| fs::remove_file(file).unwrap(),
        |file| fs::write(file, "short").unwrap(),
        |file| overwrite_blocks(file),
    ];
    for damage in damages {
        let files = &index_files(&cluster, "learner1")[..2];
        let contents: Vec<_> = files.iter().map(|file| fs::read(file).unwrap()).collect();
        files.iter().for_each(damage);
        assert_reads_equal_scan(&cluster, "learner1");
        cluster.poll("the files are rebuilt", || {
            files
                .iter()
                .map(|file| fs::read(file).ok())
                .eq(contents.iter().cloned().map(Some))
                .then_some(())
        });
    }
}

#[test]
fn a_read_equals_a_scan_after_a_repair_and_after_retention() {
    let mut cluster = Cluster::ten_with(|config| {
        with_segments_of(config, 512 << 10);
        config.limits.request_values = BATCH_EVENTS.try_into().unwrap();
        config.learner.retain_values = BATCHES * BATCH_EVENTS;
    });
    cluster.deadline += EXTRA_TIME;
    cluster.wait_for_format();
    fill(&cluster, 0..BATCHES);
    wait_until_indexed(&cluster, "learner2");

    // The learner must index a log with a damaged file.
    cluster.kill9("learner2");
    fs::remove_dir_all(cluster.data_dir().join("learner2/names")).unwrap();
    let segments = fs::read_dir(cluster.data_dir().join("learner2/segments")).unwrap();
    let mut segments: Vec<_> = segments.map(|entry| entry.unwrap().path()).collect();
    segments.sort();
    overwrite_blocks(&segments[1]);
    cluster.start_node("learner2");
    cluster.poll("the log is repaired", || {
        let files = cluster.node_caller("learner2").get("/scrub").ok()?.json;
        (files["repaired"].as_u64()? > 0 && files["missing_count"] == 0).then_some(())
    });
    assert_reads_equal_scan(&cluster, "learner2");

    let first_file = index_files(&cluster, "learner1").remove(0);
    let mut batch = BATCHES;
    cluster.poll("retention has deleted the first file of the index", || {
        fill(&cluster, batch..batch + 1);
        batch += 1;
        (!first_file.exists() && cluster.number("learner1", "oldest_index")? > 1).then_some(())
    });
    cluster.poll("retention is at rest", || reads_equal_scan(&cluster, "learner1"));
}

#[test]
fn the_index_of_another_history_is_not_used() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("backup");
    let old = start();
    fill(&old, 0..1);
    done(&paxosd(&old, "backup", &backup, &[]));
    fill(&old, 1..BATCHES);
    wait_until_indexed(&old, "learner1");
    let old_file = index_files(&old, "learner1").remove(0);
    let old_content = fs::read(&old_file).unwrap();
    drop(old);

    let mut new = Cluster::prepare(|config| config.nodes.retain(|it| it.name.ends_with('1')));
    done(&paxosd(&new, "restore", &backup, &["--name", "learner1", "--keep-indices"]));
    new.deadline += EXTRA_TIME;
    new.start_all();
    fill(&new, BATCHES..2 * BATCHES);
    wait_until_indexed(&new, "learner1");
    let file = index_files(&new, "learner1").remove(0);
    assert_eq!(file.file_name(), old_file.file_name());
    fs::write(file, old_content).unwrap();
    restart(&mut new, "learner1");

    assert_reads_equal_scan(&new, "learner1");
}

#[test]
#[ignore = "needs the older releases: tests/support/released.sh a5c74631"]
fn a_list_of_the_sixth_release_is_indexed_in_the_background() {
    let mut cluster = Cluster::prepare(|config| {
        config.nodes.retain(|it| it.name.ends_with('1'));
        config.cluster.format_max = 10;
    });
    start_release(&mut cluster, released::SIXTH);
    fill(&cluster, 0..BATCHES);
    cluster.kill9_all();

    cluster.programs.clear();
    cluster.start_all();

    assert_reads_equal_scan(&cluster, "learner1");
    assert_eq!(index_files(&cluster, "learner1").len(), 2);
}

/// Appends these batches of events. Their names are spread over 5003 carts, and are their values.
fn fill(cluster: &Cluster, batches: std::ops::Range<u64>) {
    for batch in batches {
        let numbers = batch * BATCH_EVENTS..(batch + 1) * BATCH_EVENTS;
        let names: Vec<_> = numbers.map(|number| format!("carts/{}", number * 7 % 5003)).collect();
        let names: Vec<_> = names.iter().map(String::as_str).collect();
        append(cluster, &names);
    }
}

/// Compares the reads at `learner` with a scan, at once and again when its index is complete.
fn assert_reads_equal_scan(cluster: &Cluster, learner: &str) {
    for _ in 0..2 {
        assert!(reads_equal_scan(cluster, learner).is_some(), "values were deleted meanwhile");
        wait_until_indexed(cluster, learner);
    }
}

/// Panics if a read of events differs from a scan. Returns `None` if retention has interfered.
fn reads_equal_scan(cluster: &Cluster, learner: &str) -> Option<()> {
    let caller = cluster.node_caller(learner);
    let oldest = cluster.number(learner, "oldest_index")?;
    let mut list: Vec<(u64, Value)> = Vec::new();
    loop {
        let from = list.last().map_or(oldest, |(index, _)| index + 1);
        let mut page = caller.get(&format!("/get-values?from={from}&limit=10000")).unwrap().json;
        let Value::Array(values) = page["values"].take() else { return None };
        if values.is_empty() {
            break;
        }
        list.extend((from..).zip(values));
    }
    for (option, name) in SELECTIONS {
        let is_selected = |value: &&(u64, Value)| {
            let text = value.1.as_str().unwrap();
            text == name || option == "prefix" && text.starts_with(name)
        };
        let forwards: Vec<_> = list.iter().filter(is_selected).cloned().collect();
        let backwards = forwards.iter().rev().cloned().collect();
        let newest = forwards[forwards.len().saturating_sub(5)..].to_vec();
        for (query, expected) in
            [("from=oldest", forwards), ("reverse=true", backwards), ("last=5", newest)]
        {
            let events = read_all(&caller, &format!("{option}={name}&{query}"));
            (cluster.number(learner, "oldest_index")? == oldest).then_some(())?;
            let read = events.iter().map(|it| (it["index"].as_u64().unwrap(), it["value"].clone()));
            assert!(read.eq(expected), "{option}={name}&{query} differs from a scan");
        }
    }
    Some(())
}

/// Waits until the index of `learner` covers its whole list, so that a name without events is read
/// in one page, and the metrics agree.
fn wait_until_indexed(cluster: &Cluster, learner: &str) {
    let caller = cluster.node_caller(learner);
    cluster.poll("the index is complete", || {
        let page = caller.get("/events?key=none&from=oldest").ok()?.json;
        let is_one_page = page["next_index"].as_u64()? > page["delivered_index"].as_u64()?;
        let metrics = caller.text("/metrics").ok()?;
        let needs_files = page["delivered_index"].as_u64()? >= BATCHES * BATCH_EVENTS;
        let has_files = !metrics.contains("\npaxosd_name_index_bytes 0\n");
        let is_complete = metrics.contains("\npaxosd_unindexed_values 0\n");
        (is_one_page && is_complete && (has_files || !needs_files)).then_some(())
    });
}

fn index_files(cluster: &Cluster, learner: &str) -> Vec<PathBuf> {
    let entries = fs::read_dir(cluster.data_dir().join(learner).join("names")).unwrap();
    let mut files: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    files
}

/// Changes some bytes in each block of `file`, but not at its end.
fn overwrite_blocks(file: &PathBuf) {
    let file = fs::OpenOptions::new().write(true).open(file).unwrap();
    for block in 0..file.metadata().unwrap().len() / 4096 {
        file.write_all_at(b"carts/9", block * 4096 + 20).unwrap();
    }
}

fn restart(cluster: &mut Cluster, learner: &str) {
    cluster.kill9(learner);
    cluster.start_node(learner);
    cluster.wait_healthy(learner);
}
