//! Measures the disk and the memory of an acceptor or a learner, and logs what it is short of.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use paxosd_core::paxos::learner::LearnerStatus;
use paxosd_storage::outvoted_folders;
use paxosd_survey::Kind;
use paxosd_survey::capacity::{Capacity, Disk, KeyStore, Shortage};
use tracing::warn;

use super::clock::next_second;
use super::disk::DeletionCheck;
use super::{Roles, Shared};

/// The kind of its events.
const SHORTAGE: &str = "shortage";

/// How often the memory limit is read.
const MEMORY_PERIOD: Duration = Duration::from_secs(10);

/// Where Linux shows the control groups.
const CGROUPS: &str = "/sys/fs/cgroup";

/// Starts the task, if the node has a directory.
pub(super) fn start(shared: &Arc<Shared>, roles: &Roles) {
    if roles.acceptor.is_none() && roles.learner.is_none() {
        return;
    }
    let (shared, stop, roles) = (shared.clone(), shared.stop.clone(), roles.clone());
    shared.clone().tracker.spawn(async move {
        stop.run_until_cancelled(watch(&shared, &roles)).await;
    });
}

/// What the node has room for: its store as it is now, and the last measurement of its machine.
pub async fn capacity(shared: &Shared, roles: &Roles) -> Capacity {
    let keys = roles.learner_status().await.as_ref().and_then(key_store);
    Capacity { keys, ..shared.metrics.capacity().machine() }
}

/// The size of a learner's store. Absent until it knows the cluster.
#[must_use]
pub fn key_store(status: &LearnerStatus) -> Option<KeyStore> {
    status.keys_usage.map(|usage| KeyStore {
        count: usage.keys,
        leases: usage.leases,
        revision: status.keys_revision.get(),
        compacted_revision: usage.compacted.get(),
        bytes: usage.bytes,
        bytes_max: usage.bytes_max,
        history_bytes: usage.history_bytes,
        total_bytes_max: usage.total_bytes_max,
        is_full: usage.is_full(),
    })
}

async fn watch(shared: &Shared, roles: &Roles) {
    let (mut before, mut logged) = (Vec::<Kind>::new(), Vec::new());
    let mut last_segments = DeletionCheck::default();
    loop {
        let directory = shared.config().node_dir(&shared.me);
        let measure = move || {
            let files = (outvoted_folders(&directory), DeletionCheck::at(&directory));
            (disk_of(&directory), files)
        };
        let measured = tokio::task::spawn_blocking(measure).await;
        let Ok((disk, (outvoted, segments))) = measured else { return };
        let polled = shared.neighbours.memory_bytes.get(MEMORY_PERIOD, memory_bytes);
        let Some(memory_bytes) = polled.await else { return };
        if segments.has_lost_files_since(&last_segments) {
            shared.disk.scrub_now();
        }
        last_segments = segments;
        shared.metrics.capacity().set_machine(disk.unwrap_or_default(), memory_bytes);
        shared.disk.report().outvoted =
            outvoted.iter().flatten().map(|it| it.display().to_string()).collect();
        let capacity = capacity(shared, roles).await;
        let of_store = capacity.keys.and_then(|keys| keys.shortage());
        let all: Vec<_> = capacity.machine_shortages(&shared.me.name).chain(of_store).collect();
        // A shortage must be seen twice. A new cluster has the default limit for a moment.
        for Shortage { kind, text, advice, .. } in &all {
            if before.contains(kind) && !logged.contains(kind) {
                logged.push(*kind);
                warn!(kind = SHORTAGE, "{text} {advice}");
                shared.ring.note(SHORTAGE, None, text.clone());
            }
        }
        before = all.iter().map(|shortage| shortage.kind).collect();
        logged.retain(|kind| before.contains(kind));
        next_second().await;
    }
}

/// The file system of `directory`, counted as `df` does.
fn disk_of(directory: &Path) -> Option<Disk> {
    let found = rustix::fs::statvfs(directory).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    let (used, free_bytes) =
        (bytes(found.f_blocks.saturating_sub(found.f_bfree)), bytes(found.f_bavail));
    Some(Disk { free_bytes, size_bytes: used.saturating_add(free_bytes) })
}

/// The memory of the machine, or less if a container or a unit of systemd has a limit.
fn memory_bytes() -> u64 {
    let info = rustix::system::sysinfo();
    let machine = u64::from(info.mem_unit).saturating_mul(info.totalram);
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    group_limit(Path::new(CGROUPS), &groups).map_or(machine, |limit| limit.min(machine))
}

/// The lowest memory limit of the control `groups` of this process, and of those above them.
fn group_limit(root: &Path, groups: &str) -> Option<u64> {
    let places =
        groups.lines().filter_map(|line| match line.split_once(':')?.1.split_once(":/")? {
            ("", group) => Some((root.to_owned(), group, "memory.max")),
            ("memory", group) => Some((root.join("memory"), group, "memory.limit_in_bytes")),
            _ => None,
        });
    let files = places.flat_map(|(root, group, file)| {
        Path::new(group).ancestors().map(move |group| root.join(group).join(file))
    });
    files.filter_map(|file| fs::read_to_string(file).ok()?.trim().parse().ok()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_group_and_those_above_it_counts() {
        let root = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| {
            let path = root.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        write("pods/one/memory.max", "max\n");
        assert_eq!(group_limit(root.path(), "0::/pods/one\n"), None);
        write("pods/memory.max", "4096\n");
        assert_eq!(group_limit(root.path(), "0::/pods/one\n"), Some(4096));
        // In a container, the own group is the root.
        write("memory/memory.limit_in_bytes", "8192\n");
        assert_eq!(group_limit(root.path(), "5:cpu:/pods\n4:memory:/docker/a\n"), Some(8192));
    }
}
