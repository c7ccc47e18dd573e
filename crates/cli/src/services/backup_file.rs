//! Opens, writes and describes backup files.

use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use paxosd_core::kv::Store;
use paxosd_storage::Replacement;

use crate::output::exit::{Exit, Failure};
use crate::output::{self, counted};

/// The name that stands for standard input or output.
pub(crate) const STANDARD: &str = "-";

/// Begins the backup that will replace `file`.
pub(crate) fn begin(file: &Path) -> io::Result<Replacement> {
    let new = Replacement::private(file)?;
    // Following the link could overwrite an older backup, as with a link `latest`.
    if let Ok(to) = file.read_link() {
        output::complain(&format!(
            "warning: the backup replaces the link {}; {} stays as it is",
            file.display(),
            to.display()
        ));
    }
    Ok(new)
}

/// Says how many keys and leases there are, and at which revision.
pub(crate) fn keys_in(store: &Store) -> String {
    let [keys, leases] =
        [store.len(), store.leases().count()].map(|count| u64::try_from(count).unwrap_or(u64::MAX));
    let (keys, leases) = (counted(keys, "key"), counted(leases, "lease"));
    format!("{keys} and {leases} at revision {}", store.revision())
}

/// Whether `file` has a backup. A pipe is not read, because that would use it up.
pub(crate) fn has_backup(file: &Path) -> bool {
    let mut head = [0; 8];
    file.is_file()
        && File::open(file).and_then(|mut it| it.read_exact(&mut head)).is_ok()
        && paxosd_core::backup::is_backup(&head)
}

/// The file, or standard input.
pub(crate) fn input(file: &Path) -> Result<Box<dyn Read>, Failure> {
    if file == Path::new(STANDARD) {
        return Ok(Box::new(BufReader::new(io::stdin())));
    }
    let opened = File::open(file);
    let opened = opened.map_err(|error| Failure::io(format!("open {}", file.display()), &error))?;
    Ok(Box::new(BufReader::new(opened)))
}

/// The failure for a backup that cannot be written because of `error`.
pub(crate) fn unwritten(file: &Path, error: &io::Error) -> Failure {
    Failure::io(format!("write {}", file.display()), error)
}

/// The failure for a backup that cannot be used because of `error`.
pub(crate) fn unusable(file: &Path, error: &dyn std::error::Error) -> Failure {
    let message = format!("the backup {} cannot be used: {error}", file.display());
    Failure::new(Exit::Error, message).hint("use another backup")
}
