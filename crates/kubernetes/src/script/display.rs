//! Shows the plan: what changes, which pods restart, and why.

use paxosd_core::rollout::PodState;

use super::change::Change;
use super::rollout::Rollout;
use super::shell::{Abort, Shell};
use crate::SAFE_ACCEPTORS_MIN;
use crate::edit::NodeChange;

pub(super) fn show_plan(
    shell: &mut Shell<'_>,
    change: &Change<'_>,
    rollout: &Rollout,
) -> Result<(), Abort> {
    let observed = rollout.observed();
    let is_running = |name: &&str| observed.pod(name).is_some_and(|it| it != PodState::ScaledDown);
    let (running, mut new): (Vec<&str>, Vec<&str>) =
        change.nodes().map(String::as_str).partition(is_running);
    let added = change.edited(NodeChange::Add);
    new.retain(|name| !added.contains(name));
    if change.is_broken {
        shell.say("plan_broken", &[])?;
    }
    say_list(shell, "plan_weaken", &change.weakened(), ", ")?;
    say_list(shell, "plan_demand", &change.demanded(), ", ")?;
    say_list(shell, "plan_publish", &change.published(), ", ")?;
    for setting in change.edit.iter().flat_map(|edit| &edit.settings) {
        shell.say("plan_set", &[&setting.replace(char::is_control, "?")])?;
    }
    let is_same = !change.changes_nodes() && !change.changes_settings() && !change.is_broken;
    if change.edit.is_some() && is_same {
        shell.say("plan_same", &[])?;
    }
    say_list(shell, "plan_new", &new, " ")?;
    say_list(shell, "plan_add", &added, " ")?;
    if !running.is_empty() {
        show_restarts(shell, change, rollout, &running)?;
    }
    let removed: Vec<&str> = change.removed.iter().map(String::as_str).collect();
    say_list(shell, "plan_remove", &removed, " ")?;
    let away: Vec<&str> = running.into_iter().filter(|name| observed.is_away(name)).collect();
    say_list(shell, "plan_away", &away, " ")?;
    let acceptors = change.config.as_ref().map_or(0, |config| config.acceptors().len());
    if !removed.is_empty() && acceptors < SAFE_ACCEPTORS_MIN {
        shell.warn("few_acceptors", &[])?;
    }
    say_list(shell, "plan_empty", &change.nodes_without_claim(), " ")
}

/// Lists the `running` nodes that restart. Nodes with the same reasons share a line.
fn show_restarts(
    shell: &mut Shell<'_>,
    change: &Change<'_>,
    rollout: &Rollout,
    running: &[&str],
) -> Result<(), Abort> {
    let mut groups: Vec<(Vec<Reason>, Vec<&str>)> = Vec::new();
    for name in running {
        let reasons = reasons_to_restart(change, rollout, name);
        match groups.iter_mut().find(|(known, _)| *known == reasons) {
            Some((_, names)) => names.push(name),
            None if reasons.is_empty() => {}
            None => groups.push((reasons, vec![name])),
        }
    }
    for (reasons, names) in &groups {
        say_list(shell, "plan_restart", names, " ")?;
        for Reason { key, details } in reasons {
            let details = details.as_deref();
            let text = shell.text(key, details.as_slice())?;
            shell.run(&["wrap", &format!("    {text}")])?;
        }
    }
    if groups.is_empty() {
        shell.say("plan_no_restart", &[])
    } else if change.options.is_at_once {
        shell.say("plan_at_once", &[])
    } else if rollout.observed().leader.is_none() {
        shell.say("plan_no_leader", &[])
    } else {
        Ok(())
    }
}

/// One reason for a restart, as the key of a message with its argument.
#[derive(Debug, PartialEq, Eq)]
struct Reason {
    key: &'static str,
    details: Option<String>,
}

fn reasons_to_restart(change: &Change<'_>, rollout: &Rollout, name: &str) -> Vec<Reason> {
    let plain = |key| Reason { key, details: None };
    let with = |key, list: &[String]| Reason { key, details: Some(list.join(", ")) };
    let has_new_image = rollout.has_other_image(name);
    let fields = change.changed_fields(name);
    let keys = change.waiting_keys(name);
    let mut reasons = Vec::new();
    reasons.extend(has_new_image.then(|| plain("reason_image")));
    if !(fields.is_empty() || has_new_image && fields == ["image"]) {
        reasons.push(with("reason_pod", fields));
    }
    reasons.extend((!keys.is_empty()).then(|| with("reason_settings", keys)));
    reasons.extend(rollout.is_stuck(name).then(|| plain("reason_stuck")));
    if reasons.is_empty() && change.edit.is_some() && rollout.has_pending_restart(name) {
        reasons.push(plain("reason_earlier"));
    }
    reasons
}

/// Prints the message `key` with the joined `words`, unless there are none.
fn say_list(
    shell: &mut Shell<'_>,
    key: &str,
    words: &[&str],
    separator: &str,
) -> Result<(), Abort> {
    if words.is_empty() { Ok(()) } else { shell.say(key, &[&words.join(separator)]) }
}
