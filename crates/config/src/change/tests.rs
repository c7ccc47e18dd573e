//! Tests of a running node that reads a changed file.

use super::*;
use crate::environment::Env;
use crate::schema::SECTIONS;
use crate::tests::with_new_settings;

/// A valid file. From line 3 on, each line has one node.
pub(crate) const FILE: &str = "\
cluster: {name: paxos}
nodes:
  - {name: p1, id: 1, role: proposer, host: p1, api_port: 3001, monitor_port: 8000}
  - {name: a1, id: 2, role: acceptor, host: a1, api_port: 4001, monitor_port: 8000}
  - {name: l1, id: 3, role: learner, host: l1, api_port: 5001, monitor_port: 8000}
  - {name: c1, id: 4, role: client, host: c1, api_port: 6001, monitor_port: 8000}
";

const ANOTHER: &str =
    "  - {name: n5, id: 5, role: ROLE, host: n5, api_port: 7001, monitor_port: 8000}\n";

pub(crate) fn parse(text: &str) -> Config {
    Config::parse("c.yaml".to_owned(), text.to_owned(), &Env::new()).unwrap()
}

/// Returns what the node `name` does when its file changes from `FILE` plus `more` to `changed`.
fn follow_from(more: &str, changed: &str, name: &str) -> Result<Followed, String> {
    let running = parse(&format!("{FILE}{more}"));
    let new = parse(changed);
    let me = running.named(name).unwrap();
    let new_me = new.identify(Some(name), &Env::new()).map_err(|errors| errors.to_string())?;
    running.follow(&new, me, &new_me).map_err(|errors| errors.to_string())
}

/// Returns what the proposer does when its file changes from `FILE` to `changed`.
fn follow(changed: &str) -> Result<Followed, String> {
    follow_from("", changed, "p1")
}

/// `FILE` with `from` replaced by `to`.
fn altered(from: &str, to: &str) -> String {
    assert!(FILE.contains(from), "{from}");
    FILE.replacen(from, to, 1)
}

fn taken(changed: &str) -> Vec<String> {
    let followed = follow(changed).unwrap();
    assert_eq!(followed.waiting, [""; 0], "{changed}");
    followed.taken
}

fn refusal(changed: &str) -> String {
    follow(changed).unwrap_err()
}

#[test]
fn a_file_with_the_same_settings_changes_nothing() {
    let followed = follow(&format!("# a comment\n{FILE}log: {{level: info}}\n")).unwrap();
    assert_eq!((followed.taken, followed.waiting), (Vec::new(), Vec::new()));
}

#[test]
fn settings_that_can_change_now_are_reported_with_both_values() {
    let changed = format!("{FILE}log: {{level: debug}}\nlimits: {{value_bytes: 2048}}\n");
    let followed = follow(&changed).unwrap();
    assert_eq!(followed.taken, ["limits.value_bytes: 1048576 -> 2048", "log.level: info -> debug"]);
    assert_eq!(followed.config.limits.value_bytes, 2048);
    assert_eq!(followed.config.text(), changed);
    // Without the setting, the default is used again.
    let back = follow_from("limits: {value_bytes: 2048}\n", FILE, "p1").unwrap();
    assert_eq!(back.taken, ["limits.value_bytes: 2048 -> 1048576"]);
    assert_eq!(back.config.limits.value_bytes, 1_048_576);
}

#[test]
fn settings_that_wait_for_the_next_start_keep_their_value() {
    let more = "journal: {segment_bytes: 33554432}\nlog: {level: warn, format: json}\n";
    let followed = follow(&format!("{FILE}{more}data_dir: /elsewhere\n")).unwrap();
    assert_eq!(followed.taken, ["log.level: info -> warn"]);
    assert_eq!(
        followed.waiting,
        [
            "data_dir: ./data -> /elsewhere",
            "journal.segment_bytes: 16777216 -> 33554432",
            "log.format: text -> json",
        ]
    );
    let running = parse(FILE);
    assert_eq!(followed.config.journal, running.journal);
    assert_eq!(followed.config.data_dir, running.data_dir);
    // With the old file, nothing waits any more.
    let me = running.named("p1").unwrap();
    assert_eq!(followed.config.follow(&running, me, me).unwrap().waiting, [""; 0]);
}

#[test]
fn a_change_of_a_fixed_setting_is_refused_with_its_location() {
    assert_eq!(
        refusal(&altered("name: paxos", "name: other")),
        "c.yaml:1:11: cluster.name: paxos cannot change to other, because it was fixed when the \
         cluster was formed; write paxos again"
    );
    let message = refusal(&format!("{FILE}limits:\n  session_window: 5\n  sessions_max: 7\n"));
    let locations: Vec<&str> = message.lines().filter_map(|line| line.split(": ").next()).collect();
    assert_eq!(locations, ["c.yaml:8:3", "c.yaml:9:3"], "{message}");
}

#[test]
fn a_refused_file_changes_nothing() {
    let changed = altered("name: paxos", "name: other") + "log: {level: debug}\n";
    assert!(refusal(&changed).starts_with("c.yaml:1:11: cluster.name: "));
}

#[test]
fn an_acceptor_can_be_replaced_but_no_node_changes_its_role() {
    let file = altered("a1, id: 2", "a9, id: 9").replace("host: a1", "host: a9");
    let taken = follow(&file).unwrap().taken;
    assert_eq!(taken, ["nodes: a1 (acceptor, id 2) removed", "nodes: a9 (acceptor, id 9) added"]);
    let message = refusal(&altered("role: client", "role: acceptor"));
    assert_eq!(
        message,
        "c.yaml:6:23: nodes[3].role: c1 (client, id 4) cannot change its role; write client again"
    );
}

#[test]
fn a_name_keeps_its_id() {
    let message = refusal(&altered("c1, id: 4", "c1, id: 9"));
    assert_eq!(
        message,
        "c.yaml:6:16: nodes[3].id: c1 (client, id 4) cannot get another id; write 4"
    );
}

#[test]
fn nodes_that_do_not_vote_can_be_added_and_removed() {
    for role in ["proposer", "acceptor", "learner", "client"] {
        let file = FILE.to_owned() + &ANOTHER.replace("ROLE", role);
        assert_eq!(taken(&file), [format!("nodes: n5 ({role}, id 5) added")]);
    }
    let without = FILE.lines().filter(|line| !line.contains("c1")).fold(String::new(), add_line);
    assert_eq!(taken(&without), ["nodes: c1 (client, id 4) removed"]);
    assert_eq!(follow(&without).unwrap().config.nodes.len(), 3);
}

fn add_line(text: String, line: &str) -> String {
    text + line + "\n"
}

#[test]
fn every_other_node_can_have_a_new_address() {
    let moved = altered("host: a1, api_port: 4001", "host: 10.0.0.7, api_port: 4009");
    assert_eq!(taken(&moved), ["a1.host: a1 -> 10.0.0.7", "a1.api_port: 4001 -> 4009"]);
    assert_eq!(follow(&moved).unwrap().config.named("a1").unwrap().api_port, 4009);
}

#[test]
fn a_node_uses_its_own_new_address_after_a_restart() {
    let moved = altered("host: p1, api_port: 3001", "host: elsewhere, api_port: 3009");
    let followed = follow(&moved).unwrap();
    assert_eq!(followed.taken, [""; 0]);
    assert_eq!(followed.waiting, ["p1.host: p1 -> elsewhere", "p1.api_port: 3001 -> 3009"]);
    assert_eq!(followed.config.named("p1").unwrap().api_port, 3001);
}

#[test]
fn a_node_cannot_become_another_one() {
    let message = follow_from("", &altered("c1, id: 4", "c2, id: 4"), "c1").unwrap_err();
    assert!(message.contains("c.yaml lists no node `c1`"), "{message}");
    // The name alone would make it another node.
    let swapped = altered("c1, id: 4, role: client, host: c1", "c2, id: 4, role: client, host: c2")
        + &ANOTHER.replace("n5", "c1");
    let message = follow_from("", &swapped.replace("ROLE", "client"), "c1").unwrap_err();
    assert!(
        message.contains("nodes: this node is c1 (client, id 4), and cannot become c1 (client"),
        "{message}"
    );
}

#[test]
fn a_mix_of_old_and_new_settings_must_follow_the_rules() {
    // Larger requests need larger messages and segments, but these need a restart.
    let more = "limits: {request_bytes: 33554432, frame_bytes_max: 67108864}\n\
                journal: {segment_bytes: 67108864}\nlog: {level: debug}\n";
    let followed = follow(&format!("{FILE}{more}")).unwrap();
    assert_eq!(followed.taken, [""; 0]);
    assert_eq!(followed.waiting.len(), 4, "{:?}", followed.waiting);
    let conflict = followed.conflict.unwrap().to_string();
    assert!(conflict.contains("limits.frame_bytes_max"), "{conflict}");
    assert_eq!(followed.config, parse(FILE));
}

/// Compares the manual with the shipped file. The next test compares that file with the code.
#[test]
fn the_manual_lists_every_setting_and_when_it_takes_effect() {
    use testkit::documents::{assert_same, codes, read, rows};

    const PAGE: &str = "docs/reference/configuration.md";
    const HEAD: [&str; 4] = ["section", "at once", "after a restart", "never"];
    let shipped = with_new_settings(&read("config/cluster.yaml"));
    let when = |section: &str, key: &str| {
        let mut lines = shipped.lines().skip_while(|line| *line != format!("{section}:"));
        match lines.find(|line| line.starts_with(&format!("  {key}: "))).unwrap() {
            line if line.contains("# (fixed) ") => HEAD[3],
            line if line.contains("# (restart) ") => HEAD[2],
            _ => HEAD[1],
        }
    };
    let in_code = SECTIONS.iter().flat_map(|&(section, settings)| {
        settings.iter().map(move |&(key, _)| (section, key, when(section, key)))
    });

    let page = read(PAGE);
    let mut in_table = std::collections::BTreeSet::new();
    for row in rows(&page, &HEAD) {
        for (cell, when) in row.iter().zip(HEAD).skip(1) {
            in_table.extend(codes(cell).into_iter().map(|key| (codes(row[0])[0], key, when)));
        }
    }
    assert_same(PAGE, &in_code.collect(), &in_table);
}

/// The compiler checks that each setting says when a change takes effect. This test checks that the
/// shipped file says the same.
#[test]
fn the_shipped_file_marks_the_settings_that_do_not_change_now() {
    let shipped = with_new_settings(include_str!("../../../../config/cluster.yaml"));
    // The shipped file lists nodes, but the `callers` section needs machines. The next test covers
    // that section.
    let (shipped, callers) = shipped.split_once("\ncallers:\n").unwrap();
    assert!(callers.lines().all(|line| line.contains("# (restart) ")), "{callers}");
    let running = parse(shipped);
    let me = running.named("client1").unwrap();
    for (section, settings) in SECTIONS.iter().filter(|(section, _)| *section != "callers") {
        for (key, _) in *settings {
            let setting = format!("{section}.{key}");
            let old_line = shipped
                .lines()
                .skip_while(|line| *line != format!("{section}:"))
                .find(|line| line.starts_with(&format!("  {key}: ")))
                .unwrap();
            let value = old_line.split('#').next().unwrap().trim().split(": ").nth(1).unwrap();
            let new = match value {
                "paxos" => "other".to_owned(),
                "false" => "true".to_owned(),
                "true" => "false".to_owned(),
                "3.7.5" => "3.5.17".to_owned(),
                "[]" => "[https://app.example.com]".to_owned(),
                "info" => "warn".to_owned(),
                "text" => "json".to_owned(),
                "required" => "optional".to_owned(),
                file if key.ends_with("_file") => format!("other-{file}"),
                "16777216" if *key == "segment_bytes" => "17000000".to_owned(),
                "4194304" if *key == "answer_bytes" => "5000000".to_owned(),
                number => (number.parse::<u64>().unwrap() - 1).to_string(),
            };
            let changed = shipped.replacen(old_line, &format!("  {key}: {new}"), 1);
            let new = parse(&changed);
            let followed = running.follow(&new, me, me);
            if old_line.contains("# (fixed) ") {
                assert!(followed.is_err(), "{setting}");
                continue;
            }
            let followed = followed.unwrap();
            let is_waiting = old_line.contains("# (restart) ");
            assert_eq!(followed.waiting.len(), usize::from(is_waiting), "{setting}");
            assert_eq!(followed.taken.len(), usize::from(!is_waiting), "{setting}");
        }
    }
}

#[test]
fn the_rules_of_the_callers_port_wait_for_a_restart() {
    let file = "machines: [{name: m, host: h, number: 1}]\napi: {node_key_file: k}\n";
    let rules = "separate: true, certificate_file: a, key_file: b, ca_file: c, common_names: true";
    let running = parse(file);
    let new = parse(&format!("{file}callers: {{{rules}}}"));
    let me = running.named("client1").unwrap();
    let followed = running.follow(&new, me, me).unwrap();
    assert_eq!((followed.waiting.len(), followed.taken.len()), (5, 0));
}
