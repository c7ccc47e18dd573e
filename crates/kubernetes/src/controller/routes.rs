//! Updates the objects that name or count the nodes: the paths of the Ingress, the selectors of the
//! `*-external` Services, and the disruption budgets. Each function returns the changed object, or
//! `None` if nothing changes. It changes only what looks as `paxosd manifests` writes it.

use paxosd_config::Config;
use paxosd_core::types::Role;
use serde_json::Value;

use super::template::replace_name;
use crate::json::{array_at_mut, name_of, set, text_at, value_at};
use crate::limits::disruption_budget;

/// Gives the node `new` the paths that one of the nodes `siblings` has.
pub(super) fn add_paths(ingress: &Value, siblings: &[&str], new: &str) -> Option<Value> {
    edit_paths(ingress, |paths| {
        let paths_of = |name: &str| paths.iter().filter(|path| is_path_of(path, name)).count();
        let sibling = siblings.iter().find(|sibling| paths_of(sibling) > 0);
        let Some(sibling) = sibling.filter(|_| paths_of(new) == 0) else { return };
        let originals = paths.iter().filter(|path| is_path_of(path, sibling));
        for mut path in originals.cloned().collect::<Vec<_>>() {
            let text = replace_name(text_at(&path, "/path"), sibling, new);
            set(&mut path, &["path"], text);
            set(&mut path, &["backend", "service", "name"], new);
            paths.push(path);
        }
    })
}

/// Removes the paths of the node `name`.
pub(super) fn remove_paths(ingress: &Value, name: &str) -> Option<Value> {
    edit_paths(ingress, |paths| {
        // Kubernetes refuses a rule without paths.
        if !paths.iter().all(|path| is_path_of(path, name)) {
            paths.retain(|path| !is_path_of(path, name));
        }
    })
}

/// If `service` publishes the node `old`, makes it publish the node `successor`.
pub(super) fn redirect(service: &Value, old: &str, successor: &str) -> Option<Value> {
    let is_affected =
        name_of(service).ends_with("-external") && text_at(service, "/spec/selector/app") == old;
    let mut service = is_affected.then(|| service.clone())?;
    set(&mut service, &["spec", "selector", "app"], successor);
    Some(service)
}

/// Adapts the disruption budget of a role to the number of its nodes in `config`.
pub(super) fn adapt_budget(budget: &Value, config: &Config) -> Option<Value> {
    let role: Role = text_at(budget, "/spec/selector/matchLabels/role").parse().ok()?;
    let present = value_at(budget, "/spec/minAvailable");
    let wanted = disruption_budget(role, config.with_role(role).count());
    let is_generated = [1, 3].iter().any(|count| *present == disruption_budget(role, *count));
    let mut budget = (is_generated && *present != wanted).then(|| budget.clone())?;
    set(&mut budget, &["spec", "minAvailable"], wanted);
    Some(budget)
}

/// Returns whether `path` leads to the node `name`, and has that name in it.
fn is_path_of(path: &Value, name: &str) -> bool {
    let text = text_at(path, "/path");
    text_at(path, "/backend/service/name") == name && replace_name(text, name, "") != text
}

fn edit_paths(ingress: &Value, edit: impl Fn(&mut Vec<Value>)) -> Option<Value> {
    let mut edited = ingress.clone();
    for rule in array_at_mut(&mut edited, "/spec/rules") {
        if let Some(Value::Array(paths)) = rule.pointer_mut("/http/paths") {
            edit(paths);
        }
    }
    (edited != *ingress).then_some(edited)
}

#[cfg(test)]
mod tests {
    use paxosd_config::Env;

    use super::*;
    use crate::accepted::parse_file;
    use crate::fixture::{base_with_file, shipped_file, without_node};

    #[test]
    fn a_node_gets_both_paths_once_and_loses_them_again() {
        let base = base_with_file(&shipped_file());
        let ingress = base.get("Ingress", "paxos-ingress").unwrap();
        let added = add_paths(ingress, &["client9", "client1"], "client3").unwrap();
        let text = added.to_string();
        assert!(text.contains("\"/client3(/|$)(.*)") && text.contains("\"/monitor/client3(/|$)"));
        assert_eq!(add_paths(&added, &["client1"], "client3"), None);
        assert_eq!(remove_paths(&added, "client3").as_ref(), Some(ingress));
    }

    #[test]
    fn only_the_external_service_of_a_removed_node_is_redirected() {
        let base = base_with_file(&shipped_file());
        let services = base.of_kind("Service");
        let changed: Vec<_> =
            services.filter_map(|it| redirect(it, "client1", "client2")).collect();
        let [service] = &changed[..] else { panic!("{changed:?}") };
        assert_eq!(name_of(service), "client1-external");
        assert_eq!(text_at(service, "/spec/selector/app"), "client2");
    }

    #[test]
    fn the_only_client_can_be_evicted_and_a_second_one_brings_the_budget_back() {
        let base = base_with_file(&shipped_file());
        let config = |text: &str| parse_file(text, &Env::new()).unwrap();
        let alone = config(&without_node(&shipped_file(), "client2"));
        let mut budget = base.get("PodDisruptionBudget", "clients").unwrap().clone();
        let lowered = adapt_budget(&budget, &alone).unwrap();
        assert_eq!(*value_at(&lowered, "/spec/minAvailable"), 0);
        assert_eq!(adapt_budget(&lowered, &config(&shipped_file())).as_ref(), Some(&budget));
        set(&mut budget, &["spec", "minAvailable"], 2);
        assert_eq!(adapt_budget(&budget, &alone), None);
    }
}
