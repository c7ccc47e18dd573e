//! Writes the files and directories that hold secrets.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::Path;

use paxosd_storage::replace_private;
use rustix::fs::Mode;

use crate::output::exit::Failure;

/// The directory in which an installed machine keeps its configuration and secrets.
pub(crate) const INSTALLED_CONFIG_DIR: &str = "/etc/paxosd";

/// Denies other users access to all files and directories that this process creates from now on.
pub(crate) fn make_new_files_private() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Writes a file that only its owner may read. The file is replaced atomically, so a node that
/// reads it concurrently sees either the old or the new text.
pub(crate) fn write_private_file(dir: &Path, name: &str, text: &str) -> Result<(), Failure> {
    let file = dir.join(name);
    replace_private(&file, text.as_bytes())
        .map_err(|error| Failure::io(format_args!("write {}", file.display()), &error))
}

/// Copies the text file `from` to the file `name` in `dir`.
pub(crate) fn copy_private_file(from: &Path, dir: &Path, name: &str) -> Result<(), Failure> {
    let text = fs::read_to_string(from)
        .map_err(|error| Failure::io(format_args!("read {}", from.display()), &error))?;
    write_private_file(dir, name, &text)
}

pub(crate) fn create_private_dir(dir: &Path) -> Result<(), Failure> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(dir);
    made.map_err(|error| Failure::io(format_args!("make {}", dir.display()), &error))
}

/// Keeps the keys and tokens in and below `dir` out of Git, unless `dir` has its own rules.
pub(crate) fn ignore_secrets_in_git(dir: &Path) -> Result<(), Failure> {
    paxosd_storage::ignore_secrets_in_git(dir)
        .map_err(|error| Failure::io(format_args!("write {}/.gitignore", dir.display()), &error))
}
