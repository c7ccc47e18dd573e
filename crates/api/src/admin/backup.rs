//! `GET /backup`: everything that this learner has, as it was at one slot.
//!
//! With keys, that is a copy of the state and the values of the list. So it has nothing that was
//! overwritten before the history begins. Without keys, it is the log as it is on disk.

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
use paxosd_http::access::{Admission, hashes_refused};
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

use crate::list::read_query;
use crate::response::{HttpResult, abort_unless};

/// While clients write, the learner pauses after each piece for this many times as long as the
/// piece took.
const PAUSE_FACTOR: u32 = 9;

/// How long it may take until the newest slots are on disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);

/// How often to check whether they are.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How many parts of a copy are made at once. Each has about 256 KiB.
const PARTS_AT_ONCE: usize = 8;

/// Where the backup comes from.
pub(super) enum BackupParts {
    Copy(Box<Snapshot>),
    Log(PartsLeft),
    /// Some slots for an archive. They never pause, or the learner might delete the next ones.
    Increment(PartsLeft),
}

/// Streams a backup of the slots that are delivered now. It has every write that was confirmed
/// before, unless the caller asks for a stale read.
pub(super) async fn backup(
    settings: &Settings,
    streams: &Streams,
    local: &LocalLearner,
    caller: &Admission,
    request: &Request<Incoming>,
) -> HttpResult {
    let (reading, timeout) = read_query(&settings.config(), Query::of(request.uri()))?;
    local.plan(reading, timeout).await?;
    let learner = local.serving()?;
    let permit = permit(local, learner)?;
    let (_, contents, state) = head(learner, true).await?;
    let source = source(learner, contents.slot, state).await?;
    // Only now, so that it covers all slots of the backup.
    if !caller.may_have_hashes && local.store(false, timeout).await?.users().is_used() {
        return Err(hashes_refused());
    }
    Ok(respond(streams, local, permit, contents.to_bytes(), (contents, source)))
}

/// The permit for the one backup that a learner makes at a time.
pub(super) fn permit(
    local: &LocalLearner,
    learner: &LearnerHandle,
) -> Result<OwnedSemaphorePermit, Problem> {
    if local.disk_report().missing_count > 0 {
        return Err(not_now("it has lost values; `paxosd why` says which"));
    }
    learner.backups.clone().try_acquire_owned().map_err(|_| not_now("it is making another backup"))
}

/// What is delivered now.
pub(super) async fn head(
    learner: &LearnerHandle,
    with_copy: bool,
) -> Result<(Head, Contents, Option<Snapshot>), Problem> {
    let head = learner.ask(|reply| Call::Head(with_copy, reply)).await.ok_or_else(stopping)?;
    head.ok_or_else(|| not_now("it does not have the cluster's state yet"))
}

/// Streams `first`, and then the parts of `source`.
pub(super) fn respond(
    streams: &Streams,
    local: &LocalLearner,
    permit: OwnedSemaphorePermit,
    first: Vec<u8>,
    (contents, source): (Contents, BackupParts),
) -> Response<Body> {
    let (mut to, gone, body) = Body::channel(1);
    let (local, closing) = (local.clone(), streams.closing.clone());
    streams.tracker.spawn(async move {
        let _permit = permit;
        let sent = closing.run_until_cancelled(async {
            send(&mut to, first).await?;
            send_backup(&local, &contents, source, &mut to).await
        });
        let is_whole = gone.run_until_cancelled(sent).await.flatten().flatten().is_some();
        abort_unless(is_whole, to);
    });
    let mut response = Response::new(body);
    let binary = HeaderValue::from_static("application/octet-stream");
    response.headers_mut().insert(CONTENT_TYPE, binary);
    response
}

/// The log on disk, once it has the slot `last`.
pub(super) async fn stored(learner: &LearnerHandle, last: Slot) -> Result<Start, Problem> {
    wait_until_stored(learner, last).await?;
    let start = learner.ask(Call::Start).await.ok_or_else(stopping)?;
    let deleted = start.deleted.slot;
    if deleted > last || start.marks.before(deleted.next()).is_none() && deleted < last {
        return Err(not_now("its log has just changed"));
    }
    Ok(start)
}

/// The copy of the `state` at the slot `last`, or else the log through that slot.
pub(super) async fn source(
    learner: &LearnerHandle,
    last: Slot,
    state: Option<Snapshot>,
) -> Result<BackupParts, Problem> {
    if let Some(state) = state {
        return Ok(BackupParts::Copy(Box::new(state)));
    }
    let Start { deleted, marks, snapshots, volumes } = stored(learner, last).await?;
    let mark = marks.before(deleted.slot.next());
    // Only the caller would notice damage in these bytes.
    learner.reader.suspect(FileId::Snapshot(deleted));
    let snapshot = (deleted.slot > Slot::ZERO).then(|| snapshots.open(deleted)).transpose();
    let snapshot = snapshot.map_err(|_| not_now("it is deleting old values"))?;
    let parts = PartsLeft::new(deleted.slot.next(), last, mark).after(snapshot);
    let values = volumes.iter().map(|volume| (volume.mark(), deleted.slot.next()));
    Ok(BackupParts::Log(parts.with_values(values)))
}

/// Sends what follows the head. Returns `None` unless all of it was sent.
async fn send_backup(
    local: &LocalLearner,
    contents: &Contents,
    source: BackupParts,
    to: &mut BodySender,
) -> Option<()> {
    match source {
        BackupParts::Copy(state) => {
            let gaps = state.gaps();
            // This comes first and without pauses: the copy keeps overwritten values in memory.
            let parts = snapshot_parts(&contents.epoch, &state);
            drop(state);
            send_state(parts, to).await?;
            send_values(local, contents.index, |index| gaps.next_value(index), to).await?;
        }
        BackupParts::Log(parts) => send_log(local, parts, true, to).await?,
        BackupParts::Increment(parts) => send_log(local, parts, false, to).await?,
    }
    local.serving().ok()?;
    send(to, end_part()).await
}

async fn send_state(
    mut parts: impl Iterator<Item = Vec<u8>> + Send + 'static,
    to: &mut BodySender,
) -> Option<()> {
    loop {
        let made = tokio::task::spawn_blocking(move || {
            let some = parts.by_ref().take(PARTS_AT_ONCE).map(|part| snapshot_part(&part));
            (some.collect::<Vec<_>>(), parts)
        });
        let some;
        (some, parts) = made.await.ok()?;
        if some.is_empty() {
            return Some(());
        }
        for part in some {
            send(to, part).await?;
        }
    }
}

/// Sends the values through the index `last`. `next_value` steps over the gaps of the list.
async fn send_values(
    local: &LocalLearner,
    last: Index,
    next_value: impl Fn(Index) -> Index,
    to: &mut BodySender,
) -> Option<()> {
    let (mut next, mut has_begun) = (next_value(Index::FIRST), false);
    while next <= last {
        let learner = local.serving().ok()?;
        let pause = Pause::begin(learner);
        match learner.list_entries(next, last).await? {
            Ok((entries, through)) => {
                let part = tokio::task::spawn_blocking(move || values_part(&entries)).await.ok()?;
                pause.wait(learner).await;
                send(to, part).await?;
                (next, has_begun) = (next_value(through.next()), true);
            }
            Err(Missing::Deleted { oldest, .. }) if !has_begun => next = oldest,
            Err(missing) => {
                warn!(?missing, "a backup broke off");
                return None;
            }
        }
    }
    Some(())
}

async fn send_log(
    local: &LocalLearner,
    mut parts: PartsLeft,
    pauses: bool,
    to: &mut BodySender,
) -> Option<()> {
    loop {
        let learner = local.serving().ok()?;
        let permit = learner.reading.clone().acquire_owned().await.ok()?;
        let (pause, reader) = (Pause::begin(learner), learner.reader.clone());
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
        if pauses {
            pause.wait(learner).await;
        }
        send(to, part).await?;
    }
}

async fn send(to: &mut BodySender, part: Vec<u8>) -> Option<()> {
    to.send_data(Bytes::from(part)).await.ok()
}

/// The pause after a piece.
struct Pause {
    begun: Instant,
    delivered: Index,
}

impl Pause {
    fn begin(learner: &LearnerHandle) -> Self {
        Self { begun: Instant::now(), delivered: *learner.delivered.borrow() }
    }

    async fn wait(self, learner: &LearnerHandle) {
        if *learner.delivered.borrow() > self.delivered {
            sleep(self.begun.elapsed() * PAUSE_FACTOR).await;
        }
    }
}

/// Waits until everything through `slot` is on disk.
async fn wait_until_stored(learner: &LearnerHandle, slot: Slot) -> Result<(), Problem> {
    let begun = Instant::now();
    while learner.ask(Call::Status).await.ok_or_else(stopping)?.durable_slot < slot {
        if begun.elapsed() > DISK_TIMEOUT {
            return Err(not_now("its disk is too slow"));
        }
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

pub(super) fn not_now(why: &str) -> Problem {
    Problem::unavailable("This learner cannot make a backup now", FAULT_RETRY)
        .detail(why)
        .hint("try again, or ask another learner")
}
