//! Checks that a node's disk works, even while there are no writes, by periodically creating and
//! syncing a small file.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use paxosd_storage::is_full;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::IDLE_DISK_CHECK_INTERVAL;
use crate::{Shared, send_reply};

/// The time between two test writes to the disk, and also the time that one such write may take.
const PROBE_INTERVAL_AND_TIMEOUT: Duration = Duration::from_secs(10);

/// Probes the disk of the data directory `dir` forever, and reports each failure and recovery.
pub(super) async fn probe_periodically(shared: &Shared, dir: &Path) {
    loop {
        let has_failed = shared.disk.report().failure.is_some();
        sleep(if has_failed { IDLE_DISK_CHECK_INTERVAL } else { PROBE_INTERVAL_AND_TIMEOUT }).await;
        let (reply, mut result) = oneshot::channel();
        let dir = dir.to_owned();
        // Use a plain thread instead of `spawn_blocking`: if the sync hangs, the runtime would wait
        // for its blocking thread when the node stops.
        let thread = std::thread::Builder::new().name("probe".to_owned());
        if let Err(error) = thread.spawn(move || send_reply(reply, probe_disk_failure(&dir))) {
            warn!(%error, "cannot probe the disk");
        } else if let Ok(found) = timeout(PROBE_INTERVAL_AND_TIMEOUT, &mut result).await {
            report_probe_result(shared, found.ok().flatten());
        } else {
            report_probe_result(
                shared,
                Some(format!(
                    "has not finished a sync in {} s",
                    PROBE_INTERVAL_AND_TIMEOUT.as_secs()
                )),
            );
            drop(result.await);
        }
    }
}

/// Writes and syncs a file in `dir`. On failure, returns words that complete the sentence "the disk
/// ...".
fn probe_disk_failure(dir: &Path) -> Option<String> {
    let error = write_probe_file(dir).err()?;
    if rustix::fs::statvfs(dir).is_ok_and(|stats| stats.f_files > 0 && stats.f_favail == 0) {
        return Some("has no free inodes".to_owned());
    }
    // Do not report a disk without free bytes here, because the module `space` reports that
    // already.
    let is_reported = is_full(&error) && paxosd_storage::free_bytes(dir) == 0;
    (!is_reported).then(|| format!("cannot store a file: {error}"))
}

fn write_probe_file(dir: &Path) -> io::Result<()> {
    let path = dir.join("probe.tmp");
    let mut file = File::create(&path)?;
    fs::remove_file(&path)?;
    file.write_all(b"\n")?;
    file.sync_data()
}

/// Reports the result of a test write to the disk. `failure` is `None` if the write succeeded.
fn report_probe_result(shared: &Shared, failure: Option<String>) {
    let before = std::mem::replace(&mut shared.disk.report().failure, failure.clone());
    match failure {
        _ if failure == before => {}
        Some(failure) => warn!("the disk {failure}"),
        None => info!("the disk works again"),
    }
}
