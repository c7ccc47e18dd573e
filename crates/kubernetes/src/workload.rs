//! Reads from a Deployment and its pods whether a node runs.

use paxosd_core::rollout::PodState;
use serde_json::Value;

use crate::json::{array_at, name_of, number_at, text_at, value_at};
use crate::objects::Objects;

/// A Deployment with its pods.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Workload<'o> {
    pub(crate) deployment: &'o Value,
    /// The newest pod that is not being deleted.
    pub(crate) pod: Option<&'o Value>,
    /// Whether a pod is still being deleted.
    has_terminating_pod: bool,
}

impl<'o> Workload<'o> {
    /// Returns the Deployment `name` with its pods, if it exists.
    pub(crate) fn named(objects: &'o Objects, name: &str) -> Option<Self> {
        Some(Self::of(objects, objects.get("Deployment", name)?))
    }

    pub(crate) fn of(objects: &'o Objects, deployment: &'o Value) -> Self {
        let is_own = |pod: &&Value| {
            text_at(pod, "/metadata/labels/app") == name_of(deployment)
                && !matches!(text_at(pod, "/status/phase"), "Failed" | "Succeeded")
        };
        let (terminating, live): (Vec<&Value>, Vec<&Value>) = objects
            .of_kind("Pod")
            .filter(is_own)
            .partition(|pod| !value_at(pod, "/metadata/deletionTimestamp").is_null());
        let pod = live.into_iter().max_by_key(|pod| text_at(pod, "/metadata/creationTimestamp"));
        Self { deployment, pod, has_terminating_pod: !terminating.is_empty() }
    }

    pub(crate) fn state(self) -> PodState {
        let is_ready = number_at(self.deployment, "/status/readyReplicas") > 0;
        if *value_at(self.deployment, "/spec/replicas") == 0 {
            PodState::ScaledDown
        } else if self.is_being_replaced() {
            PodState::Unready
        } else if is_ready {
            PodState::Ready
        } else if self.has_running_container() {
            PodState::Unready
        } else {
            PodState::Down
        }
    }

    /// Returns whether a process of the present pod template runs. The response of an earlier
    /// process would describe a node that is about to end.
    pub(crate) fn can_be_asked(self) -> bool {
        matches!(self.state(), PodState::Unready | PodState::Ready) && !self.is_being_replaced()
    }

    /// Returns Kubernetes's word for what the pod waits for, such as `CrashLoopBackOff`.
    pub(crate) fn waiting_reason(self) -> Option<&'o str> {
        let pod = self.pod?;
        let conditions = array_at(pod, "/status/conditions").iter();
        let mut scheduling = conditions.filter(|it| text_at(it, "/type") == "PodScheduled");
        let reasons = [
            text_at(container_status(pod), "/state/waiting/reason"),
            text_at(container_status(pod), "/state/terminated/reason"),
            scheduling.next().map_or("", |condition| text_at(condition, "/reason")),
        ];
        reasons.into_iter().find(|reason| !reason.is_empty())
    }

    /// Returns why Kubernetes creates no pod, such as a quota, in its own words.
    pub(crate) fn creation_failure(self) -> Option<&'o str> {
        let mut conditions = array_at(self.deployment, "/status/conditions").iter();
        let failure = conditions.find(|it| text_at(it, "/type") == "ReplicaFailure")?;
        self.pod.is_none().then(|| text_at(failure, "/message"))
    }

    /// Returns whether the container has ended, and waits for its next start.
    pub(crate) fn is_crashing(self) -> bool {
        matches!(self.waiting_reason(), Some("CrashLoopBackOff" | "Error"))
    }

    /// Returns whether Kubernetes has not acted on a change yet, or an old pod is still there.
    fn is_being_replaced(self) -> bool {
        let number = |pointer| number_at(self.deployment, pointer);
        number("/status/observedGeneration") < number("/metadata/generation")
            || number("/status/replicas") > number("/status/updatedReplicas")
            || self.pod.is_none() && self.has_terminating_pod
    }

    fn has_running_container(self) -> bool {
        self.pod.is_some_and(|pod| !value_at(container_status(pod), "/state/running").is_null())
    }
}

/// Returns the status of the container that runs paxosd in `pod`.
fn container_status(pod: &Value) -> &Value {
    let all = array_at(pod, "/status/containerStatuses");
    let named = all.iter().find(|status| text_at(status, "/name") == "paxosd");
    named.or(all.first()).unwrap_or(&Value::Null)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_ready_pod_of_an_earlier_template_does_not_count() {
        let state = |observed_generation: u64, ready: u64, updated: u64, all: u64| {
            let deployment = json!({
                "metadata": {"generation": 2},
                "status": {
                    "observedGeneration": observed_generation,
                    "readyReplicas": ready,
                    "updatedReplicas": updated,
                    "replicas": all,
                },
            });
            let objects = Objects::default();
            let workload = Workload::of(&objects, &deployment);
            (workload.state(), workload.can_be_asked())
        };
        assert_eq!(state(1, 1, 1, 1), (PodState::Unready, false));
        assert_eq!(state(2, 1, 0, 1), (PodState::Unready, false));
        assert_eq!(state(2, 0, 1, 1), (PodState::Down, false));
        assert_eq!(state(2, 1, 1, 1), (PodState::Ready, true));
    }
}
