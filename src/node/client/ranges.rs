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
use tokio::time::timeout;

use super::kv::{decoded, path};
use super::learners::{GRACE, Unanswered, UseHttp, post};
use super::messages::STREAM;
use super::messages::{Messages, permit_for};
use super::scans::{PARTS_BYTES, Scanned};
use super::sizes::check_lookup;
use super::{CallError, KvClient};
use crate::budget::{Budgets, hold};
use crate::http::{Body, ClientError};
use crate::kv::{Extent, Lookup, LookupContent, LookupResult, Range, RangeAnswer, Refusal};
use crate::types::{LearnerId, Revision};

/// The longest error response of a learner that is read.
const REASON_BYTES_MAX: usize = 64 << 10;

/// A part of up to this size needs no permit to be decoded. Only a long value makes it longer.
const UNCOUNTED_BYTES_MAX: usize = 64 << 10;

/// The answer to a range.
#[derive(Debug)]
pub enum RangeRead {
    /// All of it, with the newest revision. It is short, or comes from a released learner.
    Whole(Revision, RangeAnswer),
    /// Its keys follow.
    Parts(Box<Parts>),
}

/// The keys of a range, as [parts](crate::etcd::ranges).
#[derive(Debug)]
pub struct Parts {
    /// What is known about the whole answer.
    pub extent: Extent,
    /// The bytes of the parts that have not begun.
    bytes_left: u64,
    /// How many parts have begun.
    begun: u64,
    /// The length of the part that began last, and how much of it was read.
    part: (usize, usize),
    source: Source,
    /// What another learner needs to continue: the encoded lookup, and the time to find one.
    resume: (KvClient, Bytes, Duration),
}

#[derive(Debug)]
enum Source {
    /// The task that scans in this process, and the unread chunks of its last part.
    Scan(Scanned, vec::IntoIter<Bytes>),
    /// A learner in another process.
    Learner(LearnerId, Messages),
}

/// Why a range is asked of a learner. A released learner can serve it only from the beginning.
#[derive(Debug, Clone, Copy)]
enum Opening {
    First { is_linearizable: bool },
    Resumed { skipped: u64 },
}

impl Opening {
    /// A resumed range always is, so that the learner has reached its revision.
    const fn is_linearizable(self) -> bool {
        !matches!(self, Self::First { is_linearizable: false })
    }

    fn path(self, limit: Duration) -> String {
        let path = path("/ranges", self.is_linearizable(), limit);
        match self {
            Self::First { .. } => path,
            Self::Resumed { skipped } => format!("{path}&skip={skipped}"),
        }
    }

    /// Whether no other learner need be asked after a response with this status.
    fn is_final(self, status: StatusCode) -> bool {
        status == StatusCode::OK
            || status == StatusCode::NOT_FOUND && matches!(self, Self::First { .. })
    }
}

impl Parts {
    /// Begins the next part, and returns its length. `None` after the last one. Read the part with
    /// [`chunk`](Self::chunk).
    ///
    /// # Errors
    /// When the learner has failed, and no other one can continue.
    pub async fn begin(&mut self) -> Result<Option<usize>, CallError> {
        if self.bytes_left == 0 {
            return Ok(None);
        }
        let length = match self.source.begin().await {
            Some(length) => length,
            None => Box::pin(self.resume_at(self.begun)).await?,
        };
        let bytes = u64::try_from(length).unwrap_or(u64::MAX);
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(CallError::UnreadableAnswer)?;
        self.begun += 1;
        self.part = (length, 0);
        Ok(Some(length))
    }

    /// Whether no further part begins.
    pub(crate) const fn has_begun_all(&self) -> bool {
        self.bytes_left == 0
    }

    /// The next bytes of the part that has begun. `None` at its end.
    ///
    /// # Errors
    /// As [`begin`](Self::begin).
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, CallError> {
        let (length, read) = self.part;
        if read == length {
            return Ok(None);
        }
        let chunk = match self.source.chunk(length - read).await {
            Some(chunk) => chunk,
            None => Box::pin(self.resume_in_part()).await?,
        };
        self.part.1 += chunk.len();
        Ok(Some(chunk))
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

    /// Continues inside the part that has begun, and returns its next bytes.
    async fn resume_in_part(&mut self) -> Result<Bytes, CallError> {
        let (length, read) = self.part;
        if self.resume_at(self.begun - 1).await? != length {
            return Err(CallError::RangeAborted);
        }
        let mut skipped = 0;
        while skipped < read {
            skipped +=
                self.source.chunk(read - skipped).await.ok_or(CallError::RangeAborted)?.len();
        }
        self.source.chunk(length - read).await.ok_or(CallError::RangeAborted)
    }

    /// Asks the learners for the same keys without the first `skipped` parts. Begins the next part,
    /// and returns its length.
    async fn resume_at(&mut self, skipped: u64) -> Result<usize, CallError> {
        let (client, lookup, limit) = &self.resume;
        let mut range = range_of(lookup.clone())?;
        range.at = range.at.or(Some(self.extent.revision));
        let failed =
            if let Source::Learner(learner, _) = self.source { Some(learner) } else { None };
        let resumed = Lookup::Range(range).to_bytes();
        match client.open_range(&resumed, failed, Opening::Resumed { skipped }, *limit).await {
            Ok(Some((extent, source))) if extent.bytes == self.extent.bytes => self.source = source,
            Ok(_) | Err(_) => return Err(CallError::RangeAborted),
        }
        self.source.begin().await.ok_or(CallError::RangeAborted)
    }
}

impl Source {
    fn of_scan(scanned: Scanned) -> Self {
        Self::Scan(scanned, vec::IntoIter::default())
    }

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
    /// Reads a range of any size. A linearizable answer contains every change that was confirmed
    /// before.
    ///
    /// # Errors
    /// When the store refuses the range, or no learner begins its answer within `timeout`.
    pub async fn range(
        &self,
        range: Range,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<RangeRead, CallError> {
        let lookup = Lookup::Range(range);
        let body = lookup.to_bytes();
        check_lookup(&self.shared.config(), &body)?;
        let over_link =
            self.learners.look_up_over_link(&lookup, body.clone(), is_linearizable, timeout);
        let read = match over_link.await {
            Ok((_, found)) => whole(decoded(found)?)?,
            // In a box, so that short reads need not carry its memory.
            Err(use_http) => {
                Box::pin(self.long_range(body, use_http, is_linearizable, timeout)).await?
            }
        };
        self.feed.on_answer(match &read {
            RangeRead::Whole(revision, _) => *revision,
            RangeRead::Parts(parts) => parts.extent.revision,
        });
        Ok(read)
    }

    /// `lookup` is encoded, and so shares no memory with the caller's request.
    async fn long_range(
        &self,
        lookup: Bytes,
        use_http: UseHttp,
        is_linearizable: bool,
        limit: Duration,
    ) -> Result<RangeRead, CallError> {
        let parts = |(extent, source): (Extent, Source)| {
            let resume = (self.clone(), lookup.clone(), limit);
            let parts =
                Parts { extent, bytes_left: extent.bytes, begun: 0, part: (0, 0), source, resume };
            RangeRead::Parts(Box::new(parts))
        };
        let slow = match self.learners.local_store(use_http, is_linearizable, limit).await {
            Ok((learner, store)) => {
                match learner.scan(store, range_of(lookup.clone())?, 0, limit).await {
                    Ok((extent, scanned)) => return Ok(parts((extent, Source::of_scan(scanned)))),
                    Err(CallError::NotServing(_)) => None,
                    Err(error) => return Err(error),
                }
            }
            Err(use_http) => use_http.slow,
        };
        match self.open_range(&lookup, slow, Opening::First { is_linearizable }, limit).await? {
            Some(opened) => Ok(parts(opened)),
            // A released learner gives the whole answer, up to 64 MiB.
            None => {
                whole(self.look_up_over_http(lookup.clone(), slow, is_linearizable, limit).await?)
            }
        }
    }

    /// Posts `lookup` to the learners, and reads the beginning of the first response. `None` if
    /// that learner is too old for it.
    async fn open_range(
        &self,
        lookup: &Bytes,
        slow: Option<LearnerId>,
        opening: Opening,
        limit: Duration,
    ) -> Result<Option<(Extent, Source)>, CallError> {
        let asked = self.learners.ask(
            slow,
            |http, learner, to| {
                let (path, request, after) = (opening.path(limit), post(lookup), limit + GRACE);
                async move {
                    let opened = timeout(after, http.proxy(&to, &path, request, STREAM)).await;
                    Ok((
                        learner,
                        opened.map_err(|_| ClientError::Timeout { to: to.clone(), after })??,
                    ))
                }
            },
            |(_, response): &(_, Response<Body>)| opening.is_final(response.status()),
        );
        let is_linearizable = opening.is_linearizable();
        let (learner, response) =
            match self.learners.unless_without_quorum(is_linearizable, limit, asked).await? {
                Ok((_, response)) if response.status() == StatusCode::NOT_FOUND => return Ok(None),
                Ok(served) => served,
                Err(Unanswered { last, .. }) => {
                    return Err(CallError::LookupFailed(reason_in(last.map(|it| it.1)).await));
                }
            };
        let bytes =
            response.headers().get(PARTS_BYTES).and_then(|it| it.to_str().ok()?.parse().ok());
        let mut messages = Messages::new(response.into_body(), &Budgets::of_process().range_texts);
        let (first, _) = messages.next().await.ok_or(CallError::RangeAborted)?;
        let (revision, RangeAnswer { has_more, count, .. }) = range_in(decoded(first)?)?;
        let extent =
            Extent { revision, count, has_more, bytes: bytes.ok_or(CallError::UnreadableAnswer)? };
        Ok(Some((extent, Source::Learner(learner, messages))))
    }
}

/// The range in an encoded lookup.
///
/// # Errors
/// When it is something else.
pub(crate) fn range_of(lookup: Bytes) -> Result<Range, CallError> {
    match Lookup::decode(lookup) {
        Ok(Lookup::Range(range)) => Ok(range),
        Ok(_) | Err(_) => Err(CallError::Refused(Refusal::Malformed)),
    }
}

fn whole(found: LookupResult) -> Result<RangeRead, CallError> {
    range_in(found).map(|(revision, answer)| RangeRead::Whole(revision, answer))
}

fn range_in(found: LookupResult) -> Result<(Revision, RangeAnswer), CallError> {
    let LookupContent::Range(answer) = found.content else {
        return Err(CallError::UnreadableAnswer);
    };
    Ok((found.revision, answer))
}

/// The reason in a learner's error response.
async fn reason_in(response: Option<Response<Body>>) -> Option<String> {
    let body = Limited::new(response?.into_body(), REASON_BYTES_MAX).collect();
    super::kv::reason(&timeout(GRACE, body).await.ok()?.ok()?.to_bytes())
}
