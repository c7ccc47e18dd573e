//! Computes the next table of machines and the next members from an administrator's request, such
//! as adding or removing a machine.
//!
//! This module only applies the rules of the table. The leader then checks that the new members are
//! reachable, and proposes the result in the command that ends the epoch (the seal).

use super::{CallRefusal, FileEdit, MemberCall, NewMachine, edit};
use crate::paxos::proposer::Members;
use crate::types::machines::{Entry, Machine, MemberId, Table};
use crate::types::planted::{Bug, planted};
use crate::types::{Epoch, FormatVersion};

/// The highest machine number that a configuration file accepts.
const MACHINE_NUMBER_MAX: u64 = 999_999;

/// The planned table of machines and members of the next epoch, before the leader has contacted
/// these members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::paxos) struct MembershipDraft {
    pub(in crate::paxos) table: Table,
    pub(in crate::paxos) members: Members,
    /// The machine that becomes a voting member in this change, if any.
    pub(in crate::paxos) promoted: Option<Machine>,
    /// The number of the epoch on which the draft is based.
    base_epoch_number: u64,
}

impl MembershipDraft {
    /// Creates a draft without changes: the members of `epoch`, and the machines of `table`.
    pub(in crate::paxos) fn of(epoch: &Epoch, table: &Table) -> Self {
        let table = Table { removed: Vec::new(), ..table.clone() };
        Self {
            table,
            members: Members::of(epoch),
            promoted: None,
            base_epoch_number: epoch.number(),
        }
    }

    /// Applies `call` to the draft. After an error, the draft may be half changed and must be
    /// discarded.
    ///
    /// `is_retry` means that an earlier attempt of the same call may have succeeded. A promotion or
    /// removal that is already done is then no error.
    pub(in crate::paxos) fn apply(
        &mut self,
        call: &MemberCall,
        is_retry: bool,
    ) -> Result<(), CallRefusal> {
        self.table.check();
        match call {
            MemberCall::Add(new) if self.table.member(new.id).is_none() => self.add_machine(new)?,
            MemberCall::Start(id, name) => self.mark_started(*id, name.as_deref())?,
            MemberCall::Promote(id) => {
                let entry = self.entry_mut(*id)?.clone();
                if !entry.is_automatic
                    && !self.members.acceptors.contains(&entry.machine.acceptor())
                {
                    self.promote(*id)?;
                } else if !is_retry {
                    return Err(CallRefusal::NotLearner);
                }
            }
            MemberCall::Update(id, address) => {
                let is_taken = self.table.at(address).is_some_and(|other| other.id != *id);
                let entry = self.entry_mut(*id)?;
                let old = std::mem::replace(&mut entry.machine.address, address.clone());
                // Keep the last address at which the machine was known to run, until it responds at
                // the new one.
                entry.former = entry.former.take().or(entry.has_started.then_some(old));
                if is_taken {
                    return Err(CallRefusal::AddressTaken);
                }
            }
            MemberCall::Arrive(id, address) => {
                let entry = self.entry_mut(*id)?;
                entry.former.take_if(|_| entry.machine.address == *address);
            }
            MemberCall::Remove(id) => self.remove_members(&[*id], is_retry)?,
            MemberCall::RemoveAll(ids) => self.remove_members(ids, is_retry)?,
            MemberCall::Edit(epoch, edit) if *epoch == self.base_epoch_number => {
                self.apply_file_edit(edit)?;
            }
            // Nothing to do: a read, a repeated addition, or an edit for an earlier epoch.
            MemberCall::Read | MemberCall::Add(_) | MemberCall::Edit(..) => {}
        }
        if self.members.acceptors.is_empty() || self.members.learners.is_empty() {
            return Err(CallRefusal::LastMember);
        }
        // A machine that is moving keeps its old address in `former`. Drop that address if it is
        // now the current address of some machine.
        let taken: Vec<_> =
            self.table.entries.iter().map(|entry| entry.machine.address.clone()).collect();
        for entry in &mut self.table.entries {
            entry.former.take_if(|old| taken.iter().any(|address| address.is(old)));
        }
        self.table.check();
        Ok(())
    }

    /// Drops the former addresses of machines that are changing their address, if the cluster's
    /// `format` version cannot store them.
    pub(in crate::paxos) fn limit_to_format(&mut self, format: Option<FormatVersion>) {
        if format < Some(FormatVersion::OPEN_MOVES) {
            self.table.entries.iter_mut().for_each(|entry| entry.former = None);
        }
    }

    /// Makes a machine a voting member, and removes the machines that it replaces.
    pub(in crate::paxos) fn promote(&mut self, id: MemberId) -> Result<(), CallRefusal> {
        let entry = self.entry_mut(id)?;
        if !entry.has_started {
            return Err(CallRefusal::Behind);
        }
        entry.is_automatic = false;
        let machine = entry.machine.clone();
        let replaced = std::mem::take(&mut entry.replaces);
        self.remove_machines(|other| replaced.contains(&other.number));
        self.members.acceptors.insert(machine.acceptor());
        self.members.learners.insert(machine.learner());
        self.promoted = Some(machine);
        Ok(())
    }

    /// Adds an entry for a machine that has not started yet, with an unused number, name and node
    /// ids. The machine does not vote, and no other machine connects to it yet.
    fn add_machine(&mut self, new: &NewMachine) -> Result<(), CallRefusal> {
        let table = &mut self.table;
        // The new machine copies its ports from the machine that it replaces, or else from the
        // newest one.
        let template = new.replaces.map_or(table.entries.last(), |number| table.numbered(number));
        let Entry { machine: template, replaces, .. } = template.ok_or(CallRefusal::NotFound)?;
        // The replaced machine may itself be waiting to replace other machines. The new machine
        // takes over those replacements.
        let replaces =
            new.replaces.map_or(Vec::new(), |number| [&replaces[..], &[number]].concat());
        if table.at(&new.address).is_some_and(|entry| Some(entry.machine.number) != new.replaces) {
            return Err(CallRefusal::AddressTaken);
        }
        let last = if planted(Bug::ReuseNumber) { template.number } else { table.last_number };
        let mut names = (new.number_min.min(MACHINE_NUMBER_MAX / 2).max(last + 1)
            ..=MACHINE_NUMBER_MAX)
            .map(|number| (number, format!("machine{number}")));
        let unused =
            names.find(|(_, name)| table.entries.iter().all(|entry| entry.machine.name != *name));
        let ((number, name), &nodes) = unused.zip(table.free.first()).ok_or(CallRefusal::Full)?;
        let address = new.address.clone();
        let machine = Machine { number, name, member_name: None, nodes, address, ..*template };
        if planted(Bug::AddAsVoter) {
            self.members.acceptors.insert(machine.acceptor());
        }
        table.called =
            Some(table.called.as_ref().map_or(number, |called| *called.start())..=number);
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

    /// Marks a machine as started. A repeated call changes nothing.
    fn mark_started(&mut self, id: MemberId, name: Option<&str>) -> Result<(), CallRefusal> {
        let entry = self.entry_mut(id)?;
        if !std::mem::replace(&mut entry.has_started, true) {
            entry.machine.member_name = name.map(str::to_owned);
            // Remove any machine that conflicts with this one. The new machine listens at this
            // address, so a predecessor with the same address has certainly stopped.
            let machine = entry.machine.clone();
            self.remove_machines(|other| other.clashes_with(&machine));
        }
        Ok(())
    }

    /// Removes the machines with the member `ids`. In a retry, they may be gone already.
    fn remove_members(&mut self, ids: &[MemberId], is_retry: bool) -> Result<(), CallRefusal> {
        let entries = ids.iter().filter_map(|id| self.table.member(*id));
        let mut numbers: Vec<u64> = entries.map(|entry| entry.machine.number).collect();
        if numbers.len() < ids.len() && !is_retry {
            return Err(CallRefusal::NotFound);
        }
        if planted(Bug::RemoveOneByOne) {
            numbers.truncate(1);
        }
        self.remove_machines(|machine| numbers.contains(&machine.number));
        Ok(())
    }

    /// Applies an edit of the configuration file.
    ///
    /// If the edit both adds and deletes machines, the deleted machines stay until a new machine
    /// gets a vote in their place. The exception is a deleted machine that conflicts with an added
    /// or changed one, which is removed at once.
    fn apply_file_edit(&mut self, edit: &FileEdit) -> Result<(), CallRefusal> {
        // Validate the edit again, because machines with an older binary may agree on an invalid
        // one.
        if !edit::invalid_edit_lines(edit, &self.table).is_empty() {
            return Err(CallRefusal::AddressTaken);
        }
        let is_deleted = |machine: &Machine| edit.get(&machine.number) == Some(&None);
        let lines = || edit.values().flatten();
        self.remove_machines(|machine| {
            is_deleted(machine) && lines().any(|line| line.clashes_with(machine))
        });
        for Entry { machine, .. } in &mut self.table.entries {
            if let Some(Some(line)) = edit.get(&machine.number) {
                *machine = Machine { nodes: machine.nodes, ..line.clone() };
            }
        }
        let machines = self.table.entries.iter().map(|entry| &entry.machine);
        let mut leaving: Vec<u64> =
            machines.filter(|machine| is_deleted(machine)).map(|machine| machine.number).collect();
        let old_count = self.table.entries.len();
        for line in lines() {
            let is_unrelated = |entry: &Entry| {
                entry.machine.number != line.number && !entry.machine.clashes_with(line)
            };
            if self.table.entries.iter().all(is_unrelated) {
                let replaces = Vec::from_iter(leaving.pop());
                self.table.insert(Entry {
                    is_automatic: true,
                    replaces,
                    ..Entry::of_file(line.clone())
                });
            }
        }
        // `leaving` now holds the deleted machines to which the loop has assigned no replacement.
        // If the edit adds machines, these are removed when the first new machine gets its vote.
        // Otherwise remove them now.
        match self.table.entries.get_mut(old_count) {
            Some(new) => new.replaces.extend(leaving),
            None => self.remove_machines(is_deleted),
        }
        Ok(())
    }

    /// Removes the machines for which `leaves` returns `true`, and frees their node ids.
    fn remove_machines(&mut self, leaves: impl Fn(&Machine) -> bool) {
        let Table { entries, removed, free, .. } = &mut self.table;
        for entry in entries.extract_if(.., |entry| leaves(&entry.machine)) {
            self.members.acceptors.remove(&entry.machine.acceptor());
            self.members.learners.remove(&entry.machine.learner());
            free.push(entry.machine.nodes);
            removed.push(entry);
        }
        // Other entries may be marked as replacing the removed machines. Clear those marks, because
        // a configuration file may reuse a removed machine's number for a new machine, which would
        // then be replaced by mistake.
        for entry in entries {
            entry
                .replaces
                .retain(|number| removed.iter().all(|gone| gone.machine.number != *number));
        }
    }

    fn entry_mut(&mut self, id: MemberId) -> Result<&mut Entry, CallRefusal> {
        self.table.entries.iter_mut().find(|entry| entry.id == id).ok_or(CallRefusal::NotFound)
    }
}
