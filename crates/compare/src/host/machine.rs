//! What machine it was measured on, and how fast its disk really syncs.

use std::fs::{self, File};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result};
use chrono::{DateTime, Utc};
use serde::{Deserialize, Serialize};
use testkit::procfs::kibibytes;

use crate::units::micros;

/// Bytes of a write whose sync is timed.
const BLOCK: [u8; 4096] = [7; 4096];

/// How many of them make a median that can be trusted.
const SYNCS: usize = 200;

/// A machine is not idle if other programs use more than this many cores.
const IDLE_LOAD_MAX: f64 = 0.2;

/// How long the processors are observed before a measurement. The load average would not do,
/// because it still counts the compiler or the measurement that has just ended.
const LOAD_SAMPLE_TIME: Duration = Duration::from_secs(1);

/// The machine, as it was before the first load.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Machine {
    pub(crate) processor: String,
    pub(crate) cores: usize,
    pub(crate) memory_bytes: u64,
    pub(crate) file_system: String,
    pub(crate) kernel: String,
    /// The median of a write of 4 KiB into a written file and its `fdatasync`.
    pub(crate) sync_us: u64,
    /// How many cores were in use just before the measurement.
    pub(crate) load_before: f64,
    /// Whether the packet filter follows connections of the loopback.
    pub(crate) is_filtered: bool,
}

impl Machine {
    /// This machine, with the disk that `dir` is on.
    pub(crate) fn look(dir: &Path) -> Result<Self> {
        let mounts = read("/proc/self/mounts")?;
        let full = fs::canonicalize(dir).with_context(|| format!("find {}", dir.display()))?;
        let memory = kibibytes(&read("/proc/meminfo")?, "MemTotal:").context("find MemTotal")?;
        let statistics = read("/proc/stat")?;
        thread::sleep(LOAD_SAMPLE_TIME);
        let load = busy_cores(&statistics, &read("/proc/stat")?);
        Ok(Self {
            processor: processor(&read("/proc/cpuinfo")?),
            cores: thread::available_parallelism().context("count the cores")?.get(),
            memory_bytes: memory * 1024,
            file_system: file_system(&mounts, &full),
            kernel: format!("Linux {}", read("/proc/sys/kernel/osrelease")?.trim()),
            sync_us: sync_us(dir)?,
            load_before: load.context("understand /proc/stat")?,
            is_filtered: is_filtered()?,
        })
    }

    /// What makes these figures lower than they could be.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let load = self.load_before;
        let busy = (load > IDLE_LOAD_MAX).then(|| {
            format!("the machine was not idle: {load:.2} cores were in use before the start")
        });
        let filtered = self.is_filtered.then(|| {
            "firewall rules, such as Docker's, make the kernel track the loopback connections, \
             which costs CPU time. To avoid that cost, run `unshare --net sh -c 'ip link set lo \
             up && cargo compare'` as root"
                .to_owned()
        });
        busy.into_iter().chain(filtered).collect()
    }
}

fn read(path: &str) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("read {path}"))
}

/// Returns how many cores were in use on average between two readings of `/proc/stat`.
fn busy_cores(before: &str, after: &str) -> Option<f64> {
    // The first line sums up all cores. Its fourth and fifth figures are idle time, and the figures
    // after the eighth repeat parts of the first two.
    let idle_and_total = |statistics: &str| {
        let figures = statistics.lines().next()?.split_whitespace().skip(1).take(8);
        let ticks: Vec<f64> = figures.map(|figure| figure.parse().ok()).collect::<Option<_>>()?;
        Some((ticks.get(3..5)?.iter().sum::<f64>(), ticks.iter().sum::<f64>()))
    };
    let (idle_before, total_before) = idle_and_total(before)?;
    let (idle_after, total_after) = idle_and_total(after)?;
    let idle_share = (idle_after - idle_before) / (total_after - total_before);
    let cores = after.lines().skip(1).filter(|line| line.starts_with("cpu")).count();
    Some((1.0 - idle_share) * f64::from(u32::try_from(cores).ok()?))
}

fn processor(cpuinfo: &str) -> String {
    let named = cpuinfo.lines().find_map(|line| line.strip_prefix("model name"));
    let name = named.and_then(|rest| rest.split_once(':')).map(|(_, name)| name.trim());
    name.unwrap_or(std::env::consts::ARCH).to_owned()
}

/// The kind of the file system that holds `path`.
fn file_system(mounts: &str, path: &Path) -> String {
    let mounted = mounts.lines().filter_map(|line| {
        let mut words = line.split(' ').skip(1);
        Some((words.next()?, words.next()?))
    });
    let holding = mounted.filter(|(at, _)| path.starts_with(at));
    // Of two at one mount point, the later one hides the earlier.
    let nearest = holding.max_by_key(|(at, _)| at.len());
    nearest.map_or_else(|| "unknown".to_owned(), |(_, kind)| kind.to_owned())
}

/// Whether a connection over the loopback is tracked by the kernel's packet filter.
fn is_filtered() -> Result<bool> {
    const TRACKED: &str = "/proc/sys/net/netfilter/nf_conntrack_count";
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).context("listen on the loopback")?;
    let address = listener.local_addr().context("ask for the port")?;
    let _connection = TcpStream::connect(address).context("connect over the loopback")?;
    // A kernel that cannot track has no such file.
    Ok(fs::read_to_string(TRACKED).is_ok_and(|count| count.trim() != "0"))
}

fn sync_us(dir: &Path) -> Result<u64> {
    let path = dir.join("sync-probe");
    let file = File::create(&path).with_context(|| format!("create {}", path.display()))?;
    let mut times = Vec::with_capacity(SYNCS);
    for _ in 0..SYNCS {
        let started = Instant::now();
        file.write_all_at(&BLOCK, 0).context("write to the disk")?;
        file.sync_data().context("sync the disk")?;
        times.push(micros(started.elapsed()));
    }
    fs::remove_file(&path).with_context(|| format!("remove {}", path.display()))?;
    times.sort_unstable();
    times.get(SYNCS / 2).copied().context("time a sync")
}

/// Today, in UTC, as YYYY-MM-DD.
pub(crate) fn today() -> String {
    date(SystemTime::now())
}

fn date(time: SystemTime) -> String {
    DateTime::<Utc>::from(time).date_naive().to_string()
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;

    #[test]
    fn dates_are_those_of_the_calendar() {
        let cases = [
            (0, "1970-01-01"),
            (11_016, "2000-02-29"),
            (11_017, "2000-03-01"),
            (19_722, "2023-12-31"),
            (19_723, "2024-01-01"),
            (47_540, "2100-02-28"),
            (47_541, "2100-03-01"),
        ];
        for (days, expected) in cases {
            assert_eq!(date(UNIX_EPOCH + Duration::from_secs(days * 86_400)), expected);
        }
    }

    #[test]
    fn the_nearest_mount_tells_the_file_system() {
        let mounts = "/dev/a / ext4 rw 0 0\ntmpfs /run tmpfs rw 0 0\n/dev/b /home xfs rw 0 0\n";
        let of = |path| file_system(mounts, Path::new(path));
        assert_eq!([of("/home/x"), of("/homely"), of("/run/a/b")], ["xfs", "ext4", "tmpfs"]);
        assert_eq!(file_system("", Path::new("/")), "unknown");
    }

    #[test]
    fn a_processor_without_a_name_is_told_by_its_kind() {
        assert_eq!(processor("processor\t: 0\nmodel name\t: A  B\nmodel name\t: C\n"), "A  B");
        assert_eq!(processor("Features: fp"), std::env::consts::ARCH);
    }

    #[test]
    fn only_the_time_between_two_readings_counts_as_load() {
        let reading = |user: u32, idle: u32| {
            format!("cpu  {user} 0 0 {idle} 0 0 0 0 {user} 0\ncpu0 0\ncpu1 0\nintr 5\n")
        };
        assert_eq!(busy_cores(&reading(9000, 0), &reading(9000, 200)), Some(0.0));
        assert_eq!(busy_cores(&reading(9000, 0), &reading(9150, 50)), Some(1.5));
        assert_eq!(busy_cores("", ""), None);
    }

    #[test]
    fn this_machine_can_be_looked_at() {
        let machine = Machine::look(tempfile::tempdir().unwrap().path()).unwrap();
        assert!(machine.cores > 0 && machine.memory_bytes > 1 << 20, "{machine:?}");
        let idle = Machine { load_before: 0.1, is_filtered: false, ..machine };
        let busy = Machine { load_before: 2.0, ..idle.clone() };
        let filtered = Machine { is_filtered: true, ..idle.clone() };
        assert!(idle.warnings().is_empty(), "{:?}", idle.warnings());
        assert!(busy.warnings()[0].contains("not idle"), "{:?}", busy.warnings());
        assert!(filtered.warnings()[0].contains("unshare --net"), "{:?}", filtered.warnings());
    }
}
