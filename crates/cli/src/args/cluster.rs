//! The options of the verbs that inspect a cluster or change its members.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use paxosd_config::Unit;

use super::{Format, InUnit};
use crate::endpoint::Endpoint;

/// The URLs of a cluster, for the verbs that need more of its nodes than the clients.
#[derive(Debug, Args)]
pub struct UrlArgs {
    /// The URL of any node of the cluster. It names the other nodes.
    ///
    /// Repeat it to name more nodes, which are tried in turn. Without it, the cluster is that of
    /// --config, or else of `PAXOSD_ENDPOINTS` (URLs, separated by commas), or else of the file
    /// `PAXOSD_CONFIG` or /etc/paxosd/cluster.yaml, or else that of `paxosd dev`.
    #[arg(long = "url", value_name = "URL", conflicts_with = "config", global = true)]
    pub urls: Vec<Endpoint>,
}

/// All options of `paxosd members`: the exported ones, and the flags that were added later.
#[derive(Debug, Args)]
pub(crate) struct MembersOptions {
    #[command(flatten)]
    pub(crate) released: MembersArgs,
    /// Remove a stopped learner although only it may have some values.
    #[arg(long, global = true)]
    pub(crate) force: bool,
}

/// Who votes.
#[derive(Debug, Args)]
pub struct MembersArgs {
    /// The cluster to ask.
    #[command(flatten)]
    pub at: UrlArgs,
    /// A configuration file. Its proposers are asked.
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
    /// What to change. Without it, nothing changes.
    #[command(subcommand)]
    pub order: Option<MembersCommand>,
}

/// A change of the acceptors that vote, and of the learners that count.
#[derive(Debug, Subcommand)]
pub enum MembersCommand {
    /// Replace an acceptor or a learner, or take the new directory of an acceptor.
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
    /// Apply the edit of the leader's file, although the earlier proposers are gone.
    Apply,
    /// Move the leader, for example before you stop its machine.
    Lead {
        /// The proposer that is to lead, by name or id, or its machine.
        name: String,
    },
}

/// Whose events to show.
#[derive(Debug, Args)]
pub struct LogsArgs {
    /// The names of the nodes or machines. Default: all nodes.
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Go on with new events as they happen, until Ctrl-C. If a node stops, wait for it.
    #[arg(short, long)]
    pub follow: bool,
    /// Only events with a higher number than this. Each node numbers its events, and begins at 1
    /// again when it restarts.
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

/// What to get, and from whom.
#[derive(Debug, Args)]
pub struct GetArgs {
    /// The name of the node, or of a machine for its client.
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
    /// How long to wait, in milliseconds. A stream of events only has to begin in this time; it
    /// then goes on until Ctrl-C.
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 5_000,
        value_parser = InUnit(Unit::Milliseconds, clap::value_parser!(u64).range(1..=3_600_000))
    )]
    pub timeout_ms: u64,
}

/// Whose state to show.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// The cluster to ask.
    #[command(flatten)]
    pub at: UrlArgs,
    /// A configuration file that lists the nodes.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// How to print it.
    #[arg(short, long, value_enum, default_value_t = StatusFormat::Table)]
    pub output: StatusFormat,
    /// Show a row for each node, also if the configuration lists machines.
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

/// Whose trouble to explain.
#[derive(Debug, Args)]
pub struct WhyArgs {
    /// The cluster to ask.
    #[command(flatten)]
    pub at: UrlArgs,
    /// A configuration file that lists the nodes.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// How to print it.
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

/// The node to check.
#[derive(Debug, Args)]
pub struct HealthArgs {
    /// The URL of a node, with its monitor or API port. Default: the node that --name names,
    /// or else all in `PAXOSD_ENDPOINTS`.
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
