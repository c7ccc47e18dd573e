//! The client for the key-value store, on which both etcd's API and the native API are built. This
//! file has its reads, which go to a learner, and `changes` has its writes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use hyper::{Response, StatusCode};
use paxosd_core::kv::{Lookup, LookupContent, LookupResult, TxnLimits};
use paxosd_core::reads::{Attempt, Read, Route};
use paxosd_core::types::Revision;
use paxosd_http::Body;
use paxosd_http::access::{Admission, user_hashes_forbidden_error};
use tokio::time::timeout;

use super::learners::{EXTRA_TIME_FOR_ERROR_RESPONSE, post_request};
use super::messages::STREAM_DURATION_MAX;
use super::search::{
    AttemptError, AttemptResult, LocalReadiness, SearchFailure, accept_if_final, address_of,
    search_learners, search_local_and_other_learners,
};
use super::signing::Signing;
use super::sizes::check_lookup_size;
use super::{CallError, Feed, LearnerClient, Permissions, confirm_users_patiently};
use crate::Shared;
use crate::activity::{Meter, Phase};
use crate::audit::forbidden_keys_in_lookup;
use crate::gateway::GatewayHandle;

/// How long a learner may take to begin sending a snapshot file. It must read all keys first.
const SNAPSHOT_START_TIMEOUT: Duration = Duration::from_secs(60);

/// The maximum size of one message from a learner. It allows for 64 MiB of keys and values, plus
/// their encoding.
pub(super) const LEARNER_MESSAGE_BYTES_MAX: usize = 96 << 20;

/// The outcome of one attempt to read keys from a learner. An error from the key-value store is a
/// final result too, so no other learner is tried after it.
pub(super) type LookupAttemptResult<T> = AttemptResult<Result<T, CallError>, String>;

/// Changes, reads and watches keys for the callers of a client node.
#[derive(Debug, Clone)]
pub struct KvClient {
    /// The state that all tasks of this node share.
    pub(super) shared: Arc<Shared>,
    /// The task that submits writes to the leader, and finds out their outcome.
    pub(super) gateway: GatewayHandle,
    /// Sends reads to the learners.
    pub(super) learners: LearnerClient,
    /// The handle to the watch task. It also tracks the highest revision that this node has
    /// returned.
    pub(super) feed: Feed,
    /// Whether calls wait for a leader, instead of failing at once, if this node was cut off from
    /// the leader only recently.
    pub(super) waits_for_leader: bool,
    /// Whether changes carry the signature of their caller.
    pub(super) signing: Arc<Signing>,
}

impl KvClient {
    /// Creates a client that writes through `gateway`. Its watches are served by the task behind
    /// `feed`.
    #[must_use]
    pub fn new(shared: Arc<Shared>, gateway: GatewayHandle, feed: Feed) -> Self {
        let learners = LearnerClient::new(shared.clone(), gateway.clone());
        Self { shared, gateway, learners, feed, waits_for_leader: false, signing: Arc::default() }
    }

    /// Returns a client whose calls wait for a leader, instead of failing at once, if this node was
    /// cut off from the leader only recently.
    #[must_use]
    pub fn patient(self) -> Self {
        Self { waits_for_leader: true, ..self }
    }

    /// Returns the permissions of `caller`, for use during one request.
    #[must_use]
    pub fn permissions<'a>(&'a self, caller: &'a Admission) -> Permissions<'a> {
        let mut permissions = Permissions::of(&self.shared, caller);
        permissions.waits_for_leader = self.waits_for_leader;
        permissions
    }

    /// Waits until this node's copy of the user table is up to date. See
    /// [`confirm_users`](super::confirm_users).
    ///
    /// # Errors
    /// When no learner confirms the users in time.
    pub async fn confirm_users(&self) -> Result<(), CallError> {
        let options = (None, self.shared.client_timeout());
        confirm_users_patiently(&self.shared, options, self.waits_for_leader).await
    }

    /// Returns whether this node has lost contact with the leader. See [`Shared::is_cut_off`].
    #[must_use]
    pub fn is_cut_off(&self) -> bool {
        self.shared.is_cut_off()
    }

    /// Completes when this node has lost contact with the leader. See [`Shared::until_cut_off`].
    pub fn until_cut_off(&self) -> impl Future<Output = ()> {
        self.shared.until_cut_off()
    }

    /// Awaits `read`. Returns `None` if this node has lost contact with the leader and `read` does
    /// not finish soon. See [`Shared::unless_cut_off`].
    pub fn unless_cut_off<F: Future>(&self, read: F) -> impl Future<Output = Option<F::Output>> {
        self.shared.unless_cut_off(read)
    }

    /// 64 random bits, for the id of a lease.
    #[must_use]
    pub fn random_u64(&self) -> u64 {
        self.shared.random_u64()
    }

    /// Performs `lookup` at a learner.
    ///
    /// A linearizable result includes every change that was confirmed before the call. A stale
    /// result that contains keys includes at least the changes that this node has confirmed, unless
    /// the node has lost contact with the leader.
    ///
    /// # Errors
    /// When `caller` lacks a permission, the store refuses the lookup, or no learner responds
    /// within `timeout`.
    pub async fn look_up(
        &self,
        caller: &Admission,
        lookup: &Lookup,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<LookupResult, CallError> {
        let mut meter = Meter::begin(&self.shared, Phase::Permissions);
        meter.count_lookup(lookup);
        let has_keys = matches!(lookup, Lookup::Range(_) | Lookup::Txn(_));
        let mut permissions = self.permissions(caller);
        let limits = self.shared.config().txn_limits();
        let mut request = lookup.clone();
        let found = loop {
            permissions
                .check(
                    |scope| scope.check_lookup(lookup),
                    |scope| forbidden_keys_in_lookup(scope, lookup),
                )
                .await?;
            if let Lookup::Txn(txn) = lookup {
                txn.check_within(limits).map_err(CallError::Refused)?;
            }
            meter.enter(Phase::Read);
            let read =
                self.read_options(is_linearizable || permissions.is_refreshed(), has_keys, timeout);
            let found = self
                .look_up_at_any_learner(&request.clone().with_pass(permissions.pass()), read)
                .await;
            if needs_higher_limits(limits, found.as_ref().err())
                && let Lookup::Txn(txn) = request
            {
                request = Lookup::LargeTxn(limits, txn);
            } else if !permissions.retries(found.as_ref().err()).await? {
                break found?;
            }
        };
        meter.on_found(&found.content);
        permissions.check(|scope| scope.check_found(&found.content), |_| None).await?;
        Ok(found)
    }

    /// Returns the store's revision.
    ///
    /// A linearizable revision includes every change that was confirmed before the call. A stale
    /// one is at least as high as every revision that this node has returned.
    ///
    /// # Errors
    /// When no learner responds within `timeout`.
    pub async fn revision(
        &self,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<Revision, CallError> {
        let found = self
            .look_up_at_any_learner(
                &Lookup::Size,
                self.read_options(is_linearizable, false, timeout),
            )
            .await?;
        Ok(if is_linearizable { found.revision } else { self.feed.highest_returned_revision() })
    }

    /// Returns the options for a read that may reach a learner over a link, within this process, or
    /// over HTTP. `has_keys` says whether the result contains keys. If it does, even a stale read
    /// must see at least the highest revision that this node has returned.
    pub(super) fn read_options(
        &self,
        is_linearizable: bool,
        has_keys: bool,
        timeout: Duration,
    ) -> Read {
        let mut read =
            Read::new(&[Route::Link, Route::Local, Route::Http], is_linearizable, timeout);
        read.is_patient = self.waits_for_leader && is_linearizable;
        if has_keys && !is_linearizable {
            read.floor = self.feed.highest_returned_revision();
        }
        read
    }

    /// Sends `lookup` to one learner after another until one serves it. Records the result's
    /// revision, so that later stale reads do not return an older one.
    async fn look_up_at_any_learner(
        &self,
        lookup: &Lookup,
        read: Read,
    ) -> Result<LookupResult, CallError> {
        let body = &lookup.to_bytes();
        check_lookup_size(&self.shared.config(), body)?;
        let readiness = &LocalReadiness::default();
        // The futures of long lookups are boxed, so that they do not enlarge the future of every
        // short lookup.
        let ask = |attempt: Attempt| async move {
            match attempt.route {
                Route::Link => self.look_up_via_link(attempt, lookup, body, read).await,
                Route::Local => {
                    Box::pin(self.look_up_at_local_learner(
                        attempt,
                        lookup.clone(),
                        read,
                        readiness,
                    ))
                    .await
                }
                Route::Http => Box::pin(self.look_up_via_http(attempt, body, read)).await,
            }
        };
        let found = search_local_and_other_learners(&self.shared, read, Some(readiness), ask)
            .await
            .map_err(search_failure_to_error)??;
        self.feed.record_returned_revision(found.revision);
        Ok(found)
    }

    pub(super) async fn look_up_via_link(
        &self,
        attempt: Attempt,
        lookup: &Lookup,
        encoded: &Bytes,
        read: Read,
    ) -> LookupAttemptResult<LookupResult> {
        self.learners
            .send_lookup_over_link(attempt, lookup, encoded, read.is_linearizable)
            .await
            .map(decode_lookup_result)
    }

    async fn look_up_at_local_learner(
        &self,
        attempt: Attempt,
        lookup: Lookup,
        read: Read,
        readiness: &LocalReadiness,
    ) -> LookupAttemptResult<LookupResult> {
        let (learner, store) =
            self.learners.local_learner_and_store(attempt, read.is_linearizable).await?;
        readiness.set();
        let revision = store.revision();
        let found = learner.read_blocking(read.timeout, move || store.look_up(&lookup)).await;
        Ok((found.and_then(refusal_as_error), Some(revision)))
    }

    pub(super) async fn look_up_via_http(
        &self,
        attempt: Attempt,
        lookup: &Bytes,
        read: Read,
    ) -> LookupAttemptResult<LookupResult> {
        post_to_learner(&self.shared, attempt, &path_with_read_options("/keys", read), lookup)
            .await
            .map(decode_lookup_result)
    }

    /// Streams the keys as a snapshot file that etcd can restore. If `is_linearizable` is set, the
    /// file includes every change that was confirmed before the call.
    ///
    /// # Errors
    /// When no learner begins the file in time, or the file would contain password hashes that
    /// `caller` may not read.
    pub async fn saved_keys(
        &self,
        caller: &Admission,
        is_linearizable: bool,
    ) -> Result<Response<Body>, CallError> {
        let stale = if is_linearizable { "" } else { "&consistency=stale" };
        let path = &format!("/saved-keys?hashes={}{stale}", caller.may_read_user_hashes);
        let ask = |Attempt { learner, .. }| async move {
            let to = address_of(&self.shared, learner)?;
            let request = post_request(&Bytes::new());
            let response = self.shared.http.proxy(&to, path, request, STREAM_DURATION_MAX).await?;
            let is_refused =
                response.status() == StatusCode::FORBIDDEN && !caller.may_read_user_hashes;
            accept_if_final(response.status() == StatusCode::OK || is_refused, response)
        };
        let searching = Box::pin(search_learners(
            &self.shared,
            Read::new(&[Route::Http], false, SNAPSHOT_START_TIMEOUT),
            ask,
        ));
        match timeout(SNAPSHOT_START_TIMEOUT, searching).await {
            Ok(Ok(response)) if response.status() == StatusCode::OK => Ok(response),
            Ok(Ok(_)) => Err(CallError::Denied {
                denial: user_hashes_forbidden_error().into(),
                has_token: true,
            }),
            Ok(Err(_)) | Err(_) => Err(CallError::LookupFailed(None)),
        }
    }
}

/// Posts `body` to a learner, and returns the body of its response.
pub(super) async fn post_to_learner(
    shared: &Shared,
    attempt: Attempt,
    path: &str,
    body: &Bytes,
) -> Result<Bytes, AttemptError<String>> {
    let to = address_of(shared, attempt.learner)?;
    let http = shared.http.clone().reading(LEARNER_MESSAGE_BYTES_MAX);
    let reply = http
        .call(&to, path, post_request(body), attempt.timeout + EXTRA_TIME_FOR_ERROR_RESPONSE)
        .await?;
    if reply.status != StatusCode::OK {
        return Err(AttemptError::Declined(reason(&reply.body)));
    }
    Ok(reply.body)
}

pub(super) fn search_failure_to_error(
    SearchFailure { error, last_refusal: last, .. }: SearchFailure<String>,
) -> CallError {
    error.unwrap_or(CallError::LookupFailed(last))
}

/// Returns whether `error` is a refusal that the higher `limits` would avoid, so that the request
/// should be retried as a large transaction.
pub(super) fn needs_higher_limits(limits: TxnLimits, error: Option<&CallError>) -> bool {
    matches!(error, Some(CallError::Refused(refusal)) if limits.may_lift(*refusal))
}

/// Appends the consistency and the timeout of a read to a learner's `route`.
pub(super) fn path_with_read_options(
    route: &str,
    Read { is_linearizable, timeout, .. }: Read,
) -> String {
    let consistency = if is_linearizable { "linearizable" } else { "stale" };
    format!("{route}?consistency={consistency}&timeout_ms={}", timeout.as_millis())
}

/// Decodes a learner's lookup result, and also returns its revision.
pub(super) fn decode_lookup_result(
    body: Bytes,
) -> (Result<LookupResult, CallError>, Option<Revision>) {
    let found = LookupResult::decode(body).map_err(|_| CallError::UnreadableAnswer);
    let revision = found.as_ref().ok().map(|found| found.revision);
    (found.and_then(refusal_as_error), revision)
}

fn refusal_as_error(found: LookupResult) -> Result<LookupResult, CallError> {
    if let LookupContent::Refused(refusal) = found.content {
        return Err(CallError::Refused(refusal));
    }
    Ok(found)
}

/// Extracts the reason from the JSON body of an error response.
#[must_use]
pub fn reason(body: &[u8]) -> Option<String> {
    let body: serde_json::Value = serde_json::from_slice(body).ok()?;
    Some(body.get("detail").or_else(|| body.get("error"))?.as_str()?.to_owned())
}
