//! A real file system in a file, which can hang, turn read-only or lose its power.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Shuts ext4 down without flushing its log: `EXT4_IOC_SHUTDOWN` with `NOLOGFLUSH`.
const SHUT_DOWN: &str = "import fcntl, os, struct, sys; \
    fcntl.ioctl(os.open(sys.argv[1], os.O_RDONLY), 0x8004587D, struct.pack('I', 2))";

/// It stays mounted until it is dropped.
pub(crate) struct LoopDisk {
    pub(crate) path: PathBuf,
    is_frozen: bool,
}

impl LoopDisk {
    /// Mounts a new file system of this `kind`.
    pub(crate) fn mount(at: &Path, kind: &str, mib: u64) -> Self {
        let image = at.with_extension("image");
        fs::create_dir_all(at).unwrap();
        File::create(&image).unwrap().set_len(mib << 20).unwrap();
        run(Command::new(format!("mkfs.{kind}")).arg("-q").arg(&image));
        attach(at);
        Self { path: at.to_owned(), is_frozen: false }
    }

    /// Lets all writes wait, or go on.
    pub(crate) fn set_frozen(&mut self, is_frozen: bool) {
        run(Command::new("fsfreeze").arg(if is_frozen { "-f" } else { "-u" }).arg(&self.path));
        self.is_frozen = is_frozen;
    }

    /// Does what ext4 does after an error, although files are open for writing.
    pub(crate) fn make_read_only(&self) {
        run(Command::new("mount").args(["-o", "remount,abort"]).arg(&self.path));
    }

    /// Loses all that was not synced.
    pub(crate) fn cut_power(&self) {
        run(Command::new("python3").args(["-c", SHUT_DOWN]).arg(&self.path));
    }

    /// Mounts it again. No process may use it.
    pub(crate) fn remount(&self) {
        run(Command::new("umount").arg(&self.path));
        attach(&self.path);
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        if self.is_frozen {
            self.set_frozen(false);
        }
        // Lazily, because a process that is being killed may still hold it.
        Command::new("umount").arg("-l").arg(&self.path).status().ok();
        fs::remove_file(self.path.with_extension("image")).ok();
    }
}

fn attach(at: &Path) {
    run(Command::new("mount").args(["-o", "loop"]).arg(at.with_extension("image")).arg(at));
}

fn run(command: &mut Command) {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
}
