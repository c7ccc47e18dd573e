//! The command line that `paxosd` parses: every subcommand with its help text and examples.

use std::ffi::OsString;

use clap::{Command, CommandFactory, FromArgMatches, Parser};
use paxosd_config::Unit;

use super::kubernetes::{ControllerArgs, DeployStepsArgs};
use super::manual::{CompletionsArgs, ManArgs};
use super::top::TopArgs;
use super::{
    ArchiveArgs, BackupArgs, BenchArgs, CertsArgs, CheckArgs, DevArgs, DiffArgs, EtcdArgs,
    EventsArgs, GetArgs, HealthArgs, IS_QUICK_BUILD, InUnit, InitArgs, KeysArgs, LeasesArgs,
    LockArgs, LockChildArgs, LoginArgs, LogsArgs, ManifestsArgs, MembersArgs, OverviewArgs,
    ReadArgs, RecoverArgs, RestoreArgs, RunArgs, ScrubArgs, SendArgs, StatusArgs, TokenArgs,
    TxnArgs, UsersArgs, WhyArgs, groups, repeating,
};

/// The end of every `--help`.
const EXIT_CODES_HELP: &str = "\
Exit codes:
  0  done
  1  an error, or a node is unhealthy
  2  the command line is wrong
  3  not possible now: no node was reached, there is no leader or no quorum,
     or the nodes are too busy (503, 429). Nothing was changed. Try again later.
  4  refused by a node (any other 4xx), or a port or a directory is in use
  5  unknown: a change may have been made (504, or the connection broke).";

/// The text of `--version`. Any build other than the plain release is labelled.
const VERSION_TEXT: &str = if cfg!(profiled) {
    concat!(env!("CARGO_PKG_VERSION"), " (optimised by a profile)")
} else if IS_QUICK_BUILD {
    concat!(env!("CARGO_PKG_VERSION"), " (quick build, slower than a release)")
} else {
    env!("CARGO_PKG_VERSION")
};

/// The maximum width of a help text. Longer lines are hard to read.
const HELP_COLUMNS_MAX: usize = 100;

/// A replicated log and key-value store on Multi-Paxos, with etcd's API.
#[derive(Debug, Parser)]
#[command(
    name = "paxosd",
    version = VERSION_TEXT,
    arg_required_else_help = true,
    disable_help_subcommand = true,
    max_term_width = HELP_COLUMNS_MAX,
    after_help = example!(
        "paxosd dev                       # start ten nodes here; Ctrl-C stops them"
        "paxosd send hello; paxosd read   # in another terminal: write and read"
        "paxosd keys put color blue       # write a key; also get, list and watch"
        "paxosd lock job -- ./job.sh      # run a command on one machine at a time"
        "paxosd help read                 # explain a command"
    )
)]
pub struct CommandLine {
    /// The subcommand, with its options.
    #[command(subcommand)]
    pub subcommand: Subcommand,
}

impl CommandLine {
    /// Parses `args`. The first of them is the name of the binary.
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

    /// Returns the definition that clap derives, completed with the exit codes and with the groups
    /// in which `paxosd --help` lists the subcommands.
    #[must_use]
    pub fn definition() -> Command {
        let root = with_exit_codes_and_advice("", Self::command());
        let template = groups::help_template(&root);
        root.help_template(template)
    }
}

/// Appends the exit codes, and the advice on whether the command is safe to run again, to the long
/// help of `command` and of all its subcommands. `line` is the path of `command`, such as
/// `keys put`.
fn with_exit_codes_and_advice(line: &str, command: Command) -> Command {
    let example = command.get_after_help().map(|example| format!("{example}\n\n"));
    let advice = repeating::rerun_advice(line).map(|advice| format!("\n\nRepeating:\n  {advice}"));
    let help =
        format!("{}{EXIT_CODES_HELP}{}", example.unwrap_or_default(), advice.unwrap_or_default());
    command.after_long_help(help).mut_subcommands(|sub| {
        with_exit_codes_and_advice(format!("{line} {}", sub.get_name()).trim_start(), sub)
    })
}

/// Every subcommand of `paxosd`, with its help text.
#[derive(Debug, clap::Subcommand)]
pub enum Subcommand {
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
    ///
    /// With --output json, each line is one response, with any number of values.
    #[command(after_help = example!(
        "paxosd read > values.ndjson        # all values"
        "paxosd read --limit 10             # the newest ten"
        "paxosd read --from 1 --limit 10    # the first ten"
        "paxosd read --limit 10 --follow    # and new values as they come"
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
    /// Change keys and append values together, if conditions hold.
    ///
    /// If a condition does not hold, only the operations of `else` run, and the exit code is 4.
    #[command(after_help = example!(
        "paxosd txn '{\"if\": [{\"key\": \"order/7\", \"exists\": false}],"
        "  \"then\": [{\"put\": {\"key\": \"order/7\", \"value\": \"paid\"}},"
        "           {\"append\": {\"key\": \"order/7\", \"value\": {\"paid\": 7}}}]}'"
        "paxosd txn --key order-7 - < transaction.json"
    ))]
    Txn(TxnArgs),
    /// Print the values of the list that have a name, or append one.
    ///
    /// With --output json, each line is one response, with any number of events.
    #[command(after_help = example!(
        "paxosd events append order/7 paid"
        "paxosd events order/7 --exact"
        "paxosd events order/ --last 10 --follow"
        "paxosd events order/ --since '1h ago' --reverse"
        "paxosd events order/ --from oldest --until '1h ago' --limit 100"
    ))]
    Events(EventsArgs),
    /// Grant, list, renew and revoke leases, which let keys expire.
    #[command(after_help = example!(
        "paxosd leases grant 30                       # prints an id, such as 4711"
        "paxosd keys put workers/a up --lease 4711"
        "paxosd leases list"
        "paxosd leases revoke 4711                    # deletes workers/a"
    ))]
    Leases(LeasesArgs),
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
    /// List the locks and elections, with their holders and waiters.
    #[command(after_help = example!(
        "paxosd locks"
        "paxosd locks team-a/ --output json"
    ))]
    Locks(OverviewArgs),
    /// Show what the nodes did: elections, votes, values.
    #[command(after_help = example!(
        "paxosd logs                              # the newest events of all nodes"
        "paxosd logs --limit 50                   # more of them"
        "paxosd logs acceptor1 learner1 --follow  # two nodes, as it happens"
    ))]
    Logs(LogsArgs),
    /// Send a GET request to one node and print the response.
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
    /// Explain what is wrong with the cluster, and what to do.
    ///
    /// The exit code is 0 if the cluster is healthy, 3 if nothing can be written now, and 1 if
    /// something else is wrong. It is 4 if the nodes do not accept your token. A note, such as
    /// about an unfinished upgrade, does not affect the exit code.
    #[command(after_help = example!(
        "paxosd why"
        "paxosd why --output json"
    ))]
    Why(WhyArgs),
    /// Show which callers and which keys cause the load.
    ///
    /// In a terminal, the view is live: the arrow keys select a row, Enter opens it, Backspace goes
    /// back, `s` changes the order, and `q` quits. You need the permission to administer, if the
    /// cluster has tokens or users.
    #[command(after_help = example!(
        "paxosd top"
        "paxosd top /registry/pods/ --sort bytes"
        "paxosd top --caller orders --once"
    ))]
    Top(TopArgs),
    /// Show or change which acceptors and learners are members.
    ///
    /// The cluster keeps working while the members change. You need a token with the permission to
    /// administer. Without tokens, run the command on a node's machine or in its container, as a
    /// user who can read the node's files.
    #[command(after_help = example!(
        "paxosd members"
        "paxosd members replace acceptor1             # its disk is new and empty"
        "paxosd members replace acceptor1 acceptor4   # another node takes its place"
        "paxosd members add acceptor4 acceptor5       # from three to five, at once"
        "paxosd members remove acceptor5 learner5     # its machine goes away"
        "paxosd members remove machine5               # the same, with `machines:`"
        "paxosd members lead proposer2                # moves the leader"
    ))]
    Members(MembersArgs),
    /// Check whether one node, or all nodes of a host, are healthy: exit code 0 or 1.
    #[command(after_help = example!(
        "paxosd health --name acceptor1   # a node of the local cluster"
        "paxosd health --url http://127.0.0.1:8001"
        "paxosd health                    # in a container: the node that runs there"
    ))]
    Health(HealthArgs),
    /// Write all data of a running cluster into one file.
    ///
    /// The backup contains all values with their indices, idempotency keys and the outcomes of
    /// requests, as they were at one moment. It includes every write that was acknowledged before
    /// the backup began.
    #[command(after_help = example!(
        "paxosd backup monday.backup          # write it, and check it"
        "paxosd backup --check monday.backup  # check it again, without a cluster"
        "paxosd backup - | gpg -e -r ops > monday.gpg"
    ))]
    Backup(BackupArgs),
    /// Back up continuously to S3 or a directory, and go back to any moment.
    ///
    /// S3 needs `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`, and `AWS_REGION` or
    /// `AWS_ENDPOINT_URL`.
    #[command(after_help = example!(
        "paxosd archive run s3://backups/paxos --key-file a.key"
        "paxosd archive extract s3://backups/paxos old --key-file a.key --at 14:05"
        "paxosd archive extract s3://backups/paxos old --key-file a.key --before 42"
    ))]
    Archive(ArchiveArgs),
    /// Create a new cluster from a backup, an archive, or a snapshot of etcd.
    ///
    /// Run it once, for one learner, before the first start of the nodes. The other learners copy
    /// the data from that learner. Indices and revisions continue far above those of the old
    /// cluster, and users that the archive or the old data has revoked stay revoked.
    ///
    /// Keys from etcd keep their revisions, versions and leases. etcd's users and roles are
    /// imported if the configuration has `api.users: true`.
    #[command(after_help = example!(
        "paxosd restore monday.backup --config new.yaml --name learner1"
        "paxosd restore monday.backup --install machine1   # after init --restore"
        "paxosd restore s3://backups/paxos --key-file archive.key --at 14:05"
        "paxosd restore etcd.db --config new.yaml --name learner1"
    ))]
    Restore(RestoreArgs),
    /// Create a new cluster from the surviving nodes, after most acceptors were lost permanently.
    ///
    /// The command reads the directories of all remaining learners and acceptors, reports what the
    /// new cluster will have and what may be missing, and asks for confirmation. Stop the old nodes
    /// first. Afterwards, continue as after a restore.
    #[command(after_help = example!(
        "paxosd recover /var/lib/paxosd/old --config new.yaml --name learner1"
    ))]
    Recover(RecoverArgs),
    /// Check all files of the cluster for damage now, and wait for their repair.
    ///
    /// The nodes also do this automatically, more slowly, after a start and once a day. The exit
    /// code is 0 if all files are intact in the end, 1 if damage remains, and 3 if a node does not
    /// respond.
    #[command(after_help = example!(
        "paxosd scrub            # all acceptors and learners"
        "paxosd scrub learner2   # one node, or one machine"
    ))]
    Scrub(ScrubArgs),
    /// Load-test a cluster and report throughput and latency.
    #[command(after_help = example!(
        "paxosd bench write --api etcd-json --clients 64   # keys below paxosd-bench/"
        "paxosd bench read --rate 1000 --seconds 60        # 1000 requests a second"
        "paxosd bench write --append-to-list --values 100  # only on a test cluster"
    ))]
    Bench(BenchArgs),
    /// Write the files of a cluster with TLS and tokens, for each machine.
    ///
    /// It prints the commands that start the machines. With --add or --replace, it also announces
    /// the new machine to the running cluster.
    #[command(after_help = example!(
        "paxosd init 10.0.0.1 10.0.0.2 10.0.0.3"
        "paxosd init 10.0.0.4 10.0.0.5 --add       # grow to five machines"
        "paxosd init 10.0.0.6 --replace machine2   # machine2 is lost"
        "paxosd init --restore                     # all machines are lost"
    ))]
    Init(InitArgs),
    /// Check a configuration file and print every mistake with its line.
    #[command(after_help = example!("paxosd check config/cluster.yaml"))]
    Check(CheckArgs),
    /// Show what running nodes would do with an edited configuration.
    #[command(after_help = example!("paxosd diff /etc/paxosd/cluster.yaml cluster.yaml"))]
    Diff(DiffArgs),
    /// Write the Kubernetes manifests for a configuration.
    #[command(after_help = example!("paxosd manifests    # from config/cluster.yaml, into k8s/"))]
    Manifests(ManifestsArgs),
    /// Make Kubernetes follow each edit of the nodes' configuration.
    ///
    /// It runs in a pod beside the nodes, where `deploy-paxos-k8s.sh` installs it. It checks each
    /// edit of `paxos-config`, creates and stops nodes, and restarts those whose settings need it.
    #[command(after_help = example!("paxosd controller    # in the pod of k8s/controller"))]
    Controller(ControllerArgs),
    /// Decide on the steps of `deploy-paxos-k8s.sh`, which runs this as a coprocess.
    #[command(hide = true, after_help = example!(
        "paxosd deploy-steps --namespace paxos --overlay minikube --timeout 180"
    ))]
    DeploySteps(DeployStepsArgs),
    /// Add, list and revoke the callers of a running cluster.
    ///
    /// It needs `api.users: true`, which `paxosd init` writes, and the permission to administer.
    #[command(after_help = example!(
        "paxosd users add orders --may read,write   # prints its token"
        "paxosd users list"
        "paxosd users revoke orders"
    ))]
    Users(UsersArgs),
    /// Generate a token for a caller, or a key for the nodes, and print it.
    ///
    /// Other commands authenticate with the token in `PAXOSD_TOKEN`, or in the file
    /// `PAXOSD_TOKEN_FILE`.
    #[command(after_help = example!(
        "paxosd token orders --may read,write --file tokens.yaml"
        "paxosd token team-a --may read,write --prefix a/ --file tokens.yaml"
        "paxosd token > node.key    # a key that all nodes have"
        "paxosd token --rotate-admin paxosd-cluster"
    ))]
    Token(TokenArgs),
    /// Log in with a user's password, and print a token for other commands.
    ///
    /// The command asks for the password in a terminal, and otherwise reads it from the first line
    /// of standard input.
    #[command(after_help = example!(
        "paxosd login root               # prints a value for PAXOSD_TOKEN"
        "paxosd login root < password > root.token"
    ))]
    Login(LoginArgs),
    /// Issue certificates for the nodes or for callers, and create a CA to sign them.
    ///
    /// An existing CA in the directory is reused, so this command also renews certificates. Other
    /// commands authenticate with the certificate in `PAXOSD_CERT_FILE` and the key in
    /// `PAXOSD_KEY_FILE`.
    #[command(after_help = example!(
        "paxosd certs paxosd-cluster            # renew those that init has made"
        "paxosd certs paxosd-cluster --new-ca   # replace their CA, step by step"
        "paxosd certs tls --config config/cluster.yaml"
        "paxosd certs callers --caller orders"
    ))]
    Certs(CertsArgs),
    /// Run one node of a cluster, or all nodes of a machine, until SIGTERM or SIGINT.
    #[command(after_help = example!(
        "paxosd run --config config/cluster.yaml --name acceptor1"
        "paxosd run --config /etc/paxosd/cluster.yaml --host machine1"
    ))]
    Run(RunArgs),
    /// Run one machine with the flags and variables of etcd.
    ///
    /// The binary does the same if its name is `etcd`. Each flag is translated, ignored with a
    /// warning, or refused; docs/operate/etcd-flags.md has the table. On the directory of a stopped
    /// etcd, it takes over that etcd's data; see docs/operate/takeover.md.
    #[command(after_help = example!(
        "paxosd etcd                  # one process, on port 2379"
        "paxosd etcd --config-file /etc/etcd/etcd.yaml"
        "paxosd etcd FLAGS --check    # could it take over this etcd?"
        "paxosd etcd --print-config   # the same as a file for `paxosd run`"
    ))]
    Etcd(EtcdArgs),
    /// Print the completion script for a shell.
    #[command(after_help = example!(
        "paxosd completions bash > ~/.local/share/bash-completion/completions/paxosd"
    ))]
    Completions(CompletionsArgs),
    /// Write the manual pages into a directory, for a package to install.
    #[command(hide = true, after_help = example!("paxosd man target/man"))]
    Man(ManArgs),
    /// Run a command that is killed when the process PID ends. `paxosd lock` uses it.
    #[command(hide = true, after_help = example!("paxosd under 4711 -- ./report.sh"))]
    Under(LockChildArgs),
    /// Wait, and do nothing else. Kubernetes runs it before it stops a pod.
    #[command(hide = true, after_help = example!("paxosd sleep 3"))]
    Sleep {
        /// How long to wait, in seconds.
        #[arg(value_parser = InUnit(Unit::Seconds, clap::value_parser!(u64).range(..=3_600)))]
        seconds: u64,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_words(line: &str) -> Result<Subcommand, clap::Error> {
        CommandLine::parse_line(line.split(' ')).map(|parsed| parsed.subcommand)
    }

    #[test]
    fn force_is_found_before_and_after_the_subcommand_of_members() {
        for (line, is_forced) in [
            ("paxosd members remove learner1", false),
            ("paxosd members --force remove learner1", true),
            ("paxosd members remove learner1 --force", true),
            ("paxosd members remove -- --force", false),
        ] {
            let Ok(Subcommand::Members(options)) = parse_words(line) else { panic!("{line}") };
            assert_eq!(options.force, is_forced, "{line}");
        }
    }

    #[test]
    fn init_needs_hosts_unless_it_restores() {
        for (line, expected) in [
            ("paxosd init a", (false, false)),
            ("paxosd init --restore", (true, false)),
            ("paxosd init --restore --drill a", (true, true)),
        ] {
            let Ok(Subcommand::Init(options)) = parse_words(line) else { panic!("{line}") };
            assert_eq!((options.restore, options.drill), expected, "{line}");
        }
        assert!(parse_words("paxosd init").is_err());
        assert!(parse_words("paxosd init --drill a").is_err());
    }
}
