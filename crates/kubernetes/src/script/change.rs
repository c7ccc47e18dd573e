//! Finds out what the manifests change in the running cluster.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use paxosd_config::{Config, ConfigErrors, Env};
use paxosd_core::rollout::{Desired, DesiredNode, FileChange, Names, Operator, PodState, Stage};
use paxosd_core::types::Role;
use paxosd_survey::ControllerState;

use super::Options;
use super::kubectl::Kubectl;
use super::manifests::{Manifests, parse_objects};
use super::pods::{PodChange, config_of_old_pod};
use super::records::{
    DELETED_PODS_ANNOTATION, DEPLOYED_FILE_ANNOTATION, OWN_NODES_ANNOTATION,
    UNFINISHED_RUN_ANNOTATION,
};
use super::shell::{self, Abort, FAILED, REFUSED, Result};
use crate::accepted::{Accepted, digest_of, parse_file};
use crate::api::{Call, Kubernetes as _};
use crate::controller::Report;
use crate::edit::{Edit, NodeChange};
use crate::json::{annotation, name_of, text_at};
use crate::objects::{Objects, Pod};
use crate::observer::{Placement, Responses};
use crate::workload::Workload;
use crate::{CONFIG_MAP, CONTROLLER, LAST_APPLIED_ANNOTATION};

/// What one run of the script changes.
#[derive(Debug)]
pub(super) struct Change<'o> {
    pub(super) options: &'o Options,
    pub(super) api: Kubectl<'o>,
    pub(super) manifests: Manifests,
    /// The objects in Kubernetes before the run.
    pub(super) running: Objects,
    /// The objects of the manifests, as Kubernetes would store them.
    pub(super) wanted: Objects,
    pub(super) placement: Placement,
    /// The protections that a node loses.
    pub(super) weakened: BTreeSet<&'static str>,
    /// The protections that a node gains.
    pub(super) demanded: BTreeSet<&'static str>,
    /// The settings that the pods' variables give to all nodes.
    pub(super) env: Env,
    /// The new file, if it lists the nodes of these Deployments one by one.
    pub(super) config: Option<Config>,
    /// The difference from the file that the nodes or their kept volumes have, if they have one.
    pub(super) edit: Option<Edit>,
    /// Whether the running `ConfigMap` has a mistake, so that the last accepted file counts.
    pub(super) is_broken: bool,
    /// The settings and nodes that somebody has edited in the `ConfigMap` since the script last
    /// wrote it, and that the new file changes again.
    pub(super) undone: Vec<String>,
    /// The nodes to stop, including those that an interrupted run has left.
    pub(super) removed: Names,
    /// The nodes that have a volume claim.
    pub(super) claimed: Names,
    /// How the URLs of the nodes begin.
    pub(super) scheme: &'static str,
}

impl<'o> Change<'o> {
    /// Reads the manifests and the cluster, and compares them.
    pub(super) async fn find(options: &'o Options) -> Result<Self> {
        let api = Kubectl(&options.namespace);
        let manifests = Manifests::parse(&shell::read(&["manifests"]), &options.namespace)?;
        let kinds =
            ["Deployment", "ConfigMap", "Service", "Ingress", "PersistentVolumeClaim", "Pod"];
        let running = Objects::from_iter(api.call(Call::List(&kinds, "")).await?);
        let wanted = manifests.objects();
        let mut change = Self {
            options,
            api,
            env: wanted.shared_settings(),
            claimed: running.claimed_nodes(),
            manifests,
            running,
            wanted,
            placement: Placement::new(),
            weakened: BTreeSet::new(),
            demanded: BTreeSet::new(),
            config: None,
            edit: None,
            is_broken: false,
            undone: Vec::new(),
            removed: Names::new(),
            scheme: "http",
        };
        change.check_lost_nodes()?;
        shell::run(&["heading", "step_plan"])?;
        change.compare_pods()?;
        change.check_protection()?;
        change.compare_files().await?;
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

    pub(super) fn existing_nodes(&self) -> impl Iterator<Item = &String> {
        self.nodes().filter(|name| self.exists(name))
    }

    /// Returns the label `role` of the Deployment `name` in the manifests.
    pub(super) fn role_of(&self, name: &str) -> &str {
        self.wanted.get("Deployment", name).map_or("", |it| text_at(it, "/metadata/labels/role"))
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

    /// Returns the fields of the pod of `name` that change.
    pub(super) fn changed_fields(&self, name: &str) -> Vec<&str> {
        let pods = self.running.pod(name).zip(self.wanted.pod(name));
        pods.map_or_default(|(old, new)| old.changed_template_fields(new))
    }

    /// Returns the changed settings that need a restart of `name`.
    pub(super) fn waiting_keys(&self, name: &str) -> &[String] {
        let mut nodes = self.edit.iter().flat_map(|edit| &edit.nodes);
        nodes.find(|edited| edited.node.name == name).map_or(&[], |edited| &edited.waiting_keys)
    }

    pub(super) fn changes_settings(&self) -> bool {
        self.edit.as_ref().is_some_and(|edit| !edit.settings.is_empty())
    }

    /// Returns the ways by which a cluster that was not exposed becomes reachable from outside.
    pub(super) fn published(&self) -> Vec<&str> {
        let ways = ["NodePort", "LoadBalancer", "Ingress"];
        let is_closed = self.has_pods() && !ways.iter().any(|way| self.running.is_exposed_by(way));
        ways.into_iter().filter(|way| is_closed && self.wanted.is_exposed_by(way)).collect()
    }

    /// Returns the nodes that the script has deployed.
    pub(super) fn own_nodes(&self) -> Vec<&str> {
        self.note(OWN_NODES_ANNOTATION).split_whitespace().collect()
    }

    /// Returns an annotation of the running `ConfigMap`.
    fn note(&self, key: &str) -> &str {
        self.running.get("ConfigMap", CONFIG_MAP).and_then(|it| annotation(it, key)).unwrap_or("")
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
        let operator =
            if self.options.is_at_once { Operator::ScriptAtOnce } else { Operator::Script };
        let nodes = self.nodes().map(|name| (name.clone(), desired_node(name))).collect();
        Desired { operator, file_change, nodes, leaving: self.removed.clone() }
    }

    /// Compares the running pods with what the API server would store, which includes its defaults
    /// and the edits by hand.
    fn compare_pods(&mut self) -> Result {
        let existing = self.manifests.text_of(self.existing_nodes());
        if !existing.is_empty() {
            let trial = ["kubectl", "apply", "--dry-run=server", "-o", "json", "-f", "-"];
            let stored = shell::capture(&existing, &trial)
                .map_err(|why| Abort::message(REFUSED, "kubernetes_refuses", &[&why]))?;
            self.wanted.extend(parse_objects(&stored)?.into_values());
        }
        // A removed proposer may still be the leader, so the old pods are asked too.
        for pod in self.running.pods().chain(self.wanted.pods()) {
            let config = match self.wanted.pod(pod.name) {
                Some(new) => self.wanted.config_of(new),
                None => config_of_old_pod(&self.running, &self.wanted, pod),
            };
            if let Some(config) = config.filter(|config| !pod.nodes_in(config).is_empty()) {
                self.placement.insert(pod.name.to_owned(), pod.nodes_in(&config));
                self.scheme = config.scheme();
            }
        }
        let mut before = self.running.clone();
        if !self.has_pods() {
            // The kept data must get the protection that the deleted pods gave it.
            let deleted = shell::read(&["packed_note_of", DELETED_PODS_ANNOTATION]);
            before.extend(parse_objects(&deleted)?.into_values());
        }
        for pod in PodChange::all(&before, &self.wanted) {
            if !self.is_left_out(pod.new.name) {
                self.weakened.extend(pod.protections(Ordering::Less));
                self.demanded.extend(pod.protections(Ordering::Greater));
            }
        }
        Ok(())
    }

    /// Compares the new file with the one that the nodes or their kept volumes have.
    async fn compare_files(&mut self) -> Result {
        let has_machines = self.nodes().any(|name| self.role_of(name) == "machine");
        let Some(new_text) = self.wanted.file().filter(|_| !has_machines) else { return Ok(()) };
        let new = parse_file(new_text, &self.env);
        // If somebody has deleted the `ConfigMap`, the nodes still run with an earlier file.
        let accepted = Accepted::of(&self.running);
        let running_text = self.running.file().or(accepted.ledger.as_ref().map(|_| ""));
        let Some(running_text) = running_text.filter(|_| self.has_nodes_or_data()) else {
            self.config = new.ok();
            return Ok(());
        };
        let new = new.or_else(|errors| self.refuse_file(FAILED, &errors))?;
        let deployed = self.deployed_file();
        let is_rejected = self.is_file_rejected();
        if is_rejected {
            shell::run(&["show_controller"])?;
        }
        let running = parse_file(running_text, &self.env).ok().filter(|_| !is_rejected);
        let (old, edit) = match running.as_ref().map(|old| Edit::between(old, &new)) {
            Some(Ok(edit)) => (running, Ok(edit)),
            Some(Err(errors)) if !self.has_pods() || self.is_file_accepted().await => {
                (running, Err(errors))
            }
            Some(Err(_)) | None => {
                self.is_broken = true;
                let last_good = accepted.config(&self.env).or_else(|| deployed.clone());
                let edit = Edit::between(last_good.as_ref().unwrap_or(&new), &new);
                (last_good, edit)
            }
        };
        let edit = edit.or_else(|errors| self.refuse_file(REFUSED, &errors))?;
        let live = deployed.zip(old).and_then(|(first, old)| Edit::between(&first, &old).ok());
        // Without a record, each difference may be somebody's edit.
        let undone = edit.subjects_in_common(live.as_ref().unwrap_or(&edit)).into_iter();
        // `check_removed` has its own rule for the nodes that an edit has added.
        let removed = edit.names(NodeChange::Remove);
        self.undone = undone.filter(|it| !removed.contains(it)).map(str::to_owned).collect();
        self.removed = removed.into_iter().chain(self.left_over(&new)).map(str::to_owned).collect();
        self.edit = Some(edit);
        self.config = Some(new);
        Ok(())
    }

    /// Returns the file as the script has last deployed it, or else `kubectl apply`.
    fn deployed_file(&self) -> Option<Config> {
        let recorded = shell::read(&["packed_note_of", DEPLOYED_FILE_ANNOTATION]);
        let manifest =
            if recorded.is_empty() { self.note(LAST_APPLIED_ANNOTATION) } else { &recorded };
        parse_file(Objects::parse(manifest).ok()?.file()?, &self.env).ok()
    }

    /// Returns whether the controller rejects the running file. That does not count while a run of
    /// the script is unfinished, because the script may change what the controller may not.
    fn is_file_rejected(&self) -> bool {
        let report = self.running.get("ConfigMap", CONTROLLER).and_then(Report::parse);
        let file = digest_of(self.running.file().unwrap_or_default());
        report.is_some_and(|it| it.state == ControllerState::Rejected && it.file == file)
            && self.note(UNFINISHED_RUN_ANNOTATION).is_empty()
    }

    /// Returns whether a node is meant to run, or has left its data.
    fn has_nodes_or_data(&self) -> bool {
        let is_wanted = |it| Workload::of(&self.running, it).state() != PodState::ScaledDown;
        let has_role = |it| !text_at(it, "/metadata/labels/role").is_empty();
        self.running.of_kind("Deployment").any(|it| is_wanted(it) && has_role(it))
            || self.running.of_kind("PersistentVolumeClaim").any(has_role)
    }

    /// Returns whether a node runs with the present `ConfigMap`.
    async fn is_file_accepted(&self) -> bool {
        let responses = Responses::collect(&self.running, &self.placement, &self.api).await;
        let mut metrics = responses.states.values().map(|state| &state.measured);
        metrics.any(|measured| measured.config.is_some() && !measured.config_refused)
    }

    /// Prints the `errors` in the new file, and ends the script with `code`.
    fn refuse_file<T>(&self, code: u8, errors: &ConfigErrors) -> Result<T> {
        shell::warn("file_refused_by_nodes", &[&errors.to_string()])?;
        if !self.has_pods() {
            shell::warn("kept_differ", &[&shell::read(&["deleting_command"])])?;
        }
        Err(Abort::message(code, "nothing_changed", &[]))
    }

    /// Returns the nodes that an earlier file has listed, and of which an object is left.
    fn left_over(&self, new: &Config) -> impl Iterator<Item = &str> {
        let own = self.own_nodes();
        // Without the `ConfigMap` and its annotations, only the ledger knows the deployed nodes.
        let ledger = Accepted::of(&self.running).ledger.filter(|_| self.running.file().is_none());
        let deployed = ledger.unwrap_or_default().at_stage(Stage::Created);
        let objects = self.running.of_kind("Deployment").chain(self.running.of_kind("Service"));
        objects.map(name_of).filter(move |name| {
            let was_listed = own.contains(name)
                || deployed.contains(*name)
                || self.is_broken && mentions_host(self.running.file().unwrap_or_default(), name);
            was_listed && new.named(name).is_none()
        })
    }
}

/// Returns whether the `file`, which may be too broken to parse, has a node with the host `name`.
fn mentions_host(file: &str, name: &str) -> bool {
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '-';
    file.lines().filter_map(|line| line.split('#').next()?.split_once("host:")).any(|(_, rest)| {
        rest.trim_start_matches([' ', '"', '\'']).split(|it| !is_in_name(it)).next() == Some(name)
    })
}
