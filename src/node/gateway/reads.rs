//! `GET /read` and `GET /keys`: forwards a read to a learner that answers.

use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::{HeaderName, HeaderValue};
use hyper::{Request, Response, StatusCode};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::http::RETRY;
use crate::http::body::json_bytes;
use crate::http::{Address, Body, ClientError, HttpClient, Problem, Query, Reply};
use crate::kv::{Lookup, LookupContent, LookupResult};
use crate::node::Shared;
use crate::node::gateway::Call;
use crate::node::learner::http::{is_linearizable, no_learners};
use crate::node::peers::{Directory, Peer};
use crate::node::serve::keys::{key_in, one, range_of};
use crate::node::serve::{Answer, App, timeout_of};
use crate::paxos::message::{Reading, Subject};
use crate::types::{FormatVersion, Index, LearnerId, Role};

/// How long a learner may take before the next one is asked as well.
const HEDGE: Duration = Duration::from_millis(250);

/// The most values that a read over a link may ask for. Longer reads use HTTP.
const SHORT_VALUES_MAX: u32 = 16;

/// A linearizable read of an index that no list reaches. Its timeout lets a learner name the
/// missing acceptors before this node gives up.
const EMPTY_READ: &str = "/get-values?limit=1&from=9000000000000000000&timeout_ms=350";

/// The header with the name of the learner that served a read.
const SERVED_BY: HeaderName = HeaderName::from_static("paxos-served-by");

/// What the learners returned when none of them gave a final answer.
pub(in crate::node) struct Unanswered<T> {
    /// The last answer that was not final, if any.
    pub(in crate::node) last: Option<T>,
    /// Learner addresses where a node of another cluster answered, in words.
    strangers: Vec<String>,
}

impl App {
    /// Forwards a read to the learners until one answers.
    pub(in crate::node) async fn read(&self, request: Request<Incoming>) -> Answer {
        let query = Query::of(request.uri());
        let timeout = timeout_of(query, self.shared.config().client.timeout_ms)?;
        let slow = match short_reading(query) {
            None => None,
            Some(reading) => match self.read_over_link(reading, timeout).await {
                Ok(response) => return Ok(response),
                Err(slow) => slow,
            },
        };
        let path = request
            .uri()
            .query()
            .map_or_else(|| "/get-values".to_owned(), |query| format!("/get-values?{query}"));
        Box::pin(self.forwarded(slow, &path, query, timeout)).await
    }

    /// Forwards a read of keys to the learners until one answers. They have the same paths.
    pub(in crate::node) async fn read_keys(&self, request: &Request<Incoming>) -> Answer {
        let query = Query::of(request.uri());
        let timeout = timeout_of(query, self.shared.config().client.timeout_ms)?;
        let slow = match self.read_key_over_link(key_in(request.uri()), query, timeout).await {
            Ok(response) => return Ok(response),
            Err(slow) => slow,
        };
        let path = request.uri().path_and_query().map_or("/keys", |path| path.as_str());
        Box::pin(self.forwarded(slow, path, query, timeout)).await
    }

    /// The answer of the first learner that has a final one.
    async fn forwarded(
        &self,
        slow: Option<LearnerId>,
        path: &str,
        query: Query<'_>,
        timeout: Duration,
    ) -> Answer {
        let names = self.clone();
        let asked = self.ask_learners(
            slow,
            |http, learner, address| {
                let (path, name) = (path.to_owned(), names.name_of(learner.node()));
                async move {
                    let ask = Request::new(Full::default());
                    let response = http.proxy(&address, &path, ask, timeout + RETRY).await?;
                    Ok(served_by(name, response))
                }
            },
            // With these answers, another learner is asked: it may have room, be further ahead, or
            // have deleted less.
            |response| {
                !matches!(
                    response.status(),
                    StatusCode::SERVICE_UNAVAILABLE
                        | StatusCode::TOO_MANY_REQUESTS
                        | StatusCode::GONE
                )
            },
        );
        let is_linearizable = is_linearizable(query).unwrap_or(false);
        Ok(match self.unless_without_quorum(is_linearizable, timeout, asked).await? {
            Ok(response) | Err(Unanswered { last: Some(response), .. }) => response,
            Err(Unanswered { last: None, strangers }) if strangers.is_empty() => no_learners(),
            Err(Unanswered { last: None, strangers }) => only_strangers(&strangers),
        })
    }

    /// Waits for `read`. A linearizable one with a long `timeout` gives up early on a node that is
    /// cut off, so that the caller can go to another node.
    ///
    /// # Errors
    /// 503 if it gives up.
    pub(super) async fn unless_without_quorum<T>(
        &self,
        is_linearizable: bool,
        timeout: Duration,
        read: impl Future<Output = T>,
    ) -> Result<T, Problem> {
        let without_quorum = async {
            loop {
                self.shared.until_cut_off().await;
                if let Err(problem) = Box::pin(self.probe_quorum()).await {
                    return problem;
                }
                sleep(RETRY).await;
            }
        };
        tokio::select! {
            biased;
            result = read => Ok(result),
            problem = without_quorum, if is_linearizable && timeout > RETRY => Err(problem),
        }
    }

    /// Makes an empty linearizable read on a node that is cut off. Reads need no proposer, and some
    /// take long for good reasons, so only this shows that waiting is of no use.
    async fn probe_quorum(&self) -> Result<(), Problem> {
        let quorum = OnceLock::new();
        let is_served = |reply: &Reply| {
            let body: Option<Value> = serde_json::from_slice(&reply.body).ok();
            if let Some(told) = body.as_ref().and_then(|body| body.get("quorum")) {
                quorum.get_or_init(|| told.clone());
            }
            reply.status == StatusCode::OK
        };
        let probe = self.ask_learners(
            None,
            |http, _, address| async move { http.get(&address, EMPTY_READ, RETRY).await },
            is_served,
        );
        match (self.shared.unless_cut_off(probe).await, quorum.get()) {
            // If the learners refuse for another reason, the read itself gets that reason.
            (Some(Ok(_)), _) | (Some(Err(_)), None) => Ok(()),
            (Some(Err(_)) | None, quorum) => {
                let problem = Problem::unavailable("The read was not served in time", RETRY)
                    .detail("this node is cut off from the leader and from a quorum of acceptors")
                    .hint("read through another node, or start the missing acceptors");
                Err(quorum.into_iter().fold(problem, |it, told| it.member("quorum", told.clone())))
            }
        }
    }

    /// Reads a few values over the link to the nearest learner, if it can answer that way, and
    /// soon.
    ///
    /// # Errors
    /// When the read must use HTTP. Contains the learner if it should be asked last.
    async fn read_over_link(
        &self,
        reading: Reading,
        timeout: Duration,
    ) -> Result<Response<Body>, Option<LearnerId>> {
        let learner = nearest_learner(&self.shared).ok_or(None)?;
        // The newest values are in its memory, so without them it cannot serve reads now. Older
        // ones are on its disk, which it reads for HTTP only.
        let is_newest = reading.from.is_none();
        match self.ask_over_link(learner, Subject::Values(reading), timeout).await {
            Ok(Some(body)) => {
                Ok(served_by(self.name_of(learner.node()), json_bytes(StatusCode::OK, body)))
            }
            Ok(None) if is_newest => Err(Some(learner)),
            Ok(None) => Err(None),
            Err(slow) => Err(slow),
        }
    }

    /// Reads one key in the same way. Lists, wrong options and refusals are left to HTTP: the
    /// learner explains them there, and another learner may have what this one lacks.
    async fn read_key_over_link(
        &self,
        key: Bytes,
        query: Query<'_>,
        timeout: Duration,
    ) -> Result<Response<Body>, Option<LearnerId>> {
        let (Ok(linearizable), Ok(range), false) =
            (is_linearizable(query), range_of(key.clone(), query), key.is_empty())
        else {
            return Err(None);
        };
        let lookup = Lookup::Range(range).to_bytes();
        let (learner, found) = self.look_up_over_link(lookup, linearizable, timeout).await?;
        let Ok(LookupResult { content: LookupContent::Range(found), .. }) =
            LookupResult::decode(found)
        else {
            return Err(None);
        };
        let response = one(&key, &found).unwrap_or_else(Problem::into_response);
        Ok(served_by(self.name_of(learner.node()), response))
    }

    /// Sends an encoded lookup over the link to the nearest learner. Returns that learner and its
    /// answer, or the error of [`App::read_over_link`].
    pub(super) async fn look_up_over_link(
        &self,
        lookup: Bytes,
        linearizable: bool,
        timeout: Duration,
    ) -> Result<(LearnerId, Bytes), Option<LearnerId>> {
        let learner = nearest_learner(&self.shared).ok_or(None)?;
        if self.shared.peers.is_too_old(learner.node(), || FormatVersion::MANY_KEYS) {
            return Err(None);
        }
        let subject = Subject::Keys { linearizable, lookup };
        Ok((learner, self.ask_over_link(learner, subject, timeout).await?.ok_or(None)?))
    }

    /// Asks `learner` over its link. Returns `None` if it answers only over HTTP.
    ///
    /// # Errors
    /// When the answer takes long. Contains the learner if it should be asked last.
    async fn ask_over_link(
        &self,
        learner: LearnerId,
        subject: Subject,
        timeout: Duration,
    ) -> Result<Option<Bytes>, Option<LearnerId>> {
        let gateway = self.roles.gateway.as_ref().ok_or(None)?;
        let asked = gateway.ask(|reply| Call::Read(learner, subject, reply));
        match tokio::time::timeout(HEDGE.min(timeout / 2), asked).await {
            Ok(answer) => Ok(answer.flatten()),
            Err(_) => Err(Some(learner)),
        }
    }

    /// Asks the learners one after the other; the next one as soon as an answer takes too long.
    /// Reachable learners come first, and `slow` is the last of these. Returns the first answer
    /// that `is_final`.
    ///
    /// # Errors
    /// When no answer was final.
    pub(in crate::node) async fn ask_learners<T, F>(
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
                        let name = self.name_of(learner.node());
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
}

/// Adds the header that names the learner.
fn served_by(name: String, mut response: Response<Body>) -> Response<Body> {
    if let Ok(name) = HeaderValue::try_from(name) {
        response.headers_mut().insert(SERVED_BY, name);
    }
    response
}

/// The answer to a read when nodes of another cluster answered at the learners' addresses.
fn only_strangers(strangers: &[String]) -> Response<Body> {
    Problem::unavailable("No learners available", RETRY)
        .detail(strangers.join("; "))
        .hint("correct the addresses of the learners in this node's configuration")
        .into_response()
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

/// The learners in the order to ask them: reachable ones first, and `slow` as the last of these.
pub(in crate::node) fn learners(
    shared: &Shared,
    slow: Option<LearnerId>,
) -> Vec<(LearnerId, Address)> {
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

/// The read that a query asks for, if the query is valid and short enough for a link.
fn short_reading(query: Query<'_>) -> Option<Reading> {
    let linearizable = is_linearizable(query).ok()?;
    let limit = query.parse("limit").ok()??;
    let after = Index::new(query.parse("after").ok()?.unwrap_or(0));
    let from = query.parse("from").ok()?.map(Index::new);
    let reading = Reading { linearizable, after, from, limit };
    (1..=SHORT_VALUES_MAX).contains(&limit).then_some(reading)
}
