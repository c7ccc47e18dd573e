//! `paxosd diff`: shows what running nodes would do with an edited configuration.
//!
//! For the deploy script, `rollout` compares manifests with the `objects` in Kubernetes.

mod objects;
mod rollout;

use std::collections::BTreeSet;
use std::path::Path;

use paxosd_config::{Config, ConfigErrors, Env, NodeConfig, Origin};

use crate::args::DiffArgs;
use crate::output::exit::{Exit, Failure};
use crate::output::{self, printable};

/// What an edit does.
#[derive(Debug, Default)]
struct Diff<'c> {
    /// Each node of either file, with `keep`, `add`, `remove`, `move` or `restart`, and the
    /// settings that wait for its restart.
    nodes: Vec<(&'static str, &'c NodeConfig, String)>,
    /// The changed settings, with their old and new values.
    settings: BTreeSet<String>,
    /// Whether the nodes can use no part of the edit before they restart.
    has_conflict: bool,
}

/// Prints a line for each change. Fails if the nodes would refuse the edit.
pub(crate) fn diff(args: &DiffArgs, env: &Env) -> Result<(), Failure> {
    if args.objects {
        return rollout::compare(&args.old, &args.new);
    }
    let (old, new) = (load(&args.old, env)?, load(&args.new, env)?);
    let Diff { nodes, settings, has_conflict } = Diff::between(&old, &new).map_err(|errors| {
        Failure::new(Exit::Refused, format!("running nodes would refuse this edit:\n{errors}"))
    })?;
    let mut lines = Vec::new();
    if args.lines {
        lines.push(format!("digest\t{:016x}", new.digest()));
        lines.extend(has_conflict.then(|| "conflict".to_owned()));
        lines.extend(settings.iter().map(|it| format!("set\t{}", printable(it))));
        lines.extend(nodes.iter().map(|(act, it, _)| format!("{act}\t{}\t{}", it.name, it.role)));
        let waiting = nodes.iter().filter(|(act, ..)| ["move", "restart"].contains(act));
        lines.extend(waiting.map(|(_, it, keys)| format!("waits\t{}\t{keys}", it.name)));
    } else {
        lines.extend(settings.iter().map(|it| format!("set {}", printable(it))));
        let changed = nodes.iter().filter(|(act, ..)| *act != "keep");
        lines.extend(changed.map(|(act, node, _)| format!("{act} {}", node.name)));
    }
    output::line(&if lines.is_empty() { "nothing changes".to_owned() } else { lines.join("\n") })
}

impl<'c> Diff<'c> {
    fn between(old: &'c Config, new: &'c Config) -> Result<Self, ConfigErrors> {
        let mut diff = Self::default();
        for was in &old.nodes {
            let is = new.node(was.id);
            let followed = old.follow(new, was, is.unwrap_or(was));
            let act = match (is, &followed) {
                (None, _) => "remove",
                (Some(is), _) if is != was => "move",
                (Some(_), Ok(followed)) if followed.waiting.is_empty() => "keep",
                (Some(_), _) => "restart",
            };
            let (own, waiting) =
                (format!("{}.", was.name), followed.iter().flat_map(|it| &it.waiting));
            let keys = waiting.filter_map(|it| it.trim_start_matches(&own).split(':').next());
            diff.nodes.push((act, was, keys.collect::<Vec<_>>().join(", ")));
            // A machine refuses every file that lacks it.
            if is.is_some() || old.machines.is_empty() {
                let followed = followed?;
                diff.has_conflict |= followed.conflict.is_some();
                let changes = followed.taken.into_iter().chain(followed.waiting);
                diff.settings.extend(changes.filter(|change| !change.starts_with("nodes:")));
            }
        }
        let added = new.nodes.iter().filter(|node| old.node(node.id).is_none());
        diff.nodes.extend(added.map(|node| ("add", node, String::new())));
        Ok(diff)
    }
}

/// Reads a configuration, or the one in a `ConfigMap`.
fn load(path: &Path, env: &Env) -> Result<Config, ConfigErrors> {
    let origin = Origin::new(path.to_owned(), env.clone(), None);
    let text = origin.read()?;
    let document: serde_yaml::Value = serde_yaml::from_str(&text).unwrap_or_default();
    let inner = document.get("data").and_then(|data| data.get("cluster.yaml")?.as_str());
    origin.parse(inner.map_or(text, str::to_owned))
}
