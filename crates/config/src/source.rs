//! Maps a setting to the line or the environment variable that set it, for error messages.

use std::collections::BTreeMap;

use super::error::{ConfigError, Location};
use super::locate::{KeyPath, locate};
use super::schema::Config;

/// The text of the configuration file, and the environment variables that overrode its values.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct SourceText {
    /// The file's path, as the user wrote it.
    pub(super) file: String,
    /// The file's text.
    pub(super) text: String,
    /// The environment variables that set a value, by setting.
    pub(super) variables: BTreeMap<KeyPath, String>,
    /// Set if the file is an accepted copy: why the node has refused its normal file at its start.
    pub(super) refusal_of_normal_file: Option<String>,
}

impl SourceText {
    /// Returns where the user must correct the setting `path`: in a variable, or else in the file.
    pub(super) fn location(&self, path: &KeyPath) -> Location {
        if let Some(variable) = self.variables.get(path) {
            return Location::Variable(variable.clone());
        }
        let (line, column) = locate(&self.text, path);
        Location::Line { file: self.file.clone(), line, column }
    }

    /// Builds an error for the setting `path`, with its location.
    pub(super) fn error(&self, path: &KeyPath, message: String) -> ConfigError {
        ConfigError { place: self.location(path), key: path.to_string(), message }
    }
}

impl Config {
    /// Builds an error with the location of the setting `key`, such as `keys.max_bytes`.
    #[must_use]
    pub fn error_at_setting(&self, key: &str, message: &str) -> ConfigError {
        let path = key.split('.').fold(KeyPath::default(), |path, key| path.key(key));
        self.source.error(&path, message.to_owned())
    }

    /// Builds an error with the location of the node `name`, or of the list if it lacks that node.
    #[must_use]
    pub fn error_at_node(&self, name: &str, message: &str) -> ConfigError {
        let position = self.nodes.iter().position(|node| node.name == name);
        let path = position.map_or_else(|| self.node_list_path(), |it| self.node_path(it));
        self.source.error(&path, message.to_owned())
    }
}
