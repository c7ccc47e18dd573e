//! Each version of a key records when it was written, and by whom.

use hyper::Method;
use paxosd::types::Role;
use serde_json::{Value, json};
use testkit::config::write_config;
use testkit::secured::without_tls;

use super::commands::{ok, start};
use super::leases::lease_with_key;
use crate::Cluster;
use crate::backups::backup_files::{done, paxosd};

/// Callers without a name are known by their address.
const ADDRESS: &str = "127.0.0.1";

#[test]
fn authors_are_the_same_everywhere_and_outlast_compaction_crashes_and_a_restore() {
    without_tls("the callers here have no names");
    let mut cluster = Cluster::ten();
    cluster.wait_for_format();
    let client = cluster.client(1);
    put(&cluster, "a");
    let through_etcd = json!({ "key": "YQ==", "value": "Mg==" });
    assert_eq!(client.post("/v3/kv/put", &through_etcd).unwrap().status, 200);
    let with_append =
        [json!({ "put": { "key": "b", "value": "" } }), json!({ "append": { "value": 1 } })];
    assert_eq!(client.post("/txn", &json!({ "then": with_append })).unwrap().status, 200);

    let keys = client.get("/keys").unwrap().json["keys"].clone();
    let [newer, older] = history(&cluster, "a").try_into().unwrap();
    for version in [&keys[0], &keys[1], &newer, &older] {
        assert_eq!(version["caller"], ADDRESS, "{version}");
    }
    assert!(older["time"].as_str().unwrap() <= newer["time"].as_str().unwrap());
    assert_eq!(keys[0]["time"], newer["time"]);
    let assert_unchanged = |cluster: &Cluster| {
        for learner in cluster.names_of(Role::Learner) {
            let read = || cluster.node_caller(&learner).get("/keys").ok();
            let found = cluster.poll("the keys are read", || read().filter(|it| it.status == 200));
            assert_eq!(found.json["keys"], keys, "{learner}");
        }
        let single = cluster.client(2).get("/keys/a").unwrap().json;
        assert_eq!([&single["time"], &single["caller"]], [&newer["time"], &newer["caller"]]);
    };
    assert_unchanged(&cluster);

    assert_eq!(client.post("/compact", &json!({ "revision": 4 })).unwrap().status, 200);
    cluster.kill9_all();
    cluster.start_all();
    assert_unchanged(&cluster);

    let backup = cluster.data_dir().join("authors.backup");
    done(&paxosd(&cluster, "backup", &backup, &[]));
    cluster.kill9_all();
    for name in [cluster.names_of(Role::Acceptor), cluster.names_of(Role::Learner)].concat() {
        cluster.wipe(&name);
    }
    done(&paxosd(&cluster, "restore", &backup, &["--name", "learner1"]));
    cluster.start_all();
    assert_unchanged(&cluster);
}

#[test]
fn the_history_tells_a_revoked_lease_from_an_expired_one() {
    without_tls("the callers here have no names");
    let cluster = start();
    let client = cluster.client(1);
    let lease = lease_with_key(&client, 60, "a");
    let revoked = client.call(Method::DELETE, &format!("/leases/{lease}"), &[], "").unwrap();
    assert_eq!(revoked.status, 200);
    lease_with_key(&client, 1, "a");
    cluster.poll("the lease expires", || (history(&cluster, "a").len() == 4).then_some(()));

    let versions = history(&cluster, "a");
    assert_eq!(versions[0]["cause"], "lease_expiry");
    let time = |position: usize| versions[position]["time"].as_str().unwrap();
    let lines = [
        format!("5\t{}\t(lease expired)\tdelete\n", time(0)),
        format!("4\t{}\t{ADDRESS}\tput\there\n", time(1)),
        format!("3\t{}\t{ADDRESS}\tdelete\n", time(2)),
    ];
    assert_eq!(ok(&cluster, "keys history a --long --limit 3"), lines.concat());
}

#[test]
fn writes_work_without_an_author_until_format_11_is_in_force() {
    without_tls("the callers here have no names");
    let mut cluster = Cluster::ten_with(|config| config.cluster.format_max = 10);
    cluster.wait_for_format();
    put(&cluster, "a");

    // The client node allows the new format now, but the leader waits for the stopped acceptor.
    cluster.kill9("acceptor3");
    cluster.config.cluster.format_max = 11;
    write_config(&cluster.config, &cluster.config_file());
    cluster.poll("the client node has read the file", || {
        (cluster.health("client1")?.1["format_version_allowed"] == 11).then_some(())
    });
    put(&cluster, "a");
    let old = history(&cluster, "a");
    let fields = old.iter().map(|version| (version.get("time"), version.get("caller")));
    assert_eq!(fields.collect::<Vec<_>>(), [(None, None); 2]);

    cluster.start_node("acceptor3");
    cluster.wait_for_format();
    wait_for_callers(&cluster);
    assert!(history(&cluster, "a").ends_with(&old));

    // A limit below the version that is in force does no harm.
    cluster.config.cluster.format_max = 10;
    write_config(&cluster.config, &cluster.config_file());
    cluster.kill9("client1");
    cluster.start_node("client1");
    cluster.wait_healthy("client1");
    wait_for_callers(&cluster);
}

fn wait_for_callers(cluster: &Cluster) {
    cluster.poll("a new version has its caller", || {
        put(cluster, "a");
        (history(cluster, "a")[0]["caller"] == ADDRESS).then_some(())
    });
}

fn put(cluster: &Cluster, key: &str) {
    let response = cluster.client(1).call(Method::PUT, &format!("/keys/{key}"), &[], "1").unwrap();
    assert_eq!(response.status, 200, "{}", response.json);
}

/// Returns the versions of `key`, newest first.
fn history(cluster: &Cluster, key: &str) -> Vec<Value> {
    let page = cluster.client(1).get(&format!("/store/history?key={key}")).unwrap().json;
    page["versions"].as_array().unwrap().clone()
}
