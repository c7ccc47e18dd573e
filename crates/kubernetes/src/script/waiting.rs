//! Passes the time while the planner waits, and gives up with advice if that takes too long.

use std::collections::{BTreeSet, HashMap};
use std::mem::{Discriminant, discriminant};

use paxosd_core::rollout::{CONFIRMATION_INTERVAL, Names, PodState, Wait};
use paxosd_core::types::Instant;

use super::rollout::Rollout;
use super::shell::{self, Abort, FAILED, Result, words};
use crate::join;

/// What the script has waited for since its last step.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    /// When each kind of wait first occurred. Each kind gets the whole timeout once, so a cluster
    /// that alternates between two kinds does not keep the script waiting for ever.
    pub(super) began: HashMap<Discriminant<Wait>, Instant>,
    /// Whether the last step for a node was a restart.
    pub(super) follows_restart: bool,
    /// The last leader that was seen.
    pub(super) leader: Option<String>,
    /// The keys of the headings that have been printed.
    headings: BTreeSet<&'static str>,
}

impl Rollout<'_> {
    /// Prints the heading `key`, unless it has been printed before.
    pub(super) fn announce(&mut self, key: &'static str) -> Result {
        let timeout_s = self.change.options.timeout.as_secs().to_string();
        let is_new = self.waiting.headings.insert(key);
        if is_new { shell::run(&["heading", key, &timeout_s]) } else { Ok(()) }
    }

    /// Waits a while for `wait` to end. Aborts if it has lasted for the whole timeout.
    pub(super) fn wait(&mut self, wait: &Wait) -> Result {
        let now = self.clock.now();
        let waited = now.since(*self.waiting.began.entry(discriminant(wait)).or_insert(now));
        let mut timeout = self.change.options.timeout;
        if *wait == Wait::Confirmation {
            timeout += CONFIRMATION_INTERVAL;
        }
        if matches!(wait, Wait::NoFile(_) | Wait::Members) && !self.waiting.follows_restart {
            self.announce("step_members")?;
        }
        let deployments = &self.observed.deployments;
        let is_outdated = |name: &String| deployments.get(name).is_some_and(|it| it.is_outdated);
        let mut has_time = waited < timeout;
        // The planner may still restart an outdated node, so do not block on such a node.
        if let Wait::NotReady(names) = wait
            && has_time
            && !names.iter().any(is_outdated)
        {
            if !self.waiting.follows_restart {
                self.announce("step_wait")?;
            }
            let timeout_s = timeout.as_secs().to_string();
            has_time = shell::attempt(&words(&["wait_for_pods", &timeout_s], names));
        } else if has_time {
            shell::pause()?;
        }
        if has_time { Ok(()) } else { self.give_up(wait) }
    }

    /// Prints why the run cannot go on, and ends it.
    fn give_up(&self, wait: &Wait) -> Result {
        let Self { change, observed, waiting, .. } = self;
        if let Wait::NotReady(names) = wait {
            shell::run(&["look_at_pods"])?;
            shell::run(&words(&["pods_trouble"], names))?;
        } else {
            let nodes = waiting.leader.iter().chain(change.nodes());
            shell::run(&words(&["show_why"], nodes.filter(|name| observed.is_running(name))))?;
        }
        match (wait, &waiting.leader) {
            (Wait::NotReady(names), _) if waiting.follows_restart => {
                self.advise_on_restarts("not_back", names)?;
            }
            (Wait::NotReady(_), _) => {
                let is_ready = |name: &String| observed.pod(name) == Some(PodState::Ready);
                if !change.options.is_at_once && change.existing_nodes().any(is_ready) {
                    shell::warn("others_left", &[])?;
                }
            }
            (Wait::Unreached(names), _) => self.advise_on_restarts("not_reached", names)?,
            (Wait::NoLeader, Some(leader)) => {
                self.advise_on_restarts("leader_lost", &[leader.clone()].into())?;
            }
            (Wait::NoFile(names), _) => shell::warn("file_not_taken", &[&join(names, " ")])?,
            _ => shell::warn("members_wait", &[])?,
        }
        Err(Abort::exit(FAILED))
    }

    /// Says what is wrong with the nodes `names`, and how to go back or to go on.
    fn advise_on_restarts(&self, key: &str, names: &Names) -> Result {
        let change = self.change;
        shell::warn(key, &[&join(names, " ")])?;
        shell::run(&["advise_going_back", &without_options(&change.options.lost)])?;
        // The earlier pod needs its image and its file.
        if let Some(name) = names.first().filter(|_| names.len() == 1 && !change.changes_settings())
            && change.changed_fields(name).contains(&"image")
        {
            shell::run(&["advise", "go_back_quickly", &change.options.namespace, name])?;
        }
        shell::run(&["advise", "go_on"])?;
        if key != "leader_lost" {
            shell::run(&["advise", "go_on_without", &without_options(names)])?;
        }
        Ok(())
    }
}

fn without_options<'n>(names: impl IntoIterator<Item = &'n String>) -> String {
    join(names.into_iter().map(|name| format!("--without {name}")), " ")
}
