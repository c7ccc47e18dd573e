//! Asks the nodes until one does what is asked.
//!
//! A `call` that is safe to repeat goes to one node after the other, in `turns`, and the first
//! `answer` counts. `once` makes writes of keys safe to repeat. Any other write goes only to a node
//! that has just shown that it works. If no node serves the call, `failures` says why.

mod answer;
mod call;
mod failures;
mod once;
mod turns;

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::de::DeserializeOwned;
use tokio::time::Instant;

pub use self::answer::Answer;
pub use self::call::{Call, Effect};
use self::failures::Failures;
pub use self::turns::Turns;
use crate::{Client, Error, ErrorKind, Outcome, Response, Result};

/// Finds out whether a node reaches a quorum. A caller with prefixes may ask for a lease too.
const PROBE: &str = "/leases/1";

/// For this long after a node has applied a write, the next write needs no probe.
const PROVEN_FOR: Duration = Duration::from_millis(100);

/// The node that is asked first: the one that answered last.
#[derive(Debug, Default)]
pub(crate) struct Preferred(Mutex<Choice>);

#[derive(Debug, Default, Clone, Copy)]
struct Choice {
    node: usize,
    wrote_at: Option<Instant>,
    /// Whether any node has ever answered.
    has_answered: bool,
    support: once::Support,
    /// How long calls have waited before their callers dropped them, since the last answer.
    waited: Duration,
}

impl Preferred {
    fn choice(&self) -> MutexGuard<'_, Choice> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn on_answer(&self, node: usize, effect: Effect) {
        let mut choice = self.choice();
        (choice.has_answered, choice.waited) = (true, Duration::ZERO);
        if choice.node != node || effect == Effect::Write {
            *choice =
                Choice { node, wrote_at: (effect == Effect::Write).then(Instant::now), ..*choice };
        }
    }

    fn proven(&self) -> Option<usize> {
        let Choice { node, wrote_at, .. } = *self.choice();
        wrote_at.filter(|at| at.elapsed() < PROVEN_FOR).map(|_| node)
    }
}

#[doc(hidden)]
impl Client {
    /// Sends `call`, and decodes the response.
    pub async fn call<T: DeserializeOwned>(&self, call: Call) -> Result<Response<T>> {
        let outcome =
            if call.effect == Effect::None { Outcome::NotApplied } else { Outcome::Unknown };
        Response::decode(self.ask(&call).await?.body).map_err(|it| it.with_outcome(outcome))
    }

    /// Sends `call` to the next node while its effect allows that. A refusal is final.
    pub async fn ask(&self, call: &Call) -> Result<Answer> {
        let answer = match call.effect {
            Effect::None | Effect::Idempotent => self.hedged(call).await,
            Effect::Write => Box::pin(self.at_most_once(call)).await,
        };
        answer.inspect(|answer| self.preferred.on_answer(answer.node, call.effect))
    }

    /// All nodes, for a caller that judges their responses itself.
    pub fn turns(&self) -> Turns<'_> {
        Turns::new(self, self.order(), self.timeout)
    }
}

impl Client {
    pub(crate) fn preferred_node(&self) -> usize {
        self.preferred.choice().node
    }

    /// A clone whose choice of a node other calls do not change.
    pub(crate) fn with_own_choice(&self) -> Self {
        let preferred = Preferred(Mutex::new(*self.preferred.choice()));
        Self { preferred: preferred.into(), ..self.clone() }
    }

    /// Whether a reader should wait until `error` passes. A CA that has never worked is wrong, and
    /// without a listener nobody would hear of it.
    pub(crate) fn outwaits(&self, error: &Error) -> bool {
        let is_unnoticed = self.listener.is_none() && !self.preferred.choice().has_answered;
        error.is_temporary() && !(is_unnoticed && error.kind() == ErrorKind::Certificate)
    }

    /// From now on, does not ask `node` first.
    pub(crate) fn avoid(&self, node: usize) {
        let mut choice = self.preferred.choice();
        if choice.node == node {
            *choice = Choice { node: (node + 1) % self.nodes.len(), wrote_at: None, ..*choice };
        }
    }

    /// Whether `node` answers and reaches a quorum.
    pub(crate) async fn probe(&self, node: usize, left: Duration) -> bool {
        failed_probe(self.attempt(node, &Call::get(PROBE), left).await).is_none()
    }

    fn order(&self) -> VecDeque<usize> {
        let first = self.preferred_node();
        (first..self.nodes.len()).chain(0..first).collect()
    }

    async fn attempt(&self, node: usize, call: &Call, left: Duration) -> Result<Answer> {
        let transport = self.nodes.get(node).expect("positions come from this list");
        answer::attempt(node, transport.as_ref(), call, left).await
    }

    async fn hedged(&self, call: &Call) -> Result<Answer> {
        let (mut turns, mut failures) = (self.turns(), Failures::default());
        while let Some((_, answer)) = turns.next(call).await {
            let Err(error) = answer else { return answer };
            if !failures.add(error) {
                // Of a write, the caller must hear whether the open attempts may be applied.
                if call.effect == Effect::None {
                    break;
                }
                turns.stop();
            }
        }
        Err(failures.sum_up())
    }

    async fn at_most_once(&self, call: &Call) -> Result<Answer> {
        let deadline = Instant::now() + self.timeout;
        let left = || deadline.saturating_duration_since(Instant::now());
        let (mut rest, mut failures) = (self.order(), Failures::default());
        let mut known = if rest.len() == 1 { Some(0) } else { self.preferred.proven() };
        while !rest.is_empty() {
            let chosen = match known.take() {
                Some(node) => Ok(node),
                None => self.choose(rest.clone(), left()).await,
            };
            let Ok(node) = chosen.map_err(|probes| failures.add_probes(probes)) else { break };
            rest.rotate_left(rest.iter().take_while(|slower| **slower != node).count());
            rest.pop_front();
            let answer = self.attempt(node, call, left()).await;
            let Err(error) = answer else { return answer };
            if error.is_temporary() {
                self.avoid(node);
            }
            let may_be_applied = error.outcome() != Outcome::NotApplied;
            if !failures.add(error) || may_be_applied || left().is_zero() {
                break;
            }
        }
        Err(failures.sum_up())
    }

    /// Finds one of `nodes` that neither hangs nor is cut off.
    async fn choose(&self, nodes: VecDeque<usize>, left: Duration) -> Result<usize, Failures> {
        let (mut turns, began) = (Turns::new(self, nodes, left), Instant::now());
        let (mut failures, mut answered) = (Failures::default(), None);
        while let Some((node, answer)) = turns.next(&Call::get(PROBE)).await {
            let Some(error) = failed_probe(answer) else { return Ok(node) };
            answered = answered.or(error.problem().map(|_| node));
            failures.add(error);
        }
        // A node that cannot read yet, as just after its start, may still write in time.
        answered.filter(|_| left.saturating_sub(began.elapsed()) > self.timeout / 2).ok_or(failures)
    }
}

/// A refusal is no failure: the lease need not exist, the token may lack the right to read, and a
/// proposer has no leases.
fn failed_probe(answer: Result<Answer>) -> Option<Error> {
    answer.err().filter(|it| it.problem().is_none_or(|it| it.http_status.is_server_error()))
}
