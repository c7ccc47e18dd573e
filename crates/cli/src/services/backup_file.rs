//! Opens, writes and describes backup files.

use std::error::Error;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use paxosd_core::kv::Store;
use paxosd_core::types::NewerFormat;
use paxosd_storage::Replacement;

use crate::output::exit::{Exit, Failure};
use crate::output::{self, count_with_noun};

/// The file name that means standard input or standard output.
pub(crate) const STDIO_FILE_NAME: &str = "-";

/// The hint for a backup, an archive or a directory that a newer version of paxosd wrote.
pub(crate) const NEWER_DATA_HINT: &str =
    "keep this data, and repeat the command with the version of paxosd that the cluster ran";

/// Creates the temporary file for a backup that will replace `file`.
pub(crate) fn create_temporary_backup(file: &Path) -> io::Result<Replacement> {
    let new = Replacement::private(file)?;
    // A symbolic link is replaced, not followed. Following a link such as `latest` would overwrite
    // an older backup.
    if let Ok(to) = file.read_link() {
        output::print_to_stderr(&format!(
            "warning: the backup replaces the link {}; {} stays as it is",
            file.display(),
            to.display()
        ));
    }
    Ok(new)
}

/// Describes `store` for a message, as in "3 keys and 1 lease at revision 7".
pub(crate) fn describe_keys_and_leases(store: &Store) -> String {
    let [keys, leases] =
        [store.len(), store.leases().count()].map(|count| u64::try_from(count).unwrap_or(u64::MAX));
    let (keys, leases) = (count_with_noun(keys, "key"), count_with_noun(leases, "lease"));
    format!("{keys} and {leases} at revision {}", store.revision())
}

/// Whether `file` is a regular file that begins like a backup. A pipe is not inspected, because
/// reading would consume its data.
pub(crate) fn is_backup_file(file: &Path) -> bool {
    let mut head = [0; 8];
    file.is_file()
        && File::open(file).and_then(|mut it| it.read_exact(&mut head)).is_ok()
        && paxosd_core::backup::is_backup(&head)
}

/// Opens `file` for reading, or standard input if `file` is `-`.
pub(crate) fn open_file_or_stdin(file: &Path) -> Result<Box<dyn Read>, Failure> {
    if file == Path::new(STDIO_FILE_NAME) {
        return Ok(Box::new(BufReader::new(io::stdin())));
    }
    let opened = File::open(file);
    let opened = opened.map_err(|error| Failure::io(format!("open {}", file.display()), &error))?;
    Ok(Box::new(BufReader::new(opened)))
}

/// The failure for a backup that cannot be written because of `error`.
pub(crate) fn backup_write_failure(file: &Path, error: &io::Error) -> Failure {
    Failure::io(format!("write {}", file.display()), error)
}

/// The failure for a backup that cannot be used because of `error`.
pub(crate) fn unusable_backup_failure(file: &Path, error: &(dyn Error + 'static)) -> Failure {
    let message = format!("the backup {} cannot be used: {error}", file.display());
    let hint = if NewerFormat::is_cause_of(error) { NEWER_DATA_HINT } else { "use another backup" };
    Failure::new(Exit::Error, message).hint(hint)
}
