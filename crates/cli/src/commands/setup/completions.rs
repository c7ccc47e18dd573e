//! `paxosd completions`: generates shell completions from the definition of the command line.

use crate::args::CommandLine;
use crate::args::manual::CompletionsArgs;
use crate::output;
use crate::output::exit::Failure;

/// Prints the script with which a shell completes subcommands, options and files.
pub(crate) fn completions(args: &CompletionsArgs) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut CommandLine::definition(), "paxosd", &mut script);
    output::print_bytes(&script)
}
