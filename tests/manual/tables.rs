//! Compares the manual's tables of errors, alerts, commands and exit codes with the code. Unit
//! tests beside the code do the same for metrics, rights and settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;

use hyper::StatusCode;
use paxosd::cli::args::CommandLine;
use serde_yaml::Value;
use testkit::documents::{assert_same, codes, path, read, rows, source_folders};

/// The file with the constructors of `Problem`.
const PROBLEM: &str = "crates/http/src/problem.rs";

/// The calls of a constructor whose `error` is no literal: the file, the status, and the texts that
/// the call can have. A new call of this kind needs a line.
const COMPUTED: &[(&str, u16, &[&str])] = &[
    ("crates/api/src/admin/members.rs", 422, &["There is no …"]),
    (
        "crates/api/src/admin/members.rs",
        504,
        &["This proposer no longer leads", "The change is not over yet"],
    ),
    ("crates/api/src/kv/writes.rs", 400, &["Bad If-Match", "Bad If-None-Match"]),
    (
        "crates/cli/src/services/waiting_ports.rs",
        503,
        &["This machine waits to join its cluster", "This machine waits to take over from etcd"],
    ),
    ("crates/http/src/body/strict.rs", 400, &["Malformed JSON", "Unexpected JSON"]),
    // It names a wrong header of another node.
    ("crates/http/src/link/inbound.rs", 400, &[]),
    ("crates/node/src/client/problem.rs", 422, &["Idempotency-Key used with another value"]),
    ("crates/node/src/client/problem.rs", 429, &["The leader's queue is full"]),
    ("crates/node/src/client/problem.rs", 503, &["A learner's answer cannot be read"]),
    ("crates/node/src/client/problem.rs", 503, &["The node is stopping"]),
];

#[test]
fn the_manual_lists_every_error_with_its_status() {
    const PAGE: &str = "docs/reference/errors.md";
    let (mut in_code, mut computed) = (BTreeSet::new(), Vec::new());
    for (file, status, error) in errors() {
        match error {
            Some(error) => in_code.extend([(status, error)]),
            None if file == PROBLEM => {}
            None => computed.push((file, status)),
        }
    }
    computed.sort();
    let known: Vec<_> = COMPUTED.iter().map(|it| (it.0.to_owned(), it.1)).collect();
    assert_eq!(computed, known, "COMPUTED must list each error whose text is no literal");
    for (_, status, errors) in COMPUTED {
        in_code.extend(errors.iter().map(|&error| (*status, error.to_owned())));
    }

    let page = read(PAGE);
    let mut in_table = BTreeSet::new();
    for row in rows(&page, &["status", "`error`"]) {
        let [status, errors, ..] = row[..] else { panic!("{row:?}") };
        let status: u16 = status.parse().unwrap();
        in_table.extend(codes(errors).into_iter().map(|error| (status, error.to_owned())));
    }
    assert_same(PAGE, &in_code, &in_table);
}

#[test]
fn the_manual_lists_every_alert_with_its_severity() {
    const PAGE: &str = "docs/operate/monitoring.md";
    let file: Value = serde_yaml::from_str(&read("k8s/monitoring/alerts.yaml")).unwrap();
    let list = |value: &Value, key| value.get(key).unwrap().as_sequence().unwrap().clone();
    let rules: Vec<Value> = list(&file, "groups").iter().flat_map(|it| list(it, "rules")).collect();
    let in_code = rules.iter().filter_map(|rule| {
        let severity = rule.get("labels").and_then(|labels| labels.get("severity")?.as_str());
        Some((rule.get("alert")?.as_str()?, severity))
    });

    let page = read(PAGE);
    let rows = rows(&page, &["alert", "severity", "it fires when"]);
    for row in &rows {
        assert!(row.get(2).is_some_and(|it| !it.is_empty()), "{PAGE} does not explain {row:?}");
    }
    let in_table =
        rows.iter().filter_map(|row| Some((row.first()?.trim_matches('`'), row.get(1).copied())));
    assert_same(PAGE, &in_code.collect(), &in_table.collect());
}

#[test]
fn the_manual_lists_every_command() {
    const PAGE: &str = "docs/reference/cli.md";
    let cli = CommandLine::definition();
    let in_code = cli.get_subcommands().filter(|it| !it.is_hide_set()).map(clap::Command::get_name);

    let page = read(PAGE);
    let rows = rows(&page, &["command", "what it does", "frequent options"]);
    let in_table = rows.iter().filter_map(|row| row.first()?.trim_matches('`').split(' ').nth(1));
    assert_same(PAGE, &in_code.collect(), &in_table.collect());
}

#[test]
fn the_manual_lists_every_exit_code() {
    const PAGE: &str = "docs/reference/cli.md";
    let number = |text: &str| text.split_whitespace().next()?.parse::<u8>().ok();
    let help = CommandLine::definition().get_after_long_help().unwrap().to_string();
    let in_code = help.split_once("Exit codes:").unwrap().1.lines().filter_map(number);

    let page = read(PAGE);
    let rows = rows(&page, &["code", "meaning"]);
    let in_table = rows.iter().filter_map(|row| number(row.first()?));
    assert_same(PAGE, &in_code.collect(), &in_table.collect());
}

/// Each place that creates a `Problem`: its file, its status, and its `error` if that is a literal.
fn errors() -> Vec<(String, u16, Option<String>)> {
    let constructors = constructors();
    let mut found = Vec::new();
    // The client has a `Problem` of its own, which it only reads.
    let folders = source_folders().filter(|it| it != "crates/client/src");
    for file in folders.flat_map(|it| sources(&it)) {
        let source = shipped(&file);
        let owner = if file == PROBLEM { "Self::" } else { "Problem::" };
        for call in source.split(owner).skip(1) {
            let Some((name, arguments)) = call.split_once('(') else { continue };
            if name == "new" {
                let (status, error) = new(arguments);
                found.push((file.clone(), status, error));
            } else if let Some(&status) = constructors.get(name) {
                found.push((file.clone(), status, literal(arguments)));
            }
        }
    }
    found
}

/// The constructors that take the `error` from their caller, with their statuses.
fn constructors() -> BTreeMap<String, u16> {
    let constructor = |function: &str| {
        let (name, rest) = function.split_once('(')?;
        let (status, error) = new(rest.split_once("Self::new(")?.1);
        error.is_none().then(|| (name.to_owned(), status))
    };
    shipped(PROBLEM).split("pub fn ").skip(1).filter_map(constructor).collect()
}

/// The status and the `error` in the arguments of `Problem::new`.
fn new(arguments: &str) -> (u16, Option<String>) {
    let mut arguments = arguments.splitn(4, ',');
    let name = arguments.next().unwrap().trim().trim_start_matches("StatusCode::");
    let is_named = |status: &u16| {
        let reason = StatusCode::from_u16(*status).unwrap().canonical_reason();
        reason.is_some_and(|reason| reason.to_uppercase().replace(' ', "_") == name)
    };
    let status = (400..600).find(is_named).unwrap_or_else(|| panic!("no status is called {name}"));
    (status, literal(arguments.nth(2).unwrap()))
}

/// The string literal with which `source` begins.
fn literal(source: &str) -> Option<String> {
    Some(source.trim_start().strip_prefix('"')?.split('"').next()?.to_owned())
}

/// The source of `file` without its tests.
fn shipped(file: &str) -> String {
    read(file).split("#[cfg(test)]\nmod tests {").next().unwrap().to_owned()
}

fn sources(folder: &str) -> Vec<String> {
    let mut files = Vec::new();
    for entry in fs::read_dir(path(folder)).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        match name.split_once('.').unwrap_or((&name, "")) {
            ("tests" | "fixture", _) => {}
            (_, "") => files.extend(sources(&format!("{folder}/{name}"))),
            (_, "rs") => files.push(format!("{folder}/{name}")),
            _ => {}
        }
    }
    files
}
