//! `paxosd etcd`: runs one machine with the flags and variables of etcd.

use paxosd_config::{Client, Env};

use crate::args::EtcdArgs;
use crate::output;
use crate::output::exit::Failure;
use crate::services::etcd::{self, Flags};

/// Prints the version if the flags request it, and otherwise runs the machine.
pub(crate) fn etcd(args: &EtcdArgs, env: &Env) -> Result<(), Failure> {
    let flags = Flags::read(&args.flags, env)?;
    if flags.is_on("version") {
        let api = Client::default().etcd_version;
        let own = env!("CARGO_PKG_VERSION");
        return output::print_line(&format!("etcd Version: {api}\npaxosd Version: {own}"));
    }
    etcd::run(flags, env)
}
