//! The subcommands, in the groups in which `paxosd --help` lists them.
//!
//! Each subcommand has a module with its name, and only `dispatch` calls into that module. Code
//! that two subcommands need belongs in a lower layer, such as `services` or `output`.
//!
//! Two hidden subcommands have no module: `under` is the child process of `lock`, and `sleep` is a
//! single statement.

mod access;
mod backup;
mod data;
mod inspect;
mod run;
mod setup;

use paxosd_config::Env;

use crate::args::command_line::AnySubcommand;
use crate::output::exit::Failure;
use crate::process::block_on;

/// Runs `subcommand` to its end.
pub(crate) fn dispatch(subcommand: AnySubcommand, env: &Env) -> Result<(), Failure> {
    match subcommand {
        AnySubcommand::Run(args) => run::run::run(&args, env),
        AnySubcommand::Etcd(args) => run::etcd::etcd(&args, env),
        AnySubcommand::Dev(args) => run::dev::dev(&args, env),
        AnySubcommand::Controller(args) => run::controller::controller(args),
        AnySubcommand::Send(args) => block_on(data::send::send(args, env)),
        AnySubcommand::Read(args) => block_on(data::read::read(args, env)),
        AnySubcommand::Keys(args) => block_on(data::keys::keys(args, env)),
        AnySubcommand::Txn(args) => block_on(data::txn::txn(args, env)),
        AnySubcommand::Events(args) => block_on(data::events::events(args, env)),
        AnySubcommand::Lock(args) => block_on(data::lock::lock(args, env)),
        AnySubcommand::Leases(args) => block_on(data::leases::leases(args, env)),
        AnySubcommand::Locks(args) => block_on(data::locks::locks(&args, env)),
        AnySubcommand::Under(args) => data::lock::run_guard_or_exec_command(&args),
        AnySubcommand::Logs(args) => block_on(inspect::logs::logs(args, env)),
        AnySubcommand::Get(args) => block_on(inspect::get::get(args, env)),
        AnySubcommand::Status(args) => block_on(inspect::status::status(args, env)),
        AnySubcommand::Top(args) => block_on(inspect::top::top(args, env)),
        AnySubcommand::Why(args) => block_on(inspect::why::why(args, env)),
        AnySubcommand::Members(args) => block_on(setup::members::members(args, env)),
        AnySubcommand::Health(args) => block_on(inspect::health::health(args, env)),
        AnySubcommand::Backup(args) => block_on(backup::backup::backup(args, env)),
        AnySubcommand::Archive(args) => backup::archive::archive(&args, env),
        AnySubcommand::Scrub(args) => block_on(backup::scrub::scrub(args, env)),
        AnySubcommand::Restore(args) => backup::restore::restore(&args, env),
        AnySubcommand::Recover(args) => backup::recover::recover(&args, env),
        AnySubcommand::Bench(args) => block_on(inspect::bench::bench(args, env)),
        AnySubcommand::Check(args) => setup::check::check(&args, env),
        AnySubcommand::Diff(args) => setup::diff::diff(&args, env),
        AnySubcommand::Manifests(args) => setup::manifests::manifests(&args, env),
        AnySubcommand::DeploySteps(args) => block_on(setup::deploy_steps::deploy_steps(args)),
        AnySubcommand::Init(args) => setup::init::init(&args),
        AnySubcommand::Users(args) => block_on(access::users::users(args, env)),
        AnySubcommand::Token(args) => access::token::token(&args, env),
        AnySubcommand::Certs(args) => access::certs::certs(&args, env),
        AnySubcommand::Completions(args) => setup::completions::completions(&args),
        AnySubcommand::Man(args) => setup::man::man(&args),
        AnySubcommand::Sleep { seconds } => {
            std::thread::sleep(std::time::Duration::from_secs(seconds));
            Ok(())
        }
    }
}
