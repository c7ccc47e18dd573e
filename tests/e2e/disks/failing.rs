//! Disks that fail without losing the last copy of anything.

use std::fs::{self, File};
use std::io::Write as _;
use std::time::Duration;

use paxosd::config::Config;
use serde_json::json;
use testkit::layout::machines;

use super::full::{on_small_disks, place_on};
use super::{
    LoopDisk, done, files, finding, flip, metric, overwrite, put, restart, run, small, try_put,
    wait_repaired,
};
use crate::Cluster;

#[test]
fn two_acceptors_vote_again_when_their_journals_can_be_read() {
    let mut cluster = Cluster::machines_with(small);
    put(&cluster, "order", "paid");
    cluster.kill9_all();
    let journals = ["acceptor2", "acceptor3"].map(|name| {
        let path = files(&cluster, name, "segments/", ".seg").remove(0);
        let good = fs::read(&path).unwrap();
        overwrite(&path, 0, &[1; 64]);
        (name, path, good)
    });
    for process in machines(cluster.names()) {
        cluster.start_node(&process);
    }
    for (name, ..) in &journals {
        cluster.wait_logged(name, "the files stay");
    }
    // Restore both journals before waiting. Once there is a quorum, the leader may replace the
    // other damaged journal by itself, which deletes the file.
    for (_, path, good) in &journals {
        overwrite(path, 0, &good[..64]);
    }
    for (name, ..) in &journals {
        cluster.wait_healthy(name);
        put(&cluster, "later", name);
    }
    assert_eq!(done(&cluster, "keys get order"), "paid");
}

#[test]
fn a_lone_learner_takes_trimmed_slots_from_the_journal() {
    let mut cluster = Cluster::machines_with(one_machine);
    for number in 0..1100 {
        put(&cluster, &format!("k{number}"), &format!("value-{number}-end"));
    }
    let is_trimmed = || cluster.number("acceptor1", "trimmed_slot").filter(|slot| *slot > 200);
    cluster.poll("the acceptor has trimmed", is_trimmed);
    restart(&mut cluster, "learner1", |cluster| {
        let path = files(cluster, "learner1", "segments/", ".seg").remove(0);
        let at = fs::read(&path).unwrap().windows(13).position(|it| it == b"value-100-end");
        flip(&path, at.unwrap());
    });
    wait_repaired(&cluster, "learner1");
    assert_eq!(cluster.client(1).get("/store?counts=true").unwrap().json["count"], 1100);
}

#[test]
fn a_lone_learner_returns_to_its_checkpoint_when_that_can_be_read() {
    let mut cluster = Cluster::machines_with(|config| {
        small(config);
        one_machine(config);
    });
    let last = super::fill_volumes(&cluster, &["learner1"]);
    // With its first segment, it could replay everything.
    cluster.poll("the first segment is deleted", || {
        put(&cluster, "churn", &"c".repeat(30_000));
        files(&cluster, "learner1", "segments/", "00001.seg").is_empty().then_some(())
    });
    mislead_learner1(&mut cluster, |cluster| cluster.wait_logged("learner1", "a new log begins"));
    wait_repaired(&cluster, "learner1");
    super::assert_has_all(&cluster, &["learner1"], last);
    assert_eq!(done(&cluster, "keys get first"), "1");
}

#[test]
fn a_learner_returns_to_its_state_after_it_has_taken_an_older_one() {
    let mut cluster = Cluster::machines_with(small);
    let last = super::fill_volumes(&cluster, &["learner1", "learner2"]);
    let [second, third] = ["learner2", "learner3"].map(|name| cluster.process_of(name));
    cluster.kill9(&second);
    (0..200).for_each(|_| put(&cluster, "churn", &"c".repeat(30_000)));
    put(&cluster, "newest", "1");
    cluster.kill9(&third);
    mislead_learner1(&mut cluster, |cluster| {
        cluster.start_node(&second);
        cluster.wait_logged("learner1", "from a snapshot of");
    });
    wait_repaired(&cluster, "learner1");
    super::assert_has_all(&cluster, &["learner1"], last);
    assert_eq!(done(&cluster, "keys get newest"), "1");
}

/// Restarts learner1, which cannot read its saved states until `meanwhile` has ended.
fn mislead_learner1(cluster: &mut Cluster, meanwhile: impl FnOnce(&mut Cluster)) {
    let states = |cluster: &Cluster, dir| {
        [files(cluster, dir, "snapshots/", "-"), files(cluster, dir, "", "checkpoint")].concat()
    };
    let mut good = Vec::new();
    restart(cluster, "learner1", |cluster| {
        good.extend(states(cluster, "learner1").iter().map(|it| fs::read(it).unwrap()));
        for path in states(cluster, "learner1") {
            overwrite(&path, 20, &[1; 64]);
        }
    });
    meanwhile(cluster);
    let process = cluster.process_of("learner1");
    cluster.pause(&process);
    for (path, good) in states(cluster, "learner1/damaged").iter().zip(good) {
        overwrite(path, 0, &good);
    }
    cluster.resume(&process);
}

#[test]
fn why_warns_until_a_scrub_can_read_all_files() {
    let cluster = Cluster::start();
    let start = cluster.data_dir().join("learner1/start");
    std::os::unix::fs::symlink(&start, &start).unwrap();
    run(&cluster, "scrub");
    assert!(finding(&cluster, "disk_failing").contains("The last scrub of learner1 failed"));
    fs::remove_file(start).unwrap();
    done(&cluster, "scrub");
    assert_eq!(metric(&cluster, "learner1", "disk_failing"), 0);
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_learner_whose_disk_stalls_answers_reads_and_catches_up() {
    let mut cluster = Cluster::prepare_machines(|_| {});
    cluster.deadline += Duration::from_secs(60);
    let mut disk = LoopDisk::mount(&cluster.data_dir().join("disk"), "ext4", 2048);
    place_on(&cluster, 3, &disk.path);
    cluster.start_processes(&machines(cluster.names()));
    cluster.wait_for_format();
    let (learner, large) = (cluster.node_caller("learner3"), "x".repeat(500_000));
    let wait_for = |key: &str| {
        let path = format!("/keys/{key}?consistency=stale");
        cluster.poll(&path, || learner.get(&path).ok().filter(|it| it.status == 200));
    };
    disk.set_frozen(true);
    // The queue has room for the first 50 MB, and not for the second.
    for key in ["queued", "missed"] {
        (0..100).for_each(|_| put(&cluster, "large", &large));
        put(&cluster, key, "1");
        wait_for("queued");
    }
    disk.set_frozen(false);
    wait_for("missed");
}

#[test]
#[ignore = "needs root and a loop device"]
fn why_warns_of_an_idle_disk_that_hangs_or_is_read_only() {
    let mut cluster = Cluster::prepare_machines(small);
    cluster.deadline += Duration::from_secs(60);
    let mut disk = LoopDisk::mount(&cluster.data_dir().join("disk"), "ext4", 64);
    place_on(&cluster, 3, &disk.path);
    cluster.start_processes(&machines(cluster.names()));
    cluster.wait_for_format();
    disk.set_frozen(true);
    assert!(finding(&cluster, "disk_failing").contains("has not finished a sync"));
    cluster.poll("it is not healthy", || cluster.health("acceptor3").filter(|it| it.0 == 503));
    disk.set_frozen(false);
    let works = || !run(&cluster, "why --output json").1.contains("disk_failing");
    cluster.poll("the warning ends", || works().then_some(()));
    disk.make_read_only();
    assert!(finding(&cluster, "disk_failing").contains("cannot store a file"));
}

#[test]
#[ignore = "needs root, to mount a small disk"]
fn disks_without_inodes_refuse_new_data_and_why_says_so() {
    let (cluster, disks) = on_small_disks(32, small);
    put(&cluster, "first", "1");
    for disk in &disks {
        disk.remount("nr_inodes=100");
    }
    cluster.poll("puts are refused, and `why` names the cause", || {
        for disk in &disks {
            (0..100).for_each(|number| drop(File::create(disk.0.join(number.to_string()))));
        }
        let is_named = run(&cluster, "why --output json").1.contains("has no free inodes");
        (is_named && try_put(&cluster, "more", "1") == 507).then_some(())
    });
}

#[test]
#[ignore = "needs root, a loop device and btrfs"]
fn a_full_btrfs_serves_reads_and_backups_also_after_a_restart() {
    let mut cluster = Cluster::prepare_machines(one_machine);
    cluster.deadline += Duration::from_secs(60);
    let disk = LoopDisk::mount(&cluster.data_dir().join("disk"), "btrfs", 300);
    place_on(&cluster, 1, &disk.path);
    cluster.start_processes(&machines(cluster.names()));
    put(&cluster, "first", "1");
    let mut other = File::create(disk.path.join("other")).unwrap();
    for _ in 0..2 {
        while other.write_all(&[1; 4096]).is_ok() {}
        drop(other.sync_all());
        drop(cluster.client(1).post("/leases?timeout_ms=500", &json!({ "ttl": 600 })));
        cluster.poll("a read works", || (run(&cluster, "keys get first").1 == "1").then_some(()));
        done(&cluster, "backup file");
        restart(&mut cluster, "learner1", |_| {});
    }
    other.set_len(0).unwrap();
    rustix::fs::syncfs(&other).unwrap();
    put(&cluster, "second", "2");
}

fn one_machine(config: &mut Config) {
    config.nodes.truncate(4);
}
