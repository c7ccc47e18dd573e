//! A cluster begins with a snapshot of etcd, and an etcd begins with a snapshot of that cluster.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use paxosd::etcd::Snapshot;
use paxosd::kv::{Attach, Grant, LeaseId, Op, Put, Request, Store, Txn};
use paxosd::types::Role;
use serde_json::{Value, json};
use testkit::config::write_config;
use testkit::etcd::server::{Etcd, Server};
use testkit::layout::processes;
use testkit::secured::without_tls;

use crate::Cluster;
use crate::backups::backup_files::{done, paxosd};

#[test]
#[ignore = "needs etcd and etcdctl"]
fn keys_move_from_etcd_and_back_with_their_revisions_versions_and_leases() {
    without_tls("certificates would need a file for etcdctl");
    let etcd = Etcd::start();
    for lease in [255, 256] {
        etcd.ask("/v3/lease/grant", &json!({ "ID": lease, "TTL": 600 }));
    }
    for number in 0..60 {
        let value = STANDARD.encode(vec![b'x'; number * 1000]);
        let (key, lease) = (STANDARD.encode(format!("key/{}", number % 25)), number % 2 * 255);
        etcd.ask("/v3/kv/put", &json!({ "key": key, "value": value, "lease": lease }));
    }
    let deleted = etcd.ask("/v3/kv/deleterange", &json!({ "key": STANDARD.encode("key/7") }));
    let mut cluster = Cluster::prepare(|_| {});
    let file = save(&cluster, etcd.port(), "etcd.db");

    let said = done(&restore(&cluster, &file, &[]));
    assert!(said.contains("24 keys and 2 leases at revision 62"), "{said}");
    cluster.start_processes(&processes(cluster.names()));
    let port = cluster.node("client1").api_port;
    let client = Server::at(port);
    let found = cluster.poll("the keys are read", || keys(&client));
    assert_eq!(Some(found), keys(&etcd));
    assert_eq!(leases(&client), leases(&etcd));
    let from = revision(&deleted) + 1;
    assert_eq!(cluster.client(1).get(&format!("/watch/keys?from={from}")).unwrap().status, 410);
    let written = client.ask("/v3/kv/put", &json!({ "key": STANDARD.encode("key/1") }));
    assert!(revision(&written) > from + 1_000_000_000, "{written}");

    let again = Etcd::restored(&save(&cluster, port, "paxosd.db"));
    assert_eq!(keys(&again), keys(&client));
    assert_eq!(leases(&again), leases(&client));
    assert_eq!(
        revision(&again.ask("/v3/kv/put", &json!({ "key": "YQ==" }))),
        revision(&written) + 1
    );
}

#[test]
fn all_learners_get_the_keys_of_a_snapshot_and_its_leases_expire() {
    let mut cluster = Cluster::prepare(|_| {});
    let file = snapshot(&cluster, 300_000);
    done(&restore(&cluster, &file, &["--keep-revisions"]));
    cluster.start_processes(&processes(cluster.names()));
    let has_only_the_lasting_key = |cluster: &Cluster| {
        for learner in cluster.names_of(Role::Learner) {
            let get = |path: &str| cluster.node_caller(&learner).get(path).ok();
            cluster
                .poll("the lease has ended", || get("/keys/leased").filter(|it| it.status == 404));
            let all =
                cluster.poll("the keys are read", || get("/keys").filter(|it| it.status == 200));
            assert_eq!(all.json["revision"], 5, "{learner}");
            let key = get("/keys/lasting").unwrap().json;
            assert_eq!([&key["created_revision"], &key["revision"], &key["version"]], [2, 4, 2]);
            assert_eq!((&key["cause"], key.get("time")), (&json!("import"), None), "{learner}");
        }
    };
    has_only_the_lasting_key(&cluster);
    cluster.kill9_all();
    cluster.start_processes(&processes(cluster.names()));
    has_only_the_lasting_key(&cluster);
}

#[test]
fn a_snapshot_that_cannot_be_restored_leaves_nothing_and_says_what_to_do() {
    let mut cluster = Cluster::prepare(|_| {});
    let file = snapshot(&cluster, 1 << 20);
    let refused = |cluster: &Cluster, file: &Path, code, text: &str| {
        write_config(&cluster.config, &cluster.config_file());
        let output = restore(cluster, file, &[]);
        assert!(String::from_utf8_lossy(&output.stderr).contains(text), "{text}: {output:?}");
        assert_eq!(output.status.code(), Some(code), "{text}");
        assert!(!cluster.data_dir().join("learner1").exists(), "{text}");
    };
    let (good, other) = (fs::read(&file).unwrap(), cluster.data_dir().join("other.db"));
    let mut changed = good.clone();
    changed[good.len() / 2] ^= 1;
    for (bytes, text) in [
        (&changed[..], "its checksum is wrong"),
        (&good[..good.len() / 2], "it is not complete"),
        (b"\x1f\x8b\x08\0 packed", "an unpacked file"),
    ] {
        fs::write(&other, bytes).unwrap();
        refused(&cluster, &other, 1, text);
    }
    cluster.config.keys.max_bytes = Some(1 << 20);
    refused(&cluster, &file, 4, "raise keys.max_bytes");
    cluster.config.limits.request_bytes = 300_000;
    cluster.config.limits.value_bytes = 100_000;
    refused(&cluster, &file, 4, "raise limits.request_bytes");
    cluster.config.cluster.format_max = 6;
    refused(&cluster, &file, 4, "needs format version 7");
}

#[test]
#[ignore = "needs etcd and etcdctl"]
fn a_snapshot_says_that_it_lacks_the_list_and_etcd_still_restores_it() {
    without_tls("certificates would need a file for etcdctl");
    let old = crate::keys::commands::start();
    let order = json!({ "key": "orders/17", "value": "paid" });
    let txn = json!({ "then": [{ "put": order }, { "append": order }] });
    assert_eq!(old.client(1).post("/txn", &txn).unwrap().status, 200);
    let file = save(&old, old.node("client1").api_port, "paxosd.db");
    let new = Cluster::prepare(|_| {});

    let refused = restore(&new, &file, &[]);

    let said = String::from_utf8_lossy(&refused.stderr);
    assert!(refused.status.code() == Some(4) && said.contains("had 1 value"), "{said}");
    assert!(done(&restore(&new, &file, &["--without-list"])).contains("1 key"));
    let etcd = Etcd::restored(&file);
    assert_eq!(keys(&etcd).unwrap().len(), 1);
    // That etcd has no list, so its own snapshots are whole.
    let next = Cluster::prepare(|_| {});
    done(&restore(&next, &save(&next, etcd.port(), "etcd.db"), &[]));
}

fn restore(cluster: &Cluster, file: &Path, options: &[&str]) -> Output {
    paxosd(cluster, "restore", file, &[&["--name", "learner1"], options].concat())
}

/// A file at revision 4. It has a key of so many `bytes`, and one whose lease lasts a second.
fn snapshot(cluster: &Cluster, bytes: usize) -> PathBuf {
    let lease = LeaseId::new(77).unwrap();
    let mut store = Store::default();
    store.apply(&Request::Grant(Grant { lease, ttl: 1 })).unwrap();
    let leased = Put { lease: Attach::To(lease), ..Put::new("leased", "1") };
    for put in [Put::new("lasting", "1"), leased, Put::new("lasting", vec![b'x'; bytes])] {
        store.apply(&Request::Txn(Txn::of(vec![Op::Put(put)]))).unwrap();
    }
    let file = cluster.data_dir().join("etcd.db");
    fs::write(&file, Snapshot::of(&store).collect::<Vec<_>>().concat()).unwrap();
    file
}

/// Saves a snapshot of the server at `port` with `etcdctl`.
fn save(cluster: &Cluster, port: u16, name: &str) -> PathBuf {
    let file = cluster.data_dir().join(name);
    let mut save = Command::new("etcdctl");
    save.args(["--endpoints", &format!("127.0.0.1:{port}"), "snapshot", "save"]);
    done(&save.arg(&file).env("ETCDCTL_API", "3").output().unwrap());
    file
}

/// All keys with all their fields, unless the server refuses.
fn keys(server: &Server) -> Option<Vec<Value>> {
    let all = server.ask("/v3/kv/range", &json!({ "key": "AA==", "range_end": "AA==" }));
    all["kvs"].as_array().cloned()
}

/// The granted time of both leases, and how many keys they have.
fn leases(server: &Server) -> [(Value, Option<usize>); 2] {
    [255, 256].map(|id| {
        let lease = server.ask("/v3/lease/timetolive", &json!({ "ID": id, "keys": true }));
        (lease["grantedTTL"].clone(), lease["keys"].as_array().map(Vec::len))
    })
}

fn revision(answer: &Value) -> u64 {
    answer["header"]["revision"].as_str().unwrap().parse().unwrap()
}
