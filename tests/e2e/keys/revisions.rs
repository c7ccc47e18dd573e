//! Revisions never go back: not after a restore, a recovery or an import.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use paxosd::etcd::Snapshot;
use paxosd::kv::{Grant, LeaseId, Op, Put, Request, Store, Txn};
use paxosd::types::{Revision, Role};
use serde_json::json;
use testkit::config::write_config;
use testkit::etcd::server::Etcd;
use testkit::http::TOKEN;
use testkit::layout::{apart, processes};
use testkit::secured::{READER, WRITER, ask_for_tokens, without_tls};

use crate::Cluster;
use crate::backups::backup_files::{done, paxosd};
use crate::faults::cli_failover::{Run, run};
use crate::support::raw;
use crate::support::released;

/// Revisions rise by at least so many.
const FAR: u64 = 1_000_000_000;

/// Lua writes only 14 digits of a number.
const LUA_END: u64 = 100_000_000_000_000;

/// The revision of the files that are imported.
const ETCD_REVISION: u64 = 2485;

#[test]
fn each_restore_of_a_backup_continues_above_all_earlier_revisions() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("monday.backup");
    let mut cluster = Cluster::ten();
    cluster.wait_for_format();
    let saved = put(&cluster, "saved");
    assert_eq!(cluster.client(1).post("/leases", &json!({ "ttl": 600 })).unwrap().status, 200);
    let contents = format!("1 key and 1 lease at revision {saved}");
    let said = done(&paxosd(&cluster, "backup", &file, &[]));
    assert!(said.contains(&contents), "{said}");
    assert_eq!(fs::metadata(&file).unwrap().mode() & 0o077, 0, "only its owner can read it");

    let mut seen = put(&cluster, "lost");
    for learners in [&["learner1"][..], &["learner1", "learner2"]] {
        lose_everything(&mut cluster);
        for learner in learners {
            let said = done(&paxosd(&cluster, "restore", &file, &["--name", learner]));
            assert!(said.contains(&contents) && said.contains("far higher revision"), "{said}");
            assert!(!said.contains("Lua"), "{said}");
            assert_eq!(fs::metadata(cluster.data_dir().join(learner)).unwrap().mode() & 0o077, 0);
        }
        cluster.start_processes(&processes(cluster.names()));
        // Nothing was written yet.
        let first = revision(&cluster);
        assert!(first > seen.max(saved + FAR) && first < LUA_END, "{first} after {seen}");
        assert_compacted(&cluster, seen + 1);
        assert_eq!(cluster.client(1).get("/keys/saved").unwrap().json["revision"], saved);
        seen = put(&cluster, "lost");
        assert_eq!(seen, first + 1);
    }

    // The cluster has chosen its jump once.
    cluster.kill9_all();
    cluster.start_processes(&processes(cluster.names()));
    assert_eq!(put(&cluster, "later"), seen + 1);

    // As after a restore by the third release.
    lose_everything(&mut cluster);
    let (long, too_long) = ((9 * LUA_END).to_string(), (1_u64 << 53).to_string());
    let restore = |options: &[&str]| {
        paxosd(&cluster, "restore", &file, &[&["--name", "learner1", "--above"], options].concat())
    };
    for wrong in [&[&*too_long][..], &[&long, "--keep-revisions"]] {
        assert_eq!(restore(wrong).status.code(), Some(2), "{wrong:?}");
    }
    let nearly = done(&restore(&[&(LUA_END - 1).to_string()]));
    assert!(nearly.contains("Lua"), "the jump ends above the limit: {nearly}");
    cluster.wipe("learner1");
    let said = done(&restore(&[&long]));
    assert!(said.contains("Lua"), "{said}");
    cluster.start_processes(&processes(cluster.names()));
    assert!((9 * LUA_END..1 << 53).contains(&put(&cluster, "lost")));

    lose_everything(&mut cluster);
    done(&paxosd(&cluster, "restore", &file, &["--name", "learner1", "--keep-revisions"]));
    cluster.start_processes(&processes(cluster.names()));
    assert_eq!(put(&cluster, "kept"), saved + 1);
    assert_eq!(
        cluster.client(1).get(&format!("/keys/saved?revision={saved}")).unwrap().status,
        200
    );
}

#[test]
fn after_a_restore_a_running_watcher_gets_an_error_and_the_fencing_token_rises() {
    let mut cluster = Cluster::ten();
    cluster.wait_for_format();
    let file = cluster.data_dir().join("monday.backup");
    put(&cluster, "app/saved");
    done(&paxosd(&cluster, "backup", &file, &[]));
    let mut watch = Run::start(&cluster, "watch", &["keys", "watch", "app/", "--timeout-ms=50000"]);
    cluster.poll("the watcher is ahead of the backup", || {
        put(&cluster, "app/lost");
        watch.printed().contains("app/lost").then_some(())
    });
    let before = fencing_token(&cluster);

    lose_everything(&mut cluster);
    done(&paxosd(&cluster, "restore", &file, &["--name", "learner1"]));
    cluster.start_processes(&processes(cluster.names()));
    put(&cluster, "other");

    assert!(fencing_token(&cluster) > before);
    let (code, said) = (watch.end(&cluster), watch.printed());
    assert!(code != 0 && said.contains("compacted"), "{code}: {said}");
}

#[test]
fn a_recovered_cluster_continues_above_all_earlier_revisions() {
    apart("it needs the process of one node");
    let mut cluster = Cluster::ten();
    cluster.wait_for_format();
    let saved = put(&cluster, "saved");
    let slot = cluster.client(1).send("stored").unwrap().json["slot"].as_u64().unwrap();
    cluster.poll("learner1 has stored the key", || {
        cluster.number("learner1", "stored_slot").filter(|stored| *stored >= slot)
    });
    cluster.terminate("learner1");
    let old = cluster.data_dir().join("old");
    fs::rename(cluster.data_dir().join("learner1"), &old).unwrap();
    let seen = put(&cluster, "lost");
    cluster.config.cluster.name += "-2";

    let high = LUA_END * 7 / 10;
    for options in [&[][..], &["--above", &high.to_string()], &["--keep-revisions"]] {
        lose_everything(&mut cluster);
        write_config(&cluster.config, &cluster.config_file());
        let args = [&["--name", "learner1", "--yes"], options].concat();
        let said = done(&paxosd(&cluster, "recover", &old, &args));
        assert!(
            said.contains(&format!("It gets 1 key and 0 leases at revision {saved}")),
            "{said}"
        );
        cluster.start_processes(&processes(cluster.names()));
        if options.is_empty() {
            assert!((seen + FAR..high).contains(&revision(&cluster)));
            assert_compacted(&cluster, seen + 1);
        } else if options[0] == "--above" {
            assert!(revision(&cluster) > high);
        } else {
            assert_eq!(revision(&cluster), saved);
        }
    }
}

#[test]
#[ignore = "needs the last release: tests/support/released.sh"]
fn released_nodes_follow_the_jump_after_a_backup_of_theirs() {
    without_tls("another test covers tokens");
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("monday.backup");
    apart("the nodes of a machine run different programs");
    let mut cluster = released::beside_last_release(&["acceptor1", "learner2", "client1"]);
    cluster.start_all();
    let saved = put(&cluster, "saved");
    done(&paxosd(&cluster, "backup", &file, &["--name", "learner2"]));
    lose_everything(&mut cluster);
    done(&paxosd(&cluster, "restore", &file, &["--name", "learner2"]));
    cluster.start_processes(&processes(cluster.names()));
    let next = put(&cluster, "later");
    assert!(next > saved + 2 * FAR, "{next}");
    for learner in cluster.names_of(Role::Learner) {
        assert_eq!(cluster.node_caller(&learner).get("/keys").unwrap().json["revision"], next);
    }
}

#[test]
fn an_import_raises_the_revision_once_and_takes_leases_without_keys() {
    without_tls("the test shows tokens of its own");
    let cluster = Cluster::start_with(ask_for_tokens);
    cluster.wait_for_format();
    let file = saved_by_etcd(&cluster, &[("pod", 10)]);
    let raise = |token: &str, above: u64| {
        let (shown, body) = (format!("authorization: Bearer {token}"), json!({ "above": above }));
        let port = cluster.node("client1").api_port;
        raw::call(port, "POST", "/revision", &[&shown], body.to_string().as_bytes()).status
    };
    assert_eq!(raise(READER, ETCD_REVISION), 403);
    assert_eq!(raise(WRITER, 1 << 53), 400);
    assert_eq!(raise(WRITER, 0), 200);
    done(&import(&cluster, &file, &["--dry-run"]));
    assert_eq!(revision(&cluster), 1);

    let said = done(&import(&cluster, &file, &[]));
    assert!(said.contains("1 lease with the full time"), "{said}");
    let written = cluster.client(1).get("/keys/pod").unwrap().json["revision"].as_u64().unwrap();
    assert!(written > ETCD_REVISION + FAR, "{written}");
    assert_compacted(&cluster, ETCD_REVISION + 1);
    assert_eq!(cluster.client(1).get("/leases/77").unwrap().json["ttl"], 600);

    // Watchers of this cluster do not notice a second import.
    let later = put(&cluster, "later");
    done(&import(&cluster, &file, &[]));
    assert_eq!(revision(&cluster), later);
    assert_eq!(
        cluster.client(1).get(&format!("/keys/pod?revision={written}")).unwrap().status,
        200
    );
}

#[test]
fn an_import_names_a_key_that_is_too_large_and_takes_the_others() {
    let cluster = Cluster::start_with(|config| {
        config.limits.request_bytes = 300_000;
        config.limits.value_bytes = 100_000;
    });
    cluster.wait_for_format();
    // Each of the first two fits into a request, but not both.
    let keys = [("one", 140_000), ("two", 140_000), ("too/large", 600_000), ("later", 1)];
    let file = saved_by_etcd(&cluster, &keys);
    for (options, code) in [(&["--dry-run"][..], 0), (&[], 4)] {
        let output = import(&cluster, &file, options);
        let said = errors(&output);
        assert!(said.contains("too/large") && said.contains("limits.request_bytes"), "{said}");
        assert!(String::from_utf8_lossy(&output.stdout).contains(" 3 keys with"), "{output:?}");
        assert_eq!(said.contains("also counts keys that exist"), !options.is_empty(), "{said}");
        assert_eq!(output.status.code(), Some(code));
    }
    for (key, status) in [("one", 200), ("two", 200), ("too/large", 404), ("later", 200)] {
        assert_eq!(cluster.client(1).get(&format!("/keys/{key}")).unwrap().status, status, "{key}");
    }
}

#[test]
fn an_import_says_what_a_wrong_file_is_and_warns_without_a_checksum() {
    let cluster = Cluster::prepare(|_| {});
    let good = fs::read(saved_by_etcd(&cluster, &[("pod", 10)])).unwrap();
    let unchecked = &good[..good.len() - 32];
    let file = cluster.data_dir().join("file");
    for (bytes, code, said) in [
        (&b"\x1f\x8b\x08\0 packed"[..], 1, "it is a gzip file\n  hint: unpack it"),
        (b"PXBACKU1\x01", 1, "it is not complete"),
        (b"", 1, "it is empty"),
        (&unchecked[..unchecked.len() - 4096], 1, "it is not complete"),
        (unchecked, 0, "has no checksum"),
    ] {
        fs::write(&file, bytes).unwrap();
        let output = import(&cluster, &file, &["--dry-run"]);
        assert!(errors(&output).contains(said), "{said}: {output:?}");
        assert_eq!(output.status.code(), Some(code), "{said}");
    }
    assert!(errors(&import(&cluster, cluster.data_dir(), &[])).contains("it is a directory"));
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn an_import_takes_the_largest_key_and_value_that_etcd_takes() {
    let etcd = Etcd::start();
    let (long, key) =
        (STANDARD.encode(vec![b'x'; 1_572_800]), STANDARD.encode("/a/large/document"));
    for (key, value) in [(&key, &long), (&long, &key)] {
        let written = etcd.ask("/v3/kv/put", &json!({ "key": key, "value": value }));
        assert!(written["header"].is_object(), "{written}");
    }
    // After this, no key in the file has the newest revision.
    etcd.ask("/v3/kv/put", &json!({ "key": "YQ==" }));
    etcd.ask("/v3/kv/deleterange", &json!({ "key": "YQ==" }));
    etcd.ask("/v3/kv/compaction", &json!({ "revision": 5, "physical": true }));
    let cluster = Cluster::start();
    cluster.wait_for_format();
    let file = cluster.data_dir().join("etcd.db");
    let mut save = Command::new("etcdctl");
    save.args(["--endpoints", &format!("127.0.0.1:{}", etcd.port()), "snapshot", "save"]);
    done(&save.arg(&file).env("ETCDCTL_API", "3").output().unwrap());

    let said = done(&import(&cluster, &file, &[]));
    assert!(said.contains("imported 2 keys with 3072 KiB, from revision 5"), "{said}");
    put(&cluster, "/a/large/document");
    let said = done(&import(&cluster, &file, &["--overwrite"]));
    assert!(said.contains("1 key had the same value") && said.contains("was replaced"), "{said}");
    let found = cluster.client(1).get("/keys//a/large/document?timeout_ms=14000").unwrap().json;
    assert_eq!(found["value"].as_str().map(str::len), Some(1_572_800));
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_restored_etcd_compacts_the_last_child_of_a_branch() {
    // Each key takes a page, and a branch has 123 children.
    let mut store = Store::default();
    for number in 1..=124 {
        let put = Op::Put(Put::new(format!("key{number}"), vec![b'x'; 3000]));
        store.apply(&Request::Txn(Txn::of(vec![put]))).unwrap();
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, Snapshot::of(&store).collect::<Vec<_>>().concat()).unwrap();
    let etcd = Etcd::restored(file.path());
    let last = json!({ "key": STANDARD.encode("key124") });
    let revision = etcd.ask("/v3/kv/put", &last)["header"]["revision"].clone();
    etcd.ask("/v3/kv/compaction", &json!({ "revision": revision, "physical": true }));
    // This commits what the compaction has deleted.
    etcd.ask("/v3/maintenance/defragment", &json!({}));
    assert_eq!(etcd.ask("/v3/kv/range", &last)["kvs"][0]["mod_revision"], revision);
}

/// Writes a key, and returns its revision. A new cluster may not take keys at once.
fn put(cluster: &Cluster, key: &str) -> u64 {
    cluster.poll("the key is written", || {
        let answer = cluster
            .client(1)
            .call(Method::PUT, &format!("/keys/{key}?timeout_ms=14000"), &[], "1")
            .unwrap();
        assert!([200, 503].contains(&answer.status), "{answer:?}");
        answer.json["revision"].as_u64()
    })
}

/// The revision that a linearizable read sees.
fn revision(cluster: &Cluster) -> u64 {
    cluster.poll("the keys are read", || {
        cluster.client(2).get("/keys?values=false").ok()?.json["revision"].as_u64()
    })
}

/// Takes a lock, and returns the revision that its command gets.
fn fencing_token(cluster: &Cluster) -> u64 {
    let (code, said) = run(cluster, &["lock", "job", "--", "printenv", "PAXOSD_LOCK_REVISION"]);
    assert_eq!(code, 0, "{said}");
    said.lines().find_map(|line| line.parse().ok()).unwrap_or_else(|| panic!("{said}"))
}

/// Checks that a watcher who continues at `from` is told to read all keys again.
fn assert_compacted(cluster: &Cluster, from: u64) {
    for learner in cluster.names_of(Role::Learner) {
        assert_eq!(cluster.node_caller(&learner).get("/keys?values=false").unwrap().status, 200);
    }
    let watch = cluster.client(1).get(&format!("/watch/keys?from={from}")).unwrap();
    assert_eq!(watch.status, 410, "{watch:?}");
}

fn lose_everything(cluster: &mut Cluster) {
    cluster.kill9_all();
    for name in cluster.names() {
        if cluster.data_dir().join(&name).exists() {
            cluster.wipe(&name);
        }
    }
}

/// A file of an etcd with these keys, each with the length of its value, and the empty lease 77.
fn saved_by_etcd(cluster: &Cluster, keys: &[(&'static str, usize)]) -> PathBuf {
    let mut store = Store::default();
    let puts = keys.iter().map(|(key, bytes)| Op::Put(Put::new(*key, vec![b'x'; *bytes])));
    let requests = puts.map(|put| Request::Txn(Txn::of(vec![put]))).chain([
        Request::Grant(Grant { lease: LeaseId::new(77).unwrap(), ttl: 600 }),
        Request::Skip(Revision::new(ETCD_REVISION)),
    ]);
    for request in requests {
        store.apply(&request).unwrap();
    }
    let file = cluster.data_dir().join("etcd.db");
    fs::write(&file, Snapshot::of(&store).collect::<Vec<_>>().concat()).unwrap();
    file
}

fn import(cluster: &Cluster, file: &Path, options: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.args(["keys", "import"]).arg(file).args(options).args(["--timeout-ms", "30000"]);
    command.env("PAXOSD_CONFIG", cluster.config_file()).env("PAXOSD_TOKEN", TOKEN);
    command.output().unwrap()
}

fn errors(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}
