//! The Lease that the script and the controller hold while they change the cluster.

use std::time::Duration;

use paxosd_core::rollout::Lease;
use serde_json::{Value, json};

use crate::json::{number_at, set, text_at, version_of};

/// The name of the Lease.
pub(crate) const LEASE: &str = "paxos-rollout";

/// How long the Lease lasts without a renewal. `scripts/lib/steps.sh` renews it three times as
/// often.
pub(crate) const LEASE_DURATION: Duration = Duration::from_secs(30);

/// Reads the Lease `object`, which is `None` if the Lease does not exist.
pub(crate) fn parse_lease(object: Option<&Value>) -> Lease {
    object.map_or_else(Lease::default, |object| Lease {
        holder: text_at(object, "/spec/holderIdentity").to_owned(),
        version: version_of(object).to_owned(),
        duration: Duration::from_secs(number_at(object, "/spec/leaseDurationSeconds")),
    })
}

/// Returns the object that gives the Lease to `holder`, or releases it if `holder` is empty.
/// Writing it fails if the Lease has changed since `read` was read.
pub(crate) fn lease_object(read: &Lease, holder: &str) -> Value {
    let mut object = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        // Kubernetes ignores a write that changes nothing, and would keep the version.
        "metadata": {"name": LEASE, "annotations": {"paxosd-follows": read.version}},
        "spec": {"holderIdentity": holder, "leaseDurationSeconds": LEASE_DURATION.as_secs()},
    });
    if !read.version.is_empty() {
        set(&mut object, &["metadata", "resourceVersion"], read.version.as_str());
    }
    object
}
