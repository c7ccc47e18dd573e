//! Disks that are damaged or full: no answer is wrong, and the nodes repair themselves.

mod copies;
mod damage;
mod failing;
mod full;
mod loop_disk;
mod lost_directories;
mod old_copies;
mod pieces;
mod table;

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use hyper::Method;
use paxosd::config::Config;
use serde_json::{Value, json};

pub(crate) use self::full::SmallDisk;
pub(crate) use self::loop_disk::LoopDisk;
use crate::Cluster;

const LEARNERS: [&str; 3] = ["learner1", "learner2", "learner3"];

/// Small files, so that a log has all kinds of them after a megabyte.
fn small(config: &mut Config) {
    crate::list::value_files::small(config);
    config.acceptor.replace_after_ms = 200;
}

/// Waits until `node` has repaired something, and nothing is left to repair.
pub(crate) fn wait_repaired(cluster: &Cluster, node: &str) {
    wait_sound(cluster, node, |report| report["repaired"] != 0);
}

/// Waits until the report of `node` shows that it `has_looked`, and nothing is left to repair.
fn wait_sound(cluster: &Cluster, node: &str, has_looked: impl Fn(&Value) -> bool) {
    cluster.poll(&format!("{node} is repaired"), || {
        let files = cluster.node_caller(node).get("/scrub").ok()?.json;
        let is_sound = files["damaged_count"] == 0
            && files["missing_count"] == 0
            && files["has_aside"] == false;
        (is_sound && has_looked(&files)).then_some(())
    });
    cluster.wait_healthy(node);
}

/// The value that belongs at `index`.
fn value_at(index: u64) -> Value {
    json!([index, "v".repeat(1000)])
}

/// Appends so many tens of values after the index `last`. Returns the new last index.
fn append(cluster: &Cluster, last: u64, tens: u64) -> u64 {
    for first in (0..tens).map(|ten| last + 1 + 10 * ten) {
        let body = json!({ "values": (first..first + 10).map(value_at).collect::<Vec<_>>() });
        let send = || {
            cluster
                .client(1)
                .post_keyed(&first.to_string(), &body)
                .ok()
                .filter(|it| it.status == 200)
        };
        assert_eq!(cluster.poll("values are written", send).json["first_index"], first);
    }
    last + 10 * tens
}

fn try_put(cluster: &Cluster, key: &str, value: &str) -> u16 {
    cluster
        .client(1)
        .call(Method::PUT, &format!("/keys/{key}"), &[], value)
        .map_or(0, |it| it.status)
}

fn put(cluster: &Cluster, key: &str, value: &str) {
    cluster.poll("a key is written", || (try_put(cluster, key, value) == 200).then_some(()));
}

/// Appends 400 values, and overwrites a key until they are in the volumes of `learners`.
fn fill_volumes(cluster: &Cluster, learners: &[&str]) -> u64 {
    cluster.wait_for_format();
    put(cluster, "first", "1");
    let last = append(cluster, 0, 40);
    move_to_volumes(cluster, learners);
    last
}

fn move_to_volumes(cluster: &Cluster, learners: &[&str]) {
    let has_moved = |it: &&str| {
        files(cluster, it, "values/", ".vol").len() > 2
            && !files(cluster, it, "", "start").is_empty()
    };
    while !learners.iter().all(has_moved) {
        put(cluster, "churn", &"c".repeat(30_000));
    }
}

fn assert_has_all(cluster: &Cluster, learners: &[&str], last: u64) {
    assert!(cluster.agreed_values(learners).into_iter().eq((1..=last).map(value_at)));
}

/// The files of `node` in `folder` whose names have this `part`, in order.
pub(crate) fn files(cluster: &Cluster, node: &str, folder: &str, part: &str) -> Vec<PathBuf> {
    let all =
        fs::read_dir(cluster.data_dir().join(node).join(folder)).into_iter().flatten().flatten();
    let is_meant = |name: &str| name.contains(part) && !name.contains("tmp");
    let mut found: Vec<_> =
        all.filter(|it| is_meant(it.file_name().to_str().unwrap())).map(|it| it.path()).collect();
    found.sort();
    found
}

/// Flips a bit in the first byte from `offset` on that is no padding.
fn flip(path: &Path, offset: usize) {
    let bytes = fs::read(path).unwrap();
    let at = (offset..bytes.len()).find(|at| bytes[*at] != 0).unwrap();
    overwrite(path, at, &[bytes[at] ^ 1]);
}

fn overwrite(path: &Path, offset: usize, bytes: &[u8]) {
    let file = File::options().write(true).open(path).unwrap();
    file.write_all_at(bytes, offset.try_into().unwrap()).unwrap();
    file.sync_all().unwrap();
}

pub(crate) fn copy_directory(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy_directory(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), to).unwrap();
        }
    }
}

/// Kills the process of `node`, lets `meanwhile` act, and starts it again.
fn restart(cluster: &mut Cluster, node: &str, meanwhile: impl FnOnce(&Cluster)) {
    let process = cluster.process_of(node);
    cluster.kill9(&process);
    meanwhile(cluster);
    cluster.start_node(&process);
}

/// The same for all processes at once. Waits until they serve.
fn restart_all(cluster: &mut Cluster, meanwhile: impl FnOnce(&Cluster)) {
    let processes: Vec<String> = cluster.running.keys().cloned().collect();
    cluster.kill9_all();
    meanwhile(cluster);
    cluster.start_processes(&processes);
}

/// Runs a command in the cluster's directory. Returns its exit code and all that it has printed.
pub(crate) fn run(cluster: &Cluster, line: &str) -> (i32, String) {
    let mut command = Command::new(testkit::program());
    command
        .current_dir(cluster.data_dir())
        .args(line.split(' '))
        .arg("--config")
        .arg(cluster.config_file());
    let output = command.output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

/// The same for a command that must succeed.
pub(crate) fn done(cluster: &Cluster, line: &str) -> String {
    let (code, text) = run(cluster, line);
    assert_eq!(code, 0, "{line}: {text}");
    text
}

/// Waits for a finding of this `kind`, and returns it as text.
pub(crate) fn finding(cluster: &Cluster, kind: &str) -> String {
    cluster.poll(&format!("`why` finds {kind}"), || {
        let report: Value = serde_json::from_str(&run(cluster, "why --output json").1).ok()?;
        report["findings"].as_array()?.iter().find(|it| it["kind"] == kind).map(Value::to_string)
    })
}

fn metric(cluster: &Cluster, node: &str, name: &str) -> u64 {
    let text = cluster.node_caller(node).text("/metrics").unwrap();
    let line = text.lines().find(|line| line.starts_with(&format!("paxosd_{name}"))).unwrap();
    line.rsplit(' ').next().unwrap().parse().unwrap()
}
