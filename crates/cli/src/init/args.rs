//! The options of `paxosd init`.

use std::path::PathBuf;

use clap::Args;

/// Which machines to prepare.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// The DNS name or IP address of each machine. Three machines survive the loss of one.
    #[arg(required = true, value_name = "HOST")]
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
