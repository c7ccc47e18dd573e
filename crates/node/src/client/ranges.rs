//! The client node's side of a range of any size. Its parts come from the scan of a learner:
//! directly inside a process, and over HTTP between processes. If that learner fails, another one
//! continues at the same revision.
//!
//! Parts pass through in chunks, so a reader holds little memory. Only readers that decode long
//! values wait for each other.

use std::time::Duration;
use std::vec;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::{Response, StatusCode};
use paxosd_core::kv::{Extent, Lookup, LookupContent, LookupResult, Range, RangeAnswer, Refusal};
use paxosd_core::reads::{Aborted, Attempt, Cursor, Need, Read, Route};
use paxosd_core::types::{LearnerId, Pass, Revision};
use paxosd_http::Body;
use paxosd_http::access::Admission;
use paxosd_http::budget::{Budgets, hold};
use tokio::time::timeout;

use super::kv::{Found, decoded, lookup_failed, path};
use super::learners::{GRACE, post};
use super::messages::{Messages, STREAM, permit_for};
use super::scans::{PARTS_BYTES, Scanned};
use super::search::{Miss, address_of, search};
use super::sizes::check_lookup;
use super::{CallError, KvClient};
use crate::audit;

/// The longest error response of a learner that is read.
const REASON_BYTES_MAX: usize = 64 << 10;

/// A part of up to this size needs no permit to be decoded. Only a long value makes it longer.
const UNCOUNTED_BYTES_MAX: usize = 64 << 10;

/// The answer to a range.
#[derive(Debug)]
pub enum RangeRead {
    /// All of it, with the newest revision. It is short, or comes from an older learner.
    Whole(Revision, RangeAnswer),
    /// Its keys follow.
    Parts(Box<Parts>),
}

/// The keys of a range, as [parts](paxosd_etcd::ranges).
#[derive(Debug)]
pub struct Parts {
    /// What is known about the whole answer.
    pub extent: Extent,
    cursor: Cursor,
    source: ChunkSource,
    client: KvClient,
    pass: Option<Pass>,
    /// The time to find another learner.
    timeout: Duration,
}

#[derive(Debug)]
enum ChunkSource {
    /// The task that scans in this process, and the unread chunks of its last part.
    Scan(Scanned, vec::IntoIter<Bytes>),
    /// A learner in another process.
    Learner(LearnerId, Messages),
}

/// The beginning of a learner's answer.
enum Opened {
    Whole(LookupResult),
    Parts(Extent, ChunkSource),
}

impl Parts {
    /// Begins the next part, and returns its length. `None` after the last one. Read the part with
    /// [`chunk`](Self::chunk).
    ///
    /// # Errors
    /// When the learner has failed, and no other one can continue.
    pub async fn begin(&mut self) -> Result<Option<usize>, CallError> {
        if self.has_begun_all() {
            return Ok(None);
        }
        while self.cursor.left_in_part() == 0 {
            self.advance().await.map_err(|Aborted| CallError::RangeAborted)?;
        }
        Ok(Some(self.cursor.left_in_part()))
    }

    /// Whether no further part begins.
    #[doc(hidden)]
    pub const fn has_begun_all(&self) -> bool {
        self.cursor.has_begun_all()
    }

    /// The next bytes of the part that has begun. `None` at its end.
    ///
    /// # Errors
    /// As [`begin`](Self::begin).
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, CallError> {
        while self.cursor.left_in_part() > 0 {
            let chunk = self.advance().await.map_err(|Aborted| CallError::RangeAborted)?;
            if !chunk.is_empty() {
                return Ok(Some(chunk));
            }
        }
        Ok(None)
    }

    /// The next part in one piece, for those who decode it. A long one waits for a permit, and
    /// holds it.
    ///
    /// # Errors
    /// As [`begin`](Self::begin).
    pub async fn next_whole(&mut self) -> Result<Option<Bytes>, CallError> {
        let Some(length) = self.begin().await? else { return Ok(None) };
        // Its text needs as much again.
        let counted = if length > UNCOUNTED_BYTES_MAX { 2 * length } else { 0 };
        let permit = permit_for(&Budgets::of_process().range_texts, counted).await;
        let mut part = Vec::with_capacity(length);
        while let Some(chunk) = self.chunk().await? {
            part.extend_from_slice(&chunk);
        }
        Ok(Some(hold(part.into(), permit)))
    }

    /// Reads what the cursor needs. Returns the bytes that are new to the caller, if any.
    async fn advance(&mut self) -> Result<Bytes, Aborted> {
        if let Need::Bytes(most) = self.cursor.need() {
            if let Some(chunk) = self.source.chunk(most).await {
                return Ok(self.cursor.on_chunk(chunk));
            }
        } else if let Some(length) = self.source.begin().await {
            return self.cursor.on_length(length).map(|()| Bytes::new());
        }
        Box::pin(self.resume()).await.map(|()| Bytes::new())
    }

    /// Lets another learner continue.
    async fn resume(&mut self) -> Result<(), Aborted> {
        let (range, skipped) = self.cursor.on_failure()?;
        let (client, lookup) = (&self.client, Lookup::Range(range).with_pass(self.pass).to_bytes());
        let mut read = Read::new(&[Route::Http], true, self.timeout);
        if let ChunkSource::Learner(failed, _) = self.source {
            read.slow = Some(failed);
        }
        let ask = |attempt| client.open_over_http(attempt, &lookup, Some(skipped), read);
        let Ok(Ok(Opened::Parts(extent, source))) = search(&client.shared, read, ask).await else {
            return Err(Aborted);
        };
        self.source = source;
        self.cursor.on_resumed(extent)
    }
}

impl ChunkSource {
    /// `None` if the learner has failed or given up.
    async fn begin(&mut self) -> Option<usize> {
        match self {
            Self::Scan(parts, chunks) => {
                *chunks = parts.recv().await?.into_iter();
                Some(chunks.as_slice().iter().map(Bytes::len).sum())
            }
            Self::Learner(_, messages) => messages.begin().await,
        }
    }

    /// `None` as for [`begin`](Self::begin).
    async fn chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        match self {
            Self::Scan(_, chunks) => chunks.next(),
            Self::Learner(_, messages) => messages.chunk(bytes_max).await,
        }
    }
}

impl KvClient {
    /// Reads a range of any size. Its answer is as new as that of [`KvClient::look_up`].
    ///
    /// # Errors
    /// When the store refuses the range, or no learner begins its answer within `timeout`.
    pub async fn range(
        &self,
        range: Range,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<RangeRead, CallError> {
        self.range_for(&Admission::of_node(), range, is_linearizable, timeout).await
    }

    /// The same for a caller, if it has the right.
    #[doc(hidden)]
    pub async fn range_for(
        &self,
        caller: &Admission,
        range: Range,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<RangeRead, CallError> {
        let mut rights = self.rights(caller);
        loop {
            rights
                .check(|it| it.check_read(&range.keys), |_| Some(audit::range_of(&range.keys)))
                .await?;
            let lookup = Lookup::Range(range.clone()).with_pass(rights.pass());
            let read = self.read(is_linearizable || rights.is_renewed(), true, timeout);
            let opened = self.open(&lookup, read).await;
            let error = opened.as_ref().err();
            if !rights.retries(error).await? {
                return opened;
            }
        }
    }

    async fn open(&self, lookup: &Lookup, read: Read) -> Result<RangeRead, CallError> {
        let body = &lookup.to_bytes();
        check_lookup(&self.shared.config(), body)?;
        // In boxes, so that short reads need not carry the memory of long ones.
        let ask = |attempt: Attempt| async move {
            match attempt.route {
                Route::Link => whole(self.find_over_link(attempt, (lookup, body), read).await),
                Route::Local => Box::pin(self.open_here(attempt, body, read)).await,
                Route::Http => Box::pin(self.open_over_http(attempt, body, None, read)).await,
            }
        };
        match search(&self.shared, read, ask).await.map_err(lookup_failed)?? {
            Opened::Whole(found) => {
                self.feed.on_answer(found.revision);
                range_in(found).map(|(revision, answer)| RangeRead::Whole(revision, answer))
            }
            Opened::Parts(extent, source) => {
                self.feed.on_answer(extent.revision);
                // The encoded range shares no memory with the caller's request.
                let (pass, range) = range_of(body.clone())?;
                let (cursor, client, timeout) =
                    (Cursor::new(range, extent), self.clone(), read.timeout);
                let parts = Parts { extent, cursor, source, client, pass, timeout };
                Ok(RangeRead::Parts(Box::new(parts)))
            }
        }
    }

    async fn open_here(&self, attempt: Attempt, lookup: &Bytes, read: Read) -> Found<Opened> {
        let (learner, store) = self.learners.local_store(attempt, read.is_linearizable).await?;
        let revision = store.revision();
        let opened = async {
            let range = range_of(lookup.clone())?;
            let (extent, scanned) = learner.scan(store, range, 0, read.timeout).await?;
            Ok(Opened::Parts(extent, ChunkSource::Scan(scanned, vec::IntoIter::default())))
        };
        match opened.await {
            Err(CallError::NotServing(why)) => Err(Miss::Declined(Some(why))),
            opened => Ok((opened, Some(revision))),
        }
    }

    /// Posts `lookup` to a learner, and reads the beginning of its response. A range that is
    /// resumed has `skipped` parts.
    async fn open_over_http(
        &self,
        attempt: Attempt,
        lookup: &Bytes,
        skipped: Option<u64>,
        read: Read,
    ) -> Found<Opened> {
        let to = address_of(&self.shared, attempt.learner)?;
        let path = format!("{}&skip={}", path("/ranges", read), skipped.unwrap_or(0));
        let opened = self.shared.http.proxy(&to, &path, post(lookup), STREAM);
        let response =
            timeout(attempt.timeout + GRACE, opened).await.map_err(|_| Miss::Failed)??;
        if response.status() == StatusCode::NOT_FOUND && skipped.is_none() {
            // A learner of format 6 or older gives only whole answers, up to 64 MiB.
            return whole(self.find_over_http(attempt, lookup, read).await);
        }
        if response.status() != StatusCode::OK {
            return Err(Miss::Declined(reason_in(response).await));
        }
        let bytes =
            response.headers().get(PARTS_BYTES).and_then(|it| it.to_str().ok()?.parse().ok());
        let mut messages = Messages::new(response.into_body(), &Budgets::of_process().range_texts);
        let (first, revision) = decoded(messages.next().await.ok_or(Miss::Failed)?.0);
        let opened = first.and_then(range_in).and_then(|(revision, totals)| {
            let bytes = bytes.ok_or(CallError::UnreadableAnswer)?;
            let extent = Extent { revision, count: totals.count, has_more: totals.has_more, bytes };
            Ok(Opened::Parts(extent, ChunkSource::Learner(attempt.learner, messages)))
        });
        Ok((opened, revision))
    }
}

/// The pass and the range in an encoded lookup.
///
/// # Errors
/// When it is something else.
pub fn range_of(lookup: Bytes) -> Result<(Option<Pass>, Range), CallError> {
    match Lookup::decode(lookup).as_ref().map(Lookup::split) {
        Ok((pass, Lookup::Range(range))) => Ok((pass, range.clone())),
        Ok(_) | Err(_) => Err(CallError::Refused(Refusal::Malformed)),
    }
}

fn whole(found: Found<LookupResult>) -> Found<Opened> {
    found.map(|(found, revision)| (found.map(Opened::Whole), revision))
}

fn range_in(found: LookupResult) -> Result<(Revision, RangeAnswer), CallError> {
    let LookupContent::Range(answer) = found.content else {
        return Err(CallError::UnreadableAnswer);
    };
    Ok((found.revision, answer))
}

/// The reason in a learner's error response.
async fn reason_in(response: Response<Body>) -> Option<String> {
    let body = Limited::new(response.into_body(), REASON_BYTES_MAX).collect();
    super::kv::reason(&timeout(GRACE, body).await.ok()?.ok()?.to_bytes())
}
