//! The Lease that the script and the controller hold while they change the cluster.

use std::time::Duration;

use paxosd_core::rollout::Lease;
use serde_json::{Value, json};

use crate::api::{ApiError, Call, Kubernetes};
use crate::json::{number_at, text_at, version_of};

/// The name of the Lease.
pub(crate) const LEASE: &str = "paxos-rollout";

/// How long the Lease lasts without a renewal.
pub(crate) const LEASE_DURATION: Duration = Duration::from_secs(30);

/// Reads the Lease. One that does not exist has no holder.
pub(crate) async fn read_lease(api: &impl Kubernetes) -> Result<Lease, ApiError> {
    api.call(Call::Get("Lease", LEASE)).await.map(parse_lease)
}

/// Gives the Lease to `holder`, or releases it if `holder` is empty. Fails if the Lease has changed
/// since `read` was read.
pub(crate) async fn write_lease(
    api: &impl Kubernetes,
    read: &Lease,
    holder: &str,
) -> Result<Lease, ApiError> {
    // Kubernetes ignores a write that changes nothing, and would keep the version.
    let annotations = json!({"paxosd-follows": read.version});
    let object = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": LEASE, "resourceVersion": read.version, "annotations": annotations},
        "spec": {"holderIdentity": holder, "leaseDurationSeconds": LEASE_DURATION.as_secs()},
    });
    api.call(Call::Write(&object)).await.map(parse_lease)
}

/// Returns the JSON patches that renew and release the Lease, for as long as `holder` has it.
pub(crate) fn lease_patches(holder: &str) -> [String; 2] {
    let test = json!({"op": "test", "path": "/spec/holderIdentity", "value": holder});
    let follows = "/metadata/annotations/paxosd-follows";
    let renewal = json!({"op": "copy", "from": "/metadata/resourceVersion", "path": follows});
    let release = json!({"op": "replace", "path": "/spec/holderIdentity", "value": ""});
    [renewal, release].map(|change| json!([test, change]).to_string())
}

fn parse_lease(mut found: Vec<Value>) -> Lease {
    let object = found.pop().unwrap_or_default();
    Lease {
        holder: text_at(&object, "/spec/holderIdentity").to_owned(),
        version: version_of(&object).to_owned(),
        duration: Duration::from_secs(number_at(&object, "/spec/leaseDurationSeconds")),
    }
}
