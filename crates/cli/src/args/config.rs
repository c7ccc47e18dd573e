//! The options of the subcommands that work on configuration files: `diff` and `manifests`.

use std::path::PathBuf;

use clap::Args;

use super::DEFAULT_CONFIG_FILE;

/// The options of `paxosd diff`.
#[derive(Debug, Args)]
pub struct DiffArgs {
    /// The configuration that the nodes run with, or the manifest of its `ConfigMap`.
    pub old: PathBuf,
    /// The edited configuration.
    pub new: PathBuf,
    /// Print records for scripts, including the nodes that do not change.
    #[arg(long)]
    pub lines: bool,
}

/// The options of `paxosd manifests`.
#[derive(Debug, Args)]
pub struct ManifestsArgs {
    /// The directory that has base/ and tls/.
    #[arg(default_value = "k8s")]
    pub dir: PathBuf,
    /// The configuration file.
    #[arg(long, value_name = "FILE", default_value = DEFAULT_CONFIG_FILE)]
    pub config: PathBuf,
    /// Omit the Deployment, Service and volume claim of these nodes, because an overlay provides
    /// them.
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',')]
    pub except: Vec<String>,
}
