//! The phases of a proposer, and the dispatch of each input to the current phase.
//!
//! The same input means different things in different phases: a `Nack` ends a phase 1, makes a
//! leader take a new ballot, and means nothing to a follower. So the code that looks at the phase
//! is gathered in three files, and the handlers themselves never need to check it:
//!
//! - This file dispatches timers, link changes and the host's other inputs.
//! - `messages` dispatches messages.
//! - `transition` replaces one phase with the next.
//!
//! A handler is a method of its phase. It borrows the [`Shared`] state, appends its effects to
//! `out`, and returns a [`Transition`] if the phase is over.

mod following;
mod formation;
mod leading;
mod messages;
mod pre_voting;
mod preparing;
mod promises;
mod transition;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::following::Following;
use self::formation::Formation;
#[cfg(test)]
pub(super) use self::leading::WAIT_FOR_LINKS_AFTER_ELECTION;
pub use self::leading::{AutomaticHandover, Calling, FormatQuery, FormatReply, HandOverRefusal};
pub(super) use self::leading::{Leading, Pipeline};
use self::pre_voting::PreVoting;
use self::preparing::Preparing;
use self::transition::Transition;
use super::shared::{Admission, LoadDelay, Shared, VoteMedians};
use super::{Effect, ProposerSettings};
use crate::paxos::machines::CallRefusal;
use crate::paxos::message::{Outbound, RejectReason, ToAcceptor};
use crate::types::planted::{Bug, planted};
use crate::types::{AcceptorId, Epoch, Instant, LearnerId, NodeId};

/// The phase that a proposer is in. The epoch is known in every phase but `Forming` and `Left`.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "a proposer has only one")]
pub(super) enum Phase {
    /// The epoch is not known yet.
    Forming(Formation),
    /// Another proposer leads, or this proposer waits for its turn to start an election.
    Following(Following),
    /// The pre-vote: this proposer has asked the acceptors whether there is a leader.
    PreVoting(PreVoting),
    /// Phase 1 of Paxos.
    Preparing(Preparing),
    /// Phase 2 of Paxos.
    Leading(Leading),
    /// The proposer has shut down. No transition leads out of this phase.
    Left,
}

impl Phase {
    /// Returns the phase of a proposer that has just started, and knows no epoch yet.
    pub(super) fn initial(now: Instant) -> Self {
        Self::Forming(Formation::new(now))
    }

    pub(super) const fn as_leading(&self) -> Option<&Leading> {
        if let Self::Leading(leading) = self { Some(leading) } else { None }
    }

    pub(super) const fn as_leading_mut(&mut self) -> Option<&mut Leading> {
        if let Self::Leading(leading) = self { Some(leading) } else { None }
    }

    /// Returns the acceptors of the epoch or, while no epoch is known, the best guess at them.
    pub(super) fn acceptors(&self, shared: &Shared) -> BTreeSet<AcceptorId> {
        match (self, shared.cluster.known_membership()) {
            (_, Some(membership)) => membership.quorum().acceptors().clone(),
            (Self::Forming(formation), None) => formation.presumed_acceptors(&shared.config),
            (_, None) => shared.config.acceptors.clone(),
        }
    }

    /// Returns when `tick` must be called next, or `None` once the proposer has shut down.
    pub(super) fn deadline(&self, shared: &Shared) -> Option<Instant> {
        let deadline = match self {
            Self::Forming(formation) => formation.deadline(),
            Self::Following(following) => following.deadline(),
            Self::PreVoting(pre_voting) => pre_voting.deadline(),
            Self::Preparing(preparing) => preparing.deadline(),
            Self::Leading(leading) => leading.deadline(shared),
            Self::Left => return None,
        };
        Some(shared.probes.deadline().map_or(deadline, |probes| probes.min(deadline)))
    }

    /// Returns how long each acceptor takes to vote. Only a leader knows that.
    pub(super) fn vote_times(&self, shared: &Shared) -> BTreeMap<AcceptorId, Duration> {
        self.as_leading().map_or_default(|leading| leading.vote_times(shared))
    }

    /// Returns [`Self::vote_times`], with the time that the writes can have waited in the links.
    pub(super) fn vote_medians(&self, shared: &Shared) -> VoteMedians {
        let link_delay = self.as_leading().map_or_default(Leading::link_delay);
        VoteMedians { times: self.vote_times(shared), link_delay }
    }

    /// Returns the delay that this proposer's own load can explain. Only a leader has load.
    fn delay_by_load(&self, shared: &Shared) -> LoadDelay {
        self.as_leading().map_or_default(|leading| leading.delay_by_load(shared))
    }

    /// Handles the timers of the current phase that are due at `now`.
    pub(super) fn tick(&mut self, shared: &mut Shared, now: Instant, out: &mut Vec<Effect>) {
        if shared.probes.deadline().is_some_and(|due| due <= now) && !matches!(self, Self::Left) {
            let by_load = self.delay_by_load(shared);
            shared.probes.send_round(now, by_load, &shared.cluster, &mut shared.random, out);
        }
        let transition = match self {
            Self::Forming(formation) => return formation.tick(shared, now, out),
            Self::Following(following) => following.tick(shared, now),
            Self::PreVoting(pre_voting) => pre_voting.tick(shared, now, out),
            Self::Preparing(preparing) => preparing.tick(shared, now, out),
            Self::Leading(leading) => leading.tick(shared, now, out),
            Self::Left => None,
        };
        if let Some(transition) = transition {
            self.apply_transition(shared, now, transition, out);
        }
    }

    /// Handles the queued commands, which wait for the end of a batch of inputs.
    pub(super) fn flush(&mut self, shared: &mut Shared, now: Instant, out: &mut Vec<Effect>) {
        if let Self::Leading(leading) = self {
            if let Some(transition) = leading.flush(shared, now, out) {
                self.apply_transition(shared, now, transition, out);
            }
        } else if shared.submissions.has_commands_awaiting_format() {
            let admission = self.admission(shared, now);
            shared.submissions.release_commands_awaiting_format(&admission, out);
        }
    }

    /// Repeats the requests that `node` may have missed while its link was down.
    pub(super) fn on_link_up(
        &self,
        shared: &mut Shared,
        now: Instant,
        node: NodeId,
        out: &mut Vec<Effect>,
    ) {
        shared.cluster.on_link_up(node);
        let acceptor = AcceptorId(node);
        if self.acceptors(shared).contains(&acceptor) {
            // The acceptor may have restarted with an old or empty directory. Remind it of its
            // earlier votes first, so that it notices the loss before it replies to anything.
            out.extend(shared.high_water.reminder_for(acceptor).map(Effect::Send));
            out.push(Effect::Send(Outbound::Acceptor(acceptor, ToAcceptor::Identify { nonce: 0 })));
        }
        if shared.cluster.known_membership().is_some()
            && shared.cluster.acceptors().contains(&acceptor)
        {
            shared.probes.on_new_acceptor(now);
        }
        match self {
            Self::Forming(_) => Formation::on_link_up(shared, LearnerId(node), out),
            Self::Preparing(preparing) => preparing.request_next_page(acceptor, out),
            Self::Leading(leading) => leading.on_link_up(shared, node, out),
            Self::Following(_) | Self::PreVoting(_) | Self::Left => {}
        }
    }

    pub(super) fn on_link_down(&mut self, shared: &mut Shared, now: Instant, node: NodeId) {
        shared.on_link_down(node);
        let was_leader = shared.leadership.on_link_down(now, node);
        if was_leader && let Self::Following(following) = self {
            *following = Following::after_leader_loss(shared, now);
        }
    }

    /// Applies new settings, and shortens the waits that would be too long under them.
    pub(super) fn on_settings(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        settings: ProposerSettings,
    ) {
        // If the timeout is shortened, treat the replies that arrived within the old timeout as
        // just received. Otherwise a healthy leader could time out at once. Other changes of the
        // settings must not do this, or repeated changes would keep a leader without a quorum in
        // office.
        let old_timeout = shared.config.settings.timeout;
        let is_shorter = settings.timeout < old_timeout;
        let adjust_time = |heard_at: &mut Instant| {
            if is_shorter && now.since(*heard_at) <= old_timeout {
                *heard_at = now;
            }
        };
        shared.on_settings(settings, adjust_time);
        let settings = &shared.config.settings;
        match self {
            Self::Forming(formation) => formation.on_settings(now, settings),
            Self::Following(following) => following.on_settings(now, settings),
            Self::PreVoting(pre_voting) => pre_voting.on_settings(now, settings),
            Self::Preparing(preparing) => preparing.on_settings(now, settings),
            Self::Leading(leading) => leading.on_settings(now, settings, adjust_time),
            Self::Left => {}
        }
    }

    /// Shuts the proposer down. Only a leader has work to finish first.
    pub(super) fn on_shutdown_requested(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        shared.is_shutting_down = true;
        let transition = match self.as_leading_mut() {
            Some(leading) => leading.on_shutdown_requested(shared, now, out),
            None => Some(Transition::Leave),
        };
        if let Some(transition) = transition {
            self.apply_transition(shared, now, transition, out);
        }
    }

    /// Takes the next step of a membership API call, such as etcd's `MemberAdd`. Returns `Ok(None)`
    /// while the call is still under way.
    pub(super) fn advance_member_call(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        calling: &mut Calling,
    ) -> Result<Option<Epoch>, CallRefusal> {
        if planted(Bug::AnswerRemoveAtSeal)
            && let Some(membership) = shared.cluster.known_membership()
            && calling.is_table_applied_in(membership.epoch())
        {
            return Ok(Some(membership.epoch().clone()));
        }
        match self {
            Self::Leading(leading) => leading.advance_member_call(shared, now, calling),
            // A leader runs phase 1 again in each new epoch. The membership call continues after
            // that.
            Self::Preparing(_) => Ok(None),
            Self::Forming(_) | Self::Following(_) | Self::PreVoting(_) | Self::Left => {
                Err(CallRefusal::NotLeader)
            }
        }
    }

    pub(super) fn check_invariants(&self, shared: &Shared) {
        let Some(membership) = shared.cluster.known_membership() else {
            let needs_no_epoch = matches!(self, Self::Forming(_) | Self::Left);
            return assert!(
                needs_no_epoch,
                "a proposer without an epoch takes no part in elections"
            );
        };
        let quorum = membership.quorum();
        let seal = membership.epoch().seal();
        let intersect = quorum.phase1() + quorum.phase2() > quorum.acceptors().len();
        assert!(intersect, "the quorums of both phases intersect");
        assert!(shared.log.chosen_through() >= seal, "the last seal is chosen");
        match self {
            Self::Preparing(preparing) => preparing.check_invariants(seal),
            Self::Leading(leading) => leading.check_invariants(shared),
            Self::Forming(_) | Self::Following(_) | Self::PreVoting(_) | Self::Left => {}
        }
    }

    /// Returns how the current phase treats new commands.
    fn admission(&self, shared: &Shared, now: Instant) -> Admission<'_> {
        match self {
            Self::Leading(leading) => leading.admission(shared, now),
            _ if shared.is_shutting_down => {
                Admission::Refuse(RejectReason::NotLeader { leader: None })
            }
            Self::Preparing(_) => Preparing::admission(shared),
            Self::Forming(formation) => Admission::Refuse(formation.reject_reason(shared, now)),
            Self::Following(_) | Self::PreVoting(_) | Self::Left => {
                Admission::Refuse(shared.reject_reason(now))
            }
        }
    }
}
