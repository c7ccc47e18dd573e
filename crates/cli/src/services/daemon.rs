//! Runs one or more nodes in this process until it is told to stop.

use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::Context;
use paxosd_config::{AcceptedCopies, Config, ConfigErrors, Env, NodeConfig, Origin};
use paxosd_core::paxos::machines::FormedAlone;
use paxosd_core::types::Role;
use paxosd_node::member_table::with_stored_machine;
use paxosd_node::{HugePages, StartOver, accepted_copy, telemetry};

use super::files::make_new_files_private;
use crate::args::RunArgs;
use crate::connect::config::{config_file, named_machine_and_env};
use crate::output::exit::{Exit, Failure};
use crate::process::{die_with_parent, start_over};
use crate::services::start;

/// The log target of this module. It differs from the module path, because users name it in their
/// log filters.
const LOG_TARGET: &str = "paxosd_cli::daemon";

/// How long the process may spend printing a fatal error before it is forced to exit.
const ERROR_OUTPUT_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the nodes that `args` select, until a signal stops them. `warnings` are logged first.
pub(crate) fn run(args: &RunArgs, env: &Env, warnings: &[String]) -> Result<(), Failure> {
    if let Some(parent) = args.parent {
        die_with_parent(parent)?;
    }
    make_new_files_private();
    let huge_pages = HugePages::disable();
    let file = config_file(args.config.as_deref(), env);
    let config = load_file_or_copy(args, &file, env)?;
    let completed = args.name.first().and_then(|name| with_stored_machine(&config, name));
    let lacks_own_line = completed.is_some();
    let config = completed.unwrap_or(config);
    let nodes = selected_nodes(args, file, &config, env).map_err(|errors| {
        Failure::from(errors).hint(
            "check that this file is the current one. To try paxosd on one computer, run \
             `paxosd dev` instead",
        )
    })?;
    let config = config.for_process(&nodes.iter().map(|(node, _)| node).collect::<Vec<_>>())?;
    // Decide how each machine starts, unless `paxosd etcd` has already done so.
    for (node, _) in
        nodes.iter().filter(|(it, _)| it.role == Role::Client && !config.is_from_flags())
    {
        config
            .sharing_machine(&node.name)
            .map_or(Ok(()), |machine| start::prepare_machine_start(&config, machine))?;
    }
    let (log, last_lines) = telemetry::init(&config.log).context("start the log")?;
    for warning in warnings {
        tracing::warn!(target: LOG_TARGET, "{warning}");
    }
    if let Some(refusal) = config.refusal_of_normal_file() {
        tracing::warn!(
            target: LOG_TARGET,
            "starting from the accepted copy {}, because the configuration file cannot be used: \
             {refusal}",
            config.file_name()
        );
    }
    if lacks_own_line {
        tracing::warn!(
            target: LOG_TARGET,
            "the configuration file does not list this machine, which a call has added; it starts \
             from its table of machines, so give it the current file, or stop it if it was removed"
        );
    }
    let outcome = paxosd_api::daemon::run_blocking(config, nodes, log, huge_pages);
    drop(last_lines);
    outcome.map_err(|error| {
        let failure = match error.downcast_ref() {
            Some(refusal) => formed_alone_failure(refusal),
            None if error.is::<StartOver>() => start_over(),
            None => Failure::from(error),
        };
        force_exit_after_timeout(failure.exit);
        failure
    })
}

/// Loads `file`, or the accepted copy that replaces it if the node cannot use `file`.
fn load_file_or_copy(args: &RunArgs, file: &Path, env: &Env) -> Result<Config, ConfigErrors> {
    let normal = Config::load(file, env);
    let select = |config: &Config| {
        let nodes = selected_nodes(args, file.to_path_buf(), config, env)?;
        Ok(nodes.into_iter().map(|(node, _)| node).collect())
    };
    let copy = AcceptedCopies::from_env(env)
        .and_then(|copies| accepted_copy::choose(normal.as_ref(), &copies, select));
    copy.map_or(normal, Ok)
}

/// Returns the error for the only member of a cluster that is told to join another cluster.
fn formed_alone_failure(refusal: &FormedAlone) -> Failure {
    Failure::new(Exit::Usage, refusal.to_string())
        .hint("to join that cluster, give this member an empty data directory")
        .append_hint(
            "to keep this member's data, stop that member or take it out of --initial-cluster",
        )
}

/// Returns the nodes that `args` select. Each comes with the `Origin` by which the node finds its
/// own entry when the file is reloaded.
fn selected_nodes(
    args: &RunArgs,
    file: PathBuf,
    config: &Config,
    env: &Env,
) -> Result<Vec<(NodeConfig, Origin)>, ConfigErrors> {
    let nodes_of = |name: &String| {
        config.machine(name).map_or_else(|| vec![name.clone()], |it| it.node_names().into())
    };
    let (machine, machine_env) =
        named_machine_and_env(config, args.name.first().map(String::as_str), env).unzip();
    let machine_from_env = machine.filter(|_| args.name.is_empty()).map(|machine| &machine.name);
    let names: Vec<String> = args.name.iter().chain(machine_from_env).flat_map(nodes_of).collect();
    let env = machine_env.as_ref().unwrap_or(env);
    let origin = Origin::new(file, env.clone(), None);
    let nodes = match (&args.host, names.as_slice()) {
        (Some(host), _) => config.on_host(host, env)?,
        (None, names @ [_, _, ..]) => config.together(names, env)?,
        (None, names) => {
            let origin = origin.named(names.first().cloned());
            return Ok(vec![(origin.identify(config)?, origin)]);
        }
    };
    let origin_of = |node: &NodeConfig| origin.clone().named(Some(node.name.clone()));
    nodes.iter().map(|node| Ok((origin_of(node).identify(config)?, origin_of(node)))).collect()
}

/// Starts a thread that terminates the process with `exit` after a short delay. Normally the
/// process exits before that. But printing the error can block forever if standard error is a pipe
/// that is not being read.
fn force_exit_after_timeout(exit: Exit) {
    let end = move || {
        thread::sleep(ERROR_OUTPUT_TIMEOUT);
        #[expect(clippy::exit, reason = "the main thread may hang for ever")]
        std::process::exit(exit.code().into());
    };
    // If the thread cannot be started, the process still exits unless standard error is blocked.
    drop(thread::Builder::new().name("end".to_owned()).spawn(end));
}
