//! Makes the next table and the next members from a call.

use super::{CallRefusal, FileEdit, MemberCall, NewMachine, edit};
use crate::paxos::proposer::Members;
use crate::types::machines::{Entry, Machine, MemberId, Table};
use crate::types::{Bug, Epoch, FormatVersion, planted};

/// The highest number that a configuration takes.
const NUMBER_MAX: u64 = 999_999;

/// The next epoch, before the leader has asked its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::paxos) struct Draft {
    pub(in crate::paxos) table: Table,
    pub(in crate::paxos) members: Members,
    /// The machine that gets its vote.
    pub(in crate::paxos) promoted: Option<Machine>,
    epoch: u64,
}

impl Draft {
    /// The same members as in `epoch`, and the same machines as in `table`.
    pub(in crate::paxos) fn of(epoch: &Epoch, table: &Table) -> Self {
        let table = Table { removed: Vec::new(), ..table.clone() };
        Self { table, members: Members::of(epoch), promoted: None, epoch: epoch.number() }
    }

    /// Applies `call`. If `is_retry`, its own earlier attempt may have done that.
    pub(in crate::paxos) fn apply(
        &mut self,
        call: &MemberCall,
        is_retry: bool,
    ) -> Result<(), CallRefusal> {
        self.table.check();
        match call {
            MemberCall::Add(new) if self.table.member(new.id).is_none() => self.add(new)?,
            MemberCall::Start(id, name) => self.start(*id, name.as_deref())?,
            MemberCall::Promote(id) => {
                let entry = self.entry(*id)?.clone();
                if !entry.is_automatic
                    && !self.members.acceptors.contains(&entry.machine.acceptor())
                {
                    self.promote(*id)?;
                } else if !is_retry {
                    return Err(CallRefusal::NotLearner);
                }
            }
            MemberCall::Update(id, address) => {
                let is_taken = self.table.at(address).is_some_and(|it| it.id != *id);
                let entry = self.entry(*id)?;
                let old = std::mem::replace(&mut entry.machine.address, address.clone());
                entry.former = entry.former.take().or(entry.has_started.then_some(old));
                if is_taken {
                    return Err(CallRefusal::AddressTaken);
                }
            }
            MemberCall::Arrive(id, address) => {
                let entry = self.entry(*id)?;
                entry.former.take_if(|_| entry.machine.address == *address);
            }
            MemberCall::Remove(id) if !is_retry || self.table.member(*id).is_some() => {
                let number = self.entry(*id)?.machine.number;
                self.remove(|it| it.number == number);
            }
            MemberCall::Edit(epoch, edit) if *epoch == self.epoch => self.edit(edit)?,
            MemberCall::Read
            | MemberCall::Add(_)
            | MemberCall::Remove(_)
            | MemberCall::Edit(..) => {}
        }
        if self.members.acceptors.is_empty() || self.members.learners.is_empty() {
            return Err(CallRefusal::LastMember);
        }
        let taken: Vec<_> =
            self.table.entries.iter().map(|it| it.machine.address.clone()).collect();
        for entry in &mut self.table.entries {
            entry.former.take_if(|old| taken.iter().any(|it| it.is(old)));
        }
        self.table.check();
        Ok(())
    }

    /// Leaves out what needs a later version than `format`.
    pub(in crate::paxos) fn limit_to(&mut self, format: Option<FormatVersion>) {
        if format < Some(FormatVersion::OPEN_MOVES) {
            self.table.entries.iter_mut().for_each(|it| it.former = None);
        }
    }

    /// Gives a machine its vote, and removes those that it replaces.
    pub(in crate::paxos) fn promote(&mut self, id: MemberId) -> Result<(), CallRefusal> {
        let entry = self.entry(id)?;
        if !entry.has_started {
            return Err(CallRefusal::Behind);
        }
        entry.is_automatic = false;
        let (machine, replaced) = (entry.machine.clone(), std::mem::take(&mut entry.replaces));
        self.remove(|it| replaced.contains(&it.number));
        self.members.acceptors.insert(machine.acceptor());
        self.members.learners.insert(machine.learner());
        self.promoted = Some(machine);
        Ok(())
    }

    fn add(&mut self, new: &NewMachine) -> Result<(), CallRefusal> {
        let table = &mut self.table;
        let model = new.replaces.map_or(table.entries.last(), |number| table.numbered(number));
        let Entry { machine: model, replaces, .. } = model.ok_or(CallRefusal::NotFound)?;
        // The replaced machine may itself still wait to replace others.
        let replaces =
            new.replaces.map_or(Vec::new(), |number| [&replaces[..], &[number]].concat());
        if table.at(&new.address).is_some_and(|it| Some(it.machine.number) != new.replaces) {
            return Err(CallRefusal::AddressTaken);
        }
        let last = if planted(Bug::ReuseNumber) { model.number } else { table.last_number };
        let mut names = (new.number_min.min(NUMBER_MAX / 2).max(last + 1)..=NUMBER_MAX)
            .map(|it| (it, format!("machine{it}")));
        let unused =
            names.find(|(_, name)| table.entries.iter().all(|it| it.machine.name != *name));
        let ((number, name), &nodes) = unused.zip(table.free.first()).ok_or(CallRefusal::Full)?;
        let address = new.address.clone();
        let machine = Machine { number, name, member_name: None, nodes, address, ..*model };
        if planted(Bug::AddAsVoter) {
            self.members.acceptors.insert(machine.acceptor());
        }
        table.called = Some(table.called.as_ref().map_or(number, |it| *it.start())..=number);
        let is_automatic = !new.is_learner;
        table.insert(Entry {
            id: new.id,
            machine,
            has_started: false,
            is_automatic,
            replaces,
            former: None,
        });
        Ok(())
    }

    fn start(&mut self, id: MemberId, name: Option<&str>) -> Result<(), CallRefusal> {
        let entry = self.entry(id)?;
        if !std::mem::replace(&mut entry.has_started, true) {
            entry.machine.member_name = name.map(str::to_owned);
            // The machine that it replaces has certainly left this address.
            let machine = entry.machine.clone();
            self.remove(|it| it.clashes_with(&machine));
        }
        Ok(())
    }

    /// A deleted line leaves with the promotion of a new one, if there is one.
    fn edit(&mut self, edit: &FileEdit) -> Result<(), CallRefusal> {
        // Machines of an older version may agree on such an edit.
        if !edit::void_lines(edit, &self.table).is_empty() {
            return Err(CallRefusal::AddressTaken);
        }
        let is_deleted = |machine: &Machine| edit.get(&machine.number) == Some(&None);
        let lines = || edit.values().flatten();
        self.remove(|it| is_deleted(it) && lines().any(|line| line.clashes_with(it)));
        for Entry { machine, .. } in &mut self.table.entries {
            if let Some(Some(line)) = edit.get(&machine.number) {
                *machine = Machine { nodes: machine.nodes, ..line.clone() };
            }
        }
        let machines = self.table.entries.iter().map(|it| &it.machine);
        let mut leaving: Vec<u64> =
            machines.filter(|it| is_deleted(it)).map(|it| it.number).collect();
        let present = self.table.entries.len();
        for line in lines() {
            let is_other =
                |it: &Entry| it.machine.number != line.number && !it.machine.clashes_with(line);
            if self.table.entries.iter().all(is_other) {
                let replaces = Vec::from_iter(leaving.pop());
                self.table.insert(Entry {
                    is_automatic: true,
                    replaces,
                    ..Entry::of_file(line.clone())
                });
            }
        }
        match self.table.entries.get_mut(present) {
            Some(new) => new.replaces.extend(leaving),
            None => self.remove(is_deleted),
        }
        Ok(())
    }

    fn remove(&mut self, leaves: impl Fn(&Machine) -> bool) {
        let Table { entries, removed, free, .. } = &mut self.table;
        for entry in entries.extract_if(.., |it| leaves(&it.machine)) {
            self.members.acceptors.remove(&entry.machine.acceptor());
            self.members.learners.remove(&entry.machine.learner());
            free.push(entry.machine.nodes);
            removed.push(entry);
        }
        // A file may use the number again.
        for entry in entries {
            entry.replaces.retain(|number| removed.iter().all(|it| it.machine.number != *number));
        }
    }

    fn entry(&mut self, id: MemberId) -> Result<&mut Entry, CallRefusal> {
        self.table.entries.iter_mut().find(|it| it.id == id).ok_or(CallRefusal::NotFound)
    }
}
