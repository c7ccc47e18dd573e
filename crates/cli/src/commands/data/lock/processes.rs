//! Finds the processes below this one, signals them, and reaps those that have ended.
//!
//! A process can leave its group and its session, but not the tree: this process adopts every
//! orphan below it.

use std::collections::BTreeMap;
use std::fs;

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, kill_process_group,
    set_child_subreaper, test_kill_process, wait,
};
use tokio::signal::unix::{self, SignalKind};

use crate::output::exit::Failure;

/// The processes below this one.
#[derive(Debug)]
pub(super) struct Descendants {
    /// This process.
    own: Process,
    /// Children that were there before, as after `job & exec paxosd lock`. They do not count.
    earlier: Vec<Pid>,
    /// Arrives when a child ends.
    ends: unix::Signal,
}

/// A process that runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Process {
    /// Its id in each PID namespace, from that of `/proc` inwards. That need not be ours.
    ids: Vec<i32>,
    /// The ids of its process group, likewise. Empty if the kernel does not tell them.
    groups: Vec<i32>,
    /// The first id of its parent.
    parent: i32,
}

impl Descendants {
    /// From now on, orphans below this process become its children.
    pub(super) fn adopt() -> Result<Self, Failure> {
        let cannot = |error| Failure::io("watch the processes of the command", &error);
        set_child_subreaper(Some(getpid())).map_err(|error| cannot(error.into()))?;
        let ends = unix::signal(SignalKind::child()).map_err(cannot)?;
        let own = Process::read("self").ok_or_else(|| {
            cannot(std::io::Error::other("/proc/self/status cannot be read")).hint("mount /proc")
        })?;
        let mut all = Self { own, earlier: Vec::new(), ends };
        if all.reap(|_, _| {}) {
            all.earlier = all.list().into_iter().map(|(id, _)| id).collect();
        }
        Ok(all)
    }

    /// The directory of this process in `/proc`.
    pub(super) fn own_directory(&self) -> String {
        format!("/proc/{}", self.own.name())
    }

    /// Returns when a child may have ended.
    pub(super) async fn changed(&mut self) {
        self.ends.recv().await;
    }

    /// Reaps the children that have ended, and names each to `on_end`. Returns whether any is left.
    pub(super) fn reap(&mut self, mut on_end: impl FnMut(Pid, WaitStatus)) -> bool {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((id, status))) => {
                    self.earlier.retain(|earlier| *earlier != id);
                    on_end(id, status);
                }
                Ok(None) => return true,
                Err(error) => return error != Errno::CHILD,
            }
        }
    }

    /// The running processes that this one may signal, each with its id in our namespace.
    pub(super) fn signalable(&self) -> Vec<(Pid, Process)> {
        let mut all = self.list();
        all.retain(|(id, _)| may_signal(*id));
        all
    }

    /// Sends `signal` to each of them once. Returns whether there was any.
    ///
    /// The process group of `leader` gets it as a whole, so no process misses it that starts there
    /// meanwhile.
    pub(super) fn signal(&self, signal: Signal, leader: Option<Pid>) -> bool {
        let all = self.signalable();
        let is_member = |it: &Process| leader.is_some() && self.local(&it.groups) == leader;
        // The id of a group without members may belong to somebody else by now.
        if let Some(leader) = leader.filter(|_| all.iter().any(|(_, it)| is_member(it))) {
            kill_process_group(leader, signal).ok();
        }
        for (id, _) in all.iter().filter(|(_, it)| !is_member(it)) {
            // One that has ended needs no signal.
            kill_process(*id, signal).ok();
        }
        !all.is_empty()
    }

    /// Whether the process `id` is in the same process group as this one.
    pub(super) fn shares_group(&self, id: Pid) -> bool {
        let group = self.own.groups.first();
        self.list().iter().any(|(its, it)| *its == id && it.groups.first() == group)
    }

    /// All that run, parents first.
    fn list(&self) -> Vec<(Pid, Process)> {
        let mut children = BTreeMap::<i32, Vec<Process>>::new();
        for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
            let name = entry.file_name();
            let name = name.to_str().filter(|name| name.bytes().all(|it| it.is_ascii_digit()));
            if let Some(process) = name.and_then(Process::read) {
                children.entry(process.parent).or_default().push(process);
            }
        }
        let (mut found, mut parents) = (Vec::new(), vec![self.own.name()]);
        while let Some(parent) = parents.pop() {
            for child in children.remove(&parent).unwrap_or_default() {
                if let Some(id) = self.local(&child.ids).filter(|id| !self.earlier.contains(id)) {
                    parents.push(child.name());
                    found.push((id, child));
                }
            }
        }
        found
    }

    /// The one of `ids` that is valid in our namespace.
    fn local(&self, ids: &[i32]) -> Option<Pid> {
        Pid::from_raw(*ids.get(self.own.ids.len().checked_sub(1)?)?)
    }
}

impl Process {
    /// Whether it still runs, below the same parent.
    pub(super) fn is_unchanged(&self) -> bool {
        Self::read(&self.name().to_string()).as_ref() == Some(self)
    }

    /// The name of its directory in `/proc`.
    fn name(&self) -> i32 {
        self.ids.first().copied().unwrap_or_default()
    }

    fn read(name: &str) -> Option<Self> {
        Self::parse(&String::from_utf8_lossy(&fs::read(format!("/proc/{name}/status")).ok()?))
    }

    /// Reads the file `status`. `None` for a zombie.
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
            ids: numbers("NSpid:").or_else(|| numbers("Pid:"))?,
            groups: numbers("NSpgid:").unwrap_or_default(),
            parent: field("PPid:")?.parse().ok()?,
        })
    }
}

/// Whether the process `id` exists, and this process may signal it.
pub(super) fn may_signal(id: Pid) -> bool {
    test_kill_process(id).is_ok()
}

/// The exit code for a process that ended like this, as shells have it.
pub(super) fn code_of(status: WaitStatus) -> u8 {
    let code = status.exit_status().or_else(|| status.terminating_signal().map(|it| 128 + it));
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
        let process = Some(Process { ids: vec![70, 3], groups: vec![50, 0], parent: 60 });
        assert_eq!(parse("S (sleeping)", 1), process);
        assert_eq!(parse("Z (zombie)", 2), process);
        assert_eq!(parse("Z (zombie)", 1), None);
    }
}
