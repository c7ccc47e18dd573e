//! Serves copies of a learner's data: a backup, and the base and the increments of an archive.
//!
//! An archiver stores *chains*. A chain begins with a base, which is a full backup, and continues
//! with increments, which hold the slots that were delivered since (ADR 0053).

use std::io;
use std::ops::RangeInclusive;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hyper::body::Incoming;
use hyper::{Request, StatusCode};
use paxosd_core::backup::archive::{StoredLog, Tip};
use paxosd_core::paxos::log_file::{LogReader as _, StoredEntry};
use paxosd_core::types::{FormatVersion, Slot};
use paxosd_http::access::Admission;
use paxosd_http::body::json as json_response;
use paxosd_http::{Problem, Query};
use paxosd_node::client::LocalLearner;
use paxosd_node::client::problem::stopping;
use paxosd_node::clock::Clock;
use paxosd_node::learner::{LearnerHandle, Start};
use paxosd_node::metrics::{ArchiverInterval, Metrics};
use paxosd_node::{Settings, Streams};
use paxosd_storage::{PartsLeft, Reader};
use serde_json::json;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::backup::{self, BackupParts, backup_unavailable};
use crate::response::HttpResult;

/// The maximum number of archive increments (incremental backups) that a learner sends at the same
/// time.
const CONCURRENT_INCREMENTS_MAX: usize = 4;

/// Serves `/backup` and the paths below it, on a learner.
#[derive(Debug)]
pub(crate) struct ArchiveService {
    /// Reads the node's current configuration.
    settings: Settings,
    /// Runs the background tasks that write streamed HTTP responses.
    streams: Streams,
    clock: Clock,
    metrics: Metrics,
    /// The learner in this process, whose data is backed up.
    local_learner: LocalLearner,
    /// Limits how many incremental backups are sent at once. Each transfer holds one permit.
    increment_permits: Arc<Semaphore>,
}

impl ArchiveService {
    pub(crate) fn new(
        settings: Settings,
        streams: Streams,
        clock: Clock,
        metrics: Metrics,
        local: LocalLearner,
    ) -> Self {
        let increments = Arc::new(Semaphore::new(CONCURRENT_INCREMENTS_MAX));
        Self {
            settings,
            streams,
            clock,
            metrics,
            local_learner: local,
            increment_permits: increments,
        }
    }

    /// Handles `GET /backup`: streams a full backup.
    pub(crate) async fn backup(
        &self,
        caller: &Admission,
        request: &Request<Incoming>,
    ) -> HttpResult {
        backup::backup(&self.settings, &self.streams, &self.local_learner, caller, request).await
    }

    /// Handles `GET /backup/base`: streams the full backup on which an archive's later incremental
    /// backups build. The body is a `Head`, which describes the learner's state, followed by an
    /// ordinary backup.
    pub(crate) async fn stream_chain_base(&self) -> HttpResult {
        let learner = self.caught_up_learner().await?;
        let permit = backup::acquire_backup_permit(&self.local_learner, learner)?;
        // The first wait may have been long. Date the base after it, and wait again, so that the
        // base has all writes before its time and hardly any later one.
        let at_ms = self.clock.unix_ms();
        self.caught_up_learner().await?;
        let (mut head, contents, state) =
            backup::current_position_and_snapshot(learner, true).await?;
        head.at_ms = at_ms;
        if contents.format < FormatVersion::VOLUMES {
            return Err(backup_unavailable("an archive needs format version 7"));
        }
        let head = read_stored_log(learner, contents.slot, |log| head.anchored(log)).await?;
        let source = backup::backup_parts_at(learner, contents.slot, state).await?;
        let header = [head.to_part(), contents.to_bytes()].concat();
        Ok(backup::stream_backup_response(
            &self.streams,
            &self.local_learner,
            permit,
            header,
            contents,
            source,
        ))
    }

    /// Handles `GET /backup/increment`: streams a `Head`, followed by the slots that the archive
    /// does not have yet. `?after=` identifies the end of the archive's current chain (a full
    /// backup and its increments).
    ///
    /// Responds with 410 if this learner cannot continue that chain. The archiver must then start a
    /// new chain with a full backup.
    pub(crate) async fn stream_chain_increment(&self, request: &Request<Incoming>) -> HttpResult {
        let query = Query::of(request.uri());
        let received_at_ms = self.clock.unix_ms();
        let tip: Tip = query.get("after").and_then(|text| text.parse().ok()).ok_or_else(|| {
            Problem::bad_request("Bad query").hint("only the archiver makes this call")
        })?;
        let age_ms: Option<u64> = query.parse("age_ms")?;
        let interval_ms: Option<u64> = query.parse("interval_ms")?;
        let learner = self.caught_up_learner().await?;
        let permit = self.increment_permits.clone().try_acquire_owned();
        let permit =
            permit.map_err(|_| backup_unavailable("it is serving too many archivers at once"))?;
        let (mut head, contents, _) = backup::current_position_and_snapshot(learner, false).await?;
        // The learner is only known to have the writes from before the request. It may have been
        // frozen or cut off since it caught up.
        head.at_ms = received_at_ms;
        let continuation = read_stored_log(learner, contents.slot, move |log| {
            let head = head.anchored(log)?;
            Ok(head.follows(tip, log)?.then(|| (head, log.start.marks.before(tip.slot.next()))))
        });
        let (head, mark) = continuation.await?.ok_or_else(|| {
            Problem::gone("The chain cannot go on").detail(
                "this learner has deleted the slots after the chain, or has another history",
            )
        })?;
        // In the same request, the archiver reports how far its archive reaches and how old it is.
        // Record that report, so that the node can warn about an archive that falls behind.
        if let Some(age_ms) = age_ms {
            let url = query
                .get("to")
                .and_then(|encoded| URL_SAFE_NO_PAD.decode(encoded.as_bytes()).ok())
                .unwrap_or_default();
            let reports = self.metrics.archive().clone();
            reports.on_report_of(&String::from_utf8_lossy(&url), tip.slot, age_ms, received_at_ms);
            // An archiver of version 0.5.0 does not send its interval. But the age is the time
            // since its previous round, and it at most doubles that time for the next round.
            let interval_ms = interval_ms.unwrap_or(age_ms.saturating_mul(2));
            let as_of_ms = received_at_ms.saturating_sub(age_ms);
            reports.on_interval(ArchiverInterval { as_of_ms, interval_ms }, received_at_ms);
            spawn_blocking(move || reports.save());
        }
        let source = BackupParts::Increment(PartsLeft::new(tip.slot.next(), contents.slot, mark));
        Ok(backup::stream_backup_response(
            &self.streams,
            &self.local_learner,
            permit,
            head.to_part(),
            contents,
            source,
        ))
    }

    /// Handles `DELETE /backup/reports`: discards the progress that archivers have reported.
    pub(crate) async fn discard_archiver_reports(&self) -> HttpResult {
        let reports = self.metrics.archive().clone();
        reports.retire(self.clock.unix_ms());
        spawn_blocking(move || reports.save()).await.map_err(|_| stopping())?;
        let body = json!({ "max_age_s": self.settings.config().backup.max_age_s });
        Ok(json_response(StatusCode::OK, &body))
    }

    /// Waits until the learner has applied every write that was confirmed before this call, and
    /// returns its handle.
    async fn caught_up_learner(&self) -> Result<&LearnerHandle, Problem> {
        self.local_learner.store(true, self.settings.client_timeout()).await?;
        Ok(self.local_learner.serving()?)
    }
}

/// Waits until the slot `last` is on disk, and then runs `read` on the log in a blocking thread.
async fn read_stored_log<T: Send + 'static>(
    learner: &LearnerHandle,
    last: Slot,
    read: impl FnOnce(&LearnerLogFiles) -> io::Result<T> + Send + 'static,
) -> Result<T, Problem> {
    let log = LearnerLogFiles {
        start: backup::stored_log_start(learner, last).await?,
        reader: learner.reader.clone(),
    };
    let read = spawn_blocking(move || read(&log)).await.map_err(|_| stopping())?;
    read.map_err(|error| backup_unavailable(&format!("it cannot read its log: {error}")))
}

/// Gives the archive code in the core crate read access to a learner's log files.
struct LearnerLogFiles {
    /// Where the log begins on disk.
    start: Start,
    /// Reads the learner's log files from disk.
    reader: Reader,
}

impl StoredLog for LearnerLogFiles {
    fn deleted(&self) -> Slot {
        self.start.deleted.slot
    }

    fn hash_at_cut(&self) -> io::Result<u128> {
        let snapshot = self.start.snapshots.open(self.start.deleted);
        snapshot.and_then(|snapshot| snapshot.hash()).map_err(io::Error::other)
    }

    fn scan(
        &self,
        slots: RangeInclusive<Slot>,
        mut visit: impl FnMut(&StoredEntry),
    ) -> io::Result<()> {
        let mark = self.start.marks.before(*slots.start()).ok_or(io::ErrorKind::NotFound)?;
        let scanned = self.reader.scan_before(mark, slots.end().next(), |entry| {
            if slots.contains(&entry.slot) {
                visit(&entry);
            }
            true
        });
        scanned.map(drop).map_err(io::Error::other)
    }
}
