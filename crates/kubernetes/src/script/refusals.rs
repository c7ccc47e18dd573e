//! Stops the script at a change that would weaken or stop the cluster. Nothing has changed by then.

use paxosd_config::variable;
use paxosd_core::rollout::{Names, Observed};
use paxosd_core::types::Role;
use paxosd_survey::capacity::size;

use super::change::Change;
use super::pods::PodChange;
use super::shell::{self, Abort, REFUSED, Result};
use crate::accepted::{ACCEPTED, Accepted, listing_of};
use crate::edit::NodeChange;
use crate::limits::{has_other_port_variable, has_other_ports, memory_shortage, unreachable_value};
use crate::{CONFIG_MAP, join};

impl Change<'_> {
    /// Checks that the other nodes can do without those that `--without` names.
    pub(super) fn check_lost_nodes(&self) -> Result {
        let (lost, deployments) = (&self.options.lost, &self.manifests.deployments);
        let usage = |words: &[&str]| Err(Abort::command(&[&["usage_error"], words].concat()));
        if let Some(name) =
            lost.iter().find(|it| !deployments.contains_key(*it) && !self.exists(it))
        {
            return usage(&["no_such_node", name]);
        }
        let names = lost.join(" ");
        // A lost node has no role here if the file has replaced it already.
        for role in lost.iter().map(|name| self.role_of(name)).filter(|role| !role.is_empty()) {
            let count = deployments.keys().filter(|name| self.role_of(name) == role).count();
            let left = self.nodes().filter(|name| self.role_of(name) == role).count();
            let needed = count / 2 + 1;
            if !matches!(role, "acceptor" | "machine") {
                if left == 0 {
                    let role = shell::read(&["text", &format!("role_{role}")]);
                    return usage(&["no_role_left", &names, &role]);
                }
            } else if left < needed {
                let [left, count, needed] = [left, count, needed].map(|number| number.to_string());
                return usage(&["no_quorum_left", &names, &left, &count, &needed]);
            } else if left == needed {
                shell::say("no_room_left", &[])?;
            }
        }
        Ok(())
    }

    /// Only an overlay on the command line may take protection away.
    pub(super) fn check_protection(&self) -> Result {
        let weakened = ("would_weaken", join(&self.weakened, ", "));
        let losses = [weakened, ("would_publish", self.published().join(", "))];
        match losses.iter().find(|(_, list)| !list.is_empty() && !self.options.is_overlay_named) {
            Some((key, list)) => refuse(key, &[list, &self.options.overlay]),
            None => Ok(()),
        }
    }

    /// Checks the edit of the file, and the volumes that the nodes would get.
    pub(super) fn check(&self) -> Result {
        let mut deleted = self.running.nodes_with_deleted_claims();
        deleted.retain(|name| !self.options.lost.contains(name));
        if !deleted.is_empty() {
            if self.nodes_without_claim().is_empty() {
                return refuse("claims_deleted", &[&claim_names(&deleted)]);
            }
            // The user replaces these volumes one at a time. The planner spares the other pods.
            shell::warn("claims_deleted", &[&claim_names(&deleted)])?;
        }
        self.check_removed()?;
        if !self.undone.is_empty() && !self.options.overwrites {
            return refuse("live_edit", &[&self.undone.join(", "), &self.fetching_command()]);
        }
        self.check_edit()?;
        self.check_volumes()
    }

    /// Checks that each new pod can start, and can work with the old pods.
    pub(super) fn check_pods(&self, observed: &Observed) -> Result {
        let is_at_once = self.options.is_at_once;
        for pod in PodChange::all(&self.running, &self.wanted) {
            let name = pod.new.name;
            pod.new_secrets().try_for_each(|secret| self.check_secret(name, secret))?;
            let is_node = variable(&pod.new.env(), "PAXOSD_NAME").is_some();
            let config = match &pod.config {
                Some(Ok(config)) => config,
                Some(Err(errors)) if is_node && !is_at_once && self.has_pods() => {
                    let why = errors.to_string().replace(char::is_control, " ");
                    return refuse("unreadable", &[name, &why]);
                }
                Some(Err(_)) | None => continue,
            };
            if has_other_ports(pod.new, config) {
                return refuse("wrong_port", &[name, &self.options.overlay]);
            }
            // The cluster works with this node, and is meant to go on working.
            let is_needed = !is_at_once && !self.is_left_out(name);
            let serves = is_needed && observed.leader.is_some() && !observed.is_away(name);
            if serves && pod.old.is_some_and(|old| has_other_port_variable(old, config)) {
                return refuse("fixed_port", &[name]);
            }
            let before = pod.old_config.as_ref().map(|old| (pod.old.unwrap_or(pod.new), old));
            if let Some(shortage) = memory_shortage(before, pod.new, config) {
                let needed = size(shortage.needed_bytes);
                shell::warn("little_pod", &[name, &needed, &size(shortage.limit_bytes)])?;
                if shortage.is_worse {
                    return refuse("nothing_changed", &[]);
                }
            }
            if serves && pod.splits() {
                return refuse("would_split", &[name]);
            }
        }
        [Role::Acceptor, Role::Learner].into_iter().try_for_each(|role| self.check_kept_data(role))
    }

    /// Kept data is usable only with a majority of its acceptors and one of its learners.
    fn check_kept_data(&self, role: Role) -> Result {
        let old_config = self.wanted.pods().find_map(|pod| self.running.config_of(pod));
        let mut kept = self.running.nodes_with_volume_claims(role.as_str());
        // Ignore the claim of a node that the old configuration no longer lists.
        kept.retain(|name| old_config.as_ref().is_none_or(|old| old.named(name).is_some()));
        let dispensable = kept.len().saturating_sub(1) / if role == Role::Acceptor { 2 } else { 1 };
        kept.retain(|name| self.wanted.pod(name).is_none());
        if self.has_pods() || kept.len() <= dispensable {
            return Ok(());
        }
        refuse("kept_unlisted", &[&kept.join(" "), &shell::read(&["deleting_command"])])
    }

    /// The script removes only the nodes that it has deployed, or that the user has named.
    fn check_removed(&self) -> Result {
        let in_overlay = |name: &&String| self.manifests.deployments.contains_key(*name);
        if let Some(name) = self.removed.iter().find(in_overlay) {
            return refuse("still_in_overlay", &[name, &self.options.overlay]);
        }
        let own = self.own_nodes();
        let mut foreign = self.removed.clone();
        foreign.retain(|it| !own.contains(&it.as_str()) && !self.options.removable.contains(it));
        if foreign.is_empty() {
            return Ok(());
        }
        let options = join(foreign.iter().map(|name| format!("--remove {name}")), " ");
        refuse("added_by_hand", &[&join(&foreign, " "), &self.fetching_command(), &options])
    }

    fn check_edit(&self) -> Result {
        let Some((edit, config)) = self.edit.as_ref().zip(self.config.as_ref()) else {
            return Ok(());
        };
        if let Some(error) = unreachable_value(edit, config, &self.options.namespace) {
            return refuse("not_in_pods", &[&error.to_string().replace(char::is_control, "?")]);
        }
        if !self.has_pods() {
            return Ok(());
        }
        // The members would wait for a node that moves.
        let moved = edit.names(NodeChange::Move);
        if self.changes_nodes() && !moved.is_empty() {
            return refuse("move_alone", &[&moved.join(" ")]);
        }
        let needs_live_reload =
            self.changes_nodes() || !moved.is_empty() && !self.options.is_at_once;
        if edit.blocks_live_reload && needs_live_reload {
            return refuse("settings_alone", &[]);
        }
        Ok(())
    }

    /// A new node needs an empty volume, and no node may get data that was meant to be deleted.
    fn check_volumes(&self) -> Result {
        let abandoned = shell::read(&["list_abandoned_claims"]);
        let is_abandoned = |name: &str| abandoned.lines().any(|it| it == format!("{name}-data"));
        let added = self.edited(NodeChange::Add);
        let mut reused = Vec::new();
        for name in self.manifests.deployments.keys() {
            let has_claim = self.claimed.contains(name);
            if added.contains(&name.as_str()) && !self.exists(name) {
                if has_claim && !self.is_undo() || is_abandoned(name) {
                    return refuse(
                        "old_volume",
                        &[name, &shell::read(&["deleting_command", name])],
                    );
                }
            } else if is_abandoned(name) && !has_claim {
                reused.push(name);
            }
        }
        if reused.is_empty() {
            return Ok(());
        }
        let deletion = shell::read(&shell::words(&["deleting_command"], &reused));
        refuse("old_data_returns", &[&join(&reused, " "), &deletion])
    }

    /// Returns whether the edit only brings removed nodes back, which then keep their volumes.
    fn is_undo(&self) -> bool {
        let deployed = self.running.pods().map(|pod| pod.name.to_owned()).collect();
        let ledger = Accepted::of(&self.running).ledger.unwrap_or_default();
        let listing = self.config.as_ref().map_or_default(listing_of);
        ledger.admit(&listing, &deployed, &self.claimed, self.changes_settings()).is_ok()
    }

    /// Returns the command that replaces the local file with the one that the nodes run with.
    fn fetching_command(&self) -> String {
        let has_copy = Accepted::of(&self.running).file.is_some();
        format!(
            "kubectl get configmap {} -n {} -o 'jsonpath={{.data.cluster\\.yaml}}' \
             >config/cluster.yaml",
            if self.is_broken && has_copy { ACCEPTED } else { CONFIG_MAP },
            self.options.namespace
        )
    }

    /// The pods of a new cluster can wait for their Secrets.
    fn check_secret(&self, name: &str, secret: &str) -> Result {
        if !self.has_pods()
            || self.is_left_out(name)
            || self.wanted.get("Secret", secret).is_some()
            || !shell::read(&["of_kubernetes", "secret", secret, "{.metadata.name}"]).is_empty()
        {
            return Ok(());
        }
        let is_certificate = !self.exists(name) && secret == format!("{name}-tls");
        refuse(if is_certificate { "no_certificate" } else { "no_secret" }, &[name, secret])
    }
}

pub(super) fn claim_names(nodes: &Names) -> String {
    join(nodes.iter().map(|name| format!("{name}-data")), " ")
}

pub(super) fn refuse(key: &str, arguments: &[&str]) -> Result {
    Err(Abort::message(REFUSED, key, arguments))
}
