//! The alert rules and the dashboard, tested with made-up metrics by `promtool`, which comes with
//! Prometheus: `PROMTOOL` names one, else the one on the path.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::process::Command;

use paxosd::config::{Config, Env, NodeConfig};
use paxosd::types::Role;
use serde_json::{Value, json};
use testkit::documents::{path, read};
use testkit::queries::{alerts, panels};

use super::configuration;
use super::set::text;

/// What is wrong from the tenth minute on, and what must be said of it.
struct Wrong {
    alert: &'static str,
    /// The beginning of some series, the node that shows them (or "" for all), and their values.
    changes: &'static [(&'static str, &'static str, &'static str)],
    /// The node that the alert names, if it names one.
    name: Option<&'static str>,
    /// Its value, as people read it.
    value: &'static str,
}

const WRONG: &[Wrong] = &[
    Wrong { alert: "PaxosdNoMetrics", changes: &[("", "", "_x50")], name: None, value: "1" },
    Wrong {
        alert: "PaxosdNoLeader",
        changes: &[("paxosd_has_leader", "", "1x10 0x50")],
        name: None,
        value: "0",
    },
    Wrong {
        alert: "PaxosdWritesFail",
        changes: &[(r#"paxosd_commands_total{result="unknown""#, "client1", "0x10 0+3000x50")],
        name: None,
        value: "20%",
    },
    Wrong {
        alert: "PaxosdQuorumAtRisk",
        changes: &[("paxosd_acceptors_missing", "proposer2", "0x10 1x50")],
        name: None,
        value: "1",
    },
    Wrong {
        alert: "PaxosdAcceptorNotVoting",
        changes: &[("paxosd_voting", "acceptor2", "1x10 0x50")],
        name: Some("acceptor2"),
        value: "0",
    },
    Wrong {
        alert: "PaxosdNodeDown",
        changes: &[(r#"paxosd_gossip_node_alive{name="client2""#, "", "1x10 0x50")],
        name: Some("client2"),
        value: "0",
    },
    Wrong {
        alert: "PaxosdLearnerBehind",
        changes: &[("paxosd_delivered_slot", "learner2", "0+60000x10 600000x50")],
        name: Some("learner2"),
        // Decided in the 38th minute, less what it had after the tenth.
        value: "1680000",
    },
    Wrong {
        alert: "PaxosdLearnerNotServing",
        changes: &[("paxosd_serving", "learner1", "1x10 0x50")],
        name: Some("learner1"),
        value: "0",
    },
    Wrong {
        alert: "PaxosdJournalNearlyFull",
        changes: &[("paxosd_journal_bytes{", "acceptor1", "16777216x10 201326592x10 214748365x40")],
        name: None,
        value: "80%",
    },
    Wrong {
        alert: "PaxosdStoreFull",
        changes: &[("paxosd_keys_full", "learner1", "0x10 1x50")],
        name: None,
        value: "1",
    },
    Wrong {
        alert: "PaxosdStoreNearlyFull",
        changes: &[("paxosd_keys_bytes{", "learner1", "790x10 800x50")],
        name: None,
        value: "80%",
    },
    Wrong {
        alert: "PaxosdDiskNearlyFull",
        changes: &[("paxosd_disk_free_bytes", "acceptor1", "210x10 150x50")],
        name: Some("acceptor1"),
        value: "85%",
    },
    Wrong {
        alert: "PaxosdDiskFull",
        changes: &[("paxosd_disk_full", "learner1", "0x10 1x50")],
        name: Some("learner1"),
        value: "",
    },
    Wrong {
        alert: "PaxosdFilesDamaged",
        changes: &[("paxosd_files_damaged", "learner2", "0x10 3x50")],
        name: Some("learner2"),
        value: "3",
    },
    Wrong {
        alert: "PaxosdDiskFailing",
        changes: &[("paxosd_disk_failing", "learner2", "0x10 1x50")],
        name: Some("learner2"),
        value: "",
    },
    Wrong {
        alert: "PaxosdDiskSlow",
        changes: &[("paxosd_disk_sync_duration_seconds_sum", "acceptor3", "0+6x10 60+1500x50")],
        name: Some("acceptor3"),
        value: "250ms",
    },
    Wrong {
        alert: "PaxosdLeaderChangesOften",
        changes: &[("paxosd_leader_changes_total", "", "1x10 1+1x50")],
        name: None,
        value: "15",
    },
    Wrong {
        alert: "PaxosdConfigRefused",
        changes: &[
            ("paxosd_config_refused", "proposer1", "0x10 1x50"),
            ("paxosd_config_refused", "client1", "0x10 1x50"),
        ],
        name: None,
        value: "2",
    },
    Wrong {
        alert: "PaxosdEditNotApplied",
        // An edit that is first rejected and then waits is one alert.
        changes: &[
            (r#"paxosd_controller_state{state="rejected""#, "", "0x10 1x15 0x35"),
            (r#"paxosd_controller_state{state="waiting""#, "", "0x26 1x34"),
        ],
        name: None,
        value: "1",
    },
    Wrong {
        alert: "PaxosdControllerDown",
        changes: &[("paxosd_controller_heartbeat_timestamp_seconds", "client1", "0+60x10 600x50")],
        name: None,
        value: "1800",
    },
    Wrong {
        alert: "PaxosdCredentialsRefused",
        changes: &[("paxosd_credentials_refused", "client1", "0x10 1x50")],
        name: None,
        value: "1",
    },
    Wrong {
        alert: "PaxosdCertificateExpires",
        // The time of these tests begins at 0.
        changes: &[
            ("paxosd_certificate_expiry", "learner1", "31536000x10 86400x50"),
            ("paxosd_certificate_renewal", "acceptor1", "69120x10 1x50"),
        ],
        name: None,
        value: "2",
    },
    Wrong {
        alert: "PaxosdSecondProcess",
        changes: &[("paxosd_twins", "proposer1", "0x10 4x50")],
        name: None,
        value: "4",
    },
    Wrong {
        alert: "PaxosdArchiveLate",
        changes: &[("paxosd_archive_complete", "learner1", "0+60x10 600x50")],
        name: None,
        value: "120",
    },
    Wrong {
        alert: "PaxosdLogLinesDropped",
        changes: &[("paxosd_log_lines_dropped_total", "client2", "0x10 0+7x50")],
        name: Some("client2"),
        value: "105",
    },
];

/// Every node restarts within an hour, and a write fails now and then.
const UPGRADE: &[(&str, &str, &str)] = &[
    (r#"paxosd_gossip_node_alive{name="acceptor1""#, "", "1x10 0x3 1x47"),
    (r#"paxosd_gossip_node_alive{name="acceptor2""#, "", "1x14 0x3 1x43"),
    ("paxosd_acceptors_missing", "proposer2", "0x10 1x3 0 1x3 0x43"),
    ("paxosd_leader_changes_total", "", "1x20 2x2 3x2 4x36"),
    (r#"paxosd_commands_total{result="unknown""#, "client1", "0+20x60"),
    ("paxosd_voting", "acceptor1", "1x10 _x2 0 1x47"),
    ("paxosd_delivered_slot", "learner1", "0+60000x30 _x3 1800000 2040000+60000x26"),
];

/// Who scrapes: it decides which labels the series get.
#[derive(Debug, Clone, Copy)]
enum Scraper {
    /// A Prometheus with one job for all nodes.
    Plain,
    /// The Prometheus Operator, as the `ServiceMonitor` tells it.
    Operator,
}

/// The series of a cluster, with the values of an hour.
struct Series(BTreeMap<String, String>);

impl Series {
    /// An hour without trouble, under a steady load.
    fn healthy(scraper: Scraper) -> Self {
        let config = Config::parse("cluster.yaml".to_owned(), configuration(), &Env::new())
            .expect("the shipped configuration is sound");
        let mut series = Self(BTreeMap::new());
        for node in &config.nodes {
            for other in config.nodes.iter().filter(|other| other.id != node.id) {
                let name = format!(r#"name="{}""#, other.name);
                series.add(scraper, node, "gossip_node_alive", &name, "1x60");
            }
            series.add_node(scraper, node);
        }
        series
    }

    fn add_node(&mut self, scraper: Scraper, node: &NodeConfig) {
        let is = |role| if node.role == role { "1x60" } else { "0x60" };
        let has = |does: bool, values| if does { values } else { "0x60" };
        let has_disk = matches!(node.role, Role::Acceptor | Role::Learner);
        let leads = node.name == "proposer2";
        let counts_slots = matches!(node.role, Role::Proposer | Role::Learner);
        let role = match scraper {
            Scraper::Plain => "role",
            // The target has a label of this name already.
            Scraper::Operator => "exported_role",
        };
        let who = format!(r#"id="{}",name="{}",{role}="{}""#, node.id, node.name, node.role);
        for (metric, labels, values) in [
            ("build_info", who.as_str(), "1x60"),
            ("has_leader", "", "1x60"),
            ("leader_changes_total", "", "1x60"),
            ("acceptors", "", has(leads, "3x60")),
            ("acceptors_missing", "", "0x60"),
            ("voting", "", is(Role::Acceptor)),
            ("serving", "", is(Role::Learner)),
            ("chosen_through_slot", "", has(counts_slots, "0+60000x60")),
            ("delivered_slot", "", has(node.role == Role::Learner, "0+60000x60")),
            ("journal_bytes", "", has(node.role == Role::Acceptor, "33554432x60")),
            ("journal_bytes_max", "", has(node.role == Role::Acceptor, "268435456x60")),
            ("keys_bytes", "", has(node.role == Role::Learner, "790x60")),
            ("keys_bytes_max", "", has(node.role == Role::Learner, "1000x60")),
            ("keys_full", "", "0x60"),
            ("disk_full", "", "0x60"),
            ("files_damaged", "", "0x60"),
            ("disk_failing", "", "0x60"),
            ("disk_free_bytes", "", has(has_disk, "210x60")),
            ("disk_size_bytes", "", has(has_disk, "1000x60")),
            ("disk_sync_duration_seconds_sum", "", has(has_disk, "0+6x60")),
            ("disk_sync_duration_seconds_count", "", has(has_disk, "0+6000x60")),
            ("commands_total", r#"result="applied""#, has(node.role == Role::Client, "0+6000x60")),
            ("commands_total", r#"result="unknown""#, "0x60"),
            ("config_refused", "", "0x60"),
            ("controller_state", r#"state="in_progress""#, "1x60"),
            ("controller_state", r#"state="waiting""#, "0x60"),
            ("controller_state", r#"state="rejected""#, "0x60"),
            ("controller_heartbeat_timestamp_seconds", "", "0x60"),
            ("credentials_refused", "", "0x60"),
            ("twins", "", "0x60"),
            ("archive_max_age_seconds", "", has(node.role == Role::Learner, "120x60")),
            ("archive_complete_timestamp_seconds", "", has(node.name == "learner1", "0+60x60")),
            ("log_lines_dropped_total", "", "0x60"),
        ] {
            self.add(scraper, node, metric, labels, values);
        }
        let (expiry, renewal) = match node.role {
            // A certificate for a day; a node of an earlier release; no TLS.
            Role::Acceptor => ("86400x60", Some("69120x60")),
            Role::Learner => ("31536000x60", None),
            Role::Proposer | Role::Client => ("0x60", Some("0x60")),
        };
        self.add(scraper, node, "certificate_expiry_timestamp_seconds", "", expiry);
        if let Some(renewal) = renewal {
            self.add(scraper, node, "certificate_renewal_timestamp_seconds", "", renewal);
        }
    }

    fn add(&mut self, scraper: Scraper, node: &NodeConfig, metric: &str, own: &str, values: &str) {
        let (name, role) = (&node.name, node.role);
        let target = match scraper {
            Scraper::Plain => format!(r#"job="paxosd",instance="{name}:8000""#),
            Scraper::Operator => format!(
                r#"job="{name}",instance="{name}:8000",namespace="paxos",app="{name}",role="{role}""#
            ),
        };
        let comma = if own.is_empty() { "" } else { "," };
        self.0.insert(format!("paxosd_{metric}{{{own}{comma}{target}}}"), values.to_owned());
    }

    /// Gives other values to some of the series; see [`Wrong::changes`].
    fn change(&mut self, changes: &[(&str, &str, &str)]) {
        for (start, node, values) in changes {
            let of_node =
                |series: &str| node.is_empty() || series.contains(&format!(r#""{node}:"#));
            let mut found = 0;
            for (series, old) in &mut self.0 {
                if series.starts_with(start) && of_node(series) {
                    // What is gone was there before.
                    let before = if values.starts_with('_') { old.as_str() } else { "" };
                    *old = before.replace("x60", "x10 ") + values;
                    found += 1;
                }
            }
            assert!(found > 0, "{start} of `{node}`: no such series");
        }
    }

    /// A test for promtool: after 40 minutes `expected` fires, and nothing else has fired.
    fn test(&self, title: &str, scraper: Scraper, expected: Option<&Wrong>) -> Value {
        let series =
            self.0.iter().map(|(series, values)| json!({"series": series, "values": values}));
        let firing = expected
            .map(|it| json!({"labels": format!(r#"{{alertname="{}"}}"#, it.alert), "value": 1}));
        let said = expected.map(|it| {
            json!({"eval_time": "40m", "alertname": it.alert, "exp_alerts": [it.said(scraper)]})
        });
        json!({
            "name": format!("{title} {scraper:?}"),
            "interval": "1m",
            "input_series": series.collect::<Vec<_>>(),
            "promql_expr_test": [{
                "expr": r#"count by (alertname) (max_over_time(ALERTS{alertstate="firing"}[40m]))"#,
                "eval_time": "40m",
                "exp_samples": firing.into_iter().collect::<Vec<_>>(),
            }],
            "alert_rule_test": said.into_iter().collect::<Vec<_>>(),
        })
    }
}

impl Wrong {
    /// The alert with its labels and with its texts as people get them.
    fn said(&self, scraper: Scraper) -> Value {
        let rules = alerts();
        let rule = rules.iter().find(|rule| rule["alert"] == self.alert);
        let rule = rule.unwrap_or_else(|| panic!("there is no alert {}", self.alert));
        let mut labels = rule["labels"].clone();
        if let Some(name) = self.name {
            labels["name"] = json!(name);
        }
        if matches!(scraper, Scraper::Operator) && self.alert != "PaxosdNoMetrics" {
            labels["namespace"] = json!("paxos");
        }
        let texts = rule["annotations"].as_object().into_iter().flatten();
        let texts = texts.map(|(key, template)| (key.clone(), json!(self.rendered(template))));
        json!({"exp_labels": labels, "exp_annotations": texts.collect::<serde_json::Map<_, _>>()})
    }

    fn rendered(&self, template: &Value) -> String {
        let template = text(template);
        let mut parts = template.split("{{ ");
        let mut rendered = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (variable, rest) = part.split_once(" }}").expect("braces are closed");
            rendered += match variable {
                "$labels.name" => self.name.expect("a text names a node, so the alert has one"),
                _ => self.value,
            };
            rendered += rest;
        }
        rendered
    }
}

/// Has promtool look at `files` (a name and a content); the first is its argument.
fn promtool(arguments: [&str; 2], files: &[(&str, Value)]) {
    let promtool = env::var("PROMTOOL").unwrap_or_else(|_| "promtool".to_owned());
    let dir = tempfile::tempdir().expect("a directory");
    for (name, content) in files {
        // What is JSON is also YAML.
        fs::write(dir.path().join(name), content.to_string()).expect("a file");
    }
    let mut command = Command::new(&promtool);
    command.args(arguments).args(files.first().map(|(name, _)| name)).current_dir(dir.path());
    let output = command.output().expect("promtool starts");
    let said = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&said));
}

/// Runs tests of the rules that are shipped.
fn test_rules(tests: &[Value]) {
    let rules = path("k8s/monitoring/alerts.yaml");
    let file = json!({"rule_files": [rules], "evaluation_interval": "1m", "tests": tests});
    promtool(["test", "rules"], &[("tests.yaml", file)]);
}

#[test]
#[ignore = "needs promtool"]
fn prometheus_accepts_the_configuration_that_the_manual_shows() {
    let page = read("docs/operate/monitoring.md");
    let block = page.split("```yaml\n").nth(1).and_then(|it| it.split("```").next()).unwrap();
    let rules = serde_yaml::from_str(&read("k8s/monitoring/alerts.yaml")).unwrap();
    let files = [
        ("prometheus.yml", serde_yaml::from_str(&block.replace("/etc/prometheus/", "")).unwrap()),
        ("paxosd-alerts.yaml", rules),
        ("paxosd-ca.crt", Value::Null),
        ("paxosd-token", Value::Null),
    ];
    promtool(["check", "config"], &files);
}

#[test]
#[ignore = "needs promtool"]
fn each_alert_fires_for_its_own_trouble_and_alone() {
    let mut tests = Vec::new();
    for scraper in [Scraper::Plain, Scraper::Operator] {
        for wrong in WRONG {
            let mut series = Series::healthy(scraper);
            series.change(wrong.changes);
            tests.push(series.test(wrong.alert, scraper, Some(wrong)));
        }
    }
    test_rules(&tests);
    let tried: Vec<&str> = WRONG.iter().map(|wrong| wrong.alert).collect();
    let there: Vec<String> = alerts().iter().map(|rule| text(&rule["alert"])).collect();
    assert_eq!(tried, there, "each alert is tried once, in the order of the file");
}

#[test]
#[ignore = "needs promtool"]
fn a_healthy_cluster_and_an_upgrade_wake_nobody() {
    let mut tests = Vec::new();
    for scraper in [Scraper::Plain, Scraper::Operator] {
        let mut series = Series::healthy(scraper);
        tests.push(series.test("healthy", scraper, None));
        series.change(UPGRADE);
        tests.push(series.test("upgrade", scraper, None));
    }
    test_rules(&tests);
}

#[test]
fn each_alert_says_how_bad_it_is_and_what_to_do() {
    for rule in alerts() {
        let (alert, annotations) = (text(&rule["alert"]), &rule["annotations"]);
        let severity = text(&rule["labels"]["severity"]);
        assert!(["critical", "warning"].contains(&severity.as_str()), "{alert}: {severity}");
        assert!(text(&annotations["summary"]).ends_with('.'), "{alert} has no summary");
        let description = text(&annotations["description"]);
        assert!(description.contains("`paxosd why`"), "{alert} does not name paxosd why");
        assert!(!annotations.to_string().contains("://"), "{alert} has a link");
    }
}

#[test]
#[ignore = "needs promtool"]
fn prometheus_understands_every_query_of_the_dashboard() {
    let queries = panels();
    assert!(queries.len() > 10, "the dashboard has only {} queries", queries.len());
    let rule = |(_, query): &(String, String)| json!({"record": "panel", "expr": query});
    // Each in a group of its own, for two equal ones are refused.
    let group = |(at, it)| json!({"name": format!("{at}"), "rules": [rule(it)]});
    let groups: Vec<Value> = queries.iter().enumerate().map(group).collect();
    promtool(["check", "rules"], &[("panels.yaml", json!({"groups": groups}))]);
}
