//! Forms the cluster at its first start, or finds the epoch that the cluster is in.
//!
//! A proposer has no disk, so at each start it must find out which acceptors vote. It must not
//! trust its configuration file for that: two proposers with different files could count quorums
//! that do not intersect.
//!
//! The first epoch is in force when every acceptor in it has stored it. No proposer starts phase 1
//! before that. Each acceptor joins one first epoch and never another one, so two proposers with
//! different epochs cannot both get a quorum.
//!
//! An acceptor's first promise proves that its epoch is in force. From then on, a proposer that
//! starts adopts the epoch when a phase-1 quorum of that epoch has replied.
//!
//! Members can be replaced, so a file may list acceptors that are all empty although the cluster
//! exists. That is why no cluster is formed before every learner has said that it knows no epoch.
//!
//! A learner that was restored from a backup reports the state with which the new cluster begins.
//! Without such a learner, a learner that was told to join an existing cluster prevents a new one.
//! So does an empty learner whose old data has users that the restore has missed.

use std::collections::{BTreeMap, BTreeSet};

use super::Transition;
use crate::paxos::epochs::{EpochDiscovery, epoch_request};
use crate::paxos::event::Event;
use crate::paxos::message::{Identity, Outbound, RejectReason, ToAcceptor};
use crate::paxos::old_users::{ComparedUsers, UsersMark, UsersReport};
use crate::paxos::proposer::shared::Shared;
use crate::paxos::proposer::{Effect, ProposerConfig, ProposerSettings};
use crate::paxos::state_machine::Jump;
use crate::types::planted::{Bug, planted};
use crate::types::{
    AcceptorId, Epoch, EpochDigest, FormatVersion, Instant, LearnerId, Membership, Role,
};

/// Limits how often one acceptor is sent `Form` between two periodic queries. An acceptor that
/// refuses to join would otherwise be asked again after each of its replies.
const FORM_REQUESTS_PER_ROUND_MAX: u32 = 4;

/// A proposer that does not know the epoch yet.
///
/// It queries the acceptors and learners in rounds, and examines all replies whenever one arrives.
/// The phase ends with [`Transition::Adopt`]. Until then the proposer refuses all commands, and
/// ignores the messages that belong to an epoch.
#[derive(Debug)]
pub(crate) struct Formation {
    /// Collects the acceptors' replies, until they show which epoch an existing cluster is in.
    discovery: EpochDiscovery,
    /// The learners that have reported that they know no epoch.
    learners_without_epoch: BTreeSet<LearnerId>,
    /// The learners that were restored from a backup. Each has reported a placeholder epoch without
    /// members, which describes that backup.
    restored_learners: BTreeMap<LearnerId, Epoch>,
    /// The learners that were told to join an existing cluster.
    joining_learners: BTreeSet<LearnerId>,
    /// The users of the restored learners. An entry counts only while its learner reports the epoch
    /// that it names.
    restored_users: BTreeMap<LearnerId, RestoredUsers>,
    /// The users in the old data of empty learners. `None` while a learner has not read them.
    old_users: BTreeMap<LearnerId, Option<Vec<UsersMark>>>,
    /// How often each acceptor has replied since the last periodic query.
    reply_counts: BTreeMap<AcceptorId, u32>,
    /// When to query the acceptors and learners again.
    next_round_at: Instant,
    /// How many times the acceptors and learners have been queried for their epoch.
    query_rounds_begun: u64,
    /// The last reported event, so that the same event is not reported again.
    last_reported_event: Option<Event>,
}

/// The fields of a [`UsersReport::Restored`].
#[derive(Debug)]
struct RestoredUsers {
    epoch: EpochDigest,
    own: UsersMark,
    compared: ComparedUsers,
}

impl Formation {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            discovery: EpochDiscovery::default(),
            learners_without_epoch: BTreeSet::new(),
            restored_learners: BTreeMap::new(),
            joining_learners: BTreeSet::new(),
            restored_users: BTreeMap::new(),
            old_users: BTreeMap::new(),
            reply_counts: BTreeMap::new(),
            next_round_at: now,
            query_rounds_begun: 0,
            last_reported_event: None,
        }
    }

    /// Returns when `tick` must be called next.
    pub(super) const fn deadline(&self) -> Instant {
        self.next_round_at
    }

    /// Returns the last identity that each acceptor has reported.
    pub(super) fn identities(&self) -> impl Iterator<Item = &Identity> {
        self.discovery.identities().values()
    }

    /// Returns the acceptors of the newest epoch that any acceptor has reported, or else the
    /// acceptors of the configuration.
    pub(super) fn presumed_acceptors(&self, config: &ProposerConfig) -> BTreeSet<AcceptorId> {
        match self.discovery.newest_reported_epoch(&config.cluster) {
            Some(epoch) => epoch.acceptors.keys().copied().collect(),
            None => config.acceptors.clone(),
        }
    }

    /// Returns why commands are refused while no epoch is known. Forming a cluster needs all of its
    /// acceptors, not only a quorum.
    pub(super) fn reject_reason(&self, shared: &Shared, now: Instant) -> RejectReason {
        let acceptors = self.presumed_acceptors(&shared.config);
        shared.leaderless_reject_reason(now, &acceptors, acceptors.len())
    }

    /// Shortens the wait for the next round of queries, if it exceeds the new resend interval.
    pub(super) fn on_settings(&mut self, now: Instant, settings: &ProposerSettings) {
        self.next_round_at = self.next_round_at.min(now + settings.resend);
    }

    /// Begins the next round of queries, if it is due.
    pub(super) fn tick(&mut self, shared: &mut Shared, now: Instant, out: &mut Vec<Effect>) {
        if now < self.next_round_at {
            return;
        }
        self.next_round_at = now + shared.random.duration_around(shared.config.settings.resend);
        let known = shared.config.acceptors.iter().chain(&shared.cluster.peers().acceptors);
        let acceptors: BTreeSet<_> =
            known.chain(self.discovery.hinted_acceptors()).copied().collect();
        let learners = learners_to_ask(shared);
        for acceptor in acceptors {
            out.extend(epoch_request(Role::Acceptor, acceptor.node()).map(Effect::Send));
        }
        for learner in &learners {
            out.extend(epoch_request(Role::Learner, learner.node()).map(Effect::Send));
        }
        let to_late_members =
            self.discovery.announcements_for_late_acceptors(&shared.config.cluster);
        out.extend(to_late_members.into_iter().map(Effect::Send));
        self.query_rounds_begun += 1;
        self.reply_counts.clear();
        // The first replies may still be on their way, so report missing nodes only from the third
        // round on.
        if self.query_rounds_begun > 2 {
            self.report_missing_nodes(&shared.config, &learners, out);
        }
    }

    /// Queries a learner as soon as its link is up, so that a new cluster need not wait for the
    /// next round.
    pub(super) fn on_link_up(shared: &Shared, learner: LearnerId, out: &mut Vec<Effect>) {
        if learners_to_ask(shared).contains(&learner) && !planted(Bug::AskLearnerLate) {
            out.extend(epoch_request(Role::Learner, learner.node()).map(Effect::Send));
        }
    }

    /// Handles an acceptor's statement of its directory and its epoch.
    pub(super) fn on_identity(
        &mut self,
        shared: &Shared,
        identity: Identity,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        *self.reply_counts.entry(identity.acceptor).or_default() += 1;
        self.discovery.record_identity(identity);
        self.adopt_or_form_epoch(shared, out)
    }

    /// Handles a learner's statement of its epoch. `None` means that the learner knows no epoch.
    pub(super) fn on_learner_epoch(
        &mut self,
        shared: &Shared,
        learner: LearnerId,
        epoch: Option<&Epoch>,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        self.record_learner_epoch(learner, epoch);
        self.adopt_or_form_epoch(shared, out)
    }

    /// Handles a learner that knows no epoch, and was told to join an existing cluster.
    pub(super) fn on_learner_joins(
        &mut self,
        shared: &Shared,
        learner: LearnerId,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        self.record_learner_epoch(learner, None);
        self.joining_learners.insert(learner);
        self.adopt_or_form_epoch(shared, out)
    }

    /// Handles a learner's report of the users that it was restored with, or that its old data has.
    pub(super) fn on_learner_users(
        &mut self,
        shared: &Shared,
        learner: LearnerId,
        report: UsersReport,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        match report {
            UsersReport::Restored { epoch, own, compared } => {
                // The learner's epoch follows.
                self.restored_users.insert(learner, RestoredUsers { epoch, own, compared });
                None
            }
            UsersReport::Old { marks, only_joins } => {
                self.record_learner_epoch(learner, None);
                self.joining_learners.extend(only_joins.then_some(learner));
                self.old_users.insert(learner, marks);
                self.adopt_or_form_epoch(shared, out)
            }
        }
    }

    /// Returns the learner whose old data has the latest users that no restore has taken into
    /// account, if a learner was restored.
    pub(in crate::paxos::proposer) fn learner_with_later_users(&self) -> Option<LearnerId> {
        let old = self
            .old_users
            .iter()
            .flat_map(|(learner, marks)| marks.iter().flatten().map(move |mark| (mark, *learner)));
        // A restored learner that reports no users has an older binary, and may have missed any.
        let missed = old.filter(|(mark, _)| {
            self.current_restored_users().all(|users| users.compared.has_missed(&users.own, mark))
        });
        missed.max().map(|(_, learner)| learner).filter(|_| !self.restored_learners.is_empty())
    }

    /// Returns the reports that belong to the current epochs of the restored learners.
    fn current_restored_users(&self) -> impl Iterator<Item = &RestoredUsers> {
        self.restored_learners.iter().filter_map(|(learner, epoch)| {
            self.restored_users.get(learner).filter(|users| users.epoch == epoch.digest())
        })
    }

    /// Checks that the old data of no learner can have users that the restore has missed.
    fn check_restored_users(&self) -> Result<(), Event> {
        let unread = self.old_users.iter().filter(|(_, marks)| marks.is_none());
        let missing: Vec<_> = unread.map(|(learner, _)| learner.node()).collect();
        let is_waived = self.current_restored_users().any(|users| users.compared.is_waived);
        if !missing.is_empty() && !is_waived && !planted(Bug::FormBeforeOldUsers) {
            return Err(Event::FormationWaits { missing });
        }
        let learner = self.learner_with_later_users();
        learner.map_or(Ok(()), |learner| Err(Event::UsersOutdated { learner }))
    }

    /// Records the epoch that `learner` has reported, in place of its earlier reports. An epoch
    /// without members describes a backup from which the learner was restored.
    fn record_learner_epoch(&mut self, learner: LearnerId, epoch: Option<&Epoch>) {
        self.restored_learners.remove(&learner);
        self.joining_learners.remove(&learner);
        self.old_users.remove(&learner);
        if let Some(epoch) = epoch.filter(|epoch| epoch.has_members()) {
            self.learners_without_epoch.remove(&learner);
            self.discovery.add_hinted_epoch(epoch);
        } else {
            self.learners_without_epoch.insert(learner);
            self.restored_learners.extend(epoch.map(|epoch| (learner, epoch.clone())));
        }
    }

    /// Adopts an existing epoch if the replies prove one. Otherwise takes the next step towards a
    /// new cluster, if the replies prove that none exists.
    fn adopt_or_form_epoch(
        &mut self,
        shared: &Shared,
        out: &mut Vec<Effect>,
    ) -> Option<Transition> {
        let config = &shared.config;
        if let Some(existing) = self.discovery.confirmed_membership(&config.cluster) {
            return Some(Transition::Adopt(existing));
        }
        let identities = self.discovery.identities();
        let identities: Vec<&Identity> =
            config.acceptors.iter().filter_map(|id| identities.get(id)).collect();
        let is_new_cluster = self.discovery.newest_reported_epoch(&config.cluster).is_none()
            && (learners_to_ask(shared).is_subset(&self.learners_without_epoch)
                || planted(Bug::FormWithoutLearners));
        if identities.len() < config.acceptors.len() || !is_new_cluster {
            // Wait until every acceptor and learner has replied. The first epoch needs the
            // directory id of each acceptor, and any silent node may know that the cluster exists
            // already.
            return None;
        }
        let outcome = self
            .first_epoch(config, &identities)
            .and_then(|epoch| self.invite_acceptors(epoch, &identities, out));
        match outcome {
            Ok(membership) => membership.map(Transition::Adopt),
            Err(obstacle) => {
                self.report_if_changed(obstacle, out);
                None
            }
        }
    }

    /// Returns the first epoch of a new cluster whose acceptors have these `identities`. The error
    /// describes why no cluster may be formed.
    fn first_epoch(
        &self,
        config: &ProposerConfig,
        identities: &[&Identity],
    ) -> Result<Epoch, Event> {
        let backup = self.restored_backup().map_err(|learner| Event::RestoredUnlike { learner })?;
        // If an acceptor has already joined a first epoch of this cluster, use that epoch. The
        // acceptor would never join a different one.
        let begun = identities
            .iter()
            .filter_map(|identity| identity.epoch.clone())
            .find(|epoch| epoch.cluster == config.cluster);
        if begun.is_none() && backup.is_some() {
            self.check_restored_users()?;
        }
        let epoch = begun.unwrap_or_else(|| Epoch {
            cluster: config.cluster.clone(),
            acceptors: identities.iter().map(|it| (it.acceptor, it.storage)).collect(),
            learners: config.learners.clone(),
            // A restored cluster keeps the limits of its backup, so that the same commands have the
            // same outcomes as before.
            limits: backup.as_ref().map_or(config.limits, |epoch| epoch.limits),
            succession: backup.and_then(|epoch| epoch.succession),
            machines: None,
        });
        let begins_empty = epoch.succession.is_none() && !planted(Bug::FormWhileJoining);
        match self.joining_learners.first() {
            Some(&learner) if begins_empty => Err(Event::LearnerJoins { learner }),
            Some(_) | None => Ok(epoch),
        }
    }

    /// Asks the acceptors that have no epoch yet to join `epoch`. Returns its membership once all
    /// have joined. The error names an acceptor that cannot join.
    fn invite_acceptors(
        &self,
        epoch: Epoch,
        identities: &[&Identity],
        out: &mut Vec<Effect>,
    ) -> Result<Option<Membership>, Event> {
        let mut joined = 0;
        let mut conflict = None;
        for identity in identities {
            let acceptor = identity.acceptor;
            match &identity.epoch {
                Some(theirs) if *theirs == epoch => joined += 1,
                None if epoch.names(acceptor, identity.storage) => {
                    // Limit the `Form` requests. An acceptor that has lost its votes refuses to
                    // join, and each of its replies would trigger the next request without a pause.
                    let refuses =
                        self.reply_counts.get(&acceptor) > Some(&FORM_REQUESTS_PER_ROUND_MAX);
                    if !refuses || planted(Bug::FormAtEachAnswer) {
                        let form = ToAcceptor::Form { epoch: epoch.clone() };
                        out.push(Effect::Send(Outbound::Acceptor(acceptor, form)));
                    }
                }
                Some(_) | None => conflict = Some(acceptor),
            }
        }
        match conflict {
            Some(acceptor) => Err(Event::FormationConflict { acceptor }),
            None if joined == epoch.acceptors.len() => Ok(Membership::new(epoch).ok()),
            None => Ok(None),
        }
    }

    /// Returns the backup with which the cluster begins, if a learner was restored. The error names
    /// a learner that has restored a different backup.
    fn restored_backup(&self) -> Result<Option<Epoch>, LearnerId> {
        let Some((_, first)) = self.restored_learners.first_key_value() else { return Ok(None) };
        let mut merged = first.clone();
        for (learner, epoch) in &self.restored_learners {
            merged = Jump::merge_restored(&merged, epoch).ok_or(*learner)?;
        }
        Ok((!planted(Bug::FormBesideRestored)).then_some(merged))
    }

    /// Reports which nodes the formation is waiting for: the acceptors that have not replied. Once
    /// all have replied, reports the `learners` that have not confirmed that they know no epoch.
    fn report_missing_nodes(
        &mut self,
        config: &ProposerConfig,
        learners: &BTreeSet<LearnerId>,
        out: &mut Vec<Effect>,
    ) {
        let replied = self.discovery.identities();
        let acceptors = self.presumed_acceptors(config);
        let silent = acceptors.iter().filter(|id| !replied.contains_key(id));
        let mut missing: Vec<_> = silent.map(|id| id.node()).collect();
        if missing.is_empty() && self.discovery.newest_reported_epoch(&config.cluster).is_none() {
            missing =
                learners.difference(&self.learners_without_epoch).map(|id| id.node()).collect();
        }
        if !missing.is_empty() {
            self.report_if_changed(Event::FormationWaits { missing }, out);
        }
    }

    /// Reports `event`, unless it equals the last reported event.
    fn report_if_changed(&mut self, event: Event, out: &mut Vec<Effect>) {
        if self.last_reported_event.as_ref() != Some(&event) {
            out.push(Effect::Event(event.clone()));
            self.last_reported_event = Some(event);
        }
    }
}

/// Returns the learners that must report that they know no epoch before a cluster is formed. A
/// learner whose binary is too old to understand the query is left out: such a binary cannot know
/// any epoch after the first.
fn learners_to_ask(shared: &Shared) -> BTreeSet<LearnerId> {
    let understands_query = |id: &LearnerId| {
        let readable = shared.cluster.readable_format(id.node());
        readable.is_none_or(|format| format >= FormatVersion::MEMBERS)
    };
    let learners = shared.config.learners.union(&shared.cluster.peers().learners);
    learners.copied().filter(understands_query).collect()
}
