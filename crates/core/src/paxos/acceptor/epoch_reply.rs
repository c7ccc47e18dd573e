//! Turns an acceptor's reply into messages: for the sender of the request and, if the reply is a
//! vote, for the learners.

use std::collections::BTreeSet;

use super::Reply;
use crate::paxos::epochs::epoch_request;
use crate::paxos::message::{Outbound, ToLearner, ToProposer};
use crate::types::{AcceptorId, EpochId, LearnerId, NodeId, ProposerId, Role};

/// A reply, with the epoch that the acceptor was in after it handled the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EpochReply {
    /// The epoch. Absent if the cluster is not formed yet.
    pub epoch: Option<EpochId>,
    /// The reply.
    pub reply: Reply,
}

impl Reply {
    /// If this is a vote, appends it to `out` for the learner that counts the votes. If the
    /// proposal named no such learner, the vote goes to all that `learners` returns.
    pub fn tell_learners(
        &self,
        learners: impl FnOnce() -> BTreeSet<LearnerId>,
        out: &mut Vec<Outbound>,
    ) {
        let Self::Vote { vote, learner } = self else { return };
        let vote_for = |learner| Outbound::Learner(learner, ToLearner::Vote(*vote));
        match learner {
            Some(learner) => out.push(vote_for(*learner)),
            None => out.extend(learners().into_iter().map(vote_for)),
        }
    }

    /// Returns the message from the acceptor `me` to the node `to`, which sent the request and has
    /// this `role`. Returns `None` if the reply needs no message.
    #[must_use]
    pub fn to_sender(self, me: AcceptorId, to: NodeId, role: Role) -> Option<Outbound> {
        let acceptor = me;
        let proposer = |message| Some(Outbound::Proposer(ProposerId(to), message));
        let learner = |message| Some(Outbound::Learner(LearnerId(to), message));
        match self {
            Self::Identity(identity) => match role {
                Role::Proposer => proposer(ToProposer::Identity(identity)),
                Role::Learner => learner(ToLearner::Identity(identity)),
                Role::Acceptor | Role::Client => None,
            },
            Self::Begun(epoch) => match role {
                Role::Proposer => proposer(ToProposer::Epoch(Some(epoch))),
                Role::Learner => learner(ToLearner::Epoch(Some(epoch))),
                Role::Acceptor | Role::Client => None,
            },
            Self::AskEpoch => epoch_request(role, to),
            Self::Promise {
                ballot,
                from_slot,
                accepted,
                next_slot,
                trimmed_slot,
                learned_slot,
                led,
            } => proposer(ToProposer::Promise {
                acceptor,
                ballot,
                from_slot,
                accepted,
                next_slot,
                trimmed_slot,
                learned_slot,
                led,
            }),
            Self::Vote { vote, .. } => proposer(ToProposer::Vote(vote)),
            Self::Nack { ballot, slot, refusal } => {
                proposer(ToProposer::Nack { acceptor, ballot, slot, refusal })
            }
            Self::HighestVote { nonce, slot } => {
                learner(ToLearner::HighestVote { acceptor, nonce, slot })
            }
            Self::Votes { from_slot, votes, next_slot, trimmed_slot } => {
                learner(ToLearner::Votes { acceptor, from_slot, votes, next_slot, trimmed_slot })
            }
            Self::Noted { .. } | Self::OtherEpoch => None,
        }
    }
}
