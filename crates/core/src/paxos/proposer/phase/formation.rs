//! Forms the cluster at its first start, or finds the epoch that it is in.
//!
//! The first epoch is in force when every acceptor in it has stored it. No proposer starts phase 1
//! before that. Each acceptor joins one first epoch and never another one, so two proposers with
//! different epochs cannot both get a quorum.
//!
//! An acceptor's first promise proves that its epoch is in force. From then on, a proposer that
//! starts adopts the epoch when a phase-1 quorum of it has answered.
//!
//! Members can be replaced, so a file may list acceptors that are all empty although the cluster
//! lives. That is why no cluster is formed before every learner has said that it knows no epoch.
//!
//! A learner that was restored from a backup says with what the new cluster begins. Without such
//! a learner, one that was made to join prevents a new cluster: the old one lives elsewhere.

use std::collections::{BTreeMap, BTreeSet};

use rand::RngExt;

use crate::types::{
    AcceptorId, Bug, Epoch, FormatVersion, Instant, LearnerId, Membership, Role, planted,
};

use super::{Effect, Event, Phase, Proposer};
use crate::paxos::epochs::{Discovery, ask, tell};
use crate::paxos::message::{Identity, Outbound, ToAcceptor};

/// After more answers without an epoch, an acceptor is asked to join only in the next round.
const ANSWERS_MAX: u32 = 4;

/// The other nodes' answers while the epoch is not known.
#[derive(Debug)]
pub(super) struct Formation {
    discovery: Discovery,
    /// The learners that know no epoch.
    unformed: BTreeSet<LearnerId>,
    /// What some of them have restored: an epoch without members.
    restored: BTreeMap<LearnerId, Epoch>,
    /// The learners that were made to join a cluster.
    joining: BTreeSet<LearnerId>,
    /// How often each acceptor has answered in this round.
    answers: BTreeMap<AcceptorId, u32>,
    ask_at: Instant,
    rounds: u64,
    /// The last reported event, to avoid reporting the same one again.
    told: Option<Event>,
}

impl Formation {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            discovery: Discovery::default(),
            unformed: BTreeSet::new(),
            restored: BTreeMap::new(),
            joining: BTreeSet::new(),
            answers: BTreeMap::new(),
            ask_at: now,
            rounds: 0,
            told: None,
        }
    }

    /// When it asks the other nodes again.
    pub(super) const fn deadline(&self) -> Instant {
        self.ask_at
    }

    pub(super) fn ask_by(&mut self, latest: Instant) {
        self.ask_at = self.ask_at.min(latest);
    }

    /// The newest epoch that somebody says to be in.
    pub(super) fn heard(&self, cluster: &str) -> Option<&Epoch> {
        self.discovery.heard(cluster)
    }

    /// A learner has named its epoch, or has said that it knows none.
    pub(super) fn on_told(&mut self, learner: LearnerId, epoch: Option<&Epoch>) {
        self.restored.remove(&learner);
        self.joining.remove(&learner);
        if let Some(epoch) = epoch.filter(|epoch| epoch.has_members()) {
            self.unformed.remove(&learner);
            self.discovery.hint(epoch);
        } else {
            self.unformed.insert(learner);
            self.restored.extend(epoch.map(|epoch| (learner, epoch.clone())));
        }
    }

    /// What the cluster begins with, if a learner was restored. An error names a learner that has
    /// restored something else.
    fn beginning(&self) -> Result<Option<&Epoch>, LearnerId> {
        let Some((_, first)) = self.restored.first_key_value() else { return Ok(None) };
        match self.restored.iter().find(|(_, epoch)| *epoch != first) {
            Some((learner, _)) => Err(*learner),
            None => Ok(Some(first).filter(|_| !planted(Bug::FormBesideRestored))),
        }
    }
}

impl Proposer {
    pub(super) fn tick_formation(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let learners = self.learners_to_ask();
        let Phase::Forming(formation) = &mut self.phase else { return };
        if now < formation.ask_at {
            return;
        }
        let pause = self.config.settings.resend.mul_f64(self.rng.random_range(0.75..1.25));
        formation.ask_at = now + pause;
        let known = self.config.acceptors.iter().chain(&self.peers.acceptors);
        let known: BTreeSet<AcceptorId> =
            known.chain(formation.discovery.hinted()).copied().collect();
        let acceptors = known.iter().map(|it| (Role::Acceptor, it.node()));
        let learners = learners.iter().map(|it| (Role::Learner, it.node()));
        out.extend(
            acceptors.chain(learners).filter_map(|(role, it)| ask(role, it)).map(Effect::Send),
        );
        let late = formation.discovery.tell_late_members(&self.config.cluster);
        out.extend(late.into_iter().map(Effect::Send));
        formation.rounds += 1;
        formation.answers.clear();
        // The first answers may still be on their way, so report who is missing only from the third
        // question on.
        if formation.rounds > 2 {
            self.tell_missing(out);
        }
    }

    /// A link is up. If a new cluster waits for that learner, it need not wait for the next round.
    pub(super) fn ask_new_learner(&self, learner: LearnerId, out: &mut Vec<Effect>) {
        if matches!(self.phase, Phase::Forming(_))
            && self.learners_to_ask().contains(&learner)
            && !planted(Bug::AskLearnerLate)
        {
            out.extend(ask(Role::Learner, learner.node()).map(Effect::Send));
        }
    }

    /// The learners that must say that they know no epoch before a cluster is formed. Programs that
    /// do not understand the question know no epoch that a change of the members began.
    fn learners_to_ask(&self) -> BTreeSet<LearnerId> {
        let reads = |id: &LearnerId| {
            self.formats.readable_by(id.node()).is_none_or(|it| it >= FormatVersion::MEMBERS)
        };
        self.config.learners.union(&self.peers.learners).copied().filter(reads).collect()
    }

    fn tell_missing(&mut self, out: &mut Vec<Effect>) {
        let learners = self.learners_to_ask();
        let candidates = self.candidates();
        let Phase::Forming(formation) = &mut self.phase else { return };
        let answered = formation.discovery.identities();
        let acceptors =
            candidates.iter().filter(|id| !answered.contains_key(id)).map(|id| id.node());
        let mut missing: Vec<_> = acceptors.collect();
        if missing.is_empty() && formation.heard(&self.config.cluster).is_none() {
            missing = learners.difference(&formation.unformed).map(|id| id.node()).collect();
        }
        if !missing.is_empty() {
            formation.tell(Event::FormationWaits { missing }, out);
        }
    }

    pub(super) fn on_identity(&mut self, now: Instant, identity: Identity, out: &mut Vec<Effect>) {
        self.voters.on_answer(now, identity.acceptor);
        match &mut self.phase {
            Phase::Forming(formation) => {
                *formation.answers.entry(identity.acceptor).or_default() += 1;
                formation.discovery.hear(identity);
                self.try_to_form(now, out);
            }
            Phase::Following { .. }
            | Phase::Asking { .. }
            | Phase::Preparing(_)
            | Phase::Leading(_)
            | Phase::Left => {
                self.on_next_acceptor(&identity);
                self.check_identity(now, &identity, out);
            }
        }
    }

    /// A learner knows no epoch, and was made to join a cluster.
    pub(super) fn on_joins(&mut self, now: Instant, learner: LearnerId, out: &mut Vec<Effect>) {
        let Phase::Forming(formation) = &mut self.phase else { return };
        formation.on_told(learner, None);
        formation.joining.insert(learner);
        self.try_to_form(now, out);
    }

    pub(super) fn try_to_form(&mut self, now: Instant, out: &mut Vec<Effect>) {
        let learners = self.learners_to_ask();
        let Phase::Forming(formation) = &mut self.phase else { return };
        let cluster = &self.config.cluster;
        if let Some(found) = formation.discovery.found(cluster) {
            self.adopt(now, found, out);
            return;
        }
        let answers = formation.discovery.identities();
        let answers: Vec<&Identity> =
            self.config.acceptors.iter().filter_map(|id| answers.get(id)).collect();
        let is_unknown = formation.heard(cluster).is_none()
            && (learners.is_subset(&formation.unformed) || planted(Bug::FormWithoutLearners));
        if answers.len() < self.config.acceptors.len() || !is_unknown {
            return;
        }
        let founded = answers
            .iter()
            .filter_map(|identity| identity.epoch.clone())
            .find(|epoch| epoch.cluster == *cluster);
        let beginning = match formation.beginning() {
            Ok(beginning) => beginning,
            Err(learner) => {
                formation.tell(Event::RestoredUnlike { learner }, out);
                return;
            }
        };
        let epoch = founded.unwrap_or_else(|| Epoch {
            cluster: cluster.clone(),
            acceptors: answers.iter().map(|it| (it.acceptor, it.storage)).collect(),
            learners: self.config.learners.clone(),
            // The same commands must have the same outcomes as in the backup.
            limits: beginning.map_or(self.config.limits, |epoch| epoch.limits),
            succession: beginning.and_then(|epoch| epoch.succession),
            machines: None,
        });
        let is_empty = epoch.succession.is_none() && !planted(Bug::FormWhileJoining);
        if let Some(&learner) = formation.joining.first().filter(|_| is_empty) {
            formation.tell(Event::LearnerJoins { learner }, out);
            return;
        }
        let mut joined = 0;
        let mut conflict = None;
        for identity in answers {
            match &identity.epoch {
                Some(theirs) if *theirs == epoch => joined += 1,
                None if epoch.names(identity.acceptor, identity.storage) => {
                    // One that has lost its votes refuses, and each answer leads here again.
                    let refuses = formation.answers.get(&identity.acceptor) > Some(&ANSWERS_MAX);
                    if refuses && !planted(Bug::FormAtEachAnswer) {
                        continue;
                    }
                    let form = ToAcceptor::Form { epoch: epoch.clone() };
                    out.push(Effect::Send(Outbound::Acceptor(identity.acceptor, form)));
                }
                Some(_) | None => conflict = Some(identity.acceptor),
            }
        }
        if let Some(acceptor) = conflict {
            formation.tell(Event::FormationConflict { acceptor }, out);
        } else if joined == epoch.acceptors.len()
            && let Ok(membership) = Membership::new(epoch)
        {
            self.adopt(now, membership, out);
        }
    }

    fn adopt(&mut self, now: Instant, membership: Membership, out: &mut Vec<Effect>) {
        let ask_at = now + self.first_wait();
        let Phase::Forming(formation) =
            std::mem::replace(&mut self.phase, Phase::Following { ask_at })
        else {
            unreachable!("an epoch is adopted once, while forming")
        };
        out.push(Effect::Event(Event::EpochKnown { epoch: membership.id() }));
        out.push(Effect::Epoch(membership.epoch().clone()));
        self.chosen_through = self.chosen_through.max(membership.epoch().seal());
        self.membership = Some(membership);
        for identity in formation.discovery.identities().values() {
            self.check_identity(now, identity, out);
        }
    }

    /// Checks that an acceptor is in this epoch with the directory that the epoch names. If not,
    /// tells it the epoch and does not count on its votes.
    fn check_identity(&mut self, now: Instant, identity: &Identity, out: &mut Vec<Effect>) {
        let Some(membership) = &self.membership else { return };
        let theirs = identity.epoch.as_ref().filter(|_| identity.active);
        if let Some(theirs) = theirs
            && membership.precedes(theirs)
        {
            self.on_told_epoch(now, identity.acceptor.node(), Some(theirs.clone()), out);
            return;
        }
        let acceptor = identity.acceptor;
        let is_behind = theirs.is_some_and(|it| it.number() < membership.id().number);
        if !membership.epoch().acceptors.contains_key(&acceptor) && !is_behind {
            return;
        }
        let is_first = membership.id().number == 1;
        let asks = identity.epoch.is_none() && identity.active;
        let has_joined = theirs.is_some_and(|it| it.id() == membership.id());
        if membership.epoch().names(acceptor, identity.storage) && (has_joined || is_first && !asks)
        {
            self.voters.on_voting(acceptor);
            // It may have joined with an old copy of its directory.
            out.extend(self.high_water.remind(acceptor).filter(|_| has_joined).map(Effect::Send));
            return;
        }
        let is_wiped = !membership.epoch().names(acceptor, identity.storage);
        // Send this once per connection, because the acceptor answers with its identity again.
        if self.voters.on_non_voting(now, acceptor, (asks, is_wiped)) {
            if is_first {
                let form = ToAcceptor::Form { epoch: membership.epoch().clone() };
                out.push(Effect::Send(Outbound::Acceptor(acceptor, form)));
            } else {
                let told = tell(Role::Acceptor, acceptor.node(), membership.epoch());
                let told = told.into_iter().flat_map(|it| self.high_water.with_reminder(it));
                out.extend(told.map(Effect::Send));
            }
            if asks || is_wiped {
                out.push(Effect::Event(Event::NotMember { acceptor }));
            }
        }
    }
}

impl Formation {
    fn tell(&mut self, event: Event, out: &mut Vec<Effect>) {
        if self.told.as_ref() != Some(&event) {
            out.push(Effect::Event(event.clone()));
            self.told = Some(event);
        }
    }
}
