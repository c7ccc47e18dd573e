//! `paxosd run`: runs one node, or all nodes of a machine.

use paxosd_config::Env;

use crate::args::RunArgs;
use crate::output::exit::Failure;
use crate::services::daemon;

/// Runs the nodes that `args` select, until SIGTERM or SIGINT.
pub(crate) fn run(args: &RunArgs, env: &Env) -> Result<(), Failure> {
    daemon::run(args, env, &[])
}
