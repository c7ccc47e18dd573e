//! The options of the subcommands `run`, `etcd`, `dev` and `check`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::DEFAULT_DEV_DATA_DIR;

/// The options of `paxosd run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// The configuration file. The node reloads it when it changes. Default: `PAXOSD_CONFIG`, or
    /// else config/cluster.yaml, or else /etc/paxosd/cluster.yaml.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The name of this node or machine in the configuration, or several nodes of one host.
    /// Default: `PAXOSD_NAME`, `NODE_ID`, or `name` in the file.
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',')]
    pub name: Vec<String>,
    /// Run all nodes that have this `host` in the configuration.
    #[arg(long, conflicts_with = "name")]
    pub host: Option<String>,
    /// Exit when the process PID exits. `paxosd dev` sets this for its nodes.
    #[arg(long, value_name = "PID", hide = true)]
    pub parent: Option<u32>,
}

/// The arguments of `paxosd etcd`, which are the flags of etcd.
#[derive(Debug, Args)]
pub struct EtcdArgs {
    /// The flags of etcd, such as --name, --data-dir, --listen-client-urls and --initial-cluster.
    #[arg(value_name = "FLAG", allow_hyphen_values = true, trailing_var_arg = true)]
    pub flags: Vec<String>,
}

/// The options of `paxosd dev`.
#[derive(Debug, Args)]
pub struct DevArgs {
    /// The configuration file. Default: `PAXOSD_CONFIG`, or else config/cluster.yaml, or else the
    /// configuration that is built in. All hosts become 127.0.0.1. Where nodes share ports, the
    /// monitor ports become 8001, 8002 and so on.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The directory for the data, logs and configuration of the cluster. It is kept when the
    /// cluster stops.
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DEV_DATA_DIR, global = true)]
    pub data: PathBuf,
    /// Use TLS between the nodes; it is optional for callers. The certificates are in `tls` in the
    /// data directory.
    #[arg(long)]
    pub tls: bool,
    /// Start only these nodes. Start others later with `paxosd dev start`.
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// A command for the running cluster. `None` starts a cluster.
    #[command(subcommand)]
    pub order: Option<Order>,
}

/// Commands for a running `paxosd dev`, from another terminal.
#[derive(Debug, Subcommand)]
pub enum Order {
    /// Start a node that has stopped, or that was added to cluster.dev.yaml in the data directory.
    Start {
        /// The name of the node or machine.
        name: String,
    },
    /// Kill a node at once, like kill -9.
    Kill {
        /// The name of the node or machine.
        name: String,
    },
    /// Stop a node, or the whole cluster.
    Stop {
        /// The name of the node or machine. Without it, all nodes stop.
        name: Option<String>,
    },
    /// List the nodes and their process ids.
    Status,
}

/// The options of `paxosd check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The configuration file. Default: `PAXOSD_CONFIG`, or else config/cluster.yaml, or else
    /// /etc/paxosd/cluster.yaml. The files of tokens, keys and certificates that it names are
    /// checked too, if they are on this machine.
    pub file: Option<PathBuf>,
}
