//! Reads ranges of any size. A learner scans a copy of its store, and the parts reach the caller
//! one by one: directly inside a process, and over HTTP between processes.

use std::sync::PoisonError;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::header::HeaderName;
use hyper::{Response, StatusCode};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::kv::decoded;
use super::learners::{GRACE, Unanswered, UseHttp, post};
use super::messages::{Messages, permit_for, send_message};
use super::sizes::check_lookup;
use super::watching::STREAM;
use super::{CallError, KvClient, LocalLearner};
use crate::budget::{Budgets, hold};
use crate::etcd::ranges::{part, part_bytes};
use crate::http::body::{BodyError, BodySender};
use crate::http::{Body, ClientError};
use crate::kv::{
    Content, CopyAge, Extent, Lookup, LookupContent, LookupResult, Range, RangeAnswer, Refusal,
    Scan, Store,
};
use crate::types::Revision;

/// The bytes of keys and values in one part, unless a single key has more.
const PART_BYTES: usize = 64 << 10;

/// How long a learner may send nothing. It may wait for memory until stalled readers lose theirs.
const SILENCE: Duration = Duration::from_secs(45);

/// How often a scan checks how much memory its copy of the store keeps.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// The header in which a learner tells the total size of the parts.
const PARTS_BYTES: HeaderName = HeaderName::from_static("paxos-parts-bytes");

/// The answer to a range.
#[derive(Debug)]
pub enum RangeRead {
    /// All of it, with the newest revision. It is short, or comes from a released learner.
    Whole(Revision, RangeAnswer),
    /// Its keys follow.
    Parts(Box<Parts>),
}

/// The keys of a range, as [parts](crate::etcd::ranges). Each part holds a permit for its memory.
#[derive(Debug)]
pub struct Parts {
    /// What is known about the whole answer.
    pub extent: Extent,
    bytes_left: u64,
    source: Source,
}

#[derive(Debug)]
enum Source {
    /// The task that scans, in this process.
    Scan(mpsc::Receiver<Bytes>),
    /// A learner in another process.
    Learner(Messages),
}

impl Parts {
    /// The next part, which is never empty. `None` after the last one.
    ///
    /// # Errors
    /// When the learner fails, or has given up this read.
    pub async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        if self.bytes_left == 0 {
            return Ok(None);
        }
        let part = match &mut self.source {
            Source::Scan(parts) => parts.recv().await,
            Source::Learner(messages) => messages.next().await.map(|(it, permit)| hold(it, permit)),
        };
        let part = part.ok_or(CallError::RangeAborted)?;
        let bytes = u64::try_from(part.len()).unwrap_or(u64::MAX);
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(CallError::UnreadableAnswer)?;
        Ok(Some(part))
    }

    /// Reads the beginning of the response that [`LocalLearner::serve_range`] makes.
    async fn of_response(response: Response<Body>) -> Result<Self, CallError> {
        let bytes =
            response.headers().get(PARTS_BYTES).and_then(|it| it.to_str().ok()?.parse().ok());
        let budget = &Budgets::of_process().received_ranges;
        let mut messages = Messages::new(response.into_body(), budget, SILENCE);
        let (first, _) = messages.next().await.ok_or(CallError::RangeAborted)?;
        let (revision, RangeAnswer { has_more, count, .. }) = range_in(decoded(first)?)?;
        let bytes = bytes.ok_or(CallError::UnreadableAnswer)?;
        let extent = Extent { revision, count, has_more, bytes };
        Ok(Self { extent, bytes_left: bytes, source: Source::Learner(messages) })
    }

    /// Sends all parts to a client node. `None` if that failed.
    async fn send(&mut self, to: &mut BodySender) -> Option<()> {
        while let Some(part) = self.next().await.ok()? {
            send_message(to, part, None).await?;
        }
        Some(())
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
        match over_link.await {
            Ok((_, found)) => whole(decoded(found)?),
            // In a box, so that short reads need not carry its memory.
            Err(use_http) => {
                drop(lookup);
                Box::pin(self.long_range(body, use_http, is_linearizable, timeout)).await
            }
        }
    }

    /// `body` is the encoded lookup. It shares no memory with the caller's request.
    async fn long_range(
        &self,
        body: Bytes,
        use_http: UseHttp,
        is_linearizable: bool,
        limit: Duration,
    ) -> Result<RangeRead, CallError> {
        let UseHttp { slow } =
            match self.learners.local_store(use_http, is_linearizable, limit).await {
                Ok((learner, store)) => {
                    let parts = learner.scan(store, range_of(body)?, limit).await?;
                    return Ok(RangeRead::Parts(Box::new(parts)));
                }
                Err(use_http) => use_http,
            };
        let path = super::kv::path("/ranges", is_linearizable, limit);
        let lacks_route = AtomicBool::new(false);
        let asked = self.learners.ask(
            slow,
            |http, _, to| {
                let (path, request, after) = (path.clone(), post(&body), limit + GRACE);
                async move {
                    let opened = timeout(after, http.proxy(&to, &path, request, STREAM)).await;
                    opened.map_err(|_| ClientError::Timeout { to: to.clone(), after })?
                }
            },
            |response: &Response<Body>| {
                lacks_route.fetch_or(response.status() == StatusCode::NOT_FOUND, Ordering::Relaxed);
                response.status() == StatusCode::OK
            },
        );
        match self.learners.unless_without_quorum(is_linearizable, limit, asked).await? {
            Ok(response) => Ok(RangeRead::Parts(Box::new(Parts::of_response(response).await?))),
            // A released learner gives the whole answer, up to 64 MiB.
            Err(_) if lacks_route.load(Ordering::Relaxed) => {
                whole(self.look_up_over_http(body, slow, is_linearizable, limit).await?)
            }
            Err(Unanswered { last, .. }) => Err(CallError::LookupFailed(reason_in(last).await)),
        }
    }
}

impl LocalLearner {
    /// Answers a client node's range. The first message has the totals or a refusal, and
    /// the parts follow.
    ///
    /// # Errors
    /// When the learner does not serve it within `timeout`.
    pub async fn serve_range(
        &self,
        range: Range,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<Response<Body>, CallError> {
        let store = self.store(is_linearizable, timeout).await?;
        let (revision, compacted) = (store.revision(), store.compacted());
        let (content, parts) = match self.scan(store, range, timeout).await {
            Ok(parts) => {
                let Extent { has_more, count, .. } = parts.extent;
                (
                    LookupContent::Range(RangeAnswer { entries: Vec::new(), has_more, count }),
                    Some(parts),
                )
            }
            Err(CallError::Refused(refusal)) => (LookupContent::Refused(refusal), None),
            Err(error) => return Err(error),
        };
        let first = LookupResult { revision, compacted, content }.to_bytes();
        let (mut to, gone, body) = Body::channel(2);
        let mut response = Response::new(body);
        response
            .headers_mut()
            .extend(parts.as_ref().map(|it| (PARTS_BYTES, it.extent.bytes.into())));
        self.shared.tracker.spawn(async move {
            let send = async {
                send_message(&mut to, first, None).await?;
                if let Some(mut parts) = parts { parts.send(&mut to).await } else { Some(()) }
            };
            if gone.run_until_cancelled(send).await.flatten().is_none() {
                to.abort(BodyError::Abandoned("the learner could not go on".to_owned()));
            }
        });
        Ok(response)
    }

    /// Makes the first pass over `range`, and starts the task that encodes its parts.
    async fn scan(
        &self,
        store: Store,
        range: Range,
        timeout: Duration,
    ) -> Result<Parts, CallError> {
        let counts = || self.handle.page_counts.lock().unwrap_or_else(PoisonError::into_inner);
        let known = counts().get(&store, &range);
        let with_values = range.content == Content::Whole;
        let begin = move || Scan::begin(store, range, known, |it| part_bytes(it, with_values));
        let (scan, extent, next) =
            self.read_blocking(timeout, begin).await?.map_err(CallError::Refused)?;
        if let Some(next) = next {
            counts().insert(next);
        }
        let (to, parts) = mpsc::channel(1);
        let learner = self.clone();
        self.shared.tracker.spawn(async move {
            let age = scan.age();
            tokio::select! {
                biased;
                () = to.closed() => {}
                () = learner.shared.stop.cancelled() => {}
                () = encode(scan, &to) => {}
                () = learner.until_too_old(age) => {}
            }
        });
        Ok(Parts { extent, bytes_left: extent.bytes, source: Source::Scan(parts) })
    }

    /// Returns when a scan must end: its copy keeps too much memory, or the learner has a fault.
    async fn until_too_old(&self, copy: CopyAge) {
        loop {
            sleep(CHECK_INTERVAL).await;
            match self.store(false, CHECK_INTERVAL).await {
                Ok(now) if copy.keeps_too_much(&now) => {
                    return warn!(
                        "a long read was aborted: its caller reads too slowly for so many writes"
                    );
                }
                Err(CallError::NotServing(_)) => return,
                Ok(_) | Err(_) => {}
            }
        }
    }
}

/// Encodes one part after the other. Readers take turns: each part waits for its permit.
async fn encode(mut scan: Scan, to: &mpsc::Sender<Bytes>) {
    let (budget, with_values) = (&Budgets::of_process().scanned_ranges, scan.has_values());
    while let Ok(next) = to.reserve().await
        && let Some(entries) = scan.next_part(PART_BYTES)
    {
        if entries.is_empty() {
            tokio::task::yield_now().await;
            continue;
        }
        let bytes: u64 = entries.iter().map(|entry| part_bytes(entry, with_values)).sum();
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        let permit = permit_for(budget, bytes).await;
        next.send(hold(part(&entries, with_values, bytes), permit));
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
    let body = Limited::new(response?.into_body(), PART_BYTES).collect();
    super::kv::reason(&timeout(GRACE, body).await.ok()?.ok()?.to_bytes())
}
