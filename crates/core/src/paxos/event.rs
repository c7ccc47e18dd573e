//! The protocol events of a node, as `/view-logs` shows them, with their texts.

use std::collections::BTreeMap;
use std::fmt;

use crate::types::{AcceptorId, Ballot, EpochId, Index, LearnerId, NodeId, ProposerId, Slot};

/// One protocol event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The cluster is formed, and this node knows the epoch.
    EpochKnown {
        /// The id of the epoch.
        epoch: EpochId,
    },
    /// The cluster is not formed yet, because some acceptors or learners have not replied.
    FormationWaits {
        /// The nodes that have not replied.
        missing: Vec<NodeId>,
    },
    /// The proposer does not form a new, empty cluster, because a learner was set up to join an
    /// existing one.
    LearnerJoins {
        /// The learner.
        learner: LearnerId,
    },
    /// The proposer does not form a restored cluster, because the old data on the machine of a
    /// learner has users that the restore has missed.
    UsersOutdated {
        /// That learner.
        learner: LearnerId,
    },
    /// While the cluster was being formed, its acceptors joined different first epochs.
    FormationConflict {
        /// An acceptor that has joined another epoch than this node.
        acceptor: AcceptorId,
    },
    /// A learner was restored from a backup that is not the one with which the cluster began.
    RestoredUnlike {
        /// The learner.
        learner: LearnerId,
    },
    /// An acceptor does not vote, because the epoch names another data directory for it.
    NotMember {
        /// The acceptor.
        acceptor: AcceptorId,
    },
    /// An acceptor came back with an empty directory. This leader lets it vote again.
    Readmits {
        /// The acceptor.
        acceptor: AcceptorId,
    },
    /// This proposer asks the acceptors whether there is a leader.
    Asks,
    /// This proposer starts phase 1, either because a quorum has reported no leader, or because a
    /// higher ballot has superseded its own.
    Prepares {
        /// The new ballot.
        ballot: Ballot,
        /// The first slot that may not be chosen yet.
        from_slot: Slot,
    },
    /// An acceptor sent a promise to this proposer.
    Promised {
        /// The promised ballot.
        ballot: Ballot,
        /// The acceptor.
        acceptor: AcceptorId,
    },
    /// A quorum has promised, so this proposer is the leader.
    Elected {
        /// The leader's ballot.
        ballot: Ballot,
        /// The first slot for new commands.
        next_slot: Slot,
    },
    /// Another proposer leads.
    Follows {
        /// The ballot of the leader.
        ballot: Ballot,
    },
    /// This proposer stopped leading.
    SteppedDown {
        /// The ballot with which the proposer led.
        ballot: Ballot,
        /// The reason.
        cause: StepDown,
    },
    /// This leader proposed a batch.
    Proposed {
        /// The ballot of the proposal.
        ballot: Ballot,
        /// The slot of the batch.
        slot: Slot,
        /// Size of the batch, in bytes.
        bytes: usize,
    },
    /// A quorum accepted this leader's proposal.
    Chosen {
        /// The ballot of the proposal.
        ballot: Ballot,
        /// The chosen slot.
        slot: Slot,
    },
    /// An acceptor refused a prepare or accept request.
    Refused {
        /// The refused ballot.
        ballot: Ballot,
        /// The refused slot, for an accept request.
        slot: Option<Slot>,
        /// On an acceptor, the proposer that it refused. On a proposer, the acceptor that refused
        /// it.
        peer: NodeId,
    },
    /// This acceptor promised a ballot.
    Promises {
        /// The promised ballot.
        ballot: Ballot,
        /// The proposer that uses the ballot.
        proposer: ProposerId,
    },
    /// This acceptor accepted a proposal.
    Accepts {
        /// The ballot of the proposal.
        ballot: Ballot,
        /// The slot of the vote.
        slot: Slot,
    },
    /// This acceptor trimmed slots that the learners have on disk.
    Trims {
        /// The last trimmed slot.
        slot: Slot,
    },
    /// This learner counted the votes of a quorum.
    Learned {
        /// The ballot of the votes.
        ballot: Ballot,
        /// The chosen slot.
        slot: Slot,
    },
    /// This learner delivered a slot.
    Delivered {
        /// The delivered slot.
        slot: Slot,
        /// The ballot at which it was chosen.
        ballot: Ballot,
        /// The highest index in the list of values after this slot.
        index: Index,
    },
    /// This learner is missing slots, and fetches them.
    Fetches {
        /// The first slot to fetch.
        slot: Slot,
        /// The node that is asked for the slots. `None` if all acceptors are asked.
        peer: Option<NodeId>,
    },
    /// This learner installs another learner's snapshot, because the slots that it was missing have
    /// been deleted there.
    Restores {
        /// The last slot that the snapshot covers.
        slot: Slot,
        /// The learner that sent the snapshot.
        learner: LearnerId,
    },
    /// This learner asks the leader to decide a slot.
    AsksFill {
        /// The slot to decide.
        slot: Slot,
    },
    /// The state of this learner differs from that of another learner.
    Diverged {
        /// The other learner.
        learner: LearnerId,
        /// The index in the list of values at which the two learners compared their states.
        index: Index,
    },
    /// This gateway opened a session.
    SessionOpened,
    /// The learners have forgotten this gateway's session, so it opens a new one.
    SessionEvicted,
    /// This gateway returned results to the callers whose commands are in one slot.
    Answered {
        /// The slot that contains the commands.
        slot: Slot,
        /// The ballot at which the slot was chosen.
        ballot: Ballot,
    },
}

/// The reason why a proposer stopped leading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepDown {
    /// Another proposer has this higher ballot.
    Deposed(Ballot),
    /// No quorum of acceptors replied for one election timeout.
    NoQuorum,
    /// The node is stopping, or was asked to hand over.
    Resigned,
    /// A learner needs a decision on a slot below this leader's first slot. That requires a new
    /// phase 1.
    Fill,
    /// The members have changed. The leader of the next epoch needs a ballot of its own.
    NewEpoch,
}

impl Event {
    /// Returns the machine-readable name of this kind of event. These names never change.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::EpochKnown { .. } => "epoch",
            Self::FormationWaits { .. }
            | Self::LearnerJoins { .. }
            | Self::UsersOutdated { .. } => "formation-waits",
            Self::FormationConflict { .. } => "formation-conflict",
            Self::RestoredUnlike { .. } => "restored-unlike",
            Self::NotMember { .. } => "not-member",
            Self::Readmits { .. } => "readmit",
            Self::Asks => "asks",
            Self::Prepares { .. } => "prepare",
            Self::Promised { .. } => "promised",
            Self::Elected { .. } => "elected",
            Self::Follows { .. } => "follows",
            Self::SteppedDown { .. } => "stepped-down",
            Self::Proposed { .. } => "propose",
            Self::Chosen { .. } => "chosen",
            Self::Refused { .. } => "refused",
            Self::Promises { .. } => "promise",
            Self::Accepts { .. } => "accept",
            Self::Trims { .. } => "trim",
            Self::Learned { .. } => "learn",
            Self::Delivered { .. } => "deliver",
            Self::Fetches { .. } => "fetch",
            Self::Restores { .. } => "restore",
            Self::AsksFill { .. } => "fill",
            Self::Diverged { .. } => "diverged",
            Self::SessionOpened => "session",
            Self::SessionEvicted => "session-evicted",
            Self::Answered { .. } => "answer",
        }
    }

    /// The ballot of this event, if it has one.
    #[must_use]
    pub const fn ballot(&self) -> Option<Ballot> {
        match self {
            Self::Prepares { ballot, .. }
            | Self::Promised { ballot, .. }
            | Self::Elected { ballot, .. }
            | Self::Follows { ballot }
            | Self::SteppedDown { ballot, .. }
            | Self::Proposed { ballot, .. }
            | Self::Chosen { ballot, .. }
            | Self::Refused { ballot, .. }
            | Self::Promises { ballot, .. }
            | Self::Accepts { ballot, .. }
            | Self::Learned { ballot, .. }
            | Self::Delivered { ballot, .. }
            | Self::Answered { ballot, .. } => Some(*ballot),
            Self::EpochKnown { .. }
            | Self::FormationWaits { .. }
            | Self::LearnerJoins { .. }
            | Self::UsersOutdated { .. }
            | Self::FormationConflict { .. }
            | Self::RestoredUnlike { .. }
            | Self::NotMember { .. }
            | Self::Readmits { .. }
            | Self::Asks
            | Self::Trims { .. }
            | Self::Fetches { .. }
            | Self::Restores { .. }
            | Self::AsksFill { .. }
            | Self::Diverged { .. }
            | Self::SessionOpened
            | Self::SessionEvicted => None,
        }
    }

    /// The slot of this event, if it has one.
    #[must_use]
    pub const fn slot(&self) -> Option<Slot> {
        match self {
            Self::Prepares { from_slot: slot, .. }
            | Self::Elected { next_slot: slot, .. }
            | Self::Proposed { slot, .. }
            | Self::Chosen { slot, .. }
            | Self::Accepts { slot, .. }
            | Self::Trims { slot }
            | Self::Learned { slot, .. }
            | Self::Delivered { slot, .. }
            | Self::Fetches { slot, .. }
            | Self::Restores { slot, .. }
            | Self::AsksFill { slot }
            | Self::Answered { slot, .. } => Some(*slot),
            Self::Refused { slot, .. } => *slot,
            Self::EpochKnown { .. }
            | Self::FormationWaits { .. }
            | Self::LearnerJoins { .. }
            | Self::UsersOutdated { .. }
            | Self::FormationConflict { .. }
            | Self::RestoredUnlike { .. }
            | Self::NotMember { .. }
            | Self::Readmits { .. }
            | Self::Asks
            | Self::Promised { .. }
            | Self::Follows { .. }
            | Self::SteppedDown { .. }
            | Self::Promises { .. }
            | Self::Diverged { .. }
            | Self::SessionOpened
            | Self::SessionEvicted => None,
        }
    }

    /// The other node in this event, if there is one.
    #[must_use]
    pub const fn peer(&self) -> Option<NodeId> {
        match self {
            Self::FormationConflict { acceptor }
            | Self::NotMember { acceptor }
            | Self::Readmits { acceptor }
            | Self::Promised { acceptor, .. } => Some(acceptor.node()),
            Self::Follows { ballot } => Some(ballot.proposer.node()),
            Self::Refused { peer, .. } => Some(*peer),
            Self::Promises { proposer, .. } => Some(proposer.node()),
            Self::Fetches { peer, .. } => *peer,
            Self::RestoredUnlike { learner }
            | Self::Restores { learner, .. }
            | Self::Diverged { learner, .. } => Some(learner.node()),
            Self::EpochKnown { .. }
            | Self::FormationWaits { .. }
            | Self::LearnerJoins { .. }
            | Self::UsersOutdated { .. }
            | Self::Asks
            | Self::Prepares { .. }
            | Self::Elected { .. }
            | Self::SteppedDown { .. }
            | Self::Proposed { .. }
            | Self::Chosen { .. }
            | Self::Accepts { .. }
            | Self::Trims { .. }
            | Self::Learned { .. }
            | Self::Delivered { .. }
            | Self::AsksFill { .. }
            | Self::SessionOpened
            | Self::SessionEvicted
            | Self::Answered { .. } => None,
        }
    }

    /// Returns the ballot of the current leader, if this event reports a leader.
    #[must_use]
    pub const fn leads(&self) -> Option<Ballot> {
        match self {
            Self::Elected { ballot, .. } | Self::Follows { ballot } => Some(*ballot),
            Self::EpochKnown { .. }
            | Self::FormationWaits { .. }
            | Self::LearnerJoins { .. }
            | Self::UsersOutdated { .. }
            | Self::FormationConflict { .. }
            | Self::RestoredUnlike { .. }
            | Self::NotMember { .. }
            | Self::Readmits { .. }
            | Self::Asks
            | Self::Prepares { .. }
            | Self::Promised { .. }
            | Self::SteppedDown { .. }
            | Self::Proposed { .. }
            | Self::Chosen { .. }
            | Self::Refused { .. }
            | Self::Promises { .. }
            | Self::Accepts { .. }
            | Self::Trims { .. }
            | Self::Learned { .. }
            | Self::Delivered { .. }
            | Self::Fetches { .. }
            | Self::Restores { .. }
            | Self::AsksFill { .. }
            | Self::Diverged { .. }
            | Self::SessionOpened
            | Self::SessionEvicted
            | Self::Answered { .. } => None,
        }
    }

    /// Returns whether the event is of interest to operators, and so is logged at INFO. The other
    /// events happen for every slot or even more often.
    #[must_use]
    pub const fn is_notable(&self) -> bool {
        match self {
            Self::EpochKnown { .. }
            | Self::FormationWaits { .. }
            | Self::LearnerJoins { .. }
            | Self::UsersOutdated { .. }
            | Self::FormationConflict { .. }
            | Self::RestoredUnlike { .. }
            | Self::NotMember { .. }
            | Self::Readmits { .. }
            | Self::Prepares { .. }
            | Self::Elected { .. }
            | Self::Follows { .. }
            | Self::SteppedDown { .. }
            | Self::Promises { .. }
            | Self::Restores { .. }
            | Self::Diverged { .. }
            | Self::SessionOpened
            | Self::SessionEvicted => true,
            Self::Asks
            | Self::Promised { .. }
            | Self::Proposed { .. }
            | Self::Chosen { .. }
            | Self::Refused { .. }
            | Self::Accepts { .. }
            | Self::Trims { .. }
            | Self::Learned { .. }
            | Self::Delivered { .. }
            | Self::Fetches { .. }
            | Self::AsksFill { .. }
            | Self::Answered { .. } => false,
        }
    }
}

/// The names of the known nodes.
pub type Names = BTreeMap<NodeId, String>;

/// The text of an event. [`Event::describe`] creates it.
#[derive(Debug)]
pub struct Description<'e> {
    event: &'e Event,
    names: &'e Names,
}

impl Event {
    /// Returns the text of this event. Nodes appear under their `names`, or as role and id if the
    /// name is unknown.
    #[must_use]
    pub const fn describe<'e>(&'e self, names: &'e Names) -> Description<'e> {
        Description { event: self, names }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.describe(&Names::new()).fmt(f)
    }
}

impl Description<'_> {
    /// Returns the name of the node, or its role and id if the name is unknown.
    fn node_name(&self, role: &str, id: NodeId) -> String {
        self.names.get(&id).cloned().unwrap_or_else(|| format!("{role} {id}"))
    }

    fn acceptor_name(&self, id: AcceptorId) -> String {
        self.node_name("acceptor", id.node())
    }

    fn proposer_name(&self, id: ProposerId) -> String {
        self.node_name("proposer", id.node())
    }

    /// Writes the text for a proposer that has stopped leading, with the cause.
    fn write_step_down(
        &self,
        f: &mut fmt::Formatter<'_>,
        ballot: Ballot,
        cause: &StepDown,
    ) -> fmt::Result {
        match cause {
            StepDown::Deposed(by) => {
                let by_whom = self.proposer_name(by.proposer);
                write!(f, "no longer leads with ballot {ballot}: {by_whom} has a higher one, {by}")
            }
            StepDown::NoQuorum => {
                write!(f, "no longer leads with ballot {ballot}: no quorum answers")
            }
            StepDown::Resigned => write!(f, "no longer leads with ballot {ballot}: it hands over"),
            StepDown::NewEpoch => {
                write!(f, "no longer leads with ballot {ballot}: the members have changed")
            }
            StepDown::Fill => {
                write!(
                    f,
                    "no longer leads with ballot {ballot}: repeats phase 1 for an earlier slot"
                )
            }
        }
    }
}

impl fmt::Display for Description<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.event {
            Event::EpochKnown { epoch } if epoch.number > 1 => {
                write!(f, "the members have changed: epoch {epoch} has begun")
            }
            Event::EpochKnown { epoch } => write!(f, "the cluster is formed, epoch {epoch}"),
            Event::FormationWaits { missing } => {
                let missing: Vec<String> =
                    missing.iter().map(|id| self.node_name("node", *id)).collect();
                write!(f, "the cluster is not formed yet: waiting for {}", missing.join(", "))
            }
            Event::LearnerJoins { learner } => write!(
                f,
                "no new cluster is formed: {} was made to join one, and no node here knows it",
                self.node_name("learner", learner.node())
            ),
            Event::UsersOutdated { learner } => write!(
                f,
                "no cluster is formed: the old data of {} has later users; see `paxosd why`",
                self.node_name("learner", learner.node())
            ),
            Event::FormationConflict { acceptor } => write!(
                f,
                "{} was formed into another cluster before any was in use; delete the directories \
                 of all acceptors and start them again",
                self.acceptor_name(*acceptor)
            ),
            Event::RestoredUnlike { learner } => write!(
                f,
                "{} was restored from another backup than this cluster, or with other options such \
                 as --skip-to; delete its directory, and it gets everything from the other \
                 learners",
                self.node_name("learner", learner.node())
            ),
            Event::NotMember { acceptor } => write!(
                f,
                "{} does not vote: its directory was lost, replaced or put back",
                self.acceptor_name(*acceptor)
            ),
            Event::Readmits { acceptor } => {
                write!(f, "lets {} vote again", self.acceptor_name(*acceptor))
            }
            Event::Asks => write!(f, "asks the acceptors whether there is a leader"),
            Event::Prepares { ballot, from_slot } => {
                write!(f, "starts an election with ballot {ballot} from slot {from_slot}")
            }
            Event::Promised { ballot, acceptor } => {
                write!(f, "{} promised ballot {ballot}", self.acceptor_name(*acceptor))
            }
            Event::Elected { ballot, next_slot } => {
                write!(f, "is the leader now, with ballot {ballot} from slot {next_slot}")
            }
            Event::Follows { ballot } => {
                let leader = self.proposer_name(ballot.proposer);
                write!(f, "follows the leader {leader} with ballot {ballot}")
            }
            Event::SteppedDown { ballot, cause } => self.write_step_down(f, *ballot, cause),
            Event::Proposed { ballot, slot, bytes } => {
                write!(f, "proposes {bytes} bytes in slot {slot} at ballot {ballot}")
            }
            Event::Chosen { ballot, slot } => write!(f, "slot {slot} is chosen at ballot {ballot}"),
            Event::Refused { ballot, slot, peer } => {
                let what = slot.map_or_default(|slot| format!("slot {slot} at "));
                // An acceptor names the proposer that it refuses. A proposer names the acceptor
                // that refused it.
                if *peer == ballot.proposer.node() {
                    let proposer = self.proposer_name(ballot.proposer);
                    write!(f, "refuses {what}ballot {ballot} of {proposer}")
                } else {
                    write!(f, "{} refused {what}ballot {ballot}", self.node_name("acceptor", *peer))
                }
            }
            Event::Promises { ballot, proposer } => {
                write!(f, "promises ballot {ballot} to {}", self.proposer_name(*proposer))
            }
            Event::Accepts { ballot, slot } => write!(f, "accepts slot {slot} at ballot {ballot}"),
            Event::Trims { slot } => {
                write!(f, "deletes its votes through slot {slot}: the learners have them")
            }
            Event::Learned { ballot, slot } => write!(f, "learns slot {slot} at ballot {ballot}"),
            Event::Delivered { slot, index, .. } => {
                write!(f, "delivers slot {slot}, through index {index}")
            }
            Event::Fetches { slot, peer } => {
                let from = peer.map(|node| self.node_name("node", node));
                let from = from.as_deref().unwrap_or("the acceptors");
                write!(f, "fetches slot {slot} and later ones from {from}")
            }
            Event::Restores { slot, learner } => {
                let from = self.node_name("learner", learner.node());
                write!(f, "continues after slot {slot}, from a snapshot of {from}")
            }
            Event::AsksFill { slot } => write!(f, "asks the leader to decide slot {slot}"),
            Event::Diverged { learner, index } => write!(
                f,
                "stops serving: its state at index {index} differs from that of {}",
                self.node_name("learner", learner.node())
            ),
            Event::SessionOpened => write!(f, "opened a session with the cluster"),
            Event::SessionEvicted => write!(f, "its session has expired; opens a new one"),
            Event::Answered { slot, .. } => write!(f, "answers the callers of slot {slot}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Incarnation;

    fn id(id: u64) -> NodeId {
        NodeId::new(id).unwrap()
    }

    #[test]
    fn nodes_are_shown_by_name_or_else_by_role_and_id() {
        let names = Names::from([(id(1), "alice".to_owned()), (id(4), "bob".to_owned())]);
        let ballot = |proposer| Ballot {
            round: 7,
            proposer: ProposerId(id(proposer)),
            incarnation: Incarnation(1),
        };
        let slot = Some(Slot::new(5));
        for (event, named, numbered) in [
            (
                Event::Promised { ballot: ballot(1), acceptor: AcceptorId(id(4)) },
                "bob promised ballot 701",
                "acceptor 4 promised ballot 701",
            ),
            (
                Event::Refused { ballot: ballot(1), slot, peer: id(1) },
                "refuses slot 5 at ballot 701 of alice",
                "refuses slot 5 at ballot 701 of proposer 1",
            ),
            (
                Event::Refused { ballot: ballot(1), slot: None, peer: id(4) },
                "bob refused ballot 701",
                "acceptor 4 refused ballot 701",
            ),
            (
                Event::FormationWaits { missing: vec![id(4), id(5)] },
                "the cluster is not formed yet: waiting for bob, node 5",
                "the cluster is not formed yet: waiting for node 4, node 5",
            ),
        ] {
            assert_eq!(event.describe(&names).to_string(), named);
            assert_eq!(event.to_string(), numbered);
        }
    }
}
