//! Makes the links, disks or processors of the hosts slow.

use std::fs;
use std::process::Command;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use testkit::process::Process;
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
    /// Each host receives 20 Mbit/s, and a round trip takes 60 ms.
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

    /// Returns the process that must run meanwhile, if one must.
    pub(super) fn prepare(self, desk: &Desk) -> Option<Process> {
        match self {
            Self::Links => return Some(slow_links(desk)),
            Self::Disks => {
                fs::write(desk.path("syncs.c"), SLOW_SYNCS).unwrap();
                desk.tool("cc -shared -fPIC -o syncs.so syncs.c");
            }
            Self::Nothing | Self::Cpu => {}
        }
        None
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

/// Sends all packets of the loopback through a device that limits and delays them.
fn slow_links(desk: &Desk) -> Process {
    let host = |it| {
        format!(
            "class add dev far parent 1: classid 1:{it} htb rate 20mbit quantum 9100\n\
             qdisc add dev far parent 1:{it} bfifo limit 250000\n\
             filter add dev far prio 1 u32 match ip dst 127.0.0.{it} flowid 1:{it}\n"
        )
    };
    fs::write(desk.path("rates"), (1..255).map(host).collect::<String>()).unwrap();
    for line in [
        "ip tuntap add far mode tap",
        "ip link set far mtu 9000 up",
        "ip link set lo mtu 9000",
        "sysctl net.ipv4.conf.all.route_localnet=1 net.ipv4.conf.all.accept_local=1",
        "sysctl net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.far.rp_filter=0",
        "tc qdisc add dev far root handle 1: htb",
        "tc -batch rates",
        "tc qdisc add dev lo clsact",
        "tc filter add dev lo egress u32 match u32 0 0 action mirred egress redirect dev far",
    ] {
        desk.tool(line);
    }
    let mut delay = desk.command("tests/support/delay.py", env!("CARGO_MANIFEST_DIR").as_ref());
    Process::start(delay.args(["far", "30"]), &desk.path("delay.log")).unwrap()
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
