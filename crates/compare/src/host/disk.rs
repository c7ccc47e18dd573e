//! How much a directory holds.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::Path;

use anyhow::{Context, Result};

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
