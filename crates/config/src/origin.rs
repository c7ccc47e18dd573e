//! Reads a node's configuration again while the node runs.

use std::path::{Path, PathBuf};

use super::copies::AcceptedCopies;
use super::environment::Env;
use super::error::ConfigErrors;
use super::read;
use super::schema::Config;
use super::schema::NodeConfig;

/// The sources of a node's configuration: the file's path, the environment variables, and the name
/// from the command line. A running node keeps them so that it can reload the file.
#[derive(Debug, Clone)]
pub struct Origin {
    path: PathBuf,
    env: Env,
    /// The value of `--name`, if it was given.
    name_flag: Option<String>,
}

impl Origin {
    /// Remembers the sources of a configuration. `name_flag` is the name on the command line.
    #[must_use]
    pub fn new(path: PathBuf, env: Env, name_flag: Option<String>) -> Self {
        Self { path, env, name_flag }
    }

    /// Returns these sources with `name` as the name from the command line.
    #[must_use]
    pub fn named(mut self, name: Option<String>) -> Self {
        self.name_flag = name;
        self
    }

    /// Returns the path of the configuration file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the directory of the Kubernetes controller, if the environment names one.
    #[must_use]
    pub fn accepted_copies(&self) -> Option<AcceptedCopies> {
        AcceptedCopies::from_env(&self.env)
    }

    /// Reads the file again.
    ///
    /// # Errors
    /// When the file cannot be read.
    pub fn read(&self) -> Result<String, ConfigErrors> {
        read(&self.path)
    }

    /// Parses `text`, which was read from the file.
    ///
    /// # Errors
    /// The same as for [`Config::parse`].
    pub fn parse(&self, text: String) -> Result<Config, ConfigErrors> {
        Config::parse(self.path.display().to_string(), text, &self.env)
    }

    /// Determines which node of `config` this process is.
    ///
    /// # Errors
    /// The same as for [`Config::identify`].
    pub fn identify(&self, config: &Config) -> Result<NodeConfig, ConfigErrors> {
        config.identify(self.name_flag.as_deref(), &self.env)
    }
}
