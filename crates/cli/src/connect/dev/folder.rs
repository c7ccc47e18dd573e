//! The directory of a local cluster: its files, and its lock.

use std::fs::{self, File, TryLockError};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use paxosd_config::{Config, Env};
use serde_yaml::Value;

use crate::args::DEFAULT_DEV_DATA_DIR;
use crate::output::exit::{Exit, Failure};

/// The subdirectories that `paxosd dev` uses itself. No node may have one of these names.
const RESERVED_DIRS: [&str; 3] = [LOGS_DIR, RUN_DIR, TLS_DIR];

const LOGS_DIR: &str = "logs";
/// The subdirectory for the process id files and the control socket.
const RUN_DIR: &str = "run";
/// The certificates of `paxosd dev --tls`.
pub(crate) const TLS_DIR: &str = "tls";

/// How long `paxosd dev` may take to exit after its last reply.
const SUPERVISOR_EXIT_TIMEOUT: Duration = Duration::from_secs(2);

/// How many lines of a node's log are shown when the node exits unexpectedly.
const LOG_TAIL_LINES: usize = 5;

/// How much of the end of a log is searched for its last lines, in bytes.
const LOG_TAIL_BYTES: u64 = 8 << 10;

/// The comment at the top of the generated configuration.
const CONFIG_HEADER: &str = "\
# The nodes of this local cluster read this file, and follow its changes while they run.
# Once you have edited it, `paxosd dev` keeps it. Delete it to have it written anew.
";

/// Checks that no node of `config` has the name of a directory that `paxosd dev` uses itself.
pub(crate) fn check_no_reserved_node_names(config: &Config) -> Result<(), Failure> {
    let Some(name) = RESERVED_DIRS.into_iter().find(|name| config.named(name).is_some()) else {
        return Ok(());
    };
    let message =
        format!("a node cannot be called {name}: `paxosd dev` uses that directory itself");
    Err(Failure::new(Exit::Refused, message).hint("give it another name"))
}

/// The directory that `--data` names.
///
/// ```text
/// DIR/cluster.dev.yaml     the configuration of the nodes
/// DIR/NAME/                the data of a node
/// DIR/logs/NAME.log        its log
/// DIR/run/NAME.pid         its process id
/// DIR/run/dev.pid          the process id of `paxosd dev`, which locks this file
/// DIR/run/dev.sock         the socket for commands from other terminals
/// DIR/run/generated.yaml   the configuration before the user's edits
/// ```
#[derive(Debug, Clone)]
pub(crate) struct DevFolder {
    dir: PathBuf,
    /// The path as the user wrote it, for messages.
    path_as_given: PathBuf,
}

/// The lock on a `DevFolder`. It is released when this value is dropped.
#[derive(Debug)]
pub(crate) struct FolderLock(File);

impl Drop for FolderLock {
    fn drop(&mut self) {
        // Clear the pid from the lock file, because the system may reuse it for another process.
        drop(self.0.set_len(0));
    }
}

impl DevFolder {
    /// The folder at the path `given`. It does not have to exist yet.
    pub(crate) fn at(given: &Path) -> Result<Self, Failure> {
        let dir = std::path::absolute(given)
            .map_err(|error| Failure::io(format_args!("find {}", given.display()), &error))?;
        Ok(Self { dir, path_as_given: given.to_owned() })
    }

    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The directory as the user wrote it.
    pub(crate) fn display_path(&self) -> String {
        self.path_as_given.display().to_string()
    }

    /// Returns the log directory for a message, based on the path as the user wrote it.
    pub(crate) fn display_logs_path(&self) -> String {
        self.path_as_given.join(LOGS_DIR).display().to_string()
    }

    /// Returns the `--data` option that selects this folder, with a leading space. It is empty for
    /// the default folder.
    pub(crate) fn data_option_suffix(&self) -> String {
        if self.path_as_given == Path::new(DEFAULT_DEV_DATA_DIR) {
            return String::new();
        }
        format!(" --data {}", self.path_as_given.display())
    }

    pub(crate) fn config_file(&self) -> PathBuf {
        self.dir.join("cluster.dev.yaml")
    }

    pub(crate) fn log_file(&self, node: &str) -> PathBuf {
        self.dir.join(LOGS_DIR).join(format!("{node}.log"))
    }

    pub(crate) fn pid_file(&self, node: &str) -> PathBuf {
        self.run_dir().join(format!("{node}.pid"))
    }

    pub(crate) fn run_dir(&self) -> PathBuf {
        self.dir.join(RUN_DIR)
    }

    fn lock_file(&self) -> PathBuf {
        self.run_dir().join("dev.pid")
    }

    /// Creates the directories and locks the folder for this process.
    ///
    /// # Errors
    /// When another process has the lock, or the disk fails.
    pub(crate) fn create_and_lock(&self) -> Result<FolderLock, Failure> {
        for dir in RESERVED_DIRS.map(|name| self.dir.join(name)) {
            fs::create_dir_all(&dir)
                .map_err(|error| Failure::io(format_args!("make {}", dir.display()), &error))?;
        }
        let path = self.lock_file();
        let failure = |error| Failure::io(format_args!("lock {}", path.display()), &error);
        let mut file = File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&path)
            .map_err(failure)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::Error(error)) => return Err(failure(error)),
            Err(TryLockError::WouldBlock) => {
                let mut pid = String::new();
                // The other process may not have written its id yet. In that case the message omits
                // the id.
                let pid = match file.read_to_string(&mut pid) {
                    Ok(length) if length > 0 => format!(" (pid {})", pid.trim()),
                    Ok(_) | Err(_) => String::new(),
                };
                let message = format!("another `paxosd dev`{pid} runs in {}", self.display_path());
                let hint = format!(
                    "stop it with `paxosd dev stop{}`, or choose another directory with --data",
                    self.data_option_suffix()
                );
                return Err(Failure::new(Exit::Refused, message).hint(hint));
            }
        }
        file.set_len(0)
            .and_then(|()| writeln!(file, "{}", std::process::id()))
            .map_err(|error| Failure::io(format_args!("write {}", path.display()), &error))?;
        Ok(FolderLock(file))
    }

    /// Waits until the lock is free. This takes only a moment after a cluster has stopped.
    pub(crate) fn wait_until_unlocked(&self) -> Result<(), Failure> {
        let path = self.lock_file();
        let started = Instant::now();
        while started.elapsed() < SUPERVISOR_EXIT_TIMEOUT {
            let Ok(file) = File::open(&path) else { return Ok(()) };
            if file.try_lock_shared().is_ok() {
                return Ok(());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        let message = format!(
            "`paxosd dev` in {} stopped its nodes, but has not ended yet",
            self.display_path()
        );
        Err(Failure::new(Exit::Error, message))
    }

    /// Returns the configuration that the nodes read, if the user has edited it. `generated` is the
    /// one that they would get otherwise.
    ///
    /// # Errors
    /// When the edited file is invalid, or `generated` has changed too since the edit.
    pub(crate) fn edited_config(&self, generated: &Config) -> Result<Option<Config>, Failure> {
        let path = self.config_file();
        if !path.exists() {
            return Ok(None);
        }
        let hint = format!("delete {} to have it written anew, without your edits", path.display());
        let load = |path: &Path| Config::load(path, &Env::new());
        let live = load(&path).map_err(|errors| Failure::from(errors).hint(&hint))?;
        let new_text = self.text_of(generated)?;
        // Version 0.5.0 named no node key, and let anybody change the members. That is no edit.
        let mut compared = live.clone();
        if live.api.node_key_file.is_empty() && !self.generated_file().exists() {
            compared.api.node_key_file.clone_from(&generated.api.node_key_file);
            compared.api.admin_calls = generated.api.admin_calls;
        }
        let live_text = self.text_of(&compared)?;
        // Version 0.5.0 has kept no copy, and wrote its own newest format.
        let old = load(&self.generated_file()).unwrap_or_else(|_| {
            let mut old = generated.clone();
            old.cluster.format_max = live.cluster.format_max;
            old
        });
        let old_text = self.text_of(&old)?;
        if live_text == old_text || live_text == new_text {
            return Ok(None);
        }
        if old_text != new_text {
            let message = format!(
                "{} was edited, and the file or the options from which it was written have changed",
                path.display()
            );
            return Err(Failure::new(Exit::Refused, message).hint(hint));
        }
        Ok(Some(live))
    }

    /// Writes the configuration that the nodes read, and a copy that shows later edits.
    pub(crate) fn write_config(&self, config: &Config) -> Result<(), Failure> {
        let text = CONFIG_HEADER.to_owned() + &self.text_of(config)?;
        [self.config_file(), self.generated_file()].iter().try_for_each(|path| {
            fs::write(path, &text)
                .map_err(|error| Failure::io(format_args!("write {}", path.display()), &error))
        })
    }

    fn generated_file(&self) -> PathBuf {
        self.run_dir().join("generated.yaml")
    }

    fn text_of(&self, config: &Config) -> Result<String, Failure> {
        let unwritable = |error: serde_yaml::Error| {
            let path = self.config_file();
            Failure::new(Exit::Error, format!("cannot write {}: {error}", path.display()))
        };
        let mut document = serde_yaml::to_value(config).map_err(unwritable)?;
        if let Value::Mapping(settings) = &mut document {
            // Leave out unset settings, because the nodes reject a key with a null value.
            settings.retain(|_, value| !value.is_null());
        }
        serde_yaml::to_string(&document).map_err(unwritable)
    }

    /// Returns the last lines that the log of `node` has after the byte offset `start`. The result
    /// is empty if there is no log.
    pub(crate) fn log_tail(&self, node: &str, start: u64) -> Vec<String> {
        let tail = || {
            let mut file = File::open(self.log_file(node)).ok()?;
            let length = file.metadata().ok()?.len();
            // The log may have been truncated since `start` was recorded.
            let start = if start <= length { start } else { 0 };
            file.seek(SeekFrom::Start(length.saturating_sub(LOG_TAIL_BYTES).max(start))).ok()?;
            let mut bytes = Vec::new();
            file.take(LOG_TAIL_BYTES).read_to_end(&mut bytes).ok()?;
            Some(String::from_utf8_lossy(&bytes).into_owned())
        };
        let tail = tail().unwrap_or_default();
        let lines: Vec<&str> = tail.lines().collect();
        let from = lines.len().saturating_sub(LOG_TAIL_LINES);
        lines.into_iter().skip(from).map(str::to_owned).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_has_one_holder_and_names_it() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DevFolder::at(dir.path()).unwrap();
        let claim = folder.create_and_lock().unwrap();
        let failure = folder.create_and_lock().unwrap_err();
        assert_eq!(failure.exit, Exit::Refused);
        assert!(failure.message.contains(&format!("(pid {})", std::process::id())), "{failure}");
        assert!(failure.hint.unwrap().contains("paxosd dev stop --data "));
        drop(claim);
        folder.wait_until_unlocked().unwrap();
        drop(folder.create_and_lock().unwrap());
    }

    #[test]
    fn the_log_tail_has_the_last_lines_of_this_run() {
        let dir = tempfile::tempdir().unwrap();
        let folder = DevFolder::at(dir.path()).unwrap();
        assert!(folder.log_tail("a", 0).is_empty());
        drop(folder.create_and_lock().unwrap());
        let long = format!("{}\n1\n2\n3\n4\n5\n", "x".repeat(10_000));
        fs::write(folder.log_file("a"), long).unwrap();
        assert_eq!(folder.log_tail("a", 0), ["1", "2", "3", "4", "5"]);
        assert_eq!(folder.log_tail("a", 10_007), ["4", "5"], "not those of an earlier run");
        assert_eq!(folder.log_tail("a", 20_000), folder.log_tail("a", 0));
    }
}
