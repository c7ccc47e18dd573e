//! Performs the decisions of the core.
//!
//! Each action can be repeated, and updates the ledger last. So after a crash, the core decides on
//! the same action again, which then does what is left.

use paxosd_config::{Config, NodeConfig};
use paxosd_core::rollout::{Action, Identity, Ledger, Names, Stage};
use paxosd_core::types::Role;
use serde_json::Value;

use super::client::Client;
use super::round::{FIRST_CLAIM_ANNOTATION, RESTARTED_FOR_ANNOTATION, Round, is_generated};
use super::routes;
use super::template::{Disagreement, derive};
use crate::actions::{self, annotate_template, belongs_to};
use crate::api::{ApiError, Call, Kubernetes as _};
use crate::join;
use crate::json::{kind_of, name_of, set, value_at};
use crate::objects::{Objects, Pod};

const BUDGET: &str = "PodDisruptionBudget";

/// Why an action was not completed. The text is the reason in the report.
#[derive(Debug, thiserror::Error)]
pub(super) enum ActionError {
    #[error("The controller {0}.")]
    Api(#[from] ApiError),
    #[error(
        "{node} cannot be created, because {disagreement}. Make them equal, or add {node} with \
         ./deploy-paxos-k8s.sh."
    )]
    Disagreement { node: String, disagreement: Disagreement },
    #[error(
        "{0} cannot be created, because no node of its role has a generated Deployment and a \
         Service that could be copied. Add {0} with ./deploy-paxos-k8s.sh."
    )]
    NoOriginal(String),
    #[error(
        "{node} cannot be created while another {object} exists. Delete that, or undo the edit."
    )]
    NameTaken { node: String, object: String },
    #[error("{node} needs the Secret {secret}. {advice}")]
    MissingSecret { node: String, secret: String, advice: String },
    /// Several nodes cannot be created.
    #[error("{}", join(.0.iter().map(ToString::to_string), "\n"))]
    Several(Vec<ActionError>),
}

/// Performs `action`, on which the core has decided in `round`.
pub(super) async fn perform(
    api: &Client,
    action: &Action,
    round: &Round,
) -> Result<(), ActionError> {
    let Some(config) = round.config() else { return Ok(()) };
    let execution = Execution { api, round, config };
    match action {
        Action::Accept(ledger) => Ok(execution.store(ledger).await?),
        Action::Create(names) => execution.create_first(names).await,
        Action::Restart(name) => Ok(execution.restart(name).await?),
        Action::Stop(name) => Ok(execution.stop(name).await?),
        Action::Report(_) => Ok(()),
    }
}

/// What every action needs.
struct Execution<'r> {
    api: &'r Client,
    round: &'r Round,
    /// The file in the `ConfigMap`.
    config: &'r Config,
}

impl Execution<'_> {
    /// Stores the file as the accepted one, with `ledger`.
    async fn store(&self, ledger: &Ledger) -> Result<(), ApiError> {
        let object = self.round.accepted.updated(self.config, ledger, &self.round.env);
        self.api.call(Call::Write(&object)).await.map(drop)
    }

    fn ledger(&self) -> Ledger {
        self.round.accepted.ledger.clone().unwrap_or_default()
    }

    /// Creates the first of the nodes `names` that can be created.
    async fn create_first(&self, names: &Names) -> Result<(), ActionError> {
        let mut objects = self.round.objects.clone();
        objects.extend(self.api.call(Call::List(&["Service"], "")).await?);
        let mut errors = Vec::new();
        for node in self.config.nodes.iter().filter(|node| names.contains(&node.name)) {
            match self.create(node, &objects).await {
                Ok(()) => return Ok(()),
                Err(ActionError::Api(error)) => return Err(error.into()),
                Err(error) => errors.push(error),
            }
        }
        Err(ActionError::Several(errors))
    }

    async fn create(&self, node: &NodeConfig, objects: &Objects) -> Result<(), ActionError> {
        let mut ledger = self.ledger();
        let planned = ledger.at_stage(Stage::Planned);
        let is_sibling = |deployment: &&Value| {
            is_generated(deployment)
                && Pod::of(deployment).role() == node.role.as_str()
                && !planned.contains(name_of(deployment))
        };
        let mut siblings: Vec<&str> =
            objects.of_kind("Deployment").filter(is_sibling).map(name_of).collect();
        // A node that is being replaced may have been patched by hand, so prefer those that stay.
        let is_listed = |name: &&str| self.config.named(name).is_some();
        if siblings.iter().any(is_listed) {
            siblings.retain(is_listed);
        }
        // The Deployment is created last, so everything else exists if it does.
        if objects.get("Deployment", &node.name).is_none() {
            for object in self.new_objects(node, &siblings, objects).await? {
                if let Some(object) = unless_created(object, &node.name, objects)? {
                    self.api.call(Call::Write(&object)).await?;
                }
            }
        }
        self.update_each("Ingress", |it| routes::add_paths(it, &siblings, &node.name)).await?;
        self.update_each(BUDGET, |it| routes::adapt_budget(it, self.config)).await?;
        ledger.mark_created(&node.name, Identity { id: node.id, role: node.role });
        Ok(self.store(&ledger).await?)
    }

    /// Derives the objects of `node` from those of its `siblings`, in the order of their creation.
    async fn new_objects(
        &self,
        node: &NodeConfig,
        siblings: &[&str],
        objects: &Objects,
    ) -> Result<Vec<Value>, ActionError> {
        let copy = |kind: &'static str, suffix: &str| {
            let original = |name: &'_ &str| objects.get(kind, &format!("{name}{suffix}"));
            let originals: Vec<_> =
                siblings.iter().filter_map(|name| Some((*name, original(name)?))).collect();
            derive(&originals, node).map_err(|disagreement| ActionError::Disagreement {
                node: node.name.clone(),
                disagreement,
            })
        };
        let no_original = || ActionError::NoOriginal(node.name.clone());
        let deployment = copy("Deployment", "")?.ok_or_else(no_original)?;
        let mut new = vec![copy("Service", "")?.ok_or_else(no_original)?];
        if Pod::of(&deployment).has_claim() {
            let mut claim = copy("PersistentVolumeClaim", "-data")?.ok_or_else(no_original)?;
            set(&mut claim, &["metadata", "annotations", FIRST_CLAIM_ANNOTATION], "true");
            new.push(claim);
        }
        let pods = || siblings.iter().filter_map(|name| objects.pod(name));
        let is_shared =
            |secret: &&str| pods().flat_map(Pod::required_secrets).any(|it| it == *secret);
        let own: Vec<&str> =
            Pod::of(&deployment).required_secrets().filter(|it| !is_shared(it)).collect();
        for secret in own {
            if self.api.call(Call::Get("Secret", secret)).await?.is_empty() {
                return Err(missing_secret(node, secret, &self.round.namespace));
            }
        }
        new.push(deployment);
        Ok(new)
    }

    async fn restart(&self, name: &str) -> Result<(), ApiError> {
        let Some(deployment) = self.round.objects.get("Deployment", name) else { return Ok(()) };
        let mut deployment = deployment.clone();
        annotate_template(&mut deployment, RESTARTED_FOR_ANNOTATION, &self.round.file_digest());
        actions::restart(self.api, deployment).await
    }

    /// Deletes the node `name`, and the ways that lead to it.
    async fn stop(&self, name: &str) -> Result<(), ApiError> {
        let objects = &self.round.objects;
        if let Some(successor) = objects.pod(name).and_then(|pod| self.successor(pod.role())) {
            self.update_each("Service", |it| routes::redirect(it, name, successor)).await?;
        }
        actions::delete_node(self.api, objects, name).await?;
        self.update_each("Ingress", |it| routes::remove_paths(it, name)).await?;
        self.update_each(BUDGET, |it| routes::adapt_budget(it, self.config)).await?;
        let mut ledger = self.ledger();
        if self.round.has_unused_claim(name) {
            ledger.forget(name);
        } else {
            ledger.mark_removed(name, objects.claimed_nodes().contains(name));
        }
        self.store(&ledger).await
    }

    /// Returns the listed node of `role` with the lowest id, preferring one that works.
    fn successor(&self, role: &str) -> Option<&str> {
        let observed = self.round.observed();
        let nodes = self.config.with_role(role.parse().ok()?);
        Some(&nodes.min_by_key(|node| (observed.is_away(&node.name), node.id))?.name)
    }

    /// Writes each object of `kind` for which `change` returns a new version.
    async fn update_each(
        &self,
        kind: &str,
        change: impl Fn(&Value) -> Option<Value>,
    ) -> Result<(), ApiError> {
        for object in self.api.call(Call::List(&[kind], "")).await?.iter().filter_map(change) {
            self.api.call(Call::Write(&object)).await?;
        }
        Ok(())
    }
}

/// Returns what is left to write of the new `object` of `node`. An interrupted attempt may have
/// created it already, perhaps for a line that had other ports.
fn unless_created(
    object: Value,
    node: &str,
    objects: &Objects,
) -> Result<Option<Value>, ActionError> {
    let (kind, name) = (kind_of(&object), name_of(&object));
    let Some(existing) = objects.get(kind, name) else { return Ok(Some(object)) };
    if !belongs_to(existing, node) || !value_at(existing, "/metadata/deletionTimestamp").is_null() {
        return Err(ActionError::NameTaken {
            node: node.to_owned(),
            object: format!("{kind} {name}"),
        });
    }
    Ok(object.pointer("/spec/ports").map(|ports| {
        let mut service = existing.clone();
        set(&mut service, &["spec", "ports"], ports.clone());
        service
    }))
}

/// Returns the error for a missing Secret, with the commands that create a node's certificate.
fn missing_secret(node: &NodeConfig, secret: &str, namespace: &str) -> ActionError {
    let name = &node.name;
    let advice = if secret == format!("{name}-tls") {
        let hosts = if node.role == Role::Client {
            format!(" --host client-services,client-services.{namespace}")
        } else {
            String::new()
        };
        format!(
            "Create it beside the directory tls that has your CA:\n  \
             kubectl get configmap paxos-config -n {namespace} \
             -o 'jsonpath={{.data.cluster\\.yaml}}' > live.yaml\n  \
             paxosd certs tls --config live.yaml --node {name}{hosts}\n  \
             kubectl create secret generic {secret} -n {namespace} --from-file=ca.crt=tls/ca.crt \
             --from-file=tls.crt=tls/{name}.crt --from-file=tls.key=tls/{name}.key"
        )
    } else {
        "Create it like that of the other nodes.".to_owned()
    };
    ActionError::MissingSecret { node: name.clone(), secret: secret.to_owned(), advice }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_existing_service_is_updated_only_if_it_is_the_nodes_own() {
        let service = |metadata: Value, port: u16| {
            let mut service = json!({"kind": "Service", "metadata": metadata});
            set(&mut service, &["metadata", "name"], "client3");
            set(&mut service, &["spec", "ports"], json!([{"port": port}]));
            service
        };
        let labels = json!({"app": "client3", "role": "client"});
        let beside = |metadata: Value| {
            let mut objects = Objects::default();
            objects.extend([service(metadata, 1)]);
            unless_created(service(json!({}), 2), "client3", &objects).ok()
        };
        let own = json!({"labels": labels, "resourceVersion": "7"});
        assert_eq!(beside(own.clone()), Some(Some(service(own, 2))));
        assert_eq!(beside(json!({"labels": {"app": "shop"}})), None);
        assert_eq!(beside(json!({"labels": labels, "deletionTimestamp": "now"})), None);
    }
}
