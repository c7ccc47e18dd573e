//! Checks that a node's disk works, even while there are no writes, by periodically creating and
//! syncing a small file. The time of that sync also shows whether the disk of an idle node is slow.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::{Duration, Instant};

use paxosd_storage::is_full;
use paxosd_survey::SLOW_SYNC_MS;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::IDLE_DISK_CHECK_INTERVAL;
use crate::{Shared, send_reply};

/// The time between two test writes to the disk, and also the time that one such write may take.
const PROBE_INTERVAL_AND_TIMEOUT: Duration = Duration::from_secs(10);

/// The result of one test write.
#[derive(Debug, Default)]
struct ProbeResult {
    /// How long the sync took, if it succeeded.
    sync_time: Option<Duration>,
    /// What is wrong with the disk.
    failure: Option<String>,
}

/// Probes the disk of the data directory `dir` forever, and reports each failure and recovery.
///
/// A disk that has failed or is slow is probed more often, to confirm the problem and to notice its
/// end.
pub(super) async fn probe_periodically(shared: &Shared, dir: &Path) {
    let mut last_sync_time = Duration::ZERO;
    loop {
        let sync_time = last_sync_time.max(shared.metrics.recent_sync_time());
        let is_suspect = shared.disk.report().failure.is_some()
            || sync_time >= Duration::from_millis(SLOW_SYNC_MS);
        sleep(if is_suspect { IDLE_DISK_CHECK_INTERVAL } else { PROBE_INTERVAL_AND_TIMEOUT }).await;
        let (reply, mut result) = oneshot::channel();
        let dir = dir.to_owned();
        // Use a plain thread instead of `spawn_blocking`: if the sync hangs, the runtime would wait
        // for its blocking thread when the node stops.
        let thread = std::thread::Builder::new().name("probe".to_owned());
        if let Err(error) = thread.spawn(move || send_reply(reply, probe_disk(&dir))) {
            warn!(%error, "cannot probe the disk");
        } else if let Ok(found) = timeout(PROBE_INTERVAL_AND_TIMEOUT, &mut result).await {
            let ProbeResult { sync_time, failure } = found.unwrap_or_default();
            if let Some(took) = sync_time {
                shared.metrics.probe_sync(took);
            }
            last_sync_time = sync_time.unwrap_or_default();
            report_probe_result(shared, failure);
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

/// Writes and syncs a file in `dir`.
fn probe_disk(dir: &Path) -> ProbeResult {
    match write_probe_file(dir) {
        Ok(took) => ProbeResult { sync_time: Some(took), failure: None },
        Err(error) => ProbeResult { sync_time: None, failure: describe_failure(dir, &error) },
    }
}

/// Returns words that complete the sentence "the disk ...", unless `error` is reported elsewhere.
fn describe_failure(dir: &Path, error: &io::Error) -> Option<String> {
    if rustix::fs::statvfs(dir).is_ok_and(|stats| stats.f_files > 0 && stats.f_favail == 0) {
        return Some("has no free inodes".to_owned());
    }
    // Do not report a disk without free bytes here, because the module `space` reports that
    // already.
    let is_reported = is_full(error) && paxosd_storage::free_bytes(dir) == 0;
    (!is_reported).then(|| format!("cannot store a file: {error}"))
}

/// Returns how long the sync of the file took.
fn write_probe_file(dir: &Path) -> io::Result<Duration> {
    let path = dir.join("probe.tmp");
    let mut file = File::create(&path)?;
    fs::remove_file(&path)?;
    file.write_all(b"\n")?;
    let began = Instant::now();
    file.sync_data()?;
    Ok(began.elapsed())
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
