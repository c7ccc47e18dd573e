//! The options of `paxosd init`.

use std::path::PathBuf;

use clap::Args;

/// The options of `paxosd init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// The DNS name or IP address of each machine. Three machines survive the loss of one.
    #[arg(required_unless_present = "restore", value_name = "HOST")]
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
    /// Whether to write the files for a restore.
    #[arg(
        long,
        conflicts_with_all = ["add", "replace", "cluster"],
        help = "Write up-to-date files for a restore, for the same hosts or for the given ones. \
                With NAME=PEER_URL for each HOST, print etcd's flags"
    )]
    pub restore: bool,
    /// Rehearse the restore beside the running cluster, with files in DIR-drill.
    #[arg(long, requires = "restore")]
    pub drill: bool,
}
