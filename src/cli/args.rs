//! Defines the command line: every verb with its options, its examples, and the exit codes.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, Command, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};

pub use super::bench::args::{Api, BenchArgs, Work};
use super::endpoint::Endpoint;
pub use super::lock::{LockArgs, UnderArgs};
use super::manual::{CompletionsArgs, ManArgs};
use crate::http::Right;

/// The end of every `--help`.
const EXIT_CODES: &str = "\
Exit codes:
  0  done
  1  an error, or a node is unhealthy
  2  the command line is wrong
  3  not possible now: no node was reached, there is no leader or no quorum,
     or the nodes are too busy (503, 429). Nothing was changed. Try again later.
  4  refused by a node (any other 4xx), or a port or a directory is in use
  5  unknown: the value may have been written (504, or the connection broke).
     It is safe to send it again with the same --key.";

/// The section with examples in the help of a verb. It is a macro because `concat!` takes only
/// literals.
macro_rules! example {
    ($($line:literal)+) => {
        concat!("Example:", $("\n  ", $line,)+)
    };
}

/// What `--version` prints. It says so if `scripts/optimize.sh` has built the program.
const VERSION: &str = if cfg!(profiled) {
    concat!(env!("CARGO_PKG_VERSION"), " (optimised by a profile)")
} else {
    env!("CARGO_PKG_VERSION")
};

/// Where `paxosd dev` keeps the data of its cluster.
pub(super) const DATA_DEFAULT: &str = "./data";

/// The greatest width of a help text: longer lines are hard to read.
const HELP_COLUMNS_MAX: usize = 100;

/// Keep an ordered list of values, the same on several machines (Multi-Paxos).
#[derive(Debug, Parser)]
#[command(
    name = "paxosd",
    version = VERSION,
    arg_required_else_help = true,
    disable_help_subcommand = true,
    max_term_width = HELP_COLUMNS_MAX,
    help_template = "{about}\n{usage-heading} {usage}\n\n{all-args}{after-help}",
    after_help = example!(
        "paxosd dev                       # start ten nodes here; Ctrl-C stops them"
        "paxosd send hello; paxosd read   # in another terminal: write and read"
        "paxosd help read                 # explain a command"
    )
)]
pub struct Cli {
    /// What to do.
    #[command(subcommand)]
    pub verb: Verb,
}

impl Cli {
    /// Parses the command line `args`. The first of them is the name of the program.
    ///
    /// # Errors
    /// When the command line is wrong, and when it asks for help or the version.
    pub fn parse_line(
        args: impl IntoIterator<Item = impl Into<OsString> + Clone>,
    ) -> Result<Self, clap::Error> {
        let mut command = Self::definition();
        let matches = command.try_get_matches_from_mut(args)?;
        Self::from_arg_matches(&matches).map_err(|error| error.format(&mut command))
    }

    /// The definition of the command line. `-h` prints the options and examples, in short; `--help`
    /// and the manual pages have all details and the exit codes.
    #[must_use]
    pub fn definition() -> Command {
        with_exit_codes(Self::command())
    }
}

fn with_exit_codes(command: Command) -> Command {
    let example = command.get_after_help().map(|example| format!("{example}\n\n"));
    let help = format!("{}{EXIT_CODES}", example.unwrap_or_default());
    command.after_long_help(help).mut_subcommands(with_exit_codes)
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Verb {
    /// Run a whole cluster on this machine, for development and tests.
    #[command(after_help = example!(
        "paxosd dev                   # start all nodes; Ctrl-C stops them"
        "paxosd dev kill acceptor1    # in another terminal: kill a node"
        "paxosd dev start acceptor1   # start it again with its data"
    ))]
    Dev(DevArgs),
    /// Write a value and wait until the cluster has stored it.
    #[command(after_help = example!(
        "paxosd send 'any text, \"quoted\" or not'"
        "paxosd send --json '{\"rack\": 7}'"
        "printf 'two\\nlines' | paxosd send -"
        "paxosd send --lines --json values.ndjson    # one value per line"
    ))]
    Send(SendArgs),
    /// Print values in order, one JSON text per line.
    #[command(after_help = example!(
        "paxosd read                        # the newest 1000 values"
        "paxosd read --from 1 --limit 10    # the first ten"
        "paxosd read --all > values.ndjson  # all values"
        "paxosd read --follow               # and new values as they come"
    ))]
    Read(ReadArgs),
    /// Write, print, list, watch and delete keys.
    #[command(after_help = example!(
        "paxosd keys put config/greeting hello"
        "paxosd keys get config/greeting"
        "paxosd keys list config/"
        "paxosd keys watch config/"
        "paxosd keys delete config/greeting"
    ))]
    Keys(KeysArgs),
    /// Run a command while holding a lock of the cluster.
    ///
    /// At any time, only one command runs under a lock, on all machines together. If the cluster
    /// does not confirm the lock in time, the command gets SIGTERM, and later SIGKILL. The exit
    /// code is that of the command.
    #[command(after_help = example!(
        "paxosd lock nightly-report -- ./report.sh"
        "paxosd lock deploy --wait 0 -- ./deploy.sh   # not if another one runs"
    ))]
    Lock(LockArgs),
    /// Show what the nodes did: elections, votes, values.
    #[command(after_help = example!(
        "paxosd logs                              # the newest events of all nodes"
        "paxosd logs --limit 50                   # more of them"
        "paxosd logs acceptor1 learner1 --follow  # two nodes, as it happens"
    ))]
    Logs(LogsArgs),
    /// Send a GET request to one node and print the answer.
    #[command(after_help = example!(
        "paxosd get client1 /get-responses"
        "paxosd get client1 /get-responses --pick /responses  # one per line"
        "paxosd get acceptor2 '/view-logs?limit=0'            # the state of a node"
        "paxosd get learner1 '/watch?from=1'                  # values as they come"
    ))]
    Get(GetArgs),
    /// Show all nodes, their state, and the leader.
    #[command(after_help = example!("paxosd status --output json"))]
    Status(StatusArgs),
    /// Say what is wrong with the cluster, and what to do.
    ///
    /// The exit code is 0 if all is well, 3 if nothing can be written now, and 1 if something else
    /// is wrong. A note, such as about an upgrade that is not complete, is no trouble.
    #[command(after_help = example!(
        "paxosd why"
        "paxosd why --output json"
    ))]
    Why(WhyArgs),
    /// Show which acceptors vote, and replace, add or remove some.
    ///
    /// The cluster goes on while the members change. You need a token that may administer. Without
    /// tokens, the proposers must allow such changes, with `api.admin_calls` in the configuration;
    /// `paxosd dev` does.
    #[command(after_help = example!(
        "paxosd members"
        "paxosd members replace acceptor1             # its disk is new and empty"
        "paxosd members replace acceptor1 acceptor4   # another node takes its place"
        "paxosd members add acceptor4 acceptor5       # from three to five, at once"
    ))]
    Members(MembersArgs),
    /// Check whether one node, or all nodes of a host, are healthy: exit code 0 or 1.
    #[command(after_help = example!(
        "paxosd health --name acceptor1   # a node of the local cluster"
        "paxosd health --url http://127.0.0.1:8001"
        "paxosd health                    # in a container: the node that runs there"
    ))]
    Health(HealthArgs),
    /// Write everything that the cluster has into one file, while it runs.
    ///
    /// The backup contains all values with their indices, idempotency keys and the outcomes of
    /// requests, as they were at one moment. Every write that was answered before is in it.
    #[command(after_help = example!(
        "paxosd backup monday.backup          # write it, and check it"
        "paxosd backup --check monday.backup  # check it again, without a cluster"
        "paxosd backup - | gpg -e -r ops > monday.gpg"
    ))]
    Backup(BackupArgs),
    /// Begin a new cluster with the contents of a backup.
    ///
    /// Run it once, for one learner, before the first start of the nodes. The other learners get
    /// everything from that one.
    #[command(after_help = example!(
        "paxosd restore monday.backup --config new.yaml --name learner1"
        "paxosd restore monday.backup --skip-to 5000000"
    ))]
    Restore(RestoreArgs),
    /// Begin a new cluster with what is left, after most acceptors were lost for good.
    ///
    /// It reads the directories of all learners and acceptors that are left, says what the new
    /// cluster will have and what may be missing, and asks before it begins. Stop the old nodes
    /// first. Then continue as after a restore.
    #[command(after_help = example!(
        "paxosd recover /var/lib/paxosd/old --config new.yaml --name learner1"
    ))]
    Recover(RecoverArgs),
    /// Load-test a cluster and report throughput and latency.
    #[command(after_help = example!(
        "paxosd bench write --clients 64"
        "paxosd bench mixed --rate 1000 --seconds 60     # 1000 requests a second"
        "paxosd bench write --values 1000 --clients 8    # 1000 values a request"
    ))]
    Bench(BenchArgs),
    /// Check a configuration file and print every mistake with its line.
    #[command(after_help = example!("paxosd check config/cluster.yaml"))]
    Check(CheckArgs),
    /// Make a token for a caller, or a key for the nodes, and print it.
    ///
    /// Other commands show the token in `PAXOSD_TOKEN`, or in the file `PAXOSD_TOKEN_FILE`.
    #[command(after_help = example!(
        "paxosd token orders --may read,write --file tokens.yaml"
        "paxosd token > node.key    # a key that all nodes have"
    ))]
    Token(TokenArgs),
    /// Make a certificate for each node, and a CA that vouches for them.
    ///
    /// If the directory has a CA, it is used again. So this also renews the certificates.
    #[command(after_help = example!(
        "paxosd certs tls --config config/cluster.yaml"
    ))]
    Certs(CertsArgs),
    /// Run one node of a cluster, or all nodes of a machine, until SIGTERM or SIGINT.
    #[command(after_help = example!(
        "paxosd run --config config/cluster.yaml --name acceptor1"
        "paxosd run --config /etc/paxosd/cluster.yaml --host machine1"
    ))]
    Run(RunArgs),
    /// Print the completions of a shell, for it to load.
    #[command(after_help = example!(
        "paxosd completions bash > ~/.local/share/bash-completion/completions/paxosd"
    ))]
    Completions(CompletionsArgs),
    /// Write the manual pages into a directory, for a package to install.
    #[command(hide = true, after_help = example!("paxosd man target/man"))]
    Man(ManArgs),
    /// Run a command that is killed when the process PID ends. `paxosd lock` uses it.
    #[command(hide = true, after_help = example!("paxosd under 4711 -- ./report.sh"))]
    Under(UnderArgs),
    /// Wait, and do nothing else. Kubernetes runs it before it stops a pod.
    #[command(hide = true, after_help = example!("paxosd sleep 3"))]
    Sleep {
        /// How long.
        #[arg(value_parser = clap::value_parser!(u64).range(..=3_600))]
        seconds: u64,
    },
}

/// Who votes.
#[derive(Debug, Args)]
pub struct MembersArgs {
    /// The configuration file. Its proposers are asked. Default: `PAXOSD_CONFIG`, or else the local
    /// cluster.
    #[arg(long, value_name = "FILE", global = true)]
    pub config: Option<PathBuf>,
    /// How long to wait for a change, in milliseconds.
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 30_000,
        value_parser = clap::value_parser!(u64).range(1..=3_600_000),
        global = true
    )]
    pub timeout_ms: u64,
    /// How to print the answer.
    #[arg(short, long, value_enum, default_value_t = Format::Text, global = true)]
    pub output: Format,
    /// What to change. Without it, nothing changes.
    #[command(subcommand)]
    pub order: Option<MembersOrder>,
}

/// A change of the acceptors that vote.
#[derive(Debug, Subcommand)]
pub enum MembersOrder {
    /// Replace an acceptor, or take the new directory of one whose disk was lost.
    Replace {
        /// The acceptor that votes now.
        old: String,
        /// The acceptor that takes its place. Default: the same one, with its new directory.
        new: Option<String>,
    },
    /// Add acceptors.
    Add {
        /// Their names.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
    /// Remove acceptors.
    Remove {
        /// Their names.
        #[arg(required = true, value_name = "NAME")]
        names: Vec<String>,
    },
}

/// Which nodes to run.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// The configuration file. The node follows its changes while it runs. Default:
    /// `PAXOSD_CONFIG`, or else config/cluster.yaml.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The name of this node in the configuration, or several names of one host. Default:
    /// `PAXOSD_NAME`, `NODE_ID`, or `name` in the file.
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',')]
    pub name: Vec<String>,
    /// Run all nodes that have this `host` in the configuration.
    #[arg(long, conflicts_with = "name")]
    pub host: Option<String>,
    /// Stop when this process ends. `paxosd dev` sets it for its nodes.
    #[arg(long, value_name = "PID", hide = true)]
    pub parent: Option<u32>,
}

/// The cluster to run on this machine.
#[derive(Debug, Args)]
pub struct DevArgs {
    /// The configuration file. Default: `PAXOSD_CONFIG`, or else config/cluster.yaml, or else the
    /// configuration that is built in. All hosts become 127.0.0.1. Where nodes share ports, the
    /// monitor ports become 8001, 8002 and so on.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The directory for the data, logs and configuration of the cluster. It is kept when the
    /// cluster stops.
    #[arg(long, value_name = "DIR", default_value = DATA_DEFAULT, global = true)]
    pub data: PathBuf,
    /// Encrypt. The certificates are in the directory `tls` of the data. Callers need not encrypt.
    #[arg(long)]
    pub tls: bool,
    /// Start only these nodes. Start others later with `paxosd dev start`.
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// What a running cluster should do. Without it, a cluster is started.
    #[command(subcommand)]
    pub order: Option<Order>,
}

/// Commands for a running `paxosd dev`, from another terminal.
#[derive(Debug, Subcommand)]
pub enum Order {
    /// Start a node that was stopped or killed, or that crashed.
    Start {
        /// The name of the node.
        name: String,
    },
    /// Kill a node at once, like kill -9.
    Kill {
        /// The name of the node.
        name: String,
    },
    /// Stop a node, or the whole cluster.
    Stop {
        /// The name of the node. Without it, all nodes stop.
        name: Option<String>,
    },
    /// List the nodes and their process ids.
    Status,
}

/// The nodes to ask: options that `send`, `read`, `keys` and `bench` share.
#[derive(Debug, Args)]
pub struct GatewayArgs {
    /// The URL of a client node. Default: the local cluster.
    ///
    /// Repeat it to name more nodes, which are tried in turn. Without it, the clients in --config
    /// are asked, or else those in `PAXOSD_ENDPOINTS` (URLs, separated by commas), or else those in
    /// the file `PAXOSD_CONFIG`, or else those of `paxosd dev`.
    #[arg(long = "url", value_name = "URL")]
    pub urls: Vec<Endpoint>,
    /// A configuration file. Its client nodes are asked.
    #[arg(long, value_name = "FILE", conflicts_with = "urls")]
    pub config: Option<PathBuf>,
    /// Ask only this node of the configuration.
    ///
    /// Clients take all requests, proposers take writes, learners take reads.
    #[arg(long, value_name = "NAME", conflicts_with = "urls")]
    pub node: Option<String>,
    /// How long to wait, in milliseconds.
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 5_000,
        value_parser = clap::value_parser!(u64).range(1..=3_600_000)
    )]
    pub timeout_ms: u64,
    /// How to print the answer.
    #[arg(short, long, value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// How an answer is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people.
    Text,
    /// The JSON that the node sent, errors too.
    Json,
}

/// What to do with keys.
#[derive(Debug, Args)]
pub struct KeysArgs {
    /// What to do.
    #[command(subcommand)]
    pub order: KeysOrder,
}

/// What to do with keys.
#[derive(Debug, Subcommand)]
pub enum KeysOrder {
    /// Write a key.
    Put {
        /// The key. It may contain slashes.
        key: String,
        /// The value, stored as it is. `-` reads it from standard input.
        #[arg(allow_negative_numbers = true)]
        value: String,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Print the value of a key.
    Get {
        /// The key.
        key: String,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Print the keys, in order.
    List {
        /// Only keys that begin like this.
        #[arg(default_value = "")]
        prefix: String,
        /// How many keys to print at most.
        #[arg(long, value_name = "N", default_value_t = 1000)]
        limit: u64,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Print changes of keys as they happen, until Ctrl-C.
    Watch {
        /// Only keys that begin like this.
        #[arg(default_value = "")]
        prefix: String,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Delete a key.
    Delete {
        /// The key.
        key: String,
        /// The nodes to ask.
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Copy the keys of an etcd, out of a file of `etcdctl snapshot save`.
    Import(ImportArgs),
}

/// What to import.
#[derive(Debug, Args)]
pub struct ImportArgs {
    /// The file.
    pub file: PathBuf,
    /// Replace keys that exist with another value. Without this, they stay as they are.
    #[arg(long)]
    pub overwrite: bool,
    /// Only read the file, and say what it contains.
    #[arg(long)]
    pub dry_run: bool,
    /// The nodes to ask.
    #[command(flatten)]
    pub gateways: GatewayArgs,
}

/// What to write.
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
    /// Write the value only once under this key.
    ///
    /// Use a key of your own, such as an order number. If you are not sure that the value was
    /// written, send it again with the same key. Default: a random key.
    #[arg(long)]
    pub key: Option<String>,
    /// Whom to ask.
    #[command(flatten)]
    pub gateways: GatewayArgs,
}

/// What to read.
#[derive(Debug, Args)]
#[expect(clippy::struct_excessive_bools, reason = "each is an option of its own")]
pub struct ReadArgs {
    /// The index of the first value to print, from 1 on.
    ///
    /// Without it, the newest values are printed.
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..))]
    pub from: Option<u64>,
    /// Print at most N values. Default: 1000.
    ///
    /// With --follow, 0 prints new values only.
    #[arg(long, value_name = "N")]
    pub limit: Option<u64>,
    /// Print all values, from the first one or from --from on.
    ///
    /// With --output json, each line is one answer, with many values.
    #[arg(long)]
    pub all: bool,
    /// Go on with new values as they are written, until Ctrl-C.
    ///
    /// With --from or --all, --limit ends it.
    #[arg(short, long)]
    pub follow: bool,
    /// Print what one learner has; new values may be missing.
    ///
    /// The learner does not ask the acceptors, so this works without a quorum.
    #[arg(long)]
    pub stale: bool,
    /// Print the index and a tab before each value.
    #[arg(long)]
    pub numbered: bool,
    /// Whom to ask.
    #[command(flatten)]
    pub gateways: GatewayArgs,
}

/// Whose events to show.
#[derive(Debug, Args)]
pub struct LogsArgs {
    /// The names of the nodes. Default: all nodes.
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
    /// The configuration file that lists the nodes. Default: `PAXOSD_CONFIG`, or else the local
    /// cluster of `paxosd dev`.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

/// What to get, and from whom.
#[derive(Debug, Args)]
pub struct GetArgs {
    /// The name of the node.
    pub name: String,
    /// The path, with its query, such as /health. Put it in quotes if it has a `?` or `&`.
    pub path: String,
    /// Print only one part of the JSON answer, named by a JSON pointer (RFC 6901) such as
    /// /events/0. Arrays and objects are printed one element per line.
    #[arg(long, value_name = "POINTER")]
    pub pick: Option<String>,
    /// The configuration file that lists the nodes. Default: `PAXOSD_CONFIG`, or else the local
    /// cluster of `paxosd dev`.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// How long to wait, in milliseconds. A stream of events only has to begin in this time; it
    /// then goes on until Ctrl-C.
    #[arg(
        long,
        value_name = "MS",
        default_value_t = 5_000,
        value_parser = clap::value_parser!(u64).range(1..=3_600_000)
    )]
    pub timeout_ms: u64,
}

/// Whose state to show.
#[derive(Debug, Args)]
pub struct StatusArgs {
    /// The configuration file that lists the nodes. Default: `PAXOSD_CONFIG`, or else the local
    /// cluster of `paxosd dev`.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// How to print it.
    #[arg(short, long, value_enum, default_value_t = StatusFormat::Table)]
    pub output: StatusFormat,
}

/// How the state of a cluster is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum StatusFormat {
    /// For people. A narrow terminal shows fewer columns.
    Table,
    /// One JSON document.
    Json,
}

/// Whose trouble to explain.
#[derive(Debug, Args)]
pub struct WhyArgs {
    /// The configuration file that lists the nodes. Default: `PAXOSD_CONFIG`, or else the local
    /// cluster of `paxosd dev`.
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
    /// The URL of a node, with its monitor or API port. Default: the node that --name names.
    #[arg(long, value_name = "URL")]
    pub url: Option<Endpoint>,
    /// The configuration file that lists the node. Default: `PAXOSD_CONFIG`, or else the local
    /// cluster of `paxosd dev`, or else config/cluster.yaml.
    #[arg(long, value_name = "FILE", conflicts_with = "url")]
    pub config: Option<PathBuf>,
    /// The name of the node. Default: `PAXOSD_NAME`, `NODE_ID`, or `name` in the file.
    #[arg(long, conflicts_with = "url")]
    pub name: Option<String>,
    /// Check all nodes of this host, as `paxosd run --host` runs them.
    #[arg(long, conflicts_with_all = ["url", "name"])]
    pub host: Option<String>,
}

/// The backup to write or to check.
#[derive(Debug, Args)]
pub struct BackupArgs {
    /// The file. `-` is standard output, or with --check standard input.
    pub file: PathBuf,
    /// Only check whether the backup in FILE is complete and unchanged.
    #[arg(long)]
    pub check: bool,
    /// The configuration file. Its learners are asked. Default: `PAXOSD_CONFIG`, or else the local
    /// cluster of `paxosd dev`.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Ask only this learner.
    #[arg(long)]
    pub name: Option<String>,
    /// Take what one learner has; the newest writes may be missing.
    ///
    /// The learner does not ask the acceptors, so this works without a quorum.
    #[arg(long, conflicts_with = "check")]
    pub stale: bool,
}

/// The backup to restore, and the learner that gets it.
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The backup. `-` is standard input.
    pub file: PathBuf,
    /// The learner that gets it.
    #[command(flatten)]
    pub founder: FounderArgs,
}

/// What is left of the old cluster, and the learner that gets it.
#[derive(Debug, Args)]
pub struct RecoverArgs {
    /// The directories of the old learners and acceptors, or a directory that contains them. They
    /// are not changed.
    #[arg(required = true, value_name = "DIR")]
    pub places: Vec<PathBuf>,
    /// The learner that gets it.
    #[command(flatten)]
    pub founder: FounderArgs,
    /// Do not ask.
    #[arg(long)]
    pub yes: bool,
}

/// The learner with which a new cluster begins.
#[derive(Debug, Args)]
pub struct FounderArgs {
    /// The configuration file of the new cluster. Default: `PAXOSD_CONFIG`, or else
    /// config/cluster.yaml.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The name of the learner in the configuration. Default: `PAXOSD_NAME`, `NODE_ID`, or `name`
    /// in the file.
    #[arg(long)]
    pub name: Option<String>,
    /// The index of the next value. The indices before it that are missing stay without a value.
    ///
    /// Use it if callers may have seen higher indices than those that are left. `paxosd recover`
    /// then gives the indices from this one on to the values that only acceptors have.
    #[arg(long, value_name = "INDEX", value_parser = clap::value_parser!(u64).range(1..=1 << 53))]
    pub skip_to: Option<u64>,
}

/// Whom the token is for.
#[derive(Debug, Args)]
pub struct TokenArgs {
    /// The name of the caller, for the file and the log. Without it, the file is not changed.
    #[arg(requires = "may", requires = "file")]
    pub name: Option<String>,
    /// What the caller may do.
    #[arg(long, value_name = "RIGHTS", value_enum, value_delimiter = ',', requires = "name")]
    pub may: Vec<May>,
    /// The file of tokens, which `api.tokens_file` names in the configuration. It gets the hash of
    /// the token, not the token itself.
    #[arg(long, value_name = "FILE", requires = "name")]
    pub file: Option<PathBuf>,
}

/// Which certificates to make.
#[derive(Debug, Args)]
pub struct CertsArgs {
    /// The directory for the certificates and keys. It is made if it does not exist.
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// The configuration file, which lists the nodes. Default: `PAXOSD_CONFIG`, or else the local
    /// cluster.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Make only the certificates of these nodes. They need not be in the configuration.
    #[arg(long = "node", value_name = "NAME,NAME", value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// For how many days the certificates of the nodes are valid.
    #[arg(
        long,
        value_name = "N",
        default_value_t = 365,
        value_parser = clap::value_parser!(u32).range(1..=3650)
    )]
    pub days: u32,
    /// More names and addresses at which callers reach the nodes, such as that of a load balancer.
    #[arg(long = "host", value_name = "HOST,HOST", value_delimiter = ',')]
    pub hosts: Vec<String>,
}

/// What a caller may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum May {
    /// Read values, and the state of the nodes.
    Read,
    /// Write values.
    Write,
    /// Change the cluster itself.
    Administer,
}

impl May {
    /// The right in the file of tokens.
    #[must_use]
    pub const fn right(self) -> Right {
        match self {
            Self::Read => Right::Read,
            Self::Write => Right::Write,
            Self::Administer => Right::Administer,
        }
    }
}

/// What to check.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// The configuration file. Default: `PAXOSD_CONFIG`, or else config/cluster.yaml.
    pub file: Option<PathBuf>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &[&str]) -> Result<Verb, clap::Error> {
        Cli::parse_line(["paxosd"].iter().chain(line)).map(|cli| cli.verb)
    }

    #[test]
    fn the_definition_is_sound() {
        Cli::definition().debug_assert();
    }

    #[test]
    fn every_verb_shows_an_example_and_the_exit_codes() {
        let mut command = Cli::definition();
        for verb in command.get_subcommands_mut() {
            let name = verb.get_name().to_owned();
            let help = verb.render_long_help().to_string();
            assert!(help.contains(&format!("Example:\n  paxosd {name}")), "{help}");
            assert!(help.contains("Exit codes:\n  0  done"), "{help}");
            let help = verb.render_help().to_string();
            assert!(help.contains("Example:") && !help.contains("Exit codes:"), "{help}");
        }
    }

    #[test]
    fn every_help_text_fits_into_80_columns() {
        fn check(command: &mut Command) {
            for help in [command.render_long_help(), command.render_help()] {
                for line in help.to_string().lines() {
                    assert!(line.chars().count() <= 80, "{}: {line}", command.get_name());
                }
            }
            command.get_subcommands_mut().for_each(check);
        }
        check(&mut Cli::definition().term_width(80));
    }

    #[test]
    fn options_stand_before_and_after_a_value() {
        for line in [["send", "--key", "k", "x"], ["send", "x", "--key", "k"]] {
            let Verb::Send(send) = parse(&line).unwrap() else { panic!("not send") };
            assert_eq!((send.value.as_str(), send.key.as_deref()), ("x", Some("k")));
        }
        let Verb::Send(send) = parse(&["send", "-5", "--json"]).unwrap() else {
            panic!("not send")
        };
        assert_eq!((send.value.as_str(), send.json), ("-5", true));
    }

    #[test]
    fn a_value_arrives_as_it_was_typed() {
        for value in ["-", "", "two words", "\"it's\" $(ok)", "größer ✓", "{\"a\":1}"] {
            let Verb::Send(send) = parse(&["send", value]).unwrap() else { panic!("not send") };
            assert_eq!((send.value.as_str(), send.json), (value, false));
        }
        let Verb::Send(send) = parse(&["send", "--json", "--", "-5"]).unwrap() else {
            panic!("not send")
        };
        assert_eq!((send.value.as_str(), send.json), ("-5", true));
    }

    #[test]
    fn urls_may_be_given_again_but_not_beside_a_file() {
        let line = ["read", "--url", "http://a:1", "--url", "b:2", "--from", "3", "--stale"];
        let Verb::Read(read) = parse(&line).unwrap() else { panic!("not read") };
        let urls: Vec<String> = read.gateways.urls.iter().map(ToString::to_string).collect();
        assert_eq!(urls, ["http://a:1", "http://b:2"]);
        assert_eq!((read.from, read.limit, read.stale), (Some(3), None, true));
        assert!(parse(&["read", "--url", "a:1", "--config", "f"]).is_err());
        assert!(parse(&["read", "--from", "0"]).is_err());
        assert!(parse(&["read", "--node", "client1", "--config", "f"]).is_ok());
        assert!(parse(&["read", "--node", "client1", "--url", "a:1"]).is_err());
    }

    #[test]
    fn dev_takes_its_directory_before_and_after_an_order() {
        for line in [&["dev", "--data", "d", "kill", "a"][..], &["dev", "kill", "a", "--data", "d"]]
        {
            let Verb::Dev(dev) = parse(line).unwrap() else { panic!("not dev") };
            assert_eq!(dev.data, PathBuf::from("d"));
            assert!(matches!(dev.order, Some(Order::Kill { name }) if name == "a"));
        }
        let Verb::Dev(dev) = parse(&["dev", "--nodes", "a,b"]).unwrap() else { panic!("not dev") };
        assert_eq!(dev.nodes, ["a", "b"]);
    }

    #[test]
    fn nothing_at_all_gets_the_help() {
        let error = parse(&[]).unwrap_err();
        assert_eq!(error.exit_code(), 2);
        assert!(error.to_string().contains("Usage: paxosd"), "{error}");
    }
}
