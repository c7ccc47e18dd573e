//! Finds a learner that serves a read, by carrying out the steps of the core's [`Search`].

use std::future::pending;
use std::sync::OnceLock;

use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use hyper::StatusCode;
use paxosd_core::reads::{Attempt, Candidate, PROBE_INTERVAL, Read, Reply, Route, Search, Step};
use paxosd_core::types::{LearnerId, Revision, Role};
use paxosd_http::{Address, ClientError};
use serde_json::Value;
use tokio::time::sleep_until;

use super::CallError;
use crate::peers::learners::learners_in_read_order;
use crate::{Break, Shared};

/// The request that tests whether a learner can reach a quorum. It is a linearizable read from an
/// index too high to exist, so it returns no values. Its timeout is short, so that the learner
/// reports the missing acceptors before this node gives up.
const QUORUM_PROBE_PATH: &str = "/get-values?limit=1&from=9000000000000000000&timeout_ms=350";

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

/// Tries learners until one gives an acceptable result. The core's [`Search`] chooses each learner
/// and how to reach it, and `attempt` performs the read.
///
/// HTTP attempts run concurrently, so that a second learner can be tried while the first is slow.
pub(super) async fn search_learners<T, R, F: Future<Output = AttemptResult<T, R>>>(
    shared: &Shared,
    read: Read,
    attempt: impl Fn(Attempt) -> F,
) -> Result<T, SearchFailure<R>> {
    let mut now = shared.clock.now();
    let mut search = Search::new(now, read, learners_in_read_order(shared));
    let mut last = None;
    let mut foreign_nodes = Vec::new();
    let quorum = OnceLock::new();
    let mut running = None::<FuturesUnordered<_>>;
    let mut probe = None;
    let fatal_break = if read.is_patient { Break::Long } else { Break::Short };
    let error = loop {
        let is_cut_off = shared.is_in_break(fatal_break);
        let ended = match search.step(now, is_cut_off) {
            Step::Ask(asked) if asked.route != Route::Http => Some((asked, attempt(asked).await)),
            Step::Ask(asked) => {
                let tried = attempt(asked);
                running.get_or_insert_default().push(async move { (asked, tried.await) });
                None
            }
            Step::Probe => {
                probe = Some(lacks_quorum(shared, &quorum));
                None
            }
            Step::Wait(until) => tokio::select! {
                biased;
                Some(ended) = running.get_or_insert_default().next() => Some(ended),
                lacks_quorum = await_if_some(probe.as_mut()) => {
                    probe = None;
                    search.on_probe(shared.clock.now(), lacks_quorum);
                    None
                }
                () = await_if_some(until.map(|at| sleep_until(shared.clock.to_tokio(at)))) => None,
                () = shared.until_break(fatal_break), if !is_cut_off => None,
            },
            Step::Unanswered => break None,
            Step::Lagging => {
                break Some(CallError::LookupFailed(Some(ALL_LEARNERS_LAG_MESSAGE.to_owned())));
            }
            Step::CutOff => break Some(CallError::CutOff(quorum.get().cloned())),
        };
        now = shared.clock.now();
        let Some((asked, tried)) = ended else { continue };
        let (reply, result) = match tried {
            Ok((result, revision)) => (Reply::Served(revision), Some(result)),
            Err(AttemptError::Declined(refusal)) => {
                last = refusal.or(last);
                (Reply::Declined, None)
            }
            Err(AttemptError::Lags(revision)) => (Reply::Served(Some(revision)), None),
            Err(AttemptError::Failed) => (Reply::Failed, None),
            Err(AttemptError::ForeignNode(error)) => {
                foreign_nodes.push(format!("{} at {error}", shared.name_of(asked.learner.node())));
                (Reply::Failed, None)
            }
        };
        if search.on_reply(now, asked, reply)
            && let Some(result) = result
        {
            return Ok(result);
        }
    };
    Err(SearchFailure { error, last_refusal: last, foreign_nodes, slow_learner: search.slow() })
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
    let ids = learners_in_read_order(shared).into_iter().map(Candidate::id);
    ids.filter_map(|id| Some((id, address_of::<()>(shared, id).ok()?))).collect()
}

/// Makes a linearizable read that returns no values, to test whether the learners reach a quorum of
/// acceptors. Returns `true` if they do not. Stores a learner's report of the missing acceptors in
/// `quorum`.
fn lacks_quorum<'a>(shared: &'a Shared, quorum: &'a OnceLock<Value>) -> BoxFuture<'a, bool> {
    Box::pin(async move {
        let reported = &OnceLock::new();
        let probe = move |Attempt { learner, timeout, .. }| async move {
            let reply =
                shared.http.get(&address_of(shared, learner)?, QUORUM_PROBE_PATH, timeout).await?;
            let body: Value = serde_json::from_slice(&reply.body).unwrap_or_default();
            if let Some(state) = body.get("quorum") {
                reported.get_or_init(|| quorum.get_or_init(|| state.clone()));
            }
            accept_if_final(reply.status == StatusCode::OK, ())
        };
        let read = Read::new(&[Route::Http], false, PROBE_INTERVAL);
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
