//! `paxosd check`: checks a configuration file, and the files with secrets that it names.

use paxosd_config::{Config, Env};
use paxosd_node::access::Inspection;

use crate::args::CheckArgs;
use crate::connect::config::config_file;
use crate::output;
use crate::output::exit::{Exit, Failure};

/// A warning names at most this many files.
const FILES_IN_WARNING_MAX: usize = 6;

/// Prints a summary of the configuration, or fails with all its errors. A secret file that cannot
/// be read is only a warning: each machine has only the private keys of its own nodes, and only
/// their user may read them.
pub(crate) fn check(args: &CheckArgs, env: &Env) -> Result<(), Failure> {
    let file = config_file(args.file.as_deref(), env);
    let summary = paxosd_config::check(&file, env)?;
    let config = Config::load(&file, env)?;
    let Inspection { errors, mut warnings, absent, unreadable } =
        Inspection::of(&config, config.identify(None, env).ok().as_ref());
    if !absent.is_empty() {
        warnings.push(format!(
            "not checked, because not found on this machine: {}\n  hint: a node does not start \
             without its own files",
            abbreviated_file_list(&absent)
        ));
    }
    if !unreadable.is_empty() {
        warnings.push(format!(
            "not checked, because you may not read: {}\n  hint: run the check as the user of the \
             nodes",
            abbreviated_file_list(&unreadable)
        ));
    }
    for warning in warnings {
        output::print_to_stderr(&format!("warning: {warning}"));
    }
    if errors.is_empty() {
        return output::print_line(&summary);
    }
    let message = format!("the configuration names files with errors:\n  {}", errors.join("\n  "));
    Err(Failure::new(Exit::Error, message))
}

/// Joins the first `FILES_IN_WARNING_MAX` of `files`, and counts the rest.
fn abbreviated_file_list(files: &[String]) -> String {
    match files.split_at_checked(FILES_IN_WARNING_MAX) {
        Some((first, rest @ [_, ..])) => format!("{} and {} more", first.join(", "), rest.len()),
        Some(_) | None => files.join(", "),
    }
}
