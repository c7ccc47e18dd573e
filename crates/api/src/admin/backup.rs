//! Serves `GET /backup`: streams all data of this learner, as it was at one slot.
//!
//! If the cluster has keys, the backup is a snapshot of the state, followed by the values of the
//! list. It then contains no key version that compaction has removed. Without keys, the backup is
//! the log as it is stored on disk.

use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response};
use paxosd_core::backup::archive::Head;
use paxosd_core::paxos::codec::snapshot::Snapshot;
use paxosd_core::paxos::log_file::{LogReader as _, snapshot_parts};
use paxosd_core::paxos::scrub::FileId;
use paxosd_core::types::{Index, Slot};
use paxosd_http::access::{Admission, user_hashes_forbidden_error};
use paxosd_http::body::BodySender;
use paxosd_http::{Body, Problem, Query};
use paxosd_node::client::LocalLearner;
use paxosd_node::client::problem::{FAULT_RETRY, stopping};
use paxosd_node::learner::{Call, LearnerHandle, Missing, Start};
use paxosd_node::{Settings, Streams};
use paxosd_storage::{Contents, PartsLeft, end_part, snapshot_part, values_part};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::list::parse_read_query;
use crate::response::{HttpResult, abort_body_if_incomplete};

/// While clients write, the backup pauses after each part for this multiple of the time that the
/// part took to produce. The backup then works for only a tenth of the time.
const PAUSE_TO_WORK_RATIO: u32 = 9;

/// How long a backup waits for the newest delivered slots to reach the disk.
const DURABILITY_WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// How often a backup checks whether the slots that it waits for are on disk.
const DURABILITY_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How many parts of a snapshot one blocking task encodes. Each part has about 256 KiB.
const SNAPSHOT_PARTS_PER_BATCH: usize = 8;

/// The data that a backup sends after its header.
pub(super) enum BackupParts {
    /// A snapshot of the learner's state. The list of values is read and sent after the snapshot.
    Copy(Box<Snapshot>),
    /// The log as it is stored on disk.
    Log(PartsLeft),
    /// A range of slots, as an incremental backup for an archive. The slots are sent without
    /// pauses, because the learner might otherwise delete the following slots before the archiver
    /// requests them.
    Increment(PartsLeft),
}

/// Streams a backup of the slots that are delivered now. The backup contains every write that was
/// confirmed before the request, unless the caller requests a stale read.
pub(super) async fn backup(
    settings: &Settings,
    streams: &Streams,
    local: &LocalLearner,
    caller: &Admission,
    request: &Request<Incoming>,
) -> HttpResult {
    let (reading, timeout) = parse_read_query(&settings.config(), Query::of(request.uri()))?;
    local.plan(reading, timeout).await?;
    let learner = local.serving()?;
    let permit = acquire_backup_permit(local, learner)?;
    let (_, contents, state) = current_position_and_snapshot(learner, true).await?;
    let source = backup_parts_at(learner, contents.slot, state).await?;
    // Check for users only after the backup's last slot is fixed. A user who was added in any slot
    // of the backup is then noticed, and the password hashes do not leak.
    if !caller.may_read_user_hashes && local.store(false, timeout).await?.users().is_used() {
        return Err(user_hashes_forbidden_error());
    }
    Ok(stream_backup_response(streams, local, permit, contents.to_bytes(), contents, source))
}

/// Acquires the permit to make a backup. Fails if this learner is already making a backup, or if it
/// has lost values from its disk.
pub(super) fn acquire_backup_permit(
    local: &LocalLearner,
    learner: &LearnerHandle,
) -> Result<OwnedSemaphorePermit, Problem> {
    if local.disk_report().missing_count > 0 {
        return Err(backup_unavailable("it has lost values; `paxosd why` says which"));
    }
    learner
        .backups
        .clone()
        .try_acquire_owned()
        .map_err(|_| backup_unavailable("it is making another backup"))
}

/// Returns how far the learner's log reaches now, in two forms: as the `Head` for an archive, and
/// as the `Contents` header for a backup. With `with_snapshot`, also returns a snapshot of the
/// state, if the cluster has keys.
pub(super) async fn current_position_and_snapshot(
    learner: &LearnerHandle,
    with_snapshot: bool,
) -> Result<(Head, Contents, Option<Snapshot>), Problem> {
    let head = learner.ask(|reply| Call::Head(with_snapshot, reply)).await.ok_or_else(stopping)?;
    head.ok_or_else(|| backup_unavailable("it does not have the cluster's state yet"))
}

/// Returns a response that streams `header`, and then the parts of `source`. A background task
/// sends the body, and holds `permit` until it has finished.
pub(super) fn stream_backup_response(
    streams: &Streams,
    local: &LocalLearner,
    permit: OwnedSemaphorePermit,
    header: Vec<u8>,
    contents: Contents,
    source: BackupParts,
) -> Response<Body> {
    let (mut sender, disconnected, body) = Body::channel(1);
    let local = local.clone();
    let closing = streams.closing.clone();
    streams.tracker.spawn(async move {
        let _permit = permit;
        let sent = closing.run_until_cancelled(async {
            send_part(&mut sender, header).await?;
            send_backup(&local, &contents, source, &mut sender).await
        });
        let is_complete =
            disconnected.run_until_cancelled(sent).await.flatten().flatten().is_some();
        abort_body_if_incomplete(is_complete, sender);
    });
    let mut response = Response::new(body);
    let binary = HeaderValue::from_static("application/octet-stream");
    response.headers_mut().insert(CONTENT_TYPE, binary);
    response
}

/// Waits until the slot `last` is on disk, and returns where the stored log starts. Fails if the
/// log no longer starts early enough for a backup at that slot.
pub(super) async fn stored_log_start(
    learner: &LearnerHandle,
    last: Slot,
) -> Result<Start, Problem> {
    wait_until_stored(learner, last).await?;
    let start = learner.ask(Call::Start).await.ok_or_else(stopping)?;
    let deleted = start.deleted.slot;
    if deleted > last || start.marks.before(deleted.next()).is_none() && deleted < last {
        return Err(backup_unavailable("its log has just changed"));
    }
    Ok(start)
}

/// Returns the content of a backup at the slot `last`: the snapshot `state` if there is one, or
/// else the stored log up to and including that slot.
pub(super) async fn backup_parts_at(
    learner: &LearnerHandle,
    last: Slot,
    state: Option<Snapshot>,
) -> Result<BackupParts, Problem> {
    if let Some(state) = state {
        return Ok(BackupParts::Copy(Box::new(state)));
    }
    let Start { deleted, marks, snapshots, volumes } = stored_log_start(learner, last).await?;
    let mark = marks.before(deleted.slot.next());
    // Ask the learner to check the snapshot file for damage. The backup sends that file without
    // verifying it, so otherwise only the backup's receiver would notice damage.
    learner.reader.suspect(FileId::Snapshot(deleted));
    let snapshot = (deleted.slot > Slot::ZERO).then(|| snapshots.open(deleted)).transpose();
    let snapshot = snapshot.map_err(|_| backup_unavailable("it is deleting old values"))?;
    let parts = PartsLeft::new(deleted.slot.next(), last, mark).after(snapshot);
    let values = volumes.iter().map(|value_file| (value_file.mark(), deleted.slot.next()));
    Ok(BackupParts::Log(parts.with_values(values)))
}

/// Sends everything that follows the backup's header. Returns `None` if the backup is incomplete.
async fn send_backup(
    local: &LocalLearner,
    contents: &Contents,
    source: BackupParts,
    sender: &mut BodySender,
) -> Option<()> {
    match source {
        BackupParts::Copy(state) => {
            let gaps = state.gaps();
            // Send the snapshot first and without pauses, because it keeps overwritten values in
            // memory for as long as it exists.
            let parts = snapshot_parts(&contents.epoch, &state);
            drop(state);
            send_snapshot_parts(parts, sender).await?;
            send_values(local, contents.index, |index| gaps.next_value(index), sender).await?;
        }
        BackupParts::Log(parts) => send_log(local, parts, true, sender).await?,
        BackupParts::Increment(parts) => send_log(local, parts, false, sender).await?,
    }
    // A learner that has stopped serving in the meantime must not mark the backup as complete.
    local.serving().ok()?;
    send_part(sender, end_part()).await
}

/// Encodes the `parts` of a snapshot in a blocking thread, and sends them. Returns `None` if that
/// fails.
async fn send_snapshot_parts(
    mut parts: impl Iterator<Item = Vec<u8>> + Send + 'static,
    sender: &mut BodySender,
) -> Option<()> {
    loop {
        let encoding = tokio::task::spawn_blocking(move || {
            let batch =
                parts.by_ref().take(SNAPSHOT_PARTS_PER_BATCH).map(|part| snapshot_part(&part));
            (batch.collect::<Vec<_>>(), parts)
        });
        let batch;
        (batch, parts) = encoding.await.ok()?;
        if batch.is_empty() {
            return Some(());
        }
        for part in batch {
            send_part(sender, part).await?;
        }
    }
}

/// Sends the values of the list up to and including the index `last`. A restore can leave gaps in
/// the indices, so `next_value(i)` returns the first index at or after `i` that is not in a gap.
async fn send_values(
    local: &LocalLearner,
    last: Index,
    next_value: impl Fn(Index) -> Index,
    sender: &mut BodySender,
) -> Option<()> {
    let mut next = next_value(Index::FIRST);
    let mut has_begun = false;
    while next <= last {
        let learner = local.serving().ok()?;
        let throttle = Throttle::begin(learner);
        match learner.list_entries(next, last).await? {
            Ok((entries, through)) => {
                let part = tokio::task::spawn_blocking(move || values_part(&entries)).await.ok()?;
                throttle.pause_if_clients_write(learner).await;
                send_part(sender, part).await?;
                next = next_value(through.next());
                has_begun = true;
            }
            // Skip deleted values only at the start, so that the backup begins at the oldest value
            // that still exists. Later, a missing value would leave a hole in the backup.
            Err(Missing::Deleted { oldest, .. }) if !has_begun => next = oldest,
            Err(missing) => {
                warn!(?missing, "a backup broke off");
                return None;
            }
        }
    }
    Some(())
}

/// Reads `parts` from the stored log, and sends them. Returns `None` if that fails.
async fn send_log(
    local: &LocalLearner,
    mut parts: PartsLeft,
    is_throttled: bool,
    sender: &mut BodySender,
) -> Option<()> {
    loop {
        let learner = local.serving().ok()?;
        let permit = learner.reading.clone().acquire_owned().await.ok()?;
        let throttle = Throttle::begin(learner);
        let reader = learner.reader.clone();
        let read = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            parts.read(&reader).map(|part| (part, parts))
        });
        let part;
        (part, parts) = read
            .await
            .ok()?
            .inspect_err(|error| {
                warn!(%error, "a backup broke off; the learner may have deleted these slots");
            })
            .ok()?;
        let Some(part) = part else { return Some(()) };
        if is_throttled {
            throttle.pause_if_clients_write(learner).await;
        }
        send_part(sender, part).await?;
    }
}

async fn send_part(sender: &mut BodySender, part: Vec<u8>) -> Option<()> {
    sender.send_data(Bytes::from(part)).await.ok()
}

/// Slows down a backup while clients write. Call `begin` before producing a part, and
/// `pause_if_clients_write` after.
struct Throttle {
    /// When `begin` was called, which is when work on the current part of the backup started.
    started_at: Instant,
    /// The index of the newest delivered value at the time of `begin`.
    delivered_at_start: Index,
}

impl Throttle {
    /// Records the time and the newest delivered index, before work on a part of the backup starts.
    fn begin(learner: &LearnerHandle) -> Self {
        Self { started_at: Instant::now(), delivered_at_start: *learner.delivered.borrow() }
    }

    /// Sleeps if a value was delivered since `begin`. An idle learner does not pause.
    async fn pause_if_clients_write(self, learner: &LearnerHandle) {
        if *learner.delivered.borrow() > self.delivered_at_start {
            sleep(self.started_at.elapsed() * PAUSE_TO_WORK_RATIO).await;
        }
    }
}

/// Waits until all slots up to and including `slot` are on disk. Fails after
/// [`DURABILITY_WAIT_TIMEOUT`].
async fn wait_until_stored(learner: &LearnerHandle, slot: Slot) -> Result<(), Problem> {
    let started_at = Instant::now();
    while learner.ask(Call::Status).await.ok_or_else(stopping)?.durable_slot < slot {
        if started_at.elapsed() > DURABILITY_WAIT_TIMEOUT {
            return Err(backup_unavailable("its disk is too slow"));
        }
        sleep(DURABILITY_POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the 503 error for a backup that may succeed later, or at another learner.
pub(super) fn backup_unavailable(why: &str) -> Problem {
    Problem::unavailable("This learner cannot make a backup now", FAULT_RETRY)
        .detail(why)
        .hint("try again, or ask another learner")
}
