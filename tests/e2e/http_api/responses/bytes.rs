//! Any bytes come back as they were: through URLs, pipes, and export and import.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write as _;
use std::process::{Output, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Method;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::Rng as _;
use serde_json::{Value, json};
use testkit::http::Caller;

use super::{grant, put};
use crate::Cluster;
use crate::keys::commands::{command, ok, start};
use crate::support::raw;

type Keys = BTreeMap<Vec<u8>, Vec<u8>>;

#[test]
fn random_keys_are_written_paged_watched_and_deleted_through_a_standard_encoder() {
    let (cluster, mut rng) = (start(), crate::rng("random_keys_are_written"));
    let client = cluster.client(1);
    let mut keys: BTreeSet<Vec<u8>> = (0..150).map(|_| random(&mut rng, 1..5)).collect();
    keys.extend(["/", "+", " ", "a b", "a+b"].map(Vec::from));
    for key in &keys {
        put(&client, &in_path(key), "x");
    }
    assert!(listed(&client, b"", 7).keys().eq(&keys));
    while let Some(key) = keys.iter().nth(below(&mut rng, keys.len())).cloned() {
        let prefix = &key[..=below(&mut rng, key.len())];
        let expected: Vec<_> = keys.iter().filter(|it| it.starts_with(prefix)).cloned().collect();
        assert!(listed(&client, prefix, 2).keys().eq(&expected), "{prefix:?}");

        let query = format!("prefix={}", in_query(prefix));
        let mut of_prefix = client.stream(&format!("/watch/keys?{query}"), None);
        let mut of_key = client.stream(&format!("/watch/keys?key={}", in_query(&key)), None);
        let deleted = client.call(Method::DELETE, &format!("/keys?{query}"), &[], "").unwrap().json;
        assert_eq!(deleted["deleted"], expected.len(), "{deleted}");
        for (stream, expected) in
            [(&mut of_prefix, &expected[..]), (&mut of_key, std::slice::from_ref(&key))]
        {
            let mut events = std::iter::repeat_with(|| stream.next_event().1);
            let changes = events.find_map(|it| it["changes"].as_array().cloned()).unwrap();
            assert_eq!(changes.iter().map(|it| field(it, "key")).collect::<Vec<_>>(), expected);
        }
        keys.retain(|it| !it.starts_with(prefix));
    }
    assert_eq!(listed(&client, b"", 7), Keys::new());
}

#[test]
fn random_values_pass_pipes_and_an_export_and_import_unchanged() {
    let (from, mut rng) = (start(), crate::rng("random_values_pass"));
    let mut values: Vec<Vec<u8>> = (0..15).map(|_| random(&mut rng, 0..40)).collect();
    values.extend(["", "word", "line\n", "\u{feff}\u{9b}\r\n"].map(Vec::from));
    // Together they need more than one page.
    values.extend((0..5).map(|_| random(&mut rng, 1 << 20..(1 << 20) + 1)));
    let port = from.node("client1").api_port;
    for (number, value) in values.iter().enumerate() {
        assert!(piped(&from, &format!("keys put v/{number} -"), value).status.success());
        assert!(piped(&from, &format!("keys get v/{number}"), b"").stdout == *value, "{number}");
        let token = testkit::secured::token_line(port);
        let get = format!("GET /keys/v/{number}?raw HTTP/1.0\r\n{token}\r\n");
        let answer = raw::exchange(port, get.as_bytes());
        assert!(answer.ends_with(&[b"\r\n\r\n", &value[..]].concat()), "{number}");
    }
    for _ in 0..150 {
        put(&from.client(1), &in_path(&random(&mut rng, 1..6)), "x");
    }
    let lease = grant(&from.client(1));
    put(&from.client(1), &format!("leased?lease={lease}"), "x");
    let (expected, exported) = (listed(&from.client(1), b"", 1000), ok(&from, "keys export"));
    assert_eq!(exported.lines().count(), expected.len());
    assert_eq!(ok(&from, "keys export v/").lines().count(), values.len());
    drop(from);

    let to = start();
    let imported = piped(&to, "keys import -", exported.as_bytes());
    assert!(imported.status.success(), "{imported:?}");
    assert!(listed(&to.client(1), b"", 1000) == expected);
    let imported = to.client(1).get(&format!("/leases/{lease}")).unwrap().json;
    assert_eq!((&imported["ttl"], &imported["keys"][0]["key"]), (&900.into(), &"leased".into()));
}

#[test]
fn an_export_that_finds_nothing_says_why() {
    let cluster = start();
    let errors_of = |line| String::from_utf8(command(&cluster, line).output().unwrap().stderr);
    for value in 1..=3 {
        ok(&cluster, &format!("keys put a/1 {value}"));
    }

    assert_eq!(errors_of("keys export a/").unwrap(), "");
    assert_eq!(ok(&cluster, "keys export b/"), "");
    assert!(errors_of("keys export b/").unwrap().contains("no keys were found"));
    ok(&cluster, "keys compact 3");
    assert!(errors_of("keys export a/ --revision 2").unwrap().contains("an archive or a backup"));
}

#[test]
fn keys_that_are_too_long_for_a_url_are_listed_and_exported() {
    let cluster = start();
    let client = cluster.client(1);
    let lease = grant(&client);
    // They differ only at their ends, and fill more than one page. Some are not UTF-8.
    let write = |last: u8| {
        let key = [b"a/", &*vec![b'k'; 200_000], &[last]].concat();
        let mut put = json!({
            "key_base64": STANDARD.encode(key),
            "value_base64": STANDARD.encode([last]),
        });
        if last.is_multiple_of(2) {
            put["lease"] = json!(lease);
        }
        let answer = client.post("/txn", &json!({ "then": [{ "put": put }] })).unwrap();
        answer.json["revision"].as_u64().unwrap()
    };
    let written: Vec<_> = (100..140).map(|last| (last, write(last), write(last))).collect();
    put(&client, "b", "x");
    assert_eq!(client.get("/keys?values=false").unwrap().json["has_more"], true);
    for (line, count) in [("list", 41), ("list a/", 40), ("list --limit 35", 35), ("export", 41)] {
        assert_eq!(ok(&cluster, &format!("keys {line}")).lines().count(), count, "{line}");
    }

    let before = write(139) - 1;
    let exported = ok(&cluster, &format!("keys export a/ --revision {before}"));
    assert_eq!(exported.lines().count(), written.len());
    for (line, (last, created, revision)) in exported.lines().zip(written) {
        let line: Value = serde_json::from_str(line).unwrap();
        assert_eq!((field(&line, "key").pop(), field(&line, "value")), (Some(last), vec![last]));
        assert_eq!(
            ["created_revision", "revision", "version", "ttl"].map(|name| line[name].as_u64()),
            [Some(created), Some(revision), Some(2), last.is_multiple_of(2).then_some(900)]
        );
    }
}

#[test]
fn keys_that_are_too_long_for_a_range_request_are_listed_and_exported() {
    testkit::turns::heavy("a debug build takes seconds for so much JSON");
    let cluster = start();
    let client = cluster.client(1);
    // They differ only at their ends, and a page has only one of them.
    let long = ["1", "2", "3", "4"].map(|last| "k".repeat(2_500_000) + last);
    for key in &long {
        let put = json!({ "then": [{ "put": { "key": key, "value": "long" } }] });
        assert_eq!(client.post("/txn", &put).unwrap().status, 200);
    }
    put(&client, "z", "short");
    let ends = |line| -> Vec<String> {
        let short = |line: &str| line.trim_start_matches('k').to_owned();
        ok(&cluster, line).lines().map(short).collect()
    };
    assert_eq!(ends("keys list --limit 3"), ["1", "2", "3"]);
    assert_eq!(
        ends("keys list --values --stale"),
        ["1\tlong", "2\tlong", "3\tlong", "4\tlong", "z\tshort"]
    );
    let key_of = |line| field(&serde_json::from_str(line).unwrap(), "key");
    let exported: Vec<_> = ok(&cluster, "keys export k").lines().map(key_of).collect();
    assert!(exported == long.map(String::into_bytes), "the export has other keys");
}

#[test]
fn an_import_warns_of_a_prefix_that_no_key_has() {
    let line = br#"{"key":"orders/1","value":""}"#;
    let said = piped(&start(), "keys import - --prefix orders/ --prefix o --prefix oders/", line);
    let warnings = String::from_utf8_lossy(&said.stderr);
    assert!(said.status.success() && warnings.lines().count() == 1, "{said:?}");
    assert!(warnings.contains("no key of the file begins with `oders/`"), "{warnings}");
}

#[test]
fn a_file_of_lines_is_imported_whole_or_not_at_all() {
    let cluster = start();
    let file = cluster.data_dir().join("keys.jsonl");
    let import = |bytes: &[u8]| {
        fs::write(&file, bytes).unwrap();
        command(&cluster, "keys import --overwrite").arg(&file).output().unwrap()
    };
    let lines = "{\"key\":\"a\",\"value\":\"1\"}\r\n\r\n{\"key\":\"a\",\"value\":\"é\"}\r\n\
                 {\"key\":\"gone\",\"value\":\"\",\"lease\":7}\r\n";
    let cut = import(format!("{lines}{{\"key\":\"b\",\"val").as_bytes());
    assert!(String::from_utf8_lossy(&cut.stderr).contains("line 5"), "{cut:?}");
    assert_eq!((cut.status.code(), ok(&cluster, "keys list")), (Some(1), String::new()));

    let utf16: Vec<u8> =
        format!("\u{feff}{lines}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let whole = import(&utf16);
    assert!(String::from_utf8_lossy(&whole.stdout).contains("1 key left out"), "{whole:?}");
    assert_eq!(ok(&cluster, "keys list --values"), "a\té\n");
    assert_eq!(piped(&cluster, "keys import -", b"").status.code(), Some(1));
    assert!(String::from_utf8_lossy(&import(b"").stderr).contains("is empty"));
}

#[test]
fn an_import_also_replaces_the_lease_of_a_key_with_the_same_value() {
    let cluster = start();
    let client = cluster.client(1);
    // The long value needs a request of its own.
    for value in ["1".to_owned(), "1".repeat(600_000)] {
        let lease = grant(&client);
        put(&client, &format!("a?lease={lease}"), &value);
        let earlier = format!(r#"{{"key":"a","value":"earlier","lease":{lease}}}"#);
        let line = format!("{earlier}\n{}", json!({ "key": "a", "value": value }));
        let said = piped(&cluster, "keys import - --overwrite", line.as_bytes());
        assert!(String::from_utf8_lossy(&said.stdout).contains("was replaced"), "{said:?}");
        assert_eq!(client.get("/keys/a").unwrap().json["lease"], Value::Null);

        let line = format!(r#"{{"key":"b{lease}","value":"","lease":{lease}}}"#);
        let said = String::from_utf8(piped(&cluster, "keys import -", line.as_bytes()).stdout);
        let left = format!("the time left; without a renewal, the keys end with it: {lease}\n");
        assert!(said.as_ref().unwrap().ends_with(&left), "{said:?}");
    }
}

#[test]
fn an_empty_key_is_an_error_in_every_command() {
    let cluster = start();
    for line in ["keys get ", "keys put  x", "keys delete "] {
        assert!(!piped(&cluster, line, b"").status.success(), "{line}");
    }
}

/// Bytes of which most mean something in a URL or a shell.
fn random(rng: &mut ChaCha8Rng, lengths: std::ops::Range<usize>) -> Vec<u8> {
    const TRICKY: &[u8] = b"  ++%%&=?#/;a2B\n\0\xff";
    let length = lengths.start + below(rng, lengths.len());
    let mut byte = || {
        let [any, choice, ..] = rng.next_u32().to_le_bytes();
        if choice < 64 { any } else { TRICKY[usize::from(any) % TRICKY.len()] }
    };
    (0..length).map(|_| byte()).collect()
}

fn below(rng: &mut ChaCha8Rng, end: usize) -> usize {
    usize::try_from(rng.next_u32()).unwrap() % end.max(1)
}

fn in_path(key: &[u8]) -> String {
    percent_encode(key, NON_ALPHANUMERIC).to_string().replace("%2F", "/").replace("%2B", "+")
}

fn in_query(bytes: &[u8]) -> String {
    form_urlencoded::byte_serialize(bytes).collect()
}

fn field(object: &Value, name: &str) -> Vec<u8> {
    let decoded = || STANDARD.decode(object[format!("{name}_base64")].as_str().unwrap()).unwrap();
    object[name].as_str().map_or_else(decoded, Vec::from)
}

/// All keys with `prefix`, read in pages of `limit`.
fn listed(client: &Caller, prefix: &[u8], limit: usize) -> Keys {
    let mut all = Keys::new();
    loop {
        let after = in_query(all.keys().next_back().map_or(&[], |it| it));
        let path = format!("/keys?prefix={}&limit={limit}&after={after}", in_query(prefix));
        let page = client.get(&path).unwrap().json;
        for key in page["keys"].as_array().unwrap() {
            assert!(all.insert(field(key, "key"), field(key, "value")).is_none(), "{path}");
        }
        if page["has_more"] == false {
            return all;
        }
    }
}

/// Runs a command between two pipes.
fn piped(cluster: &Cluster, line: &str, input: &[u8]) -> Output {
    let mut command = command(cluster, line);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    child.stdin.take().unwrap().write_all(input).unwrap();
    child.wait_with_output().unwrap()
}
