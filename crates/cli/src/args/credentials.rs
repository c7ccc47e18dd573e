//! The options of the subcommands that create credentials: `users`, `token`, `login` and `certs`.

use std::path::PathBuf;

use clap::{Args, Subcommand, ValueEnum};
use paxosd_config::Unit;
use paxosd_http::Permission;

use super::{GatewayArgs, InUnit};

/// The options of `paxosd users`.
#[derive(Debug, Args)]
pub struct UsersArgs {
    #[command(subcommand)]
    pub(crate) order: UsersCommand,
}

#[derive(Debug, Subcommand)]
pub(crate) enum UsersCommand {
    /// Add a user, and print its token. The token works on all nodes immediately.
    #[command(after_help = example!(
        "paxosd users add orders --may read,write > orders.token"
        "paxosd users add team-a --may read,write --prefix a/"
    ))]
    Add(NewUser),
    /// Print the users with their permissions.
    #[command(after_help = example!("paxosd users list"))]
    List(GatewayArgs),
    /// Print a new token for a user. The old token works until you run this with --finish.
    #[command(after_help = example!(
        "paxosd users rotate orders > new.token"
        "paxosd users rotate orders --finish    # once all callers have it"
    ))]
    Rotate {
        /// The name of the user.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: String,
        /// Revoke the old token.
        #[arg(long)]
        finish: bool,
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Delete a user. Its token, password or certificate stops working on all nodes.
    #[command(after_help = example!("paxosd users revoke orders"))]
    Revoke {
        /// The name of the user.
        #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
        name: String,
        #[command(flatten)]
        gateways: GatewayArgs,
    },
    /// Undo the removal of callers from the token file, so that their lines work again.
    #[command(after_help = example!("paxosd users readmit admin --file /etc/paxosd/tokens.yaml"))]
    Readmit {
        /// The names of the callers.
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
        /// A token file that has the lines of these callers.
        #[arg(long, value_name = "FILE")]
        file: PathBuf,
        #[command(flatten)]
        gateways: GatewayArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct NewUser {
    /// The name of the user, as `paxosd users list` and the audit trail show it.
    pub(crate) name: String,
    /// What the user may do.
    #[arg(long, value_name = "PERMISSIONS", value_enum, value_delimiter = ',', required = true)]
    pub(crate) may: Vec<May>,
    /// Limit the user to the keys that begin with PREFIX. May be given more than once.
    #[arg(long = "prefix", value_name = "PREFIX")]
    pub(crate) prefixes: Vec<String>,
    /// Like --prefix, but the user may only read these keys.
    #[arg(long = "read-prefix", value_name = "PREFIX")]
    pub(crate) read_prefixes: Vec<String>,
    /// Create no token. The user authenticates with a certificate that has this common name.
    #[arg(long, value_name = "NAME")]
    pub(crate) common_name: Option<String>,
    #[command(flatten)]
    pub(crate) gateways: GatewayArgs,
}

/// The options of `paxosd token`.
#[derive(Debug, Args)]
pub struct TokenArgs {
    /// The name of the caller, for the token file and the log. Without it, only a token is printed.
    #[arg(requires = "may", requires = "file")]
    pub name: Option<String>,
    /// What the caller may do.
    #[arg(long, value_name = "PERMISSIONS", value_enum, value_delimiter = ',', requires = "name")]
    pub may: Vec<May>,
    /// The token file, which `api.tokens_file` names in the configuration. Only the hash of the
    /// token is stored there.
    #[arg(long, value_name = "FILE", requires = "name")]
    pub file: Option<PathBuf>,
    /// Limit the caller to the keys that begin with PREFIX. May be given more than once.
    #[arg(long = "prefix", value_name = "PREFIX", requires = "name")]
    pub prefixes: Vec<String>,
    /// Like --prefix, but the caller may only read these keys.
    #[arg(long = "read-prefix", value_name = "PREFIX", requires = "name")]
    pub read_prefixes: Vec<String>,
    /// Create no token. The caller authenticates with a certificate that has this common name.
    #[arg(long, value_name = "NAME", requires = "name")]
    pub common_name: Option<String>,
    /// Replace the administrator's token in DIR, the directory of `paxosd init`, and in its running
    /// cluster.
    #[arg(
        long,
        value_name = "DIR",
        conflicts_with_all = ["name", "may", "file", "prefixes", "read_prefixes", "common_name"]
    )]
    pub rotate_admin: Option<PathBuf>,
}

/// The options of `paxosd login`.
#[derive(Debug, Args)]
pub struct LoginArgs {
    /// The name of the user.
    #[arg(value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub(crate) name: String,
    #[command(flatten)]
    pub(crate) gateways: GatewayArgs,
}

/// The options of `paxosd certs`.
#[derive(Debug, Args)]
pub struct CertsArgs {
    /// The directory for the certificates and keys, or the directory of `paxosd init`. It is
    /// created if it does not exist.
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// The configuration file, which lists the nodes. Default: the file that `paxosd init` wrote in
    /// DIR, or else `PAXOSD_CONFIG`, or else the installed or the local cluster.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Make only the certificates of these nodes or machines. A node need not be in the
    /// configuration.
    #[arg(long = "node", value_name = "NAME,NAME", value_delimiter = ',')]
    pub nodes: Vec<String>,
    /// Make certificates for callers with these common names, and none for nodes.
    #[arg(
        long = "caller",
        value_name = "NAME,NAME",
        value_delimiter = ',',
        conflicts_with_all = ["nodes", "hosts", "forget_hosts"]
    )]
    pub callers: Vec<String>,
    /// For how many days the certificates are valid. Default: as long as the CA for nodes, and 365
    /// for callers.
    #[arg(
        long,
        value_name = "N",
        value_parser = InUnit(Unit::Days, clap::value_parser!(u32).range(1..=3650))
    )]
    pub days: Option<u32>,
    /// More names and addresses at which callers reach the nodes, such as that of a load balancer.
    /// A renewed certificate keeps its earlier hosts, and a new node gets the hosts that most other
    /// nodes have.
    #[arg(long = "host", value_name = "HOST,HOST", value_delimiter = ',')]
    pub hosts: Vec<String>,
    /// Do not keep the names that an earlier --host has added.
    #[arg(long)]
    pub forget_hosts: bool,
    /// Replace the CA in DIR while the cluster runs.
    ///
    /// Each run performs one of three steps, and prints which files to install. It first checks
    /// that all nodes have the files of the previous step.
    #[arg(long, conflicts_with_all = ["nodes", "callers"])]
    pub new_ca: bool,
    /// Perform the next step of --new-ca without checking the nodes.
    #[arg(long, requires = "new_ca")]
    pub unchecked: bool,
}

/// A permission of a caller, as `--may` names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum May {
    /// Read values, and the state of the nodes.
    Read,
    /// Write values.
    Write,
    /// Change the cluster itself.
    Administer,
    /// Take backups.
    Backup,
    /// Read metrics.
    Monitor,
}

impl May {
    /// Returns the corresponding permission in the token file.
    #[must_use]
    pub const fn right(self) -> Permission {
        match self {
            Self::Read => Permission::Read,
            Self::Write => Permission::Write,
            Self::Administer => Permission::Administer,
            Self::Backup => Permission::Backup,
            Self::Monitor => Permission::Monitor,
        }
    }
}
