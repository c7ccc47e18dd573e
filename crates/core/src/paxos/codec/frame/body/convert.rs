//! Converts messages to their Protocol Buffers types, and back.

use std::collections::BTreeSet;

use bytes::Bytes;
use uuid::Uuid;

use super::{
    Accepted, Ballot, CommandId, Epoch, Identity, JournalFull, JournalPressure, Leader,
    LeaderBallotInSlot, Member, NoQuorum, NotLeader, Notice, Outcome, Refusal, RejectReason,
    ReturnedCommands, SnapshotPart, Span, Submission, Succession, Uint128, Vote, message,
};
use crate::kv;
use crate::paxos::codec::frame::WireError;
use crate::paxos::codec::record::take_listing;
use crate::paxos::state_machine;
use crate::types::machines::SealedTable;
use crate::types::{
    self, AcceptorId, BatchDigest, EpochDigest, Incarnation, Index, LearnerId, LogLimits, NodeId,
    ProposerId, Revision, Sequence, SessionId, Slot, StorageId,
};

/// Converts a number into a node id. Fails if it is out of range.
pub(in crate::paxos::codec::frame) fn node(number: u32) -> Result<NodeId, WireError> {
    Ok(NodeId::new(u64::from(number))?)
}

/// Converts a node id into its number on the wire.
pub(in crate::paxos::codec::frame) fn node_number(node: NodeId) -> u32 {
    u32::from(node.get())
}

/// Converts a length in bytes into its number on the wire.
pub(in crate::paxos::codec::frame) fn length(bytes: usize) -> u32 {
    u32::try_from(bytes).expect("limits keep every value and body far below 4 GiB")
}

/// Converts a required field. Fails with its `name` if the field is absent.
pub(in crate::paxos::codec::frame) fn required<T, U>(
    field: Option<T>,
    name: &'static str,
) -> Result<U, WireError>
where
    T: TryInto<U, Error = WireError>,
{
    field.ok_or(WireError::Missing(name))?.try_into()
}

/// Converts a required field into a 128-bit number. Fails with its `name` if the field is absent.
pub(in crate::paxos::codec::frame) fn required_u128(
    field: Option<Uint128>,
    name: &'static str,
) -> Result<u128, WireError> {
    let Uint128 { high, low } = field.ok_or(WireError::Missing(name))?;
    Ok(u128::from(high) << 64 | u128::from(low))
}

/// Converts a required field into a UUID. Fails with its `name` if the field is absent.
pub(in crate::paxos::codec::frame) fn required_uuid(
    field: Option<Uint128>,
    name: &'static str,
) -> Result<Uuid, WireError> {
    required_u128(field, name).map(Uuid::from_u128)
}

/// Converts every item of a list.
pub(in crate::paxos::codec::frame) fn convert_all<T, U>(list: Vec<T>) -> Result<Vec<U>, WireError>
where
    T: TryInto<U, Error = WireError>,
{
    list.into_iter().map(TryInto::try_into).collect()
}

/// Converts a list of accepted proposals. Their batches go into the payload, so only the lengths
/// are included.
pub(in crate::paxos::codec::frame) fn accepted_list(list: &[message::Accepted]) -> Vec<Accepted> {
    list.iter()
        .map(|accepted| Accepted {
            slot: accepted.slot.get(),
            ballot: Some((&accepted.ballot).into()),
            length: length(accepted.batch.len()),
        })
        .collect()
}

fn learners_from_wire(numbers: &[u32]) -> Result<BTreeSet<LearnerId>, WireError> {
    numbers.iter().map(|number| Ok(LearnerId(node(*number)?))).collect()
}

fn learners_to_wire(learners: &BTreeSet<LearnerId>) -> Vec<u32> {
    learners.iter().map(|learner| node_number(learner.node())).collect()
}

fn count_from_wire(number: u64) -> Result<usize, WireError> {
    usize::try_from(number).map_err(|_| WireError::Number(number))
}

fn count_to_wire(count: usize) -> u64 {
    u64::try_from(count).expect("no machine counts beyond 64 bits")
}

impl From<u128> for Uint128 {
    fn from(number: u128) -> Self {
        Self {
            high: u64::try_from(number >> 64).expect("64 bits are left"),
            low: u64::try_from(number & u128::from(u64::MAX)).expect("64 bits are left"),
        }
    }
}

impl From<&types::Ballot> for Ballot {
    fn from(ballot: &types::Ballot) -> Self {
        Self {
            round: ballot.round,
            proposer: node_number(ballot.proposer.node()),
            incarnation: ballot.incarnation.0,
        }
    }
}

impl TryFrom<Ballot> for types::Ballot {
    type Error = WireError;

    fn try_from(ballot: Ballot) -> Result<Self, WireError> {
        Ok(Self {
            round: ballot.round,
            proposer: ProposerId(node(ballot.proposer)?),
            incarnation: Incarnation(ballot.incarnation),
        })
    }
}

impl From<&types::CommandId> for CommandId {
    fn from(name: &types::CommandId) -> Self {
        Self { session: Some(name.session.0.as_u128().into()), sequence: name.sequence.0 }
    }
}

impl TryFrom<CommandId> for types::CommandId {
    type Error = WireError;

    fn try_from(name: CommandId) -> Result<Self, WireError> {
        Ok(Self {
            session: SessionId(required_uuid(name.session, "session")?),
            sequence: Sequence(name.sequence),
        })
    }
}

impl From<&types::Epoch> for Epoch {
    fn from(epoch: &types::Epoch) -> Self {
        let LogLimits { idempotency_window, session_window, sessions_max } = epoch.limits;
        let member = |(acceptor, storage): (&AcceptorId, &StorageId)| Member {
            acceptor: node_number(acceptor.node()),
            storage: Some(storage.0.as_u128().into()),
        };
        Self {
            cluster: epoch.cluster.clone(),
            acceptors: epoch.acceptors.iter().map(member).collect(),
            learners: learners_to_wire(&epoch.learners),
            idempotency_window,
            session_window,
            sessions_max,
            succession: epoch.succession.as_ref().map(Into::into),
            machines: epoch.machines.as_ref().map(|table| table.bytes().clone()),
        }
    }
}

impl From<&types::Succession> for Succession {
    fn from(succession: &types::Succession) -> Self {
        Self {
            number: succession.number,
            founded: succession.founded.0,
            seal: succession.seal.get(),
            ballot: Some((&succession.ballot).into()),
            file: succession.file.map(|file| Bytes::copy_from_slice(file.bytes())),
        }
    }
}

impl TryFrom<Succession> for types::Succession {
    type Error = WireError;

    fn try_from(succession: Succession) -> Result<Self, WireError> {
        let file = succession.file.map(|mut file| take_listing(&mut file)).transpose();
        Ok(Self {
            number: succession.number,
            founded: EpochDigest(succession.founded),
            seal: Slot::new(succession.seal),
            ballot: required(succession.ballot, "ballot")?,
            file: file.map_err(|_| WireError::Missing("file"))?,
        })
    }
}

impl From<&(Slot, types::Ballot)> for LeaderBallotInSlot {
    fn from((slot, ballot): &(Slot, types::Ballot)) -> Self {
        Self { slot: slot.get(), ballot: Some(ballot.into()) }
    }
}

impl TryFrom<LeaderBallotInSlot> for (Slot, types::Ballot) {
    type Error = WireError;

    fn try_from(led: LeaderBallotInSlot) -> Result<Self, WireError> {
        Ok((Slot::new(led.slot), required(led.ballot, "ballot")?))
    }
}

impl TryFrom<Epoch> for types::Epoch {
    type Error = WireError;

    fn try_from(epoch: Epoch) -> Result<Self, WireError> {
        let member = |member: Member| {
            let storage = StorageId(required_uuid(member.storage, "storage")?);
            Ok::<_, WireError>((AcceptorId(node(member.acceptor)?), storage))
        };
        let may_have_table =
            epoch.succession.as_ref().is_some_and(|succession| succession.file.is_none());
        let table = |json: Bytes| {
            SealedTable::decode(&json)
                .filter(|_| may_have_table)
                .ok_or(WireError::Missing("machines"))
        };
        Ok(Self {
            cluster: epoch.cluster,
            machines: epoch.machines.map(table).transpose()?,
            acceptors: epoch.acceptors.into_iter().map(member).collect::<Result<_, _>>()?,
            learners: learners_from_wire(&epoch.learners)?,
            limits: LogLimits {
                idempotency_window: epoch.idempotency_window,
                session_window: epoch.session_window,
                sessions_max: epoch.sessions_max,
            },
            succession: epoch.succession.map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<&types::Ballot> for Leader {
    fn from(ballot: &types::Ballot) -> Self {
        Self { ballot: Some(ballot.into()), format: 0 }
    }
}

impl Leader {
    /// Adds the format version in force.
    pub(in crate::paxos::codec::frame) const fn with_format(self, format: u32) -> Self {
        Self { format, ..self }
    }

    /// Returns the leader's ballot.
    pub(in crate::paxos::codec::frame) fn ballot(self) -> Result<types::Ballot, WireError> {
        required(self.ballot, "ballot")
    }
}

impl From<&message::Submission> for Submission {
    fn from(submission: &message::Submission) -> Self {
        Self { name: Some((&submission.id).into()), length: length(submission.command.len()) }
    }
}

impl From<&message::Identity> for Identity {
    fn from(identity: &message::Identity) -> Self {
        Self {
            acceptor: node_number(identity.acceptor.node()),
            storage: Some(identity.storage.0.as_u128().into()),
            epoch: identity.epoch.as_ref().map(Into::into),
            active: identity.active,
            nonce: identity.nonce,
        }
    }
}

impl TryFrom<Identity> for message::Identity {
    type Error = WireError;

    fn try_from(identity: Identity) -> Result<Self, WireError> {
        Ok(Self {
            acceptor: AcceptorId(node(identity.acceptor)?),
            storage: StorageId(required_uuid(identity.storage, "storage")?),
            epoch: identity.epoch.map(TryInto::try_into).transpose()?,
            active: identity.active,
            nonce: identity.nonce,
        })
    }
}

impl From<&message::Vote> for Vote {
    fn from(vote: &message::Vote) -> Self {
        Self {
            acceptor: node_number(vote.acceptor.node()),
            slot: vote.slot.get(),
            ballot: Some((&vote.ballot).into()),
            digest: vote.digest.0,
        }
    }
}

impl TryFrom<Vote> for message::Vote {
    type Error = WireError;

    fn try_from(vote: Vote) -> Result<Self, WireError> {
        Ok(Self {
            acceptor: AcceptorId(node(vote.acceptor)?),
            slot: Slot::new(vote.slot),
            ballot: required(vote.ballot, "ballot")?,
            digest: BatchDigest(vote.digest),
        })
    }
}

impl From<&message::Refusal> for Refusal {
    fn from(refusal: &message::Refusal) -> Self {
        match refusal {
            message::Refusal::Promised(ballot) => Self::Promised(ballot.into()),
            message::Refusal::Trimmed(slot) => Self::Trimmed(slot.get()),
            message::Refusal::BeyondWindow(slot) => Self::BeyondWindow(slot.get()),
            message::Refusal::OtherValue => Self::OtherValue(()),
            message::Refusal::NotPromised => Self::NotPromised(()),
        }
    }
}

impl TryFrom<Refusal> for message::Refusal {
    type Error = WireError;

    fn try_from(refusal: Refusal) -> Result<Self, WireError> {
        Ok(match refusal {
            Refusal::Promised(ballot) => Self::Promised(ballot.try_into()?),
            Refusal::Trimmed(slot) => Self::Trimmed(Slot::new(slot)),
            Refusal::BeyondWindow(slot) => Self::BeyondWindow(Slot::new(slot)),
            Refusal::OtherValue(()) => Self::OtherValue,
            Refusal::NotPromised(()) => Self::NotPromised,
        })
    }
}

impl From<&message::JournalPressure> for JournalPressure {
    fn from(pressure: &message::JournalPressure) -> Self {
        Self { full: pressure.full, lagging: learners_to_wire(&pressure.lagging) }
    }
}

impl TryFrom<JournalPressure> for message::JournalPressure {
    type Error = WireError;

    fn try_from(pressure: JournalPressure) -> Result<Self, WireError> {
        Ok(Self { full: pressure.full, lagging: learners_from_wire(&pressure.lagging)? })
    }
}

impl Span {
    fn of(first: Index, last: Index) -> Self {
        Self { first: first.get(), last: last.get() }
    }

    fn of_revisions(before: Revision, after: Revision) -> Self {
        Self { first: before.get(), last: after.get() }
    }

    fn to_indices(self) -> (Index, Index) {
        (Index::new(self.first), Index::new(self.last))
    }
}

impl Outcome {
    /// Converts the outcome of a delivered command. Returns `None` for the other outcomes, which
    /// have no variant on the wire.
    fn of(outcome: state_machine::Outcome) -> Option<Self> {
        Some(match outcome {
            state_machine::Outcome::Opened => Self::Opened(()),
            state_machine::Outcome::Applied { first, last } => Self::Applied(Span::of(first, last)),
            state_machine::Outcome::Repeated { first, last } => {
                Self::Repeated(Span::of(first, last))
            }
            state_machine::Outcome::KeyReused => Self::KeyReused(()),
            state_machine::Outcome::AlreadySent { last_line } => Self::AlreadySent(last_line),
            state_machine::Outcome::OutOfOrder => Self::OutOfOrder(()),
            state_machine::Outcome::Keys { before, after } => {
                Self::Keys(Span::of_revisions(before, after))
            }
            state_machine::Outcome::KeysRefused(refusal) => Self::KeysRefused(refusal.number()),
            state_machine::Outcome::TargetKeys { before, after } => {
                Self::TargetKeys(Span::of_revisions(before, after))
            }
            state_machine::Outcome::NotApplied => Self::NotApplied(()),
            state_machine::Outcome::Refused => Self::Refused(()),
            state_machine::Outcome::TargetApplied { first, last } => {
                Self::TargetApplied(Span::of(first, last))
            }
            state_machine::Outcome::TargetNotApplied => Self::TargetNotApplied(()),
            state_machine::Outcome::TargetForgotten => Self::TargetForgotten(()),
            state_machine::Outcome::Pending
            | state_machine::Outcome::Unknown
            | state_machine::Outcome::Forgotten => return None,
        })
    }
}

impl TryFrom<Outcome> for state_machine::Outcome {
    type Error = WireError;

    fn try_from(outcome: Outcome) -> Result<Self, WireError> {
        Ok(match outcome {
            Outcome::Keys(Span { first, last }) => {
                Self::Keys { before: Revision::new(first), after: Revision::new(last) }
            }
            Outcome::KeysRefused(number) => {
                let refusal = kv::Refusal::of_number(number);
                Self::KeysRefused(refusal.ok_or(WireError::Number(u64::from(number)))?)
            }
            Outcome::TargetKeys(Span { first, last }) => {
                Self::TargetKeys { before: Revision::new(first), after: Revision::new(last) }
            }
            Outcome::Opened(()) => Self::Opened,
            Outcome::Applied(span) => {
                let (first, last) = span.to_indices();
                Self::Applied { first, last }
            }
            Outcome::Repeated(span) => {
                let (first, last) = span.to_indices();
                Self::Repeated { first, last }
            }
            Outcome::KeyReused(()) => Self::KeyReused,
            Outcome::AlreadySent(last_line) => Self::AlreadySent { last_line },
            Outcome::OutOfOrder(()) => Self::OutOfOrder,
            Outcome::NotApplied(()) => Self::NotApplied,
            Outcome::Refused(()) => Self::Refused,
            Outcome::TargetApplied(span) => {
                let (first, last) = span.to_indices();
                Self::TargetApplied { first, last }
            }
            Outcome::TargetNotApplied(()) => Self::TargetNotApplied,
            Outcome::TargetForgotten(()) => Self::TargetForgotten,
        })
    }
}

impl From<message::SnapshotPart> for SnapshotPart {
    fn from(part: message::SnapshotPart) -> Self {
        Self { slot: part.slot.get(), offset: part.offset }
    }
}

impl From<SnapshotPart> for message::SnapshotPart {
    fn from(part: SnapshotPart) -> Self {
        Self { slot: Slot::new(part.slot), offset: part.offset }
    }
}

impl From<&message::Notice> for Notice {
    fn from(notice: &message::Notice) -> Self {
        let is_forgotten = notice.outcome == state_machine::Outcome::Forgotten;
        Self {
            name: Some((&notice.id).into()),
            slot: notice.slot.get(),
            ballot: Some((&notice.ballot).into()),
            outcome: if is_forgotten {
                Some(Outcome::Refused(()))
            } else {
                Outcome::of(notice.outcome)
            },
            is_forgotten,
            keys: length(notice.keys.len()),
        }
    }
}

impl TryFrom<Notice> for message::Notice {
    type Error = WireError;

    fn try_from(notice: Notice) -> Result<Self, WireError> {
        let outcome = notice.outcome.ok_or(WireError::Missing("outcome"))?.try_into()?;
        Ok(Self {
            id: required(notice.name, "name")?,
            outcome: if notice.is_forgotten { state_machine::Outcome::Forgotten } else { outcome },
            slot: Slot::new(notice.slot),
            ballot: required(notice.ballot, "ballot")?,
            // The encoded key-value result is in the frame's payload, so the frame's decoder fills
            // it in later.
            keys: Bytes::new(),
        })
    }
}

impl super::AwaitStored {
    pub(in crate::paxos::codec::frame) fn of(
        nonce: u64,
        slot: Slot,
        leaving: &BTreeSet<LearnerId>,
    ) -> Self {
        Self { nonce, slot: slot.get(), leaving: learners_to_wire(leaving) }
    }

    pub(in crate::paxos::codec::frame) fn into_message(
        self,
    ) -> Result<message::ToLearner, WireError> {
        let slot = Slot::new(self.slot);
        let leaving = learners_from_wire(&self.leaving)?;
        Ok(message::ToLearner::AwaitStored { nonce: self.nonce, slot, leaving })
    }
}

impl ReturnedCommands {
    /// Creates the body for the commands with these ids, which `proposer` returns to their gateway.
    pub(in crate::paxos::codec::frame) fn of(
        proposer: ProposerId,
        number: u64,
        names: &[types::CommandId],
        reason: &message::RejectReason,
    ) -> Self {
        Self {
            proposer: node_number(proposer.node()),
            number,
            names: names.iter().map(Into::into).collect(),
            reason: Some(reason.into()),
            is_too_large: *reason == message::RejectReason::TooLarge,
            has_no_space: *reason == message::RejectReason::NoSpace,
        }
    }

    /// Returns why the proposer has returned the commands.
    pub(in crate::paxos::codec::frame) fn reason(
        &self,
    ) -> Result<message::RejectReason, WireError> {
        let reason = required(self.reason.clone(), "reason")?;
        let reason = if self.has_no_space { message::RejectReason::NoSpace } else { reason };
        Ok(if self.is_too_large { message::RejectReason::TooLarge } else { reason })
    }
}

impl From<&message::RejectReason> for RejectReason {
    fn from(reason: &message::RejectReason) -> Self {
        match reason {
            message::RejectReason::NotLeader { leader } => {
                let leader = leader.map(|leader| node_number(leader.node()));
                Self::NotLeader(NotLeader { leader })
            }
            message::RejectReason::NoQuorum { need, have, missing } => Self::NoQuorum(NoQuorum {
                need: count_to_wire(*need),
                have: count_to_wire(*have),
                missing: missing.iter().map(|acceptor| node_number(acceptor.node())).collect(),
            }),
            message::RejectReason::Busy
            | message::RejectReason::TooLarge
            | message::RejectReason::NoSpace => Self::Busy(()),
            message::RejectReason::OldPrograms => Self::OldPrograms(()),
            message::RejectReason::JournalFull { lagging } => {
                Self::JournalFull(JournalFull { lagging: learners_to_wire(lagging) })
            }
        }
    }
}

impl TryFrom<RejectReason> for message::RejectReason {
    type Error = WireError;

    fn try_from(reason: RejectReason) -> Result<Self, WireError> {
        Ok(match reason {
            RejectReason::NotLeader(NotLeader { leader }) => {
                Self::NotLeader { leader: leader.map(node).transpose()?.map(ProposerId) }
            }
            RejectReason::NoQuorum(NoQuorum { need, have, missing }) => Self::NoQuorum {
                need: count_from_wire(need)?,
                have: count_from_wire(have)?,
                missing: missing
                    .into_iter()
                    .map(|number| node(number).map(AcceptorId))
                    .collect::<Result<_, _>>()?,
            },
            RejectReason::Busy(()) => Self::Busy,
            RejectReason::OldPrograms(()) => Self::OldPrograms,
            RejectReason::JournalFull(JournalFull { lagging }) => {
                Self::JournalFull { lagging: learners_from_wire(&lagging)? }
            }
        })
    }
}
