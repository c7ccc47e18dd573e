//! Callers that are known by a certificate or limited to prefixes, and callers that lose rights.

mod audit;
mod certificates;
mod file;
mod idempotency;
mod limited_events;
mod passwords;
mod prefixes;
mod queries;
mod removal;
mod shares;
mod transactions;
mod users;
pub(crate) mod users_of_etcd;

use std::fs;
use std::process::{Command, Output};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use paxosd::config::Config;
use paxosd::http::access::Entry;
use serde_json::Value;
use testkit::secured::{ask_for_tokens, without_tls};

use crate::Cluster;
use crate::support::raw::{self, Raw};

/// The rights of two teams. The token of each is its name.
const TEAM_A: (&str, &str) = ("a", "may: [read, write], prefixes: [a/], read_prefixes: [shared/]");
const TEAM_B: (&str, &str) = ("b", "may: [read, write], prefixes: [b]");

/// A cluster in one process and without TLS, whose token file also has these `callers`.
fn cluster_of(callers: &[(&str, &str)]) -> Cluster {
    without_tls("the callers here show tokens of their own");
    let mut cluster = prepare(ask_for_tokens);
    set_callers(&cluster, callers);
    start_together(&mut cluster);
    cluster
}

/// One node of each role, of which none runs yet.
fn prepare(change: impl FnOnce(&mut Config)) -> Cluster {
    Cluster::prepare(|config| {
        config.nodes.retain(|node| node.name.ends_with('1'));
        change(config);
    })
}

fn start_together(cluster: &mut Cluster) {
    cluster.start_processes(&[cluster.names().join(",")]);
    cluster.wait_for_format();
}

/// Replaces all entries in the token file but that of the test kit.
fn set_callers(cluster: &Cluster, callers: &[(&str, &str)]) {
    let file = &cluster.config.api.tokens_file;
    let mut lines = vec![fs::read_to_string(file).unwrap().lines().next().unwrap().to_owned()];
    for (name, rights) in callers {
        lines.push(format!("- {{name: {name}, sha256: '{}', {rights}}}", Entry::hash_of(name)));
    }
    fs::write(format!("{file}.new"), lines.join("\n")).unwrap();
    fs::rename(format!("{file}.new"), file).unwrap();
}

/// Makes a call such as `GET /keys` with a token.
fn ask(port: u16, token: &str, call: &str, body: &Value) -> Raw {
    let (method, path) = call.split_once(' ').unwrap();
    let headers = [&*format!("authorization: Bearer {token}"), "content-type: application/json"];
    let body = if body.is_null() { String::new() } else { body.to_string() };
    raw::call(port, method, path, &headers, body.as_bytes())
}

/// Runs a command with the configuration of `cluster`.
fn paxosd(cluster: &Cluster, line: &str, variables: &[(&str, &str)]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
    command.args(line.split(' ')).current_dir(cluster.data_dir());
    command.env("PAXOSD_CONFIG", cluster.config_file()).envs(variables.iter().copied());
    command.output().unwrap()
}

pub(crate) fn base64(text: &str) -> String {
    STANDARD.encode(text)
}
