//! Helpers for the current process: running async code, finding its own binary, starting it
//! again, and exiting when its parent exits.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use anyhow::Context as _;
use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};

use crate::output::exit::{Exit, Failure};

/// Runs `future` to completion on the current thread. Short-lived commands use this function
/// because they gain nothing from a pool of worker threads.
pub(crate) fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::io("start the runtime", &error))?;
    runtime.block_on(future)
}

/// Returns a path that runs the current binary, even if its file has been replaced, for example by
/// a new build.
pub(crate) fn current_binary_path() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    Ok(if path.exists() { path } else { PathBuf::from("/proc/self/exe") })
}

/// Replaces this process with a new run of the same command line. The process id stays, so a
/// supervisor notices nothing. Returns only if that fails.
pub(crate) fn start_over() -> Failure {
    let mut arguments = std::env::args_os();
    let program = arguments.next().unwrap_or_default();
    let error = match current_binary_path() {
        Ok(binary) => Command::new(binary).arg0(program).args(arguments).exec(),
        Err(error) => error,
    };
    Failure::io("start over with the corrected configuration", &error).hint("start it again")
}

/// Makes the kernel send SIGKILL to this process when the process `parent` exits for any reason. An
/// orphaned node would have nothing left to stop it, and a node tolerates being killed.
pub(crate) fn die_with_parent(parent: u32) -> Result<(), Failure> {
    set_parent_process_death_signal(Some(Signal::KILL)).context("watch the parent process")?;
    // The parent may have exited before the signal was registered.
    if getppid().map(Pid::as_raw_pid).and_then(|pid| u32::try_from(pid).ok()) != Some(parent) {
        return Err(Failure::new(Exit::Error, format!("the parent process {parent} is gone")));
    }
    Ok(())
}
