//! Finds the edit in a changed file or in changed flags, and checks it as a whole.

use super::{FileEdit, NamedAddress, line_of};
use crate::types::machines::{Entry, Machine, Table};
use crate::types::{Bug, planted};

/// What a configuration file says about the machines.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct File {
    /// Its lines.
    pub lines: Vec<Machine>,
    /// The numbers of the machines that its new lines replace. An earlier file may lack them.
    pub replaced: Vec<u64>,
}

/// A line that the table cannot take. Then nothing of its edit counts.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VoidLine {
    /// With the names of the line and of the other machine.
    #[error("{0} has the name, the ids or the address of {1}")]
    Clash(String, String),
    /// With the names of the line and of a later machine that the edit deletes.
    #[error("{0} has left, and would push out the newer {1}")]
    Older(String, String),
    /// A machine keeps its node ids.
    #[error("{0} has other ids than in the table")]
    OtherIds(String),
    /// Only a call gives out such a number, and only once.
    #[error("{0} was added by a call and has left, so it cannot return")]
    Called(String),
}

impl From<&[Machine]> for File {
    fn from(lines: &[Machine]) -> Self {
        Self { lines: lines.to_vec(), replaced: Vec::new() }
    }
}

/// Adds to `edit` what has changed between the lines `before` and `file`.
pub(super) fn add_file(edit: &mut FileEdit, table: &Table, before: &[Machine], file: &File) {
    let is_new = |it: &Machine| it.number > table.last_number;
    let has_new = file.lines.iter().any(is_new);
    // A replacement that is taken back leaves no deletion behind.
    if !has_new && before.iter().any(is_new) {
        edit.retain(|_, line| line.is_some());
    }
    let replaced = file.replaced.iter().copied().filter(|_| has_new);
    let former = before.iter().map(|it| it.number).chain(replaced);
    edit.extend(former.filter(|it| line_of(&file.lines, *it).is_none()).map(|it| (it, None)));
    for line in file.lines.iter().filter(|line| !before.contains(line)) {
        let address = match (line_of(before, line.number), wanted(edit, table, line.number)) {
            // A change in the line of a removed machine does not bring it back.
            (Some(_), None) => continue,
            // Nor does a change of another field bring back an old address.
            (Some(old), Some(current)) if old.address == line.address => &current.address,
            (Some(_) | None, _) => &line.address,
        };
        let line = Machine { address: address.clone(), ..line.clone() };
        edit.insert(line.number, Some(line));
    }
}

/// The machines to which etcd's `list` gives other addresses than it did `before`. `None` if it
/// gives their names to other members, as a tool does that names them by their order. The member
/// `own` is started as `name`.
pub(super) fn moves(
    machines: &[Machine],
    (own, name): (&Machine, &str),
    (before, list): (&[NamedAddress], &[NamedAddress]),
) -> Option<Vec<Machine>> {
    let named = |name: &str| machines.iter().rfind(|it| it.etcd_name() == name);
    let is_listed = |machine: &Machine| list.iter().any(|(its, _)| its == machine.etcd_name());
    let renames = |(its, at): &NamedAddress| {
        named(its).is_none() && machines.iter().any(|it| it.address.is(at) && is_listed(it))
    };
    let is_shifted = name != own.etcd_name() && is_listed(own) || list.iter().any(renames);
    let changed = list.iter().filter(|it| !before.contains(it)).filter_map(|(its, at)| {
        let machine = named(its).filter(|it| it.address != *at)?;
        Some(Machine { address: at.clone(), ..machine.clone() })
    });
    (!is_shifted || planted(Bug::MoveByShiftedName)).then(|| changed.collect())
}

/// The line of the machine `number` once the table has `edit`, unless that deletes it.
pub(super) fn wanted<'e>(edit: &'e FileEdit, table: &'e Table, number: u64) -> Option<&'e Machine> {
    edit.get(&number).and_then(Option::as_ref).or(table.numbered(number).map(|it| &it.machine))
}

/// Forgets the changes that the table has, or is about to get by a replacement.
pub(super) fn drop_reflected(edit: &mut FileEdit, table: &Table) {
    edit.retain(|number, line| line.as_ref() != table.numbered(*number).map(|it| &it.machine));
    let untouched = table.entries.iter().filter(|it| !edit.contains_key(&it.machine.number));
    let leaving: Vec<u64> = untouched.flat_map(|it| it.replaces.clone()).collect();
    edit.retain(|number, line| line.is_some() || !leaving.contains(number));
}

/// The lines of `edit` that the table cannot take, by their numbers.
pub(super) fn void_lines(edit: &FileEdit, table: &Table) -> Vec<(u64, VoidLine)> {
    edit.values().flatten().filter_map(|it| Some((it.number, fault(it, edit, table)?))).collect()
}

fn fault(line: &Machine, edit: &FileEdit, table: &Table) -> Option<VoidLine> {
    let (name, is_former) = (line.name.clone(), table.has_removed(line.number));
    let is_in_the_way = |Entry { machine, .. }: &&Entry| match edit.get(&machine.number) {
        // An old file has the former machine, and lacks the one that took its place.
        Some(None) => is_former && machine.clashes_with(line) && !planted(Bug::OldLineEvicts),
        Some(Some(moved)) => moved.clashes_with(line),
        None => machine.clashes_with(line),
    };
    if let Some(other) = table.entries.iter().find(is_in_the_way) {
        return Some(VoidLine::Clash(name, other.machine.name.clone()));
    }
    let is_evicted =
        |it: &&Entry| it.id.is_from_call() && edit.get(&it.machine.number) == Some(&None);
    let evicted = table.entries.iter().find(is_evicted);
    if let Some(other) = evicted.filter(|_| is_former && !planted(Bug::OldLineEvicts)) {
        return Some(VoidLine::Older(name, other.machine.name.clone()));
    }
    match table.numbered(line.number) {
        Some(entry) => (entry.machine.nodes != line.nodes).then_some(VoidLine::OtherIds(name)),
        None => table.called.as_ref()?.contains(&line.number).then_some(VoidLine::Called(name)),
    }
}
