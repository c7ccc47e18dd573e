//! The file that marks a machine as one that joins a cluster, and forms no empty one.
//!
//! It lies beside the configuration file. That is the same on all machines, and older programs
//! would refuse a new key in it.

use std::path::{Path, PathBuf};

use super::schema::Config;

impl Config {
    /// The name of the file that marks the machine or learner `name`.
    #[doc(hidden)]
    #[must_use]
    pub fn join_marker_name(name: &str) -> String {
        format!("{name}.joins")
    }

    /// The file that marks `node` or its machine, if there is one. Blocks.
    #[doc(hidden)]
    #[must_use]
    pub fn join_marker(&self, node: &str) -> Option<PathBuf> {
        let name = self.machine_of(node).map_or(node, |machine| &machine.name);
        let path = Path::new(&self.source.file).with_file_name(Self::join_marker_name(name));
        // In doubt, no empty cluster is formed.
        path.try_exists().unwrap_or(true).then_some(path)
    }
}
