//! The join marker: a file that tells a machine to join an existing cluster, and never to form a
//! new, empty one.
//!
//! The marker is a separate file next to the configuration file. It cannot be a setting, because
//! the configuration file is the same on all machines, and older binaries would reject a new key.

use std::path::{Path, PathBuf};

use super::schema::Config;

impl Config {
    /// Returns the file name of the join marker for the machine or learner `name`.
    #[must_use]
    pub fn join_marker_name(name: &str) -> String {
        format!("{name}.joins")
    }

    /// Returns the path of the join marker for `node` or its machine, if it exists. That file tells
    /// the machine to join a cluster instead of forming one. Blocks on the file system.
    #[must_use]
    pub fn join_marker(&self, node: &str) -> Option<PathBuf> {
        let name = self.machine_of(node).map_or(node, |machine| &machine.name);
        let path = Path::new(&self.source.file).with_file_name(Self::join_marker_name(name));
        // If the check fails, assume that the marker exists. Forming an empty cluster by mistake is
        // the greater harm.
        path.try_exists().unwrap_or(true).then_some(path)
    }
}
