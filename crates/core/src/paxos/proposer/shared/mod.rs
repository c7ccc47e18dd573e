//! The state that a proposer keeps in every phase.
//!
//! Messages do not wait for the right phase. Learners report their progress, acceptors reply late,
//! and links come and go while a proposer follows, and the proposer needs all of that as soon as it
//! leads. So these facts outlive the phases. Each submodule keeps one kind of fact behind private
//! fields, and [`Shared`] answers the queries that combine several. Nothing here knows the phase.

mod candidates;
mod cluster;
mod disk_times;
mod distance;
mod file;
mod handover_policy;
mod leadership;
mod learners;
mod log;
mod probes;
mod queue;
mod random;
mod reply_times;
mod report;
mod space;
mod stalls;
mod stuck;
mod submissions;
mod successor;
mod unloaded;
mod voters;
mod write_time;

use std::collections::BTreeSet;
use std::time::Duration;

use self::candidates::Candidates;
pub(crate) use self::cluster::Cluster;
pub(crate) use self::disk_times::VoteMedians;
use self::distance::AcceptorDistances;
use self::file::ConfigFile;
use self::handover_policy::HandoverPolicy;
use self::leadership::Leadership;
use self::learners::LearnerReports;
use self::log::LogState;
pub(crate) use self::probes::LoadDelay;
use self::probes::Probes;
pub(crate) use self::queue::{MessageId, PackedBatch, SubmissionId, group_by_message};
use self::random::Random;
pub(crate) use self::reply_times::{ReplyTimes, SAMPLE_INTERVAL, Samples};
pub use self::report::ROUND_TRIPS_KEY;
use self::space::DiskSpace;
use self::stalls::Stalls;
pub(crate) use self::stalls::stall_duration;
pub(crate) use self::stuck::SLOW_LEARNER_ELECTION_TIMEOUTS;
use self::stuck::StuckLearners;
#[cfg(test)]
pub(crate) use self::stuck::{RECOVERED_SLOTS_SENT_MAX, STUCK_FOR_ELECTION_TIMEOUTS};
pub(crate) use self::submissions::Admission;
use self::submissions::Submissions;
pub(crate) use self::successor::Successor;
pub(crate) use self::voters::Voters;
pub(crate) use self::write_time::is_clearly_faster;
use super::members::ChangeHistory;
use super::{Effect, ProposerConfig, ProposerSettings};
use crate::paxos::edits::KnownFile;
use crate::paxos::epochs::epoch_announcement;
use crate::paxos::event::Event;
use crate::paxos::message::{Identity, Outbound, RejectReason, ToAcceptor};
use crate::paxos::reminders::HighWaterMarks;
use crate::types::planted::{Bug, planted};
use crate::types::{
    AcceptorId, Ballot, Epoch, FormatVersion, Instant, Membership, NodeId, ProposerId, Relation,
    Role,
};

/// An acceptor counts as missing when it has not replied for this many election timeouts.
const ACCEPTOR_MISSING_AFTER_TIMEOUTS: u32 = 3;

/// The state that a proposer keeps in every phase, whether it follows, campaigns or leads. Every
/// handler of a phase borrows it.
#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) config: ProposerConfig,
    /// The nodes and the key-value quota that the local configuration file sets.
    pub(crate) file: ConfigFile,
    /// By how much the system clock has been adjusted since the proposer started. This is added to
    /// the timestamps of batches, but not to the time from which ballots are made.
    pub(crate) clock_adjustment_ms: i64,
    /// Whether this proposer has been told to shut down.
    pub(crate) is_shutting_down: bool,
    /// Whether the host asks the other nodes which format version they allow. If not, only this
    /// proposer's own setting limits the version.
    pub(crate) polls_formats: bool,
    /// The source of nonces and random waits.
    pub(crate) random: Random,
    /// The other nodes, the links to them, and the current epoch.
    pub(crate) cluster: Cluster,
    // The model checker compares proposers by their `Debug` output, from which it cuts everything
    // from `high_water` up to `voters`. Keep the names and the order of these three fields.
    /// The highest ballot and slot that each acceptor has replied with in this epoch.
    pub(crate) high_water: HighWaterMarks,
    /// Which slots each learner has, and when it last said so.
    pub(crate) learner_reports: LearnerReports,
    /// Which acceptors reply, and which of them cannot vote.
    pub(crate) voters: Voters,
    /// Measures the round trips to the acceptors.
    pub(crate) probes: Probes,
    /// Which acceptors are far away.
    pub(crate) distance: AcceptorDistances,
    /// How fast each proposer would be as the leader.
    pub(crate) candidates: Candidates,
    /// Whether this proposer may hand over by itself when it is a slow leader.
    pub(crate) handover_policy: HandoverPolicy,
    /// The nodes that have reported a shortage of disk space.
    pub(crate) disk_space: DiskSpace,
    /// The highest known ballot, and the leader that this proposer follows.
    pub(crate) leadership: Leadership,
    /// Recent pauses of busy processes, which lengthen the election timeout.
    pub(crate) stalls: Stalls,
    /// How far the log is chosen and applied, and the replicated settings that learners have
    /// reported.
    pub(crate) log: LogState,
    /// The learners that could not determine the value of a slot from the votes.
    pub(crate) stuck_learners: StuckLearners,
    /// The commands that wait for a slot.
    pub(crate) submissions: Submissions,
    /// What this proposer remembers of earlier membership changes.
    pub(crate) change_history: ChangeHistory,
}

/// Whether commands that need a certain format version can be proposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FormatSupport {
    /// The version is active in the cluster.
    InForce,
    /// The version may become active in a moment, so the commands should wait.
    Expected,
    /// The version is not active, and the leader cannot activate it.
    Unavailable,
}

impl Shared {
    pub(crate) fn new(config: ProposerConfig, seed: [u8; 32]) -> Self {
        Self {
            submissions: Submissions::new(config.me, &config.settings),
            config,
            file: ConfigFile::default(),
            clock_adjustment_ms: 0,
            is_shutting_down: false,
            polls_formats: false,
            random: Random::new(seed),
            cluster: Cluster::default(),
            high_water: HighWaterMarks::default(),
            learner_reports: LearnerReports::default(),
            voters: Voters::default(),
            probes: Probes::default(),
            distance: AcceptorDistances::default(),
            candidates: Candidates::default(),
            handover_policy: HandoverPolicy::default(),
            disk_space: DiskSpace::default(),
            leadership: Leadership::default(),
            stalls: Stalls::default(),
            log: LogState::default(),
            stuck_learners: StuckLearners::default(),
            change_history: ChangeHistory::default(),
        }
    }

    /// Applies new settings. `adjust_time` may move the recorded times of the last replies and
    /// heartbeats forward, so that a shorter timeout does not expire at once.
    pub(crate) fn on_settings(
        &mut self,
        settings: ProposerSettings,
        adjust_time: impl Fn(&mut Instant),
    ) {
        self.voters.adjust_reply_times(&adjust_time);
        self.leadership.adjust_heartbeat_time(&adjust_time);
        self.submissions.on_settings(&settings);
        self.config.settings = settings;
    }

    pub(crate) fn on_link_down(&mut self, node: NodeId) {
        self.cluster.on_link_down(node);
        self.voters.on_link_down(AcceptorId(node));
        self.stalls.on_link_down(node);
        self.probes.on_link_down(node);
    }

    /// Makes `membership` the current epoch, and emits the effects that report the change.
    pub(crate) fn set_epoch(
        &mut self,
        now: Instant,
        membership: Membership,
        out: &mut Vec<Effect>,
    ) {
        self.probes.on_new_acceptor(now);
        self.learner_reports.on_epoch(now);
        out.push(Effect::Event(Event::EpochKnown { epoch: membership.id() }));
        out.push(Effect::Epoch(membership.epoch().clone()));
        self.log.on_chosen_through(membership.epoch().seal());
        self.cluster.set_membership(membership);
    }

    /// Forgets everything that was valid only within the epoch that has ended.
    pub(crate) fn clear_epoch_state(&mut self) {
        self.log.clear_unresolved_slot();
        self.leadership.on_epoch();
        self.voters.on_epoch();
        self.high_water = HighWaterMarks::default();
        self.change_history.forget_abandoned_change();
    }

    /// Returns the election timeout: how long followers wait for a heartbeat, and how long the
    /// leader waits for its quorum's replies.
    pub(crate) fn election_timeout(&self, now: Instant) -> Duration {
        self.stalls.election_timeout(now, &self.config.settings)
    }

    /// Returns the ballot of another leader, if its last heartbeat arrived within the timeout.
    pub(crate) fn live_leader_ballot(&self, now: Instant) -> Option<Ballot> {
        self.leadership.leader_heard_within(now, self.election_timeout(now))
    }

    /// Returns whether this proposer may start phase 1. It may lead only if the acceptor on its
    /// machine votes.
    pub(crate) fn may_lead(&self) -> bool {
        self.cluster.is_on_voting_machine(self.config.me.node())
    }

    /// Returns the other proposers that are connected and may lead.
    pub(crate) fn possible_successors(&self) -> impl Iterator<Item = ProposerId> {
        let proposers = self.cluster.peers().proposers.iter().copied();
        proposers.filter(|&id| id != self.config.me && self.cluster.can_take_over_leadership(id))
    }

    /// Asks one reachable proposer to take over from `ballot` at once: the `preferred` one if
    /// possible, and otherwise the fastest.
    pub(crate) fn appoint_successor(
        &self,
        preferred: Option<Successor>,
        ballot: Ballot,
        out: &mut Vec<Effect>,
    ) {
        let preferred = preferred.filter(|it| self.cluster.can_take_over_leadership(it.proposer));
        let fastest = || {
            let proposer =
                self.candidates.best_successor(self.config.me, self.possible_successors())?;
            Some(Successor { proposer, is_operators_choice: false })
        };
        if let Some(successor) = preferred.or_else(fastest) {
            out.push(Effect::Send(successor.appointment(ballot)));
        }
    }

    /// Returns those of `acceptors` that are disconnected, silent or unable to vote.
    pub(crate) fn missing_acceptors(
        &self,
        now: Instant,
        acceptors: &BTreeSet<AcceptorId>,
    ) -> BTreeSet<AcceptorId> {
        let timeout = self.config.settings.timeout * ACCEPTOR_MISSING_AFTER_TIMEOUTS;
        let is_missing = |acceptor: &AcceptorId| !self.is_responsive(now, *acceptor, timeout);
        acceptors.iter().copied().filter(is_missing).collect()
    }

    /// Returns whether `acceptor` is connected, can vote, and has replied within `timeout`.
    pub(crate) fn is_responsive(
        &self,
        now: Instant,
        acceptor: AcceptorId,
        timeout: Duration,
    ) -> bool {
        self.cluster.is_connected(acceptor.node())
            && self.voters.is_responsive(now, acceptor, timeout)
    }

    /// Returns why a proposer that knows the epoch, but does not lead, refuses commands.
    pub(crate) fn reject_reason(&self, now: Instant) -> RejectReason {
        if let Some(leader) = self.live_leader_ballot(now) {
            return RejectReason::NotLeader { leader: Some(leader.proposer) };
        }
        let quorum = self.cluster.quorum();
        self.leaderless_reject_reason(now, quorum.acceptors(), quorum.phase1())
    }

    /// Returns the reason for refusing commands while there is no leader. That is `NoQuorum` if
    /// fewer than `need` of the `acceptors` are responsive, and otherwise `NotLeader`.
    pub(crate) fn leaderless_reject_reason(
        &self,
        now: Instant,
        acceptors: &BTreeSet<AcceptorId>,
        need: usize,
    ) -> RejectReason {
        let missing = self.missing_acceptors(now, acceptors);
        let have = acceptors.len() - missing.len();
        if have < need {
            return RejectReason::NoQuorum { need, have, missing };
        }
        RejectReason::NotLeader { leader: None }
    }

    /// Refuses all queued commands and notifies their senders, because this proposer will not
    /// propose them.
    pub(crate) fn refuse_queued(&mut self, now: Instant, out: &mut Vec<Effect>) {
        if !self.submissions.queue().is_empty() {
            let reason = self.reject_reason(now);
            self.submissions.refuse_queued(&reason, out);
        }
    }

    /// Returns the highest format version that all nodes can read, if that is above the active
    /// version.
    pub(crate) fn format_to_raise_to(&self) -> Option<FormatVersion> {
        let in_force = self.log.format()?;
        let readable = self.cluster.highest_common_format(&self.config, FormatVersion::FIRST);
        readable.filter(|version| *version > in_force)
    }

    /// Returns whether commands that need the format `version` can be proposed. While that version
    /// is not active, `is_expected` says whether it may be soon.
    pub(crate) fn format_support(
        &self,
        version: FormatVersion,
        is_expected: impl FnOnce() -> bool,
    ) -> FormatSupport {
        if self.log.format() >= Some(version) {
            return FormatSupport::InForce;
        }
        let is_expected = if planted(Bug::RefuseUnknownFormat) {
            self.cluster.highest_common_format(&self.config, FormatVersion::FIRST) >= Some(version)
        } else {
            is_expected()
        };
        if is_expected { FormatSupport::Expected } else { FormatSupport::Unavailable }
    }

    /// Returns the nodes in this proposer's configuration file, together with the log's record of
    /// the file that was last applied. Returns `None` if the epoch or the configuration file is not
    /// known yet. Also returns `None` if the epoch lists its machines itself, which supersedes that
    /// record.
    pub(crate) fn known_file(&self) -> Option<KnownFile> {
        let membership = self.cluster.known_membership()?;
        if membership.epoch().machines.is_some() {
            return None;
        }
        let founded = membership.id().founded;
        Some(KnownFile {
            me: self.config.me.node(),
            listed: self.file.listing()?,
            record: self.log.file_record().filter(|record| record.founded == founded),
            listing_at_start: self.file.initial_listing_if_proposers_differ(),
        })
    }

    /// Checks that an acceptor is in the current epoch, and has the data directory that the epoch
    /// records for it. If not, sends it the epoch and stops counting on its votes.
    ///
    /// Returns the acceptor's epoch if that is later than the current one. The caller must then
    /// switch to that epoch.
    #[must_use]
    pub(crate) fn reconcile_acceptor_identity(
        &mut self,
        now: Instant,
        identity: &Identity,
        out: &mut Vec<Effect>,
    ) -> Option<Membership> {
        // A proposer that has shut down before it found an epoch has nothing to compare with.
        let membership = self.cluster.known_membership()?;
        let their_epoch = identity.epoch.as_ref().filter(|_| identity.active);
        if let Some(later) = their_epoch.filter(|theirs| membership.precedes(theirs)) {
            return self.cluster.membership_if_later_epoch(later.clone());
        }
        let acceptor = identity.acceptor;
        let is_behind = their_epoch.is_some_and(|theirs| theirs.number() < membership.id().number);
        let is_listed = membership.epoch().acceptors.contains_key(&acceptor);
        if !is_listed {
            // An acceptor reports that it votes even if it has not seen its epoch come into force.
            let is_earlier =
                |theirs: &Epoch| membership.relation(Some(theirs.id())) == Relation::Older;
            self.voters
                .on_non_member_identity(acceptor, identity.epoch.as_ref().is_some_and(is_earlier));
        }
        if !is_listed && !is_behind {
            // The acceptor is neither a member of the current epoch nor left behind in an earlier
            // one, so it needs no update.
            return None;
        }
        let is_first_epoch = membership.id().number == 1;
        let asks_to_rejoin = identity.epoch.is_none() && identity.active;
        let has_joined = their_epoch.is_some_and(|theirs| theirs.id() == membership.id());
        let has_lost_directory = !membership.epoch().names(acceptor, identity.storage);
        if !has_lost_directory && (has_joined || is_first_epoch && !asks_to_rejoin) {
            self.voters.mark_voting(acceptor);
            // The acceptor may have joined with an old copy of its data directory. Send it the
            // highest ballot and slot that it has reported before, so that it notices any forgotten
            // votes.
            out.extend(
                self.high_water.reminder_for(acceptor).filter(|_| has_joined).map(Effect::Send),
            );
            return None;
        }
        // Send the epoch only once per connection. The acceptor replies to the epoch with another
        // `Identity`, so the exchange would otherwise never end.
        if self.voters.mark_non_voting(now, acceptor, asks_to_rejoin, has_lost_directory) {
            if is_first_epoch {
                let form = ToAcceptor::Form { epoch: membership.epoch().clone() };
                out.push(Effect::Send(Outbound::Acceptor(acceptor, form)));
            } else {
                self.send_epoch_with_reminder(
                    epoch_announcement(Role::Acceptor, acceptor.node(), membership.epoch()),
                    out,
                );
            }
            if is_listed && (asks_to_rejoin || has_lost_directory) {
                out.push(Effect::Event(Event::NotMember { acceptor }));
            }
        }
        None
    }

    /// Sends `message`, which announces or requests an epoch, unless it is `None`. If it lets an
    /// acceptor join the epoch, also reminds that acceptor of its earlier replies, so that it
    /// notices lost votes.
    pub(crate) fn send_epoch_with_reminder(
        &self,
        message: Option<Outbound>,
        out: &mut Vec<Effect>,
    ) {
        if let Some(message) = message {
            out.extend(self.high_water.with_reminder(message).map(Effect::Send));
        }
    }
}
