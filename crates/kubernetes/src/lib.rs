//! Changes a cluster that runs on Kubernetes (ADR 0074).
//!
//! The planner in `paxosd_core::rollout` decides on each step. This crate turns Kubernetes objects
//! into the planner's input, and its steps into changes of those objects. It does so for two users:
//!
//! - [`controller`] runs in the cluster, calls the Kubernetes API, and follows each edit of the
//!   `ConfigMap`.
//! - [`script`] runs beside `deploy-paxos-k8s.sh`, and calls the user's kubectl.
//!
//! Both share the other modules:
//!
//! - `api` is the interface to Kubernetes, and `actions` makes changes through it.
//! - `objects` and `json` read Kubernetes objects. They stay JSON, so that no field is lost.
//! - [`edit`] compares two configuration files, and [`limits`] says which files cannot work in
//!   pods.
//! - `workload` reads the state of a pod. `observer` asks the nodes, and builds the planner's view
//!   of the cluster.
//! - `accepted` is the stored copy of the last accepted file, and `lease` is the Lease.
//!
//! These items are the insides of the binary, and may change with any release.

mod accepted;
mod actions;
mod api;
pub mod controller;
pub mod edit;
#[cfg(test)]
mod fixture;
mod json;
mod lease;
pub mod limits;
mod objects;
mod observer;
pub mod script;
mod workload;

use std::time::UNIX_EPOCH;

use paxosd_core::types::Instant;

/// The name of the `ConfigMap` with the configuration file.
const CONFIG_MAP: &str = "paxos-config";

/// The key of the configuration file in a `ConfigMap`.
const FILE_KEY: &str = "cluster.yaml";

/// The name of the controller's `StatefulSet`, and of the `ConfigMap` with its report.
const CONTROLLER: &str = "paxos-controller";

/// The annotation in which the deploy script records the id of the image that a workload runs.
const IMAGE_ANNOTATION: &str = "paxosd-image";

/// The same for the id of the sources from which that image was built.
const SOURCE_ANNOTATION: &str = "paxosd-source";

/// The annotation in which `kubectl apply` remembers the fields that it manages.
const LAST_APPLIED_ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// The clock that the planner is given. It is monotonic, and starts at the time since 1970, so that
/// a stored instant has about the same meaning in the next process.
#[derive(Debug, Clone, Copy)]
struct Clock {
    started: tokio::time::Instant,
    started_at: Instant,
}

impl Clock {
    fn start() -> Self {
        let since_1970 = UNIX_EPOCH.elapsed().unwrap_or_default();
        let started_at = Instant::from_nanos(0) + since_1970;
        Self { started: tokio::time::Instant::now(), started_at }
    }

    fn now(self) -> Instant {
        self.started_at + self.started.elapsed()
    }
}

/// Joins `names` with `separator`.
fn join(names: impl IntoIterator<Item: AsRef<str>>, separator: &str) -> String {
    let names: Vec<String> = names.into_iter().map(|name| name.as_ref().to_owned()).collect();
    names.join(separator)
}
