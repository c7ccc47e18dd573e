//! The files of a directory: their size, and their pages in the cache.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use anyhow::{Context, Result};
use rustix::fs::{Advice, fadvise};

/// Bytes of the files in `dir` and below it. What a server deletes meanwhile counts as empty.
pub(crate) fn bytes_in(dir: &Path) -> Result<u64> {
    bytes_at(dir).with_context(|| format!("look at {}", dir.display()))
}

fn bytes_at(path: &Path) -> io::Result<u64> {
    let bytes = fs::metadata(path).and_then(|found| {
        if !found.is_dir() {
            return Ok(found.len());
        }
        fs::read_dir(path)?.map(|entry| bytes_at(&entry?.path())).sum()
    });
    match bytes {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
        bytes => bytes,
    }
}

/// Removes the files in `dir` and below it from the page cache. No process may use them.
pub(crate) fn drop_from_cache(dir: &Path) -> Result<()> {
    drop_at(dir).with_context(|| format!("drop {} from the cache", dir.display()))
}

fn drop_at(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return fs::read_dir(path)?.try_for_each(|entry| drop_at(&entry?.path()));
    }
    let file = File::open(path)?;
    // The kernel keeps pages that it has not written yet.
    file.sync_data()?;
    Ok(fadvise(&file, 0, None, Advice::DontNeed)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_as_large_as_the_files_in_it_and_below() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("a"), [0; 10]).unwrap();
        fs::create_dir(dir.path().join("below")).unwrap();
        fs::write(dir.path().join("below/b"), [0; 5]).unwrap();
        assert_eq!(bytes_in(dir.path()).unwrap(), 15);
        assert_eq!(bytes_in(&dir.path().join("none")).unwrap(), 0);
    }
}
