//! The command line of paxosd. [`run`] parses the arguments and runs one subcommand.
//!
//! The crate has these layers, from the top down. A layer may use only the layers below it, and
//! `crates/tidy` checks that.
//!
//! | module | purpose |
//! |---|---|
//! | `commands` | One module for each subcommand, grouped as in `paxosd --help`. |
//! | `services` | Starting a machine, the archiver, and other work that commands share. |
//! | `connect` | Finds the cluster, and builds a client with the user's credentials. |
//! | [`args`] | The subcommands with their options and help texts. |
//! | `input` | Reads lines and values from files and from standard input. |
//! | `process` | The async runtime, the binary and the parent of this process. |
//! | `output` | Everything that is printed: tables, messages, errors and exit codes. |
//! | [`endpoint`] | The URL of a node. |
//!
//! No command imports another command. The modules within `services` and within `connect` may
//! import each other, but not in a cycle.

pub mod args;
mod commands;
mod connect;
pub mod endpoint;
mod input;
mod output;
mod process;
mod services;

/// The options of `paxosd completions` and `paxosd man`.
pub mod manual {
    pub use crate::args::manual::{CompletionsArgs, ManArgs};
}

use std::ffi::OsString;
use std::path::Path;

use paxosd_config::Env;

use self::args::command_line::{self, CommandLine};
use self::args::tips;
use self::commands::dispatch;
pub use self::output::exit::Exit;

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
    let subcommand = match command_line::parse(&args) {
        Ok(CommandLine { subcommand }) => subcommand,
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
    match dispatch(subcommand, env) {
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
