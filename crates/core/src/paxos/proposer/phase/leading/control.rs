//! The commands that the leader proposes by itself, each in a slot of its own.
//!
//! All learners must apply a change of the rules at the same point of the log. So the format
//! version, the number of the term, the quota of the keys and the record of the configuration file
//! are set by commands. The leader compares what the learners report with what it should be, and
//! proposes the difference. Reports lag behind the log, so the leader remembers what it has
//! proposed already. The next leader starts afresh, because those proposals may have been lost.

use super::{FormatQuery, FormatReply, Leading};
use crate::kv::{Quota, Request};
use crate::paxos::edits::KnownFile;
use crate::paxos::proposer::shared::Shared;
use crate::paxos::state_machine::Term;
use crate::types::planted::{Bug, planted};
use crate::types::{
    Batch, Command, CommandId, FileRecord, FormatVersion, Instant, Listing, Operation, Role,
    Sequence, SessionId, Slot,
};

// The session ids of the leader's own commands are derived from these seeds. `RaiseFormat` uses its
// format version as the seed, so both must differ from every version.
/// The seed ("size" in ASCII) of the session id for a command that sets the key-value quota.
const QUOTA_SESSION_SEED: u128 = 0x7369_7a65 << 96;
/// The seed ("file" in ASCII) of the session id for a command that records the configuration file.
const FILE_RECORD_SESSION_SEED: u128 = 0x6669_6c65 << 96;

/// What this leader has proposed by itself since its election: format versions, its term, quotas,
/// and records of the configuration file.
#[derive(Debug)]
pub(super) struct ControlCommands {
    /// The highest format version that was proposed.
    highest_proposed_format: FormatVersion,
    /// Whether this leader has proposed the command that begins its term (etcd's `raft_term`).
    has_begun_term: bool,
    /// The slot in which this leader last proposed a quota. A learner's report of an earlier slot
    /// still shows the old quota.
    last_quota_proposal_slot: Slot,
    /// The highest slot that may hold a command which records the configuration file as applied.
    last_file_record_slot: Slot,
    /// Whether the cluster's first record of the configuration file was proposed.
    has_proposed_first_file_record: bool,
}

impl ControlCommands {
    /// Creates the state of a new leader. No earlier leader had a value chosen after `last_slot`.
    pub(super) fn new(last_slot: Slot) -> Self {
        Self {
            highest_proposed_format: FormatVersion::default(),
            has_begun_term: false,
            last_quota_proposal_slot: Slot::ZERO,
            last_file_record_slot: last_slot,
            has_proposed_first_file_record: false,
        }
    }

    /// Returns the highest format version that this leader has proposed.
    pub(super) const fn highest_proposed_format(&self) -> FormatVersion {
        self.highest_proposed_format
    }
}

impl Leading {
    /// Proposes to raise the cluster's format version, to the highest one that all nodes on voting
    /// machines and all learners of the epoch can read, and that every node allows. If an older
    /// binary comes back later, it waits instead of misreading anything, because nodes send each
    /// other only what the receiver can read.
    pub(super) fn propose_format_raise(&mut self, shared: &Shared, now: Instant) {
        let Some(readable) = shared.format_to_raise_to() else { return };
        let reported = shared.log.format().unwrap_or_default();
        let reached = reported.max(self.control_commands.highest_proposed_format);
        if self.is_resigning_or_epoch_ending() || reached >= readable {
            return;
        }
        let Some(allowed) = self.poll_allowed_format(shared, now, reached) else { return };
        let version = readable.min(allowed);
        if version <= reached {
            return;
        }
        self.control_commands.highest_proposed_format = version;
        self.propose_control_command(
            shared,
            version.get().into(),
            Operation::RaiseFormat { version },
        );
    }

    /// Returns the highest format version that the other nodes allow, or `None` while that is not
    /// known. `reached` is the version that is in force, or that this leader has proposed.
    fn poll_allowed_format(
        &mut self,
        shared: &Shared,
        now: Instant,
        reached: FormatVersion,
    ) -> Option<FormatVersion> {
        if !shared.polls_formats {
            return Some(FormatVersion::NEWEST);
        }
        // A poll is less strict in the first version. But a learner that is catching up reports
        // that version in an old cluster too, so wait for a report of all earlier slots.
        if reached == FormatVersion::FIRST && !self.pipeline.are_earlier_slots_delivered() {
            return None;
        }
        let nodes = shared.cluster.nodes_except(shared.config.me.node());
        self.format_polls.advance(now, &shared.cluster, &nodes, reached)
    }

    /// Returns the queries for the allowed format version that the host must send now.
    pub(crate) fn take_format_queries(&mut self) -> Vec<FormatQuery> {
        self.format_polls.take_queries()
    }

    /// Handles the `reply` to `query`. If it was the last one, a raise is proposed at once.
    pub(crate) fn on_format_reply(
        &mut self,
        shared: &Shared,
        now: Instant,
        query: FormatQuery,
        reply: FormatReply,
    ) {
        self.format_polls.on_reply(query, reply);
        self.propose_format_raise(shared, now);
    }

    /// Proposes the command that begins this leader's term (etcd's `raft_term`), once the cluster's
    /// format version supports terms. Returns whether this call has proposed it.
    pub(super) fn propose_new_term(&mut self, shared: &Shared, now: Instant) -> bool {
        if self.control_commands.has_begun_term || shared.log.format() < Some(FormatVersion::TERMS)
        {
            return false;
        }
        let epoch = shared.cluster.epoch();
        // The command that raises the format version to `TERMS` also begins the first term (etcd's
        // `raft_term`). If this leader has proposed that command, it needs no separate one for its
        // term.
        let has_first_term = self.control_commands.highest_proposed_format >= FormatVersion::TERMS
            && Term::first_slot_after_restore(epoch).is_none();
        let is_silent = planted(Bug::KeepTerm) || planted(Bug::LeadInSilence);
        if has_first_term || self.is_resigning_or_epoch_ending() || is_silent {
            return false;
        }
        let clock_ms = shared.config.clock_ms(now);
        self.pipeline.reserve_slot_for(Term::batch(shared.config.me.node(), epoch, clock_ms));
        self.control_commands.has_begun_term = true;
        true
    }

    /// Proposes the key-value quota from this proposer's configuration file, if the cluster has a
    /// different one. No check of the format version is needed: learners report a quota only from
    /// version 7 on, in which all of them can read the request.
    pub(super) fn propose_quota_if_changed(&mut self, shared: &Shared) {
        // Wait until a learner reports a slot at or after the last proposed quota.
        let Some(from) =
            shared.log.quota_reported_since(self.control_commands.last_quota_proposal_slot)
        else {
            return;
        };
        let base = if planted(Bug::ProposeUnnamedQuota) { Quota::NEW } else { from };
        let to = shared.file.quota().over(base);
        if to == from || self.is_resigning_or_epoch_ending() {
            return;
        }
        let operation = Operation::Keys { request: Request::Resize { from, to }.to_bytes() };
        self.control_commands.last_quota_proposal_slot =
            self.propose_control_command(shared, QUOTA_SESSION_SEED, operation);
    }

    /// Records this proposer's configuration file in the log, if the cluster has no such record
    /// yet. That changes no member. The leader does not wait for other proposers to agree, so that
    /// the record precedes the first write to the keys.
    pub(super) fn propose_first_file_record(&mut self, shared: &Shared) {
        let Some(KnownFile { me, listed, record: None, .. }) = shared.known_file() else { return };
        let is_due = shared.log.format() >= Some(FormatVersion::RECORDS)
            && (!self.control_commands.has_proposed_first_file_record
                || self.is_file_record_current(shared));
        // Record the configuration file only if it lists this proposer and most acceptors. If this
        // proposer has joined by gossip, or has a wrong file, the file may list only a part of the
        // cluster. Once it was recorded, the proposers in that part would decide alone on all later
        // edits.
        let acceptors = shared.cluster.acceptors();
        let listed_count =
            acceptors.iter().filter(|id| listed.role_of(id.node()).is_some()).count();
        let covers_cluster =
            listed.role_of(me) == Some(Role::Proposer) && 2 * listed_count > acceptors.len();
        if is_due && covers_cluster && self.propose_file_record(shared, listed) {
            self.control_commands.has_proposed_first_file_record = true;
        }
    }

    /// Proposes `listing` as the next record of the configuration file. Returns `false` if the
    /// leader may not use a further slot.
    pub(super) fn propose_file_record(&mut self, shared: &Shared, listing: Listing) -> bool {
        if self.is_resigning_or_epoch_ending() {
            return false;
        }
        let founded = shared.cluster.membership().id().founded;
        let record = FileRecord::after(shared.log.file_record(), founded, listing);
        self.control_commands.last_file_record_slot = self.propose_control_command(
            shared,
            FILE_RECORD_SESSION_SEED,
            Operation::RecordFile { record },
        );
        true
    }

    /// Returns whether the leader knows the newest record of the configuration file in the log.
    /// That is certain once the learners have reported every slot that could hold such a record.
    pub(super) fn is_file_record_current(&self, shared: &Shared) -> bool {
        shared.log.reported_delivered_through() >= self.control_commands.last_file_record_slot
    }

    /// Reserves the next slot for `operation` alone, and returns that slot. The command's session
    /// is derived from `session`, and belongs to no gateway.
    fn propose_control_command(
        &mut self,
        shared: &Shared,
        session: u128,
        operation: Operation,
    ) -> Slot {
        self.pipeline.reserve_slot_for(Batch::of(&[Command {
            id: CommandId { session: SessionId::by_hand(session), sequence: Sequence(0) },
            lowest_open: Sequence(0),
            origin: shared.config.me.node(),
            operation,
        }]))
    }
}
