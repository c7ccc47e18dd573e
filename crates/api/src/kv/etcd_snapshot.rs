//! Streams a learner's keys to a client node, as a snapshot file that etcd can restore.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::CONTENT_LENGTH;
use hyper::{Request, Response};
use paxosd_etcd::{OmittedList, Snapshot};
use paxosd_http::access::user_hashes_forbidden_error;
use paxosd_http::body::BodySender;
use paxosd_http::{Body, Problem, Query};
use paxosd_node::client::problem::{RETRY, stopping};
use paxosd_node::learner::Call;
use tokio::task::spawn_blocking;

use super::StoreService;
use crate::response::{HttpResult, abort_body_if_incomplete};

/// About how many bytes of the file are generated and sent at a time.
const SNAPSHOT_PART_BYTES: usize = 256 << 10;

impl StoreService {
    /// Handles `POST /saved-keys`. Unless the request is for a stale read, the file contains every
    /// write that was confirmed before.
    pub(crate) async fn stream_etcd_snapshot(&self, request: &Request<Incoming>) -> HttpResult {
        // The copy of the store keeps old values in memory until it is sent. So a learner makes
        // only one snapshot or backup at a time.
        let permit = self.learner.serving()?.backups.clone().try_acquire_owned();
        let permit = permit.map_err(|_| {
            Problem::unavailable("This learner is making a backup", RETRY).hint("try again")
        })?;
        let store = self.store_copy(Query::of(request.uri())).await?;
        if store.users().is_used() && !Query::of(request.uri()).flag("hashes", false)? {
            return Err(user_hashes_forbidden_error());
        }
        // Look at the list after the store was copied, so that no value is missed that was appended
        // together with one of its keys.
        let learner = self.learner.serving()?;
        let last_index = learner.ask(Call::Status).await.ok_or_else(stopping)?.delivered_index;
        let count = learner.list_size().values;
        let list = (count > 0).then_some(OmittedList { count, last_index });
        let snapshot = spawn_blocking(move || Snapshot::omitting(&store, list)).await;
        let snapshot = snapshot.map_err(|_| stopping())?;
        let bytes = snapshot.bytes();
        let (mut sender, disconnected, body) = Body::channel(1);
        let closing = self.streams.closing.clone();
        self.streams.tracker.spawn(async move {
            let _permit = permit;
            let sent =
                closing.run_until_cancelled(generate_and_send_snapshot(snapshot, &mut sender));
            let is_complete =
                disconnected.run_until_cancelled(sent).await.flatten().unwrap_or(false);
            abort_body_if_incomplete(is_complete, sender);
        });
        let mut response = Response::new(body);
        response.headers_mut().insert(CONTENT_LENGTH, bytes.into());
        Ok(response)
    }
}

/// Generates the file in a blocking thread, and sends it part by part. Returns whether all of it
/// was sent.
async fn generate_and_send_snapshot(mut snapshot: Snapshot, sender: &mut BodySender) -> bool {
    loop {
        let generating = spawn_blocking(move || {
            let mut part = Vec::with_capacity(SNAPSHOT_PART_BYTES);
            while part.len() < SNAPSHOT_PART_BYTES
                && let Some(page) = snapshot.next()
            {
                part.extend(page);
            }
            (part, snapshot)
        });
        let Ok((part, rest)) = generating.await else { return false };
        if part.is_empty() {
            return true;
        }
        if sender.send_data(Bytes::from(part)).await.is_err() {
            return false;
        }
        snapshot = rest;
    }
}
