//! The options of `paxosd init`.

use std::path::PathBuf;

use clap::{Arg, Args};

/// All options of `paxosd init`: the exported ones, and the flags that were added later.
#[derive(Debug, Args)]
#[command(mut_args = make_hosts_optional_for_restore)]
pub(crate) struct InitOptions {
    #[command(flatten)]
    pub(crate) released: InitArgs,
    #[arg(
        long,
        conflicts_with_all = ["add", "replace", "cluster"],
        help = "Write up-to-date files for a restore, for the same hosts or for the given ones. \
                With NAME=PEER_URL for each HOST, print etcd's flags"
    )]
    pub(crate) restore: bool,
    /// Rehearse the restore beside the running cluster, with files in DIR-drill.
    #[arg(long, requires = "restore")]
    pub(crate) drill: bool,
}

/// Makes the hosts optional with `--restore`. `InitArgs` cannot declare that, because it has no
/// such flag. `Command::mut_arg` would also work, but it changes the order of the arguments.
fn make_hosts_optional_for_restore(arg: Arg) -> Arg {
    if arg.get_id() == "hosts" {
        arg.required(false).required_unless_present("restore")
    } else {
        arg
    }
}

/// The exported options of `paxosd init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// The DNS name or IP address of each machine. Three machines survive the loss of one.
    #[arg(required = true, value_name = "HOST")]
    pub hosts: Vec<String>,
    /// The directory for the generated files, which include secrets.
    #[arg(long, value_name = "DIR", default_value = "paxosd-cluster")]
    pub dir: PathBuf,
    /// The name of the new cluster.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "paxos",
        conflicts_with_all = ["add", "replace"]
    )]
    pub cluster: String,
    /// Add the machines to the cluster in DIR. If the cluster is running, only the new machines
    /// need files.
    #[arg(long)]
    pub add: bool,
    /// Like --add, and also remove MACHINE from the cluster.
    #[arg(long, value_name = "MACHINE")]
    pub replace: Option<String>,
}
