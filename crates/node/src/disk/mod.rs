//! The handling of damaged and full disks, which acceptors and learners share.
//!
//! The core decides what to check and how to repair it. `scrub` runs the checks, and `space`
//! reports a shortage of space to the proposers. `deletion_check` detects deleted segments, and
//! `probe` detects a disk that hangs or rejects writes.

mod deletion_check;
mod probe;
mod scrub;
mod space;

use std::time::Duration;

use anyhow::Context as _;
use parking_lot::{Mutex, MutexGuard};
use paxosd_storage::{Directory, DiskError, Identity, clear_if_unused, is_full};
use paxosd_survey::files::FileReport;
use tokio::sync::Notify;
use tracing::{info, warn};

pub(super) use self::deletion_check::DeletionCheck;
pub(super) use self::scrub::{FileOwner, ScrubRequest, start_scrubber};
pub(super) use self::space::SpaceReporter;
use super::Shared;

/// How often the thread that owns the files checks its disk while there are no writes.
pub(super) const IDLE_DISK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The health of a node's files, and the trigger for a scrub, which checks all files for damage.
#[derive(Debug, Default)]
pub struct Disk {
    /// The health of the files. The lock is held only to read or change the report, never across an
    /// await.
    report: Mutex<FileReport>,
    /// Wakes the task that checks the files for damage, when such a check is requested.
    scrub_requested: Notify,
}

impl Disk {
    /// Locks and returns the report on the node's files.
    pub fn report(&self) -> MutexGuard<'_, FileReport> {
        self.report.lock()
    }

    /// Requests a scrub: a check of all files for damage. The check begins after this call, and
    /// runs at full speed.
    pub fn scrub_now(&self) {
        let scrub = &mut self.report().scrub;
        scrub.wanted = scrub.begun + 1;
        self.scrub_requested.notify_one();
    }
}

/// Opens and locks this node's data directory. Blocks while the disk is too full for that.
pub(super) fn open_directory(shared: &Shared) -> anyhow::Result<Directory> {
    let config = shared.config();
    let me = &shared.me;
    let identity = Identity { cluster: config.cluster.name.clone(), node: me.id, role: me.role };
    let path = config.node_dir(me);
    let open = || retry_while_disk_full(|| Directory::open_repairing(&path, &identity));
    let opened = match open() {
        Err(DiskError::Mismatch { found, .. }) if clear_if_unused(&path)? => {
            info!("the directory was created for {found}, which has never joined; it starts anew");
            open()
        }
        opened => opened,
    };
    let (directory, was_damaged) =
        opened.with_context(|| format!("open the {}'s directory", me.role))?;
    if was_damaged {
        report_identity_file_repaired(shared);
    }
    Ok(directory)
}

/// Runs `step`, and retries it every second for as long as it fails because the disk is full.
/// Blocks.
pub(super) fn retry_while_disk_full<T, E: std::error::Error + 'static>(
    mut step: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let mut has_warned = false;
    loop {
        match step() {
            Err(error) if is_full(&error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    warn!(%error, "the disk is full; this node starts when there is space");
                }
                std::thread::sleep(IDLE_DISK_CHECK_INTERVAL);
            }
            result => return result,
        }
    }
}

/// Logs a description of damage, and adds it to the node's ring buffer of recent events.
pub(super) fn report_damage(shared: &Shared, text: String) {
    warn!("{text}");
    shared.ring.note("damaged", None, text);
}

/// Records in the report, the metrics and the log that `files` damaged files were replaced.
pub(super) fn report_repaired_files(shared: &Shared, files: u64) {
    if files > 0 {
        shared.disk.report().repaired += files;
        shared.metrics.files().repaired.inc_by(files);
        info!(files, "replaced damaged files");
        shared.ring.note("repaired", None, format!("replaced damaged files: {files}"));
    }
}

fn report_identity_file_repaired(shared: &Shared) {
    report_damage(shared, "identity.json is damaged or missing".to_owned());
    report_repaired_files(shared, 1);
}
