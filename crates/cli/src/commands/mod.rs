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

use crate::args::Subcommand;
use crate::output::exit::Failure;
use crate::process::block_on;

/// Runs `subcommand` to its end.
pub(crate) fn dispatch(subcommand: Subcommand, env: &Env) -> Result<(), Failure> {
    match subcommand {
        Subcommand::Run(args) => run::run::run(&args, env),
        Subcommand::Etcd(args) => run::etcd::etcd(&args, env),
        Subcommand::Dev(args) => run::dev::dev(&args, env),
        Subcommand::Controller(args) => run::controller::controller(args),
        Subcommand::Send(args) => block_on(data::send::send(args, env)),
        Subcommand::Read(args) => block_on(data::read::read(args, env)),
        Subcommand::Keys(args) => block_on(data::keys::keys(args, env)),
        Subcommand::Txn(args) => block_on(data::txn::txn(args, env)),
        Subcommand::Events(args) => block_on(data::events::events(args, env)),
        Subcommand::Lock(args) => block_on(data::lock::lock(args, env)),
        Subcommand::Leases(args) => block_on(data::leases::leases(args, env)),
        Subcommand::Locks(args) => block_on(data::locks::locks(&args, env)),
        Subcommand::Under(args) => data::lock::run_guard_or_exec_command(&args),
        Subcommand::Logs(args) => block_on(inspect::logs::logs(args, env)),
        Subcommand::Get(args) => block_on(inspect::get::get(args, env)),
        Subcommand::Status(args) => block_on(inspect::status::status(args, env)),
        Subcommand::Top(args) => block_on(inspect::top::top(args, env)),
        Subcommand::Why(args) => block_on(inspect::why::why(args, env)),
        Subcommand::Members(args) => block_on(setup::members::members(args, env)),
        Subcommand::Health(args) => block_on(inspect::health::health(args, env)),
        Subcommand::Backup(args) => block_on(backup::backup::backup(args, env)),
        Subcommand::Archive(args) => backup::archive::archive(&args, env),
        Subcommand::Scrub(args) => block_on(backup::scrub::scrub(args, env)),
        Subcommand::Restore(args) => backup::restore::restore(&args, env),
        Subcommand::Recover(args) => backup::recover::recover(&args, env),
        Subcommand::Bench(args) => block_on(inspect::bench::bench(args, env)),
        Subcommand::Check(args) => setup::check::check(&args, env),
        Subcommand::Diff(args) => setup::diff::diff(&args, env),
        Subcommand::Manifests(args) => setup::manifests::manifests(&args, env),
        Subcommand::DeploySteps(args) => block_on(setup::deploy_steps::deploy_steps(args)),
        Subcommand::Init(args) => setup::init::init(&args),
        Subcommand::Users(args) => block_on(access::users::users(args, env)),
        Subcommand::Token(args) => access::token::token(&args, env),
        Subcommand::Login(args) => access::login::login(&args, env),
        Subcommand::Certs(args) => access::certs::certs(&args, env),
        Subcommand::Completions(args) => setup::completions::completions(&args),
        Subcommand::Man(args) => setup::man::man(&args),
        Subcommand::Sleep { seconds } => {
            std::thread::sleep(std::time::Duration::from_secs(seconds));
            Ok(())
        }
    }
}
