//! Pauses the controller while the script works, and installs or updates it at the end.

use std::time::Duration;

use paxosd_core::rollout::LeaseWatch;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::Options;
use super::change::Change;
use super::manifests::try_write;
use super::rollout::POLL_INTERVAL;
use super::shell::{Abort, Shell, UNAVAILABLE, parse_objects};
use crate::accepted::digest_of;
use crate::json::{array_at_mut, kind_of, set};
use crate::lease::{LEASE, LEASE_DURATION, lease_object, parse_lease};
use crate::objects::Pod;
use crate::{CONTROLLER, Clock, IMAGE_ANNOTATION};

/// The fields of the proposers' pods that the controller needs to pull and run the same image.
const INHERITED_POD_FIELDS: [&str; 3] = ["imagePullSecrets", "nodeSelector", "tolerations"];

/// How long the script waits for the first report of the controller.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Takes the Lease if there is a controller, and returns whether there is one. The script renews
/// the Lease from then on, and releases it when it exits.
pub(super) async fn pause(shell: &mut Shell<'_>, options: &Options) -> Result<bool, Abort> {
    // A user who may not read StatefulSets cannot have installed a controller.
    let found = shell.try_get(&["statefulset", CONTROLLER])?;
    if found.is_forbidden() || found.or_abort(UNAVAILABLE, "kubernetes_silent")?.trim().is_empty() {
        return Ok(false);
    }
    let holder = shell.read(&["lease_holder"])?;
    let clock = Clock::start();
    let until = clock.now() + options.timeout + LEASE_DURATION;
    let mut watch = LeaseWatch::default();
    let mut has_explained = false;
    loop {
        let lease = parse_lease(shell.get(&["lease", LEASE])?.get("Lease", LEASE));
        if watch.is_available(clock.now(), &holder, &lease) {
            let reply = try_write(shell, &lease_object(&lease, &holder))?;
            if reply.is_success {
                shell.run(&["keep_lease"])?;
                return Ok(true);
            }
            // The write also fails if the controller has taken the Lease in between.
            if parse_lease(shell.get(&["lease", LEASE])?.get("Lease", LEASE)) == lease {
                return Err(Abort::message(UNAVAILABLE, "no_lease", &[&reply.last_error()]));
            }
        } else if !has_explained {
            has_explained = true;
            shell.say("lease_held", &[&lease.holder.replace(char::is_control, "?")])?;
        }
        if clock.now() >= until {
            return Err(Abort::message(UNAVAILABLE, "lease_stays_held", &[]));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Gives the controller the image of the nodes. A cluster works without it, so a failure is only a
/// warning.
pub(super) async fn update(shell: &mut Shell<'_>, change: &Change<'_>) -> Result<(), Abort> {
    let proposer = change.wanted.pods().find(|pod| pod.role() == "proposer");
    let Some(proposer) = proposer.filter(|_| change.config.is_some()) else { return Ok(()) };
    if !change.options.installs_controller && !change.has_controller {
        return Ok(());
    }
    let mut objects = match &change.manifests.controller {
        Some(of_overlay) => vec![of_overlay.object.clone()],
        None => default_objects(shell, proposer)?,
    };
    // The pod must also restart for a new image under the old name.
    let image_id = shell.read(&["print_image_id"])?;
    let path = ["spec", "template", "metadata", "annotations", IMAGE_ANNOTATION];
    for stateful_set in objects.iter_mut().filter(|it| kind_of(it) == "StatefulSet") {
        set(stateful_set, &path, image_id.as_str());
    }
    // Create the pod only if it gets its permissions.
    let (pod, permissions): (Vec<Value>, Vec<Value>) =
        objects.into_iter().partition(|object| kind_of(object) == "StatefulSet");
    for items in [permissions, pod].into_iter().filter(|items| !items.is_empty()) {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
        let reply = shell.capture(&list.to_string(), &["kubectl", "apply", "-f", "-"])?;
        if !reply.is_success {
            return shell.warn("no_controller", &[&reply.last_error()]);
        }
    }
    if has_reported(shell, change).await? {
        shell.say("controller_follows", &[shell.namespace])
    } else {
        shell.warn("controller_silent", &[shell.namespace, shell.namespace])
    }
}

/// Waits until the controller's new pod runs, and there is a report on the new file.
async fn has_reported(shell: &mut Shell<'_>, change: &Change<'_>) -> Result<bool, Abort> {
    let timeout = START_TIMEOUT.min(change.options.timeout);
    let clock = Clock::start();
    let until = clock.now() + timeout;
    let workload = format!("statefulset/{CONTROLLER}");
    let option = format!("--timeout={}s", timeout.as_secs());
    let status = ["kubectl", "rollout", "status", "-n", shell.namespace, &workload, &option];
    if !shell.capture("", &status)?.is_success {
        return Ok(false);
    }
    let digest = digest_of(change.wanted.file().unwrap_or_default());
    while shell.read(&["of_kubernetes", "configmap", CONTROLLER, "{.data.file}"])? != digest {
        if clock.now() >= until {
            return Ok(false);
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(true)
}

/// Returns the objects of `k8s/controller`, for an overlay that lacks this component.
fn default_objects(shell: &mut Shell<'_>, proposer: Pod<'_>) -> Result<Vec<Value>, Abort> {
    let mut objects = parse_objects(&shell.read(&["controller_manifests"])?)?.into_values();
    for object in &mut objects {
        adapt(object, shell.namespace, proposer);
    }
    Ok(objects)
}

/// Moves `object` of `k8s/controller` into `namespace`, and makes its pod run like `proposer`.
fn adapt(object: &mut Value, namespace: &str, proposer: Pod<'_>) {
    set(object, &["metadata", "namespace"], namespace);
    if kind_of(object) != "StatefulSet" {
        return;
    }
    for key in INHERITED_POD_FIELDS {
        if let Some(value) = proposer.spec_field(key) {
            set(object, &["spec", "template", "spec", key], value.clone());
        }
    }
    for container in array_at_mut(object, "/spec/template/spec/containers") {
        for key in ["image", "imagePullPolicy"] {
            if let Some(value) = proposer.paxosd_container().get(key) {
                set(container, &[key], value.clone());
            }
        }
    }
}
