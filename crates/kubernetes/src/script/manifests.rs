//! Sorts the documents of the rendered overlay by the time at which they are applied.

use std::collections::BTreeMap;

use serde_json::Value;

use super::shell::{self, Abort, FAILED, Result};
use crate::json::{kind_of, name_of, text_at};
use crate::objects::Objects;
use crate::{CONFIG_MAP, CONTROLLER};

const SEPARATOR: &str = "---\n";

/// One object, with its text as kustomize has written it.
#[derive(Debug, Clone)]
pub(super) struct Document {
    pub(super) text: String,
    pub(super) object: Value,
}

/// The rendered overlay.
#[derive(Debug, Default)]
pub(super) struct Manifests {
    /// The Deployments in the namespace, by name. The planner decides when each is applied.
    pub(super) deployments: BTreeMap<String, Document>,
    /// The `ConfigMap` with the file.
    pub(super) config_map: Option<Document>,
    /// The controller's `StatefulSet`, if the overlay has it.
    pub(super) controller: Option<Document>,
    claims: Vec<Document>,
    /// The objects that only the Prometheus Operator knows.
    monitors: Vec<Document>,
    /// All other objects, in the order in which kustomize says that they depend on each other.
    others: Vec<Document>,
}

impl Manifests {
    /// Splits `rendered` into its documents.
    pub(super) fn parse(rendered: &str, namespace: &str) -> Result<Self> {
        let mut manifests = Self::default();
        for text in format!("\n{rendered}\n").split("\n---\n") {
            // The last line break may belong to a value.
            let text = format!("{}\n", text.trim_start());
            let Some(object) = parse_objects(&text)?.into_values().pop() else { continue };
            let document = Document { text, object };
            let name = name_of(&document.object).to_owned();
            let is_ours = text_at(&document.object, "/metadata/namespace") == namespace;
            match kind_of(&document.object) {
                "Deployment" if is_ours => drop(manifests.deployments.insert(name, document)),
                "ConfigMap" if name == CONFIG_MAP => manifests.config_map = Some(document),
                "StatefulSet" if name == CONTROLLER => manifests.controller = Some(document),
                "PersistentVolumeClaim" => manifests.claims.push(document),
                "ServiceMonitor" | "PrometheusRule" => manifests.monitors.push(document),
                _ => manifests.others.push(document),
            }
        }
        Ok(manifests)
    }

    /// Returns all objects.
    pub(super) fn objects(&self) -> Objects {
        let documents = self.others.iter().chain(&self.claims).chain(&self.config_map);
        documents.chain(self.deployments.values()).map(|it| it.object.clone()).collect()
    }

    /// Returns the text of the Deployments `names`.
    pub(super) fn text_of(&self, names: impl IntoIterator<Item: AsRef<str>>) -> String {
        let documents = names.into_iter().filter_map(|name| self.deployments.get(name.as_ref()));
        crate::join(documents.map(|document| &document.text), SEPARATOR)
    }

    /// Applies everything that stops no node: all objects but the Deployments, the file and the
    /// controller. `running` has the claims that exist.
    pub(super) fn apply_surroundings(&self, running: &Objects) -> Result {
        let mut texts: Vec<String> = self.others.iter().map(|it| it.text.clone()).collect();
        for claim in &self.claims {
            texts.push(claim_with_possible_size(claim, running)?);
        }
        // Without the Prometheus Operator nobody knows these kinds, and applying them would fail.
        if self.monitors.is_empty()
            || shell::attempt(&["knows", "servicemonitors.monitoring.coreos.com"])
        {
            texts.extend(self.monitors.iter().map(|it| it.text.clone()));
        } else {
            shell::warn("no_monitors", &[])?;
        }
        apply(&texts.join(SEPARATOR))
    }
}

/// Applies `documents`, and prints what changes.
pub(super) fn apply(documents: &str) -> Result {
    if documents.is_empty() { Ok(()) } else { shell::run_on(documents, &["apply_documents"]) }
}

/// Parses what kubectl has printed.
pub(super) fn parse_objects(text: &str) -> Result<Objects> {
    Objects::parse(text)
        .map_err(|error| Abort::message(FAILED, "unreadable_objects", &[&error.to_string()]))
}

/// Returns the text of `claim`. A claim that exists keeps its size if Kubernetes cannot change it.
fn claim_with_possible_size(claim: &Document, running: &Objects) -> Result<String> {
    const SIZE: &str = "/spec/resources/requests/storage";
    let name = name_of(&claim.object);
    let wanted = text_at(&claim.object, SIZE);
    let present = running.get("PersistentVolumeClaim", name).map_or("", |it| text_at(it, SIZE));
    let trial = ["kubectl", "apply", "--dry-run=server", "-f", "-"];
    if present.is_empty() || present == wanted || shell::capture(&claim.text, &trial).is_ok() {
        return Ok(claim.text.clone());
    }
    shell::warn("claim_keeps_size", &[name, present, wanted])?;
    Ok(claim.text.replace(&format!(" storage: {wanted}\n"), &format!(" storage: {present}\n")))
}
