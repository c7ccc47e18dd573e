//! Edits of the members in the configuration file. An edit reaches the proposers one by one, or
//! they all restart with it. They compare their files by gossip, and the leader applies the edit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use paxosd_core::paxos::coordinator::{Effect, Event, Observation};
use paxosd_core::paxos::edits::{KnownFile, OtherNodes, RECORD_KEY, REPORT_KEY};
use paxosd_core::paxos::proposer::{ChangeRefusal, Members};
use paxosd_core::paxos::state_machine::Delivered;
use paxosd_core::types::{Ballot, Epoch, FormatVersion, Listing, NodeId, Operation, Role, Slot};
use rand::RngExt;

use crate::host::{Arrival, Host, ids};
use crate::report::PROPOSERS;
use crate::rng::SimRng;
use crate::world::{Happening, World};

/// How often the proposers compare their files.
const COMPARE_EVERY: Duration = Duration::from_millis(200);

/// The name under which a report counts the changes that an edit has begun.
const FOLLOWED: &str = "change of members by the file";

/// The members in the configuration files of the proposers.
#[derive(Debug, Default)]
pub(crate) struct MemberFiles {
    /// What the file lists after each edit.
    edits: Vec<Members>,
    /// What each proposer's copy has listed since the first edit, in order.
    copies: BTreeMap<NodeId, Vec<Members>>,
    log: Logged,
    /// The epoch in which the newest file was applied wholly, if it was.
    applied_in: Option<u64>,
    /// The ballot and the members of the last change for a file that must be recorded.
    begun: Option<(Ballot, Members)>,
    /// Whether a file and the commands together would have left no acceptor.
    is_refused: bool,
}

/// What the chosen slots say about the members and the file.
#[derive(Debug, Default)]
struct Logged {
    slot: Slot,
    /// The epoch of the last seal.
    epoch: Option<Epoch>,
    /// The last record, with its number.
    record: Option<(u64, Listing)>,
}

impl Logged {
    fn deliver(&mut self, slot: &Delivered) {
        self.slot = slot.slot;
        let next = self.record.map_or(1, |(number, _)| number + 1);
        for command in slot.batch.commands().flatten() {
            if let Operation::Seal { epoch } = command.operation {
                self.record = epoch.file().map(|file| (next, file)).or(self.record);
                self.epoch = Some(epoch);
            } else if let Operation::RecordFile { record } = command.operation
                && record.number == next
            {
                self.record = Some((next, record.listing));
            }
        }
    }
}

impl World {
    /// The members in the file of a proposer.
    pub(crate) fn file_of(&self, proposer: NodeId) -> Members {
        let newest = self.files.copies.get(&proposer).and_then(|copies| copies.last());
        newest.cloned().unwrap_or_else(|| self.first_file())
    }

    /// What the file of a proposer lists, with the proposers.
    pub(crate) fn listing_of(&self, proposer: NodeId) -> Listing {
        let Members { acceptors, learners } = self.file_of(proposer);
        let proposers = ids(PROPOSERS, self.options.listed(Role::Proposer), |id| id);
        let proposers = proposers.into_iter().map(|it| (it, Role::Proposer));
        let acceptors = acceptors.into_iter().map(|it| (it.node(), Role::Acceptor));
        let learners = learners.into_iter().map(|it| (it.node(), Role::Learner));
        proposers.chain(acceptors).chain(learners).collect()
    }

    /// Somebody edits the file, and may restart the proposers before they have seen it. No edit
    /// removes a learner: together with a command, it could leave a single one, and the faults
    /// assume that there are two.
    pub(crate) fn edit_file(&mut self, rng: &mut SimRng) {
        if !self.budget.is_formed {
            return;
        }
        let mut members = self.any_members(rng);
        let before = self.files.edits.last().cloned().unwrap_or_else(|| self.first_file());
        members.learners.extend(before.learners);
        self.files.edits.push(members);
        self.files.applied_in = None;
        let restarts = rng.random_bool(0.5);
        for proposer in ids(PROPOSERS, self.options.proposers, |id| id) {
            let mut rng = rng.fork(proposer.get().into());
            if restarts && self.is_up(proposer) {
                self.crash_and_return(proposer, &mut rng);
            }
            if restarts {
                self.on_file_arrives(proposer);
            } else {
                self.schedule(rng.millis(0..=600), Happening::FileArrives(proposer));
            }
        }
    }

    /// Whether an edit that waits would leave no sound majority, if `acceptor` had hidden damage.
    pub(crate) fn edit_needs(&self, acceptor: NodeId) -> bool {
        let mut edits = self.files.edits.iter().rev().map(|it| it.acceptors.clone());
        let Some(listed) = edits.next().filter(|_| self.files.applied_in.is_none()) else {
            return false;
        };
        let before = edits.next().unwrap_or_else(|| self.acceptors());
        let voters = self
            .files
            .log
            .epoch
            .as_ref()
            .map_or_else(|| self.acceptors(), |it| Members::of(it).acceptors);
        // An edit undoes no command.
        let next = &(&voters - &(&before - &listed)) | &(&listed - &before);
        let is_sound = |it: &NodeId| *it != acceptor && !self.budget.rotten.contains(it);
        next.iter().map(|it| it.node()).filter(is_sound).count() <= next.len() / 2
    }

    pub(crate) fn on_file_arrives(&mut self, proposer: NodeId) {
        let Some(members) = self.files.edits.last().cloned() else { return };
        self.files.copies.entry(proposer).or_default().push(members.clone());
        let listing = self.listing_of(proposer);
        let host = self.nodes.get_mut(&proposer).and_then(|node| node.host.as_mut());
        if let Some(Host::Proposer(host)) = host {
            host.coordinator.on_file(members, host.proposer.formed());
            host.proposer.set_file(listing);
        }
    }

    pub(crate) fn on_compare_files(&mut self) {
        // Nodes that stay dead were chosen so that the present members survive.
        if !self.options.edits_file || self.workload.is_quiet && self.options.leaves_some_dead {
            return;
        }
        self.schedule(COMPARE_EVERY, Happening::CompareFiles);
        for proposer in ids(PROPOSERS, self.options.proposers, |id| id) {
            if self.mishaps.wrong_file == Some(proposer) {
                self.compare_wrong_file(proposer);
            } else if self.is_up(proposer)
                && let Some((epoch, next)) = self.compare_file(proposer)
            {
                if next != Members::of(&epoch) {
                    self.check_edit(proposer, &epoch, &next);
                    *self.counters.faults.entry(FOLLOWED).or_default() += 1;
                }
                // The proposer takes the next step in its own turn.
                self.give(proposer, Arrival::Timer);
            }
        }
        if self.files.applied_in.is_none() && self.is_file_recorded() && !self.is_edit_remembered()
        {
            self.files.applied_in = Some(self.files.log.epoch.as_ref().map_or(1, Epoch::number));
        }
    }

    /// Gives the coordinator of a proposer a round. Returns the epoch and the next members, if the
    /// proposer has begun to carry out a plan.
    fn compare_file(&mut self, id: NodeId) -> Option<(Epoch, Members)> {
        let node = self.nodes.get_mut(&id)?;
        let (Some(Host::Proposer(host)), Some(gossip)) = (&mut node.host, &mut node.gossip) else {
            return None;
        };
        let (epoch, file) = (host.proposer.formed()?.clone(), host.proposer.file()?);
        let view = gossip.view(self.now);
        let mut observed = Observation::of_gossip(|key| view.published(key));
        observed.alive = view.alive();
        let ((), effects) = host.coordinate(self.now, None, |coordinator, context, out| {
            coordinator.observe(context, observed, out);
            coordinator.run_round(context, out);
        });
        let mut attempt = None;
        for effect in effects {
            if let Effect::Publish(key, report) = effect {
                gossip.publish(key, &report).expect("a report fits into gossip");
            } else if let Effect::Event(Event::FileEdited { plan, begun }) = effect {
                attempt = begun.map(|begun| (plan, begun));
            }
        }
        let (plan, begun) = attempt?;
        self.files.is_refused |= begun == Err(ChangeRefusal::Nobody);
        begun.ok()?;
        let ballot = host.proposer.status(self.now).leader?;
        let has_record = file != KnownFile::new(id, self.listing_of(id), None);
        let is_change = plan.edit.next != Members::of(&epoch);
        self.files.begun = (has_record && is_change).then(|| (ballot, plan.edit.next.clone()));
        Some((epoch, plan.edit.next))
    }

    /// Lets a proposer publish a file that lists only itself, one acceptor and one learner, and
    /// checks that it could not apply that file.
    fn compare_wrong_file(&mut self, id: NodeId) -> Option<()> {
        let Members { mut acceptors, mut learners } = self.file_of(id);
        let (acceptor, learner) = acceptors.pop_first().zip(learners.pop_first())?;
        let node = self.nodes.get_mut(&id)?;
        let (Some(Host::Proposer(host)), Some(gossip)) = (&node.host, &mut node.gossip) else {
            return None;
        };
        let listed = [
            (id, Role::Proposer),
            (acceptor.node(), Role::Acceptor),
            (learner.node(), Role::Learner),
        ];
        let file = host.proposer.file()?.with_listing(listed.into_iter().collect());
        let (epoch, mut edits) = (host.proposer.formed()?, host.coordinator.edits().clone());
        edits.follow(Members { acceptors: [acceptor].into(), learners: [learner].into() }, None);
        for (key, report) in [(REPORT_KEY, edits.report(epoch)), (RECORD_KEY, file.report())] {
            gossip.publish(key, &report).expect("a report fits into gossip");
        }
        let view = gossip.view(self.now);
        let others = OtherNodes { up: view.alive(), ..OtherNodes::default() };
        let plan =
            file.plan(epoch, edits.pending(epoch, &others), &others, &view.published(RECORD_KEY))?;
        if plan.is_ready() && file != KnownFile::new(id, file.listed(), None) {
            self.oracle.accuse("a wrong file on a minority changes nothing", format!("node {id}"));
        }
        Some(())
    }

    /// Whether all proposers have the newest file, and the log has recorded it.
    fn is_file_recorded(&self) -> bool {
        let newest = self.files.edits.last().cloned().unwrap_or_else(|| self.first_file());
        ids(PROPOSERS, self.options.proposers, |id| id).into_iter().all(|proposer| {
            let is_recorded = |(_, listing)| listing == self.listing_of(proposer);
            self.file_of(proposer) == newest && self.files.log.record.is_some_and(is_recorded)
        })
    }

    /// Whether a proposer has seen an edit that its epoch does not have.
    fn is_edit_remembered(&self) -> bool {
        self.nodes.values().any(|node| {
            let Some(Host::Proposer(host)) = &node.host else { return false };
            let is_pending =
                |epoch| host.coordinator.edits().pending(epoch, &OtherNodes::default()).is_some();
            host.proposer.formed().is_none_or(is_pending)
        })
    }

    /// Whether the file still has to be applied, although the faults are over and nothing forbids
    /// it.
    pub(crate) fn is_edit_overdue(&self) -> bool {
        let is_possible = !self.options.leaves_some_dead && !self.files.is_refused;
        let is_possible = is_possible && !self.adds_old_program();
        is_possible && self.files.log.record.is_some() && !self.is_file_recorded()
    }

    /// Whether the newest file adds an acceptor that cannot join until somebody upgrades it.
    fn adds_old_program(&self) -> bool {
        let Some(file) = self.files.edits.last() else { return false };
        let is_old = |node| self.programs.get(&node).is_some_and(|it| *it < FormatVersion::RECORDS);
        file.acceptors.difference(&self.logged_members().acceptors).any(|it| is_old(it.node()))
    }

    /// An operator asks the leader for other members.
    pub(crate) fn on_members_command(&mut self) {
        self.files.begun = None;
    }

    /// A learner has delivered a slot. Checks that the members have each edit that it records.
    pub(crate) fn on_file_delivered(&mut self, slot: &Delivered) {
        if !self.options.edits_file || slot.slot <= self.files.log.slot {
            return;
        }
        let (before, present) = (self.files.log.record, self.logged_members());
        self.files.log.deliver(slot);
        if !self.is_file_recorded() {
            // An edit was taken back while its change was under way. So the file counts again.
            self.files.applied_in = None;
        }
        let next = self.logged_members();
        if let Some(epoch) = slot.batch.sealed().filter(|epoch| epoch.file().is_none())
            && epoch.succession.map(|it| (it.ballot, next.clone())) == self.files.begun
        {
            let detail = format!("slot {} applies a file, and does not record it", slot.slot);
            self.oracle.accuse("record and seal share a slot", detail);
        }
        let (Some((_, before)), Some((_, after))) = (before, self.files.log.record) else { return };
        let (present, next) = (nodes_of(&present), nodes_of(&next));
        // A command in this slot may have overruled the edit.
        let is_lost = |node: &NodeId| {
            let is_listed = after.role_of(*node).is_some();
            present.contains(node) != is_listed && next.contains(node) != is_listed
        };
        if let Some(node) = before.differences(after).find(is_lost) {
            let detail = format!("slot {} records an edit of node {node} without it", slot.slot);
            self.oracle.accuse("no edit of the file is forgotten", detail);
        }
    }

    fn logged_members(&self) -> Members {
        self.files.log.epoch.as_ref().map_or_else(|| self.first_file(), Members::of)
    }

    /// Checks a change from `epoch` to the members `next`, which `leader` begins for its file.
    fn check_edit(&mut self, leader: NodeId, epoch: &Epoch, next: &Members) {
        if self.files.applied_in.is_some_and(|applied| epoch.number() > applied) {
            let detail = format!("leader {leader} follows a file that was applied before");
            self.oracle.accuse("an unchanged file undoes no command", detail);
        }
        let (first, file) = (self.first_file(), self.file_of(leader));
        let (present, next) = (nodes_of(&Members::of(epoch)), nodes_of(next));
        let versions: Vec<_> =
            [&first].into_iter().chain(&self.files.edits).map(nodes_of).collect();
        let is_edited = |node: &NodeId| {
            let is_member = next.contains(node);
            let has_differed = versions.iter().any(|listed| listed.contains(node) != is_member);
            nodes_of(&file).contains(node) == is_member && has_differed
        };
        if let Some(node) = present.symmetric_difference(&next).find(|node| !is_edited(node)) {
            let detail = format!("leader {leader} adds or removes node {node}, and no edit did");
            self.oracle.accuse("only an edit of the file changes the members", detail);
        }
        let has_had = |proposer: &NodeId| {
            file == first || self.files.copies.get(proposer).is_some_and(|it| it.contains(&file))
        };
        if let Some(other) = self.other_proposers(leader).into_iter().find(|it| !has_had(it)) {
            let detail = format!("leader {leader} follows a file that proposer {other} never had");
            self.oracle.accuse("an edit waits for all proposers", detail);
        }
    }

    /// The members in the file before any edit.
    fn first_file(&self) -> Members {
        Members { acceptors: self.acceptors(), learners: self.listed_learners() }
    }

    /// The proposers that the file lists, except `proposer`.
    fn other_proposers(&self, proposer: NodeId) -> BTreeSet<NodeId> {
        let mut listed = ids(PROPOSERS, self.options.listed(Role::Proposer), |id| id);
        listed.remove(&proposer);
        listed
    }
}

fn nodes_of(members: &Members) -> BTreeSet<NodeId> {
    let acceptors = members.acceptors.iter().map(|it| it.node());
    acceptors.chain(members.learners.iter().map(|it| it.node())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::Options;
    use crate::rng::Of;
    use crate::runner;

    #[test]
    fn an_edit_may_wait_for_the_upgrade_of_a_new_acceptor() {
        assert_eq!(runner::run(327_282_958_758, false).violation, None);
    }

    #[test]
    fn an_edit_that_is_taken_back_too_late_is_undone_by_a_second_change() {
        assert_eq!(runner::run(223, false).violation, None);
    }

    #[test]
    fn the_members_follow_edits_of_the_file() {
        let edits =
            |seed: &u64| Options::draw(&mut SimRng::new(*seed, Of::Options), false).edits_file;
        let mut followed = 0;
        // Few runs get as far as a change, and each new kind of caller shuffles which ones.
        for (count, seed) in (0..).filter(edits).take(30).enumerate() {
            if count >= 10 && followed >= 3 {
                break;
            }
            let report = runner::run(seed, false);
            assert_eq!(report.violation, None, "seed {seed}");
            followed += report.counters.faults.get(FOLLOWED).copied().unwrap_or(0);
        }
        assert!(followed >= 3, "only {followed} changes began");
    }
}
