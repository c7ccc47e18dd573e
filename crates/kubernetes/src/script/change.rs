//! Finds out what the manifests change in the running cluster.

use std::collections::BTreeMap;

use paxosd_config::{Config, ConfigErrors, Env};
use paxosd_core::rollout::{Desired, DesiredNode, FileChange, Names, Operator, PodState, Stage};
use paxosd_core::types::Role;

use super::Options;
use super::manifests::Manifests;
use super::refusals;
use super::shell::{Abort, FAILED, REFUSED, Shell, parse_objects};
use crate::accepted::{Accepted, parse_file};
use crate::edit::{Edit, NodeChange};
use crate::effects::{Effect, PodEffect, effects_between};
use crate::json::{annotation, text_at};
use crate::objects::{Objects, Pod};
use crate::observer::{Placement, Responses};
use crate::workload::Workload;
use crate::{CONFIG_MAP, IMAGE_ANNOTATION};

/// The annotation of the `ConfigMap` that lists the nodes which the script has deployed.
pub(super) const OWN_NODES_ANNOTATION: &str = "paxosd-nodes";

/// The annotation of the `ConfigMap` with its own manifest, as the script has last deployed it.
pub(super) const DEPLOYED_FILE_ANNOTATION: &str = "paxosd-file";

/// The annotation of the `ConfigMap` in which the cleanup records the Deployments that it deletes.
const DELETED_PODS_ANNOTATION: &str = "paxosd-pods";

/// What one run of the script changes.
#[derive(Debug)]
pub(super) struct Change<'o> {
    pub(super) options: &'o Options,
    pub(super) manifests: Manifests,
    /// The objects in Kubernetes before the run.
    pub(super) running: Objects,
    /// The objects of the manifests, as Kubernetes would store them.
    pub(super) wanted: Objects,
    pub(super) effects: Vec<Effect>,
    pub(super) placement: Placement,
    /// The settings that the pods' variables give to all nodes.
    pub(super) env: Env,
    /// The new file, if it lists the nodes of these Deployments one by one.
    pub(super) config: Option<Config>,
    /// The difference from the file that the nodes or their kept volumes have, if they have one.
    pub(super) edit: Option<Edit>,
    /// Whether the running `ConfigMap` has a mistake, so that the nodes run with an earlier file.
    pub(super) is_broken: bool,
    /// The settings and nodes that somebody has edited in the `ConfigMap` since the script last
    /// wrote it, and that the new file changes again.
    pub(super) undone: Vec<String>,
    /// The nodes to stop, including those that an interrupted run has left.
    pub(super) removed: Vec<String>,
    /// The nodes that have a volume claim.
    pub(super) claimed: Names,
    /// How the URLs of the nodes begin.
    pub(super) scheme: &'static str,
    /// Whether a controller was installed before this run.
    pub(super) has_controller: bool,
}

impl<'o> Change<'o> {
    /// Compares the rendered overlay with the cluster.
    pub(super) async fn find(shell: &mut Shell<'_>, options: &'o Options) -> Result<Self, Abort> {
        let manifests = Manifests::parse(&shell.read(&["manifests"])?, &options.namespace)?;
        let running = shell
            .get(&["deployments,configmaps,services,ingresses,persistentvolumeclaims,pods"])?;
        let wanted = manifests.objects();
        let mut change = Self {
            options,
            env: wanted.shared_settings(),
            claimed: running.claimed_nodes(),
            manifests,
            running,
            wanted,
            effects: Vec::new(),
            placement: Placement::new(),
            config: None,
            edit: None,
            is_broken: false,
            undone: Vec::new(),
            removed: Vec::new(),
            scheme: "http",
            has_controller: false,
        };
        refusals::check_lost_nodes(shell, &change)?;
        shell.run(&["heading", "step_plan"])?;
        change.compare_objects(shell)?;
        refusals::check_protection(&change)?;
        change.compare_files(shell).await?;
        Ok(change)
    }

    /// Returns whether a Deployment of the manifests exists already.
    pub(super) fn has_pods(&self) -> bool {
        self.manifests.deployments.keys().any(|name| self.exists(name))
    }

    pub(super) fn exists(&self, name: &str) -> bool {
        self.running.pod(name).is_some()
    }

    /// Returns whether the run neither updates `name` nor waits for it.
    pub(super) fn is_left_out(&self, name: &str) -> bool {
        self.options.lost.iter().chain(&self.removed).any(|other| other == name)
    }

    /// Returns the Deployments of the manifests, except those that are left out.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &String> {
        self.manifests.deployments.keys().filter(|name| !self.is_left_out(name))
    }

    pub(super) fn existing_nodes(&self) -> Vec<&String> {
        self.nodes().filter(|name| self.exists(name)).collect()
    }

    /// Returns the label `role` of the Deployment `name` in the manifests.
    pub(super) fn role_of(&self, name: &str) -> &str {
        let document = self.manifests.deployments.get(name);
        document.map_or("", |document| text_at(&document.object, "/metadata/labels/role"))
    }

    /// Returns the nodes that the file changes in this way.
    pub(super) fn edited(&self, change: NodeChange) -> Vec<&str> {
        self.edit.as_ref().map_or_default(|edit| edit.names(change))
    }

    /// Returns the nodes of an existing cluster whose volume claims are gone.
    pub(super) fn nodes_without_claim(&self) -> Vec<&str> {
        let added = self.edited(NodeChange::Add);
        let is_gone = |name: &&str| {
            let needs_claim = self.wanted.pod(name).is_some_and(Pod::has_claim);
            needs_claim && !self.claimed.contains(*name) && !added.contains(name)
        };
        let nodes = self.nodes().filter(|_| !self.claimed.is_empty());
        nodes.map(String::as_str).filter(is_gone).collect()
    }

    /// Returns whether the run adds or removes a node.
    pub(super) fn changes_nodes(&self) -> bool {
        !self.removed.is_empty() || !self.edited(NodeChange::Add).is_empty()
    }

    /// Returns each effect on a pod, with the name of its Deployment.
    pub(super) fn pod_effects(&self) -> impl Iterator<Item = (&str, &PodEffect)> {
        self.effects.iter().filter_map(|effect| {
            let Effect::Pod(name, effect) = effect else { return None };
            Some((name.as_str(), effect))
        })
    }

    /// Returns the fields of the pod of `name` that change.
    pub(super) fn changed_fields(&self, name: &str) -> &[String] {
        let fields = self.pod_effects().find_map(|(pod, effect)| {
            let PodEffect::Restarts(fields) = effect else { return None };
            (pod == name).then_some(fields.as_slice())
        });
        fields.unwrap_or_default()
    }

    /// Returns the changed settings that need a restart of `name`.
    pub(super) fn waiting_keys(&self, name: &str) -> &[String] {
        let mut nodes = self.edit.iter().flat_map(|edit| &edit.nodes);
        nodes.find(|edited| edited.node.name == name).map_or(&[], |edited| &edited.waiting_keys)
    }

    pub(super) fn changes_settings(&self) -> bool {
        self.edit.as_ref().is_some_and(|edit| !edit.settings.is_empty())
    }

    /// Returns the protections that a node loses.
    pub(super) fn weakened(&self) -> Vec<&str> {
        distinct(self.pod_effects().filter_map(|(name, effect)| {
            let PodEffect::Weakens(feature) = effect else { return None };
            (!self.is_left_out(name)).then_some(*feature)
        }))
    }

    /// Returns the protections that a node gains.
    pub(super) fn demanded(&self) -> Vec<&str> {
        distinct(self.pod_effects().filter_map(|(_, effect)| {
            let PodEffect::Demands(feature) = effect else { return None };
            Some(*feature)
        }))
    }

    /// Returns the new ways into the namespace.
    pub(super) fn published(&self) -> Vec<&str> {
        distinct(self.effects.iter().filter_map(|effect| {
            let Effect::Publishes(way) = effect else { return None };
            Some(*way)
        }))
    }

    /// Returns the planner's goal.
    pub(super) fn desired(&self) -> Desired {
        let added = self.edited(NodeChange::Add);
        let desired_node = |name: &String| {
            let nodes = self.placement.get(name).into_iter().flatten();
            let role = self.role_of(name).parse().ok();
            let must_be_member = role == Some(Role::Acceptor)
                || role == Some(Role::Learner) && added.contains(&name.as_str());
            DesiredNode { roles: nodes.map(|node| node.role).collect(), must_be_member }
        };
        let file_change = if self.edit.is_none() {
            FileChange::Unchecked
        } else if self.changes_nodes() || !self.edited(NodeChange::Move).is_empty() {
            FileChange::Topology
        } else if self.is_broken {
            FileChange::Repair
        } else {
            FileChange::Settings
        };
        Desired {
            operator: if self.options.is_at_once {
                Operator::ScriptAtOnce
            } else {
                Operator::Script
            },
            file_change,
            nodes: self.nodes().map(|name| (name.clone(), desired_node(name))).collect(),
            leaving: self.removed.iter().cloned().collect(),
        }
    }

    /// Compares the running objects with what the API server would store, which includes its
    /// defaults and the edits by hand.
    fn compare_objects(&mut self, shell: &mut Shell<'_>) -> Result<(), Abort> {
        let existing = self.manifests.text_of(self.existing_nodes());
        if !existing.is_empty() {
            let trial = ["kubectl", "apply", "--dry-run=server", "-o", "json", "-f", "-"];
            let stored =
                shell.capture(&existing, &trial)?.or_abort(REFUSED, "kubernetes_refuses")?;
            self.wanted.extend(parse_objects(&stored)?.into_values());
        }
        self.effects = effects_between(&self.running, &self.wanted);
        if !self.has_pods() {
            // The kept data must get the protection that the deleted pods gave it.
            let deleted = shell.read(&["packed_note_of", DELETED_PODS_ANNOTATION])?;
            let mut before = self.running.clone();
            before.extend(parse_objects(&deleted)?.into_values());
            let is_weakening = |it: &Effect| matches!(it, Effect::Pod(_, PodEffect::Weakens(_)));
            self.effects
                .extend(effects_between(&before, &self.wanted).into_iter().filter(is_weakening));
        }
        let mut placement = BTreeMap::<String, Vec<_>>::new();
        let mut new_scheme = self.scheme;
        for (name, effect) in self.pod_effects() {
            if let PodEffect::Runs(node, scheme) = effect {
                placement.entry(name.to_owned()).or_default().push(node.clone());
                if self.manifests.deployments.contains_key(name) {
                    new_scheme = scheme;
                }
            }
        }
        self.placement = placement;
        self.scheme = new_scheme;
        Ok(())
    }

    /// Compares the new file with the one that the nodes or their kept volumes have.
    async fn compare_files(&mut self, shell: &mut Shell<'_>) -> Result<(), Abort> {
        let has_machines =
            self.manifests.deployments.keys().any(|it| self.role_of(it) == "machine");
        let Some(new_text) = self.wanted.file().filter(|_| !has_machines) else { return Ok(()) };
        let new = parse_file(new_text, &self.env);
        // If somebody has deleted the `ConfigMap`, the nodes still run with an earlier file.
        let accepted = Accepted::of(&self.running);
        let running_text = self.running.file().or(accepted.ledger.as_ref().map(|_| ""));
        let Some(running_text) = running_text.filter(|_| self.has_nodes_or_data()) else {
            self.config = new.ok();
            return Ok(());
        };
        let new = new.map_err(|errors| self.refuse_file(shell, FAILED, &errors))?;
        let deployed = Objects::parse(&shell.read(&["packed_note_of", DEPLOYED_FILE_ANNOTATION])?);
        let deployed = deployed.unwrap_or_default().file().unwrap_or_default().to_owned();
        let deployed = parse_file(&deployed, &self.env).ok();
        let running = parse_file(running_text, &self.env).ok();
        let (old, edit) = match running.as_ref().map(|old| Edit::between(old, &new)) {
            Some(Ok(edit)) => (running, Ok(edit)),
            Some(Err(errors)) if !self.has_pods() || self.is_file_accepted(shell).await => {
                (running, Err(errors))
            }
            Some(Err(_)) | None => {
                self.is_broken = true;
                let last_good = accepted.config(&self.env).or_else(|| deployed.clone());
                let edit = Edit::between(last_good.as_ref().unwrap_or(&new), &new);
                (last_good, edit)
            }
        };
        let edit = edit.map_err(|errors| self.refuse_file(shell, REFUSED, &errors))?;
        let live =
            deployed.zip(old).and_then(|(deployed, old)| Edit::between(&deployed, &old).ok());
        let undone = live.iter().flat_map(|live| edit.subjects_in_common(live));
        // `foreign_nodes` has its own rule for the nodes that an edit has added.
        let removed = edit.names(NodeChange::Remove);
        self.undone = undone.filter(|it| !removed.contains(it)).map(str::to_owned).collect();
        self.edit = Some(edit);
        self.removed = self.find_removed(&new);
        self.config = Some(new);
        Ok(())
    }

    /// Returns whether a node is meant to run, or has left its data.
    fn has_nodes_or_data(&self) -> bool {
        let is_wanted = |it| Workload::of(&self.running, it).state() != PodState::ScaledDown;
        let has_role = |it| !text_at(it, "/metadata/labels/role").is_empty();
        self.running.of_kind("Deployment").any(|it| is_wanted(it) && has_role(it))
            || self.running.of_kind("PersistentVolumeClaim").any(has_role)
    }

    /// Returns whether a node runs with the present `ConfigMap`.
    async fn is_file_accepted(&self, shell: &mut Shell<'_>) -> bool {
        let responses = Responses::collect(&self.running, &self.placement, shell).await;
        let mut metrics = responses.states.values().map(|state| &state.measured);
        metrics.any(|measured| measured.config.is_some() && !measured.config_refused)
    }

    /// Prints the `errors` in the new file, and returns how the script ends.
    fn refuse_file(&self, shell: &mut Shell<'_>, code: u8, errors: &ConfigErrors) -> Abort {
        let mut explain = || {
            shell.warn("file_refused_by_nodes", &[&errors.to_string()])?;
            if !self.has_pods() {
                let command = shell.read(&["deleting_command"])?;
                shell.warn("kept_differ", &[&command])?;
            }
            Ok(Abort::message(code, "nothing_changed", &[]))
        };
        explain().unwrap_or_else(|abort| abort)
    }

    /// Returns the nodes that the edit removes, and those that an interrupted run has left.
    fn find_removed(&self, new: &Config) -> Vec<String> {
        let mut removed: Vec<String> =
            self.edited(NodeChange::Remove).into_iter().map(str::to_owned).collect();
        let own = self.own_nodes();
        // Without the `ConfigMap` and its annotations, only the ledger knows the deployed nodes.
        let ledger = Accepted::of(&self.running).ledger.filter(|_| self.running.file().is_none());
        let deployed = ledger.unwrap_or_default().at_stage(Stage::Created);
        for name in self.running.pods().map(|pod| pod.name) {
            let was_listed = own.contains(&name)
                || deployed.contains(name)
                || self.is_broken && mentions_host(self.running.file().unwrap_or_default(), name);
            if was_listed && new.named(name).is_none() && !removed.iter().any(|it| it == name) {
                removed.push(name.to_owned());
            }
        }
        removed
    }

    /// Returns the removed nodes that the script has not deployed, and may not remove.
    pub(super) fn foreign_nodes(&self) -> Vec<&str> {
        let own = self.own_nodes();
        // Earlier releases marked only the Deployments.
        let is_marked = |name: &str| {
            let deployment = self.running.get("Deployment", name);
            deployment.is_some_and(|it| annotation(it, IMAGE_ANNOTATION).is_some())
        };
        let is_of_earlier_release = own.is_empty() && Accepted::of(&self.running).ledger.is_none();
        let is_own = |name: &str| own.contains(&name) || is_of_earlier_release && is_marked(name);
        let foreign =
            self.removed.iter().filter(|it| !is_own(it) && !self.options.removable.contains(it));
        foreign.map(String::as_str).collect()
    }

    fn own_nodes(&self) -> Vec<&str> {
        let config_map = self.running.get("ConfigMap", CONFIG_MAP);
        let names = config_map.and_then(|it| annotation(it, OWN_NODES_ANNOTATION));
        names.unwrap_or_default().split_whitespace().collect()
    }
}

/// Returns whether the `file`, which may be too broken to parse, has a node with the host `name`.
fn mentions_host(file: &str, name: &str) -> bool {
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
    file.lines().filter_map(|line| line.split('#').next()?.split_once("host:")).any(|(_, rest)| {
        rest.trim_start_matches([' ', '"', '\'']).split(|it| !is_in_name(it)).next() == Some(name)
    })
}

/// Returns `words` without repetitions, in the order of their first occurrence.
fn distinct<'w>(words: impl Iterator<Item = &'w str>) -> Vec<&'w str> {
    let mut distinct = Vec::new();
    for word in words {
        if !distinct.contains(&word) {
            distinct.push(word);
        }
    }
    distinct
}
