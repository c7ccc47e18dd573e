//! The options of the subcommands that work on configuration files: `diff` and `manifests`.

use std::path::PathBuf;

use clap::Args;

use super::USUAL_FILE;

/// Which files to compare.
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct DiffArgs {
    /// The configuration that the nodes run with, or the manifest of its `ConfigMap`.
    pub old: PathBuf,
    /// The edited one.
    pub new: PathBuf,
    /// Print records for scripts, also of the nodes that stay as they are.
    #[arg(long)]
    pub lines: bool,
    /// Compare Kubernetes objects instead, for the deploy script.
    #[arg(long, hide = true)]
    pub(crate) objects: bool,
}

/// Which manifests to write.
#[derive(Debug, Args)]
#[non_exhaustive]
pub struct ManifestsArgs {
    /// The directory that has base/ and tls/.
    #[arg(default_value = "k8s")]
    pub dir: PathBuf,
    /// The configuration file.
    #[arg(long, value_name = "FILE", default_value = USUAL_FILE)]
    pub config: PathBuf,
    /// Write no Deployment, Service and claim for these nodes, because an overlay has them.
    #[arg(long, value_name = "NAME,NAME", value_delimiter = ',')]
    pub except: Vec<String>,
}
