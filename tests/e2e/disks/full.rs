//! Small disks, full disks, and directories that are mount points.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use hyper::Method;
use paxosd::config::Config;
use testkit::config::write_config;

use super::{
    LEARNERS, append, assert_has_all, done, files, fill_volumes, finding, metric, put, restart_all,
    run, small, try_put,
};
use crate::Cluster;

#[test]
#[ignore = "needs root, to mount a small disk"]
fn full_disks_serve_reads_deletions_and_backups_and_resume_by_themselves() {
    let (mut cluster, disks) = on_small_disks(32, small);
    let last = fill_volumes(&cluster, &LEARNERS);
    let fill = |cluster: &Cluster| {
        cluster.poll("writes are refused", || {
            disks.iter().for_each(SmallDisk::fill);
            (try_put(cluster, "more", "1") == 507).then_some(())
        });
    };
    fill(&cluster);
    assert!(finding(&cluster, "disk_full").contains("Never delete"));
    assert_eq!(cluster.client(2).call(Method::DELETE, "/keys/churn", &[], "").unwrap().status, 200);

    restart_all(&mut cluster, |_| disks.iter().for_each(SmallDisk::fill));

    fill(&cluster);
    cluster.poll("the metric and `why` tell it", || {
        disks.iter().for_each(SmallDisk::fill);
        (metric(&cluster, "learner1", "disk_full") == 1 && run(&cluster, "why").0 == 3)
            .then_some(())
    });
    assert_has_all(&cluster, &LEARNERS, last);
    assert_eq!(cluster.client(3).get("/keys/first").unwrap().json["value"], "1");
    assert!(done(&cluster, "backup file").contains("400 values"));
    disks.iter().for_each(SmallDisk::free);
    assert_has_all(&cluster, &LEARNERS, append(&cluster, last, 30));
}

#[test]
#[ignore = "needs root, to mount a small disk"]
fn a_store_of_two_keys_does_not_fill_a_small_disk() {
    overwrite_one_key(8, Duration::ZERO);
}

/// This disk is smaller than the manual asks for. A burst would use up its reserve of two small
/// segments before the leader hears of it.
#[test]
#[ignore = "needs root, to mount a small disk"]
fn steady_overwrites_do_not_fill_a_disk_of_four_checkpoints() {
    overwrite_one_key(4, Duration::from_millis(20));
}

/// Writes 15 MB into a store of 1 MiB.
fn overwrite_one_key(disk_mib: u64, pause: Duration) {
    let (cluster, _disks) = on_small_disks(disk_mib, |config| {
        small(config);
        // While a learner lags, a larger journal takes the space that it needs for its checkpoint.
        config.journal.max_bytes = 1 << 20;
    });
    put(&cluster, "first", "1");
    for _ in 0..500 {
        put(&cluster, "churn", &"c".repeat(30_000));
        std::thread::sleep(pause);
    }
    assert_eq!(cluster.client(2).get("/keys/first").unwrap().status, 200);
}

#[test]
#[ignore = "needs root, to mount a small disk"]
fn a_first_retention_limit_frees_disks_that_the_list_has_filled() {
    // After a write of a key, the learners also try to move all values, which does not fit.
    for has_key in [false, true] {
        let (mut cluster, _disks) = on_small_disks(6, small);
        cluster.wait_for_format();
        append(&cluster, 0, 350);
        if has_key {
            put(&cluster, "first", "1");
        }
        let send = |cluster: &Cluster| cluster.client(1).send(&"v".repeat(20_000)).unwrap().status;
        cluster.poll("the disks are full", || (send(&cluster) == 507).then_some(()));
        cluster.config.learner.retain_bytes = 1 << 20;
        write_config(&cluster.config, &cluster.config_file());
        cluster.poll("old values are deleted", || {
            (cluster.number("learner1", "oldest_index")? > 2000).then_some(())
        });
        cluster.poll("writes resume", || (send(&cluster) == 200).then_some(()));
    }
}

/// Old slots are deleted only after the file `start` is replaced, which needs a block of the disk.
/// A learner's own checkpoint can take the last block, as another program does here.
#[test]
#[ignore = "needs root, to mount a small disk"]
fn learners_delete_old_slots_on_disks_without_a_free_block() {
    let (mut cluster, disks) = on_small_disks(6, |config| {
        small(config);
        config.learner.retain_values = 2000;
    });
    cluster.wait_for_format();
    append(&cluster, 0, 150);
    cluster.wait_for_one_hash(&LEARNERS);
    cluster.poll("all learners report a full disk", || {
        disks.iter().for_each(SmallDisk::fill);
        LEARNERS.iter().all(|learner| metric(&cluster, learner, "disk_full") == 1).then_some(())
    });
    disks.iter().for_each(SmallDisk::fill);

    cluster.config.learner.retain_values = 100;
    write_config(&cluster.config, &cluster.config_file());

    for learner in LEARNERS {
        cluster.poll("old values are deleted", || {
            (cluster.number(learner, "oldest_index")? > 500).then_some(())
        });
    }
    put(&cluster, "more", "1");
}

#[test]
#[ignore = "needs some minutes"]
fn a_store_of_16_mib_takes_at_most_256_mib_on_each_machine() {
    testkit::turns::heavy("it writes 12 GB");
    let mut cluster = Cluster::machines_with(|config| config.keys.max_bytes = Some(16 << 20));
    cluster.deadline = Instant::now() + Duration::from_mins(10);
    let (value, mut most) = ("x".repeat(500_000), 0);
    for number in 0..4000 {
        put(&cluster, &(number % 24).to_string(), &value);
        if number % 10 == 0 {
            let machine = ["acceptor", "learner"].map(|role| format!("{role}{}", 1 + number % 3));
            let used = Command::new("du")
                .arg("-smc")
                .args(machine)
                .current_dir(cluster.data_dir())
                .output();
            let used = String::from_utf8(used.unwrap().stdout).unwrap();
            most = most.max(used.split_whitespace().nth_back(1).unwrap().parse().unwrap());
        }
    }
    eprintln!("a machine took {most} MiB at most");
    assert!((16..=256).contains(&most));
}

#[test]
fn a_lower_retention_frees_the_disk_while_nobody_writes() {
    let mut cluster = Cluster::machines_with(|config| {
        small(config);
        config.learner.retain_values = 2000;
    });
    cluster.wait_for_format();
    append(&cluster, 0, 150);
    let segments = |cluster: &Cluster| files(cluster, "learner1", "segments", ".seg").len();
    cluster.poll("all is on disk", || (segments(&cluster) > 11).then_some(()));
    cluster.config.learner.retain_values = 100;
    write_config(&cluster.config, &cluster.config_file());
    cluster.poll("old segments are deleted", || (segments(&cluster) < 7).then_some(()));
}

#[test]
#[ignore = "needs root, to mount a small disk"]
fn a_restore_fills_a_mount_point_and_no_node_starts_before_it_has_finished() {
    let mut cluster = Cluster::ten_with(small);
    // The values alone exceed the disk. The sizes of the keys and the spare files vary.
    let last = append(&cluster, fill_volumes(&cluster, &LEARNERS[..2]), 70);
    done(&cluster, "backup file");
    cluster.kill9_all();
    for node in ["acceptor1", "acceptor2", "acceptor3", "learner1", "learner2"] {
        cluster.wipe(node);
    }
    let disk = SmallDisk::mount(&cluster.data_dir().join("learner1"), 1);
    fs::create_dir(disk.0.join("lost+found")).unwrap();
    assert!(run(&cluster, "restore file --name learner1").1.contains("full"));
    cluster.start_node("learner1");
    assert!(!cluster.wait_ended("learner1").success());
    assert!(cluster.log("learner1").contains("a restore into it has not finished"));

    disk.enlarge();
    done(&cluster, "restore file --name learner1");
    cluster.start_all();

    assert_has_all(&cluster, &LEARNERS[..2], last);
}

/// Puts the directories of a machine that has not run yet on `disk`.
pub(super) fn place_on(cluster: &Cluster, machine: u8, disk: &Path) {
    for role in ["acceptor", "learner"] {
        let link = cluster.data_dir().join(format!("{role}{machine}"));
        fs::create_dir(disk.join(role)).unwrap();
        std::os::unix::fs::symlink(disk.join(role), link).unwrap();
    }
}

/// Three machines, each with one disk of so many MiB for its acceptor and its learner.
pub(super) fn on_small_disks(mib: u64, change: fn(&mut Config)) -> (Cluster, [SmallDisk; 3]) {
    let mut cluster = Cluster::prepare_machines(change);
    let disks = [1, 2, 3].map(|number| {
        let disk = SmallDisk::mount(&cluster.data_dir().join(format!("disk{number}")), mib);
        place_on(&cluster, number, &disk.0);
        disk
    });
    cluster.start_processes(&testkit::layout::machines(cluster.names()));
    (cluster, disks)
}

/// A file system with little space, mounted until it is dropped.
pub(crate) struct SmallDisk(pub(super) PathBuf);

impl SmallDisk {
    pub(crate) fn mount(at: &Path, mib: u64) -> Self {
        fs::create_dir(at).unwrap();
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"]).arg(at);
        assert!(mount.status().unwrap().success(), "only root can mount");
        Self(at.to_owned())
    }

    pub(crate) fn enlarge(&self) {
        self.remount("size=64m");
    }

    pub(super) fn remount(&self, option: &str) {
        let mut mount = Command::new("mount");
        mount.args(["-o", &format!("remount,{option}")]).arg(&self.0);
        assert!(mount.status().unwrap().success());
    }

    /// Takes all free space, as another program would.
    pub(super) fn fill(&self) {
        let mut file =
            File::options().create(true).append(true).open(self.0.join("other")).unwrap();
        while file.write_all(&[1; 4096]).is_ok() {}
    }

    fn free(&self) {
        fs::remove_file(self.0.join("other")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily, because a process that is being killed may still hold it.
        Command::new("umount").arg("-l").arg(&self.0).status().ok();
    }
}
