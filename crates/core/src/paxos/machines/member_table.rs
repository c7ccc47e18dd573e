//! One machine's copy of the table, and what has changed in its file since.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    File, FileEdit, MemberCall, NamedAddress, Reports, VoidLine, edit, line_of, report, unconfirmed,
};
use crate::paxos::message::{Outbound, ToAcceptor, ToLearner};
use crate::types::machines::{Entry, Machine, PeerAddress, SealedTable, Table};
use crate::types::{Bug, Epoch, NodeId, planted};

/// Says whom a machine dials and admits. The machine keeps it on disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Roster {
    epoch: Epoch,
    table: SealedTable,
    notes: Notes,
    /// The present file, if it does not count. A later epoch may change that.
    void: Option<(File, VoidLine)>,
}

/// What a machine knows besides the epoch.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Notes {
    /// The machine itself. It still needs its ports after its removal.
    own: Machine,
    /// Its last file that counted. Only a change counts as an edit, so a file may lag for ever.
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
        roster.take_open_moves(|_| true);
        Some(roster)
    }

    /// A roster from its [`Roster::epoch`] and [`Roster::notes`].
    #[must_use]
    pub fn stored(epoch: Epoch, notes: Notes) -> Option<Self> {
        Some(Self { table: epoch.machines.clone()?, epoch, notes, void: None })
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

    /// Why the present file does not count, if it does not.
    #[must_use]
    pub fn void_line(&self) -> Option<&VoidLine> {
        self.void.as_ref().map(|(_, line)| line)
    }

    /// Takes `epoch`, if it is a later one of this cluster. Its changes win over earlier edits.
    pub fn on_epoch(&mut self, epoch: &Epoch) {
        let is_later = epoch.number() > self.epoch.number()
            && (epoch.id().shares_cluster(&self.epoch.id()) || planted(Bug::EpochFromStranger));
        let Some(table) = epoch.machines.clone().filter(|_| is_later) else { return };
        let dialled = self.machines();
        self.notes.own = self.own_among(&dialled);
        self.epoch = epoch.clone();
        let before = std::mem::replace(&mut self.table, table);
        self.drop_overtaken_lines(&before);
        self.note_moves(&dialled);
        // It has slept through the change that gave the machine its old address.
        self.take_open_moves(|new| {
            before.numbered(new.machine.number).is_none_or(|old| {
                old.former != new.former && Some(&old.machine.address) != new.former.as_ref()
            })
        });
        if let Some((file, _)) = self.void.clone() {
            self.on_file(&file);
        }
    }

    /// The configuration file lists these machines now. Its edit counts whole, or not at all.
    pub fn on_file(&mut self, file: &File) {
        let (mut before, mut next) = (self.notes.file.clone(), self.edit().clone());
        if planted(Bug::OldFileIsAnEdit) {
            before = self.table.entries.iter().map(|it| it.machine.clone()).collect();
        }
        edit::add_file(&mut next, &self.table, &before, file);
        self.void = self.take_edit(next).err().map(|line| (file.clone(), line));
        if self.void.is_none() {
            self.notes.file.clone_from(&file.lines);
        }
    }

    /// etcd's flags call this member `name`, and have another `list` than `before`. Flags add and
    /// remove nobody. Returns the machines that they move, or `None` if the list does not count.
    pub fn on_list(
        &mut self,
        name: &str,
        before: &[NamedAddress],
        list: &[NamedAddress],
    ) -> Option<Vec<Machine>> {
        let started = self.table.entries.iter().filter(|it| it.has_started);
        let machines: Vec<Machine> =
            started.filter_map(|it| self.wanted(it.machine.number)).cloned().collect();
        let moved = edit::moves(&machines, (self.own(), name), (before, list))?;
        self.take_moves(&moved).ok().map(|()| moved)
    }

    /// etcd's flags give this machine another address.
    pub fn on_own_address(&mut self, address: PeerAddress) {
        let Some(entry) = self.table.numbered(self.own().number) else { return };
        if self.take_moves(&[Machine { address, ..entry.machine.clone() }]).is_ok() {
            self.notes.former.remove(&self.notes.own.number);
        }
    }

    /// The machines whose new addresses must be tried.
    pub fn moving(&self) -> impl Iterator<Item = &Machine> {
        self.notes.former.keys().filter_map(|number| self.wanted(*number))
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
        let (entries, void) =
            (self.table.entries.iter(), self.void.iter().flat_map(|it| &it.0.lines));
        let started = entries.clone().filter(|it| it.has_started || planted(Bug::DialBeforeStart));
        // This machine may have slept through the start of those that its file lists.
        let unstarted = entries.filter(|it| !it.has_started).map(|it| &it.machine);
        let unstarted =
            unstarted.filter(|it| file.iter().chain(void.clone()).any(|line| line == *it));
        let unknown = void.clone().filter(|it| it.number > self.table.last_number);
        let lines = edit.values().flatten().chain(unstarted).chain(started.map(|it| &it.machine));
        let (moving, mut all): (Vec<_>, Vec<_>) =
            lines.cloned().partition(|it| former.contains_key(&it.number));
        // An old address counts unless another machine has it by now.
        let as_before =
            |it: &Machine| Some(Machine { address: former.get(&it.number)?.clone(), ..it.clone() });
        all.extend(moving.iter().filter_map(as_before));
        all.extend(moving.iter().chain(unknown).cloned());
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

    /// The call for a move that is open in the table, although its machine has arrived.
    #[must_use]
    pub fn arrival(&self) -> Option<MemberCall> {
        let (mut open, dialled) =
            (self.table.entries.iter().filter(|it| it.former.is_some()), self.machines());
        let entry = open.find(|it| dialled.contains(&it.machine))?;
        Some(MemberCall::Arrive(entry.id, entry.machine.address.clone()))
    }

    fn own_among(&self, machines: &[Machine]) -> Machine {
        line_of(machines, self.own().number).unwrap_or(self.own()).clone()
    }

    fn wanted(&self, number: u64) -> Option<&Machine> {
        edit::wanted(self.edit(), &self.table, number)
    }

    fn take_moves(&mut self, moved: &[Machine]) -> Result<(), VoidLine> {
        let mut next = self.edit().clone();
        next.extend(moved.iter().map(|it| (it.number, Some(it.clone()))));
        self.take_edit(next)
    }

    /// Makes `next` the edit of this machine, unless it has a void line.
    fn take_edit(&mut self, mut next: FileEdit) -> Result<(), VoidLine> {
        let (own, dialled) = (self.own().number, self.machines());
        let moves_itself = next.get(&own) != self.edit().get(&own);
        edit::drop_reflected(&mut next, &self.table);
        for (number, line) in edit::void_lines(&next, &self.table) {
            if !planted(Bug::ApplyHalfAnEdit) {
                return Err(line);
            }
            next.remove(&number);
        }
        self.notes.edit = next;
        self.note_moves(&dialled);
        // It listens where its operator says.
        self.notes.former.retain(|number, _| !moves_itself || *number != own);
        Ok(())
    }

    /// Forgets the lines that a call has overtaken since the table `before`, and with them the
    /// deletions. The other lines stay, because this machine may need them to reach its cluster.
    fn drop_overtaken_lines(&mut self, before: &Table) {
        let (table, lines) = (&*self.table, &mut self.notes.edit);
        edit::drop_reflected(lines, table);
        let count = lines.len();
        lines.retain(|number, _| {
            let [old, new] = [before, table].map(|it| Some(&it.numbered(*number)?.machine));
            old == new
        });
        let mut is_broken = lines.len() < count;
        loop {
            lines.retain(|_, line| line.is_some() || !is_broken);
            let Some((number, _)) = edit::void_lines(lines, table).pop() else { return };
            lines.remove(&number);
            is_broken = true;
        }
    }

    /// Keeps the addresses at which machines were `dialled`, where they are to have others.
    fn note_moves(&mut self, dialled: &[Machine]) {
        let has_moved = |it: &&Machine| {
            self.table.numbered(it.number).is_some()
                && self.wanted(it.number).is_some_and(|line| !line.address.is(&it.address))
                && self.table.at(&it.address).is_none_or(|there| there.machine.number == it.number)
                && !planted(Bug::MoveAtOnce)
        };
        let moved = dialled.iter().filter(has_moved);
        self.notes.former = moved.map(|it| (it.number, it.address.clone())).collect();
    }

    /// Takes the old addresses of other machines from the table, where that `knows_better`.
    fn take_open_moves(&mut self, knows_better: impl Fn(&Entry) -> bool) {
        let own = self.own().number;
        let others = self.table.entries.iter().filter(|it| it.machine.number != own);
        let open = others.filter(|it| knows_better(it) && !planted(Bug::HideOpenMove));
        self.notes
            .former
            .extend(open.filter_map(|it| Some((it.machine.number, it.former.clone()?))));
    }
}
