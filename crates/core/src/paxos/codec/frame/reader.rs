//! Decodes messages from frames.

use std::mem;

use bytes::Bytes;

use crate::kv::Quota;
use crate::paxos::codec::record::take_file_record;
use crate::paxos::message::{
    Accepted, Notice, ReadPage, Submission, ToAcceptor, ToGateway, ToLearner, ToPreVoteResponder,
    ToProposer, ToRelay,
};
use crate::types::{
    AcceptorId, Batch, Epoch, FormatVersion, Index, LearnerId, ProposerId, SessionId, Slot,
    StorageId,
};

use super::body::{self, convert_all, node, required, required_u128, required_uuid};
use super::old_users::JoinsBody;
use super::repair::{RepairBody, SpaceBody};
use super::{WireError, kind, take};

/// Decodes the body and payload of one frame into a message.
pub(super) struct Reader {
    /// The kind from the header.
    pub(super) kind: u8,
    /// The Protobuf body, still encoded.
    pub(super) body: Bytes,
    /// The part of the payload that has not been consumed yet.
    pub(super) payload: Bytes,
}

impl Reader {
    fn decode_body<B: prost::Message + Default>(&self) -> Result<B, WireError> {
        B::decode(self.body.as_ref()).map_err(|error| WireError::Body { kind: self.kind, error })
    }

    /// Takes the whole payload as a batch.
    fn take_batch(&mut self) -> Batch {
        Batch::from_bytes(mem::take(&mut self.payload))
    }

    /// Converts a list of accepted proposals, and takes the batch of each from the payload.
    fn take_accepted_list(
        &mut self,
        list: Vec<body::Accepted>,
    ) -> Result<Vec<Accepted>, WireError> {
        let mut accepted = Vec::with_capacity(list.len());
        for body::Accepted { slot, ballot, length } in list {
            accepted.push(Accepted {
                slot: Slot::new(slot),
                ballot: required(ballot, "ballot")?,
                batch: Batch::from_bytes(take(&mut self.payload, length)?),
            });
        }
        Ok(accepted)
    }

    /// Converts a list of submissions, and takes the command of each from the payload.
    fn take_submissions(
        &mut self,
        list: Vec<body::Submission>,
    ) -> Result<Vec<Submission>, WireError> {
        let mut submissions = Vec::with_capacity(list.len());
        for body::Submission { name, length } in list {
            submissions.push(Submission {
                id: required(name, "name")?,
                command: take(&mut self.payload, length)?,
            });
        }
        Ok(submissions)
    }

    /// Converts a list of command outcomes, and takes the key-value result of each from the
    /// payload.
    fn take_notices(&mut self, list: Vec<body::Notice>) -> Result<Vec<Notice>, WireError> {
        let mut notices = Vec::with_capacity(list.len());
        for notice in list {
            let keys = take(&mut self.payload, notice.keys)?;
            notices.push(Notice { keys, ..notice.try_into()? });
        }
        Ok(notices)
    }

    /// Converts a list of replies to read requests, and takes the body of each from the payload.
    fn take_pages(&mut self, list: Vec<body::ReadReply>) -> Result<Vec<ReadPage>, WireError> {
        let mut pages = Vec::with_capacity(list.len());
        for body::ReadReply { number, length } in list {
            let body = length.map(|length| take(&mut self.payload, length)).transpose()?;
            pages.push(ReadPage { number, body });
        }
        Ok(pages)
    }

    pub(super) fn decode_for_acceptor(&mut self) -> Result<ToAcceptor, WireError> {
        Ok(match self.kind {
            kind::IDENTIFY => {
                let body::NonceRequest { nonce } = self.decode_body()?;
                ToAcceptor::Identify { nonce }
            }
            kind::EPOCH_BEGUN => {
                let body::EpochBody { epoch } = self.decode_body()?;
                ToAcceptor::Begun { epoch: required(epoch, "epoch")? }
            }
            kind::FORM => {
                let body::EpochBody { epoch } = self.decode_body()?;
                ToAcceptor::Form { epoch: required(epoch, "epoch")? }
            }
            kind::PREPARE => {
                let body::Prepare { ballot, from_slot } = self.decode_body()?;
                ToAcceptor::Prepare {
                    ballot: required(ballot, "ballot")?,
                    from_slot: Slot::new(from_slot),
                }
            }
            kind::ACCEPT => {
                let body::Accept { ballot, slot, first_unchosen, learner } = self.decode_body()?;
                ToAcceptor::Accept {
                    ballot: required(ballot, "ballot")?,
                    slot: Slot::new(slot),
                    first_unchosen: Slot::new(first_unchosen),
                    learner: learner.map(node).transpose()?.map(LearnerId),
                    batch: self.take_batch(),
                }
            }
            kind::HIGHEST_VOTE_REQUEST => {
                let body::NonceRequest { nonce } = self.decode_body()?;
                ToAcceptor::HighestVote { nonce }
            }
            kind::FETCH_VOTES => {
                let body::Fetch { from_slot } = self.decode_body()?;
                ToAcceptor::Fetch { from_slot: Slot::new(from_slot) }
            }
            kind::DURABLE => {
                let body::Durable { learner, storage, slot, format } = self.decode_body()?;
                ToAcceptor::Durable {
                    learner: LearnerId(node(learner)?),
                    storage: StorageId(required_uuid(storage, "storage")?),
                    slot: Slot::new(slot),
                    format: FormatVersion::new(format),
                }
            }
            kind::REPLY_REMINDER => {
                let body::Remembered { ballot, slot } = self.decode_body()?;
                ToAcceptor::Remembered {
                    ballot: required(ballot, "ballot")?,
                    slot: Slot::new(slot),
                }
            }
            other => return Err(WireError::Kind(other)),
        })
    }

    pub(super) fn decode_for_relay(&mut self) -> Result<ToRelay, WireError> {
        let body = self.decode_body::<body::Relay>();
        Ok(match self.kind {
            kind::SEEK_RELAY => body.map(|_| ToRelay::Seek)?,
            kind::OFFER_RELAY => ToRelay::Offer { leader: node(body?.to)? },
            kind::ROUTE => {
                let body = body?;
                ToRelay::Route { node: node(body.node)?, leader: node(body.to)? }
            }
            kind::CARRY => {
                let body = body?;
                let frame = take(&mut self.payload, body.length)?;
                // Refuse a relay frame inside a relay frame. Unbounded nesting could overflow the
                // stack.
                if let Some(&inner) =
                    frame.get(1).filter(|&byte| byte & kind::RECEIVER_ROLE_MASK == kind::RELAY)
                {
                    return Err(WireError::Kind(inner));
                }
                ToRelay::Carry { to: node(body.to)?, envelope: Box::new(super::decode(frame)?) }
            }
            other => return Err(WireError::Kind(other)),
        })
    }

    pub(super) fn decode_for_pre_vote_responder(
        &mut self,
    ) -> Result<ToPreVoteResponder, WireError> {
        Ok(match self.kind {
            kind::PRE_VOTE_HEARTBEAT => ToPreVoteResponder::Heartbeat {
                ballot: self.decode_body::<body::Leader>()?.ballot()?,
            },
            kind::IS_LEADER_ALIVE => {
                let body::NonceRequest { nonce } = self.decode_body()?;
                ToPreVoteResponder::IsLeaderAlive { nonce }
            }
            kind::PRE_VOTE_RESIGN => {
                ToPreVoteResponder::Resign { ballot: self.decode_body::<body::Leader>()?.ballot()? }
            }
            other => return Err(WireError::Kind(other)),
        })
    }

    pub(super) fn decode_for_proposer(&mut self) -> Result<ToProposer, WireError> {
        Ok(match self.kind {
            kind::PROPOSER_IDENTITY => {
                ToProposer::Identity(self.decode_body::<body::Identity>()?.try_into()?)
            }
            kind::PROMISE => {
                let body: body::Promise = self.decode_body()?;
                ToProposer::Promise {
                    acceptor: AcceptorId(node(body.acceptor)?),
                    ballot: required(body.ballot, "ballot")?,
                    from_slot: Slot::new(body.from_slot),
                    accepted: self.take_accepted_list(body.accepted)?,
                    next_slot: body.next_slot.map(Slot::new),
                    trimmed_slot: Slot::new(body.trimmed_slot),
                    learned_slot: Slot::new(body.learned_slot),
                    led: convert_all(body.led)?,
                }
            }
            kind::PROPOSER_VOTE => ToProposer::Vote(self.decode_body::<body::Vote>()?.try_into()?),
            kind::NACK => {
                let body::Nack { acceptor, ballot, slot, refusal } = self.decode_body()?;
                ToProposer::Nack {
                    acceptor: AcceptorId(node(acceptor)?),
                    ballot: required(ballot, "ballot")?,
                    slot: slot.map(Slot::new),
                    refusal: required(refusal, "refusal")?,
                }
            }
            kind::LEADER_ALIVE => {
                let body::LeaderAlive { acceptor, nonce, leader_heard, promised } =
                    self.decode_body()?;
                ToProposer::LeaderAlive {
                    acceptor: AcceptorId(node(acceptor)?),
                    nonce,
                    led: leader_heard,
                    promised: promised.map(TryInto::try_into).transpose()?,
                }
            }
            kind::HEARTBEAT_ACK => {
                let body::HeartbeatAck { acceptor, ballot, pressure } = self.decode_body()?;
                ToProposer::HeartbeatAck {
                    acceptor: AcceptorId(node(acceptor)?),
                    ballot: required(ballot, "ballot")?,
                    pressure: required(pressure, "pressure")?,
                }
            }
            kind::PROPOSER_HEARTBEAT => {
                ToProposer::Heartbeat { ballot: self.decode_body::<body::Leader>()?.ballot()? }
            }
            kind::PROPOSER_RESIGN => {
                ToProposer::Resign { ballot: self.decode_body::<body::Leader>()?.ballot()? }
            }
            kind::SUBMIT => {
                let body::Submit { session, number, commands } = self.decode_body()?;
                ToProposer::Submit {
                    session: SessionId(required_uuid(session, "session")?),
                    number,
                    commands: self.take_submissions(commands)?,
                }
            }
            kind::RESOLVE_SLOTS => {
                let body::ResolveSlots { from_slot, through } = self.decode_body()?;
                ToProposer::ResolveSlots {
                    from_slot: Slot::new(from_slot),
                    through: Slot::new(through),
                }
            }
            kind::DELIVERED => self.decode_delivered()?,
            kind::STORED => {
                let body::Stored { learner, nonce } = self.decode_body()?;
                ToProposer::Stored { learner: LearnerId(node(learner)?), nonce }
            }
            kind::PROPOSER_ASK_EPOCH => {
                self.decode_body::<()>()?;
                ToProposer::AskEpoch
            }
            kind::LEARNER_WAITS_TO_JOIN => self.decode_body::<JoinsBody>()?.into(),
            kind::DISK_SPACE => ToProposer::Space(self.decode_body::<SpaceBody>()?.into()),
            kind::PROPOSER_EPOCH => ToProposer::Epoch(self.decode_optional_epoch()?),
            other => return Err(WireError::Kind(other)),
        })
    }

    fn decode_delivered(&self) -> Result<ToProposer, WireError> {
        let body::Delivered { learner, slot, format, quota, file } = self.decode_body()?;
        let file = file.map(|mut file| take_file_record(&mut file)).transpose();
        Ok(ToProposer::Delivered {
            learner: LearnerId(node(learner)?),
            slot: Slot::new(slot),
            format: format.map(FormatVersion::new),
            quota: quota
                .map(|quota| Quota { max_bytes: quota.max_bytes, history_ms: quota.history_ms }),
            file: file.map_err(|_| WireError::Missing("file"))?,
        })
    }

    /// Decodes a body that has an optional epoch.
    fn decode_optional_epoch(&self) -> Result<Option<Epoch>, WireError> {
        self.decode_body::<body::EpochBody>()?.epoch.map(TryInto::try_into).transpose()
    }

    fn take_proposal(&mut self) -> Result<Accepted, WireError> {
        let body::Proposed { slot, ballot } = self.decode_body()?;
        Ok(Accepted {
            slot: Slot::new(slot),
            ballot: required(ballot, "ballot")?,
            batch: self.take_batch(),
        })
    }

    pub(super) fn decode_for_learner(&mut self) -> Result<ToLearner, WireError> {
        Ok(match self.kind {
            kind::LEARNER_VOTE => ToLearner::Vote(self.decode_body::<body::Vote>()?.try_into()?),
            kind::PROPOSED => ToLearner::Proposed(self.take_proposal()?),
            kind::CHOSEN => ToLearner::Chosen(self.take_proposal()?),
            kind::LEARNER_HEARTBEAT => {
                let body::LearnerHeartbeat { ballot, first_unchosen } = self.decode_body()?;
                ToLearner::Heartbeat {
                    ballot: required(ballot, "ballot")?,
                    first_unchosen: Slot::new(first_unchosen),
                }
            }
            kind::VOTES => {
                let body: body::Votes = self.decode_body()?;
                ToLearner::Votes {
                    acceptor: AcceptorId(node(body.acceptor)?),
                    from_slot: Slot::new(body.from_slot),
                    votes: self.take_accepted_list(body.accepted)?,
                    next_slot: body.next_slot.map(Slot::new),
                    trimmed_slot: Slot::new(body.trimmed_slot),
                }
            }
            kind::HIGHEST_VOTE_REPLY => {
                let body::HighestVoteReply { acceptor, nonce, slot } = self.decode_body()?;
                let acceptor = AcceptorId(node(acceptor)?);
                ToLearner::HighestVote { acceptor, nonce, slot: Slot::new(slot) }
            }
            kind::LEARNER_IDENTITY => {
                ToLearner::Identity(self.decode_body::<body::Identity>()?.try_into()?)
            }
            kind::FETCH_ENTRIES => {
                let body::FetchEntries { learner, from_slot, part } = self.decode_body()?;
                ToLearner::FetchEntries {
                    learner: LearnerId(node(learner)?),
                    from_slot: Slot::new(from_slot),
                    part: part.map(Into::into),
                }
            }
            kind::SNAPSHOT => {
                let body::Snapshot { learner, part, length } = self.decode_body()?;
                ToLearner::Snapshot {
                    learner: LearnerId(node(learner)?),
                    part: part.ok_or(WireError::Missing("part"))?.into(),
                    length,
                    bytes: mem::take(&mut self.payload),
                }
            }
            kind::ENTRIES => {
                let body::Entries { learner, accepted, delivered_slot } = self.decode_body()?;
                ToLearner::Entries {
                    learner: LearnerId(node(learner)?),
                    entries: self.take_accepted_list(accepted)?,
                    delivered_slot: Slot::new(delivered_slot),
                }
            }
            kind::STATE_HASH => {
                let body::Checkpoint { learner, index, hash, requests } = self.decode_body()?;
                ToLearner::Checkpoint {
                    learner: LearnerId(node(learner)?),
                    index: Index::new(index),
                    requests,
                    hash: required_u128(hash, "hash")?,
                }
            }
            kind::FORWARDED_READS => {
                let body::Questions { gateway, questions } = self.decode_body()?;
                ToLearner::Questions {
                    gateway: node(gateway)?,
                    questions: questions.into_iter().map(Into::into).collect(),
                }
            }
            kind::AWAIT_STORED => self.decode_body::<body::AwaitStored>()?.into_message()?,
            kind::LEARNER_ASK_EPOCH => {
                self.decode_body::<()>()?;
                ToLearner::AskEpoch
            }
            kind::REPAIR => ToLearner::Repair(self.decode_body::<RepairBody>()?.try_into()?),
            kind::LEARNER_EPOCH => ToLearner::Epoch(self.decode_optional_epoch()?),
            other => return Err(WireError::Kind(other)),
        })
    }

    pub(super) fn decode_for_gateway(&mut self) -> Result<ToGateway, WireError> {
        Ok(match self.kind {
            kind::NOTICES => {
                let body::Notices { learner, notices, format } = self.decode_body()?;
                let learner = LearnerId(node(learner)?);
                let notices = self.take_notices(notices)?;
                ToGateway::Notices { learner, format: FormatVersion::new(format), notices }
            }
            kind::REFUSED => {
                let body: body::ReturnedCommands = self.decode_body()?;
                ToGateway::Refused {
                    proposer: ProposerId(node(body.proposer)?),
                    number: body.number,
                    reason: body.reason()?,
                    ids: convert_all(body.names)?,
                }
            }
            kind::ABANDONED => {
                let body: body::ReturnedCommands = self.decode_body()?;
                ToGateway::Abandoned {
                    proposer: ProposerId(node(body.proposer)?),
                    number: body.number,
                    reason: body.reason()?,
                    ids: convert_all(body.names)?,
                }
            }
            kind::LEADING => {
                let body: body::Leader = self.decode_body()?;
                ToGateway::Leading {
                    ballot: body.ballot()?,
                    format: FormatVersion::new(body.format),
                }
            }
            kind::READ_REPLIES => {
                let body::Pages { learner, pages } = self.decode_body()?;
                ToGateway::Pages {
                    learner: LearnerId(node(learner)?),
                    pages: self.take_pages(pages)?,
                }
            }
            other => return Err(WireError::Kind(other)),
        })
    }
}
