//! Tests `paxosd manifests` and `paxosd diff`, with which the manifests follow the configuration.

use std::fs;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use testkit::documents::read;

use super::rules::{Flavour, complaints};
use super::set::Set;
use super::{FILES, configuration, none};

const TLS: &str = "k8s/tls/nodes/kustomization.yaml";
const MORE: &str = "
nodes:
  - {name: acceptor4, id: 11, role: acceptor, host: acceptor4, api_port: 4004, monitor_port: 8000}
  - {name: learner3, id: 12, role: learner, host: learner3, api_port: 5003, monitor_port: 8000}
  - {name: proposer4, id: 13, role: proposer, host: proposer4, api_port: 3004, monitor_port: 8000}
  - {name: gate, id: 14, role: client, host: gate, api_port: 6003, monitor_port: 8000}
";

#[test]
fn the_base_is_the_output_for_the_shipped_file_however_it_was_saved() {
    let shipped = read("config/cluster.yaml");
    let windows = format!("\u{feff}{}", shipped.trim_end().replace('\n', "\r\n"));
    for text in [shipped.clone(), windows, shipped.replace('\n', "\r")] {
        let project = Project::new();
        let (code, said) = project.generate(&text, "");
        assert_eq!((code, said.lines().count()), (0, 9), "{said}");
        for file in said.lines().map(|line| line.trim_start_matches("wrote ")) {
            assert!(project.read(file) == read(file), "{file} is old: run `paxosd manifests`");
        }
        project.write(TLS, &format!("\u{feff}{}", project.read(TLS)));
        assert_eq!(project.generate(&text, ""), (0, String::new()));
    }
}

#[test]
fn more_nodes_of_each_role_keep_every_rule() {
    let (project, text) = (Project::new(), configuration().replace("\nnodes:\n", MORE));
    assert_eq!(project.generate(&text, "").0, 0);
    let check = |set: &Set| {
        let mut found = complaints(set, Flavour::Base, &text);
        // Only the default must fit into a small Minikube.
        found.retain(|complaint| !complaint.starts_with("all pods: ask for"));
        none(&found);
    };
    check(&project.base());

    assert_eq!(project.generate(&text, "--except acceptor4").0, 0);
    let mut set = project.base();
    let mut by_hand = Set::parse(&read("k8s/more/acceptor4.yaml")).0;
    // This mark is the only difference from a generated Deployment.
    by_hand[2]["metadata"]["annotations"]["paxosd-generated"] = "true".into();
    set.0.extend(by_hand);
    check(&set);
    assert!(["acceptor4-tls", "gate-tls"].iter().all(|it| project.read(TLS).contains(it)));
}

#[test]
fn no_budget_blocks_every_drain() {
    let project = Project::new();
    let is_kept = |line: &&str| !line.starts_with("  - {name: ") || line.contains("001, ");
    let text: String = configuration().split_inclusive('\n').filter(is_kept).collect();
    assert_eq!(project.generate(&text, "").0, 0);
    let set = project.base();
    let demands: Vec<_> =
        set.of("PodDisruptionBudget").map(|budget| &budget["spec"]["minAvailable"]).collect();
    assert_eq!(demands, [0; 4].map(Value::from).each_ref());
}

#[test]
fn no_gitops_tool_prunes_a_member_or_its_data() {
    let has_data = |object: &&Value| {
        let labels = &object["metadata"]["labels"];
        labels["app"].is_string() && (labels["role"] == "acceptor" || labels["role"] == "learner")
    };
    let Set(objects) = super::base();
    assert_eq!(objects.iter().filter(has_data).count(), 15);
    for object in objects.iter().filter(has_data) {
        let annotations = &object["metadata"]["annotations"];
        let argo = annotations["argocd.argoproj.io/sync-options"].as_str().unwrap_or_default();
        assert!(argo.contains("Prune=false"), "{object}");
        assert_eq!(annotations["kustomize.toolkit.fluxcd.io/prune"], "disabled", "{object}");
    }
}

#[test]
fn an_edit_by_hand_is_never_overwritten() {
    let (project, file) = (Project::new(), "k8s/base/04-learners.yaml");
    project.generate(&configuration(), "");
    project.write(file, &project.read(file).replace("5Gi", "9Gi"));
    assert_eq!(project.generate(&configuration().replace("level: info", "level: warn"), "").0, 0);
    let (code, said) = project.generate(&configuration().replace("\nnodes:\n", MORE), "");
    assert!(code == 4 && said.contains(file) && !said.contains("wrote"), "{said}");
    assert!(project.read(file).contains("9Gi"));
}

#[test]
fn what_cannot_run_in_pods_is_refused() {
    for (old, new, advice) in [
        ("host: learner2", "host: lerner2", "write `host: learner2`"),
        ("learner2", "2nd", "with a letter"),
        ("learner2", "client-services", "reserved"),
        ("# listen_address", "listen_address", "remove `listen_address`"),
        ("heartbeat_ms:", "hartbeat_ms:", "did you mean"),
    ] {
        let (code, said) = Project::new().generate(&configuration().replace(old, new), "");
        assert!(code == 1 && said.contains(advice), "{said}");
    }
}

#[test]
fn keys_without_a_limit_get_a_warning() {
    let text = read("config/cluster.yaml") + "keys: {history_minutes: 9}\n";
    let (code, said) = Project::new().generate(&text, "");
    assert!(code == 0 && said.contains("set keys.max_bytes"), "{said}");
}

#[test]
fn diff_says_what_an_edit_does() {
    let project = Project::new();
    project.write("old.yaml", &read("k8s/base/01-configmap.yaml"));
    for (old, new, code, beginning) in [
        ("# How", "# So", 0, "nothing changes"),
        ("level: info", "level: warn", 0, "set log.level: info -> warn\n."),
        ("format: text", "format: json", 0, "set log.format: text -> json\nrestart proposer1\n"),
        ("6002", "6009", 0, "set client2.api_port: 6002 -> 6009\nmove client2\n."),
        ("  - {name: client2", "#", 0, "remove client2\n."),
        ("\nnodes:\n", MORE, 0, "add acceptor4\nadd learner3\nadd proposer4\nadd gate\n."),
        ("name: paxos ", "name: other ", 4, "paxosd: running nodes would refuse"),
        ("id: 10", "id: 20", 4, "paxosd: running nodes would refuse"),
        ("client2", "client3", 4, "paxosd: running nodes would refuse"),
    ] {
        project.write("new.yaml", &configuration().replace(old, new));
        let (exit, said) = project.run("diff old.yaml new.yaml");
        assert!(exit == code && format!("{said}.").starts_with(beginning), "{new}: {said}");
    }
}

#[test]
fn the_build_of_the_image_gets_no_file_of_the_user() {
    let rules = read(".dockerignore");
    assert!(rules.contains("\n*\n") && !rules.contains("!config"), "{rules}");
    // The CLI's sources have a folder `config` too, which is not the user's.
    let script = read("scripts/optimize.sh").replace("crates/cli/src/connect/config/", "");
    assert!(!script.contains("config/"));
}

/// A directory in which the commands run.
struct Project(TempDir);

impl Project {
    fn new() -> Self {
        Self(TempDir::new().expect("a directory"))
    }

    fn generate(&self, config: &str, options: &str) -> (i32, String) {
        self.write("cluster.yaml", config);
        self.run(&format!("manifests --config cluster.yaml {options}"))
    }

    /// The exit code and all output.
    fn run(&self, line: &str) -> (i32, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_paxosd"));
        let output = command.args(line.split_whitespace()).current_dir(&self.0).output();
        let output = output.expect("it starts");
        let said = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        (output.status.code().expect("an exit code"), said)
    }

    /// The generated objects, and those of the repository that depend on no node.
    fn base(&self) -> Set {
        let text = |file| fs::read_to_string(self.0.path().join(&file)).map_err(|_| file);
        let texts = FILES.map(|it| text(format!("k8s/base/{it}")).unwrap_or_else(|it| read(&it)));
        Set(texts.iter().flat_map(|text| Set::parse(text).0).collect())
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path().join(file)).expect("the file is there")
    }

    fn write(&self, file: &str, text: &str) {
        fs::write(self.0.path().join(file), text).expect("the directory is writable");
    }
}
