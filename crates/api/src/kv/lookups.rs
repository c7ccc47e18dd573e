//! A learner's internal HTTP routes, through which client nodes read and watch keys for their
//! callers.

use std::sync::Arc;

use anyhow::Context as _;
use bytes::Bytes;
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use paxosd_core::kv::{Lookup, LookupResult, Request as Change};
use paxosd_core::types::Revision;
use paxosd_core::watch::{FromHub, ToHub};
use paxosd_http::PollOnWake;
use paxosd_http::access::Admission;
use paxosd_http::body::json;
use paxosd_http::duplex::Duplex;
use paxosd_http::{Body, Problem, Query};
use paxosd_node::Shared;
use paxosd_node::client::problem::{RETRY, refused};
use paxosd_node::client::{CallError, range_of};
use paxosd_node::learner::{Call, HubChannel, LearnerHandle};
use tracing::debug;

use super::StoreService;
use crate::request::{is_linearizable, read_node_call_body, timeout_of};
use crate::response::HttpResult;
use crate::revocation::until_stream_must_end;

/// The maximum length of a message that a client node sends on its watch connection to a learner.
/// The keys of any watch fit into it.
const WATCH_MESSAGE_BYTES_MAX: usize = 8 << 20;

impl StoreService {
    /// Handles `POST /keys`: runs a client node's encoded [`Lookup`], and returns the encoded
    /// result.
    pub(crate) async fn look_up_keys(&self, mut request: Request<Incoming>) -> HttpResult {
        let lookup =
            Lookup::decode(read_node_call_body(&self.settings.config(), &mut request).await?)
                .map_err(undecodable_request_error)?;
        let query = Query::of(request.uri());
        let store = self.store_copy(query).await?;
        if lookup == Lookup::Size
            && let Some(known) = query.parse("removals")?
            && let Some(removals) = store.look_up_removals(known)
        {
            return Ok(encoded_response(&removals));
        }
        if lookup.is_quick() {
            return Ok(encoded_response(&store.look_up(&lookup)));
        }
        self.read_blocking(query, move || encoded_response(&store.look_up(&lookup))).await
    }

    /// Handles `GET /peer/store`: returns the cluster id, the store's quota, and the highest slots
    /// that the learner has seen and delivered.
    pub(crate) async fn store_summary(&self) -> HttpResult {
        let summary = self.learner.summary().await.ok_or(CallError::NotCaughtUp)?;
        Ok(json(StatusCode::OK, &summary))
    }

    /// Handles `GET /peer/list-sizes`: returns rows for `GET /top` with the sizes of their events.
    pub(crate) async fn list_sizes(&self, query: Query<'_>) -> HttpResult {
        let prefix = query.bytes("prefix").unwrap_or_default();
        let prefix = str::from_utf8(&prefix).map_err(undecodable_request_error)?;
        Ok(json(StatusCode::OK, &self.learner.estimate_list_sizes(prefix).await?))
    }

    /// Handles `POST /ranges`: streams a range of any size to a client node.
    pub(crate) async fn scan_range(&self, mut request: Request<Incoming>) -> HttpResult {
        // Copy the body to release its permit of the request memory budget, which a long scan must
        // not hold.
        let range = range_of(Bytes::copy_from_slice(
            &read_node_call_body(&self.settings.config(), &mut request).await?,
        ))?;
        let query = Query::of(request.uri());
        let timeout = timeout_of(&self.settings.config(), query)?;
        let skipped = query.parse("skip")?.unwrap_or(0);
        Ok(self.learner.serve_range(range, skipped, is_linearizable(query)?, timeout).await?)
    }

    /// Handles `POST /answers`. A client node calls this if its write was applied, but it has not
    /// received the result. The learner rebuilds the result from the history of the keys.
    /// `?before=` is the store's revision just before the write was applied.
    pub(crate) async fn rebuild_result(&self, mut request: Request<Incoming>) -> HttpResult {
        let change =
            Change::decode(read_node_call_body(&self.settings.config(), &mut request).await?)
                .map_err(undecodable_request_error)?;
        change.check().map_err(refused)?;
        let query = Query::of(request.uri());
        let before = query
            .parse("before")?
            .ok_or_else(|| undecodable_request_error("`before` is missing"))?;
        let store = self.store_copy(query).await?;
        let before = Some(Revision::new(before)).filter(|before| *before <= store.revision());
        let recall = move || Some(store.recall(&change, before?)?.to_bytes());
        let result = self.read_blocking(query, recall).await?;
        let result = result.ok_or_else(|| Problem::gone("The answer is lost"))?;
        Ok(Response::new(Body::full(result)))
    }

    /// Handles `GET /peer/watches`: upgrades the connection to a channel that carries all watches
    /// of a client node. The channel leads to the hub, the part of this learner that serves
    /// watches.
    pub(crate) async fn open_watch_channel(
        &self,
        caller: &Admission,
        shared: Arc<Shared>,
        mut request: Request<Incoming>,
    ) -> HttpResult {
        let caller = caller.clone();
        let mut guards = shared.access.guards();
        // The access rules may have changed since they admitted the caller.
        guards.mark_changed();
        let (response, opened) = Duplex::accept(&mut request, self.tls.clone())?;
        let learner = self.learner.serving()?.clone();
        let channel = learner.ask(Call::OpenChannel).await.flatten();
        let channel = channel.ok_or_else(|| Problem::unavailable("Too many channels", RETRY))?;
        let is_unchecked = caller.is_unchecked;
        let mut demands_users = learner.demands_users.clone();
        self.streams.tracker.spawn(self.streams.stop.clone().run_until_cancelled_owned(
            async move {
                tokio::select! {
                    biased;
                    // Close the channel as soon as authentication is enabled, if the client node
                    // does not check its callers against the user table.
                    _ = demands_users.wait_for(|is_enabled| *is_enabled), if is_unchecked => {}
                    () = PollOnWake::new(until_stream_must_end(&shared, &mut guards, &caller)) => {}
                    ended = async {
                        forward_watch_messages(opened.await?, &learner, channel).await
                    } => {
                        if let Err(error) = ended {
                            debug!("a channel for watches has ended: {error:#}");
                        }
                    }
                }
            },
        ));
        Ok(response)
    }
}

/// Forwards messages between a client node's connection and the learner's watch hub, until either
/// side closes.
async fn forward_watch_messages(
    Duplex { mut reader, writer }: Duplex,
    learner: &LearnerHandle,
    HubChannel { id, mut messages }: HubChannel,
) -> anyhow::Result<()> {
    let to_hub = async {
        loop {
            let frames = reader.next(WATCH_MESSAGE_BYTES_MAX).await?;
            // Copy each frame, so that the keys of a watch do not keep the whole read buffer alive.
            let batch = frames.iter().map(|frame| ToHub::decode(Bytes::copy_from_slice(frame)));
            let batch = batch.collect::<Result<_, _>>().context("decode a message")?;
            learner.tell_hub(id, batch).await.context("the learner stops")?;
        }
    };
    tokio::select! {
        ended = writer.write_all(&mut messages, FromHub::to_bytes) => Ok(ended?),
        ended = to_hub => ended,
    }
}

fn encoded_response(result: &LookupResult) -> Response<Body> {
    Response::new(Body::full(result.to_bytes()))
}

/// Returns the 400 error for an internal request that cannot be decoded.
pub(super) fn undecodable_request_error(error: impl std::fmt::Display) -> Problem {
    Problem::bad_request("Bad question about keys")
        .detail(error.to_string())
        .hint("only nodes make this call; callers use the ports of the clients")
}
