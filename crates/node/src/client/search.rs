//! Finds a learner that serves a read, by carrying out the steps of the core's [`Search`].

use std::future::pending;
use std::pin::pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use hyper::StatusCode;
use paxosd_core::reads::{Attempt, Candidate, Read, Reply, Route, Search, Step};
use paxosd_core::types::{Instant, LearnerId, Revision, Role};
use paxosd_http::{Address, ClientError};
use serde_json::Value;
use tokio::time::{sleep_until, timeout_at};

use super::CallError;
use crate::peers::learners::learners_in_read_order;
use crate::{Break, Shared};

/// The request that tests whether a learner can reach a quorum. It is a linearizable read from an
/// index too high to exist, so it returns no values.
const QUORUM_PROBE_PATH: &str = "/get-values?limit=1&from=9000000000000000000";

/// The error text for a read if every responding learner is behind this node's confirmed writes.
const ALL_LEARNERS_LAG_MESSAGE: &str =
    "no learner that answers has the writes that this node has confirmed";

/// The outcome of one attempt to read from a learner: either the result and its revision (if it has
/// one), or why there is no result.
pub(super) type AttemptResult<T, R> = Result<(T, Option<Revision>), AttemptError<R>>;

/// Why an attempt to read from one learner has produced no result.
pub(super) enum AttemptError<R> {
    /// The learner does not serve this read over the chosen transport (link, in-process or HTTP).
    /// The value is its refusal, if it sent one.
    Declined(Option<R>),
    /// The learner was slow, or has failed.
    Failed,
    /// The learner is only at this revision, below the minimum that the read requires.
    Lags(Revision),
    /// The node that responded at the learner's address belongs to another cluster.
    ForeignNode(String),
}

impl<R> From<ClientError> for AttemptError<R> {
    fn from(error: ClientError) -> Self {
        let is_foreign = matches!(error, ClientError::OtherCluster { .. });
        if is_foreign { Self::ForeignNode(error.to_string()) } else { Self::Failed }
    }
}

/// What is known when no learner has served the read.
pub(super) struct SearchFailure<R> {
    /// The error that ended the search for a learner early, if there was one.
    pub(super) error: Option<CallError>,
    /// The response of the last learner that declined the read, if any sent one.
    pub(super) last_refusal: Option<R>,
    /// Descriptions of the learner addresses at which a node of another cluster responded.
    pub(super) foreign_nodes: Vec<String>,
    /// A learner that was slow or has failed.
    pub(super) slow_learner: Option<LearnerId>,
}

impl<R> SearchFailure<R> {
    const fn new() -> Self {
        Self { error: None, last_refusal: None, foreign_nodes: Vec::new(), slow_learner: None }
    }

    /// Keeps what the end of the attempt `asked` says about a failure. Returns the reply for the
    /// [`Search`], and the result if there is one.
    fn record<T>(
        &mut self,
        shared: &Shared,
        asked: Attempt,
        tried: AttemptResult<T, R>,
    ) -> (Reply, Option<T>) {
        match tried {
            Ok((result, revision)) => (Reply::Served(revision), Some(result)),
            Err(AttemptError::Declined(refusal)) => {
                self.last_refusal = refusal.or(self.last_refusal.take());
                (Reply::Declined, None)
            }
            Err(AttemptError::Lags(revision)) => (Reply::Served(Some(revision)), None),
            Err(AttemptError::Failed) => (Reply::Failed, None),
            Err(AttemptError::ForeignNode(error)) => {
                let name = shared.name_of(asked.learner.node());
                self.foreign_nodes.push(format!("{name} at {error}"));
                (Reply::Failed, None)
            }
        }
    }
}

/// The signal with which an attempt at the learner of this process says that the learner is ready.
/// The attempt then only computes its result. That can take long, but no other learner would be
/// faster, so no further attempt begins.
#[derive(Debug, Default)]
pub(super) struct LocalReadiness(AtomicBool);

impl LocalReadiness {
    pub(super) fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    fn clear(&self) {
        self.0.store(false, Ordering::Relaxed);
    }

    fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Tries learners until one gives an acceptable result. The core's [`Search`] chooses each learner
/// and how to reach it, and `attempt` performs the read.
///
/// Attempts run concurrently, so that a second learner can be tried while the first is slow.
pub(super) fn search_learners<T, R, F: Future<Output = AttemptResult<T, R>>>(
    shared: &Shared,
    read: Read,
    attempt: impl Fn(Attempt) -> F,
) -> impl Future<Output = Result<T, SearchFailure<R>>> {
    search_local_and_other_learners(shared, read, None, attempt)
}

/// Like [`search_learners`], for a read that may take [`Route::Local`].
pub(super) async fn search_local_and_other_learners<
    T,
    R,
    F: Future<Output = AttemptResult<T, R>>,
>(
    shared: &Shared,
    read: Read,
    local_readiness: Option<&LocalReadiness>,
    attempt: impl Fn(Attempt) -> F,
) -> Result<T, SearchFailure<R>> {
    let began_at = shared.clock.now();
    let mut now = began_at;
    let mut search = Search::new(now, read, learners_in_read_order(shared, read.is_linearizable));
    search.set_hedge_delay(shared.read_times.hedge_delay(read.is_linearizable));
    let mut failure = SearchFailure::new();
    let quorum = OnceLock::new();
    // The attempt over a link or within this process stays on the stack, because most reads need
    // nothing else.
    let mut direct = pin!(None);
    let mut direct_asked = None;
    let mut over_http = None::<FuturesUnordered<_>>;
    let mut probe = None;
    let fatal_break = if read.is_patient { Break::Long } else { Break::Short };
    let error = loop {
        let is_cut_off = shared.is_in_break(fatal_break);
        let is_computing =
            direct_asked.is_some() && local_readiness.is_some_and(LocalReadiness::is_set);
        let ended = match (!is_computing).then(|| search.step(now, is_cut_off)) {
            None => Some((direct_asked, await_if_some(direct.as_mut().as_pin_mut()).await)),
            Some(Step::Ask(asked)) if asked.route == Route::Http => {
                let tried = attempt(asked);
                over_http.get_or_insert_default().push(async move { (Some(asked), tried.await) });
                None
            }
            Some(Step::Ask(asked)) => {
                direct.set(Some(attempt(asked)));
                direct_asked = Some(asked);
                let until = search.direct_attempt_overdue_at().filter(|_| over_http.is_none());
                let Some((until, tried)) = until.zip(direct.as_mut().as_pin_mut()) else {
                    continue;
                };
                let tried = timeout_at(shared.clock.to_tokio(until), tried).await;
                tried.ok().map(|tried| (direct_asked, tried))
            }
            Some(Step::Probe) => {
                probe = Some(lacks_quorum(shared, &quorum));
                None
            }
            // This wait is boxed, so that it does not enlarge the future of every short read.
            Some(Step::Wait(until)) => {
                Box::pin(async {
                    let running = direct.as_mut().as_pin_mut();
                    let timer = until.map(|at| sleep_until(shared.clock.to_tokio(at)));
                    tokio::select! {
                        biased;
                        tried = await_if_some(running) => Some((direct_asked, tried)),
                        Some(ended) = over_http.get_or_insert_default().next() => Some(ended),
                        lacks_quorum = await_if_some(probe.as_mut()) => {
                            probe = None;
                            search.on_probe(shared.clock.now(), lacks_quorum);
                            None
                        }
                        () = await_if_some(timer) => None,
                        () = shared.until_break(fatal_break), if !is_cut_off => None,
                    }
                })
                .await
            }
            Some(Step::Unanswered) => break None,
            Some(Step::Lagging) => {
                break Some(CallError::LookupFailed(Some(ALL_LEARNERS_LAG_MESSAGE.to_owned())));
            }
            Some(Step::CutOff) => break Some(CallError::CutOff(quorum.get().cloned())),
        };
        now = shared.clock.now();
        let Some((Some(asked), tried)) = ended else { continue };
        if asked.route != Route::Http {
            direct.set(None);
            direct_asked = None;
            local_readiness.inspect(|readiness| readiness.clear());
        }
        let (reply, result) = failure.record(shared, asked, tried);
        if search.on_reply(now, asked, reply)
            && let Some(result) = result
        {
            record_served_read(shared, &read, asked, began_at, now);
            return Ok(result);
        }
    };
    Err(SearchFailure { error, slow_learner: search.slow(), ..failure })
}

/// Reports the time of a read to the node's ranking of the learners.
fn record_served_read(shared: &Shared, read: &Read, by: Attempt, began_at: Instant, now: Instant) {
    let measured = shared.read_times.of(read.is_linearizable);
    let is_local = shared.neighbours.has(by.learner.node());
    if measured.ranking.lock().on_served(now, by.route, is_local, now.since(began_at)) {
        measured.comparison_due.notify_one();
    }
}

/// Converts a learner's HTTP `response` into the result of one read attempt. If `is_final` is set,
/// the response is accepted, and no further learner is tried. Otherwise the learner counts as
/// having declined the read, and the next one is tried.
pub(super) fn accept_if_final<T>(is_final: bool, response: T) -> AttemptResult<T, T> {
    if is_final { Ok((response, None)) } else { Err(AttemptError::Declined(Some(response))) }
}

/// Where to call `learner` over HTTP.
pub(super) fn address_of<R>(
    shared: &Shared,
    learner: LearnerId,
) -> Result<Address, AttemptError<R>> {
    let known = shared.peers.known();
    let peer = known.with_role(Role::Learner).find(|peer| peer.id == learner.node());
    peer.map(|peer| peer.address.clone()).ok_or(AttemptError::Failed)
}

/// Returns the learners with their addresses, in the order in which to try them.
pub(super) fn learners_with_addresses(shared: &Shared) -> Vec<(LearnerId, Address)> {
    let ids = learners_in_read_order(shared, true).into_iter().map(Candidate::id);
    ids.filter_map(|id| Some((id, address_of::<()>(shared, id).ok()?))).collect()
}

/// Makes a linearizable read that returns no values, to test whether the learners reach a quorum of
/// acceptors. Returns `true` if they do not. Stores a learner's report of the missing acceptors in
/// `quorum`.
fn lacks_quorum<'a>(shared: &'a Shared, quorum: &'a OnceLock<Value>) -> BoxFuture<'a, bool> {
    Box::pin(async move {
        let reported = &OnceLock::new();
        // The search gives up after two hedge delays. The learner's timeout is shorter, so that it
        // reports the missing acceptors before then.
        let delay = shared.read_times.hedge_delay(true);
        let path = &format!("{QUORUM_PROBE_PATH}&timeout_ms={}", (delay * 7 / 5).as_millis());
        let probe = move |Attempt { learner, timeout, .. }| async move {
            let reply = shared.http.get(&address_of(shared, learner)?, path, timeout).await?;
            let body: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
            if let Some(state) = body.get("quorum") {
                reported.get_or_init(|| quorum.get_or_init(|| state.clone()));
            }
            accept_if_final(reply.status == StatusCode::OK, ())
        };
        let read = Read::new(&[Route::Http], false, delay * 4);
        search_learners(shared, read, probe).await.is_err() && reported.get().is_some()
    })
}

/// Awaits `future`, or waits forever if there is none.
async fn await_if_some<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => pending().await,
    }
}
