//! Stops the script at a change that would weaken or stop the cluster. Nothing has changed by then.

use paxosd_core::rollout::{Names, Observed};
use paxosd_survey::capacity::size;

use super::change::Change;
use super::shell::{Abort, REFUSED, Shell, command};
use crate::accepted::{ACCEPTED, Accepted};
use crate::edit::NodeChange;
use crate::effects::{Effect, PodEffect};
use crate::limits::{Unreachable, unreachable_value};
use crate::{CONFIG_MAP, join};

/// Checks that the other nodes can do without those that `--without` names.
pub(super) fn check_lost_nodes(shell: &mut Shell<'_>, change: &Change<'_>) -> Result<(), Abort> {
    let lost = &change.options.lost;
    let deployments = &change.manifests.deployments;
    if let Some(name) = lost.iter().find(|it| !deployments.contains_key(*it) && !change.exists(it))
    {
        return Err(Abort::usage("no_such_node", &[name]));
    }
    let names = lost.join(" ");
    // A lost node has no role here if the file has replaced it already.
    for role in lost.iter().map(|name| change.role_of(name)).filter(|role| !role.is_empty()) {
        let count = deployments.keys().filter(|name| change.role_of(name) == role).count();
        let left = change.nodes().filter(|name| change.role_of(name) == role).count();
        let needed = count / 2 + 1;
        if !matches!(role, "acceptor" | "machine") {
            if left == 0 {
                let role = shell.text(&format!("role_{role}"), &[])?;
                return Err(Abort::usage("no_role_left", &[&names, &role]));
            }
        } else if left < needed {
            let [left, count, needed] = [left, count, needed].map(|number| number.to_string());
            return Err(Abort::usage("no_quorum_left", &[&names, &left, &count, &needed]));
        } else if left == needed {
            shell.say("no_room_left", &[])?;
        }
    }
    Ok(())
}

/// Only an overlay on the command line may take protection away.
pub(super) fn check_protection(change: &Change<'_>) -> Result<(), Abort> {
    let losses = [("would_weaken", change.weakened()), ("would_publish", change.published())];
    match losses.iter().find(|(_, list)| !list.is_empty() && !change.options.is_overlay_named) {
        Some((key, list)) => refuse(key, &[&list.join(", "), &change.options.overlay]),
        None => Ok(()),
    }
}

/// Checks the edit of the file, and the volumes that the nodes would get.
pub(super) fn check_change(shell: &mut Shell<'_>, change: &Change<'_>) -> Result<(), Abort> {
    let mut deleted = change.running.nodes_with_deleted_claims();
    deleted.retain(|name| !change.options.lost.contains(name));
    if !deleted.is_empty() {
        if change.nodes_without_claim().is_empty() {
            return refuse_deleted_claims(&deleted);
        }
        // The user replaces these volumes one at a time. The planner spares the other pods.
        shell.warn("claims_deleted", &[&claim_names(&deleted)])?;
    }
    check_removed(shell, change)?;
    if !change.undone.is_empty() && !change.options.overwrites {
        return refuse(
            "live_edit",
            &[&change.undone.join(", "), &fetching_command(shell, change)?],
        );
    }
    check_edit(change)?;
    check_volumes(shell, change)
}

/// Stops the script because the claims of the nodes `names` are being deleted.
pub(super) fn refuse_deleted_claims(names: &Names) -> Result<(), Abort> {
    refuse("claims_deleted", &[&claim_names(names)])
}

fn claim_names(nodes: &Names) -> String {
    join(nodes.iter().map(|name| format!("{name}-data")), " ")
}

/// Checks that each new pod can start, and can work with the old pods.
pub(super) fn check_pods(
    shell: &mut Shell<'_>,
    change: &Change<'_>,
    observed: &Observed,
) -> Result<(), Abort> {
    let is_at_once = change.options.is_at_once;
    // The cluster works with this node, and is meant to go on working.
    let serves = |name: &str| {
        observed.leader.is_some()
            && !is_at_once
            && !change.is_left_out(name)
            && !observed.is_away(name)
    };
    for (name, effect) in change.pod_effects() {
        match effect {
            PodEffect::NeedsSecret(secret) => check_secret(shell, change, name, secret)?,
            PodEffect::Splits if serves(name) => return refuse("would_split", &[name]),
            PodEffect::FixedPort if serves(name) => return refuse("fixed_port", &[name]),
            PodEffect::WrongPort => return refuse("wrong_port", &[name, &change.options.overlay]),
            PodEffect::Unreadable(why) if !is_at_once && change.has_pods() => {
                return refuse("unreadable", &[name, &why.replace(char::is_control, " ")]);
            }
            PodEffect::LacksMemory(shortage) => {
                let needed = size(shortage.needed_bytes);
                shell.warn("little_pod", &[name, &needed, &size(shortage.limit_bytes)])?;
                if shortage.is_worse {
                    return refuse("nothing_changed", &[]);
                }
            }
            PodEffect::Runs(..)
            | PodEffect::Restarts(_)
            | PodEffect::Weakens(_)
            | PodEffect::Demands(_)
            | PodEffect::Unreadable(_)
            | PodEffect::Splits
            | PodEffect::FixedPort => {}
        }
    }
    for effect in &change.effects {
        if let Effect::Unlisted(names) = effect {
            return refuse(
                "kept_unlisted",
                &[&names.join(" "), &shell.read(&["deleting_command"])?],
            );
        }
    }
    Ok(())
}

fn check_removed(shell: &mut Shell<'_>, change: &Change<'_>) -> Result<(), Abort> {
    let in_overlay = |name: &&String| change.manifests.deployments.contains_key(*name);
    if let Some(name) = change.removed.iter().find(in_overlay) {
        return refuse("still_in_overlay", &[name, &change.options.overlay]);
    }
    let foreign = change.foreign_nodes();
    if foreign.is_empty() {
        return Ok(());
    }
    let options = join(foreign.iter().map(|name| format!("--remove {name}")), " ");
    refuse("added_by_hand", &[&foreign.join(" "), &fetching_command(shell, change)?, &options])
}

fn check_edit(change: &Change<'_>) -> Result<(), Abort> {
    let Some(edit) = &change.edit else { return Ok(()) };
    match unreachable_value(edit, &change.options.namespace) {
        Some(Unreachable::Host { host, service }) => {
            return refuse("foreign_host", &[host, service]);
        }
        Some(Unreachable::File { key, path }) => return refuse("file_not_in_pods", &[key, path]),
        None => {}
    }
    if !change.has_pods() {
        return Ok(());
    }
    // The members would wait for a node that moves.
    let moved = edit.names(NodeChange::Move);
    if change.changes_nodes() && !moved.is_empty() {
        return refuse("move_alone", &[&moved.join(" ")]);
    }
    let needs_live_reload =
        change.changes_nodes() || !moved.is_empty() && !change.options.is_at_once;
    if edit.blocks_live_reload && needs_live_reload {
        return refuse("settings_alone", &[]);
    }
    Ok(())
}

/// A new node needs an empty volume, and no node may get data that was meant to be deleted.
fn check_volumes(shell: &mut Shell<'_>, change: &Change<'_>) -> Result<(), Abort> {
    let abandoned = shell.read(&["list_abandoned_claims"])?;
    let is_abandoned = |name: &str| abandoned.lines().any(|claim| claim == format!("{name}-data"));
    let added = change.edited(NodeChange::Add);
    let mut reused = Vec::new();
    for name in change.manifests.deployments.keys() {
        let has_claim = change.claimed.contains(name);
        if added.contains(&name.as_str()) && !change.exists(name) {
            if has_claim || is_abandoned(name) {
                return refuse("old_volume", &[name, &shell.read(&["deleting_command", name])?]);
            }
        } else if is_abandoned(name) && !has_claim {
            reused.push(name);
        }
    }
    if reused.is_empty() {
        return Ok(());
    }
    let deletion = shell.read(&command("deleting_command", &reused))?;
    refuse("old_data_returns", &[&join(&reused, " "), &deletion])
}

/// Returns the command that fetches the file with which the nodes run.
fn fetching_command(shell: &mut Shell<'_>, change: &Change<'_>) -> Result<String, Abort> {
    let has_copy = Accepted::of(&change.running).file.is_some();
    shell.read(&[
        "fetching_command",
        if change.is_broken && has_copy { ACCEPTED } else { CONFIG_MAP },
    ])
}

/// The pods of a new cluster can wait for their Secrets.
fn check_secret(
    shell: &mut Shell<'_>,
    change: &Change<'_>,
    name: &str,
    secret: &str,
) -> Result<(), Abort> {
    if !change.has_pods()
        || change.is_left_out(name)
        || !shell.read(&["of_kubernetes", "secret", secret, "{.metadata.name}"])?.is_empty()
    {
        return Ok(());
    }
    let is_certificate = !change.exists(name) && secret == format!("{name}-tls");
    refuse(if is_certificate { "no_certificate" } else { "no_secret" }, &[name, secret])
}

fn refuse(key: &str, arguments: &[&str]) -> Result<(), Abort> {
    Err(Abort::message(REFUSED, key, arguments))
}
