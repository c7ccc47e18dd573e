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

use crate::args::Verb;
use crate::output::exit::Failure;
use crate::process::wait_for;

/// `has` finds the switches that came after the release of their verb's type.
pub(crate) fn dispatch(verb: Verb, has: impl Fn(&str) -> bool, env: &Env) -> Result<(), Failure> {
    match verb {
        Verb::Run(args) => run::run::run(&args, env),
        Verb::Etcd(args) => run::etcd::etcd(&args, env),
        Verb::Dev(args) => run::dev::dev(&args, env),
        Verb::Send(args) => wait_for(data::send::send(args, env)),
        Verb::Read(args) => wait_for(data::read::read(args, env)),
        Verb::Keys(args) => wait_for(data::keys::keys(args, env)),
        Verb::Txn(args) => wait_for(data::txn::txn(args, env)),
        Verb::Events(args) => wait_for(data::events::events(args, env)),
        Verb::Lock(args) => wait_for(data::lock::lock(args, env)),
        Verb::Leases(args) => wait_for(data::leases::leases(args, env)),
        Verb::Locks(args) => wait_for(data::locks::locks(&args, env)),
        Verb::Under(args) => data::lock::under(&args),
        Verb::Logs(args) => wait_for(inspect::logs::logs(args, env)),
        Verb::Get(args) => wait_for(inspect::get::get(args, env)),
        Verb::Status(args) => wait_for(inspect::status::status(args, env)),
        Verb::Why(args) => wait_for(inspect::why::why(args, env)),
        Verb::Members(args) => wait_for(setup::members::members(args, has("--force"), env)),
        Verb::Health(args) => wait_for(inspect::health::health(args, env)),
        Verb::Backup(args) => wait_for(backup::backup::backup(args, env)),
        Verb::Archive(args) => backup::archive::archive(&args, env),
        Verb::Scrub(args) => wait_for(backup::scrub::scrub(args, env)),
        Verb::Restore(args) => backup::restore::restore(&args, env),
        Verb::Recover(args) => backup::recover::recover(&args, env),
        Verb::Bench(args) => wait_for(inspect::bench::bench(args, env)),
        Verb::Check(args) => setup::check::check(&args, env),
        Verb::Diff(args) => setup::diff::diff(&args, env),
        Verb::Manifests(args) => setup::manifests::manifests(&args, env),
        Verb::Init(args) if has("--restore") => setup::init::prepare(&args, has("--drill")),
        Verb::Init(args) => setup::init::init(&args),
        Verb::Users(args) => wait_for(access::users::users(args, env)),
        Verb::Token(args) => access::token::token(&args, env),
        Verb::Certs(args) => access::certs::certs(&args, env),
        Verb::Completions(args) => setup::completions::completions(&args),
        Verb::Man(args) => setup::man::man(&args),
        Verb::Sleep { seconds } => {
            std::thread::sleep(std::time::Duration::from_secs(seconds));
            Ok(())
        }
    }
}
