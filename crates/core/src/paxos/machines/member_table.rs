//! The local member table: one machine's copy of the table of machines, plus its pending changes.
//!
//! The table in the epoch is not enough to decide whom a machine connects to. An edit of the
//! configuration file needs connections before the cluster can apply it, and a machine that is
//! changing its address may still run at the old one. So each machine combines three things: the
//! newest table that it knows, the later changes to its configuration file, and the old addresses
//! of machines that have not responded at their new ones.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{
    File, FileEdit, MemberCall, NamedAddress, Reports, VoidLine, edit, find_machine,
    format_gossip_report, machines_blocking_majority, reported_epoch,
};
use crate::paxos::message::{Outbound, ToAcceptor, ToLearner};
use crate::types::machines::{Entry, Machine, PeerAddress, SealedTable, Table};
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, NodeId};

/// One machine's copy of the table of machines, with its pending changes. It decides which machines
/// this one connects to, and which connections it accepts.
///
/// The caller reports new epochs, configuration files, flags and completed address changes through
/// the `on_` methods, and then reads the result from [`LocalMemberTable::machines`]. It keeps
/// [`LocalMemberTable::epoch`] and [`LocalMemberTable::notes`] on disk, and restores them with
/// [`LocalMemberTable::stored`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LocalMemberTable {
    /// The newest known epoch of the cluster.
    epoch: Epoch,
    /// The table of machines in `epoch`.
    table: SealedTable,
    /// This machine's own additions to the table, which are stored on disk with the epoch.
    notes: Notes,
    /// The current configuration file, if it was refused, with the machine entry that made it
    /// invalid. A later epoch may make the file valid.
    refused_file: Option<(File, VoidLine)>,
}

/// The part of the local member table that is stored in addition to the epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notes {
    /// The local machine. It is stored separately, because it still needs its ports after its
    /// removal from the table.
    own: Machine,
    /// The machines in the last accepted version of the configuration file. The next version is
    /// compared with these, and not with the cluster's table of machines. So an outdated file
    /// causes no change as long as it is not edited.
    file: Vec<Machine>,
    /// The changes in the configuration file or the flags that the cluster's table of machines does
    /// not have yet.
    edit: FileEdit,
    /// By machine number, the old addresses of machines that have not responded at their new ones
    /// yet.
    former: BTreeMap<u64, PeerAddress>,
    /// The numbers of the machines that `edit` deletes, and that were seen running since. Their
    /// removal waits for an operator. Released binaries ignore this field.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    held_removals: BTreeSet<u64>,
    /// The numbers of the voters that a call has added, and that were down when this machine last
    /// knew of them. Released binaries ignore this field.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    known_down: BTreeSet<u64>,
}

impl LocalMemberTable {
    /// Creates the first local member table of the machine `own`. Returns `None` if `epoch` has no
    /// table.
    #[must_use]
    pub fn new(epoch: Epoch, own: Machine, file: &[Machine]) -> Option<Self> {
        let notes = Notes {
            own,
            file: file.to_vec(),
            edit: FileEdit::new(),
            former: BTreeMap::new(),
            held_removals: BTreeSet::new(),
            known_down: BTreeSet::new(),
        };
        let mut member_table = Self::stored(epoch, notes)?;
        member_table.update_former_addresses(file);
        member_table.copy_former_addresses(|_| true);
        Some(member_table)
    }

    /// Restores a local member table from its [`LocalMemberTable::epoch`] and
    /// [`LocalMemberTable::notes`]. Returns `None` if `epoch` has no table.
    #[must_use]
    pub fn stored(epoch: Epoch, notes: Notes) -> Option<Self> {
        Some(Self { table: epoch.machines.clone()?, epoch, notes, refused_file: None })
    }

    /// The newest epoch that the machine knows.
    #[must_use]
    pub const fn epoch(&self) -> &Epoch {
        &self.epoch
    }

    /// Returns the messages that announce the epoch to this machine's own acceptor and learner. The
    /// proposer sends them at the start and for each new epoch. If these nodes stayed in an older
    /// epoch, they might wait for a machine that is no longer allowed to connect.
    #[must_use]
    pub fn announcements(&self) -> [Outbound; 2] {
        [
            Outbound::Acceptor(
                self.own().acceptor(),
                ToAcceptor::Begun { epoch: self.epoch.clone() },
            ),
            Outbound::Learner(self.own().learner(), ToLearner::Epoch(Some(self.epoch.clone()))),
        ]
    }

    /// Returns the table of machines in the newest known epoch.
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// Returns the state that must be stored along with the epoch.
    #[must_use]
    pub const fn notes(&self) -> &Notes {
        &self.notes
    }

    /// The local machine.
    #[must_use]
    pub const fn own(&self) -> &Machine {
        &self.notes.own
    }

    /// Returns the changes in the configuration file that the cluster's table of machines does not
    /// have yet.
    #[must_use]
    pub const fn edit(&self) -> &FileEdit {
        &self.notes.edit
    }

    /// Returns the numbers of the machines whose removal by the pending edit waits for an operator.
    #[must_use]
    pub const fn held_removals(&self) -> &BTreeSet<u64> {
        &self.notes.held_removals
    }

    /// Records that the removal of the machines with these `numbers` waits for an operator. That
    /// lasts as long as the pending edit deletes them.
    pub fn hold_removals(&mut self, numbers: BTreeSet<u64>) {
        self.notes.held_removals.extend(numbers);
        self.release_obsolete_holds();
    }

    /// Returns the numbers of the voters that a call has added, and that were down when this
    /// machine last knew of them. Only these can be removed by a file that is found at a start.
    #[must_use]
    pub const fn known_down(&self) -> &BTreeSet<u64> {
        &self.notes.known_down
    }

    /// Replaces the numbers that [`LocalMemberTable::known_down`] returns.
    pub fn set_known_down(&mut self, numbers: BTreeSet<u64>) {
        self.notes.known_down = numbers;
    }

    /// Returns whether the local machine runs although its configuration file does not list it.
    /// That holds if a call has added it and the table still has it, because the file may be older.
    #[must_use]
    pub fn needs_no_own_line(&self) -> bool {
        self.table.numbered(self.own().number).is_some_and(|entry| entry.id.is_from_call())
    }

    /// Returns the machines that have been removed although the configuration file still lists
    /// them, and that an operator may add again.
    pub fn returnable_machines(&self) -> impl Iterator<Item = &Machine> {
        self.notes.file.iter().filter(|line| {
            let edit = FileEdit::from([(line.number, Some((*line).clone()))]);
            self.table.has_removed(line.number)
                && edit::invalid_edit_lines(&edit, &self.table).is_empty()
        })
    }

    /// Returns why the current configuration file was refused, or `None` if it was accepted.
    #[must_use]
    pub fn void_line(&self) -> Option<&VoidLine> {
        self.refused_file.as_ref().map(|(_, line)| line)
    }

    /// Switches to `epoch`, if it is a later epoch of this cluster and has a table of machines. If
    /// that table changes a machine, any pending local edit of the same machine is dropped.
    pub fn on_epoch(&mut self, epoch: &Epoch) {
        let is_later = epoch.number() > self.epoch.number()
            && (epoch.id().shares_cluster(&self.epoch.id()) || planted(Bug::EpochFromStranger));
        let Some(table) = epoch.machines.clone().filter(|_| is_later) else { return };
        let dialled = self.machines();
        self.notes.own = self.local_machine_in(&dialled);
        self.epoch = epoch.clone();
        let before = std::mem::replace(&mut self.table, table);
        self.drop_superseded_lines(&before);
        self.release_obsolete_holds();
        self.update_former_addresses(&dialled);
        // While a machine changes its address, the cluster's table stores the old address too. Copy
        // that old address only if the local machine has missed the start of the change. Otherwise
        // the local record is more recent.
        self.copy_former_addresses(|new| {
            before.numbered(new.machine.number).is_none_or(|old| {
                old.former != new.former && Some(&old.machine.address) != new.former.as_ref()
            })
        });
        if let Some((file, _)) = self.refused_file.clone() {
            self.on_file(&file);
        }
    }

    /// Handles a new version of the configuration file. Its edit is accepted completely or not at
    /// all; see [`LocalMemberTable::void_line`].
    pub fn on_file(&mut self, file: &File) {
        let mut before = self.notes.file.clone();
        let mut next = self.edit().clone();
        if planted(Bug::OldFileIsAnEdit) {
            before = self.table.entries.iter().map(|entry| entry.machine.clone()).collect();
        }
        edit::add_file_changes(&mut next, &self.table, &before, file);
        self.refused_file = self.try_set_edit(next).err().map(|line| (file.clone(), line));
        if self.refused_file.is_none() {
            self.notes.file.clone_from(&file.lines);
        }
    }

    /// Handles a change of the member list in etcd's flags from `before` to `list`. `name` is the
    /// local member's name in those flags.
    ///
    /// Flags can change the addresses of machines, but never add or remove any. Returns the
    /// machines with a new address, or `None` if the list is ignored as invalid.
    pub fn on_list(
        &mut self,
        name: &str,
        before: &[NamedAddress],
        list: &[NamedAddress],
    ) -> Option<Vec<Machine>> {
        let started = self.table.entries.iter().filter(|it| it.has_started);
        let machines: Vec<Machine> = started
            .filter_map(|entry| self.machine_after_edit(entry.machine.number))
            .cloned()
            .collect();
        let moved = edit::machines_moved_by_list(&machines, self.own(), name, before, list)?;
        self.try_add_moves(&moved).ok().map(|()| moved)
    }

    /// Handles a new address for the local machine in etcd's flags.
    pub fn on_own_address(&mut self, address: PeerAddress) {
        let Some(entry) = self.table.numbered(self.own().number) else { return };
        if self.try_add_moves(&[Machine { address, ..entry.machine.clone() }]).is_ok() {
            self.notes.former.remove(&self.notes.own.number);
        }
    }

    /// Returns the machines that are changing their address, with the new addresses. The caller
    /// must test whether each responds there, and report success with
    /// [`LocalMemberTable::on_arrived`].
    pub fn moving(&self) -> impl Iterator<Item = &Machine> {
        self.notes.former.keys().filter_map(|number| self.machine_after_edit(*number))
    }

    /// Records that a machine has responded at its new address. Its old address is never used
    /// again.
    pub fn on_arrived(&mut self, machine: &Machine) {
        if self.moving().any(|moving| moving == machine) {
            self.notes.former.remove(&machine.number);
        }
    }

    /// Returns the machines that this one connects to and accepts connections from, sorted by
    /// number. The local machine is included.
    #[must_use]
    pub fn machines(&self) -> Vec<Machine> {
        let Notes { edit, former, file, .. } = &self.notes;
        let entries = self.table.entries.iter();
        let refused_lines = self.refused_file.iter().flat_map(|(file, _)| &file.lines);
        let started =
            entries.clone().filter(|entry| entry.has_started || planted(Bug::DialBeforeStart));
        // Include a machine that the table marks as not started, if the local configuration file
        // lists it. It may have started while this machine was offline.
        let unstarted = entries.filter(|entry| !entry.has_started).map(|entry| &entry.machine);
        let unstarted = unstarted.filter(|machine| {
            file.iter().chain(refused_lines.clone()).any(|line| line == *machine)
        });
        let unknown = refused_lines.clone().filter(|line| line.number > self.table.last_number);
        let lines =
            edit.values().flatten().chain(unstarted).chain(started.map(|entry| &entry.machine));
        let (moving, mut candidates): (Vec<_>, Vec<_>) =
            lines.cloned().partition(|machine| former.contains_key(&machine.number));
        // A machine that is changing its address is still dialled at the old one, unless another
        // machine has that address by now.
        let at_old_address = |machine: &Machine| {
            Some(Machine { address: former.get(&machine.number)?.clone(), ..machine.clone() })
        };
        candidates.extend(moving.iter().filter_map(at_old_address));
        candidates.extend(moving.iter().chain(unknown).cloned());
        // The candidates are in order of priority. Of two that conflict, the first one is kept.
        let mut machines = vec![self.local_machine_in(&candidates)];
        for machine in candidates {
            if machines
                .iter()
                .all(|kept| kept.number != machine.number && !kept.clashes_with(&machine))
            {
                machines.push(machine);
            }
        }
        machines.sort_by_key(|machine| machine.number);
        machines
    }

    /// Returns whether to accept a connection from `node`, which claims to run on the machine with
    /// the number `shown`. The node id alone is not enough, because a removed machine may come back
    /// after its node ids were given to another machine.
    #[must_use]
    pub fn accepts(&self, node: NodeId, shown: Option<u64>) -> bool {
        let is_edited = |line: &Machine| line.nodes.contains(&node) && shown == Some(line.number);
        self.table.of_node(node).is_none_or(|entry| {
            shown.map_or(!entry.id.is_from_call(), |number| number == entry.machine.number)
        }) || self.edit().values().flatten().any(is_edited)
            || planted(Bug::AdmitByNodeId)
    }

    /// Returns what this machine publishes by gossip: its epoch number and a digest of its pending
    /// edit.
    #[must_use]
    pub fn report(&self) -> String {
        self.report_of(self.edit())
    }

    /// Returns what a machine in the same epoch publishes if its pending edit is `edit`.
    pub(in crate::paxos) fn report_of(&self, edit: &FileEdit) -> String {
        format_gossip_report(self.epoch.number(), edit)
    }

    /// Returns the other machines whose gossip shows neither this epoch nor a later one. The caller
    /// must send them the epoch. They cannot always fetch it themselves, because all machines that
    /// they know may be gone.
    #[must_use]
    pub fn sleepers(&self, reports: &Reports<'_>) -> Vec<Machine> {
        let epoch_of = |machine: &Machine| reported_epoch(reports.get(&machine.proposer().node())?);
        let mut machines = self.machines();
        machines.retain(|machine| {
            machine.number != self.own().number && epoch_of(machine) < Some(self.epoch.number())
        });
        if planted(Bug::LeaveSleeperAlone) { Vec::new() } else { machines }
    }

    /// Returns the voting machines that have not announced the same `edit` by gossip. Returns an
    /// empty list if they are a minority, because the edit is then confirmed.
    #[must_use]
    pub fn unconfirmed_by(&self, edit: &FileEdit, reports: &Reports<'_>) -> Vec<&Machine> {
        let machines = self.table.entries.iter().map(|it| &it.machine);
        machines_blocking_majority(&self.epoch, machines, &self.report_of(edit), reports)
    }

    /// Returns whether `report` belongs to this epoch, and a majority of the voting machines has
    /// published it.
    pub(in crate::paxos) fn is_reported_by_majority(
        &self,
        report: &str,
        reports: &Reports<'_>,
    ) -> bool {
        let machines = self.table.entries.iter().map(|entry| &entry.machine);
        reported_epoch(report) == Some(self.epoch.number())
            && machines_blocking_majority(&self.epoch, machines, report, reports).is_empty()
    }

    /// Returns the request that drops a moved machine's old address from the cluster's table. There
    /// is such a request once the local machine connects to the new address, while the table still
    /// stores both.
    #[must_use]
    pub fn arrival(&self) -> Option<MemberCall> {
        let mut moving = self.table.entries.iter().filter(|entry| entry.former.is_some());
        let dialled = self.machines();
        let entry = moving.find(|entry| dialled.contains(&entry.machine))?;
        Some(MemberCall::Arrive(entry.id, entry.machine.address.clone()))
    }

    /// Returns the local machine as `machines` lists it, or else as last stored.
    fn local_machine_in(&self, machines: &[Machine]) -> Machine {
        find_machine(machines, self.own().number).unwrap_or(self.own()).clone()
    }

    /// Returns the machine `number` from the pending edit, or else from the table.
    fn machine_after_edit(&self, number: u64) -> Option<&Machine> {
        edit::machine_after_edit(self.edit(), &self.table, number)
    }

    /// Adds the new addresses of the `moved` machines to the pending edit, unless that would make
    /// the edit invalid.
    fn try_add_moves(&mut self, moved: &[Machine]) -> Result<(), VoidLine> {
        let mut next = self.edit().clone();
        next.extend(moved.iter().map(|machine| (machine.number, Some(machine.clone()))));
        self.try_set_edit(next)
    }

    /// Replaces the pending configuration edit with `next`. If a machine entry in `next` is
    /// invalid, changes nothing and returns the reason.
    fn try_set_edit(&mut self, mut next: FileEdit) -> Result<(), VoidLine> {
        let own = self.own().number;
        let dialled = self.machines();
        let moves_itself = next.get(&own) != self.edit().get(&own);
        edit::drop_applied_changes(&mut next, &self.table);
        for (number, line) in edit::invalid_edit_lines(&next, &self.table) {
            if !planted(Bug::ApplyHalfAnEdit) {
                return Err(line);
            }
            next.remove(&number);
        }
        self.notes.edit = next;
        self.release_obsolete_holds();
        self.update_former_addresses(&dialled);
        // If the local machine changes its address, forget the old one at once. No test is needed:
        // it listens at the address that its operator has set.
        self.notes.former.retain(|number, _| !moves_itself || *number != own);
        Ok(())
    }

    /// Stops holding the removal of each machine that the pending edit no longer deletes.
    fn release_obsolete_holds(&mut self) {
        let Notes { edit, held_removals, .. } = &mut self.notes;
        held_removals.retain(|number| edit.get(number) == Some(&None));
    }

    /// Drops those machine entries from the pending edit that have become invalid, or whose machine
    /// the cluster has changed since the table `before`.
    ///
    /// If any entry is dropped, all pending deletions are dropped too, because they may have been
    /// half of a replacement. The other entries stay, because this machine may need them to reach
    /// its cluster.
    fn drop_superseded_lines(&mut self, before: &Table) {
        let table = &*self.table;
        let lines = &mut self.notes.edit;
        edit::drop_applied_changes(lines, table);
        let count = lines.len();
        lines.retain(|number, _| {
            let [old, new] = [before, table].map(|table| Some(&table.numbered(*number)?.machine));
            old == new
        });
        let mut has_dropped_line = lines.len() < count;
        loop {
            lines.retain(|_, line| line.is_some() || !has_dropped_line);
            let Some((number, _)) = edit::invalid_edit_lines(lines, table).pop() else { return };
            lines.remove(&number);
            has_dropped_line = true;
        }
    }

    /// Recomputes the old addresses of the machines that are changing their address. `dialled` has
    /// the addresses that were in use so far. Each machine keeps that address until it responds at
    /// its new one.
    fn update_former_addresses(&mut self, dialled: &[Machine]) {
        let has_moved = |machine: &&Machine| {
            self.table.numbered(machine.number).is_some()
                && self
                    .machine_after_edit(machine.number)
                    .is_some_and(|line| !line.address.is(&machine.address))
                && self
                    .table
                    .at(&machine.address)
                    .is_none_or(|entry| entry.machine.number == machine.number)
                && !planted(Bug::MoveAtOnce)
        };
        let moved = dialled.iter().filter(has_moved);
        self.notes.former =
            moved.map(|machine| (machine.number, machine.address.clone())).collect();
    }

    /// Copies into the local notes the old addresses that the table keeps for other machines during
    /// a change of address. Only the entries that `should_copy` selects are copied.
    fn copy_former_addresses(&mut self, should_copy: impl Fn(&Entry) -> bool) {
        let own = self.own().number;
        let others = self.table.entries.iter().filter(|entry| entry.machine.number != own);
        let selected = others.filter(|entry| should_copy(entry) && !planted(Bug::HideOpenMove));
        self.notes.former.extend(
            selected.filter_map(|entry| Some((entry.machine.number, entry.former.clone()?))),
        );
    }
}
