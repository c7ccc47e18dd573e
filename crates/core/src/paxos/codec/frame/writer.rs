//! Encodes messages as frames.

use bytes::{BufMut, Bytes, BytesMut};

use crate::kv::Quota;
use crate::paxos::codec::record::file_record_bytes;
use crate::paxos::message::{
    Accepted, Envelope, Message, ToAcceptor, ToGateway, ToLearner, ToPreVoteResponder, ToProposer,
    ToRelay,
};
use crate::types::{FormatVersion, Slot};

use super::body::{self, length, node_number};
use super::old_users::JoinsBody;
use super::repair::{RepairBody, SpaceBody};
use super::{
    EPOCH_PRESENT_FLAG, FORMAT_VERSION, HEADER_BYTES, LATER_EPOCH_BYTES, LATER_EPOCH_FLAG, kind,
};

/// Encodes one message, with its sender and epoch, as a frame.
#[derive(Clone, Copy)]
pub(super) struct Writer<'a> {
    /// The message to encode, with its sender and epoch.
    pub(super) envelope: &'a Envelope,
    /// Whether to write the payload. If not, the frame ends after its body, and the caller sends
    /// the payload from its own buffer.
    pub(super) writes_payload: bool,
}

impl Writer<'_> {
    /// Encodes the message in `envelope`, and returns the frame.
    pub(super) fn write(self) -> Bytes {
        match &self.envelope.message {
            Message::Acceptor(message) => self.encode_for_acceptor(message),
            Message::Witness(message) => self.encode_for_pre_vote_responder(message),
            Message::Proposer(message) => self.encode_for_proposer(message),
            Message::Learner(message) => self.encode_for_learner(message),
            Message::Gateway(message) => self.encode_for_gateway(message),
            Message::Relay(message) => self.encode_for_relay(message),
        }
    }

    /// Encodes a frame without a payload.
    fn encode(self, kind: u8, body: &impl prost::Message) -> Bytes {
        self.encode_with_payload(kind, body, [])
    }

    /// Encodes a frame with these values as its payload.
    fn encode_with_payload<'v, V>(self, kind: u8, body: &impl prost::Message, values: V) -> Bytes
    where
        V: IntoIterator<Item = &'v Bytes, IntoIter: Clone>,
    {
        let values = values.into_iter().filter(|_| self.writes_payload);
        let body_bytes = body.encoded_len();
        let payload_bytes = values.clone().map(Bytes::len).sum::<usize>();
        let epoch = self.envelope.epoch;
        let later = epoch.filter(|epoch| epoch.number > 1);
        let header_bytes = HEADER_BYTES + later.map_or(0, |_| LATER_EPOCH_BYTES);
        let mut out = BytesMut::with_capacity(header_bytes + body_bytes + payload_bytes);
        out.put_u8(FORMAT_VERSION);
        out.put_u8(kind);
        out.put_u8(self.envelope.from.get());
        out.put_u8(epoch.map_or(0, |_| EPOCH_PRESENT_FLAG) | later.map_or(0, |_| LATER_EPOCH_FLAG));
        out.put_u64_le(epoch.map_or(0, |epoch| epoch.founded.0));
        out.put_u32_le(length(body_bytes));
        if let Some(epoch) = later {
            out.put_u64_le(epoch.number);
            out.put_u64_le(epoch.digest.0);
        }
        body.encode_raw(&mut out);
        for value in values {
            out.put_slice(value);
        }
        out.freeze()
    }

    fn encode_for_acceptor(self, message: &ToAcceptor) -> Bytes {
        match message {
            ToAcceptor::Identify { nonce } => {
                self.encode(kind::IDENTIFY, &body::NonceRequest { nonce: *nonce })
            }
            ToAcceptor::Begun { epoch } => {
                self.encode(kind::EPOCH_BEGUN, &body::EpochBody { epoch: Some(epoch.into()) })
            }
            ToAcceptor::Form { epoch } => {
                self.encode(kind::FORM, &body::EpochBody { epoch: Some(epoch.into()) })
            }
            ToAcceptor::Prepare { ballot, from_slot } => {
                let ballot = Some(ballot.into());
                self.encode(kind::PREPARE, &body::Prepare { ballot, from_slot: from_slot.get() })
            }
            ToAcceptor::Accept { ballot, slot, first_unchosen, learner, batch } => {
                let body = body::Accept {
                    ballot: Some(ballot.into()),
                    slot: slot.get(),
                    first_unchosen: first_unchosen.get(),
                    learner: learner.map(|learner| node_number(learner.node())),
                };
                self.encode_with_payload(kind::ACCEPT, &body, [batch.bytes()])
            }
            ToAcceptor::HighestVote { nonce } => {
                self.encode(kind::HIGHEST_VOTE_REQUEST, &body::NonceRequest { nonce: *nonce })
            }
            ToAcceptor::Fetch { from_slot } => {
                self.encode(kind::FETCH_VOTES, &body::Fetch { from_slot: from_slot.get() })
            }
            ToAcceptor::Durable { learner, storage, slot, format } => {
                let body = body::Durable {
                    learner: node_number(learner.node()),
                    storage: Some(storage.0.as_u128().into()),
                    slot: slot.get(),
                    format: format.get(),
                };
                self.encode(kind::DURABLE, &body)
            }
            ToAcceptor::Remembered { ballot, slot } => {
                let body = body::Remembered { ballot: Some(ballot.into()), slot: slot.get() };
                self.encode(kind::REPLY_REMINDER, &body)
            }
        }
    }

    fn encode_for_relay(self, message: &ToRelay) -> Bytes {
        let to = |node| body::Relay { to: node_number(node), ..body::Relay::default() };
        match *message {
            ToRelay::Seek => self.encode(kind::SEEK_RELAY, &body::Relay::default()),
            ToRelay::Offer { leader } => self.encode(kind::OFFER_RELAY, &to(leader)),
            ToRelay::Route { node, leader } => {
                self.encode(kind::ROUTE, &body::Relay { node: node_number(node), ..to(leader) })
            }
            ToRelay::Carry { to: receiver, ref envelope } => {
                let frame = super::encode(envelope);
                let body = body::Relay { length: length(frame.len()), ..to(receiver) };
                self.encode_with_payload(kind::CARRY, &body, [&frame])
            }
        }
    }

    fn encode_for_pre_vote_responder(self, message: &ToPreVoteResponder) -> Bytes {
        match message {
            ToPreVoteResponder::Heartbeat { ballot } => {
                self.encode(kind::PRE_VOTE_HEARTBEAT, &body::Leader::from(ballot))
            }
            ToPreVoteResponder::IsLeaderAlive { nonce } => {
                self.encode(kind::IS_LEADER_ALIVE, &body::NonceRequest { nonce: *nonce })
            }
            ToPreVoteResponder::Resign { ballot } => {
                self.encode(kind::PRE_VOTE_RESIGN, &body::Leader::from(ballot))
            }
        }
    }

    fn encode_for_proposer(self, message: &ToProposer) -> Bytes {
        match message {
            ToProposer::Identity(identity) => {
                self.encode(kind::PROPOSER_IDENTITY, &body::Identity::from(identity))
            }
            ToProposer::Promise {
                acceptor,
                ballot,
                from_slot,
                accepted,
                next_slot,
                trimmed_slot,
                learned_slot,
                led,
            } => {
                let body = body::Promise {
                    acceptor: node_number(acceptor.node()),
                    ballot: Some(ballot.into()),
                    from_slot: from_slot.get(),
                    accepted: body::accepted_list(accepted),
                    next_slot: next_slot.map(Slot::get),
                    trimmed_slot: trimmed_slot.get(),
                    learned_slot: learned_slot.get(),
                    led: led.iter().map(Into::into).collect(),
                };
                let batches = accepted.iter().map(|proposal| proposal.batch.bytes());
                self.encode_with_payload(kind::PROMISE, &body, batches)
            }
            ToProposer::Vote(vote) => self.encode(kind::PROPOSER_VOTE, &body::Vote::from(vote)),
            ToProposer::Nack { acceptor, ballot, slot, refusal } => {
                let body = body::Nack {
                    acceptor: node_number(acceptor.node()),
                    ballot: Some(ballot.into()),
                    slot: slot.map(Slot::get),
                    refusal: Some(refusal.into()),
                };
                self.encode(kind::NACK, &body)
            }
            ToProposer::LeaderAlive { acceptor, nonce, led, promised } => {
                let body = body::LeaderAlive {
                    acceptor: node_number(acceptor.node()),
                    nonce: *nonce,
                    leader_heard: *led,
                    promised: promised.as_ref().map(Into::into),
                };
                self.encode(kind::LEADER_ALIVE, &body)
            }
            ToProposer::HeartbeatAck { acceptor, ballot, pressure } => {
                let body = body::HeartbeatAck {
                    acceptor: node_number(acceptor.node()),
                    ballot: Some(ballot.into()),
                    pressure: Some(pressure.into()),
                };
                self.encode(kind::HEARTBEAT_ACK, &body)
            }
            ToProposer::Heartbeat { ballot } => {
                self.encode(kind::PROPOSER_HEARTBEAT, &body::Leader::from(ballot))
            }
            ToProposer::Resign { ballot } => {
                self.encode(kind::PROPOSER_RESIGN, &body::Leader::from(ballot))
            }
            ToProposer::Submit { session, number, commands } => {
                let body = body::Submit {
                    session: Some(session.0.as_u128().into()),
                    number: *number,
                    commands: commands.iter().map(Into::into).collect(),
                };
                self.encode_with_payload(kind::SUBMIT, &body, commands.iter().map(|s| &s.command))
            }
            ToProposer::ResolveSlots { from_slot, through } => {
                let body =
                    body::ResolveSlots { from_slot: from_slot.get(), through: through.get() };
                self.encode(kind::RESOLVE_SLOTS, &body)
            }
            ToProposer::Delivered { learner, slot, format, quota, file } => {
                let body = body::Delivered {
                    learner: node_number(learner.node()),
                    slot: slot.get(),
                    format: format.map(FormatVersion::get),
                    quota: quota.map(quota_body),
                    file: file.map(file_record_bytes),
                };
                self.encode(kind::DELIVERED, &body)
            }
            ToProposer::Stored { learner, nonce } => {
                let body = body::Stored { learner: node_number(learner.node()), nonce: *nonce };
                self.encode(kind::STORED, &body)
            }
            ToProposer::Space(space) => self.encode(kind::DISK_SPACE, &SpaceBody::from(*space)),
            ToProposer::Joins => self.encode(kind::LEARNER_WAITS_TO_JOIN, &()),
            ToProposer::Users(report) => {
                self.encode(kind::LEARNER_WAITS_TO_JOIN, &JoinsBody::from(&**report))
            }
            ToProposer::AskEpoch => self.encode(kind::PROPOSER_ASK_EPOCH, &()),
            ToProposer::Epoch(epoch) => {
                let body = body::EpochBody { epoch: epoch.as_ref().map(Into::into) };
                self.encode(kind::PROPOSER_EPOCH, &body)
            }
        }
    }

    fn encode_proposal(self, kind: u8, Accepted { slot, ballot, batch }: &Accepted) -> Bytes {
        let body = body::Proposed { slot: slot.get(), ballot: Some(ballot.into()) };
        self.encode_with_payload(kind, &body, [batch.bytes()])
    }

    fn encode_for_learner(self, message: &ToLearner) -> Bytes {
        match message {
            ToLearner::Vote(vote) => self.encode(kind::LEARNER_VOTE, &body::Vote::from(vote)),
            ToLearner::Proposed(accepted) => self.encode_proposal(kind::PROPOSED, accepted),
            ToLearner::Chosen(accepted) => self.encode_proposal(kind::CHOSEN, accepted),
            ToLearner::Heartbeat { ballot, first_unchosen } => {
                let body = body::LearnerHeartbeat {
                    ballot: Some(ballot.into()),
                    first_unchosen: first_unchosen.get(),
                };
                self.encode(kind::LEARNER_HEARTBEAT, &body)
            }
            ToLearner::Votes { acceptor, from_slot, votes, next_slot, trimmed_slot } => {
                let body = body::Votes {
                    acceptor: node_number(acceptor.node()),
                    from_slot: from_slot.get(),
                    accepted: body::accepted_list(votes),
                    next_slot: next_slot.map(Slot::get),
                    trimmed_slot: trimmed_slot.get(),
                };
                self.encode_with_payload(kind::VOTES, &body, votes.iter().map(|a| a.batch.bytes()))
            }
            ToLearner::HighestVote { acceptor, nonce, slot } => {
                let body = body::HighestVoteReply {
                    acceptor: node_number(acceptor.node()),
                    nonce: *nonce,
                    slot: slot.get(),
                };
                self.encode(kind::HIGHEST_VOTE_REPLY, &body)
            }
            ToLearner::Identity(identity) => {
                self.encode(kind::LEARNER_IDENTITY, &body::Identity::from(identity))
            }
            ToLearner::FetchEntries { learner, from_slot, part } => {
                let body = body::FetchEntries {
                    learner: node_number(learner.node()),
                    from_slot: from_slot.get(),
                    part: part.map(Into::into),
                };
                self.encode(kind::FETCH_ENTRIES, &body)
            }
            ToLearner::Snapshot { learner, part, length, bytes } => {
                let body = body::Snapshot {
                    learner: node_number(learner.node()),
                    part: Some((*part).into()),
                    length: *length,
                };
                self.encode_with_payload(kind::SNAPSHOT, &body, [bytes])
            }
            ToLearner::Entries { learner, entries, delivered_slot } => {
                let body = body::Entries {
                    learner: node_number(learner.node()),
                    accepted: body::accepted_list(entries),
                    delivered_slot: delivered_slot.get(),
                };
                self.encode_with_payload(
                    kind::ENTRIES,
                    &body,
                    entries.iter().map(|a| a.batch.bytes()),
                )
            }
            ToLearner::Checkpoint { learner, index, requests, hash } => {
                let body = body::Checkpoint {
                    learner: node_number(learner.node()),
                    index: index.get(),
                    hash: Some((*hash).into()),
                    requests: *requests,
                };
                self.encode(kind::STATE_HASH, &body)
            }
            ToLearner::AwaitStored { nonce, slot, leaving } => {
                let body = body::AwaitStored::of(*nonce, *slot, leaving);
                self.encode(kind::AWAIT_STORED, &body)
            }
            ToLearner::Repair(repair) => self.encode(kind::REPAIR, &RepairBody::from(repair)),
            ToLearner::AskEpoch => self.encode(kind::LEARNER_ASK_EPOCH, &()),
            ToLearner::Epoch(epoch) => {
                let body = body::EpochBody { epoch: epoch.as_ref().map(Into::into) };
                self.encode(kind::LEARNER_EPOCH, &body)
            }
            ToLearner::Questions { gateway, questions } => {
                let body = body::Questions {
                    gateway: node_number(*gateway),
                    questions: questions.iter().map(Into::into).collect(),
                };
                self.encode(kind::FORWARDED_READS, &body)
            }
        }
    }

    fn encode_for_gateway(self, message: &ToGateway) -> Bytes {
        match message {
            ToGateway::Notices { learner, format, notices } => {
                let body = body::Notices {
                    learner: node_number(learner.node()),
                    notices: notices.iter().map(Into::into).collect(),
                    format: format_number(*format),
                };
                self.encode_with_payload(kind::NOTICES, &body, notices.iter().map(|it| &it.keys))
            }
            ToGateway::Refused { proposer, number, ids, reason } => self.encode(
                kind::REFUSED,
                &body::ReturnedCommands::of(*proposer, *number, ids, reason),
            ),
            ToGateway::Abandoned { proposer, number, ids, reason } => self.encode(
                kind::ABANDONED,
                &body::ReturnedCommands::of(*proposer, *number, ids, reason),
            ),
            ToGateway::Leading { ballot, format } => {
                let body = body::Leader::from(ballot).with_format(format_number(*format));
                self.encode(kind::LEADING, &body)
            }
            ToGateway::Pages { learner, pages } => {
                let body = body::Pages {
                    learner: node_number(learner.node()),
                    pages: pages.iter().map(Into::into).collect(),
                };
                self.encode_with_payload(
                    kind::READ_REPLIES,
                    &body,
                    pages.iter().filter_map(|it| it.body.as_ref()),
                )
            }
        }
    }
}

/// Returns the number of a format version for a gateway. The first version is 0, and takes no
/// bytes.
fn format_number(format: FormatVersion) -> u32 {
    if format == FormatVersion::FIRST { 0 } else { format.get() }
}

const fn quota_body(quota: Quota) -> body::Quota {
    body::Quota { max_bytes: quota.max_bytes, history_ms: quota.history_ms }
}
