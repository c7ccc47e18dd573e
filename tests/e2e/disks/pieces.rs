//! Repairs and transfers on disks that cannot have the list twice.

use std::fs;
use std::time::Duration;

use super::full::on_small_disks;
use super::{
    LEARNERS, SmallDisk, append, assert_has_all, files, finding, flip, put, restart, run, small,
    wait_repaired,
};
use crate::Cluster;

#[test]
#[ignore = "needs root, to mount a small disk"]
fn learners_repair_a_list_that_fills_most_of_their_disks() {
    let (mut cluster, _disks, last) = mostly_full();
    let damage = |cluster: &Cluster, name, nth: usize| {
        flip(&files(cluster, name, "segments/", ".seg")[nth], 20);
    };
    restart(&mut cluster, "learner2", |cluster| damage(cluster, "learner2", 8));
    damage(&cluster, "learner3", 12);
    run(&cluster, "scrub");
    wait_repaired(&cluster, "learner2");
    wait_repaired(&cluster, "learner3");
    assert_has_all(&cluster, &LEARNERS, append(&cluster, last, 1));
}

#[test]
#[ignore = "needs root, to mount a small disk"]
fn a_late_learner_and_an_empty_one_catch_up_on_disks_of_the_same_size() {
    let (mut cluster, disks, last) = mostly_full();
    for is_wiped in [false, true] {
        restart(&mut cluster, "learner3", |cluster| {
            let segments = |name| files(cluster, name, "segments/", ".seg");
            let needed = ["learner1", "learner2"].map(|name| segments(name).pop().unwrap());
            while needed.iter().any(|it| it.exists()) {
                put(cluster, "churn", &"c".repeat(30_000));
            }
            if is_wiped {
                fs::remove_dir_all(disks[2].0.join("learner")).unwrap();
                fs::create_dir(disks[2].0.join("learner")).unwrap();
            }
        });
        cluster.wait_healthy("learner3");
        cluster.poll("it has taken a snapshot", || {
            let taken = cluster.log("learner3").matches("continues after a snapshot").count();
            (taken > usize::from(is_wiped)).then_some(())
        });
        put(&cluster, "churn", "");
        cluster.wait_for_one_hash(&LEARNERS);
        super::wait_sound(&cluster, "learner3", |_| true);
        assert_has_all(&cluster, &LEARNERS, last);
    }
}

#[test]
#[ignore = "needs root, to mount a small disk"]
fn why_warns_if_a_repair_would_lack_space() {
    let (cluster, disks) = on_small_disks(4, small);
    append(&cluster, 0, 1);
    let found = rustix::fs::statvfs(&disks[2].0).unwrap();
    let taken = found.f_bavail * found.f_frsize - (640 << 10);
    fs::write(disks[2].0.join("other"), vec![1; taken.try_into().unwrap()]).unwrap();
    assert!(finding(&cluster, "no_repair_space").contains("learner3"));
}

/// Three machines whose list takes more than half of each disk. Also returns its last index.
fn mostly_full() -> (Cluster, [SmallDisk; 3], u64) {
    let (mut cluster, disks) = on_small_disks(16, |config| {
        small(config);
        config.journal.max_bytes = 1 << 20;
    });
    cluster.deadline += Duration::from_secs(120);
    cluster.wait_for_format();
    let last = append(&cluster, 0, 850);
    cluster.wait_for_one_hash(&LEARNERS);
    (cluster, disks, last)
}
