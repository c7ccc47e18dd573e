//! Sends reads to the learners, by one of three routes: over a link, within this process, or over
//! HTTP.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response, StatusCode};
use paxosd_core::kv::{Lookup, Store};
use paxosd_core::paxos::message::{Reading, Subject};
use paxosd_core::reads::{Attempt, Filter, Read, Route};
use paxosd_core::types::{FormatVersion, LearnerId};
use paxosd_http::access::GUARDS_ADDRESSES;
use paxosd_http::{Body, Reply};
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::messages::STREAM_DURATION_MAX;
use super::search::{
    AttemptError, AttemptResult, SearchFailure, accept_if_final, address_of, search_learners,
};
use super::{CallError, LocalLearner};
use crate::Shared;
use crate::gateway::{Call, GatewayHandle};

/// The extra time that a learner gets beyond its own timeout, so that its error response can still
/// arrive.
pub(super) const EXTRA_TIME_FOR_ERROR_RESPONSE: Duration = Duration::from_secs(1);

/// Sends reads to the learners of the cluster, on behalf of this node's API callers.
#[derive(Debug, Clone)]
pub struct LearnerClient {
    /// The state that all tasks of this node share.
    shared: Arc<Shared>,
    /// The task that sends short reads to the learners over the links between nodes.
    gateway: GatewayHandle,
}

/// The result of a read over a link: the learner that replied, and its encoded reply.
pub type OverLink = Result<(LearnerId, Bytes), UseHttp>;

/// No reply arrived over a link, so the read must be repeated over HTTP.
#[derive(Debug, Clone, Copy, Default)]
pub struct UseHttp {
    /// A learner that was slow or could not serve the read. It will be tried last.
    pub slow: Option<LearnerId>,
}

impl From<SearchFailure<()>> for UseHttp {
    fn from(SearchFailure { slow_learner: slow, .. }: SearchFailure<()>) -> Self {
        Self { slow }
    }
}

/// A read whose response is probably short enough for the link to a learner.
#[derive(Debug, Clone, Copy)]
pub enum ShortRead<'a> {
    /// A read of a few values of the list.
    Values(Reading),
    /// A lookup of keys. The author of the first entry may follow its result.
    Keys {
        /// What to look up.
        lookup: &'a Lookup,
        /// Whether the result needs confirmation by a quorum.
        is_linearizable: bool,
    },
}

/// A learner's response to a forwarded read.
type Forwarded = (LearnerId, Response<Body>);

impl LearnerClient {
    /// A client that sends its short reads through `gateway`.
    #[must_use]
    pub const fn new(shared: Arc<Shared>, gateway: GatewayHandle) -> Self {
        Self { shared, gateway }
    }

    /// Returns which values of the list this node shows to a reader that names no filter.
    #[must_use]
    pub fn default_filter(&self) -> Filter {
        super::default_filter(&self.shared)
    }

    /// Returns how long a read waits for a learner before it also asks the next one.
    #[must_use]
    pub fn hedge_delay(&self, is_linearizable: bool) -> Duration {
        self.shared.read_times.hedge_delay(is_linearizable)
    }

    /// Sends `short` over the link to the fastest learner, and makes a response of the reply with
    /// `render`. If that learner is slow, or either step fails, also forwards a `GET` as
    /// [`forward`](Self::forward) does. `path` is called before each such request.
    ///
    /// # Errors
    /// When `path` fails, no learner responds, or this node has lost contact with the leader.
    pub async fn read_short_or_forward<P: Future<Output = Result<String, CallError>>>(
        &self,
        short: ShortRead<'_>,
        timeout: Duration,
        render: impl Fn(Bytes) -> Option<Response<Body>>,
        path: impl Fn() -> P,
    ) -> Result<(LearnerId, Response<Body>), CallError> {
        let (render, path) = (&render, &path);
        let over_http = move |learner| async move {
            let duration_max = timeout + EXTRA_TIME_FOR_ERROR_RESPONSE;
            match path().await {
                Ok(path) => {
                    let (forwarded, _) = self.proxy_to(learner, &path, duration_max).await?;
                    Ok((Ok(forwarded), None))
                }
                Err(error) => Ok((Err(error), None)),
            }
        };
        let ask = move |attempt: Attempt| async move {
            if attempt.route == Route::Http {
                return Box::pin(over_http(attempt.learner)).await;
            }
            let body = match short {
                ShortRead::Values(reading) => self.send_reading_over_link(attempt, reading).await?,
                ShortRead::Keys { lookup, is_linearizable } => {
                    // An older learner would decline a lookup that wants an author.
                    let learner = attempt.learner.node();
                    let is_old = self.shared.peers.is_too_old(learner, || FormatVersion::AUTHORS);
                    let encoded =
                        if is_old { lookup.to_bytes() } else { lookup.to_bytes_wanting_author() };
                    self.send_lookup_over_link(attempt, lookup, &encoded, is_linearizable).await?
                }
            };
            let response = render(body).ok_or(AttemptError::<Forwarded>::Declined(None))?;
            Ok((Ok((attempt.learner, response)), None))
        };
        let is_linearizable = match short {
            ShortRead::Values(reading) => reading.linearizable,
            ShortRead::Keys { is_linearizable, .. } => is_linearizable,
        };
        let read = Read::new(&[Route::Link, Route::Http], is_linearizable, timeout);
        search_learners(&self.shared, read, ask).await.unwrap_or_else(last_refusal_or_error)
    }

    /// Forwards `GET path` to one learner after another. Returns the first response whose status is
    /// not 410, 429 or 503, or else the last response, together with the learner that sent it.
    ///
    /// # Errors
    /// When no learner responds, or this node has lost contact with the leader.
    pub async fn forward(
        &self,
        UseHttp { slow }: UseHttp,
        path: &str,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<(LearnerId, Response<Body>), CallError> {
        let mut read = Read::new(&[Route::Http], is_linearizable, timeout);
        read.slow = slow;
        self.proxy_get(read, path, timeout + EXTRA_TIME_FOR_ERROR_RESPONSE).await
    }

    /// Forwards `GET path` for an endless streaming response, which must begin within `timeout`.
    ///
    /// # Errors
    /// When no learner responds.
    pub async fn open_stream(
        &self,
        path: &str,
        timeout: Duration,
    ) -> Result<(LearnerId, Response<Body>), CallError> {
        let read = Read::new(&[Route::Http], false, timeout);
        let opened =
            tokio::time::timeout(timeout, self.proxy_get(read, path, STREAM_DURATION_MAX)).await;
        opened.map_err(|_| CallError::NoLearners)?
    }

    /// Sends `GET path` to one learner after another. Returns the first response whose status is
    /// not 410, 429 or 503, or else the last response. The body is cut off after `duration_max`.
    async fn proxy_get(
        &self,
        read: Read,
        path: &str,
        duration_max: Duration,
    ) -> Result<(LearnerId, Response<Body>), CallError> {
        let ask = |Attempt { learner, .. }| self.proxy_to(learner, path, duration_max);
        Box::pin(search_learners(&self.shared, read, ask)).await.or_else(last_refusal_or_error)
    }

    /// Sends `GET path` to `learner`. The body of the response is cut off after `duration_max`.
    #[expect(clippy::result_large_err, reason = "a refusal is a response, as large as a success")]
    async fn proxy_to(
        &self,
        learner: LearnerId,
        path: &str,
        duration_max: Duration,
    ) -> AttemptResult<Forwarded, Forwarded> {
        let to = address_of(&self.shared, learner)?;
        let mut request = Request::new(Full::default());
        request.headers_mut().insert(GUARDS_ADDRESSES, HeaderValue::from_static("true"));
        let response = self.shared.http.proxy(&to, path, request, duration_max).await?;
        // Try another learner after these statuses. It may be less busy, be further ahead, or still
        // have the deleted values.
        let is_final = !matches!(
            response.status(),
            StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS | StatusCode::GONE
        );
        accept_if_final(is_final, (learner, response))
    }

    /// Returns the cluster's current format version, as a healthy learner reports it, or `None` if
    /// no learner responds soon.
    pub async fn format_version(&self) -> Option<u32> {
        let health: Value = self.get_json("/health", 2 * self.hedge_delay(false)).await?;
        health.get("format_version")?.as_u64()?.try_into().ok()
    }

    /// The learner of this process, if it has one.
    #[must_use]
    pub fn local(&self) -> Option<(LearnerId, LocalLearner)> {
        let (id, handle) = self.shared.neighbours.learner()?;
        Some((*id, LocalLearner::new(self.shared.clone(), handle.clone())))
    }

    /// Returns the learner of this process, and a copy of its store. Fails if the store's revision
    /// is below the minimum that `attempt` requires.
    pub(super) async fn local_learner_and_store<R>(
        &self,
        attempt: Attempt,
        is_linearizable: bool,
    ) -> Result<(LocalLearner, Store), AttemptError<R>> {
        let (_, learner) = self.local().ok_or(AttemptError::Declined(None))?;
        let store = learner.store(is_linearizable, attempt.timeout).await;
        let store = store.map_err(|_| AttemptError::Failed)?;
        if store.revision() < attempt.floor {
            return Err(AttemptError::Lags(store.revision()));
        }
        Ok((learner, store))
    }

    /// Sends `GET path` to one learner after the other, until one responds with 200.
    #[expect(clippy::result_large_err, reason = "a refusal is a response, as large as a success")]
    pub(super) async fn get_from_any_learner(
        &self,
        path: &str,
        timeout: Duration,
    ) -> Result<Reply, SearchFailure<Reply>> {
        let get = |Attempt { learner, .. }| async move {
            let reply =
                self.shared.http.get(&address_of(&self.shared, learner)?, path, timeout).await?;
            accept_if_final(reply.status == StatusCode::OK, reply)
        };
        Box::pin(search_learners(&self.shared, Read::new(&[Route::Http], false, timeout), get))
            .await
    }

    /// Returns the JSON with which any learner answers a `GET` of `path`, or `None` if no learner
    /// does so within `timeout`.
    pub async fn get_json<T: DeserializeOwned>(&self, path: &str, timeout: Duration) -> Option<T> {
        let reply = tokio::time::timeout(timeout, self.get_from_any_learner(path, timeout)).await;
        serde_json::from_slice(&reply.ok()?.ok()?.body).ok()
    }

    /// Sends `lookup`, whose encoding is `encoded`, over a link. Returns the encoded result.
    pub(super) async fn send_lookup_over_link<R>(
        &self,
        attempt: Attempt,
        lookup: &Lookup,
        encoded: &Bytes,
        linearizable: bool,
    ) -> Result<Bytes, AttemptError<R>> {
        // Send a slow lookup only to a learner that is new enough to decline it. An older learner
        // would run the lookup in its main task, and stop delivering slots meanwhile.
        let needs =
            || if lookup.is_quick() { FormatVersion::MANY_KEYS } else { FormatVersion::HUBS };
        if self.shared.peers.is_too_old(attempt.learner.node(), needs) {
            return Err(AttemptError::Declined(None));
        }
        self.send_read_over_link(attempt, Subject::Keys { linearizable, lookup: encoded.clone() })
            .await
    }

    /// Sends a read of values over a link. Returns the body of the response.
    async fn send_reading_over_link<R>(
        &self,
        attempt: Attempt,
        reading: Reading,
    ) -> Result<Bytes, AttemptError<R>> {
        match self.send_read_over_link(attempt, Subject::Values(reading)).await {
            // Without `from`, the read wants the newest values, which a learner keeps in memory. A
            // learner that declines such a read cannot serve at all, so count that as a failure.
            // Declining older values is normal, because the learner reads from disk only for HTTP
            // requests.
            Err(AttemptError::Declined(_)) if reading.from.is_none() => Err(AttemptError::Failed),
            body => body,
        }
    }

    /// Waits for the reply without a timeout, because the search gives up an expired attempt.
    async fn send_read_over_link<R>(
        &self,
        attempt: Attempt,
        subject: Subject,
    ) -> Result<Bytes, AttemptError<R>> {
        let call = self.gateway.ask(|reply| Call::Read(attempt.learner, subject, reply));
        call.await.flatten().ok_or(AttemptError::Declined(None))
    }
}

/// Returns the result of a forwarded read that no learner has served.
fn last_refusal_or_error(failure: SearchFailure<Forwarded>) -> Result<Forwarded, CallError> {
    match failure {
        SearchFailure { error: Some(error), .. } => Err(error),
        SearchFailure { last_refusal: Some(refusal), .. } => Ok(refusal),
        SearchFailure { foreign_nodes, .. } if foreign_nodes.is_empty() => {
            Err(CallError::NoLearners)
        }
        SearchFailure { foreign_nodes, .. } => Err(CallError::OtherCluster(foreign_nodes)),
    }
}

/// A POST request with this body.
pub(super) fn post_request(body: &Bytes) -> Request<Full<Bytes>> {
    let mut request = Request::new(Full::new(body.clone()));
    *request.method_mut() = Method::POST;
    request
}
