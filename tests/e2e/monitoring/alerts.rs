//! The alert rules and the dashboard ask for what the nodes really show.

use std::collections::{BTreeMap, BTreeSet};

use paxosd::types::Role;
use testkit::queries::{alerts, panels};

use crate::Cluster;

/// Labels that Prometheus gives to whatever it scrapes, or that its owner gives.
const OF_TARGETS: [&str; 4] = ["cluster", "namespace", "job", "instance"];

/// The series of all nodes: of each metric the values of each label.
type Shown = BTreeMap<String, BTreeMap<String, BTreeSet<String>>>;

#[test]
fn every_metric_and_label_that_an_alert_or_a_panel_names_exists() {
    let cluster = Cluster::ten();
    // Outcomes and reads are shown once there were some.
    assert_eq!(cluster.client(1).send("a").unwrap().status, 200);
    assert_eq!(cluster.values("learner1").len(), 1);
    let mut shown = Shown::new();
    for name in cluster.names() {
        let text = cluster.node_caller(&name).text("/metrics").unwrap();
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            let (series, _) = line.rsplit_once(' ').unwrap();
            let (metric, labels) = selector(series);
            let known = shown.entry(metric.to_owned()).or_default();
            for (label, _, value) in labels {
                known.entry(label.to_owned()).or_default().insert(value.to_owned());
            }
        }
    }

    let rules = alerts().into_iter().map(|rule| {
        let text = |key: &str| rule[key].as_str().unwrap().to_owned();
        (text("alert"), text("expr"))
    });
    let mut named = BTreeSet::new();
    for (title, query) in rules.chain(panels()) {
        let mut labels = BTreeSet::from(OF_TARGETS);
        for (at, _) in query.match_indices("paxosd_") {
            let (metric, matchers) = selector(&query[at..]);
            let known =
                shown.get(metric).unwrap_or_else(|| panic!("{title}: no node shows {metric}"));
            for (label, operator, value) in matchers {
                if OF_TARGETS.contains(&label) {
                    continue;
                }
                let values = known.get(label);
                let values = values.unwrap_or_else(|| panic!("{title}: {metric} has no {label}"));
                let is_there = operator != "=" || values.contains(value);
                assert!(is_there, "{title}: no {metric} has {label} {value}, but {values:?}");
            }
            labels.extend(known.keys().map(String::as_str));
            named.insert(metric.to_owned());
        }
        for label in groupings(&query) {
            assert!(labels.contains(label), "{title}: nothing there has the label {label}");
        }
    }
    assert!(named.len() > 15, "only {named:?} are named");
}

#[test]
fn the_metrics_name_missing_nodes_that_are_configured() {
    let mut cluster = Cluster::ten();
    let joined = cluster.join(11, Role::Client, "client1");
    cluster.wait_healthy(&joined);
    cluster.kill9("acceptor2");
    let shows = |what: &str| {
        cluster.poll(&format!("the leader shows {what}"), || {
            let text = cluster.node_caller(&cluster.leader_now()?).text("/metrics").ok()?;
            text.lines().any(|line| line == what).then_some(text)
        })
    };
    shows("paxosd_acceptors_missing 1");
    shows("paxosd_gossip_members 10");
    let text = shows(r#"paxosd_gossip_node_alive{name="acceptor2"} 0"#);
    assert!(text.contains("\npaxosd_acceptors 3\n"), "{text}");
    assert!(text.contains("\npaxosd_gossip_node_alive{name=\"client1\"} 1\n"), "{text}");
    // A node that joined by itself may leave for good. That must not raise an alert.
    assert!(!text.contains(&format!("name=\"{joined}\"")), "{text}");
}

/// The metric at the beginning of `text`, and its labels, each with an operator and a value.
fn selector(text: &str) -> (&str, Vec<(&str, &str, &str)>) {
    let is_end = |letter: char| !(letter.is_ascii_alphanumeric() || letter == '_');
    let (metric, rest) = text.split_at(text.find(is_end).unwrap_or(text.len()));
    // A value may hold commas and braces, as the route `/values/{index}` does.
    let labels = rest.strip_prefix('{').and_then(|rest| rest.split_once("\"}"));
    let labels = labels.into_iter().flat_map(|(labels, _)| labels.split("\",")).map(|label| {
        let (name, value) = label.trim().split_once('"').unwrap();
        let (name, operator) = name.split_at(name.find(is_end).unwrap());
        (name, operator, value)
    });
    (metric, labels.collect())
}

/// The labels by which `query` groups and joins.
fn groupings(query: &str) -> impl Iterator<Item = &str> {
    let lists = ["by (", "on (", "group_left (", "group_right ("];
    let lists = lists.into_iter().flat_map(|start| query.split(start).skip(1));
    let lists = lists.map(|rest| rest.split_once(')').unwrap().0);
    lists.flat_map(|list| list.split(", ")).filter(|label| !label.is_empty())
}
