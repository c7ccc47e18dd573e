//! The guard process as its parent sees it. If the guard is killed, its parent kills the command.

use std::ffi::OsString;
use std::process::Command;

use rustix::process::{Pid, Signal, WaitStatus, kill_process};
use tokio::time::sleep;

use super::guard::{EMPTY_PROC_SCANS_BEFORE_EXIT, EXIT_POLL_INTERVAL, spawn_under_subcommand};
use super::processes::{Descendants, exit_code_of};
use crate::output::exit::Failure;

/// A child of this process that supervises the command: the guard, or its backstop.
#[derive(Debug)]
pub(super) struct GuardProcess {
    /// Finds and signals the guard process, the command, and all processes that they have started.
    descendants: Descendants,
    pid: Pid,
    /// The exit status of the guard process, once it has been reaped.
    status: Option<WaitStatus>,
}

impl GuardProcess {
    /// Starts the guard for `command`. `prepare` adds its options and its environment.
    pub(super) fn spawn(
        descendants: Descendants,
        command: &[OsString],
        prepare: impl FnOnce(&mut Command),
    ) -> Result<Self, Failure> {
        Ok(Self { descendants, pid: spawn_under_subcommand(command, prepare)?, status: None })
    }

    /// Waits until the command and the processes that it has started have exited. Returns the
    /// command's exit code.
    ///
    /// This is cancel-safe: a later call continues the wait.
    pub(super) async fn wait_for_exit(&mut self) -> u8 {
        let status = loop {
            self.reap_children();
            match self.status {
                Some(status) => break status,
                None => self.descendants.wait_for_sigchld().await,
            }
        };
        // If the guard process was killed by a signal, the command's processes may still run, and
        // only this process can stop them.
        let mut empty_scans = 0;
        while status.signaled()
            && self.reap_children()
            && empty_scans < EMPTY_PROC_SCANS_BEFORE_EXIT
        {
            let has_found = self.descendants.signal_all(Signal::KILL, None);
            empty_scans = if has_found { 0 } else { empty_scans + 1 };
            sleep(EXIT_POLL_INTERVAL).await;
        }
        exit_code_of(status)
    }

    /// Kills the guard process, unless it has exited. `wait_for_exit` then kills the command.
    pub(super) fn kill(&self) {
        if self.status.is_none() {
            kill_process(self.pid, Signal::KILL).ok();
        }
    }

    /// Reaps the guard process and any orphaned processes that have exited. As PID 1 of a
    /// container, this process inherits every orphan. Returns whether a child remains.
    fn reap_children(&mut self) -> bool {
        self.descendants.reap(|id, status| {
            if id == self.pid {
                self.status = self.status.or(Some(status));
            }
        })
    }
}
