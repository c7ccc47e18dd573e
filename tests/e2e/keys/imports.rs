//! `paxosd keys import` reads the JSON that paxosd, etcd and Consul print.

use std::fs::{self, File};
use std::process::Output;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use testkit::etcd::server::Server;
use testkit::secured::without_tls;

use super::commands::{command, ok, start};
use crate::Cluster;

#[test]
fn listed_keys_are_imported_as_a_page_and_one_by_one() {
    let cluster = start();
    ok(&cluster, "keys put shop/currency EUR");
    ok(&cluster, "keys put shop/size größe");
    let before = ok(&cluster, "keys list --values");
    let page = cluster.client(1).get("/keys?prefix=shop/").unwrap().json;
    assert!(page["keys"][0]["time"].is_string(), "{page}");
    for text in [
        page.to_string(),
        page["keys"].to_string(),
        format!("{}\n{}\n", page["keys"][0], page["keys"][1]),
        ok(&cluster, "keys list --values -o json"),
        cluster.client(1).post("/v3/kv/range", &all_keys()).unwrap().json.to_string(),
    ] {
        ok(&cluster, "keys delete shop/ --prefix");
        let output = import(&cluster, "FILE", text.as_bytes());
        assert!(output.status.success(), "{text}: {output:?}");
        assert_eq!(ok(&cluster, "keys list --values"), before, "{text}");
    }
}

#[test]
fn the_base64_of_etcdctl_and_consul_is_decoded_in_every_encoding_of_the_file() {
    let cluster = start();
    let [colour, empty, blue] = ["a/colour", "a/empty", "blue"].map(|text| STANDARD.encode(text));
    let etcd = json!({
        "header": { "cluster_id": u64::MAX, "member_id": 1, "revision": 3, "raft_term": 2 },
        "kvs": [
            { "key": colour, "create_revision": 2, "mod_revision": 2, "version": 1, "value": blue },
            { "key": empty, "create_revision": 3, "mod_revision": 3, "version": 1 },
        ],
        "count": 2,
    });
    let consul = json!([
        { "key": "a/colour", "flags": 0, "value": blue },
        { "key": "a/empty", "flags": 0, "value": "" },
    ]);
    for document in [etcd, consul] {
        let windows = format!("\u{feff}{document:#}\n").replace('\n', "\r\n");
        let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [document.to_string().into_bytes(), windows.into_bytes(), utf16] {
            for name in ["FILE", "-"] {
                let output = import(&cluster, name, &bytes);
                assert!(output.status.success(), "{document} from {name}: {output:?}");
                assert_eq!(ok(&cluster, "keys list --values"), "a/colour\tblue\na/empty\t\n");
                ok(&cluster, "keys delete a/ --prefix");
            }
        }
    }
}

#[test]
fn a_partial_listing_is_refused_before_any_key_is_written() {
    let cluster = start();
    ok(&cluster, "keys put a/1 x");
    ok(&cluster, "keys put a/2 y");
    let range = |option: &str, value: Value| {
        let mut request = all_keys();
        request[option] = value;
        cluster.client(1).post("/v3/kv/range", &request).unwrap().json.to_string()
    };
    let first_page = ok(&cluster, "keys list --values --limit 1 -o json");
    let inputs = [
        (first_page.clone(), "more keys follow"),
        (range("limit", json!(1)), "more keys follow"),
        (ok(&cluster, "keys list -o json"), "--values"),
        (range("keys_only", json!(true)), "has a value"),
        (range("count_only", json!(true)), "no keys"),
        (ok(&cluster, "keys list --values -o json").replace(']', ""), "line 1"),
    ];
    ok(&cluster, "keys delete a/ --prefix");
    for (text, why) in inputs {
        for name in ["FILE", "-"] {
            let output = import(&cluster, name, text.as_bytes());
            let error = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.code() == Some(1) && error.contains(why), "{text}: {error}");
        }
    }
    assert_eq!(ok(&cluster, "keys list"), "");

    let as_hinted = first_page.replace(r#","has_more":true"#, "");
    assert!(import(&cluster, "-", as_hinted.as_bytes()).status.success());
    assert_eq!(ok(&cluster, "keys list"), "a/1\n");
}

#[test]
fn a_listed_key_whose_lease_is_unknown_makes_the_import_fail() {
    let cluster = start();
    let lease = ok(&cluster, "leases grant 900");
    ok(&cluster, &format!("keys put a/leased x --lease {}", lease.trim()));
    ok(&cluster, "keys put a/plain y");
    let page = ok(&cluster, "keys list --values -o json");
    ok(&cluster, "keys delete a/ --prefix");
    assert!(import(&cluster, "FILE", page.as_bytes()).status.success());
    assert!(ok(&cluster, &format!("leases show {}", lease.trim())).contains("a/leased"));

    ok(&cluster, &format!("leases revoke {}", lease.trim()));
    let output = import(&cluster, "FILE", page.as_bytes());
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(4) && error.contains("1 key left out"), "{error}");
    assert_eq!(ok(&cluster, "keys list"), "a/plain\n");
}

#[test]
fn undoing_a_deletion_brings_back_no_lock() {
    without_tls("the snapshot is read over plain HTTP");
    let cluster = start();
    let client = cluster.client(1);
    let lock = |lease: u32| {
        client.post("/v3/lease/grant", &json!({ "ID": lease, "TTL": 900 })).unwrap();
        let request = json!({ "name": STANDARD.encode(format!("app/{lease}")), "lease": lease });
        assert_eq!(client.post("/v3/lock/lock", &request).unwrap().status, 200);
    };
    lock(26);
    lock(27);
    ok(&cluster, "keys put app/address here --lease 26");
    let backup = command(&cluster, "backup -").output().unwrap().stdout;
    let server = Server::at(cluster.node("client1").api_port);
    let parts = server.messages("/v3/maintenance/snapshot", "{}".to_owned());
    let blob = |part: Value| STANDARD.decode(part["result"]["blob"].as_str().unwrap()).unwrap();
    let snapshot: Vec<u8> = parts.flat_map(blob).collect();
    let export = ok(&cluster, "keys export app/").into_bytes();
    let said = String::from_utf8(import(&cluster, "FILE", &backup).stdout).unwrap();
    assert!(said.contains("3 keys had the same value"), "{said}");
    // One holder keeps its lease for later, and the other revokes it.
    ok(&cluster, "leases revoke 27");

    for file in [&backup, &snapshot, &export] {
        ok(&cluster, "keys delete app/ --prefix");
        let said = String::from_utf8(import(&cluster, "FILE", file).stdout).unwrap();
        assert!(said.contains("2 keys of locks left out"), "{said}");
        assert_eq!(ok(&cluster, "keys list"), "app/address\n");
        assert!(!command(&cluster, "leases show 27").output().unwrap().status.success());
    }
    assert!(import(&cluster, "FILE --with-locks", &export).status.success());
    assert_eq!(ok(&cluster, "keys list"), "app/26/1a\napp/27/1b\napp/address\n");
}

/// etcd's request for all keys.
fn all_keys() -> Value {
    json!({ "key": "AA==", "range_end": "AA==" })
}

/// Imports `bytes` from the file `name`, or from standard input if the name is `-`.
fn import(cluster: &Cluster, name: &str, bytes: &[u8]) -> Output {
    let file = cluster.data_dir().join("FILE");
    fs::write(&file, bytes).unwrap();
    let mut command = command(cluster, &format!("keys import {name}"));
    command.current_dir(cluster.data_dir()).stdin(File::open(file).unwrap()).output().unwrap()
}
