//! Keeps how often the CPU limit of the process's cgroup has recently stopped the process.
//!
//! The delays of timers show a limit only if the process uses up its quota early in each period. A
//! process that also waits for disks and peers is stopped for a shorter time, which cannot be told
//! from a busy computer. The kernel's counters leave no doubt.

use std::collections::VecDeque;
use std::fs;
use std::path::{Path, PathBuf};

use paxosd_survey::slowness::Throttling;

use crate::capacity::CGROUP_MOUNT_POINT;

/// The number of samples in the window.
const WINDOW_SAMPLES: usize = 6;

/// The CPU limit of a cgroup, and the kernel's counters of its periods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CpuLimit {
    /// The limit, in percent of one core.
    percent: u64,
    periods: u64,
    /// The periods in which the cgroup has used up its quota.
    throttled_periods: u64,
}

impl CpuLimit {
    /// Reads the limit of this process, or returns `None` if it has none. These files are not on a
    /// disk, so an async task may call this.
    pub(super) fn of_this_process() -> Option<Self> {
        Self::read(Path::new(CGROUP_MOUNT_POINT), &fs::read_to_string("/proc/self/cgroup").ok()?)
    }

    /// `groups` is the text of `/proc/self/cgroup`.
    fn read(mount_point: &Path, groups: &str) -> Option<Self> {
        let folder = cpu_cgroup_folder(mount_point, groups)?;
        let read = |name| fs::read_to_string(folder.join(name)).ok();
        // Without a limit, the quota is `max` in version 2, and `-1` in version 1.
        let number = |text: &str| text.trim().parse::<u64>().ok();
        let (quota, period) = match read("cpu.max") {
            Some(text) => {
                let (quota, period) = text.split_once(' ')?;
                (number(quota)?, number(period)?)
            }
            None => (number(&read("cpu.cfs_quota_us")?)?, number(&read("cpu.cfs_period_us")?)?),
        };
        let statistics = read("cpu.stat")?;
        let counter = |name| number(statistics.lines().find_map(|line| line.strip_prefix(name))?);
        Some(Self {
            percent: quota.saturating_mul(100).checked_div(period)?,
            periods: counter("nr_periods ")?,
            throttled_periods: counter("nr_throttled ")?,
        })
    }
}

/// Returns the folder of the cgroup that has the CPU controller, in version 1 or else in version 2.
fn cpu_cgroup_folder(mount_point: &Path, groups: &str) -> Option<PathBuf> {
    let path_for = |controller| {
        groups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers.split(',').any(|name| name == controller).then_some(path)
        })
    };
    let Some(path) = path_for("cpu") else { return Some(mount_point.join(path_for("")?)) };
    // With version 1, a container sees the path on its host, but its own cgroup is the mounted one.
    let root = mount_point.join("cpu");
    Some(Some(root.join(path)).filter(|folder| folder.exists()).unwrap_or(root))
}

/// The last samples of the CPU limit, oldest first. It is empty while there is no limit.
#[derive(Debug, Default)]
pub(super) struct ThrottlingWindow(VecDeque<CpuLimit>);

impl ThrottlingWindow {
    pub(super) fn observe(&mut self, limit: Option<CpuLimit>) {
        // Samples of another limit, or of another cgroup, say nothing about the present.
        self.0.retain(|old| {
            limit.is_some_and(|new| new.percent == old.percent && new.periods >= old.periods)
        });
        if self.0.len() == WINDOW_SAMPLES {
            self.0.pop_front();
        }
        self.0.extend(limit);
    }

    /// Returns `None` until the window is full, because each start uses much CPU time for a moment.
    pub(super) fn summary(&self) -> Option<Throttling> {
        let first = self.0.front()?;
        let last = self.0.get(WINDOW_SAMPLES - 1)?;
        let throttled = last.throttled_periods.saturating_sub(first.throttled_periods);
        let periods = last.periods.saturating_sub(first.periods);
        Some(Throttling {
            limit_percent: last.percent,
            throttled_percent: throttled.saturating_mul(100).checked_div(periods)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_found_in_both_versions_of_cgroups() {
        let root = tempfile::tempdir().unwrap();
        let statistics = "usage_usec 5\nnr_periods 40\nnr_throttled 30\n";
        for (file, text) in [
            ("a/b/cpu.max", "10000 100000\n"),
            ("a/b/cpu.stat", statistics),
            ("a/cpu.max", "max 100000\n"),
            ("a/cpu.stat", statistics),
            ("cpu/cpu.cfs_quota_us", "5000\n"),
            ("cpu/cpu.cfs_period_us", "50000\n"),
            ("cpu/cpu.stat", statistics),
            ("cpu/free/cpu.cfs_quota_us", "-1\n"),
        ] {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let read = |groups| CpuLimit::read(root.path(), groups);
        let limit = Some(CpuLimit { percent: 10, periods: 40, throttled_periods: 30 });
        assert_eq!(read("0::/a/b\n"), limit);
        assert_eq!(read("0::/a\n"), None);
        assert_eq!(read("3:cpuset:/free\n2:cpu,cpuacct:/docker/7f\n0::/a\n"), limit);
        assert_eq!(read("2:cpu:/free\n0::/a/b\n"), None);
    }

    #[test]
    fn the_share_of_throttled_periods_covers_only_the_present_limit() {
        let mut window = ThrottlingWindow::default();
        let sample = |percent, periods, throttled_periods| {
            Some(CpuLimit { percent, periods, throttled_periods })
        };
        for step in 0..6 {
            assert_eq!(window.summary(), None);
            window.observe(sample(10, 20 * step, 18 * step));
        }
        assert_eq!(window.summary(), Some(Throttling { limit_percent: 10, throttled_percent: 90 }));
        (6..9).for_each(|step| window.observe(sample(10, 20 * step, 90)));
        assert_eq!(window.summary(), Some(Throttling { limit_percent: 10, throttled_percent: 36 }));
        window.observe(sample(200, 180, 90));
        assert_eq!(window.summary(), None);
    }
}
