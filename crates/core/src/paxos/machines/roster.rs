//! One machine's copy of the table, and what has changed in its file since.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{FileEdit, MemberCall, Reports, report, unconfirmed};
use crate::paxos::message::{Outbound, ToAcceptor, ToLearner};
use crate::types::machines::{Machine, PeerAddress, SealedTable, Table};
use crate::types::{Bug, Epoch, NodeId, planted};

/// Says whom a machine dials and admits. The machine keeps it on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roster {
    epoch: Epoch,
    table: SealedTable,
    notes: Notes,
}

/// What a machine knows besides the epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notes {
    /// The machine itself. It still needs its ports after its removal.
    own: Machine,
    /// Its file when it last looked. Only a change counts as an edit, so a file may lag for ever.
    file: Vec<Machine>,
    /// The changes that the table does not have.
    edit: FileEdit,
    /// The old addresses of machines whose new ones have not answered yet.
    former: BTreeMap<u64, PeerAddress>,
}

impl Roster {
    /// The first roster of the machine `own`. `None` if `epoch` has no table.
    #[must_use]
    pub fn new(epoch: Epoch, own: Machine, file: &[Machine]) -> Option<Self> {
        let notes = Notes { own, file: file.to_vec(), edit: [].into(), former: [].into() };
        let mut roster = Self::stored(epoch, notes)?;
        roster.note_moves(file);
        Some(roster)
    }

    /// A roster from its [`Roster::epoch`] and [`Roster::notes`].
    #[must_use]
    pub fn stored(epoch: Epoch, notes: Notes) -> Option<Self> {
        Some(Self { table: epoch.machines.clone()?, epoch, notes })
    }

    /// The newest epoch that the machine knows.
    #[must_use]
    pub const fn epoch(&self) -> &Epoch {
        &self.epoch
    }

    /// What its proposer tells its other nodes, at the start and for each new epoch. In an older
    /// epoch, they may need a machine that the roster shuts out.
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

    /// The table of the epoch.
    #[must_use]
    pub fn table(&self) -> &Table {
        &self.table
    }

    /// What must be stored beside the epoch.
    #[must_use]
    pub const fn notes(&self) -> &Notes {
        &self.notes
    }

    /// The machine itself.
    #[must_use]
    pub const fn own(&self) -> &Machine {
        &self.notes.own
    }

    /// The changes of the file that the table does not have.
    #[must_use]
    pub const fn edit(&self) -> &FileEdit {
        &self.notes.edit
    }

    /// Takes `epoch`, if it is a later one of this cluster. Its changes win over earlier edits.
    pub fn on_epoch(&mut self, epoch: &Epoch) {
        let is_later = epoch.number() > self.epoch.number()
            && (epoch.id().shares_cluster(&self.epoch.id()) || planted(Bug::EpochFromStranger));
        let Some(table) = epoch.machines.clone().filter(|_| is_later) else { return };
        let dialled = self.machines();
        self.notes.edit.retain(|number, _| {
            let [old, new] = [&self.table, &table].map(|it| Some(&it.numbered(*number)?.machine));
            old == new
        });
        self.notes.own = self.own_among(&dialled);
        (self.epoch, self.table) = (epoch.clone(), table);
        self.drop_void_lines();
        self.note_moves(&dialled);
    }

    /// The configuration file lists these machines now.
    pub fn on_file(&mut self, file: &[Machine]) {
        let mut before = std::mem::replace(&mut self.notes.file, file.to_vec());
        if planted(Bug::OldFileIsAnEdit) {
            before = self.table.entries.iter().map(|it| it.machine.clone()).collect();
        }
        for old in before.iter().filter(|it| line_of(file, it.number).is_none()) {
            self.notes.edit.insert(old.number, None);
        }
        for line in file.iter().filter(|line| !before.contains(line)) {
            let pending = self.edit().get(&line.number).and_then(Option::as_ref);
            let current = pending.or(self.table.numbered(line.number).map(|it| &it.machine));
            match (line_of(&before, line.number), current) {
                // A change in the line of a removed machine does not bring it back.
                (Some(_), None) => {}
                // Nor does a change of another field bring back an old address.
                (Some(old), Some(current)) if old.address == line.address => {
                    self.set(Machine { address: current.address.clone(), ..line.clone() });
                }
                (Some(_) | None, _) => self.set(line.clone()),
            }
        }
        self.drop_void_lines();
    }

    /// Somebody has written another address for the machine `number` into etcd's flags. Flags add
    /// and remove nobody.
    pub fn on_flag(&mut self, number: u64, address: PeerAddress) {
        if let Some(entry) = self.table.numbered(number) {
            self.set(Machine { address, ..entry.machine.clone() });
            self.drop_void_lines();
        }
    }

    /// The machines whose new addresses must be tried.
    pub fn moving(&self) -> impl Iterator<Item = &Machine> {
        self.notes.former.keys().filter_map(|number| Some(&self.table.numbered(*number)?.machine))
    }

    /// One of them has answered there. Its old address never counts again.
    pub fn on_arrived(&mut self, machine: &Machine) {
        if self.moving().any(|it| it == machine) {
            self.notes.former.remove(&machine.number);
        }
    }

    /// The machines to dial and to admit, with this one.
    #[must_use]
    pub fn machines(&self) -> Vec<Machine> {
        let Notes { edit, former, file, .. } = &self.notes;
        let started =
            self.table.entries.iter().filter(|it| it.has_started || planted(Bug::DialBeforeStart));
        let of_table = started.map(|entry| {
            let address = former.get(&entry.machine.number).unwrap_or(&entry.machine.address);
            Machine { address: address.clone(), ..entry.machine.clone() }
        });
        // This machine may have slept through the start of one that its file lists.
        let unstarted =
            self.table.entries.iter().filter(|it| !it.has_started).map(|it| &it.machine);
        let of_file = edit.values().flatten().chain(unstarted.filter(|it| file.contains(it)));
        let all: Vec<Machine> = of_file.cloned().chain(of_table).collect();
        let mut machines = vec![self.own_among(&all)];
        for machine in all {
            if machines.iter().all(|it| it.number != machine.number && !it.clashes_with(&machine)) {
                machines.push(machine);
            }
        }
        machines.sort_by_key(|it| it.number);
        machines
    }

    /// Whether `node` may belong to the machine with the number that it has `shown`. A removed
    /// machine may come back when another one has its node ids.
    #[must_use]
    pub fn accepts(&self, node: NodeId, shown: Option<u64>) -> bool {
        let is_edited = |it: &Machine| it.nodes.contains(&node) && shown == Some(it.number);
        self.table.of_node(node).is_none_or(|entry| {
            shown.map_or(!entry.id.is_from_call(), |number| number == entry.machine.number)
        }) || self.edit().values().flatten().any(is_edited)
            || planted(Bug::AdmitByNodeId)
    }

    /// What this machine tells the others.
    #[must_use]
    pub fn report(&self) -> String {
        report(self.epoch.number(), self.edit())
    }

    /// The machines that may lack this epoch. They may know no living machine, so they cannot ask.
    #[must_use]
    pub fn sleepers(&self, reports: &Reports<'_>) -> Vec<Machine> {
        let epoch_of =
            |it: &Machine| reports.get(&it.proposer().node())?.split(' ').next()?.parse().ok();
        let mut machines = self.machines();
        machines.retain(|it| {
            it.number != self.own().number && epoch_of(it) < Some(self.epoch.number())
        });
        if planted(Bug::LeaveSleeperAlone) { Vec::new() } else { machines }
    }

    /// The voting machines that lack `edit`, unless they are a minority.
    #[must_use]
    pub fn unconfirmed_by(&self, edit: &FileEdit, reports: &Reports<'_>) -> Vec<&Machine> {
        let machines = self.table.entries.iter().map(|it| &it.machine);
        unconfirmed(&self.epoch, machines, &report(self.epoch.number(), edit), reports)
    }

    /// The call for the edit of this machine, once most voting machines report the same.
    #[must_use]
    pub fn confirmed_edit(&self, reports: &Reports<'_>) -> Option<MemberCall> {
        let is_confirmed = || {
            self.unconfirmed_by(self.edit(), reports).is_empty() || planted(Bug::CopyMovesItself)
        };
        (!self.edit().is_empty() && is_confirmed())
            .then(|| MemberCall::Edit(self.epoch.number(), self.edit().clone()))
    }

    fn own_among(&self, machines: &[Machine]) -> Machine {
        line_of(machines, self.own().number).unwrap_or(self.own()).clone()
    }

    fn set(&mut self, line: Machine) {
        self.notes.former.remove(&line.number);
        self.notes.edit.insert(line.number, Some(line));
    }

    /// Keeps the addresses at which machines were `dialled`, where the table has others.
    fn note_moves(&mut self, dialled: &[Machine]) {
        let has_moved = |it: &&Machine| {
            self.table.numbered(it.number).is_some()
                && !self.edit().contains_key(&it.number)
                && self.table.at(&it.address).is_none()
                && !planted(Bug::MoveAtOnce)
        };
        let moved = dialled.iter().filter(has_moved);
        self.notes.former = moved.map(|it| (it.number, it.address.clone())).collect();
    }

    /// Forgets the lines that the table has, and those that it cannot take.
    fn drop_void_lines(&mut self) {
        let (table, all) = (&self.table, self.notes.edit.clone());
        let untouched = || table.entries.iter().filter(|it| !all.contains_key(&it.machine.number));
        self.notes.edit.retain(|number, line| match (line, table.numbered(*number)) {
            (None, entry) => entry.is_some() && untouched().all(|it| !it.replaces.contains(number)),
            (Some(line), _) if untouched().any(|it| it.machine.clashes_with(line)) => false,
            (Some(line), Some(entry)) => {
                entry.machine != *line && entry.machine.nodes == line.nodes
            }
            (Some(_), None) => table.called.as_ref().is_none_or(|it| !it.contains(number)),
        });
    }
}

fn line_of(machines: &[Machine], number: u64) -> Option<&Machine> {
    machines.iter().find(|it| it.number == number)
}
