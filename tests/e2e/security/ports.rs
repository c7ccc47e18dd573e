//! Starts each way of running paxosd with its defaults, and compares what a caller without
//! credentials can do at each port with the table in the manual.

use std::fs;
use std::process::Command;

use paxosd::config::{Config, Env};
use serde_yaml::Value;
use testkit::documents::{path, read, rows};

use crate::machines::member::Member;
use crate::machines::site::Site;

const PROGRAM: &str = env!("CARGO_BIN_EXE_paxosd");
const SEND: &str = r#"{"value": "stored-value"}"#;

/// The name of a kind of port in the manual, and the URL of one such port.
type Port = (&'static str, String);

/// Starts a cluster with one stored value, and returns its ports.
type Start = fn(&mut Site) -> Vec<Port>;

#[test]
#[ignore = "needs curl and Helm: tests/kubernetes/tools.sh"]
fn a_caller_without_credentials_can_do_only_what_the_manual_lists() {
    let ways: [(&str, Start); 7] = [
        ("`./run.sh`, `paxosd dev`", start_dev),
        ("Compose, or your own `nodes:`", |site| start_nodes(site, &read("config/cluster.yaml"))),
        ("the Kubernetes manifests", start_manifests),
        ("your own `machines:`", |site| {
            start_machine(site, "machines: [{name: paxos-1, number: 1, host: h, monitor_port: 1}]")
        }),
        ("the Helm chart", start_chart),
        ("`paxosd etcd`", start_etcd),
        ("`paxosd init`", start_init),
    ];
    let manual = read("docs/operate/security.md");
    let table = rows(&manual, &["started with", "port"]);
    assert!(table.iter().all(|row| ways.iter().any(|(way, _)| *way == row[0])));
    std::thread::scope(|scope| {
        for (way, start) in ways {
            let listed: Vec<_> = table.iter().filter(|row| row[0] == way).collect();
            scope.spawn(move || check(way, start, &listed));
        }
    });
}

/// Starts a cluster, and compares its ports with the `listed` rows of the manual.
fn check(way: &str, start: Start, listed: &[&Vec<&str>]) {
    let mut site = Site::new();
    let ports = start(&mut site);
    assert!(listed.iter().all(|row| ports.iter().any(|(kind, _)| *kind == row[1])), "{way}");
    for (kind, url) in ports {
        let expected = listed.iter().find(|row| row[1] == kind).expect("the manual has it")[2];
        // `/cluster` shows a value only after its next survey, so an ability may appear late.
        site.wait(&format!("{way}: {kind} at {url} allows: {expected}"), || {
            let found = abilities(&site, &url);
            let extra: Vec<_> = found.iter().filter(|it| !expected.contains(**it)).collect();
            assert!(extra.is_empty(), "{way}: {kind} at {url} also allows {extra:?}");
            found.join(", ") == expected
        });
    }
    // `paxosd dev` must stop its nodes.
    for mut process in std::mem::take(&mut site.running).into_values() {
        process.end(rustix::process::Signal::TERM);
    }
}

/// Returns what a caller without credentials can do at `url`, in the words of the manual.
fn abilities(site: &Site, url: &str) -> Vec<&'static str> {
    let origin = format!("origin: {url}");
    let forged = ["paxos-node: 1", "paxos-incarnation: 7", &origin];
    // A role that is still starting refuses everybody, before it looks at the caller.
    let call = |path: &str, body: &str| {
        let mut response = (0, String::new());
        site.wait(&format!("{url}{path} responds"), || {
            response = curl(&format!("{url}{path}"), body, &forged);
            response.0 != 0 && !response.1.contains("This node is starting")
        });
        response
    };
    let succeeds = |path: &str, body: &str| call(path, body).0 == 200;
    let is_admitted = |path: &str, body: &str| {
        let (status, text) = call(path, body);
        ![401, 403, 404, 405, 421, 501].contains(&status) && !text.contains("need a token")
    };
    let of_role = |role: &str, path: &str| [path.to_owned(), format!("/{role}{path}")];
    let reads = ["/read", "/get-values", "/learner/get-values", "/cluster", "/learner/view-logs"];
    let reads = reads.into_iter().chain(["/learner/view-logs?limit=0&brief=true", "/view-logs"]);
    let changes = [
        ("/members", r#"{"acceptors": ["nobody"]}"#),
        ("/members/apply?timeout_ms=100", "{}"),
        ("/members/leader", r#"{"leader": "nobody"}"#),
        ("/members/machines?timeout_ms=100", r#"{"call": {"start": [7, null]}}"#),
    ];
    let changes_members = changes
        .iter()
        .any(|(path, body)| of_role("proposer", path).iter().any(|path| is_admitted(path, body)));
    let (_, removal) = call("/v3/cluster/member/remove", r#"{"ID": 7}"#);
    let prepare = r#"{"proposer_id": 1, "proposal_number": 101}"#;
    let node_calls = [of_role("learner", "/peer/store"), of_role("acceptor", "/peer/tokens")];
    let found = [
        ("check health", succeeds("/livez", "")),
        ("see status and metrics", succeeds("/metrics", "")),
        ("read", reads.into_iter().any(|path| call(path, "").1.contains("stored-value"))),
        ("write", ["/send", "/propose", "/proposer/propose"].iter().any(|it| succeeds(it, SEND))),
        ("change the members", changes_members),
        ("use etcd's member calls", removal.contains("member not found")),
        (
            "send Paxos messages by hand",
            of_role("acceptor", "/prepare").iter().any(|it| succeeds(it, prepare)),
        ),
        ("act as a node", node_calls.iter().flatten().any(|path| succeeds(path, ""))),
    ];
    found.iter().filter(|(_, is_so)| *is_so).map(|(it, _)| *it).collect()
}

/// Returns the status and the body of a response. The request is a POST if it has a `body`.
fn curl(url: &str, body: &str, headers: &[&str]) -> (u16, String) {
    let mut curl = Command::new("curl");
    curl.args(["-sk", "--noproxy", "*", "--max-time", "30", "-w", "%{http_code}", url]);
    curl.args(headers.iter().flat_map(|header| ["-H", header]));
    if !body.is_empty() {
        curl.args(["-H", "content-type: application/json", "-d", body]);
    }
    let output = String::from_utf8_lossy_owned(curl.output().unwrap().stdout);
    let (text, status) = output.split_at(output.len() - 3);
    (status.parse().unwrap(), text.to_owned())
}

fn start_dev(site: &mut Site) -> Vec<Port> {
    write_local_config(site, &read("config/cluster.yaml"));
    spawn(site, &["dev", "--config", "cluster.yaml", "--data", "data"]);
    let mut ports = ports_of_nodes(site);
    site.wait("it shows its page", || site.log("cluster").contains("In another terminal"));
    let log = site.log("cluster");
    let page = log.lines().map(str::trim).find(|line| line.starts_with("http://")).unwrap();
    ports.push(("page with the buttons", page.trim_end_matches('/').to_owned()));
    ports
}

fn start_nodes(site: &mut Site, config: &str) -> Vec<Port> {
    write_local_config(site, config);
    spawn(site, &["run", "--config", "cluster.yaml", "--host", "127.0.0.1"]);
    ports_of_nodes(site)
}

fn start_manifests(site: &mut Site) -> Vec<Port> {
    create_key_for(site, &read("k8s/base/03-acceptors.yaml"));
    start_nodes(site, &file_in_config_map(&read("k8s/base/01-configmap.yaml")))
}

fn start_chart(site: &mut Site) -> Vec<Port> {
    let render = |template: &str| {
        let mut helm = Command::new(path("target/kubernetes/bin/helm"));
        helm.args(["template", "paxos", "--set", "machines=1", "-s", template]);
        String::from_utf8(helm.arg(path("k8s/chart")).output().unwrap().stdout).unwrap()
    };
    create_key_for(site, &render("templates/machines.yaml"));
    start_machine(site, &file_in_config_map(&render("templates/config.yaml")))
}

fn start_machine(site: &mut Site, config: &str) -> Vec<Port> {
    write_local_config(site, config);
    spawn(site, &["run", "--config", "cluster.yaml", "--name", "paxos-1"]);
    let mut ports = ports_of_machine(site, "http://127.0.0.1");
    ports.retain(|(kind, _)| *kind != "monitor port" || config.contains("monitor_port"));
    store_value(site, &ports[0].1);
    ports
}

fn start_etcd(site: &mut Site) -> Vec<Port> {
    let [member] = Member::all(site, "m", "http");
    member.start(site, &format!("--listen-metrics-urls http://127.0.0.1:{}", site.monitor_port));
    (site.port, site.peer_port) = (member.port, member.peer_port);
    let ports = ports_of_machine(site, "http://127.0.0.1");
    store_value(site, &ports[0].1);
    ports
}

fn start_init(site: &mut Site) -> Vec<Port> {
    site.ok("init 127.0.0.11");
    site.start(&["machine1"]);
    site.wait_for("why", "All is well.");
    site.ok("send stored-value --timeout-ms 60000");
    ports_of_machine(site, "https://127.0.0.11")
}

fn ports_of_machine(site: &Site, host: &str) -> Vec<Port> {
    let ports = [
        ("callers' port", site.port),
        ("peer port", site.peer_port),
        ("monitor port", site.monitor_port),
    ];
    ports.map(|(kind, port)| (kind, format!("{host}:{port}"))).into()
}

fn ports_of_nodes(site: &Site) -> Vec<Port> {
    let config = Config::load(&site.path("cluster.yaml"), &Env::new()).unwrap();
    let url = |port: u16| format!("http://127.0.0.1:{port}");
    store_value(site, &url(config.named("client1").unwrap().api_port));
    let first_of_each_role = config.nodes.iter().filter(|node| node.name.ends_with('1'));
    let ports = first_of_each_role.flat_map(|node| {
        let kind = match node.role.as_str() {
            "client" | "proposer" => "API port of a client node or proposer",
            "acceptor" => "API port of an acceptor",
            _ => "API port of a learner",
        };
        [(kind, url(node.api_port)), ("monitor port", url(node.monitor_port))]
    });
    ports.collect()
}

fn store_value(site: &Site, url: &str) {
    site.wait("a value is stored", || curl(&format!("{url}/send"), SEND, &[]).0 == 200);
}

/// Writes `config` with local hosts, free ports and a local data directory, and no other change.
fn write_local_config(site: &mut Site, config: &str) {
    let mut config: Value = serde_yaml::from_str(config).unwrap();
    config["data_dir"] = "data".into();
    for node in config.get_mut("nodes").and_then(Value::as_sequence_mut).into_iter().flatten() {
        node["host"] = "127.0.0.1".into();
        node["api_port"] = site.reserved.take().into();
        node["monitor_port"] = site.reserved.take().into();
    }
    if let Some(machine) = config.get_mut("machines").and_then(|it| it.get_mut(0)) {
        machine["host"] = "127.0.0.1".into();
        machine["port"] = site.port.into();
        machine["peer_port"] = site.peer_port.into();
        if let Some(port) = machine.get_mut("monitor_port") {
            *port = site.monitor_port.into();
        }
    }
    fs::write(site.path("cluster.yaml"), serde_yaml::to_string(&config).unwrap()).unwrap();
}

fn file_in_config_map(config_map: &str) -> String {
    let object: Value = serde_yaml::from_str(config_map).unwrap();
    object["data"]["cluster.yaml"].as_str().unwrap().to_owned()
}

/// Creates the node key that Kubernetes would give to the pods of `workload`.
fn create_key_for(site: &Site, workload: &str) {
    assert!(workload.contains("PAXOSD_DEFAULT_NODE_KEY_FILE") && workload.contains("-node-key"));
    site.ok("token > generated.key");
}

fn spawn(site: &mut Site, arguments: &[&str]) {
    let mut command = Command::new(PROGRAM);
    command.args(arguments).env_clear();
    if site.path("generated.key").exists() {
        command.env("PAXOSD_DEFAULT_NODE_KEY_FILE", "generated.key");
    }
    site.spawn("cluster", command.current_dir(site.path("")));
}
