//! `paxosd controller`: follows each edit of the `ConfigMap` from inside the cluster.
//!
//! Each round reads the objects, asks the nodes, lets the core decide, performs at most one action,
//! and reports. A round keeps nothing for the next one that could not be lost, so the process may
//! be killed at any point.
//!
//! - `client` calls Kubernetes. `nodes` asks the nodes, over HTTP or in their pods.
//! - `round` holds what one round has read. `review` checks the edited file.
//! - `execution` performs a decision. `template` derives the objects of a new node from the other
//!   nodes, and `routes` updates the objects that lead to the nodes.
//! - `explain` words the state of the edit, and `report` publishes it.
//! - `preview` says what would happen to a file, and changes nothing.

mod client;
mod execution;
mod explain;
#[cfg(test)]
mod fake;
mod nodes;
mod preview;
mod report;
mod review;
mod round;
mod routes;
mod template;
#[cfg(test)]
mod tests;

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use paxosd_core::rollout::{Action, Controller, Lease, LeaseWatch};
use paxosd_core::types::Instant;
use tokio::time::{sleep, timeout_at};
use tracing::{debug, info, warn};

use self::client::Client;
pub use self::client::ConnectError;
use self::execution::ActionError;
use self::nodes::NodeClient;
pub use self::preview::{PreviewError, preview};
pub(crate) use self::report::Report;
use self::report::State;
use self::round::{Round, read_config_maps};
use crate::actions::refresh_mounts;
use crate::api::{ApiError, Call, Kubernetes as _};
use crate::json::version_of;
use crate::lease::{LEASE_DURATION, read_lease, write_lease};
use crate::observer::Responses;
use crate::{CONFIG_MAP, Clock};

/// The name of the controller's pod, under which it holds the Lease.
const OWN_POD: &str = "paxos-controller-0";

/// The pause between two rounds while an edit is in progress, and between two looks at the
/// `ConfigMap` otherwise.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The longest pause between two rounds while the controller waits for a person.
const WAITING_INTERVAL: Duration = Duration::from_secs(5);

/// The longest pause between two rounds while there is nothing to do.
const IDLE_INTERVAL: Duration = Duration::from_secs(20);

/// The pause between two renewals of the Lease, while an action takes long.
const LEASE_RENEWAL_PAUSE: Duration = Duration::from_secs(3);

/// If an edit makes no progress for this long, its state becomes `waiting`.
const PATIENCE: Duration = Duration::from_secs(120);

/// If all rounds fail for this long, the report says why.
const FAILURE_PATIENCE: Duration = Duration::from_secs(30);

/// Runs the controller until the future is dropped. `monitoring_dir` may have the files `token` and
/// `ca.crt`, with which the controller asks the nodes.
///
/// # Errors
/// When this process does not run in a pod with a service account.
pub async fn run(monitoring_dir: PathBuf) -> Result<Infallible, ConnectError> {
    let api = Client::in_cluster()?;
    info!(namespace = api.namespace(), "following the ConfigMap {CONFIG_MAP}");
    let ask_nodes = async |api: &Client, round: &Round| {
        round.ask_nodes(&NodeClient::new(api, round, &monitoring_dir)).await
    };
    match Process::new(api).run(ask_nodes).await {}
}

/// The state of the running controller.
struct Process {
    api: Client,
    clock: Clock,
    /// `None` until the stored report has been read.
    controller: Option<Controller>,
    lease_watch: LeaseWatch,
    /// The version of the `ConfigMap` in the last round.
    file_version: String,
    /// When the `ConfigMap` last changed, or an action last succeeded.
    last_progress: Instant,
}

/// The Lease while the controller holds it.
struct HeldLease {
    lease: Lease,
    /// The earliest time at which another operator may consider it expired.
    valid_until: tokio::time::Instant,
}

impl Process {
    fn new(api: Client) -> Self {
        let clock = Clock::start();
        Self {
            api,
            clock,
            controller: None,
            lease_watch: LeaseWatch::default(),
            file_version: String::new(),
            last_progress: clock.now(),
        }
    }

    /// Runs one round after the other.
    async fn run(mut self, ask_nodes: impl AsyncFn(&Client, &Round) -> Responses) -> Infallible {
        let mut failing_since = None;
        loop {
            let result = Box::pin(self.run_round(&ask_nodes)).await;
            let now = self.clock.now();
            failing_since = result.is_err().then(|| failing_since.unwrap_or(now));
            let is_lasting = failing_since.is_some_and(|at| now.since(at) >= FAILURE_PATIENCE);
            let pause = match result {
                Ok(State::InProgress) => POLL_INTERVAL,
                Ok(State::Waiting) => WAITING_INTERVAL,
                Ok(State::Applied | State::Rejected) => IDLE_INTERVAL,
                Err(error) if error.is_conflict() && !is_lasting => {
                    debug!(%error, "an object has changed since it was read");
                    POLL_INTERVAL
                }
                Err(error) => {
                    warn!(%error, "cannot follow the ConfigMap; trying again");
                    if is_lasting && let Err(error) = self.report_failure(error).await {
                        warn!(%error, "cannot report that either");
                    }
                    WAITING_INTERVAL
                }
            };
            self.sleep_unless_edited(pause).await;
        }
    }

    /// Reports the `error` that ends each round before its own report.
    async fn report_failure(&self, error: ApiError) -> Result<(), ApiError> {
        let round = Round::of(read_config_maps(&self.api).await?, self.api.namespace());
        let reason = ActionError::Api(error).to_string();
        Report::new(State::Waiting, &reason, None, &round).publish(&self.api, &round, false).await
    }

    /// Observes, acts and reports once. Returns the reported state.
    async fn run_round(
        &mut self,
        ask_nodes: &impl AsyncFn(&Client, &Round) -> Responses,
    ) -> Result<State, ApiError> {
        // Read the Lease first. Taking it later then fails if the script has held it meanwhile.
        let lease = read_lease(&self.api).await?;
        let is_paused = !self.lease_watch.is_available(self.clock.now(), OWN_POD, &lease);
        let mut round = Round::read(&self.api).await?;
        if !is_paused {
            let responses = ask_nodes(&self.api, &round).await;
            round.set_responses(responses);
        }
        let observed = round.observed();
        if observed.file_version != self.file_version {
            self.file_version.clone_from(&observed.file_version);
            self.last_progress = self.clock.now();
        }
        let stored = || round.report.as_ref().and_then(|report| report.confirmed.clone());
        let controller = self.controller.get_or_insert_with(|| Controller::resume(stored()));
        let action = controller.decide(self.clock.now(), &round.situation(is_paused), &observed);
        let confirmed = controller.confirmed().cloned();
        let (mut state, mut reason) = explain::describe(&action, &round);
        let mut is_event = false;
        if !matches!(action, Action::Report(_)) {
            match self.perform(&action, &round, &lease).await {
                Ok(()) => {
                    self.last_progress = self.clock.now();
                    is_event = true;
                }
                Err(ActionError::Api(error)) if error.is_conflict() => return Err(error),
                Err(error) => (state, reason) = (State::Waiting, error.to_string()),
            }
        }
        let was_waiting = round.report.as_ref().is_some_and(|old| old.is(State::Waiting, &reason));
        let is_stalled = self.clock.now().since(self.last_progress) >= PATIENCE || was_waiting;
        if state == State::InProgress && is_stalled && !is_event && !is_paused {
            state = State::Waiting;
        }
        let report = Report::new(state, &reason, confirmed, &round);
        report.publish(&self.api, &round, is_event).await?;
        // The nodes might apply a file that the controller rejects, so do not hurry that file.
        if state != State::Rejected && round.config().is_some() && !is_paused {
            let mark = format!("{} {}", self.file_version, state.word());
            refresh_mounts(&self.api, &round.objects, &mark).await;
        }
        Ok(state)
    }

    /// Performs `action` while holding the Lease, unless the Lease or the file has changed since
    /// the observation.
    async fn perform(
        &self,
        action: &Action,
        round: &Round,
        lease: &Lease,
    ) -> Result<(), ActionError> {
        let mut held = self.hold_lease(lease).await?;
        let act = async {
            if self.read_file_version().await? != self.file_version {
                let read = Call::Get("ConfigMap", CONFIG_MAP);
                return Err(read.error("Conflict", "it has changed").into());
            }
            execution::perform(&self.api, action, round).await
        };
        // Ending the action cancels its write, so nothing is written without the Lease.
        let outcome = tokio::select! {
            biased;
            error = self.keep_lease(&mut held) => Err(error.into()),
            outcome = act => outcome,
        };
        if let Err(error) = write_lease(&self.api, &held.lease, "").await {
            warn!(%error, "cannot release the Lease; it will expire");
        }
        outcome
    }

    /// Takes or renews the Lease, unless it has changed since `read` was read.
    async fn hold_lease(&self, read: &Lease) -> Result<HeldLease, ApiError> {
        let valid_until = tokio::time::Instant::now() + LEASE_DURATION;
        Ok(HeldLease { lease: write_lease(&self.api, read, OWN_POD).await?, valid_until })
    }

    /// Renews the Lease for as long as that works. Returns before the Lease expires.
    async fn keep_lease(&self, held: &mut HeldLease) -> ApiError {
        loop {
            let renewal = async {
                sleep(LEASE_RENEWAL_PAUSE).await;
                self.hold_lease(&held.lease).await
            };
            match timeout_at(held.valid_until - POLL_INTERVAL, renewal).await {
                Ok(Ok(renewed)) => *held = renewed,
                Ok(Err(error)) => return error,
                Err(_) => return ApiError::silence("renew the Lease"),
            }
        }
    }

    /// Sleeps for `pause`, or until the `ConfigMap` changes.
    async fn sleep_unless_edited(&self, pause: Duration) {
        let until = self.clock.now() + pause;
        loop {
            sleep(POLL_INTERVAL).await;
            if self.clock.now() >= until
                || self.read_file_version().await.is_ok_and(|version| version != self.file_version)
            {
                return;
            }
        }
    }

    async fn read_file_version(&self) -> Result<String, ApiError> {
        let config_map = self.api.call(Call::Get("ConfigMap", CONFIG_MAP)).await?;
        Ok(config_map.first().map_or("", version_of).to_owned())
    }
}
