//! Real programs in Python use a cluster: etcd3gw, the recipes of the manual, and schemathesis.

use std::process::Command;

use testkit::documents::path;
use testkit::ports::address;
use testkit::secured::without_tls;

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
    let cluster = start();
    // The first node is down, so each call must go on to the next one.
    let urls = ["http://127.0.0.1:1".to_owned(), url(&cluster, "client1")];
    run(python().arg(path("tests/python/recipes.py")).args(urls));
}

#[test]
#[ignore = "needs Python"]
fn the_outbox_fails_if_the_beginning_of_the_list_is_deleted() {
    without_tls("the recipes speak plain HTTP");
    let cluster = crate::list::resuming::start_with_deleted_event();
    let mut script = python();
    script.arg(path("tests/python/recipes.py")).env("RECIPES_AFTER_RETENTION", "1");
    run(script.arg(url(&cluster, "client1")));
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

fn python() -> Command {
    let mut python = Command::new(std::env::var("PAXOSD_PYTHON").unwrap_or("python3".to_owned()));
    python.env("PYTHONDONTWRITEBYTECODE", "1");
    python
}

fn run(command: &mut Command) {
    assert!(command.status().unwrap().success(), "{command:?}");
}
