//! `paxosd diff`: shows what running nodes would do with an edited configuration.

use std::path::Path;

use paxosd_config::{Config, ConfigErrors, Env, Origin};
use paxosd_kubernetes::edit::{Edit, EditedNode, NodeChange};

use crate::args::DiffArgs;
use crate::output::exit::{Exit, Failure};
use crate::output::{self, printable};

/// Prints a line for each change. Fails if the nodes would refuse the edit.
pub(crate) fn diff(args: &DiffArgs, env: &Env) -> Result<(), Failure> {
    let old = load_config_or_config_map(&args.old, env)?;
    let new = load_config_or_config_map(&args.new, env)?;
    let edit = Edit::between(&old, &new).map_err(|errors| {
        Failure::new(Exit::Refused, format!("running nodes would refuse this edit:\n{errors}"))
    })?;
    let lines = if args.lines { lines_for_scripts(&edit, &new) } else { lines_for_people(&edit) };
    output::print_line(&if lines.is_empty() {
        "nothing changes".to_owned()
    } else {
        lines.join("\n")
    })
}

fn lines_for_people(edit: &Edit) -> Vec<String> {
    let settings = edit.settings.iter().map(|setting| format!("set {}", printable(setting)));
    let changed = edit.nodes.iter().filter(|edited| edited.change != NodeChange::Keep);
    let nodes = changed.map(|edited| format!("{} {}", edited.change.as_str(), edited.node.name));
    settings.chain(nodes).collect()
}

fn lines_for_scripts(edit: &Edit, new: &Config) -> Vec<String> {
    let mut lines = vec![format!("digest\t{:016x}", new.digest())];
    lines.extend(edit.blocks_live_reload.then(|| "conflict".to_owned()));
    lines.extend(edit.settings.iter().map(|setting| format!("set\t{}", printable(setting))));
    for EditedNode { node, change, .. } in &edit.nodes {
        lines.push(format!("{}\t{}\t{}", change.as_str(), node.name, node.role));
    }
    for EditedNode { node, change, waiting_keys } in &edit.nodes {
        if matches!(change, NodeChange::Move | NodeChange::Restart) {
            lines.push(format!("waits\t{}\t{}", node.name, waiting_keys.join(", ")));
        }
    }
    lines
}

/// Reads a configuration, or the one in a `ConfigMap`.
fn load_config_or_config_map(path: &Path, env: &Env) -> Result<Config, ConfigErrors> {
    let origin = Origin::new(path.to_owned(), env.clone(), None);
    let text = origin.read()?;
    let document: serde_yaml::Value = serde_yaml::from_str(&text).unwrap_or_default();
    let inner = document.get("data").and_then(|data| data.get("cluster.yaml")?.as_str());
    origin.parse(inner.map_or(text, str::to_owned))
}
