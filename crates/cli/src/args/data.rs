//! The options of the subcommands that write and read: `send`, `read`, `txn` and `events`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use paxosd_config::Unit;

use super::{Format, InUnit};
use crate::endpoint::Endpoint;

/// The options that select the nodes to contact, shared by `send`, `read`, `keys`, `bench` and
/// others.
#[derive(Debug, Args)]
pub struct GatewayArgs {
    /// The URL of a client node. Default: the local cluster.
    ///
    /// Repeat the option to name more nodes, which are tried in turn. Without it, the client nodes
    /// come from the first of: --config, `PAXOSD_ENDPOINTS` (URLs, separated by commas), the file
    /// `PAXOSD_CONFIG`, /etc/paxosd/cluster.yaml, and `paxosd dev`.
    #[arg(long = "url", value_name = "URL")]
    pub urls: Vec<Endpoint>,
    /// A configuration file that lists the client nodes.
    #[arg(long, value_name = "FILE", conflicts_with = "urls")]
    pub config: Option<PathBuf>,
    /// Use only this node or machine of the cluster.
    ///
    /// Client nodes accept all requests, proposers accept writes, and learners accept reads.
    #[arg(long, value_name = "NAME")]
    pub node: Option<String>,
    /// How long to wait, in milliseconds.
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 5_000,
        value_parser = InUnit(Unit::Milliseconds, clap::value_parser!(u64).range(1..=3_600_000))
    )]
    pub timeout_ms: u64,
    /// How to print the response.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// The options of `paxosd send`.
#[derive(Debug, Args)]
pub struct SendArgs {
    /// The value, as text. `-` reads it from standard input.
    ///
    /// It is stored as a JSON string, exactly as given.
    #[arg(allow_negative_numbers = true)]
    pub value: String,
    /// The value is JSON, such as 7, `[1,2]` or {"a":null}.
    ///
    /// With --lines, each line is a JSON value.
    #[arg(long)]
    pub json: bool,
    /// VALUE names a file; each of its lines is a value.
    ///
    /// `-` is standard input. Empty lines are skipped. Up to 1000 lines go in one request, and are
    /// written together or not at all.
    #[arg(long)]
    pub lines: bool,
    /// With --lines, begin at line N, to continue after an error.
    #[arg(
        long,
        value_name = "N",
        requires = "lines",
        default_value_t = 1,
        hide_default_value = true,
        value_parser = clap::value_parser!(u64).range(1..)
    )]
    pub from_line: u64,
    /// An idempotency key: the value is written only once under this key.
    ///
    /// Use a key of your own, such as an order number. If you are not sure that the value was
    /// written, send it again with the same key. Default: a random key.
    #[arg(long)]
    pub key: Option<String>,
    /// The nodes to ask.
    #[command(flatten)]
    pub gateways: GatewayArgs,
}

/// The options of `paxosd read`.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is an option of its own")]
pub struct ReadArgs {
    /// The index of the first value to print, from 1 on. Default: the oldest value.
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    pub from: Option<u64>,
    /// Print at most N values: the newest N, unless there is --from or --all.
    ///
    /// With --follow, 0 prints new values only.
    #[arg(long, value_name = "N")]
    pub limit: Option<u64>,
    /// Begin at the oldest value, even with --limit.
    #[arg(long)]
    pub all: bool,
    /// Keep printing new values as they are written, until Ctrl-C.
    ///
    /// With --from or --all, the command stops at --limit.
    #[arg(short, long)]
    pub follow: bool,
    /// Read the local state of one learner; new values may be missing.
    ///
    /// The learner does not contact the acceptors, so this works without a quorum.
    #[arg(long)]
    pub stale: bool,
    /// Print the index and a tab before each value.
    #[arg(long)]
    pub numbered: bool,
    /// Which events to print. Default: all but those of callers that are limited to prefixes.
    #[arg(long, value_enum)]
    pub filter: Option<ReadFilter>,
    /// The same as --filter unnamed.
    #[arg(long, conflicts_with = "filter")]
    pub unnamed: bool,
    /// The nodes to ask.
    #[command(flatten)]
    pub gateways: GatewayArgs,
}

/// The values of `paxosd read --filter`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum ReadFilter {
    /// The events of all callers.
    All,
    /// No events, but only the values without a name.
    Unnamed,
}

/// The options of `paxosd txn`.
#[derive(Debug, Args)]
pub struct TxnArgs {
    /// The transaction as JSON, with `if`, `then` and `else`. `-` reads it from standard input.
    ///
    /// A condition has a `key` with `exists`, `value`, `revision`, `created_revision` or `version`,
    /// or it has the `last_index` of the list. An operation is `get`, `put`, `delete` or `append`.
    pub transaction: String,
    /// An idempotency key: the transaction is applied only once under this key.
    ///
    /// If you are not sure that it was applied, run it again with the same key. Default: a random
    /// key.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub key: Option<String>,
    /// The nodes to ask.
    #[command(flatten)]
    pub gateways: GatewayArgs,
}

/// The options of `paxosd events`.
#[derive(Debug, Args)]
#[command(override_usage = "paxosd events [OPTIONS] [PREFIX]\n       \
                            paxosd events append [OPTIONS] <NAME> <VALUE>")]
#[expect(clippy::struct_excessive_bools, reason = "each is an option of its own")]
pub struct EventsArgs {
    /// Only names that begin with PREFIX. Default: all names.
    pub prefix: Option<OsString>,
    /// The options of `paxosd events append`.
    #[command(flatten)]
    pub(crate) append: AppendEventArgs,
    /// The same as PREFIX, also for one that looks like a subcommand, such as `list`.
    #[arg(long = "prefix", value_name = "PREFIX", conflicts_with = "prefix")]
    pub prefix_option: Option<OsString>,
    /// Only the name that is exactly PREFIX.
    #[arg(long, requires = "prefix")]
    pub exact: bool,
    /// Begin at this index of the list, or at the `oldest` value that is left.
    ///
    /// Without it, the command fails if retention may have deleted some of the events.
    #[arg(long, value_name = "INDEX", value_parser = parse_events_start)]
    pub from: Option<EventsStart>,
    /// Only events from this time on, such as '10m ago', 14:05 or 2027-01-05T14:05:00Z.
    #[arg(long, value_name = "TIME", value_parser = crate::output::moment::parse_unix_ms)]
    pub(crate) since: Option<u64>,
    /// Only events before this time.
    #[arg(
        long,
        value_name = "TIME",
        conflicts_with = "follow",
        value_parser = crate::output::moment::parse_unix_ms
    )]
    pub until: Option<u64>,
    /// Print at most N events. Default: all of them.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    pub limit: Option<u32>,
    /// Begin with the newest N events.
    #[arg(
        long,
        value_name = "N",
        conflicts_with_all = ["from", "reverse"],
        value_parser = clap::value_parser!(u32).range(1..)
    )]
    pub(crate) last: Option<u32>,
    /// Print the newest event first. With --from, go back from that index.
    #[arg(long, conflicts_with = "follow")]
    pub(crate) reverse: bool,
    /// Fail if retention may have deleted some of the events, also with --last or --reverse.
    #[arg(long)]
    pub(crate) complete: bool,
    /// Keep printing new events as they are written, until Ctrl-C.
    #[arg(short, long)]
    pub follow: bool,
    /// Read the local state of one learner; this works without a quorum.
    #[arg(long)]
    pub stale: bool,
    /// The nodes to ask.
    #[command(flatten)]
    pub gateways: GatewayArgs,
}

/// The value of `paxosd events --from`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventsStart {
    /// The oldest value that retention has left.
    Oldest,
    /// An index of the list.
    Index(u64),
}

fn parse_events_start(text: &str) -> Result<EventsStart, &'static str> {
    if text == "oldest" {
        return Ok(EventsStart::Oldest);
    }
    let index = text.parse().ok().filter(|index| *index > 0);
    index.map(EventsStart::Index).ok_or("write an index from 1 on, or `oldest`")
}

/// The options of `paxosd events append`. The word `append` stands in the place of the prefix.
#[derive(Debug, Args)]
#[group(
    conflicts_with_all = ["exact", "from", "since", "until", "limit", "last", "reverse",
        "complete", "follow", "stale"]
)]
pub(crate) struct AppendEventArgs {
    /// After `append`: the name of the new event.
    #[arg(requires = "value")]
    pub(crate) name: Option<OsString>,
    /// After `append`: its value, as text. `-` reads it from standard input.
    #[arg(allow_negative_numbers = true)]
    pub(crate) value: Option<String>,
    /// With `append`: the value is JSON, such as 7, `[1,2]` or {"a":null}.
    #[arg(long, requires = "value")]
    pub(crate) json: bool,
    /// With `append`: an idempotency key, under which the event is appended only once.
    #[arg(long, requires = "value", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) key: Option<String>,
}
