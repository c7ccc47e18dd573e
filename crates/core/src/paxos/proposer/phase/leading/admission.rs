//! Decides which commands the leader takes into its queue.
//!
//! Once a command is proposed, its outcome is uncertain until it is delivered, and every node must
//! be able to store and read it. A refusal is certain and immediate. So the leader refuses up front
//! what it could not finish: because it is about to resign, because disks are full, or because the
//! cluster's format version is too old.

use std::time::Duration;

use super::Leading;
use crate::paxos::codec::command::BatchBuilder;
use crate::paxos::codec::urgent::tick_after;
use crate::paxos::message::{RejectReason, Space, Submission};
use crate::paxos::proposer::shared::{Admission, FormatSupport, MessageId, Shared};
use crate::types::planted::{Bug, planted};
use crate::types::{FormatVersion, Instant};

/// For this long after its election, a leader expects that nodes without a link will still connect.
/// Links are dialled at shorter intervals than this.
pub(crate) const WAIT_FOR_LINKS_AFTER_ELECTION: Duration = Duration::from_secs(2);

impl Leading {
    /// Returns whether the leader refuses or queues new commands from gateways now, and under which
    /// conditions.
    pub(crate) fn admission(&self, shared: &Shared, now: Instant) -> Admission<'_> {
        if let Some(reason) = self.reason_to_refuse_all(shared, now) {
            return Admission::Refuse(reason);
        }
        Admission::Queue {
            space_shortage: self.space_shortage(shared, now, Space::Short),
            key_value_support: self.format_support(shared, now, FormatVersion::KEYS),
            already_proposed: Some(self.pipeline.pending_command_ids()),
        }
    }

    /// Queues a learner's own commands: clock readings for leases, and compactions of history. No
    /// caller waits for their outcome, so a command that cannot be queued is dropped. The learner
    /// sends another one later.
    pub(crate) fn on_learner_commands(
        &mut self,
        shared: &mut Shared,
        now: Instant,
        source: MessageId,
        commands: Vec<Submission>,
    ) {
        if shared.log.format() < Some(FormatVersion::KEYS) {
            // These commands are key-value requests, which some nodes may be unable to read.
            return;
        }
        if self.reason_to_refuse_all(shared, now).is_some() || self.is_resigning_or_epoch_ending() {
            // Drop all of the learner's commands, including its clock readings. Those advance the
            // lease clock, and leases must not expire while their renewals are being refused.
            return;
        }
        self.learner_commands.retain(|_, id| {
            self.pipeline.pending_command_ids().contains(id)
                || shared.submissions.queue().contains(*id)
        });
        for Submission { id, command } in commands {
            // A tick is a command that advances the lease clock, and it names the tick before it.
            // Several ticks may name the same predecessor, and only the first of them has any
            // effect.
            let previous_tick = tick_after(&command);
            let is_redundant = self.learner_commands.contains_key(&previous_tick);
            if planted(Bug::TickAtOnce) {
                let mut batch = BatchBuilder::default();
                batch.push(&command);
                self.pipeline.reserve_slot_for(batch.finish());
            } else if (!is_redundant || planted(Bug::KeepEveryTick))
                && shared.submissions.try_queue((source, id), command)
            {
                self.learner_commands.insert(previous_tick, id);
            }
        }
    }

    /// Returns whether commands that need the format `version` can be proposed. A refusal reaches
    /// the caller as an error. So the leader refuses only if it knows the cluster's current
    /// version, and cannot raise it far enough.
    pub(super) fn format_support(
        &self,
        shared: &Shared,
        now: Instant,
        version: FormatVersion,
    ) -> FormatSupport {
        shared.format_support(version, || {
            let expects_links = now.since(self.elected_at) < WAIT_FOR_LINKS_AFTER_ELECTION;
            let assumed = if expects_links { FormatVersion::NEWEST } else { FormatVersion::FIRST };
            // The version may still be reached if the learners' reports lag behind, if a raise is
            // already proposed, or if all nodes can read it and none is known to hold it back.
            !self.pipeline.are_earlier_slots_delivered()
                || self.control_commands.highest_proposed_format() >= version
                || shared.cluster.highest_common_format(&shared.config, assumed) >= Some(version)
                    && !self.format_polls.has_ruled_out(version)
        })
    }

    /// Returns why the leader must refuse every command now, even one that adds no data.
    fn reason_to_refuse_all(&self, shared: &Shared, now: Instant) -> Option<RejectReason> {
        if self.is_resigning() {
            return Some(RejectReason::NotLeader { leader: None });
        }
        self.space_shortage(shared, now, Space::JournalFull)
    }

    /// Returns the reason to refuse commands, if the disks of too many members are at least as full
    /// as `level`. At `Space::Short`, the reason applies to commands that add data. At higher
    /// levels it applies to all commands.
    fn space_shortage(&self, shared: &Shared, now: Instant, level: Space) -> Option<RejectReason> {
        let lagging = self.heartbeats.learners_blocking_journals(shared.cluster.quorum());
        if shared.disk_space.does_shortage_block_majority(now, level, &shared.cluster) {
            if shared.disk_space.has_disk_shortage() {
                return Some(RejectReason::NoSpace);
            }
            return Some(RejectReason::JournalFull { lagging: lagging.unwrap_or_default() });
        }
        // From format version 8 on, an acceptor with a full journal still accepts commands that add
        // no data, and reports when even those no longer fit. Earlier versions have no such report,
        // so a full journal must stop all commands.
        let reports_overflow = shared.log.format() >= Some(FormatVersion::REPAIRS);
        let lagging = lagging.filter(|_| level == Space::Short || !reports_overflow)?;
        Some(RejectReason::JournalFull { lagging })
    }
}
