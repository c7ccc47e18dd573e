//! Says in words what the controller does or waits for, and what a person can do about it.

use paxosd_config::Config;
use paxosd_core::rollout::{Action, Names, Obstacle, Outcome, PodState, Reuse, Stage, Wait};

use super::OWN_POD;
use super::report::State;
use super::round::{Round, image_of};
use crate::accepted::ACCEPTED;
use crate::limits::roles_without_spare;
use crate::objects::Pod;
use crate::workload::Workload;
use crate::{CONFIG_MAP, CONTROLLER, join};

/// Returns the state and the reason to report for `action`, if that action succeeds.
pub(super) fn describe(action: &Action, round: &Round) -> (State, String) {
    let (state, reason) = describe_action(action, round);
    let Some(warning) = describe_deleted_claims(round) else { return (state, reason) };
    // Rounds must follow quickly while the controller acts, for example on a replacement.
    let state = if state == State::Applied { State::Waiting } else { state };
    (state, format!("{warning}\n{reason}"))
}

pub(super) fn describe_deleted_claims(round: &Round) -> Option<String> {
    let names = Some(round.objects.nodes_with_deleted_claims()).filter(|it| !it.is_empty())?;
    Some(format!(
        "The volume claims {} are being deleted. Their data is gone when their pods end, so the \
         controller does not restart or stop those nodes. To save the data, take a backup now, or \
         replace the nodes with new ones in the file. To go on without it, delete one pod at a \
         time, and run {}.",
        list(names.iter().map(|name| format!("{name}-data"))),
        script_command(round, "./deploy-paxos-k8s.sh")
    ))
}

fn describe_action(action: &Action, round: &Round) -> (State, String) {
    let in_progress = |reason| (State::InProgress, reason);
    match action {
        Action::Accept(_) => in_progress("The file is accepted.".to_owned()),
        Action::Create(names) => in_progress(format!("Creating {}.", list(names))),
        Action::Restart(name) => in_progress(format!("Restarting {name} for changed settings.")),
        Action::Stop(name) => in_progress(format!("Stopping {name}, whose line was deleted.")),
        Action::Report(Outcome::Applied) => (State::Applied, describe_applied(round)),
        Action::Report(Outcome::Waiting(wait)) => describe_wait(wait, round),
        Action::Report(Outcome::Blocked(obstacle)) => {
            let is_paused = *obstacle == Obstacle::Paused;
            let state = if is_paused { State::InProgress } else { State::Waiting };
            (state, describe_obstacle(obstacle, round))
        }
        Action::Report(Outcome::Invalid) => {
            let errors = round.edited.as_ref().err().into_iter().flatten();
            rejected(&join(errors.map(ToString::to_string), "\n"), round)
        }
        Action::Report(Outcome::Reused(reuse)) => rejected(&describe_reuse(reuse, round), round),
    }
}

fn describe_applied(round: &Round) -> String {
    let count = round.config().map_or(0, |config| config.nodes.len());
    let mut unused = round.objects.claimed_nodes();
    let removed = round.accepted.ledger.as_ref().map(|it| it.at_stage(Stage::Removed));
    unused.retain(|name| removed.as_ref().is_some_and(|removed| removed.contains(name)));
    let warning = round.config().and_then(describe_risk).map_or_default(|it| format!(" {it}"));
    let applied = format!("The file is in force, with {count} nodes.{warning}");
    if unused.is_empty() {
        return applied;
    }
    let options = join(unused.iter().map(|name| format!("--data-of {name}")), " ");
    format!(
        "{applied} The volumes of removed nodes are no longer needed. To delete them: {}",
        script_command(round, &format!("./cleanup-paxos-k8s.sh {options}"))
    )
}

/// Says so if the nodes of `config` would not survive the failure of one.
pub(super) fn describe_risk(config: &Config) -> Option<String> {
    let roles = roles_without_spare(config).join(" or ");
    (!roles.is_empty()).then(|| format!("If one {roles} fails, the cluster stops serving."))
}

fn rejected(mistakes: &str, round: &Round) -> (State, String) {
    let namespace = &round.namespace;
    let has_copy = round.accepted.file.is_some();
    let edit = format!("Correct the file: kubectl edit configmap paxos-config -n {namespace}");
    let advice = match (round.objects.get("ConfigMap", CONFIG_MAP), has_copy) {
        (Some(_), false) => edit,
        (Some(_), true) => format!(
            "{edit}\nOr return to the last accepted file:\n  \
             kubectl get configmap {ACCEPTED} -n {namespace} -o \
             'go-template=data: {{cluster.yaml: {{{{index .data \"cluster.yaml\" \
             | printf \"%q\"}}}}}}' | \
             kubectl patch configmap {CONFIG_MAP} -n {namespace} --patch-file /dev/stdin"
        ),
        (None, false) => {
            "No pod can start without it. ./deploy-paxos-k8s.sh creates it.".to_owned()
        }
        (None, true) => format!(
            "No pod can start without it. Create it from the last accepted file:\n  \
             kubectl get configmap {ACCEPTED} -n {namespace} \
             -o 'jsonpath={{.data.cluster\\.yaml}}' > live.yaml\n  \
             kubectl create configmap paxos-config -n {namespace} \
             --from-file=cluster.yaml=live.yaml"
        ),
    };
    (State::Rejected, format!("{mistakes}\n{advice}"))
}

pub(super) fn describe_reuse(reuse: &Reuse, round: &Round) -> String {
    let (name, message) = match reuse {
        Reuse::Name(name) => (
            name,
            format!(
                "{name} has had a volume, so this may be an old file; to bring {name} back with \
                 that volume, add its old line and change nothing else; for a new node, choose a \
                 new name and id"
            ),
        ),
        Reuse::Id { name, owner } => (
            name,
            format!("{name} has the id of the removed node {owner}; choose an id that is new"),
        ),
        Reuse::InUse { name, owner } => (
            name,
            format!(
                "{name} has the name or the id of {owner}, which has not been stopped yet; choose \
                 a name and an id that are new"
            ),
        ),
    };
    round
        .config()
        .map_or(message.clone(), |config| config.error_at_node(name, &message).to_string())
}

fn describe_obstacle(obstacle: &Obstacle, round: &Round) -> String {
    let namespace = &round.namespace;
    match obstacle {
        Obstacle::Paused => "./deploy-paxos-k8s.sh is changing the cluster.".to_owned(),
        Obstacle::AllScaledDown => {
            "All nodes are scaled to 0, so the controller changes nothing.".to_owned()
        }
        Obstacle::OtherImage => {
            let proposer = round.proposer_with_other_image().and_then(|proposer| proposer.pod);
            let own = round.objects.get("Pod", OWN_POD).map(image_of);
            match proposer.map(image_of).filter(|image| Some(*image) != own) {
                Some(image) => format!(
                    "A proposer runs another image than the controller, so edits are not followed. \
                     Finish the upgrade with ./deploy-paxos-k8s.sh. If you upgrade by hand: \
                     kubectl set image -n {namespace} statefulset/{CONTROLLER} paxosd={image}"
                ),
                None => "A run of ./deploy-paxos-k8s.sh was interrupted while it replaced the \
                         image, so edits are not followed. Run it again."
                    .to_owned(),
            }
        }
        Obstacle::Deleted(names) => format!(
            "The file lists {}, whose Deployment has been deleted. The controller does not \
             create a node twice. Delete the line, or run ./deploy-paxos-k8s.sh.",
            list(names)
        ),
        Obstacle::Unlisted(names) => describe_unlisted(names, round),
    }
}

/// Advises to delete the Deployments `names` only if the leader has said that they are no members.
fn describe_unlisted(names: &Names, round: &Round) -> String {
    let members = round.observed().leader.and_then(|leader| leader.members);
    let advice = if members.is_some_and(|it| !it.has_unnamed && it.names.is_disjoint(names)) {
        format!("Remove it there, and delete it: {}", delete_command(names, &round.namespace))
    } else {
        "It may be a member, so do not delete it, but add its line.".to_owned()
    };
    format!(
        "The file does not list {}, but somebody else has created the Deployment, perhaps from old \
         manifests. {advice}",
        list(names)
    )
}

fn describe_wait(wait: &Wait, round: &Round) -> (State, String) {
    let namespace = &round.namespace;
    let reason = match wait {
        Wait::NotReady(names) => {
            return describe_awaited("Waiting for a ready pod of", names, round);
        }
        Wait::Unreached(names) => {
            format!("Waiting until the leader and the other nodes have links with {}.", list(names))
        }
        Wait::NoLeader => "Waiting for a leader. Until one responds, no node stops.".to_owned(),
        Wait::NoFile(names) => describe_missing_file(names, round),
        Wait::Members => return describe_members(round),
        Wait::ClaimDeleted(names) => format!(
            "The edit waits for {}. When you no longer need the data: kubectl delete pod -n \
             {namespace} -l app={}",
            list(names),
            names.first().map_or("", String::as_str)
        ),
        Wait::Confirmation => "Waiting for the leader to confirm the members again.".to_owned(),
        Wait::NoSpareVote(name) => format!(
            "{name} needs a restart, but writes would stop meanwhile. Add acceptors, or accept the \
             pause: kubectl rollout restart -n {namespace} deployment/{name}"
        ),
        Wait::RestartByHand(names) => format!(
            "A setting needs a restart of {}, whose Deployment was made by hand. Restart one node \
             at a time: kubectl rollout restart -n {namespace} deployment/{}",
            list(names),
            names.first().map_or("", String::as_str)
        ),
        Wait::StopByHand(names) => format!(
            "The cluster no longer needs {}, whose Deployment was made by hand. Delete it: {}",
            list(names),
            delete_command(names, namespace)
        ),
    };
    let needs_person = matches!(
        wait,
        Wait::NoSpareVote(_) | Wait::RestartByHand(_) | Wait::StopByHand(_) | Wait::ClaimDeleted(_)
    );
    (if needs_person { State::Waiting } else { State::InProgress }, reason)
}

/// Describes the wait for the nodes `names`. The reason begins with `prefix`, unless one of them
/// needs a person.
fn describe_awaited(prefix: &str, names: &Names, round: &Round) -> (State, String) {
    let namespace = &round.namespace;
    let obstacle = |name: &String| {
        let workload = Workload::named(&round.objects, name)?;
        if workload.state() == PodState::ScaledDown {
            return Some(format!(
                "{name} is scaled to 0, and the edit needs it. Delete its line, or start it: \
                 kubectl scale deployment {name} -n {namespace} --replicas=1"
            ));
        }
        let claim = format!("{name}-data");
        if Pod::of(workload.deployment).has_claim()
            && round.objects.get("PersistentVolumeClaim", &claim).is_none()
        {
            let script = script_command(round, "./deploy-paxos-k8s.sh");
            return Some(format!(
                "The volume claim {claim} is gone. {script} creates an empty one."
            ));
        }
        // Each attempt names another pod, and would renew the report.
        let failure = workload.creation_failure()?;
        let why = failure.split_once(" is forbidden: ").map_or(failure, |(_, why)| why);
        Some(format!("Kubernetes creates no pod for {name}: {why}"))
    };
    match names.iter().find_map(obstacle) {
        Some(reason) => (State::Waiting, reason),
        None => (State::InProgress, format!("{prefix} {}", describe_pods(names, round))),
    }
}

/// Lists the nodes `names`, with what their pods wait for, and the command that shows more.
fn describe_pods(names: &Names, round: &Round) -> String {
    let described = names.iter().map(|name| match Workload::named(&round.objects, name) {
        // A crashing container alternates between two reasons, and each would renew the report.
        Some(workload) if workload.is_crashing() => format!("{name} (CrashLoopBackOff)"),
        workload => match workload.and_then(Workload::waiting_reason) {
            Some(reason) => format!("{name} ({reason})"),
            None => name.clone(),
        },
    });
    format!(
        "{}. For details: kubectl describe pod -n {} -l app={}",
        list(described),
        round.namespace,
        names.first().map_or("", String::as_str)
    )
}

fn describe_missing_file(names: &Names, round: &Round) -> String {
    let states = &round.responses.states;
    let refusal = |name: &String| {
        let why = states.get(name)?.config_refusal.as_ref()?;
        Some(format!(" {name} refuses the file that it has: {why}"))
    };
    let silence = |name: &String| {
        (!states.contains_key(name)).then(|| format!(" {name} does not respond to the controller."))
    };
    let detail = names.iter().find_map(refusal).or_else(|| names.iter().find_map(silence));
    format!("Waiting for the file to reach {}.{}", list(names), detail.unwrap_or_default())
}

fn describe_members(round: &Round) -> (State, String) {
    let waiting = "Waiting for the leader to change the members.";
    let Some(members) = &round.responses.members else {
        return (State::InProgress, waiting.to_owned());
    };
    let running = members.change.iter().flat_map(|change| &change.waits_for);
    let pending =
        members.file.iter().flat_map(|edit| edit.waits_for.iter().chain(&edit.unconfirmed_by));
    let awaited: Names = running.chain(pending).cloned().collect();
    if awaited.is_empty() {
        let present = list(members.acceptors.iter().chain(&members.learners));
        (State::InProgress, format!("{waiting} They are {present}; `paxosd members` says more."))
    } else {
        describe_awaited(&format!("{waiting} It waits for"), &awaited, round)
    }
}

/// Returns the `command` of a script, with the namespace if that is not the default one.
fn script_command(round: &Round, command: &str) -> String {
    match round.namespace.as_str() {
        "paxos" => command.to_owned(),
        namespace => format!("PAXOS_NAMESPACE={namespace} {command}"),
    }
}

fn delete_command(names: &Names, namespace: &str) -> String {
    format!("kubectl delete deployment,service -n {namespace} {}", join(names, " "))
}

fn list(names: impl IntoIterator<Item: AsRef<str>>) -> String {
    join(names, ", ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixture::{base_with_file, shipped_file};
    use crate::json::set;

    #[test]
    fn a_deleted_claim_is_named_although_the_file_is_in_force() {
        let round = changed("PersistentVolumeClaim", "learner1-data", |claim| {
            set(claim, &["metadata", "deletionTimestamp"], "now");
        });
        let (state, reason) = describe(&Action::Report(Outcome::Applied), &round);
        assert_eq!(state, State::Waiting);
        assert!(
            reason.starts_with("The volume claims learner1-data are being deleted"),
            "{reason}"
        );
    }

    #[test]
    fn a_quota_is_quoted_without_the_name_of_the_pod() {
        let round = changed("Deployment", "learner1", |deployment| {
            let message = r#"pods "learner1-abc" is forbidden: exceeded quota: pods"#;
            let conditions = json!([{"type": "ReplicaFailure", "message": message}]);
            set(deployment, &["status", "conditions"], conditions);
        });
        let described = describe_wait(&Wait::NotReady(["learner1".to_owned()].into()), &round);
        let reason = "Kubernetes creates no pod for learner1: exceeded quota: pods";
        assert_eq!(described, (State::Waiting, reason.to_owned()));
    }

    /// Returns a round with the shipped objects, of which `change` has changed one.
    fn changed(kind: &str, name: &str, change: impl FnOnce(&mut serde_json::Value)) -> Round {
        let mut objects = base_with_file(&shipped_file());
        let mut object = objects.get(kind, name).unwrap().clone();
        change(&mut object);
        objects.extend([object]);
        Round::of(objects, "paxos")
    }
}
