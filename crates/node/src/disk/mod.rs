//! What acceptors and learners share for a disk that is damaged or full.
//!
//! The core decides what to check and how to repair it. `scrub` runs the checks, and `space` tells
//! the leader what the disk can take. `deletion_check` notices deleted segments, and `probe` a disk
//! that takes no writes.

mod deletion_check;
mod probe;
mod scrub;
mod space;

use std::sync::MutexGuard;
use std::time::Duration;

use anyhow::Context as _;
use paxosd_core::types::locks::Mutex;
use paxosd_storage::{Directory, Identity, is_full};
use paxosd_survey::files::FileReport;
use tokio::sync::Notify;
use tracing::{info, warn};

pub(super) use self::deletion_check::DeletionCheck;
pub(super) use self::scrub::{Order, Owner, start_scrubber};
pub(super) use self::space::SpaceReporter;
use super::Shared;

/// How often the owner of the files looks at its disk while nobody writes.
pub(super) const LOOK_EVERY: Duration = Duration::from_secs(1);

/// What a node knows about its files.
#[derive(Debug, Default)]
pub struct Disk {
    /// Locked only to read or change it, never across an await.
    report: Mutex<FileReport>,
    /// Wakes the scrubber when somebody wants a pass.
    asked: Notify,
}

impl Disk {
    /// Locks what is known about the node's files.
    pub fn report(&self) -> MutexGuard<'_, FileReport> {
        self.report.lock()
    }

    /// Asks for a pass over all files that begins after this call, and makes no pauses.
    pub fn scrub_now(&self) {
        let scrub = &mut self.report().scrub;
        scrub.wanted = scrub.begun + 1;
        self.asked.notify_one();
    }
}

/// Locks the directory of this node. Blocks while its disk is too full for that.
pub(super) fn open_directory(shared: &Shared) -> anyhow::Result<Directory> {
    let (config, me) = (shared.config(), &shared.me);
    let identity = Identity { cluster: config.cluster.name.clone(), node: me.id, role: me.role };
    let opened = until_space(|| Directory::open_repairing(&config.node_dir(me), &identity));
    let (directory, was_damaged) =
        opened.with_context(|| format!("open the {}'s directory", me.role))?;
    if was_damaged {
        note_identity_repaired(shared);
    }
    Ok(directory)
}

/// Repeats a step of the start while it fails because the disk is full.
pub(super) fn until_space<T, E: std::error::Error + 'static>(
    mut step: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let mut has_warned = false;
    loop {
        match step() {
            Err(error) if is_full(&error) => {
                if !std::mem::replace(&mut has_warned, true) {
                    warn!(%error, "the disk is full; this node starts when there is space");
                }
                std::thread::sleep(LOOK_EVERY);
            }
            result => return result,
        }
    }
}

/// Logs damage, and shows it among the events.
pub(super) fn note_damage(shared: &Shared, text: String) {
    warn!("{text}");
    shared.ring.note("damaged", None, text);
}

/// Counts so many replaced files.
pub(super) fn note_repaired(shared: &Shared, files: u64) {
    if files > 0 {
        shared.disk.report().repaired += files;
        shared.metrics.files().repaired.inc_by(files);
        info!(files, "replaced damaged files");
        shared.ring.note("repaired", None, format!("replaced damaged files: {files}"));
    }
}

fn note_identity_repaired(shared: &Shared) {
    note_damage(shared, "identity.json is damaged or missing".to_owned());
    note_repaired(shared, 1);
}
