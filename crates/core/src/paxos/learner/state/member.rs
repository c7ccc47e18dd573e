//! A learner that is in an epoch: it counts votes, delivers slots, and serves its peers.
//!
//! A learner may deliver only chosen values, in order and without a gap. It accepts three kinds of
//! proof: the votes of a quorum for one ballot (PMS §2.3), the leader's `Chosen`, and an entry that
//! another learner has delivered. The first two are valid only within the sender's epoch, because
//! the acceptors change from one epoch to the next.
//!
//! This module routes each message to its component, and contains the handlers that involve
//! several components at once: changing the epoch, delivering slots, and installing a snapshot.

use super::CommonState;
use crate::kv::Store;
use crate::paxos::epochs::{self, EpochAnnouncer};
use crate::paxos::event::Event;
use crate::paxos::learner::audit::StateAudit;
use crate::paxos::learner::catch_up::{
    EntriesReply, NextSlot, PageProgress, SnapshotReply, VotesReply,
};
use crate::paxos::learner::context::Context;
use crate::paxos::learner::notices::Notices;
use crate::paxos::learner::reads::HighestVoteReply;
use crate::paxos::learner::replica::{self, Applied, Replica};
use crate::paxos::learner::reports::{self, Reports};
use crate::paxos::learner::tally::{Chosen, Votes};
use crate::paxos::learner::upload::{FetchRequest, Uploads};
use crate::paxos::learner::{Effect, RenewalResponder, RepairAction};
use crate::paxos::log_file::Unpacked;
use crate::paxos::message::{
    Accepted, Identity, Outbound, Repair, ToAcceptor, ToLearner, ToProposer, Vote,
};
use crate::paxos::reminders::HighWaterMarks;
use crate::paxos::state_machine::{Landmarks, StateMachine};
use crate::types::planted::{Bug, planted};
use crate::types::{
    AcceptorId, Ballot, Batch, Epoch, EpochId, Instant, LearnerId, Membership, NodeId, ProposerId,
    Relation, Role, Slot,
};

/// The state of a learner that knows its epoch. The epoch need not list this learner: it may be
/// catching up before it is added.
#[derive(Debug)]
pub(crate) struct Member {
    /// The current epoch, with its quorums.
    membership: Membership,
    /// This learner's copy of the state machine, with its recent hashes.
    replica: Replica,
    /// The votes and values of the slots that are not delivered yet.
    votes: Votes,
    /// The highest ballot in any vote, chosen value or heartbeat.
    leader_ballot: Option<Ballot>,
    /// The highest vote that was seen from each acceptor in this epoch. The learner reports it back
    /// to that acceptor, which thus notices if it has restarted from an old copy of its directory.
    acceptor_high_water_marks: HighWaterMarks,
    /// Tells nodes in an older epoch about this one, and asks nodes in a newer epoch for theirs.
    epoch_announcer: EpochAnnouncer,
    /// The progress that was last reported to the acceptors and proposers.
    reports: Reports,
    /// Compares this learner's state hash with those of the other learners.
    audit: StateAudit,
    /// The snapshots that are being sent to other learners.
    uploads: Uploads,
}

// Construction and queries.
impl Member {
    /// Returns the state of a learner that restarts in the epoch on its disk.
    pub(super) fn new(membership: Membership, replica: Replica) -> Box<Self> {
        Box::new(Self {
            membership,
            replica,
            votes: Votes::default(),
            leader_ballot: None,
            acceptor_high_water_marks: HighWaterMarks::default(),
            epoch_announcer: EpochAnnouncer::default(),
            reports: Reports::new(),
            audit: StateAudit::default(),
            uploads: Uploads::default(),
        })
    }

    /// Returns the state of a learner that has just found its epoch, and sends its first report.
    pub(super) fn join(
        common: &mut CommonState,
        membership: Membership,
        replica: Replica,
        out: &mut Vec<Effect>,
    ) -> Box<Self> {
        let mut member = Self::new(membership, replica);
        member.begin_epoch(common, out);
        member.send_progress_reports(&common.context, out);
        member
    }

    pub(crate) const fn membership(&self) -> &Membership {
        &self.membership
    }

    /// Returns the state machine, which has applied the log through the last delivered slot.
    #[inline]
    pub(super) const fn state_machine(&self) -> &StateMachine {
        self.replica.state_machine()
    }

    /// Returns the highest ballot in any vote, chosen value or heartbeat.
    pub(crate) const fn leader_ballot(&self) -> Option<Ballot> {
        self.leader_ballot
    }

    /// Returns the transfers of snapshots to other learners.
    pub(crate) const fn uploads(&self) -> &Uploads {
        &self.uploads
    }

    /// Returns the transfers of snapshots to other learners, for modification.
    pub(crate) const fn uploads_mut(&mut self) -> &mut Uploads {
        &mut self.uploads
    }

    /// Whether the state machine may be wrong.
    #[inline]
    pub(super) const fn is_faulty(&self) -> bool {
        self.replica.has_diverged() || self.audit.is_disputed()
    }

    /// Whether the learner knows of an undelivered slot, and has the disk space to take it.
    #[inline]
    pub(crate) fn is_lagging(&self, common: &CommonState) -> bool {
        !common.context.disk.is_paused
            && common.catch_up.highest_known_slot() > self.delivered_slot()
    }

    /// Whether the learner is unlikely to deliver the newest slot soon. See
    /// [`Learner::is_far_behind`](crate::paxos::learner::Learner::is_far_behind).
    pub(crate) fn is_far_behind(&self, common: &CommonState) -> bool {
        let CommonState { context, catch_up, download, .. } = common;
        if context.disk.is_paused || catch_up.has_no_source_for_slots() {
            return true;
        }
        // A long-running download also means that the learner is far behind, because the missing
        // slots can be few but large.
        self.is_lagging(common)
            && (catch_up.highest_known_slot().beyond(self.delivered_slot())
                > context.settings().window_slots
                || download.active_sender(self.delivered_slot()).is_some()
                || catch_up.is_in_long_transfer(context.settings().resend))
    }

    /// Creates a helper that confirms lease renewals while the learner is busy with a slot that
    /// takes long to apply. Returns `None` if the helper could confirm no renewal.
    pub(crate) fn renewal_responder(&self, context: &Context) -> Option<RenewalResponder> {
        // The responder can only count votes of the current epoch. So the learner must already have
        // delivered the slot that ended the previous epoch, which is called the seal.
        let is_past_seal = self.delivered_slot() >= self.membership.epoch().seal();
        (is_past_seal && self.state_machine().store().has_leases() && !self.is_faulty()).then(
            || RenewalResponder::new(context, &self.membership, &self.votes, self.state_machine()),
        )
    }

    pub(crate) fn check_invariants(&self) {
        self.votes.check_invariants(self.delivered_slot());
    }

    /// Returns the last delivered slot.
    fn delivered_slot(&self) -> Slot {
        self.state_machine().slot()
    }

    /// Whether `slot` is among the next `window_slots` slots, for which the learner keeps votes and
    /// values. Earlier slots are already delivered. Later slots are fetched when the learner
    /// reaches them, which bounds the memory for votes.
    fn is_in_vote_window(&self, context: &Context, slot: Slot) -> bool {
        let next = self.delivered_slot().next();
        (next..next.plus(context.window_slots())).contains(&slot)
    }

    /// Returns the leader to which this learner may submit its own commands: clock readings for
    /// leases, and compactions. Returns `None` if the learner is far behind, because its commands
    /// would refer to an old state.
    fn leader_for_commands(&self, common: &CommonState) -> Option<ProposerId> {
        self.leader_ballot.filter(|_| !self.is_far_behind(common)).map(|ballot| ballot.proposer)
    }
}

// The event loop.
impl Member {
    /// Handles a message from the node `from`, which is in `sender_epoch`.
    #[inline]
    pub(crate) fn receive(
        &mut self,
        common: &mut CommonState,
        now: Instant,
        from: NodeId,
        sender_epoch: Option<EpochId>,
        message: ToLearner,
        out: &mut Vec<Effect>,
    ) {
        let relation = self.membership.relation(sender_epoch);
        if !should_handle_message(relation, &message) {
            if let Some(role) = message.sender() {
                self.reconcile_epochs(&common.context, now, relation, role, from, out);
            }
            return;
        }
        match message {
            ToLearner::Vote(vote) => self.on_vote(common, vote),
            ToLearner::Proposed(accepted) => self.on_proposed(common, now, accepted),
            ToLearner::Chosen(accepted) => self.on_chosen(common, now, accepted),
            ToLearner::Heartbeat { ballot, first_unchosen } => {
                self.observe_leader_ballot(ballot);
                common.catch_up.on_heartbeat(now, ballot, first_unchosen, self.delivered_slot());
            }
            ToLearner::HighestVote { acceptor, nonce, slot } => {
                self.on_highest_vote(common, now, HighestVoteReply { acceptor, nonce, slot }, out);
            }
            ToLearner::Votes { acceptor, votes, next_slot, trimmed_slot, .. } => {
                let reply = VotesReply { acceptor, votes, next_slot, trimmed_slot };
                self.on_votes(common, now, reply, out);
            }
            ToLearner::Entries { learner, entries, delivered_slot } => {
                let reply =
                    EntriesReply { from: learner, entries, sender_last_slot: delivered_slot };
                self.on_entries(common, now, reply, out);
            }
            ToLearner::Snapshot { learner, part, length, bytes } => {
                let reply = SnapshotReply { from: learner, part, length, bytes };
                self.on_snapshot(common, now, reply, out);
            }
            ToLearner::FetchEntries { learner, from_slot, part } => {
                let request = FetchRequest { learner, from_slot, part };
                let Self { uploads, membership, replica, audit, .. } = self;
                let epoch = membership.epoch();
                out.push(uploads.on_fetch(now, &common.context, epoch, replica, audit, request));
            }
            ToLearner::AwaitStored { nonce, slot, leaving } => {
                common.catch_up.raise_highest_known_slot(slot);
                self.reports.on_await_stored(ProposerId(from), nonce, slot, leaving);
                self.reply_to_waiting_leaders(common, out);
            }
            ToLearner::Checkpoint { learner, index, requests, hash } => {
                common.catch_up.raise_highest_known_index(index);
                self.replica.on_checkpoint(learner, index.plus(requests), hash, out);
            }
            ToLearner::Repair(repair) => self.on_repair(common, now, LearnerId(from), repair, out),
            ToLearner::Identity(identity) => self.on_identity(common, now, identity, out),
            ToLearner::Epoch(Some(epoch)) => self.on_epoch(common, now, epoch, out),
            ToLearner::AskEpoch => self.on_ask_epoch(&common.context, from, out),
            // Nothing to do. A node without an epoch has no news, and forwarded reads (`Questions`)
            // are served by the task that runs the learner.
            ToLearner::Epoch(None) | ToLearner::Questions { .. } => {}
        }
    }

    /// Repeats to `node` whatever may have been lost while the link to it was down.
    pub(crate) fn on_link_up(&self, context: &Context, node: NodeId, out: &mut Vec<Effect>) {
        let acceptor = AcceptorId(node);
        if self.membership.epoch().acceptors.contains_key(&acceptor) {
            out.extend(self.acceptor_high_water_marks.reminder_for(acceptor).map(Effect::Send));
            let report =
                reports::durable_report(context, self.state_machine(), self.safe_slot(context));
            out.push(Effect::Send(Outbound::Acceptor(acceptor, report)));
            // The acceptor's votes may have been lost as well.
            let fetch = ToAcceptor::Fetch { from_slot: self.delivered_slot().next() };
            out.push(Effect::Send(Outbound::Acceptor(acceptor, fetch)));
        }
        let proposer = ProposerId(node);
        if context.peers.proposers.contains(&proposer) {
            let report = reports::delivered_report(context, self.state_machine());
            out.push(Effect::Send(Outbound::Proposer(proposer, report)));
        }
    }

    /// Handles a change in the set of other nodes.
    pub(crate) const fn on_peers(&mut self) {
        self.reports.on_peers();
    }

    /// Ends an iteration of the event loop: delivers the chosen slots, and starts pending work.
    #[inline]
    pub(crate) fn flush(&mut self, common: &mut CommonState, now: Instant, out: &mut Vec<Effect>) {
        self.deliver_chosen(common, now, out);
        let state_machine = self.replica.state_machine();
        common.catch_up.fetch_now_if_leader_changed(now, state_machine.slot());
        common.download.drop_if_already_delivered(&common.context, state_machine.slot(), out);
        self.audit.send_requested_hashes(&self.replica, out);
        common.report_caught_up();
        common.reads.start_round(now, &common.context, &self.membership, state_machine, out);
        common.on_keys_changed(now, state_machine.store());

        let disk = &common.context.disk;
        disk.assert_invariants(state_machine.slot());
        assert!(
            self.reports.last_reported_durable() <= disk.durable_slot,
            "only durable slots are reported"
        );
    }

    /// Does the work that is due at `now`: periodic reports, retries of reads, requests for missing
    /// slots, and clock readings for leases.
    pub(crate) fn tick(&mut self, common: &mut CommonState, now: Instant, out: &mut Vec<Effect>) {
        if common.report_timer.restart_if_due(now, common.context.settings().report) {
            self.run_reports_audit_and_repairs(common, now, out);
        }
        common.history.free_memory_if_due(now, &mut self.replica);
        common.reads.tick(now, &common.context, &self.membership, self.state_machine(), out);
        if self.is_lagging(common) {
            let slot = self.delivered_slot().next();
            let leader_ballot = self.leader_ballot;
            let is_proposed =
                leader_ballot.is_some_and(|ballot| self.votes.has_proposal(slot, ballot));
            let last_round_time = common.reads.last_round_time();
            let next = NextSlot { slot, leader_ballot, is_proposed, last_round_time };
            common.fetcher(self.delivered_slot()).tick(now, self.membership.epoch(), next, out);
        }
        if common.ticks.is_due(now) {
            let leader = self.leader_for_commands(common);
            common.ticks.propose_tick_to(
                now,
                common.context.me(),
                leader,
                self.state_machine().store(),
                out,
            );
        }
    }

    /// Returns when to call `tick` next.
    #[inline]
    pub(crate) fn deadline(&self, common: &CommonState) -> Instant {
        let mut deadline = common.deadline();
        if let Some(round_at) = common.reads.deadline() {
            deadline = deadline.min(round_at);
        }
        if self.is_lagging(common) {
            deadline = deadline.min(common.catch_up.deadline());
        }
        common.ticks.deadline().map_or(deadline, |tick_at| deadline.min(tick_at))
    }

    /// Does the periodic work, once per report interval: compares state hashes, reports progress,
    /// compacts history, requests lost values, and drops stalled uploads.
    fn run_reports_audit_and_repairs(
        &mut self,
        common: &mut CommonState,
        now: Instant,
        out: &mut Vec<Effect>,
    ) {
        let leader = self.leader_for_commands(common);
        let CommonState { context, catch_up, repair, ticks, history, .. } = common;
        if self.audit.is_due(now) && self.replica.format_has_audits() {
            let epoch = self.membership.epoch();
            self.audit.start_next_round(
                now,
                context,
                epoch,
                self.replica.state_machine(),
                repair,
                out,
            );
            // Repeat the progress reports now, so that they share a network write with the requests
            // for state hashes.
            self.reports.force_next_report();
        }
        self.send_progress_reports(context, out);
        history.tick(now, context, self.state_machine().store(), leader, ticks, out);
        repair.tick(now, context, catch_up.has_no_source_for_slots(), out);
        self.uploads.expire_offers(now, context.settings());
    }
}

// Epochs.
impl Member {
    /// Reacts to a message from another epoch: tells a sender that is behind about the current
    /// epoch, and asks a sender that is ahead for its epoch.
    fn reconcile_epochs(
        &mut self,
        context: &Context,
        now: Instant,
        relation: Relation,
        role: Role,
        node: NodeId,
        out: &mut Vec<Effect>,
    ) {
        let pause = context.settings().resend;
        let reply = self.epoch_announcer.react_to_other_epoch(
            now,
            pause,
            &self.membership,
            relation,
            (role, node),
        );
        if let Some(reply) = reply {
            out.extend(self.acceptor_high_water_marks.with_reminder(reply).map(Effect::Send));
        }
    }

    /// Handles an acceptor's statement of its epoch.
    fn on_identity(
        &mut self,
        common: &mut CommonState,
        now: Instant,
        identity: Identity,
        out: &mut Vec<Effect>,
    ) {
        if identity.epoch.as_ref() == Some(self.membership.epoch()) {
            // Tell the acceptor the highest vote that this learner has seen from it. If the
            // acceptor was restarted from an old copy of its directory, it then notices that it has
            // lost votes.
            out.extend(
                self.acceptor_high_water_marks.reminder_for(identity.acceptor).map(Effect::Send),
            );
            // An acceptor that has restarted waits for this report, and has ignored an earlier one
            // if it was still in an older epoch.
            let context = &common.context;
            let report =
                reports::durable_report(context, self.state_machine(), self.safe_slot(context));
            out.push(Effect::Send(Outbound::Acceptor(identity.acceptor, report)));
        }
        // Follow the acceptor's epoch only if it is marked active. Otherwise the cluster is still
        // being formed, and that epoch may never begin.
        if let Some(epoch) = identity.epoch.filter(|_| identity.active) {
            self.on_epoch(common, now, epoch, out);
        }
    }

    /// Replies to a node that asks for the epoch, with the message for that node's role.
    fn on_ask_epoch(&self, context: &Context, from: NodeId, out: &mut Vec<Effect>) {
        let epoch = self.membership.epoch();
        let acceptor = AcceptorId(from);
        if context.peers.acceptors.contains(&acceptor) || epoch.acceptors.contains_key(&acceptor) {
            if let Some(reply) = epochs::epoch_announcement(Role::Acceptor, from, epoch) {
                out.extend(self.acceptor_high_water_marks.with_reminder(reply).map(Effect::Send));
            }
            return;
        }
        let epoch = Some(epoch.clone());
        out.push(Effect::Send(if context.peers.learners.contains(&LearnerId(from)) {
            Outbound::Learner(LearnerId(from), ToLearner::Epoch(epoch))
        } else {
            Outbound::Proposer(ProposerId(from), ToProposer::Epoch(epoch))
        }));
    }

    /// Handles the news that `epoch` has begun, from another node or from the delivered slot that
    /// ended the previous epoch.
    fn on_epoch(
        &mut self,
        common: &mut CommonState,
        now: Instant,
        epoch: Epoch,
        out: &mut Vec<Effect>,
    ) {
        if self.enter_epoch_if_later(common, epoch, out) {
            // The waiting reads must start over with the new acceptors.
            common.reads.start_round(
                now,
                &common.context,
                &self.membership,
                self.state_machine(),
                out,
            );
            common.report_timer.make_due_by(now);
        }
    }

    /// Enters `epoch` if it is a later epoch of the same cluster. Returns whether it did.
    fn enter_epoch_if_later(
        &mut self,
        common: &mut CommonState,
        epoch: Epoch,
        out: &mut Vec<Effect>,
    ) -> bool {
        if !self.membership.precedes(&epoch) {
            return false;
        }
        // An epoch without acceptors has no quorum to count votes by.
        let Ok(next) = Membership::new(epoch) else { return false };
        let is_later = self.membership.id().number < next.id().number;
        assert!(is_later, "a learner only enters a later epoch");
        self.membership = next;
        self.begin_epoch(common, out);
        true
    }

    /// Emits the effect that stores the current epoch, and discards everything that was valid only
    /// in the previous one. Any missing slots of earlier epochs must now come from other learners,
    /// because the new acceptors have no votes for them.
    fn begin_epoch(&mut self, common: &mut CommonState, out: &mut Vec<Effect>) {
        out.push(Effect::Event(Event::EpochKnown { epoch: self.membership.id() }));
        out.push(Effect::Epoch(self.membership.epoch().clone()));
        // Votes of the old acceptors must not count towards a quorum of the new ones.
        if !planted(Bug::KeepUncountedVotes) {
            self.votes = Votes::default();
        }
        common.catch_up.on_epoch(self.membership.epoch().seal());
        common.reads.requeue_for_new_epoch();
        self.reports.on_epoch();
        self.acceptor_high_water_marks = HighWaterMarks::default();
    }
}

// Learning and delivering slots.
impl Member {
    /// Counts an acceptor's vote. The slot is delivered later, in `flush`, so that all slots chosen
    /// in one iteration of the event loop share one message to each gateway.
    fn on_vote(&mut self, common: &mut CommonState, vote: Vote) {
        self.acceptor_high_water_marks.record_reply(vote.acceptor, vote.ballot, vote.slot);
        self.observe_leader_ballot(vote.ballot);
        // Even a vote that is too far ahead to be counted shows how far the log has grown.
        common.catch_up.raise_highest_known_slot(vote.slot);
        if self.is_in_vote_window(&common.context, vote.slot) {
            self.votes.count_vote(vote);
        }
    }

    /// Keeps a value that the leader has proposed, because votes carry only its digest. The slot
    /// does not count as missing yet: no acceptor may have voted in it.
    fn on_proposed(&mut self, common: &mut CommonState, now: Instant, accepted: Accepted) {
        common.catch_up.on_new_value(now, accepted.batch.len());
        if self.is_in_vote_window(&common.context, accepted.slot) {
            self.votes.store_proposed_value(accepted);
        }
    }

    /// Keeps a value for which the leader has counted a quorum.
    fn on_chosen(&mut self, common: &mut CommonState, now: Instant, accepted: Accepted) {
        self.observe_leader_ballot(accepted.ballot);
        common.catch_up.raise_highest_known_slot(accepted.slot);
        common.catch_up.on_new_value(now, accepted.batch.len());
        if self.is_in_vote_window(&common.context, accepted.slot) {
            self.votes.store_chosen_value(accepted);
        }
    }

    /// Takes `ballot` as the leader's ballot, unless a higher one is known.
    fn observe_leader_ballot(&mut self, ballot: Ballot) {
        self.leader_ballot = self.leader_ballot.max(Some(ballot));
    }

    /// Delivers the chosen slots in order, up to the first slot that is not known to be chosen.
    fn deliver_chosen(&mut self, common: &mut CommonState, now: Instant, out: &mut Vec<Effect>) {
        let before = self.delivered_slot();
        let mut notices = Notices::default();
        while let Some(chosen) = self.take_next_chosen() {
            if !self.deliver(common, now, chosen, &mut notices, out) {
                return;
            }
        }
        if self.delivered_slot() == before {
            // Without progress, the timers for fetching the next slot must keep running.
            return;
        }
        notices.send_unless_faulty(common.context.me(), self.is_faulty(), out);
        common.catch_up.on_delivered_from_votes(now);
        common.reads.release_ready_reads(self.state_machine(), out);
        self.replica.compare_and_send_checkpoints(&common.context, out);
    }

    /// Takes the chosen value of the next slot, if the learner has it.
    fn take_next_chosen(&mut self) -> Option<Chosen> {
        let epoch = self.membership.epoch();
        let next = self.delivered_slot().next();
        if let Some(succession) = epoch.succession
            && next <= succession.seal
        {
            // These slots belong to earlier epochs, so this epoch's acceptors have no votes for
            // them. They must come from other learners. The exception is the last one, the seal: it
            // holds the command that began this epoch, and can be rebuilt from the epoch itself.
            // The first epoch of a restored cluster has no seal, because it follows a backup.
            let is_seal = next == succession.seal && succession.number > 1;
            return is_seal
                .then(|| Chosen { ballot: succession.ballot, batch: Batch::seal(epoch) });
        }
        let quorum = self.membership.quorum();
        let chosen = self.votes.take_chosen(next, quorum);
        if planted(Bug::DeliverOverGap) {
            return chosen.or_else(|| self.votes.take_chosen(next.next(), quorum));
        }
        chosen
    }

    /// Delivers `chosen` as the next slot. Returns `false` if this binary cannot read the slot. The
    /// caller must then deliver nothing more, because the process is about to stop.
    fn deliver(
        &mut self,
        common: &mut CommonState,
        now: Instant,
        chosen: Chosen,
        notices: &mut Notices,
        out: &mut Vec<Effect>,
    ) -> bool {
        let CommonState { context, report_timer, .. } = common;
        match self.replica.apply(now, context, chosen, report_timer, notices, out) {
            Applied::Done => {}
            Applied::Seal { epoch, delivered } => {
                // This slot begins a new epoch. Store the epoch before the slot, so that a learner
                // that restarts with the slot on disk is in the right epoch.
                self.on_epoch(common, now, *epoch, out);
                replica::emit_delivered(delivered, out);
            }
            Applied::Unreadable => return false,
        }
        true
    }

    /// Handles an acceptor's reply with its highest vote, which linearizable reads are waiting for.
    fn on_highest_vote(
        &self,
        common: &mut CommonState,
        now: Instant,
        reply: HighestVoteReply,
        out: &mut Vec<Effect>,
    ) {
        let CommonState { context, reads, catch_up, .. } = common;
        let awaited =
            reads.on_highest_vote(now, context, &self.membership, self.state_machine(), reply, out);
        if let Some(slot) = awaited {
            // The reads now wait for this slot, so fetch it if it does not arrive by itself.
            catch_up.raise_highest_known_slot(slot);
        }
    }
}

// Catching up.
impl Member {
    /// Counts a page of votes that was fetched from an acceptor, just like new votes.
    fn on_votes(
        &mut self,
        common: &mut CommonState,
        now: Instant,
        reply: VotesReply,
        out: &mut Vec<Effect>,
    ) {
        let VotesReply { acceptor, votes, next_slot, trimmed_slot } = reply;
        common.catch_up.on_votes(trimmed_slot, next_slot);
        let before = self.delivered_slot();
        // Keep votes beyond `window_slots` too: a page has a limited size, and they would only be
        // fetched again. But drop them if the learner cannot deliver, because the next slot is
        // trimmed or its disk is full. The pages would pile up then.
        let ignores_window = trimmed_slot <= before && !common.context.disk.is_paused;
        let window_end = before.next().plus(common.context.window_slots());
        for accepted in votes {
            common.catch_up.raise_highest_known_slot(accepted.slot);
            if accepted.slot <= before || accepted.slot >= window_end && !ignores_window {
                continue;
            }
            let Accepted { slot, ballot, ref batch } = accepted;
            self.votes.count_vote(Vote { acceptor, slot, ballot, digest: batch.digest() });
            self.votes.store_proposed_value(accepted);
        }
        self.deliver_chosen(common, now, out);
        // If the page helped and there are more, request the next one at once.
        if next_slot.is_some() && self.delivered_slot() > before {
            let epoch = self.membership.epoch();
            common.fetcher(self.delivered_slot()).continue_after_votes(now, epoch, out);
        }
    }

    /// Delivers a page of entries from another learner, or from this learner's own damaged files.
    /// The entries need no votes, because a learner delivers only chosen values.
    pub(crate) fn on_entries(
        &mut self,
        common: &mut CommonState,
        now: Instant,
        reply: EntriesReply,
        out: &mut Vec<Effect>,
    ) {
        common.catch_up.on_entries(reply.sender_last_slot);
        if common.context.disk.is_paused && reply.from != common.context.me() {
            // The disk has no space for these slots. They are fetched again once it has space.
            return;
        }
        let mut progress = PageProgress::before_applying(&reply, self.state_machine());
        let mut notices = Notices::default();
        for Accepted { slot, ballot, batch } in reply.entries {
            let chosen = Chosen { ballot, batch };
            if self.replica.is_next_slot(slot)
                && !self.deliver(common, now, chosen, &mut notices, out)
            {
                return;
            }
        }
        if !progress.record_new_log_end(self.state_machine()) {
            common.catch_up.on_page_without_progress(now, &progress);
            return;
        }
        if progress.is_near_sender_last_slot(common.context.settings()) {
            notices.send_unless_faulty(common.context.me(), self.is_faulty(), out);
        }
        // The sender still has the missing slots, so no snapshot is needed.
        common.download.abandon(out);
        self.votes.forget_through(self.delivered_slot());
        common.reads.release_ready_reads(self.state_machine(), out);
        self.replica.compare_and_send_checkpoints(&common.context, out);
        common.fetcher(self.delivered_slot()).continue_after_entries(now, &progress, out);
    }

    /// Handles a part of a snapshot. Installs the snapshot if it is now complete in memory.
    fn on_snapshot(
        &mut self,
        common: &mut CommonState,
        now: Instant,
        reply: SnapshotReply,
        out: &mut Vec<Effect>,
    ) {
        let from = reply.from;
        if let Some(unpacked) = common.fetcher(self.delivered_slot()).on_snapshot(now, reply, out)
            && !self.begin_again_if_contradicted(common, unpacked.state_machine.landmarks())
        {
            self.install_snapshot(common, now, from, unpacked, out);
        }
    }

    /// Checks the `landmarks` of a snapshot that is about to replace the state. Returns `true` if
    /// the snapshot comes from a log with other batches in slots that this learner has delivered.
    /// The state may then have the only copy of confirmed writes, so the host is told to keep it.
    ///
    /// This learner gives way even if the sender is in the minority. It needs the sender's slots to
    /// continue, so a refusal could stop the cluster.
    pub(crate) fn begin_again_if_contradicted(
        &mut self,
        common: &mut CommonState,
        landmarks: &Landmarks,
    ) -> bool {
        // A learner that has not caught up has only copies. If it began again, it could copy the
        // same slots again, and so fill its disk with former states.
        let is_contradicted = common.reads.has_caught_up()
            && self.state_machine().landmarks().contradict(landmarks, self.delivered_slot())
            && !planted(Bug::InstallOverConflict);
        if is_contradicted {
            self.replica.mark_diverged();
            common.repair.queue_action(RepairAction::BeginAgain);
        }
        is_contradicted
    }

    /// Prepares to install a snapshot: takes the key-value store out of the state machine. Also
    /// drops the copies of that store that were kept for sending to other learners.
    pub(crate) fn begin_install(&mut self) -> Store {
        self.uploads.state_offers_mut().clear();
        self.replica.take_store()
    }

    /// Replaces the state machine with a snapshot that the learner `from` has sent.
    pub(crate) fn install_snapshot(
        &mut self,
        common: &mut CommonState,
        now: Instant,
        from: LearnerId,
        Unpacked { epoch, state_machine, start }: Unpacked,
        out: &mut Vec<Effect>,
    ) {
        // The snapshot may be from a later epoch. This learner will now never deliver the slot that
        // began that epoch, so enter it here.
        self.enter_epoch_if_later(common, epoch, out);
        let slot = state_machine.slot();
        out.push(Effect::Event(Event::Restores { slot, learner: from }));
        out.push(Effect::Restore(Box::new(state_machine.snapshot())));
        self.replica.replace_state_machine(state_machine);
        // The installed snapshot does not continue the slots on disk: the slots in between are
        // missing. So treat the old slots as deleted, even while their files still exist.
        common.context.disk.on_deleted(slot, start.deleted_index());
        if planted(Bug::ReportReceived) {
            common.context.disk.durable_slot = slot;
        }
        self.votes.forget_through(slot);
        common.catch_up.on_progress(now);
        common.reads.release_ready_reads(self.state_machine(), out);
        if self.is_lagging(common) {
            common.fetcher(slot).request_entries(now, from, out);
        }
    }
}

// Reports and repairs.
impl Member {
    /// Returns the slot to report as durable: the last one with which this learner could restart.
    /// Acceptors trim their journals according to these reports. So the slot is zero while a
    /// restart might lose slots. It is also zero while another learner's state hash differs, and no
    /// majority agrees with this learner.
    fn safe_slot(&self, context: &Context) -> Slot {
        let is_at_risk = context.disk.condition.is_at_risk && !planted(Bug::DurableWhileDamaged);
        if is_at_risk || self.audit.is_disputed() { Slot::ZERO } else { context.disk.durable_slot }
    }

    /// Sends the periodic progress reports to the acceptors and proposers.
    fn send_progress_reports(&mut self, context: &Context, out: &mut Vec<Effect>) {
        let safe_slot = self.safe_slot(context);
        let epoch = self.membership.epoch();
        self.reports.send(
            context,
            epoch,
            self.replica.state_machine(),
            safe_slot,
            self.leader_ballot,
            out,
        );
    }

    /// Replies to the leaders that are waiting for a slot which is now durable.
    pub(crate) fn reply_to_waiting_leaders(&mut self, common: &CommonState, out: &mut Vec<Effect>) {
        let safe_slot = self.safe_slot(&common.context);
        self.reports.send_stored_replies(&common.context, safe_slot, &common.repair, out);
    }

    /// Routes a message from another learner that belongs to the comparison of state hashes, or to
    /// the repair of damaged files.
    fn on_repair(
        &mut self,
        common: &mut CommonState,
        now: Instant,
        from: LearnerId,
        message: Repair,
        out: &mut Vec<Effect>,
    ) {
        let CommonState { context, repair, .. } = common;
        repair.drop_excess_actions();
        match message {
            Repair::AskHash(slot) => self.audit.on_hash_request(from, slot),
            Repair::Hash(slot, hash) => {
                self.audit.on_hash(self.membership.epoch(), from, slot, hash, repair, out);
            }
            // Values from a state that may be wrong must not spread to other learners.
            Repair::FetchValues(..) if self.is_faulty() => {}
            Repair::FetchValues(first, last) => {
                repair.queue_action(RepairAction::SendValues(from, first, last));
            }
            Repair::Values { from: first, deleted, entries } => {
                repair.on_values_deleted_by(context, from, deleted);
                repair.on_values(now, context, from, first, entries, out);
            }
            Repair::BadSnapshot => {
                self.uploads.state_offers_mut().mark_failed(now, from);
                repair.queue_action(RepairAction::Scrub);
            }
        }
    }
}

/// Whether a member acts on `message`, if the sender's epoch has this `relation` to its own.
fn should_handle_message(relation: Relation, message: &ToLearner) -> bool {
    // Nodes find out about each other's epochs with these messages.
    let is_about_epochs =
        || matches!(message, ToLearner::Identity(_) | ToLearner::Epoch(_) | ToLearner::AskEpoch);
    match relation {
        Relation::Same => true,
        // Learners exchange delivered state, which is the same in every epoch of the cluster.
        Relation::Older | Relation::Newer => {
            is_about_epochs() || message.sender() == Some(Role::Learner)
        }
        Relation::Foreign => is_about_epochs(),
    }
}
