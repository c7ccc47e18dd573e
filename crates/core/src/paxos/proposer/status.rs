//! Reports the state of a proposer, for status pages and metrics.

use std::collections::BTreeSet;
use std::time::Duration;

use super::phase::{Leading, Phase, Pipeline};
use super::{ChangeStatus, Proposer};
use crate::paxos::edits::KnownFile;
use crate::types::{
    AcceptorId, Ballot, Epoch, EpochId, FormatVersion, Instant, LearnerId, Membership, ProposerId,
    Slot,
};

/// The state of a proposer, for status pages and metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProposerStatus {
    /// Whether this proposer is the leader.
    pub is_leader: bool,
    /// Whether this leader has had a slot of its own chosen. If so, an earlier leader's unfinished
    /// membership change can no longer take effect.
    pub is_settled: bool,
    /// Whether this proposer is trying to become the leader, in a pre-vote or in phase 1.
    pub in_election: bool,
    /// The ballot of the current leader, if known. This may be the proposer itself.
    pub leader: Option<Ballot>,
    /// The epoch, if known.
    pub epoch: Option<EpochId>,
    /// The membership change that is under way, or else the last one that was abandoned.
    pub change: Option<ChangeStatus>,
    /// The highest round seen in any ballot.
    pub highest_round: u64,
    /// The lowest slot that is not known to be chosen.
    pub first_unchosen: Slot,
    /// Number of slots that have a value but are not chosen yet.
    pub in_flight: usize,
    /// Number of commands in the queue.
    pub queued: usize,
    /// The newest slot in flight.
    pub current: Option<Current>,
    /// The cluster's active format version, as far as learners have reported it.
    pub format: FormatVersion,
    /// Like `format`, but `None` until a learner has reported it.
    pub known_format: Option<FormatVersion>,
    /// Number of voting acceptors.
    pub acceptors: usize,
    /// The acceptors of the epoch that are disconnected, have not replied for a while, or cannot
    /// vote.
    pub missing: BTreeSet<AcceptorId>,
    /// The learner whose old data has later users, if that keeps a restored cluster from forming.
    pub later_users_at: Option<LearnerId>,
}

/// The newest proposal in flight.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Current {
    /// The slot of the proposal.
    pub slot: Slot,
    /// The leader's ballot.
    pub ballot: Ballot,
    /// The proposed batch.
    pub batch: crate::types::Batch,
    /// Number of acceptors that have voted for the proposal.
    pub votes: usize,
}

impl Proposer {
    /// Returns the current state, for status pages and metrics.
    #[must_use]
    pub fn status(&self, now: Instant) -> ProposerStatus {
        let Self { shared, phase } = self;
        let leading = phase.as_leading();
        let pipeline = leading.map(Leading::pipeline);
        let acceptors = phase.acceptors(shared);
        let abandoned_change = || shared.change_history.abandoned_change().cloned();
        ProposerStatus {
            is_leader: leading.is_some(),
            is_settled: pipeline.is_some_and(Pipeline::has_chosen_own_slot),
            in_election: matches!(phase, Phase::PreVoting(_) | Phase::Preparing(_)),
            leader: leading.map(Leading::ballot).or_else(|| shared.live_leader_ballot(now)),
            epoch: self.epoch(),
            change: leading.and_then(Leading::change_status).or_else(abandoned_change),
            highest_round: shared.leadership.highest_round(),
            first_unchosen: pipeline
                .map_or(shared.log.chosen_through().next(), Pipeline::first_unchosen),
            in_flight: pipeline.map_or(0, Pipeline::unchosen_count),
            queued: shared.submissions.len(),
            current: leading
                .and_then(|leading| leading.pipeline().newest_in_flight(leading.ballot())),
            format: shared.log.format().unwrap_or_default(),
            known_format: shared.log.format(),
            acceptors: self.formed().map_or(shared.config.acceptors.len(), |it| it.acceptors.len()),
            missing: shared.missing_acceptors(now, &acceptors),
            later_users_at: if let Phase::Forming(formation) = phase {
                formation.learner_with_later_users()
            } else {
                None
            },
        }
    }

    /// Returns the id of this proposer.
    pub(in crate::paxos) const fn id(&self) -> ProposerId {
        self.shared.config.me
    }

    /// Returns the id of the current epoch, if it is known.
    #[must_use]
    pub fn epoch(&self) -> Option<EpochId> {
        self.shared.cluster.known_membership().map(Membership::id)
    }

    /// Returns the current epoch, if it is known.
    #[must_use]
    pub fn formed(&self) -> Option<&Epoch> {
        self.shared.cluster.known_membership().map(Membership::epoch)
    }

    /// Returns the nodes in this proposer's configuration file, together with the log's record of
    /// the file that was last applied. Returns `None` until the epoch is known and
    /// [`Proposer::set_file`] was called. Also returns `None` once the epoch lists its machines
    /// itself, which supersedes that record.
    #[must_use]
    pub fn file(&self) -> Option<KnownFile> {
        self.shared.known_file()
    }

    /// Returns the recent round trip to each connected acceptor.
    pub fn round_trips(&self) -> impl Iterator<Item = (AcceptorId, Duration)> {
        self.shared.distance.round_trips(&self.shared.cluster)
    }

    /// Returns the round-trip times that were measured since the last call, at most one for each
    /// acceptor.
    pub fn take_probes(&mut self) -> impl Iterator<Item = (AcceptorId, Duration)> {
        self.shared.distance.take_measured_round_trips()
    }

    /// Returns whether a value needs the vote of an acceptor with a long round-trip time. As a
    /// leader, this proposer then keeps more slots in flight, and lets every learner count the
    /// votes itself.
    #[must_use]
    pub fn is_quorum_far(&self) -> bool {
        self.shared.distance.is_quorum_far()
    }
}
