//! Archives in stores that lose objects, refuse calls or are slow.

use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use super::fake::{FakeS3, error};
use super::tools::{Running, S3, entries};
use super::{archiver, fails, ok, paxosd, start, wipe_all, with_key};
use crate::Cluster;
use crate::backups::backup_files::done;
use crate::disks::SmallDisk;

const CHECK: &str = "archive check archive --key-file key";

#[test]
fn the_cluster_remembers_its_archive_across_a_restart_and_check_finds_a_lost_end() {
    let mut cluster = with_key(Cluster::ten());
    let (dir, mut archiver) = (cluster.data_dir().join("archive"), archiver(&cluster));
    assert!(archiver.log().contains("is the local directory"), "{}", archiver.log());
    let chain = entries(&dir).remove(0);
    let before = entries(&chain);
    ok(&cluster, "keys put a 1");
    archiver.wait_until(|_| ok(&cluster, CHECK).contains("1 key"));
    archiver.stop();
    for lost in entries(&chain).iter().filter(|it| !before.contains(it)) {
        fs::remove_file(lost).unwrap();
    }
    fails(paxosd(&cluster, CHECK), "the cluster remembers slot");

    cluster.kill9_all();
    let alone = paxosd(&cluster, CHECK).output().unwrap();
    assert!(alone.status.success() && format!("{alone:?}").contains("could not compare"));
    cluster.start_all();
    assert!(ok(&cluster, "status").contains(dir.to_str().unwrap()));
    for place in ["localhost:/export", "backup@localhost:paxos", "arn:aws:s3:::a", "s3//a"] {
        fails(paxosd(&cluster, &format!("archive run {place} --key-file key")), "not an archive");
    }
}

#[test]
fn a_copy_with_other_times_needs_the_key_of_its_newest_chain_too() {
    let cluster = start();
    let dir = cluster.data_dir();
    archiver(&cluster).stop();
    let old = entries(&dir.join("archive")).remove(0);
    let key = fs::read_to_string(dir.join("key")).unwrap();
    fs::write(dir.join("key"), ok(&cluster, "token") + &key).unwrap();
    ok(&cluster, "keys put a 1");
    archiver(&cluster).stop();
    fs::write(dir.join("key"), key).unwrap();
    for object in entries(&old) {
        File::open(object).unwrap().set_modified(SystemTime::now()).unwrap();
    }
    fails(paxosd(&cluster, "archive extract archive out --key-file key"), "does not give its key");
}

#[test]
fn a_restore_fetches_ahead_outlasts_throttling_and_leaves_a_note_if_it_fails() {
    let (mut cluster, s3) = (start(), FakeS3::start());
    let mut archiver = Running::archiver(with(&s3, &cluster, "archive run --interval-ms 100"));
    for number in 0..10 {
        let before = s3.keys().len();
        ok(&cluster, &format!("keys put {number} x"));
        archiver.wait_until(|_| s3.keys().len() > before);
    }
    archiver.stop();
    wipe_all(&mut cluster);
    let third = s3.keys().remove(3);
    let foreign = ["paxos//a".to_owned(), format!("{third}/../b")];
    s3.objects.lock().unwrap().extend(foreign.map(|key| (key, Vec::new())));

    for answer in
        [(200, "<html></html>".to_owned()), error(400, "RequestTimeout"), error(404, "NoSuchKey")]
    {
        let seen = Mutex::new(BTreeSet::new());
        s3.set_trouble(move |_, key| {
            let is_first = seen.lock().unwrap().insert(key.to_owned());
            (is_first && (answer.0 != 404 || !key.is_empty())).then(|| answer.clone())
        });
        assert!(done(&with(&s3, &cluster, "archive check").output().unwrap()).contains("10 keys"));
    }

    let refused = third.clone();
    s3.set_trouble(move |_, key| (key == refused).then(|| error(400, "ExpiredToken")));
    fails(with(&s3, &cluster, "restore --name learner1"), "check AWS_ACCESS_KEY_ID");
    assert!(cluster.data_dir().join("restore-failed").exists());

    let (began, open, most) = (OnceLock::new(), AtomicUsize::new(0), Arc::new(AtomicUsize::new(0)));
    let counted = most.clone();
    s3.set_trouble(move |_, key| {
        counted.fetch_max(open.fetch_add(1, SeqCst) + 1, SeqCst);
        sleep(Duration::from_millis(300));
        open.fetch_sub(1, SeqCst);
        let is_throttled = key == third && began.get_or_init(Instant::now).elapsed().as_secs() < 6;
        is_throttled.then(|| error(503, "SlowDown"))
    });
    assert!(
        done(&with(&s3, &cluster, "restore --name learner1").output().unwrap()).contains("10 keys")
    );
    assert!(most.load(SeqCst) >= 4, "{most:?} requests at once");
}

#[test]
fn an_old_chain_in_cold_storage_blocks_only_its_own_moments() {
    // As at S3, the message does not repeat the code.
    let body = "<Error><Code>InvalidObjectState</Code><Message>Too cold</Message></Error>";
    let cold = move || (403, body.to_owned());
    let (cluster, s3) = (start(), FakeS3::start());
    for _ in 0..2 {
        Running::archiver(with(&s3, &cluster, "archive run")).stop();
        ok(&cluster, "keys put a 1");
    }
    let old = s3.keys()[0].rsplit_once('/').unwrap().0.to_owned();
    s3.set_trouble(move |_, key| key.starts_with(&old).then(cold));
    done(&with(&s3, &cluster, "archive check").output().unwrap());
    fails(with(&s3, &cluster, "archive check --revision 1"), "cannot be used: the chain");
    let all = s3.keys();
    s3.set_trouble(move |method, key| {
        let is_cold = method == "GET" && all.iter().any(|it| it == key);
        is_cold.then(cold)
    });
    Running::archiver(with(&s3, &cluster, "archive run")).stop();
}

#[test]
fn a_store_that_does_not_do_its_part_is_named_and_gets_no_pile_of_bases() {
    let (cluster, s3) = (start(), FakeS3::start());
    let run = || with(&s3, &cluster, "archive run --interval-ms 100");
    let cut = "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>";
    s3.set_trouble(|_, _| Some((200, cut.to_owned())));
    fails(run(), "cuts its listings off");

    s3.set_trouble(|method, key| {
        (method == "GET" && !key.is_empty()).then(|| error(403, "AccessDenied"))
    });
    (0..3).for_each(|_| fails(run(), "AccessDenied"));
    assert_eq!(s3.keys().iter().filter(|it| it.contains("/0000000000-")).count(), 1);

    s3.set_trouble(|method, _| (method == "PUT").then(|| error(400, "Object Lock needs a sum")));
    let hints = ["AWS_CHECKSUM_ALGORITHM", "AWS_DISABLE_BULK_DELETE"];
    Running::start(&mut run()).wait_until(|log| hints.iter().all(|it| log.contains(it)));
    // The old chain goes although no base is stored, as on a full disk.
    Running::start(run().env(hints[1], "true")).wait_until(|_| s3.keys().is_empty());
}

#[test]
fn a_deletion_that_the_store_denies_is_not_blamed_on_bulk_deletion() {
    let (cluster, s3) = (start(), FakeS3::start());
    let run = || with(&s3, &cluster, "archive run --interval-ms 100");
    Running::archiver(run()).stop();
    let folder_and_cluster = s3.keys()[0].split_once('-').unwrap().0.to_owned();
    let expired = format!("{folder_and_cluster}-{:012}-{:016}/0000000000-000000-end", 1, 1);
    s3.objects.lock().unwrap().insert(expired.clone(), vec![1]);
    s3.set_trouble(move |method, _| {
        let denial = "<Code>AccessDenied</Code><Message>Access Denied</Message>";
        let result =
            format!("<DeleteResult><Error><Key>{expired}</Key>{denial}</Error></DeleteResult>");
        (method == "POST").then_some((200, result))
    });
    let mut archiver = Running::start(&mut run());
    archiver.wait_until(|log| log.contains("s3:DeleteObject"));
    assert!(!archiver.log().contains("AWS_DISABLE_BULK_DELETE"), "{}", archiver.log());
}

#[test]
fn an_archiver_that_has_stored_nothing_fails_when_it_stops() {
    let (cluster, s3) = (start(), FakeS3::start());
    s3.set_trouble(|method, _| (method == "PUT").then(|| error(400, "QuotaExceeded")));
    let mut archiver = Running::start(&mut with(&s3, &cluster, "archive run"));
    archiver.wait_until(|log| log.contains("a base was not stored"));
    archiver.stop_with_error("without a complete chain");
}

#[test]
fn an_archiver_whose_chain_has_ended_fails_when_it_stops() {
    let (cluster, s3) = (start(), FakeS3::start());
    let mut archiver = Running::archiver(with(&s3, &cluster, "archive run --interval-ms 100"));
    let old = s3.keys()[0].rsplit_once('/').unwrap().0.to_owned();
    s3.set_trouble(move |method, key| {
        (method == "PUT" && !key.starts_with(&old)).then(|| error(400, "QuotaExceeded"))
    });
    s3.objects.lock().unwrap().clear();
    ok(&cluster, "keys put a 1");
    archiver.wait_until(|log| log.contains("ends: a part is lost"));
    archiver.stop_with_error("a restore cannot get past it");
}

#[test]
fn an_archiver_lists_its_chain_when_it_stops() {
    let (cluster, s3) = (start(), FakeS3::start());
    let mut archiver = Running::archiver(with(&s3, &cluster, "archive run --interval-ms 100"));
    // The first round after the base lists the chain, and the next listing is 30 s away.
    let count = s3.keys().len();
    ok(&cluster, "keys put a 1");
    archiver.wait_until(|_| s3.keys().len() > count);
    let base = s3.keys().remove(0);
    s3.objects.lock().unwrap().remove(&base).unwrap();
    archiver.stop_with_error(&format!("a part is lost: {}", base.trim_start_matches("paxos/")));
}

#[test]
fn an_archiver_that_stops_waits_for_a_listing_that_lags() {
    let (cluster, s3) = (start(), FakeS3::start());
    let mut archiver = Running::archiver(with(&s3, &cluster, "archive run --interval-ms 100"));
    let count = s3.keys().len();
    ok(&cluster, "keys put a 1");
    archiver.wait_until(|_| s3.keys().len() > count);
    let (empty, has_lagged) = ("<ListBucketResult></ListBucketResult>", AtomicBool::new(false));
    s3.set_trouble(move |_, key| {
        (key.is_empty() && !has_lagged.swap(true, SeqCst)).then(|| (200, empty.into()))
    });
    archiver.stop();
}

#[test]
fn an_archiver_whose_last_increment_is_refused_fails_when_it_stops() {
    let (cluster, s3) = (start(), FakeS3::start());
    let archiver = Running::archiver(with(&s3, &cluster, "archive run"));
    s3.set_trouble(|method, _| (method == "PUT").then(|| error(400, "QuotaExceeded")));
    ok(&cluster, "keys put a 1");
    archiver.stop_with_error("the last increment is not stored");
}

#[test]
fn an_unencrypted_archive_in_a_public_directory_gets_a_warning() {
    let cluster = start();
    let run = || Running::archiver(paxosd(&cluster, "archive run archive --no-encryption"));
    assert!(!run().log().contains("open to all users"));
    fs::set_permissions(cluster.data_dir().join("archive"), Permissions::from_mode(0o755)).unwrap();
    assert!(run().log().contains("open to all users"));
}

#[test]
#[ignore = "needs root, to mount a small disk"]
fn a_directory_that_loses_its_mount_gets_no_objects() {
    let cluster = start();
    let dir = cluster.data_dir().join("archive");
    let (disk, mut archiver) = (SmallDisk::mount(&dir, 4), archiver(&cluster));
    drop(disk);
    archiver.wait_until(|log| log.contains("nothing is mounted"));
    assert!(entries(&dir).is_empty());
}

#[test]
fn an_import_gets_past_a_low_limit_of_operations_and_a_lease_that_ends() {
    let cluster = Cluster::start_with(|config| config.txn.operations = 4);
    cluster.wait_for_format();
    let line = |number, lease: &str| {
        format!("{{\"key\":\"{number}\",\"value\":\"x\",\"created_revision\":{number}{lease}}}\n")
    };
    let plain = (0..30).map(|it| line(it, ""));
    let short = (30..50_000).map(|it| line(it, r#","lease":7,"ttl":1"#));
    let lines: String =
        plain.chain(short).chain([line(50_000, r#","lease":8,"ttl":999"#)]).collect();
    fs::write(cluster.data_dir().join("lines"), lines).unwrap();
    assert!(ok(&cluster, "keys import lines").contains("because the lease has ended"));
    assert_eq!(ok(&cluster, "keys list").lines().count(), 31);
}

fn with(s3: &FakeS3, cluster: &Cluster, line: &str) -> Command {
    let mut command = paxosd(cluster, &format!("{line} s3://backups/paxos --key-file key"));
    command.envs(S3 { port: s3.port, dir: cluster.data_dir().to_owned() }.variables());
    command
}
