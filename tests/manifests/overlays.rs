//! Tests the overlays as `kubectl kustomize` renders them. This needs kubectl 1.21 or newer: the
//! one that `KUBECTL` names, or the one on the path.

use std::env;
use std::process::{Command, Output};

use serde_json::Value;
use testkit::documents::path;

use super::rules::{Flavour, complaints};
use super::set::{Set, text};
use super::{base, configuration, none};

/// The oldest kubectl that knows the overlays' language, as the second number of its version.
const MINOR_LEAST: u32 = 21;

/// The objects that kubectl makes of `folder`.
fn rendered(folder: &str) -> Set {
    let kubectl = env::var("KUBECTL").unwrap_or_else(|_| "kubectl".to_owned());
    assert_eq!(check_version(&kubectl), Ok(()));
    let Output { status, stdout, stderr } =
        Command::new(&kubectl).arg("kustomize").arg(path(folder)).output().expect("it starts");
    let said = String::from_utf8_lossy(&stderr);
    assert!(status.success(), "{kubectl} kustomize {folder}: {said}");
    assert_eq!(said, "", "{kubectl} kustomize {folder} warns");
    Set::parse(&String::from_utf8_lossy(&stdout))
}

/// Why `kubectl` will not do, if so.
fn check_version(kubectl: &str) -> Result<(), String> {
    let output = Command::new(kubectl)
        .args(["version", "--client", "--output=json"])
        .output()
        .map_err(|error| format!("{kubectl} does not start: {error}"))?;
    let version: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    let minor = text(&version["clientVersion"]["minor"]);
    // Some distributors write 32+.
    match minor.trim_end_matches('+').parse::<u32>() {
        Ok(minor) if minor >= MINOR_LEAST => Ok(()),
        _ => Err(format!("{kubectl} is of 1.{minor}, and 1.{MINOR_LEAST} is needed")),
    }
}

#[test]
#[ignore = "needs kubectl"]
fn every_overlay_keeps_every_rule() {
    for (folder, flavour) in [
        ("k8s/base", Flavour::Base),
        ("k8s/overlays/minikube", Flavour::Minikube),
        ("k8s/overlays/minikube-tls", Flavour::MinikubeTls),
        ("k8s/overlays/production", Flavour::Production),
    ] {
        let set = rendered(folder);
        let found = complaints(&set, flavour, &configuration());
        none(&found.iter().map(|complaint| format!("{folder}: {complaint}")).collect::<Vec<_>>());
    }
}

#[test]
#[ignore = "needs kubectl"]
fn a_component_keeps_the_released_sizes_of_the_volumes() {
    let dir = tempfile::tempdir().expect("a directory");
    // kustomize takes only relative paths.
    std::os::unix::fs::symlink(path("k8s"), dir.path().join("k8s")).expect("a link");
    for (overlay, expected) in [("minikube", &[1, 1, 1, 4, 4][..]), ("three", &[5, 5, 5])] {
        let text =
            format!("resources: [k8s/overlays/{overlay}]\ncomponents: [k8s/smaller-volumes]");
        std::fs::write(dir.path().join("kustomization.yaml"), text).expect("a file");
        let set = rendered(dir.path().to_str().expect("a path in UTF-8"));
        let claims = set.of("PersistentVolumeClaim");
        let sizes: Vec<u64> = claims.map(|claim| super::volumes::size(claim) >> 30).collect();
        assert_eq!(sizes, expected, "{overlay}");
    }
}

#[test]
#[ignore = "needs kubectl"]
fn the_controller_gets_the_image_and_the_namespace_of_its_overlay_and_cannot_delete_data() {
    let dir = tempfile::tempdir().expect("a directory");
    std::os::unix::fs::symlink(path("k8s"), dir.path().join("k8s")).expect("a link");
    let overlay = "resources: [k8s/base]\ncomponents: [k8s/controller, k8s/tls]\nnamespace: other\n\
                   images: [{name: paxos-node, newTag: v7}]";
    std::fs::write(dir.path().join("kustomization.yaml"), overlay).expect("a file");
    let set = rendered(dir.path().to_str().expect("a path in UTF-8"));
    assert_eq!(set.of("Deployment").count(), 10);
    let controller = set.get("StatefulSet", "paxos-controller").expect("the controller");
    assert_eq!(controller["metadata"]["namespace"], "other");
    let pod = &controller["spec"]["template"];
    assert_eq!(pod["spec"]["containers"][0]["image"], "paxos-node:v7");
    assert_eq!(pod["metadata"]["labels"]["role"], Value::Null);
    let role = set.get("Role", "paxos-controller").expect("its Role");
    let rules = role["rules"].as_array().expect("rules").iter();
    let of_claims = rules.filter(|rule| rule["resources"].to_string().contains("volumeclaims"));
    let verbs: Vec<String> = of_claims.map(|rule| rule["verbs"].to_string()).collect();
    assert_eq!(verbs, [r#"["list","create"]"#]);
}

#[test]
#[ignore = "needs kubectl"]
fn kustomize_leaves_the_base_as_it_is() {
    let set = rendered("k8s/base");
    let sorted = |Set(objects): Set| {
        let mut texts: Vec<String> = objects.iter().map(ToString::to_string).collect();
        texts.sort();
        texts
    };
    assert_eq!(sorted(set), sorted(base()));
}
