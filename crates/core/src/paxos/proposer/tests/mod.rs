//! Tests of the proposer: they check every message that it sends, and give every answer themselves.

mod batching;
mod elections;
mod formation;
mod formats;
mod handover;
mod lab;
mod messages;
mod phase1;
mod phase2;
mod settings;
mod space;
mod spares;
mod stepping_down;
mod stuck_learners;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use self::lab::{Lab, config};
use self::messages::*;
use super::phase::LINKS_TIMEOUT;
use super::shared::{RECOVERED_SLOTS_MAX, SLOW_TIMEOUTS, STUCK_TIMEOUTS};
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
    Submission, ToAcceptor, ToGateway, ToLearner, ToProposer, ToWitness, Vote,
};
use crate::paxos::window::{self, Window};
use crate::paxos::witness::Witness;
use crate::types::{
    AcceptorId, Ballot, Batch, Command, CommandId, Epoch, EpochDigest, EpochId, FormatVersion,
    Incarnation, LearnerId, LogLimits, NodeId, Operation, Role, Sequence, SessionId, Slot,
};

const HEARTBEAT: u64 = 50;
const TIMEOUT: u64 = 300;
const RESEND: u64 = 100;
const DRAIN: u64 = 1_000;
const WINDOW: usize = 4;
const BATCH_COMMANDS: usize = 3;
const BATCH_BYTES: usize = 400;
const QUEUE: usize = 10;
const FILL: u64 = 5;
const CLOCK: u64 = 1_000_000;
