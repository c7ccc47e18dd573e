//! Measures the disk space and memory of an acceptor or a learner, and logs shortages.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use paxosd_core::paxos::learner::LearnerStatus;
use paxosd_storage::outvoted_folders;
use paxosd_survey::Kind;
use paxosd_survey::capacity::{Capacity, Disk, KeyStore, Shortage};
use tracing::warn;

use super::clock::sleep_until_next_second;
use super::disk::DeletionCheck;
use super::{Roles, Shared};

/// The event kind under which a shortage of disk space, memory or store capacity is logged.
const SHORTAGE_EVENT_KIND: &str = "shortage";

/// How often the memory limit is read.
const MEMORY_LIMIT_POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The mount point of Linux's control groups.
pub(super) const CGROUP_MOUNT_POINT: &str = "/sys/fs/cgroup";

/// Starts the measuring task if the node is an acceptor or a learner, which are the roles that have
/// a data directory.
pub(super) fn start(shared: &Arc<Shared>, roles: &Roles) {
    if roles.acceptor.is_none() && roles.learner.is_none() {
        return;
    }
    let stop = shared.stop.clone();
    let shared = shared.clone();
    let roles = roles.clone();
    shared.clone().tracker.spawn(async move {
        stop.run_until_cancelled(measure_periodically(&shared, &roles)).await;
    });
}

/// Returns the node's capacity: the current size of its key-value store, and the last measurement
/// of its disk and memory.
pub async fn capacity(shared: &Shared, roles: &Roles) -> Capacity {
    let keys = roles.learner_status().await.as_ref().and_then(key_store);
    Capacity { keys, ..shared.metrics.capacity().disk_and_memory() }
}

/// Returns the size and limits of a learner's key-value store, or `None` until the learner knows
/// the cluster's epoch.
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

/// Measures disk and memory once a second, and logs each new shortage once.
async fn measure_periodically(shared: &Shared, roles: &Roles) {
    let mut previous_kinds = Vec::<Kind>::new();
    let mut logged = Vec::new();
    let mut last_segments = DeletionCheck::default();
    loop {
        let directory = shared.config().node_dir(&shared.me);
        let measure = move || {
            let files = (outvoted_folders(&directory), DeletionCheck::at(&directory));
            (disk_space_of(&directory), files)
        };
        let measured = tokio::task::spawn_blocking(measure).await;
        let Ok((disk, (outvoted, segments))) = measured else { return };
        let polled =
            shared.neighbours.memory_limit_bytes.get(MEMORY_LIMIT_POLL_INTERVAL, memory_bytes);
        let Some(memory_bytes) = polled.await else { return };
        if segments.has_lost_files_since(&last_segments) {
            shared.disk.scrub_now();
        }
        last_segments = segments;
        shared.metrics.capacity().set_disk_and_memory(disk.unwrap_or_default(), memory_bytes);
        shared.disk.report().outvoted =
            outvoted.iter().flatten().map(|folder| folder.display().to_string()).collect();
        let capacity = capacity(shared, roles).await;
        let store_shortage = capacity.keys.and_then(|keys| keys.shortage());
        let all: Vec<_> =
            capacity.machine_shortages(&shared.me.name).chain(store_shortage).collect();
        // Log a shortage only if two measurements in a row find it. A new cluster briefly uses the
        // default size limit for its store, which could cause a false warning.
        for Shortage { kind, text, advice, .. } in &all {
            if previous_kinds.contains(kind) && !logged.contains(kind) {
                logged.push(*kind);
                warn!(kind = SHORTAGE_EVENT_KIND, "{text} {advice}");
                shared.ring.note(SHORTAGE_EVENT_KIND, None, text.clone());
            }
        }
        previous_kinds = all.iter().map(|shortage| shortage.kind).collect();
        logged.retain(|kind| previous_kinds.contains(kind));
        sleep_until_next_second().await;
    }
}

/// Returns the size and free space of the file system of `directory`, counted as `df` does.
fn disk_space_of(directory: &Path) -> Option<Disk> {
    let found = rustix::fs::statvfs(directory).ok()?;
    let bytes = |blocks: u64| blocks.saturating_mul(found.f_frsize);
    let used = bytes(found.f_blocks.saturating_sub(found.f_bfree));
    let free_bytes = bytes(found.f_bavail);
    Some(Disk { free_bytes, size_bytes: used.saturating_add(free_bytes) })
}

/// Returns the machine's memory in bytes, or the limit of the container or systemd unit if that is
/// lower.
#[must_use]
pub fn memory_bytes() -> u64 {
    let info = rustix::system::sysinfo();
    let machine = u64::from(info.mem_unit).saturating_mul(info.totalram);
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    cgroup_memory_limit(Path::new(CGROUP_MOUNT_POINT), &groups)
        .map_or(machine, |limit| limit.min(machine))
}

/// Returns the lowest memory limit, in bytes, of this process's control groups and their ancestors.
/// `groups` is the content of `/proc/self/cgroup`.
fn cgroup_memory_limit(root: &Path, groups: &str) -> Option<u64> {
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
        assert_eq!(cgroup_memory_limit(root.path(), "0::/pods/one\n"), None);
        write("pods/memory.max", "4096\n");
        assert_eq!(cgroup_memory_limit(root.path(), "0::/pods/one\n"), Some(4096));
        // In a container, the process's own group is mounted at the root.
        write("memory/memory.limit_in_bytes", "8192\n");
        assert_eq!(
            cgroup_memory_limit(root.path(), "5:cpu:/pods\n4:memory:/docker/a\n"),
            Some(8192)
        );
    }
}
