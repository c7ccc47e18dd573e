//! Streams the keys to a gateway, as a file that etcd can restore.

use bytes::Bytes;
use hyper::body::Incoming;
use hyper::header::CONTENT_LENGTH;
use hyper::{Request, Response};
use paxosd_etcd::Snapshot;
use paxosd_http::access::hashes_refused;
use paxosd_http::body::BodySender;
use paxosd_http::{Body, Problem, Query};
use paxosd_node::client::problem::{RETRY, stopping};
use tokio::task::spawn_blocking;

use super::StoreService;
use crate::response::{HttpResult, abort_unless};

/// About how many bytes are made and sent at a time.
const PART_BYTES: usize = 256 << 10;

impl StoreService {
    /// Streams the keys with every write that was answered before.
    pub(crate) async fn save_keys(&self, request: &Request<Incoming>) -> HttpResult {
        // It keeps old values in memory until it is sent, so there is one at a time.
        let permit = self.learner.serving()?.backups.clone().try_acquire_owned();
        let permit = permit.map_err(|_| {
            Problem::unavailable("This learner is making a backup", RETRY).hint("try again")
        })?;
        let store = self.store(Query::of(request.uri())).await?;
        if store.users().is_used() && !Query::of(request.uri()).flag("hashes", false)? {
            return Err(hashes_refused());
        }
        let snapshot = spawn_blocking(move || Snapshot::of(&store)).await;
        let snapshot = snapshot.map_err(|_| stopping())?;
        let bytes = snapshot.bytes();
        let (mut to, gone, body) = Body::channel(1);
        let closing = self.streams.closing.clone();
        self.streams.tracker.spawn(async move {
            let _permit = permit;
            let sent = closing.run_until_cancelled(send(snapshot, &mut to));
            let is_whole = gone.run_until_cancelled(sent).await.flatten().unwrap_or(false);
            abort_unless(is_whole, to);
        });
        let mut response = Response::new(body);
        response.headers_mut().insert(CONTENT_LENGTH, bytes.into());
        Ok(response)
    }
}

/// Sends all parts. Returns whether somebody took them.
async fn send(mut snapshot: Snapshot, to: &mut BodySender) -> bool {
    loop {
        let made = spawn_blocking(move || {
            let mut part = Vec::with_capacity(PART_BYTES);
            while part.len() < PART_BYTES
                && let Some(page) = snapshot.next()
            {
                part.extend(page);
            }
            (part, snapshot)
        });
        let Ok((part, rest)) = made.await else { return false };
        if part.is_empty() {
            return true;
        }
        if to.send_data(Bytes::from(part)).await.is_err() {
            return false;
        }
        snapshot = rest;
    }
}
