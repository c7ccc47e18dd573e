//! The client node's side of a range read of any size.
//!
//! A learner scans the range and sends it in *parts*: directly within a process, and over HTTP
//! between processes. If that learner fails, another one continues at the same revision.
//!
//! Parts are passed on in chunks, so a reader holds little memory. Only a reader that decodes a
//! part with long values needs the shared memory budget, and may have to wait for it.

use std::time::Duration;
use std::vec;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::{Response, StatusCode};
use paxosd_core::kv::{Extent, Lookup, LookupContent, LookupResult, Range, RangeResult, Refusal};
use paxosd_core::reads::{Aborted, Attempt, Cursor, Need, Read, Route};
use paxosd_core::types::{LearnerId, Pass, Revision};
use paxosd_http::Body;
use paxosd_http::access::Admission;
use paxosd_http::budget::{Budgets, hold};
use tokio::time::timeout;

use super::kv::{
    LookupAttemptResult, decode_lookup_result, path_with_read_options, search_failure_to_error,
};
use super::learners::{EXTRA_TIME_FOR_ERROR_RESPONSE, post_request};
use super::messages::{MessageReader, STREAM_DURATION_MAX, permit_for};
use super::scans::{PARTS_BYTES_HEADER, PartReceiver};
use super::search::{
    AttemptError, LocalReadiness, address_of, search_learners, search_local_and_other_learners,
};
use super::sizes::check_lookup_size;
use super::{CallError, KvClient};
use crate::activity::{Meter, Phase};
use crate::audit;

/// The longest error response of a learner that is read.
const ERROR_BODY_BYTES_MAX: usize = 64 << 10;

/// The largest part of a range response that is decoded without charging the memory budget. A part
/// is only longer if it contains a long value.
const UNBUDGETED_PART_BYTES_MAX: usize = 64 << 10;

/// The result of a range read.
#[derive(Debug)]
pub enum RangeRead {
    /// The complete result, with the newest revision. This form is used if the result is short, or
    /// comes from an older learner.
    Whole(Revision, RangeResult),
    /// The result arrives in parts.
    Parts(Box<Parts>),
}

/// A range result that is read from a learner incrementally, as a sequence of
/// [parts](paxosd_etcd::ranges).
#[derive(Debug)]
pub struct Parts {
    /// The revision, the number of keys and the size of the entire result.
    pub extent: Extent,
    /// Tracks how much of the result has been read, so that another learner can continue from
    /// there.
    cursor: Cursor,
    /// The learner that currently sends the parts, in this process or in another.
    source: ChunkSource,
    /// The client through which another learner is found, if the current one fails.
    client: KvClient,
    /// The proof of the caller's permissions, which is sent again if another learner must continue.
    pass: Option<Pass>,
    /// How long the search for another learner may take, if the current one fails.
    failover_timeout: Duration,
}

/// Where the chunks of a range's parts come from.
#[derive(Debug)]
enum ChunkSource {
    /// The task that scans in this process, and the unread chunks of its last part.
    Scan(PartReceiver, vec::IntoIter<Bytes>),
    /// A learner in another process.
    Learner(LearnerId, MessageReader),
}

/// The beginning of a learner's response.
enum RangeResponseStart {
    Whole(LookupResult),
    Parts(Extent, ChunkSource),
}

impl Parts {
    /// Begins the next part, and returns its length in bytes, or `None` after the last part. Read
    /// the part with [`chunk`](Self::chunk).
    ///
    /// # Errors
    /// When the learner has failed, and no other one can continue.
    pub async fn begin(&mut self) -> Result<Option<usize>, CallError> {
        if self.has_begun_all() {
            return Ok(None);
        }
        while self.cursor.left_in_part() == 0 {
            self.read_next_length_or_chunk().await.map_err(|Aborted| CallError::RangeAborted)?;
        }
        Ok(Some(self.cursor.left_in_part()))
    }

    /// Returns whether `begin` has already started the last part of the result.
    pub const fn has_begun_all(&self) -> bool {
        self.cursor.has_begun_all()
    }

    /// Returns the next bytes of the current part, or `None` at its end.
    ///
    /// # Errors
    /// As [`begin`](Self::begin).
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, CallError> {
        while self.cursor.left_in_part() > 0 {
            let chunk = self
                .read_next_length_or_chunk()
                .await
                .map_err(|Aborted| CallError::RangeAborted)?;
            if !chunk.is_empty() {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }

    /// Returns the next part in one buffer, for callers that decode it. A long part first waits for
    /// memory in the budget, which the returned buffer holds until it is dropped.
    ///
    /// # Errors
    /// As [`begin`](Self::begin).
    pub async fn next_whole(&mut self) -> Result<Option<Bytes>, CallError> {
        let Some(length) = self.begin().await? else { return Ok(None) };
        // Charge twice the length, because the text that is rendered from the part needs as much
        // memory again.
        let counted = if length > UNBUDGETED_PART_BYTES_MAX { 2 * length } else { 0 };
        let permit = permit_for(&Budgets::of_process().range_texts, counted).await;
        let mut part = Vec::with_capacity(length);
        while let Some(chunk) = self.chunk().await? {
            part.extend_from_slice(&chunk);
        }
        Ok(Some(hold(part.into(), permit)))
    }

    /// Reads the next length prefix or the next chunk, whichever the cursor needs, and switches to
    /// another learner on failure. Returns the bytes that the caller has not seen yet, which may be
    /// none.
    async fn read_next_length_or_chunk(&mut self) -> Result<Bytes, Aborted> {
        if let Need::Bytes(bytes_max) = self.cursor.need() {
            if let Some(chunk) = self.source.chunk(bytes_max).await {
                return Ok(self.cursor.on_chunk(chunk));
            }
        } else if let Some(length) = self.source.begin().await {
            return self.cursor.on_length(length).map(|()| Bytes::new());
        }
        Box::pin(self.resume_at_another_learner()).await.map(|()| Bytes::new())
    }

    /// Continues the range at another learner, after the parts that have been read already.
    async fn resume_at_another_learner(&mut self) -> Result<(), Aborted> {
        let (range, skipped) = self.cursor.on_failure()?;
        let client = &self.client;
        let lookup = Lookup::Range(range).with_pass(self.pass).to_bytes();
        let mut read = Read::new(&[Route::Http], true, self.failover_timeout);
        if let ChunkSource::Learner(failed, _) = self.source {
            read.slow = Some(failed);
        }
        let ask = |attempt| client.start_range_over_http(attempt, &lookup, Some(skipped), read);
        let Ok(Ok(RangeResponseStart::Parts(extent, source))) =
            search_learners(&client.shared, read, ask).await
        else {
            return Err(Aborted);
        };
        self.source = source;
        self.cursor.on_resumed(extent)
    }
}

impl ChunkSource {
    /// Begins the next part, and returns its length. Returns `None` if the learner has failed or
    /// given up.
    async fn begin(&mut self) -> Option<usize> {
        match self {
            Self::Scan(parts, chunks) => {
                *chunks = parts.recv().await?.into_iter();
                Some(chunks.as_slice().iter().map(Bytes::len).sum())
            }
            Self::Learner(_, messages) => messages.begin().await,
        }
    }

    /// Returns the next chunk of the current part, or `None` if the learner has failed or given up.
    async fn chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        match self {
            Self::Scan(_, chunks) => chunks.next(),
            Self::Learner(_, messages) => messages.chunk(bytes_max).await,
        }
    }
}

impl KvClient {
    /// Reads a range of any size, with the same consistency as [`KvClient::look_up`].
    ///
    /// # Errors
    /// When `caller` lacks a permission, the store refuses the range, or no learner begins its
    /// response within `timeout`.
    pub async fn range(
        &self,
        caller: &Admission,
        range: Range,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<RangeRead, CallError> {
        let mut meter = Meter::begin(&self.shared, Phase::Permissions);
        meter.count_read(Some(&range.keys));
        let mut permissions = self.permissions(caller);
        loop {
            permissions
                .check(
                    |scope| scope.check_read(&range.keys),
                    |_| Some(audit::range_of(&range.keys)),
                )
                .await?;
            meter.enter(Phase::Read);
            let lookup = Lookup::Range(range.clone()).with_pass(permissions.pass());
            let read =
                self.read_options(is_linearizable || permissions.is_refreshed(), true, timeout);
            let opened = self.start_range_read(&lookup, read).await;
            match &opened {
                Ok(RangeRead::Whole(_, result)) => meter.on_range_read(result),
                Ok(RangeRead::Parts(parts)) => meter.on_read_bytes(parts.extent.bytes),
                Err(_) => {}
            }
            let error = opened.as_ref().err();
            if !permissions.retries(error).await? {
                return opened;
            }
        }
    }

    async fn start_range_read(&self, lookup: &Lookup, read: Read) -> Result<RangeRead, CallError> {
        let body = &lookup.to_bytes();
        check_lookup_size(&self.shared.config(), body)?;
        let readiness = &LocalReadiness::default();
        // The futures of long reads are boxed, so that they do not enlarge the future of every
        // short read.
        let ask = |attempt: Attempt| async move {
            match attempt.route {
                Route::Link => {
                    as_whole_range(self.look_up_via_link(attempt, lookup, body, read).await)
                }
                Route::Local => {
                    Box::pin(self.start_range_locally(attempt, body, read, readiness)).await
                }
                Route::Http => {
                    Box::pin(self.start_range_over_http(attempt, body, None, read)).await
                }
            }
        };
        let start = search_local_and_other_learners(&self.shared, read, Some(readiness), ask).await;
        match start.map_err(search_failure_to_error)?? {
            RangeResponseStart::Whole(found) => {
                self.feed.record_returned_revision(found.revision);
                into_range_result(found)
                    .map(|(revision, answer)| RangeRead::Whole(revision, answer))
            }
            RangeResponseStart::Parts(extent, source) => {
                self.feed.record_returned_revision(extent.revision);
                // Decode the range from `body`, so that a long read does not pin the buffer of the
                // caller's request.
                let (pass, range) = range_of(body.clone())?;
                let cursor = Cursor::new(range, extent);
                let client = self.clone();
                let timeout = read.timeout;
                let parts =
                    Parts { extent, cursor, source, client, pass, failover_timeout: timeout };
                Ok(RangeRead::Parts(Box::new(parts)))
            }
        }
    }

    async fn start_range_locally(
        &self,
        attempt: Attempt,
        lookup: &Bytes,
        read: Read,
        readiness: &LocalReadiness,
    ) -> LookupAttemptResult<RangeResponseStart> {
        let (learner, store) =
            self.learners.local_learner_and_store(attempt, read.is_linearizable).await?;
        readiness.set();
        let revision = store.revision();
        let opened = async {
            let (pass, range) = range_of(lookup.clone())?;
            let (extent, scanned) = learner.start_scan(store, pass, range, 0, read.timeout).await?;
            Ok(RangeResponseStart::Parts(
                extent,
                ChunkSource::Scan(scanned, vec::IntoIter::default()),
            ))
        };
        match opened.await {
            Err(CallError::NotServing(why)) => Err(AttemptError::Declined(Some(why))),
            opened => Ok((opened, Some(revision))),
        }
    }

    /// Posts `lookup` to a learner, and reads the beginning of its response. `skipped` is `Some`
    /// for a resumed range, and counts the parts that were read already.
    async fn start_range_over_http(
        &self,
        attempt: Attempt,
        lookup: &Bytes,
        skipped: Option<u64>,
        read: Read,
    ) -> LookupAttemptResult<RangeResponseStart> {
        let to = address_of(&self.shared, attempt.learner)?;
        let path =
            format!("{}&skip={}", path_with_read_options("/ranges", read), skipped.unwrap_or(0));
        let opened = self.shared.http.proxy(&to, &path, post_request(lookup), STREAM_DURATION_MAX);
        let response = timeout(attempt.timeout + EXTRA_TIME_FOR_ERROR_RESPONSE, opened)
            .await
            .map_err(|_| AttemptError::Failed)??;
        if response.status() == StatusCode::NOT_FOUND && skipped.is_none() {
            // A learner that supports only format version 6 or older lacks this route. It can only
            // send a complete result, of up to 64 MiB.
            return as_whole_range(self.look_up_via_http(attempt, lookup, read).await);
        }
        if response.status() != StatusCode::OK {
            return Err(AttemptError::Declined(read_error_reason(response).await));
        }
        let bytes = response
            .headers()
            .get(PARTS_BYTES_HEADER)
            .and_then(|header| header.to_str().ok()?.parse().ok());
        let mut messages =
            MessageReader::new(response.into_body(), &Budgets::of_process().range_texts);
        let (first, revision) =
            decode_lookup_result(messages.next().await.ok_or(AttemptError::Failed)?.0);
        let opened = first.and_then(into_range_result).and_then(|(revision, totals)| {
            let bytes = bytes.ok_or(CallError::UnreadableAnswer)?;
            let extent = Extent { revision, count: totals.count, has_more: totals.has_more, bytes };
            Ok(RangeResponseStart::Parts(extent, ChunkSource::Learner(attempt.learner, messages)))
        });
        Ok((opened, revision))
    }
}

/// Decodes an encoded range lookup. Returns its pass, which proves that the caller's permissions
/// were checked, and its range.
///
/// # Errors
/// When `lookup` is malformed, or is not a range.
pub fn range_of(lookup: Bytes) -> Result<(Option<Pass>, Range), CallError> {
    match Lookup::decode(lookup).as_ref().map(Lookup::split) {
        Ok((pass, Lookup::Range(range))) => Ok((pass, range.clone())),
        Ok(_) | Err(_) => Err(CallError::Refused(Refusal::Malformed)),
    }
}

/// Wraps a complete lookup result as a range response that has no further parts.
fn as_whole_range(
    found: LookupAttemptResult<LookupResult>,
) -> LookupAttemptResult<RangeResponseStart> {
    found.map(|(found, revision)| (found.map(RangeResponseStart::Whole), revision))
}

fn into_range_result(found: LookupResult) -> Result<(Revision, RangeResult), CallError> {
    let LookupContent::Range(answer) = found.content else {
        return Err(CallError::UnreadableAnswer);
    };
    Ok((found.revision, answer))
}

/// The reason in a learner's error response.
async fn read_error_reason(response: Response<Body>) -> Option<String> {
    let body = Limited::new(response.into_body(), ERROR_BODY_BYTES_MAX).collect();
    super::kv::reason(&timeout(EXTRA_TIME_FOR_ERROR_RESPONSE, body).await.ok()?.ok()?.to_bytes())
}
