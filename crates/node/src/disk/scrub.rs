//! The scrubber: the task that checks a node's files for damage.
//!
//! A *pass* over all files runs after each start, once a day, and on request. A file in which a
//! read has failed is checked at once. The scrubber reports damage to the thread that owns the
//! files, which repairs them.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use paxosd_core::paxos::scrub::{Check, FileId};
use paxosd_storage::{Directory, DiskError, Reader};
use paxosd_survey::files::{NAMED_MAX, ScrubReport};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until};
use tracing::warn;

use super::{IDLE_DISK_CHECK_INTERVAL, report_damage, report_identity_file_repaired};
use crate::Shared;

/// The default number of hours between two checks of all files for damage (`journal.scrub_hours`).
const DEFAULT_SCRUB_INTERVAL_HOURS: u64 = 24;

/// Throttles a background check of all files: after each file, it pauses for this multiple of the
/// time that the file took.
const BACKGROUND_SCRUB_PAUSE_FACTOR: u32 = 9;

/// The minimum pause between two checks of files in which a read has failed.
const PAUSE_BETWEEN_SUSPECT_CHECKS: Duration = Duration::from_millis(100);

/// A request from the scrubber, which checks files for damage, to the acceptor or learner thread
/// that owns the files.
#[derive(Debug)]
pub(crate) enum ScrubRequest {
    /// Requests one check for each file that is currently in use.
    Checks(oneshot::Sender<Vec<Check>>),
    /// Reports a damaged file. The owner updates the file report, and then replies whether the
    /// damage was unknown before.
    Damage(FileId, oneshot::Sender<bool>),
}

/// The acceptor or learner thread that owns the files, as seen by the task that checks them for
/// damage.
pub(crate) trait FileOwner: Send + Sync + 'static {
    /// Wakes the thread, so that it handles the queued `ScrubRequest`s and checks its free disk
    /// space.
    fn wake(&self);

    /// Returns whether the state in memory passes its consistency check. If not, the owner repairs
    /// it.
    fn is_memory_intact(&self) -> impl Future<Output = bool> + Send {
        ready(true)
    }
}

/// The task that checks a node's files for damage.
struct Scrubber<O, R> {
    /// The state that all tasks of this node share.
    shared: Arc<Shared>,
    /// The acceptor or learner thread that owns the files, and repairs them.
    owner: O,
    /// The queue through which this task asks `owner` what to check, and reports damaged files.
    scrub_requests: mpsc::Sender<ScrubRequest>,
    /// Reads the node's segment files while their owner keeps writing.
    reader: Reader,
    /// Checks the file `identity.json`, and rewrites it if it is damaged. Returns whether it was.
    check_and_repair_identity: R,
}

/// Starts the scrubber, the task that checks the files for damage. It also wakes `owner` every
/// second. Returns the queue of requests that `owner` must handle.
pub(crate) fn start_scrubber(
    shared: &Arc<Shared>,
    directory: &Directory,
    owner: impl FileOwner,
) -> mpsc::Receiver<ScrubRequest> {
    let (scrub_requests, inbox) = mpsc::channel(1);
    let reader = directory.reader();
    let check_and_repair_identity = directory.identity_repair();
    let scrubber = Scrubber {
        shared: shared.clone(),
        owner,
        scrub_requests,
        reader,
        check_and_repair_identity,
    };
    let last_pass = directory.is_new().then(Instant::now);
    let path = directory.path().to_owned();
    shared.tracker.spawn(async move {
        let _guard = scrubber.shared.failed.on_panic("scrubber");
        tokio::select! {
            () = scrubber.shared.stop.cancelled() => {}
            () = scrubber.wake_owner_periodically() => {}
            () = super::probe::probe_periodically(&scrubber.shared, &path) => {}
            _ = scrubber.check_files_with_read_errors() => {}
            _ = scrubber.scrub_when_due(last_pass) => {}
        }
    });
    inbox
}

// The methods that return an `Option` return `None` when the thread that owns the files has
// stopped.
impl<O: FileOwner, R: Fn() -> Result<bool, DiskError> + Clone + Send + Sync + 'static>
    Scrubber<O, R>
{
    /// Wakes the thread that owns the files once a second, so that it checks its disk even when
    /// idle.
    async fn wake_owner_periodically(&self) {
        loop {
            self.owner.wake();
            sleep(IDLE_DISK_CHECK_INTERVAL).await;
        }
    }

    /// Checks each file in which a read fails, unless it is already known to be damaged.
    async fn check_files_with_read_errors(&self) -> Option<()> {
        loop {
            let mut files = self.reader.suspects().await;
            files.retain(|file| !self.shared.disk.report().damaged.contains(&file.to_string()));
            self.confirm_damage(&files).await?;
            sleep(PAUSE_BETWEEN_SUSPECT_CHECKS).await;
        }
    }

    /// Checks all files for damage whenever that is due or requested. `last` is when the previous
    /// check began.
    async fn scrub_when_due(&self, mut last: Option<Instant>) -> Option<()> {
        let mut config = self.shared.config_changes();
        let first = Instant::now() + IDLE_DISK_CHECK_INTERVAL;
        loop {
            let hours = config
                .borrow_and_update()
                .journal
                .scrub_hours
                .unwrap_or(DEFAULT_SCRUB_INTERVAL_HOURS);
            let due = last.map_or(first, |last| last + Duration::from_secs(hours * 3600));
            tokio::select! {
                Ok(()) = config.changed() => continue,
                () = sleep_until(due), if hours > 0 => {}
                () = self.until_scrub_requested() => {}
            }
            last = Some(Instant::now());
            self.scrub_all_files().await?;
        }
    }

    /// Checks all files once. A periodic check pauses between files, and is abandoned if a
    /// full-speed check is requested meanwhile.
    async fn scrub_all_files(&self) -> Option<()> {
        let is_requested = self.with_report(|report| {
            report.begun += 1;
            report.checked = 0;
            report.found = Vec::new();
            report.error = None;
            report.wanted == report.begun
        });
        if !self.owner.is_memory_intact().await {
            self.record_damaged_file(&"the keys in memory");
        }
        let checks = self.ask_file_owner(ScrubRequest::Checks).await?;
        self.with_report(|report| report.files = checks.len());
        for check in checks {
            let file = check.file();
            let begun = Instant::now();
            if self.does_check_fail(check).await? && self.confirm_damage(&[file].into()).await? {
                self.record_damaged_file(&file);
            }
            self.with_report(|report| report.checked += 1);
            if !is_requested {
                tokio::select! {
                    () = sleep(begun.elapsed() * BACKGROUND_SCRUB_PAUSE_FACTOR) => {}
                    () = self.until_scrub_requested() => return Some(()),
                }
            }
        }
        if self.finds_damage(self.check_and_repair_identity.clone()).await? {
            report_identity_file_repaired(&self.shared);
            self.record_damaged_file(&"identity.json");
        }
        let now_s = self.shared.clock.unix_ms() / 1000;
        self.with_report(|report| {
            report.ended = report.begun;
            report.ended_s = if report.error.is_none() { now_s } else { report.ended_s };
        });
        Some(())
    }

    /// Checks `files` again, and reports the damaged ones to the thread that owns them. Returns
    /// whether any is damaged.
    ///
    /// Files that are no longer in use are skipped. The list of checks is fetched anew, because a
    /// file may have been deleted or rewritten since it first failed.
    async fn confirm_damage(&self, files: &BTreeSet<FileId>) -> Option<bool> {
        let mut is_damaged = false;
        for check in self.ask_file_owner(ScrubRequest::Checks).await? {
            let file = check.file();
            if files.contains(&file) && self.does_check_fail(check).await? {
                let is_new = self.ask_file_owner(|reply| ScrubRequest::Damage(file, reply)).await?;
                if is_new {
                    report_damage(&self.shared, format!("{file} is damaged or missing"));
                }
                is_damaged |=
                    is_new || self.shared.disk.report().damaged.contains(&file.to_string());
            }
        }
        Some(is_damaged)
    }

    /// Runs the `check` of one file, and returns whether it found damage.
    async fn does_check_fail(&self, check: Check) -> Option<bool> {
        let reader = self.reader.clone();
        self.finds_damage(move || check.passes(&reader).map(|passes| !passes)).await
    }

    /// Runs `check` on a thread that may block, and returns whether it found damage. An error, such
    /// as a missing permission, is logged but does not count as damage.
    async fn finds_damage<E: Into<anyhow::Error> + Send + 'static>(
        &self,
        check: impl FnOnce() -> Result<bool, E> + Send + 'static,
    ) -> Option<bool> {
        let found = tokio::task::spawn_blocking(check).await.map_err(anyhow::Error::new);
        let found = found.and_then(|found| found.map_err(Into::into)).unwrap_or_else(|error| {
            let error = format!("{error:#}");
            warn!(error, "cannot check a file");
            self.with_report(|report| report.error = Some(error));
            false
        });
        (!self.scrub_requests.is_closed()).then_some(found)
    }

    /// Waits until a check of all files has been requested, and has not begun yet.
    async fn until_scrub_requested(&self) {
        while self.with_report(|report| report.wanted <= report.begun) {
            self.shared.disk.scrub_requested.notified().await;
        }
    }

    /// Sends `request` to the thread that owns the files, and waits for the reply.
    async fn ask_file_owner<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> ScrubRequest,
    ) -> Option<T> {
        let (reply, result) = oneshot::channel();
        self.scrub_requests.send(request(reply)).await.ok()?;
        self.owner.wake();
        result.await.ok()
    }

    /// Adds `file` to the damaged files in the report of the current check, unless the report
    /// already names the maximum number.
    fn record_damaged_file(&self, file: &impl ToString) {
        self.with_report(|report| {
            report.found.extend((report.found.len() < NAMED_MAX).then(|| file.to_string()));
        });
    }

    /// Calls `with` on the report about the checks for damaged files, while holding its lock.
    fn with_report<T>(&self, with: impl FnOnce(&mut ScrubReport) -> T) -> T {
        with(&mut self.shared.disk.report().scrub)
    }
}
