//! Checks that the disk lets a member finish a takeover and run its nodes.
//!
//! A cluster forms only when all members run. So a member must find a full or read-only disk before
//! the others move etcd's files aside.

use std::path::Path;

use bytesize::ByteSize;
use paxosd_config::Config;
use paxosd_storage::free_bytes;
use rustix::fs::{Access, AtFlags, CWD, accessat};

use crate::output::exit::{Exit, Failure};

/// How many journal segments must fit on the disk for a machine to take writes. Its acceptor and
/// its learner allocate segments in advance, and refuse writes unless a reserve stays free.
const SEGMENTS_MIN: u64 = 8;

/// Returns the free space that a machine needs for a store of `store_bytes`.
pub(super) const fn bytes_needed(store_bytes: u64, config: &Config) -> u64 {
    store_bytes + SEGMENTS_MIN * config.journal.segment_bytes
}

/// Fails unless the disk of `dir` has `needed` bytes free.
pub(super) fn check_free_space(dir: &Path, needed: u64) -> Result<(), Failure> {
    let free = free_bytes(dir);
    if free >= needed {
        return Ok(());
    }
    let (dir, needed, free) = (dir.display(), ByteSize(needed), ByteSize(free));
    let message = format!("the disk of {dir} has {free} free, but paxosd needs {needed}");
    Err(Failure::new(Exit::Refused, message)
        .hint("etcd's files stay beside paxosd's until you delete them; enlarge the disk"))
}

/// Fails unless this process may create and rename files in each of the `folders` that exists.
pub(super) fn check_writable<'p>(
    folders: impl IntoIterator<Item = &'p Path>,
) -> Result<(), Failure> {
    for folder in folders.into_iter().filter(|folder| folder.exists()) {
        accessat(CWD, folder, Access::WRITE_OK | Access::EXEC_OK, AtFlags::EACCESS).map_err(
            |error| {
                Failure::io(format_args!("write in {}", folder.display()), &error.into())
                    .hint("run paxosd as the user of etcd, and mount the directory writable")
            },
        )?;
    }
    Ok(())
}
