//! What the tools that watch and back up an etcd ask for.

use std::fs;

use serde_json::{Value, json};
use testkit::etcd::server::Server;
use testkit::ports::address;
use testkit::secured::without_tls;

use super::grpc::Channel;
use crate::Cluster;

fn status(cluster: &Cluster, machine: u8) -> Value {
    cluster.client(machine).post("/v3/maintenance/status", &json!({})).unwrap().json
}

/// The only machine whose status says that it leads.
fn leading(cluster: &Cluster) -> u8 {
    cluster.poll("exactly one member leads", || {
        let leads = |status: Value| status["leader"] == status["header"]["member_id"];
        let mut leaders = (1..=3).filter(|machine| leads(status(cluster, *machine)));
        leaders.next().filter(|_| leaders.next().is_none())
    })
}

#[test]
fn members_are_machines_and_the_one_that_leads_hands_over() {
    without_tls("it compares URLs");
    let cluster = Cluster::machines_with(|config| config.api.admin_calls = true);
    cluster.wait_for_format();
    let advertised = "name: machine2\n  client_urls: ['https://etcd.example:443']";
    let file = fs::read_to_string(cluster.config_file()).unwrap();
    fs::write(cluster.config_file(), file.replace("name: machine2", advertised)).unwrap();
    let list = cluster.poll("the list has the advertised URL", || {
        let list = cluster.client(1).post("/v3/cluster/member/list", &json!({})).unwrap().json;
        list.to_string().contains("etcd.example").then_some(list)
    });
    let peer = format!("http://{}", address(cluster.node("client2").api_port + 1));
    let second = json!({
        "ID": cluster.node("client2").id.get().to_string(), "name": "machine2",
        "peerURLs": [peer], "clientURLs": ["https://etcd.example:443"],
    });
    assert_eq!(list["members"][1], second);
    let told = status(&cluster, 1);
    assert!(told["raftIndex"].is_string() && told["raftAppliedIndex"].is_string(), "{told}");
    assert_eq!(told["dbSizeQuota"], (2_u64 << 30).to_string());

    let old = leading(&cluster);
    let new = old % 3 + 1;
    let hand_over = |at, to: &Value| {
        let path = "/v3/maintenance/transfer-leadership";
        cluster.client(at).post(path, &json!({ "targetID": to })).unwrap().json["error"].take()
    };
    let id = &status(&cluster, new)["header"]["member_id"];
    assert_eq!(hand_over(new, id), "etcdserver: not leader");
    assert_eq!(hand_over(old, &json!(77)), "etcdserver: bad leader transferee");
    assert_eq!(hand_over(old, id), Value::Null);
    assert_eq!(leading(&cluster), new);
}

#[test]
fn each_new_cluster_has_another_id_and_keeps_it() {
    let id = |cluster: &Cluster, client| {
        cluster.wait_for_format();
        status(cluster, client)["header"]["cluster_id"].as_str().unwrap().to_owned()
    };
    let of_another = id(&Cluster::ten(), 1);
    let mut cluster = Cluster::ten();
    let own = id(&cluster, 1);
    assert_ne!(own, of_another);
    cluster.kill9_all();
    cluster.start_all();
    assert_eq!(id(&cluster, 2), own);
}

#[test]
fn the_last_machine_gives_a_snapshot_and_its_metrics_say_that_nobody_leads() {
    without_tls("the clients do not encrypt");
    let mut cluster = Cluster::machines_with(|config| config.etcd.metrics = true);
    cluster.wait_for_format();
    let (client, port) = (cluster.client(1), cluster.node("client1").api_port);
    Channel::open(&cluster, port).ask("/v3/kv/put", &json!({ "key": "YQ==" }));
    let metrics = client.text("/metrics").unwrap();
    assert!(!metrics.contains("# EOF"), "the tools of etcd read only the text format");
    for line in [
        "etcd_server_has_leader 1",
        "etcd_server_quota_backend_bytes 2147483648",
        "etcd_disk_wal_fsync_duration_seconds_bucket{",
        r#"grpc_server_handled_total{grpc_code="OK",grpc_method="Put","#,
    ] {
        assert!(metrics.lines().any(|it| it.starts_with(line)), "{line}\n{metrics}");
    }

    for other in ["client2", "client3"] {
        cluster.kill9(&cluster.process_of(other));
    }
    let server = Server::at(port);
    let last = server.messages("/v3/maintenance/snapshot", "{}".to_owned()).last().unwrap();
    assert!(
        last["result"]["blob"].is_string() && last["result"]["remaining_bytes"].is_null(),
        "{last}"
    );
    cluster.wait_logged("client1", "it may be old");
    assert!(client.text("/metrics").unwrap().contains("\netcd_server_has_leader 0\n"));
}
