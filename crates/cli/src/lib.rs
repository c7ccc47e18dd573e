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

use std::ffi::OsString;
use std::path::Path;

use paxosd_config::Env;

use self::args::{CommandLine, tips};
use self::commands::dispatch;
pub use self::output::exit::Exit;

/// Runs the command line `args` in the environment `env`, and returns the exit code. The first
/// element of `args` is the name of the binary. If that name is `etcd`, this runs `paxosd etcd`.
pub fn run(args: impl IntoIterator<Item = OsString>, env: &Env) -> Exit {
    let mut args = with_help_as_option(args);
    if args.first().is_some_and(|binary| Path::new(binary).ends_with("etcd")) {
        args.splice(..1, ["paxosd".into(), "etcd".into()]);
    }
    // `paxosd etcd` passes all its arguments on as etcd's flags, so clap would not see a request
    // for help among them.
    let is_help = |word: &OsString| word == "--help" || word == "-help";
    if args.get(1).is_some_and(|subcommand| subcommand == "etcd") && args.iter().any(is_help) {
        args.splice(2.., ["--help".into()]);
    }
    let subcommand = match CommandLine::parse_line(&args) {
        Ok(CommandLine { subcommand }) => subcommand,
        Err(mut error) => {
            if error.use_stderr() {
                let subcommand =
                    args.get(1).and_then(|subcommand| subcommand.to_str()).unwrap_or_default();
                tips::add_tip(&mut error, subcommand);
                output::print_usage_error(&error, env);
                return Exit::Usage;
            }
            // clap returns the help and the version as an error. A failure to print them cannot be
            // reported.
            drop(error.print());
            return Exit::Done;
        }
    };
    match dispatch(subcommand, env) {
        Ok(()) => Exit::Done,
        Err(failure) => {
            if !failure.message.is_empty() {
                output::print_to_stderr(&failure.to_string());
            }
            failure.exit
        }
    }
}

/// Rewrites `paxosd help send` as `paxosd send --help`. clap's own `help` subcommand is disabled,
/// because it would get manual pages and completions of its own.
fn with_help_as_option(args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut args: Vec<OsString> = args.into_iter().collect();
    if args.get(1).is_some_and(|word| word == "help") {
        args.remove(1);
        args.push("--help".into());
    }
    args
}
