//! Slows down the disk or the processor of a running process, in the same way for every program.

use std::process::{Command, Stdio};
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use rustix::process::{Pid, Signal, kill_process};

use crate::process::Process;
use crate::procfs;

/// How long strace may take to attach.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(20);

/// A throttled process runs for this long, and then stands still for [`PAUSED`].
const RUNNING: Duration = Duration::from_millis(10);
const PAUSED: Duration = Duration::from_millis(90);

/// Delays each sync of a process, until it is dropped.
///
/// It uses strace, because no preloaded library can delay the system calls of a Go program. The
/// other system calls of the process take some microseconds longer too.
#[derive(Debug)]
pub struct SlowDisk {
    _strace: Process,
}

impl SlowDisk {
    /// Returns once the syncs of the process `pid` take `delay` longer.
    pub fn start(pid: u32, delay: Duration) -> Result<Self> {
        let arguments = format!(
            "-f -qq -o /dev/null -e signal=none -e trace=fsync,fdatasync \
             -e inject=fsync,fdatasync:delay_exit={} -p {pid}",
            delay.as_micros()
        );
        let mut command = Command::new("strace");
        command.args(arguments.split(' ')).stdin(Stdio::null()).stderr(Stdio::null());
        let mut strace = Process::from(command.spawn().context("run strace")?);
        let deadline = Instant::now() + ATTACH_TIMEOUT;
        while !procfs::is_traced(pid) {
            ensure!(strace.runs() && Instant::now() < deadline, "strace cannot attach to {pid}");
            thread::sleep(Duration::from_millis(10));
        }
        Ok(Self { _strace: strace })
    }
}

/// Gives a process a tenth of the time, until it is dropped. The process stands still for 90 of
/// every 100 ms, as in a container that has used up its CPU quota.
///
/// Drop it before the process is waited for, because the process id may then be reused.
#[derive(Debug)]
pub struct Throttle {
    stop: SyncSender<()>,
    thread: Option<JoinHandle<()>>,
}

impl Throttle {
    /// Begins to throttle the process `pid`.
    pub fn start(pid: u32) -> Result<Self> {
        let pid = Pid::from_raw(pid.try_into()?).context("0 is not a process id")?;
        let (stop, stopped) = mpsc::sync_channel(1);
        let thread = thread::spawn(move || {
            while stopped.recv_timeout(RUNNING) == Err(RecvTimeoutError::Timeout) {
                kill_process(pid, Signal::STOP).ok();
                thread::sleep(PAUSED);
                kill_process(pid, Signal::CONT).ok();
            }
        });
        Ok(Self { stop, thread: Some(thread) })
    }
}

impl Drop for Throttle {
    fn drop(&mut self) {
        self.stop.send(()).ok();
        drop(self.thread.take().map(JoinHandle::join));
    }
}
