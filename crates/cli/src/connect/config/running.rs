//! Loads the configuration that the nodes on this machine actually run with. Running nodes ignore
//! an invalid edit of their file, so commands must do the same to reach them.

use std::path::Path;
use std::sync::Once;

use paxosd_config::{AcceptedCopies, Config, ConfigErrors, Env, variable};
use paxosd_node::last_good::{self, LastGood};
use paxosd_node::member_table::applied;
use paxosd_storage::member_table;

use crate::output;

/// Loads `file`. If the running nodes have rejected it, warns and returns their last valid
/// configuration. In a node's environment, the ports that the node has actually opened replace
/// those of the file.
pub(crate) fn load_config_in_effect(file: &Path, env: &Env) -> Result<Config, ConfigErrors> {
    let loaded = Config::load(file, env);
    // Even a valid file may be rejected by the local node: it may omit that node, or name another
    // cluster.
    let has_local_node =
        ["PAXOSD_NAME", "NODE_ID"].iter().any(|name| variable(env, name).is_some());
    if loaded.is_ok() && !has_local_node {
        return loaded;
    }
    let reports = last_good::ask(file);
    let open_ports: Vec<_> = reports.iter().filter_map(|it| it.ports.clone()).collect();
    let mut config = loaded_or_last_good_config(loaded, reports, file, env)?;
    for node in config.nodes.iter_mut().filter(|_| config.machines.is_empty()) {
        if let Some((_, api, monitor)) = open_ports.iter().find(|(name, ..)| *name == node.name) {
            (node.api_port, node.monitor_port) = (*api, *monitor);
        }
    }
    Ok(config)
}

/// Returns the configuration `loaded` from `file`, unless the `reports` of the running nodes show
/// that they have rejected the file. In that case returns the configuration that they run with.
fn loaded_or_last_good_config(
    loaded: Result<Config, ConfigErrors>,
    mut reports: Vec<LastGood>,
    file: &Path,
    env: &Env,
) -> Result<Config, ConfigErrors> {
    /// Ensures that the warning about a rejected file is printed only once.
    static REJECTED_FILE_WARNING_ONCE: Once = Once::new();
    // The file may be valid, but no longer list the node that `PAXOSD_NAME` names, for example
    // after a typo. Only that node rejects the file, while the machine's other nodes accept it. So
    // ignore the reports that accept the file.
    let is_missing = |name| loaded.as_ref().is_ok_and(|config| config.named(name).is_none());
    if variable(env, "PAXOSD_NAME").is_some_and(is_missing) {
        reports.retain(|it| it.refusal.is_some());
    }
    let all_refuse = reports.iter().all(|it| it.refusal.is_some());
    let Some(LastGood { text, refusal, .. }) = reports.into_iter().next() else { return loaded };
    let mistakes = match (&loaded, refusal) {
        (Err(errors), _) => errors.to_string(),
        (Ok(_), Some(refusal)) if all_refuse => refusal,
        (Ok(_), _) => return loaded,
    };
    let Ok(running) = Config::parse(file.display().to_string(), text, env) else { return loaded };
    REJECTED_FILE_WARNING_ONCE.call_once(|| {
        let advice = if has_copy_with_local_node(env) {
            "They also have an accepted copy for a restart. Correct the file"
        } else {
            "Correct the file before they restart"
        };
        output::print_to_stderr(&format!(
            "warning: the nodes here keep their last good configuration. {advice}:\n{mistakes}"
        ));
    });
    Ok(running)
}

/// Returns whether an accepted copy lists the node that the environment identifies.
fn has_copy_with_local_node(env: &Env) -> bool {
    let lists_node =
        |copy: Config| copy.identify(None, env).is_ok_and(|node| copy.node(node.id).is_some());
    AcceptedCopies::from_env(env).is_some_and(|copies| copies.all().any(lists_node))
}

/// Returns the configuration `file`, updated with the cluster's current machines. They come from
/// the table of machines that a member stores on disk, if this host has such a table for this
/// cluster.
pub(super) fn with_local_member_table(file: &Config) -> Config {
    let mut copies = file
        .machines
        .iter()
        .filter_map(|machine| member_table::load(&file.member_table_file(&machine.name)));
    applied(file, copies.find(|table| table.epoch().cluster == file.cluster.name).as_ref())
}
