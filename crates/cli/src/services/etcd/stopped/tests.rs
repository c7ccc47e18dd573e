//! Tests the locks, the limits and the refusals, on directories that the tests write.

use std::assert_matches;
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;

use paxosd_config::Env;
use paxosd_core::types::Revision;
use paxosd_etcd::messages::PutRequest;
use paxosd_etcd::stopped::FileName;
use paxosd_etcd::stopped::raft::{Entry, Metadata};
use paxosd_etcd::stopped::request::{LoggedRequest, Operation};
use paxosd_etcd::stopped::writer::MemberFiles;
use prost::Message as _;
use tempfile::TempDir;

use super::*;

const MIB: usize = 1 << 20;

#[test]
fn the_log_is_replayed_from_member_wal_or_from_the_wal_dir() {
    let member = member_with_puts(&[("a", 1), ("b", 1), ("a", 2)]);
    let elsewhere = TempDir::new().unwrap();
    for wal_dir in [None, Some(elsewhere.path())] {
        let dir = write_directory(&member, wal_dir);
        for read in [StoppedEtcd::open, StoppedEtcd::inspect] {
            let etcd = read(dir.path(), wal_dir).unwrap();
            assert_eq!((etcd.log().position.index, etcd.log().revision), (3, 1));
            let store = etcd.replay(&config(), &mut |warning| panic!("{warning}")).unwrap();
            assert_eq!((store.revision(), store.len()), (Revision::new(4), 2));
            assert_eq!(store.all_versions().count(), 3);
        }
    }
}

#[test]
fn keys_of_the_v2_api_are_dropped_only_if_a_flag_asks_for_it() {
    let dir = write_directory(&member_with_puts(&[]), None);
    let mut etcd = StoppedEtcd::open(dir.path(), None).unwrap();
    let check = |etcd: &StoppedEtcd, value: &str| {
        let words = [format!("--v2-deprecation={value}")];
        etcd.check_v2_keys(&Flags::read(&words, &Env::new()).unwrap()).map_err(|it| it.exit)
    };
    assert_eq!(check(&etcd, ""), Ok(()));
    etcd.content.has_v2_keys = true;
    assert_eq!(["", "write-only"].map(|it| check(&etcd, it)), [Err(Exit::Refused); 2]);
    assert_eq!(check(&etcd, "write-only-drop-data"), Ok(()));
}

#[test]
fn a_directory_in_use_is_refused_but_can_be_inspected() {
    let dir = write_directory(&member_with_puts(&[]), None);
    let database = File::open(dir.path().join("member/snap/db")).unwrap();
    database.lock().unwrap();
    let failure = StoppedEtcd::open(dir.path(), None).err().unwrap();
    assert_eq!(failure.exit, Exit::Refused);
    assert!(failure.hint.unwrap().contains("stop etcd"));
    StoppedEtcd::inspect(dir.path(), None).unwrap();
}

#[test]
fn the_locks_outlast_a_replay_and_end_with_the_value() {
    let member = member_with_puts(&[("a", 1)]);
    let dir = write_directory(&member, None);
    let paths = EtcdPaths::new(dir.path(), None);
    let are_locked = || [&FileName::Database, &member.last_wal].map(|it| is_locked(&paths.of(it)));
    let inspected = StoppedEtcd::inspect(dir.path(), None).unwrap();
    assert_eq!(are_locked(), [false; 2]);
    drop(inspected);
    let etcd = StoppedEtcd::open(dir.path(), None).unwrap();
    // The replay runs on another thread, which also proves that the value is `Sync`.
    thread::scope(|scope| drop(scope.spawn(|| etcd.replay(&config(), &mut drop).unwrap())));
    assert_eq!(are_locked(), [true; 2]);
    thread::spawn(move || drop(etcd)).join().unwrap();
    assert_eq!(are_locked(), [false; 2]);
}

#[test]
fn a_damaged_file_is_named_with_what_to_do() {
    let member = member_with_puts(&[("a", 100), ("b", 100)]);
    for name in [&FileName::Database, &member.last_wal] {
        let mut damaged = member.clone();
        let file = damaged.files.get_mut(name).unwrap();
        if *name == FileName::Database {
            file.truncate(file.len() - 4096);
        } else {
            file[150] ^= 1;
        }
        let dir = write_directory(&damaged, None);
        let path = EtcdPaths::new(dir.path(), None).of(name);
        for read in [StoppedEtcd::open, StoppedEtcd::inspect] {
            let Failure { exit, message, hint, .. } = read(dir.path(), None).err().unwrap();
            assert_eq!(exit, Exit::Refused);
            assert!(message.starts_with(&format!("{} cannot", path.display())), "{message}");
            let hint = hint.unwrap();
            for advice in [
                "empty data",
                "keep the old directories",
                "all members in --initial-cluster",
                "--initial-cluster-state existing",
                "snapshot",
            ] {
                assert!(hint.contains(advice), "{hint}");
            }
        }
    }
}

#[test]
fn a_truncated_last_wal_file_is_refused_or_gives_a_warning() {
    let member = member_with_puts(&[("a", 100)]);
    let dir = write_directory(&member, None);
    let path = EtcdPaths::new(dir.path(), None).of(&member.last_wal);
    let records = &member.files[&member.last_wal];
    fs::write(&path, &records[..records.len() - 50]).unwrap();
    let failure = StoppedEtcd::open(dir.path(), None).err().unwrap();
    assert!(failure.message.contains("is truncated"), "{}", failure.message);
    assert!(failure.hint.unwrap().contains("start etcd once more"));

    fs::write(&path, records).unwrap();
    let mut warnings = Vec::new();
    let etcd = StoppedEtcd::open(dir.path(), None).unwrap();
    etcd.replay(&config(), &mut |warning| warnings.push(warning)).unwrap();
    assert_matches!(&warnings[..], [only] if only.contains(".wal is shorter"));
}

#[test]
fn the_first_hint_for_a_missing_or_empty_wal_directory_is_to_check_the_flag() {
    let (elsewhere, empty) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let dir = write_directory(&member_with_puts(&[]), Some(elsewhere.path()));
    for wal_dir in [None, Some(empty.path())] {
        let hint = StoppedEtcd::open(dir.path(), wal_dir).err().unwrap().hint.unwrap();
        assert!(hint.starts_with("check that --wal-dir") && hint.contains("mounted"), "{hint}");
    }
}

#[test]
fn the_hints_say_when_a_restart_of_etcd_may_apply_a_rejected_request() {
    let paths = EtcdPaths::new(Path::new("data"), None);
    for (reason, may_apply) in [(Inexact::FailingRead, true), (Inexact::Unknown, false)] {
        let hint = refusal(&paths, &StoppedError::Inexact { index: 1, reason }).hint.unwrap();
        assert_eq!(hint.contains("even if it rejected it"), may_apply, "{hint}");
    }
}

#[test]
fn the_quota_applies_only_to_the_result() {
    let mut config = config();
    config.keys.max_bytes = Some(4 << 20);
    let member = member_with_puts(&[("a", 3 * MIB), ("b", 3 * MIB), ("a", 1), ("b", 1)]);
    let mut warnings = Vec::new();
    let store = replay(&member, &config, &mut warnings).unwrap();
    assert_eq!((store.revision(), store.usage().total_bytes_max), (Revision::new(5), 4 << 20));
    assert_matches!(&warnings[..], [only] if only.contains("the history before revision 4"));

    let member = member_with_puts(&[("a", 3 * MIB), ("b", 3 * MIB)]);
    let failure = replay(&member, &config, &mut warnings).unwrap_err();
    assert!(failure.hint.unwrap().contains("--quota-backend-bytes"));
}

#[test]
fn a_logged_value_that_no_request_could_carry_is_refused() {
    let mut config = config();
    config.limits.request_bytes = 1000;
    replay(&member_with_puts(&[("a", 999)]), &config, &mut Vec::new()).unwrap();
    let failure = replay(&member_with_puts(&[("a", 1000)]), &config, &mut Vec::new()).unwrap_err();
    assert!(failure.hint.unwrap().contains("--max-request-bytes"));
}

/// Returns a member whose log puts each key with a value of the given length.
fn member_with_puts(puts: &[(&'static str, usize)]) -> MemberFiles {
    let mut member = MemberFiles::new(Metadata { member_id: 1, cluster_id: 2 }, "3.5.0");
    for (index, (key, length)) in (1..).zip(puts) {
        let value = vec![b'x'; *length].into();
        let put = PutRequest { key: (*key).into(), value, ..PutRequest::default() };
        let request = LoggedRequest { caller: None, operation: Some(Operation::Put(put)) };
        let data = request.encode_to_vec().into();
        member.entry(&Entry { term: 1, index, data, ..Entry::default() });
    }
    member
}

fn write_directory(member: &MemberFiles, wal_dir: Option<&Path>) -> TempDir {
    let dir = TempDir::new().unwrap();
    for (name, content) in &member.files {
        let path = EtcdPaths::new(dir.path(), wal_dir).of(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        // In etcd's last WAL file, zeros follow the records.
        let zeros: &[u8] = if *name == member.last_wal { &[0; 8] } else { &[] };
        fs::write(path, [content, zeros].concat()).unwrap();
    }
    dir
}

fn replay(
    member: &MemberFiles,
    config: &Config,
    warnings: &mut Vec<String>,
) -> Result<Store, Failure> {
    let dir = write_directory(member, None);
    StoppedEtcd::open(dir.path(), None)?.replay(config, &mut |warning| warnings.push(warning))
}

fn config() -> Config {
    let text = "{machines: [{name: a, number: 1, host: 127.0.0.1}]}";
    let mut config = Config::parse(String::new(), text.to_owned(), &Env::new()).unwrap();
    config.api.users = true;
    config
}

/// Returns whether the kernel lists a lock of this process on the file.
fn is_locked(path: &Path) -> bool {
    let inode = format!(":{} ", fs::metadata(path).unwrap().ino());
    let descriptors = fs::read_dir("/proc/self/fdinfo").unwrap();
    // Other tests may close their descriptors meanwhile.
    let texts = descriptors.filter_map(|entry| fs::read_to_string(entry.ok()?.path()).ok());
    texts.collect::<String>().lines().any(|line| line.starts_with("lock:") && line.contains(&inode))
}
