//! Performs the planner's steps with the user's kubectl. Each step follows from an observation of
//! the cluster, so a run that was interrupted can be repeated.

use paxosd_config::{Config, KnownCluster};
use paxosd_core::rollout::{
    Desired, FileState, Names, Observed, Planner, PodState, SETTLE_TIME, Step, Wait,
};

use super::change::Change;
use super::manifests::apply;
use super::refusals::{claim_names, refuse};
use super::shell::{self, Abort, FAILED, Result};
use super::waiting::Waiting;
use crate::accepted::Accepted;
use crate::api::{Call, Kubernetes as _};
use crate::objects::Objects;
use crate::observer::Responses;
use crate::workload::Workload;
use crate::{Clock, actions};

/// How often a restart is tried while Kubernetes changes the status of the Deployment.
const RESTART_ATTEMPTS: usize = 5;

/// The progress of one run.
#[derive(Debug)]
pub(super) struct Rollout<'c> {
    pub(super) change: &'c Change<'c>,
    pub(super) clock: Clock,
    planner: Planner,
    pub(super) desired: Desired,
    /// The objects, the responses and the planner's view at the last observation.
    pub(super) objects: Objects,
    pub(super) responses: Responses,
    pub(super) observed: Observed,
    /// The ids of the new image and of its sources.
    pub(super) image: [String; 2],
    /// The patch that renews the Lease, if the run has paused a controller.
    pub(super) lease_renewal: Option<String>,
    is_file_written: bool,
    /// The nodes that were not seen to run the new image.
    pub(super) with_other_image: Names,
    /// The nodes that are not ready, and that the new file may help.
    pub(super) stuck: Names,
    /// The nodes whose Deployments this run has applied.
    applied: Names,
    /// The nodes that this run has restarted because a setting waited for that.
    restarted_for_settings: Names,
    pub(super) waiting: Waiting,
}

impl<'c> Rollout<'c> {
    /// Makes the first observation. If a leader may be about to appear, waits for it.
    pub(super) async fn begin(change: &'c Change<'c>) -> Result<Self> {
        let mut rollout = Self {
            change,
            clock: Clock::start(),
            planner: Planner::new(SETTLE_TIME.min(change.options.timeout)),
            desired: change.desired(),
            objects: Objects::default(),
            responses: Responses::default(),
            observed: Observed::default(),
            image: Default::default(),
            lease_renewal: None,
            is_file_written: change.manifests.config_map.is_none(),
            with_other_image: Names::new(),
            stuck: Names::new(),
            applied: Names::new(),
            restarted_for_settings: Names::new(),
            waiting: Waiting::default(),
        };
        loop {
            rollout.observe().await?;
            let Self { clock, planner, desired, observed, .. } = &mut rollout;
            planner.observe(clock.now(), desired, observed);
            if !planner.expects_leader(clock.now(), desired, observed) {
                return Ok(rollout);
            }
            shell::pause()?;
        }
    }

    /// Finds the pods that must be replaced although their templates may stay the same.
    pub(super) fn find_outdated(&mut self) {
        let change = self.change;
        self.image = ["print_image_id", "print_source_id"].map(|print| shell::read(&[print]));
        let has_other_image = |name: &&String| self.recorded_image(name)[0] != self.image[0];
        self.with_other_image = change.existing_nodes().filter(has_other_image).cloned().collect();
        // Kubernetes would wait for minutes before it starts such a pod again.
        let is_stuck = |name: &&String| {
            let is_crashing =
                Workload::named(&self.objects, name).is_some_and(Workload::is_crashing);
            matches!(self.observed.pod(name), Some(PodState::Down | PodState::Unready))
                && (change.is_broken
                    || !change.waiting_keys(name).is_empty()
                    || is_crashing && change.changes_settings())
        };
        self.stuck = change.existing_nodes().filter(is_stuck).cloned().collect();
    }

    /// Applies the manifests step by step, until the planner is done.
    pub(super) async fn run(&mut self) -> Result {
        let change = self.change;
        self.observe().await?;
        // The controller may have gone on with an edit between the plan and its pause.
        let names = |it: &Objects| it.pods().map(|pod| pod.name.to_owned()).collect::<Names>();
        if self.lease_renewal.is_some() && names(&self.objects) != names(&change.running) {
            return refuse("nodes_changed_meanwhile", &[]);
        }
        change.manifests.apply_surroundings(&change.running)?;
        if change.running.file().is_some() {
            self.record_run()?;
        }
        loop {
            for name in self.applied.iter().filter(|name| !self.observed.is_away(name)) {
                self.record_image(name, &self.image).await?;
            }
            let step = self.planner.plan(self.clock.now(), &self.desired, &self.observed);
            if !matches!(step, Step::Wait(_)) {
                self.waiting.began.clear();
                // The Lease may have expired, for example while this computer was suspended.
                if let Some(renewal) = &self.lease_renewal {
                    shell::capture("", &["patch_lease", renewal])
                        .map_err(|why| Abort::message(FAILED, "lease_lost", &[&why]))?;
                }
            }
            match &step {
                Step::WriteFile => self.write_file().await?,
                Step::Start(names) => self.start(names).await?,
                Step::Restart(name) => self.restart(name).await?,
                Step::Stop(name) => self.stop(name).await?,
                Step::Wait(Wait::ClaimDeleted(names)) => {
                    return refuse("claims_deleted", &[&claim_names(names)]);
                }
                Step::Wait(wait) => self.wait(wait)?,
                // The remaining changes may stop a pod, so observe again after them.
                Step::Done if self.apply_remaining()? => {}
                Step::Done => return self.record_result().await,
            }
            self.observe().await?;
        }
    }

    /// Observes the cluster. Aborts if somebody else has edited the file since the plan was made.
    async fn observe(&mut self) -> Result {
        let change = self.change;
        let read = Call::List(&["Deployment", "ConfigMap", "PersistentVolumeClaim", "Pod"], "");
        // Kubernetes may fail to respond for a while.
        let until = self.clock.now() + change.options.timeout;
        self.objects = loop {
            match change.api.call(read).await {
                Err(_) if self.clock.now() < until => shell::pause()?,
                objects => break Objects::from_iter(objects?),
            }
        };
        let expected = if self.is_file_written { &change.wanted } else { &change.running };
        if change.edit.is_some() && self.objects.file() != expected.file() {
            return refuse("edited_meanwhile", &[]);
        }
        self.responses = Responses::collect(&self.objects, &change.placement, &change.api).await;
        let file = change.config.as_ref().filter(|_| change.edit.is_some() && self.is_file_written);
        self.observed = self.responses.observed(&self.objects, &change.placement, file);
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
        if let Some(leader) = &self.observed.leader {
            self.waiting.leader = Some(leader.name.clone());
        }
        Ok(())
    }

    async fn write_file(&mut self) -> Result {
        let change = self.change;
        // A node would prefer an accepted copy that contradicts the new file.
        let copy = Accepted::of(&self.objects).config(&change.env);
        let contradicts = |(copy, new): (Config, &Config)| {
            new.verdict(&KnownCluster::formed_with(&copy)).to_result().is_err()
        };
        if copy.zip(change.config.as_ref()).is_some_and(contradicts) {
            self.store_accepted_copy().await?;
        }
        apply(change.manifests.config_map.as_ref().map_or("", |it| &it.text))?;
        if change.running.file().is_none() {
            self.record_run()?;
        }
        self.record_file()?;
        if let Some(config) = change.config.as_ref().filter(|_| change.edit.is_some()) {
            let mark = format!("{:016x} {}", config.digest(), self.observed.file_version);
            actions::refresh_mounts(&change.api, &self.objects, &mark).await;
        }
        self.is_file_written = true;
        Ok(())
    }

    async fn start(&mut self, names: &Names) -> Result {
        for name in self.applied.intersection(names) {
            match self.observed.pod(name) {
                None => return Err(Abort::message(FAILED, "deleted_meanwhile", &[name])),
                // Going on without a vote needs `--without`, which checks the quorum.
                Some(PodState::ScaledDown)
                    if matches!(self.change.role_of(name), "acceptor" | "machine") =>
                {
                    return Err(Abort::message(FAILED, "kept_stopped", &[name, name]));
                }
                // The overlay or a person keeps this node stopped, so do not wait for it.
                Some(PodState::ScaledDown) => drop(self.desired.nodes.remove(name)),
                Some(PodState::Down | PodState::Unready | PodState::Ready) => {}
            }
        }
        self.waiting.follows_restart = false;
        self.replace_pods(names).await
    }

    async fn restart(&mut self, name: &str) -> Result {
        let is_outdated = self.observed.deployments.get(name).is_some_and(|it| it.is_outdated);
        self.announce(if is_outdated { "renewing" } else { "step_restart" })?;
        self.waiting.follows_restart = true;
        self.replace_pods(&[name.to_owned()].into()).await
    }

    async fn stop(&mut self, name: &str) -> Result {
        self.announce("step_remove")?;
        self.waiting.follows_restart = false;
        self.desired.leaving.remove(name);
        shell::say("plan_remove", &[name])?;
        Ok(actions::delete_node(&self.change.api, &self.objects, name).await?)
    }

    /// Applies the Deployments `names`, and restarts each pod that Kubernetes would otherwise keep.
    async fn replace_pods(&mut self, names: &Names) -> Result {
        let new: Names = names.difference(&self.applied).cloned().collect();
        // If such a node does not come back, no later run may think that it has the old image.
        for name in new.intersection(&self.with_other_image) {
            self.record_image(name, &["unknown"; 2].map(str::to_owned)).await?;
        }
        apply(&self.change.manifests.text_of(&new))?;
        for name in names {
            match self.observed.pod(name) {
                None => self.record_image(name, &self.image).await?,
                Some(PodState::ScaledDown) => {}
                Some(_) if new.contains(name) && !self.change.changed_fields(name).is_empty() => {}
                Some(_) => self.restart_pod(name).await?,
            }
            if self.observed.report(name).is_some_and(|it| it.file == FileState::NeedsRestart) {
                self.restarted_for_settings.insert(name.clone());
            }
        }
        self.applied.extend(new);
        Ok(())
    }

    async fn restart_pod(&self, name: &str) -> Result {
        shell::say("plan_restart", &[name])?;
        let mut attempts = 1..RESTART_ATTEMPTS;
        while let Some(present) = self.change.api.call(Call::Get("Deployment", name)).await?.pop() {
            match actions::restart(&self.change.api, present).await {
                Err(error) if error.is_conflict() && attempts.next().is_some() => {}
                result => return Ok(result?),
            }
        }
        Err(Abort::message(FAILED, "deleted_meanwhile", &[name]))
    }

    /// Applies the Deployments whose pod templates stay the same. Returns whether any has changed.
    fn apply_remaining(&mut self) -> Result<bool> {
        let remaining: Names =
            self.change.nodes().filter(|it| !self.applied.contains(*it)).cloned().collect();
        let documents = self.change.manifests.text_of(&remaining);
        let diff = ["kubectl", "diff", "-f", "-"];
        if remaining.is_empty() || shell::capture(&documents, &diff).is_ok() {
            return Ok(false);
        }
        apply(&documents)?;
        self.applied.extend(remaining);
        Ok(true)
    }
}
