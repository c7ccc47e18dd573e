//! Derives an edit of the table of machines from a changed configuration file or changed flags, and
//! validates it.
//!
//! A configuration file may lag behind the table, so only the difference between two versions of
//! the file is an edit. An edit applies completely or not at all. Otherwise an old file could
//! remove a healthy machine, while the entry that should replace it is refused.

use super::{FileEdit, NamedAddress, find_machine};
use crate::types::machines::{Entry, Machine, Table};
use crate::types::planted::{Bug, planted};

/// What a configuration file says about the machines.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct File {
    /// The machines that the file lists, one *line* for each.
    pub lines: Vec<Machine>,
    /// The numbers of the old machines that this file's new entries replace. The numbers are stored
    /// here because the previous version of the file may not have listed those machines.
    pub replaced: Vec<u64>,
}

/// Why a machine's entry (a line) in the configuration file cannot be applied to the table of
/// machines. One such line invalidates the whole edit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VoidLine {
    /// This entry of the configuration file conflicts with another machine. Holds the names of both
    /// machines.
    #[error("{0} has the name, the ids or the address of {1}")]
    Clash(String, String),
    /// The entry brings back a removed machine, while the same edit deletes a machine that was
    /// added through the API. This suggests an outdated configuration file. Holds the names of both
    /// machines.
    #[error("{0} has left, and would push out the newer {1}")]
    Older(String, String),
    /// This entry of the configuration file changes the node ids of a machine, which are permanent.
    #[error("{0} has other ids than in the table")]
    OtherIds(String),
    /// This entry of the configuration file reuses the number of a machine that was added through
    /// the API and later removed. Such numbers are never reused.
    #[error("{0} was added by a call and has left, so it cannot return")]
    Called(String),
}

impl From<&[Machine]> for File {
    fn from(lines: &[Machine]) -> Self {
        Self { lines: lines.to_vec(), replaced: Vec::new() }
    }
}

/// Compares the machines of the new configuration `file` with those of its previous version,
/// `before`, and adds the differences to `edit`.
pub(super) fn add_file_changes(
    edit: &mut FileEdit,
    table: &Table,
    before: &[Machine],
    file: &File,
) {
    let is_new = |line: &Machine| line.number > table.last_number;
    let has_new = file.lines.iter().any(is_new);
    // The previous version of the file added a machine, and this version drops it again. So the
    // operator has cancelled a replacement. Cancel the pending deletion of the old machine too.
    if !has_new && before.iter().any(is_new) {
        edit.retain(|_, line| line.is_some());
    }
    let replaced = file.replaced.iter().copied().filter(|_| has_new);
    let former = before.iter().map(|it| it.number).chain(replaced);
    edit.extend(
        former
            .filter(|number| find_machine(&file.lines, *number).is_none())
            .map(|number| (number, None)),
    );
    for line in file.lines.iter().filter(|line| !before.contains(line)) {
        let address =
            match (find_machine(before, line.number), machine_after_edit(edit, table, line.number))
            {
                // This machine was removed from the cluster. Editing its entry in the file does not
                // bring it back.
                (Some(_), None) => continue,
                // The edit changed another field than the address. Keep the current address,
                // because the file may still have an outdated one.
                (Some(old), Some(current)) if old.address == line.address => &current.address,
                (Some(_) | None, _) => &line.address,
            };
        let line = Machine { address: address.clone(), ..line.clone() };
        edit.insert(line.number, Some(line));
    }
}

/// Returns the machines whose addresses in etcd's member `list` have changed since `before`, with
/// their new addresses. The local machine `own` was started under `name`.
///
/// Returns `None` if the list has shifted names between members, as a tool does that names members
/// by their position. Such a list describes no moves.
pub(super) fn machines_moved_by_list(
    machines: &[Machine],
    own: &Machine,
    name: &str,
    before: &[NamedAddress],
    list: &[NamedAddress],
) -> Option<Vec<Machine>> {
    let named = |name: &str| machines.iter().rfind(|machine| machine.etcd_name() == name);
    let is_listed = |machine: &Machine| list.iter().any(|(name, _)| name == machine.etcd_name());
    // Detect a member list in which names have moved from one member to another. In such a list, a
    // known machine's address appears under a new name, while the machine's old name is still
    // listed too.
    let renames = |(name, address): &NamedAddress| {
        named(name).is_none()
            && machines.iter().any(|machine| machine.address.is(address) && is_listed(machine))
    };
    let is_shifted = name != own.etcd_name() && is_listed(own) || list.iter().any(renames);
    let changed =
        list.iter().filter(|item| !before.contains(item)).filter_map(|(name, address)| {
            let machine = named(name).filter(|machine| machine.address != *address)?;
            Some(Machine { address: address.clone(), ..machine.clone() })
        });
    (!is_shifted || planted(Bug::MoveByShiftedName)).then(|| changed.collect())
}

/// Returns the machine `number` as `edit` defines it, or else as `table` has it. A deletion in
/// `edit` is ignored.
pub(super) fn machine_after_edit<'e>(
    edit: &'e FileEdit,
    table: &'e Table,
    number: u64,
) -> Option<&'e Machine> {
    edit.get(&number).and_then(Option::as_ref).or(table.numbered(number).map(|it| &it.machine))
}

/// Removes from `edit` the changes that `table` already has. Also removes the deletion of each
/// machine that is already due to be replaced by a new one.
pub(super) fn drop_applied_changes(edit: &mut FileEdit, table: &Table) {
    edit.retain(|number, line| {
        line.as_ref() != table.numbered(*number).map(|entry| &entry.machine)
    });
    let untouched = table.entries.iter().filter(|entry| !edit.contains_key(&entry.machine.number));
    let leaving: Vec<u64> = untouched.flat_map(|entry| entry.replaces.clone()).collect();
    edit.retain(|number, line| line.is_some() || !leaving.contains(number));
}

/// Returns the machine entries of `edit` that cannot be applied to `table`, as machine number and
/// reason.
pub(super) fn invalid_edit_lines(edit: &FileEdit, table: &Table) -> Vec<(u64, VoidLine)> {
    edit.values()
        .flatten()
        .filter_map(|line| Some((line.number, why_line_is_invalid(line, edit, table)?)))
        .collect()
}

/// Returns why `line` of `edit` cannot be applied to `table`, or `None` if it can.
fn why_line_is_invalid(line: &Machine, edit: &FileEdit, table: &Table) -> Option<VoidLine> {
    let name = line.name.clone();
    let was_removed = table.has_removed(line.number);
    let conflicts = |Entry { machine, .. }: &&Entry| match edit.get(&machine.number) {
        // The edit deletes this machine, so a new entry may normally take its place. But an entry
        // for a machine that was removed earlier is still a conflict. It comes from an outdated
        // file, and would bring back the old machine in place of its replacement.
        Some(None) => was_removed && machine.clashes_with(line) && !planted(Bug::OldLineEvicts),
        Some(Some(moved)) => moved.clashes_with(line),
        None => machine.clashes_with(line),
    };
    if let Some(other) = table.entries.iter().find(conflicts) {
        return Some(VoidLine::Clash(name, other.machine.name.clone()));
    }
    let is_evicted =
        |entry: &&Entry| entry.id.is_from_call() && edit.get(&entry.machine.number) == Some(&None);
    let evicted = table.entries.iter().find(is_evicted);
    if let Some(other) = evicted.filter(|_| was_removed && !planted(Bug::OldLineEvicts)) {
        return Some(VoidLine::Older(name, other.machine.name.clone()));
    }
    match table.numbered(line.number) {
        Some(entry) => (entry.machine.nodes != line.nodes).then_some(VoidLine::OtherIds(name)),
        None => table.called.as_ref()?.contains(&line.number).then_some(VoidLine::Called(name)),
    }
}
