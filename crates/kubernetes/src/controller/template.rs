//! Derives the objects of a new node from those of the other nodes of its role.
//!
//! The running objects have everything that an overlay has added, such as the storage class, the
//! resources and the TLS settings. So a new node is a copy with its own name, id, ports and Secret.
//! The copy lacks what Kubernetes has assigned to the original, and the marks by which a GitOps
//! tool would take it for its own object and prune it.

use paxosd_config::NodeConfig;
use serde_json::{Value, json};

use super::round::{FIRST_CLAIM_ANNOTATION, RESTARTED_FOR_ANNOTATION};
use crate::actions::RESTARTED_AT_ANNOTATION;
use crate::json::{
    annotation, array_at_mut, first_difference, kind_of, remove_fields, set, text_at, value_at,
};
use crate::{IMAGE_ANNOTATION, LAST_APPLIED_ANNOTATION, SOURCE_ANNOTATION};

/// The annotations that a copy inherits, but in which the originals may differ. Without the first,
/// a later run of the script could not remove a field from the new object.
const UNCOMPARED_ANNOTATIONS: [&str; 3] =
    [LAST_APPLIED_ANNOTATION, IMAGE_ANNOTATION, SOURCE_ANNOTATION];

/// The beginnings of the labels and annotations that belong to the original object alone.
const UNINHERITED_PREFIXES: [&str; 17] = [
    // The history of the object, and the binding of a claim.
    FIRST_CLAIM_ANNOTATION,
    "deployment.kubernetes.io/",
    "kubernetes.io/change-cause",
    "pv.kubernetes.io/",
    "volume.kubernetes.io/",
    "volume.beta.kubernetes.io/storage-provisioner",
    "cloud.google.com/neg-status",
    // The marks of the tools that prune.
    "app.kubernetes.io/instance",
    "applyset.kubernetes.io/",
    "argocd.argoproj.io/instance",
    "argocd.argoproj.io/installation-id",
    "argocd.argoproj.io/tracking-id",
    "config.k8s.io/owning-inventory",
    "helm.toolkit.fluxcd.io/name",
    "kapp.k14s.io/",
    "kustomize.toolkit.fluxcd.io/name",
    "meta.helm.sh/",
];

/// The originals do not agree, so it is unknown which of them the new node should resemble.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("the {kind} objects of {one} and {other} differ in `{field}`")]
pub(super) struct Disagreement {
    kind: String,
    one: String,
    other: String,
    field: String,
}

/// Returns the object of the node `new`, or `None` if there is no original. `originals` are the
/// objects of one kind, each with the name of its node.
pub(super) fn derive(
    originals: &[(&str, &Value)],
    new: &NodeConfig,
) -> Result<Option<Value>, Disagreement> {
    let mut copies = originals.iter().map(|(name, object)| (name, copy_for(object, name, new)));
    let Some((first_name, first)) = copies.next() else { return Ok(None) };
    let comparable = |copy: &Value| {
        let mut copy = copy.clone();
        let is_uncompared = |key: &str| UNCOMPARED_ANNOTATIONS.contains(&key);
        remove_fields(&mut copy, "/metadata/annotations", is_uncompared);
        copy
    };
    for (name, copy) in copies {
        if let Some(field) = first_difference(&comparable(&first), &comparable(&copy)) {
            return Err(Disagreement {
                kind: kind_of(&first).to_owned(),
                one: (*first_name).to_owned(),
                other: (*name).to_owned(),
                field: field.trim_start_matches('.').to_owned(),
            });
        }
    }
    Ok(Some(first))
}

/// Replaces each occurrence of the name `old` in `text` that is not part of a longer word.
pub(super) fn replace_name(text: &str, old: &str, new: &str) -> String {
    let is_boundary = |letter: Option<char>| letter.is_none_or(|it| !it.is_ascii_alphanumeric());
    let mut result = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once(old) {
        result.push_str(before);
        let is_word = is_boundary(result.chars().next_back()) && is_boundary(after.chars().next());
        result.push_str(if is_word { new } else { old });
        rest = after;
    }
    result + rest
}

/// Returns `original`, which belongs to the node `old`, as it would be for the node `new`.
fn copy_for(original: &Value, old: &str, new: &NodeConfig) -> Value {
    let mut copy = json!({
        "apiVersion": value_at(original, "/apiVersion"),
        "kind": kind_of(original),
        "metadata": {"name": value_at(original, "/metadata/name")},
        "spec": value_at(original, "/spec"),
    });
    for key in ["labels", "annotations"] {
        let fields = value_at(original, "/metadata").get(key).and_then(Value::as_object);
        let mut fields = fields.cloned().unwrap_or_default();
        fields.retain(|key, _| !UNINHERITED_PREFIXES.iter().any(|prefix| key.starts_with(prefix)));
        set(&mut copy, &["metadata", key], fields);
    }
    rename(&mut copy, "/metadata/name", old, new);
    relabel(&mut copy, old, new);
    match kind_of(original) {
        "Deployment" => adapt_deployment(&mut copy, old, new),
        "Service" => adapt_service(&mut copy, new),
        // A claim that names a volume or a source would get the data of the original.
        _ => remove_fields(&mut copy, "/spec", |key| {
            ["volumeName", "dataSource", "dataSourceRef"].contains(&key)
        }),
    }
    let last_applied = annotation(original, LAST_APPLIED_ANNOTATION);
    if let Some(Ok(last_applied)) = last_applied.map(serde_json::from_str::<Value>) {
        let text = copy_for(&last_applied, old, new).to_string();
        set(&mut copy, &["metadata", "annotations", LAST_APPLIED_ANNOTATION], text);
    }
    copy
}

fn adapt_deployment(deployment: &mut Value, old: &str, new: &NodeConfig) {
    set(deployment, &["spec", "replicas"], 1);
    remove_fields(deployment, "/spec", |key| key == "paused");
    remove_fields(deployment, "/spec/template/metadata/annotations", |key| {
        key == RESTARTED_AT_ANNOTATION || key == RESTARTED_FOR_ANNOTATION
    });
    if *value_at(deployment, "/spec/template/metadata/annotations") == json!({}) {
        remove_fields(deployment, "/spec/template/metadata", |key| key == "annotations");
    }
    for volume in array_at_mut(deployment, "/spec/template/spec/volumes") {
        rename(volume, "/persistentVolumeClaim/claimName", old, new);
        rename(volume, "/secret/secretName", old, new);
    }
    for container in array_at_mut(deployment, "/spec/template/spec/containers") {
        for variable in array_at_mut(container, "/env") {
            match text_at(variable, "/name") {
                "PAXOSD_NAME" => rename(variable, "/value", old, new),
                "NODE_ID" => set(variable, &["value"], new.id.to_string()),
                "PORT" => set(variable, &["value"], new.api_port.to_string()),
                _ => {}
            }
        }
        for port in array_at_mut(container, "/ports") {
            set_port(port, "containerPort", new);
        }
    }
}

fn adapt_service(service: &mut Value, new: &NodeConfig) {
    let is_headless = text_at(service, "/spec/clusterIP") == "None";
    remove_fields(service, "/spec", |key| {
        key == "healthCheckNodePort" || key.starts_with("clusterIP") && !is_headless
    });
    for port in array_at_mut(service, "/spec/ports") {
        remove_fields(port, "", |key| key == "nodePort");
        set_port(port, "port", new);
        set_port(port, "targetPort", new);
    }
}

/// If `port` is named `api` or `monitor` and its field `key` is a number, sets that field to the
/// port of `new`.
fn set_port(port: &mut Value, key: &str, new: &NodeConfig) {
    let number = match text_at(port, "/name") {
        "api" => new.api_port,
        "monitor" => new.monitor_port,
        _ => return,
    };
    if port.get(key).is_some_and(Value::is_number) {
        set(port, &[key], number);
    }
}

/// Replaces the name `old` in the text at `pointer`.
fn rename(value: &mut Value, pointer: &str, old: &str, new: &NodeConfig) {
    if let Some(Value::String(text)) = value.pointer_mut(pointer) {
        *text = replace_name(text, old, &new.name);
    }
}

/// Replaces each label and selector whose value is the name `old`. A node may be named like its
/// role, so the label `role` stays.
fn relabel(object: &mut Value, old: &str, new: &NodeConfig) {
    let places = [
        "/metadata/labels",
        "/spec/selector",
        "/spec/selector/matchLabels",
        "/spec/template/metadata/labels",
    ];
    for pointer in places {
        let labels = object.pointer_mut(pointer).and_then(Value::as_object_mut);
        for (key, value) in labels.into_iter().flatten() {
            if key != "role" && value == old {
                *value = new.name.as_str().into();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{base_with_file, node, shipped_file};

    #[test]
    fn the_copy_is_what_the_manifests_have_for_that_node() {
        let base = base_with_file(&shipped_file());
        for (kind, suffix) in
            [("Deployment", ""), ("Service", ""), ("PersistentVolumeClaim", "-data")]
        {
            let get = |name: &str| base.get(kind, &format!("{name}{suffix}")).unwrap();
            let originals = [("acceptor1", get("acceptor1")), ("acceptor2", get("acceptor2"))];
            let mut expected = get("acceptor3").clone();
            remove_fields(&mut expected, "/metadata", |key| key == "namespace");
            assert_eq!(derive(&originals, &node("acceptor3")), Ok(Some(expected)));
        }
    }

    #[test]
    fn the_copy_lacks_what_belongs_to_the_original() {
        let claim = json!({
            "kind": "PersistentVolumeClaim",
            "metadata": {
                "name": "learner1-data",
                "uid": "1",
                "labels": {"app": "learner1", "kustomize.toolkit.fluxcd.io/name": "paxos"},
                "annotations": {
                    "pv.kubernetes.io/bind-completed": "yes",
                    "argocd.argoproj.io/tracking-id": "paxos",
                    "kustomize.toolkit.fluxcd.io/prune": "disabled",
                    LAST_APPLIED_ANNOTATION: r#"{"metadata":{"name":"learner1-data"}}"#,
                },
            },
            "spec": {"volumeName": "pv", "dataSource": {}, "storageClassName": "fast"},
            "status": {},
        });
        let copy = derive(&[("learner1", &claim)], &node("learner2")).unwrap().unwrap();
        assert_eq!(*value_at(&copy, "/spec"), json!({"storageClassName": "fast"}));
        let text = copy.to_string();
        for gone in ["learner1", "uid", "bind-completed", "tracking-id", "io/name", "status"] {
            assert!(!text.contains(gone), "{gone}: {text}");
        }
        assert!(text.contains("prune") && text.matches("learner2-data").count() == 2, "{text}");
    }

    #[test]
    fn a_difference_is_named_unless_it_comes_from_scaling_or_restarting() {
        let base = base_with_file(&shipped_file());
        let first = base.get("Deployment", "client1").unwrap();
        let mut second = base.get("Deployment", "client2").unwrap().clone();
        set(&mut second, &["spec", "replicas"], 0);
        let restarted_at = "kubectl.kubernetes.io/restartedAt";
        set(&mut second, &["spec", "template", "metadata", "annotations", restarted_at], "now");
        let derived =
            |second: &Value| derive(&[("client1", first), ("client2", second)], &node("client2"));
        assert!(derived(&second).is_ok());
        let container = second.pointer_mut("/spec/template/spec/containers/0").unwrap();
        set(container, &["resources", "limits", "memory"], "9Gi");
        let field = derived(&second).unwrap_err().field;
        assert_eq!(field, "spec.template.spec.containers[0].resources.limits.memory");
    }

    #[test]
    fn only_whole_names_are_replaced() {
        let text = "/client1(/|$) client1-tls client10 myclient1 client1";
        let expected = "/gate(/|$) gate-tls client10 myclient1 gate";
        assert_eq!(replace_name(text, "client1", "gate"), expected);
    }
}
