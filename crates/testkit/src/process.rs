//! A process that ends with its owner.

use std::ffi::OsStr;
use std::fs::File;
use std::io;
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::process::{Child, Command, ExitStatus};

use rustix::process::{Pid, Signal, kill_process};

/// Lines of each log that a failed test prints.
const LAST_LINES: usize = 25;

/// A child process. Dropping it kills the process, and waits until it is gone.
#[derive(Debug)]
pub struct Process(Child);

impl Process {
    /// Starts `command`, which appends both of its outputs to the file `log`.
    ///
    /// # Errors
    /// If the file cannot be opened, or the program cannot be run.
    pub fn start(command: &mut Command, log: &Path) -> io::Result<Self> {
        let log = File::options().create(true).append(true).open(log)?;
        command.stdout(log.try_clone()?).stderr(log).spawn().map(Self)
    }

    /// Whether it has not ended yet.
    pub fn runs(&mut self) -> bool {
        self.0.try_wait().unwrap().is_none()
    }

    /// Sends it a signal. Nobody may have waited for its end yet.
    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
    }

    /// Sends it a signal if it still runs, and waits for its end.
    pub fn end(&mut self, signal: Signal) -> ExitStatus {
        if self.runs() {
            self.signal(signal);
        }
        self.0.wait().unwrap()
    }
}

impl From<Child> for Process {
    fn from(child: Child) -> Self {
        Self(child)
    }
}

impl Deref for Process {
    type Target = Child;

    fn deref(&self) -> &Child {
        &self.0
    }
}

impl DerefMut for Process {
    fn deref_mut(&mut self) -> &mut Child {
        &mut self.0
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        drop(self.0.kill().and_then(|()| self.0.wait()));
    }
}

/// The arguments with which paxosd runs `name`, a node or a machine of the configuration `file`.
pub fn run_arguments<'a>(file: &'a Path, name: &'a str) -> [&'a OsStr; 5] {
    ["run".as_ref(), "--config".as_ref(), file.as_ref(), "--name".as_ref(), name.as_ref()]
}

/// The end of a log, for the report of a failure.
pub fn last_lines(log: &str) -> String {
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(LAST_LINES)..].join("\n")
}
