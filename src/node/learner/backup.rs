//! `GET /backup`: everything that this learner has, as it was at one slot.

use std::time::Duration;

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::{Request, Response};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::http::FAULT_RETRY;
use super::read::cut_unless;
use super::{Call, LearnerHandle};
use crate::http::body::BodySender;
use crate::http::{Body, Problem, Query};
use crate::node::serve::{Answer, App, stopping};
use crate::paxos::log_file::{Cut, Mark};
use crate::storage::{Contents, PartsLeft, Snapshots, end_part};
use crate::types::Slot;

/// While clients write, the learner pauses after each piece for this many times as long as the
/// piece took.
const PAUSE_FACTOR: u32 = 9;

/// How long it may take until the newest slots are on disk.
const DISK_TIMEOUT: Duration = Duration::from_secs(5);

/// How often to look whether they are.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Where the log begins on disk.
#[derive(Debug)]
pub struct Start {
    /// Everything before this cut is deleted.
    pub(super) deleted: Cut,
    /// The place of the first slot. `None` if there is none.
    pub(super) mark: Option<Mark>,
    /// The snapshots, with the one at the cut.
    pub(super) snapshots: Snapshots,
}

impl App {
    /// Streams a backup of the slots that are delivered now. Unless the caller takes less, it has
    /// every write that was answered before.
    pub(in crate::node) async fn backup(&self, request: &Request<Incoming>) -> Answer {
        self.plan(&self.read_query(Query::of(request.uri()))?).await?;
        let learner = self.learner()?;
        let turn = learner.backups.clone().try_acquire_owned();
        let turn = turn.map_err(|_| not_now("it is making another one"))?;
        let contents = learner.ask(Call::Contents).await.ok_or_else(stopping)?;
        let contents = contents.ok_or_else(|| not_now("it does not know the cluster yet"))?;
        let last = contents.slot;
        wait_until_stored(learner, last).await?;
        let Start { deleted, mark, snapshots } =
            learner.ask(Call::Start).await.ok_or_else(stopping)?;
        if deleted.slot > last || mark.is_none() && deleted.slot < last {
            return Err(not_now("its log has just changed"));
        }
        let snapshot = (deleted.slot > Slot::ZERO).then(|| snapshots.open(deleted)).transpose();
        let snapshot = snapshot.map_err(|_| not_now("it is deleting old values"))?;
        let (mut to, gone, body) = Body::channel(1);
        let app = self.clone();
        self.shared.tracker.spawn(async move {
            let _turn = turn;
            let closing = app.shared.closing.clone();
            let parts = PartsLeft::new(deleted.slot.next(), last, mark).after(snapshot);
            let sent = closing.run_until_cancelled(app.send_backup(&contents, parts, &mut to));
            let is_whole = gone.run_until_cancelled(sent).await.flatten().unwrap_or(false);
            cut_unless(is_whole, to);
        });
        let mut response = Response::new(body);
        let binary = HeaderValue::from_static("application/octet-stream");
        response.headers_mut().insert(CONTENT_TYPE, binary);
        Ok(response)
    }

    /// Sends a backup. Returns whether all of it was sent.
    async fn send_backup(
        &self,
        contents: &Contents,
        mut parts: PartsLeft,
        to: &mut BodySender,
    ) -> bool {
        if to.send_data(Bytes::from(contents.to_bytes())).await.is_err() {
            return false;
        }
        loop {
            let Ok(learner) = self.learner() else { return false };
            let Ok(turn) = learner.reading.clone().acquire_owned().await else { return false };
            let (begun, delivered) = (Instant::now(), *learner.delivered.borrow());
            let reader = learner.reader.clone();
            let read = tokio::task::spawn_blocking(move || {
                let _turn = turn;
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
}

/// Waits until everything through `slot` is on disk.
async fn wait_until_stored(learner: &LearnerHandle, slot: Slot) -> Result<(), Problem> {
    let begun = Instant::now();
    while learner.ask(Call::Status).await.ok_or_else(stopping)?.durable_slot < slot {
        if begun.elapsed() > DISK_TIMEOUT {
            return Err(not_now("its disk is too slow"));
        }
        sleep(LOOK_EVERY).await;
    }
    Ok(())
}

fn not_now(why: &str) -> Problem {
    Problem::unavailable("This learner cannot make a backup now", FAULT_RETRY)
        .detail(why)
        .hint("try again, or ask another learner")
}
