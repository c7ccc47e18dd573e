//! The changes that both the controller and the deploy script make. Each can be repeated.

use std::time::SystemTime;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tracing::debug;

use crate::api::{ApiError, Call, Kubernetes};
use crate::json::{annotation, name_of, set, text_at};
use crate::objects::Objects;

/// The annotation of a pod template whose change makes Kubernetes replace the pod.
pub(crate) const RESTARTED_AT_ANNOTATION: &str = "kubectl.kubernetes.io/restartedAt";

/// The annotation of a pod whose change makes the kubelet refresh the mounted `ConfigMap`s at once.
/// Otherwise that takes up to 90 seconds.
const REFRESH_ANNOTATION: &str = "paxosd-config";

/// Changes the pod template, as `kubectl rollout restart` does. Deleting the pod instead would
/// start its successor while it still runs.
pub(crate) async fn restart(api: &impl Kubernetes, mut deployment: Value) -> Result<(), ApiError> {
    let now = humantime::format_rfc3339_millis(SystemTime::now()).to_string();
    annotate_template(&mut deployment, RESTARTED_AT_ANNOTATION, &now);
    api.call(Call::Write(&deployment)).await.map(drop)
}

/// Deletes the Deployment that the node `name` has in `objects`, and then its Service. If somebody
/// restores the node's line in between, the node is reported as deleted.
pub(crate) async fn delete_node(
    api: &impl Kubernetes,
    objects: &Objects,
    name: &str,
) -> Result<(), ApiError> {
    let mut service = api.call(Call::Get("Service", name)).await?;
    service.retain(|service| belongs_to(service, name));
    for object in objects.get("Deployment", name).into_iter().chain(&service) {
        api.call(Call::Delete(object)).await?;
    }
    Ok(())
}

/// Makes the kubelets refresh the files in the nodes' pods, once for each `mark`. If that fails,
/// the files only take longer to arrive.
pub(crate) async fn refresh_mounts(api: &impl Kubernetes, objects: &Objects, mark: &str) {
    let patch = json!({"metadata": {"annotations": {REFRESH_ANNOTATION: mark}}});
    let pods = objects.of_kind("Pod").filter(|pod| {
        let deployment = objects.pod(text_at(pod, "/metadata/labels/app"));
        deployment.is_some_and(|it| it.role() == text_at(pod, "/metadata/labels/role"))
            && belongs_to(pod, text_at(pod, "/metadata/labels/app"))
            && annotation(pod, REFRESH_ANNOTATION) != Some(mark)
    });
    let patches = pods.map(|pod| api.call(Call::Patch("Pod", name_of(pod), &patch)));
    for error in join_all(patches).await.into_iter().filter_map(Result::err) {
        debug!(%error, "the kubelet will refresh this pod's files later");
    }
}

/// Sets an annotation of the pods of `workload`, which is a Deployment or a `StatefulSet`.
pub(crate) fn annotate_template(workload: &mut Value, key: &str, value: &str) {
    set(workload, &["spec", "template", "metadata", "annotations", key], value);
}

/// Returns whether `object` has the labels of the node `name`.
pub(crate) fn belongs_to(object: &Value, name: &str) -> bool {
    text_at(object, "/metadata/labels/app") == name
        && !text_at(object, "/metadata/labels/role").is_empty()
}
