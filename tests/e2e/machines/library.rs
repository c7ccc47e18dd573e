//! The crate `paxosd-client` with its own transport, against three machines with TLS and tokens.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use paxosd_client::internal::{Call, Effect, LockStatus};
use paxosd_client::{Builder, ChangeKind, Client, Condition, ErrorKind, Op, Txn};
use serde_json::json;
use tokio::time::timeout;

use super::init_calls;
use super::site::{Site, text};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");
const EXAMPLE: &str = include_str!("../../../crates/client/examples/report.rs");
const CA: &str = "paxosd-cluster/admin/tls/ca.crt";
const TOKEN: &str = "paxosd-cluster/admin/token";
const LONG: Duration = Duration::from_secs(60);

#[tokio::test]
async fn keys_and_values_of_any_bytes_come_back_from_each_call_after_a_kill() {
    let (mut site, client) = start();
    let mut watch = client.watch("k/").await.unwrap();
    // A node streams such a value in pieces.
    let pairs = [(&b"k/../a b+%?"[..], vec![b'\n'; 600_000]), (b"k/\xff", vec![255; 600_000])];
    for (key, value) in &pairs {
        let revision = client.put(key, value).if_absent().await.unwrap().revision;
        let entry = client.get(key).await.unwrap().unwrap();
        assert!(entry.key == key && entry.value == value && entry.revision == revision);
        assert!(watch.next().await.unwrap().changes[0].entry == entry);
    }
    let refused = client.put(pairs[0].0, "").if_absent().await;
    assert_eq!(refused.unwrap_err().kind(), ErrorKind::ConditionFailed);
    assert_eq!(client.put("..", "").await.unwrap_err().kind(), ErrorKind::InvalidInput);
    client.append("one").await.unwrap();

    site.kill("machine1");
    assert_eq!(client.append_all_once("key", &[2, 3]).await.unwrap().last_index, 3);
    let page = client.values(1).next_page().await.unwrap().unwrap();
    assert_eq!(json!(page.values), json!(["one", 2, 3]));
    let listed = client.keys("k/").all().await.unwrap();
    let txn = Txn::new().when(Condition::exists(b"k/\xff")).then(Op::get_prefix("k/"));
    let done = client.txn(&txn.then(Op::delete_prefix("k/"))).await.unwrap();
    assert!(done.results[0].keys == listed.keys && done.results[1].deleted == 2);
    assert_eq!(watch.next().await.unwrap().changes[1].kind, ChangeKind::Delete);
    assert_eq!(client.get(b"k/\xff").await.unwrap(), None);

    let refusal =
        async |builder: Builder| builder.build().unwrap().get("a").await.unwrap_err().kind();
    assert_eq!(refusal(builder(&site).token("wrong")).await, ErrorKind::Denied);
    let astray = Client::builder(urls(&site).map(|url| url + "/v1"));
    assert_eq!(refusal(astray.ca(fs::read(site.path(CA)).unwrap())).await, ErrorKind::Refused);
    let other = rcgen::generate_simple_self_signed(["other".to_owned()]).unwrap();
    assert_eq!(refusal(builder(&site).ca(other.cert.pem())).await, ErrorKind::Certificate);
}

/// The table of docs/use/locks.md.
#[tokio::test]
async fn the_client_the_lock_service_and_the_overview_count_these_keys() {
    let (_site, client) = start();
    let (other, own) =
        (client.grant(LONG * 9).await.unwrap().id(), client.grant(LONG * 9).await.unwrap().id());
    for (name, key, lease, counts) in [
        ("a", format!("a/{other:x}"), other, [true, true, true]),
        ("b", "b/worker".to_owned(), other, [true, true, false]),
        ("c", "c/last-run".to_owned(), 0, [false, true, false]),
        ("d", format!("dd/{other:x}"), other, [false, false, false]),
    ] {
        let put = client.put(&key, "");
        if lease == 0 { put.await } else { put.lease(lease).await }.unwrap();
        let mut is_shown = false;
        let note = |lock: LockStatus| is_shown |= lock.name.0 == name;
        client.overview("", 100).for_each(note).await.unwrap();
        let run = client.lock(name).wait(Duration::ZERO).run(async |_| ()).await;
        assert!(run.as_ref().err().is_none_or(|it| it.kind() == ErrorKind::LockTaken), "{run:?}");
        let body = json!({ "name": STANDARD.encode(name), "lease": own });
        let call = Call::post(Effect::Write, "/v3/lock/lock", &body).unwrap();
        let patience = if counts[1] { Duration::from_secs(1) } else { LONG };
        let service = timeout(patience, client.ask(&call)).await.map(Result::unwrap);
        assert_eq!([run.is_err(), service.is_err(), is_shown], counts, "{key}");
    }
}

#[test]
fn the_manual_shows_the_example() {
    assert!(include_str!("../../../docs/use/rust.md").contains(EXAMPLE));
}

#[test]
#[ignore = "needs some minutes, and takes the crate of the last commit"]
fn the_example_builds_outside_the_workspace_and_outlives_the_leader() {
    let (project, target) = (tempfile::tempdir().unwrap(), Path::new(ROOT).join("target/outside"));
    let cargo = |line: &str| {
        let mut command = Command::new(env!("CARGO"));
        command.args(line.split(' ')).current_dir(&project).env("CARGO_TARGET_DIR", &target);
        let output = command.output().unwrap();
        assert!(output.status.success(), "{}", text(&output));
    };
    cargo("init --name report");
    cargo(&format!("add paxosd-client --git file://{ROOT}"));
    cargo("add tokio --features macros,rt-multi-thread,time");
    fs::write(project.path().join("src/main.rs"), EXAMPLE).unwrap();
    cargo("build");
    let crates = fs::read_to_string(project.path().join("Cargo.lock")).unwrap();
    assert_eq!(crates.matches("name = \"paxosd").count(), 1);

    let (mut site, _) = start();
    site.ok("members lead machine1");
    let mut report = Command::new(target.join("debug/report"));
    report.env("PAXOSD_ENDPOINTS", urls(&site).join(","));
    report.env("PAXOSD_CA_FILE", site.path(CA)).env("PAXOSD_TOKEN_FILE", site.path(TOKEN));
    site.spawn("report", &mut report);
    site.wait("it works", || site.log("report").contains("part 3:"));
    site.kill("machine1");
    site.wait("it goes on", || site.log("report").contains("part 20: index 20,"));
    assert!(site.running.get_mut("report").unwrap().wait().unwrap().success());
    assert_eq!(site.ok("read").lines().count(), 20);
}

fn start() -> (Site, Client) {
    let site = init_calls::cluster(Path::new(env!("CARGO_BIN_EXE_paxosd")));
    let client = builder(&site).build().unwrap().with_timeout(LONG);
    (site, client)
}

fn builder(site: &Site) -> Builder {
    let read = |file| fs::read_to_string(site.path(file)).unwrap();
    Client::builder(urls(site)).ca(read(CA)).token(read(TOKEN))
}

fn urls(site: &Site) -> [String; 3] {
    [11, 12, 13].map(|host| format!("https://127.0.0.{host}:{}", site.port))
}
