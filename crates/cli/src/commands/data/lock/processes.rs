//! Finds the descendants of this process, signals them, and reaps those that have exited.
//!
//! A process can leave its process group and its session, but not the process tree: this process is
//! a subreaper, so it adopts every orphaned descendant.

use std::collections::BTreeMap;
use std::fs;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, kill_process_group,
    set_child_subreaper, test_kill_process, wait,
};
use tokio::signal::unix::{self, SignalKind};

use crate::output::exit::Failure;

/// The descendants of this process.
#[derive(Debug)]
pub(super) struct Descendants {
    /// This process.
    own_process: Process,
    /// Children that existed before `become_subreaper`, as after `job & exec paxosd lock`. They and
    /// their descendants are ignored.
    preexisting_children: Vec<Pid>,
    /// The stream of SIGCHLD.
    sigchld_stream: unix::Signal,
}

/// A running process, as `/proc/PID/status` describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Process {
    /// The process id in each PID namespace, from the namespace of `/proc` inwards. `/proc` may
    /// belong to an outer namespace, not to ours.
    pids_by_namespace: Vec<i32>,
    /// The process group id in each of those namespaces. Empty if the kernel does not report it.
    group_ids_by_namespace: Vec<i32>,
    /// The id of the parent process in the namespace of `/proc`.
    parent_pid: i32,
}

impl Descendants {
    /// Makes this process a subreaper, so that orphaned descendants become its children.
    pub(super) fn become_subreaper() -> Result<Self, Failure> {
        let failed = |error| Failure::io("watch the processes of the command", &error);
        set_child_subreaper(Some(getpid())).map_err(|error| failed(error.into()))?;
        let sigchld_stream = unix::signal(SignalKind::child()).map_err(failed)?;
        let own = Process::read_from_proc("self").ok_or_else(|| {
            failed(std::io::Error::other("/proc/self/status cannot be read")).hint("mount /proc")
        })?;
        let mut descendants =
            Self { own_process: own, preexisting_children: Vec::new(), sigchld_stream };
        if descendants.reap(|_, _| {}) {
            descendants.preexisting_children =
                descendants.list().into_iter().map(|(id, _)| id).collect();
        }
        Ok(descendants)
    }

    /// The directory of this process in `/proc`.
    pub(super) fn own_proc_directory(&self) -> String {
        format!("/proc/{}", self.own_process.pid_in_proc())
    }

    /// Waits until a child may have exited.
    pub(super) async fn wait_for_sigchld(&mut self) {
        self.sigchld_stream.recv().await;
    }

    /// Reaps the children that have exited, and calls `on_exit` for each. Returns whether any child
    /// remains.
    pub(super) fn reap(&mut self, mut on_exit: impl FnMut(Pid, WaitStatus)) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((id, status))) => {
                    self.preexisting_children.retain(|preexisting| *preexisting != id);
                    on_exit(id, status);
                }
                Ok(None) => return true,
                Err(error) => return error != Errno::CHILD,
            }
        }
    }

    /// Returns the running descendants that this process may signal, each with its id in our
    /// namespace.
    pub(super) fn list_signalable(&self) -> Vec<(Pid, Process)> {
        let mut all = self.list();
        all.retain(|(id, _)| may_signal(*id));
        all
    }

    /// Sends `signal` once to each descendant. Returns whether there was any.
    ///
    /// The process group of `leader` is signalled as a whole, so that a process that is forked in
    /// it meanwhile does not miss the signal.
    pub(super) fn signal_all(&self, signal: Signal, leader: Option<Pid>) -> bool {
        let all = self.list_signalable();
        let is_member = |process: &Process| {
            leader.is_some() && self.id_in_own_namespace(&process.group_ids_by_namespace) == leader
        };
        // Signal the group only if it has members. Otherwise its id may have been reused.
        if let Some(leader) = leader.filter(|_| all.iter().any(|(_, process)| is_member(process))) {
            kill_process_group(leader, signal).ok();
        }
        for (id, _) in all.iter().filter(|(_, process)| !is_member(process)) {
            // This fails if the process has just exited, which is harmless.
            kill_process(*id, signal).ok();
        }
        !all.is_empty()
    }

    /// Sends `signal` to each descendant that is not in the process group of this process.
    pub(super) fn signal_outside_own_group(&self, signal: Signal) {
        let own_group = self.own_process.group_ids_by_namespace.first();
        for (id, process) in self.list() {
            if process.group_ids_by_namespace.first() != own_group {
                kill_process(id, signal).ok();
            }
        }
    }

    /// Returns all running descendants, parents first, each with its id in our namespace.
    fn list(&self) -> Vec<(Pid, Process)> {
        let mut children = BTreeMap::<i32, Vec<Process>>::new();
        for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
            let name = entry.file_name();
            let name = name.to_str().filter(|name| name.bytes().all(|byte| byte.is_ascii_digit()));
            if let Some(process) = name.and_then(Process::read_from_proc) {
                children.entry(process.parent_pid).or_default().push(process);
            }
        }
        let mut found = Vec::new();
        let mut parents = vec![self.own_process.pid_in_proc()];
        while let Some(parent) = parents.pop() {
            for child in children.remove(&parent).unwrap_or_default() {
                if let Some(id) = self
                    .id_in_own_namespace(&child.pids_by_namespace)
                    .filter(|id| !self.preexisting_children.contains(id))
                {
                    parents.push(child.pid_in_proc());
                    found.push((id, child));
                }
            }
        }
        found
    }

    /// Returns the element of `ids` that is valid in the PID namespace of this process.
    fn id_in_own_namespace(&self, ids: &[i32]) -> Option<Pid> {
        Pid::from_raw(*ids.get(self.own_process.pids_by_namespace.len().checked_sub(1)?)?)
    }
}

impl Process {
    /// Returns whether the process still runs, with the same parent and process group.
    pub(super) fn runs_with_same_parent_and_group(&self) -> bool {
        Self::read_from_proc(&self.pid_in_proc().to_string()).as_ref() == Some(self)
    }

    /// Returns the process id that names its directory in `/proc`.
    fn pid_in_proc(&self) -> i32 {
        self.pids_by_namespace.first().copied().unwrap_or_default()
    }

    /// Reads `/proc/NAME/status`. Returns `None` if the process is gone or is a zombie.
    fn read_from_proc(name: &str) -> Option<Self> {
        Self::parse(&String::from_utf8_lossy(&fs::read(format!("/proc/{name}/status")).ok()?))
    }

    /// Parses the text of `/proc/PID/status`. Returns `None` for a zombie.
    fn parse(status: &str) -> Option<Self> {
        let field = |name| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let numbers = |name| -> Option<Vec<i32>> {
            field(name)?.split_whitespace().map(|number| number.parse().ok()).collect()
        };
        // A process whose first thread has ended looks like a zombie too.
        if field("State:")?.starts_with(['Z', 'X']) && matches!(field("Threads:")?, "0" | "1") {
            return None;
        }
        Some(Self {
            pids_by_namespace: numbers("NSpid:").or_else(|| numbers("Pid:"))?,
            group_ids_by_namespace: numbers("NSpgid:").unwrap_or_default(),
            parent_pid: field("PPid:")?.parse().ok()?,
        })
    }
}

/// Whether the process `id` exists, and this process may signal it.
pub(super) fn may_signal(id: Pid) -> bool {
    test_kill_process(id).is_ok()
}

/// Converts `status` to an exit code as shells do: death by a signal is 128 plus its number.
pub(super) fn exit_code_of(status: WaitStatus) -> u8 {
    let code =
        status.exit_status().or_else(|| status.terminating_signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zombie_does_not_count_unless_one_of_its_threads_runs() {
        let parse = |state: &str, threads: u8| {
            Process::parse(&format!(
                "Name:\tPid: 1\nState:\t{state}\nPid:\t70\nPPid:\t60\nNSpid:\t70\t3\n\
                 NSpgid:\t50\t0\nThreads:\t{threads}\n"
            ))
        };
        let process = Some(Process {
            pids_by_namespace: vec![70, 3],
            group_ids_by_namespace: vec![50, 0],
            parent_pid: 60,
        });
        assert_eq!(parse("S (sleeping)", 1), process);
        assert_eq!(parse("Z (zombie)", 2), process);
        assert_eq!(parse("Z (zombie)", 1), None);
    }
}
