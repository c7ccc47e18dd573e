//! The task that checks a node's files: all of them after a start, once a day and on request, and
//! at once those in which a read has failed. It reports damage to the thread that owns the files.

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

use super::{LOOK_EVERY, note_damage, note_identity_repaired};
use crate::Shared;

/// The default of `journal.scrub_hours`.
const SCRUB_HOURS: u64 = 24;

/// A pass that nobody waits for pauses after each file for this many times as long as it took.
const PAUSE_FACTOR: u32 = 9;

/// The least time between two checks because of failed reads.
const SUSPECT_PAUSE: Duration = Duration::from_millis(100);

/// What the scrubber asks of the thread that owns the files.
#[derive(Debug)]
pub(crate) enum Order {
    /// List the checks of all files.
    Checks(oneshot::Sender<Vec<Check>>),
    /// This file is damaged. The answer says whether that is news, once the report shows it.
    Damage(FileId, oneshot::Sender<bool>),
}

/// The way to that thread.
pub(crate) trait Owner: Send + Sync + 'static {
    /// Lets it take a turn, in which it handles the orders and looks at its disk.
    fn wake(&self);

    /// Whether the state in memory passes its own check. If not, the owner repairs it.
    fn check_memory(&self) -> impl Future<Output = bool> + Send {
        ready(true)
    }
}

struct Scrubber<O, R> {
    shared: Arc<Shared>,
    owner: O,
    orders: mpsc::Sender<Order>,
    reader: Reader,
    repair_identity: R,
}

/// Starts the task, which also wakes `owner` every second. Returns the orders for `owner`.
pub(crate) fn start_scrubber(
    shared: &Arc<Shared>,
    directory: &Directory,
    owner: impl Owner,
) -> mpsc::Receiver<Order> {
    let (orders, inbox) = mpsc::channel(1);
    let (reader, repair_identity) = (directory.reader(), directory.identity_repair());
    let scrubber = Scrubber { shared: shared.clone(), owner, orders, reader, repair_identity };
    let last_pass = directory.is_new().then(Instant::now);
    let path = directory.path().to_owned();
    shared.tracker.spawn(async move {
        let _guard = scrubber.shared.failed.on_panic("scrubber");
        tokio::select! {
            () = scrubber.shared.stop.cancelled() => {}
            () = scrubber.wake_owner() => {}
            () = super::probe::watch(&scrubber.shared, &path) => {}
            _ = scrubber.check_suspects() => {}
            _ = scrubber.make_passes(last_pass) => {}
        }
    });
    inbox
}

// These return `None` when the owner has stopped.
impl<O: Owner, R: Fn() -> Result<bool, DiskError> + Clone + Send + Sync + 'static> Scrubber<O, R> {
    async fn wake_owner(&self) {
        loop {
            self.owner.wake();
            sleep(LOOK_EVERY).await;
        }
    }

    async fn check_suspects(&self) -> Option<()> {
        loop {
            let mut files = self.reader.suspects().await;
            files.retain(|file| !self.shared.disk.report().damaged.contains(&file.to_string()));
            self.examine(&files).await?;
            sleep(SUSPECT_PAUSE).await;
        }
    }

    async fn make_passes(&self, mut last: Option<Instant>) -> Option<()> {
        let (mut config, first) = (self.shared.config_changes(), Instant::now() + LOOK_EVERY);
        loop {
            let hours = config.borrow_and_update().journal.scrub_hours.unwrap_or(SCRUB_HOURS);
            let due = last.map_or(first, |last| last + Duration::from_secs(hours * 3600));
            tokio::select! {
                Ok(()) = config.changed() => continue,
                () = sleep_until(due), if hours > 0 => {}
                () = self.until_wanted() => {}
            }
            last = Some(Instant::now());
            self.pass().await?;
        }
    }

    /// Checks all files. A pass with pauses gives way to one that somebody waits for.
    async fn pass(&self) -> Option<()> {
        let is_wanted = self.progress(|it| {
            (it.begun, it.checked, it.found, it.error) = (it.begun + 1, 0, Vec::new(), None);
            it.wanted == it.begun
        });
        if !self.owner.check_memory().await {
            self.found(&"the keys in memory");
        }
        let checks = self.ask(Order::Checks).await?;
        self.progress(|it| it.files = checks.len());
        for check in checks {
            let (file, begun) = (check.file(), Instant::now());
            if self.fails(check).await? && self.examine(&[file].into()).await? {
                self.found(&file);
            }
            self.progress(|it| it.checked += 1);
            if !is_wanted {
                tokio::select! {
                    () = sleep(begun.elapsed() * PAUSE_FACTOR) => {}
                    () = self.until_wanted() => return Some(()),
                }
            }
        }
        if self.finds_damage(self.repair_identity.clone()).await? {
            note_identity_repaired(&self.shared);
            self.found(&"identity.json");
        }
        let now_s = self.shared.clock.unix_ms() / 1000;
        self.progress(|it| {
            it.ended = it.begun;
            it.ended_s = if it.error.is_none() { now_s } else { it.ended_s };
        });
        Some(())
    }

    /// Checks those of `files` that the owner needs now, and reports the damaged ones. Returns
    /// whether there are any.
    async fn examine(&self, files: &BTreeSet<FileId>) -> Option<bool> {
        let mut is_damaged = false;
        for check in self.ask(Order::Checks).await? {
            let file = check.file();
            if files.contains(&file) && self.fails(check).await? {
                let is_news = self.ask(|reply| Order::Damage(file, reply)).await?;
                if is_news {
                    note_damage(&self.shared, format!("{file} is damaged or missing"));
                }
                is_damaged |=
                    is_news || self.shared.disk.report().damaged.contains(&file.to_string());
            }
        }
        Some(is_damaged)
    }

    async fn fails(&self, check: Check) -> Option<bool> {
        let reader = self.reader.clone();
        self.finds_damage(move || check.passes(&reader).map(|passes| !passes)).await
    }

    /// Runs `check` on a thread that may block. An error, such as a lack of rights, is no damage.
    async fn finds_damage<E: Into<anyhow::Error> + Send + 'static>(
        &self,
        check: impl FnOnce() -> Result<bool, E> + Send + 'static,
    ) -> Option<bool> {
        let found = tokio::task::spawn_blocking(check).await.map_err(anyhow::Error::new);
        let found = found.and_then(|found| found.map_err(Into::into)).unwrap_or_else(|error| {
            let error = format!("{error:#}");
            warn!(error, "cannot check a file");
            self.progress(|it| it.error = Some(error));
            false
        });
        (!self.orders.is_closed()).then_some(found)
    }

    async fn until_wanted(&self) {
        while self.progress(|it| it.wanted <= it.begun) {
            self.shared.disk.asked.notified().await;
        }
    }

    async fn ask<T>(&self, order: impl FnOnce(oneshot::Sender<T>) -> Order) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.orders.send(order(reply)).await.ok()?;
        self.owner.wake();
        answer.await.ok()
    }

    fn found(&self, file: &impl ToString) {
        self.progress(|it| it.found.extend((it.found.len() < NAMED_MAX).then(|| file.to_string())));
    }

    fn progress<T>(&self, with: impl FnOnce(&mut ScrubReport) -> T) -> T {
        with(&mut self.shared.disk.report().scrub)
    }
}
