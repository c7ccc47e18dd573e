//! The options of `paxosd lock`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;
use paxosd_config::Unit;

use super::{GatewayArgs, InUnit};

/// The options of `paxosd lock`.
#[derive(Debug, Args)]
pub struct LockArgs {
    /// The name of the lock. It may contain slashes.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub name: String,
    /// How long the lock stays held if this process dies, in seconds.
    ///
    /// The lock is also lost if no node responds for most of this time.
    #[arg(
        long,
        value_name = "S",
        default_value_t = 15,
        value_parser = InUnit(Unit::Seconds, clap::value_parser!(u64).range(5..=86_400))
    )]
    pub ttl: u64,
    /// How long to wait for the lock, in seconds. Default: until it is free.
    #[arg(
        long,
        value_name = "S",
        value_parser = InUnit(Unit::Seconds, clap::value_parser!(u64).range(..=31_536_000))
    )]
    pub wait: Option<u64>,
    /// The nodes to ask.
    #[command(flatten)]
    pub gateways: GatewayArgs,
    /// The command, with its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}

/// The options of the hidden subcommand `under`, with which `paxosd lock` starts its command.
#[derive(Debug, Args)]
pub struct LockChildArgs {
    /// The id of the parent process. The command is killed when that process exits.
    #[arg(value_name = "PID")]
    pub parent: u32,
    /// Keep running as the command's guard process, and read instructions from this pipe.
    #[arg(long, value_name = "PIPE")]
    pub orders: Option<PathBuf>,
    /// Start the guard as a child, and kill the command if the guard is killed.
    #[arg(long, requires = "orders")]
    pub backstop: bool,
    /// The command, with its arguments.
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub command: Vec<OsString>,
}
