//! Stores in Kubernetes what later runs and the controller need to know about this run.

use paxosd_core::rollout::Identity;
use serde_json::json;

use super::rollout::Rollout;
use super::shell::{self, Result};
use crate::accepted::{Accepted, listing_of};
use crate::api::{Call, Kubernetes as _};
use crate::edit::NodeChange;
use crate::json::annotation;
use crate::workload::Workload;
use crate::{IMAGE_ANNOTATION, SOURCE_ANNOTATION, join};

/// The annotation of the `ConfigMap` that lists the nodes which the script has deployed.
pub(super) const OWN_NODES_ANNOTATION: &str = "paxosd-nodes";

/// The annotation of the `ConfigMap` with its own manifest, as the script has last deployed it.
pub(super) const DEPLOYED_FILE_ANNOTATION: &str = "paxosd-file";

/// The annotation of the `ConfigMap` in which the cleanup records the Deployments that it deletes.
pub(super) const DELETED_PODS_ANNOTATION: &str = "paxosd-pods";

/// The annotation of the `ConfigMap` with the options from before a run that has not finished.
pub(super) const UNFINISHED_RUN_ANNOTATION: &str = "paxosd-earlier";

impl Rollout<'_> {
    /// Returns the ids of the image that the node `name` was seen to run, and of its sources.
    pub(super) fn recorded_image(&self, name: &str) -> [&str; 2] {
        let deployment = self.objects.get("Deployment", name);
        [IMAGE_ANNOTATION, SOURCE_ANNOTATION]
            .map(|key| annotation(deployment?, key))
            .map(Option::unwrap_or_default)
    }

    /// Returns the ids of the image that all nodes run and can pull. Empty if there is none.
    pub(super) fn running_image(&self) -> [&str; 2] {
        let mut images = self.change.existing_nodes().map(|name| {
            let reason = Workload::named(&self.objects, name).and_then(Workload::waiting_reason);
            reason.is_none_or(|it| !it.contains("Image")).then(|| self.recorded_image(name))
        });
        let first = images.next().flatten();
        first.filter(|_| images.all(|image| image == first)).unwrap_or_default()
    }

    /// Records that the node `name` runs the `image` with these ids.
    pub(super) async fn record_image(&self, name: &str, [image, source]: &[String; 2]) -> Result {
        if self.recorded_image(name) != [image, source] {
            let annotations = json!({IMAGE_ANNOTATION: image, SOURCE_ANNOTATION: source});
            let patch = json!({"metadata": {"annotations": annotations}});
            self.change.api.call(Call::Patch("Deployment", name, &patch)).await?;
        }
        Ok(())
    }

    /// Records the options and the nodes of this run at the `ConfigMap`, which must exist. If the
    /// run is interrupted, the next one then knows which nodes it may remove.
    pub(super) fn record_run(&self) -> Result {
        let change = self.change;
        if change.wanted.file().is_none() && change.running.file().is_none() {
            return Ok(());
        }
        shell::run(&["record_options"])?;
        let Some(config) = &change.config else { return Ok(()) };
        let names = config.nodes.iter().map(|node| &node.name).chain(&change.removed);
        shell::run(&["note", OWN_NODES_ANNOTATION, &join(names, " ")])
    }

    /// Records the file of this run at the `ConfigMap`, so that a later run can find edits of it.
    pub(super) fn record_file(&self) -> Result {
        match self.change.manifests.config_map.as_ref().filter(|_| self.change.config.is_some()) {
            Some(it) => shell::run_on(&it.text, &["note_packed", DEPLOYED_FILE_ANNOTATION]),
            None => Ok(()),
        }
    }

    /// Records that the run is complete.
    pub(super) async fn record_result(&self) -> Result {
        let change = self.change;
        for name in change.nodes() {
            self.record_image(name, &self.image).await?;
        }
        if change.edit.is_some() {
            shell::say("file_in_force", &[])?;
        }
        if let Some(config) = &change.config {
            self.store_accepted_copy().await?;
            let listed = join(config.nodes.iter().map(|node| &node.name), " ");
            shell::run(&["note", OWN_NODES_ANNOTATION, &listed])?;
        }
        if change.manifests.config_map.is_some() {
            shell::run(&["note", UNFINISHED_RUN_ANNOTATION, ""])?;
        }
        Ok(())
    }

    /// Stores the new file as the accepted copy, with a ledger that has the nodes of this run.
    pub(super) async fn store_accepted_copy(&self) -> Result {
        let change = self.change;
        let Some(config) = &change.config else { return Ok(()) };
        let accepted = Accepted::of(&self.objects);
        let mut ledger = accepted.ledger.clone().unwrap_or_default();
        // A cluster that was deployed with kubectl has no ledger that knows the removed nodes.
        for edited in change.edit.iter().flat_map(|edit| &edit.nodes) {
            let node = &edited.node;
            if edited.change == NodeChange::Remove && change.exists(&node.name) {
                ledger.mark_created(&node.name, Identity { id: node.id, role: node.role });
            }
        }
        let listing = listing_of(config);
        for (name, identity) in &listing {
            ledger.mark_created(name, *identity);
        }
        // An interrupted run may have stopped some of these nodes.
        for name in ledger.leaving(&listing) {
            let is_stopped = change.removed.contains(&name) || self.observed.pod(&name).is_none();
            if is_stopped && !self.desired.leaving.contains(&name) {
                ledger.mark_removed(&name, change.claimed.contains(&name));
            }
        }
        // Without a controller, nobody would keep the copy up to date, and a node might one day
        // start with settings of long ago. A new controller makes its first copy by itself.
        let object = match self.lease_renewal {
            Some(_) => accepted.updated(config, &ledger, &change.env),
            None => accepted.without_files(&ledger),
        };
        Ok(change.api.call(Call::Write(&object)).await.map(drop)?)
    }
}
