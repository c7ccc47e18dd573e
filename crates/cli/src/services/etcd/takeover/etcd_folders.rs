//! Finds the folders in which etcd keeps its files, and moves them aside at the end of a takeover.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use paxosd_core::takeover::EtcdFiles;
use paxosd_storage::directory_of;

use crate::output::exit::Failure;
use crate::services::etcd::{DataDir, Flags};

/// The extension of a folder that was moved aside. If a folder cannot be renamed, its files move
/// into a subfolder with this name instead.
const MOVED: &str = "before-paxosd";

/// The folders of etcd in one member's data directory, and in its `--wal-dir`.
pub(super) struct EtcdFolders {
    /// The value of `--wal-dir`, unless that names the default folder.
    pub(super) wal_dir: Option<PathBuf>,
    /// The folders `member/snap` and `member/wal`.
    in_data_dir: [PathBuf; 2],
    /// Whether the files are those of `etcdutl snapshot restore`, with which etcd has never run.
    is_restored: bool,
}

impl EtcdFolders {
    pub(super) fn of(flags: &Flags, dir: &DataDir) -> Self {
        let in_data_dir = ["member/snap", "member/wal"].map(|folder| dir.path().join(folder));
        Self {
            wal_dir: flags.path("wal-dir").filter(|path| !in_data_dir.contains(path)),
            in_data_dir,
            is_restored: dir.restored_snapshot.is_some(),
        }
    }

    /// Returns where the files are with which etcd has run.
    pub(super) fn state(&self) -> EtcdFiles {
        match (self.in_place().is_empty(), self.moved().is_empty()) {
            _ if self.is_restored => EtcdFiles::Absent,
            (true, true) => EtcdFiles::Absent,
            (false, true) => EtcdFiles::InPlace,
            (false, false) => EtcdFiles::PartlyMoved,
            (true, false) => EtcdFiles::Moved,
        }
    }

    /// Returns the folders in which etcd would find its files. An empty folder does not count,
    /// because a mount point stays when its files have been moved.
    pub(super) fn in_place(&self) -> Vec<&Path> {
        let has_files = |folder: &&PathBuf| match files_of_etcd(folder) {
            Ok(files) => !files.is_empty(),
            // A folder that cannot be listed may have files.
            Err(error) => error.kind() != ErrorKind::NotFound,
        };
        let folders = self.in_data_dir.iter().chain(&self.wal_dir);
        folders.filter(has_files).map(PathBuf::as_path).collect()
    }

    /// Returns the folders into which a takeover has moved etcd's files.
    pub(super) fn moved(&self) -> Vec<PathBuf> {
        let renamed = self.in_data_dir.iter().map(|folder| folder.with_extension(MOVED));
        let subfolders = self.in_data_dir.iter().chain(&self.wal_dir).map(|it| it.join(MOVED));
        renamed.chain(subfolders).filter(|folder| folder.exists()).collect()
    }

    /// Durably moves all files aside that are still in place.
    pub(super) fn move_aside(&self) -> Result<(), Failure> {
        for folder in self.in_place() {
            // `--wal-dir` stays, because it is often a mount point, or has other files too.
            let is_wal_dir = Some(folder) == self.wal_dir.as_deref();
            let moved = if is_wal_dir { move_files(folder) } else { move_folder(folder) };
            moved.map_err(|error| {
                Failure::io(format_args!("move {} aside", folder.display()), &error)
                    .hint("remove the cause, and start paxosd again to finish the takeover")
            })?;
        }
        Ok(())
    }
}

/// Renames `folder`. If it is a mount point, or in a lower layer of a container's image, moves its
/// files instead.
fn move_folder(folder: &Path) -> io::Result<()> {
    match fs::rename(folder, folder.with_extension(MOVED)) {
        Err(error)
            if matches!(error.kind(), ErrorKind::ResourceBusy | ErrorKind::CrossesDevices) =>
        {
            move_files(folder)
        }
        renamed => renamed.and_then(|()| sync_folder(directory_of(folder))),
    }
}

/// Moves etcd's files in `folder` into a subfolder.
fn move_files(folder: &Path) -> io::Result<()> {
    let subfolder = folder.join(MOVED);
    fs::create_dir_all(&subfolder)?;
    // The subfolder shows that the move has begun, so it must be durable before a file is missing.
    sync_folder(folder)?;
    for file in files_of_etcd(folder)? {
        fs::rename(folder.join(&file), subfolder.join(&file))?;
    }
    sync_folder(&subfolder)?;
    sync_folder(folder)
}

/// Returns the names of etcd's logs, snapshots and databases in `folder`.
fn files_of_etcd(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let name = PathBuf::from(entry?.file_name());
        let text = name.to_string_lossy();
        if text == "db" || [".wal", ".snap", ".snap.db"].iter().any(|end| text.ends_with(end)) {
            names.push(name);
        }
    }
    Ok(names)
}

/// Makes the creations, renames and deletions in `folder` durable.
pub(super) fn sync_folder(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}
