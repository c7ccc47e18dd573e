//! Finds the configuration on a machine where paxosd is installed.

use std::path::{Path, PathBuf};

use paxosd_config::{Config, Env};

use crate::args::DEFAULT_CONFIG_FILE;
use crate::connect::dev::running_dev_config_file;

/// Where the package and the manual put the configuration.
pub(super) const INSTALLED_CONFIG_FILE: &str = "/etc/paxosd/cluster.yaml";

/// The hosts in the example configuration that the package installs.
const EXAMPLE_HOSTS: [&str; 3] = ["machine1", "machine2", "machine3"];

/// Returns the installed file, if a command without options should use its cluster. In the
/// project's directory, and where a `paxosd dev` is running, the local cluster takes precedence.
pub(super) fn file_if_in_effect() -> Option<PathBuf> {
    let should_use = exists_and_is_not_example(Path::new(INSTALLED_CONFIG_FILE))
        && !Path::new(DEFAULT_CONFIG_FILE).exists()
        && running_dev_config_file().is_none();
    should_use.then(|| INSTALLED_CONFIG_FILE.into())
}

/// Whether `file` exists and is not just the package's unused example. An invalid file is treated
/// as in use, so that the user sees its errors.
fn exists_and_is_not_example(file: &Path) -> bool {
    let is_example = |config: Config| {
        let is_unused = |node| !config.node_dir(node).exists();
        config.machines.is_empty()
            && config
                .nodes
                .iter()
                .all(|node| EXAMPLE_HOSTS.contains(&&*node.host) && is_unused(node))
    };
    file.exists() && !Config::load(file, &Env::new()).is_ok_and(is_example)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_example_of_the_package_counts_once_it_is_edited_or_has_run() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cluster.yaml");
        assert!(!exists_and_is_not_example(&file));
        let example = testkit::documents::read("packaging/cluster.yaml");
        let example = example.replace("/var/lib/paxosd", dir.path().to_str().unwrap());
        let edited = example.replace("machine1", "10.0.0.1");
        for (text, expected) in [(&*edited, true), ("nodes: wrong", true), (&example, false)] {
            fs::write(&file, text).unwrap();
            assert_eq!(exists_and_is_not_example(&file), expected, "{text}");
        }
        fs::create_dir(dir.path().join("acceptor2")).unwrap();
        assert!(exists_and_is_not_example(&file));
    }
}
