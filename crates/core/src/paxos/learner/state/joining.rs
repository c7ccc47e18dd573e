//! A learner that does not know its epoch yet.
//!
//! Without the epoch, a learner cannot tell whose votes count or what a quorum is. So it asks every
//! node that it has heard of, and adopts an epoch once a quorum of that epoch's own acceptors has
//! confirmed it. A learner that was restored from a backup must also make sure that the cluster
//! began with that same backup.

use std::collections::BTreeSet;

use super::{CommonState, Member};
use crate::kv::Store;
use crate::paxos::epochs::{self, EpochDiscovery};
use crate::paxos::event::Event;
use crate::paxos::learner::Effect;
use crate::paxos::learner::catch_up::{EntriesReply, PageProgress};
use crate::paxos::learner::context::Context;
use crate::paxos::learner::notices::Notices;
use crate::paxos::learner::replica::{self, Applied, Replica};
use crate::paxos::learner::tally::Chosen;
use crate::paxos::message::{Accepted, Identity, Outbound, ToLearner, ToProposer};
use crate::paxos::old_users::{ComparedUsers, UsersMark, UsersReport};
use crate::paxos::state_machine::{Jump, StateMachine};
use crate::types::planted::{Bug, planted};
use crate::types::{
    AcceptorId, Epoch, EpochId, Instant, LearnerId, NodeId, ProposerId, Role, Slot,
};

/// The state of a learner that is looking for its epoch.
#[derive(Debug, Default)]
pub(crate) struct Joining {
    /// Collects the acceptors' replies, until a quorum confirms an epoch.
    discovery: EpochDiscovery,
    /// Whether any message has arrived from a node that is in an epoch.
    has_heard_of_epoch: bool,
    /// Whether the learner must not help to form an empty cluster. It may still join an existing
    /// cluster, or one that begins with a backup.
    must_not_form_empty_cluster: bool,
    /// What the learner tells the proposers about users. `None` if it has nothing to tell.
    users: Option<UsersReport>,
    /// The backup from which the learner was restored, or `None` if the learner has no data. In
    /// that case it has no state machine yet, because the memory limits of a state machine come
    /// from the epoch.
    backup: Option<Box<Backup>>,
}

/// A restored backup, with which a new cluster is about to begin.
#[derive(Debug)]
struct Backup {
    /// The first epoch of that cluster, without its members.
    epoch: Epoch,
    /// The state machine that was restored from the backup.
    replica: Replica,
}

impl Joining {
    /// Returns the state of a learner that was restored from a backup. `epoch` has no members.
    pub(super) fn restored(epoch: Epoch, replica: Replica) -> Self {
        Self { backup: Some(Box::new(Backup { epoch, replica })), ..Self::default() }
    }

    /// Returns the state machine that was restored from a backup, if there is one.
    pub(super) fn replica(&self) -> Option<&Replica> {
        self.backup.as_ref().map(|backup| &backup.replica)
    }

    /// Keeps this learner from helping to form a new, empty cluster.
    pub(crate) const fn forbid_forming_empty_cluster(&mut self) {
        self.must_not_form_empty_cluster = true;
    }

    /// Records which users the restore of this learner has taken into account.
    pub(crate) fn set_compared_users(&mut self, compared: ComparedUsers) {
        let Some(backup) = &self.backup else { return };
        let own = UsersMark::of_state(backup.replica.state_machine());
        self.users = Some(UsersReport::Restored { epoch: backup.epoch.digest(), own, compared });
    }

    /// Records the users in the old data of this empty learner. `None` if they are not read yet.
    pub(crate) fn set_old_users(&mut self, marks: Option<Vec<UsersMark>>) {
        if self.backup.is_none() {
            let may_have_users = marks.as_ref().is_none_or(|marks| !marks.is_empty());
            let only_joins = self.must_not_form_empty_cluster;
            self.users = may_have_users.then_some(UsersReport::Old { marks, only_joins });
        }
    }

    /// Takes the keys out of the restored state, if there is one.
    pub(crate) fn take_store(&mut self) -> Option<Store> {
        self.backup.as_mut().map(|backup| backup.replica.take_store())
    }

    /// Handles a message. Returns the learner's next state if the message completes the
    /// confirmation of an epoch.
    pub(crate) fn receive(
        &mut self,
        common: &mut CommonState,
        from: NodeId,
        sender_epoch: Option<EpochId>,
        message: ToLearner,
        out: &mut Vec<Effect>,
    ) -> Option<Box<Member>> {
        if let ToLearner::Identity(identity) = message {
            return self.on_identity(common, identity, out);
        }
        if let ToLearner::Epoch(epoch) = &message {
            // One node's claim does not prove the epoch. But remember its acceptors, so that they
            // are asked to confirm it.
            if let Some(epoch) = epoch {
                self.discovery.add_hinted_epoch(epoch);
            }
        } else if matches!(message, ToLearner::AskEpoch) {
            self.on_ask_epoch(&common.context, from, out);
        } else if sender_epoch.is_some() && !self.has_heard_of_epoch {
            // The message itself is useless without the epoch. But it shows that the cluster has
            // formed, and its first writes are waiting for this learner. So ask for the epoch now,
            // without waiting for the timer.
            self.has_heard_of_epoch = true;
            self.ask_for_epoch(&common.context, out);
        }
        None
    }

    /// Asks an acceptor for the epoch as soon as it is reachable.
    pub(crate) fn on_link_up(&self, context: &Context, node: NodeId, out: &mut Vec<Effect>) {
        if self.acceptors_to_ask(context).contains(&AcceptorId(node)) {
            out.extend(epochs::epoch_request(Role::Acceptor, node).map(Effect::Send));
        }
    }

    /// Ends an iteration of the event loop. A joining learner only updates its timers, and reports
    /// if it has caught up.
    pub(crate) fn flush(&self, common: &mut CommonState, now: Instant) {
        common.report_caught_up();
        let state_machine = self.replica().map(Replica::state_machine);
        if let Some(state_machine) = state_machine {
            common.on_keys_changed(now, state_machine.store());
        }
        common.context.disk.assert_invariants(state_machine.map_or(Slot::ZERO, StateMachine::slot));
    }

    /// Does the periodic work that is due at `now`, such as asking the other nodes for the epoch.
    pub(crate) fn tick(&mut self, common: &mut CommonState, now: Instant, out: &mut Vec<Effect>) {
        let CommonState { context, report_timer, catch_up, repair, ticks, history, .. } = common;
        if report_timer.restart_if_due(now, context.settings().report) {
            self.ask_for_epoch(context, out);
            if let Some(replica) = self.replica() {
                // Only record when the restored revisions were first seen, so that they begin to
                // age. There is no leader yet to propose a compaction to.
                history.tick(now, context, replica.state_machine().store(), None, ticks, out);
            }
            repair.tick(now, context, catch_up.has_no_source_for_slots(), out);
        }
        if let Some(backup) = &mut self.backup {
            history.free_memory_if_due(now, &mut backup.replica);
        }
    }

    /// Applies slots that were recovered from the learner's own damaged files.
    ///
    /// This can happen before the epoch is known: if a learner was restored from a backup and later
    /// loses its log segments, it restarts from that backup. Once it knows the epoch,
    /// [`Member::on_entries`] does this job, and also updates the votes, downloads and waiting
    /// reads.
    pub(crate) fn on_salvaged(
        &mut self,
        common: &mut CommonState,
        now: Instant,
        reply: EntriesReply,
        out: &mut Vec<Effect>,
    ) {
        common.catch_up.on_entries(reply.sender_last_slot);
        // Without a restored backup, there is no state to apply the slots to. The learner fetches
        // them after it has joined.
        let Some(Backup { replica, .. }) = self.backup.as_deref_mut() else { return };
        let mut progress = PageProgress::before_applying(&reply, replica.state_machine());
        let mut notices = Notices::default();
        for Accepted { slot, ballot, batch } in reply.entries {
            if !replica.is_next_slot(slot) {
                continue;
            }
            let chosen = Chosen { ballot, batch };
            let CommonState { context, report_timer, .. } = common;
            match replica.apply(now, context, chosen, report_timer, &mut notices, out) {
                Applied::Done => {}
                Applied::Seal { epoch, delivered } => {
                    self.discovery.add_hinted_epoch(&epoch);
                    replica::emit_delivered(delivered, out);
                }
                Applied::Unreadable => return,
            }
        }
        if !progress.record_new_log_end(replica.state_machine()) {
            common.catch_up.on_page_without_progress(now, &progress);
            return;
        }
        if progress.is_near_sender_last_slot(common.context.settings()) {
            notices.send_unless_faulty(common.context.me(), replica.has_diverged(), out);
        }
        replica.compare_and_send_checkpoints(&common.context, out);
        common.fetcher(replica.state_machine().slot()).continue_after_entries(now, &progress, out);
    }

    /// Handles an acceptor's report of its epoch. Returns the `Member` state once a quorum has
    /// confirmed an epoch that this learner can join.
    fn on_identity(
        &mut self,
        common: &mut CommonState,
        identity: Identity,
        out: &mut Vec<Effect>,
    ) -> Option<Box<Member>> {
        self.discovery.record_identity(identity);
        let membership = self.discovery.confirmed_membership(&common.context.config.cluster)?;
        if let Some(backup) = &mut self.backup
            && backup.may_not_be_origin_of(membership.epoch(), common.reads.has_caught_up())
        {
            // The backup was restored into a cluster that already exists, or that began with other
            // data. The cluster's slots do not continue this state, so the learner stays out.
            if backup.replica.mark_diverged() {
                out.push(Effect::Event(Event::RestoredUnlike { learner: common.context.me() }));
                out.push(Effect::Foreign);
            }
            return None;
        }
        let replica = match self.backup.take() {
            Some(backup) => backup.replica,
            None => Replica::new(StateMachine::new(membership.epoch().limits)),
        };
        Some(Member::join(common, membership, replica, out))
    }

    /// Replies to a node that asks for the epoch. A proposer is also told about users.
    fn on_ask_epoch(&self, context: &Context, from: NodeId, out: &mut Vec<Effect>) {
        let Some(reply) = self.reply_to_ask_epoch(context, from) else { return };
        if let (Outbound::Proposer(to, _), Some(report)) = (&reply, &self.users) {
            let users = ToProposer::Users(Box::new(report.clone()));
            out.push(Effect::Send(Outbound::Proposer(*to, users)));
            if self.backup.is_none() {
                // This report replaces the reply, so that no proposer can form a cluster without
                // it, even if its binary is too old to receive it.
                return;
            }
        }
        out.push(Effect::Send(reply));
    }

    /// Returns the reply to a node that asks for the epoch, or `None` to stay silent. Proposers
    /// form a new cluster only after all learners have replied.
    fn reply_to_ask_epoch(&self, context: &Context, from: NodeId) -> Option<Outbound> {
        if context.peers.acceptors.contains(&AcceptorId(from)) {
            // Do not reply to an acceptor. It can only be sent an epoch that has begun, and this
            // learner knows none.
            return None;
        }
        let epoch = self.backup.as_ref().map(|backup| backup.epoch.clone());
        if epoch.is_none() && context.disk.condition.has_aside {
            // Damaged files in quarantine show that this learner once had data. Stay silent,
            // because proposers form an empty cluster only after every learner has replied.
            return None;
        }
        Some(if context.peers.learners.contains(&LearnerId(from)) {
            Outbound::Learner(LearnerId(from), ToLearner::Epoch(epoch))
        } else if epoch.is_none() && self.must_not_form_empty_cluster {
            // This proposer must not form an empty cluster, and `Joins` tells it so. The message is
            // never sent to an older binary, which could not read it. Such a proposer gets no
            // reply, and so forms no cluster either.
            Outbound::Proposer(ProposerId(from), ToProposer::Joins)
        } else {
            Outbound::Proposer(ProposerId(from), ToProposer::Epoch(epoch))
        })
    }

    /// Asks all known acceptors and learners for their epoch.
    fn ask_for_epoch(&self, context: &Context, out: &mut Vec<Effect>) {
        for acceptor in self.acceptors_to_ask(context) {
            out.extend(epochs::epoch_request(Role::Acceptor, acceptor.node()).map(Effect::Send));
        }
        // The learners may know acceptors that neither the configuration nor gossip names.
        for learner in &context.peers.learners {
            out.extend(epochs::epoch_request(Role::Learner, learner.node()).map(Effect::Send));
        }
    }

    /// Returns the acceptors that may know the epoch.
    fn acceptors_to_ask(&self, context: &Context) -> BTreeSet<AcceptorId> {
        let known = context.config.acceptors.iter().chain(&context.peers.acceptors);
        known.chain(self.discovery.hinted_acceptors()).copied().collect()
    }
}

impl Backup {
    /// Whether the cluster in the epoch `found` may have begun with other data than this backup.
    ///
    /// Only the first epoch of a cluster names its backup, so a later epoch cannot be checked
    /// exactly. A learner that has lost its log segments restarts from its backup, and may have the
    /// only copy of it. So until it has caught up, the learner accepts any later epoch that is
    /// plausible. The comparison of state hashes then decides.
    fn may_not_be_origin_of(&self, found: &Epoch, has_caught_up: bool) -> bool {
        if found.number() > 1 && !has_caught_up && !planted(Bug::DisownRestored) {
            return found.limits != self.epoch.limits || found.seal() <= self.epoch.seal();
        }
        Jump::merge_restored(&self.epoch, &found.without_members()).is_none()
    }
}
