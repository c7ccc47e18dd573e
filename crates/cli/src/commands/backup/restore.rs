//! `paxosd restore`: founds a new cluster by creating a learner's directory from a backup, an
//! archive or a snapshot of etcd.

use paxosd_config::Env;

use crate::args::RestoreArgs;
use crate::output;
use crate::output::exit::Failure;
use crate::services::restore::install::Installation;
use crate::services::restore::{FoundingLearner, Source};

/// Runs `paxosd restore`. The whole input is read and checked before anything is changed.
pub(crate) fn restore(args: &RestoreArgs, env: &Env) -> Result<(), Failure> {
    let Some(folder) = &args.install else {
        let founder = FoundingLearner::begin(&args.founder, env)?;
        founder.check_is_empty()?;
        let old_data = founder.read_old_data(&[]);
        let source = Source::read(args, &founder, env)?;
        let plan = source.plan(&founder, &old_data)?;
        return source.restore(&founder, &plan);
    };
    let installation = Installation::plan(folder, args.founder.config.as_deref(), env)?;
    if !args.replace_other {
        installation.check_is_right_host(env)?;
    }
    let name = &installation.machine.name;
    let first = installation.founder_name();
    if name != first {
        let old_data = installation.stop_nodes()?;
        return installation.replace(old_data, || {
            output::print_line(&format!("{name} will copy the data from {first}."))
        });
    }
    let founder = installation.founding_learner(&args.founder, env)?;
    let source = Source::read(args, &founder, env)?;
    // The old data can be read only when the nodes have stopped. Find all other refusals before.
    source.plan(&founder, &[])?;
    let old_data = installation.stop_nodes()?;
    let plan = source.plan(&founder, &founder.read_old_data(&[])).map_err(|failure| {
        failure.append_hint("the nodes are stopped, but their data and files are unchanged")
    })?;
    installation.replace(old_data, || source.restore(&founder, &plan))
}
