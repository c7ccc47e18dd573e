//! The options of the subcommands that inspect a cluster or change its members.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use paxosd_config::Unit;

use super::{Format, InUnit};
use crate::endpoint::Endpoint;

/// The `--url` option of the subcommands that need all nodes of a cluster, not only its client
/// nodes.
#[derive(Debug, Args)]
pub struct UrlArgs {
    /// The URL of any node of the cluster. The other nodes are discovered from it.
    ///
    /// Repeat the option to name more nodes, which are tried in turn. Without it, the cluster comes
    /// from the first of: --config, `PAXOSD_ENDPOINTS` (URLs, separated by commas), the file
    /// `PAXOSD_CONFIG`, /etc/paxosd/cluster.yaml, and `paxosd dev`.
    #[arg(long = "url", value_name = "URL", conflicts_with = "config", global = true)]
    pub urls: Vec<Endpoint>,
}

/// The options of `paxosd members`.
#[derive(Debug, Args)]
pub struct MembersArgs {
    /// The cluster to ask.
    #[command(flatten)]
    pub at: UrlArgs,
    /// A configuration file that lists the proposers.
    #[arg(long, value_name = "FILE", global = true)]
    pub config: Option<PathBuf>,
    /// How long to wait for a change, in milliseconds.
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 30_000,
        value_parser = InUnit(Unit::Milliseconds, clap::value_parser!(u64).range(1..=3_600_000)),
        global = true
    )]
    pub timeout_ms: u64,
    /// How to print the response.
    #[arg(short, long, value_enum, default_value_t = Format::Text, global = true)]
    pub output: Format,
    /// Remove a stopped learner even if it may have the only copy of some values.
    #[arg(long, global = true)]
    pub force: bool,
    /// The change to make. `None` only shows the members.
    #[command(subcommand)]
    pub order: Option<MembersCommand>,
}

/// A subcommand of `paxosd members`: a change of the members or of the leader.
#[derive(Debug, Subcommand)]
pub enum MembersCommand {
    /// Replace an acceptor or a learner, or admit an acceptor that has a new directory.
    Replace {
        /// The member, by name or id, or its machine.
        old: String,
        /// The node that takes its place. Default: the same acceptor, with its new directory.
        new: Option<String>,
    },
    /// Add acceptors and learners.
    Add {
        /// Their names or ids, or their machines.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Remove acceptors and learners.
    Remove {
        /// Their names or ids, or their machines.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Apply the edit of the leader's configuration file, even though the earlier proposers are
    /// gone.
    Apply,
    /// Hand leadership to another proposer, for example before you stop the leader's machine.
    ///
    /// Until the next election, that leader does not hand over by itself, even if it becomes slow.
    Lead {
        /// The new leader: a proposer by name or id, or its machine.
        #[arg(required_unless_present = "unpin")]
        name: Option<String>,
        /// Let the present leader hand over by itself again.
        #[arg(long, conflicts_with = "name")]
        unpin: bool,
    },
}

/// The options of `paxosd logs`.
#[derive(Debug, Args)]
pub struct LogsArgs {
    /// The names of the nodes or machines. Default: all nodes.
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Keep printing new events, until Ctrl-C. If a node stops, wait for it to return.
    #[arg(short, long)]
    pub follow: bool,
    /// Print only events with a number above SEQ. Each node numbers its events, starting at 1 again
    /// when it restarts.
    #[arg(long, value_name = "SEQ")]
    pub since: Option<u64>,
    /// Print at most N events per node: the newest, or with --since the oldest after SEQ. Default:
    /// 10, with --since all. On a terminal, the default is what fits on the screen.
    #[arg(long, value_name = "N")]
    pub limit: Option<u32>,
    /// The cluster to ask.
    #[command(flatten)]
    pub at: UrlArgs,
    /// A configuration file that lists the nodes.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// The options of `paxosd get`.
#[derive(Debug, Args)]
pub struct GetArgs {
    /// The name of the node. The name of a machine selects its client node.
    pub name: String,
    /// The path, with its query, such as /health. Put it in quotes if it has a `?` or `&`.
    pub path: String,
    /// Print only one part of the JSON response, named by a JSON pointer (RFC 6901) such as
    /// /events/0. Arrays and objects are printed one element per line.
    #[arg(long, value_name = "POINTER")]
    pub pick: Option<String>,
    /// With --pick: print only these members of each object, as JSON with tabs between them.
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', requires = "pick")]
    pub fields: Vec<String>,
    /// The cluster to ask.
    #[command(flatten)]
    pub at: UrlArgs,
    /// A configuration file that lists the nodes.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// How long to wait, in milliseconds. A stream of events only has to begin in this time, and
    /// then continues until Ctrl-C.
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 5_000,
        value_parser = InUnit(Unit::Milliseconds, clap::value_parser!(u64).range(1..=3_600_000))
    )]
    pub timeout_ms: u64,
}

/// The options of `paxosd status`.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// The cluster to ask.
    #[command(flatten)]
    pub at: UrlArgs,
    /// A configuration file that lists the nodes.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The output format.
    #[arg(short, long, value_enum, default_value_t = StatusFormat::Table)]
    pub output: StatusFormat,
    /// Show a row for each node, even if the configuration lists machines.
    #[arg(long)]
    pub nodes: bool,
}

/// How the state of a cluster is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum StatusFormat {
    /// For people. A narrow terminal shows fewer columns.
    Table,
    /// One JSON document.
    Json,
    /// For shell scripts: one record per line, with tabs between its fields.
    Lines,
}

/// The options of `paxosd why`.
#[derive(Debug, Args)]
pub struct WhyArgs {
    /// The cluster to ask.
    #[command(flatten)]
    pub at: UrlArgs,
    /// A configuration file that lists the nodes.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The output format.
    #[arg(short, long, value_enum, default_value_t = WhyFormat::Text)]
    pub output: WhyFormat,
}

/// How findings are printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum WhyFormat {
    /// For people.
    Text,
    /// One JSON document.
    Json,
}

/// The options of `paxosd health`.
#[derive(Debug, Args)]
pub struct HealthArgs {
    /// The URL of a node, with its monitor or API port. Default: the node of --name, or else all
    /// URLs in `PAXOSD_ENDPOINTS`.
    #[arg(long, value_name = "URL")]
    pub url: Option<Endpoint>,
    /// The configuration file that lists the node. Default: the cluster of `PAXOSD_ENDPOINTS` or
    /// `PAXOSD_CONFIG`, or else that of `paxosd dev`, config/cluster.yaml or the installed file.
    #[arg(long, value_name = "FILE", conflicts_with = "url")]
    pub config: Option<PathBuf>,
    /// The name of the node or machine. Default: `PAXOSD_NAME`, `NODE_ID`, or `name` in the file.
    #[arg(long, conflicts_with = "url")]
    pub name: Option<String>,
    /// Check all nodes of this host, as `paxosd run --host` runs them.
    #[arg(long, conflicts_with_all = ["url", "name"])]
    pub host: Option<String>,
}
