//! Continuous backup. `machines/archive.rs` follows the manual.

mod fake;
mod outages;
mod stores;
pub(crate) mod tools;

use std::fs::{self, File};
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, SystemTime};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use paxosd::backup::Backup;
use paxosd::kv::KeyRange;
use rand::RngExt as _;
use serde_json::{Value, json};
use testkit::load::Load;

use self::tools::{Running, S3, entries};
use crate::backups::backup_files::done;
use crate::{Cluster, rng};

#[test]
fn an_extract_has_the_keys_of_its_revision() {
    let mut rng = rng("an_extract_has_the_keys_of_its_revision");
    let cluster = start();
    let archiver = archiver(&cluster);
    // Several callers, so that a slot has several revisions.
    std::thread::scope(|scope| {
        for _ in 0..8 {
            let (client, numbers) = (cluster.client(1), rng.random::<[u8; 40]>());
            scope.spawn(move || {
                for number in numbers {
                    let [key, value] = [number % 32, number].map(|it| STANDARD.encode([it, 255]));
                    let (path, body) = match number % 5 {
                        0 => ("/v3/kv/deleterange", json!({ "key": key, "range_end": value })),
                        _ => ("/v3/kv/put", json!({ "key": key, "value": value })),
                    };
                    assert_eq!(client.post(path, &body).unwrap().status, 200);
                }
            });
        }
    });
    archiver.stop();
    let range = |revision: u64| {
        let all = json!({ "key": "AA==", "range_end": "AA==", "revision": revision });
        cluster.client(1).post("/v3/kv/range", &all).unwrap().json
    };
    let newest: u64 = range(0)["header"]["revision"].as_str().unwrap().parse().unwrap();
    assert!(newest > 200);
    for _ in 0..100 {
        let revision = rng.random_range(1..=newest);
        ok(&cluster, &format!("archive extract archive out --key-file key --revision {revision}"));
        let expected = range(revision)["kvs"].as_array().cloned().unwrap_or_default();
        assert_eq!(extracted_keys(&cluster), expected, "revision {revision}");
    }
    let beyond = format!("archive check archive --key-file key --revision {}", newest + 1);
    fails(paxosd(&cluster, &beyond), &format!("--revision {newest}"));
}

#[test]
fn a_wrong_key_and_a_bad_object_are_named_and_leave_no_result() {
    let mut cluster = start();
    let (dir, mut archiver) = (cluster.data_dir().to_owned(), archiver(&cluster));
    let chain = entries(&dir.join("archive")).remove(0);
    for _ in 0..3 {
        let before = entries(&chain).len();
        ok(&cluster, "keys put a confidential");
        archiver.wait_until(|_| entries(&chain).len() > before);
    }
    archiver.stop();
    let objects = entries(&chain);
    let is_readable = |it| String::from_utf8_lossy(&fs::read(it).unwrap()).contains("confidential");
    assert!(!objects.iter().any(is_readable));
    fs::write(dir.join("other"), ok(&cluster, "token")).unwrap();
    fails(paxosd(&cluster, "archive run archive --key-file other"), "key");
    fails(paxosd(&cluster, "archive run archive"), "--no-encryption");
    fails(paxosd(&cluster, "archive extract archive key --key-file key"), "is not a backup");
    wipe_all(&mut cluster);

    fails(paxosd(&cluster, "restore archive --name learner1"), "key");
    let before = entries(&dir);
    let both_fail = |options: &str, error: &str| {
        for line in ["archive extract archive out", "restore archive --name learner1"] {
            fails(paxosd(&cluster, &format!("{line} {options}")), error);
            assert_eq!(entries(&dir), before);
            assert!(dir.join("restore-failed").exists() && !dir.join("learner1").exists());
        }
    };
    both_fail("--key-file other", "key");
    both_fail("--key-file key --at 2020-01-01T00:00Z", "the nearest point is");
    both_fail("--key-file key --before 999999", "wait for the next upload");
    for object in &objects[..2] {
        let good = fs::read(object).unwrap();
        fs::write(object, &good[..good.len() - 1]).unwrap();
        both_fail("--key-file key", "damaged");
        fs::remove_file(object).unwrap();
        both_fail("--key-file key", "missing");
        fs::write(object, good).unwrap();
    }
    let keys = ["other", "key"].map(|it| fs::read(dir.join(it)).unwrap());
    fs::write(dir.join("both"), keys.concat()).unwrap();
    ok(&cluster, "restore archive --name learner1 --key-file both");
    fs::remove_file(&objects[0]).unwrap();
    fails(paxosd(&cluster, "archive list archive --key-file key"), "is missing");
}

#[test]
fn why_warns_of_a_late_archive_and_an_idle_cluster_uploads_nothing() {
    let cluster = with_key(Cluster::start_with(|config| config.backup.max_age_s = 3));
    let says = |line: &str, is_right: &dyn Fn(&str) -> bool| {
        cluster.poll(line, || {
            let output = paxosd(&cluster, line).output().unwrap();
            is_right(&String::from_utf8_lossy(&output.stdout)).then_some(())
        });
    };
    says("why", &|it| it.contains("No archiver has reported"));
    let archiver = archiver(&cluster);
    says("status", &|it| it.contains("The archive was last known to be complete"));
    let chain = entries(&cluster.data_dir().join("archive")).remove(0);
    // A new cluster decides a few slots by itself.
    cluster.poll("nothing is uploaded for longer than the limit", || {
        let before = entries(&chain);
        sleep(Duration::from_secs(5));
        (entries(&chain) == before).then_some(())
    });
    says("why -o json", &|it| it.contains("findings") && !it.contains("archive_late"));
    drop(archiver);
    says("why", &|it| it.contains("Warning: The archive was last known to be complete"));
}

#[test]
fn old_chains_are_deleted_but_the_two_newest_stay() {
    let cluster = start();
    let chains = || entries(&cluster.data_dir().join("archive"));
    let mut old = Vec::new();
    for days in [30, 20] {
        archiver(&cluster).stop();
        let chain = chains().into_iter().find(|it| !old.contains(it)).unwrap();
        let then = SystemTime::now() - Duration::from_secs(days * 24 * 60 * 60);
        for object in entries(&chain) {
            File::open(object).unwrap().set_modified(then).unwrap();
        }
        old.push(chain);
    }
    ok(&cluster, "keys put later x");
    let mut last = archiver(&cluster);
    last.wait_until(|log| log.contains("old chains are deleted"));
    ok(&cluster, "keys put last x");
    last.stop();
    assert_eq!([old[0].join("complete").exists(), old[1].join("complete").exists()], [false, true]);
    let check = "archive check archive --key-file key";
    ok(&cluster, check);
    let newest = chains().into_iter().find(|it| !old.contains(it)).unwrap();
    fs::remove_file(newest.join("complete")).unwrap();
    assert!(ok(&cluster, check).contains("2 keys"));
    fs::remove_file(&entries(&newest)[0]).unwrap();
    assert!(format!("{:?}", paxosd(&cluster, check).output()).contains("has later writes"));
}

#[test]
#[ignore = "needs MinIO"]
fn the_archive_survives_faults_of_archivers_s3_and_learners() {
    let outage = Duration::from_secs(testkit::env_number("PAXOSD_S3_OUTAGE_S", 1));
    let mut cluster = with_key(Cluster::ten());
    cluster.deadline += outage * 2;
    let s3 = S3 { port: cluster.free_port(), dir: cluster.data_dir().join("s3") };
    let server = s3.start();
    let with_s3 = |cluster: &Cluster, line: &str| {
        let mut command = paxosd(cluster, &format!("{line} --key-file key"));
        command.envs(s3.variables());
        command
    };
    let run = "archive run s3://backups/paxos --interval-ms 200";
    fails(with_s3(&cluster, "archive run s3://nothing/paxos"), "bucket does not exist");
    let mut stranger = with_s3(&cluster, run);
    stranger.env("AWS_SECRET_ACCESS_KEY", "wrong");
    fails(stranger, "check AWS_ACCESS_KEY_ID");

    let load = Load::start(&cluster, "w", 1);
    let goes_on = |cluster: &Cluster| {
        load.wait_for(cluster, 50);
        done(&with_s3(cluster, "archive check s3://backups/paxos").output().unwrap());
    };
    let [first, mut second] = [(); 2].map(|()| Running::archiver(with_s3(&cluster, run)));
    goes_on(&cluster);
    drop(first);
    goes_on(&cluster);
    drop(server);
    second.wait_until(|log| log.contains("falls behind"));
    sleep(outage);
    let _server = s3.start();
    second.wait_until(|log| log.contains("stored again"));
    goes_on(&cluster);
    cluster.kill9("learner1");
    cluster.wipe("learner1");
    cluster.start_node("learner1");
    cluster.wait_serving();
    goes_on(&cluster);
    let books = load.finish();
    assert!(books.others().is_empty(), "{:?}", books.others());
    second.stop();

    wipe_all(&mut cluster);
    let restore = "restore s3://backups/paxos --name learner1 --keep-indices";
    done(&with_s3(&cluster, restore).output().unwrap());
    cluster.start_all();
    books.check(&cluster.values("learner2"));
}

fn start() -> Cluster {
    with_key(Cluster::start())
}

fn with_key(mut cluster: Cluster) -> Cluster {
    cluster.deadline += Duration::from_secs(120);
    cluster.wait_for_format();
    fs::write(cluster.data_dir().join("key"), ok(&cluster, "token")).unwrap();
    cluster
}

fn wipe_all(cluster: &mut Cluster) {
    cluster.kill9_all();
    let has_data = |name: &&String| name.starts_with("acceptor") || name.starts_with("learner");
    cluster.names().iter().filter(has_data).for_each(|name| cluster.wipe(name));
}

fn archiver(cluster: &Cluster) -> Running {
    Running::archiver(paxosd(cluster, "archive run archive --key-file key --interval-ms 100"))
}

/// The keys of the backup `out`, as etcd's API shows them.
fn extracted_keys(cluster: &Cluster) -> Vec<Value> {
    let mut backup = Backup::open(File::open(cluster.data_dir().join("out")).unwrap()).unwrap();
    while backup.slots().unwrap().is_some() {}
    let all = KeyRange::prefix(Bytes::new());
    let entries = backup.log().store().entries(&all, None).unwrap();
    entries.map(|entry| json!(paxosd::etcd::messages::KeyValue::from(entry))).collect()
}

fn paxosd(cluster: &Cluster, line: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.args(line.split(' ')).current_dir(cluster.data_dir());
    command.env("PAXOSD_CONFIG", cluster.config_file());
    command
}

fn ok(cluster: &Cluster, line: &str) -> String {
    done(&paxosd(cluster, line).output().unwrap())
}

#[track_caller]
fn fails(mut command: Command, error: &str) {
    let output = command.output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains(error), "{command:?}: {output:?}");
}
