//! Takes a call that changes the table of machines to the leader.
//!
//! The leader can change while the call runs. It always does if the call removes the leader's own
//! machine. So the call is repeated at each next leader, together with the fact that an earlier
//! leader may have carried it out already.

use std::task::Poll;
use std::time::Duration;

use super::{Context, Effect, RequestId};
use crate::paxos::machines::{CallRefusal, MemberCall};
use crate::paxos::proposer::Calling;
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, Instant, NodeId};

/// The pause after an attempt that has reached no leader.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// How long to keep waiting for the leader's response after the deadline. The leader has the same
/// deadline, and its response says why the call has failed.
const RESPONSE_WAIT_AFTER_DEADLINE: Duration = Duration::from_millis(500);

/// A call on its way from one coordinator to the coordinator of the leader.
#[derive(Debug, Clone)]
pub struct ForwardedCall {
    /// What to change.
    pub call: MemberCall,
    /// Whether an earlier leader may already have proposed the change.
    pub has_begun: bool,
    /// How long the leader may take.
    pub timeout: Duration,
}

/// How a call has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CallOutcome {
    /// The epoch after the call, or why the call was refused. `Ok(None)` means that the call has
    /// changed nothing, and that the cluster has no table of machines yet.
    pub result: Result<Option<Epoch>, CallRefusal>,
    /// Whether a leader may have proposed the change.
    pub has_begun: bool,
}

/// Identifies one attempt to send a call to the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AttemptId {
    /// The call to which the attempt belongs.
    pub request: RequestId,
    number: u64,
}

/// The progress of one call that this coordinator forwards.
#[derive(Debug)]
pub(super) struct Forwarding {
    call: MemberCall,
    deadline: Instant,
    /// Whether any leader may have proposed the change.
    has_begun: bool,
    /// The number of the newest attempt. Responses to earlier attempts are ignored.
    attempt_number: u64,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// The next attempt begins at this time, or as soon as there is a leader after it.
    Pausing { until: Instant },
    /// The newest attempt was sent to this proposer.
    Sent { leader: NodeId },
    /// A leader has decided the call.
    Decided(Result<Option<Epoch>, CallRefusal>),
}

impl CallOutcome {
    /// Returns the outcome of an attempt that no leader has decided. `has_begun` says whether a
    /// leader may have received the call.
    #[must_use]
    pub const fn undecided(has_begun: bool) -> Self {
        Self { result: Err(CallRefusal::NotLeader), has_begun }
    }

    /// Returns whether the call has failed, although the change may have happened or may still
    /// happen.
    #[must_use]
    pub const fn is_unknown(&self) -> bool {
        matches!(self.result, Err(refusal) if refusal.leaves_outcome_open(self.has_begun))
    }

    /// Takes the next step of `calling` at this node's own proposer.
    pub(super) fn poll(context: &mut Context<'_>, calling: &mut Calling) -> Poll<Self> {
        let polled = context.proposer.poll_call(context.now, calling);
        polled.map(|result| Self {
            result: result.map(|epoch| epoch.machines.is_some().then_some(epoch)),
            has_begun: calling.has_begun,
        })
    }
}

impl Forwarding {
    pub(super) fn new(call: MemberCall, deadline: Instant) -> Self {
        let stage = Stage::Pausing { until: Instant::default() };
        Self { call, deadline, has_begun: false, attempt_number: 0, stage }
    }

    /// Handles the outcome of `attempt`.
    pub(super) fn on_response(&mut self, now: Instant, attempt: AttemptId, outcome: CallOutcome) {
        if attempt.number != self.attempt_number || !matches!(self.stage, Stage::Sent { .. }) {
            return;
        }
        self.has_begun |= outcome.has_begun;
        self.stage = match outcome.result {
            Err(CallRefusal::NotLeader) => Stage::Pausing { until: now + RETRY_PAUSE },
            decided => Stage::Decided(decided),
        };
    }

    /// Sends the next attempt if one is due. Returns the outcome once the call has ended.
    pub(super) fn advance(
        &mut self,
        id: RequestId,
        context: &Context<'_>,
        out: &mut Vec<Effect>,
    ) -> Poll<CallOutcome> {
        let now = context.now;
        match &self.stage {
            Stage::Decided(result) => {
                let result = result.clone();
                return Poll::Ready(CallOutcome { result, has_begun: self.has_begun });
            }
            Stage::Sent { leader } => {
                // A leader that hangs never responds, so stop waiting once it has been replaced.
                let is_replaced = context.leader_node().is_some_and(|current| current != *leader);
                if is_replaced || now >= self.deadline + RESPONSE_WAIT_AFTER_DEADLINE {
                    self.has_begun = true;
                    self.stage = Stage::Pausing { until: now };
                }
            }
            Stage::Pausing { .. } if now >= self.deadline => {
                return Poll::Ready(CallOutcome::undecided(self.has_begun));
            }
            Stage::Pausing { until } => {
                if let Some(leader) = context.leader_node().filter(|_| now >= *until) {
                    self.send(id, leader, now, out);
                }
            }
        }
        Poll::Pending
    }

    fn send(&mut self, request: RequestId, leader: NodeId, now: Instant, out: &mut Vec<Effect>) {
        self.attempt_number += 1;
        self.stage = Stage::Sent { leader };
        let call = ForwardedCall {
            call: self.call.clone(),
            has_begun: self.has_begun && !planted(Bug::ForgetBegunCall),
            timeout: self.deadline.since(now),
        };
        let attempt = AttemptId { request, number: self.attempt_number };
        out.push(Effect::Forward { attempt, leader, call });
    }
}
