//! Describes the table of machines and its pending changes, for operators and surveys.

use std::collections::BTreeSet;

use paxosd_core::paxos::coordinator::TableEdit;
use paxosd_core::paxos::machines::LocalMemberTable;
use paxosd_core::types::machines::{Entry, Table};
use paxosd_core::types::{Epoch, Role};
use paxosd_survey::{MachineStage, PendingEdit, TableMachine, TableReport};

use crate::Shared;

/// Returns the table of machines as this node knows it, or `None` if the cluster has none.
pub fn table(shared: &Shared) -> Option<TableReport> {
    let member_table = shared.member_table()?;
    let machines = describe_machines(shared, member_table.table(), |entry| {
        membership_stage(&member_table, entry)
    });
    let settings = format!("{:016x}", shared.config().settings_digest());
    let void_line = member_table.void_line().map(ToString::to_string);
    Some(TableReport { epoch: member_table.epoch().number(), machines, settings, void_line })
}

/// Describes the machines of `table`, which the first call would write after `epoch`.
pub fn first_table(shared: &Shared, table: &Table, epoch: &Epoch) -> Vec<TableMachine> {
    describe_machines(shared, table, |entry| {
        if entry.machine.votes_in(epoch) { MachineStage::Voting } else { MachineStage::NotVoting }
    })
}

/// Describes, for the log, that the removal of the machines with these `numbers` is held.
pub(crate) fn describe_held_removal(shared: &Shared, numbers: &BTreeSet<u64>) -> String {
    let member_table = shared.member_table();
    let names = member_table.map_or_default(|table| machine_names(table.table(), numbers));
    format!(
        "the file no longer lists {}, which a call has added; a file alone removes no such machine \
         while it runs, so this edit waits for `paxosd members remove {}`",
        names.join(", "),
        names.join(" ")
    )
}

fn describe_machines(
    shared: &Shared,
    table: &Table,
    stage: impl Fn(&Entry) -> MachineStage,
) -> Vec<TableMachine> {
    let config = shared.config();
    let entries = &table.entries;
    let describe = |entry: &Entry| TableMachine {
        id: entry.id.to_string(),
        name: entry.machine.name.clone(),
        member_name: entry.machine.member_name.clone(),
        peer_url: config.peer_url(&entry.machine.address).to_string(),
        stage: stage(entry),
        has_successor: entries.iter().any(|other| other.replaces.contains(&entry.machine.number)),
        replaces: machine_names(table, &entry.replaces),
    };
    entries.iter().map(describe).collect()
}

/// Describes a pending edit of the table of machines.
pub(crate) fn describe_table_edit(shared: &Shared, edit: &TableEdit) -> Option<PendingEdit> {
    let member_table = shared.member_table()?;
    let table = member_table.table();
    let unconfirmed_by = edit.unconfirmed_by.iter().map(|proposer| shared.name_of(proposer.node()));
    let mut described = PendingEdit {
        unconfirmed_by: unconfirmed_by.collect(),
        held: machine_names(table, &edit.held),
        may_be_restarting: machine_names(table, &edit.watched),
        is_of_others: edit.is_of_others,
        ..PendingEdit::default()
    };
    for (number, line) in &edit.lines {
        let members = [Role::Acceptor, Role::Learner].map(|role| format!("{role}{number}"));
        match (line, table.numbered(*number)) {
            (None, _) => described.removes.extend(members),
            (Some(_), None) => described.adds.extend(members),
            (Some(line), Some(_)) => described.moves.push(line.name.clone()),
        }
    }
    Some(described)
}

/// Returns the names of the machines in `table` that have these `numbers`.
fn machine_names<'n>(table: &Table, numbers: impl IntoIterator<Item = &'n u64>) -> Vec<String> {
    let entries = numbers.into_iter().filter_map(|number| table.numbered(*number));
    entries.map(|entry| entry.machine.name.clone()).collect()
}

/// Returns how many acceptors and learners are waiting to join, change their address or leave. Each
/// machine counts twice, because it runs one acceptor and one learner.
pub(crate) fn pending_node_count(member_table: &LocalMemberTable) -> usize {
    let waiting = member_table
        .table()
        .entries
        .iter()
        .filter(|entry| membership_stage(member_table, entry) != MachineStage::Voting);
    2 * (waiting.count()
        + member_table.edit().len()
        + usize::from(member_table.void_line().is_some()))
}

/// Describes the table of machines in one line, for the log.
pub(crate) fn describe_table(member_table: &LocalMemberTable) -> String {
    if member_table.table().numbered(member_table.own().number).is_none() {
        return "the cluster does not list this machine; if you have removed it, stop it"
            .to_owned();
    }
    let describe = |entry: &Entry| {
        format!("{} ({})", entry.machine.name, membership_stage(member_table, entry).words())
    };
    let machines: Vec<_> = member_table.table().entries.iter().map(describe).collect();
    format!("epoch {} has the machines {}", member_table.epoch().number(), machines.join(", "))
}

/// Returns how far the machine in `entry` is in becoming a voting member.
fn membership_stage(member_table: &LocalMemberTable, entry: &Entry) -> MachineStage {
    if !entry.has_started {
        MachineStage::Unstarted
    } else if entry.is_automatic {
        MachineStage::CatchingUp
    } else if entry.is_learner_in(member_table.epoch()) {
        MachineStage::NotVoting
    } else if member_table.moving().any(|machine| *machine == entry.machine) {
        MachineStage::Moving
    } else {
        MachineStage::Voting
    }
}
