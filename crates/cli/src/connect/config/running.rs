//! Reads a configuration file as the nodes on this machine do: they ignore a wrong edit.

use std::path::Path;
use std::sync::Once;

use paxosd_config::{Config, ConfigErrors, Env, variable};
use paxosd_node::last_good::{self, LastGood};
use paxosd_node::roster::applied;
use paxosd_storage::roster;

use crate::output;

/// Loads `file`. If running nodes refuse it, warns, and returns what they run with. Beside a
/// node, that node has the ports which it has opened.
pub(crate) fn load_running(file: &Path, env: &Env) -> Result<Config, ConfigErrors> {
    let loaded = Config::load(file, env);
    // A valid file may still lack this node, or name another cluster.
    let is_beside_a_node = ["PAXOSD_NAME", "NODE_ID"].iter().any(|it| variable(env, it).is_some());
    if loaded.is_ok() && !is_beside_a_node {
        return loaded;
    }
    let answers = last_good::ask(file);
    let open: Vec<_> = answers.iter().filter_map(|it| it.ports.clone()).collect();
    let mut config = accepted(loaded, answers, file, env)?;
    for node in config.nodes.iter_mut().filter(|_| config.machines.is_empty()) {
        if let Some((_, api, monitor)) = open.iter().find(|(name, ..)| *name == node.name) {
            (node.api_port, node.monitor_port) = (*api, *monitor);
        }
    }
    Ok(config)
}

/// What was `loaded` from `file`, unless the nodes that gave these `answers` refuse it.
fn accepted(
    loaded: Result<Config, ConfigErrors>,
    mut answers: Vec<LastGood>,
    file: &Path,
    env: &Env,
) -> Result<Config, ConfigErrors> {
    static WARNING: Once = Once::new();
    // Other nodes of this machine accept a file that only misspells this one.
    let lacks = |name| loaded.as_ref().is_ok_and(|config| config.named(name).is_none());
    if variable(env, "PAXOSD_NAME").is_some_and(lacks) {
        answers.retain(|it| it.refusal.is_some());
    }
    let all_refuse = answers.iter().all(|it| it.refusal.is_some());
    let Some(LastGood { text, refusal, .. }) = answers.into_iter().next() else { return loaded };
    let mistakes = match (&loaded, refusal) {
        (Err(errors), _) => errors.to_string(),
        (Ok(_), Some(refusal)) if all_refuse => refusal,
        (Ok(_), _) => return loaded,
    };
    let Ok(running) = Config::parse(file.display().to_string(), text, env) else { return loaded };
    WARNING.call_once(|| {
        output::complain(&format!(
            "warning: the nodes here keep their last good configuration. Correct the file before \
             they restart:\n{mistakes}"
        ));
    });
    Ok(running)
}

/// `file` with the machines of the log, if a machine here has a copy of them.
pub(super) fn with_table(file: &Config) -> Config {
    let mut copies =
        file.machines.iter().filter_map(|it| roster::load(&file.roster_file(&it.name)));
    applied(file, copies.find(|it| it.epoch().cluster == file.cluster.name).as_ref())
}
