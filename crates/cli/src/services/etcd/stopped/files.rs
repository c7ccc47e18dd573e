//! Opens and locks the files of a member of etcd, without changing them.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Cursor, Read, Seek, SeekFrom};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use paxosd_etcd::stopped::{
    Damage, Directory, FileName, StoppedError, copy_live_database, wal_sequence_number,
};
use rustix::fs::{FlockOperation, fcntl_lock, flock};
use rustix::io::Errno;

use super::refusal;
use crate::output::exit::{Exit, Failure};

/// Where a member keeps its files.
pub(super) struct EtcdPaths {
    pub(super) data_dir: PathBuf,
    wal_dir: PathBuf,
}

/// The open database and WAL files of a member.
pub(super) struct EtcdFiles {
    paths: EtcdPaths,
    /// Each file is opened only once, because a process loses its `fcntl` lock on a file when it
    /// closes any descriptor of that file.
    open_files: BTreeMap<FileName, SharedFile>,
    /// The copy that stands in for the database while etcd may be running.
    database_copy: Option<Bytes>,
}

/// A file or a copy of a file.
pub(super) trait Content: Read + Seek {}

impl<T: Read + Seek> Content for T {}

/// An open file whose clones share the descriptor, but not the position. Seeking from the start
/// needs no system call.
#[derive(Clone)]
struct SharedFile {
    file: Arc<File>,
    position: u64,
}

impl EtcdPaths {
    pub(super) fn new(data_dir: &Path, wal_dir: Option<&Path>) -> Self {
        let wal_dir = wal_dir.map_or_else(|| data_dir.join("member/wal"), Path::to_owned);
        Self { data_dir: data_dir.to_owned(), wal_dir }
    }

    pub(super) fn of(&self, name: &FileName) -> PathBuf {
        match name {
            FileName::Database => self.data_dir.join("member/snap/db"),
            FileName::Snap(name) => self.data_dir.join("member/snap").join(name),
            FileName::Wal(name) => self.wal_dir.join(name),
            FileName::WalDirectory => self.wal_dir.clone(),
        }
    }

    fn open(&self, name: &FileName) -> Result<SharedFile, Failure> {
        SharedFile::open(&self.of(name)).map_err(|error| self.read_failure(name, error))
    }

    fn wal_files(&self) -> Result<Vec<FileName>, Failure> {
        let failure = |error| self.read_failure(&FileName::WalDirectory, error);
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.wal_dir).map_err(failure)? {
            let name = entry.map_err(failure)?.file_name().into_string().ok();
            names
                .extend(name.filter(|name| wal_sequence_number(name).is_some()).map(FileName::Wal));
        }
        Ok(names)
    }

    fn read_failure(&self, name: &FileName, error: io::Error) -> Failure {
        refusal(self, &StoppedError::File { file: name.clone(), damage: Damage::Io(error) })
    }

    fn lock_failure(&self, name: &FileName, error: Errno) -> Failure {
        let path = self.of(name);
        if error != Errno::WOULDBLOCK && error != Errno::ACCESS {
            return Failure::io(format!("lock {}", path.display()), &error.into());
        }
        let message = format!(
            "{} is in use: another process has locked {}",
            self.data_dir.display(),
            path.display()
        );
        Failure::new(Exit::Refused, message)
            .hint("stop etcd, and wait until its process has exited")
    }
}

impl EtcdFiles {
    /// Opens the files, and takes locks that conflict with etcd's locks: `flock` on the database,
    /// and `fcntl` locks on the WAL files.
    pub(super) fn lock(paths: EtcdPaths) -> Result<Self, Failure> {
        let database = paths.open(&FileName::Database)?;
        flock(&database.file, FlockOperation::NonBlockingLockExclusive)
            .map_err(|error| paths.lock_failure(&FileName::Database, error))?;
        let mut open_files = BTreeMap::from([(FileName::Database, database)]);
        for name in paths.wal_files()? {
            let wal = paths.open(&name)?;
            // A shared lock keeps etcd out, and does not require opening the file for writing.
            fcntl_lock(&wal.file, FlockOperation::NonBlockingLockShared)
                .map_err(|error| paths.lock_failure(&name, error))?;
            open_files.insert(name, wal);
        }
        Ok(Self { paths, open_files, database_copy: None })
    }

    /// Copies the database into memory, and then opens the WAL files. Takes no lock.
    pub(super) fn copy(paths: EtcdPaths) -> Result<Self, Failure> {
        let copy = copy_live_database(&paths.open(&FileName::Database)?);
        let database_copy = Some(copy.map_err(|error| refusal(&paths, &error))?.into());
        let mut open_files = BTreeMap::new();
        for name in paths.wal_files()? {
            let wal = paths.open(&name)?;
            open_files.insert(name, wal);
        }
        Ok(Self { paths, open_files, database_copy })
    }

    pub(super) const fn paths(&self) -> &EtcdPaths {
        &self.paths
    }
}

impl Directory for EtcdFiles {
    type File = Box<dyn Content>;

    fn wal_names(&self) -> Vec<String> {
        let wal_name = |name: &FileName| {
            if let FileName::Wal(name) = name { Some(name.clone()) } else { None }
        };
        self.open_files.keys().filter_map(wal_name).collect()
    }

    fn open(&self, name: &FileName) -> io::Result<Self::File> {
        Ok(match (name, &self.database_copy, self.open_files.get(name)) {
            (FileName::Database, Some(copy), _) => Box::new(Cursor::new(copy.clone())),
            (_, _, Some(file)) => Box::new(file.clone()),
            (_, _, None) => Box::new(SharedFile::open(&self.paths.of(name))?),
        })
    }

    fn is_live(&self) -> bool {
        self.database_copy.is_some()
    }
}

impl SharedFile {
    fn open(path: &Path) -> io::Result<Self> {
        Ok(Self { file: Arc::new(File::open(path)?), position: 0 })
    }
}

impl Read for SharedFile {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let length = self.file.read_at(buffer, self.position)?;
        self.position += u64::try_from(length).map_err(io::Error::other)?;
        Ok(length)
    }
}

impl Seek for SharedFile {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
            SeekFrom::End(distance) => self.file.metadata()?.len().checked_add_signed(distance),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}
