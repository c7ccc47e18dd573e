//! Changes files and directories so that a crash leaves either the old state or the new one.
//!
//! A file is replaced in four steps: write the new contents under a temporary name, sync the file,
//! rename it, and sync the directory. Without the first sync, a crash could leave the final name on
//! incomplete contents. Without the second, a crash could undo the rename.

use std::ffi::OsStr;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind::{InvalidInput, PermissionDenied, ResourceBusy, Unsupported};
use std::io::{self, Write as _};
use std::iter::successors;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use uuid::Uuid;

use super::DiskError;

/// Part of the name `TARGET.new-RANDOM.part`, which a temporary file gets in a directory that other
/// processes may write. `RANDOM` has eight hexadecimal digits, so it can look like a date. Without
/// this infix, the file of another backup with a date in its name could be mistaken for a temporary
/// file of `TARGET`.
const TEMPORARY_INFIX: &str = ".new-";
/// The end of the name of a temporary file.
const TEMPORARY_SUFFIX: &str = ".part";

/// The longest file name on most file systems, in bytes.
const FILE_NAME_BYTES_MAX: usize = 255;

/// The longest chain of symbolic links that Linux follows.
const SYMLINK_DEPTH_MAX: usize = 40;

/// The new contents of a file, kept under a temporary name until they are complete.
///
/// Write to `file`, and then call either `finish`, or `sync` and `TemporaryName::rename`. Dropping
/// the value earlier deletes the temporary file, so that a failed write on a full disk frees its
/// space.
#[derive(Debug)]
pub struct Replacement {
    /// The temporary file. To read the contents back, use this handle: on SMB, its lock blocks
    /// other handles.
    pub file: File,
    /// The file's temporary and final paths. Dropping this deletes the temporary file.
    name: TemporaryName,
}

/// A synced temporary file that is ready to be renamed. Dropping it deletes the file.
///
/// Only `Replacement::sync` returns this type, so a caller cannot rename before syncing.
#[derive(Debug)]
pub struct TemporaryName {
    /// The temporary path. Empty after the rename, so that `drop` deletes nothing.
    path: PathBuf,
    /// The final path, to which the temporary file is renamed.
    target: PathBuf,
}

impl Replacement {
    /// Begins a replacement for `target` at the path `temporary`. The caller must ensure that no
    /// other process writes the same path.
    ///
    /// # Errors
    /// When the temporary file cannot be created.
    pub fn begin(target: &Path, temporary: &Path) -> io::Result<Self> {
        Self::create(target, temporary.into(), 0o666)
    }

    /// Begins a replacement for `target` that only the file's owner can read.
    ///
    /// # Errors
    /// When the temporary file cannot be created, another process is replacing `target`, or
    /// [`check`](Self::check) fails.
    pub fn private(target: &Path) -> io::Result<Self> {
        Self::check(target)?;
        Self::create_with_random_name(target, 0o600)
    }

    /// Checks that `target` is missing or a regular file, and so may be replaced by a rename.
    ///
    /// # Errors
    /// When `target` is a directory, or a special file such as `/dev/null` or `/dev/stdout`.
    pub fn check(target: &Path) -> io::Result<()> {
        let follow = |link: &PathBuf| Some(directory_of(link).join(link.read_link().ok()?));
        let mut links = successors(Some(target.to_owned()), follow).take(SYMLINK_DEPTH_MAX);
        // `/dev/stdout` links into `/proc/PID/fd`. It looks like a regular file when the output is
        // redirected to one, but a rename would replace the link itself.
        let is_descriptor = links.any(|link| {
            directory_of(&link)
                .canonicalize()
                .is_ok_and(|dir| dir.starts_with("/proc") && dir.ends_with("fd"))
        });
        if is_descriptor || target.metadata().is_ok_and(|it| !it.is_file()) {
            return Err(io::Error::new(InvalidInput, "it exists, and is not a regular file"));
        }
        Ok(())
    }

    /// The path of the temporary file.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.name.path
    }

    /// Syncs the contents and closes the file, because some network shares cannot rename an open
    /// file.
    ///
    /// # Errors
    /// When the disk fails, or is full. The target is unchanged.
    pub fn sync(self) -> io::Result<TemporaryName> {
        self.file.sync_all()?;
        Ok(self.name)
    }

    /// Syncs the file, renames it to the target, and syncs the directory if possible. Meant for
    /// directories that the user has chosen, where a directory sync may be unavailable.
    ///
    /// # Errors
    /// When the disk fails, or is full.
    pub fn finish(self) -> io::Result<()> {
        let target = self.name.target.clone();
        self.sync()?.rename()?;
        match File::open(directory_of(&target)).and_then(|dir| dir.sync_all()) {
            // The directory is writable but not readable, or the file system cannot sync
            // directories. Sync the file instead: most file systems then persist its name too.
            Err(error) if matches!(error.kind(), PermissionDenied | InvalidInput | Unsupported) => {
                File::options().write(true).open(&target)?.sync_all()
            }
            synced => synced,
        }
    }

    /// Begins a replacement in a directory that other processes may write too. The temporary file
    /// gets a random name and a lock, so that concurrent writers cannot mix their contents.
    fn create_with_random_name(target: &Path, mode: u32) -> io::Result<Self> {
        let dir = directory_of(target);
        let name = target.file_name().unwrap_or_default().as_bytes();
        let suffix =
            format!("{TEMPORARY_INFIX}{:08x}{TEMPORARY_SUFFIX}", Uuid::new_v4().as_fields().0);
        let name = truncate_name(name, FILE_NAME_BYTES_MAX - suffix.len());
        remove_stale_temporaries(dir, name)?;
        let path = dir.join(OsStr::from_bytes(&[name, suffix.as_bytes()].concat()));
        let new = Self::create(target, path, mode)?;
        // The lock shows other processes that this temporary file is in use. If locking fails,
        // another process may delete the file as stale. That is safe, because our rename then
        // fails.
        drop(new.file.try_lock());
        Ok(new)
    }

    /// Creates the temporary file `path` with the permissions `mode`, as a replacement for
    /// `target`.
    fn create(target: &Path, path: PathBuf, mode: u32) -> io::Result<Self> {
        // Do not reuse a file left by a crash. It may have other permissions, or be a hard link to
        // a snapshot, which writing would destroy.
        remove(&path)?;
        let file =
            File::options().read(true).write(true).create_new(true).mode(mode).open(&path)?;
        Ok(Self { file, name: TemporaryName { path, target: target.into() } })
    }
}

impl TemporaryName {
    /// Renames the temporary file to the target. The rename is durable only after the caller has
    /// synced the target's directory.
    ///
    /// # Errors
    /// When the disk fails, or is full.
    pub fn rename(mut self) -> io::Result<()> {
        fs::rename(&self.path, &self.target)?;
        self.path.clear();
        Ok(())
    }
}

impl Drop for TemporaryName {
    fn drop(&mut self) {
        if !self.path.as_os_str().is_empty() {
            // If this fails, the next replacement of the same target removes the file.
            drop(fs::remove_file(&self.path));
        }
    }
}

/// Durably replaces the file `name` in `dir` with the concatenation of `parts`. The temporary name
/// is fixed, so the caller must be the only writer of `dir`.
pub(super) fn replace(dir: &Path, name: &str, parts: &[&[u8]]) -> Result<(), DiskError> {
    let temporary = temporary_path(dir, name);
    replace_with(&dir.join(name), |target| Replacement::begin(target, &temporary), parts)
}

/// Reserves `bytes` of disk space for the next [`replace`] of the file `name` in `dir`, so that it
/// succeeds on a full disk. The reservation is a placeholder under the temporary name, which
/// `replace` deletes just before it writes. A failure leaves an earlier reservation in place.
pub(super) fn reserve_replacement(dir: &Path, name: &str, bytes: usize) -> Result<(), DiskError> {
    let path = temporary_path(dir, name);
    let extend = || {
        let mut placeholder = File::options().append(true).create(true).open(&path)?;
        let reserved = usize::try_from(placeholder.metadata()?.len()).unwrap_or(usize::MAX);
        placeholder.write_all(&vec![0; bytes.saturating_sub(reserved)])
    };
    let bytes = u64::try_from(bytes).unwrap_or(u64::MAX);
    extend().map_err(DiskError::io_needing_space("reserve", &path, bytes))
}

/// Returns the path under which [`replace`] writes the file `name` in `dir`.
fn temporary_path(dir: &Path, name: &str) -> PathBuf {
    dir.join(format!("{name}.tmp"))
}

/// Durably replaces the file at `path` with `bytes`, creating its directory if necessary. Safe to
/// use when other processes may write the same file.
///
/// # Errors
/// When the disk fails or is full, or another process is writing the file.
pub fn replace_file(path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
    let path = std::path::absolute(path).map_err(DiskError::io("find", path))?;
    make_directory(directory_of(&path))?;
    replace_with(&path, |target| Replacement::create_with_random_name(target, 0o666), &[bytes])
}

/// Writes `parts` to the temporary file that `begin` creates, and durably renames it to `target`.
fn replace_with(
    target: &Path,
    begin: impl FnOnce(&Path) -> io::Result<Replacement>,
    parts: &[&[u8]],
) -> Result<(), DiskError> {
    let bytes = parts.iter().map(|part| u64::try_from(part.len()).unwrap_or(u64::MAX)).sum();
    let writing = |act| DiskError::io_needing_space(act, target, bytes);
    let mut new = begin(target).map_err(writing("create"))?;
    parts.iter().try_for_each(|part| new.file.write_all(part)).map_err(writing("write"))?;
    new.sync().map_err(writing("sync"))?.rename().map_err(writing("rename"))?;
    sync_directory(directory_of(target))
}

/// Replaces the file at `path`, which the user has chosen, with one that contains `bytes` and that
/// only its owner can read.
///
/// # Errors
/// When the disk fails or is full, or `path` is not a regular file.
pub fn replace_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut new = Replacement::private(path)?;
    new.file.write_all(bytes)?;
    new.finish()
}

/// Takes all permissions for `path` from the users outside its group. Does nothing if `path` is
/// missing, or belongs to another user, as a mount point may.
pub fn deny_other_users(path: &Path) {
    if let Ok(metadata) = path.metadata() {
        fs::set_permissions(path, fs::Permissions::from_mode(metadata.mode() & !0o007)).ok();
    }
}

/// Keeps the secrets in and below `dir` out of Git, unless `dir` has its own rules.
///
/// # Errors
/// When the disk fails or is full.
pub fn ignore_secrets_in_git(dir: &Path) -> io::Result<()> {
    const RULES: &str =
        "# Secrets of paxosd.\n*.key\n*-key.pem\n*.proof\n*.tickets\n*.token\ntoken\n";
    let file = dir.join(".gitignore");
    if file.exists() { Ok(()) } else { replace_private(&file, RULES.as_bytes()) }
}

/// Durably creates the directory `path` and its missing parents. Does nothing if `path` exists.
pub(super) fn make_directory(path: &Path) -> Result<(), DiskError> {
    let Some(parent) = path.parent().filter(|_| !path.exists()) else { return Ok(()) };
    make_directory(parent)?;
    fs::create_dir(path).map_err(DiskError::io_needing_space("create the directory", path, 0))?;
    sync_directory(parent)
}

/// Syncs the directory `dir`, which makes earlier creations, renames and deletions in it durable.
pub(super) fn sync_directory(dir: &Path) -> Result<(), DiskError> {
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(DiskError::io("sync the directory", dir))
}

/// Makes `to` a hard link to `from`, or a synced copy if linking fails. Replaces an existing `to`.
/// The caller must sync the directory of `to`.
pub(super) fn link_or_copy(from: &Path, to: &Path) -> io::Result<()> {
    remove(to)?;
    if fs::hard_link(from, to).is_ok() {
        return Ok(());
    }
    let mut from = File::open(from)?;
    let mut new = Replacement::create(to, to.with_extension("tmp"), from.metadata()?.mode())?;
    io::copy(&mut from, &mut new.file)?;
    new.sync()?.rename()
}

/// Removes a file, if it exists.
pub(super) fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Truncates `name` to at most `bytes` bytes without splitting a character, because some file
/// systems accept only valid UTF-8 names.
fn truncate_name(name: &[u8], bytes: usize) -> &[u8] {
    let is_boundary =
        |end: &usize| str::from_utf8(name).map_or(true, |text| text.is_char_boundary(*end));
    name.get(..(0..=bytes).rfind(is_boundary).unwrap_or(0)).unwrap_or(name)
}

/// Removes the temporary files that dead processes have left for the target `name` in `dir`, as far
/// as the permissions allow.
///
/// Fails if a running process holds the lock on such a file. Deleting that file instead would be
/// harmful: if each backup deleted the file of the previous one, overlapping backups might never
/// finish.
fn remove_stale_temporaries(dir: &Path, name: &[u8]) -> io::Result<()> {
    let is_random = |digits: &[u8]| digits.len() == 8 && digits.iter().all(u8::is_ascii_hexdigit);
    let is_locked = |file: File| matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        let file_name = entry.file_name();
        let suffix = file_name.as_encoded_bytes().strip_prefix(name);
        let Some(middle) =
            suffix.and_then(|suffix| suffix.strip_suffix(TEMPORARY_SUFFIX.as_bytes()))
        else {
            continue;
        };
        // `middle` is empty for the temporary files of earlier releases, which were named
        // `TARGET.part`.
        if middle.is_empty()
            || middle.strip_prefix(TEMPORARY_INFIX.as_bytes()).is_some_and(is_random)
        {
            let path = entry.path();
            match path.is_file().then(|| File::open(&path).map(is_locked)) {
                Some(Ok(true)) => {
                    return Err(io::Error::new(ResourceBusy, "another process is writing it"));
                }
                // The file belongs to another user, whose process may still be writing it.
                Some(Err(error)) if error.kind() == PermissionDenied => {}
                Some(_) | None => drop(fs::remove_file(path)),
            }
        }
    }
    Ok(())
}

/// Returns the directory that contains `file`, which is `.` for a bare file name.
#[must_use]
pub fn directory_of(file: &Path) -> &Path {
    file.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

#[cfg(test)]
mod tests {
    use std::os::fd::AsRawFd as _;
    use std::os::unix::fs::symlink;
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn the_old_file_stays_until_the_new_one_is_finished() {
        let dir = tempfile::tempdir().unwrap();
        let (target, other) = (dir.path().join("a.backup"), dir.path().join("other"));
        fs::write(&target, "old").unwrap();
        fs::write(&other, "other").unwrap();
        drop(Replacement::private(&target).unwrap());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);

        symlink(&other, dir.path().join("a.backup.part")).unwrap();
        let mut new = Replacement::private(&target).unwrap();
        new.file.write_all(b"new").unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"old");
        new.finish().unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"new");
        assert_eq!(fs::metadata(&target).unwrap().mode() & 0o077, 0);
        assert_eq!(fs::read(&other).unwrap(), b"other");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 2);
    }

    #[test]
    fn a_writer_without_its_lock_neither_renames_nor_deletes_the_file_of_the_next_one() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("a.backup");
        fs::write(&target, "old").unwrap();
        let neighbour = Replacement::private(&dir.path().join("a.backup.20270103")).unwrap();
        let earlier = Replacement::private(&target).unwrap().sync().unwrap();
        let mut later = Replacement::private(&target).unwrap();

        earlier.rename().unwrap_err();
        neighbour.finish().unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"old");
        later.file.write_all(b"new").unwrap();
        later.finish().unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"new");
    }

    #[test]
    fn the_unfinished_file_of_a_backup_with_a_date_stays() {
        let dir = tempfile::tempdir().unwrap();
        let of_older_release = dir.path().join("a.20270103.part");
        fs::write(&of_older_release, "half").unwrap();
        Replacement::private(&dir.path().join("a")).unwrap().finish().unwrap();
        assert!(of_older_release.exists());
    }

    #[test]
    fn a_writer_keeps_its_file_while_it_lives() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("shared");
        let mut earlier = Replacement::private(&target).unwrap();
        earlier.file.write_all(b"earlier").unwrap();

        assert_eq!(Replacement::private(&target).unwrap_err().kind(), ResourceBusy);
        replace_file(&target, b"later").unwrap_err();

        earlier.finish().unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"earlier");
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_writer_keeps_a_file_that_the_next_one_may_not_open() {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o777)).unwrap();
        let target = dir.path().join("shared");
        let earlier = Replacement::private(&target).unwrap();
        earlier.file.set_permissions(fs::Permissions::from_mode(0o000)).unwrap();
        let later = std::thread::spawn(move || {
            // Root may open any file.
            if rustix::process::geteuid().is_root() {
                rustix::thread::set_thread_uid(rustix::process::Uid::from_raw(65534)).unwrap();
            }
            replace_private(&target, b"later")
        });
        later.join().unwrap().unwrap();
        earlier.finish().unwrap();
    }

    #[test]
    fn a_shortened_name_has_whole_characters() {
        let dir = tempfile::tempdir().unwrap();
        for start in ["", "a"] {
            let target = dir.path().join(format!("{start}{}", "é".repeat(127)));
            assert!(Replacement::private(&target).unwrap().path().to_str().is_some());
        }
    }

    #[test]
    fn a_file_can_have_the_longest_name() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("a".repeat(FILE_NAME_BYTES_MAX));
        replace_private(&target, b"new").unwrap();
        assert_eq!(fs::read(&target).unwrap(), b"new");
    }

    #[test]
    fn only_a_regular_file_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let redirected = tempfile::tempfile().unwrap();
        let [socket, stdout, link] = ["socket", "stdout", "link"].map(|name| dir.path().join(name));
        UnixListener::bind(&socket).unwrap();
        symlink(format!("/proc/self/fd/{}", redirected.as_raw_fd()), &stdout).unwrap();
        symlink("stdout", &link).unwrap();
        for target in [socket, stdout, link] {
            let error = Replacement::private(&target).unwrap_err();
            assert!(error.to_string().contains("not a regular file"), "{error}");
        }
    }

    #[test]
    fn a_failed_replacement_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("taken")).unwrap();
        replace(dir.path(), "taken", &[b"new"]).unwrap_err();
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
