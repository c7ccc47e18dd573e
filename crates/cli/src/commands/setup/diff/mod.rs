//! `paxosd diff`: shows what running nodes would do with an edited configuration.
//!
//! For the deploy script, the module `rollout` compares new manifests with the objects in
//! Kubernetes, which the module `objects` parses.

mod objects;
mod rollout;

use std::collections::BTreeSet;
use std::path::Path;

use paxosd_config::{Config, ConfigErrors, Env, NodeConfig, Origin};

use crate::args::DiffArgs;
use crate::output::exit::{Exit, Failure};
use crate::output::{self, printable};

/// The effect of an edit of the configuration on the running nodes.
#[derive(Debug, Default)]
struct ConfigDiff<'c> {
    /// For each node of either file: its action (`keep`, `add`, `remove`, `move` or `restart`), the
    /// node, and the settings that take effect only at its restart.
    node_actions: Vec<(&'static str, &'c NodeConfig, String)>,
    /// The changed settings, with their old and new values.
    changed_settings: BTreeSet<String>,
    /// Whether the edit has a conflict that keeps the running nodes from applying any of it until
    /// they restart.
    blocks_live_reload: bool,
}

/// Prints a line for each change. Fails if the nodes would refuse the edit.
pub(crate) fn diff(args: &DiffArgs, env: &Env) -> Result<(), Failure> {
    if args.objects {
        return rollout::print_rollout_records(&args.old, &args.new);
    }
    let old = load_config_or_config_map(&args.old, env)?;
    let new = load_config_or_config_map(&args.new, env)?;
    let ConfigDiff {
        node_actions: nodes,
        changed_settings: settings,
        blocks_live_reload: has_conflict,
    } = ConfigDiff::between(&old, &new).map_err(|errors| {
        Failure::new(Exit::Refused, format!("running nodes would refuse this edit:\n{errors}"))
    })?;
    let mut lines = Vec::new();
    if args.lines {
        lines.push(format!("digest\t{:016x}", new.digest()));
        lines.extend(has_conflict.then(|| "conflict".to_owned()));
        lines.extend(settings.iter().map(|setting| format!("set\t{}", printable(setting))));
        lines.extend(
            nodes.iter().map(|(action, node, _)| format!("{action}\t{}\t{}", node.name, node.role)),
        );
        let waiting = nodes.iter().filter(|(action, ..)| ["move", "restart"].contains(action));
        lines.extend(waiting.map(|(_, node, keys)| format!("waits\t{}\t{keys}", node.name)));
    } else {
        lines.extend(settings.iter().map(|setting| format!("set {}", printable(setting))));
        let changed = nodes.iter().filter(|(action, ..)| *action != "keep");
        lines.extend(changed.map(|(action, node, _)| format!("{action} {}", node.name)));
    }
    output::print_line(&if lines.is_empty() {
        "nothing changes".to_owned()
    } else {
        lines.join("\n")
    })
}

impl<'c> ConfigDiff<'c> {
    /// Works out what each node must do if the configuration changes from `old` to `new`.
    fn between(old: &'c Config, new: &'c Config) -> Result<Self, ConfigErrors> {
        let mut diff = Self::default();
        for old_node in &old.nodes {
            let new_node = new.node(old_node.id);
            let followed = old.follow(new, old_node, new_node.unwrap_or(old_node));
            let action = match (new_node, &followed) {
                (None, _) => "remove",
                (Some(new_node), _) if new_node != old_node => "move",
                (Some(_), Ok(followed)) if followed.waiting.is_empty() => "keep",
                (Some(_), _) => "restart",
            };
            let own_prefix = format!("{}.", old_node.name);
            let waiting = followed.iter().flat_map(|it| &it.waiting);
            let keys = waiting
                .filter_map(|change| change.trim_start_matches(&own_prefix).split(':').next());
            diff.node_actions.push((action, old_node, keys.collect::<Vec<_>>().join(", ")));
            // `followed` is the result of reloading the new configuration on this node. Ignore its
            // error if the node's machine is being removed. That error is expected, because a
            // machine rejects any configuration from which it is missing.
            if new_node.is_some() || old.machines.is_empty() {
                let followed = followed?;
                diff.blocks_live_reload |= followed.conflict.is_some();
                let changes = followed.taken.into_iter().chain(followed.waiting);
                diff.changed_settings
                    .extend(changes.filter(|change| !change.starts_with("nodes:")));
            }
        }
        let added = new.nodes.iter().filter(|node| old.node(node.id).is_none());
        diff.node_actions.extend(added.map(|node| ("add", node, String::new())));
        Ok(diff)
    }
}

/// Reads a configuration, or the one in a `ConfigMap`.
fn load_config_or_config_map(path: &Path, env: &Env) -> Result<Config, ConfigErrors> {
    let origin = Origin::new(path.to_owned(), env.clone(), None);
    let text = origin.read()?;
    let document: serde_yaml::Value = serde_yaml::from_str(&text).unwrap_or_default();
    let inner = document.get("data").and_then(|data| data.get("cluster.yaml")?.as_str());
    origin.parse(inner.map_or(text, str::to_owned))
}
