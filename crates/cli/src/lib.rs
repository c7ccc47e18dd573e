//! The command line. `run` runs one node and `dev` a whole cluster; the other verbs ask a cluster.
//!
//! - `args`: the verbs and their options. `tips`: help for a wrong command line.
//! - `exit`: the exit codes, and errors with their hints. `output`: everything that is printed.
//!   `input`: lines and values that are read.
//! - `endpoint`: finds the nodes to ask. `ask`: asks one after another. `survey`: finds out how all
//!   nodes are, and `machines` shows that by machine.
//! - `daemon`, `dev`, `send`, `read`, `keys`, `txn`, `leases`, `lock`, `locks`, `logs`, `get`,
//!   `status`, `why`, `members`, `health`, `backup`, `restore`, `recover`, `scrub`, `bench`,
//!   `check`, `users`, `archive`, `etcd`, `diff`, `manifests`: one verb each.
//! - `token`: makes tokens, and finds the one that the other verbs show. `certs`: makes
//!   certificates. `init`: uses both to prepare the machines of a cluster.
//! - `start`: decides how a machine starts. `join`: asks its cluster.
//! - `manual`: completions and manual pages, for packages.

mod archive;
pub mod args;
mod ask;
mod backup;
mod bench;
mod certs;
mod check;
mod daemon;
mod dev;
mod diff;
pub mod endpoint;
mod etcd;
mod exit;
mod get;
mod health;
mod init;
mod input;
mod join;
mod keys;
mod leases;
mod lock;
mod locks;
mod logs;
mod machines;
mod manifests;
pub mod manual;
mod member_calls;
mod members;
mod output;
mod read;
mod recover;
mod restore;
mod scrub;
mod send;
mod start;
mod status;
mod survey;
mod tips;
mod token;
mod txn;
mod users;
mod why;

use std::ffi::OsString;
use std::path::Path;

use args::{Cli, Verb};
pub use exit::Exit;
use exit::Failure;
use paxosd_config::Env;

/// Runs the command line `args` in the environment `env`, and returns how it ended. The first of
/// `args` is the name of the program.
pub fn run(args: impl IntoIterator<Item = OsString>, env: &Env) -> Exit {
    let mut args = with_help_as_option(args);
    if args.first().is_some_and(|program| Path::new(program).ends_with("etcd")) {
        args.splice(..1, ["paxosd".into(), "etcd".into()]);
    }
    let is_help = |word: &OsString| word == "--help" || word == "-help";
    if args.get(1).is_some_and(|verb| verb == "etcd") && args.iter().any(is_help) {
        args.splice(2.., ["--help".into()]);
    }
    let cli = match Cli::parse_line(&args) {
        Ok(cli) => cli,
        Err(mut error) => {
            if error.use_stderr() {
                let verb = args.get(1).and_then(|verb| verb.to_str()).unwrap_or_default();
                tips::add(&mut error, verb);
                output::usage(&error, env);
                return Exit::Usage;
            }
            // Where even that cannot be printed, the exit code has to do.
            drop(error.print());
            return Exit::Done;
        }
    };
    let has = |switch: &str| args.iter().take_while(|it| *it != "--").any(|it| it == switch);
    match dispatch(cli.verb, has, env) {
        Ok(()) => Exit::Done,
        Err(failure) => {
            if !failure.message.is_empty() {
                output::complain(&failure.to_string());
            }
            failure.exit
        }
    }
}

/// Takes `paxosd help send` for `paxosd send --help`. The verb `help` that clap has would get
/// manual pages and completions of its own.
fn with_help_as_option(args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut args: Vec<OsString> = args.into_iter().collect();
    if args.get(1).is_some_and(|verb| verb == "help") {
        args.remove(1);
        args.push("--help".into());
    }
    args
}

/// `has` finds the switches that came after the release of their verb's type.
fn dispatch(verb: Verb, has: impl Fn(&str) -> bool, env: &Env) -> Result<(), Failure> {
    match verb {
        Verb::Run(args) => daemon::run(&args, env, &[]),
        Verb::Etcd(args) => etcd::etcd(&args, env),
        Verb::Dev(args) => dev::dev(&args, env),
        Verb::Send(args) => wait_for(send::send(args, env)),
        Verb::Read(args) => wait_for(read::read(args, env)),
        Verb::Keys(args) => wait_for(keys::keys(args, env)),
        Verb::Txn(args) => wait_for(txn::txn(args, env)),
        Verb::Events(args) => wait_for(read::events::events(args, env)),
        Verb::Lock(args) => wait_for(lock::lock(args, env)),
        Verb::Leases(args) => wait_for(leases::leases(args, env)),
        Verb::Locks(args) => wait_for(locks::locks(&args, env)),
        Verb::Under(args) => lock::under(&args),
        Verb::Logs(args) => wait_for(logs::logs(args, env)),
        Verb::Get(args) => wait_for(get::get(args, env)),
        Verb::Status(args) => wait_for(status::status(args, env)),
        Verb::Why(args) => wait_for(why::why(args, env)),
        Verb::Members(args) => wait_for(members::members(args, has("--force"), env)),
        Verb::Health(args) => wait_for(health::health(args, env)),
        Verb::Backup(args) => wait_for(backup::backup(args, env)),
        Verb::Archive(args) => archive::archive(&args, env),
        Verb::Scrub(args) => wait_for(scrub::scrub(args, env)),
        Verb::Restore(args) => restore::restore(&args, env),
        Verb::Recover(args) => recover::recover(&args, env),
        Verb::Bench(args) => wait_for(bench::bench(args, env)),
        Verb::Check(args) => check::check(&args, env),
        Verb::Diff(args) => diff::diff(&args, env),
        Verb::Manifests(args) => manifests::manifests(&args, env),
        Verb::Init(args) if has("--restore") => init::prepare(&args, has("--drill")),
        Verb::Init(args) => init::init(&args),
        Verb::Users(args) => wait_for(users::users(args, env)),
        Verb::Token(args) => token::token(&args, env),
        Verb::Certs(args) => certs::certs(&args, env),
        Verb::Completions(args) => manual::completions(&args),
        Verb::Man(args) => manual::man(&args),
        Verb::Sleep { seconds } => {
            std::thread::sleep(std::time::Duration::from_secs(seconds));
            Ok(())
        }
    }
}

/// Runs `verb` on this thread alone, as a process that lives a moment should.
fn wait_for<T>(verb: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::io("start the runtime", &error))?;
    runtime.block_on(verb)
}
