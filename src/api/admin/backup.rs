//! `GET /backup`: everything that this learner has, as it was at one slot.

use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response};
use tokio::time::{Instant, sleep};
use tracing::warn;

use crate::api::list::read_query;
use crate::api::problem::{FAULT_RETRY, stopping};
use crate::api::response::{HttpResult, abort_unless};
use crate::http::body::BodySender;
use crate::http::{Body, Problem, Query};
use crate::node::Shared;
use crate::node::client::LocalLearner;
use crate::node::learner::{Call, LearnerHandle, Start};
use crate::storage::{Contents, PartsLeft, end_part};
use crate::types::Slot;

/// While clients write, the learner pauses after each piece for this many times as long as the
/// piece took.
const PAUSE_FACTOR: u32 = 9;

/// How long it may take until the newest slots are on disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);

/// How often to check whether they are.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Streams a backup of the slots that are delivered now. It has every write that was confirmed
/// before, unless the caller asks for a stale read.
pub(in crate::api) async fn backup(
    shared: &Shared,
    local: &LocalLearner,
    request: &Request<Incoming>,
) -> HttpResult {
    let (reading, timeout) = read_query(shared, Query::of(request.uri()))?;
    local.plan(reading, timeout).await?;
    let learner = local.serving()?;
    let permit = learner.backups.clone().try_acquire_owned();
    let permit = permit.map_err(|_| not_now("it is making another one"))?;
    let contents = learner.ask(Call::Contents).await.ok_or_else(stopping)?;
    let contents = contents.ok_or_else(|| not_now("it does not know the cluster yet"))?;
    let last = contents.slot;
    wait_until_stored(learner, last).await?;
    let Start { deleted, mark, snapshots } = learner.ask(Call::Start).await.ok_or_else(stopping)?;
    if deleted.slot > last || mark.is_none() && deleted.slot < last {
        return Err(not_now("its log has just changed"));
    }
    let snapshot = (deleted.slot > Slot::ZERO).then(|| snapshots.open(deleted)).transpose();
    let snapshot = snapshot.map_err(|_| not_now("it is deleting old values"))?;
    let (mut to, gone, body) = Body::channel(1);
    let (local, closing) = (local.clone(), shared.closing.clone());
    shared.tracker.spawn(async move {
        let _permit = permit;

        let parts = PartsLeft::new(deleted.slot.next(), last, mark).after(snapshot);
        let sent = closing.run_until_cancelled(send_backup(&local, &contents, parts, &mut to));
        let is_whole = gone.run_until_cancelled(sent).await.flatten().unwrap_or(false);
        abort_unless(is_whole, to);
    });
    let mut response = Response::new(body);
    let binary = HeaderValue::from_static("application/octet-stream");
    response.headers_mut().insert(CONTENT_TYPE, binary);
    Ok(response)
}

/// Sends a backup. Returns whether all of it was sent.
async fn send_backup(
    local: &LocalLearner,
    contents: &Contents,
    mut parts: PartsLeft,
    to: &mut BodySender,
) -> bool {
    if to.send_data(Bytes::from(contents.to_bytes())).await.is_err() {
        return false;
    }
    loop {
        let Ok(learner) = local.serving() else { return false };
        let Ok(permit) = learner.reading.clone().acquire_owned().await else { return false };
        let (begun, delivered) = (Instant::now(), *learner.delivered.borrow());
        let reader = learner.reader.clone();
        let read = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            parts.read(&reader).map(|part| (part, parts))
        });
        let part;
        (part, parts) = match read.await {
            Ok(Ok(read)) => read,
            Ok(Err(error)) => {
                warn!(%error, "a backup broke off; the learner may have deleted these slots");
                return false;
            }
            Err(_) => return false,
        };
        let Some(part) = part else {
            return to.send_data(Bytes::from(end_part())).await.is_ok();
        };
        if *learner.delivered.borrow() > delivered {
            sleep(begun.elapsed() * PAUSE_FACTOR).await;
        }
        if to.send_data(Bytes::from(part)).await.is_err() {
            return false;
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

fn not_now(why: &str) -> Problem {
    Problem::unavailable("This learner cannot make a backup now", FAULT_RETRY)
        .detail(why)
        .hint("try again, or ask another learner")
}
