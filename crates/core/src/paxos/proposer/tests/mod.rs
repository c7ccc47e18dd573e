//! Tests of the proposer. Each test plays the other nodes: it supplies every reply, and checks the
//! messages that the proposer sends.
//!
//! Nodes 1 to 3 are proposers, 4 to 6 acceptors, 7 and 8 learners, and 9 is a gateway. Proposer 1
//! is the one under test.

mod batching;
mod elections;
mod formation;
mod formats;
mod handover;
mod lab;
mod messages;
mod phase1;
mod phase2;
mod removals;
mod settings;
mod space;
mod spares;
mod stepping_down;
mod stuck_learners;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::lab::{Lab, config};
use self::messages::*;
use super::phase::WAIT_FOR_LINKS_AFTER_ELECTION;
use super::shared::{
    RECOVERED_SLOTS_SENT_MAX, SLOW_LEARNER_ELECTION_TIMEOUTS, STUCK_FOR_ELECTION_TIMEOUTS,
};
use super::{
    Effect, Input, Members, Peers, Proposer, ProposerConfig, ProposerSettings, ProposerStatus,
};
use crate::kv::{Request as KeysRequest, Tick};
use crate::paxos::acceptor::{AcceptorConfig, EpochReply, Request};
use crate::paxos::durable::Durable;
use crate::paxos::event::{Event, StepDown};
use crate::paxos::fixture::*;
use crate::paxos::message::{
    Accepted, Envelope, Identity, JournalPressure, Message, Outbound, Refusal, RejectReason, Space,
    Submission, ToAcceptor, ToGateway, ToLearner, ToPreVoteResponder, ToProposer, Vote,
};
use crate::paxos::pre_vote::PreVoteResponder;
use crate::paxos::window::{self, Window};
use crate::types::{
    AcceptorId, Ballot, Batch, Command, CommandId, Epoch, EpochDigest, EpochId, FormatVersion,
    Incarnation, LearnerId, LogLimits, NodeId, Operation, Role, Sequence, SessionId, Slot,
};

// The settings of the proposer under test. All times are in milliseconds.
const HEARTBEAT: u64 = 50;
const TIMEOUT: u64 = 300;
const RESEND: u64 = 100;
const DRAIN: u64 = 1_000;
const WINDOW_SLOTS: usize = 4;
const BATCH_COMMANDS: usize = 3;
const BATCH_BYTES: usize = 400;
const QUEUE_COMMANDS: usize = 10;
const FILL_SLOTS: u64 = 5;
/// The time of day at which each test starts.
const CLOCK: u64 = 1_000_000;
