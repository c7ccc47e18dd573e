//! Performs the planner's steps with the user's kubectl. Each step follows from an observation of
//! the cluster, so a run that was interrupted can be repeated.

use std::time::Duration;

use paxosd_config::{Config, KnownCluster};
use paxosd_core::rollout::{
    Desired, FileState, Identity, Names, Observed, Planner, PodState, SETTLE_TIME, Step, Wait,
};
use tokio::time::sleep;

use super::change::{Change, DEPLOYED_FILE_ANNOTATION, OWN_NODES_ANNOTATION};
use super::manifests::{apply, write};
use super::refusals::refuse_deleted_claims;
use super::shell::{Abort, FAILED, REFUSED, Shell, UNAVAILABLE, command, parse_objects};
use super::waiting::Waiting;
use crate::accepted::{Accepted, listing_of};
use crate::edit::NodeChange;
use crate::objects::Objects;
use crate::observer::Responses;
use crate::workload::Workload;
use crate::{Clock, REFRESH_ANNOTATION, join};

/// The pause before the next observation, while the planner waits.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The progress of one run.
#[derive(Debug)]
pub(super) struct Rollout {
    clock: Clock,
    planner: Planner,
    desired: Desired,
    /// The objects, the responses and the planner's view at the last observation.
    objects: Objects,
    responses: Responses,
    observed: Observed,
    is_file_written: bool,
    /// The nodes that were not seen to run the new image.
    with_other_image: Names,
    /// The nodes that are not ready, and that the new file may help.
    stuck: Names,
    /// The nodes whose Deployments this run has applied.
    applied: Names,
    /// The applied nodes whose new image is recorded when they are back.
    returning: Names,
    /// The nodes that this run has restarted because a setting waited for that.
    restarted_for_settings: Names,
    waiting: Waiting,
}

impl Rollout {
    /// Makes the first observation. If a leader may be about to appear, waits for it.
    pub(super) async fn begin(shell: &mut Shell<'_>, change: &Change<'_>) -> Result<Self, Abort> {
        let clock = Clock::start();
        let mut rollout = Self {
            clock,
            planner: Planner::new(SETTLE_TIME.min(change.options.timeout)),
            desired: change.desired(),
            objects: Objects::default(),
            responses: Responses::default(),
            observed: Observed::default(),
            is_file_written: change.manifests.config_map.is_none(),
            with_other_image: Names::new(),
            stuck: Names::new(),
            applied: Names::new(),
            returning: Names::new(),
            restarted_for_settings: Names::new(),
            waiting: Waiting::new(clock),
        };
        loop {
            rollout.observe(shell, change).await?;
            let Self { planner, desired, observed, .. } = &mut rollout;
            planner.observe(clock.now(), desired, observed);
            if !planner.expects_leader(clock.now(), desired, observed) {
                return Ok(rollout);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) const fn observed(&self) -> &Observed {
        &self.observed
    }

    pub(super) fn has_other_image(&self, name: &str) -> bool {
        self.with_other_image.contains(name)
    }

    pub(super) fn is_stuck(&self, name: &str) -> bool {
        self.stuck.contains(name)
    }

    /// Returns whether the node `name` reports a setting that waits for a restart.
    pub(super) fn has_pending_restart(&self, name: &str) -> bool {
        self.responses.states.get(name).is_some_and(|state| state.measured.config_waits > 0)
    }

    /// Finds the pods that must be replaced although their templates may stay the same.
    pub(super) fn find_outdated(
        &mut self,
        shell: &mut Shell<'_>,
        change: &Change<'_>,
    ) -> Result<(), Abort> {
        let existing = change.existing_nodes();
        let names = shell.read(&command("nodes_with_other_image", &existing))?;
        self.with_other_image = names.lines().map(str::to_owned).collect();
        // Kubernetes would wait for minutes before it starts such a pod again.
        let is_stuck = |name: &&String| {
            let is_crashing =
                Workload::named(&self.objects, name).is_some_and(Workload::is_crashing);
            matches!(self.observed.pod(name), Some(PodState::Down | PodState::Unready))
                && (change.is_broken
                    || !change.waiting_keys(name).is_empty()
                    || is_crashing && change.changes_settings())
        };
        self.stuck = existing.into_iter().filter(is_stuck).cloned().collect();
        Ok(())
    }

    /// Applies the manifests step by step, until the planner is done.
    pub(super) async fn run(
        &mut self,
        shell: &mut Shell<'_>,
        change: &Change<'_>,
    ) -> Result<(), Abort> {
        self.observe(shell, change).await?;
        // The controller may have gone on with an edit between the plan and its pause.
        let names =
            |objects: &Objects| objects.pods().map(|pod| pod.name.to_owned()).collect::<Names>();
        if change.has_controller && names(&self.objects) != names(&change.running) {
            return Err(Abort::message(REFUSED, "nodes_changed_meanwhile", &[]));
        }
        change.manifests.apply_surroundings(shell, &change.running)?;
        if change.running.file().is_some() {
            record_run(shell, change)?;
        }
        loop {
            self.note_returned_nodes(shell)?;
            let step = self.planner.plan(self.clock.now(), &self.desired, &self.observed);
            // The Lease may have expired, for example while this computer was suspended.
            if change.has_controller && !matches!(step, Step::Wait(_)) {
                shell.capture("", &["renew_lease"])?.or_abort(FAILED, "lease_lost")?;
            }
            match &step {
                Step::WriteFile => self.write_file(shell, change)?,
                Step::Start(names) => self.start(shell, change, names)?,
                Step::Restart(name) => self.restart(shell, change, name)?,
                Step::Stop(name) => self.stop(shell, name)?,
                Step::Wait(Wait::ClaimDeleted(names)) => return refuse_deleted_claims(names),
                Step::Wait(wait) => {
                    self.waiting.wait(shell, change, wait, &self.observed).await?;
                }
                // The remaining changes may stop a pod, so observe again after them.
                Step::Done if self.apply_remaining(shell, change)? => {}
                Step::Done => return self.finish(shell, change),
            }
            self.observe(shell, change).await?;
        }
    }

    /// Observes the cluster. Aborts if somebody else has edited the file since the plan was made.
    async fn observe(&mut self, shell: &mut Shell<'_>, change: &Change<'_>) -> Result<(), Abort> {
        self.objects = self.read_objects(shell, change.options.timeout).await?;
        let expected = if self.is_file_written { &change.wanted } else { &change.running };
        if change.edit.is_some() && self.objects.file() != expected.file() {
            return Err(Abort::message(REFUSED, "edited_meanwhile", &[]));
        }
        self.responses = Responses::collect(&self.objects, &change.placement, shell).await;
        let digest =
            change.config.as_ref().filter(|_| change.edit.is_some() && self.is_file_written);
        self.observed = self.responses.observed(&self.objects, &change.placement, digest);
        self.observed.is_file_written = self.is_file_written;
        for (name, deployment) in &mut self.observed.deployments {
            deployment.is_outdated = !self.applied.contains(name)
                && (self.with_other_image.contains(name)
                    || self.stuck.contains(name)
                    || !change.changed_fields(name).is_empty());
            // If one restart has not helped, the planner would repeat it for ever.
            if let Some(report) = &mut deployment.report
                && report.file == FileState::NeedsRestart
                && self.restarted_for_settings.contains(name)
            {
                report.file = FileState::InForce;
            }
        }
        self.waiting.observe(&self.observed);
        Ok(())
    }

    /// Reads the objects for an observation. Kubernetes may fail to respond for `timeout`.
    async fn read_objects(
        &self,
        shell: &mut Shell<'_>,
        timeout: Duration,
    ) -> Result<Objects, Abort> {
        let mut first_failure = None;
        loop {
            let reply = shell.try_get(&["deployments,configmaps,persistentvolumeclaims,pods"])?;
            let now = self.clock.now();
            if reply.is_success || now.since(*first_failure.get_or_insert(now)) >= timeout {
                return parse_objects(&reply.or_abort(UNAVAILABLE, "kubernetes_silent")?);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    fn write_file(&mut self, shell: &mut Shell<'_>, change: &Change<'_>) -> Result<(), Abort> {
        // A node would prefer an accepted copy that contradicts the new file.
        let copy = Accepted::of(&self.objects).config(&change.env);
        let contradicts = |(copy, new): (Config, &Config)| {
            new.verdict(&KnownCluster::formed_with(&copy)).to_result().is_err()
        };
        if copy.zip(change.config.as_ref()).is_some_and(contradicts) {
            self.store_accepted_copy(shell, change)?;
        }
        apply(shell, change.manifests.config_map.as_ref().map_or("", |it| &it.text))?;
        if change.running.file().is_none() {
            record_run(shell, change)?;
        }
        // If this run is interrupted, the next one must not take its file for somebody's edit.
        record_file(shell, change)?;
        if let Some(config) = change.config.as_ref().filter(|_| change.edit.is_some()) {
            let mark = format!(
                "{REFRESH_ANNOTATION}={:016x} {}",
                config.digest(),
                self.observed.file_version
            );
            let annotate = ["kubectl", "annotate", "-n", shell.namespace, "pods", "-l", "role"];
            // If this fails, the file only takes longer to reach the pods.
            shell.capture("", &[&annotate[..], &[&mark, "--overwrite"]].concat())?;
        }
        self.is_file_written = true;
        self.waiting.on_file_written();
        Ok(())
    }

    fn start(
        &mut self,
        shell: &mut Shell<'_>,
        change: &Change<'_>,
        names: &Names,
    ) -> Result<(), Abort> {
        let mut names = names.clone();
        for name in self.applied.intersection(&names.clone()) {
            match self.observed.pod(name) {
                None => return Err(Abort::message(FAILED, "deleted_meanwhile", &[name])),
                // Going on without a vote needs `--without`, which checks the quorum.
                Some(PodState::ScaledDown)
                    if matches!(change.role_of(name), "acceptor" | "machine") =>
                {
                    return Err(Abort::message(FAILED, "kept_stopped", &[name, name]));
                }
                // The overlay or a person keeps this node stopped, so do not wait for it.
                Some(PodState::ScaledDown) => {
                    self.desired.nodes.remove(name);
                    names.remove(name);
                }
                Some(PodState::Down | PodState::Unready | PodState::Ready) => {}
            }
        }
        self.replace_pods(shell, change, &names)?;
        self.waiting.on_step(None);
        Ok(())
    }

    fn restart(
        &mut self,
        shell: &mut Shell<'_>,
        change: &Change<'_>,
        name: &str,
    ) -> Result<(), Abort> {
        let is_outdated = self.observed.deployments.get(name).is_some_and(|it| it.is_outdated);
        self.waiting.announce(shell, if is_outdated { "renewing" } else { "step_restart" }, &[])?;
        self.replace_pods(shell, change, &[name.to_owned()].into())?;
        self.waiting.on_step(Some(name));
        Ok(())
    }

    /// Applies the Deployments `names`, and restarts each pod that Kubernetes would otherwise keep.
    fn replace_pods(
        &mut self,
        shell: &mut Shell<'_>,
        change: &Change<'_>,
        names: &Names,
    ) -> Result<(), Abort> {
        let new: Names = names.difference(&self.applied).cloned().collect();
        for name in new.intersection(&self.with_other_image) {
            shell.run(&["forget_image", name])?;
        }
        apply(shell, &change.manifests.text_of(&new))?;
        for name in names {
            let has_pod = self.observed.pod(name).is_some_and(|pod| pod != PodState::ScaledDown);
            if has_pod && (!new.contains(name) || change.changed_fields(name).is_empty()) {
                let deployment = format!("deployment/{name}");
                shell.run(&[
                    "kubectl",
                    "rollout",
                    "restart",
                    "-n",
                    shell.namespace,
                    &deployment,
                ])?;
            }
            if self.observed.pod(name).is_none() {
                shell.run(&["note_image", name])?;
            }
            if self.observed.report(name).is_some_and(|it| it.file == FileState::NeedsRestart) {
                self.restarted_for_settings.insert(name.clone());
            }
        }
        self.returning.extend(new.iter().cloned());
        self.applied.extend(new);
        Ok(())
    }

    /// Records the image of each node that has come back with it.
    fn note_returned_nodes(&mut self, shell: &mut Shell<'_>) -> Result<(), Abort> {
        let (away, back): (Names, Names) = std::mem::take(&mut self.returning)
            .into_iter()
            .partition(|it| self.observed.is_away(it));
        self.returning = away;
        back.iter().try_for_each(|name| shell.run(&["note_image", name]))
    }

    fn stop(&mut self, shell: &mut Shell<'_>, name: &str) -> Result<(), Abort> {
        self.waiting.announce(shell, "step_remove", &[])?;
        // The Deployment goes last, because it tells the next run that something is left.
        let objects = [format!("service/{name}"), format!("deployment/{name}")];
        let [service, deployment] = &objects;
        let delete = ["kubectl", "delete", "-n", shell.namespace];
        shell.run(&[&delete[..], &[service, deployment, "--ignore-not-found"]].concat())?;
        self.desired.leaving.remove(name);
        self.waiting.on_step(None);
        Ok(())
    }

    /// Applies the Deployments whose pod templates stay the same. Returns whether any has changed.
    fn apply_remaining(
        &mut self,
        shell: &mut Shell<'_>,
        change: &Change<'_>,
    ) -> Result<bool, Abort> {
        let remaining: Names =
            change.nodes().filter(|it| !self.applied.contains(*it)).cloned().collect();
        let documents = change.manifests.text_of(&remaining);
        if remaining.is_empty()
            || shell.capture(&documents, &["kubectl", "diff", "-f", "-"])?.is_success
        {
            return Ok(false);
        }
        apply(shell, &documents)?;
        self.applied.extend(remaining);
        Ok(true)
    }

    /// Records the result for later runs and for the controller.
    fn finish(&self, shell: &mut Shell<'_>, change: &Change<'_>) -> Result<(), Abort> {
        change.nodes().try_for_each(|name| shell.run(&["note_image", name]))?;
        if change.edit.is_some() {
            shell.say("file_in_force", &[])?;
        }
        if let Some(config) = &change.config {
            self.store_accepted_copy(shell, change)?;
            let listed = join(config.nodes.iter().map(|node| &node.name), " ");
            shell.run(&["note", OWN_NODES_ANNOTATION, &listed])?;
        }
        if change.manifests.config_map.is_some() {
            shell.run(&["note", "paxosd-earlier", ""])?;
        }
        Ok(())
    }

    /// Stores the new file as the accepted copy, with a ledger that has the nodes of this run.
    fn store_accepted_copy(&self, shell: &mut Shell<'_>, change: &Change<'_>) -> Result<(), Abort> {
        let Some(config) = &change.config else { return Ok(()) };
        let accepted = Accepted::of(&self.objects);
        let mut ledger = accepted.ledger.clone().unwrap_or_default();
        // A cluster of an earlier release has no ledger that knows the removed nodes.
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
        let object = if change.has_controller {
            accepted.updated(config, &ledger, &change.env)
        } else {
            accepted.without_files(&ledger)
        };
        write(shell, &object)
    }
}

/// Records the options and the nodes of this run at the `ConfigMap`, which must exist. If the run
/// is interrupted, the next one then knows which nodes it may remove.
fn record_run(shell: &mut Shell<'_>, change: &Change<'_>) -> Result<(), Abort> {
    if change.wanted.file().is_none() && change.running.file().is_none() {
        return Ok(());
    }
    shell.run(&["record_options"])?;
    let Some(config) = &change.config else { return Ok(()) };
    let names = config.nodes.iter().map(|node| &node.name).chain(&change.removed);
    shell.run(&["note", OWN_NODES_ANNOTATION, &join(names, " ")])
}

/// Records the file of this run at the `ConfigMap`, so that a later run can find edits of it.
fn record_file(shell: &mut Shell<'_>, change: &Change<'_>) -> Result<(), Abort> {
    match change.manifests.config_map.as_ref().filter(|_| change.config.is_some()) {
        Some(manifest) => shell.run_on(&manifest.text, &["note_packed", DEPLOYED_FILE_ANNOTATION]),
        None => Ok(()),
    }
}
