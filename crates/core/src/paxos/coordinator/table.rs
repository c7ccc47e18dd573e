//! Follows edits of the table of machines, and spreads the table to the machines that lack it.
//!
//! [`LocalMemberTable`] knows what this machine's file has changed. This module publishes that
//! edit, counts the machines that have the same one, and decides which machines to contact.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::removals::{Absences, EditReport, Stance};
use super::{Contact, ContactPurpose, Context, Effect, Event, Observation};
use crate::paxos::machines::{
    FileEdit, LocalMemberTable, MACHINES_KEY, MemberCall, Reports, file_report, first_table,
};
use crate::paxos::proposer::Members;
use crate::types::machines::{Machine, Table};
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, EpochId, FormatVersion, Instant, NodeId, ProposerId};

/// After a machine has acknowledged an epoch, the same epoch is not sent to it again for this long.
const EPOCH_RESEND_PAUSE: Duration = Duration::from_secs(30);

/// An edit of the table of machines that the cluster has not applied yet.
#[derive(Debug, Clone, Default)]
pub struct TableEdit {
    /// The changed lines.
    pub lines: FileEdit,
    /// The proposers of the voting machines that lack the edit. Empty if they are a minority.
    pub unconfirmed_by: Vec<ProposerId>,
    /// The numbers of the running machines that the edit removes, and that a call has added. If
    /// there are any, only an operator can apply the edit.
    pub held: BTreeSet<u64>,
    /// The numbers of the machines for which it is not known yet whether they belong in `held`.
    pub watched: BTreeSet<u64>,
    /// Whether only other machines have this edit. `lines` then has only the held removals.
    pub is_of_others: bool,
}

/// One proposer's part in keeping the table of machines.
#[derive(Debug)]
pub(super) struct TableFollower {
    me: ProposerId,
    /// All groups of node ids that a machine may get.
    id_groups: Vec<[NodeId; 4]>,
    absences: Absences,
    /// The last epoch that was announced to this machine's acceptor and learner.
    announced: Option<EpochId>,
    /// The contacts that have not ended yet, each with the number of its machine.
    open_contacts: BTreeSet<(ContactPurpose, u64)>,
    /// For each machine, by number: the last epoch that it has acknowledged.
    acknowledged: BTreeMap<u64, Acknowledgement>,
}

#[derive(Debug)]
struct Acknowledgement {
    epoch_number: Option<u64>,
    at: Instant,
}

impl TableFollower {
    pub(super) fn new(me: ProposerId, id_groups: Vec<[NodeId; 4]>) -> Self {
        Self {
            me,
            id_groups,
            absences: Absences::default(),
            announced: None,
            open_contacts: BTreeSet::new(),
            acknowledged: BTreeMap::new(),
        }
    }

    /// Publishes this machine's report, and announces a new epoch to its own nodes.
    pub(super) fn on_observation(
        &mut self,
        context: &Context<'_>,
        observed: &mut Observation,
        out: &mut Vec<Effect>,
    ) {
        let report = match context.member_table {
            Some(table) => {
                self.announce_epoch(table, observed, out);
                self.judge_own_edit(context.now, table, observed, out)
            }
            None if observed.machines.is_empty() => return,
            None => file_report(&observed.machines),
        };
        if observed.published(MACHINES_KEY).get(&self.me.node()) != Some(&report.as_str()) {
            observed.set_published(MACHINES_KEY, self.me.node(), report.clone());
            out.push(Effect::Publish(MACHINES_KEY, report));
        }
    }

    /// Returns the call that this machine should send to the leader now, if any.
    pub(super) fn due_call(
        &self,
        context: &Context<'_>,
        observed: &Observation,
    ) -> Option<MemberCall> {
        let table = context.member_table?;
        let arrival = table.arrival().filter(|_| context.leader_node() == Some(self.me.node()));
        let epoch_number = table.epoch().number();
        let is_listed = table.table().numbered(table.own().number).is_some();
        let is_edit_due = is_listed
            && !table.edit().is_empty()
            && self.may_apply_edit(context, observed, epoch_number, table.edit());
        arrival.or(is_edit_due.then(|| MemberCall::Edit(epoch_number, table.edit().clone())))
    }

    /// Returns whether `edit`, which was made for the epoch `epoch_number`, may be applied without
    /// an operator. A majority of the voting machines must confirm it, and no machine may hold it.
    /// An edit for an earlier epoch is allowed, because it changes nothing.
    pub(super) fn may_apply_edit(
        &self,
        context: &Context<'_>,
        observed: &Observation,
        epoch_number: u64,
        edit: &FileEdit,
    ) -> bool {
        let Some(table) = context.member_table else { return false };
        if epoch_number != table.epoch().number() {
            return epoch_number < table.epoch().number();
        }
        let has_majority = table.unconfirmed_by(edit, &observed.published(MACHINES_KEY)).is_empty();
        (has_majority || planted(Bug::CopyMovesItself))
            && self.stance(context.now, table, edit, observed) == Stance::Confirms
    }

    /// Returns this machine's pending edit. If it has none, returns the removals that most other
    /// machines hold, because `members apply` would carry those out.
    pub(super) fn pending_edit(
        &self,
        context: &Context<'_>,
        observed: &Observation,
    ) -> Option<TableEdit> {
        let table = context.member_table?;
        if table.edit().is_empty() {
            let reports = foreign_held_edit(table, observed);
            let held = reports.values().flat_map(|report| report.stance.held());
            let held: BTreeSet<u64> = held.copied().collect();
            let lines: FileEdit = held.iter().map(|number| (*number, None)).collect();
            let edit = TableEdit { lines, held, is_of_others: true, ..TableEdit::default() };
            return (!edit.lines.is_empty()).then_some(edit);
        }
        let unconfirmed_by = table.unconfirmed_by(table.edit(), &reported_edits(observed));
        let mut edit = TableEdit {
            lines: table.edit().clone(),
            unconfirmed_by: unconfirmed_by.into_iter().map(Machine::proposer).collect(),
            ..TableEdit::default()
        };
        match self.stance(context.now, table, table.edit(), observed) {
            Stance::Confirms => {}
            Stance::Watches(numbers) => edit.watched = numbers,
            Stance::Holds(numbers) => edit.held = numbers,
        }
        Some(edit)
    }

    /// Returns the proposers that hold an edit which most voting machines have, if this machine has
    /// no edit of its own.
    pub(super) fn holders_of_foreign_edit(
        context: &Context<'_>,
        observed: &Observation,
    ) -> Vec<ProposerId> {
        let table = context.member_table.filter(|table| table.edit().is_empty());
        let reports = table.map_or_default(|table| foreign_held_edit(table, observed));
        reports.into_keys().map(ProposerId).collect()
    }

    /// Returns the table from which a call starts if the epoch has none. It is built from this
    /// machine's file, and only if most voting machines list the same machines.
    pub(super) fn first_table(
        &self,
        context: &Context<'_>,
        observed: &Observation,
    ) -> Option<Table> {
        let epoch = context.proposer.formed().filter(|epoch| epoch.machines.is_none())?;
        let file = Some(&observed.machines[..]).filter(|file| !file.is_empty())?;
        first_table(epoch, (file, self.id_groups.clone()), &observed.published(MACHINES_KEY))
    }

    /// Returns the first table of machines, if the leader would accept it now: the format version
    /// must allow a table, and the table must list all members.
    pub(super) fn usable_first_table(
        &self,
        context: &Context<'_>,
        observed: &Observation,
    ) -> Option<Table> {
        let members = Members::of(context.proposer.formed()?);
        let has_format = context.proposer.status(context.now).format >= FormatVersion::MACHINES;
        let table = self.first_table(context, observed)?;
        (has_format && members.are_on_joined_machines(&table)).then_some(table)
    }

    /// Contacts the machines that report an older epoch, that are changing their address, or to
    /// which there is no link.
    pub(super) fn contact_machines(
        &mut self,
        context: &Context<'_>,
        observed: &Observation,
        out: &mut Vec<Effect>,
    ) {
        let now = context.now;
        self.acknowledged.retain(|_, last| now.since(last.at) < EPOCH_RESEND_PAUSE);
        let table = context.member_table;
        let outdated = table.map(|table| self.outdated_machines(table, observed));
        let moving = table.map(|table| table.moving().cloned().collect());
        // A restored cluster can have a member that was configured before the others existed.
        let is_restored = |epoch: &Epoch| epoch.succession.is_some_and(|it| it.number == 1);
        let has_news = table.is_some() || context.proposer.formed().is_some_and(is_restored);
        let wanted = [
            (ContactPurpose::SendEpoch, outdated.unwrap_or_default()),
            (ContactPurpose::ProbeAddress, moving.unwrap_or_default()),
            (ContactPurpose::ExchangeEpochs, self.machines_to_ask(has_news, observed)),
        ];
        for (purpose, machines) in wanted {
            for machine in machines {
                if self.open_contacts.insert((purpose, machine.number)) {
                    let epoch = table.map(|table| table.epoch().clone());
                    out.push(Effect::Contact(Box::new(Contact { purpose, machine, epoch })));
                }
            }
        }
    }

    pub(super) fn on_contact_ended(
        &mut self,
        now: Instant,
        contact: &Contact,
        has_responded: bool,
    ) {
        self.open_contacts.remove(&(contact.purpose, contact.machine.number));
        if contact.purpose == ContactPurpose::SendEpoch && has_responded {
            let epoch_number = contact.epoch.as_ref().map(Epoch::number);
            let acknowledgement = Acknowledgement { epoch_number, at: now };
            self.acknowledged.insert(contact.machine.number, acknowledgement);
        }
    }

    /// Announces the epoch to this machine's own nodes, once they have all started.
    fn announce_epoch(
        &mut self,
        table: &LocalMemberTable,
        observed: &Observation,
        out: &mut Vec<Effect>,
    ) {
        let epoch = table.epoch().id();
        let have_started = table.own().nodes.iter().all(|node| observed.linked.contains(node));
        if have_started && self.announced.replace(epoch) != Some(epoch) {
            out.push(Effect::Announce(epoch, Box::new(table.announcements())));
        }
    }

    /// Decides this machine's stance on its own edit, and returns the report to publish.
    fn judge_own_edit(
        &mut self,
        now: Instant,
        table: &LocalMemberTable,
        observed: &Observation,
        out: &mut Vec<Effect>,
    ) -> String {
        let known_down = self.absences.update(now, table, observed);
        if known_down != *table.known_down() {
            out.push(Effect::SetKnownDown(known_down));
        }
        let stance = self.stance(now, table, table.edit(), observed);
        if !stance.held().is_subset(table.held_removals()) {
            out.push(Effect::HoldRemovals(stance.held().clone()));
            out.push(Effect::Event(Event::RemovalHeld(stance.held().clone())));
        }
        EditReport { edit: &table.report(), stance }.to_string()
    }

    /// Returns this machine's stance on `edit`, which need not be its own.
    fn stance(
        &self,
        now: Instant,
        table: &LocalMemberTable,
        edit: &FileEdit,
        observed: &Observation,
    ) -> Stance {
        let wanted = table.report_of(edit);
        let reports = edit_reports(observed).map(|(_, report)| report);
        let same_edit: Vec<_> = reports.filter(|report| report.edit == wanted).collect();
        self.absences.stance(now, table, edit, observed, &same_edit)
    }

    /// Returns the machines that report an older epoch, and have not just received the current one.
    fn outdated_machines(&self, table: &LocalMemberTable, observed: &Observation) -> Vec<Machine> {
        let mut machines = table.sleepers(&observed.published(MACHINES_KEY));
        machines.retain(|machine| {
            let last = self.acknowledged.get(&machine.number);
            last.is_none_or(|last| last.epoch_number != Some(table.epoch().number()))
        });
        machines
    }

    /// Returns the machines with which to exchange epochs. `has_news` says whether this machine
    /// knows members that the configuration of another machine may lack.
    fn machines_to_ask(&self, has_news: bool, observed: &Observation) -> Vec<Machine> {
        let others = observed.machines.iter().filter(|machine| machine.proposer() != self.me);
        let lacks_link = |machine: &Machine| !observed.linked.contains(&machine.proposer().node());
        // If this machine reaches no leader or has no link at all, it may have been removed, so it
        // asks every machine. Otherwise it calls only to tell its news.
        let may_be_removed = observed.is_cut_off || others.clone().all(lacks_link);
        let asked = others.filter(|machine| may_be_removed || has_news && lacks_link(machine));
        asked.cloned().collect()
    }
}

/// Returns the report that each proposer has published about its edit.
fn edit_reports(observed: &Observation) -> impl Iterator<Item = (NodeId, EditReport<'_>)> {
    let reports = observed.published(MACHINES_KEY).into_iter();
    reports.map(|(node, report)| (node, EditReport::parse(report)))
}

/// Returns the edit that each proposer has published, whether it confirms or holds that edit.
fn reported_edits(observed: &Observation) -> Reports<'_> {
    edit_reports(observed).map(|(node, report)| (node, report.edit)).collect()
}

/// Returns the reports of the machines that hold an edit of the current epoch, if most voting
/// machines have that edit.
fn foreign_held_edit<'o>(
    table: &LocalMemberTable,
    observed: &'o Observation,
) -> BTreeMap<NodeId, EditReport<'o>> {
    let edits = reported_edits(observed);
    let is_held_by_majority = |report: &EditReport<'_>| {
        !report.stance.held().is_empty() && table.is_reported_by_majority(report.edit, &edits)
    };
    edit_reports(observed).filter(|(_, report)| is_held_by_majority(report)).collect()
}
