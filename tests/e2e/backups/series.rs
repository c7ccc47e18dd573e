//! A new backup keeps the earlier files of its name that are still needed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rand::RngExt as _;

use super::backup_files::{done, paxosd};
use crate::disks::SmallDisk;
use crate::keys::commands::{ok, start};
use crate::{Cluster, rng};

#[test]
fn the_last_backup_of_a_previous_cluster_is_never_replaced_or_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("paxosd.backup");
    let old = start();
    back_up(&old, &file, &[]);
    ok(&old, "keys put a 1");
    let good = back_up(&old, &file, &[]);
    assert_eq!(files(dir.path()).len(), 1, "a later backup simply replaces an earlier one");
    drop(old);

    let new = start();
    let mut expected = vec![good.clone(), back_up(&new, &file, &[])];
    assert!(contents(dir.path()) == expected);
    for number in 0..4 {
        ok(&new, &format!("keys put b {number}"));
        expected.push(back_up(&new, &file, &["--keep=3"]));
    }
    expected.drain(1..4);
    assert!(contents(dir.path()) == expected, "the old cluster's, and the two newest");
    let said = String::from_utf8(paxosd(&new, "backup", &file, &["--check"]).stderr).unwrap();
    assert!(said.contains(files(dir.path())[0].to_str().unwrap()), "{said}");

    // Without its mark, the file is still the newest of its cluster.
    let kept = files(dir.path()).remove(0);
    fs::rename(&kept, kept.to_str().unwrap().replace("-kept", "")).unwrap();
    let newest = back_up(&new, &file, &["--keep=1"]);
    assert!(contents(dir.path()) == [good, newest]);
}

#[test]
fn a_damaged_backup_does_not_count_as_the_last_one_of_its_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("paxosd.backup");
    let old = start();
    let good = back_up(&old, &file, &["--keep=2"]);
    let mut damaged = back_up(&old, &file, &["--keep=2"]);
    damaged.truncate(damaged.len() - 20);
    fs::write(&file, &damaged).unwrap();
    drop(old);

    let newest = back_up(&start(), &file, &["--keep=2"]);

    assert!(contents(dir.path()) == [good, damaged, newest]);
}

#[test]
fn the_backup_of_a_rolled_back_cluster_keeps_the_one_with_later_data() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("nightly");
    let mut cluster = start();
    let process = [cluster.names().join(",")];
    let copy = |cluster: &Cluster, script: &str| {
        let mut shell = Command::new("sh");
        done(&shell.args(["-c", script]).current_dir(cluster.data_dir()).output().unwrap());
    };
    cluster.kill9_all();
    copy(&cluster, "mkdir copy && cp -a acceptor1 learner1 copy");
    cluster.start_processes(&process);
    cluster.wait_serving();
    ok(&cluster, "keys put a 1");
    let later = back_up(&cluster, &file, &[]);
    cluster.kill9_all();
    copy(&cluster, "rm -r acceptor1 learner1 && mv copy/* .");
    cluster.start_processes(&process);
    cluster.wait_serving();
    // The slots pass those of the backup, but the revision does not.
    for _ in 0..10 {
        ok(&cluster, "send x");
    }

    back_up(&cluster, &file, &["--stale"]);
    let newest = back_up(&cluster, &file, &["--keep=1"]);

    assert!(contents(dir.path()) == [later, newest]);
}

#[test]
#[ignore = "needs root, to mount a small disk"]
fn as_many_backups_are_kept_as_fit() {
    let mut rng = rng("as_many_backups_are_kept_as_fit");
    let cluster = start();
    let dir = cluster.data_dir().join("backup");
    let _disk = SmallDisk::mount(&dir, 1);
    let file = dir.join("paxosd.backup");
    for number in 0..5 {
        let noise: Vec<u8> = (0..45_000).map(|_| rng.random()).collect();
        ok(&cluster, &format!("keys put {number} {}", STANDARD.encode(noise)));
    }

    for _ in 0..6 {
        back_up(&cluster, &file, &["--keep=7"]);
    }

    assert_eq!(files(&dir).len(), 3);
    for file in files(&dir) {
        done(&paxosd(&cluster, "backup", &file, &["--check"]));
    }
}

/// Makes a backup, and returns its bytes.
fn back_up(cluster: &Cluster, file: &Path, options: &[&str]) -> Vec<u8> {
    done(&paxosd(cluster, "backup", file, options));
    fs::read(file).unwrap()
}

/// The files in `dir`, the oldest first.
fn files(dir: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> = fs::read_dir(dir).unwrap().map(|it| it.unwrap().path()).collect();
    paths.sort_by_key(|path| path.metadata().unwrap().modified().unwrap());
    paths
}

fn contents(dir: &Path) -> Vec<Vec<u8>> {
    files(dir).iter().map(|file| fs::read(file).unwrap()).collect()
}
