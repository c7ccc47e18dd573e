//! The folder `names` in a learner's directory, which holds the runs of the index of event names.
//!
//! The files are never synced. A crash can damage them, but each block has a checksum, and a
//! damaged run is built again from the log.

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use paxosd_core::name_index::{Run, RunFile};
use paxosd_core::types::{EpochDigest, Index};

use super::durable::sync_directory;
use super::free_bytes;

pub(super) const FOLDER: &str = "names";

/// The name under which a run is written, until it is complete.
const DRAFT_FILE: &str = "draft.tmp";

const WRITE_BUFFER_BYTES: usize = 256 << 10;

/// The files of one learner's index of names.
#[derive(Debug, Clone)]
pub struct NameFiles {
    /// The learner's directory.
    directory: PathBuf,
    folder: PathBuf,
}

/// The open file of a run.
#[derive(Debug)]
pub struct NameFile(File);

impl NameFiles {
    /// Returns the files in the learner's `directory`. The folder is created with the first run.
    #[must_use]
    pub fn in_directory(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), folder: directory.join(FOLDER) }
    }

    /// Returns the runs that belong to `history`, and deletes all other files.
    #[must_use]
    pub fn load(&self, history: EpochDigest) -> Vec<Run> {
        let mut runs = Vec::new();
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            let path = entry.path();
            match File::open(&path).and_then(|file| Run::read(&NameFile(file), history)) {
                Ok(run) if self.path_of(&run.range()) == path => runs.push(run),
                Ok(_) | Err(_) => delete_file(&path),
            }
        }
        runs
    }

    /// Opens the file of `run`.
    ///
    /// # Errors
    /// When the file is missing, or the disk fails.
    pub fn open(&self, run: &Run) -> io::Result<NameFile> {
        File::open(self.path_of(&run.range())).map(NameFile)
    }

    /// Stores the run that `write` produces. Only one run may be written at a time.
    ///
    /// # Errors
    /// When `write` or the disk fails. No file is left then.
    pub fn create(
        &self,
        write: impl FnOnce(BufWriter<File>) -> io::Result<Run>,
    ) -> io::Result<Run> {
        // Do not create the learner's directory again, if someone has moved it away.
        match fs::create_dir(&self.folder) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            Ok(()) | Err(_) => {}
        }
        let draft = self.folder.join(DRAFT_FILE);
        let file = File::create(&draft)?;
        write(BufWriter::with_capacity(WRITE_BUFFER_BYTES, file))
            .and_then(|run| fs::rename(&draft, self.path_of(&run.range())).map(|()| run))
            .inspect_err(|_| delete_file(&draft))
    }

    /// Deletes the file of `run`.
    pub fn delete(&self, run: &Run) {
        delete_file(&self.path_of(&run.range()));
    }

    /// Deletes all runs, so that they do not return after a crash.
    ///
    /// # Errors
    /// When the disk fails.
    pub fn clear(&self) -> io::Result<()> {
        match fs::remove_dir_all(&self.folder) {
            Ok(()) => sync_directory(&self.directory).map_err(io::Error::other),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Returns how many bytes are free on the disk.
    #[must_use]
    pub fn free_bytes(&self) -> u64 {
        free_bytes(&self.directory)
    }

    fn path_of(&self, range: &Range<Index>) -> PathBuf {
        self.folder.join(format!(
            "{:020}-{:020}.run",
            range.start.get(),
            range.end.previous().get()
        ))
    }
}

impl RunFile for NameFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn read_into(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }
}

/// Deletes a file. If that fails, the file only takes space until the next start deletes it.
fn delete_file(path: &Path) {
    if let Err(error) = fs::remove_file(path) {
        tracing::debug!(%error, path = %path.display(), "cannot delete a file of the index");
    }
}
