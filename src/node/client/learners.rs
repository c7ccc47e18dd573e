//! Finds a learner that answers: over the link to the nearest one, or over HTTP to one after the
//! other.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Method, Request, Response, StatusCode};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::messages::STREAM;
use super::{CallError, LocalLearner};
use crate::http::{Address, Body, ClientError, HttpClient, Reply};
use crate::kv::{Lookup, Store};
use crate::node::Shared;
use crate::node::gateway::{Call, GatewayHandle};
use crate::node::peers::{Directory, Peer};
use crate::paxos::message::{Reading, Subject};
use crate::types::{FormatVersion, LearnerId, Role};

/// How long a learner may take before the next one is asked as well.
const HEDGE: Duration = Duration::from_millis(250);

/// A linearizable read of an index that no list reaches. Its timeout lets a learner name the
/// missing acceptors before this node gives up.
const EMPTY_READ: &str = "/get-values?limit=1&from=9000000000000000000&timeout_ms=350";

/// How much longer than its own timeout a learner may take, so that its reason still arrives.
pub(super) const GRACE: Duration = Duration::from_secs(1);

/// How often a node that is cut off checks whether reads still work, and the timeout of a check.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Reads from the learners of the cluster, for the callers of a gateway.
#[derive(Debug, Clone)]
pub struct LearnerClient {
    shared: Arc<Shared>,
    gateway: GatewayHandle,
}

/// The learner that has answered over its link, and its encoded answer.
pub type OverLink = Result<(LearnerId, Bytes), UseHttp>;

/// No answer came over a link, so the read must use HTTP.
#[derive(Debug, Clone, Copy, Default)]
pub struct UseHttp {
    /// A learner that was slow or could not answer. It is asked last.
    pub slow: Option<LearnerId>,
}

/// What the learners returned when none of them gave a final answer.
pub(super) struct Unanswered<T> {
    /// The last answer that was not final, if any.
    pub(super) last: Option<T>,
    /// Learner addresses where a node of another cluster answered, in words.
    strangers: Vec<String>,
}

impl LearnerClient {
    /// A client that sends its short reads through `gateway`.
    #[must_use]
    pub const fn new(shared: Arc<Shared>, gateway: GatewayHandle) -> Self {
        Self { shared, gateway }
    }

    /// Reads a few values over the link to the nearest learner.
    ///
    /// # Errors
    /// When that learner does not answer soon, or answers this read only over HTTP.
    pub async fn read_over_link(&self, reading: Reading, timeout: Duration) -> OverLink {
        let learner = nearest_learner(&self.shared).ok_or_else(UseHttp::default)?;
        // The newest values are in its memory, so without them it cannot serve reads now. Older
        // ones are on its disk, which it reads for HTTP only.
        let slow = reading.from.is_none().then_some(learner);
        let body = self.ask_over_link(learner, Subject::Values(reading), timeout).await?;
        Ok((learner, body.ok_or(UseHttp { slow })?))
    }

    /// Sends `lookup`, which is `encoded` already, over the link to the nearest learner.
    ///
    /// # Errors
    /// When that learner does not answer soon, or answers this lookup only over HTTP.
    pub async fn look_up_over_link(
        &self,
        lookup: &Lookup,
        encoded: Bytes,
        linearizable: bool,
        timeout: Duration,
    ) -> OverLink {
        let learner = nearest_learner(&self.shared).ok_or_else(UseHttp::default)?;
        // A released learner would answer a long lookup too, and stop delivering meanwhile.
        let needs =
            || if lookup.is_quick() { FormatVersion::MANY_KEYS } else { FormatVersion::JUMPS };
        if self.shared.peers.is_too_old(learner.node(), needs) {
            return Err(UseHttp::default());
        }
        let subject = Subject::Keys { linearizable, lookup: encoded };
        let body = self.ask_over_link(learner, subject, timeout).await?;
        Ok((learner, body.ok_or_else(UseHttp::default)?))
    }

    /// Forwards `GET path`. Returns the first final response, or else the last one, with its
    /// learner.
    ///
    /// # Errors
    /// When no learner responds, or this node is cut off.
    pub async fn forward(
        &self,
        UseHttp { slow }: UseHttp,
        path: &str,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<(LearnerId, Response<Body>), CallError> {
        let asked = self.relay(slow, path, timeout + GRACE);
        self.unless_without_quorum(is_linearizable, timeout, asked).await?
    }

    /// Forwards `GET path` for a response without an end. It must begin within `timeout`.
    ///
    /// # Errors
    /// When no learner responds.
    pub(crate) async fn open_stream(
        &self,
        path: &str,
        timeout: Duration,
    ) -> Result<(LearnerId, Response<Body>), CallError> {
        let opened = tokio::time::timeout(timeout, self.relay(None, path, STREAM)).await;
        opened.map_err(|_| CallError::NoLearners)?
    }

    /// The first final response to `GET path`, or else the last one. It is cut after `lasting`.
    async fn relay(
        &self,
        slow: Option<LearnerId>,
        path: &str,
        lasting: Duration,
    ) -> Result<(LearnerId, Response<Body>), CallError> {
        let asked = self.ask(
            slow,
            |http, learner, address| {
                let path = path.to_owned();
                async move {
                    let request = Request::new(Full::default());
                    Ok((learner, http.proxy(&address, &path, request, lasting).await?))
                }
            },
            // Another learner may be less busy, be further ahead, or have deleted less.
            |(_, response)| {
                !matches!(
                    response.status(),
                    StatusCode::SERVICE_UNAVAILABLE
                        | StatusCode::TOO_MANY_REQUESTS
                        | StatusCode::GONE
                )
            },
        );
        match asked.await {
            Ok(served) | Err(Unanswered { last: Some(served), .. }) => Ok(served),
            Err(Unanswered { strangers, .. }) if strangers.is_empty() => Err(CallError::NoLearners),
            Err(Unanswered { strangers, .. }) => Err(CallError::OtherCluster(strangers)),
        }
    }

    /// The format version in force at a healthy learner, if one answers soon.
    pub(crate) async fn format_version(&self) -> Option<u32> {
        let reply = tokio::time::timeout(2 * HEDGE, self.get("/health", 2 * HEDGE)).await;
        let health: Value = serde_json::from_slice(&reply.ok()?.ok()?.body).ok()?;
        health.get("format_version")?.as_u64()?.try_into().ok()
    }

    /// The learner of this process, if it has one.
    pub(crate) fn local(&self) -> Option<(LearnerId, LocalLearner)> {
        let (id, handle) = self.shared.neighbours.learner()?;
        Some((*id, LocalLearner::new(self.shared.clone(), handle.clone())))
    }

    /// The learner of this process, and a copy of its store.
    ///
    /// # Errors
    /// When there is none, or it was slow or does not serve soon.
    pub(super) async fn local_store(
        &self,
        use_http: UseHttp,
        is_linearizable: bool,
        timeout: Duration,
    ) -> Result<(LocalLearner, Store), UseHttp> {
        let (id, learner) =
            self.local().filter(|(id, _)| use_http.slow != Some(*id)).ok_or(use_http)?;
        let store = learner.store(is_linearizable, HEDGE.min(timeout / 2)).await;
        Ok((learner, store.map_err(|_| UseHttp { slow: Some(id) })?))
    }

    /// Sends `GET path` to one learner after the other, until one responds with 200.
    pub(super) async fn get(
        &self,
        path: &str,
        timeout: Duration,
    ) -> Result<Reply, Unanswered<Reply>> {
        let get = |http: HttpClient, _, address| {
            let path = path.to_owned();
            async move { http.get(&address, &path, timeout).await }
        };
        self.ask(None, get, |reply| reply.status == StatusCode::OK).await
    }

    /// Asks the learners one after the other; the next one as soon as an answer takes too long.
    /// Reachable learners come first, and `slow` is the last of these. Returns the first answer
    /// that `is_final`.
    ///
    /// # Errors
    /// When no answer was final.
    pub(super) async fn ask<T, F>(
        &self,
        slow: Option<LearnerId>,
        ask: impl Fn(HttpClient, LearnerId, Address) -> F,
        is_final: impl Fn(&T) -> bool,
    ) -> Result<T, Unanswered<T>>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, ClientError>> + Send + 'static,
    {
        let mut learners = learners(&self.shared, slow).into_iter().peekable();
        let mut asked = JoinSet::<(LearnerId, _)>::new();
        let mut unanswered = Unanswered { last: None, strangers: Vec::new() };
        loop {
            let has_more = learners.peek().is_some();
            if asked.is_empty() && !has_more {
                return Err(unanswered);
            }
            // Even a sleep of no time lasts until the next millisecond.
            let pause = (!asked.is_empty()).then(|| sleep(HEDGE));
            let pause = async {
                if let Some(pause) = pause {
                    pause.await;
                }
            };
            tokio::select! {
                biased;
                Some(answer) = asked.join_next() => match answer {
                    Ok((_, Ok(answer))) if is_final(&answer) => return Ok(answer),
                    Ok((_, Ok(answer))) => unanswered.last = Some(answer),
                    Ok((learner, Err(error @ ClientError::OtherCluster { .. }))) => {
                        let name = self.shared.name_of(learner.node());
                        unanswered.strangers.push(format!("{name} at {error}"));
                    }
                    Ok((_, Err(_))) | Err(_) => {}
                },
                () = pause, if has_more => {
                    if let Some((learner, address)) = learners.next() {
                        let answer = ask(self.shared.http.clone(), learner, address);
                        asked.spawn(async move { (learner, answer.await) });
                    }
                }
            }
        }
    }

    /// Waits for `read`. A linearizable one with a long `timeout` gives up early on a node that is
    /// cut off, so that the caller can go to another node.
    ///
    /// # Errors
    /// When it gives up.
    pub(super) async fn unless_without_quorum<T>(
        &self,
        is_linearizable: bool,
        timeout: Duration,
        read: impl Future<Output = T>,
    ) -> Result<T, CallError> {
        let without_quorum = async {
            loop {
                self.shared.until_cut_off().await;
                if let Err(error) = Box::pin(self.probe_quorum()).await {
                    return error;
                }
                sleep(PROBE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            result = read => Ok(result),
            error = without_quorum, if is_linearizable && timeout > PROBE_INTERVAL => Err(error),
        }
    }

    /// Makes an empty linearizable read on a node that is cut off. Reads need no proposer, and some
    /// take long for good reasons, so only this shows that waiting is of no use.
    async fn probe_quorum(&self) -> Result<(), CallError> {
        let quorum = OnceLock::new();
        let is_served = |reply: &Reply| {
            let body: Option<Value> = serde_json::from_slice(&reply.body).ok();
            if let Some(told) = body.as_ref().and_then(|body| body.get("quorum")) {
                quorum.get_or_init(|| told.clone());
            }
            reply.status == StatusCode::OK
        };
        let probe = self.ask(
            None,
            |http, _, address| async move { http.get(&address, EMPTY_READ, PROBE_INTERVAL).await },
            is_served,
        );
        match (self.shared.unless_cut_off(probe).await, quorum.get()) {
            // If the learners refuse for another reason, the read itself gets that reason.
            (Some(Ok(_)), _) | (Some(Err(_)), None) => Ok(()),
            (Some(Err(_)) | None, quorum) => Err(CallError::CutOff(quorum.cloned())),
        }
    }

    /// Asks `learner` over its link. Returns `None` if it answers only over HTTP.
    async fn ask_over_link(
        &self,
        learner: LearnerId,
        subject: Subject,
        timeout: Duration,
    ) -> Result<Option<Bytes>, UseHttp> {
        let asked = self.gateway.ask(|reply| Call::Read(learner, subject, reply));
        match tokio::time::timeout(HEDGE.min(timeout / 2), asked).await {
            Ok(answer) => Ok(answer.flatten()),
            Err(_) => Err(UseHttp { slow: Some(learner) }),
        }
    }
}

/// A POST request with this body.
pub(super) fn post(body: &Bytes) -> Request<Full<Bytes>> {
    let mut request = Request::new(Full::new(body.clone()));
    *request.method_mut() = Method::POST;
    request
}

/// The learners in the order to ask them: reachable ones first, and `slow` as the last of these.
pub(super) fn learners(shared: &Shared, slow: Option<LearnerId>) -> Vec<(LearnerId, Address)> {
    let directory = shared.peers.directory();
    let mut learners: Vec<(LearnerId, Address)> = in_turn(shared, &directory.borrow())
        .map(|peer| (LearnerId(peer.id), peer.address.clone()))
        .collect();
    let can_be_reached = shared.reachable_learners();
    learners
        .sort_by_key(|(learner, _)| (!can_be_reached.contains(learner), Some(*learner) == slow));
    learners
}

/// The first learner that can be reached.
fn nearest_learner(shared: &Shared) -> Option<LearnerId> {
    let directory = shared.peers.known();
    let mut learners = in_turn(shared, &directory).map(|peer| LearnerId(peer.id));
    learners.find(|learner| shared.peers.is_up(learner.node()))
}

/// The learners: first that of this process, if it has one. After that, each gateway begins with a
/// different one, to spread the load.
fn in_turn<'d>(shared: &Shared, directory: &'d Directory) -> impl Iterator<Item = &'d Peer> {
    let mut learners: Vec<&Peer> = directory.with_role(Role::Learner).collect();
    let turn = usize::from(shared.me.id.get()) % learners.len().max(1);
    learners.rotate_left(turn);
    learners.sort_by_key(|learner| !shared.neighbours.has(learner.id));
    learners.into_iter()
}
