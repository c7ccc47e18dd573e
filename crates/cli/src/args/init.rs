//! The options of `paxosd init`.

use std::path::PathBuf;

use clap::{Args, arg};

/// Which machines to prepare.
#[derive(Debug, Args)]
// New fields would break programs that build this type, so `run` reads these options.
#[command(args = [
    arg!(--restore "Write today's files for a restore, for the same hosts or for these. \
        With NAME=PEER_URL for each HOST, print etcd's flags")
        .conflicts_with_all(["add", "replace", "cluster"]),
    arg!(--drill "Try that beside the running cluster, in DIR-drill").requires("restore"),
])]
pub struct InitArgs {
    /// The DNS name or IP address of each machine. Three machines survive the loss of one.
    #[arg(required_unless_present = "restore", value_name = "HOST")]
    pub hosts: Vec<String>,
    /// The directory for the files. It contains secrets.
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
    /// Add the machines to the cluster in DIR. If it runs, only the new machines need files.
    #[arg(long)]
    pub add: bool,
    /// Like --add, and take this machine out of the cluster.
    #[arg(long, value_name = "MACHINE")]
    pub replace: Option<String>,
}
