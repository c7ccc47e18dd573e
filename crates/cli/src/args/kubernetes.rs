//! The options of the subcommands that change a cluster on Kubernetes.

use std::path::PathBuf;

use clap::Args;

/// The options of `paxosd controller`.
#[derive(Debug, Args)]
pub struct ControllerArgs {
    /// The directory with `ca.crt` and `token` for asking the nodes. Without them, the controller
    /// asks the nodes of a secured cluster in their own pods.
    #[arg(long, value_name = "DIR", default_value = "/etc/paxosd-monitoring")]
    pub monitoring_dir: PathBuf,
    /// Change nothing, and print what the controller would do with the file on standard input.
    #[arg(long)]
    pub dry_run: bool,
}

/// The options of `paxosd deploy-steps`, which are those of `deploy-paxos-k8s.sh`.
#[derive(Debug, Args)]
#[command(args_override_self = true)]
#[expect(clippy::struct_excessive_bools, reason = "each is an option of the script")]
pub struct DeployStepsArgs {
    /// The namespace of the nodes.
    #[arg(long, value_name = "NAME")]
    pub namespace: String,
    /// The name of the overlay.
    #[arg(long, value_name = "NAME", allow_hyphen_values = true)]
    pub overlay: String,
    /// The user has named the overlay.
    #[arg(long)]
    pub overlay_named: bool,
    /// How many seconds to wait for each thing.
    #[arg(long, value_name = "S")]
    pub timeout: u64,
    /// Restart all nodes at the same time.
    #[arg(long)]
    pub at_once: bool,
    /// Undo the edits of the ConfigMap that the local file lacks.
    #[arg(long)]
    pub overwrite: bool,
    /// Only show the plan.
    #[arg(long)]
    pub dry_run: bool,
    /// Do not install a controller.
    #[arg(long)]
    pub no_controller: bool,
    /// A node that is lost.
    #[arg(long, value_name = "NAME")]
    pub without: Vec<String>,
    /// A node that may be removed although the script has not deployed it.
    #[arg(long, value_name = "NAME")]
    pub remove: Vec<String>,
}
