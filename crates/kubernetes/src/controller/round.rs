//! What the controller has read in one round, and what that means for the core.

use paxosd_config::{Config, ConfigError, Env};
use paxosd_core::rollout::{Observed, Situation};
use paxosd_core::types::Role;
use serde_json::Value;

use super::OWN_POD;
use super::client::Client;
use super::report::Report;
use super::review::{RESTART_FIRST, review};
use crate::accepted::{ACCEPTED, Accepted, digest_of, listing_of};
use crate::api::{ApiError, Call, Kubernetes as _};
use crate::edit::{Edit, NodeChange};
use crate::json::{annotation, text_at, version_of};
use crate::objects::{Objects, Pod, paxosd_container};
use crate::observer::{AskNodes, NodeState, Placement, Responses};
use crate::workload::Workload;
use crate::{CONFIG_MAP, CONTROLLER, IMAGE_ANNOTATION};

/// The annotation of the Deployments that `paxosd manifests` or the controller has generated.
const GENERATED_ANNOTATION: &str = "paxosd-generated";

/// The annotation of a pod template with the digest of the file for which the controller last
/// restarted the pod.
pub(super) const RESTARTED_FOR_ANNOTATION: &str = "paxosd-restarted-for";

/// The annotation of a claim that the controller has created, and so is the first of its name.
pub(super) const FIRST_CLAIM_ANNOTATION: &str = "paxosd-first-claim";

/// One observation of the cluster.
#[derive(Debug)]
pub(super) struct Round {
    pub(super) namespace: String,
    /// The Deployments of the nodes, the pods, the claims, and the three `ConfigMap`s.
    pub(super) objects: Objects,
    /// The settings that the pods' variables give to all nodes.
    pub(super) env: Env,
    pub(super) accepted: Accepted,
    /// The file in the `ConfigMap`, or its mistakes.
    pub(super) edited: Result<Config, Vec<ConfigError>>,
    /// The stored report.
    pub(super) report: Option<Report>,
    pub(super) responses: Responses,
    placement: Placement,
}

impl Round {
    /// Reads the objects. The nodes are asked afterwards.
    pub(super) async fn read(api: &Client) -> Result<Self, ApiError> {
        let mut objects = read_config_maps(api).await?;
        objects.extend(api.call(Call::List(&["PersistentVolumeClaim"], "")).await?);
        let mut deployments = api.call(Call::List(&["Deployment"], "role")).await?;
        deployments.retain(|it| Pod::of(it).role().parse::<Role>().is_ok());
        objects.extend(deployments);
        objects.extend(api.call(Call::List(&["Pod"], "role")).await?);
        objects.extend(api.call(Call::Get("Pod", OWN_POD)).await?);
        Ok(Self::of(objects, api.namespace()))
    }

    pub(super) fn of(objects: Objects, namespace: &str) -> Self {
        let env = objects.shared_settings();
        let accepted = Accepted::of(&objects);
        let edited = review(&objects, accepted.config(&env).as_ref(), &env, namespace);
        // A removed proposer may still lead, and only an earlier file says where it is.
        let mut placement = Placement::new();
        for config in accepted.configs(&env).iter().rev().chain(edited.as_ref().ok()) {
            let nodes = config.nodes.iter();
            placement.extend(nodes.map(|node| (node.name.clone(), vec![node.clone()])));
        }
        let report = objects.get("ConfigMap", CONTROLLER).and_then(Report::parse);
        let namespace = namespace.to_owned();
        let responses = Responses::default();
        Self { namespace, objects, env, accepted, edited, report, responses, placement }
    }

    /// Asks the nodes, unless the file has a mistake, so that nothing would follow from it.
    pub(super) async fn ask_nodes(&self, nodes: &impl AskNodes) -> Responses {
        if self.edited.is_err() {
            return Responses::default();
        }
        Responses::collect(&self.objects, &self.placement, nodes).await
    }

    /// Records the `responses` of the nodes, which may show another mistake in the edit.
    pub(super) fn set_responses(&mut self, responses: Responses) {
        let has_blocked_reload = responses.states.values().any(NodeState::has_blocked_reload);
        self.responses = responses;
        if has_blocked_reload
            && let Some((old, new)) = self.accepted.config(&self.env).zip(self.config())
            && listing_of(&old) != listing_of(new)
        {
            self.edited = Err(vec![new.error_at_setting("nodes", RESTART_FIRST)]);
        }
    }

    /// Returns the file in the `ConfigMap`, unless it has a mistake.
    pub(super) fn config(&self) -> Option<&Config> {
        self.edited.as_ref().ok()
    }

    /// Returns the digest of the text in the `ConfigMap`.
    pub(super) fn file_digest(&self) -> String {
        digest_of(self.objects.file().unwrap_or_default())
    }

    pub(super) fn observed(&self) -> Observed {
        let mut observed = self.responses.observed(&self.objects, &self.placement, self.config());
        for (name, deployment) in &mut observed.deployments {
            let Some(workload) = Workload::named(&self.objects, name) else { continue };
            deployment.is_managed = is_generated(workload.deployment);
            // Kubernetes waits up to five minutes before it starts a crashed container again.
            let restarted_for =
                workload.pod.and_then(|it| annotation(it, RESTARTED_FOR_ANNOTATION));
            let template = workload.deployment.pointer("/spec/template");
            let is_current =
                template.and_then(|it| annotation(it, RESTARTED_FOR_ANNOTATION)) == restarted_for;
            deployment.is_outdated = workload.is_crashing()
                && is_current
                && restarted_for.is_some_and(|digest| digest != self.file_digest());
        }
        observed
    }

    pub(super) fn situation(&self, is_paused: bool) -> Situation {
        let mut claimed = self.objects.claimed_nodes();
        claimed.retain(|name| !self.has_unused_claim(name));
        Situation {
            is_paused,
            has_other_image: self.proposer_with_other_image().is_some(),
            listing: self.config().map(listing_of),
            ledger: self.accepted.ledger.clone(),
            has_copy: self.accepted.config(&self.env).is_some(),
            is_accepted: self.accepted.file.as_deref() == self.objects.file(),
            changes_settings: self.changes_settings(),
            was_applied: self.was_applied(),
            claimed,
        }
    }

    /// Returns whether the stored report says that the present file has been applied.
    pub(super) fn was_applied(&self) -> bool {
        self.report.as_ref().is_some_and(|it| it.was_applied && it.file == self.file_digest())
    }

    /// Returns whether the file differs from the accepted copy in more than which nodes it lists.
    fn changes_settings(&self) -> bool {
        let files = self.accepted.config(&self.env).zip(self.config());
        let edit = files.and_then(|(old, new)| Edit::between(&old, new).ok());
        edit.is_none_or(|edit| {
            !edit.settings.is_empty() || !edit.names(NodeChange::Move).is_empty()
        })
    }

    /// Returns the `resourceVersion` of the `ConfigMap`, or nothing if it is missing.
    pub(super) fn file_version(&self) -> &str {
        self.objects.get("ConfigMap", CONFIG_MAP).map_or("", version_of)
    }

    /// Returns whether the node `name` has never had a volume. That is known only if the controller
    /// has created its claim, and that claim still waits for a volume.
    pub(super) fn has_unused_claim(&self, name: &str) -> bool {
        self.objects.get("PersistentVolumeClaim", &format!("{name}-data")).is_some_and(|claim| {
            annotation(claim, FIRST_CLAIM_ANNOTATION).is_some()
                && text_at(claim, "/status/phase") == "Pending"
                && text_at(claim, "/spec/volumeName").is_empty()
        })
    }

    /// Returns a running proposer whose image is not that of the controller. It compares pods,
    /// because an admission webhook may rewrite their images. On Minikube, one name stands for many
    /// builds, so it also compares the ids that the script has recorded.
    pub(super) fn proposer_with_other_image(&self) -> Option<Workload<'_>> {
        let own = self.objects.get("Pod", OWN_POD)?;
        let deployments = self.objects.of_kind("Deployment");
        let proposers = deployments.filter(|deployment| Pod::of(deployment).role() == "proposer");
        proposers.map(|deployment| Workload::of(&self.objects, deployment)).find(|proposer| {
            let ids = annotation(own, IMAGE_ANNOTATION)
                .zip(annotation(proposer.deployment, IMAGE_ANNOTATION));
            proposer.can_be_asked()
                && (proposer.pod.is_some_and(|pod| image_of(pod) != image_of(own))
                    || ids.is_some_and(|(own, theirs)| own != theirs))
        })
    }
}

/// Reads the edited file, the accepted copy and the report.
pub(super) async fn read_config_maps(api: &Client) -> Result<Objects, ApiError> {
    let mut objects = Objects::default();
    for name in [CONFIG_MAP, ACCEPTED, CONTROLLER] {
        objects.extend(api.call(Call::Get("ConfigMap", name)).await?);
    }
    Ok(objects)
}

/// Returns whether `deployment` was generated, and not written by a person.
pub(super) fn is_generated(deployment: &Value) -> bool {
    annotation(deployment, GENERATED_ANNOTATION) == Some("true")
}

pub(super) fn image_of(pod: &Value) -> &str {
    text_at(paxosd_container(pod), "/image")
}
