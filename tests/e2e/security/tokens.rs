//! Callers who need tokens, and nodes that know each other by a key.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::{Command, Output};

use paxosd::http::Permission;
use paxosd::http::access::Tokens;
use serde_json::json;
use testkit::config::write_config;
use testkit::http::TOKEN;
use testkit::secured::{READER, WRITER, ask_for_tokens, without_tls};

use crate::Cluster;
use crate::support::raw;

/// The status that a caller with `token` gets for a request.
fn status(port: u16, method: &str, path: &str, token: &str) -> u16 {
    let header = format!("authorization: Bearer {token}");
    let headers: &[&str] = if token.is_empty() { &[] } else { &[&header] };
    let body = if method == "GET" { "" } else { r#"{"value": 1}"# };
    let answer = raw::call(port, method, path, headers, body.as_bytes());
    if matches!(answer.status, 401 | 403) {
        assert_eq!(answer.header("content-type"), Some("application/problem+json"));
        assert_eq!(answer.json()["ok"], false);
    }
    answer.status
}

fn paxosd(cluster: &Cluster, arguments: &[&str], token: Option<&str>) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.args(arguments).env("PAXOSD_CONFIG", cluster.config_file());
    command.env_remove("PAXOSD_TOKEN").envs(token.map(|token| ("PAXOSD_TOKEN", token)));
    command.output().unwrap()
}

#[test]
fn each_caller_may_do_what_its_token_allows_and_the_nodes_work_together() {
    without_tls("some callers here have no token");
    let cluster = Cluster::ten_with(ask_for_tokens);
    let client = cluster.node("client1").api_port;
    let monitor = cluster.node("client1").monitor_port;
    for (port, method, path, [nobody, reader, writer]) in [
        (client, "POST", "/send", [401, 403, 200]),
        (client, "GET", "/read?limit=1", [401, 200, 403]),
        (client, "GET", "/view-logs", [401, 200, 403]),
        (client, "POST", "/gossip", [401, 403, 403]),
        (monitor, "GET", "/metrics", [401, 200, 403]),
        (monitor, "GET", "/", [401, 200, 403]),
        (monitor, "GET", "/livez", [200; 3]),
        (monitor, "GET", "/readyz", [200; 3]),
        (monitor, "GET", "/health", [200; 3]),
    ] {
        for (token, expected) in [
            ("", nobody),
            ("unknown", if nobody == 200 { 200 } else { 401 }),
            (READER, reader),
            (WRITER, writer),
        ] {
            assert_eq!(status(port, method, path, token), expected, "{method} {path} `{token}`");
        }
    }
    // A stranger who knows the protocol gets no link.
    let link = [
        "upgrade: paxosd/1",
        "paxos-node: 99",
        "paxos-role: acceptor",
        "paxos-incarnation: 1",
        "paxos-version: 1",
    ];
    let refused = raw::call(client, "GET", "/peer", &link, b"");
    assert_eq!(refused.problem(401, "Token required")["outcome"], "not_applied");

    // The nodes ask each other over links and over HTTP: long reads, requests of other clients, and
    // the state of the cluster.
    let sent = cluster.client(1).send("x").unwrap().json;
    let id = sent["request_id"].as_str().unwrap();
    let found = cluster.client(2).get(&format!("/requests/{id}")).unwrap().json;
    assert_eq!((&found["state"], &found["index"]), (&json!("applied"), &sent["index"]));
    assert_eq!(cluster.client(2).get("/read?limit=1000").unwrap().json["values"], json!([1, "x"]));
    cluster.poll("every node counts as healthy", || {
        let state = cluster.client(1).get("/cluster?fresh=true").unwrap().json;
        let nodes = state["nodes"].as_array().unwrap();
        (nodes.len() == 10 && nodes.iter().all(|node| node["healthy"] == true)).then_some(())
    });

    let read = paxosd(&cluster, &["read"], Some(READER));
    assert_eq!(String::from_utf8_lossy(&read.stdout), "1\n\"x\"\n");
    let refused = paxosd(&cluster, &["send", "y"], Some(READER));
    let why = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(
        refused.status.code() == Some(4) && why.contains("the token `reader` may read"),
        "{why}"
    );
    let url = format!("127.0.0.1:{client}");
    let refused = paxosd(&cluster, &["send", "y", "--url", &url], None);
    let why = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(refused.status.code() == Some(4) && why.contains("PAXOSD_TOKEN"), "{why}");
    // Who can read the key of the nodes needs no token.
    assert!(paxosd(&cluster, &["read", "--node", "client2"], None).status.success());
    for verb in [&["status"][..], &["why"], &["logs"], &["get", "client1", "/view-logs"]] {
        assert!(paxosd(&cluster, verb, Some(READER)).status.success(), "{verb:?}");
    }
    let load = ["bench", "write", "--append-to-list", "--clients", "2", "--requests", "10"];
    assert!(paxosd(&cluster, &load, Some(TOKEN)).status.success());
}

#[test]
fn the_right_to_administer_decides_who_changes_the_members() {
    without_tls("some callers here have no token");
    let cluster = Cluster::start_with(ask_for_tokens);
    cluster.wait_for_format();
    let leader = cluster.leader();
    let port = cluster.node(&leader).api_port;
    for (token, expected) in [("", 401), (READER, 403), (WRITER, 403)] {
        assert_eq!(status(port, "POST", "/members", token), expected, "`{token}`");
    }
    let remove = ["members", "remove", "acceptor3"];
    let refused = paxosd(&cluster, &remove, Some(READER));
    let why = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(refused.status.code() == Some(4) && why.contains("may administer"), "{why}");
    let done = paxosd(&cluster, &remove, Some(TOKEN));
    let shown = String::from_utf8_lossy(&done.stdout).into_owned();
    assert!(shown.contains("acceptors that vote: acceptor1, acceptor2\n"), "{shown} {done:?}");
    cluster.poll("the log names the token", || {
        let log = cluster.log(&leader);
        let mut lines = log.lines().filter(|line| line.contains("administrative call"));
        lines.any(|line| line.contains("tests") && line.contains("/members")).then_some(())
    });
}

#[test]
fn a_link_inside_a_trunk_needs_the_key_too() {
    const OPEN: u8 = 1;
    const OPENED: u8 = 2;
    const CLOSE: u8 = 4;
    without_tls("it plays a node, which needs a certificate then");
    let cluster = Cluster::ten_with(ask_for_tokens);
    let key = fs::read_to_string(&cluster.config.api.node_key_file).unwrap();
    let headers = |node: &str, key: &str| {
        json!({
            "upgrade": "paxosd/1", "paxos-version": "1", "paxos-trunk": "1", "paxos-called": "4",
            "paxos-cluster": cluster.config.cluster.name, "paxos-node": node,
            "paxos-role": "learner", "paxos-incarnation": "7",
            "authorization": format!("Bearer {}", key.trim()),
        })
    };
    for (shown, expected) in [(key.as_str(), OPENED), (WRITER, CLOSE)] {
        let port = cluster.node("acceptor1").api_port;
        let mut stream = &TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.write_all(b"GET /peer HTTP/1.1\r\nhost: x\r\nconnection: upgrade\r\n").unwrap();
        for (name, value) in headers("98", &key).as_object().unwrap() {
            write!(stream, "{name}: {}\r\n", value.as_str().unwrap()).unwrap();
        }
        stream.write_all(b"\r\n").unwrap();
        let mut reader = BufReader::new(stream);
        (&mut reader).lines().map(Result::unwrap).find(String::is_empty).unwrap();
        let body = headers("99", shown).to_string();
        let length = u32::try_from(body.len()).unwrap().to_le_bytes();
        stream.write_all(&[&[OPEN, 1, 0, 0, 0][..], &length, body.as_bytes()].concat()).unwrap();
        assert_eq!(reader.fill_buf().unwrap()[0], expected);
    }
}

#[test]
fn tokens_are_switched_on_and_changed_while_the_cluster_works() {
    without_tls("it begins without tokens");
    let mut cluster = Cluster::ten();
    let port = cluster.node("client1").api_port;
    let mut config = cluster.config.clone();
    ask_for_tokens(&mut config);
    let tokens = config.api.tokens_file.clone();
    // First the key: every node shows it before any of them asks for it.
    let mut first = config.clone();
    first.api.tokens_file.clear();
    for (step, config) in [first, config].into_iter().enumerate() {
        write_config(&config, &cluster.config_file());
        for name in cluster.names() {
            cluster.poll(&format!("{name} uses file {step}"), || {
                let applied = cluster.log(&name).matches("takes effect now").count();
                (applied > step).then_some(())
            });
        }
        cluster.config = config;
    }
    cluster
        .poll("callers need a token", || (status(port, "GET", "/read", "") == 401).then_some(()));
    assert_eq!(status(port, "POST", "/send", ""), 401);
    // The links that were opened without the key end now. The key makes a retry safe.
    let headers = [&format!("authorization: Bearer {WRITER}")[..], "idempotency-key: first"];
    let send = || raw::call(port, "POST", "/send", &headers, br#"{"value": 1}"#).status;
    cluster.poll("a caller with a token writes", || (send() == 200).then_some(()));
    // A node that starts now needs the key for its links.
    cluster.kill9("learner1");
    cluster.start_node("learner1");
    cluster.wait_serving();
    assert_eq!(cluster.values("learner1"), [json!(1)]);

    fs::write(&tokens, fs::read_to_string(&tokens).unwrap() + "- {name: half").unwrap();
    cluster.wait_logged(
        "client1",
        "the tokens, keys and certificates stay as they were: api.tokens_file",
    );
    assert_eq!(status(port, "POST", "/send", WRITER), 200);
    fs::write(&tokens, Tokens::line("tests", TOKEN, &[Permission::Read])).unwrap();
    cluster.poll("the removed token is refused", || {
        (status(port, "POST", "/send", WRITER) == 401).then_some(())
    });
    // The removal can arrive through the log, before client1 has applied its own file.
    cluster.poll("the other token has lost its permission", || {
        (status(port, "POST", "/send", TOKEN) == 403).then_some(())
    });
}

#[test]
fn a_removed_token_stops_working_although_the_file_has_a_mistake() {
    without_tls("this test has its own tokens");
    let cluster = crate::keys::commands::start_with(ask_for_tokens);
    let port = cluster.node("client1").api_port;
    let file = &cluster.config.api.tokens_file;
    let valid = fs::read_to_string(file).unwrap();
    let replace = |text: &[u8], expected| {
        // An empty file in between would be valid, and suspend all tokens.
        fs::write(format!("{file}.new"), text).unwrap();
        fs::rename(format!("{file}.new"), file).unwrap();
        let is_followed = || status(port, "POST", "/send", WRITER) == expected;
        cluster.poll("client1 follows the file", || is_followed().then_some(()));
        assert_eq!(status(port, "GET", "/read", READER), 200);
    };
    let removed = valid.replace("- {name: \"writer\"", "# - {name: \"writer\"");
    replace(removed.replace("[read]", "[raed]").as_bytes(), 401);
    replace(valid.as_bytes(), 200);
    replace(&[removed.as_bytes(), b"# Jo\xe3o\n"].concat(), 401);
}
