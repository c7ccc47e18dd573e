//! Makes the links, disks or processors of the hosts slow.

use std::fs;
use std::process::Command;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use testkit::procfs;

use super::hosts::Desk;

const SLOW_SYNCS: &str = "#include <sys/syscall.h>
#include <unistd.h>
int fsync(int file) { usleep(120000); return syscall(SYS_fsync, file); }
int fdatasync(int file) { usleep(120000); return syscall(SYS_fdatasync, file); }
";

/// A process saves up its share of a core for at most this long, as in a container.
const CPU_PERIOD: Duration = Duration::from_millis(100);

/// What is slow.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Slow {
    Nothing,
    /// Each host receives 20 Mbit/s.
    Links,
    /// A sync takes 120 ms.
    Disks,
    /// Each host has a tenth of a core.
    Cpu,
}

impl Slow {
    pub(super) fn from_env() -> Self {
        match std::env::var("PAXOSD_YEAR_SLOW").as_deref() {
            Err(_) => Self::Nothing,
            Ok("links") => Self::Links,
            Ok("disks") => Self::Disks,
            Ok("cpu") => Self::Cpu,
            Ok(other) => panic!("PAXOSD_YEAR_SLOW is links, disks or cpu, and not {other}"),
        }
    }

    pub(super) fn prepare(self, desk: &Desk) {
        match self {
            Self::Links => {
                let host = |it| {
                    format!(
                        "class add dev lo parent 1: classid 1:{it} htb rate 20mbit quantum 9100\n\
                         qdisc add dev lo parent 1:{it} bfifo limit 250000\n\
                         filter add dev lo prio 1 u32 match ip dst 127.0.0.{it} flowid 1:{it}\n"
                    )
                };
                fs::write(desk.path("rates"), (2..255).map(host).collect::<String>()).unwrap();
                desk.tool("ip link set lo mtu 9000");
                desk.tool("tc qdisc add dev lo root handle 1: htb");
                desk.tool("tc -batch rates");
            }
            Self::Disks => {
                fs::write(desk.path("syncs.c"), SLOW_SYNCS).unwrap();
                desk.tool("cc -shared -fPIC -o syncs.so syncs.c");
            }
            Self::Nothing | Self::Cpu => {}
        }
    }

    pub(super) fn before_start(self, desk: &Desk, command: &mut Command) {
        if self == Self::Disks {
            command.env("LD_PRELOAD", desk.path("syncs.so"));
        }
    }

    pub(super) fn after_start(self, pid: u32) {
        if self == Self::Cpu {
            thread::spawn(move || throttle(pid));
        }
    }
}

/// Stops the process whenever it has used more than its share, until it ends.
fn throttle(pid: u32) -> Option<()> {
    let process = pidfd_open(Pid::from_raw(pid.try_into().ok()?)?, PidfdFlags::empty()).ok()?;
    let (mut used, mut paid_at) = (Duration::ZERO, Instant::now());
    loop {
        sleep(Duration::from_millis(5));
        let before = std::mem::replace(&mut used, procfs::cpu(&[pid]).ok()?);
        let now = Instant::now();
        paid_at = paid_at.max(now) + used.saturating_sub(before) * 10;
        if let Some(debt) = paid_at.checked_duration_since(now + CPU_PERIOD) {
            pidfd_send_signal(&process, Signal::STOP).ok()?;
            sleep(debt);
            pidfd_send_signal(&process, Signal::CONT).ok()?;
        }
    }
}
