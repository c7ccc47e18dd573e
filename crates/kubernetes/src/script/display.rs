//! Shows the plan: what changes, which pods restart, and why.

use paxosd_core::rollout::PodState;

use super::rollout::Rollout;
use super::shell::{self, Result, say};
use crate::edit::NodeChange;
use crate::join;
use crate::limits::roles_without_spare;

impl Rollout<'_> {
    pub(super) fn show_plan(&self) -> Result {
        let Self { change, observed, .. } = self;
        let is_running =
            |name: &&str| observed.pod(name).is_some_and(|it| it != PodState::ScaledDown);
        let (running, mut new): (Vec<&str>, Vec<&str>) =
            change.nodes().map(String::as_str).partition(is_running);
        let added = change.edited(NodeChange::Add);
        new.retain(|name| !added.contains(name));
        if change.is_broken {
            say("plan_broken", &[])?;
        }
        say_list("plan_weaken", &change.weakened, ", ")?;
        say_list("plan_demand", &change.demanded, ", ")?;
        say_list("plan_publish", change.published(), ", ")?;
        for setting in change.edit.iter().flat_map(|edit| &edit.settings) {
            say("plan_set", &[&setting.replace(char::is_control, "?")])?;
        }
        let is_same = !change.changes_nodes() && !change.changes_settings() && !change.is_broken;
        if change.edit.is_some() && is_same {
            say("plan_same", &[])?;
        }
        say_list("plan_new", new, " ")?;
        say_list("plan_add", added, " ")?;
        if !running.is_empty() {
            self.show_restarts(&running)?;
        }
        say_list("plan_remove", &change.removed, " ")?;
        say_list("plan_away", running.iter().filter(|name| observed.is_away(name)), " ")?;
        let roles = change.config.as_ref().map_or_default(roles_without_spare);
        if !change.removed.is_empty() && !roles.is_empty() {
            shell::warn("no_spare", &[&roles.join(", ")])?;
        }
        say_list("plan_empty", change.nodes_without_claim(), " ")
    }

    /// Lists the `running` nodes that restart. Nodes with the same reasons share a line.
    fn show_restarts(&self, running: &[&str]) -> Result {
        let mut groups: Vec<(_, Vec<&str>)> = Vec::new();
        for name in running {
            let reasons = self.reasons_to_restart(name);
            match groups.iter_mut().find(|(known, _)| *known == reasons) {
                Some((_, names)) => names.push(name),
                None if reasons.is_empty() => {}
                None => groups.push((reasons, vec![name])),
            }
        }
        for (reasons, names) in &groups {
            say_list("plan_restart", names, " ")?;
            reasons.iter().try_for_each(|(key, details)| say(key, &[details]))?;
        }
        if groups.is_empty() {
            say("plan_no_restart", &[])
        } else if self.change.options.is_at_once {
            say("plan_at_once", &[])
        } else if self.observed.leader.is_none() {
            say("plan_no_leader", &[])
        } else {
            Ok(())
        }
    }

    /// Returns each reason as the key of a message, with its argument.
    fn reasons_to_restart(&self, name: &str) -> Vec<(&'static str, String)> {
        let has_new_image = self.with_other_image.contains(name);
        let (fields, keys) = (self.change.changed_fields(name), self.change.waiting_keys(name));
        let has_new_pod = !(fields.is_empty() || has_new_image && fields == ["image"]);
        let mut reasons = Vec::new();
        reasons.extend(has_new_image.then(|| ("reason_image", String::new())));
        reasons.extend(has_new_pod.then(|| ("reason_pod", fields.join(", "))));
        reasons.extend((!keys.is_empty()).then(|| ("reason_settings", keys.join(", "))));
        reasons.extend(self.stuck.contains(name).then(|| ("reason_stuck", String::new())));
        let waits = self.responses.states.get(name).is_some_and(|it| it.measured.config_waits > 0);
        if reasons.is_empty() && self.change.edit.is_some() && waits {
            reasons.push(("reason_earlier", String::new()));
        }
        reasons
    }
}

/// Prints the message `key` with the joined `words`, unless there are none.
fn say_list(key: &str, words: impl IntoIterator<Item: AsRef<str>>, separator: &str) -> Result {
    let list = join(words, separator);
    if list.is_empty() { Ok(()) } else { say(key, &[&list]) }
}
