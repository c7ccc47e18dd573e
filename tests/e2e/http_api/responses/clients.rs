//! Real programs in Python use a cluster: etcd3gw, the recipes of the manual, and schemathesis.

use std::fs;
use std::process::Command;

use paxosd::http::access::Entry;
use testkit::documents::path;
use testkit::layout::apart;
use testkit::ports::address;
use testkit::secured::{ask_for_tokens, without_tls};

use crate::Cluster;

#[test]
#[ignore = "needs Python with etcd3gw"]
fn etcd3gw_resumes_a_watch_and_gets_large_revisions() {
    let cluster = start();
    let mut script = python();
    run(script.arg(path("tests/python/watch.py")).arg(url(&cluster, "client1")));
}

#[test]
#[ignore = "needs Python"]
fn the_recipes_hold_while_their_programs_are_killed_and_paused() {
    let mut cluster = start();
    // The first node is down, so the calls must go on to the next one.
    let urls = [format!("http://{}", address(cluster.free_port())), url(&cluster, "client1")];
    run(recipes("killed_programs").args(urls));
}

#[test]
#[ignore = "needs Python"]
fn the_recipes_outlast_a_hung_node() {
    run(&mut recipes_that_pause_a_node("hung_node", &start()));
}

#[test]
#[ignore = "needs Python"]
fn a_report_that_has_waited_at_a_hung_node_overwrites_no_newer_one() {
    without_tls("the recipes speak plain HTTP");
    // A client node in a process of its own keeps its leader, so it passes the report on at once.
    apart("only the client node hangs");
    let cluster = Cluster::ten();
    cluster.wait_for_format();
    run(&mut recipes_that_pause_a_node("late_report", &cluster));
}

#[test]
#[ignore = "needs Python"]
fn the_recipe_for_events_handles_each_once_with_the_permissions_for_a_prefix() {
    without_tls("the recipes speak plain HTTP");
    let cluster = Cluster::machines_with(|config| {
        ask_for_tokens(config);
        let hash = Entry::hash_of("shop");
        let entry =
            format!("- {{name: shop, sha256: '{hash}', may: [read, write], prefixes: [shop/]}}");
        let file = &config.api.tokens_file;
        fs::write(file, fs::read_to_string(file).unwrap() + &entry).unwrap();
    });
    cluster.wait_for_format();
    run(recipes_that_pause_a_node("event_worker", &cluster).env("TOKEN", "shop"));
}

#[test]
#[ignore = "needs Python"]
fn the_recipes_for_events_fail_if_the_beginning_of_the_list_is_deleted() {
    without_tls("the recipes speak plain HTTP");
    let cluster = crate::list::resuming::start_with_deleted_event();
    run(recipes("after_retention").arg(url(&cluster, "client1")));
}

#[test]
#[ignore = "needs schemathesis"]
fn schemathesis_finds_no_answer_that_contradicts_the_description() {
    testkit::turns::heavy("it runs a load");
    let cluster = start();
    let checks = "not_a_server_error,status_code_conformance,content_type_conformance,\
                  response_headers_conformance,response_schema_conformance";
    let mut tool = python();
    tool.args(["-m", "schemathesis.cli", "--config-file"]);
    tool.arg(path("tests/python/schemathesis.toml")).current_dir(cluster.data_dir());
    tool.args(["run", &format!("{}/openapi.json", url(&cluster, "client1"))]);
    run(tool.args(["--checks", checks, "--exclude-tag", "endless"]));
}

fn start() -> Cluster {
    without_tls("the programs speak plain HTTP");
    let cluster = Cluster::machines_with(|_| {});
    cluster.wait_for_format();
    cluster
}

fn url(cluster: &Cluster, node: &str) -> String {
    format!("http://{}", address(cluster.node(node).api_port))
}

/// Returns the command that runs a scenario of `recipes.py`. It still needs the URLs.
fn recipes(scenario: &str) -> Command {
    let mut script = python();
    script.arg(path("tests/python/recipes.py")).arg(scenario).env_remove("TOKEN");
    script
}

/// Like [`recipes`], with two client nodes. The scenario may pause the process of the first.
fn recipes_that_pause_a_node(scenario: &str, cluster: &Cluster) -> Command {
    let mut script = recipes(scenario);
    script.env("NODE_PID", cluster.pid("client1").as_raw_nonzero().to_string());
    script.args(["client1", "client2"].map(|node| url(cluster, node)));
    script
}

fn python() -> Command {
    let mut python = Command::new(std::env::var("PAXOSD_PYTHON").unwrap_or("python3".to_owned()));
    python.env("PYTHONDONTWRITEBYTECODE", "1");
    python
}

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}
