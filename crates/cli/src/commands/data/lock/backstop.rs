//! The backstop: a process between `paxosd lock` and its guard, which exists only in a terminal.
//!
//! There the guard and the command stay in the process group of `paxosd lock`, so that the command
//! can use the terminal. A shell's `kill -9 %1` therefore kills the guard too, but not those
//! processes of the command that have left the group. The backstop is outside the group, and kills
//! them.

use std::ffi::OsString;
use std::path::Path;

use rustix::process::setsid;

use super::exit_code_to_result;
use super::guard::rename_process;
use super::guard_process::GuardProcess;
use super::processes::Descendants;
use super::signals::{FORWARDED_SIGNALS, Signals};
use crate::output::exit::Failure;

/// Starts the guard for `command`, and exits with its exit code when all descendants have exited.
pub(super) async fn run_backstop(pipe_path: &Path, command: &[OsString]) -> Result<(), Failure> {
    rename_process();
    let _ignored = Signals::listen(&FORWARDED_SIGNALS)?;
    let mut guard = GuardProcess::spawn(Descendants::become_subreaper()?, command, |guard| {
        guard.arg("--orders").arg(pipe_path);
    })?;
    // Leave the session, and not only the group. With a parent in another group of its session, the
    // job would obey Ctrl-Z even where no shell can continue it, as under `ssh -t`. The call fails
    // only for the leader of a group, which this process is not.
    setsid().ok();
    exit_code_to_result(guard.wait_for_exit().await)
}
