//! Tests the Kubernetes manifests: they agree with the configuration and with one another, and
//! follow the rules in `rules/`. Each rule is also tested with manifests that break it.

mod alerts;
mod broken;
mod burden;
mod containers;
mod generated;
mod memory;
mod overlays;
mod rules;
mod set;
mod volumes;

use std::assert_matches;

use paxosd::cli::args::{CommandLine, Subcommand};
use rules::{Flavour, complaints};
use set::Set;
use testkit::documents::{path, read};

/// The files of the base, in the order in which they are applied.
const FILES: [&str; 11] = [
    "00-namespace.yaml",
    "01-configmap.yaml",
    "02-proposers.yaml",
    "03-acceptors.yaml",
    "04-learners.yaml",
    "05-clients.yaml",
    "06-ingress.yaml",
    "07-nodeport-services.yaml",
    "08-disruption-budgets.yaml",
    "09-network-policies.yaml",
    "10-node-key.yaml",
];

/// The objects of the base.
fn base() -> Set {
    Set(FILES.iter().flat_map(|file| Set::parse(&read(&format!("k8s/base/{file}"))).0).collect())
}

/// The text of the pods' configuration, as `k8s/configmap.sh` writes it.
fn configuration() -> String {
    let text = read("config/cluster.yaml");
    let keys = "\n# What fits the pods of the learners. A section `keys` in config/cluster.yaml \
                replaces this one.\nkeys:\n  max_bytes: 603979776\n";
    if text.contains("\nkeys:") { text } else { text + keys }
}

fn none(complaints: &[String]) {
    assert!(complaints.is_empty(), "{} found:\n{}", complaints.len(), complaints.join("\n"));
}

#[test]
fn the_base_keeps_every_rule() {
    none(&complaints(&base(), Flavour::Base, &configuration()));
}

#[test]
fn kustomize_is_told_of_every_file() {
    let kustomization = Set::parse(&read("k8s/base/kustomization.yaml"));
    assert_eq!(kustomization.0[0]["resources"], serde_json::json!(FILES));
    let mut found: Vec<String> = std::fs::read_dir(path("k8s/base"))
        .expect("k8s/base is there")
        .map(|entry| entry.expect("it stays readable").file_name().to_string_lossy().into_owned())
        .filter(|name| name != "kustomization.yaml")
        .collect();
    found.sort();
    assert_eq!(found, FILES, "k8s/base holds other files than are listed");
}

#[test]
fn another_acceptor_or_learner_is_like_the_others() {
    for (file, changes) in [
        ("03-acceptors", [("acceptor3", "acceptor4"), ("4003", "4004"), ("\"6\"", "\"11\"")]),
        ("04-learners", [("learner2", "learner3"), ("5002", "5003"), ("\"8\"", "\"12\"")]),
    ] {
        let (text, new) = (read(&format!("k8s/base/{file}.yaml")), changes[0].1);
        let text = changes.iter().fold(text, |text, (old, new)| text.replace(old, new));
        let mut expected = Set::parse(&text).0;
        expected.retain(|it| it["metadata"]["name"].as_str().is_some_and(|it| it.starts_with(new)));
        // The controller leaves alone what people have made from these files.
        for object in &mut expected {
            object["metadata"]["annotations"]
                .as_object_mut()
                .map(|it| it.remove("paxosd-generated"));
        }
        assert_eq!(expected.len(), 3, "a Service, a claim and a Deployment");
        assert_eq!(Set::parse(&read(&format!("k8s/more/{new}.yaml"))).0, expected);
    }
}

#[test]
fn a_drain_leaves_a_majority_of_any_number_of_acceptors() {
    let three = Set::parse(&read("k8s/overlays/three/shared.yaml"));
    for (set, name) in [(base(), "acceptors"), (three, "machines")] {
        let budget = &set.get("PodDisruptionBudget", name).expect("a budget")["spec"];
        let percent = budget["minAvailable"].as_str().and_then(|it| it.strip_suffix('%'));
        let percent: u64 = percent.and_then(|it| it.parse().ok()).expect("a percentage");
        for count in 1..=15 {
            assert_eq!((count * percent).div_ceil(100), count / 2 + 1, "{count} {name}");
        }
    }
}

#[test]
fn backups_are_made_and_restored_by_pods_like_the_nodes() {
    let backup = Set::parse(&read("k8s/more/backup.yaml")).0;
    let job = backup.iter().find(|it| it["kind"] == "CronJob").expect("a CronJob");
    let Subcommand::Backup(made) = verb_of(&job["spec"]["jobTemplate"]) else {
        panic!("no backup")
    };
    let restore = Set::parse(&read("k8s/more/restore.yaml")).0;
    let Subcommand::Restore(restored) = verb_of(&restore[1]) else { panic!("no restore") };
    assert!(base().0.contains(&restore[0]), "the volume of a learner");
    assert_eq!(made.file, restored.file);
    assert_eq!(made.keep, Some(7));
    assert_matches!(
        verb_of(&Set::parse(&read("k8s/more/archive.yaml")).0[0]),
        Subcommand::Archive(_)
    );
}

/// What the pod of `job` does.
fn verb_of(job: &serde_json::Value) -> Subcommand {
    let pod = &job["spec"]["template"]["spec"];
    let nodes = Set::parse(&read("k8s/more/acceptor4.yaml")).0;
    let node = nodes.iter().find(|it| it["kind"] == "Deployment").expect("a Deployment");
    let node = &node["spec"]["template"]["spec"];
    assert_eq!(pod["securityContext"], node["securityContext"]);
    let (own, theirs) = (&pod["containers"][0], &node["containers"][0]);
    for same in ["image", "securityContext", "terminationMessagePolicy"] {
        assert_eq!(own[same], theirs[same], "{same}");
    }
    assert_eq!(pod["volumes"][0], node["volumes"][0], "the configuration");
    let words = own["args"].as_array().expect("arguments").iter();
    let line = std::iter::once("paxosd").chain(words.filter_map(serde_json::Value::as_str));
    CommandLine::parse_line(line).expect("the program knows them").subcommand
}

#[test]
fn the_scripts_write_what_is_there() {
    for (script, from, to) in [
        ("k8s/configmap.sh", "config/cluster.yaml", "k8s/base/01-configmap.yaml"),
        (
            "k8s/monitoring/prometheus-rule.sh",
            "k8s/monitoring/alerts.yaml",
            "k8s/monitoring/prometheus-rule.yaml",
        ),
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        for file in [script, from, to] {
            let folder = dir.path().join(file);
            let folder = folder.parent().expect("each file is in a folder");
            std::fs::create_dir_all(folder).expect("a folder");
        }
        for file in [script, from] {
            std::fs::copy(path(file), dir.path().join(file)).expect("a copy");
        }
        let output = std::process::Command::new("bash")
            .arg(dir.path().join(script))
            .output()
            .expect("bash starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let written = std::fs::read_to_string(dir.path().join(to));
        assert_eq!(written.expect("the script wrote it"), read(to), "run {script}");
    }
}
