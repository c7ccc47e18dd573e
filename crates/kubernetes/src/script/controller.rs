//! Pauses the controller while the script works, and installs or updates it at the end.

use std::time::Duration;

use paxosd_core::rollout::LeaseWatch;
use serde_json::{Value, json};

use super::change::Change;
use super::manifests::parse_objects;
use super::rollout::Rollout;
use super::shell::{self, Abort, Result, UNAVAILABLE};
use crate::accepted::digest_of;
use crate::actions::annotate_template;
use crate::api::{Call, Kubernetes as _};
use crate::json::{array_at_mut, kind_of, set};
use crate::lease::{LEASE_DURATION, lease_patches, read_lease, write_lease};
use crate::objects::Pod;
use crate::{CONTROLLER, Clock, IMAGE_ANNOTATION};

/// The fields of the proposers' pods that the controller needs to pull and run the same image.
const INHERITED_POD_FIELDS: [&str; 3] = ["imagePullSecrets", "nodeSelector", "tolerations"];

/// How long the script waits for the first report of the controller.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Takes the Lease if there is a controller, and returns the patch that renews it. The script
/// repeats that patch from then on, also during a long command, and releases the Lease at its exit.
pub(super) async fn pause(Change { api, options, .. }: &Change<'_>) -> Result<Option<String>> {
    let found = api.call(Call::Get("StatefulSet", CONTROLLER)).await;
    // A user who may not read StatefulSets cannot have installed a controller.
    if found.as_ref().is_err_and(|error| error.reason == "Forbidden") || found?.is_empty() {
        return Ok(None);
    }
    let holder = shell::read(&["lease_holder"]);
    let clock = Clock::start();
    let until = clock.now() + options.timeout + LEASE_DURATION;
    let mut watch = LeaseWatch::default();
    let mut has_explained = false;
    while clock.now() < until {
        let lease = read_lease(api).await?;
        if watch.is_available(clock.now(), &holder, &lease) {
            let Err(error) = write_lease(api, &lease, &holder).await else {
                let [renewal, release] = lease_patches(&holder);
                let pause_s = (LEASE_DURATION / 3).as_secs().to_string();
                shell::run(&["keep_lease", &pause_s, &renewal, &release])?;
                return Ok(Some(renewal));
            };
            // The write also fails if the controller has taken the Lease in between.
            if read_lease(api).await? == lease {
                return Err(Abort::message(UNAVAILABLE, "no_lease", &[&error.why]));
            }
        } else if !std::mem::replace(&mut has_explained, true) {
            shell::say("lease_held", &[&lease.holder.replace(char::is_control, "?")])?;
        }
        shell::pause()?;
    }
    Err(Abort::message(UNAVAILABLE, "lease_stays_held", &[]))
}

/// Gives the controller the image of the nodes. A cluster works without it, so a failure is only a
/// warning.
pub(super) fn update(Rollout { change, image, lease_renewal, .. }: &Rollout<'_>) -> Result {
    let namespace = change.options.namespace.as_str();
    let is_wanted = change.options.installs_controller || lease_renewal.is_some();
    let proposer = change.wanted.pods().find(|pod| pod.role() == "proposer");
    let Some(proposer) = proposer.filter(|_| is_wanted && change.config.is_some()) else {
        return Ok(());
    };
    let objects = if let Some(of_overlay) = &change.manifests.controller {
        vec![of_overlay.object.clone()]
    } else {
        let shipped = parse_objects(&shell::read(&["controller_manifests"]))?.into_values();
        shipped.into_iter().map(|object| adapted(object, namespace, proposer)).collect()
    };
    let (mut pod, permissions): (Vec<Value>, Vec<Value>) =
        objects.into_iter().partition(|object| kind_of(object) == "StatefulSet");
    // The pod must also restart for a new image under the old name.
    for stateful_set in &mut pod {
        annotate_template(stateful_set, IMAGE_ANNOTATION, &image[0]);
    }
    // Create the pod only if it gets its permissions.
    for items in [permissions, pod].into_iter().filter(|items| !items.is_empty()) {
        let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
        if let Err(why) = shell::capture(&list.to_string(), &["kubectl", "apply", "-f", "-"]) {
            return shell::warn("no_controller", &[&why]);
        }
    }
    if has_reported(change)? {
        shell::say("controller_follows", &[namespace])
    } else {
        shell::warn("controller_silent", &[namespace, namespace])
    }
}

/// Waits until the controller's new pod runs, and there is a report on the new file.
fn has_reported(change: &Change<'_>) -> Result<bool> {
    let timeout = START_TIMEOUT.min(change.options.timeout);
    let clock = Clock::start();
    let until = clock.now() + timeout;
    let workload = format!("statefulset/{CONTROLLER}");
    let option = format!("--timeout={}s", timeout.as_secs());
    let status = ["kubectl", "rollout", "status", "-n", change.api.0, &workload, &option];
    let mut is_running = shell::capture("", &status).is_ok();
    let digest = digest_of(change.wanted.file().unwrap_or_default());
    let report = ["of_kubernetes", "configmap", CONTROLLER, "{.data.file}"];
    while is_running && shell::read(&report) != digest {
        is_running = clock.now() < until;
        shell::pause()?;
    }
    Ok(is_running)
}

/// Moves `object` of `k8s/controller` into `namespace`, and makes its pod run like `proposer`.
fn adapted(mut object: Value, namespace: &str, proposer: Pod<'_>) -> Value {
    set(&mut object, &["metadata", "namespace"], namespace);
    for key in INHERITED_POD_FIELDS {
        if let Some(value) = proposer.spec_field(key).filter(|_| kind_of(&object) == "StatefulSet")
        {
            set(&mut object, &["spec", "template", "spec", key], value.clone());
        }
    }
    for container in array_at_mut(&mut object, "/spec/template/spec/containers") {
        for key in ["image", "imagePullPolicy"] {
            if let Some(value) = proposer.paxosd_container().get(key) {
                set(container, &[key], value.clone());
            }
        }
    }
    object
}
