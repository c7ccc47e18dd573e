//! Replaces one phase with the next.
//!
//! Ending a phase leaves obligations behind. A leader must tell the gateways which commands may
//! still be chosen, and a proposer that will not lead soon must refuse its queued commands. So a
//! handler never replaces its own phase. It returns a [`Transition`], and this module does the
//! rest.

use std::time::Duration;

use super::{Following, Leading, Phase, PreVoting, Preparing};
use crate::paxos::epochs::epoch_announcement;
use crate::paxos::event::{Event, StepDown};
use crate::paxos::proposer::Effect;
use crate::paxos::proposer::shared::Shared;
use crate::types::planted::{Bug, planted};
use crate::types::{Ballot, Instant, Membership, Role};

/// A handler's request to end its phase.
#[derive(Debug)]
pub(crate) enum Transition {
    /// The proposer has found or formed its first epoch. Become a follower in that epoch.
    Adopt(Membership),
    /// The leader seems to be gone. Begin a pre-vote.
    StartPreVote,
    /// The pre-vote has found no leader. Begin phase 1.
    Prepare,
    /// The leader has resigned in favour of this proposer. Begin phase 1 without a pre-vote.
    /// `is_pinned` says whether an operator has chosen this proposer.
    TakeOver { is_pinned: bool },
    /// A quorum has promised. Begin phase 2.
    Lead,
    /// The pre-vote or phase 1 has failed. Follow, and wait `extra_wait` longer than usual before
    /// the next pre-vote.
    GiveUp { extra_wait: Duration },
    /// A heartbeat shows that another proposer leads with this ballot. Follow that leader.
    FollowLeader(Ballot),
    /// Stop leading, and follow.
    StepDown(StepDown),
    /// Stop leading, and try at once to lead again with a new ballot. The queue is kept.
    PrepareAgain(StepDown),
    /// This proposer has resigned as the leader. Shut down if that was requested, and otherwise
    /// follow the successor.
    Resigned,
    /// This later epoch has begun. Continue in it.
    NextEpoch(Membership),
    /// Shut down. Only for a proposer that does not lead.
    Leave,
}

impl Phase {
    /// Ends the current phase, and begins the phase that `transition` leads to.
    pub(super) fn apply_transition(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        transition: Transition,
        out: &mut Vec<Effect>,
    ) {
        match transition {
            Transition::Adopt(membership) => self.adopt_epoch(shared, now, membership, out),
            Transition::StartPreVote => *self = Self::PreVoting(PreVoting::start(shared, now, out)),
            Transition::Prepare => {
                let mut preparing = Preparing::start(shared, now, out);
                // The link to the leader has broken, so the other proposers will start their own
                // pre-votes shortly. Send heartbeats at once, so that those pre-votes find a
                // leader. Otherwise, on slow disks, one of them would succeed and interrupt this
                // phase 1.
                if shared.leadership.on_pre_vote_won() && !planted(Bug::SucceedInSilence) {
                    preparing.extend_timeout_and_send_heartbeats(shared, now, out);
                }
                *self = Self::Preparing(preparing);
            }
            Transition::TakeOver { is_pinned } => {
                shared.handover_policy.set_pinned(is_pinned);
                self.start_phase1(shared, now, out);
                if planted(Bug::HandOverWithoutPhase1) {
                    self.become_leader(shared, now, out);
                }
            }
            Transition::Lead => self.become_leader(shared, now, out),
            Transition::GiveUp { extra_wait } => {
                self.become_follower(shared, now, out);
                if let Self::Following(following) = self {
                    following.postpone_pre_vote(extra_wait);
                }
            }
            Transition::FollowLeader(ballot) => {
                let is_new_leader = Some(ballot) > shared.leadership.followed_ballot();
                // Record the new leader first, so that the refusals of the queued commands name it.
                shared.leadership.on_heartbeat(now, ballot);
                self.step_down_if_leading(shared, now, StepDown::Deposed(ballot), out);
                self.become_follower(shared, now, out);
                if is_new_leader {
                    out.push(Effect::Event(Event::Follows { ballot }));
                }
            }
            Transition::StepDown(cause) => {
                self.step_down_if_leading(shared, now, cause, out);
                self.become_follower(shared, now, out);
            }
            Transition::PrepareAgain(cause) => {
                self.step_down_if_leading(shared, now, cause, out);
                self.run_for_leader_again(shared, now, out);
            }
            Transition::Resigned => {
                self.step_down_if_leading(shared, now, StepDown::Resigned, out);
                shared.refuse_queued(now, out);
                if shared.is_shutting_down {
                    self.shut_down(out);
                } else if planted(Bug::RestAfterHandOver) {
                    *self = Self::Left;
                } else {
                    *self = Self::Following(Following::awaiting_election(shared, now));
                }
            }
            Transition::NextEpoch(membership) => self.enter_epoch(shared, now, membership, out),
            Transition::Leave => {
                shared.refuse_queued(now, out);
                self.shut_down(out);
            }
        }
        if matches!(self, Self::Following(_)) {
            // An operator's choice of this proposer lasts only until another one may be elected.
            shared.handover_policy.set_pinned(false);
        }
    }

    /// If this proposer leads, emits the event for the end of its leadership, and notifies the
    /// gateways. The caller must then set the next phase.
    fn step_down_if_leading(
        &self,
        shared: &mut Shared,
        now: Instant,
        cause: StepDown,
        out: &mut Vec<Effect>,
    ) {
        if let Self::Leading(leading) = self {
            leading.on_step_down(shared, now, cause, out);
        }
    }

    /// Becomes a follower. Refuses the queued commands, because this proposer will not propose
    /// them.
    fn become_follower(&mut self, shared: &mut Shared, now: Instant, out: &mut Vec<Effect>) {
        shared.refuse_queued(now, out);
        if shared.is_shutting_down {
            // The leader was replaced while it was shutting down, so there is nothing to hand over.
            self.shut_down(out);
        } else {
            *self = Self::Following(Following::new(shared, now));
        }
    }

    /// Lets a leader that has just stepped down begin a pre-vote. It may have been replaced without
    /// knowing it, for example while it was stalled, and phase 1 would depose its successor.
    fn run_for_leader_again(&mut self, shared: &mut Shared, now: Instant, out: &mut Vec<Effect>) {
        if planted(Bug::PrepareWithoutPreVote) {
            return self.start_phase1(shared, now, out);
        }
        if let Self::Leading(leading) = self {
            // Otherwise the acceptors would take this proposer's own heartbeats for a live leader.
            leading.resign_at_acceptors(shared, out);
        }
        *self = Self::PreVoting(PreVoting::start(shared, now, out));
    }

    fn start_phase1(&mut self, shared: &mut Shared, now: Instant, out: &mut Vec<Effect>) {
        *self = Self::Preparing(Preparing::start(shared, now, out));
    }

    fn become_leader(&mut self, shared: &mut Shared, now: Instant, out: &mut Vec<Effect>) {
        let Self::Preparing(preparing) = std::mem::replace(self, Self::Left) else {
            unreachable!("only a proposer in phase 1 becomes leader")
        };
        let (election, next_epoch) = preparing.finish(shared, now, out);
        let mut leading = Leading::start(shared, now, election);
        if next_epoch.is_none() {
            leading.send_heartbeats(shared, now, out);
        }
        *self = Self::Leading(leading);
        // Phase 1 may have found that the command which ends this epoch is already chosen.
        if let Some(next) =
            next_epoch.and_then(|epoch| shared.cluster.membership_if_later_epoch(epoch))
        {
            self.enter_epoch(shared, now, next, out);
        }
    }

    /// Enters the final phase `Left`, and reports that the proposer has stopped.
    fn shut_down(&mut self, out: &mut Vec<Effect>) {
        *self = Self::Left;
        out.push(Effect::Left);
    }

    /// Ends the phase `Forming`, and becomes a follower in the first epoch that this proposer
    /// knows.
    fn adopt_epoch(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        membership: Membership,
        out: &mut Vec<Effect>,
    ) {
        let following = Self::Following(Following::after_formation(shared, now));
        let Self::Forming(formation) = std::mem::replace(self, following) else {
            unreachable!("an epoch is adopted once, while forming")
        };
        shared.set_epoch(now, membership, out);
        // Acceptors may have reported their data directories before the epoch was known. Check
        // those reports against the epoch now.
        for identity in formation.identities() {
            if let Some(later) = shared.reconcile_acceptor_identity(now, identity, out) {
                self.enter_epoch(shared, now, later, out);
            }
        }
    }

    /// Leaves the current epoch for the later epoch `next`. A leader announces that epoch, and
    /// tries to lead in it at once with the commands in its queue. Any other proposer follows.
    fn enter_epoch(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        next: Membership,
        out: &mut Vec<Effect>,
    ) {
        if matches!(self, Self::Left) {
            // A late message must not revive a proposer that has shut down.
            return;
        }
        let previous = shared.cluster.membership().clone();
        assert!(previous.id().number < next.id().number, "epochs only advance");
        // If a higher ballot has ended the previous epoch, this leader was replaced before that.
        let ended_by = next.epoch().succession.map(|succession| succession.ballot);
        let own_ballot = self.as_leading().map(Leading::ballot).filter(|it| Some(*it) >= ended_by);
        self.step_down_if_leading(shared, now, StepDown::NewEpoch, out);
        shared.clear_epoch_state();
        shared.set_epoch(now, next, out);
        *self = Self::Following(Following::awaiting_election(shared, now));
        let Some(own_ballot) = own_ballot else { return shared.refuse_queued(now, out) };
        announce_epoch(shared, &previous, out);
        if shared.is_shutting_down {
            self.become_follower(shared, now, out);
        } else if ended_by.is_some() && !shared.may_lead() {
            // This proposer's machine has no voting acceptor in the new epoch, so it may not lead.
            // Ask another proposer to take over.
            shared.appoint_successor(None, own_ballot, out);
            self.become_follower(shared, now, out);
        } else {
            self.start_phase1(shared, now, out);
        }
    }
}

/// Sends the current epoch to its acceptors, to those of the `previous` epoch, and to all learners
/// and other proposers.
fn announce_epoch(shared: &Shared, previous: &Membership, out: &mut Vec<Effect>) {
    let peers = shared.cluster.peers();
    let acceptors = previous.quorum().acceptors().union(shared.cluster.acceptors());
    let acceptors = acceptors.map(|id| (Role::Acceptor, id.node()));
    let learners = peers.learners.iter().map(|id| (Role::Learner, id.node()));
    let others = peers.proposers.iter().filter(|&&id| id != shared.config.me);
    let proposers = others.map(|id| (Role::Proposer, id.node()));
    for (role, node) in acceptors.chain(learners).chain(proposers) {
        out.extend(epoch_announcement(role, node, shared.cluster.epoch()).map(Effect::Send));
    }
}
